"""Event delivery with a real store: attempts, time-outs, dead letters and retries."""

from __future__ import annotations

import asyncio
import itertools
from contextlib import asynccontextmanager, suppress
from functools import partial
from typing import TYPE_CHECKING, Any

import pytest

from claudebench.core.delivery.bus import DeliveryLosses
from claudebench.core.delivery.consumer import Consumer, ConsumerConfig
from claudebench.core.delivery.dead_letters import DeadLetters
from claudebench.core.delivery.distributed import LiveConsumer
from claudebench.core.delivery.subscription import (
    CONCURRENCY_MAX,
    Delivery,
    EventDeliverer,
    RetryLater,
    RetryPolicy,
    Subscription,
)
from claudebench.core.log.cursors import Cursors, PartitionLease
from claudebench.core.log.position import parse_position
from claudebench.core.log.stream import EventLog
from claudebench.core.store.address import StoreAddress
from claudebench.core.store.connection import Connection
from claudebench.core.store.keys import prefix
from claudebench.core.store.origin import Origin
from claudebench.errors import Stale
from claudebench.server.app import CATALOGUE, SCRIPTS
from claudebench.testing import eventually

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from claudebench.core.log.event import Event

LEASE_MS = 500
MINE = ("x.test.*",)
QUICK = RetryPolicy(0.001, 0.002)
_numbers = itertools.count(1)


class RecordingSubscriber:
    """A subscriber that records its events, and fails or hangs for the chosen subjects."""

    def __init__(self, connection: Connection, workspace: str) -> None:
        """Set the connection and the workspace."""
        self.connection = connection
        self.workspace = workspace
        self.log = EventLog(connection, CATALOGUE)
        self.cursors = Cursors(connection)
        self.dead_letter_store = DeadLetters(connection)
        self.attempts: list[tuple[str, int]] = []
        self.handled: list[str] = []
        self.failing: set[str] = set()
        self.hanging: set[str] = set()
        self.subscription = Subscription("g", MINE, self.handle, 2, QUICK, timeout_s=0.05, partitions=1)

    async def handle(self, event: Event, delivery: Delivery) -> None:
        """Record an event, then fail or hang if its subject was chosen for it."""
        self.attempts.append((event.subject, delivery.attempt))
        if event.subject in self.failing:
            raise RuntimeError("password=hunter22 is wrong")
        if event.subject in self.hanging:
            await asyncio.Event().wait()
        self.handled.append(event.subject)

    async def emit(self, *subjects: str, type_: str = "x.test.said") -> list[str]:
        """Write events; return their positions."""
        origin = Origin(self.workspace)
        return [(await self.log.append(origin, type_, each, b"{}"))[0].decode() for each in subjects]

    @asynccontextmanager
    async def consuming(self, holder: str = "here", lease_ms: int = LEASE_MS) -> AsyncIterator[Consumer]:
        """Run a consumer for the length of a block."""
        deliverer = self.deliverer()
        config = ConsumerConfig(
            self.workspace,
            "g",
            deliverer.deliver,
            1,
            lease_ms=lease_ms,
            accepts=self.subscription.type_filter.match,
            dead_letters=self.dead_letter_store,
        )
        consumer = Consumer(self.log, self.cursors, holder, config)
        running = asyncio.create_task(consumer.run())
        try:
            yield consumer
        finally:
            running.cancel()
            with suppress(asyncio.CancelledError):
                await running

    def deliverer(self) -> EventDeliverer:
        """Return the deliverer of the subscription."""
        return EventDeliverer(
            self.subscription, self.workspace, self.cursors, self.dead_letter_store, mask=lambda text: text[:20]
        )

    async def dead_letters(self) -> list[tuple[str, int, str]]:
        """Return subject, attempts and error of the dead letters."""
        page = await self.dead_letter_store.page(self.workspace, "g", (0, ""), 100)
        return [(each.letter.event.subject, each.letter.tries, each.letter.error) for each in page.dead_letters]


@pytest.fixture
async def subscriber(store_socket: str) -> AsyncIterator[RecordingSubscriber]:
    """A subscriber in its own workspace."""
    connection = Connection(StoreAddress(socket=store_socket), SCRIPTS)
    await connection.open()
    yield RecordingSubscriber(connection, f"d{next(_numbers)}")
    await connection.close()


