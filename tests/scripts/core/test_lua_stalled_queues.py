"""Tests that ready tasks that nobody takes are reported, and that patience is no fault."""

from __future__ import annotations

from operator import itemgetter
from typing import TYPE_CHECKING, Any

from tests.scripts.script_ledger import HOUR, MINUTE, task_number

from claudebench.core.domains.tasks.stalled_queues import StalledQueues

if TYPE_CHECKING:
    from tests.scripts.script_ledger import Ledger


async def watch(ledger: Ledger, *living: str, minutes: int = 3) -> list[dict[str, Any]]:
    """Check the queues every half minute, and return the payloads of all events so far."""
    queues = StalledQueues(ledger.connection, lambda: str(ledger.now_ms))
    for _ in range(2 * minutes):
        ledger.now_ms += MINUTE // 2
        for instance in living:
            await ledger.heartbeat(instance)
        await queues.find(ledger.workspace)
    return [event.payload for event in (await ledger.read()).of_type("queue.stalled")]


async def work(ledger: Ledger, worker: str) -> None:
    """Let a worker do the next task."""
    await ledger.complete(task_number(await ledger.claimed(worker)), worker)


async def test_each_stalled_queue_is_reported_once(ledger: Ledger) -> None:
    """A queue is stalled when an idle worker ignores its next task, or when no worker can do it, for a minute."""
    await ledger.register("w", dead_after_ms=HOUR)
    await ledger.create()
    await work(ledger, "w")
    await ledger.create()
    for _ in range(2):
        await ledger.create(type="resize", requires=["gpu"])
    assert await watch(ledger, minutes=1) == []

    found = sorted(await watch(ledger, minutes=2), key=itemgetter("cause"))
    assert found == [
        {"requires": [], "tasks": 1, "waitingMs": 2 * MINUTE, "cause": "ignored"},
        {"type": "resize", "requires": ["gpu"], "tasks": 2, "waitingMs": 2 * MINUTE, "cause": "no_worker"},
    ]
    assert len(await watch(ledger, minutes=9)) == len(found)


async def test_tasks_without_roles_are_stalled_after_their_worker_died(ledger: Ledger) -> None:
    """People may have no worker, but one that died is missing."""
    await ledger.register("w", dead_after_ms=MINUTE)
    await ledger.create()
    assert await watch(ledger, "w") == []

    await ledger.advance(3 * MINUTE)
    (stalled,) = await watch(ledger)
    assert (stalled["cause"], stalled["tasks"]) == ("no_worker", 1)
    queues = StalledQueues(ledger.connection, lambda: str(ledger.now_ms))
    assert await queues.find(ledger.workspace) == 1, "it is still stalled, after it was reported"


async def test_tasks_that_wait_for_good_reason_are_not_reported(ledger: Ledger) -> None:
    """Tasks can wait for busy workers, and for people who have no worker at all."""
    await ledger.create()
    await ledger.create()
    assert await watch(ledger) == []

    await ledger.register("voter", dead_after_ms=HOUR)
    assert await watch(ledger) == []

    await ledger.register("w", capacity=10, dead_after_ms=HOUR)
    await ledger.claimed("w")
    assert await watch(ledger) == []


async def test_a_short_absence_is_not_reported(ledger: Ledger) -> None:
    """Tasks may have waited for long when a busy worker ends its task, is replaced, or wakes up with its machine."""
    await ledger.register("w", roles=["gpu"], capacity=1)
    for _ in range(4):
        await ledger.create(requires=["gpu"])
    assert await watch(ledger, "w", minutes=0) == []
    for _ in range(2):
        task = await ledger.claimed("w")
        assert await watch(ledger, "w") == []
        await ledger.complete(task_number(task), "w")
        assert await watch(ledger, "w", minutes=1) == []

    await ledger.claimed("w")
    assert await watch(ledger, "w") == []
    ledger.now_ms += HOUR
    assert await watch(ledger, minutes=1) == []
