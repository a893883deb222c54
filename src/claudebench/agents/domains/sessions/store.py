"""Calls the Lua scripts of agent sessions."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Literal, NamedTuple

import msgspec

from claudebench.agents.domains.sessions.processes import Process, host_id
from claudebench.base.identity import RESERVED_NAMES, member_of
from claudebench.core.rpc.context import Change
from claudebench.core.store.lookup import Lookup, change_with_number
from claudebench.core.store.origin import Origin
from claudebench.core.store.schema_version import NO_WORKSPACE
from claudebench.core.store.script import LuaScript

if TYPE_CHECKING:
    import asyncio
    from collections.abc import Callable

    from claudebench.agents.domains.sessions.model import ActivityKind
    from claudebench.core.store.connection import Connection

OPEN = LuaScript(__package__, "open", is_confirmed=False)
CLOSE = LuaScript(__package__, "close", is_confirmed=False)
OBSERVE = LuaScript(__package__, "observe")
LIST = LuaScript(__package__, "list")
GET = LuaScript(__package__, "get")
DENIED = LuaScript(__package__, "denied")
PROCESSES = LuaScript(__package__, "processes")
COUNT = LuaScript(__package__, "count")
WORKER_TASK = LuaScript(__package__, "worker_task")
OUTLIVED = LuaScript(__package__, "outlived")
SCRIPTS = (WORKER_TASK, OPEN, CLOSE, OUTLIVED, OBSERVE, LIST, GET, DENIED, PROCESSES, COUNT)

# An agent can wait for its user for hours. On this machine, a session ends with its process instead.
SESSION_TIMEOUT_MS = 43_200_000
SESSION_KEPT_MS = 2_592_000_000
SILENT_MS = 300_000
SILENT_CALL_MS = 3_600_000  # a test run can take long
CALL_KEPT_MS = 86_400_000  # its user may have to approve the call first
_encode = msgspec.json.Encoder().encode


class Session(NamedTuple):
    """A session, or a subagent of one. `instance_id` is '' if the store did not answer.

    `instance_id` is our name for it, such as `claude-1`. `session_id` and `subagent_id` are the agent's own ids.
    """

    workspace: str
    instance_id: str
    session_id: str
    agent: str
    subagent_id: str = ""


class SessionSpec(NamedTuple):
    """What is stored about a session or a subagent. `parent` is the instance of a subagent's session.

    `started_by` is the session whose tool call has started the process, as `session in workspace` if it has another.
    `role` is the role of its checkout, see `CheckoutFinder.find_role`. `task` is the task of its token, if any.
    """

    workspace: str
    agent: str
    session_id: str
    subagent_id: str = ""
    parent: str = ""
    kind: str = ""
    directory: str = ""
    process: Process | None = None
    started_by: str = ""
    machine: str = ""
    role: str = ""
    task: str = ""


class Presence(NamedTuple):
    """Where a session works, and whether a tool call of it runs."""

    is_calling: bool
    workplace: tuple[str, str]  # see `FileLocation.workplace`


class Activity(NamedTuple):
    """What a session does now, and new entries for its memory, each as the fields of a JSON object."""

    state: Literal["working", "idle"]
    text: str
    entries: list[bytes]
    kind: ActivityKind | Literal[""] = ""
    subject: str = ""


class SessionCounts(NamedTuple):
    """The agent sessions of a workspace by state, the questions that wait for a user, and the leased files.

    A session is `waiting` while a user has to answer its question, and `silent` as in `session.list`.
    """

    working: int
    idle: int
    silent: int
    waiting: int
    questions: int
    question_age_ms: int
    leased_files: int


_decode_session = msgspec.json.Decoder(Session).decode
_decode_process = msgspec.json.Decoder(tuple[Process, Session]).decode


@dataclass(frozen=True, slots=True)
class SessionStore:
    """The agent sessions of all workspaces."""

    connection: Connection
    given_ms: Callable[[], str]  # replaces the store's clock in tests; returns '' in production

    async def open(self, spec: SessionSpec, meta: bytes = b"", *, former_id: str = "", is_late: bool = False) -> str:
        """Return the instance of a session, which is registered if necessary, or '' if a late request has none.

        Args:
            spec: the session.
            meta: the context of the event.
            former_id: the id that the session had until now.
            is_late: whether the request can come after the end of the session, so it must not register it.
        """
        metadata = {
            "agent": spec.agent,
            "sessionId": spec.session_id,
            "subagentId": spec.subagent_id,
            "parent": spec.parent,
        }
        doc = {"roles": [], "capacity": 10, "metadata": {name: value for name, value in metadata.items() if value}}
        details = {"agent": spec.agent, "kind": spec.kind, "directory": spec.directory}
        if spec.machine:
            doc["machine"] = details["machine"] = spec.machine
        member = member_of(spec.session_id)  # a member's session ids begin with the member's name; see `CallerAccess`
        name = (f"{member}/" if member else "") + spec.agent.removesuffix("-code")
        # The command line sends USER@HOST.
        is_person = "@" in spec.session_id and not spec.process and name not in RESERVED_NAMES
        _, instance = await change_with_number(
            self.connection,
            f"agent {name}",  # the counter that numbers new instances: claude-1, claude-2
            OPEN,
            Origin(spec.workspace, meta=meta, given_ms=self.given_ms()),
            spec.subagent_id or spec.session_id,
            former_id,
            spec.parent,
            name,
            _encode(doc),
            _encode(details),
            str(spec.process or ""),
            spec.started_by,
            f",{spec.role},",
            SESSION_TIMEOUT_MS,
            int(is_late),
            int(is_person),
            spec.task.removeprefix("t-"),
        )
        return str(instance.decode())

    async def close(
        self, origin: Origin, instance: str, reason: str, process: Process | None, *, is_lost: bool = False
    ) -> Change[list[str]]:
        """End a session and return its tasks. With `process`, it ends only if this is still its process.

        `is_lost` counts the tasks as lost by their worker.
        """
        position, *released = await self.connection.change(
            CLOSE, origin, instance, str(process or ""), int(is_lost), _encode(reason), 0
        )
        return Change(position.decode(), [f"t-{n}" for n in released])

    async def list_outlived(self, workspace: str) -> list[str]:
        """Return sessions without a known process whose attempt is over."""
        return [instance.decode() for instance in await self.connection.run(OUTLIVED, workspace, self.given_ms())]

    async def close_outlived(self, workspace: str, instance: str) -> bool:
        """End a session of `list_outlived`, unless it was resumed meanwhile. Return whether this has ended it."""
        origin = Origin(workspace, given_ms=self.given_ms())
        position, *_ = await self.connection.change(CLOSE, origin, instance, "", 0, _encode("attempt ended"), 1)
        return bool(position)

    def observe(
        self, session: Session, activity: Activity | None = None, presence: Presence | None = None
    ) -> asyncio.Future[Any]:
        """Keep a session alive, and store what it does. The result is 0 if the session is not registered.

        Only hooks pass `presence`, which marks the session as active. Without `activity`, the stored one remains.
        """
        state, text, entries, kind, subject = activity or ("", "", (), "", "")
        doing = (state, text, kind, subject)
        active = (int(presence.is_calling), *presence.workplace) if presence else ("", "", "")
        return self.connection.run(
            OBSERVE, session.workspace, self.given_ms(), session.instance_id, *doing, *active, *entries
        )

    async def find_worker_task(self, workspace: str, instance: str, named: str = "") -> str:
        """Return the id of the task for which a worker started a session, or ''.

        `named` is the task id that a hook has sent. It is stored if the session has none yet.
        """
        n = await self.connection.run(WORKER_TASK, workspace, self.given_ms(), instance, named[2:])
        return f"t-{n}" if n else ""

    async def read_latest(self, workspace: str, limit: int) -> Any:
        """Return the time of the store, then the latest sessions as the script `list` describes them."""
        return await self.connection.run(LIST, workspace, self.given_ms(), limit)

    async def count(self, workspace: str) -> SessionCounts:
        reply = await self.connection.run(COUNT, workspace, self.given_ms(), SILENT_MS, SILENT_CALL_MS)
        return SessionCounts(*reply)

    async def read_one(self, workspace: str, instance: str) -> Any:
        """Return the time of the store and a session as the script `get` describes them.

        Raises:
            NotFound: there is no such session.
        """
        return await self.connection.run(GET, workspace, self.given_ms(), instance)

    async def read_denied(self, workspace: str, limit: int) -> Any:
        """Return the time of the store, then denied calls as the script `denied` describes them."""
        return await self.connection.run(DENIED, workspace, self.given_ms(), limit)

    async def assign_workspace(self, session_id: str, workspace: str) -> str:
        """Return the workspace of a session. A new session gets `workspace`."""
        return (await self._lookup.set_default(f"session {session_id}", workspace.encode(), SESSION_KEPT_MS)).decode()

    async def remember_call(self, tool_use_id: str, session: Session) -> None:
        """Store which session makes a tool call, so that any server can attribute the MCP request that follows."""
        # Some models number their calls, so the ids of two sessions can be equal. The newest call is the one that runs.
        await self._lookup.set(f"call {tool_use_id}", _encode(session), CALL_KEPT_MS)

    async def find_call(self, tool_use_id: str) -> Session | None:
        """Return the session of a tool call that was remembered in the last 24 hours."""
        stored = await self._lookup.find(f"call {tool_use_id}")
        return _decode_session(stored) if stored else None

    @property
    def _lookup(self) -> Lookup:
        return Lookup(self.connection, self.given_ms)

    async def save_process(self, session: Session, process: Process) -> None:
        """Store the process of a session for other servers on this machine."""
        await self._change_process(session, process, is_deleted=0)

    async def delete_process(self, session: Session, process: Process) -> None:
        """Delete the process of a session, unless the session has another one by now."""
        await self._change_process(session, process, is_deleted=1)

    async def _change_process(self, session: Session, process: Process, is_deleted: int) -> None:
        value = _encode((process, session))
        await self.connection.run(PROCESSES, NO_WORKSPACE, host_id(), session.session_id, value, is_deleted)

    async def load_processes(self) -> list[tuple[Process, Session]]:
        """Return the sessions on this machine whose process was stored."""
        # With an empty session id, value and delete flag, the script only reads.
        fields = await self.connection.run(PROCESSES, NO_WORKSPACE, host_id(), "", "", "")
        return [_decode_process(value) for value in fields[1::2]]
