"""`session.send_note`: a person writes to an agent session. Agents write to each other with `session.note_task`."""

from __future__ import annotations

from typing import Annotated

import msgspec
from msgspec import Meta

from claudebench.core.patterns.label import Consistency
from claudebench.core.rpc.command import handler
from claudebench.core.rpc.context import Context
from claudebench.core.rpc.envelope import InstanceId
from claudebench.domains.sessions.task_store import SessionTaskStore
from claudebench.domains.sessions.tool_model import NOTE_MAX
from claudebench.guard.redaction import masked


class SendNote(msgspec.Struct, forbid_unknown_fields=True, kw_only=True):
    """session.send_note."""

    to: Annotated[InstanceId, Meta(description="Name of a running agent session, such as claude-1")]
    text: Annotated[str, Meta(min_length=1, max_length=NOTE_MAX, description="What the agent should know")]
    by: Annotated[InstanceId, Meta(description="Your name, unless an agent session sends the note")] = "anonymous"


class DeliveredNote(msgspec.Struct):
    """`hint` states when the agent reads the note."""

    hint: str


READS_WHEN = {
    "working": "reads the note after its next tool call",
    "idle": "reads the note when its user writes to it",
    "": "has sent no hook yet. If it is a person, write to your user instead",
}


@handler("session.send_note", consistency=Consistency.LINEARIZABLE)
async def send_note(request: SendNote, context: Context, tasks: SessionTaskStore) -> DeliveredNote:
    """Send a note to an agent session. It is also a comment on the task of the session."""
    by = context.metadata.instance_id or request.by
    note = context.record_change(await tasks.send(context.origin(), request.to, by, masked(request.text)))
    if not note.reader:
        return DeliveredNote(f"{request.to} reads no notes, so the text is only a comment on t-{note.task}.")
    return DeliveredNote(f"{note.reader} {READS_WHEN[note.reader_state]}.")


COMMANDS = (send_note,)
