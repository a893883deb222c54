"""The `system` domain."""

from __future__ import annotations

from claudebench.core.domain import Domain
from claudebench.core.patterns.label import Pattern
from claudebench.domains.system import pause, problems, record, strategies, system

DOMAIN = Domain(
    name="system",
    pattern=Pattern.CENTRALIZED,
    modules=(record, system, pause, strategies, problems),
    services=lambda server: (problems.ProblemStore(server.connection),),
)
