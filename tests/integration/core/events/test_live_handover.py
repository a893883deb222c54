"""Distributed delivery loses no event when a partition moves between consumers that are alive."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Any
from uuid import uuid4

import pytest

from claudebench.core.delivery.bus import DeliveryLosses
from claudebench.core.delivery.consumer import ConsumerConfig
from claudebench.core.delivery.distributed import LiveConsumer
from claudebench.core.log.cursors import TAKE, Cursors, PartitionLease, partition_of
from claudebench.core.log.stream import PAGE, EventLog
from claudebench.core.store.address import StoreAddress
from claudebench.core.store.connection import Connection
from claudebench.core.store.origin import Origin
from claudebench.server.app import CATALOGUE, SCRIPTS
from claudebench.testing import eventually

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from claudebench.core.log.event import Event
    from claudebench.core.store.script import LuaScript

PARTITIONS = 2
LEASE_MS = 600
LONG_LEASE_MS = 60_000


class LateReplyConnection(Connection):
    """Withholds the store's replies to `late_script` until `may_reply` is set."""

    def __init__(self, socket: str) -> None:
        """Set the store's socket."""
        super().__init__(StoreAddress(socket=socket), SCRIPTS)
        self.late_script: LuaScript | None = None
        self.has_run = asyncio.Event()
        self.may_reply = asyncio.Event()

    def run(self, script: LuaScript, workspace: str, *arguments: Any, **options: Any) -> asyncio.Future[Any]:
        """Send a script call at once, also if its reply is withheld."""
        reply = super().run(script, workspace, *arguments, **options)
        return asyncio.create_task(self._withhold(reply)) if script is self.late_script else reply

    async def _withhold(self, reply: asyncio.Future[Any]) -> Any:
        result = await reply
        self.has_run.set()
        await self.may_reply.wait()
        return result


class LiveGroup:
    """The consumer group `g`, which records the subjects that it has handled."""

    def __init__(self, connection: LateReplyConnection, workspace: str) -> None:
        """Set the connection and the workspace."""
        self.connection = connection
        self.workspace = workspace
        self.log = EventLog(connection, CATALOGUE)
        self.cursors = Cursors(connection)
        self.handled: list[str] = []

    async def emit(self, subject: str) -> None:
        """Write an event that consumers can get only from the log."""
        await self.log.append(Origin(self.workspace), "x.test.said", subject, b"{}")

    @asynccontextmanager
    async def consuming(self, holder: str, **options: Any) -> AsyncIterator[LiveConsumer]:
        """Run a consumer for the length of a block. `options` are fields of its configuration."""
        config = ConsumerConfig(self.workspace, "g", self._handle, PARTITIONS, lease_ms=LEASE_MS, **options)
        consumer = LiveConsumer(self.log, self.cursors, holder, config, DeliveryLosses())
        running = asyncio.create_task(consumer.run())
        try:
            yield consumer
        finally:
            running.cancel()
            await asyncio.wait((running,))

    async def _handle(self, event: Event, _lease: PartitionLease) -> None:
        self.handled.append(event.subject)


@pytest.fixture
async def group(store_socket: str) -> AsyncIterator[LiveGroup]:
    """A group without consumers."""
    connection = LateReplyConnection(store_socket)
    await connection.open()
    yield LiveGroup(connection, uuid4().hex)
    await connection.close()


async def wait_until_caught_up(consumer: LiveConsumer) -> None:
    """Wait until a consumer holds all partitions, and has handled what it has read from the log."""

    def is_caught_up() -> bool:
        return sum(partition.is_live and partition.is_idle for partition in consumer.held.values()) == PARTITIONS

    await eventually(is_caught_up)


async def test_a_consumer_stops_while_it_takes_partitions(group: LiveGroup) -> None:
    """The next consumer gets the events of partitions that the store had just given to a stopping one."""
    await group.emit("waiting")
    group.connection.late_script = TAKE
    async with group.consuming("first", on_stop=group.connection.may_reply.set):
        await group.connection.has_run.wait()

    async with group.consuming("second") as second:
        await wait_until_caught_up(second)

    assert group.handled == ["waiting"]


async def test_a_late_renewal_does_not_delay_the_release(group: LiveGroup) -> None:
    """A stopping consumer releases its running partitions before it waits for the reply to its last request."""

    async def are_released() -> bool:
        return not any(lag.holder for lag in await group.cursors.lag(group.workspace, "g")) and not consumer.held

    async with group.consuming("first") as consumer:
        await wait_until_caught_up(consumer)
        group.connection.late_script = TAKE
        await group.connection.has_run.wait()
        released = asyncio.create_task(eventually(are_released))
        released.add_done_callback(lambda _: group.connection.may_reply.set())

    assert await released


async def test_a_consumer_takes_partitions_during_a_pause(group: LiveGroup) -> None:
    """A consumer that could not start its partitions gets their events after the pause."""
    pauses = iter([True])

    async def read_pause() -> bool:
        return next(pauses, False)

    await group.emit("waiting")
    async with group.consuming("first", read_pause=read_pause) as consumer:
        await wait_until_caught_up(consumer)

    assert group.handled == ["waiting"]


async def test_a_partition_is_taken_during_a_read_of_the_log(group: LiveGroup) -> None:
    """An event that is written after the read, and before its partition is taken, is delivered."""
    await group.cursors.register(group.workspace, "g", PARTITIONS)
    assignment = await group.cursors.take(group.workspace, "g", "first", LONG_LEASE_MS)
    other = next(cursor for cursor in assignment.cursors if cursor.partition != partition_of("late", PARTITIONS))
    await group.cursors.release(group.workspace, PartitionLease("g", other.partition, "first", other.fence, ""))
    group.connection.late_script = PAGE

    async with group.consuming("second") as second:
        await group.connection.has_run.wait()
        await group.emit("late")
        await group.cursors.leave(group.workspace, "g", "first")
        await eventually(lambda: len(second.held) == PARTITIONS)
        group.connection.may_reply.set()
        await wait_until_caught_up(second)

    assert group.handled == ["late"]
