"""The connection to the store: all calls of the process are pipelined over one socket.

- Calls are written once per turn of the event loop. Replies arrive in order, so a cancelled call keeps its position.
- If the connection is lost, a call that was sent fails with the outcome `unknown`, any other one with `not_done`.
- Calls are never retried, except if the store has not started their script or function, so that nothing ran.
- The first call of a script on a connection sends its text, later ones only the hash or a function's name.
- A store may have lost its latest changes, so `witness` checks a workspace before its first change on a socket.
- If the oldest call has no reply after `timeout_s`, new calls fail at once until the store replies. After
  `silence_max_s` without a reply, the socket is replaced.
- It connects only to a primary. If the primary becomes a replica, all sockets of the address are opened again.
"""

from __future__ import annotations

import asyncio
from collections import deque
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Any, Final

import hiredis

from claudebench.base.retry import ExponentialBackoff
from claudebench.base.timeouts import DEFAULT_TIMEOUTS
from claudebench.core.store.idle import IdleState
from claudebench.core.store.keys import prefix
from claudebench.core.store.replicas import Confirmations
from claudebench.core.store.resp import (
    CHECK_TIMEOUTS_EVERY_S,
    RECONNECT_FIRST_S,
    RECONNECT_MAX_S,
    RETRY_AFTER_MS,
    RespProtocol,
    RunningClock,
)
from claudebench.core.store.script import ScriptError
from claudebench.core.store.script_check import SCRIPT_CHECK
from claudebench.core.telemetry.server_log import server_log
from claudebench.core.telemetry.tracing import begin_span
from claudebench.errors import (
    ClaudeBenchError,
    Internal,
    LimitReached,
    SettingsError,
    Unavailable,
)

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Sequence

    from claudebench.core.store.address import StoreAddress
    from claudebench.core.store.disk_reserve import DiskReserve
    from claudebench.core.store.origin import Origin
    from claudebench.core.store.resp import Argument, CommandArguments
    from claudebench.core.store.script import LuaScript, ScriptText


MIN_VERSION: Final = (7, 0)
AWAY_AFTER_CHECKS: Final = 20  # at least a second, which is enough for an fsync or a busy core
CONNECT_ERRORS: Final = (OSError, ClaudeBenchError, hiredis.HiredisError, TimeoutError)
_CAN_WRITE: Final = "#!lua flags=allow-oom\nreturn 1"  # the store refuses it wherever it would refuse a write


class ChangeObserver:
    """The interface through which a connection detects that the store has lost changes.

    This base class does nothing, which is enough for tools. Servers use `Witness` in `core/rollback/witness.py`.
    """

    def check(self, primary: Connection, workspace: str) -> object:
        """Start checking a workspace for lost changes. Afterwards the workspace is added to `primary.checked`."""

    def check_again(self) -> None:
        """Check all workspaces again soon."""

    def observe(self, changes: deque[tuple[str, asyncio.Future[Any]]]) -> None:
        """Pop the (workspace, reply) pairs whose reply has arrived, and record each workspace's log position."""
        changes.clear()

    async def reserve(self, workspace: str, number: int = 0) -> None:
        """Record a new number before it is acknowledged, so that it is not issued again after a data loss.

        It is a task number, or a question number in the workspace `_`. 0 stands for the newest task's number.
        """

    async def testify(self, workspace: str, position: str, number: int) -> None:
        """Check a workspace against the last position and task number that the SQL record has."""


