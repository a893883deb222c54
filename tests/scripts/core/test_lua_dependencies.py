"""Tests of dependencies: a task waits until its dependencies complete, and is blocked when one fails."""

from __future__ import annotations

import pytest
from tests.scripts.script_ledger import Ledger, task_number

from claudebench.errors import Conflict, LimitReached, NotFound

MANY = 250


async def complete(ledger: Ledger, n: int) -> None:
    await ledger.update(n, status="completed")


async def claimable(ledger: Ledger) -> list[int]:
    """Return the tasks that a worker can claim, in order, and release them."""
    await ledger.register("w", capacity=1000)
    taken = await ledger.claim("w", 10)
    for task in taken:
        await ledger.release(task_number(task), "w")
    return [task_number(task) for task in taken]


async def test_a_task_waits_for_all_its_dependencies(ledger: Ledger) -> None:
    """A task can be claimed once its last dependency is completed."""
    first = await ledger.create()
    second = await ledger.create()
    waiting = await ledger.create(depends_on=[first, second])
    assert await claimable(ledger) == [first, second]

    await complete(ledger, first)
    assert (await ledger.get(waiting)).waits_for == 1
    assert waiting not in await claimable(ledger)
    await complete(ledger, second)
    assert await claimable(ledger) == [waiting]
    assert (await ledger.read()).subjects("task.unblocked") == [f"t-{waiting}"]


async def test_a_completed_dependency_is_not_waited_for(ledger: Ledger) -> None:
    """A task does not wait for a completed dependency, even if that was deleted since."""
    first = await ledger.create()
    second = await ledger.create()
    for n in (first, second):
        await complete(ledger, n)
    await ledger.delete(first)

    assert (await ledger.get(await ledger.create(depends_on=[first, second]))).status == "pending"
    assert len(await claimable(ledger)) == 1


async def test_an_unknown_dependency_is_refused(ledger: Ledger) -> None:
    """A task can depend only on tasks that exist, so dependencies form no cycle."""
    for number in (1, 4_294_967_296, 10**13):
        with pytest.raises(NotFound):
            await ledger.create(depends_on=[number])

    assert await ledger.total() == 0


@pytest.mark.parametrize("how", ["failed", "deleted"])
async def test_a_failed_or_deleted_dependency_blocks(ledger: Ledger, how: str) -> None:
    """A task with a failed or deleted dependency is blocked, and its event gives the reason."""
    first = await ledger.create()
    other = await ledger.create()
    waiting = await ledger.create(depends_on=[first, other])
    if how == "failed":
        await ledger.update(first, status="failed")
    else:
        await ledger.delete(first)
    await complete(ledger, other)

    task = await ledger.get(waiting)
    assert (task.waits_for, task.blocked) == (1, True)
    assert await claimable(ledger) == []
    (event,) = (await ledger.read()).of_type("task.blocked")
    assert (event.subject, event.payload["dependencyId"]) == (f"t-{waiting}", f"t-{first}")
    assert event.payload["dependencyStatus"] == ("failed" if how == "failed" else "gone")


async def test_a_retried_dependency_unblocks(ledger: Ledger) -> None:
    """Retrying a failed dependency unblocks its dependents, which are free when it completes."""
    first = await ledger.create()
    await ledger.update(first, status="failed")
    waiting = await ledger.create(depends_on=[first])
    assert (await ledger.get(waiting)).blocked

    await ledger.retry(first)
    assert (await ledger.get(waiting)).waits_for == 1
    await complete(ledger, first)
    assert await claimable(ledger) == [waiting]


async def test_many_dependents_are_updated_in_steps(ledger: Ledger) -> None:
    """A script updates a hundred dependents of a finished task, and sweeps update the rest."""
    first = await ledger.create()
    waiting = [await ledger.create(depends_on=[first]) for _ in range(MANY)]
    await ledger.update(first, status="failed")
    await ledger.check()
    await ledger.advance(5_000)
    assert all(row.blocked for n, row in (await ledger.check()).tasks.items() if n != first)

    await ledger.retry(first)
    await complete(ledger, first)
    await ledger.check()
    await ledger.advance(5_000)
    rows = (await ledger.check()).tasks
    assert all((rows[n].waiting, rows[n].blocked) == (0, 0) for n in waiting)


async def test_the_number_of_dependents_is_limited(ledger: Ledger) -> None:
    """The 1,001st dependent of a task is refused."""
    first = await ledger.create()
    for _ in range(1_000):
        await ledger.create(depends_on=[first])
    with pytest.raises(LimitReached):
        await ledger.create(depends_on=[first])


async def test_a_waiting_task_cannot_be_assigned(ledger: Ledger) -> None:
    """A waiting task can neither be assigned nor be started by an update."""
    waiting = await ledger.create(depends_on=[await ledger.create()])
    await ledger.register("w")
    with pytest.raises(Conflict):
        await ledger.assign(waiting, "w")
    with pytest.raises(Conflict):
        await ledger.update(waiting, worker="w", status="in_progress")


async def test_a_waiting_task_can_be_deleted(ledger: Ledger) -> None:
    """Deleting a waiting task deletes its dependencies."""
    first = await ledger.create()
    await ledger.delete(await ledger.create(depends_on=[first]))

    assert (await ledger.check()).sets == {}


async def test_a_dead_letter_blocks_its_dependents(ledger: Ledger) -> None:
    """A task that fails because its attempts are used up blocks its dependents."""
    first = await ledger.create(max_attempts=1)
    waiting = await ledger.create(depends_on=[first])
    await ledger.register("w")
    await ledger.fail(first, "w", (await ledger.claimed("w")).epoch, retryable=True)

    assert (await ledger.get(first)).dead_letter
    assert (await ledger.get(waiting)).blocked
