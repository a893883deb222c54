"""Tests of the guarantees of the three schedulers, on a real store whose clock the tests set."""

from __future__ import annotations

import asyncio
import itertools
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from tests.conformance.delivery_guarantees import table
from tests.conformance.scheduler_guarantees import GUARANTEES
from tests.scripts.script_ledger import HOUR, MINUTE, SECOND, Ledger

from claudebench.core.cluster.leadership import Leadership, StoreElection
from claudebench.core.domains.tasks.schedulers import PLACE, Reservations
from claudebench.core.domains.tasks.stalled_queues import StalledQueues
from claudebench.core.domains.tasks.waiting_claims import WaitingClaims
from claudebench.core.patterns.label import Pattern
from claudebench.core.patterns.state import ComponentStore
from claudebench.core.patterns.switchover import Switchover
from claudebench.core.store.address import StoreAddress
from claudebench.core.store.connection import Connection
from claudebench.core.store.lease import RoleLeases
from claudebench.core.store.pubsub import PubSub
from claudebench.errors import Conflict, Stale
from claudebench.work.domains.backlog.explanation import ExplanationStore

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable

    CheckGuarantee = Callable[[str, bool], None]

LEASE_MS = 2 * SECOND
_numbers = itertools.count(1)


class ScheduledLedger(Ledger):
    """A workspace with one scheduler, and the servers `one` and `two`, which can lead it."""

    def __init__(self, connection: Connection, workspace: str) -> None:
        super().__init__(connection, workspace)
        waiting = WaitingClaims(self.tasks, PubSub(connection.address), self.given_ms)
        self.servers = {
            name: Reservations(
                connection, Leadership(StoreElection(connection, self.given_ms), name), waiting, self.given_ms
            )
            for name in ("one", "two")
        }

    def given_ms(self) -> str:
        """Return the time of the test."""
        return str(self.now_ms)

    async def switch(self, target: Pattern) -> None:
        """Switch the scheduler; no server takes part."""
        components = ComponentStore(self.connection, self.given_ms)
        switchover = Switchover(components, RoleLeases(self.connection, self.given_ms), "test")
        if (await components.show(self.workspace, "scheduler")).desired.strategy != target:
            await switchover.switch(self.origin(), "scheduler", target.value)

    async def schedule(self, *asking: str, server: str = "one") -> None:
        """Let a server reserve tasks, as it does whenever a task becomes ready or a worker finds none."""
        await self.servers[server].place(self.workspace, asking)

    async def take(self, worker: str, count: int = 1) -> list[int]:
        """Claim as a worker that waits: if it finds nothing, the leader is woken, and the worker tries again."""
        if not (tasks := await self.claim(worker, count)):
            await self.schedule(worker)
            tasks = await self.claim(worker, count)
        return [int(task.id[2:]) for task in tasks]


@pytest.fixture
async def ledger(store_socket: str, pattern: Pattern) -> AsyncIterator[ScheduledLedger]:
    """A workspace with the scheduler of the test, whose invariants are checked afterwards."""
    connection = Connection(StoreAddress(socket=store_socket))  # it loads scripts when they are needed
    await connection.open()
    new_ledger = ScheduledLedger(connection, f"s{next(_numbers)}")
    await new_ledger.begin()
    await new_ledger.switch(pattern)
    yield new_ledger
    await new_ledger.check()
    await connection.close()


async def create_many(ledger: ScheduledLedger, count: int) -> list[int]:
    return [await ledger.create() for _ in range(count)]


async def is_held(ledger: ScheduledLedger, worker: str) -> int:
    """Return the number of tasks that are reserved for a worker or in progress by it."""
    return len((await ledger.heartbeat(worker)).held)


async def test_workers_share_tasks(ledger: ScheduledLedger, check_guarantee: CheckGuarantee) -> None:
    """Workers that claim at the same time get each task once, and none beyond their roles and their capacity."""
    for worker in ("a", "b", "c"):
        await ledger.register(worker, capacity=3)
    await ledger.register("gpu", roles=["gpu"], capacity=3)
    plain = await create_many(ledger, 12)
    special = await ledger.create(requires=["gpu"])
    await ledger.schedule()

    async def work(worker: str) -> list[int]:
        return [n for _ in range(5) for n in await ledger.take(worker, 2)]

    taken = dict(zip("abcg", await asyncio.gather(*map(work, ("a", "b", "c", "gpu"))), strict=True))

    everything = [n for tasks in taken.values() for n in tasks]
    check_guarantee(
        "one-worker", len(everything) == len(set(everything)) == 12 and set(everything) <= {*plain, special}
    )
    check_guarantee("capacity", all(len(tasks) == 3 for tasks in taken.values()))
    check_guarantee("roles", special not in taken["a"] + taken["b"] + taken["c"])


