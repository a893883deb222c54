"""Delivers the user's instructions to agents: by hook, or through the worker that writes an agent's prompt.

agents/ledger/instructions.lua stores them, and keeps a change from landing while one is unread.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Annotated, Literal

import msgspec
from msgspec import Meta

from claudebench.agents.domains.hooks.model import HookRequest
from claudebench.agents.domains.sessions.task_store import frame_rows
from claudebench.agents.domains.sessions.tool_model import AgentRequest
from claudebench.agents.protocol.instructions import FOLLOW, announce_instructions
from claudebench.core.domains.tasks.model import Id, task_number
from claudebench.core.patterns.label import Consistency
from claudebench.core.resilience.policy import UNLIMITED
from claudebench.core.rpc.command import HOOK_TRANSPORTS, handler
from claudebench.core.rpc.command_docs import CommandDocs, Example
from claudebench.core.rpc.context import Change, Context
from claudebench.core.store.script import LuaScript
from claudebench.errors import Stale

if TYPE_CHECKING:
    from claudebench.core.store.connection import Connection
    from claudebench.core.store.origin import Origin

TAKE = LuaScript(__package__, "take_instructions", is_confirmed=False, is_routine=True)
PAST = LuaScript(__package__, "past_instructions")
TRACK = LuaScript(__package__, "track_instructions")
SCRIPTS = (TAKE, PAST, TRACK)
REMINDER = "You received these instructions earlier, and they still apply:"
REMINDER_CHARACTERS = 3_000


class TrackInstructions(AgentRequest):
    task_id: Id
    epoch: Annotated[int, Meta(ge=0, description="The epoch in which the worker holds the task")]
    step: Annotated[
        Literal["start", "end", "check", "close"],
        Meta(
            description="`start`: a program starts with the instructions up to `number`. `end`: that program has "
            "ended normally. "
            "`check`: the work takes those up to `number` into account. `close`: the same, and no round will follow "
            "unless one is unread"
        ),
    ]
    number: Annotated[int, Meta(ge=0, description="An instruction's number, or 0 for none")] = 0
    code: Annotated[
        str,
        Meta(
            pattern=r"^[0-9a-f]{0,32}$(?!\n)",
            description="With `start`: the code that the prompt announces, if any",
            extra={"form": "up to 32 hexadecimal digits"},
        ),
    ] = ""


class InstructionProgress(msgspec.Struct, rename="camel"):
    """The newest instruction that a task's work takes into account, and whether the task has a newer one."""

    read: int
    has_unread: bool


class TakenInstructions(msgspec.Struct):
    """Instructions as text for the model, '' for none."""

    context: str


@dataclass(frozen=True, slots=True)
class InstructionStore:
    """Reads instructions for agents, and records their delivery."""

    connection: Connection

    async def take(self, origin: Origin) -> Change[str]:
        """Return the text of the instructions that the actor has not received, and mark them as delivered."""
        position, rows = await self.connection.change(TAKE, origin)
        return Change(position.decode(), "\n".join([*frame_rows(rows), FOLLOW]) if rows else "")

    async def write_reminder(self, context: Context, instance: str) -> str:
        """Return what a session must still know about instructions after its context was compacted."""
        code, rows = await self.connection.run(PAST, context.workspace, context.given_ms, instance)
        texts = frame_rows(rows)
        while len(texts) > 1 and sum(map(len, texts)) > REMINDER_CHARACTERS:
            del texts[0]
        lines = [announce_instructions(code.decode())] if code else []
        if texts:
            lines += [REMINDER, *texts]
        return "\n".join(lines)

    async def track(self, origin: Origin, request: TrackInstructions) -> Change[InstructionProgress]:
        """Record a worker's step."""
        arguments = task_number(request.task_id), request.epoch, request.step, request.number, request.code
        position, read, has_unread = await self.connection.change(TRACK, origin, *arguments)
        return Change(position.decode(), InstructionProgress(read, bool(has_unread)))


@handler("hook.take_instructions", right="work", transports=HOOK_TRANSPORTS, policy=UNLIMITED)
async def take_instructions(request: HookRequest, context: Context, store: InstructionStore) -> TakenInstructions:
    """Return the user's instructions that a session has not received. The other hooks call this when one waits."""
    origin = context.origin(request.instance_id or "")
    if not origin.actor or context.is_closed:  # after a hook's timeout, the reply would reach no model
        return TakenInstructions("")
    return TakenInstructions(context.record_change(await store.take(origin)))


@handler("agent.track_instructions", right="work", consistency=Consistency.LINEARIZABLE, policy=UNLIMITED)
async def track_instructions(
    request: TrackInstructions, context: Context, store: InstructionStore
) -> InstructionProgress:
    """Record which instructions a worker's agent has. `change.confirm` then refuses work that lacks one."""
    return context.record_change(await store.track(context.origin(), request))


COMMANDS = (take_instructions, track_instructions)
_CLAIMED = (
    ("system.register", {"instanceId": "worker-1", "roles": []}),
    ("task.create", {"text": "Fix the login"}),
    ("task.claim", {"instanceId": "worker-1"}),
)
_CHECK = {"taskId": "t-1", "epoch": 1, "step": "check", "number": 0}
EXAMPLES = {
    "hook.take_instructions": CommandDocs((Example("none waits", {"instanceId": "claude-1"}, {"context": ""}),)),
    "agent.track_instructions": CommandDocs(
        (Example("the user has sent none", _CHECK, {"read": 0, "hasUnread": False}, given=_CLAIMED),), errors=(Stale,)
    ),
}
