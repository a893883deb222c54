"""Tests of cursors: partition shares, fences, exactly-once effects, gaps and lag."""

from __future__ import annotations

import asyncio
from functools import partial
from typing import TYPE_CHECKING

import pytest
from msgspec import Raw
from tests.scripts.core.test_lua_log import TYPE, WorkspaceLog
from tests.scripts.script_ledger import HOUR, MINUTE, SECOND

from claudebench.core.cluster.leadership import StoreElection
from claudebench.core.delivery.dead_letters import DeadLetter, DeadLetters
from claudebench.core.log.cursors import NEXT, Cursor, Cursors, PartitionLease, partition_of
from claudebench.core.log.event import Event
from claudebench.core.log.position import parse_position
from claudebench.core.log.retention import TRIM
from claudebench.core.store.keys import KEYS, prefix
from claudebench.core.store.script import LuaScript, LuaSource
from claudebench.errors import Conflict, LimitReached, NotFound, Stale

if TYPE_CHECKING:
    from collections.abc import Iterable

    from tests.scripts.script_ledger import Ledger

LEASE_MS = 10 * SECOND
YEARS_MS = 10**13
COUNT = LuaScript.from_source(
    "test",
    LuaSource(
        "count",
        "-- count: an event is counted, once.\n-- uses  processed\n-- KEYS  own\n"
        "-- ARGV  group partition holder fence position subject\n-- Returns 1 if it was counted now, else 0.\n"
        "local refusal = not_holding(group, partition, holder, fence)\nif refusal then return refusal end\n"
        "if is_processed(group, partition, position) then return 0 end\n"
        "mark_processed(group, partition, position)\n"
        "redis.call('ZINCRBY', k_own('counted'), 1, subject)\nreturn 1\n",
        KEYS,
    ),
)


class ConsumerGroup(WorkspaceLog):
    """The consumer group `g` of a test's workspace, on the clock of its ledger."""

    def __init__(self, ledger: Ledger) -> None:
        super().__init__(ledger)
        self.workspace = ledger.workspace
        self.cursors = Cursors(ledger.connection, lambda: str(ledger.now_ms))

    async def take(self, holder: str) -> list[Cursor]:
        """Take partitions."""
        return (await self.cursors.take(self.workspace, "g", holder, LEASE_MS)).cursors

    async def commit(self, holder: str, cursor: Cursor, position: str) -> None:
        """Commit a position."""
        lease = PartitionLease("g", cursor.partition, holder, cursor.fence, position)
        await self.cursors.commit(self.workspace, lease, LEASE_MS)

    async def rebalance(self, holders: Iterable[str], times: int = 3) -> dict[str, int]:
        """Let each holder take its share and release the rest, several times; return how many partitions each has."""
        held = {}
        for _ in range(times):
            for holder in holders:
                taken = await self.cursors.take(self.workspace, "g", holder, LEASE_MS)
                for cursor in taken.cursors[taken.share :]:
                    await self.cursors.release(
                        self.workspace, PartitionLease("g", cursor.partition, holder, cursor.fence, "")
                    )
                held[holder] = min(taken.share, len(taken.cursors))
        return held

    async def trim(self, events_max: int = 0) -> tuple[int, int]:
        """Run one trimming step by count."""
        gone, gaps = await self.ledger.connection.change(TRIM, self.ledger.origin(), YEARS_MS, events_max)
        return gone, gaps

    async def gap_events(self) -> list[dict[str, object]]:
        """Return the payloads of the `cursor.gap` events."""
        return [event.payload for event in (await self.ledger.read()).of_type("cursor.gap")]


@pytest.fixture
async def group(ledger: Ledger) -> ConsumerGroup:
    """The group `g`, registered with 16 partitions."""
    made = ConsumerGroup(ledger)
    await made.cursors.register(made.workspace, "g")
    return made


