"""Examples and errors of the task commands."""

from __future__ import annotations

from typing import Any

from claudebench.core.rpc.command_docs import CommandDocs, Example
from claudebench.errors import Conflict, NotFound, Stale

CREATED = "2026-03-01T09:00:00.000Z"
LATER = "2026-03-01T09:00:05.000Z"
LEASE_END = "2026-03-01T09:01:05.000Z"
DEADLINE = "2026-03-01T09:10:05.000Z"
CREATE = ("task.create", {"text": "Write the release notes"})
REGISTER = ("system.register", {"instanceId": "worker-1", "roles": ["python"]})
CLAIM = ("task.claim", {"instanceId": "worker-1"})
HOLDER = {"id": "t-1", "instanceId": "worker-1", "epoch": 1}
COMPLETE = ("task.complete", {**HOLDER, "result": {"file": "NOTES.md"}})
CLAIMED = (REGISTER, CREATE, CLAIM)


def example_task(**changes: Any) -> dict[str, Any]:
    """Return a task for the API examples. `changes` set fields by their JSON names; `at` is short for `updatedAt`."""
    return {
        "id": "t-1",
        "text": "Write the release notes",
        "status": "pending",
        "priority": 50,
        "epoch": 0,
        "attempts": 0,
        "maxAttempts": 3,
        "requires": [],
        "metadata": {},
        "createdAt": CREATED,
        "updatedAt": changes.pop("at", CREATED),
        "dependsOn": [],
        "traceparent": "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01",
        **changes,
    }


STARTED = {"epoch": 1, "attempts": 1, "assignedTo": "worker-1", "at": LATER}
CLAIMED_TASK = example_task(status="in_progress", startedAt=LATER, **STARTED)

