"""Tests of priority aging: the longer a task waits, the more urgent it is."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.scripts.script_ledger import HOUR, MINUTE, SECOND, Ledger, task_number

from claudebench.core.domains.tasks.store import TaskStore

if TYPE_CHECKING:
    from collections.abc import AsyncIterator


@pytest.fixture
async def aging(ledger: Ledger) -> AsyncIterator[Ledger]:
    """A workspace whose waiting tasks gain one point of priority per minute, with one worker."""
    workspace = Ledger(ledger.connection, f"{ledger.workspace}-aging", priority_aging=1)
    await workspace.begin()
    await workspace.register("w", capacity=1000, dead_after_ms=24 * HOUR)
    yield workspace
    await workspace.check()


async def claimed(ledger: Ledger, count: int) -> list[int]:
    """Claim tasks one by one and return their numbers."""
    return [task_number(await ledger.claimed("w")) for _ in range(count)]


async def set_aging(ledger: Ledger, points: int) -> None:
    """Apply another setting, as a server does at its start."""
    await TaskStore(ledger.connection, priority_aging=points).apply_aging(ledger.workspace)


async def test_an_old_task_comes_before_a_more_urgent_new_one(aging: Ledger) -> None:
    """A task that has waited for 31 minutes comes before new tasks that are up to 30 points more urgent."""
    old = await aging.create(priority=50)
    aging.now_ms += 31 * MINUTE
    less = await aging.create(priority=80)
    more = await aging.create(priority=82)

    assert await claimed(aging, 3) == [more, old, less]


async def test_a_task_starts_to_wait_when_it_is_ready(aging: Ledger) -> None:
    """The time in which a task waited for its dependencies, or was finished, does not make it more urgent."""
    first = await aging.create(priority=100)
    reopened = await aging.create(priority=90)
    dependent = await aging.create(priority=50, depends_on=[first])
    assert await claimed(aging, 2) == [first, reopened]
    await aging.complete(reopened, "w", 1)
    aging.now_ms += HOUR
    await aging.complete(first, "w", 1)
    await aging.retry(reopened)
    new = await aging.create(priority=95)

    assert await claimed(aging, 3) == [new, reopened, dependent]


async def test_a_released_task_keeps_its_place(aging: Ledger) -> None:
    """A released task does not go to the end of the queue."""
    first = await aging.create()
    second = await aging.create()
    assert await claimed(aging, 1) == [first]
    aging.now_ms += SECOND
    await aging.release(first, "w", 1)

    assert await claimed(aging, 2) == [first, second]


async def test_a_new_priority_keeps_the_waiting_time(aging: Ledger) -> None:
    """A task whose priority changes has waited since it was created."""
    old = await aging.create(priority=0)
    aging.now_ms += 10 * MINUTE
    new = await aging.create(priority=50)
    await aging.update(old, priority=41)

    assert await claimed(aging, 2) == [old, new]


async def test_lists_are_ordered_by_plain_priority(aging: Ledger) -> None:
    """`task.list` sorts by the priority that the task was given."""
    old = await aging.create(priority=50)
    aging.now_ms += HOUR
    new = await aging.create(priority=60)

    assert [task_number(task) for task in (await aging.list(orderBy="priority")).tasks] == [new, old]


async def test_a_changed_setting_orders_waiting_tasks_again(aging: Ledger) -> None:
    """A server that starts with another setting applies it to all waiting, reserved and denied tasks."""
    old = [await aging.create(priority=10) for _ in range(1_100)]
    await aging.assign(old[1], "w")
    await aging.claimed("w")
    await aging.unassign(old[0], denied=True)
    aging.now_ms += 2 * HOUR
    urgent = await aging.create(priority=90)

    await set_aging(aging, 0)
    await aging.check()
    assert await claimed(aging, 1) == [urgent]
    await aging.release(urgent, "w", 1)
    await set_aging(aging, 1)
    await aging.check()
    assert await claimed(aging, 2) == old[:2]


async def test_tasks_of_a_wrong_clock_are_not_overtaken_for_ever(aging: Ledger) -> None:
    """A task that was created or held while the clock was a year ahead comes before those created after that."""
    await aging.register("other")
    held = await aging.create()
    waiting = await aging.create()
    await aging.claim("other")

    aging.now_ms -= 365 * 24 * HOUR
    await aging.sweep()
    aging.now_ms += SECOND
    await aging.release(held, "other")
    aging.now_ms += SECOND
    await aging.create()

    assert await claimed(aging, 2) == [waiting, held]
    await aging.check()
