"""Tests of `complete`, `fail`, `release`, `renew`, `unassign` and `delete`: who may end or give back a task."""

from __future__ import annotations

from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Any

import pytest
from tests.scripts.script_ledger import MINUTE, SECOND, task_number

from claudebench.errors import ClaudeBenchError, Conflict, NotFound, Stale

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable

    from tests.scripts.invariants import Snapshot
    from tests.scripts.script_ledger import Ledger

    Command = Callable[[Ledger, int, str, int | str], Awaitable[Any]]

COMMANDS: dict[str, Command] = {
    "complete": lambda ledger, n, worker, epoch: ledger.complete(n, worker, epoch, {"late": True}),
    "fail": lambda ledger, n, worker, epoch: ledger.fail(n, worker, epoch),
    "retry": lambda ledger, n, worker, epoch: ledger.fail(n, worker, epoch, retryable=True),
    "release": lambda ledger, n, worker, epoch: ledger.release(n, worker, epoch),
    "renew": lambda ledger, n, worker, epoch: ledger.renew(n, worker, epoch),
}
STATUS_AFTER = {
    "complete": "completed",
    "fail": "failed",
    "retry": "pending",
    "release": "pending",
    "renew": "in_progress",
}
every_command = pytest.mark.parametrize("command", COMMANDS)


def state_without_heartbeats(found: Snapshot) -> tuple[object, ...]:
    """Return what a refused command must not change: everything but heartbeat times."""
    indexes = {key: index for key, index in found.indexes.items() if key != "alive"}
    return found.tasks, indexes, found.hashes, found.events


@asynccontextmanager
async def refused(ledger: Ledger, error: type[ClaudeBenchError]) -> AsyncIterator[None]:
    """Require an error, and that nothing changed."""
    before = state_without_heartbeats(await ledger.read())
    with pytest.raises(error) as refusal:
        yield
    assert refusal.value.outcome == "not_done"
    assert state_without_heartbeats(await ledger.read()) == before


async def reclaimed_task(ledger: Ledger) -> int:
    """Create a task that `late` held at epoch 1 and that `w` holds at epoch 3."""
    await ledger.register("w", dead_after_ms=10 * MINUTE)
    await ledger.register("late", dead_after_ms=10 * MINUTE)
    n = await ledger.create()
    await ledger.claimed("late")
    await ledger.unassign(n)
    assert (await ledger.claimed("w")).epoch == 3
    return n


@every_command
@pytest.mark.parametrize("fence", [("w", 1), ("w", ""), ("", 1), ("", "")])
async def test_the_owner_controls_its_task(ledger: Ledger, command: str, fence: tuple[str, int | str]) -> None:
    """The owner of a task may name itself, the epoch, both, or neither if the task was never released."""
    await ledger.register("w")
    n = await ledger.create()
    await ledger.claim("w")

    await COMMANDS[command](ledger, n, *fence)

    assert (await ledger.get(n)).status == STATUS_AFTER[command]


@every_command
@pytest.mark.parametrize(
    "fence", [("late", 1), ("late", 3), ("late", ""), ("w", 1), ("w", 2), ("w", 4), ("", 1), ("", "")]
)
async def test_a_former_owner_is_stale(ledger: Ledger, command: str, fence: tuple[str, int | str]) -> None:
    """A former owner or a wrong epoch gets -32012 with the current epoch, and changes nothing."""
    n = await reclaimed_task(ledger)

    async with refused(ledger, Stale):
        await COMMANDS[command](ledger, n, *fence)

    with pytest.raises(Stale) as refusal:
        await COMMANDS[command](ledger, n, *fence)
    assert refusal.value.data["current"] == 3


@every_command
@pytest.mark.parametrize("fence", [("late", 1), ("late", ""), ("", 1), ("", "")])
async def test_a_released_task_has_no_owner(ledger: Ledger, command: str, fence: tuple[str, int | str]) -> None:
    """After a release, the former owner is stale, and a caller without a name is refused."""
    await ledger.register("late")
    n = await ledger.create()
    await ledger.claim("late")
    await ledger.release(n, "late", 1)

    async with refused(ledger, Stale if fence != ("", "") else Conflict):
        await COMMANDS[command](ledger, n, *fence)


