"""Hybrid delivery: each process reads its share of the event log and is woken by new events.

Events are delivered at least once, in order per partition. Unhandled events stay in the log.
"""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING, ClassVar

from claudebench.core.delivery.bus import BusDependencies, BusScope, ConsumerPool
from claudebench.core.delivery.consumer import Consumer
from claudebench.core.patterns.label import Pattern

if TYPE_CHECKING:
    from claudebench.core.delivery.subscription import Subscription


class HybridEventBus:
    """The hybrid strategy: runs one consumer per subscription, which reads its partitions from the log."""

    pattern: ClassVar[Pattern] = Pattern.HYBRID

    def __init__(self, dependencies: BusDependencies, scope: BusScope) -> None:
        self._dependencies = dependencies
        self._scope = scope
        self._pool = ConsumerPool(scope, self._make_consumer, dependencies.tailer)
        self.consumers = self._pool.consumers

    async def start(self) -> None:
        await self._pool.start()

    async def verify(self) -> None:
        await self._pool.wait_assigned()

    async def drain(self) -> None:
        await self._pool.stop(grace_s=None)

    async def stop(self) -> None:
        await self._pool.stop()

    def _make_consumer(self, subscription: Subscription) -> Consumer:
        dependencies = self._dependencies
        workspace = self._scope.workspace
        deliverer = dependencies.make_deliverer(subscription, workspace, self.pattern)
        config = replace(
            dependencies.make_consumer_config(self._scope, subscription, deliverer.deliver),
            read_recent=dependencies.make_recent_reader(subscription, workspace),
            on_stop=deliverer.stop_retrying,
        )
        return Consumer(dependencies.log, dependencies.cursors, dependencies.process, config)
