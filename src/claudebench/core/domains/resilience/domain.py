"""The parts of the resilience domain."""

from __future__ import annotations

from typing import TYPE_CHECKING

from claudebench.core.domain import Domain
from claudebench.core.domains.resilience import circuits, limits
from claudebench.core.domains.resilience.limits import LimitOverrides
from claudebench.core.patterns.label import Pattern
from claudebench.core.resilience.resilience_service import ResilienceService

if TYPE_CHECKING:
    from collections.abc import Iterable

    from claudebench.core.domain import Services


def _services(server: Services) -> Iterable[object]:
    return (LimitOverrides(server.connection, server[ResilienceService]),)


DOMAIN = Domain(
    name="resilience",
    pattern=Pattern.CENTRALIZED,
    modules=(limits, circuits),
    services=_services,
    background=lambda server: {"limits": server[LimitOverrides].follow},
)