@every_command
async def test_a_task_that_was_never_claimed_cannot_be_ended(ledger: Ledger, command: str) -> None:
    """A command on a task that was never claimed is -32011 for every caller."""
    await ledger.register("w")
    n = await ledger.create()

    for fence in (("", ""), ("w", ""), ("w", 0)):
        async with refused(ledger, Conflict):
            await COMMANDS[command](ledger, n, *fence)


@every_command
async def test_an_unknown_task_is_not_found(ledger: Ledger, command: str) -> None:
    """A command on a task that does not exist is -32010."""
    async with refused(ledger, NotFound):
        await COMMANDS[command](ledger, 4711, "w", 1)


@pytest.mark.parametrize(
    ("end", "command"),
    [("complete", command) for command in COMMANDS if command != "complete"]
    + [("fail", command) for command in ("complete", "release", "renew")],
)
async def test_a_finished_task_cannot_change(ledger: Ledger, end: str, command: str) -> None:
    """A finished task refuses every other command with -32011, also from its owner."""
    await ledger.register("w")
    n = await ledger.create()
    await ledger.claim("w")
    await COMMANDS[end](ledger, n, "w", 1)

    for fence in (("w", 1), ("w", ""), ("", 1), ("", ""), ("other", 1)):
        async with refused(ledger, Conflict):
            await COMMANDS[command](ledger, n, *fence)


@pytest.mark.parametrize("end", ["complete", "fail"])
@pytest.mark.parametrize("fence", [("w", 1), ("w", ""), ("", 1)])
async def test_a_repeated_end_changes_nothing(ledger: Ledger, end: str, fence: tuple[str, int | str]) -> None:
    """Repeating `complete` or `fail` as the owner succeeds, adds no event and keeps the first result."""
    await ledger.register("w")
    n = await ledger.create()
    await ledger.claim("w")
    await (ledger.complete(n, *fence, result={"first": 1}) if end == "complete" else ledger.fail(n, *fence))
    before = state_without_heartbeats(await ledger.read())

    ledger.now_ms += SECOND
    await COMMANDS[end](ledger, n, *fence)

    assert state_without_heartbeats(await ledger.read()) == before


@pytest.mark.parametrize("end", ["complete", "fail"])
async def test_only_the_owner_can_repeat_an_end(ledger: Ledger, end: str) -> None:
    """Repeating `complete` or `fail` as another instance, with another epoch or without a name is refused."""
    await ledger.register("w")
    n = await ledger.create()
    await ledger.claim("w")
    await COMMANDS[end](ledger, n, "w", 1)

    for fence, error in ((("other", 1), Conflict), (("", ""), Conflict), (("w", 2), Stale), (("w", 0), Stale)):
        async with refused(ledger, error):
            await COMMANDS[end](ledger, n, *fence)


@pytest.mark.parametrize("command", ["complete", "fail", "retry", "release"])
async def test_a_reserved_task_can_be_ended_by_its_instance(ledger: Ledger, command: str) -> None:
    """Only the instance that a task is reserved for may complete, fail or release it."""
    await ledger.register("w")
    n = await ledger.create()
    await ledger.assign(n, "w")
    async with refused(ledger, Stale):
        await COMMANDS[command](ledger, n, "other", 1)

    await COMMANDS[command](ledger, n, "w", 1)

    assert (await ledger.get(n)).status == STATUS_AFTER[command]
    assert (await ledger.get(n)).attempts == 0


async def test_a_reserved_task_has_no_lease_to_renew(ledger: Ledger) -> None:
    """Renewing a reserved task is -32011, because it is not in progress."""
    await ledger.register("w")
    n = await ledger.create()
    await ledger.assign(n, "w")

    async with refused(ledger, Conflict):
        await ledger.renew(n, "w", 1)


