"""`task.why` finds the one reason why a task does not run, or who has it."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.scripts.script_ledger import HOUR, MINUTE, SECOND, Ledger

from claudebench.errors import NotFound
from claudebench.work.domains.backlog.explanation import ExplanationStore, TaskExplanation

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

START_WITH_ROLES = "claudebench worker --roles gpu,images -- "


async def why(ledger: Ledger, n: int) -> TaskExplanation:
    """Return the explanation of a task at the time of the ledger."""
    return await ExplanationStore(ledger.connection).explain(ledger.workspace, n, str(ledger.now_ms))


async def test_a_finished_task_names_who_ended_it(ledger: Ledger) -> None:
    """Each end of a task has its own reason, with a command to retry it if that helps."""
    await ledger.register("w", dead_after_ms=600_000)
    for _ in range(4):
        await ledger.create(max_attempts=1)
    await ledger.claim("w", 3)
    await ledger.cancel(4)
    await ledger.complete(1, "w")
    await ledger.fail(2, "w")
    await ledger.fail(3, "w", retryable=True)
    ledger.now_ms += 5 * MINUTE

    completed, failed, dead, cancelled = [await why(ledger, n) for n in (1, 2, 3, 4)]

    assert (completed.reason, completed.explanation) == ("completed", "w completed it 5 min ago.")
    error = "For the error, run: claudebench task get"
    assert (failed.reason, failed.explanation) == ("failed", f"w reported 5 min ago that it failed. {error} t-2")
    assert dead.explanation.endswith(f"{error} t-3")
    assert (failed.next_step, dead.reason) == ("claudebench task retry t-2", "dead_letter")
    assert (cancelled.reason, cancelled.explanation) == ("cancelled", "It was cancelled 5 min ago.")
    with pytest.raises(NotFound):
        await why(ledger, 5)


async def test_a_held_task_names_its_holder(ledger: Ledger) -> None:
    """The explanation says how long the holder has had the task, and when it loses it."""
    await ledger.register("w", dead_after_ms=5_000)
    await ledger.create()
    await ledger.create()
    await ledger.claimed("w")
    await ledger.assign(2, "w")
    await ledger.advance(3 * MINUTE, living=["w"])
    ledger.now_ms += 2 * SECOND

    held = await why(ledger, 1)
    reserved = await why(ledger, 2)
    await ledger.renew(1, "w", lease_ms=10 * MINUTE)
    leased = await why(ledger, 1)
    ledger.now_ms += MINUTE
    silent = await why(ledger, 1)

    assert (held.status, held.reason) == ("in_progress", "in_progress")
    assert held.explanation == (
        "w has worked on it for 3 min. Its last request was 2 s ago. It keeps the task for as long as it is alive."
    )
    assert (reserved.status, reserved.reason) == ("pending", "reserved")
    assert "Its lease ends in 10 min." in leased.explanation
    assert silent.explanation == "w has it, but is silent for too long. It is free again in a moment."


async def test_a_waiting_task_names_its_dependencies(ledger: Ledger) -> None:
    """Failed and deleted dependencies come first, with the command that helps."""
    await ledger.register("w")
    for _ in range(3):
        await ledger.create()
    waiting = await ledger.create(depends_on=(1, 2, 3))
    await ledger.claimed("w")

    running = await why(ledger, waiting)
    await ledger.update(2, status="failed")
    blocked = await why(ledger, waiting)
    await ledger.delete(3)
    impossible = await why(ledger, waiting)

    assert running.reason == "dependencies"
    assert running.explanation == "It waits for t-1 (in progress), t-2 (pending) and t-3 (pending)."
    assert (blocked.reason, blocked.next_step) == ("blocked", "claudebench task retry t-2")
    assert blocked.explanation == "It waits for t-2 (failed), t-1 (in progress) and t-3 (pending)."
    assert (impossible.reason, impossible.next_step) == ("blocked", f"claudebench task delete t-{waiting}")


async def test_a_delayed_task_names_its_time(ledger: Ledger) -> None:
    """The explanation has the rest of the delay, its end, and whether an attempt failed before."""
    await ledger.register("w", dead_after_ms=HOUR)
    retried = await ledger.create(retry_delay_ms=MINUTE, timeout_ms=5 * MINUTE)
    await ledger.claimed("w")
    limited = await why(ledger, retried)
    await ledger.fail(retried, "w", retryable=True)
    delayed = await ledger.create(delay_ms=3 * HOUR)

    found = await why(ledger, delayed)
    again = await why(ledger, retried)

    assert (found.reason, again.reason) == ("delayed", "delayed")
    assert found.explanation == "It is delayed for 3 h, until 2027-01-15T11:00:00.000Z."
    assert again.explanation.startswith("Attempt 1 failed, and the next one is delayed for 60 s")
    assert limited.explanation.endswith("Its time limit ends in 5 min.")


async def test_a_task_names_a_type_that_nobody_does(ledger: Ledger) -> None:
    """An instance that lacks only a role comes nearer than one that does tasks of other types."""
    typed = await ledger.create(type="resize", requires=["gpu"])
    untyped = await ledger.create()
    nobody = await why(ledger, typed)
    await ledger.register("other", types=["mail"], roles=["gpu"])
    without_type = await why(ledger, typed)
    without_worker = await why(ledger, untyped)
    await ledger.register("slow", types=["resize"])
    without_role = await why(ledger, typed)

    assert (without_type.reason, without_worker.reason, without_role.reason) == ("type", "type", "roles")
    assert nobody.explanation == "No worker is alive; start the program that has the function resize."
    assert not nobody.next_step
    assert without_type.explanation == "No live worker has the function resize; start the program that has it."
    assert without_worker.explanation == "The live workers only do tasks of their types, and it has no type."
    assert without_role.explanation == "No live worker has the role gpu."


async def no_worker(ledger: Ledger) -> None:
    """Let the only worker die."""
    await ledger.register("w", roles=["gpu", "images"])
    await ledger.advance(MINUTE)


async def no_role(ledger: Ledger) -> None:
    """Have two workers, one of which has one of both roles."""
    await ledger.register("a", roles=["docs"])
    await ledger.register("b", roles=["images"])


async def no_capacity(ledger: Ledger) -> None:
    """Have a worker that can take no second task, and a more urgent task."""
    await ledger.register("w", roles=["gpu", "images"], capacity=1)
    await ledger.create()
    await ledger.create(priority=90)
    await ledger.claimed("w")
    await ledger.create(priority=90)


async def denied(ledger: Ledger) -> None:
    """Let the only worker fail the task."""
    await ledger.register("w", roles=["gpu", "images"])
    await ledger.claimed("w")
    await ledger.fail(1, "w", retryable=True)


async def more_urgent(ledger: Ledger) -> None:
    """Have a worker that must take another task first."""
    await ledger.register("w", roles=["gpu", "images"])
    await ledger.create(priority=90)


async def is_next(ledger: Ledger) -> None:
    """Have a worker that can take the task."""
    await ledger.register("w", roles=["gpu", "images"])


@pytest.mark.parametrize(
    ("prepare", "reason", "explanation", "next_step"),
    [
        (no_worker, "no_worker", "No worker is alive.", START_WITH_ROLES),
        (
            *(no_role, "roles"),
            "No live worker has all of the roles gpu and images: b comes nearest, but lacks gpu.",
            START_WITH_ROLES,
        ),
        (
            *(no_capacity, "capacity"),
            "The workers that can take it have reached their capacity: w. 1 more urgent task comes first.",
            START_WITH_ROLES,
        ),
        (denied, "denied", "It is kept for other workers for 30 s more, because w failed it.", START_WITH_ROLES),
        (more_urgent, "queue", "w can take it, but 1 more urgent task comes first.", ""),
        (is_next, "next", "w can take it now.", ""),
    ],
)
async def test_a_ready_task_names_what_keeps_workers_from_it(
    ledger: Ledger, prepare: Callable[[Ledger], Awaitable[None]], reason: str, explanation: str, next_step: str
) -> None:
    """Of the live workers, those that come nearest to taking the task determine the reason."""
    n = await ledger.create(requires=["images", "gpu"])
    await prepare(ledger)

    found = await why(ledger, n)

    assert (found.status, found.reason, found.explanation) == ("pending", reason, explanation)
    assert str(found.next_step or "").startswith(next_step)


async def test_a_task_behind_a_busy_worker_suggests_more_agents(ledger: Ledger) -> None:
    """The next step has `--agents`."""
    n = await ledger.create()
    await no_capacity(ledger)

    found = await why(ledger, n)

    assert (found.reason, found.next_step) == ("capacity", "claudebench work --agents 2")