async def test_partitions_are_shared_equally(group: ConsumerGroup) -> None:
    """Partitions are shared equally, and again after a holder joins, leaves or dies."""
    assert await group.rebalance("a") == {"a": 16}
    assert await group.rebalance("ab") == {"a": 8, "b": 8}
    assert sorted((await group.rebalance("abc")).values()) == [4, 6, 6]
    assert sum((await group.rebalance([f"h{n}" for n in range(20)] + ["a", "b", "c"])).values()) == 16

    for holder in ("a", "b", "c", *(f"h{n}" for n in range(1, 20))):
        await group.cursors.leave(group.workspace, "g", holder)
    assert await group.rebalance(["h0"]) == {"h0": 16}

    group.ledger.now_ms += LEASE_MS
    assert await group.rebalance(["b", "c"]) == {"b": 8, "c": 8}


async def test_a_held_partition_cannot_be_taken(group: ConsumerGroup) -> None:
    """A partition can be taken when its lease ends, with a higher fence and at the committed position."""
    (position,) = await group.append()
    first = await group.take("a")
    await group.commit("a", first[3], position)
    group.ledger.now_ms += LEASE_MS - 1
    assert await group.take("b") == []

    group.ledger.now_ms += 1

    taken = await group.take("b")
    assert {cursor.fence for cursor in taken} == {2}
    assert taken[3].position == position


async def test_a_late_commit_is_refused(group: ConsumerGroup) -> None:
    """A late commit succeeds while the partition has no new holder, and is refused afterwards."""
    one, two = await group.append(2)
    (held, *_) = await group.take("a")
    group.ledger.now_ms += HOUR
    await group.commit("a", held, one)
    group.ledger.now_ms += HOUR
    (taken, *_) = await group.take("b")

    with pytest.raises(Stale):
        await group.commit("a", held, two)

    assert taken.fence == 2
    assert [cursor.position for cursor in await group.take("b")][held.partition] == one
    await group.cursors.release(group.workspace, PartitionLease("g", held.partition, "a", held.fence, ""))
    assert held.partition in {cursor.partition for cursor in await group.take("b")}


async def test_whole_takes_all_partitions_or_none(group: ConsumerGroup) -> None:
    """With `whole`, a holder gets all partitions, or none while another holder has one."""

    async def whole(holder: str) -> list[Cursor]:
        return (await group.cursors.take(group.workspace, "g", holder, LEASE_MS, whole=True)).cursors

    held = await whole("a")
    assert len(held) == len(await whole("a")) == 16
    for cursor in held[1:]:
        await group.cursors.release(group.workspace, PartitionLease("g", cursor.partition, "a", cursor.fence, ""))
    assert await whole("b") == []
    assert [cursor.fence for cursor in await whole("a")] == [1, *[2] * 15]
    group.ledger.now_ms += LEASE_MS
    assert [cursor.fence for cursor in await whole("b")] == [2, *[3] * 15]


async def test_the_leader_reads_a_group_that_it_serves(group: ConsumerGroup) -> None:
    """Another server gives all partitions to the leader, and keeps those of a group that the leader does not serve."""
    take = partial(group.cursors.take, group.workspace, "g", lease_ms=LEASE_MS, whole=True)
    election = StoreElection(group.ledger.connection, lambda: str(group.ledger.now_ms))
    await election.take(group.workspace, "leader")
    assert (await take(holder="other")).share == 16

    assert (await take(holder="leader")).cursors == []
    released = await take(holder="other")
    assert (released.share, len(released.cursors)) == (0, 16)
    await group.cursors.leave(group.workspace, "g", "other")
    assert len((await take(holder="leader")).cursors) == 16
    await group.cursors.leave(group.workspace, "g", "leader")
    assert len((await take(holder="other")).cursors) == 16


async def test_a_commit_renews_the_lease(group: ConsumerGroup) -> None:
    """A commit renews the lease of its partition."""
    (position,) = await group.append()
    held = await group.take("a")
    for _ in range(3):
        group.ledger.now_ms += LEASE_MS - 1
        for cursor in held:
            await group.commit("a", cursor, position)
        assert await group.take("b") == []