@pytest.mark.parametrize("result", [0, False, "", None, [], {}, {"a": [1, 2]}])
async def test_results_are_stored_unchanged(ledger: Ledger, result: object) -> None:
    """A task completes with any JSON result or none, and empty lists stay lists."""
    await ledger.register("w")
    n = await ledger.create()
    await ledger.claim("w")

    await ledger.complete(n, "w", 1, result)

    task = await ledger.get(n)
    assert task.status == "completed"
    assert (await ledger.read()).of_type("task.completed")[0].payload["result"] == result


async def test_the_event_states_whether_an_epoch_was_given(ledger: Ledger) -> None:
    """The event of a completion states whether the caller gave an epoch."""
    await ledger.register("w")
    for epoch in (1, ""):
        n = await ledger.create()
        await ledger.claim("w")
        await ledger.complete(n, "w", epoch)

    assert [event.payload["fenced"] for event in (await ledger.read()).of_type("task.completed")] == [True, False]


async def test_a_failure_without_retry_is_final(ledger: Ledger) -> None:
    """A task that fails without a retry keeps its error and is no dead letter."""
    await ledger.register("w")
    n = await ledger.create()
    await ledger.claim("w")

    assert await ledger.fail(n, "w", 1) == "failed"

    found = await ledger.read()
    assert found.tasks[n].status == "failed"
    assert not found.tasks[n].dead
    assert bytes((await ledger.get(n)).error or b"") == b'"it broke"'


async def test_a_task_without_attempts_left_is_a_dead_letter(ledger: Ledger) -> None:
    """A task that failed as often as it has attempts is a dead letter and cannot be claimed."""
    workers = ["a", "b", "c", "d"]
    for worker in workers:
        await ledger.register(worker)
    n = await ledger.create(max_attempts=3)

    for worker, after in zip(workers, ("pending", "pending", "failed"), strict=False):
        assert task_number(await ledger.claimed(worker)) == n
        assert await ledger.fail(n, worker, retryable=True) == after

    found = await ledger.read()
    assert (found.tasks[n].attempts, found.tasks[n].dead) == (3, True)
    assert list(found.indexes["dead"]) == [str(n)]
    assert await ledger.claim("d") == []


async def test_a_task_that_kills_its_workers_is_a_dead_letter(ledger: Ledger) -> None:
    """A task whose owners died ten times is a dead letter; a task that was released ten times is not."""
    killer = await ledger.create(priority=100, max_attempts=3)
    spared = await ledger.create(max_attempts=3)
    await ledger.register("living", capacity=1, dead_after_ms=10 * MINUTE)
    for at in range(10):
        await ledger.register(f"w{at}", capacity=1)
        assert task_number(await ledger.claimed(f"w{at}")) == killer
        assert task_number(await ledger.claimed("living")) == spared
        await ledger.release(spared, "living")
        await ledger.advance(6 * SECOND, ["living"])

    found = await ledger.read()
    assert (found.tasks[killer].status, found.tasks[killer].dead) == ("failed", True)
    assert (found.tasks[spared].status, found.tasks[spared].attempts) == ("pending", 0)


@pytest.mark.parametrize("claimed_first", [True, False])
@pytest.mark.parametrize("how", ["release", "unassign"])
async def test_a_released_task_gets_its_attempt_back(ledger: Ledger, how: str, claimed_first: bool) -> None:  # noqa: FBT001
    """A released or unassigned task is free with a new epoch, and the attempt does not count."""
    await ledger.register("w")
    n = await ledger.create()
    await (ledger.claim("w") if claimed_first else ledger.assign(n, "w"))

    back = await (ledger.release(n, "w", 1) if how == "release" else ledger.unassign(n))

    assert (back.status, back.epoch, back.attempts) == ("pending", 2, 0)
    assert (await ledger.read()).tasks[n].owner == ""
    assert (await ledger.claimed("w")).epoch == 3


async def test_unassign_can_deny_the_task_to_its_owner(ledger: Ledger) -> None:
    """A task that is unassigned with `denied` is free for others at once, and for its former owner after 30 s."""
    await ledger.register("w", dead_after_ms=10 * MINUTE)
    await ledger.register("other", dead_after_ms=10 * MINUTE)
    n = await ledger.create()
    await ledger.claim("w")

    await ledger.unassign(n, denied=True)

    assert await ledger.claim("w") == []
    assert task_number(await ledger.claimed("other")) == n
    await ledger.unassign(n)
    await ledger.advance(30 * SECOND)
    assert task_number(await ledger.claimed("w")) == n


