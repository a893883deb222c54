"""Centralised delivery: one process, the notifier, reads the event log and pushes each event to a handler.

Events are delivered at least once and in log order: a group receives an event after it has handled all earlier ones.
The notifier of a group holds all the group's partitions. The notifier is the leader of the workspace, or any process if
the leader does not serve the group. If the notifier dies, its successor takes the partitions when the leases of
`LEASE_MS` have expired, and their new fencing tokens reject the former notifier.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace
from typing import TYPE_CHECKING, ClassVar

from claudebench.core.delivery.bus import BusDependencies, BusScope, ConsumerPool
from claudebench.core.delivery.consumer import Consumer
from claudebench.core.delivery.push import PushPeer, PushTimedOut
from claudebench.core.log.position import parse_position
from claudebench.core.patterns.label import Pattern
from claudebench.errors import ClaudeBenchError, Stale

if TYPE_CHECKING:
    from claudebench.core.delivery.consumer import ConsumerConfig, HeldPartition
    from claudebench.core.delivery.subscription import EventDeliverer, Subscription
    from claudebench.core.log.cursors import PartitionAssignment, PartitionLease
    from claudebench.core.log.event import Event
    from claudebench.core.log.position import StreamId
    from claudebench.core.log.stream import EventPage

LEASE_MS = 2_000


class OrderedConsumer(Consumer):
    """A consumer that starts an event only after all earlier events of every partition are handled."""

    def __init__(self, dependencies: BusDependencies, config: ConsumerConfig, deliverer: EventDeliverer) -> None:
        super().__init__(dependencies.log, dependencies.cursors, dependencies.process, config)
        self._leadership = dependencies.leadership
        self._deliverer = deliverer
        self._push_timeouts: tuple[str, int] = ("", 0)  # the last event whose push timed out, and how often

    async def _take(self, fences: dict[int, int]) -> PartitionAssignment:
        """Stand for election as the workspace's leader, then take or renew all of the group's partitions, or none."""
        config = self._config
        await self._leadership.lead(config.workspace)
        arguments = (config.workspace, config.name, self._holder, config.lease_ms, config.epoch)
        return await self._cursors.take(*arguments, fences=fences, whole=True)

    def _is_turn(self, partition: HeldPartition) -> bool:
        """Return whether this process holds all partitions, and no other one has an earlier unhandled event."""
        if len(self.held) < self._config.partitions:
            return False
        event = parse_position(partition.waiting[0].id)
        return all(_is_past(other, event) for other in self.held.values() if other is not partition)

    async def _commit_idle(self) -> None:
        await super()._commit_idle()
        self._pass_turn()

    def _enqueue_page(self, page: EventPage, after: str) -> None:
        super()._enqueue_page(page, after)
        self._pass_turn()

    async def _handle(self, event: Event, partition: HeldPartition, lease: PartitionLease) -> None:
        """Handle an event. After `Stale`, release the partition, unless the event became a dead letter."""
        try:
            await super()._handle(event, partition, lease)
        except Stale as error:
            is_dead_letter = False
            if isinstance(error, PushTimedOut):
                is_dead_letter = await self._try_dead_letter(event, lease, error)
            if not is_dead_letter:
                with suppress(ClaudeBenchError):
                    await self._release(partition)
                raise
            partition.busy_with = ""
        self._pass_turn()

    async def _try_dead_letter(self, event: Event, lease: PartitionLease, error: PushTimedOut) -> bool:
        """Count a timed-out push. If the event has no retries left, dead-letter it and return True."""
        event_id, count = self._push_timeouts
        count = count + 1 if event_id == event.id else 1
        self._push_timeouts = (event.id, count)
        if count <= self._deliverer.retries:
            return False
        await self._deliverer.dead_letter(event, lease, error, count)
        return True

    def _pass_turn(self) -> None:
        """Wake the partition with the oldest waiting event."""
        waiting = [partition for partition in self.held.values() if partition.waiting]
        if waiting:
            oldest = min(waiting, key=lambda partition: parse_position(partition.waiting[0].id))
            oldest.turn.set()


def _is_past(partition: HeldPartition, event: StreamId) -> bool:
    """Return whether a partition has handled all its events up to the position `event`."""
    oldest = partition.oldest
    return parse_position(oldest) > event if oldest else parse_position(partition.seen) >= event


class CentralizedEventBus:
    """Handles the events that notifiers push to this process, and competes to be the notifier of each group."""

    pattern: ClassVar[Pattern] = Pattern.CENTRALIZED

    def __init__(self, dependencies: BusDependencies, scope: BusScope) -> None:
        self._dependencies = dependencies
        self._scope = scope
        self._pool = ConsumerPool(scope, self._make_consumer, dependencies.tailer)
        self._push_peer = PushPeer(dependencies, scope.workspace, self._find_deliverer, scope.participants)
        self._deliverers: dict[str, tuple[Subscription, EventDeliverer]] = {}
        self.consumers = self._pool.consumers

    async def start(self) -> None:
        try:
            await self._push_peer.start()
            await self._pool.start()
        except BaseException:
            self._push_peer.stop()
            raise

    async def verify(self) -> None:
        await self._pool.wait_assigned()

    async def drain(self) -> None:
        self._stop_retrying()
        await self._pool.stop(grace_s=None)
        await self._push_peer.drain()
        self._push_peer.stop()

    async def stop(self) -> None:
        self._stop_retrying()
        try:
            await self._pool.stop()
        finally:
            self._push_peer.stop()

    def _stop_retrying(self) -> None:
        for _, deliverer in self._deliverers.values():
            deliverer.stop_retrying()

    def _find_deliverer(self, group: str) -> EventDeliverer | None:
        """Return a group's deliverer. If this process does not serve the group, drop its deliverer and return None."""
        for subscription in self._scope.subscriptions():
            if subscription.group == group:
                return self._deliverer_for(subscription)
        self._deliverers.pop(group, None)
        return None

    def _deliverer_for(self, subscription: Subscription) -> EventDeliverer:
        """Return the group's deliverer, and create a new one if its subscription has changed."""
        cached_subscription, deliverer = self._deliverers.get(subscription.group, (None, None))
        if cached_subscription != subscription or not deliverer:
            deliverer = self._dependencies.make_deliverer(subscription, self._scope.workspace, self.pattern)
            self._deliverers[subscription.group] = (subscription, deliverer)
        return deliverer

    def _make_consumer(self, subscription: Subscription) -> OrderedConsumer:
        """Create a group's notifier: a consumer whose handler pushes each event to one of the processes."""
        dependencies = self._dependencies
        config = replace(
            dependencies.make_consumer_config(self._scope, subscription, self._push_peer.push),
            lease_ms=LEASE_MS,
            read_recent=dependencies.make_recent_reader(subscription, self._scope.workspace),
        )
        deliverer = self._deliverer_for(subscription)
        return OrderedConsumer(dependencies, config, deliverer)
