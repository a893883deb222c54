"""Tests of the read commands: one task, lists, counts and the log."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.scripts.script_ledger import HOUR, MINUTE, task_number

from claudebench.core.domains.tasks import model
from claudebench.core.log.stream import EventLog
from claudebench.errors import LimitReached, NotFound
from claudebench.server.app import CATALOGUE

if TYPE_CHECKING:
    from tests.scripts.script_ledger import Ledger


async def one_of_each(ledger: Ledger) -> dict[str, int]:
    """Create one task of each status."""
    await ledger.register("w")
    made = {status: await ledger.create() for status in ("completed", "failed", "in_progress", "pending")}
    await ledger.claim("w", 3)
    await ledger.complete(made["completed"], "w")
    await ledger.fail(made["failed"], "w")
    return made


async def test_an_unknown_task_is_not_found(ledger: Ledger) -> None:
    """Reading a task that does not exist is -32010."""
    with pytest.raises(NotFound):
        await ledger.get(1)


async def test_counts_by_status(ledger: Ledger) -> None:
    """The counts include every status and the dead letters, also when they are zero."""
    assert await ledger.tasks.counts(ledger.workspace) == model.TaskCounts(0, 0, 0, 0, 0, 0)
    await one_of_each(ledger)
    assert await ledger.tasks.counts(ledger.workspace) == model.TaskCounts(1, 1, 1, 1, 0, 0)


@pytest.mark.parametrize("status", ["pending", "in_progress", "completed", "failed"])
async def test_a_list_of_one_status(ledger: Ledger, status: str) -> None:
    """A list of one status has the tasks of that status and their exact number."""
    made = await one_of_each(ledger)

    page = await ledger.list(status=status, limit=10)

    assert [task_number(task) for task in page.tasks] == [made[status]]
    assert (page.total_count, page.has_more) == (1, False)


async def test_pages_have_no_gaps_or_repeats(ledger: Ledger) -> None:
    """Pages have no gaps and no repeats while tasks are added."""
    made = [await ledger.create() for _ in range(7)]
    seen: list[int] = []
    cursor: str | None = None
    while True:
        page = await ledger.list(**({"cursor": cursor} if cursor else {}), limit=3)
        seen += [task_number(task) for task in page.tasks]
        if not page.has_more:
            break
        cursor = str(page.next_cursor)
        await ledger.create("added in between")

    assert seen == made[::-1]


async def test_a_page_stops_at_a_mebibyte(ledger: Ledger) -> None:
    """A page ends early at about one MiB, and its cursor continues there."""
    await ledger.register("w", capacity=100)
    made = [await ledger.create() for _ in range(40)]
    for n in made:
        await ledger.claim("w")
        await ledger.complete(n, "w", 1, "x" * 60_000)

    first = await ledger.list(status="completed", limit=1000)
    rest = await ledger.list(status="completed", limit=1000, cursor=first.next_cursor)

    assert first.has_more
    assert first.total_count == 40
    assert 10 < len(first.tasks) < 20
    assert [task_number(task) for task in (*first.tasks, *rest.tasks)][: len(first.tasks) + 5] == made[::-1][
        : len(first.tasks) + 5
    ]


async def test_every_change_returns_its_position(ledger: Ledger) -> None:
    """The position of a reply is the id of the event that the change wrote."""
    await ledger.register("w")
    n = await ledger.create()
    await ledger.claim("w")
    position = await ledger.complete(n, "w", 1)

    found = await ledger.read()
    assert position == found.of_type("task.completed")[0].position == found.events[-1].position
    assert [event.type for event in found.events] == [
        "instance.registered",
        "task.created",
        "task.claimed",
        "task.completed",
    ]


async def test_an_empty_claim_has_no_position(ledger: Ledger) -> None:
    """A claim that finds no task has no position and writes no event."""
    await ledger.register("w")

    assert (await ledger.tasks.claim(ledger.origin("w"), 1, None)).position == ""
    assert len((await ledger.read()).events) == 1


async def test_the_log_returns_its_last_position(ledger: Ledger) -> None:
    """The log returns its last position, the number of events ever written, and the newest events."""
    log = EventLog(ledger.connection, CATALOGUE)
    assert await log.position(ledger.workspace) == ("", 0)
    await one_of_each(ledger)

    found = await ledger.read()
    assert await log.position(ledger.workspace) == (found.events[-1].position, len(found.events))
    assert len(list(await log.recent(ledger.workspace, 3))) == 3


async def test_claimed_tasks_can_end_while_the_store_is_full(ledger: Ledger) -> None:
    """When the store is out of memory, creating a task fails, while claimed tasks can be renewed and ended."""
    await ledger.register("w", dead_after_ms=MINUTE)
    for _ in range(4):
        await ledger.create()
    await ledger.claim("w", 4)
    await ledger.connection.command("CONFIG", "SET", "maxmemory", "1mb")
    try:
        with pytest.raises(LimitReached) as refusal:
            await ledger.create()
        assert (refusal.value.outcome, refusal.value.data["reason"]) == ("not_done", "memory")
        assert (await ledger.heartbeat("w")).alive
        await ledger.renew(1, "w", 1)
        await ledger.complete(1, "w", 1)
        await ledger.fail(2, "w", 1)
        await ledger.release(3, "w", 1)
        assert (await ledger.get(1)).status == "completed"
    finally:
        await ledger.connection.command("CONFIG", "SET", "maxmemory", "0")


async def test_the_backlog_finds_tasks_that_nobody_can_take(ledger: Ledger) -> None:
    """The backlog has the age of the oldest ready task, blocked tasks, and queues without a suitable live instance."""
    first = await ledger.create(requires=["docs"])
    await ledger.register("w", roles=["docs"], dead_after_ms=HOUR)
    failed = await ledger.create(max_attempts=1)
    await ledger.claim("w", 2)
    await ledger.fail(failed, "w")
    await ledger.release(first, "w")
    await ledger.create(depends_on=[failed])
    await ledger.advance(MINUTE, ["w"])
    await ledger.create(requires=["gpu"])
    await ledger.advance(MINUTE, ["w"])

    found = await ledger.tasks.backlog(ledger.workspace, str(ledger.now_ms))

    assert (found.pending, found.failed, found.blocked) == (3, 1, 1)
    assert (found.live_instances, found.offline_instances, found.waiting_ms) == (1, 0, 2 * MINUTE)
    assert found.unserved == [model.UnservedTasks(["gpu"], 1, MINUTE)]
