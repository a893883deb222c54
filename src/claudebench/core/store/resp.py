"""The Redis protocol (RESP) on one socket, and the translation of store errors to API errors."""

from __future__ import annotations

import asyncio
import re
import secrets
from collections import deque
from contextlib import suppress
from time import monotonic, perf_counter_ns
from typing import TYPE_CHECKING, Any, Final, cast

import hiredis
import msgspec

from claudebench.core.store.script import ScriptText
from claudebench.core.telemetry.server_log import server_log
from claudebench.core.telemetry.tracing import NO_SPAN, NoSpan, Span, begin_span
from claudebench.errors import (
    ERRORS_BY_CODE,
    ClaudeBenchError,
    Internal,
    LimitReached,
    TimedOut,
    Unavailable,
)

if TYPE_CHECKING:
    from collections.abc import Callable

    from claudebench.core.store.idle import IdleState
    from claudebench.core.store.script import StoreFunction
    from claudebench.errors import Outcome

_pack = cast("Callable[[CommandArguments], bytes]", hiredis.pack_command)

Argument = str | bytes | int
CommandArguments = tuple[Argument, ...]
RETRY_AFTER_MS: Final = 250
RECONNECT_FIRST_S: Final = 0.05
RECONNECT_MAX_S: Final = 0.5  # so that a restarted store is used again within half a second
CHECK_TIMEOUTS_EVERY_S: Final = 0.05
GROUP_CALLS_MAX: Final = 32  # they read the clock once, and take about a millisecond
FLUSH_COMMANDS: Final = 16  # so that the store works on them while the server prepares the next ones
SILENCE_S: Final = 0.5  # a reply that takes longer is overdue
TURN_MAX_S: Final = 0.1  # the most that `RunningClock` advances between two ticks
FUNCTION_VERSIONS_KEPT: Final = 4
# Replies to a call of a script or function that did not start, and that works as EVAL.
_is_missing = re.compile(r"NOSCRIPT|ERR Function not found$|NOPERM .* the 'fcall' command").match
_RETRYABLE_ERRORS: Final = (
    "LOADING",
    "BUSY",
    "READONLY",
    "MOVED",
    "ASK",
    "MASTERDOWN",
    "CLUSTERDOWN",
    "TRYAGAIN",
    "NOREPLICAS",
    "UNBLOCKED",
)

_LOGIN_ERRORS: Final = {
    "NOAUTH": "it needs a password; set redis_url to redis://:PASSWORD@host or redis://USER:PASSWORD@host",
    "WRONGPASS": "the user or password in redis_url is wrong; the password must be percent-encoded",
    "ERR invalid password": "the password in redis_url is wrong",
    "ERR AUTH": "it has no password; remove the one in redis_url",
    "ERR Client sent AUTH": "it has no password; remove the one in redis_url",
    "NOPERM": "the user in redis_url lacks a permission",
    "ERR unknown command": "it has disabled a command",
    "ERR DB index": "the database number in redis_url does not exist",
    "ERR SELECT is not allowed": "it is a cluster, which has only database 0; change redis_url",
}


class RunningClock:
    """A clock for the store's timeouts, which leaves out the time in which this process could not read replies.

    After a process was suspended or busy, replies that came in time are still in its socket. By an ordinary clock, the
    store would seem to be silent. A timer of the event loop must call `tick` more often than `TURN_MAX_S`.
    """

    def __init__(self, clock: Callable[[], float] = monotonic) -> None:
        self._clock = clock
        self._ticked_s = clock()
        self.at_tick_s = 0.0

    def tick(self) -> None:
        """Advance the clock by the time since the last tick, but by at most `TURN_MAX_S`."""
        self.at_tick_s = self.now_s()
        self._ticked_s = self._clock()

    def resume(self) -> None:
        """Continue at the time of the last tick, after the timer was stopped."""
        self._ticked_s = self._clock()

    def now_s(self) -> float:
        return self.at_tick_s + min(self._clock() - self._ticked_s, TURN_MAX_S)


