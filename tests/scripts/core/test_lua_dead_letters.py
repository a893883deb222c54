"""Tests of dead letters: atomic writes, limits, retries and drops."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

import pytest
from tests.scripts.core.test_lua_cursor import LEASE_MS, ConsumerGroup
from tests.scripts.script_ledger import MINUTE

from claudebench.core.delivery.dead_letters import DeadLetter, DeadLetters
from claudebench.core.log.cursors import Cursor, PartitionLease
from claudebench.core.log.event import Event
from claudebench.errors import NotFound, Stale

if TYPE_CHECKING:
    from collections.abc import Sequence

    from tests.scripts.script_ledger import Ledger

DEAD_LETTERS_MAX = 10_000
FIRST_PAGE = (0, "")


class FailingGroup(ConsumerGroup):
    """The consumer group `g` and its dead letters; `a` holds its partition."""

    def __init__(self, ledger: Ledger) -> None:
        super().__init__(ledger)
        self.dead_letters = DeadLetters(ledger.connection, lambda: str(ledger.now_ms))
        self.cursor = Cursor(0, "", 0)

    def lease(self, position: str, holder: str = "a") -> PartitionLease:
        """Return the lease of a holder for partition 0."""
        return PartitionLease("g", 0, holder, self.cursor.fence, position)

    async def dead_letter(
        self, position: str, *, under: str = "", type_: str = "x.test.said", holder: str = "a"
    ) -> bool:
        """Dead-letter an event that was delivered at its own position or at that of a retry."""
        event = Event(id=position, type=type_, subject="s", payload=b"{}", time="now")  # type: ignore[arg-type]
        letter = DeadLetter(event=event, error="RuntimeError: no", tries=3)
        return await self.dead_letters.write(self.workspace, "g", self.lease(under or position, holder), letter, 0)

    async def dead_ids(self) -> list[str]:
        """Return the ids of the dead letters."""
        page = await self.dead_letters.page(self.workspace, "g", FIRST_PAGE, 1000)
        return [each.letter.event.id for each in page.dead_letters]

    async def payloads(self, type_: str) -> Sequence[dict[str, object]]:
        """Return the payloads of the events of a type."""
        return [event.payload for event in (await self.ledger.read()).of_type(type_)]


@pytest.fixture
async def group(ledger: Ledger) -> FailingGroup:
    """The group `g`, held by `a`."""
    made = FailingGroup(ledger)
    await made.cursors.register(made.workspace, "g", 1)
    (made.cursor,) = await made.take("a")
    return made


async def test_a_dead_letter_is_written_atomically(group: FailingGroup) -> None:
    """A dead letter is stored, reported and marked as processed in one step; repeating it changes nothing."""
    (position,) = await group.append()

    assert await group.dead_letter(position)
    assert not await group.dead_letter(position)

    (kept,) = (await group.dead_letters.page(group.workspace, "g", FIRST_PAGE, 10)).dead_letters
    assert (kept.at_ms, kept.letter.error, kept.letter.tries) == (group.ledger.now_ms, "RuntimeError: no", 3)
    (event_data,) = await group.payloads("event.dead")
    assert event_data == {
        "group": "g",
        "id": position,
        "type": "x.test.said",
        "error": "RuntimeError: no",
        "attempts": 3,
    }
    (lag,) = await group.cursors.lag(group.workspace, "g")
    assert lag.position == position


async def test_a_former_holder_cannot_dead_letter(group: FailingGroup) -> None:
    """A holder that lost the partition cannot dead-letter an event."""
    (position,) = await group.append()
    group.ledger.now_ms += LEASE_MS
    await group.take("b")

    with pytest.raises(Stale):
        await group.dead_letter(position)

    assert await group.dead_ids() == []
    assert await group.payloads("event.dead") == []


async def test_a_dead_letter_event_causes_no_further_event(group: FailingGroup) -> None:
    """A subscriber that fails on `event.dead` causes no endless chain of events."""
    await group.dead_letter("1-1", type_="event.dead")

    assert await group.dead_ids() == ["1-1"]
    assert await group.payloads("event.dead") == []


@pytest.mark.one_store
async def test_the_oldest_dead_letters_are_dropped(group: FailingGroup) -> None:
    """Above 10,000 dead letters the oldest are dropped and counted, with at most one event a minute."""
    for at in range(1, DEAD_LETTERS_MAX + 6, 500):
        await asyncio.gather(*(group.dead_letter(f"{n}-1") for n in range(at, min(at + 500, DEAD_LETTERS_MAX + 6))))
        group.ledger.now_ms += 1
    counts = await group.dead_letters.counts(group.workspace, "g")
    gone = "1-1" not in await group.dead_ids()
    group.ledger.now_ms += MINUTE
    await group.dead_letter("20000-1")

    assert counts == (DEAD_LETTERS_MAX, 0, 5)
    assert gone
    event_data = await group.payloads("event.dead_dropped")
    assert [(each["count"], each["reason"]) for each in event_data] == [(1, "full"), (5, "full")]


async def test_a_retry_is_delivered_until_it_is_settled(group: FailingGroup) -> None:
    """A retried dead letter is delivered at a position of its own until it is processed or fails again."""
    one, two = await group.append(2)
    await group.dead_letter(one)
    await group.dead_letter(two)
    moved = await group.dead_letters.retry(group.ledger.origin(), "g", one)
    assert (moved.moved, moved.remaining) == (1, 1)
    with pytest.raises(NotFound):
        await group.dead_letters.retry(group.ledger.origin(), "g", one)

    again = await group.dead_letters.next_retry(group.workspace, "g", 0)
    assert again
    assert again.event.id == one
    assert await group.dead_letter(one, under=again.position)
    assert await group.dead_letters.next_retry(group.workspace, "g", 0) is None
    assert not await group.dead_letter(one, under=again.position)
    await group.dead_letters.retry(group.ledger.origin(), "g", one)
    third = await group.dead_letters.next_retry(group.workspace, "g", 0)
    assert third
    assert third.position != again.position
    await group.commit("a", group.cursor, third.position)

    assert await group.dead_letters.next_retry(group.workspace, "g", 0) is None
    assert await group.dead_ids() == [two]
    (lag,) = await group.cursors.lag(group.workspace, "g")
    assert lag.position == two


async def test_bulk_retries_and_drops_run_in_steps(group: FailingGroup) -> None:
    """A step moves the hundred oldest dead letters, and none that was added after the first step."""
    for n in range(1, 251):
        await group.dead_letter(f"{n}-1")
    first = await group.dead_letters.drop(group.ledger.origin(), "g")
    group.ledger.now_ms += 1
    await group.dead_letter("999-1")
    second = await group.dead_letters.retry(group.ledger.origin(), "g", upto_ms=first.upto_ms)
    third = await group.dead_letters.drop(group.ledger.origin(), "g", upto_ms=first.upto_ms)
    fourth = await group.dead_letters.drop(group.ledger.origin(), "g", upto_ms=first.upto_ms)

    assert [(each.moved, each.remaining) for each in (first, second, third, fourth)] == [
        (100, 150),
        (100, 50),
        (50, 0),
        (0, 0),
    ]
    assert await group.dead_ids() == ["999-1"]
    assert await group.dead_letters.counts(group.workspace, "g") == (1, 100, 0)


async def test_each_dead_letter_is_on_one_page(group: FailingGroup) -> None:
    """Each dead letter is on exactly one page, also when several have the same time."""
    ids = [f"{n}-1" for n in range(10, 35)]
    for id_ in ids:
        await group.dead_letter(id_)
    seen = []
    after = FIRST_PAGE
    more = True
    while more:
        page = await group.dead_letters.page(group.workspace, "g", after, 10)
        seen += [each.letter.event.id for each in page.dead_letters]
        after = (page.dead_letters[-1].at_ms, page.dead_letters[-1].letter.event.id)
        more = page.has_more

    assert seen == ids


async def test_dropping_a_group_deletes_its_dead_letters(group: FailingGroup) -> None:
    """Dropping a group deletes its dead letters and retries."""
    await group.dead_letter("1-1")
    await group.dead_letter("2-1")
    await group.dead_letters.retry(group.ledger.origin(), "g", "1-1")

    await group.cursors.drop(group.workspace, "g")

    assert await group.dead_letters.counts(group.workspace, "g") == (0, 0, 0)
    assert await group.dead_letters.next_retry(group.workspace, "g", 0) is None
