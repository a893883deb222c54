"""Tests of the delivery guarantees under each of the three strategies."""

from __future__ import annotations

import asyncio
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from tests.conformance.delivery_guarantees import GUARANTEES, table
from tests.conformance.delivery_processes import MINE, QUICK
from tests.conformance.subscriber_worker import RESUMED, SLOW, history_of
from tests.integration import consumer_worker
from tests.integration.consumer_worker import ENTER

from claudebench.core.delivery.subscription import Subscription
from claudebench.core.log.cursors import PartitionLease, partition_of
from claudebench.core.log.position import parse_position
from claudebench.core.patterns.label import Pattern
from claudebench.core.store.origin import Origin
from claudebench.errors import Stale
from claudebench.testing import eventually

if TYPE_CHECKING:
    from collections.abc import Callable

    from tests.conformance.delivery_processes import DeliveryProcesses

    from claudebench.core.delivery.subscription import Delivery
    from claudebench.core.log.event import Event

    CheckGuarantee = Callable[[str, bool], None]

QUIET_S = 1.0  # how long to wait for an event that may never come


class EventRecorder:
    """A handler that records the events it has handled, and can be made to fail or hang."""

    def __init__(self) -> None:
        self.handled: list[tuple[str, Event]] = []
        self.attempts: list[str] = []
        self.leases: list[PartitionLease] = []
        self.failing: set[str] = set()
        self.hanging: set[str] = set()
        self.resume = asyncio.Event()

    async def __call__(self, event: Event, delivery: Delivery) -> None:
        """Handle an event."""
        self.attempts.append(event.subject)
        if event.subject in self.failing:
            raise RuntimeError("fails on purpose")
        if event.subject in self.hanging:
            await self.resume.wait()
        assert delivery.lease
        self.leases.append(delivery.lease)
        self.handled.append((delivery.workspace, event))

    @property
    def subjects(self) -> list[str]:
        """The subjects of the handled events."""
        return [event.subject for _, event in self.handled]

    def subscription(self, group: str = "g0", retries: int = 2) -> Subscription:
        """Return a subscription with this handler."""
        return Subscription(group, MINE, self, retries, QUICK, timeout_s=60)


def subject_elsewhere(first: str = "one") -> str:
    """Return a subject of another partition."""
    return next(
        each for each in (f"other{at}" for at in range(99)) if partition_of(each, 16) != partition_of(first, 16)
    )


async def test_two_processes_share_a_group(processes: DeliveryProcesses, check_guarantee: CheckGuarantee) -> None:
    """Two processes of a group handle each event of their workspaces once, in order within a partition."""
    one = EventRecorder()
    two = EventRecorder()
    elsewhere = f"{processes.workspace}-2"
    await processes.prepare(elsewhere)
    for name, recorder in (("one", one), ("two", two)):
        await processes.start_participant(name, recorder.subscription(), workspaces=[processes.workspace, elsewhere])
    await eventually(lambda: is_shared(processes))
    subjects = [f"s{at % 20}" for at in range(200)]
    for subject in subjects:
        await processes.emit(subject)
        await processes.observer.emit(elsewhere, f"not {subject}")
        await processes.emit(subject, type_="x.else.said")
    await eventually(lambda: len(one.handled) + len(two.handled) >= 2 * len(subjects))

    handled = [*one.handled, *two.handled]
    here = sorted(
        (event for workspace, event in handled if workspace == processes.workspace),
        key=lambda each: parse_position(each.id),
    )
    check_guarantee("no-invention", [each.subject for each in here] == subjects)
    check_guarantee("one-of-a-group", len({(workspace, each.id) for workspace, each in handled}) == len(handled) == 400)
    check_guarantee(
        "isolation", all(each.subject.startswith("not") == (workspace == elsewhere) for workspace, each in handled)
    )
    check_guarantee("partition-order", is_in_order(one) and is_in_order(two))


