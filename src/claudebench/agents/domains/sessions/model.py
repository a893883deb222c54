"""Requests and replies of the session commands."""

from __future__ import annotations

import re
from typing import Annotated, Literal

import msgspec
from msgspec import UNSET, Meta, UnsetType

from claudebench.agents.domains.hooks.model import HookRequest
from claudebench.core.rpc.envelope import InstanceId
from claudebench.core.store.workspaces import AllWorkspaces

ActivityKind = Literal[
    "thinking", "asking", "running", "editing", "reading", "searching", "fetching", "web_search", "subagent", "using"
]
ACTIVITY_VERBS: dict[ActivityKind, str] = {
    "thinking": "thinking",
    "asking": "asks you:",  # its model waits for the user's answer
    "running": "running",
    "editing": "editing",
    "reading": "reading",
    "searching": "searching for",
    "fetching": "fetching",
    "web_search": "searching the web for",
    "subagent": "running a subagent:",
    "using": "using",
}
"""The words with which the activity of a working session begins. Its subject follows them."""
# the start of a JSON string that can be cut off
_TEXT_START = re.compile(r'"(?:[^"\\]|\\(?:[^u]|u[0-9a-f]{4}))*', re.IGNORECASE)


class ListSessions(msgspec.Struct, rename="camel", forbid_unknown_fields=True):
    limit: Annotated[int, Meta(ge=1, le=500, description="Maximum number of sessions")] = 100
    all_workspaces: AllWorkspaces = False


class SessionTask(msgspec.Struct):
    """The task that a session works on. A long text is cut off."""

    id: str
    text: str


def read_text_start(start: bytes) -> str:
    """Return the text of a JSON string whose end can be missing."""
    match = _TEXT_START.match(start.decode(errors="ignore"))
    return str(msgspec.json.decode(f'{match[0]}"')) if match else ""


class NeededFile(msgspec.Struct, rename="camel"):
    """A file that the session `holder` has, and another one waits for."""

    holder: str
    path: str
    absolute_path: str


class SessionInfo(msgspec.Struct, rename="camel"):
    """An agent session, or a running subagent of the session `parent`.

    `activeMs` is the time since the activity began. If a session is not `guarded`, it has sent no hook since its start,
    and its tool calls are not checked. People who take tasks in a terminal need no guard. A session is `silent` if it
    works but has sent no hook for five minutes, or for an hour while a tool call runs. A worker's agent is never
    `silent`, because its worker watches it.
    """

    workspace: str
    instance_id: str
    agent: str
    state: Literal["working", "idle", "ended"]
    guarded: bool
    activity: str
    active_ms: int
    directory: str
    silent: bool
    activity_kind: Annotated[ActivityKind, Meta(description="What it does while it works")] | UnsetType = UNSET
    activity_subject: Annotated[str, Meta(description="The command, file or question")] | UnsetType = UNSET
    seen_ms: Annotated[int, Meta(description="Time since its last hook")] | UnsetType = UNSET
    waits_for: Annotated[str, Meta(description="A file that another session has")] | UnsetType = UNSET
    deadlock: (
        Annotated[list[NeededFile], Meta(description="Sessions that wait for each other; this one has to give way")]
        | UnsetType
    ) = UNSET
    kind: str | UnsetType = UNSET
    parent: str | UnsetType = UNSET
    task: SessionTask | UnsetType = UNSET
    plan: Annotated[str, Meta(description="Its own todo list in short, which `todo.list` returns")] | UnsetType = UNSET
    person: Annotated[str, Meta(description="On a shared server: its member, or `owner`")] | UnsetType = UNSET
    machine: str | UnsetType = UNSET


class SessionList(msgspec.Struct):
    sessions: list[SessionInfo]


class GetSession(msgspec.Struct, forbid_unknown_fields=True):
    """The parameters of `session.get`."""

    id: Annotated[InstanceId, Meta(description="Name of the session or subagent, such as claude-1")]


class MemoryItem(msgspec.Struct, rename="camel"):
    """A `file` that it changed, a `denied` call, a `task` that it finished, or a text `written` or `received`."""

    kind: Literal["file", "denied", "written", "received", "task"]
    text: str
    ago_ms: int
    delivered: Annotated[bool, Meta(description="For an instruction: whether the agent has it")] | UnsetType = UNSET


class SessionDetails(msgspec.Struct, rename="camel"):
    """A session, its 20 newest subagents, and what it did in the last seven days, newest first."""

    session: SessionInfo
    session_id: Annotated[str, Meta(description="The id that the agent gave the session")]
    subagents: list[SessionInfo]
    memory: list[MemoryItem]
    started_ms: Annotated[int, Meta(description="Time since its start, or since it was resumed")] | UnsetType = UNSET


class ListDenied(msgspec.Struct, forbid_unknown_fields=True):
    limit: Annotated[int, Meta(ge=1, le=100, description="Maximum number of calls")] = 50


class DeniedCall(msgspec.Struct, rename="camel"):
    """A denied command or tool call, with secrets masked. `agoMs` is the time since then."""

    workspace: str
    instance_id: str
    call: str
    ago_ms: int


class DeniedCalls(msgspec.Struct):
    calls: list[DeniedCall]


class SessionEnd(HookRequest):
    reason: Annotated[
        Annotated[str, Meta(max_length=100)] | None, Meta(description="Why it ended, such as `clear` or `logout`")
    ] = None


class SubagentEnd(HookRequest):
    pass


class EndedSession(msgspec.Struct):
    """The tasks that the session held. They are free again."""

    released: list[str]