async def test_a_failing_event_is_dead_lettered(subscriber: RecordingSubscriber) -> None:
    """After its last attempt a failing event is a dead letter with a masked error; the next event follows."""
    subscriber.failing = {"bad"}
    await subscriber.emit("one", "bad", "two")
    await subscriber.emit("other", type_="x.else.said")
    async with subscriber.consuming():
        await eventually(lambda: subscriber.handled == ["one", "two"])

    assert subscriber.attempts == [("one", 1), ("bad", 1), ("bad", 2), ("bad", 3), ("two", 1)]
    assert await subscriber.dead_letters() == [("bad", 3, "RuntimeError: passwo")]
    stats = subscriber.subscription.stats
    assert (stats.handled, stats.failed, stats.timed_out, stats.dead_letters) == (2, 3, 0, 1)


async def test_a_hanging_handler_times_out(subscriber: RecordingSubscriber) -> None:
    """An attempt that exceeds its time-out is cancelled and counts as failed."""
    subscriber.hanging = {"bad"}
    await subscriber.emit("bad", "two")
    async with subscriber.consuming():
        await eventually(lambda: subscriber.handled == ["two"])

    ((subject, attempts, error),) = await subscriber.dead_letters()
    assert (subject, attempts, error[:12]) == ("bad", 3, "TimeoutError")
    assert subscriber.subscription.stats.timed_out == 3


async def test_a_retry_is_delivered_once(subscriber: RecordingSubscriber) -> None:
    """Each retry of a dead letter delivers it once; if it fails again, it is a dead letter again."""
    subscriber.failing = {"bad"}
    (bad,) = await subscriber.emit("bad")
    async with subscriber.consuming():
        await eventually(subscriber.dead_letters)
        await subscriber.dead_letter_store.retry(Origin(subscriber.workspace), "g", bad)
        await eventually(lambda: len(subscriber.attempts) == 6)
        await eventually(subscriber.dead_letters)
        subscriber.failing.clear()
        await subscriber.dead_letter_store.retry(Origin(subscriber.workspace), "g", bad)
        await eventually(lambda: subscriber.handled)
        await subscriber.emit("two")
        await eventually(lambda: subscriber.handled == ["bad", "two"])

    assert await subscriber.dead_letter_store.counts(subscriber.workspace, "g") == (0, 0, 0)


async def test_a_retry_waits_for_the_next_consumer(subscriber: RecordingSubscriber) -> None:
    """A retry without a running consumer is delivered by the next one, whatever its position."""
    subscriber.failing = {"bad"}
    (bad,) = await subscriber.emit("bad")
    async with subscriber.consuming():
        await eventually(subscriber.dead_letters)
    subscriber.failing.clear()
    moved = await subscriber.dead_letter_store.retry(Origin(subscriber.workspace), "g", bad)
    (held,) = (await subscriber.cursors.take(subscriber.workspace, "g", "x", LEASE_MS)).cursors
    await subscriber.cursors.commit(
        subscriber.workspace, PartitionLease("g", 0, "x", held.fence, moved.position), LEASE_MS
    )
    await subscriber.cursors.leave(subscriber.workspace, "g", "x")
    async with subscriber.consuming("another"):
        await eventually(lambda: subscriber.handled == ["bad"])


async def test_a_lost_partition_ends_the_attempts(subscriber: RecordingSubscriber) -> None:
    """A consumer that lost the partition makes no further attempt and writes no dead letter."""
    subscriber.failing = {"bad"}
    await subscriber.emit("bad")
    await subscriber.cursors.register(subscriber.workspace, "g", 1)
    (event,) = (await subscriber.log.page(subscriber.workspace, "", 1)).events

    with pytest.raises(Stale):
        await subscriber.deliverer().deliver(event, PartitionLease("g", 0, "nobody", 7, event.id))

    assert subscriber.attempts == [("bad", 1)]
    assert await subscriber.dead_letters() == []


