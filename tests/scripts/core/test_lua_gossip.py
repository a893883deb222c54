"""Tests of partitions: what the reports of observers say about the network, with an injected clock."""

from __future__ import annotations

from itertools import cycle
from typing import TYPE_CHECKING

import pytest
from tests.scripts.script_ledger import MINUTE, SECOND

from claudebench.core.domains.fleet.gossip import GossipStore, Partition, SubjectView
from claudebench.errors import LimitReached

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from tests.scripts.script_ledger import Ledger

EIGHT = [f"a{n:02}" for n in range(8)]
TWELVE = [f"b{n:02}" for n in range(12)]


class Fleet:
    """Observers of one workspace, each of which reaches those on its own side."""

    def __init__(self, ledger: Ledger) -> None:
        self.ledger = ledger
        self.store = GossipStore(ledger.connection, ledger.workspace)

    async def run(self, ms: int, sides: Sequence[Iterable[str]], silent: Iterable[str] = ()) -> Partition:
        """Let `ms` pass, with a report of each observer per second unless it is `silent`; return the last partition."""
        side_of = {name: number for number, side in enumerate(sides) for name in side}
        step_ms = SECOND // len(side_of)
        partition = Partition()
        for observer, _ in zip(cycle(side_of), range(0, ms, step_ms)):
            self.ledger.now_ms += step_ms
            if observer not in silent:
                views = [SubjectView(each, side_of[each] == side_of[observer]) for each in side_of if each != observer]
                partition = await self.store.report(self.ledger.origin(), observer, views)
        return partition

    async def events(self) -> list[str]:
        """Return the types of all events."""
        entries = await self.ledger.connection.command("XRANGE", f"cb:{{{self.ledger.workspace}}}:ev", "-", "+")
        return [fields[1].decode() for _, fields in entries]


@pytest.fixture
def fleet(ledger: Ledger) -> Fleet:
    """No observer has reported yet."""
    return Fleet(ledger)


async def test_a_partition_is_detected_once_and_healed_once(fleet: Fleet) -> None:
    """Eight observers lose twelve: one event within five seconds, with both sides, and one after they are connected."""
    assert await fleet.run(2 * SECOND, [EIGHT + TWELVE]) == Partition()
    cut_ms = fleet.ledger.now_ms

    found = await fleet.run(5 * SECOND, [EIGHT, TWELVE])
    assert found.sides == [EIGHT, TWELVE]
    assert cut_ms < found.since_ms <= cut_ms + 2 * SECOND
    await fleet.run(5 * SECOND, [EIGHT, TWELVE])
    assert await fleet.events() == ["partition.detected"]

    assert await fleet.run(3 * SECOND, [EIGHT + TWELVE]) == Partition()
    assert await fleet.events() == ["partition.detected", "partition.healed"]


async def test_a_dead_observer_is_no_partition(fleet: Fleet) -> None:
    """An observer that everybody loses, and that sends no reports itself, is dead. This needs no event."""
    await fleet.run(2 * SECOND, [["a", "b", "c"]])

    await fleet.run(10 * SECOND, [["a", "b"], ["c"]], silent=["c"])
    assert await fleet.events() == []


async def test_a_short_interruption_is_no_partition(fleet: Fleet) -> None:
    """Observers that lose each other for a second, again and again, cause no event."""
    for _ in range(5):
        await fleet.run(SECOND, [["a"], ["b"]])
        await fleet.run(SECOND, [["a", "b"]])
    assert await fleet.events() == []


async def test_observers_that_reach_each_other_through_a_third_are_connected(fleet: Fleet) -> None:
    """If one link of three is down, there is no partition."""
    for _ in range(10):
        fleet.ledger.now_ms += SECOND
        for observer, lost in (("a", "b"), ("b", "a"), ("c", "")):
            views = [SubjectView(each, each != lost) for each in "abc" if each != observer]
            assert await fleet.store.report(fleet.ledger.origin(), observer, views) == Partition()


async def test_one_direction_is_enough_for_a_partition(fleet: Fleet) -> None:
    """If `a` does not reach `b`, they are separate even though `b` reaches `a`."""
    for _ in range(10):
        fleet.ledger.now_ms += SECOND
        await fleet.store.report(fleet.ledger.origin(), "a", [SubjectView("b", is_reached=False)])
        found = await fleet.store.report(fleet.ledger.origin(), "b", [SubjectView("a", is_reached=True)])
    assert found.sides == [["a"], ["b"]]


async def test_a_view_of_an_earlier_incarnation_is_ignored(fleet: Fleet) -> None:
    """`a` lost the former process of `b`; `c` already knows the new one."""
    for _ in range(10):
        fleet.ledger.now_ms += SECOND
        await fleet.store.report(fleet.ledger.origin(), "a", [SubjectView("b", is_reached=False, incarnation=1)])
        found = await fleet.store.report(fleet.ledger.origin(), "c", [SubjectView("b", is_reached=True, incarnation=2)])
    assert found == Partition()


async def test_a_partition_ends_when_one_side_has_ended(fleet: Fleet) -> None:
    """Nobody has to report for this: whoever reads the partition ends it."""
    assert (await fleet.run(5 * SECOND, [["a"], ["b"]])).sides
    for _ in range(4):
        fleet.ledger.now_ms += SECOND
        found, reports = await fleet.store.read(fleet.ledger.origin())
    assert (found, reports) == (Partition(), {})
    assert await fleet.events() == ["partition.detected", "partition.healed"]


async def test_a_corrected_clock_leaves_no_old_reports(fleet: Fleet) -> None:
    """If the clock is set back by an hour, an observer that died is forgotten, not kept for this hour."""
    await fleet.run(2 * SECOND, [["a", "b", "c"]])
    fleet.ledger.now_ms -= 60 * MINUTE
    await fleet.run(5 * SECOND, [["a", "b"], ["c"]], silent=["c"])
    assert await fleet.events() == []


async def test_the_number_of_observers_is_limited(fleet: Fleet) -> None:
    """50 instances of a workspace can report. They keep out further ones until a report expires, but no server."""

    async def report(observer: str) -> None:
        await fleet.store.report(fleet.ledger.origin(observer), observer, [])

    for n in range(50):
        await report(f"w{n}")
    with pytest.raises(LimitReached, match="too many observers"):
        await report("new")
    await report("w0")
    await fleet.store.report(fleet.ledger.origin(), "a server", [])
    fleet.ledger.now_ms += 3 * SECOND
    await report("new")
