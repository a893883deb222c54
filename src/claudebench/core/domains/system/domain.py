"""The `system` domain."""

from __future__ import annotations

from claudebench.core.domain import Domain
from claudebench.core.domains.system import pause, record, strategies, system
from claudebench.core.patterns.label import Pattern

DOMAIN = Domain(
    name="system",
    pattern=Pattern.CENTRALIZED,
    modules=(record, system, pause, strategies),
)
