"""`task.comment`: comments by users. Comments by agent sessions go into the same list (core/ledger/task.lua)."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Annotated

import msgspec
from msgspec import Meta

from claudebench.base.secrets.redaction import masked
from claudebench.core.domains.tasks.examples import CREATE, LATER
from claudebench.core.domains.tasks.model import Id, Relayed, TaskComment, TaskRequest, describe_outlook, task_number
from claudebench.core.log.event import EventPayload, EventType
from claudebench.core.patterns.label import Consistency
from claudebench.core.rpc.command import handler
from claudebench.core.rpc.command_docs import CommandDocs, Example
from claudebench.core.rpc.context import Change, Context
from claudebench.core.rpc.envelope import InstanceId
from claudebench.core.rpc.validation import check_size
from claudebench.core.store.script import LuaScript
from claudebench.core.telemetry.timestamps import iso
from claudebench.errors import NotFound

if TYPE_CHECKING:
    from claudebench.core.store.connection import Connection
    from claudebench.core.store.origin import Origin

COMMENT = LuaScript(__package__, "comment")
SCRIPTS = (COMMENT,)
COMMENT_BYTES_MAX = 4_096


class TaskCommentRequest(TaskRequest):
    id: Id
    text: Annotated[str, Meta(min_length=1, max_length=COMMENT_BYTES_MAX, description="The comment, at most 4 KiB")]
    instance_id: Annotated[InstanceId | None, Meta(description="Your instance, if you are no agent session")] = None
    by: Annotated[str | None, Meta(description="Ignored, because the server establishes the author")] = None
    relayed: Relayed = False


class TaskCommented(EventPayload):
    """The author and the text of the comment. Secrets in it are masked."""

    by: str
    text: str


EVENTS = (EventType("task.commented", "a user or an agent commented on a task", TaskCommented),)


@dataclass(frozen=True, slots=True)
class CommentStore:
    """Stores the comments on tasks."""

    connection: Connection

    async def add(self, origin: Origin, n: int, by: str, text: str, *, is_relayed: bool) -> Change[TaskComment]:
        check_size("text", text.encode(), COMMENT_BYTES_MAX)
        arguments = n, by, msgspec.json.encode(text), int(is_relayed)
        position, at_ms, number, outlook = await self.connection.change(COMMENT, origin, *arguments)
        hint = describe_outlook(f"t-{n}", outlook.decode(), is_instruction=bool(number))
        added = TaskComment(text, by, iso(at_ms), hint=hint)
        if number:
            added = msgspec.structs.replace(added, is_instruction=True, delivered=False, number=number)
        return Change(position.decode(), added)


@handler("task.comment", right="work", consistency=Consistency.LINEARIZABLE)
async def comment(request: TaskCommentRequest, context: Context, comments: CommentStore) -> TaskComment:
    """Comment on a task. A task keeps 100 comments: its newest 50 instructions, and the newest others.

    An agent that works on the task reads the comment after its next tool call. Whoever takes the task reads it, too.
    With the personal credentials of the task's user, it is an instruction, and the change does not land unless an
    agent has read it.
    """
    origin = context.origin(context.metadata.instance_id or request.instance_id or "")
    by = context.identity.name_author(origin.actor)
    is_relayed = request.relayed or bool(context.metadata.instance_id)  # an agent session, whatever its token
    added = await comments.add(origin, task_number(request.id), by, masked(request.text), is_relayed=is_relayed)
    return context.record_change(added)


COMMANDS = (comment,)
_TEXT = {"text": "The draft is in docs/"}
_REQUEST = {"id": "t-1", **_TEXT, "instanceId": "worker-1"}
_REPLY = {**_TEXT, "by": "worker-1", "at": LATER, "hint": describe_outlook("t-1", "waiting", is_instruction=False)}
EXAMPLES = {
    "task.comment": CommandDocs((Example("a worker comments", _REQUEST, _REPLY, given=(CREATE,)),), errors=(NotFound,))
}