class SlowGroup(ConsumerGroup):
    """Two consumers, of which `a` renews its leases but handles nothing."""

    async def pass_minutes(self, minutes: int, holders: str = "ab") -> dict[str, int]:
        """Renew all leases each minute, and commit those of `b`; return how many partitions each consumer has."""
        newest = (await self.stored_positions() or ["0-0"])[-1]
        held: dict[str, list[Cursor]] = {}
        for _ in range(minutes):
            for holder in holders:
                held[holder] = (await self.cursors.take(self.workspace, "g", holder, MINUTE)).cursors
            leases = [PartitionLease("g", each.partition, "b", each.fence, newest) for each in held.get("b", [])]
            if leases:
                await self.cursors.commit_all(self.workspace, leases, MINUTE)
            self.ledger.now_ms += MINUTE - 1
        return {holder: len(cursors) for holder, cursors in held.items()}


async def test_a_consumer_that_stands_still_is_suspended(ledger: Ledger) -> None:
    """A consumer that ends no attempt for 15 minutes loses its partitions, unless no event waits or it is alone."""
    group = SlowGroup(ledger)
    await group.cursors.register(group.workspace, "g")
    await group.rebalance("ab")
    assert await group.pass_minutes(20) == {"a": 8, "b": 8}  # no event waits

    await group.cursors.leave(group.workspace, "g", "b")
    await group.append(20)
    assert await group.pass_minutes(20, "a") == {"a": 16}  # it is alone

    await group.cursors.leave(group.workspace, "g", "a")
    await group.rebalance("ab")
    stuck = (await group.take("a"))[0]
    assert await group.pass_minutes(15) == {"a": 8, "b": 8}
    assert await group.pass_minutes(3) == {"a": 0, "b": 16}
    with pytest.raises(Stale):
        await group.commit("a", stuck, "0-0")
    (event,) = (await ledger.read()).of_type("consumer.suspended")
    assert (event.subject, event.payload["consumer"], len(event.payload["partitions"])) == ("g", "a", 8)
    assert await group.pass_minutes(20) == {"a": 0, "b": 16}
    await group.cursors.leave(group.workspace, "g", "b")
    assert await group.pass_minutes(1, "a") == {"a": 16}  # no other one is left


async def test_an_effect_happens_once(group: ConsumerGroup) -> None:
    """An event that is delivered several times, also to a former holder, has its effect once."""
    positions = await group.append(20)
    run = group.ledger.connection.run
    workspace = group.workspace
    old = await group.take("a")
    group.ledger.now_ms += LEASE_MS
    counted = []
    for at, position in enumerate(positions):
        if at == 10:
            new = await group.take("b")
        holder, (cursor, *_) = ("a", old) if at < 10 else ("b", new)
        lease = PartitionLease("g", 0, holder, cursor.fence, position)
        counted += await asyncio.gather(*(run(COUNT, workspace, *lease.arguments, position) for _ in range(3)))
        if at >= 10:
            with pytest.raises(Stale):
                await run(COUNT, workspace, *PartitionLease("g", 0, "a", old[0].fence, position).arguments, position)

    assert counted == [1, 0, 0] * 20
    assert set((await group.ledger.read()).indexes["own:counted"].values()) == {1}
    await group.commit("b", new[0], positions[-1])
    await group.ledger.connection.command("DEL", f"cb:{{{workspace}}}:own:counted")


async def test_a_group_starts_at_the_chosen_position(group: ConsumerGroup) -> None:
    """A group starts at the oldest event, at the next one or at a position; registering it again changes nothing."""
    positions = await group.append(5)
    for name, start, wanted in (
        ("old", "", "0-0"),
        ("new", NEXT, positions[-1]),
        ("there", positions[1], positions[1]),
    ):
        assert await group.cursors.register(group.workspace, name, 1, start)
        assert not await group.cursors.register(group.workspace, name, 1, "")
        taken = await group.cursors.take(group.workspace, name, "a", LEASE_MS)
        assert [cursor.position for cursor in taken.cursors] == [wanted]
    with pytest.raises(Conflict):
        await group.cursors.register(group.workspace, "g", 1)
    with pytest.raises(NotFound):
        await group.cursors.take(group.workspace, "nobody", "a", LEASE_MS)
    with pytest.raises(ValueError, match="use 1 to 64 characters"):
        await group.cursors.register(group.workspace, 'a"b')


