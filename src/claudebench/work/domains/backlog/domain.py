"""The parts of the backlog domain."""

from __future__ import annotations

from claudebench.core.domain import Domain
from claudebench.core.domains.tasks.store import TaskStore
from claudebench.core.patterns.label import Pattern
from claudebench.work.domains.backlog import comments, explanation, issues, problems, suspensions

DOMAIN = Domain(
    name="backlog",
    pattern=Pattern.CENTRALIZED,
    modules=(comments, suspensions, issues, explanation, problems),
    services=lambda server: (
        comments.CommentStore(server.connection),
        suspensions.SuspensionStore(server.connection),
        issues.IssueStore(server[TaskStore]),
        explanation.ExplanationStore(server.connection),
        problems.ProblemStore(server.connection),
    ),
)
