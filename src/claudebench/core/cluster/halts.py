"""Halts of agents: until a user ends a halt, every tool call is denied and no agent gets a task.

A halt applies to one workspace or to all. An operator's halt stops every agent there, a member's only their own.
Each server has the halts and the budgets in memory, so a tool call needs no request to the store while there are none.
All running servers confirm a change. A server that missed the message finds the change by polling.

A halt can concern many workspaces, and each workspace's log is in a different slot of a Redis Cluster. So the script
that changes the halts stores the event beside them. Afterwards any server appends the event to the logs, even if the
server that changed the halts was killed.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from contextlib import suppress
from dataclasses import dataclass, field
from time import monotonic
from typing import TYPE_CHECKING, Literal, TypeVar

import msgspec

from claudebench.base.timeouts import DEFAULT_TIMEOUTS, Timeouts
from claudebench.client.generated.types import BudgetCheck
from claudebench.core.background import every
from claudebench.core.store.fsync import flush_to_disk
from claudebench.core.store.origin import Origin
from claudebench.core.store.schema_version import NO_WORKSPACE
from claudebench.core.store.script import LuaScript
from claudebench.core.telemetry.throttled_log import ThrottledLog
from claudebench.errors import ClaudeBenchError, Unavailable

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable
    from pathlib import Path

    from claudebench.client.generated.async_commands import AsyncCommands
    from claudebench.core.cluster.servers import Servers
    from claudebench.core.log.stream import EventLog
    from claudebench.core.store.connection import Connection

HALTS = LuaScript(__package__, "halts")
HALTED_TASK = LuaScript(__package__, "halted_task")
SCRIPTS = (HALTS, HALTED_TASK)
ALL = "*"
"""Stands for all workspaces in the store."""
TOPIC = "halts"
READ_EVERY_S = 1.0
SESSIONS_MAX = 10_000  # sessions or tasks whose denied calls a server remembers
T = TypeVar("T")
_log_unknown = ThrottledLog.to_log("warning")


class HaltEvent(msgspec.Struct):
    """An event for the logs of `workspaces`. `id` is unique; it lets each log accept the event once."""

    id: str
    type: str
    subject: str
    payload: str
    workspaces: list[str]
    actor: str
    meta: str

    def encode(self) -> bytes:
        return msgspec.json.encode(self)


async def append_to_logs(log: EventLog, stored: bytes, given_ms: str) -> None:
    """Append a stored event to the logs that do not have it yet."""
    event = msgspec.json.decode(stored, type=HaltEvent)
    attempt = (event.id, 1)  # also passed as the previous attempt, so that a log that has the event skips it
    origins = [Origin(workspace, event.actor, event.meta.encode(), given_ms) for workspace in event.workspaces]
    payload = event.payload.encode()
    appends = [log.append_once(origin, event.type, event.subject, payload, attempt, attempt) for origin in origins]
    await asyncio.gather(*appends)


@dataclass(frozen=True, slots=True)
class Halt:
    """An active halt of agents.

    `workspace` is '' if all workspaces are halted, and `member` is '' if the agents of all users are. `by` is the user
    who began the halt, or '' on a server without members.
    """

    workspace: str
    reason: str
    began_s: float
    member: str = ""
    by: str = ""

    @property
    def notice(self) -> str:
        """Who is halted and why, for agents and people."""
        agents = f"the agents of {self.workspace}" if self.workspace else "all agents"
        if self.member:
            return f"{self.member} has halted their own agents: {self.reason}"
        return f"{self.by or 'the user'} has halted {agents}: {self.reason}"

    @property
    def age_ms(self) -> int:
        return max(round((monotonic() - self.began_s) * 1000), 0)


@dataclass(slots=True)
class Halts:
    """This server's copy of the halts and budgets, with the methods that begin and end a halt."""

    connection: Connection
    servers: Servers
    log: EventLog
    given_ms: Callable[[], str] = str
    timeouts: Timeouts = DEFAULT_TIMEOUTS
    read_at_s: float = field(default_factory=monotonic)
    budgets: dict[str, str] = field(default_factory=dict)  # amounts by `member/day` and `member/task`
    _by_scope: dict[tuple[str, str], Halt] = field(default_factory=dict)  # by member and workspace
    _unwritten: list[bytes] = field(default_factory=list)  # events that the logs may lack
    _next_change: asyncio.Future[None] = field(default_factory=lambda: asyncio.get_running_loop().create_future())
    _denials: Counter[str] = field(default_factory=Counter)  # by session, since a halt last began or ended
    _stopped: set[tuple[str, str, int]] = field(default_factory=set)  # tasks whose agent was denied its last call
    _file: Path | None = None  # a copy of the halts on disk; see `start`
    _stored: dict[str, str] = field(default_factory=dict)  # the halts in the store's format
    _saved: dict[str, str] | None = None  # the value of `_stored` when `_file` was last written
    _reading: asyncio.Lock = field(default_factory=asyncio.Lock)

    def find(self, workspace: str, member: str) -> Halt | None:
        """Return the halt that applies to a member's agents in a workspace. An operator's halt comes first."""
        if not self._by_scope:
            return None
        get = self._by_scope.get
        return get(("", "")) or get(("", workspace)) or get((member, "")) or get((member, workspace))

    async def check_budgets(
        self, server: AsyncCommands, *, task_id: str | None = None, tool: str | None = None
    ) -> BudgetCheck:
        """Return the result of `budget.check`. While the store does not reply, no budget stops anything."""
        if self.budgets:
            with suppress(ClaudeBenchError, TimeoutError):
                async with asyncio.timeout(self.timeouts.budget_check_s):
                    return await server.budget.check(task_id=task_id, tool=tool)
        return BudgetCheck()

    @property
    def all(self) -> list[Halt]:
        """All halts, sorted by member and workspace. A halt of all agents comes first."""
        return [self._by_scope[scope] for scope in sorted(self._by_scope)]

    async def halt(self, workspace: str, member: str, by: str, reason: str, event: HaltEvent) -> list[str]:
        """Halt the agents of a workspace, or with '' of all. Return the servers that did not confirm it.

        Raises:
            LimitReached: 1,000 workspaces are halted, or 20 by this member.
            ClaudeBenchError: the store did not reply.
        """
        stored_reason = f":{by} {reason}" if by else f" {reason}"  # the script puts the start time in front
        return await self._change("halt", _name_scope(member, workspace or ALL), event, stored_reason)

    async def resume(self, workspace: str, member: str, event: HaltEvent) -> list[str]:
        """End a member's halt of a workspace, or with '' all their halts. Return the servers that did not confirm."""
        return await self._change("resume", _name_scope(member, workspace or ALL), event)

    async def interrupt(self, workspace: str, member: str, waiting: Awaitable[T]) -> T | None:
        """Return the result of `waiting`. If a halt begins for these agents, cancel it and return None."""
        task = asyncio.ensure_future(waiting)
        try:
            while not task.done() and not self.find(workspace, member):
                await asyncio.wait((task, self._next_change), return_when=asyncio.FIRST_COMPLETED)
            return task.result() if task.done() else None
        finally:
            task.cancel()

    def count_denial(self, instance: str) -> int:
        """Count a denied call of an agent session, and return how many this server has denied since the last change."""
        if len(self._denials) < SESSIONS_MAX or instance in self._denials:
            self._denials[instance] += 1
        return self._denials[instance]

    async def note_call(self, workspace: str, member: str, task: int, *, is_denied: bool) -> None:
        """Store whether a halt or a budget denied the latest tool call of a task's agent.

        A denied agent may exit as if it had finished, so its worker checks `was_denied` afterwards.
        """
        run = (workspace, member, task)
        step = "denied" if is_denied else "allowed"
        if not is_denied and run not in self._stopped:
            return  # there is no earlier denial to clear
        await self.connection.run(HALTED_TASK, workspace, self.given_ms(), step, task, member)
        if not is_denied:
            self._stopped.discard(run)
        elif len(self._stopped) < SESSIONS_MAX:
            self._stopped.add(run)

    async def was_denied(self, workspace: str, member: str, task: int, within_ms: int) -> bool:
        """Return whether a halt or a budget denied the last tool call of a task's agent, within `within_ms`."""
        now_ms, denied_ms = await self.connection.run(HALTED_TASK, workspace, self.given_ms(), "read", task, member)
        return bool(now_ms - denied_ms <= within_ms)

    async def start(self, file: Path | None = None) -> None:
        """Read the halts before the first tool call, and answer the requests of other servers to read them again.

        A copy in `file` lets the programs of agents enforce a halt while no server runs, and this server restore one
        that the store has lost meanwhile.
        """
        self._stored = _read_copy(file) if file else {}
        self._file = file
        self.servers.handle(TOPIC, self._confirm)
        await self.servers.refresh()  # first, so that a halt that begins now is either read here or sent to this server
        await self.refresh()

    async def refresh(self) -> None:
        """Read the halts and budgets from the store into this server's copy."""
        await self._run("read")

    async def follow(self) -> None:
        """Apply changes whose message was lost, and write events that their server did not write, until cancelled."""
        await every(READ_EVERY_S, self.poll, self.connection.idle.sleep)

    async def poll(self) -> None:
        """Read the halts, and write the stored events to the logs."""
        began_s = monotonic()
        await self.refresh()
        self.read_at_s = began_s
        await self._write_events()

    async def _change(
        self, step: Literal["halt", "resume"], scope: str, event: HaltEvent, reason: str = ""
    ) -> list[str]:
        """Store a change and append its event. Return the servers that did not confirm the change."""
        try:
            await self._run(step, scope, reason, event.encode())
        except Unavailable:
            with suppress(ClaudeBenchError):  # the primary has it, if only its replicas did not confirm it
                await self.refresh()
            raise
        unconfirmed, _ = await asyncio.gather(self.servers.confirm(TOPIC), self._write_events())
        return unconfirmed

    async def _confirm(self, _: bytes) -> bytes:
        """Handle a server's report of a change: read the halts again. The empty reply is the confirmation."""
        await self.refresh()
        return b""

    async def _write_events(self) -> None:
        """Append the events of changes to the logs. If a log cannot be written, `follow` repeats this."""
        with suppress(ClaudeBenchError):
            for event in self._unwritten:
                try:
                    await append_to_logs(self.log, event, self.given_ms())
                except ValueError as error:  # a server of a newer version can write it
                    _log_unknown("the event of a halt is unknown and was not written", error=str(error))
                else:
                    await self._run("written", event=event)

    async def _run(self, step: str, scope: str = "", reason: str = "", event: bytes = b"") -> None:
        """Run a step of the script `halts`, and update this server's copy from the reply."""
        async with self._reading:  # an earlier reply must not be applied after a later one
            arguments = self.given_ms(), step, scope, reason, event, msgspec.msgpack.encode(self._stored)
            now_ms, self._unwritten, budgets, *fields = await self.connection.run(
                HALTS, NO_WORKSPACE, *arguments, confirm=step in {"halt", "resume"}
            )
            self.budgets = _decode_hash(budgets)
            self._apply(now_ms, _decode_hash(fields))

    def _apply(self, now_ms: int, stored: dict[str, str]) -> None:
        """Replace the halts in memory and in the file. If a halt began or ended, wake the calls of `interrupt`."""
        previous = self._by_scope
        self._by_scope = {}
        self._stored = stored
        for scope, value in stored.items():
            # The scope is `[MEMBER/]WORKSPACE`, and the value is `SINCE_MS[:USER] REASON`.
            member, _, workspace = scope.removesuffix(ALL).rpartition("/")
            time_and_user, _, reason = value.partition(" ")
            since_ms, _, by = time_and_user.partition(":")
            began_s = monotonic() - (now_ms - int(since_ms)) / 1000
            self._by_scope[member, workspace] = Halt(workspace, reason, began_s, member, by)
        if self._file and stored != self._saved:
            with suppress(OSError), self._file.open("wb", buffering=0) as file:  # a full disk must not prevent a halt
                reasons = {_name_scope(halt.member, halt.workspace): halt.reason for halt in self.all}
                file.write(msgspec.json.encode(reasons))
                if stored:  # rare enough to block the event loop
                    flush_to_disk(file.fileno())
                self._saved = stored
        if self._by_scope.keys() != previous.keys():
            self._denials.clear()
            self._next_change.set_result(None)
            self._next_change = asyncio.get_running_loop().create_future()


def _decode_hash(fields: list[bytes]) -> dict[str, str]:
    return {name.decode(): value.decode() for name, value in zip(fields[::2], fields[1::2], strict=True)}


def _name_scope(member: str, workspace: str) -> str:
    return f"{member}/{workspace}" if member else workspace


def _read_copy(file: Path) -> dict[str, str]:
    """Read the halts from a server's file, and return them in the store's format. An unreadable file has none."""
    try:
        reasons = msgspec.json.decode(file.read_bytes(), type=dict[str, str])
        since_ms = file.stat().st_mtime_ns // 10**6
    except (OSError, msgspec.DecodeError):
        return {}
    halts = {}
    for name, reason in reasons.items():
        _, _, workspace = name.rpartition("/")
        scope = name if workspace else name + ALL
        halts[scope] = f"{since_ms} {reason}"
    return halts