async def test_the_number_of_groups_is_limited(group: ConsumerGroup) -> None:
    """The 33rd group is refused, because trimming reads the cursors of every group."""
    for at in range(31):
        await group.cursors.register(group.workspace, f"g{at}", 1)
    with pytest.raises(LimitReached):
        await group.cursors.register(group.workspace, "one-more", 1)
    await group.cursors.drop(group.workspace, "g7")
    assert await group.cursors.register(group.workspace, "one-more", 1)


async def test_trimming_stops_at_the_slowest_cursor(group: ConsumerGroup) -> None:
    """Trimming keeps every event that a group has yet to handle; a dropped group no longer counts."""
    positions = await group.append(10)
    held = await group.take("a")
    assert await group.trim() == (0, 0)
    for cursor in held:
        await group.commit("a", cursor, positions[6])
    await group.cursors.report_position(group.workspace, "record", "r", 1, positions[3])

    assert await group.trim() == (4, 0)
    assert await group.stored_positions() == positions[4:]
    assert (await group.log.bounds(group.workspace)).trimmed == positions[3]

    await group.cursors.report_position(group.workspace, "record", "r", 1, positions[9])
    assert await group.trim() == (3, 0)
    await group.cursors.drop(group.workspace, "g")
    assert await group.trim() == (3, 0)
    assert await group.stored_positions() == []


async def test_events_are_trimmed_by_age_and_count(group: ConsumerGroup) -> None:
    """Events are trimmed when they are too old, to the millisecond, or too many."""
    await group.cursors.drop(group.workspace, "g")
    first = (await group.append())[0]
    second = (await group.append())[0]
    while (beginning := first.partition("-")[0]) == second.partition("-")[0]:
        second = (await group.append())[0]
    group.ledger.now_ms = int(beginning) + HOUR
    change = group.ledger.connection.change
    origin = group.ledger.origin()
    assert await change(TRIM, origin, HOUR, 1000) == [0, 0]

    (gone, _) = await change(TRIM, origin, HOUR - 1, 1000)

    stored_positions = await group.stored_positions()
    assert gone >= 1
    assert (await group.log.bounds(group.workspace)).trimmed.partition("-")[0] == beginning
    assert {each.partition("-")[0] == beginning for each in stored_positions} == {False}
    assert stored_positions[-1] == second
    more = await group.append(4)
    await group.trim(3)
    assert await group.stored_positions() == more[1:]


async def test_a_gap_is_reported_once(group: ConsumerGroup) -> None:
    """Events that the hard cap removes before a group read them are reported once, as a gap, until it is resolved."""
    await group.set_cap(20)
    positions = await group.append(15)
    held = await group.take("a")
    for cursor in held:
        await group.commit("a", cursor, positions[9])
    await group.append(60)
    await group.trim(1000)
    trimmed = (await group.log.bounds(group.workspace)).trimmed
    _, gaps = await group.trim(1000)

    gap_events = await group.gap_events()
    assert gaps == 16
    assert [each["partition"] for each in gap_events] == list(range(16))
    assert {each["from"] for each in gap_events} == {positions[9]}
    assert all(parse_position(str(each["to"])) <= parse_position(trimmed) for each in gap_events)
    (lag, *_) = await group.cursors.lag(group.workspace, "g")
    assert lag.gap.startswith(f"{positions[9]} ")

    position, ended = await group.cursors.resolve_gaps(group.ledger.origin(), "g")
    assert ended == 16
    (event,) = (await group.ledger.read()).of_type("event.gaps_resolved")
    assert (event.position, event.payload) == (position, {"group": "g", "gaps": 16})
    _, gaps = await group.trim(1000)
    assert gaps == 0
    trimmed = (await group.log.bounds(group.workspace)).trimmed
    assert {cursor.position for cursor in await group.take("a")} == {trimmed}