async def test_a_stale_error_of_a_handler_is_a_failure(subscriber: RecordingSubscriber) -> None:
    """A `Stale` error that a handler raises fails the attempt; the consumer keeps its partition."""

    async def stale(_event: Event, _delivery: Delivery) -> None:
        raise Stale("the epoch of a task")

    subscriber.subscription = Subscription("g", MINE, stale, 1, QUICK, partitions=1)
    await subscriber.emit("one")
    async with subscriber.consuming():
        ((subject, attempts, _),) = await eventually(subscriber.dead_letters)

    assert (subject, attempts) == ("one", 2)


@pytest.mark.parametrize("wrong", [SystemExit(3), KeyboardInterrupt(), asyncio.CancelledError(), RecursionError()])
async def test_whatever_a_handler_raises_is_a_failure(subscriber: RecordingSubscriber, wrong: BaseException) -> None:
    """Any exception of a handler, also a `BaseException`, only fails the attempt."""

    async def raises(_event: Event, _delivery: Delivery) -> None:
        raise wrong

    subscriber.subscription = Subscription("g", MINE, raises, 0, QUICK, partitions=1)
    await subscriber.emit("one")
    async with subscriber.consuming():
        ((_, _, error),) = await eventually(subscriber.dead_letters)

    assert error.startswith(type(wrong).__name__)


async def test_a_handler_that_cancels_itself_has_failed(subscriber: RecordingSubscriber) -> None:
    """A handler that cancels its own task fails the attempt; the partition continues."""

    async def cancels(_event: Event, _delivery: Delivery) -> None:
        task: asyncio.Task[Any] | None = asyncio.current_task()
        assert task
        task.cancel()
        await asyncio.sleep(0)

    subscriber.subscription = Subscription("g", MINE, cancels, 0, QUICK, partitions=1)
    await subscriber.emit("one", "two")
    async with subscriber.consuming():
        await eventually(lambda: subscriber.subscription.stats.dead_letters == 2)


async def test_the_number_of_running_handlers_is_limited(subscriber: RecordingSubscriber) -> None:
    """Handlers that ignore their cancellation keep their slots, so at most sixteen run at once."""
    running, most, ends = 0, 0, asyncio.Event()

    async def ignore_cancellation(_event: Event, _delivery: Delivery) -> None:
        nonlocal running, most
        running += 1
        most = max(most, running)
        while not ends.is_set():
            with suppress(asyncio.CancelledError):
                await ends.wait()
        running -= 1

    subscriber.subscription = Subscription("g", MINE, ignore_cancellation, 0, QUICK, timeout_s=0.01, partitions=1)
    (position,) = await subscriber.emit("one")
    (event,) = (await subscriber.log.page(subscriber.workspace, "", 1)).events
    deliveries = [asyncio.create_task(subscriber.deliverer().deliver(event)) for _ in range(CONCURRENCY_MAX * 2)]
    try:
        await eventually(lambda: subscriber.subscription.stats.timed_out == CONCURRENCY_MAX)
        assert running == most == CONCURRENCY_MAX
    finally:
        ends.set()
    await asyncio.gather(*deliveries)

    assert most == CONCURRENCY_MAX
    assert position


async def test_a_busy_consumer_does_not_appear_to_have_stopped(
    subscriber: RecordingSubscriber, monkeypatch: pytest.MonkeyPatch
) -> None:
    """An event that waits for its turn renews its lease whenever another one was handled."""
    monkeypatch.setattr("claudebench.core.delivery.subscription.SLOT_CHECK_S", 0.01)
    turns = asyncio.Semaphore(0)

    async def take_a_turn(_event: Event, _delivery: Delivery) -> None:
        await turns.acquire()

    subscriber.subscription = Subscription("g", MINE, take_a_turn, 0, partitions=1, slots=asyncio.Semaphore(1))
    await subscriber.emit("one")
    (event,) = (await subscriber.log.page(subscriber.workspace, "", 1)).events
    await subscriber.cursors.register(subscriber.workspace, "g", 1)
    (cursor,) = (await subscriber.cursors.take(subscriber.workspace, "g", "here", 60_000)).cursors
    lease = PartitionLease("g", 0, "here", cursor.fence, event.id)

    async def last_progress() -> int:
        key = f"{prefix(subscriber.workspace)}group:g:0"
        return int(await subscriber.log.connection.command("HGET", key, "activeMs"))

    taken_ms = await last_progress()
    deliveries = [asyncio.create_task(subscriber.deliverer().deliver(event, each)) for each in (None, None, lease)]
    await asyncio.sleep(0)
    turns.release()

    async def has_progress() -> bool:
        return await last_progress() > taken_ms

    await eventually(has_progress)
    assert not deliveries[-1].done()
    for _ in deliveries:
        turns.release()
    await asyncio.gather(*deliveries)


