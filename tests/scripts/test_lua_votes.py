"""Tests of the vote and state scripts at their limits, with the clock of the test."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from msgspec import Raw
from msgspec.structs import astuple
from tests.scripts.script_ledger import HOUR, MINUTE, SECOND

from claudebench.core.store.keys import KEYS, prefix
from claudebench.domains.coordination.state import StoreState
from claudebench.domains.coordination.votes import StoreVotes
from claudebench.errors import Conflict, LimitReached, NotFound

if TYPE_CHECKING:
    from collections.abc import Sequence

    from tests.scripts.script_ledger import Ledger

    from claudebench.domains.coordination.votes import VoteResult

VOTES_MAX, KEYS_MAX = 10_000, 10_000
DAY = 24 * HOUR


async def cast(ledger: Ledger, decision: str, voter: str = "a", electorate: Sequence[str] = ("a", "b")) -> VoteResult:
    """Vote yes; a vote is open for a minute."""
    change = await StoreVotes(ledger.connection).vote(ledger.origin(voter), decision, "yes", electorate, MINUTE)
    return change.result


async def fill(ledger: Ledger, name: str, size: int, score: int) -> None:
    """Add members to a sorted set until it has `size`."""
    key = prefix(ledger.workspace) + KEYS[name].tail
    for start in range(0, size, 1_000):
        members = [part for at in range(start, start + 1_000) for part in (score, f"full{at}")]
        await ledger.connection.command("ZADD", key, *members)


async def test_only_live_workers_are_voters(ledger: Ledger) -> None:
    """The voters of a new vote are the instances that are alive, without agent sessions, which may never vote."""
    for instance in "abcs":
        await ledger.register(instance)
    await ledger.connection.command("HSET", prefix(ledger.workspace) + KEYS["session"].tail.format(i="s"), "id", "1")
    await ledger.advance(6 * SECOND, living="abs")

    assert (await cast(ledger, "d", electorate=())).voters == 2
    with pytest.raises(Conflict, match="d is not a voter; register it first"):
        await cast(ledger, "other", voter="d", electorate=())


async def test_only_open_votes_are_listed(ledger: Ledger) -> None:
    """A vote is in the list until it is decided or its deadline has passed. The next one to expire is the first."""
    votes = StoreVotes(ledger.connection)
    for decision in ("late", "decided"):
        await cast(ledger, decision)
    await cast(ledger, "decided", "b")
    ledger.now_ms += 1
    await cast(ledger, "later")

    async def listed() -> list[tuple[str, int, int, int]]:
        found = await votes.list_open(ledger.workspace, str(ledger.now_ms))
        assert found.total == len(found.votes)
        return [astuple(each) for each in found.votes]

    assert await listed() == [("late", 1, 2, MINUTE - 1), ("later", 1, 2, MINUTE)]
    ledger.now_ms += MINUTE - 1
    assert await listed() == [("later", 1, 2, 1)]


async def test_the_sweep_ends_and_later_deletes_votes(ledger: Ledger) -> None:
    """A vote expires without a further vote, and its name is free a day later."""
    votes = StoreVotes(ledger.connection)
    await cast(ledger, "d")
    ledger.now_ms += MINUTE
    await ledger.sweep()
    await ledger.sweep()

    assert (await cast(ledger, "d", voter="b")).state == "expired"
    for _ in range(24):  # a longer step would look like a wrong clock
        ledger.now_ms += HOUR
        await ledger.sweep()
    with pytest.raises(NotFound):
        await votes.read(ledger.workspace, str(ledger.now_ms), "d")


async def test_the_number_of_voters_and_votes_is_limited(ledger: Ledger) -> None:
    """Each limit is an error that names it. Old votes are deleted to make room."""
    await fill(ledger, "alive", 2_000, ledger.now_ms + DAY)
    with pytest.raises(LimitReached) as refused:
        await cast(ledger, "d", voter="full1", electorate=())
    assert refused.value.data["reason"] == "voters"
    await ledger.connection.command("DEL", prefix(ledger.workspace) + KEYS["alive"].tail)

    await fill(ledger, "votes", VOTES_MAX, ledger.now_ms + SECOND)
    with pytest.raises(LimitReached) as refused:
        await cast(ledger, "d")
    assert refused.value.data["reason"] == "votes"
    ledger.now_ms += SECOND
    assert (await cast(ledger, "d")).voted


async def test_the_number_of_keys_is_limited(ledger: Ledger) -> None:
    """A full workspace refuses new keys of the shared state, but not new values of the others."""
    state = StoreState(ledger.connection)
    await state.write(ledger.origin(), "old", 0, Raw(b"1"))
    await fill(ledger, "statekeys", KEYS_MAX, 0)

    with pytest.raises(LimitReached) as refused:
        await state.write(ledger.origin(), "new", 0, Raw(b"1"))
    assert refused.value.data["reason"] == "keys"
    assert (await state.write(ledger.origin(), "old", 1, Raw(b"2"))).result == 2
