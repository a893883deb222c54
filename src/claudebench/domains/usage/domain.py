"""The parts of the usage domain."""

from __future__ import annotations

from typing import TYPE_CHECKING

from claudebench.core.domain import Domain
from claudebench.core.patterns.label import Pattern
from claudebench.core.rpc.dispatcher import Dispatcher
from claudebench.domains.usage import budgets, store, usage
from claudebench.domains.usage.counter import UsageCounter
from claudebench.domains.usage.prices import Prices

if TYPE_CHECKING:
    from collections.abc import Iterable

    from claudebench.core.domain import Services


def _services(server: Services) -> Iterable[object]:
    counter = UsageCounter(
        lambda *call: server[Dispatcher].dispatch(*call),  # noqa: PLW0108 - it is created later
        server.settings.timeouts,
    )
    return store.UsageStore(server.connection, server.given_ms), counter, Prices(server.settings.prices)


DOMAIN = Domain(
    name="usage",
    pattern=Pattern.CENTRALIZED,
    modules=(store, usage, budgets),
    services=_services,
    background=lambda server: {"usage": server[UsageCounter].run},
)
