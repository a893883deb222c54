"""Consumer groups whose processes are paused, killed, started and stopped handle each event once and in order."""

from __future__ import annotations

import asyncio
import itertools
import signal
from collections import Counter, defaultdict
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple, Self

import pytest
from tests.integration.consumer_worker import GROUP, SLOW, history_of
from tests.support.fork_launcher import ForkLauncher

from claudebench.core.delivery.consumer import Consumer, ConsumerConfig
from claudebench.core.log.cursors import PARTITIONS, Cursors, partition_of
from claudebench.core.log.position import parse_position
from claudebench.core.log.stream import EventLog
from claudebench.core.store.address import StoreAddress
from claudebench.core.store.connection import Connection
from claudebench.core.store.keys import prefix
from claudebench.core.store.origin import Origin
from claudebench.errors import Unavailable
from claudebench.server.app import CATALOGUE, SCRIPTS
from claudebench.testing import Server, eventually

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from tests.support.fork_launcher import ForkedProcess

    from claudebench.core.log.cursors import PartitionLease
    from claudebench.core.log.event import Event

LEASE_MS = 500
SUBJECTS = [f"s-{n}" for n in range(40)]
_numbers = itertools.count(1)


class HandledEvent(NamedTuple):
    """One row of the history: an event, its consumer and the fence of its partition lease."""

    partition: int
    position: str
    subject: str
    holder: str
    fence: int


@pytest.fixture
async def group(store_socket: str) -> AsyncIterator[ConsumerGroup]:
    """A consumer group in its own workspace, whose processes are killed after the test."""
    connection = Connection(StoreAddress(socket=store_socket), SCRIPTS)
    await connection.open()
    async with ConsumerGroup(connection, f"g{next(_numbers)}") as created:
        yield created
    await connection.close()