async def test_an_empty_claim_reports_a_task_that_awaits_the_leader(ledger: ScheduledLedger) -> None:
    """A worker that runs until the queue is empty can distinguish that from a task that is not assigned yet."""
    await ledger.register("a")
    await ledger.create(requires=["gpu"])
    unsuitable = (await ledger.tasks.claim(ledger.origin("a"), 1, None)).result
    await ledger.create()
    suitable = (await ledger.tasks.claim(ledger.origin("a"), 1, None)).result

    assert not unsuitable.claimed
    assert not unsuitable.awaits_leader
    assert suitable.claimed or suitable.awaits_leader


async def test_an_empty_claim_reports_a_task_that_another_worker_ignores(ledger: ScheduledLedger) -> None:
    """A task that is reserved for an instance that never claims does not look like an empty queue."""
    await ledger.register("idle")
    await ledger.create()
    await ledger.schedule()
    await ledger.register("a")
    result = (await ledger.tasks.claim(ledger.origin("a"), 1, None)).result

    assert result.claimed or result.awaits_leader


async def test_a_worker_dies(ledger: ScheduledLedger, check_guarantee: CheckGuarantee) -> None:
    """Another worker gets the tasks of a dead one, which cannot complete them any more."""
    await ledger.register("a", capacity=4)
    tasks = await create_many(ledger, 4)
    await ledger.schedule()
    started = await ledger.claimed("a") if (await ledger.get(1)).assigned_to else (await ledger.claim("a"))[0]
    await ledger.register("b", capacity=4)
    await ledger.advance(10 * SECOND, living=["b"])

    taken = [n for _ in range(4) for n in await ledger.take("b")]

    check_guarantee("dead-worker", sorted(taken) == tasks)
    with pytest.raises(Stale):
        await ledger.complete(1, "a", started.epoch)
    check_guarantee("fenced-worker", (await ledger.get(1)).status == "in_progress")


async def test_workers_leave(ledger: ScheduledLedger, check_guarantee: CheckGuarantee) -> None:
    """A task that is reserved for one worker after the other does not become a dead letter."""
    n = await ledger.create()
    for _ in range(25):
        await ledger.register("a")
        await ledger.schedule()
        await ledger.unregister("a")

    check_guarantee("leaving", (await ledger.get(n)).status == "pending")


async def test_a_worker_joins(ledger: ScheduledLedger, check_guarantee: CheckGuarantee) -> None:
    """Tasks that wait behind others go to a worker that joins, and tasks that are left alone to one that asks."""
    await ledger.register("a", capacity=8)
    await create_many(ledger, 8)
    await ledger.schedule()
    await ledger.claim("a")
    await ledger.register("b", capacity=8)

    check_guarantee("joining", bool(await ledger.take("b")))
    ledger.now_ms += 2 * SECOND
    rest = [n for _ in range(7) for n in await ledger.take("b")]
    check_guarantee("ignored", len(rest) == 6)


async def test_a_reservation_leaves_no_trace(ledger: ScheduledLedger) -> None:
    """A task that was reserved for another worker before is completed like a new one, and keeps its waiting time."""
    await ledger.register("a", dead_after_ms=MINUTE)
    n = await ledger.create()
    await ledger.schedule()
    await ledger.register("b", dead_after_ms=MINUTE)
    ledger.now_ms += 2 * SECOND
    await ledger.unregister("a")

    assert (await ledger.tasks.backlog(ledger.workspace, ledger.given_ms())).waiting_ms == 2 * SECOND
    assert await ledger.take("b") == [n]
    await ledger.complete(n)


async def test_an_instance_never_claims(ledger: ScheduledLedger) -> None:
    """An instance that takes no tasks, such as one that only votes, delays the first task at most."""
    await ledger.register("a", capacity=8, dead_after_ms=MINUTE)
    await ledger.register("b", capacity=1, dead_after_ms=MINUTE)
    waits = []
    for _ in range(4):
        n = await ledger.create()
        created_ms = ledger.now_ms
        await ledger.schedule()
        while await ledger.take("b") != [n]:
            ledger.now_ms += SECOND // 10
        waits.append(ledger.now_ms - created_ms)
        await ledger.complete(n, "b")

    assert waits[0] <= SECOND
    assert waits[1:] == [0, 0, 0]


async def test_the_clock_is_set_back(ledger: ScheduledLedger) -> None:
    """A task that its worker does not start still goes to another one."""
    await ledger.register("a", dead_after_ms=HOUR)
    n = await ledger.create()
    await ledger.schedule()
    await ledger.register("b", dead_after_ms=HOUR)
    ledger.now_ms -= HOUR
    await ledger.sweep()
    await ledger.schedule()
    ledger.now_ms += 2 * SECOND

    assert await ledger.take("b") == [n]


