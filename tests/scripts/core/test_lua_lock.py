"""Tests of locks and of the election of a leader, on a clock that the test sets."""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, ClassVar

import pytest
from tests.scripts.script_ledger import HOUR, SECOND
from tests.support.consensus import BOTH_ENGINES

from claudebench.core.cluster.leadership import LEASE_MS, CurrentLeader, Leadership, StoreElection
from claudebench.core.domains.coordination.locks import LISTED_MAX, LockOwner, LockTable
from claudebench.core.store.keys import KEYS, prefix
from claudebench.errors import LimitReached, Stale

if TYPE_CHECKING:
    from tests.scripts.script_ledger import Ledger
    from tests.support.consensus import Decisions

LEASE = 10 * SECOND
DAY = 24 * HOUR
LOCKS_MAX = 10_000


class WorkspaceLocks:
    """The locks of a test's workspace, on the clock of its ledger."""

    def __init__(self, ledger: Ledger, table: LockTable) -> None:
        self.ledger = ledger
        self.table = table

    async def acquire(self, who: str, name: str = "deploy", term: int | None = None) -> LockOwner:
        """Try to take a lock, and return its holder."""
        return (await self.table.acquire(self.ledger.origin(who), name, term, LEASE)).result

    async def release(self, who: str, name: str = "deploy", term: int | None = None) -> int:
        """Release a lock and return its term."""
        return (await self.table.release(self.ledger.origin(who), name, term)).result

    async def names(self) -> list[str]:
        """Return the names of the locks that are held."""
        return [each.name for each in (await self.table.list(self.ledger.workspace, str(self.ledger.now_ms))).locks]


class CountedElection(StoreElection):
    """Counts the calls to the store by server."""

    calls: ClassVar[Counter[str]] = Counter()

    async def take(self, workspace: str, server: str, *elected: int) -> CurrentLeader:
        """Call the store."""
        self.calls[server] += 1
        return await super().take(workspace, server, *elected)


@pytest.fixture
def locks(ledger: Ledger, decisions: Decisions) -> WorkspaceLocks:
    return WorkspaceLocks(ledger, decisions.locks)


@BOTH_ENGINES
async def test_a_lock_has_one_holder_until_its_lease_ends(locks: WorkspaceLocks) -> None:
    """Another instance gets the lock when the lease ends, not a millisecond earlier, and with a higher term."""
    assert await locks.acquire("a") == LockOwner("a", 1, LEASE)
    locks.ledger.now_ms += LEASE - 1
    assert await locks.acquire("b") == LockOwner("a", 1, 1)
    locks.ledger.now_ms += 1
    assert await locks.names() == []
    assert await locks.acquire("b") == LockOwner("b", 2, LEASE)

    events = (await locks.ledger.read()).of_type("lock.acquired")
    assert [each.payload.get("previousEndMs") for each in events] == [None, locks.ledger.now_ms]


@BOTH_ENGINES
async def test_a_renewal_keeps_the_term(locks: WorkspaceLocks) -> None:
    """The holder extends its lease without a new term or an event, even after the end if nobody took the lock."""
    await locks.acquire("a")
    for pause_ms in (LEASE - 1, 2 * LEASE):
        locks.ledger.now_ms += pause_ms
        assert await locks.acquire("a", term=1) == LockOwner("a", 1, LEASE)
        assert await locks.acquire("b") == LockOwner("a", 1, LEASE)

    assert len((await locks.ledger.read()).of_type("lock.acquired")) == 1


@BOTH_ENGINES
async def test_a_lost_lock_cannot_be_renewed_or_released(locks: WorkspaceLocks) -> None:
    """A former holder is refused, also after the lock is free again, and although it could take it anew."""
    await locks.acquire("a")
    locks.ledger.now_ms += LEASE
    await locks.acquire("b")
    with pytest.raises(Stale, match="held by b") as refused:
        await locks.acquire("a", term=1)
    assert refused.value.data["current"] == 2
    with pytest.raises(Stale, match="held by b"):
        await locks.release("a")
    assert await locks.release("b") == 2
    with pytest.raises(Stale, match="is free"):
        await locks.acquire("a", term=1)
    with pytest.raises(Stale, match="is free"):
        await locks.release("b")
    again = await locks.acquire("a")
    assert (again.holder, again.term > 2, again.left_ms) == ("a", True, LEASE)
    with pytest.raises(Stale):
        await locks.release("a", term=1)


