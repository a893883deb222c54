"""Tests of votes and shared state at their limits, with the clock of the test."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

import pytest
from msgspec import Raw
from msgspec.structs import astuple
from tests.scripts.script_ledger import HOUR, MINUTE, SECOND
from tests.support.consensus import BOTH_ENGINES, ONLY_ETCD

from claudebench.core.domains.coordination.etcd_votes import KEPT_S, EtcdVotes
from claudebench.core.store.keys import KEYS, prefix
from claudebench.errors import Conflict, LimitReached, NotFound

if TYPE_CHECKING:
    from collections.abc import Sequence

    from tests.scripts.script_ledger import Ledger
    from tests.support.consensus import Decisions

    from claudebench.core.domains.coordination.votes import VoteResult

VOTES_MAX = 10_000
KEYS_MAX = 10_000
DAY = 24 * HOUR


async def cast(
    ledger: Ledger, decisions: Decisions, decision: str, voter: str = "a", electorate: Sequence[str] = ("a", "b")
) -> VoteResult:
    """Vote yes; a vote is open for a minute."""
    change = await decisions.votes.vote(ledger.origin(voter), decision, "yes", electorate, MINUTE)
    return change.result


async def fill(ledger: Ledger, name: str, size: int, score: int) -> None:
    """Add elements to a sorted set until it has `size`."""
    key = prefix(ledger.workspace) + KEYS[name].tail
    for start in range(0, size, 1_000):
        elements = [part for at in range(start, start + 1_000) for part in (score, f"full{at}")]
        await ledger.connection.command("ZADD", key, *elements)


@BOTH_ENGINES
async def test_only_live_workers_are_voters(ledger: Ledger, decisions: Decisions) -> None:
    """The voters of a new vote are the instances that are alive, without agent sessions, which may never vote."""
    for instance in "abcs":
        await ledger.register(instance)
    await ledger.connection.command("HSET", prefix(ledger.workspace) + KEYS["session"].tail.format(i="s"), "id", "1")
    await ledger.advance(6 * SECOND, living="abs")

    assert (await cast(ledger, decisions, "d", electorate=())).voters == 2
    with pytest.raises(Conflict, match="d is not a voter; register it first"):
        await cast(ledger, decisions, "other", voter="d", electorate=())


@BOTH_ENGINES
async def test_a_repeated_voter_counts_once(ledger: Ledger, decisions: Decisions) -> None:
    """Listing a voter twice does not raise the majority."""
    assert (await cast(ledger, decisions, "d", electorate="babb")).voters == 2
    assert (await cast(ledger, decisions, "d", "b")).state == "decided"


@BOTH_ENGINES
async def test_only_open_votes_are_listed(ledger: Ledger, decisions: Decisions) -> None:
    """A vote is in the list until it is decided or its deadline has passed. The next one to expire is the first."""
    votes = decisions.votes
    for decision in ("late", "decided"):
        await cast(ledger, decisions, decision)
    await cast(ledger, decisions, "decided", "b")
    ledger.now_ms += 1
    await cast(ledger, decisions, "later")

    async def listed() -> list[tuple[str, int, int, int]]:
        found = await votes.list_open(ledger.workspace, str(ledger.now_ms))
        assert found.total == len(found.votes)
        return [astuple(each) for each in found.votes]

    assert await listed() == [("late", 1, 2, MINUTE - 1), ("later", 1, 2, MINUTE)]
    ledger.now_ms += MINUTE - 1
    assert await listed() == [("later", 1, 2, 1)]


@BOTH_ENGINES
async def test_a_vote_expires_once(ledger: Ledger, decisions: Decisions) -> None:
    """A vote expires at its deadline without a further vote. Further sweeps, reads and votes add no event."""
    votes = decisions.votes
    sweep = votes.sweep if isinstance(votes, EtcdVotes) else ledger.sweep
    await cast(ledger, decisions, "d")
    for step_ms, count in ((MINUTE - 1, 0), (1, 1)):
        ledger.now_ms += step_ms
        await asyncio.gather(sweep(), sweep())
        assert len((await ledger.read()).of_type("vote.expired")) == count

    assert (await cast(ledger, decisions, "d", voter="b")).state == "expired"
    assert (await votes.read(ledger.workspace, str(ledger.now_ms), "d")).state == "expired"
    assert len((await ledger.read()).of_type("vote.expired")) == 1


@ONLY_ETCD
async def test_etcd_keeps_a_vote_expired_that_was_read_so(ledger: Ledger, decisions: Decisions) -> None:
    """A vote that was cast before the deadline, and reaches etcd after such a read, decides nothing."""
    await cast(ledger, decisions, "d")
    assert (await decisions.votes.read(ledger.workspace, str(ledger.now_ms + MINUTE), "d")).state == "expired"
    assert (await cast(ledger, decisions, "d", voter="b")).state == "expired"


@ONLY_ETCD
async def test_etcd_deletes_only_votes_that_have_ended(ledger: Ledger, decisions: Decisions) -> None:
    """An ended vote has a lease of a day, and an open one has none."""
    etcd = decisions.etcd
    assert etcd
    for decision, voter in (("ended", "a"), ("ended", "b"), ("open", "a")):
        await cast(ledger, decisions, decision, voter)

    ((ended, still_open),) = [each["kvs"] for each in await etcd.read(etcd.keys("documents/"))]
    assert "lease" not in still_open
    assert int((await etcd.call("lease/timetolive", {"ID": ended["lease"]}))["grantedTTL"]) >= KEPT_S == DAY // SECOND


async def test_the_sweep_deletes_votes(ledger: Ledger, decisions: Decisions) -> None:
    """The name of a vote is free a day after its end."""
    votes = decisions.votes
    await cast(ledger, decisions, "d")
    ledger.now_ms += MINUTE
    await ledger.sweep()

    for _ in range(24):  # a longer step would look like a wrong clock
        ledger.now_ms += HOUR
        await ledger.sweep()
    with pytest.raises(NotFound):
        await votes.read(ledger.workspace, str(ledger.now_ms), "d")


@BOTH_ENGINES
async def test_the_number_of_voters_and_votes_is_limited(ledger: Ledger, decisions: Decisions) -> None:
    """Each limit is an error that names it. The store deletes old votes to make room."""
    await fill(ledger, "alive", 2_000, ledger.now_ms + DAY)
    with pytest.raises(LimitReached) as refused:
        await cast(ledger, decisions, "d", voter="full1", electorate=())
    assert refused.value.data["reason"] == "voters"
    await ledger.connection.command("DEL", prefix(ledger.workspace) + KEYS["alive"].tail)

    if decisions.etcd:
        await decisions.fill_etcd(ledger.workspace, "vote", VOTES_MAX)
    else:
        await fill(ledger, "votes", VOTES_MAX, ledger.now_ms + SECOND)
    with pytest.raises(LimitReached) as refused:
        await cast(ledger, decisions, "d")
    assert refused.value.data["reason"] == "votes"
    ledger.now_ms += SECOND
    assert decisions.etcd or (await cast(ledger, decisions, "d")).voted


@BOTH_ENGINES
async def test_the_number_of_keys_is_limited(ledger: Ledger, decisions: Decisions) -> None:
    """A full workspace refuses new keys of the shared state, but not new values of the others."""
    state = decisions.state
    await state.write(ledger.origin(), "old", 0, Raw(b"1"))
    await (
        decisions.fill_etcd(ledger.workspace, "state", KEYS_MAX)
        if decisions.etcd
        else fill(ledger, "statekeys", KEYS_MAX, 0)
    )

    with pytest.raises(LimitReached) as refused:
        await state.write(ledger.origin(), "new", 0, Raw(b"1"))
    assert refused.value.data["reason"] == "keys"
    assert (await state.write(ledger.origin(), "old", 1, Raw(b"2"))).result == 2
