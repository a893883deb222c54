"""Task types, and tasks that cannot be claimed before a time."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import TYPE_CHECKING

import pytest
from msgspec import UNSET
from tests.scripts.script_ledger import BEGINNING_MS, HOUR, MINUTE, SECOND, task_number

from claudebench.errors import Conflict, LimitReached

if TYPE_CHECKING:
    from tests.scripts.script_ledger import Ledger

DAY = 24 * HOUR


def moment(ms: int) -> datetime:
    """Return the time `ms` after the start of the test."""
    return datetime.fromtimestamp((BEGINNING_MS + ms) / 1000, UTC)


async def test_a_type_is_done_only_by_instances_that_registered_it(ledger: Ledger) -> None:
    """An instance with types gets only tasks of these types, and one without gets only tasks without a type."""
    await ledger.register("resizer", types=["resize", "crop"], roles=["gpu"])
    await ledger.register("plain", roles=["gpu"])
    other = await ledger.create(type="mail")
    resize = await ledger.create(type="resize")
    crop = await ledger.create(type="crop", requires=["gpu"])
    untyped = await ledger.create(requires=["gpu"])

    assert [task_number(task) for task in await ledger.claim("resizer", 10)] == [resize, crop]
    assert [task_number(task) for task in await ledger.claim("plain", 10)] == [untyped]
    for instance in ("resizer", "plain"):
        with pytest.raises(Conflict, match="type"):
            await ledger.assign(other, instance)


async def test_a_role_is_no_type(ledger: Ledger) -> None:
    """A role with the name of a type does not give an instance the tasks of this type."""
    await ledger.register("w", roles=["resize"])
    await ledger.create(type="resize")

    assert await ledger.claim("w") == []


async def test_the_most_urgent_task_of_several_types_comes_first(ledger: Ledger) -> None:
    """Several tasks that are claimed at once are ordered by priority over all types."""
    await ledger.register("w", types=["a", "b", "c"], capacity=100)
    numbers = {priority: await ledger.create(type="abc"[priority % 3], priority=priority) for priority in range(20)}

    claimed = [task_number(task) for task in await ledger.claim("w", 20)]

    assert claimed == [numbers[priority] for priority in reversed(range(20))]


async def test_the_backlog_names_types_that_no_instance_has(ledger: Ledger) -> None:
    """Tasks with a type that no live instance registered are unserved."""
    await ledger.register("w", types=["crop"])
    await ledger.create(type="crop")
    await ledger.create(type="resize", requires=["gpu"])

    (queue,) = (await ledger.tasks.backlog(ledger.workspace, str(ledger.now_ms))).unserved

    assert (queue.type, queue.requires, queue.tasks) == ("resize", ["gpu"], 1)


@pytest.mark.parametrize("fields", [{"delay_ms": MINUTE}, {"run_at": moment(MINUTE)}])
async def test_a_delayed_task_is_claimed_after_its_delay(ledger: Ledger, fields: dict[str, object]) -> None:
    """A delayed task cannot be claimed, started or reserved before its time, and is an ordinary one after it."""
    await ledger.register("w")
    n = await ledger.create(**fields)  # type: ignore[arg-type]
    assert (await ledger.get(n)).run_at == "2027-01-15T08:01:00.000Z"

    await ledger.advance(MINUTE - 1, ["w"])
    assert await ledger.claim("w") == []
    with pytest.raises(Conflict, match="delayed"):
        await ledger.update(n, worker="w", status="in_progress")
    with pytest.raises(Conflict, match="delayed"):
        await ledger.assign(n, "w")
    await ledger.advance(SECOND, ["w"])

    task = await ledger.claimed("w")
    assert (task.id, task.run_at) == (f"t-{n}", UNSET)
    assert (await ledger.read()).subjects("task.delay_ended") == [f"t-{n}"]


async def test_a_delay_and_a_dependency_must_both_end(ledger: Ledger) -> None:
    """A delayed task with a dependency can be claimed after the later of the two."""
    await ledger.register("w")
    first = await ledger.create()
    late = await ledger.create(delay_ms=MINUTE, depends_on=[first])
    early = await ledger.create(delay_ms=SECOND, depends_on=[first])

    await ledger.advance(2 * SECOND, ["w"])
    assert [task_number(task) for task in await ledger.claim("w", 10)] == [first]
    await ledger.complete(first, "w")
    assert [task_number(task) for task in await ledger.claim("w", 10)] == [early]
    await ledger.advance(MINUTE, ["w"])
    assert [task_number(task) for task in await ledger.claim("w", 10)] == [late]


async def test_a_time_that_has_passed_does_not_delay(ledger: Ledger) -> None:
    """A task whose `runAt` lies in the past can be claimed at once, and one over 366 days ahead is refused."""
    await ledger.register("w")
    n = await ledger.create(run_at=moment(-DAY))
    with pytest.raises(LimitReached, match="366 days"):
        await ledger.create(run_at=moment(367 * DAY))

    assert task_number(await ledger.claimed("w")) == n


async def test_a_delayed_task_can_be_completed_or_deleted(ledger: Ledger) -> None:
    """A delayed task that was completed or deleted does not return to the queue."""
    await ledger.register("w")
    done = await ledger.create(delay_ms=SECOND)
    deleted = await ledger.create(delay_ms=SECOND)
    await ledger.update(done, status="completed")
    await ledger.delete(deleted)

    await ledger.advance(MINUTE, ["w"])

    assert await ledger.claim("w", 10) == []
    assert (await ledger.get(done)).status == "completed"


async def test_many_delays_end_in_steps(ledger: Ledger) -> None:
    """A sweep ends the delays of 100 tasks at most."""
    await ledger.register("w", dead_after_ms=HOUR)
    for _ in range(150):
        await ledger.create(delay_ms=SECOND)

    await ledger.advance(SECOND)
    assert len((await ledger.read()).of_type("task.delay_ended")) == 100
    await ledger.advance(SECOND)
    assert len((await ledger.read()).of_type("task.delay_ended")) == 150


async def test_a_clock_that_is_set_back_keeps_delays(ledger: Ledger) -> None:
    """After the clock is set back by a day, a delay still takes as long, and `runAt` still means the same time."""
    await ledger.register("w", dead_after_ms=HOUR)
    delayed = await ledger.create(delay_ms=MINUTE)
    planned = await ledger.create(run_at=moment(MINUTE))
    await ledger.sweep()

    ledger.now_ms -= DAY
    await ledger.advance(MINUTE + SECOND, ["w"])
    assert [task_number(task) for task in await ledger.claim("w", 10)] == [delayed]
    ledger.now_ms += DAY - MINUTE
    await ledger.advance(MINUTE, ["w"])
    assert [task_number(task) for task in await ledger.claim("w", 10)] == [planned]


async def test_unfinished_tasks_have_at_most_500_types_and_sets_of_roles(ledger: Ledger) -> None:
    """The limit counts delayed tasks, too, and also applies to tasks that are retried."""
    for number in range(250):
        await ledger.create(type=f"type-{number}", delay_ms=SECOND)
        await ledger.create(requires=[f"role-{number}"])
    with pytest.raises(LimitReached, match="types"):
        await ledger.create(requires=["one-more"])
    await ledger.create(type="type-7")

    await ledger.cancel(1)
    await ledger.create(requires=["one-more"])
    with pytest.raises(LimitReached, match="types"):
        await ledger.retry(1)
    with pytest.raises(LimitReached, match="types"):
        await ledger.update(1, status="pending")