async def is_shared(processes: DeliveryProcesses) -> bool:
    """Return whether all running participants hold partitions, or with the centralised strategy exactly one."""
    holders = set((await processes.holders("g0")).values())
    names = {each.name for each in processes.participants if not each.is_over}
    return len(holders) == 1 and holders <= names if processes.pattern is Pattern.CENTRALIZED else holders == names


def is_in_order(recorder: EventRecorder) -> bool:
    """Return whether the events of each partition were handled in the order of their positions."""
    last: dict[tuple[str, int], tuple[int, int]] = {}
    for workspace, event in recorder.handled:
        at = (workspace, partition_of(event.subject, 16))
        if parse_position(event.id) <= last.get(at, (0, 0)):
            return False
        last[at] = parse_position(event.id)
    return True


async def test_a_process_leaves_and_another_joins(
    processes: DeliveryProcesses, check_guarantee: CheckGuarantee
) -> None:
    """Each event is handled once while one process shuts down and another joins."""
    recorders = [EventRecorder(), EventRecorder(), EventRecorder()]
    first = await processes.start_participant("one", recorders[0].subscription())
    await processes.start_participant("two", recorders[1].subscription())
    subjects = [f"s{at}" for at in range(300)]
    for at, subject in enumerate(subjects):
        await processes.emit(subject)
        if at == 100:
            await first.stop_subscribers()
        if at == 200:
            await processes.start_participant("three", recorders[2].subscription())

    def handled() -> list[str]:
        return sorted(subject for each in recorders for subject in each.subjects)

    await eventually(lambda: len(handled()) >= len(subjects))
    await processes.emit("last")
    await eventually(lambda: "last" in handled())
    check_guarantee("clean-handover", handled() == sorted([*subjects, "last"]))


async def test_a_process_stops_while_it_handles_an_event(
    processes: DeliveryProcesses, check_guarantee: CheckGuarantee
) -> None:
    """An event whose handler was interrupted by a shutdown is handled again, or lost if delivery is at most once."""
    one = EventRecorder()
    two = EventRecorder()
    one.hanging = {"s"}
    first = await processes.start_participant("one", one.subscription())
    await processes.emit("s")
    await eventually(lambda: one.attempts)
    await first.stop_subscribers()
    await processes.start_participant("two", two.subscription())
    await eventually(lambda: is_shared(processes))
    await processes.emit("s")
    await eventually(lambda: two.handled and is_caught_up(processes))
    check_guarantee("at-most-once", len(two.handled) == 1)


async def is_caught_up(processes: DeliveryProcesses) -> bool:
    """Return whether the group has handled all events."""
    return not any(each.behind for each in await processes.observer.cursors.lag(processes.workspace, "g0"))


async def test_a_failing_handler(processes: DeliveryProcesses, check_guarantee: CheckGuarantee) -> None:
    """An event that fails at every attempt becomes a dead letter, and can be delivered again."""
    recorder = EventRecorder()
    recorder.failing = {"bad"}
    process = await processes.start_participant("one", recorder.subscription(retries=2))
    await processes.emit("bad", "good")
    await eventually(lambda: "good" in recorder.subjects)

    async def dead_letters() -> list[str]:
        page = await process.dead_letters.page(processes.workspace, "g0", (0, ""), 10)
        return [each.letter.event.subject for each in page.dead_letters]

    await eventually(dead_letters)
    check_guarantee("retries", recorder.attempts.count("bad") == 3)
    recorder.failing.clear()
    await process.dead_letters.retry(Origin(processes.workspace), "g0")
    await eventually(lambda: "bad" in recorder.subjects)
    check_guarantee("dead-letters", not await dead_letters())


