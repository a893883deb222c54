"""Tests of task retention: finished tasks are deleted after their time, and only their completion is remembered."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.scripts.script_ledger import HOUR, MINUTE

from claudebench.errors import NotFound

if TYPE_CHECKING:
    from tests.scripts.script_ledger import Ledger

DAY = 24 * HOUR


async def finished_task(ledger: Ledger, status: str = "completed", **asked: object) -> int:
    """Create a finished task and return its number."""
    n = await ledger.create(**asked)  # type: ignore[arg-type]
    await ledger.update(n, status=status)
    return n


async def stored(ledger: Ledger) -> set[int]:
    """Check the workspace and return its task numbers."""
    return set((await ledger.check()).tasks)


async def test_finished_tasks_are_deleted_after_their_time(ledger: Ledger) -> None:
    """A finished task is kept for the retention time, to the millisecond; an unfinished one is kept for ever."""
    old = {await finished_task(ledger), await finished_task(ledger, "failed")}
    young = await ledger.create()
    await ledger.register("w", dead_after_ms=10 * DAY)
    held = (await ledger.claim("w"))[0].id
    ledger.now_ms += 7 * DAY - 1
    assert await ledger.retire() == 0
    assert await stored(ledger) == old | {young}

    ledger.now_ms += 1

    assert await ledger.retire() == 2
    assert await stored(ledger) == {young}
    assert (await ledger.get(young)).id == held


async def test_a_second_step_changes_nothing(ledger: Ledger) -> None:
    """A retention step without expired tasks changes nothing."""
    await finished_task(ledger)
    ledger.now_ms += 8 * DAY
    await ledger.retire()
    before = await ledger.read()

    assert await ledger.retire() == 0

    assert await ledger.read() == before


async def test_the_number_of_finished_tasks_is_limited(ledger: Ledger) -> None:
    """Above the limit the tasks that finished first are deleted, whatever their age."""
    first, second, third = [await ledger.create() for _ in range(3)]
    for n in (second, third, first):
        ledger.now_ms += 1
        await ledger.update(n, status="completed")

    assert await ledger.retire(finished_max=2) == 1
    assert await stored(ledger) == {first, third}
    assert await ledger.retire(finished_max=2) == 0


async def test_a_step_deletes_at_most_25_tasks(ledger: Ledger) -> None:
    """A step deletes at most 25 tasks, oldest first."""
    numbers = [await finished_task(ledger) for _ in range(60)]
    ledger.now_ms += 8 * DAY
    await finished_task(ledger)

    steps = [await ledger.retire() for _ in range(4)]

    assert steps == [25, 25, 10, 0]
    assert await stored(ledger) == {numbers[-1] + 1}


async def test_an_expired_task_leaves_no_index_entry(ledger: Ledger) -> None:
    """An expired task leaves no entry in any index, whatever happened to it."""
    await ledger.register("w", dead_after_ms=30 * DAY)
    waited_for = await ledger.create(priority=0)
    waiting = await ledger.create(depends_on=[waited_for])
    dead = await ledger.create(max_attempts=1)
    changed = await ledger.create()
    for task in await ledger.claim("w", 2):
        await ledger.fail(int(task.id[2:]), "w", task.epoch, retryable=True)
    await ledger.unassign((await ledger.assign(changed, "w")) and changed, denied=True)
    await ledger.update(changed, status="completed", metadata={"a": 1}, text="other", priority=9)
    await ledger.update(waiting, status="failed")
    assert (await ledger.get(dead)).dead_letter
    ledger.now_ms += 8 * DAY

    assert await ledger.retire() == 3

    found = await ledger.check()
    assert set(found.tasks) == {waited_for}
    assert not [key for key in found.indexes if key.startswith(("own:", "dead", "finished", "denied:"))]
    assert found.sets == {}


async def test_a_retried_task_is_kept(ledger: Ledger) -> None:
    """Retrying a finished task restarts its retention time."""
    n = await finished_task(ledger)
    ledger.now_ms += 6 * DAY
    await ledger.retry(n)
    ledger.now_ms += 2 * DAY
    assert await ledger.retire() == 0
    await ledger.update(n, status="completed")
    ledger.now_ms += 6 * DAY
    assert await ledger.retire() == 0
    assert await stored(ledger) == {n}


async def test_an_update_does_not_extend_the_retention(ledger: Ledger) -> None:
    """Updating a finished task does not extend its retention."""
    n = await finished_task(ledger)
    ledger.now_ms += 6 * DAY
    await ledger.update(n, text="another word")
    ledger.now_ms += 2 * DAY

    assert await ledger.retire() == 1


async def test_completion_is_remembered_for_ever(ledger: Ledger) -> None:
    """A new task may depend on a completed task that has expired, and is free at once."""
    n = await finished_task(ledger)
    ledger.now_ms += 8 * DAY
    await ledger.retire()

    later = await ledger.create(depends_on=[n])

    assert (await ledger.get(later)).depends_on == [f"t-{n}"]
    await ledger.register("w")
    assert [task.id for task in await ledger.claim("w")] == [f"t-{later}"]


async def test_dependents_are_freed_after_their_dependency_expired(ledger: Ledger) -> None:
    """Dependents that a sweep has yet to free are freed even if their dependency has expired."""
    n = await ledger.create()
    for _ in range(250):
        await ledger.create(depends_on=[n])
    await ledger.update(n, status="completed")
    assert await ledger.retire(finished_max=0) == 1
    assert sum(row.waiting for row in (await ledger.check()).tasks.values()) == 150

    await ledger.advance(MINUTE // 10)

    assert not any(row.waiting for row in (await ledger.check()).tasks.values())


async def test_an_expired_failed_dependency_blocks_for_ever(ledger: Ledger) -> None:
    """The dependents of a failed task stay blocked after it expired, and no new task can depend on it."""
    n = await ledger.create()
    blocked = await ledger.create(depends_on=[n])
    await ledger.update(n, status="failed")
    ledger.now_ms += 8 * DAY
    await ledger.retire()

    assert (await ledger.get(blocked)).blocked is True
    with pytest.raises(NotFound):
        await ledger.create(depends_on=[n])
    await ledger.delete(blocked)
    assert (await ledger.check()).sets == {}


async def test_expired_tasks_differ_from_unknown_ones(ledger: Ledger) -> None:
    """The error for an expired task differs from that for an unknown one, and states whether it was completed."""
    gone = {await finished_task(ledger): "completed", await finished_task(ledger, "failed"): None}
    ledger.now_ms += 8 * DAY
    await ledger.retire()

    for n, status in gone.items():
        with pytest.raises(NotFound) as caught:
            await ledger.get(n)
        assert (caught.value.data["reason"], caught.value.data.get("status")) == ("gone", status)
    with pytest.raises(NotFound) as caught:
        await ledger.get(3)
    assert caught.value.data == {"reason": "unknown", "about": "task"}


async def test_a_step_in_an_empty_workspace_writes_nothing(ledger: Ledger) -> None:
    """A retention step in an empty workspace writes nothing."""
    before = await ledger.connection.command("DBSIZE")

    assert await ledger.retire() == 0

    assert await ledger.connection.command("DBSIZE") == before