class PendingCall(msgspec.Struct, eq=False):
    """A command without a reply. `script` and `eval_arguments` are used if the store does not know the script."""

    future: asyncio.Future[Any]
    started_ns: int
    script: ScriptText | None
    eval_arguments: CommandArguments
    span: Span | NoSpan = NO_SPAN
    running_s: float = 0.0  # when it was sent, by the `RunningClock`
    refusal: hiredis.ReplyError | None = None  # a full store's error, returned if `_resend` finds no stored reply
    group_size: int = 1  # of the group that begins with this call, see `StoreFunction`


class CallGroup(msgspec.Struct):
    """Consecutive unsent calls of one Redis function."""

    function: str
    calls: list[PendingCall]

    def accepts(self, function: str, arguments: CommandArguments) -> bool:
        """Return whether a call has the group's function, workspace, injected time and arity."""
        if function != self.function or len(self.calls) == GROUP_CALLS_MAX:
            return False
        first = self.calls[0].eval_arguments
        return arguments[:3] == first[:3] and len(arguments) == len(first)

    def pack(self) -> bytes:
        """Return the one command that runs all calls."""
        size = len(self.calls)
        key = self.calls[0].eval_arguments[1]
        command: list[Argument] = ["FCALL", self.function, size]
        command += [key] * size
        for call in self.calls:
            command += call.eval_arguments[2:]
        return _pack(tuple(command))


class StoreSocket(asyncio.Protocol):
    """A socket to the store. `closed` is done when it has ended, also if it was never connected."""

    def __init__(self) -> None:
        self.loop = asyncio.get_running_loop()
        self.closed: asyncio.Future[None] = self.loop.create_future()
        self._reader = hiredis.Reader()
        self._transport: asyncio.Transport | None = None

    def abort(self) -> None:
        """Close the socket; calls without a reply fail."""
        if self._transport:
            self._transport.abort()
        self._close()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)
        if self.closed.done():
            self._transport.abort()

    def connection_lost(self, exc: Exception | None) -> None:  # noqa: ARG002 - the signature is asyncio's
        self._close()

    def _close(self) -> None:
        if not self.closed.done():
            self.closed.set_result(None)


