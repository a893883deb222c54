"""Tests of `sweep`: it releases the tasks of dead instances in bounded steps, and forgives the store's own pauses."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.scripts.script_ledger import HOUR, MINUTE, SECOND, task_number

if TYPE_CHECKING:
    from tests.scripts.script_ledger import Ledger


async def test_ten_instances_at_a_time(ledger: Ledger) -> None:
    """A sweep marks at most ten instances as offline, with one event each."""
    dead = [f"w{at:02}" for at in range(25)]
    for worker in dead:
        await ledger.register(worker)
        await ledger.create()
        await ledger.claim(worker)
    await ledger.advance(4 * SECOND)

    offline_counts = []
    for _ in range(4):
        ledger.now_ms += SECOND + 1
        await ledger.sweep()
        offline_counts.append(len((await ledger.check()).of_type("instance.offline")))

    assert offline_counts == [10, 20, 25, 25]
    found = await ledger.read()
    assert sorted(found.subjects("instance.offline")) == dead
    assert {row.owner for row in found.tasks.values()} == {""}


async def test_a_hundred_tasks_at_a_time(ledger: Ledger) -> None:
    """A sweep releases at most a hundred tasks of a dead instance."""
    await ledger.hold_tasks("w", 150)
    await ledger.advance(4 * SECOND)

    free = []
    for _ in range(3):
        ledger.now_ms += SECOND
        await ledger.sweep()
        found = await ledger.check()
        free.append(sum(1 for row in found.tasks.values() if not row.owner))

    assert free == [100, 150, 150]
    assert await ledger.state("w") == "OFFLINE"
    assert found.subjects("task.released") == [event.subject for event in found.of_type("task.released")]
    assert len(set(found.subjects("task.released"))) == 150


async def test_offline_is_one_event(ledger: Ledger) -> None:
    """An instance goes offline with one event, however many sweeps release its tasks."""
    await ledger.hold_tasks("w", 150)

    await ledger.advance(10 * SECOND)

    assert (await ledger.read()).subjects("instance.offline") == ["w"]


async def test_an_instance_can_come_back_between_two_sweeps(ledger: Ledger) -> None:
    """An instance that returns before all its tasks are released is a new incarnation and keeps the rest."""
    await ledger.hold_tasks("w", 150)
    await ledger.advance(4 * SECOND)
    ledger.now_ms += SECOND
    await ledger.sweep()
    assert await ledger.state("w") == "OFFLINE"

    beat = await ledger.heartbeat("w")

    assert beat.incarnation == 2
    found = await ledger.check()
    assert sorted(held.id for held in beat.held) == sorted(f"t-{n}" for n, row in found.tasks.items() if row.owner)


async def test_a_hundred_leases_at_a_time(ledger: Ledger) -> None:
    """A sweep ends at most a hundred expired leases."""
    await ledger.register("w", capacity=150, dead_after_ms=HOUR)
    for _ in range(150):
        await ledger.create()
    for _ in range(15):
        await ledger.claim("w", 10, SECOND)

    free = []
    for _ in range(3):
        ledger.now_ms += SECOND
        await ledger.sweep()
        free.append(sum(1 for row in (await ledger.check()).tasks.values() if not row.owner))

    assert free == [100, 150, 150]


async def test_every_changing_command_sweeps(ledger: Ledger) -> None:
    """Every command that changes something also sweeps, so tasks are released without a timer."""
    await ledger.register("living", dead_after_ms=HOUR)
    await ledger.register("w")
    n = await ledger.create()
    await ledger.claim("w")

    for _ in range(5):
        ledger.now_ms += SECOND
        await ledger.create(priority=0)

    assert task_number(await ledger.claimed("living")) == n


async def test_a_repeated_sweep_changes_nothing(ledger: Ledger) -> None:
    """A sweep changes nothing when no instance has died since the last one."""
    await ledger.register("w")
    await ledger.create()
    await ledger.claim("w")
    await ledger.advance(6 * SECOND)
    before = await ledger.read()

    await ledger.sweep()
    await ledger.advance(10 * SECOND)

    after = await ledger.read()
    assert (after.tasks, after.events, after.instances) == (before.tasks, before.events, before.instances)


@pytest.mark.parametrize("absence_ms", [2001, 10 * SECOND, HOUR])
async def test_a_store_pause_takes_no_instance_offline(ledger: Ledger, absence_ms: int) -> None:
    """After a pause of the store, an instance stays alive if it sends a heartbeat within `deadAfterMs`, at most 5 s."""
    deadlines = {"quick": 1000, "worker": 5000, "slow": MINUTE}
    for worker, dead_after_ms in deadlines.items():
        await ledger.register(worker, dead_after_ms=dead_after_ms)
        await ledger.create()
        await ledger.claim(worker)

    ledger.now_ms += absence_ms
    await ledger.sweep()
    ledger.now_ms += 999
    await ledger.sweep()
    for worker in deadlines:
        await ledger.heartbeat(worker)
    await ledger.advance(MINUTE, deadlines)

    found = await ledger.check()
    assert found.of_type("instance.offline") == []
    assert {row.owner for row in found.tasks.values()} == set(deadlines)


async def test_a_silent_instance_is_offline_after_a_pause(ledger: Ledger) -> None:
    """An instance that stays silent after a pause of the store is offline after the rest of its time."""
    await ledger.register("quick", dead_after_ms=1000)
    await ledger.register("worker", dead_after_ms=8000)
    ledger.now_ms += 10 * SECOND
    await ledger.sweep()

    await ledger.advance(900)
    assert (await ledger.read()).of_type("instance.offline") == []
    await ledger.advance(100)
    assert (await ledger.read()).subjects("instance.offline") == ["quick"]
    await ledger.advance(6900)
    assert (await ledger.read()).subjects("instance.offline") == ["quick"]
    await ledger.advance(100)
    assert (await ledger.read()).subjects("instance.offline") == ["quick", "worker"]


async def test_leases_have_a_grace_period(ledger: Ledger) -> None:
    """A lease that expired during a pause of the store can be renewed for 5 s."""
    await ledger.register("w", dead_after_ms=HOUR)
    kept = await ledger.create(priority=60)
    lost = await ledger.create()
    await ledger.claim("w", 2, SECOND)
    ledger.now_ms += 10 * SECOND
    await ledger.sweep()

    await ledger.advance(4 * SECOND)
    await ledger.renew(kept, "w", 1, MINUTE)
    await ledger.advance(SECOND)

    assert ((await ledger.get(kept)).epoch, (await ledger.get(lost)).epoch) == (1, 2)


@pytest.mark.parametrize("step_ms", [10 * MINUTE, -10 * MINUTE, HOUR, -HOUR, -1])
async def test_a_clock_step_takes_no_instance_offline(ledger: Ledger, step_ms: int) -> None:
    """An instance that sends heartbeats keeps its tasks when the clock jumps forwards or back."""
    deadlines = {"quick": 1000, "worker": 5000, "slow": MINUTE}
    for worker, dead_after_ms in deadlines.items():
        await ledger.register(worker, dead_after_ms=dead_after_ms)
        await ledger.create()
        await ledger.claim(worker)
    await ledger.advance(3 * SECOND, deadlines)

    ledger.now_ms += step_ms
    await ledger.sweep()
    await ledger.advance(2 * MINUTE, deadlines)

    found = await ledger.check()
    assert found.of_type("instance.offline") == []
    assert {row.owner for row in found.tasks.values()} == set(deadlines)


@pytest.mark.parametrize("step_ms", [10 * MINUTE, -10 * MINUTE])
@pytest.mark.parametrize("swept_first", [True, False])
async def test_a_clock_step_does_not_hide_a_dead_instance(ledger: Ledger, step_ms: int, swept_first: bool) -> None:  # noqa: FBT001
    """An instance that dies at a clock step is offline after `deadAfterMs` and the grace period."""
    await ledger.register("w", dead_after_ms=5000)
    await ledger.create()
    await ledger.claim("w")
    await ledger.advance(3 * SECOND, ["w"])

    ledger.now_ms += step_ms
    await (ledger.sweep() if swept_first else ledger.heartbeat("w"))
    await ledger.advance(10 * SECOND + 1)

    assert (await ledger.check()).subjects("instance.offline") == ["w"]


async def test_repeated_clock_steps_take_no_instance_offline(ledger: Ledger) -> None:
    """An instance that sends heartbeats stays alive when the clock jumps every few seconds."""
    await ledger.register("w", dead_after_ms=1000)
    await ledger.create()
    await ledger.claim("w")
    for step in (HOUR, -10 * MINUTE, 5 * SECOND, -3 * SECOND, -HOUR, 2 * HOUR):
        ledger.now_ms += step
        await ledger.advance(3 * SECOND, ["w"])

    found = await ledger.check()
    assert found.of_type("instance.offline") == []
    assert found.tasks[1].owner == "w"


async def test_offline_instances_expire_after_a_day(ledger: Ledger) -> None:
    """An OFFLINE instance is deleted after a day."""
    await ledger.register("w")
    await ledger.advance(6 * SECOND)
    assert await ledger.state("w") == "OFFLINE"

    ledger.now_ms += 25 * HOUR
    await ledger.sweep()

    assert (await ledger.check()).indexes.get("offline", {}) == {}
    assert await ledger.connection.command("EXISTS", f"cb:{{{ledger.workspace}}}:inst:w") == 0


async def test_a_death_before_a_clock_step_is_noticed(ledger: Ledger) -> None:
    """The task of an instance that died just before a clock step can be claimed after it."""
    await ledger.register("living", dead_after_ms=5000)
    await ledger.register("dead", dead_after_ms=5000)
    n = await ledger.create()
    await ledger.claim("dead")
    ledger.now_ms += 10 * MINUTE

    await ledger.advance(11 * SECOND, ["living"])

    assert task_number(await ledger.claimed("living")) == n


async def test_leases_move_with_a_clock_that_is_set_back(ledger: Ledger) -> None:
    """A task that was started without an owner while the clock was a year ahead is free after its 15 minutes."""
    n = await ledger.create()
    await ledger.update(n, status="in_progress")
    await ledger.sweep()

    ledger.now_ms -= 365 * 24 * HOUR
    await ledger.advance(16 * MINUTE)

    assert (await ledger.get(n)).status == "pending"
    await ledger.check()


async def test_a_pause_is_no_silence_of_a_working_instance(ledger: Ledger) -> None:
    """An instance that is silent while it works keeps its task when the machine sleeps for hours."""
    await ledger.register("w", dead_after_ms=10 * MINUTE)
    n = await ledger.create()
    await ledger.claim("w")
    await ledger.advance(MINUTE)
    ledger.now_ms += 8 * HOUR

    await ledger.advance(8 * MINUTE)
    assert (await ledger.get(n)).assigned_to == "w"
    await ledger.advance(2 * MINUTE)
    assert (await ledger.check()).subjects("instance.offline") == ["w"]


async def test_postponed_sweeps_are_no_outage(ledger: Ledger) -> None:
    """An instance whose workspace was not swept for minutes still goes offline at its deadline."""
    await ledger.register("w", dead_after_ms=20 * MINUTE)
    for _ in range(20 * 30 - 1):
        ledger.now_ms += 2 * SECOND
        await ledger.instances.sweep(ledger.origin(), may_postpone=True)
    assert (await ledger.read()).subjects("instance.offline") == []

    await ledger.advance(3 * SECOND)

    assert (await ledger.read()).subjects("instance.offline") == ["w"]


async def test_an_outage_after_a_heartbeat_in_a_postponed_workspace_kills_nobody(ledger: Ledger) -> None:
    """A heartbeat does not end the postponement, but its deadline is moved by an outage."""
    await ledger.register("w")
    await ledger.advance(10 * SECOND)
    await ledger.instances.sweep(ledger.origin(), may_postpone=True)
    await ledger.heartbeat("w")

    ledger.now_ms += 30 * SECOND
    await ledger.instances.sweep(ledger.origin(), may_postpone=True)

    assert (await ledger.read()).subjects("instance.offline") == ["w"]  # only the first time


@pytest.mark.parametrize("after_ms", [0, 4 * MINUTE])
async def test_an_outage_right_after_postponed_sweeps_kills_nobody(ledger: Ledger, after_ms: int) -> None:
    """A worker that registers while the sweeps are postponed survives an outage that follows at once."""
    await ledger.instances.sweep(ledger.origin(), may_postpone=True)
    ledger.now_ms += after_ms
    await ledger.register("w")

    ledger.now_ms += 30 * SECOND
    await ledger.instances.sweep(ledger.origin(), may_postpone=True)

    assert (await ledger.read()).subjects("instance.offline") == []