async def test_a_growing_gap_is_one_gap(group: ConsumerGroup) -> None:
    """A gap that grows is not reported again; a gap after it was resolved is a new one."""
    await group.append(1)
    for to in ("10-0", "20-0"):
        await group.cursors.record_gap(group.workspace, "g", 3, "5-0", to)
    (lag,) = [each for each in await group.cursors.lag(group.workspace, "g") if each.partition == 3]
    assert lag.gap == "5-0 20-0"
    await group.cursors.resolve_gaps(group.ledger.origin(), "g")
    await group.cursors.record_gap(group.workspace, "g", 3, "20-0", "30-0")

    assert [(each["from"], each["to"]) for each in await group.gap_events()] == [("5-0", "10-0"), ("20-0", "30-0")]


async def test_resolving_gaps_moves_only_cursors_with_a_gap(group: ConsumerGroup) -> None:
    """Resolving gaps moves only the cursors that had one; without a gap it changes nothing."""
    await group.set_cap(20)
    await group.append(60)
    await group.cursors.record_gap(group.workspace, "g", 3, "0-0", "9-9")

    assert (await group.cursors.resolve_gaps(group.ledger.origin(), "g")).gaps == 1
    trimmed = (await group.log.bounds(group.workspace)).trimmed
    lags = await group.cursors.lag(group.workspace, "g")
    assert {each.partition: each.position for each in lags if each.position != "0-0"} == {3: trimmed}
    assert not [each.gap for each in lags if each.gap]
    before = await group.ledger.read()
    again = await group.cursors.resolve_gaps(group.ledger.origin(), "g")
    with pytest.raises(NotFound):
        await group.cursors.resolve_gaps(group.ledger.origin(), "nobody")
    assert (again.position, again.gaps) == (before.events[-1].position, 0)
    assert await group.ledger.read() == before


async def test_dropping_a_group_deletes_its_data(group: ConsumerGroup) -> None:
    """Dropping an idle group deletes its dead letters, retries and gaps, writes one event and unblocks trimming."""
    positions = await group.append(5)
    dead_letters = DeadLetters(group.ledger.connection, lambda: str(group.ledger.now_ms))
    for position in positions[:3]:
        dead_letter = DeadLetter(
            event=Event(id=position, type="x.a", subject="s", payload=Raw(b"{}"), time=""), error="", tries=1
        )
        await dead_letters.write(group.workspace, "g", None, dead_letter, 7)
    await dead_letters.retry(group.ledger.origin(), "g", positions[0])
    await group.cursors.record_gap(group.workspace, "g", 3, "0-0", "9-9")
    assert (await group.trim())[0] == 0

    ended = await group.cursors.drop_if_idle(group.ledger.origin(), "g")

    assert (ended.partitions, ended.dead, ended.retrying) == (16, 2, 1)
    found = await group.ledger.check()
    (dropped,) = found.of_type("event.group_dropped")
    assert (dropped.position, dropped.subject) == (ended.position, "g")
    assert dropped.payload == {"group": "g", "partitions": 16, "deadLetters": 2, "retrying": 1}
    of_groups = ("group", "holders", "gaps", "dead_events", "retry")
    assert not [key for key in found.keys if key.startswith(of_groups)]
    assert (await group.trim())[0] == len(found.events)
    with pytest.raises(NotFound):
        await group.cursors.drop_if_idle(group.ledger.origin(), "g")


async def test_a_group_in_use_cannot_be_dropped(group: ConsumerGroup) -> None:
    """A group that has a consumer cannot be dropped, and the error names the consumer."""
    await group.take("a")
    await group.append()
    before = await group.ledger.read()
    with pytest.raises(Conflict, match="served by a") as caught:
        await group.cursors.drop_if_idle(group.ledger.origin(), "g")
    assert caught.value.data["holder"] == "a"
    assert await group.ledger.read() == before

    await group.cursors.leave(group.workspace, "g", "a")
    await group.cursors.register(group.workspace, "one", 1)
    for holder in ("a", "b"):
        await group.cursors.take(group.workspace, "one", holder, LEASE_MS)
    await group.cursors.leave(group.workspace, "one", "a")
    with pytest.raises(Conflict, match="served by b"):
        await group.cursors.drop_if_idle(group.ledger.origin(), "one")
    assert (await group.cursors.drop_if_idle(group.ledger.origin(), "g")).partitions == 16