class ConsumerGroup:
    """The consumer processes of a group, and the events written for them."""

    def __init__(self, connection: Connection, workspace: str) -> None:
        """Set the connection that the test itself uses."""
        self.connection = connection
        self.workspace = workspace
        self.log = EventLog(connection, CATALOGUE)
        self.cursors = Cursors(connection)
        self.written: list[tuple[str, str]] = []
        self.processes: dict[str, ForkedProcess] = {}

    async def __aenter__(self) -> Self:
        """Start without processes."""
        return self

    async def __aexit__(self, *_: object) -> None:
        """Kill the remaining processes."""
        for process in self.processes.values():
            with suppress(ProcessLookupError):
                process.kill()
            await process.wait()

    async def start(self, *names: str) -> None:
        """Start consumer processes."""
        assert isinstance(Server.launcher, ForkLauncher)
        command = ("tests.integration.consumer_worker", self.connection.address.socket, self.workspace)
        for name in names:
            self.processes[name] = await Server.launcher.start_module(*command, name, str(LEASE_MS))

    def signal(self, name: str, what: signal.Signals) -> None:
        """Send a signal to a process."""
        self.processes[name].send_signal(what)

    async def write(self, count: int = 200) -> None:
        """Write events about all subjects in turn."""
        for subject in itertools.islice(itertools.cycle(SUBJECTS), count):
            (position,) = await self.log.append(Origin(self.workspace), "x.test.said", subject, b"{}")
            self.written.append((position.decode(), subject))

    async def holders(self) -> Counter[str]:
        """Return the number of partitions that each process holds."""
        lag = await self.cursors.lag(self.workspace, GROUP)
        return Counter(each.holder for each in lag if each.lease_ms)

    async def shared(self, *names: str) -> bool:
        """Whether these processes hold all partitions, in about equal shares."""
        held = await self.holders()
        return (
            held.total() == PARTITIONS
            and held.keys() == set(names)
            and max(held.values()) <= -(-PARTITIONS // len(names))
        )

    async def lines(self, what: str) -> list[str]:
        """Return a list that the processes write to."""
        found = await self.connection.command("LRANGE", history_of(self.workspace, what), 0, -1)
        return [line.decode() for line in found]

    async def begin_slow(self, name: str) -> str:
        """Write a slow event to a partition of a process, wait until it is being handled, return its position."""
        lag = await self.cursors.lag(self.workspace, GROUP)
        held = {each.partition for each in lag if each.holder == name}
        subject = next(each for each in SUBJECTS if partition_of(each, PARTITIONS) in held)
        (reply,) = await self.log.append(Origin(self.workspace), SLOW, subject, b"{}")
        position: str = reply.decode()
        self.written.append((position, subject))

        async def has_begun() -> bool:
            return f"{name} {position}" in await self.lines("begun")

        await eventually(has_begun)
        return position

    async def were_refused(self, count: int) -> bool:
        """Whether at least so many writes with an expired lease were refused."""
        return len(await self.lines("refused")) >= count

    async def let_finish(self, position: str) -> None:
        """Let the handler of a slow event finish."""
        await self.connection.command("SADD", history_of(self.workspace, "may finish"), position)

    async def history(self) -> list[HandledEvent]:
        """Return the history."""
        rows = (line.split() for line in await self.lines("all"))
        return [
            HandledEvent(int(p), position, subject, holder, int(fence)) for p, position, subject, holder, fence in rows
        ]

    async def is_all_done(self) -> bool:
        """Whether every written event was handled."""
        return len(await self.history()) >= len(self.written)

    async def check(self) -> list[HandledEvent]:
        """Wait until all events are handled, then check order and fences, and that each was handled once."""
        await eventually(self.is_all_done)
        history = await self.history()
        assert Counter((each.position, each.subject) for each in history) == Counter(self.written)
        by_partition: dict[int, list[HandledEvent]] = defaultdict(list)
        for each in history:
            assert each.partition == partition_of(each.subject, PARTITIONS)
            by_partition[each.partition].append(each)
        for rows in by_partition.values():
            assert [parse_position(each.position) for each in rows] == sorted(
                parse_position(each.position) for each in rows
            )
            assert [each.fence for each in rows] == sorted(each.fence for each in rows)
            assert len({(each.fence, each.holder) for each in rows}) == len({each.fence for each in rows})
        return history


async def test_a_paused_process_loses_its_partitions(group: ConsumerGroup) -> None:
    """A process paused beyond its lease loses its partitions; its late writes are refused, and it rejoins."""
    await group.start("a", "b", "c")
    await eventually(lambda: group.shared("a", "b", "c"))
    for turn in (1, 2, 3):
        await group.write(100)
        begun = await group.begin_slow("a")
        group.signal("a", signal.SIGSTOP)
        await group.let_finish(begun)
        await group.write(100)
        await eventually(lambda: group.shared("b", "c"))
        await eventually(group.is_all_done)
        group.signal("a", signal.SIGCONT)
        await eventually(lambda: group.shared("a", "b", "c"))
        await eventually(partial(group.were_refused, turn))

    history = await group.check()

    assert set(await group.lines("refused")) == {"a"}, "another was refused"
    assert {each.holder for each in history} == {"a", "b", "c"}


async def test_a_killed_process_is_replaced(group: ConsumerGroup) -> None:
    """The partitions of a killed process go to the others, and each event is handled once."""
    await group.start("a", "b")
    await eventually(lambda: group.shared("a", "b"))
    await group.write(600)
    group.signal("a", signal.SIGKILL)
    await group.start("c")
    await group.write(200)
    await eventually(lambda: group.shared("b", "c"))

    await group.check()


async def test_processes_join_and_leave_without_refusals(group: ConsumerGroup) -> None:
    """When a process joins or leaves, partitions move between two events, so no write is refused."""
    await group.start("a")
    await group.write(300)
    await eventually(lambda: group.shared("a"))
    await group.start("b")
    await group.write(300)
    await eventually(lambda: group.shared("a", "b"))
    await group.write(200)
    group.signal("a", signal.SIGTERM)
    assert await group.processes["a"].wait() == 0
    await eventually(lambda: group.shared("b"))

    await group.check()

    assert await group.lines("refused") == []


async def test_a_failing_event_is_retried_in_order(group: ConsumerGroup) -> None:
    """A failing event is retried before the next event of its partition; other partitions continue."""
    seen: dict[int, list[str]] = defaultdict(list)
    fails = 3

    async def handle(event: Event, lease: PartitionLease) -> None:
        nonlocal fails
        if lease.partition == 0 and fails:
            fails -= 1
            raise Unavailable("not now")
        seen[lease.partition].append(event.id)

    await group.write(100)
    consumer = Consumer(
        group.log, group.cursors, "here", ConsumerConfig(group.workspace, GROUP, handle, lease_ms=LEASE_MS)
    )
    running = asyncio.create_task(consumer.run())
    await eventually(lambda: sum(map(len, seen.values())) == 100)
    running.cancel()
    with suppress(asyncio.CancelledError):
        await running

    assert fails == 0
    for partition, ids in seen.items():
        assert ids == [id_ for id_, subject in group.written if partition_of(subject, PARTITIONS) == partition]
    assert await group.holders() == Counter()
    assert {each.behind for each in await group.cursors.lag(group.workspace, GROUP)} >= {0}


async def test_cursors_of_empty_partitions_advance(group: ConsumerGroup) -> None:
    """The cursor of a partition without events advances too, so that the log can be trimmed."""

    async def handle(_event: Event, _lease: PartitionLease) -> None:
        return

    async def at_the_end() -> bool:
        lag = await group.cursors.lag(group.workspace, GROUP)
        return {each.position for each in lag} == {group.written[-1][0]}

    await group.write(1)
    consumer = Consumer(
        group.log, group.cursors, "here", ConsumerConfig(group.workspace, GROUP, handle, lease_ms=LEASE_MS)
    )
    running: asyncio.Task[Any] = asyncio.create_task(consumer.run())
    await eventually(at_the_end)
    running.cancel()
    with suppress(asyncio.CancelledError):
        await running


async def test_a_full_queue_is_no_standstill(group: ConsumerGroup, monkeypatch: pytest.MonkeyPatch) -> None:
    """While the queue of one partition is full, the others can read no events, and are not to blame for that."""
    monkeypatch.setattr("claudebench.core.delivery.consumer.QUEUE_MAX", 1)
    handled = set[int]()
    blocked = asyncio.Event()

    async def handle(_event: Event, lease: PartitionLease) -> None:
        if lease.partition == 0:
            await blocked.wait()
        handled.add(lease.partition)

    async def last_progress() -> list[int]:
        keys = [f"{prefix(group.workspace)}group:{GROUP}:{partition}" for partition in range(1, PARTITIONS)]
        return [int(await group.connection.command("HGET", key, "activeMs")) for key in keys]

    await group.write(200)
    config = ConsumerConfig(group.workspace, GROUP, handle, lease_ms=LEASE_MS)
    running = asyncio.create_task(Consumer(group.log, group.cursors, "here", config).run())
    await eventually(lambda: len(handled) == PARTITIONS - 1)
    await group.write(200)
    for _ in range(3):
        before = await last_progress()

        async def has_progress(before: list[int] = before) -> bool:
            return all(new > old for old, new in zip(before, await last_progress(), strict=True))

        await eventually(has_progress)
    running.cancel()
    with suppress(asyncio.CancelledError):
        await running


async def test_a_dropped_group_starts_again(group: ConsumerGroup) -> None:
    """A running consumer registers its dropped group again and reads from the oldest event."""
    seen: list[str] = []

    async def handle(event: Event, _lease: PartitionLease) -> None:
        seen.append(event.id)

    await group.write(5)
    consumer = Consumer(
        group.log, group.cursors, "here", ConsumerConfig(group.workspace, GROUP, handle, lease_ms=LEASE_MS)
    )
    running: asyncio.Task[Any] = asyncio.create_task(consumer.run())
    await eventually(lambda: len(seen) == 5)
    await group.cursors.drop(group.workspace, GROUP)

    async def is_back() -> bool:
        return (await group.holders()).total() == PARTITIONS

    await eventually(is_back)
    await group.write(5)
    await eventually(lambda: {id_ for id_, _ in group.written} <= set(seen))
    running.cancel()
    with suppress(asyncio.CancelledError):
        await running


async def test_a_consumer_that_starts_during_a_pause_handles_nothing(group: ConsumerGroup) -> None:
    """A consumer that has taken its first partitions during a pause begins only when the pause has ended."""
    await group.write(1)
    pauses = ["paused", "paused"]
    handled = []

    async def read_pause() -> str:
        return pauses.pop() if pauses else ""

    async def handle(*_: object) -> None:
        handled.append(len(pauses))

    config = ConsumerConfig(group.workspace, GROUP, handle, lease_ms=LEASE_MS, read_pause=read_pause)
    running = asyncio.create_task(Consumer(group.log, group.cursors, "a", config).run())
    await eventually(lambda: handled)
    running.cancel()
    await asyncio.wait((running,))

    assert handled == [0]