class RespProtocol(StoreSocket):
    """A socket that pipelines commands, matches replies to calls by their order, and times out overdue calls."""

    def __init__(
        self,
        timeout_ns: int,
        silence_max_ns: int,
        on_error_reply: Callable[[str], None],
        *,
        running_clock: RunningClock,
        idle: IdleState,
    ) -> None:
        """Set up the socket's state. `on_error_reply` is called with the text of the store's error replies."""
        super().__init__()
        self._running_clock = running_clock
        self._idle = idle
        self._on_error_reply = on_error_reply
        self.on_replies: Callable[[], object] = tuple  # runs before the callers of these replies continue
        self.calls: deque[PendingCall] = deque()
        self.is_unresponsive = False
        self.silent_checks = 0  # how often `_check_timeouts` has found a waiting call since the last reply
        self._timeout_ns = timeout_ns
        self._silence_max_ns = silence_max_ns
        self._last_reply_ns = 0
        self._silent_since_ns = 0  # set while the first replies after a silence are read
        self._silent_until_ns = perf_counter_ns()  # the end of the last silence; being disconnected counts as one
        self._buffer: list[bytes | CallGroup] = []
        self._unsent = 0  # the number of calls in the buffer, which are the newest ones
        self._sent_scripts: set[str] = set()  # their hashes
        self._functions: dict[ScriptText, str] = {}  # the names of those that are loaded
        self._loads: dict[ScriptText, asyncio.Task[None]] = {}  # also failed ones, which are not tried again
        self._flush_due = False
        self._writable = True
        self._timeout_handle: asyncio.TimerHandle | None = None

    @property
    def oldest_call_s(self) -> float:
        """The time since the oldest call without a reply was sent; 0 without such a call."""
        return (perf_counter_ns() - self.calls[0].started_ns) / 1e9 if self.calls else 0.0

    @property
    def silence_s(self) -> float:
        """The time for which the oldest call has waited for the store, and not for this process."""
        return self._running_clock.now_s() - self.calls[0].running_s if self.calls else 0.0

    def was_silent(self, within_s: float) -> bool:
        """Return whether a reply was overdue, or the store disconnected, within the last `within_s` seconds."""
        silent_ns = perf_counter_ns() - self._silent_until_ns
        return self.is_unresponsive or self.oldest_call_s > SILENCE_S or silent_ns < within_s * 1e9

    async def load(self, script: ScriptText) -> None:
        """Load a script without running it."""
        sha = await self.send(("SCRIPT", "LOAD", script.text))
        if sha.decode() != script.sha:
            raise Internal(f"the store returned the script hash {sha!r} instead of {script.sha}")
        self._sent_scripts.add(script.sha)

    def run(self, script: ScriptText, arguments: CommandArguments, span_id: int = 0) -> asyncio.Future[Any]:
        """Call a script. `arguments` are EVAL's arguments after the text.

        The first call sends the text: to load all scripts at once would take 0.15 s of CPU time at each start.
        If the script also exists as a Redis function, that is loaded in the background and used once it is ready. So
        no call waits for it, and calls keep their order.
        """
        if name := self._functions.get(script):
            last = self._buffer[-1] if self._buffer else None
            if isinstance(last, CallGroup) and last.accepts(name, arguments):
                return self.send(last, script, arguments, span_id)
            return self.send(CallGroup(name, []), script, arguments, span_id)
        if script.function and script not in self._loads:
            self._loads[script] = self.loop.create_task(self._load_function(script, script.function))
        if script.sha in self._sent_scripts:
            return self.send(("EVALSHA", script.sha, *arguments), script, arguments, span_id)
        reply = self.send(("EVAL", script.text, *arguments), script, arguments, span_id)
        self._sent_scripts.add(script.sha)
        return reply

    async def _load_function(self, script: ScriptText, function: StoreFunction) -> None:
        """Load a Redis function, and delete all but its `FUNCTION_VERSIONS_KEPT` most recently loaded versions."""
        with suppress(ClaudeBenchError):  # such as a missing permission, or a full memory
            await self.send(function.load_command())
            await self.send(("FCALL", function.name, 0))  # it has a permission of its own
            self._functions[script] = function.name
            libraries = await self.send(("FUNCTION", "LIST", "LIBRARYNAME", f"{function.family}*"))
            other_versions = []
            for library in libraries:
                _, name, *_ = library
                if name != function.name.encode():
                    other_versions.append((_loaded_at(library), name))
            others_kept = FUNCTION_VERSIONS_KEPT - 1
            for _, name in sorted(other_versions)[:-others_kept]:
                await self.send(("FUNCTION", "DELETE", name))

    def send(
        self,
        command: CommandArguments | CallGroup,
        script: ScriptText | None = None,
        eval_arguments: CommandArguments = (),
        span_id: int = 0,
    ) -> asyncio.Future[Any]:
        """Queue a command, or one more call of a group.

        The queue is written at the end of this turn of the event loop, or when it is long.
        """
        if not isinstance(command, CallGroup):
            self._buffer.append(_pack(command))  # may raise, so it comes before the call is queued
        elif not command.calls:
            self._buffer.append(command)
        span = begin_span("script", script.title, span_id) if script else NO_SPAN
        call = PendingCall(
            self.loop.create_future(), perf_counter_ns(), script, eval_arguments, span, self._running_clock.at_tick_s
        )
        self.calls.append(call)
        if isinstance(command, CallGroup):
            command.calls.append(call)
        self._unsent += 1
        # Each write wakes the store, so the buffer may grow to the number of calls that the store already has.
        if self._unsent >= FLUSH_COMMANDS and 2 * self._unsent >= len(self.calls):
            self._write()
        if not self._flush_due:
            self._flush_due = True
            self.loop.call_soon(self._flush)
            if self._timeout_handle is None:
                self._running_clock.resume()
                self._timeout_handle = self.loop.call_later(CHECK_TIMEOUTS_EVERY_S, self._check_timeouts)
        return call.future

    def flush_if_alone(self) -> bool:
        """Write the only call without a reply now, and return whether the kernel has all of it."""
        # A store that cannot deliver an earlier call's reply closes the socket, and discards the unread calls.
        if len(self.calls) != 1 or not self._transport:
            return False
        self._write()
        return not self._buffer and not self._transport.get_write_buffer_size()

    def pause_writing(self) -> None:
        self._writable = False

    def resume_writing(self) -> None:
        self._writable = True
        self._flush()

    def data_received(self, data: bytes) -> None:
        """Complete the oldest calls with the replies in `data`. If they were overdue, record the store's silence."""
        self.is_unresponsive = False
        self.silent_checks = 0
        self._reader.feed(data)
        now = perf_counter_ns()
        last_reply_ns = self._last_reply_ns
        self._last_reply_ns = now
        self._silent_since_ns = 0
        if self.oldest_call_s > SILENCE_S:
            self._silent_since_ns = last_reply_ns
            self._silent_until_ns = now
        try:
            while (reply := self._reader.gets()) is not False:  # False: no complete reply yet
                group_size = self.calls[0].group_size
                if group_size == 1:
                    self._settle(self.calls.popleft(), reply, now)
                else:
                    self._settle_group(group_size, reply, now)
            self.on_replies()
        except (hiredis.ProtocolError, IndexError) as error:
            server_log().error("the store sent an invalid reply: %s", error)
            self.abort()

    def _flush(self) -> None:
        self._flush_due = False
        self._write()

    def _write(self) -> None:
        if self._buffer and self._writable and self._transport and not self._transport.is_closing():
            data = b"".join([self._pack_group(item) if isinstance(item, CallGroup) else item for item in self._buffer])
            self._buffer.clear()
            self._unsent = 0
            self._transport.write(data)

    def _pack_group(self, group: CallGroup) -> bytes:
        """Return the command for a group. A call with an argument that cannot be encoded fails, and the others run."""
        first = group.calls[0]
        try:
            packed = group.pack()
        except (TypeError, ValueError) as error:
            if len(group.calls) > 1:
                return b"".join([self._pack_group(CallGroup(group.function, [call])) for call in group.calls])
            self.calls.remove(first)
            first.span.end(Internal.code)
            _fail(first, error)
            return b""
        first.group_size = len(group.calls)
        return packed

    def _settle_group(self, size: int, reply: Any, now: int) -> None:
        """Complete the oldest calls, which were sent as a group. An error of the whole command is that of each call."""
        self.calls[0].group_size = 1  # `_resend` sends calls alone
        replies = reply if type(reply) is list else [reply] * size
        for position in range(size):
            self._settle(self.calls.popleft(), replies[position], now)

    def _settle(self, call: PendingCall, reply: Any, now: int) -> None:
        """Complete a call with its reply or error, unless it must be sent again. `now` is from `perf_counter_ns`."""
        error = None
        if isinstance(reply, hiredis.ReplyError):
            if call.refusal:
                reply = call.refusal
            elif call.script and self._resend(call, call.script, reply):
                return
            self._on_error_reply(str(reply))
            error = _engine_error(str(reply))
        elif type(reply) is list and reply and type(reply[0]) is int and reply[0] < 0:
            # A script reports an error as a list that starts with a negative code (`refuse.lua`).
            error = _script_error(reply)
        if call.script:
            call.script.latency.record((now - call.started_ns) // 1000)
        if self._silent_since_ns:
            call.span.add_wait("silent store", max(self._silent_since_ns, call.started_ns), now)
        if call.span is not NO_SPAN:
            call.span.end(error.code if error else 0)
        if call.future.done():
            return
        if error is None:
            call.future.set_result(reply)
        else:
            call.future.set_exception(error)

    def _resend(self, call: PendingCall, script: ScriptText, reply: hiredis.ReplyError) -> bool:
        """Send the text of a script that did not start, if that can help, and return whether it was sent."""
        if _is_missing(str(reply)):
            command = "EVAL"
            if self._functions.pop(script, None):  # the next call loads it again
                self._loads.pop(script).cancel()
        elif script.is_keyed and script.function and str(reply).startswith(("OOM", "MISCONF")):
            # A full store starts no function, not even to return the stored reply for a used idempotency key. Look for
            # that reply read-only, because a write would now run after later calls.
            command = "EVAL_RO"
            call.refusal = reply
        else:
            return False
        self.calls.append(call)
        self._unsent += 1
        self._buffer.append(_pack((command, script.text, *call.eval_arguments)))
        self._flush()
        return True

    def _check_timeouts(self) -> None:
        """Fail the overdue calls, close the socket if it has been silent for too long, and schedule the next check."""
        self._running_clock.tick()
        if self.calls:
            self.silent_checks += 1
        now = perf_counter_ns()
        running_s = self._running_clock.now_s()
        for call in self.calls:
            if (running_s - call.running_s) * 1e9 < self._timeout_ns:
                break
            self.is_unresponsive = True
            _fail(call, TimedOut("the store did not reply in time", outcome="unknown", reason="store"))
        if self.is_unresponsive and now - max(self._last_reply_ns, self.calls[0].started_ns) > self._silence_max_ns:
            self.abort()
        elif not self.calls and (self._idle.is_idle or self._idle.is_only_client):
            self._timeout_handle = None  # until the next call; no wait for another process needs the clock
        else:
            self._timeout_handle = self.loop.call_later(CHECK_TIMEOUTS_EVERY_S, self._check_timeouts)

    def _close(self) -> None:
        """Fail all waiting calls: with the outcome `unknown` if they were sent, or `not_done` if still buffered."""
        if self._timeout_handle:
            self._timeout_handle.cancel()
        for load in self._loads.values():
            load.cancel()
        sent = len(self.calls) - self._unsent
        for index, call in enumerate(self.calls):
            outcome: Outcome = "unknown" if index < sent else "not_done"
            message = "the connection to the store was lost"
            if self.is_unresponsive:
                call.span.add_wait("silent store", max(self._last_reply_ns, call.started_ns), perf_counter_ns())
            call.span.end(Unavailable.code)
            _fail(call, Unavailable(message, outcome=outcome, retryAfterMs=RETRY_AFTER_MS, reason="store"))
        self.calls.clear()
        self._unsent = 0
        self._buffer.clear()
        super()._close()


def _loaded_at(library: list[Any]) -> bytes:
    """Return when a library in the reply to FUNCTION LIST was loaded. The time is its function's description."""
    function = library[library.index(b"functions") + 1][0]
    return function[function.index(b"description") + 1] or b""


def _fail(call: PendingCall, error: Exception) -> None:
    if not call.future.done():
        call.future.set_exception(error)


def _script_error(reply: list[Any]) -> ClaudeBenchError:
    """Convert a script's error reply `[code, message, name, value, ...]` to an API error."""
    try:
        message, *pairs = (value.decode() if isinstance(value, bytes) else value for value in reply[1:])
        return ERRORS_BY_CODE[reply[0]](message, **dict(zip(pairs[::2], pairs[1::2], strict=True)))
    except (KeyError, TypeError, ValueError):
        return unexpected_reply(f"an invalid error: {reply!r:.200}")


def _engine_error(text: str) -> ClaudeBenchError:
    """Convert an error reply of Redis or Valkey to an API error."""
    kind = text.split(" ", 1)[0]
    if kind == "OOM":
        return LimitReached("the memory of the store is full; raise max_memory or delete data", reason="memory")
    if kind == "MISCONF":
        return LimitReached("the store cannot write to its disk; free some space", reason="disk")
    for start, message in _LOGIN_ERRORS.items():
        if text.startswith(start):
            return Unavailable(f"{message} ({text})", retryAfterMs=RETRY_AFTER_MS, reason="login")
    if kind in _RETRYABLE_ERRORS or text.startswith("ERR WAIT cannot be used with replica"):
        return Unavailable(f"the store is not ready: {text}", retryAfterMs=RETRY_AFTER_MS, reason=kind.lower())
    if kind == "WRONGTYPE":
        message = "the store has the format of another version of ClaudeBench"
        return Unavailable(message, outcome="unknown", reason="format")
    return unexpected_reply(text)


def unexpected_reply(text: str) -> Internal:
    """Log an unexpected reply; return the error for the caller, whose `reference` is in the log line."""
    reference = secrets.token_hex(4)
    server_log().error("unexpected reply of the store: %s (reference %s)", text, reference)
    error = Internal.logged_as(reference)
    error.__cause__ = hiredis.ReplyError(text)
    return error