async def test_a_group_of_dead_consumers_can_be_dropped(group: ConsumerGroup) -> None:
    """A group can be dropped when its leases are over, also after the clock ran backwards."""
    await group.take("a")
    group.ledger.now_ms += LEASE_MS - 1
    with pytest.raises(Conflict):
        await group.cursors.drop_if_idle(group.ledger.origin(), "g")
    group.ledger.now_ms += 1
    assert (await group.cursors.drop_if_idle(group.ledger.origin(), "g")).partitions == 16

    await group.cursors.register(group.workspace, "g")
    await group.take("a")
    group.ledger.now_ms -= HOUR
    assert (await group.cursors.drop_if_idle(group.ledger.origin(), "g")).partitions == 16


async def test_a_reported_position_needs_the_current_term(group: ConsumerGroup) -> None:
    """An external position is reported under the term of a lease; a lower term is refused."""
    await group.cursors.report_position(group.workspace, "record", "a", 2, "5-0")
    with pytest.raises(Stale) as caught:
        await group.cursors.report_position(group.workspace, "record", "b", 1, "9-0")
    assert caught.value.data["current"] == 2
    (lag,) = await group.cursors.lag(group.workspace, "record")
    assert (lag.position, lag.holder, lag.fence) == ("5-0", "a", 2)
    assert await group.cursors.groups(group.workspace) == {"g": 16, "record": 0}


async def test_lag_is_counted(group: ConsumerGroup) -> None:
    """Lag is exact up to 1,000 events and then a lower bound; its age is that of the first unread event."""
    await group.cursors.register(group.workspace, "one", 1)
    positions = await group.append(7)
    (cursor,) = (await group.cursors.take(group.workspace, "one", "a", LEASE_MS)).cursors
    lease = PartitionLease("one", 0, "a", cursor.fence, positions[2])
    await group.cursors.commit(group.workspace, lease, LEASE_MS)
    group.ledger.now_ms = int(positions[3].partition("-")[0]) + 1234

    (lag,) = await group.cursors.lag(group.workspace, "one")
    assert (lag.behind, lag.is_exact, lag.behind_ms, lag.holder) == (4, True, 1234, "a")
    (every, *_) = await group.cursors.lag(group.workspace, "g")
    assert (every.behind, every.holder, every.lease_ms) == (7, "", 0)

    await group.append(1_500)
    (lag,) = await group.cursors.lag(group.workspace, "one")
    assert (lag.behind, lag.is_exact) == (1_000, False)


def test_partitions_use_the_crc16_of_redis_cluster() -> None:
    """A key is always in the same partition, by the CRC16 of Redis Cluster (0x31C3 for 123456789)."""
    assert partition_of("123456789", 1 << 16) == 0x31C3
    assert len({partition_of(f"t-{n}", 16) for n in range(500)}) == 16
    assert {partition_of(f"t-{n}", 1) for n in range(9)} == {0}


async def test_large_events_are_trimmed_before_they_fill_the_store(ledger: Ledger) -> None:
    """A log with more than 256 MiB of large events, such as the output of tasks, is trimmed although it has few."""
    log = ConsumerGroup(ledger)
    meta = f"{prefix(ledger.workspace)}{KEYS['evmeta'].tail}"
    event = (ledger.origin(), TYPE, "s", b'{"text":"%b"}' % (b"x" * 5_000))
    await log.log.append(*event)
    assert await log.trim(events_max=10) == (0, 0)
    assert int(await ledger.connection.command("HINCRBY", meta, "largeBytes", 2**28)) > 2**28 + 5_000
    assert await log.trim(events_max=10) == (1, 0)
    await log.log.append(*event)
    assert await log.trim(events_max=10) == (0, 0)
