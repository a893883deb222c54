"""The `system` domain."""

from __future__ import annotations

from claudebench.core.domain import Domain
from claudebench.core.patterns.label import Pattern
from claudebench.domains.system import examples, handlers, pause, problems, record, strategies

DOMAIN = Domain(
    name="system",
    pattern=Pattern.CENTRALIZED,
    modules=(record, handlers, pause, strategies, problems, examples),
    services=lambda server: (problems.ProblemStore(server.connection),),
)
