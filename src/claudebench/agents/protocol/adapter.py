"""The interface of an adapter, which translates between one agent's hook events and the server's commands."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, Literal, Protocol

import msgspec

Json = dict[str, Any]
Dialog = Literal["open", "after", "none"]
"""When an agent shows its own permission dialog.

`open`: while it waits for the hook's reply. `after`: once the hook has replied without a decision. `none`: never.
"""


@dataclass(frozen=True, slots=True)
class HookCall:
    """The server command that handles a hook event, with its parameters.

    `exited` is set if the event reports the end of a shell command: the command line, and whether its exit code was 0.
    """

    command: str
    params: Json
    exited: tuple[str, bool] | None = None


class HookSender(msgspec.Struct, frozen=True, kw_only=True):
    """The details of a hook's HTTP request that are not part of the event.

    Args:
        host_and_query: the Host header and any query of the URL, such as `127.0.0.1:7420?can-ask=yes`. It has two uses.
            Claude Code's adapter passes it to the check that changed settings still send hooks to this server. The
            adapters of Gemini and Copilot look for `?can-ask=yes`, which means that the agent has a terminal.
        entrypoint: how Claude Code was started, such as `cli` in a terminal and `sdk-cli` by `claude -p`.
        is_nested: whether another Claude Code started this one, which may then have inherited its entrypoint.
        wait_s: how long the agent waits for the reply. 0 requires an immediate reply.
    """

    host_and_query: str = ""
    entrypoint: str = ""
    is_nested: bool = False
    wait_s: int = 0


class SessionClues(msgspec.Struct, frozen=True, kw_only=True):
    """What a request reveals about the agent session that sent it. Unknown values are empty.

    Args:
        agent: a name in `known_agents`, such as `codex`, or the name that another MCP client gives itself.
        session_id: the id that the agent gave the session.
        subagent_id: the id of the subagent within the session.
        subagent_type: its kind, such as `Explore`.
        tool_use_id: the id of the tool call; hooks and MCP requests for one call have the same.
        pids: the process of the agent, or the ancestors of the process that sent the request, nearest first.
        cwd: the working directory, an absolute path.
        workspace: the workspace that the client side has determined.
        replaces_former: whether the session has just begun, and any other one of the same process has ended.
        machine: the name of its machine on a shared server; only the server sets it.
    """

    agent: str = ""
    session_id: str = ""
    subagent_id: str = ""
    subagent_type: str = ""
    tool_use_id: str = ""
    pids: tuple[int, ...] = ()
    cwd: str = ""
    workspace: str = ""
    replaces_former: bool = False
    machine: str = ""


class Adapter(Protocol):
    """Translates an agent's hook events into server commands, and their results into the agent's replies.

    The `adapter` module in each agent's package implements it.
    """

    def identify(self, event: Json) -> SessionClues:
        """Return what an event reveals about its session. Values of the wrong type are ignored."""

    def read(self, event: Json, sender: HookSender) -> HookCall | None:
        """Return the command for an event, or None to ignore the event."""

    def answer(self, event: Json, result: Json) -> Json:
        """Return the reply to the agent for a command's result.

        The result for a tool call has the guard's `decision`. Other results can have `context`, a text for the model,
        or at the end of a turn an `offer`, a text that makes the agent continue.
        """

    def refusal(self, event: Any, reason: str) -> Json:
        """Return the reply that denies an event, for errors of the guard itself. The event can be malformed."""

    def awaits_decision(self, event: Any) -> bool:
        """Whether the agent continues unless the reply denies the event. True for malformed events."""