EXAMPLES = {
    "task.create": CommandDocs(
        (
            Example(
                "a task that needs the role python",
                {
                    "text": "Write the release notes",
                    "priority": 80,
                    "requires": ["python"],
                    "metadata": {"branch": "main"},
                },
                example_task(priority=80, requires=["python"], metadata={"branch": "main"}),
            ),
            Example(
                "a task that depends on another one",
                {"text": "Publish the release notes", "dependsOn": ["t-1"]},
                example_task(id="t-2", text="Publish the release notes", dependsOn=["t-1"], waitsFor=1),
                given=(CREATE,),
            ),
            Example(
                "a task for the instances that registered the type image.resize, in five minutes",
                {"text": "Resize the logo", "type": "image.resize", "delayMs": 300_000},
                example_task(text="Resize the logo", type="image.resize", runAt="2026-03-01T09:05:00.000Z"),
            ),
        ),
        errors=(NotFound,),
    ),
    "task.get": CommandDocs((Example("a task", {"id": "t-1"}, example_task(), given=(CREATE,)),), errors=(NotFound,)),
    "task.list": CommandDocs(
        (
            Example(
                "the most urgent pending task",
                {"status": "pending", "orderBy": "priority", "limit": 1},
                {
                    "tasks": [example_task()],
                    "totalCount": 2,
                    "hasMore": True,
                    "totalCountExact": True,
                    "nextCursor": "a172-3518437208883201-1",
                },
                given=(CREATE, CREATE),
            ),
        )
    ),
    "task.count": CommandDocs(
        (
            Example(
                "one pending task",
                {},
                {"pending": 1, "inProgress": 0, "completed": 0, "failed": 0, "cancelled": 0, "deadLetters": 0},
                given=(CREATE,),
            ),
        )
    ),
    "task.backlog": CommandDocs(
        (
            Example(
                "one task, and no instance to claim it",
                {},
                {
                    "pending": 1,
                    "inProgress": 0,
                    "completed": 0,
                    "failed": 0,
                    "cancelled": 0,
                    "deadLetters": 0,
                    "liveInstances": 0,
                    "offlineInstances": 0,
                    "blocked": 0,
                    "waitingMs": 0,
                    "asking": 0,
                    "unserved": [{"requires": [], "tasks": 1, "waitingMs": 0}],
                },
                given=(CREATE,),
            ),
        )
    ),
    "task.assign": CommandDocs(
        (
            Example(
                "reserve a task for a worker",
                {"taskId": "t-1", "instanceId": "worker-1"},
                {"taskId": "t-1", "instanceId": "worker-1", "assignedAt": LATER, "epoch": 1},
                given=(REGISTER, CREATE),
            ),
        ),
        errors=(NotFound,),
    ),
    "task.unassign": CommandDocs(
        (Example("release a task from its holder", {"id": "t-1"}, example_task(epoch=2, at=LATER), given=CLAIMED),),
        errors=(NotFound,),
    ),
    "task.claim": CommandDocs(
        (
            Example(
                "claim the most urgent task, or wait up to 30 seconds for one",
                {"instanceId": "worker-1", "waitMs": 30_000},
                {"claimed": True, "tasks": [CLAIMED_TASK], "deadline": DEADLINE, "taskId": "t-1", "task": CLAIMED_TASK},
                given=(REGISTER, CREATE),
            ),
            Example(
                "no task is available", {"instanceId": "worker-1"}, {"claimed": False, "tasks": []}, given=(REGISTER,)
            ),
        ),
        errors=(NotFound, Conflict),
    ),
    "task.wait": CommandDocs(
        (
            Example(
                "a task that is not completed within a second",
                {"id": "t-1", "timeoutMs": 1000},
                example_task(),
                given=(CREATE,),
            ),
        ),
        errors=(NotFound,),
    ),
    "task.renew": CommandDocs(
        (
            Example(
                "extend the lease by a minute",
                {**HOLDER, "leaseMs": 60_000},
                CLAIMED_TASK | {"leaseUntil": LEASE_END},
                CLAIMED,
            ),
        ),
        errors=(NotFound, Stale),
    ),
    "task.complete": CommandDocs(
        (
            Example(
                "complete a task with a result",
                {**HOLDER, "result": {"file": "NOTES.md"}},
                {"id": "t-1", "status": "completed", "completedAt": LATER},
                given=CLAIMED,
            ),
        ),
        errors=(NotFound, Stale),
    ),
    "task.fail": CommandDocs(
        (
            Example(
                "release a task for another attempt",
                {**HOLDER, "error": "the changelog is missing", "retryable": True},
                {"id": "t-1", "status": "pending"},
                given=CLAIMED,
            ),
        ),
        errors=(NotFound, Stale),
    ),
    "task.release": CommandDocs(
        (Example("release a task", HOLDER, example_task(epoch=2, releases=1, at=LATER), given=CLAIMED),),
        errors=(NotFound, Stale),
    ),
    "task.update": CommandDocs(
        (
            Example(
                "raise the priority and add metadata",
                {"id": "t-1", "updates": {"priority": 90, "metadata": {"reviewer": "ada"}}},
                example_task(priority=90, metadata={"reviewer": "ada"}, at=LATER),
                given=(CREATE,),
            ),
        ),
        errors=(NotFound, Stale),
    ),
    "task.retry": CommandDocs(
        (
            Example(
                "retry a completed task", {"id": "t-1"}, example_task(epoch=2, at=LATER), given=(*CLAIMED, COMPLETE)
            ),
        ),
        errors=(NotFound,),
    ),
    "task.cancel": CommandDocs(
        (
            Example(
                "cancel a task that a worker has claimed",
                {"id": "t-1", "reason": "the release is postponed"},
                example_task(status="cancelled", error="the release is postponed", completedAt=LATER, **STARTED),
                given=CLAIMED,
            ),
        ),
        errors=(NotFound,),
    ),
    "task.delete": CommandDocs(
        (Example("delete a task", {"id": "t-1"}, {"id": "t-1", "deleted": True}, given=(CREATE,)),), errors=(NotFound,)
    ),
}
