"""The context of a call: its caller, calls of other commands, and events of apps."""

from __future__ import annotations

import asyncio
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass
from time import perf_counter_ns
from typing import TYPE_CHECKING, Any, Generic, NamedTuple, Protocol, TypeVar

import msgspec
from msgspec.structs import replace

from claudebench.base.identity import OWN_AGENT, RESERVED_NAMES, Identity
from claudebench.client.typed_calls import ForwardedCommands
from claudebench.core.log.event import APP_PREFIX, TraceContext
from claudebench.core.log.position import parse_position
from claudebench.core.rpc.envelope import NO_METADATA, CommandResult, Metadata
from claudebench.core.store.origin import Origin
from claudebench.core.telemetry.tracing import NAME_MAX, begin_span, current_span
from claudebench.core.telemetry.waits import record_wait
from claudebench.errors import ClaudeBenchError, InvalidParams, LimitReached

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
    from contextlib import AbstractContextManager

    from claudebench.client.generated.async_commands import AsyncCommands
    from claudebench.core.log.stream import EventLog

T = TypeVar("T")
CALLS_MAX = 1_000
_encode = msgspec.json.Encoder().encode
_decode = msgspec.json.Decoder().decode


class Change(NamedTuple, Generic[T]):
    """The result of a store method that changed something, and the position of its event."""

    position: str
    result: T


@dataclass(frozen=True, slots=True, eq=False)
class ClientConnection:
    """The connection of a caller. `closed` is done when the client has closed it.

    `begin_wait` returns a context in which the connection does not count towards the limit of connections that are in
    use. It raises Unavailable if too many calls wait. Unless it `is_direct`, a proxy or the network can close it too.
    """

    closed: asyncio.Future[None]
    begin_wait: Callable[[], AbstractContextManager[object]] = nullcontext
    is_direct: bool = True


class BatchTurn:
    """A call's place in a batch. It makes calls start in order, even if an earlier one waits for a rate limit."""

    __slots__ = ("_ended", "_has_started", "_is_over", "_previous")

    def __init__(self, previous: BatchTurn | None = None) -> None:
        self._previous = previous
        self._has_started = False
        self._is_over = False
        self._ended: asyncio.Event | None = None  # only if a later call has to wait, which is rare

    def run(self, function: Callable[[], Awaitable[T]]) -> Awaitable[T]:
        """Run the function of this call when it has its turn."""
        if self._previous and not self._previous._has_started:  # noqa: SLF001 - the same class
            return self._run_later(function)
        self._has_started = True
        self.end()  # the next call continues when this function waits for the first time
        return function()

    async def _run_later(self, function: Callable[[], Awaitable[T]]) -> T:
        """Wait until every earlier call of the batch has started or was refused, and then run the function."""
        previous = self._previous
        began_ns = perf_counter_ns()
        while previous and not previous._has_started:  # noqa: SLF001
            if not previous._is_over:  # noqa: SLF001
                previous._ended = previous._ended or asyncio.Event()  # noqa: SLF001
                await previous._ended.wait()  # noqa: SLF001
            else:  # a refused call has not waited for those before it
                previous = previous._previous  # noqa: SLF001
        record_wait("earlier calls of the batch", began_ns)
        self._previous = None
        return await self.run(function)

    def end(self) -> None:
        """End the turn of this call, also if it was refused."""
        self._is_over = True
        if self._ended:
            self._ended.set()


class Caller(msgspec.Struct, frozen=True):
    """The origin of a call. `transport` is empty for a call inside the server; `connection` is None without one.

    `turn` is None for a call that is not in a batch. `batch_creator` is None, except for an item of a stored batch:
    there it is the limit key of the caller that created the batch.
    """

    workspace: str = "default"
    identity: Identity = OWN_AGENT
    metadata: Metadata = NO_METADATA
    transport: str = ""
    address: str = ""
    connection: ClientConnection | None = None
    turn: BatchTurn | None = None
    is_staged: bool = False  # see `stages.py`
    batch_creator: str | None = None

    @property
    def is_local(self) -> bool:
        """Whether the paths that the caller names are the paths of the server's user on this machine."""
        return not self.identity.address

    @property
    def host(self) -> str:
        """The machine whose paths the caller names, for `CheckoutFinder`."""
        return self.identity.name_host(self.address)

    @property
    def limit_key(self) -> str:
        """The key under which rate limits count the caller: its instance, else member and session, else address.

        All batches of a caller share one key, which is separate from the key of its other calls.
        """
        if self.batch_creator is not None:
            return f"batches of {self.batch_creator}"
        member = self.identity.member
        session = self.metadata.session_id
        if self.metadata.instance_id:
            return self.metadata.instance_id
        if member:
            return f"{member}/{session}"
        return session or self.address


