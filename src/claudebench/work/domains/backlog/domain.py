"""The parts of the backlog domain."""

from __future__ import annotations

from claudebench.core.domain import Domain
from claudebench.core.domains.tasks.store import TaskStore
from claudebench.core.patterns.label import Pattern
from claudebench.work.domains.backlog import explanation, issues, problems

DOMAIN = Domain(
    name="backlog",
    pattern=Pattern.CENTRALIZED,
    modules=(issues, explanation, problems),
    services=lambda server: (
        issues.IssueStore(server[TaskStore]),
        explanation.ExplanationStore(server.connection),
        problems.ProblemStore(server.connection),
    ),
)
