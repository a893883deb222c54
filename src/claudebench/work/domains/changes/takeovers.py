"""The user works on a task's change by hand: `change.take_over` and `change.submit`.

The task is held by a question of the kind `taken over`. A question has no lease and no time limit, so the hold outlasts
the user's terminal. `task.answer` hands the task back.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Annotated

from msgspec import Meta

from claudebench.core.domains.tasks.model import Epoch, Id, Task, TaskRequest, task_number
from claudebench.core.domains.tasks.stored_task import StoredTask, read_task
from claudebench.core.rpc.command import handler
from claudebench.core.rpc.command_docs import CommandDocs, Example
from claudebench.core.rpc.context import Change, Context
from claudebench.core.rpc.envelope import InstanceId
from claudebench.core.store.script import LuaScript
from claudebench.errors import Conflict, NotFound, Stale

if TYPE_CHECKING:
    from claudebench.core.store.connection import Connection
    from claudebench.core.store.origin import Origin

TAKE_OVER = LuaScript(__package__, "take_over")
SUBMIT = LuaScript(__package__, "submit")
SCRIPTS = (TAKE_OVER, SUBMIT)


class ChangeTakeOverRequest(TaskRequest):
    id: Id
    epoch: Epoch = None


class ChangeSubmitRequest(TaskRequest):
    id: Id
    epoch: Annotated[int, Meta(ge=0, description="The task's epoch during the takeover")]
    instance_id: Annotated[InstanceId, Meta(description="The registered instance that lands the work")]


@dataclass(frozen=True, slots=True)
class TakeoverStore:
    """Calls the scripts that begin and end a takeover."""

    connection: Connection

    async def take_over(self, origin: Origin, request: ChangeTakeOverRequest, by: str) -> Change[Task]:
        epoch = "" if request.epoch is None else request.epoch
        position, n, *stored = await self.connection.change(TAKE_OVER, origin, task_number(request.id), epoch, by)
        return Change(position.decode(), read_task(n, StoredTask(*stored)))

    async def submit(self, origin: Origin, request: ChangeSubmitRequest) -> Change[Task]:
        position, n, *stored = await self.connection.change(SUBMIT, origin, task_number(request.id), request.epoch)
        return Change(position.decode(), read_task(n, StoredTask(*stored)))


@handler("change.take_over", right="person")
async def take_over(request: ChangeTakeOverRequest, context: Context, takeovers: TakeoverStore) -> Task:
    """Take a task from its worker, and hold it until `change.submit` or `task.answer`. This uses no attempt.

    A finished task is reopened. Its landed change is rejected, and its unfinished dependents wait again.
    """
    by = context.identity.name_author(instance="")
    return context.record_change(await takeovers.take_over(context.origin(), request, by))


@handler("change.submit", right="person")
async def submit(request: ChangeSubmitRequest, context: Context, takeovers: TakeoverStore) -> Task:
    """End a takeover, and start the task for the instance that lands the user's work, whatever its roles.

    A task that waits for other tasks stays pending.
    """
    return context.record_change(await takeovers.submit(context.origin(request.instance_id), request))


COMMANDS = (take_over, submit)
_AT = "2026-03-01T09:00:05.000Z"
_TASK = {
    "id": "t-1",
    "text": "Write the release notes",
    "priority": 50,
    "maxAttempts": 3,
    "requires": [],
    "metadata": {},
    "createdAt": _AT,
    "updatedAt": _AT,
    "dependsOn": [],
    "traceparent": "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-00",
}
_REASON = "No agent works on it until you submit it or hand it back."
_QUESTION = {"text": _REASON, "kind": "taken over", "by": "operator", "at": _AT}
_HELD = _TASK | {"status": "pending", "epoch": 1, "attempts": 0, "question": _QUESTION}
_STARTED = _TASK | {"status": "in_progress", "epoch": 2, "attempts": 1, "assignedTo": "worker-1", "startedAt": _AT}
_CREATE = ("task.create", {"text": _TASK["text"]})
_REGISTER = ("system.register", {"instanceId": "worker-1", "roles": ["python"]})
_TAKE_OVER = ("change.take_over", {"id": "t-1"})
_SUBMIT = {"id": "t-1", "epoch": 1, "instanceId": "worker-1"}
EXAMPLES = {
    "change.take_over": CommandDocs(
        (Example("a pending task", {"id": "t-1"}, _HELD, given=(_CREATE,)),), errors=(NotFound, Conflict, Stale)
    ),
    "change.submit": CommandDocs(
        (Example("the user's work", _SUBMIT, _STARTED, given=(_CREATE, _TAKE_OVER, _REGISTER)),),
        errors=(NotFound, Stale),
    ),
}
