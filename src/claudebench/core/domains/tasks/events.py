"""The payloads of task events. Most contain the state of the task after the change."""

from __future__ import annotations

from typing import Any, Literal

import msgspec
from msgspec import UNSET, Raw, UnsetType

from claudebench.core.domains.tasks.model import Status
from claudebench.core.log.event import EventPayload, EventType


class TaskChanged(EventPayload, kw_only=True):
    """The state of the task after the change.

    `leaseUntilMs` and `completedMs` are 0 if they are not set. `waitsFor` is the number of dependencies that are not
    completed, `blocked` the number of those that failed, were cancelled or deleted; both are absent if 0. `lost` is the
    number of workers that stopped without a report, `releases` the number of times that a worker released the task.
    `runAtMs` is the end of a delay. `member` is the member who owns the task; it is absent for the server's owner.
    """

    id: str
    status: Status
    priority: int
    assigned_to: str
    epoch: int
    attempts: int
    max_attempts: int
    lease_until_ms: int
    created_ms: int
    updated_ms: int
    completed_ms: int
    dead_letter: bool
    waits_for: int | UnsetType = UNSET
    blocked: int | UnsetType = UNSET
    lost: int | UnsetType = UNSET
    releases: int | UnsetType = UNSET
    run_at_ms: int | UnsetType = UNSET
    member: str | UnsetType = UNSET


class CreatedTaskSpec(EventPayload, kw_only=True):
    """The task as it was created, without its state. Empty fields are absent."""

    text: str
    requires: list[str] | UnsetType = UNSET
    depends_on: list[str] | UnsetType = UNSET
    metadata: dict[str, Any] | UnsetType = UNSET
    correlation_id: str | UnsetType = UNSET
    traceparent: str | UnsetType = UNSET
    type: str | UnsetType = UNSET
    retry_delay_ms: int | UnsetType = UNSET
    retry_delay_max_ms: int | UnsetType = UNSET
    timeout_ms: int | UnsetType = UNSET
    parent_id: str | UnsetType = UNSET
    labels: list[str] | UnsetType = UNSET
    agent: str | UnsetType = UNSET
    member: str | UnsetType = UNSET


class TaskCreated(TaskChanged):
    """The state of the new task; `doc` contains its text, required roles, dependencies and metadata."""

    doc: CreatedTaskSpec
    description: str | UnsetType = UNSET
    arguments: dict[str, Any] | UnsetType = UNSET


class TaskCompleted(TaskChanged):
    """The result of the task. `fenced` is true if the request had an epoch.

    `resultGiven` is false if the request had no result; `result` is null then.
    """

    fenced: bool
    result: Raw
    result_given: bool | UnsetType = UNSET


class TaskFailure(TaskChanged):
    """The error of the task.

    If the holder reported the failure, `fenced` is true if its request had an epoch. Otherwise `reason` is the cause,
    such as `time limit`, and `from` is the holder that lost the task.
    """

    fenced: bool | UnsetType = UNSET
    error: Raw | UnsetType = UNSET
    from_: str | UnsetType = msgspec.field(name="from", default=UNSET)
    reason: str | UnsetType = UNSET


class TaskCancelled(TaskChanged):
    """The reason for which the task was cancelled, as `error`."""

    error: Raw


class TaskReleased(TaskChanged):
    """The reason of the release. `from` is the former holder, `error` the error of a failed attempt."""

    reason: str
    from_: str | UnsetType = msgspec.field(name="from", default=UNSET)
    error: Raw | UnsetType = UNSET


class TaskAsked(TaskChanged):
    """The state of a task with an open question. `result` is the question: `text`, `kind`, `by`, and `at` in ms."""

    result: Raw


class TaskUpdated(TaskChanged):
    """The names of the changed fields (`changed`) and their new values (`patch`)."""

    changed: list[str] | UnsetType = UNSET
    patch: dict[str, Any] | UnsetType = UNSET


class TaskDependencyChanged(TaskChanged):
    """The dependency that changed, and its new status; `gone` means that it was deleted."""

    dependency_id: str
    dependency_status: Literal["pending", "in_progress", "completed", "failed", "cancelled", "gone"]


class TaskDeleted(EventPayload):
    """The id of the deleted task, and its last status."""

    id: str
    status: Status | UnsetType = UNSET


EVENTS = (
    EventType("task.created", "a task was created", TaskCreated),
    EventType("task.assigned", "a task was reserved for an instance", TaskChanged),
    EventType("task.claimed", "an attempt at a task was started", TaskChanged),
    EventType("task.completed", "a task was completed", TaskCompleted),
    EventType("task.failed", "a task failed and will not be retried automatically", TaskFailure),
    EventType("task.cancelled", "an unfinished task was cancelled", TaskCancelled),
    EventType("task.released", "a task lost its holder and can be claimed again", TaskReleased),
    EventType("task.asked", "a task lost its holder and waits for the answer of a user", TaskAsked),
    EventType("task.answered", "a user answered the question of a task, which can be claimed again", TaskChanged),
    EventType("task.updated", "a task's text, description, priority, labels, agent or metadata changed", TaskUpdated),
    EventType("task.reopened", "a completed, failed or cancelled task was reset to pending", TaskChanged),
    EventType("task.unblocked", "the last dependency of a task was completed", TaskDependencyChanged),
    EventType(
        "task.dependency_updated",
        "a dependency of a task was completed or reopened; the task still waits",
        TaskDependencyChanged,
    ),
    EventType("task.blocked", "a dependency of a task failed, or was cancelled or deleted", TaskDependencyChanged),
    EventType("task.delay_ended", "the delay of a task ended", TaskChanged),
    EventType("task.deleted", "a task was deleted", TaskDeleted),
)
