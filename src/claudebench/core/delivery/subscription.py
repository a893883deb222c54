"""Subscriptions: functions that handle events, with retries and dead letters.

An event is attempted once and then retried up to `retries` times, with exponential backoff. Later events of the same
partition wait meanwhile. After the last failed attempt the event becomes a dead letter, and the partition continues.

The partition lease is renewed in the store before each retry, so no attempt starts under an expired lease. At most
`CONCURRENCY_MAX` attempts of a subscription run in one process, including timed-out ones that have not ended yet.
"""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field, replace
from time import perf_counter_ns
from typing import TYPE_CHECKING, Any, Literal, TypeVar

from claudebench.base.retry import doubled_s
from claudebench.core.delivery.consumer import LEASE_MS, PartitionReleased
from claudebench.core.delivery.dead_letters import RETRY_SIGN, DeadLetter, DeadLetters
from claudebench.core.log.cursors import GROUP_NAME, PARTITIONS, Cursors, partition_of
from claudebench.core.log.event import TraceContext
from claudebench.core.log.type_filter import TypeFilter, compile_filter
from claudebench.core.store.origin import Origin
from claudebench.core.telemetry.throttled_log import ThrottledLog
from claudebench.core.telemetry.tracing import NO_TRACER, current_span
from claudebench.core.telemetry.waits import record_wait
from claudebench.errors import ClaudeBenchError, Internal, InvalidParams, Stale

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable

    from claudebench.core.log.cursors import PartitionLease
    from claudebench.core.log.event import Event
    from claudebench.core.telemetry.instrument import Instrument
    from claudebench.core.telemetry.tracing import Tracer

    Handler = Callable[["Event", "Delivery"], Awaitable[object]]

RESERVED_GROUPS = frozenset({"record"})
RESERVED_GROUP_PREFIX = "webhook.wh-"

DeliveryOutcome = Literal["handled", "dead", "skipped"]
RETRIES_MAX = 100
DELAY_MAX_S = 3600.0
TIMEOUT_MAX_S = 600.0
CONCURRENCY_MAX = 16
ERROR_MAX = 500  # characters of an error that a dead letter keeps
CANCEL_WITHIN_S = 1.0
STORE_RETRY_S = 0.2
RENEW_EVERY_S = 300.0  # while an attempt waits, so that the consumer does not appear to have stopped
SLOT_CHECK_S = 60.0
_DECLARATION = "__claudebench_on__"
_Function = TypeVar("_Function", bound="Callable[..., Any]")
_Result = TypeVar("_Result")
_log_failure = ThrottledLog.to_log("warning")
_log_dead_letter = ThrottledLog.to_log("error")


class RetryLater(Exception):
    """Raised by a handler that cannot handle an event yet. The next attempt starts after at least `after_s` seconds."""

    def __init__(self, message: str, after_s: float = 0.0) -> None:
        super().__init__(message)
        self.after_s = min(after_s, DELAY_MAX_S)


@dataclass(frozen=True, slots=True)
class RetryPolicy:
    """Exponential backoff: the delay doubles after each failed attempt, up to `max_delay_s`."""

    initial_delay_s: float = 0.1
    max_delay_s: float = 30.0

    def __post_init__(self) -> None:
        if not 0 < self.initial_delay_s <= self.max_delay_s <= DELAY_MAX_S:
            raise ValueError(
                f"backoff must be (initial, maximum) seconds with 0 < initial <= maximum <= {DELAY_MAX_S:g}, not {self}"
            )

    def delay_s(self, attempts: int) -> float:
        return doubled_s(self.initial_delay_s, self.max_delay_s, attempts)  # no jitter: the schedule is documented


