"""Pub/sub subscriptions to the store: delivery, and resubscription after a lost connection."""

from __future__ import annotations

import asyncio
import itertools
from contextlib import asynccontextmanager, suppress
from typing import TYPE_CHECKING

import pytest
from tests.conformance.delivery_processes import DeliveryProcesses
from tests.conformance.test_delivery_guarantees import EventRecorder

from claudebench.core.patterns.label import Pattern
from claudebench.core.store import pubsub
from claudebench.core.store.address import StoreAddress
from claudebench.core.store.connection import Connection
from claudebench.core.store.keys import prefix
from claudebench.core.store.pubsub import PubSub
from claudebench.errors import Unavailable
from claudebench.testing import eventually

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

_numbers = itertools.count(1)


class PubSubProbe:
    """A subscriber that collects its messages, and a connection that publishes."""

    def __init__(self, socket: str) -> None:
        self.pubsub = PubSub(StoreAddress(socket=socket))
        self.connection = Connection(StoreAddress(socket=socket))
        self.received: list[bytes] = []
        self.losses = 0

    def count_loss(self) -> None:
        """Count a possible loss of messages."""
        self.losses += 1

    async def publish(self, channel: str, text: str) -> int:
        """Publish a message and return the number of receivers."""
        receivers: int = await self.connection.command("PUBLISH", channel, text)
        return receivers

    async def disconnect(self) -> None:
        """Close the connection of every subscriber."""
        await self.connection.command("CLIENT", "KILL", "TYPE", "pubsub")


@asynccontextmanager
async def open_probe(socket: str) -> AsyncIterator[PubSubProbe]:
    """Run a probe for the length of a block."""
    probe = PubSubProbe(socket)
    await probe.connection.open()
    running = asyncio.create_task(probe.pubsub.run())
    yield probe
    running.cancel()
    with suppress(asyncio.CancelledError):
        await running
    await probe.connection.close()


async def test_subscriber_receives_messages(store_socket: str) -> None:
    """A subscriber receives the messages of its channel in order until it unsubscribes."""
    async with open_probe(store_socket) as probe:
        await probe.pubsub.subscribe("one", probe.received.append)
        assert probe.pubsub.is_subscribed("one")
        for at in range(100):
            assert await probe.publish("one", str(at)) == 1
        assert await probe.publish("another", "x") == 0
        await eventually(lambda: [int(each) for each in probe.received] == list(range(100)))
        with pytest.raises(ValueError, match="there is already a subscription"):
            await probe.pubsub.subscribe("one", probe.received.append)
        probe.pubsub.unsubscribe("one")
        probe.pubsub.unsubscribe("one")
        await eventually(lambda: has_no_subscriber(probe, "one"))
        assert not probe.pubsub.is_subscribed("one")


async def has_no_subscriber(probe: PubSubProbe, channel: str) -> bool:
    """Whether a channel has no subscriber."""
    return await probe.publish(channel, "x") == 0


async def test_lost_connection_resubscribes(store_socket: str) -> None:
    """After a lost connection, each channel reports a possible loss and is subscribed again."""
    async with open_probe(store_socket) as probe:
        for channel in ("one", "two"):
            await probe.pubsub.subscribe(channel, probe.received.append, probe.count_loss)
        await probe.disconnect()
        await eventually(lambda: probe.losses == 2)
        await eventually(lambda: probe.pubsub.is_subscribed("one") and probe.pubsub.is_subscribed("two"))
        await probe.publish("two", "again")
        await eventually(lambda: probe.received == [b"again"])


async def test_subscription_waits_for_the_store(store_socket: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """A subscription fails while the store is unavailable and takes effect when the store is back."""
    monkeypatch.setattr(pubsub, "SUBSCRIBE_WITHIN_S", 0.05)
    subscriber = PubSub(StoreAddress(socket=f"{store_socket}.not"))
    running = asyncio.create_task(subscriber.run())
    with pytest.raises(Unavailable):
        await subscriber.subscribe("one", print)
    subscriber._address = StoreAddress(socket=store_socket)
    await eventually(lambda: subscriber.is_subscribed("one"))
    running.cancel()


async def test_interruption_is_counted(store_socket: str) -> None:
    """Distributed delivery counts a lost connection as an interruption and continues."""
    processes = DeliveryProcesses(store_socket, f"p{next(_numbers)}", Pattern.DISTRIBUTED)
    await processes.prepare()
    handler = EventRecorder()
    process = await processes.start_participant("one", handler.subscription())
    await processes.emit("before")
    await eventually(lambda: handler.subjects == ["before"])
    await processes.observer.connection.command("CLIENT", "KILL", "TYPE", "pubsub")
    await eventually(lambda: process.subscriber_service.dependencies.losses.interruptions == 1)
    await eventually(lambda: process.pubsub.is_subscribed(prefix(processes.workspace) + "live"))
    await processes.emit("after")
    await eventually(lambda: handler.subjects == ["before", "after"])
    await processes.stop()
