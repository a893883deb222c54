"""Tests of `claim`, `assign` and `create`: which worker gets which task."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.scripts.script_ledger import HOUR, MINUTE, SECOND, task_number

from claudebench.errors import Conflict, LimitReached, NotFound

if TYPE_CHECKING:
    from tests.scripts.script_ledger import Ledger


async def test_highest_priority_first_then_oldest(ledger: Ledger) -> None:
    """Tasks are claimed by priority, and within one priority in the order of their creation."""
    await ledger.register("w", capacity=100)
    created = [(await ledger.create(priority=priority), priority) for priority in (50, 0, 100, 50, 99, 0, 100)]

    claimed = [task_number(await ledger.claimed("w")) for _ in created]

    assert claimed == [n for n, priority in sorted(created, key=lambda each: (-each[1], each[0]))]
    assert await ledger.claim("w") == []


async def test_a_claim_starts_the_task(ledger: Ledger) -> None:
    """A claim sets the owner, counts an attempt, raises the epoch by one and writes one event."""
    await ledger.register("w")
    n = await ledger.create()

    task = await ledger.claimed("w")

    assert (task.status, task.assigned_to, task.attempts, task.epoch) == ("in_progress", "w", 1, 1)
    assert (await ledger.get(n)) == task
    assert (await ledger.read()).subjects("task.claimed") == [f"t-{n}"]


async def test_a_claim_is_limited_by_capacity(ledger: Ledger) -> None:
    """A claim for ten tasks gets as many as the worker's capacity allows, in order."""
    await ledger.register("w", capacity=3)
    created = [await ledger.create() for _ in range(5)]

    assert [task_number(task) for task in await ledger.claim("w", 10)] == created[:3]
    assert await ledger.claim("w", 10) == []

    await ledger.complete(created[0], "w")
    assert [task_number(task) for task in await ledger.claim("w", 10)] == created[3:4]


async def test_a_lowered_capacity_counts_from_the_next_claim(ledger: Ledger) -> None:
    """A worker that registers again with less capacity keeps its tasks and gets no more."""
    await ledger.register("w", capacity=3)
    for _ in range(4):
        await ledger.create()
    await ledger.claim("w", 3)

    await ledger.register("w", capacity=1)

    assert await ledger.claim("w") == []
    assert len((await ledger.heartbeat("w")).held) == 3


async def test_the_claimer_must_be_registered(ledger: Ledger) -> None:
    """An instance that is not registered cannot claim a task."""
    await ledger.create()
    with pytest.raises(NotFound):
        await ledger.claim("nobody")

    await ledger.register("w")
    await ledger.unregister("w")
    with pytest.raises(NotFound):
        await ledger.claim("w")


@pytest.mark.parametrize(
    ("roles", "expected"),
    [
        ((), []),
        (("py",), [["py"]]),
        (("py", "gpu"), [["py"], ["gpu", "py"]]),
        (("p", "y", "gpupy", "python"), []),
        (("a.b", "axb"), [["a.b"]]),
    ],
)
async def test_roles_must_cover_what_a_task_requires(
    ledger: Ledger, roles: tuple[str, ...], expected: list[list[str]]
) -> None:
    """A worker gets only tasks whose required roles it has, each compared as a whole."""
    await ledger.register("w", roles=roles, capacity=100)
    for requires in (["py"], ["gpu", "py"], ["a.b"], ["a", "b"]):
        await ledger.create(requires=requires)

    assert [task.requires for task in await ledger.claim("w", 10)] == expected


async def test_the_best_of_all_role_queues_comes_first(ledger: Ledger) -> None:
    """Priority decides between tasks that require different roles or none."""
    await ledger.register("w", roles=("a", "b"), capacity=100)
    low = await ledger.create(priority=10, requires=["a"])
    high = await ledger.create(priority=90, requires=["b"])
    middle = await ledger.create(priority=50)

    assert [task_number(task) for task in await ledger.claim("w", 10)] == [high, middle, low]


