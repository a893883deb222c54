"""Retry delays, time limits and cancelled tasks."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from msgspec import Raw
from tests.scripts.script_ledger import HOUR, MINUTE, SECOND, task_number

from claudebench.errors import Conflict, NotFound

if TYPE_CHECKING:
    from tests.scripts.script_ledger import Ledger

LIMIT_ERROR = b'"the attempt exceeded its time limit of 60 s"'


async def test_a_failed_attempt_is_repeated_after_a_growing_delay(ledger: Ledger) -> None:
    """The delay doubles with each failed attempt up to its maximum, and then the same worker gets the task again."""
    await ledger.register("w", dead_after_ms=HOUR)
    n = await ledger.create(max_attempts=5, retry_delay_ms=10 * SECOND, retry_delay_max_ms=25 * SECOND)

    for delay_ms in (10 * SECOND, 20 * SECOND, 25 * SECOND, 25 * SECOND):
        await ledger.claimed("w")
        assert await ledger.fail(n, "w", retryable=True) == "pending"
        await ledger.advance(delay_ms - 1)
        assert await ledger.claim("w") == []
        await ledger.advance(SECOND)
    await ledger.claimed("w")

    assert await ledger.fail(n, "w", retryable=True) == "failed"


async def test_the_only_worker_of_a_type_soon_repeats_a_failed_task(ledger: Ledger) -> None:
    """Without a retry delay, it would wait for 30 seconds until the task is no longer kept for others."""
    await ledger.register("w", types=["resize"], dead_after_ms=HOUR)
    n = await ledger.create(type="resize")
    await ledger.claimed("w")
    await ledger.fail(n, "w", retryable=True)

    await ledger.advance(2 * SECOND)

    assert (await ledger.claimed("w")).id == f"t-{n}"


async def test_a_worker_can_release_a_task_for_later(ledger: Ledger) -> None:
    """A task that is released with a delay is free after it, also for the same worker."""
    await ledger.register("w", dead_after_ms=HOUR)
    n = await ledger.create()
    await ledger.claimed("w")

    await ledger.release(n, "w", delay_ms=MINUTE)

    await ledger.advance(MINUTE - 1)
    assert await ledger.claim("w") == []
    await ledger.advance(SECOND)
    assert (await ledger.claimed("w")).attempts == 1


async def test_an_attempt_over_its_time_limit_fails(ledger: Ledger) -> None:
    """Ten seconds after its time limit, an attempt counts as failed, even if its worker renews the lease."""
    await ledger.register("w")
    await ledger.register("other")
    n = await ledger.create(timeout_ms=MINUTE, max_attempts=2)
    task = await ledger.claimed("w")
    await ledger.advance(69 * SECOND, ["w", "other"])
    await ledger.renew(n, "w", task.epoch, lease_ms=HOUR)
    await ledger.advance(SECOND, ["w", "other"])

    assert (await ledger.heartbeat("w")).held == []
    assert (await ledger.claimed("other")).attempts == 2
    await ledger.advance(70 * SECOND, ["w", "other"])

    failed = await ledger.get(n)
    assert (failed.status, failed.dead_letter, failed.error) == ("failed", True, Raw(LIMIT_ERROR))
    assert [event.payload["reason"] for event in (await ledger.read()).events if "reason" in event.payload] == [
        "time limit",
        "time limit",
    ]


async def test_a_pause_does_not_count_towards_a_time_limit(ledger: Ledger) -> None:
    """After the store or the machine slept for an hour, an attempt has the rest of its time."""
    await ledger.register("w", dead_after_ms=2 * HOUR)
    n = await ledger.create(timeout_ms=MINUTE)
    await ledger.claimed("w")
    await ledger.advance(30 * SECOND)

    ledger.now_ms += HOUR
    await ledger.advance(35 * SECOND)
    assert (await ledger.get(n)).status == "in_progress"
    await ledger.advance(10 * SECOND)

    assert (await ledger.get(n)).status == "pending"


@pytest.mark.parametrize("state", ["delayed", "waiting", "reserved", "in_progress"])
async def test_an_unfinished_task_can_be_cancelled(ledger: Ledger, state: str) -> None:
    """A cancelled task has its own status, is no dead letter, and its holder can do nothing with it."""
    await ledger.register("w")
    first = await ledger.create(priority=0)
    fields = {"delayed": {"delay_ms": SECOND}, "waiting": {"depends_on": [first]}}.get(state, {})
    n = await ledger.create(**fields)  # type: ignore[arg-type]
    if state == "reserved":
        await ledger.assign(n, "w")
    elif state == "in_progress":
        await ledger.claimed("w")
    epoch = (await ledger.get(n)).epoch

    task = await ledger.cancel(n, "no longer needed")

    assert (task.status, task.error) == ("cancelled", Raw(b'"no longer needed"'))
    assert not task.dead_letter
    assert await ledger.cancel(n) == task
    assert (await ledger.heartbeat("w")).held == []
    for call in (ledger.complete, ledger.fail, ledger.release, ledger.renew):
        with pytest.raises(Conflict, match="cancelled"):
            await call(n, "w", epoch)


async def test_a_cancelled_task_is_not_counted_as_failed(ledger: Ledger) -> None:
    """Counts and the backlog keep cancelled tasks apart, and still count the tasks that they block."""
    n = await ledger.create()
    await ledger.create(depends_on=[n])
    await ledger.cancel(n)
    await ledger.create(depends_on=[n])

    counts = await ledger.tasks.counts(ledger.workspace)
    backlog = await ledger.tasks.backlog(ledger.workspace)

    assert (counts.failed, counts.cancelled) == (backlog.failed, backlog.cancelled) == (0, 1)
    assert backlog.blocked == 2


async def test_a_cancelled_task_blocks_dependents_until_it_is_retried(ledger: Ledger) -> None:
    """A task that depends on a cancelled one is blocked. A retry makes the cancelled task an ordinary one."""
    await ledger.register("w")
    n = await ledger.create()
    dependent = await ledger.create(depends_on=[n])
    await ledger.cancel(n)
    assert (await ledger.get(dependent)).blocked

    task = await ledger.retry(n, operator=False)
    await ledger.complete(task_number(await ledger.claimed("w")), "w")

    assert task.status == "pending"
    assert task_number(await ledger.claimed("w")) == dependent


async def test_a_finished_task_cannot_be_cancelled(ledger: Ledger) -> None:
    """Cancelling a completed or an unknown task is an error."""
    n = await ledger.create()
    await ledger.update(n, status="completed")

    with pytest.raises(Conflict, match="already completed"):
        await ledger.cancel(n)
    with pytest.raises(NotFound):
        await ledger.cancel(99)


async def test_a_reserved_task_that_fails_waits_for_a_whole_delay(ledger: Ledger) -> None:
    """A task that fails before its first attempt waits as long as after the first one."""
    await ledger.register("w")
    n = await ledger.create(retry_delay_ms=1001)
    await ledger.assign(n, "w")

    assert await ledger.fail(n, "w", retryable=True) == "pending"

    assert (await ledger.get(n)).run_at == "2027-01-15T08:00:01.001Z"
