"""Tests of the event log: its hard cap, its trimmed position and filtered pages."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from claudebench.core.log.position import parse_position
from claudebench.core.log.stream import EventLog, EventSearch
from claudebench.core.store.keys import KEYS, prefix
from claudebench.server.app import CATALOGUE

if TYPE_CHECKING:
    from tests.scripts.script_ledger import Ledger

OVERSHOT = 9  # only every tenth event of a millisecond looks at the cap
TYPE = "x.test.said"


class WorkspaceLog:
    """The event log of a test's workspace."""

    def __init__(self, ledger: Ledger) -> None:
        self.ledger = ledger
        self.log = EventLog(ledger.connection, CATALOGUE)

    async def set_cap(self, events: int) -> None:
        """Change the hard cap of the log."""
        key = prefix(self.ledger.workspace) + KEYS["evmeta"].tail
        await self.ledger.connection.command("HSET", key, "max", events)

    async def append(self, count: int = 1, type_: str = TYPE, subject: str = "s", key: str = "") -> list[str]:
        """Append `count` events and return their positions."""
        origin = self.ledger.origin()
        sent = [self.log.append(origin, type_, subject, b"{}", key) for _ in range(count)]
        return [(await each)[0].decode() for each in sent]

    async def stored_positions(self) -> list[str]:
        """Return the positions of all stored events."""
        return [event.id for event in (await self.log.page(self.ledger.workspace, "", 1000)).events]


@pytest.fixture
def log(ledger: Ledger) -> WorkspaceLog:
    return WorkspaceLog(ledger)


async def test_the_log_stays_below_its_cap(log: WorkspaceLog) -> None:
    """The log stays below its cap, and `trimmed` is the position of the last removed event."""
    await log.set_cap(50)
    written: list[str] = []
    for _ in range(40):
        written += await log.append(7)
        kept = await log.stored_positions()
        gone = written[: len(written) - len(kept)]
        assert len(kept) <= 50 + OVERSHOT
        assert kept == written[len(gone) :]
        assert (await log.log.bounds(log.ledger.workspace)) == (gone[-1] if gone else "", written[-1])
    assert len(kept) < len(written)


async def test_the_cap_removes_events_in_slices(log: WorkspaceLog) -> None:
    """At the cap a 2,000th of the log is removed at once, so that the next events need not trim again."""
    await log.set_cap(4000)
    await log.append(4000)
    before = await log.ledger.connection.command("XLEN", f"cb:{{{log.ledger.workspace}}}:ev")
    while not (span := await log.log.bounds(log.ledger.workspace)).trimmed:
        await log.append()

    assert before <= 4000
    assert await log.ledger.connection.command("XLEN", f"cb:{{{log.ledger.workspace}}}:ev") == 3998
    assert parse_position(span.trimmed) < parse_position(span.last)


async def test_only_test_workspaces_have_another_cap(log: WorkspaceLog) -> None:
    """A workspace that is not marked for tests ignores a stored cap."""
    await log.set_cap(5)
    await log.ledger.connection.command("HDEL", f"cb:{{{log.ledger.workspace}}}:{KEYS['meta'].tail}", "test")

    await log.append(60)

    assert len(await log.stored_positions()) == 60
    await log.ledger.begin()


async def test_an_empty_log(log: WorkspaceLog) -> None:
    """An empty log has no bounds, and its only page is empty."""
    assert await log.log.bounds(log.ledger.workspace) == ("", "")
    assert await log.log.page(log.ledger.workspace, "", 10) == ([], False, "", "")


async def test_a_filter_scans_beyond_the_limit(log: WorkspaceLog) -> None:
    """A filtered page finds a match after many other events, and the next page continues after the last scanned one."""
    await log.append(40)
    (wanted,) = await log.append(1, "x.other.said", "t")
    await log.append(3)

    for types, subject in ((["x.other.said"], ""), (["x.other.*"], ""), ([], "t"), (["x.none", "x.o*"], "t")):
        page = await log.log.page(log.ledger.workspace, "", 1, types, subject)
        assert [event.id for event in page.events] == [wanted]
    page = await log.log.page(log.ledger.workspace, "", 10, ["x.other.said"], "s")
    assert (page.events, page.has_more) == ([], False)
    assert page.next == (await log.log.bounds(log.ledger.workspace)).last
    assert len((await log.log.page(log.ledger.workspace, "", 1000, ["*"])).events) == 44


async def test_a_filter_scans_a_limited_number_of_events(log: WorkspaceLog) -> None:
    """A filtered page stops after a thousand events and returns where to continue."""
    first = await log.append(1_200)
    (wanted,) = await log.append(1, "x.other.said")

    page = await log.log.page(log.ledger.workspace, "", 5, ["x.other.said"])
    assert (page.events, page.has_more, page.next) == ([], True, first[1_007])

    page = await log.log.page(log.ledger.workspace, page.next, 5, ["x.other.said"])
    assert ([event.id for event in page.events], page.has_more) == ([wanted], False)


async def test_an_event_has_its_partition_key(log: WorkspaceLog) -> None:
    """An event has the partition key that it was written with, if any."""
    await log.append(1, key="project-7")
    await log.append(1)

    with_key, without = (await log.log.page(log.ledger.workspace, "", 10)).events

    assert (with_key.partition_key, without.partition_key) == ("project-7", "")


@pytest.mark.parametrize(("before", "after"), [("", "0-1"), ("9-5", "10-0"), ("9-9", "9-10"), ("2-0", "2-1")])
def test_positions_are_compared_as_numbers(before: str, after: str) -> None:
    """Positions are compared as numbers, not as text, and '' comes first."""
    assert parse_position(before) < parse_position(after)


async def test_a_search_returns_the_newest_events_first(log: WorkspaceLog) -> None:
    """Pages of a search contain each matching event once, newest first, and its `newest` continues with later ones."""
    written = await log.append(50, subject="s-1") + await log.append(30, "x.test.asked", "s-2")
    workspace = log.ledger.workspace
    found = []

    page = first = await log.log.search(workspace, EventSearch(types=["x.test.said"]), 20)
    found += page.events
    while page.has_more:
        page = await log.log.search(workspace, EventSearch(types=["x.test.said"], before=page.oldest), 20)
        found += page.events
    assert [event.id for event in found] == written[49::-1]
    assert not (await log.log.search(workspace, EventSearch(before="0-0"), 20)).events

    later = await log.append(2)
    assert [event.id for event in (await log.log.search(workspace, EventSearch(after=first.newest), 20)).events] == (
        later[::-1]
    )


async def test_a_search_matches_all_texts_in_any_case(log: WorkspaceLog) -> None:
    """A search for texts finds the events whose type, subject, actor or payload contain all of them."""
    (position, *_) = await log.append(subject="Release-7-Ä")
    await log.append(subject="release-8")

    found = await log.log.search(log.ledger.workspace, EventSearch(words=["RELEASE-7-Ä", "x.test"]), 20)
    assert [event.id for event in found.events] == [position]


async def test_a_search_finds_a_slash_that_is_escaped(log: WorkspaceLog) -> None:
    """A path is found in a payload that a script has encoded with cjson."""
    (position,) = await log.log.append(log.ledger.origin(), TYPE, "-", rb'{"holder":"team\/ada"}')

    found = await log.log.search(log.ledger.workspace, EventSearch(words=["team/ada"]), 20)
    assert [event.id for event in found.events] == [position.decode()]