class CommandRunner(Protocol):
    """The part of the dispatcher that a `Context` uses."""

    log: EventLog

    def given_ms(self) -> str: ...

    def is_query(self, name: str) -> bool: ...

    async def dispatch(self, name: str, params: bytes, caller: Caller) -> CommandResult: ...


class Context:
    """The context of one call, passed to handlers that have a parameter of this type.

    Once the call has a `position`, its errors have the outcome `unknown` instead of `not_done`. A handler that
    continues after a change without an event sets `has_changed`, which has the same effect.
    """

    __slots__ = (
        "_is_waiting", "_keys_used", "_runner", "caller", "fingerprint", "has_changed", "identity", "metadata",
        "position", "waited_ns", "workspace",
    )  # fmt: skip

    def __init__(self, runner: CommandRunner, caller: Caller) -> None:
        self._runner = runner
        self.caller = caller
        self.workspace = caller.workspace
        self.identity = caller.identity
        self.metadata = caller.metadata  # of the request, such as the instance id
        self.position = ""  # the log position of the call's latest event
        self.has_changed = False
        self.fingerprint = b""  # a hash of the call; set only for a change with an idempotency key
        self.waited_ns = 0  # the time spent in `wait`
        self._keys_used = 0  # how many idempotency keys `_next_key` has returned
        self._is_waiting = False

    @property
    def is_operator(self) -> bool:
        """Whether the request carried the token of an operator."""
        return self.identity.role == "operator"

    @property
    def traceparent(self) -> str:
        """The `traceparent` that later work for this call continues: the current span's, or else the client's."""
        span = current_span()
        return span.trace.traceparent(span.id) if span else self.metadata.traceparent

    @property
    def given_ms(self) -> str:
        """The injected time of a test store, in milliseconds; empty in production, where the store's clock is used."""
        return self._runner.given_ms()

    @property
    def is_closed(self) -> bool:
        """Whether the client has closed its connection, so that nobody will read the reply."""
        return self.caller.connection is not None and self.caller.connection.closed.done()

    @contextmanager
    def begin_wait(self, name: str) -> Iterator[None]:
        """Mark a block as a long wait, in which the call does not count towards the limit of busy connections.

        Nested waits count once.

        `name` is what the call waits for, such as `task t-7`. Its trace shows it.

        Raises:
            Unavailable: too many calls wait.
        """
        if self._is_waiting:
            yield
            return
        connection = self.caller.connection
        with begin_span("wait", name[:NAME_MAX]), connection.begin_wait() if connection else nullcontext():
            self._is_waiting = True
            try:
                yield
            finally:
                self._is_waiting = False

    async def wait(self, future: asyncio.Future[Any], timeout_s: float) -> None:
        """Return when a future is done, when the client closes its connection, or after `timeout_s` seconds.

        The time does not count as latency of the command.
        """
        started_ns = perf_counter_ns()
        connection = self.caller.connection
        futures = (future, connection.closed) if connection else (future,)
        await asyncio.wait(futures, timeout=timeout_s, return_when=asyncio.FIRST_COMPLETED)
        waited_ns = perf_counter_ns() - started_ns
        self.waited_ns += waited_ns
        if span := current_span():
            span.trace.waited_ns += waited_ns

    async def sleep(self, seconds: float) -> None:
        """Return after some time, or when the client closes its connection."""
        await self.wait(asyncio.get_running_loop().create_future(), seconds)

    def origin(self, actor: str = "") -> Origin:
        """Return the origin of the next change, for a store method; `actor` defaults to the caller's instance id.

        If the request has an idempotency key, each call of this method derives a new one, so call it once per change.
        """
        metadata = self.metadata
        who = self.identity
        idempotency = None
        if self.fingerprint:
            key_prefix = f"{who.member}/" if who.member else ""  # so that no member can use up another's key
            idempotency = (key_prefix + self._next_key(), self.fingerprint)
        if span := current_span():
            span_id, traceparent = span.trace.next_span()
        else:
            span_id = 0
            traceparent = metadata.traceparent
        trace = TraceContext(
            who.member, metadata.correlation_id, metadata.causation_id, traceparent, metadata.session_id,
            "" if who.role == "agent" else who.role, who.machine, who.address,
        )  # fmt: skip
        if who.member or "/" in actor:
            actor = who.own_name(actor)
        actor = actor or metadata.instance_id
        if actor.lower() in RESERVED_NAMES:
            raise InvalidParams(f"the name {actor} is reserved; give the instance another one")
        given_ms = self._runner.given_ms()
        return Origin(self.workspace, actor, trace.encode(), given_ms, idempotency, span_id)

    def _next_key(self) -> str:
        """Return the idempotency key of the next change: the caller's key first, then `key#1`, `key#2`."""
        key = self.metadata.idempotency_key
        number = self._keys_used
        self._keys_used += 1
        return f"{key}#{number}" if number else key

    def begin_attempt(self) -> None:
        """Use the idempotency keys again from the first one, because a repeated handler makes the same changes."""
        self._keys_used = 0

    def record_change(self, change: Change[T]) -> T:
        """Store the position of a change in the reply, and return the result of the change."""
        self.position = change.position
        return change.result

    @property
    def commands(self) -> AsyncCommands:
        """The server's own commands with the methods and results of `AsyncClient`, such as `commands.task.get("t-7")`.

        They run as `call` does. The options `timeout_s` and `idempotency_key` are refused.
        """
        return ForwardedCommands(self._call_for_json)

    async def _call_for_json(self, command: str, /, **params: Any) -> Any:
        result = await self._call(command, _encode(params), self._nested_caller())
        return _decode(_encode(result))

    async def call(self, command: str, **params: Any) -> Any:
        """Run another command with the parameters `params` for the same caller, and return its result.

        Raises:
            ClaudeBenchError: the command failed.
        """
        return await self._call(command, _encode(params), self._nested_caller())

    async def call_many(self, calls: Sequence[tuple[str, Mapping[str, Any]]]) -> list[Any]:
        """Run several commands in order for the same caller, without waiting in between, and return their results.

        The calls are independent: a failed call has its `ClaudeBenchError` as result, and the others still run.

        Args:
            calls: names and parameters, at most 1,000.

        Raises:
            LimitReached: there are more than 1,000 calls; none was run.
        """
        if len(calls) > CALLS_MAX:
            raise LimitReached(
                f"call_many takes at most {CALLS_MAX} calls, not {len(calls)}", reason="calls", limit=CALLS_MAX
            )
        # Prepared in order, because each call takes the next idempotency key.
        prepared = []
        turn = None
        for command, params in calls:
            turn = BatchTurn(turn)
            prepared.append((command, _encode(params), replace(self._nested_caller(), turn=turn), turn))
        return await asyncio.gather(*(self._call_or_error(*arguments) for arguments in prepared))

    async def _call_or_error(self, command: str, params: bytes, caller: Caller, turn: BatchTurn) -> Any:
        """Run one command of `call_many`, and return its result or error. Even a refused call ends its turn."""
        try:
            return await self._call(command, params, caller)
        except ClaudeBenchError as error:
            return error
        finally:
            turn.end()

    async def _call(self, command: str, params: bytes, caller: Caller) -> Any:
        """Run a nested command, and record in this context whether it changed data, and at which position."""
        changes = not self._runner.is_query(command)
        try:
            result, position, _ = await self._runner.dispatch(command, params, caller)
        except ClaudeBenchError as error:
            if changes and error.outcome != "not_done":
                self.has_changed = True  # the handler may catch the error
            raise
        if changes:
            self.has_changed = True
        self.position = max(self.position, position, key=parse_position)
        return result

    def _nested_caller(self) -> Caller:
        """Return the caller for a nested command, with the next idempotency key if this call has one."""
        caller = replace(self.caller, transport="", turn=None)
        if not self.fingerprint:
            return caller
        return replace(caller, metadata=msgspec.structs.replace(self.metadata, idempotency_key=self._next_key()))

    async def emit(self, type_: str, subject: str, payload: dict[str, Any], partition_key: str = "") -> str:
        """Append an event to the log and return its position.

        Consumers receive events with the same `partition_key` in order. The default key is the subject.

        Args:
            type_: a type that starts with `x.` and is listed in `events` of an `AppStore`.
            subject: the id of the object that the event is about.
            payload: the fields that the type declares.
            partition_key: replaces the subject as the unit of ordering.

        Raises:
            InvalidParams: the type does not start with `x.`.
            ValueError: no `AppStore` lists the type.
        """
        if not type_.startswith(APP_PREFIX):
            raise InvalidParams(f"the type of an app event must start with {APP_PREFIX!r}, not {type_!r}")
        if type_ not in self._runner.log.catalogue.types:
            raise ValueError(f"the event type {type_!r} is not declared; add it to `events` of an AppStore")
        (position,) = await self._runner.log.append(self.origin(), type_, subject, _encode(payload), partition_key)
        self.position = position.decode()
        return self.position
