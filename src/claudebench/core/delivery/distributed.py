"""Distributed delivery: each event is published as it is written, and the holder of its partition handles it.

Events are delivered at most once. A process loses the events that are published while it is down, paused beyond its
lease or disconnected from the store, and those that do not fit into its queues. A handler gets one attempt; after a
failure, the event becomes a dead letter.

A partition that was released has an exact position. The next holder reads the log from there once, and then receives
published events. If the holder died or its release was lost, the next holder starts at the end of the log. This applies
even if the same process takes the partition again.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict, deque
from contextlib import suppress
from dataclasses import replace
from typing import TYPE_CHECKING, ClassVar

import msgspec

from claudebench.core.delivery.bus import BusDependencies, BusScope, ConsumerPool, DeliveryLosses
from claudebench.core.delivery.consumer import Consumer
from claudebench.core.delivery.dead_letters import DEAD_RETRIED
from claudebench.core.log.cursors import PartitionLease, partition_of
from claudebench.core.log.position import BEGINNING, parse_position
from claudebench.core.log.stream import decode_event
from claudebench.core.patterns.label import Pattern
from claudebench.core.store.keys import KEYS, prefix
from claudebench.core.telemetry.throttled_log import ThrottledLog
from claudebench.errors import ClaudeBenchError

if TYPE_CHECKING:
    from claudebench.core.delivery.consumer import ConsumerConfig, HeldPartition
    from claudebench.core.delivery.subscription import Subscription
    from claudebench.core.log.cursors import Cursor, Cursors, PartitionAssignment
    from claudebench.core.log.event import Event
    from claudebench.core.log.stream import EventLog, EventPage

WAITING_MAX = 1_000  # events per partition
BYTES_MAX = 16 * 1_048_576  # per consumer group
OVERHEAD = 1_000  # bytes of an event in memory, in addition to its payload
_log_dropped = ThrottledLog.to_log("warning")
_decode_published = msgspec.msgpack.Decoder(list[str]).decode


class LiveConsumer(Consumer):
    """A consumer that receives published events."""

    def __init__(
        self, log: EventLog, cursors: Cursors, holder: str, config: ConsumerConfig, losses: DeliveryLosses
    ) -> None:
        super().__init__(log, cursors, holder, config)
        self._losses = losses
        self._queued_bytes = 0
        self._last_received = BEGINNING
        self._early: defaultdict[int, deque[Event]] = defaultdict(deque)  # received while the log is still being read
        self._last_request: asyncio.Task[PartitionAssignment] | None = None
        self._unstarted: list[Cursor] = []  # partitions that the store has assigned, and that have no worker yet

    def receive(self, event: Event) -> None:
        """Queue a published event if this process holds its partition."""
        config = self._config
        self._last_received = event.id
        if event.type == DEAD_RETRIED and event.subject == config.name:
            # A retry of this group's dead letters was requested.
            self._schedule_retries()
        if not config.accepts(event.type):
            return
        partition = self.held.get(partition_of(event.ordering_key, config.partitions))
        if not partition or partition.is_revoked or parse_position(event.id) <= parse_position(partition.seen):
            return
        # While the partition is still catching up from the log, set published events aside to keep the order.
        queue = partition.waiting if partition.is_live else self._early[partition.cursor.partition]
        if len(queue) >= WAITING_MAX or self._queued_bytes >= BYTES_MAX:
            self._losses.dropped += 1
            _log_dropped("a published event was lost, because the queue of its consumer is full", group=config.name)
            return
        queue.append(event)
        self._queued_bytes += _weight(event)
        partition.work.set()

    async def _take(self, fences: dict[int, int]) -> PartitionAssignment:
        """Renew and take partitions for at-most-once delivery, which skips the events that a dead holder missed."""
        self._last_request = asyncio.create_task(self._request_partitions(fences), name="take partitions")
        # A consumer that stops meanwhile still needs the reply, to release the partitions that it has just taken.
        return await asyncio.shield(self._last_request)

    async def _request_partitions(self, fences: dict[int, int]) -> PartitionAssignment:
        await self._release_unstarted()
        config = self._config
        arguments = (config.workspace, config.name, self._holder, config.lease_ms, config.epoch)
        assignment = await self._cursors.take(*arguments, fences=fences, live=True)
        self._unstarted = [cursor for cursor in assignment.cursors if cursor.fence != fences.get(cursor.partition)]
        return assignment

    def _apply_assignment(self, assignment: PartitionAssignment, sent_fences: dict[int, int], until_s: float) -> None:
        self._unstarted = []
        super()._apply_assignment(assignment, sent_fences, until_s)

    async def _release_unstarted(self) -> None:
        """Release the partitions that a stop or a pause kept from starting, so that their events are not skipped."""
        for cursor in self._unstarted:
            lease = PartitionLease(self._config.name, cursor.partition, self._holder, cursor.fence, "")
            await self._cursors.release(self._config.workspace, lease)
        self._unstarted = []

    async def _release_all(self) -> None:
        await super()._release_all()
        if self._last_request:
            await asyncio.gather(self._last_request, return_exceptions=True)
        with suppress(ClaudeBenchError):
            await self._release_unstarted()

    async def _read_page(self) -> EventPage | None:
        """Read the log up to its end once; after that, the partition receives published events."""
        # A partition that is taken during the read needs another one: it has missed the events published in between.
        held_before = set(self.held.values())
        page = await super()._read_page()
        if page and not page.has_more:
            for partition in held_before.intersection(self.held.values()):
                if self._reads_log(partition) and parse_position(partition.seen) >= parse_position(page.next):
                    self._go_live(partition)
        return page

    def _go_live(self, partition: HeldPartition) -> None:
        """Switch a partition from the log to published events, starting with those that arrived during the read."""
        early = self._early.pop(partition.cursor.partition, ())
        partition.waiting.extend(event for event in early if parse_position(event.id) > parse_position(partition.seen))
        partition.is_live = True
        partition.work.set()

    async def _handle(self, event: Event, partition: HeldPartition, lease: PartitionLease) -> None:
        await super()._handle(event, partition, lease)
        self._queued_bytes -= _weight(event)

    async def _commit_idle(self) -> None:
        """Commit idle partitions. First drop the early events of lost partitions, and recount the queued bytes."""
        self._early = defaultdict(
            deque, {number: queue for number, queue in self._early.items() if number in self.held}
        )
        queues = (*(partition.waiting for partition in self.held.values()), *self._early.values())
        self._queued_bytes = sum(_weight(event) for queue in queues for event in queue)
        await super()._commit_idle()

    def _release_position(self, partition: HeldPartition) -> str:
        # At most once: an interrupted event is not delivered again. A retried dead letter is older than `handled`.
        return max(partition.busy_with, partition.handled, key=parse_position)

    def _commit_position(self, partition: HeldPartition) -> str:
        """Return the position to commit. A live partition first advances `seen` to the last published event."""
        if partition.is_live:
            partition.seen = max(partition.seen, self._last_received, key=parse_position)
        return super()._commit_position(partition)


def _weight(event: Event) -> int:
    """Return an event's approximate memory use in bytes."""
    return len(event.payload) + OVERHEAD