async def test_a_hanging_handler(processes: DeliveryProcesses, check_guarantee: CheckGuarantee) -> None:
    """A handler that hangs blocks neither writers nor other subscribers, and its queue is bounded."""
    stuck = EventRecorder()
    free = EventRecorder()
    stuck.hanging = {"s"}
    process = await processes.start_participant("one", stuck.subscription("g0"), free.subscription("g1"))
    count = 2_500
    for written in range(100, count + 1, 100):
        await asyncio.gather(*(processes.observer.emit(processes.workspace, "s") for _ in range(100)))
        await eventually(partial(has_handled_count, free, written))
    check_guarantee("back-pressure", not stuck.handled)

    def waiting() -> int:
        services = [each.subscriber_service.workspaces[processes.workspace] for each in processes.participants]
        return sum(len(each.waiting) for service in services for each in service.consumers["g0"].held.values())

    assert waiting()
    check_guarantee("bounded-memory", waiting() <= 1_200)
    stuck.resume.set()
    await process.stop_subscribers()


def has_handled_count(recorder: EventRecorder, count: int) -> bool:
    return len(recorder.handled) == count


async def test_a_former_holder_cannot_commit(processes: DeliveryProcesses, check_guarantee: CheckGuarantee) -> None:
    """A process cannot commit once another one has its partition."""
    one = EventRecorder()
    two = EventRecorder()
    first = await processes.start_participant("one", one.subscription())
    await processes.emit("s")
    await eventually(lambda: one.leases)
    await first.stop_subscribers()
    await processes.start_participant("two", two.subscription())
    await processes.emit("s")
    await eventually(lambda: two.leases)

    async def commits(lease: PartitionLease) -> bool:
        try:
            await processes.observer.cursors.commit(processes.workspace, lease, 1_000)
        except Stale:
            return False
        return True

    check_guarantee("fenced", not await commits(one.leases[0]))


async def test_a_repeated_effect(processes: DeliveryProcesses, check_guarantee: CheckGuarantee) -> None:
    """An effect happens once, even if the handler repeats it and then fails."""
    effects = list[int]()

    async def handle(event: Event, delivery: Delivery) -> None:
        assert delivery.lease
        for _ in range(2):
            done: int = await processes.observer.connection.run(
                ENTER, processes.workspace, *delivery.lease.arguments, event.subject
            )
            effects.append(done)
        if delivery.attempt == 1:
            raise RuntimeError("behind its effect")

    await processes.start_participant("one", Subscription("g0", MINE, handle, 1, QUICK))
    await processes.emit("s", "next")
    key = consumer_worker.history_of(processes.workspace, "all")

    async def entered() -> list[str]:
        lines = await processes.observer.connection.command("LRANGE", key, 0, -1)
        return sorted(line.decode().split()[2] for line in lines)

    attempts = 1 if processes.pattern is Pattern.DISTRIBUTED else 2
    await eventually(lambda: len(effects) == 2 * 2 * attempts)
    check_guarantee("effect-once", await entered() == ["next", "s"] and sum(effects) == 2)


async def test_the_order_across_partitions(processes: DeliveryProcesses, check_guarantee: CheckGuarantee) -> None:
    """An event waits for a slow event of another partition only if the strategy keeps the order of the log."""
    recorder = EventRecorder()
    other = subject_elsewhere("slow")
    recorder.hanging = {"slow"}
    await processes.start_participant("one", recorder.subscription())
    await processes.emit("slow")
    await eventually(lambda: recorder.attempts == ["slow"])
    await processes.emit(other)
    timeout_s = QUIET_S if processes.pattern is Pattern.CENTRALIZED else 15
    try:
        await eventually(lambda: recorder.subjects == [other], timeout_s=timeout_s)
        overtook = True
    except AssertionError:
        overtook = False
    recorder.resume.set()
    await eventually(lambda: len(recorder.handled) == 2)
    check_guarantee("log-order", not overtook and recorder.subjects == ["slow", other])