async def test_terms_of_a_deleted_lock_do_not_start_again(locks: WorkspaceLocks) -> None:
    """A lock that ended a day ago is deleted by new locks, and its next holder still gets a higher term."""
    await locks.acquire("a")
    locks.ledger.now_ms += LEASE + DAY
    await locks.acquire("b", "other")
    key = f"{prefix(locks.ledger.workspace)}{KEYS['locks'].tail}"
    assert await locks.ledger.connection.command("HKEYS", key) == [b"other"]
    assert (await locks.acquire("b")).term == 3


async def test_at_most_ten_thousand_locks_are_held(locks: WorkspaceLocks) -> None:
    """A further lock is refused until a lease has ended; the limit is named, and a list is bounded."""
    start = prefix(locks.ledger.workspace)
    end_ms = locks.ledger.now_ms + LEASE
    ages = [each for n in range(LOCKS_MAX) for each in (end_ms, f"lock-{n}")]
    held = [each for n in range(LOCKS_MAX) for each in (f"lock-{n}", f"a 1 {LEASE}")]
    await locks.ledger.connection.command("ZADD", start + KEYS["lockage"].tail, *ages)
    await locks.ledger.connection.command("HSET", start + KEYS["locks"].tail, *held)
    with pytest.raises(LimitReached) as refused:
        await locks.acquire("b")
    assert refused.value.data == {"reason": "locks", "limit": LOCKS_MAX}
    listed = await locks.table.list(locks.ledger.workspace, str(locks.ledger.now_ms))
    assert (len(listed.locks), listed.total) == (LISTED_MAX, LOCKS_MAX)

    locks.ledger.now_ms += LEASE
    assert (await locks.acquire("b")).holder == "b"


@BOTH_ENGINES
async def test_a_clock_that_was_set_back_does_not_extend_a_lock(locks: WorkspaceLocks) -> None:
    """After the clock was set back, a lock is free after at most the length of its lease."""
    await locks.acquire("a")
    locks.ledger.now_ms -= HOUR
    assert await locks.acquire("b") == LockOwner("a", 1, LEASE)
    locks.ledger.now_ms += LEASE
    assert (await locks.acquire("b")).holder == "b"


@BOTH_ENGINES
async def test_a_leader_is_replaced_when_its_lease_ends(ledger: Ledger, decisions: Decisions) -> None:
    """Another server leads from the end of the lease on, and not a millisecond earlier, as its event proves."""
    election = decisions.election
    assert await election.take(ledger.workspace, "a") == ("a", 1, LEASE_MS)
    ledger.now_ms += LEASE_MS - 1
    assert await election.take(ledger.workspace, "b") == ("a", 1, 1)
    ledger.now_ms += 1
    assert await election.take(ledger.workspace, "b") == ("b", 2, LEASE_MS)

    elections = (await ledger.read()).of_type("leader.elected")
    assert [each.payload.get("previousEndMs") for each in elections] == [None, ledger.now_ms]


async def test_the_terms_of_one_holder_do_not_overlap(locks: WorkspaceLocks) -> None:
    """If a failover of the store gives a lock's holder a new term, its former lease ends at that moment."""
    ledger = locks.ledger
    await locks.acquire("a")
    await ledger.connection.command("HSET", prefix(ledger.workspace) + KEYS["meta"].tail, "floor", 100, "lockTerm", 100)

    assert await locks.acquire("a") == LockOwner("a", 101, LEASE)

    events = (await ledger.read()).of_type("lock.acquired")
    assert [each.payload.get("previousEndMs") for each in events] == [None, ledger.now_ms]


async def test_the_terms_of_one_leader_do_not_overlap(ledger: Ledger) -> None:
    """If a restart of the store gives the leader a new term, its former lease ends at that moment."""
    election = StoreElection(ledger.connection, lambda: str(ledger.now_ms))
    await election.take(ledger.workspace, "a")
    await ledger.connection.command("HSET", prefix(ledger.workspace) + KEYS["meta"].tail, "roleFloor", 100)

    assert await election.take(ledger.workspace, "a") == ("a", 100, LEASE_MS)
    assert (await ledger.read()).of_type("leader.elected")[-1].payload["previousEndMs"] == ledger.now_ms


async def test_a_server_that_leads_needs_few_calls(ledger: Ledger) -> None:
    """Of several servers that ask all the time, one leads. Each calls the store three times during a lease."""
    election = CountedElection(ledger.connection, lambda: str(ledger.now_ms))
    election.calls.clear()  # of the run on another engine
    servers = [Leadership(election, name, lambda: ledger.now_ms / SECOND) for name in "ab"]
    for _ in range(20):
        assert [bool(await each.lead(ledger.workspace)) for each in servers] == [True, False]
        ledger.now_ms += LEASE_MS // 20

    assert election.calls == {"a": 3, "b": 3}