class Connection:
    """A pipelined connection to the store's primary, which reconnects automatically."""

    def __init__(
        self,
        address: StoreAddress,
        scripts: Sequence[LuaScript] = (),
        *,
        timeout_s: float = DEFAULT_TIMEOUTS.store_reply_s,
        silence_max_s: float = DEFAULT_TIMEOUTS.store_silence_s,
        calls_max: int = 20_000,
        confirm_replicas: int = 0,
        reserve: DiskReserve | None = None,
    ) -> None:
        """Create a connection; `open` connects. At most `calls_max` calls can wait for a reply.

        With `confirm_replicas`, a change returns only when so many replicas have it. `reserve` is for a store that
        writes to this machine's disk: it is released when that disk is full.
        """
        self.confirm_replicas = confirm_replicas
        self._confirmations: Confirmations | None = None
        self.run_id = ""  # of the store process behind the newest socket
        self.promotion = ""  # its replication offset when it last took over from another primary; '' if it has not
        self.address = address
        self.is_cluster = False
        self.scripts = tuple(scripts)
        self.version: tuple[int, ...] = ()
        self._has_connected = False
        self._timeout_ns = int(timeout_s * 1e9)
        self._silence_max_ns = int(silence_max_s * 1e9)
        self._calls_max = calls_max
        self.running_clock = RunningClock()
        self.idle = IdleState()
        self._protocol: RespProtocol | None = None
        self._reconnect_task: asyncio.Task[None] | None = None
        self._connected = asyncio.Event()
        self.generation = 0  # counts reconnects: calls of one generation run in the order in which they were sent
        self._last_error = ""
        self.has_checks = False  # whether a ScriptCheck was ever set; the lookup takes 0.1 us
        self._reserve = reserve
        self.on_change: Callable[[str], object] = str  # called with the workspace before each change is sent
        self.on_routine_change: Callable[[str], object] = str  # called instead if the script `is_routine`
        self.witness = ChangeObserver()
        self._changes: deque[tuple[str, asyncio.Future[Any]]] = deque()  # (workspace, reply) that `witness` must see
        self.checked: set[str] = set()  # the workspaces that `witness` has checked on this socket

    @property
    def primaries(self) -> list[Connection]:
        """The connections to all primaries of the store."""
        return [self]

    def at(self, workspace: str) -> Connection:  # noqa: ARG002 - matters in a Cluster
        """Return the connection to the primary that has a workspace, for a `command` with a key."""
        return self

    def for_blocking(self, workspace: str) -> Connection:
        """Return a new connection that follows one workspace of a Cluster. The caller opens and closes it."""
        raise NotImplementedError

    @property
    def waiting_calls(self) -> int:
        """The number of calls without a reply."""
        return len(self._protocol.calls) if self._protocol else 0

    @property
    def is_up(self) -> bool:
        """Whether the store is connected and replies."""
        return self._protocol is not None and not self._protocol.is_unresponsive

    def is_silent(self, after_s: float) -> bool:
        """Return whether the store is disconnected, or has not replied to the oldest call for `after_s` seconds.

        Time in which this process was suspended or busy does not count.
        """
        protocol = self._protocol
        return protocol is None or protocol.is_unresponsive or protocol.silence_s > after_s

    @property
    def is_away(self) -> bool:
        """Whether the store is disconnected, or has had a call and sent nothing for `AWAY_AFTER_CHECKS` checks.

        Neither a long queue nor a busy or suspended server can cause this.
        """
        return self._protocol is None or self._protocol.silent_checks >= AWAY_AFTER_CHECKS

    @asynccontextmanager
    async def timeout_when_away(self, at_most_s: float) -> AsyncIterator[None]:
        """Limit a block to `at_most_s` seconds like `asyncio.timeout`, but time out earlier if the store `is_away`."""
        async with asyncio.timeout(at_most_s) as limit:
            watch = AwayWatch(self, lambda: None if limit.expired() else limit.reschedule(0))
            try:
                yield
            finally:
                watch.timer.cancel()

    def flush_if_alone(self) -> bool:
        """Hand the only call without a reply to the kernel now. Return False if there are others, or if that fails."""
        return self._protocol is not None and self._protocol.flush_if_alone()

    def was_silent(self, within_s: float) -> bool:
        """Return whether a reply was overdue, or the store disconnected, within the last `within_s` seconds."""
        return self._protocol is None or self._protocol.was_silent(within_s)

    async def problem(self) -> str:
        """Return why the store does not take changes now, or ''."""
        try:
            await self.command("EVAL", _CAN_WRITE, 0)
            if not self._confirmations:
                return ""
            online = count_replicas(parse_info(await self.command("INFO", "replication")))
        except LimitReached:
            return ""  # a full disk has a check of its own
        except ClaudeBenchError as error:
            if self._protocol is None and self._last_error:
                return self._last_error
            return str(error)
        if online < self.confirm_replicas or self._confirmations.lacks_replicas:
            return f"--confirm-replicas is {self.confirm_replicas}, but fewer replicas confirm ({online} connected)"
        return ""

    async def open(self, timeout_s: float = 10.0) -> None:
        """Connect and keep connected until `close`.

        Raises:
            Unavailable: there is no connection after `timeout_s` seconds.
            SettingsError: the store is older than 7.0.
        """
        self._reconnect_task = asyncio.create_task(self._keep_connected(), name="store connection")
        waiter = asyncio.create_task(self._connected.wait())
        await asyncio.wait((waiter, self._reconnect_task), timeout=timeout_s, return_when=asyncio.FIRST_COMPLETED)
        waiter.cancel()
        if self._reconnect_task.done():
            self._reconnect_task.result()
        if self._protocol is None:
            await self.close()
            raise Unavailable(
                f"cannot connect to the store at {self.address}: {self._last_error or 'no reply'}",
                reason="store",
                about="store_address",
            )

    async def close(self) -> None:
        """Disconnect; calls without a reply fail with the outcome `unknown`."""
        if self._reconnect_task:
            self._reconnect_task.cancel()
            await asyncio.wait((self._reconnect_task,))
        if self._protocol:
            self._protocol.abort()
        self._protocol = None

    def run(
        self, script: LuaScript, workspace: str, *arguments: Argument, span_id: int = 0, confirm: bool = False
    ) -> asyncio.Future[Any]:
        """Send a script call and return a future for its reply. `span_id` is the one in the trace of its events.

        With `confirm`, the reply waits for the replicas of `confirm_replicas`. The script runs even without them.

        Raises:
            ClaudeBenchError: the script returned an error (raised by the future).
            Unavailable: the store is down (`not_done`), or the connection was lost before the reply, or too few
                replicas confirmed it (`unknown`).
            TimedOut: no reply within `timeout_s` (`unknown`).
        """
        script.check_arity(len(arguments))
        reply = self._run(script, script.plain, workspace, arguments, span_id)
        return self._confirmations.hold(reply, workspace) if confirm and self._confirmations else reply

    def read_confirmed(self, script: LuaScript, workspace: str, *arguments: Argument) -> asyncio.Future[Any]:
        """Run a read and delay its reply until replicas have the data, so that a failover cannot undo what it saw.

        Raises `Unavailable` while too few replicas confirm.
        """
        confirmations = self.at(workspace)._confirmations  # noqa: SLF001 - the same class
        if confirmations and confirmations.lacks_replicas:
            raise confirmations.error("not_done")
        return self.run(script, workspace, *arguments, confirm=True)

    def change(self, script: LuaScript, origin: Origin, *arguments: Argument) -> asyncio.Future[Any]:
        """Send a script call that changes data, like `run`. Calls with the same idempotency key are applied once.

        It is confirmed if `script.is_confirmed`. While too few replicas confirm, it is then refused (`not_done`).
        """
        if script.is_routine:
            self.on_routine_change(origin.workspace)
        else:
            self.on_change(origin.workspace)
        confirmations = self._confirmations if script.is_confirmed else None
        if confirmations and confirmations.lacks_replicas:
            raise confirmations.error("not_done")
        text = script.plain
        arguments = (*origin.script_arguments, *arguments)
        script.check_arity(len(arguments))
        if origin.idempotency and script.keyed:
            text = script.keyed
            arguments = (*arguments, *origin.idempotency)
        reply = self._run(script, text, origin.workspace, arguments, origin.span_id)
        if confirmations:
            reply = confirmations.hold(reply, origin.workspace)
            reply.add_done_callback(lambda held: self.witness.observe(deque([(origin.workspace, held)])))
        else:  # a callback and a write for each call would cost 5 % of `task.create`
            self._changes.append((origin.workspace, reply))
        return reply

    def _run(
        self, script: LuaScript, text: ScriptText, workspace: str, arguments: CommandArguments, span_id: int
    ) -> asyncio.Future[Any]:
        """Send one text of a script, preceded by the check for lost changes and the `ScriptCheck` if they are due."""
        if script.grows and self._reserve and self._reserve.is_low:
            raise LimitReached("the disk of the store is nearly full; free some space", reason="disk")
        if script.changes and not script.is_routine:
            self.idle.has_other_changes = True
        if workspace not in self.checked and (script.changes or workspace == "_") and self.is_up:
            self.witness.check(self, workspace)  # ahead of each call, until the store has accepted one
        check = SCRIPT_CHECK.get() if self.has_checks else None
        if check and not check.is_due(workspace):
            check = None
        if check:
            text = text.after(check.script)
            arguments = (*arguments, *check.arguments)
        try:
            protocol = self._usable_protocol()
        except Unavailable as error:
            begin_span("script", text.title, span_id).end(error.code)
            raise
        reply = protocol.run(text, (1, prefix(workspace), *arguments), span_id)
        if check:
            check.reply = reply
        return reply

    async def add_scripts(self, scripts: Sequence[LuaScript]) -> None:
        """Load further scripts.

        Raises:
            ScriptError: a script has a syntax error.
        """
        for script in scripts:
            for text in script.texts:
                try:
                    await self.command("SCRIPT", "LOAD", text.text)
                except Internal as error:
                    raise ScriptError(f"{script.title}: {error.__cause__}") from None
        self.scripts += tuple(scripts)

    def command(self, *command: Argument) -> asyncio.Future[Any]:
        """Send a command of the store, such as INFO."""
        return self._usable_protocol().send(command)

    def _usable_protocol(self) -> RespProtocol:
        """Return the socket for a new call. Raise `Unavailable` if the store is down or too many calls wait."""
        protocol = self._protocol
        if protocol is None or protocol.is_unresponsive:
            raise Unavailable("the store does not reply", retryAfterMs=RETRY_AFTER_MS, reason="store")
        if len(protocol.calls) >= self._calls_max:
            raise Unavailable("too many calls are waiting for the store", retryAfterMs=RETRY_AFTER_MS, reason="backlog")
        return protocol

    async def _keep_connected(self) -> None:
        """Connect, and reconnect with backoff, until cancelled. Wrong settings are fatal until the first connection."""
        backoff = ExponentialBackoff(RECONNECT_FIRST_S, RECONNECT_MAX_S)
        while True:
            try:
                protocol = await self._connect()
                backoff.reset()
                await self._serve(protocol)
            except CONNECT_ERRORS as error:
                if isinstance(error, SettingsError) and not self._has_connected:
                    raise
                if (message := self.address.explain(error)) != self._last_error:
                    server_log().warning("cannot connect to the store at %s: %s", self.address, message)
                self._last_error = message
            await backoff.wait()

    async def _connect(self) -> RespProtocol:
        """Open a socket that is ready for calls, and record which store process it leads to."""
        protocol = self._new_protocol()
        try:
            async with asyncio.timeout(self._timeout_ns / 1e9):
                info = await self._log_in(protocol)
                self.run_id = info.get("run_id", "")
                self.promotion = info.get("second_repl_offset", "").removeprefix("-1")
                if self.confirm_replicas:
                    self._confirmations = await self._open_confirmations(protocol, info)
                await self._prepare(protocol, info)
        except BaseException:
            protocol.abort()
            raise
        return protocol

    def _new_protocol(self) -> RespProtocol:
        return RespProtocol(
            self._timeout_ns,
            self._silence_max_ns,
            self._on_error_reply,
            running_clock=self.running_clock,
            idle=self.idle,
        )

    def _on_error_reply(self, text: str) -> None:
        """React to an error reply that means a full disk, a moved Cluster slot, or a primary that became a replica."""
        if text.startswith("MISCONF"):
            if self._reserve:
                self._reserve.release()
        elif text.startswith("MOVED"):  # the workspace may come back from another shard
            self.checked.clear()
        elif text.startswith("READONLY"):  # later, so that the replies that have arrived are still read
            asyncio.get_running_loop().call_soon(self.address.close_sockets)

    async def _open_confirmations(self, protocol: RespProtocol, info: dict[str, str]) -> Confirmations:
        """Open a second socket to the primary, on which `WAIT` blocks until replicas have a change.

        Both sockets close together, so a new primary never confirms a write to the old one.
        """
        second = self._new_protocol()
        protocol.closed.add_done_callback(lambda _: second.abort())
        second.closed.add_done_callback(lambda _: protocol.abort())
        if (await self._log_in(second)).get("run_id") != info.get("run_id"):
            raise Unavailable("two connections lead to different nodes", reason="replica")
        return Confirmations(second, self.confirm_replicas, lacks_replicas=count_replicas(info) < self.confirm_replicas)

    async def _log_in(self, protocol: RespProtocol) -> dict[str, str]:
        """Connect a socket to the primary, and return its `INFO`."""
        info = await self._open_socket(protocol, self.address)
        if info.get("role") == "slave":
            raise Unavailable("the address leads to a replica, not to the primary", reason="replica")
        return info

    async def _open_socket(self, protocol: RespProtocol, address: StoreAddress) -> dict[str, str]:
        """Connect a socket, log in, and return its `INFO`. Raise `SettingsError` for a wrong login or kind of node."""
        await address.connect(protocol)
        try:
            for command in self.address.handshake_commands():
                await protocol.send(command)
            info = parse_info(await protocol.send(("INFO", "server", "replication")))
        except Unavailable as error:
            if error.data.get("reason") == "login":
                raise SettingsError(f"the store at {self.address} rejected the login: {error}") from None
            raise
        mode = info.get("redis_mode", info.get("server_mode"))
        if mode == "sentinel":
            raise SettingsError(f"{address} is a Sentinel; use redis+sentinel://HOST:PORT,HOST:PORT/NAME")
        if mode == "cluster" and not self.is_cluster:
            raise SettingsError(f"{address} is a node of a Cluster; use redis+cluster://HOST:PORT,HOST:PORT")
        if mode == "standalone" and self.is_cluster:
            raise SettingsError(f"{address} is not a node of a Cluster; use redis:// instead of redis+cluster://")
        return info

    async def _prepare(self, protocol: RespProtocol, info: dict[str, str]) -> None:
        """Check that the store is new enough and can run scripts."""
        self.version = _parse_version(info)
        if self.version < MIN_VERSION:
            raise SettingsError(
                f"the store at {self.address} has version {_format_version(self.version)}; use 7.0 or newer"
            )
        for script in self.scripts[:1]:  # fails while the store loads its data, or if the user may not use scripts
            await protocol.load(script.plain)

    async def _serve(self, protocol: RespProtocol) -> None:
        """Use a connected socket for all calls, and return when it is closed."""
        self._protocol = protocol
        self._has_connected = True
        self._last_error = ""
        self.generation += 1
        self.checked.clear()
        protocol.on_replies = lambda: self.witness.observe(self._changes) if self._changes else None
        self._connected.set()
        try:
            await protocol.closed
        finally:
            self._connected.clear()
            self._protocol = None
            protocol.abort()
        server_log().warning("the connection to the store was lost")


class AwayWatch:
    """A timer that polls `Connection.is_away` and calls `on_away` once when it is true. Cancel `timer` to stop it."""

    def __init__(self, connection: Connection, on_away: Callable[[], object]) -> None:
        self._connection = connection
        self._on_away = on_away
        self.timer = asyncio.get_running_loop().call_later(CHECK_TIMEOUTS_EVERY_S, self._check)

    def _check(self) -> None:
        if self._connection.is_away:
            self._on_away()
        else:
            self.timer = asyncio.get_running_loop().call_later(CHECK_TIMEOUTS_EVERY_S, self._check)


def parse_info(info: bytes) -> dict[str, str]:
    return dict(line.split(":", 1) for line in info.decode().splitlines() if ":" in line)


def count_replicas(info: dict[str, str]) -> int:
    """Return the number of online replicas in the fields of `INFO replication`."""
    return sum(1 for name, value in info.items() if name.startswith("slave") and "state=online" in value)


def _parse_version(fields: dict[str, str]) -> tuple[int, ...]:
    text = fields.get("valkey_version") or fields.get("redis_version", "0")
    return tuple(int(part) for part in text.split(".") if part.isdigit())


def _format_version(version: tuple[int, ...]) -> str:
    return ".".join(map(str, version))