class DistributedEventBus:
    """The distributed strategy: receives published events and passes them to this process's consumers."""

    pattern: ClassVar[Pattern] = Pattern.DISTRIBUTED

    def __init__(self, dependencies: BusDependencies, scope: BusScope) -> None:
        self._dependencies = dependencies
        self._scope = scope
        self._pool = ConsumerPool(scope, self._make_consumer)
        self._channel = prefix(scope.workspace) + KEYS["live"].tail
        self.consumers = self._pool.consumers

    async def start(self) -> None:
        try:
            # Subscribe first, so that no event falls between the end of the log and the first published one.
            await self._dependencies.pubsub.subscribe(self._channel, self._receive, self._count_interruption)
            await self._pool.start()
        except BaseException:
            self._dependencies.pubsub.unsubscribe(self._channel)
            raise

    async def verify(self) -> None:
        await self._pool.wait_assigned()

    async def drain(self) -> None:
        await self._pool.stop(grace_s=None)
        self._dependencies.pubsub.unsubscribe(self._channel)

    async def stop(self) -> None:
        try:
            await self._pool.stop()
        finally:
            self._dependencies.pubsub.unsubscribe(self._channel)

    def _receive(self, data: bytes) -> None:
        """Decode a Pub/Sub message and offer its event to every consumer. An invalid message counts as dropped."""
        try:
            position, *fields = _decode_published(data)
            event = decode_event(position, [field.encode() for field in fields])
        except (msgspec.MsgspecError, ValueError, LookupError) as error:
            self._dependencies.losses.dropped += 1
            _log_dropped("a published message is not a valid event and was ignored", error=str(error))
            return
        for consumer in self.consumers.values():
            consumer.receive(event)

    def _count_interruption(self) -> None:
        self._dependencies.losses.interruptions += 1

    def _make_consumer(self, subscription: Subscription) -> LiveConsumer:
        """Create a consumer that attempts each event once, and commits only when it renews its leases."""
        dependencies = self._dependencies
        workspace = self._scope.workspace
        deliverer = dependencies.make_deliverer(replace(subscription, retries=0), workspace, self.pattern)
        config = replace(
            dependencies.make_consumer_config(self._scope, subscription, deliverer.deliver), commits_at_once=False
        )
        return LiveConsumer(dependencies.log, dependencies.cursors, dependencies.process, config, dependencies.losses)