async def test_load_is_even(ledger: ScheduledLedger, check_guarantee: CheckGuarantee, pattern: Pattern) -> None:
    """One worker asks for all tasks; with a leader, it gets its part by capacity."""
    await ledger.register("a", capacity=8)
    await ledger.register("b", capacity=4)
    first, *_ = await create_many(ledger, 6)
    await ledger.schedule()
    found = await ExplanationStore(ledger.connection).explain(ledger.workspace, first, ledger.given_ms())
    assert ("The scheduler reserved it for a" in found.explanation) == (pattern is not Pattern.DISTRIBUTED)

    taken = await ledger.claim("a", 8)

    check_guarantee("even", len(taken) == 4)
    assert await is_held(ledger, "b") == (0 if pattern is Pattern.DISTRIBUTED else 2)


async def test_an_urgent_task_arrives(ledger: ScheduledLedger, check_guarantee: CheckGuarantee) -> None:
    """A reserved task is started before a more urgent one that came later, if the worker has no room left."""
    await ledger.register("a", capacity=2)
    await create_many(ledger, 2)
    await ledger.schedule()
    urgent = await ledger.create(priority=90)

    check_guarantee("urgent", await ledger.take("a") == [urgent])


async def test_there_is_no_leader(ledger: ScheduledLedger, check_guarantee: CheckGuarantee, pattern: Pattern) -> None:
    """Without a leader, only the centralized scheduler keeps tasks from workers, and `task.why` says so."""
    await ledger.register("a")
    n = await ledger.create()
    found = await ExplanationStore(ledger.connection).explain(ledger.workspace, n, ledger.given_ms())

    assert found.reason == ("leader" if pattern is Pattern.CENTRALIZED else "next")
    assert ("no server leads" in found.explanation) == (pattern is Pattern.CENTRALIZED)
    check_guarantee("leaderless", bool(await ledger.claim("a")))


async def test_a_worker_takes_no_more_tasks(ledger: ScheduledLedger) -> None:
    """A task that an idle worker ignores is reported, whether the scheduler reserved it or not."""
    await ledger.register("a", dead_after_ms=HOUR)
    await ledger.create()
    (done,) = await ledger.take("a")
    await ledger.complete(done)
    await ledger.create()
    await ledger.schedule()
    for _ in range(4):
        ledger.now_ms += MINUTE // 2
        await StalledQueues(ledger.connection, ledger.given_ms).find(ledger.workspace)

    (event,) = (await ledger.read()).of_type("queue.stalled")
    assert event.payload["cause"] == "ignored"


async def test_people_overrule_the_scheduler(ledger: ScheduledLedger, check_guarantee: CheckGuarantee) -> None:
    """Reservations by the scheduler bind workers only."""
    await ledger.register("a")
    await ledger.register("b")
    await create_many(ledger, 4)
    await ledger.schedule()
    await ledger.assign(1, "a")
    with pytest.raises(Conflict):
        await ledger.assign(1, "b")
    await ledger.cancel(2)
    await ledger.delete(3)
    await ledger.update(4, status="completed")

    left = [await ledger.get(n) for n in (1, 2, 4)]
    check_guarantee("overruled", [task.status for task in left] == ["pending", "cancelled", "completed"])


async def test_a_session_asks_for_a_task(ledger: ScheduledLedger, check_guarantee: CheckGuarantee) -> None:
    """A session is never assigned a task, and can take one that waits behind others."""
    await ledger.register("a", capacity=4)
    await ledger.register("claude-1", dead_after_ms=MINUTE)
    await ledger.connection.command("HSET", f"cb:{{{ledger.workspace}}}:session:claude-1", "id", "x")
    await create_many(ledger, 4)
    await ledger.schedule()
    assert await is_held(ledger, "claude-1") == 0
    ledger.now_ms += 2 * SECOND

    check_guarantee("sessions", bool(await ledger.claim("claude-1")))


async def test_the_scheduler_is_switched(
    ledger: ScheduledLedger, check_guarantee: CheckGuarantee, pattern: Pattern
) -> None:
    """After a switchover, reserved tasks are free, and the former leader reserves no more."""
    await ledger.register("a")
    await ledger.register("b")
    await create_many(ledger, 4)
    await ledger.schedule()
    former = await ledger.servers["one"].leadership.lead(ledger.workspace)
    assert former
    await ledger.switch(Pattern.DISTRIBUTED)
    await ledger.servers["two"].withdraw(ledger.workspace)
    await ledger.schedule()

    check_guarantee("switching", len(await ledger.claim("b", 4)) == 4)
    await ledger.switch(pattern)
    await ledger.create()
    ledger.now_ms += LEASE_MS + 1
    await ledger.schedule(server="two")
    arguments = (*ledger.origin().script_arguments, former.owner, former.term, "")
    with pytest.raises(Stale):
        await ledger.connection.run(PLACE, ledger.workspace, *arguments)
    check_guarantee("fenced-server", await is_held(ledger, "a") == (pattern is not Pattern.DISTRIBUTED))


def test_the_reference_page_has_the_table() -> None:
    """The table of the reference page is the one that these tests confirm."""
    promised = {(name, pattern): pattern in each.kept_by for name, each in GUARANTEES.items() for pattern in Pattern}
    assert table(promised, GUARANTEES) in Path("docs/reference/schedulers.md").read_text()