async def test_claiming_a_reserved_task_keeps_its_epoch(ledger: Ledger) -> None:
    """A worker claims its reserved task in order of priority, and the epoch does not change."""
    await ledger.register("w")
    n = await ledger.create()
    urgent = await ledger.create(priority=80)
    epoch = await ledger.assign(n, "w")

    assert task_number(await ledger.claimed("w")) == urgent
    task = await ledger.claimed("w")

    assert (task_number(task), task.epoch, task.attempts) == (n, epoch, 1)


async def test_a_full_worker_can_claim_its_reserved_task(ledger: Ledger) -> None:
    """A reserved task already counts towards capacity, so a full worker can claim it."""
    await ledger.register("w", capacity=1)
    n = await ledger.create()
    _ = await ledger.create(priority=100)
    await ledger.assign(n, "w")

    assert [task_number(task) for task in await ledger.claim("w", 10)] == [n]


async def test_a_reserved_task_is_kept_from_others(ledger: Ledger) -> None:
    """Only the instance that a task is reserved for can claim it."""
    await ledger.register("w")
    await ledger.register("thief")
    await ledger.assign(await ledger.create(), "w")

    assert await ledger.claim("thief", 10) == []


async def test_a_failed_task_is_denied_to_its_worker_for_30_s(ledger: Ledger) -> None:
    """A task that failed with a retry is free for other workers at once, and for the same one after 30 s."""
    await ledger.register("w")
    await ledger.register("other")
    n = await ledger.create()
    await ledger.claim("w")
    assert await ledger.fail(n, "w", retryable=True) == "pending"

    assert await ledger.claim("w") == []
    await ledger.advance(30 * SECOND - 1, ["w", "other"])
    assert await ledger.claim("w") == []
    await ledger.advance(1, ["w", "other"])
    assert task_number(await ledger.claimed("w")) == n

    await ledger.fail(n, "w", retryable=True)
    assert task_number(await ledger.claimed("other")) == n


async def test_a_failed_task_does_not_wait_for_an_empty_queue(ledger: Ledger) -> None:
    """After 30 s, a worker gets a task that it failed before less urgent ones, so new tasks cannot starve it."""
    await ledger.register("w")
    failed = await ledger.create(priority=90)
    await ledger.claim("w")
    await ledger.fail(failed, "w", retryable=True)
    others = [await ledger.create() for _ in range(2)]

    assert task_number(await ledger.claimed("w")) == others[0]
    await ledger.advance(30 * SECOND, ["w"])
    assert task_number(await ledger.claimed("w")) == failed


async def test_a_failed_task_is_free_when_the_clock_is_set_back(ledger: Ledger) -> None:
    """A worker can claim a task again that it failed while the clock was a day ahead."""
    await ledger.register("w")
    n = await ledger.create()
    await ledger.claim("w")
    await ledger.fail(n, "w", retryable=True)

    ledger.now_ms -= 24 * HOUR
    await ledger.advance(30 * SECOND, ["w"])

    assert task_number(await ledger.claimed("w")) == n


async def test_a_claim_skips_denied_tasks(ledger: Ledger) -> None:
    """A claim skips any number of denied tasks at the head of a queue."""
    await ledger.register("w", capacity=100)
    denied = [await ledger.create(priority=90) for _ in range(20)]
    for _ in denied:
        await ledger.claim("w")
    for n in denied:
        await ledger.fail(n, "w", retryable=True)
    urgent = await ledger.create(priority=95)
    rest = [await ledger.create() for _ in range(3)]

    assert [task_number(task) for task in await ledger.claim("w", 10)] == [urgent, *rest]
    assert await ledger.claim("w", 10) == []


async def test_a_task_is_denied_to_its_last_eight_workers(ledger: Ledger) -> None:
    """A task is denied to the last eight workers that failed it, and free for the ninth."""
    workers = [f"w{at}" for at in range(10)]
    for worker in workers:
        await ledger.register(worker)
    n = await ledger.create(max_attempts=100)
    for worker in workers[:9]:
        assert task_number(await ledger.claimed(worker)) == n
        await ledger.fail(n, worker, retryable=True)

    for worker in workers[1:9]:
        assert await ledger.claim(worker) == []
    assert task_number(await ledger.claimed(workers[0])) == n