async def test_events_written_without_a_process(processes: DeliveryProcesses, check_guarantee: CheckGuarantee) -> None:
    """Events that were written while no process ran are delivered, or lost if the strategy does not catch up."""
    first = await processes.spawn("one")
    await processes.emit("before")
    await eventually(lambda: has_handled(processes, "before"))
    first.kill()
    await first.wait()
    await processes.emit("meanwhile")
    recorder = EventRecorder()
    await processes.start_participant("two", recorder.subscription())
    await eventually(lambda: is_shared(processes))
    await processes.emit("after")
    await eventually(lambda: "after" in recorder.subjects)
    check_guarantee("catches-up", "meanwhile" in recorder.subjects)


async def has_handled(processes: DeliveryProcesses, subject: str) -> bool:
    """Return whether a real process has handled an event."""
    return subject in await processes.handled()


async def test_a_process_is_killed(processes: DeliveryProcesses, check_guarantee: CheckGuarantee) -> None:
    """A process is killed while it handles events and more are written."""
    workers = [await processes.spawn("one"), await processes.spawn("two")]
    await eventually(lambda: is_spread(processes))
    names = [f"slow{at}" for at in range(40)]
    holders = await processes.holders("g0")
    await processes.emit(*names, type_=SLOW)
    await eventually(processes.begun)
    victim = holder_of(processes, holders, (await processes.begun())[0])
    others = [f"s{at}" for at in range(200)]
    theirs = (
        others
        if processes.pattern is Pattern.CENTRALIZED
        else [each for each in others if holders[partition_of(each, 16)] != victim]
    )
    workers[["one", "two"].index(victim)].kill()
    await processes.observer.connection.command("SADD", history_of(processes.workspace, RESUMED, "g0"), *names)
    await processes.emit(*others)
    recovery = await eventually(partial(first_recovery, processes, theirs, victim))
    check_guarantee("no-single-reader", recovery == "others")
    await eventually(partial(is_settled, processes, [*names, *others]))
    begun = await processes.begun()
    check_guarantee("at-least-once", set(await processes.handled()) == {*names, *others})
    check_guarantee("at-most-once", len(begun) == len(set(begun)))


async def is_spread(processes: DeliveryProcesses) -> bool:
    """Return whether all partitions are held, by both processes unless the strategy is centralised."""
    holders = set((await processes.holders("g0")).values())
    return holders == {"one", "two"} or (
        processes.pattern is Pattern.CENTRALIZED and len(holders) == 1 and "" not in holders
    )


def holder_of(processes: DeliveryProcesses, holders: dict[int, str], begun: str) -> str:
    """Return the process that holds the partition of a subject; with the centralised strategy one holds all."""
    return holders[0] if processes.pattern is Pattern.CENTRALIZED else holders[partition_of(begun, 16)]


async def has_handled_all(processes: DeliveryProcesses, subjects: list[str]) -> bool:
    """Return whether real processes have handled all these subjects."""
    return set(subjects) <= set(await processes.handled())


async def first_recovery(processes: DeliveryProcesses, subjects: list[str], victim: str) -> str:
    """Return what happened first: the others handled their events, or took over the victim's partitions."""
    is_waited_for = victim in (await processes.holders("g0")).values()
    if await has_handled_all(processes, subjects) and is_waited_for:
        return "others"
    return "" if is_waited_for else "takeover"


async def is_settled(processes: DeliveryProcesses, subjects: list[str]) -> bool:
    """Return whether all events are handled, or with at-most-once delivery whether the group has caught up."""
    if processes.pattern is not Pattern.DISTRIBUTED:
        return await has_handled_all(processes, subjects)
    holders = set((await processes.holders("g0")).values())
    return len(holders) == 1 and not (await processes.observer.cursors.lag(processes.workspace, "g0"))[0].behind


def test_the_reference_page_has_the_table() -> None:
    """The table of the reference page is the one that these tests confirm."""
    promised = table(
        {(name, pattern): pattern in each.kept_by for name, each in GUARANTEES.items() for pattern in Pattern}
    )
    assert promised in Path("docs/reference/delivery.md").read_text()
