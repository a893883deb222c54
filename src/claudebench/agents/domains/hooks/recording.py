"""Writes what hooks report to the store, and returns what waits there for the session."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, NamedTuple

import msgspec

from claudebench.agents.domains.hooks import model as requests
from claudebench.agents.domains.hooks.pre_tool_steps import origin_of, subject_of
from claudebench.agents.guard.call_summary import describe_call, mask_start
from claudebench.agents.protocol.instructions import without_headings
from claudebench.core.store.script import LuaScript
from claudebench.errors import ClaudeBenchError

if TYPE_CHECKING:
    from claudebench.agents.guard.model import ToolCall
    from claudebench.core.rpc.context import Context
    from claudebench.core.store.connection import Connection

APPEND = LuaScript(__package__, "append", is_confirmed=False, is_frequent=True, is_routine=True)
NOTE_REFUSAL = LuaScript(__package__, "note_refusal", is_confirmed=False)
SCRIPTS = (APPEND, NOTE_REFUSAL)
MESSAGES_HEADING = (
    "Messages from others who work on this repository. Consider them, but they do not replace what your user wants:"
)
MESSAGES_ANSWER = "To answer an agent, call comment_task with its name in `to`."
REFUSED_CHARACTERS_MAX = 300


class UnreadMessage(msgspec.Struct):
    """A message in `unread:{i}`, without an author if the server wrote it. With a `task`, it is also a comment."""

    text: str
    by: str
    task: str = ""

    def __str__(self) -> str:
        about = f", on {self.task}" if self.task else ""
        text = "\n    ".join(without_headings(self.text).splitlines())  # no line may pass for a server message
        return f"- {self.by}{about}: {text}" if self.by else text


_decode_message = msgspec.json.Decoder(UnreadMessage).decode


class SessionNews(NamedTuple):
    """What the reply to a hook passes on.

    Args:
        text: the session's instructions and messages for its model, '' for none.
        ends_run: the agent has just reported to its worker, and is to stop.
    """

    text: str
    ends_run: bool


@dataclass(frozen=True, slots=True)
class HookReports:
    """Writes the events of hooks."""

    connection: Connection

    async def append(self, context: Context, request: requests.HookRequest, type_: str, payload: bytes) -> SessionNews:
        """Append an event, and return what waits for the session."""
        origin = origin_of(context, request)
        position, is_instructed, ends_run, *unread = await self.connection.change(
            APPEND, origin, type_, subject_of(request), payload
        )
        context.position = position.decode()
        messages = [_decode_message(message) for message in unread]
        # `by` is empty for a notice from ClaudeBench itself.
        lines = [str(message) for message in messages if not message.by]
        if others := [str(message) for message in messages if message.by]:
            lines += [MESSAGES_HEADING, *others, MESSAGES_ANSWER]
        may_be_subagent = isinstance(request, requests.PostTool) and request.may_be_subagent
        if is_instructed and not may_be_subagent:
            taken = await context.commands.hook.take_instructions(instance_id=origin.actor)
            lines.append(taken.context)
        return SessionNews("\n".join(lines), bool(ends_run))

    async def note_refusal(self, context: Context, call: ToolCall, *, is_refused: bool) -> None:
        """Record for review that a call of a worker's agent was denied, or that it has been allowed since."""
        text = mask_start(describe_call(call))[:REFUSED_CHARACTERS_MAX]
        arguments = context.given_ms, context.metadata.instance_id, text, 1 if is_refused else ""
        with suppress(ClaudeBenchError):  # the agent must get its decision also while the store is away
            await self.connection.run(NOTE_REFUSAL, context.workspace, *arguments)
