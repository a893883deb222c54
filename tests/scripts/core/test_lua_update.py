"""Tests of `update` and `retry`: changes of fields and status, in one step or not at all."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest
from tests.scripts.script_ledger import MINUTE, Ledger

from claudebench.errors import ClaudeBenchError, Conflict, LimitReached, NotFound, Stale, Unauthorized


async def test_an_update_changes_only_the_given_fields(ledger: Ledger) -> None:
    """An update changes the given fields and metadata keys, and nothing else."""
    n = await ledger.create("before", priority=10)
    await ledger.update(n, metadata={"a": 1, "deep": {"x": [], "y": {}}})
    task = await ledger.update(n, text='after "quoted"', priority=0, metadata={"b": 2**60, "a": None})

    assert (task.text, task.priority, task.status) == ('after "quoted"', 0, "pending")
    expected: dict[str, Any] = {"a": None, "deep": {"x": [], "y": {}}, "b": 2**60}
    assert msgspec.json.decode(task.metadata) == expected
    assert msgspec.json.decode((await ledger.get(n)).metadata) == expected
    event_payload = (await ledger.read()).of_type("task.updated")[-1].payload
    assert event_payload["changed"] == ["text", "priority", "metadata"]


SAME: list[dict[str, Any]] = [
    {}, {"text": 'a "b"'}, {"priority": 10}, {"metadata": {}}, {"status": "pending"},
    {"text": 'a "b"', "priority": 10, "status": "pending"},
]  # fmt: skip


@pytest.mark.parametrize("values", SAME, ids=str)
async def test_an_update_with_equal_values_changes_nothing(ledger: Ledger, values: dict[str, Any]) -> None:
    """An update with the present values changes neither the task nor its time, and writes no event."""
    n = await ledger.create('a "b"', priority=10)
    before = await ledger.get(n)
    events = len((await ledger.read()).events)
    ledger.now_ms += 5

    assert await ledger.update(n, **values) == before
    assert len((await ledger.read()).events) == events


@pytest.mark.parametrize(
    "values", [{"text": "other"}, {"metadata": {"k": {"deep": [2**60]}}}, {"priority": 99}], ids=str
)
async def test_a_repeated_update_changes_nothing(ledger: Ledger, values: dict[str, Any]) -> None:
    """A repeated update writes no event; an update back to the former value does."""
    n = await ledger.create(priority=10)
    await ledger.update(n, metadata={"k": 0, "other": 1})
    first = await ledger.update(n, **values)
    ledger.now_ms += 5

    assert await ledger.update(n, **values) == first
    assert len((await ledger.read()).of_type("task.updated")) == 2
    await ledger.update(n, text="a task", priority=10, metadata={"k": 0})
    assert len((await ledger.read()).of_type("task.updated")) == 3
    assert (await ledger.get(n)).text == "a task"


@pytest.mark.parametrize("text", ["a tas", "a task ", "a", 'a task"', 'a task","requires":[]'])
async def test_texts_are_compared_as_a_whole(ledger: Ledger, text: str) -> None:
    """A text that only starts like the present one is a change."""
    n = await ledger.create("a task", requires=["r"])

    assert (await ledger.update(n, text=text)).text == text
    assert (await ledger.get(n)).text == text


async def test_an_equal_value_adds_no_event_to_a_status_change(ledger: Ledger) -> None:
    """A status change with an otherwise equal value writes one event."""
    n = await ledger.create("a task")
    await ledger.update(n, text="a task", status="completed")

    assert [event.type for event in (await ledger.read()).events] == ["task.created", "task.completed"]


async def test_a_new_priority_moves_the_task_in_its_queue(ledger: Ledger) -> None:
    """A new priority moves a free, reserved or claimed task in its queue."""
    low = await ledger.create(priority=10)
    high = await ledger.create(priority=90)
    await ledger.register("w")
    await ledger.update(low, priority=95)
    assert [task.id for task in await ledger.claim("w", 2)] == [f"t-{low}", f"t-{high}"]
    await ledger.update(low, priority=5)
    reserved = await ledger.create()
    await ledger.assign(reserved, "w")
    await ledger.update(reserved, priority=77)


async def test_the_size_of_metadata_is_limited(ledger: Ledger) -> None:
    """Metadata above 64 KiB is refused, and nothing changes."""
    n = await ledger.create()
    await ledger.update(n, metadata={"a": "x" * 40_000})
    with pytest.raises(LimitReached):
        await ledger.update(n, text="not this", metadata={"b": "x" * 40_000})

    assert (await ledger.get(n)).text == "a task"
    await ledger.update(n, metadata={"a": "short", "b": "x" * 40_000})


MOVES = {
    ("pending", "in_progress"): None, ("pending", "completed"): None, ("pending", "failed"): None,
    ("in_progress", "completed"): None, ("in_progress", "failed"): None, ("in_progress", "pending"): Conflict,
    ("completed", "pending"): None, ("completed", "in_progress"): Conflict, ("completed", "failed"): Conflict,
    ("failed", "pending"): None, ("failed", "in_progress"): Conflict, ("failed", "completed"): Conflict,
}  # fmt: skip


@pytest.mark.parametrize(("start", "end", "error"), [(*move, error) for move, error in MOVES.items()])
async def test_only_legal_status_changes_succeed(
    ledger: Ledger, start: str, end: str, error: type[ClaudeBenchError] | None
) -> None:
    """Each pair of states is a legal status change, or is refused without any change."""
    n = await ledger.create()
    if start != "pending":
        await ledger.update(n, status=start)
    before = await ledger.get(n)
    if error is None:
        assert (await ledger.update(n, status=end, text="moved")).status == end
    else:
        with pytest.raises(error):
            await ledger.update(n, status=end, text="moved")
        assert await ledger.get(n) == before


async def test_starting_a_task_makes_the_caller_its_owner(ledger: Ledger) -> None:
    """A caller that starts a task by an update owns it, under the conditions of a claim."""
    n = await ledger.create(requires=["gpu"])
    await ledger.register("w", capacity=1)
    await ledger.register("strong", roles=["gpu"], capacity=1)
    for refused, error in (("nobody", NotFound), ("w", Conflict)):
        with pytest.raises(error):
            await ledger.update(n, worker=refused, status="in_progress")

    task = await ledger.update(n, worker="strong", status="in_progress")
    assert (task.assigned_to, task.epoch, task.attempts) == ("strong", 1, 1)
    with pytest.raises(LimitReached):
        await ledger.update(await ledger.create(), worker="strong", status="in_progress")
    with pytest.raises(Stale):
        await ledger.update(n, worker="w", status="completed")
    assert (await ledger.update(n, worker="strong", epoch=1, status="completed")).status == "completed"


async def test_a_task_started_without_a_name_is_released(ledger: Ledger) -> None:
    """A task that was started without a name can be ended by any caller, and is free again after 15 minutes."""
    n = await ledger.create()
    task = await ledger.update(n, status="in_progress")
    assert (task.assigned_to, task.attempts) == (msgspec.UNSET, 1)
    await ledger.advance(14 * MINUTE)
    assert (await ledger.get(n)).status == "in_progress"
    await ledger.advance(2 * MINUTE)
    assert (await ledger.get(n)).status == "pending"

    await ledger.update(n, status="in_progress")
    await ledger.complete(n)
    assert (await ledger.get(n)).status == "completed"


@pytest.mark.parametrize("how", ["retry", "update"])
async def test_a_retried_task_starts_afresh(ledger: Ledger, how: str) -> None:
    """A retry clears the attempts, the result and the owner, and raises the epoch."""
    await ledger.register("w")
    n = await ledger.create()
    task = await ledger.claimed("w")
    await ledger.complete(n, "w", task.epoch, {"ok": True})
    again = await ledger.retry(n) if how == "retry" else await ledger.update(n, status="pending")

    assert (again.status, again.attempts, again.epoch) == ("pending", 0, task.epoch + 1)
    assert (again.result, again.assigned_to, again.completed_at) == (msgspec.UNSET,) * 3
    with pytest.raises(Stale):
        await ledger.complete(n, "w", task.epoch)
    assert (await ledger.claimed("w")).epoch == task.epoch + 2


async def test_retrying_a_dead_letter_needs_the_operator(ledger: Ledger) -> None:
    """Only the operator can retry a dead letter."""
    n = await ledger.create(max_attempts=1)
    await ledger.register("w")
    await ledger.claimed("w")
    await ledger.fail(n, "w", retryable=True)
    for refused in (ledger.retry(n, operator=False), ledger.update(n, status="pending")):
        with pytest.raises(Unauthorized):
            await refused

    assert (await ledger.retry(n)).dead_letter == msgspec.UNSET


async def test_only_a_finished_task_can_be_retried(ledger: Ledger) -> None:
    """Retrying a pending task is a conflict, and an unknown task is not found."""
    with pytest.raises(Conflict):
        await ledger.retry(await ledger.create())
    with pytest.raises(NotFound):
        await ledger.retry(99)
    with pytest.raises(NotFound):
        await ledger.update(99, text="x")


def test_every_pair_of_states_is_covered() -> None:
    """`MOVES` has each ordered pair of different states."""
    states: list[Any] = ["pending", "in_progress", "completed", "failed"]

    assert MOVES.keys() == {(a, b) for a in states for b in states if a != b}


@pytest.mark.parametrize(
    "asked", [{"status": "completed"}, {"status": "failed"}, {"status": "in_progress"}, {"text": "x"}]
)
async def test_a_former_owner_cannot_update_a_task(ledger: Ledger, asked: dict[str, Any]) -> None:
    """A former owner can neither end nor start nor change a task at its old epoch."""
    await ledger.register("w")
    n = await ledger.create()
    held = await ledger.claimed("w")
    before = await ledger.unassign(n)
    with pytest.raises(Stale):
        await ledger.update(n, worker="w", epoch=held.epoch, **asked)

    assert await ledger.get(n) == before
    await ledger.update(n, epoch=before.epoch, **asked)


async def test_a_former_owner_cannot_reopen_a_task(ledger: Ledger) -> None:
    """A former owner cannot reopen a finished task at its old epoch."""
    await ledger.register("w")
    n = await ledger.create()
    held = await ledger.claimed("w")
    await ledger.unassign(n)
    await ledger.update(n, status="completed")
    with pytest.raises(Stale):
        await ledger.update(n, worker="w", epoch=held.epoch, status="pending")


async def test_a_denied_task_cannot_be_started(ledger: Ledger) -> None:
    """A worker that failed a task cannot start it by an update for 30 s, unless the task is reserved for it."""
    await ledger.register("w", dead_after_ms=60 * MINUTE)
    n = await ledger.create()
    await ledger.claimed("w")
    await ledger.fail(n, "w", retryable=True)
    with pytest.raises(Conflict):
        await ledger.update(n, worker="w", status="in_progress")

    await ledger.assign(n, "w")
    assert (await ledger.update(n, worker="w", status="in_progress")).assigned_to == "w"
    await ledger.fail(n, "w", 3, retryable=True)
    ledger.now_ms += 30_000
    assert (await ledger.update(n, worker="w", status="in_progress")).assigned_to == "w"


@pytest.mark.parametrize("first", ["a", ""])
async def test_a_task_in_progress_cannot_be_started_by_another(ledger: Ledger, first: str) -> None:
    """Starting a task that is in progress is a conflict, except for its owner."""
    n = await ledger.create()
    for each in ("a", "b"):
        await ledger.register(each)
    started = await ledger.update(n, worker=first, status="in_progress")
    with pytest.raises(Conflict):
        await ledger.update(n, worker="b", status="in_progress", text="mine")

    assert await ledger.get(n) == started
    again = await ledger.update(n, worker=first, epoch=started.epoch, status="in_progress")
    assert (again.assigned_to, again.epoch, again.attempts) == (started.assigned_to, started.epoch, 1)


@pytest.mark.parametrize("end", ["completed", "failed"])
async def test_only_the_owner_can_repeat_an_end(ledger: Ledger, end: str) -> None:
    """Only the owner that ended a task can repeat the update."""
    n = await ledger.create()
    for each in ("a", "b"):
        await ledger.register(each)
    await ledger.update(n, worker="a", status="in_progress")
    await ledger.update(n, worker="a", status=end)
    with pytest.raises(Conflict):
        await ledger.update(n, worker="b", status=end)

    assert (await ledger.update(n, worker="a", epoch=1, status=end)).assigned_to == "a"


@pytest.mark.parametrize("end", ["completed", "failed"])
async def test_a_worker_cannot_end_a_task_of_which_it_is_not_the_owner(ledger: Ledger, end: str) -> None:
    """A worker cannot end a pending task that it does not hold; a caller without a name can."""
    await ledger.register("w")
    n = await ledger.create()
    with pytest.raises(Conflict):
        await ledger.update(n, worker="w", status=end)
    await ledger.claimed("w")
    free = await ledger.unassign(n)
    for epoch in ("", free.epoch):
        with pytest.raises(Stale):
            await ledger.update(n, worker="w", epoch=epoch, status=end)

    assert await ledger.get(n) == free
    assert (await ledger.update(n, status=end)).status == end


@pytest.mark.parametrize("end", ["completed", "failed"])
async def test_a_reserved_task_can_be_ended_by_its_instance(ledger: Ledger, end: str) -> None:
    """Only the instance that a task is reserved for can end it."""
    for each in ("a", "b"):
        await ledger.register(each)
    n = await ledger.create()
    await ledger.assign(n, "a")
    for worker in ("", "b"):
        with pytest.raises(Conflict):
            await ledger.update(n, worker=worker, status=end)
    await ledger.unassign(n)
    await ledger.assign(n, "b")
    for worker, error in (("", Conflict), ("a", Stale)):
        with pytest.raises(error):
            await ledger.update(n, worker=worker, status=end)

    assert (await ledger.update(n, worker="b", epoch=3, status=end)).status == end


async def test_a_waiting_task_cannot_be_completed(ledger: Ledger) -> None:
    """A task with an unfinished or failed dependency can fail, but cannot complete."""
    first = await ledger.create()
    n = await ledger.create(depends_on=[first])
    with pytest.raises(Conflict):
        await ledger.update(n, status="completed")
    await ledger.update(first, status="failed")
    with pytest.raises(Conflict):
        await ledger.update(n, status="completed")

    assert (await ledger.update(n, status="failed")).status == "failed"