@dataclass(frozen=True, slots=True)
class SubscriberDeclaration:
    """The arguments of `on`, validated."""

    group: str
    patterns: tuple[str, ...]
    retries: int = 5
    backoff: RetryPolicy = RetryPolicy()
    timeout_s: float = 30.0
    partitions: int = PARTITIONS

    def __post_init__(self) -> None:
        if not GROUP_NAME.match(self.group):
            raise ValueError(
                f"group={self.group[:80]!r} is not valid: use 1 to 64 characters of a-z, 0-9, '.', '_', '-'"
            )
        if not self.patterns:
            raise ValueError(f"{self.group}: no events are selected: pass a pattern, such as @on('task.*')")
        if not 0 <= self.retries <= RETRIES_MAX:
            raise ValueError(f"{self.group}: retries must be from 0 to {RETRIES_MAX}, not {self.retries}")
        if not 0 < self.timeout_s <= TIMEOUT_MAX_S:
            raise ValueError(
                f"{self.group}: timeout_s must be above 0 and at most {TIMEOUT_MAX_S:g}, not {self.timeout_s}"
            )
        if self.partitions not in (1, PARTITIONS):
            raise ValueError(f"{self.group}: partitions must be {PARTITIONS}, or 1 to handle all events in log order")
        try:
            compile_filter(frozenset(self.patterns))
        except InvalidParams as error:
            raise ValueError(f"{self.group}: {error.message}") from None


def on(
    *patterns: str,
    group: str | None = None,
    retries: int = 5,
    backoff: tuple[float, float] = (0.1, 30.0),
    timeout_s: float = 30.0,
    partitions: int = PARTITIONS,
) -> Callable[[_Function], _Function]:
    """Subscribe a function to events.

    The decorator returns the function unchanged. The server subscribes it when it loads the app.

    Args:
        patterns: the event types to handle: `*`, `task.*`, `task.created`.
        group: the consumer group, which stores the position in the event log. Default: module and function name.
        retries: the number of retries before an event becomes a dead letter, 0 to 100.
        backoff: the delay before the first retry and the maximum delay, in seconds. The delay doubles after each retry.
        timeout_s: the time limit of one attempt in seconds, at most 600.
        partitions: 16, or 1 to handle all events one at a time, in log order.

    Raises:
        ValueError: an argument is out of bounds.
    """

    def declare(function: _Function) -> _Function:
        name = f"{function.__module__}.{getattr(function, '__qualname__', '')}".lower() if group is None else group
        declaration = SubscriberDeclaration(name, patterns, retries, RetryPolicy(*backoff), timeout_s, partitions)
        setattr(function, _DECLARATION, declaration)
        return function

    return declare


def find_declaration(function: object) -> SubscriberDeclaration | None:
    """Return the declaration that `@on` attached to a function, or None."""
    declaration = getattr(function, _DECLARATION, None)
    return declaration if isinstance(declaration, SubscriberDeclaration) else None


@dataclass(frozen=True, slots=True)
class Delivery:
    """One delivery attempt: workspace, consumer group, attempt number (from 1) and partition lease.

    Pass `lease` to a script that must apply its effect exactly once.
    """

    workspace: str
    group: str
    attempt: int
    lease: PartitionLease | None
    origin: Origin

    @property
    def is_retry(self) -> bool:
        """Whether the event was a dead letter and the operator requested another delivery."""
        return self.lease is not None and RETRY_SIGN in self.lease.position


@dataclass(slots=True)
class SubscriptionStats:
    """Counters since the process started. `failed` and `timed_out` count attempts, the others count events."""

    handled: int = 0
    failed: int = 0
    timed_out: int = 0
    dead_letters: int = 0


@dataclass(frozen=True, slots=True)
class Subscription:
    """A handler with its declaration.

    `registers` is False if another module creates and deletes the consumer group: a deleted group then stays deleted.
    """

    group: str
    patterns: tuple[str, ...]
    handler: Handler
    retries: int = 5
    backoff: RetryPolicy = RetryPolicy()
    timeout_s: float = 30.0
    partitions: int = PARTITIONS
    registers: bool = True
    stats: SubscriptionStats = field(default_factory=SubscriptionStats, compare=False)
    slots: asyncio.Semaphore = field(default_factory=lambda: asyncio.Semaphore(CONCURRENCY_MAX), compare=False)

    @classmethod
    def from_declaration(cls, declaration: SubscriberDeclaration, handler: Handler) -> Subscription:
        return cls(
            declaration.group,
            declaration.patterns,
            handler,
            declaration.retries,
            declaration.backoff,
            declaration.timeout_s,
            declaration.partitions,
        )

    @property
    def type_filter(self) -> TypeFilter:
        return compile_filter(frozenset(self.patterns))