async def test_a_task_is_free_when_its_lease_ends(ledger: Ledger) -> None:
    """A task claimed with a lease belongs to its owner until the lease ends, and is then free."""
    await ledger.register("w", dead_after_ms=10 * MINUTE)
    await ledger.register("other", dead_after_ms=10 * MINUTE)
    n = await ledger.create()
    await ledger.claimed("w", lease_ms=20 * SECOND)

    await ledger.advance(20 * SECOND - 1, ["w"])
    assert await ledger.claim("other") == []
    await ledger.advance(SECOND, ["w"])

    assert task_number(await ledger.claimed("other")) == n


async def test_assign_reserves_a_task(ledger: Ledger) -> None:
    """An assigned task is pending, belongs to the instance, counts towards its capacity and has a new epoch."""
    await ledger.register("w")
    n = await ledger.create()

    assert await ledger.assign(n, "w") == 1

    task = await ledger.get(n)
    assert (task.status, task.assigned_to, task.attempts) == ("pending", "w", 0)
    assert [held.id for held in (await ledger.heartbeat("w")).held] == [f"t-{n}"]


@pytest.mark.parametrize("state", ["reserved", "in_progress", "completed", "failed"])
async def test_assign_requires_a_free_task(ledger: Ledger, state: str) -> None:
    """A task that is reserved, in progress or finished cannot be assigned, not even to the same instance."""
    await ledger.register("w")
    await ledger.register("other")
    n = await ledger.create()
    if state == "reserved":
        await ledger.assign(n, "w")
    else:
        await ledger.claim("w")
    if state == "completed":
        await ledger.complete(n, "w")
    if state == "failed":
        await ledger.fail(n, "w")
    before = await ledger.get(n)

    for instance in ("w", "other"):
        with pytest.raises(Conflict):
            await ledger.assign(n, instance)

    assert await ledger.get(n) == before


async def test_assign_checks_the_instance(ledger: Ledger) -> None:
    """A task is assigned only to an instance that is alive, has capacity left and has the required roles."""
    n = await ledger.create()
    special = await ledger.create(requires=["gpu"])
    with pytest.raises(NotFound):
        await ledger.assign(n, "nobody")
    with pytest.raises(NotFound):
        await ledger.assign(10**9, "nobody")

    await ledger.register("w", capacity=1)
    with pytest.raises(Conflict, match="roles"):
        await ledger.assign(special, "w")
    await ledger.assign(n, "w")
    with pytest.raises(LimitReached) as refusal:
        await ledger.assign(await ledger.create(), "w")
    assert refusal.value.data == {"reason": "capacity", "limit": 1}

    await ledger.register("dead")
    await ledger.advance(10 * SECOND, ["w"])
    with pytest.raises(Conflict, match="offline"):
        await ledger.assign(await ledger.create(), "dead")


async def test_task_numbers_are_never_reused(ledger: Ledger) -> None:
    """New tasks are pending at epoch 0, and the number of a deleted task is not reused."""
    first = await ledger.create()
    second = await ledger.create(priority=0)
    await ledger.delete(second)
    third = await ledger.create()

    assert (first, second, third) == (1, 2, 3)
    task = await ledger.get(first)
    assert (task.status, task.epoch, task.attempts, task.priority) == ("pending", 0, 0, 50)
    assert (await ledger.read()).subjects("task.created") == ["t-1", "t-2", "t-3"]


async def test_create_refuses_a_full_queue(ledger: Ledger) -> None:
    """The queue limit counts pending tasks, reserved ones included."""
    await ledger.register("w")
    small = type(ledger)(ledger.connection, ledger.workspace, queue_max=2)
    n = await small.create()
    await small.create()
    await small.assign(n, "w")
    with pytest.raises(LimitReached) as refusal:
        await small.create()
    assert refusal.value.data == {"reason": "queue", "limit": 2}

    await small.claim("w")
    await small.create()


async def test_a_claim_ends_after_a_mebibyte(ledger: Ledger) -> None:
    """A claim of many large tasks returns only the first of them, and the others stay in the queue."""
    await ledger.register("w")
    for _ in range(4):
        await ledger.create(description="\x01" * 65_536)  # six bytes each as JSON

    assert [len(await ledger.claim("w", 10)) for _ in range(3)] == [3, 1, 0]