async def test_a_stopping_consumer_finishes_its_event(subscriber: RecordingSubscriber) -> None:
    """A stopping consumer starts no event, finishes the current one and saves its position."""
    begun = asyncio.Event()
    goes_on = asyncio.Event()

    async def slow(event: Event, _delivery: Delivery) -> None:
        begun.set()
        await goes_on.wait()
        subscriber.handled.append(event.subject)

    subscriber.subscription = Subscription("g", MINE, slow, 0, QUICK, partitions=1)
    one, _ = await subscriber.emit("one", "two")
    config = ConsumerConfig(subscriber.workspace, "g", subscriber.deliverer().deliver, 1, lease_ms=LEASE_MS, grace_s=30)
    consumer = Consumer(subscriber.log, subscriber.cursors, "here", config)
    running = asyncio.create_task(consumer.run())
    await begun.wait()
    running.cancel()
    await eventually(lambda: all(each.is_revoked for each in consumer.held.values()))
    goes_on.set()
    with suppress(asyncio.CancelledError):
        await running

    assert subscriber.handled == ["one"]
    (lag,) = await subscriber.cursors.lag(subscriber.workspace, "g")
    assert (lag.position, lag.holder) == (one, "")


async def test_retry_later_sets_the_delay(subscriber: RecordingSubscriber, monkeypatch: pytest.MonkeyPatch) -> None:
    """`RetryLater` sets the delay before the next attempt, up to one hour."""
    slept = list[float]()

    async def noting(_delivering: EventDeliverer, delay_s: float, _lease: PartitionLease | None) -> None:
        slept.append(delay_s)

    async def refuse(_event: Event, _delivery: Delivery) -> None:
        raise RetryLater("not now", after_s=[7.0, 1e9][len(slept)])

    monkeypatch.setattr(EventDeliverer, "_wait_before_retry", noting)
    subscriber.subscription = Subscription("g", MINE, refuse, 2, QUICK, partitions=1)
    (id_,) = await subscriber.emit("one")
    event = (await subscriber.log.page(subscriber.workspace, "", 1)).events[0]
    assert event.id == id_
    assert await subscriber.deliverer().deliver(event) == "dead"
    assert slept[:2] == [7.0, 3600.0]


async def test_an_attempt_that_waits_reports_progress(
    subscriber: RecordingSubscriber, monkeypatch: pytest.MonkeyPatch
) -> None:
    """While a retry is delayed, the consumer renews its lease, so that it is not suspended."""
    renewals = list[object]()

    async def renew(_delivering: EventDeliverer, lease: PartitionLease | None) -> None:
        renewals.append(lease)

    async def refuse(_event: Event, _delivery: Delivery) -> None:
        raise RetryLater("not now", after_s=0.05)

    monkeypatch.setattr(EventDeliverer, "_renew_lease", renew)
    monkeypatch.setattr("claudebench.core.delivery.subscription.RENEW_EVERY_S", 0.01)
    subscriber.subscription = Subscription("g", MINE, refuse, 1, QUICK, partitions=1)
    await subscriber.emit("one")
    event = (await subscriber.log.page(subscriber.workspace, "", 1)).events[0]
    assert await subscriber.deliverer().deliver(event) == "dead"
    assert len(renewals) >= 5


async def test_an_error_that_cannot_be_encoded_is_stored(subscriber: RecordingSubscriber) -> None:
    """An error message that cannot be encoded is stored with replacement characters."""

    async def fail(_event: Event, _delivery: Delivery) -> None:
        raise ValueError("\ud800 here")

    subscriber.subscription = Subscription("g", MINE, fail, 0, QUICK, partitions=1)
    await subscriber.emit("bad", "next")
    async with subscriber.consuming():
        await eventually(lambda: has_dead_letters(subscriber, 2))
    assert (await subscriber.dead_letters())[0] == ("bad", 1, "ValueError: ? here")


