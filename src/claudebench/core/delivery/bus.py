"""Event buses: three strategies that deliver events to the subscribers of a process.

    hybrid        `HybridEventBus`       each process reads its share of the log and is woken by new events
    centralized   `CentralizedEventBus`  one process reads the log and pushes each event to a handler, in order
    distributed   `DistributedEventBus`  events are published as they are written, and are not read from the log

All three write the log and store positions as cursors, so a switchover only needs the store: the former bus drains and
releases its partitions, and the next one continues at their positions. A process that missed the switchover is fenced
by the epoch of its cursors.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, ClassVar, Generic, Protocol, TypeVar

from claudebench.core.delivery.consumer import ConsumerConfig
from claudebench.core.delivery.dead_letters import DEAD_RETRIED
from claudebench.core.delivery.subscription import EventDeliverer
from claudebench.core.feed.fanout import Waker
from claudebench.core.log.type_filter import PATTERNS_MAX, compile_filter
from claudebench.core.patterns.label import Pattern
from claudebench.core.telemetry.instrument import Instrument
from claudebench.core.telemetry.throttled_log import ThrottledLog
from claudebench.core.telemetry.tracing import NO_TRACER, Tracer
from claudebench.errors import ClaudeBenchError

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence

    from claudebench.core.cluster.leadership import Leadership
    from claudebench.core.delivery.consumer import Consumer, Handler
    from claudebench.core.delivery.dead_letters import DeadLetters
    from claudebench.core.delivery.subscription import Subscription
    from claudebench.core.feed.fanout import FeedListener
    from claudebench.core.feed.tailer import Tailer
    from claudebench.core.log.cursors import Cursors
    from claudebench.core.log.stream import EventLog, EventPage
    from claudebench.core.log.type_filter import TypeFilter
    from claudebench.core.store.pubsub import PubSub

COMPONENT = "events"
AnyConsumer = TypeVar("AnyConsumer", bound="Consumer")
SYNC_EVERY_S = 0.25
POLL_S = 2.0  # a consumer reads the log this often even if nothing wakes it
GRACE_S = 3.0  # how long running handlers may continue after a stop
RESTART_AFTER_S = 5.0
_log_failure = ThrottledLog.to_log("error")


class EventBus(Protocol):
    """A delivery strategy in one workspace of this process. `patterns.state.Strategy` describes its methods."""

    pattern: ClassVar[Pattern]

    @property
    def consumers(self) -> Mapping[str, Consumer]:
        """The running consumers by group."""

    async def start(self) -> None: ...

    async def verify(self) -> None: ...

    async def drain(self) -> None: ...

    async def stop(self) -> None: ...


def _instruments() -> dict[Pattern, Instrument]:
    return {pattern: Instrument("events", pattern.value, kind="delivery") for pattern in Pattern}


@dataclass(slots=True)
class DeliveryLosses:
    """What distributed delivery lost: events dropped from full queues, and interruptions of the channel."""

    dropped: int = 0
    interruptions: int = 0


@dataclass(frozen=True, slots=True)
class BusDependencies:
    """What all event buses of a process share. `mask` removes secrets from error messages."""

    log: EventLog
    cursors: Cursors
    dead_letters: DeadLetters
    leadership: Leadership
    tailer: Tailer
    pubsub: PubSub
    process: str
    mask: Callable[[str], str] = str
    instruments: Mapping[Pattern, Instrument] = field(default_factory=_instruments)
    losses: DeliveryLosses = field(default_factory=DeliveryLosses)
    tracer: Tracer = NO_TRACER
    read_pause: Callable[[], Awaitable[object]] | None = None  # returns a true value while deliveries are paused

    def make_deliverer(self, subscription: Subscription, workspace: str, pattern: Pattern) -> EventDeliverer:
        return EventDeliverer(
            subscription,
            workspace,
            self.cursors,
            self.dead_letters,
            mask=self.mask,
            instrument=self.instruments[pattern],
            tracer=self.tracer,
        )

    def make_consumer_config(self, scope: BusScope, subscription: Subscription, handler: Handler) -> ConsumerConfig:
        """Return the part of the configuration that all strategies share."""
        return ConsumerConfig(
            scope.workspace,
            subscription.group,
            handler,
            subscription.partitions,
            accepts=subscription.type_filter.match,
            dead_letters=self.dead_letters,
            poll_s=POLL_S,
            grace_s=GRACE_S,
            epoch=scope.epoch,
            registers=subscription.registers,
            read_pause=self.read_pause,
        )

    def make_recent_reader(self, subscription: Subscription, workspace: str) -> Callable[[str, int], EventPage | None]:
        """Return a function that reads events which the tailer of this process has in memory."""
        match = subscription.type_filter.match

        def accepts(type_: str) -> bool:
            return type_ == DEAD_RETRIED or match(type_)

        return lambda after, limit: self.tailer.recent(workspace, after, limit, accepts)


@dataclass(frozen=True, slots=True)
class BusScope:
    """The workspace and epoch of a bus, its current subscriptions, and the processes that serve the workspace."""

    workspace: str
    epoch: int
    subscriptions: Callable[[], Sequence[Subscription]]
    participants: Callable[[], Awaitable[Sequence[str]]]

    @property
    def type_filter(self) -> TypeFilter:
        """The event types that wake the consumers."""
        patterns = {DEAD_RETRIED}
        for subscription in self.subscriptions():
            patterns.update(subscription.patterns)
        if len(patterns) > PATTERNS_MAX:
            patterns = {"*"}
        return compile_filter(frozenset(patterns))


@dataclass(slots=True)
class ConsumerPool(Generic[AnyConsumer]):
    """Runs one consumer per subscription, and follows changes of the subscriptions.

    If there is a `tailer`, it wakes the consumers when a matching event is written.
    """

    scope: BusScope
    make_consumer: Callable[[Subscription], AnyConsumer]
    tailer: Tailer | None = None
    consumers: dict[str, AnyConsumer] = field(default_factory=dict)
    _subscriptions: dict[str, Subscription] = field(default_factory=dict)
    _tasks: dict[str, asyncio.Task[None]] = field(default_factory=dict)
    _sync_task: asyncio.Task[None] | None = None
    _listener: FeedListener | None = None

    async def start(self) -> None:
        await self._sync_consumers()
        self._sync_task = asyncio.create_task(self._sync_loop(), name="subscriptions")

    async def wait_assigned(self) -> None:
        """Wait until each consumer has received its first assignment of partitions."""
        for consumer in list(self.consumers.values()):
            await consumer.assigned.wait()

    async def stop(self, *, grace_s: float | None = GRACE_S) -> None:
        """Stop all consumers. Running handlers may continue for `grace_s` seconds; None sets no limit."""
        if self._sync_task:
            self._sync_task.cancel()
        if self._listener:
            self._listener.leave()
        self._sync_task = None
        self._listener = None
        for consumer in self.consumers.values():
            consumer.grace_s = grace_s
        await self._stop_consumers(list(self._tasks))

    async def _sync_loop(self) -> None:
        while True:
            await asyncio.sleep(SYNC_EVERY_S)
            await self._sync_consumers()

    async def _sync_consumers(self) -> None:
        """Start and stop consumers so that they match the subscriptions."""
        wanted = {subscription.group: subscription for subscription in self.scope.subscriptions()}
        outdated = [group for group, served in self._subscriptions.items() if wanted.get(group) != served]
        await self._stop_consumers(outdated)
        new_groups = wanted.keys() - self._tasks.keys()
        for group in new_groups:
            consumer = self.consumers[group] = self.make_consumer(wanted[group])
            self._subscriptions[group] = wanted[group]
            self._tasks[group] = asyncio.create_task(self._run_consumer(consumer, group), name=f"consumer {group}")
        if self.tailer and (new_groups or not self._listener):
            await self._join_feed(self.tailer)

    async def _join_feed(self, tailer: Tailer) -> None:
        """Make the tailer wake the consumers for the subscribed event types. If it does already, update the types."""
        if self._listener:
            self._listener.set_filter(self.scope.type_filter)
        else:
            with suppress(ClaudeBenchError):  # the next sync tries again
                self._listener = await tailer.join(self.scope.workspace, Waker(self._wake), self.scope.type_filter)

    def _wake(self) -> None:
        for consumer in self.consumers.values():
            consumer.wake()

    async def _run_consumer(self, consumer: Consumer, group: str) -> None:
        """Run a consumer until cancelled. After an error, log it and restart the consumer after a delay."""
        while True:
            try:
                await consumer.run()
            except* Exception as errors:  # noqa: BLE001 - one failed consumer must not stop the others
                workspace = self.scope.workspace
                error = str(errors.exceptions[0])
                _log_failure("a subscriber cannot read the event log", workspace=workspace, group=group, error=error)
            await asyncio.sleep(RESTART_AFTER_S)

    async def _stop_consumers(self, groups: Iterable[str]) -> None:
        stopping = {group: self._tasks[group] for group in groups}
        for task in stopping.values():
            task.cancel()
        if stopping:
            await asyncio.wait(stopping.values())
        for group in stopping:
            del self._tasks[group], self._subscriptions[group], self.consumers[group]