async def test_unassign_requires_an_owner(ledger: Ledger) -> None:
    """Unassigning a free or finished task is -32011, and an unknown one -32010."""
    await ledger.register("w")
    n = await ledger.create()
    async with refused(ledger, Conflict):
        await ledger.unassign(n)
    await ledger.claim("w")
    await ledger.complete(n, "w")
    async with refused(ledger, Conflict):
        await ledger.unassign(n)
    async with refused(ledger, NotFound):
        await ledger.unassign(4711)


@pytest.mark.parametrize("state", ["free", "denied", "completed", "failed", "dead"])
async def test_a_free_or_finished_task_can_be_deleted(ledger: Ledger, state: str) -> None:
    """Deleting a free or finished task leaves only its events."""
    await ledger.register("w")
    n = await ledger.create(max_attempts=1 if state == "dead" else 3)
    if state != "free":
        await ledger.claim("w", 1, 60_000)
    if state == "completed":
        await ledger.complete(n, "w", 1, "done")
    elif state != "free":
        await ledger.fail(n, "w", 1, retryable=state != "failed")

    await ledger.delete(n)

    found = await ledger.read()
    assert not found.tasks
    assert {key for key in found.indexes if not key.startswith("alive")} == set()
    with pytest.raises(NotFound):
        await ledger.get(n)
    async with refused(ledger, NotFound):
        await ledger.delete(n)


@pytest.mark.parametrize("claimed_first", [True, False])
async def test_a_held_task_cannot_be_deleted(ledger: Ledger, claimed_first: bool) -> None:  # noqa: FBT001
    """Deleting a task that is reserved or in progress is -32011."""
    await ledger.register("w")
    n = await ledger.create()
    await (ledger.claim("w") if claimed_first else ledger.assign(n, "w"))

    async with refused(ledger, Conflict):
        await ledger.delete(n)


async def test_renewing_keeps_a_task(ledger: Ledger) -> None:
    """A task stays with its owner as long as the lease is renewed in time."""
    await ledger.register("w", dead_after_ms=10 * MINUTE)
    n = await ledger.create()
    await ledger.claimed("w", lease_ms=10 * SECOND)

    for _ in range(5):
        await ledger.advance(9 * SECOND, ["w"])
        await ledger.renew(n, "w", 1, 10 * SECOND)
    assert (await ledger.get(n)).epoch == 1

    await ledger.advance(10 * SECOND, ["w"])
    task = await ledger.get(n)
    assert (task.status, task.epoch, task.attempts, task.lost) == ("pending", 2, 0, 1)
    async with refused(ledger, Stale):
        await ledger.renew(n, "w", 1)


async def test_a_renewal_gives_a_lease_to_a_task_without_one(ledger: Ledger) -> None:
    """Renewing a task that was claimed without a lease gives it one."""
    await ledger.register("w", dead_after_ms=10 * MINUTE)
    n = await ledger.create()
    await ledger.claimed("w")
    await ledger.advance(8 * MINUTE, ["w"])

    await ledger.renew(n, "w", 1, SECOND)
    await ledger.advance(2 * SECOND, ["w"])

    assert (await ledger.get(n)).status == "pending"


async def test_ending_a_leased_task_ends_its_lease(ledger: Ledger) -> None:
    """A completed task is not touched when its lease would have ended."""
    await ledger.register("w", dead_after_ms=10 * MINUTE)
    n = await ledger.create()
    await ledger.claimed("w", lease_ms=SECOND)
    await ledger.complete(n, "w", 1)
    before = (await ledger.read()).events

    await ledger.advance(MINUTE, ["w"])

    assert (await ledger.read()).events == before


async def test_a_task_without_an_owner_is_denied_to_no_instance(ledger: Ledger) -> None:
    """A failed task that had no owner is denied to no instance."""
    n = await ledger.create()
    await ledger.update(n, status="in_progress")
    await ledger.fail(n, retryable=True)

    assert (await ledger.check()).tasks[n].deny == []