async def has_dead_letters(subscriber: RecordingSubscriber, count: int) -> bool:
    """Whether there are this many dead letters."""
    return len(await subscriber.dead_letters()) == count


async def test_a_stopping_consumer_does_not_wait_for_a_retry(subscriber: RecordingSubscriber) -> None:
    """A stopping consumer does not wait for the next attempt; the next consumer gets the event."""

    async def fail(event: Event, _delivery: Delivery) -> None:
        subscriber.attempts.append((event.subject, 1))
        if event.subject == "bad":
            raise RuntimeError("not yet")

    subscriber.subscription = Subscription("g", MINE, fail, 5, RetryPolicy(3_000, 3_000), partitions=1)
    await subscriber.emit("good", "bad")
    deliverer = subscriber.deliverer()
    config = ConsumerConfig(
        subscriber.workspace, "g", deliverer.deliver, 1, grace_s=None, on_stop=deliverer.stop_retrying
    )
    consumer = Consumer(subscriber.log, subscriber.cursors, "here", config)
    running = asyncio.create_task(consumer.run())
    await eventually(lambda: subscriber.attempts[-1:] == [("bad", 1)])
    running.cancel()
    await asyncio.wait((running,))
    (lag,) = await subscriber.cursors.lag(subscriber.workspace, "g")
    assert (lag.holder, lag.behind) == ("", 1)


async def test_a_lost_release_delivers_no_event_twice(subscriber: RecordingSubscriber, store_socket: str) -> None:
    """Distributed delivery hands out an event once, even if its process loses the store before the release."""
    config = ConsumerConfig(
        subscriber.workspace, "g", subscriber.deliverer().deliver, 1, lease_ms=60_000, commits_at_once=False
    )
    await subscriber.emit("one")
    for subject in ("one", "two"):
        connection = Connection(StoreAddress(socket=store_socket), SCRIPTS)
        await connection.open()
        log = EventLog(connection, CATALOGUE)
        cursors = Cursors(connection)
        consumer = LiveConsumer(log, cursors, "the same process", config, DeliveryLosses())
        running = asyncio.create_task(consumer.run())
        await eventually(partial(is_live, consumer))
        if subject == "two":
            await subscriber.emit("two")
            consumer.receive((await subscriber.log.page(subscriber.workspace, "", 10)).events[-1])
        await eventually(partial(subscriber.handled.__contains__, subject))
        await connection.close()
        running.cancel()
        await asyncio.wait((running,))

    assert subscriber.handled == ["one", "two"]


async def test_an_interrupted_retry_delivers_no_event_twice(subscriber: RecordingSubscriber) -> None:
    """A distributed consumer that stops during the retry of a dead letter keeps the position of later events."""
    subscriber.subscription = Subscription("g", MINE, subscriber.handle, 0, QUICK, timeout_s=600, partitions=1)
    subscriber.failing.add("bad")
    bad, good = await subscriber.emit("bad", "good")
    config = ConsumerConfig(
        subscriber.workspace,
        "g",
        subscriber.deliverer().deliver,
        1,
        lease_ms=60_000,
        accepts=subscriber.subscription.type_filter.match,
        dead_letters=subscriber.dead_letter_store,
        commits_at_once=False,
    )
    consumer = LiveConsumer(subscriber.log, subscriber.cursors, "here", config, DeliveryLosses())
    running = asyncio.create_task(consumer.run())
    await eventually(lambda: subscriber.handled == ["good"])

    subscriber.failing.clear()
    subscriber.hanging.add("bad")
    await subscriber.dead_letter_store.retry(Origin(subscriber.workspace), "g", bad)
    consumer.receive((await subscriber.log.page(subscriber.workspace, "", 10)).events[-1])
    await eventually(lambda: subscriber.attempts[-1] == ("bad", 1))
    running.cancel()
    await asyncio.wait((running,))

    (cursor,) = (await subscriber.cursors.take(subscriber.workspace, "g", "next", LEASE_MS)).cursors
    assert parse_position(cursor.position) >= parse_position(good)


def is_live(consumer: Consumer) -> bool:
    """Whether the consumer has read the log to its end, and receives published events."""
    return bool(consumer.held) and all(each.is_live for each in consumer.held.values())