class EventDeliverer:
    """Delivers events to one subscription in one workspace.

    `mask` removes secrets from error messages.
    """

    def __init__(
        self,
        subscription: Subscription,
        workspace: str,
        cursors: Cursors,
        dead_letters: DeadLetters,
        *,
        mask: Callable[[str], str] = str,
        instrument: Instrument | None = None,
        tracer: Tracer = NO_TRACER,
    ) -> None:
        self._subscription = subscription
        self._workspace = workspace
        self._cursors = cursors
        self._dead_letters = dead_letters
        self._mask = mask
        self._type_filter = subscription.type_filter
        self._instrument = instrument
        self._tracer = tracer
        self._stopping = asyncio.Event()

    @property
    def retries(self) -> int:
        return self._subscription.retries

    def stop_retrying(self) -> None:
        """Start no further retry. The next holder of the partition delivers the event again."""
        self._stopping.set()

    async def deliver(self, event: Event, lease: PartitionLease | None = None) -> DeliveryOutcome:
        """Attempt an event until it is handled or becomes a dead letter.

        Raises:
            Stale: another process holds the partition now.
            PartitionReleased: an attempt failed after `stop_retrying`.
        """
        if not self._type_filter.match(event.type):
            return "skipped"
        subscription = self._subscription
        attempt = 0
        while True:
            attempt += 1
            error = await self._run_timed_attempt(event, lease, attempt)
            if error is None:
                subscription.stats.handled += 1
                return "handled"
            if isinstance(error, Stale):
                await self._renew_lease(lease)  # raises if the partition is lost; otherwise it is an ordinary failure
            self._record_failure(event, error, attempt)
            if attempt > subscription.retries:
                return await self.dead_letter(event, lease, error, attempt)
            after_s = error.after_s if isinstance(error, RetryLater) else 0.0
            await self._wait_before_retry(max(subscription.backoff.delay_s(attempt), after_s), lease)

    async def _wait_before_retry(self, delay_s: float, lease: PartitionLease | None) -> None:
        """Sleep for `delay_s` and renew the partition lease. Raise `PartitionReleased` upon `stop_retrying`."""
        while delay_s >= 0:
            with suppress(TimeoutError):
                async with asyncio.timeout(min(delay_s, RENEW_EVERY_S)):
                    await self._stopping.wait()
            if self._stopping.is_set():
                raise PartitionReleased
            await self._renew_lease(lease)
            delay_s -= RENEW_EVERY_S

    async def _run_timed_attempt(
        self, event: Event, lease: PartitionLease | None, attempt: int
    ) -> BaseException | None:
        """Run one attempt in a tracing span, and record its duration. Return the handler's exception, or None."""
        started_ns = perf_counter_ns()
        with self._tracer.begin("subscriber", self._subscription.group, event.traceparent, self._workspace) as span:
            span.add(event=event.id, attempt=attempt)
            error = await self._run_attempt(event, lease, attempt)
            code = Internal.code if error else 0
            if self._instrument:
                self._instrument.finish(started_ns, self._workspace, event.traceparent, code)
            span.end(code)
        return error

    async def _run_attempt(self, event: Event, lease: PartitionLease | None, attempt: int) -> BaseException | None:
        """Run the handler once and return the exception that it raised."""
        subscription = self._subscription
        async with self._slot(lease) as running:
            # A delivery has no actor.
            origin = Origin(self._workspace, "", _encode_trace_context(event), self._cursors.given_ms())
            delivery = Delivery(self._workspace, subscription.group, attempt, lease, origin)
            task = asyncio.create_task(_call_handler(subscription.handler, event, delivery), name=subscription.group)
            running.append(task)
            try:
                await asyncio.wait((task,), timeout=subscription.timeout_s)
            finally:
                in_time = task.done()
                if not in_time:
                    task.cancel()
                    await asyncio.wait((task,), timeout=CANCEL_WITHIN_S)
            if not in_time:
                subscription.stats.timed_out += 1
                return TimeoutError(f"the handler did not finish within {subscription.timeout_s:g} s and was cancelled")
            return asyncio.CancelledError("the handler cancelled itself") if task.cancelled() else task.result()

    @asynccontextmanager
    async def _slot(self, lease: PartitionLease | None) -> AsyncIterator[list[asyncio.Task[Any]]]:
        """Hold one of the concurrency slots; the caller appends the task that occupies it.

        A task that ignores its cancellation keeps the slot until it ends.
        """
        slots = self._subscription.slots
        running = list[asyncio.Task[Any]]()
        had_to_wait = slots.locked()
        if had_to_wait:
            await self._wait_for_slot(lease)
        else:
            await slots.acquire()
        try:
            if had_to_wait:
                await self._renew_lease(lease)
            yield running
        finally:
            if running and not running[0].done():
                running[0].add_done_callback(lambda _: slots.release())
            else:
                slots.release()

    async def _wait_for_slot(self, lease: PartitionLease | None) -> None:
        """Wait for a concurrency slot.

        The partition lease is renewed as long as other attempts finish, so that a busy consumer does not look stuck.
        """
        slots = self._subscription.slots
        stats = self._subscription.stats
        began_ns = perf_counter_ns()
        acquiring = asyncio.create_task(slots.acquire())
        finished_attempts = stats.handled + stats.failed
        try:
            while not acquiring.done():
                await asyncio.wait((acquiring,), timeout=SLOT_CHECK_S)
                if not acquiring.done() and stats.handled + stats.failed > finished_attempts:
                    finished_attempts = stats.handled + stats.failed
                    await self._renew_lease(lease)
            record_wait("other events of this subscriber", began_ns)
        except BaseException:
            if not acquiring.cancel():  # too late: the slot was acquired
                slots.release()
            raise

    async def _renew_lease(self, lease: PartitionLease | None) -> None:
        """Renew the partition lease; raise Stale if another process holds the partition."""
        if lease:
            unmoved = replace(lease, position="")
            await _retry_until_answered(lambda: self._cursors.commit(self._workspace, unmoved, LEASE_MS))

    def _record_failure(self, event: Event, error: BaseException, attempt: int) -> None:
        self._subscription.stats.failed += 1
        message = self._describe_error(error)
        group = self._subscription.group
        _log_failure("a subscriber failed", group=group, event_id=event.id, attempt=attempt, error=message)

    async def dead_letter(
        self, event: Event, lease: PartitionLease | None, error: BaseException, attempts: int
    ) -> DeliveryOutcome:
        """Dead-letter an event, unless it was handled meanwhile.

        Raises:
            Stale: another process holds the partition now.
        """
        group = self._subscription.group
        workspace = self._workspace
        letter = DeadLetter(event=event, error=self._describe_error(error), tries=attempts)
        partition = lease.partition if lease else partition_of(event.ordering_key, self._subscription.partitions)
        is_written = await _retry_until_answered(
            lambda: self._dead_letters.write(workspace, group, lease, letter, partition)
        )
        if not is_written:
            return "handled"
        self._subscription.stats.dead_letters += 1
        _log_dead_letter(
            "an event became a dead letter, because every attempt to handle it failed",
            group=group,
            event_id=event.id,
            error=letter.error,
        )
        return "dead"

    def _describe_error(self, error: BaseException) -> str:
        """Return type and message of an error, masked, shortened and valid as UTF-8."""
        try:
            message = f": {error}"
        except Exception:  # noqa: BLE001 - __str__ of an app's exception can fail
            message = ""
        text = f"{type(error).__name__}{message}".rstrip(": ")
        masked = self._mask(text[: ERROR_MAX * 4])  # more than is kept, so that a secret at the cut is still found
        return masked[:ERROR_MAX].encode(errors="replace").decode()


def _encode_trace_context(event: Event) -> bytes:
    """Return the `meta` field for the events that a handler causes. It names the handled event as their cause."""
    span = current_span()
    traceparent = span.traceparent if span else event.traceparent
    return TraceContext(correlation_id=event.correlation_id, causation_id=event.id, traceparent=traceparent).encode()


async def _call_handler(handler: Handler, event: Event, delivery: Delivery) -> BaseException | None:
    """Run a subscriber's handler, and return its exception, or None on success. Only cancellation is raised."""
    try:
        await handler(event, delivery)
    except asyncio.CancelledError:
        raise
    except BaseException as error:  # noqa: BLE001 - SystemExit in a handler must not end the server
        return error
    return None


async def _retry_until_answered(call: Callable[[], Awaitable[_Result]]) -> _Result:
    """Repeat a call to the store until it succeeds or raises Stale."""
    while True:
        try:
            return await call()
        except Stale:
            raise
        except ClaudeBenchError:
            await asyncio.sleep(STORE_RETRY_S)
