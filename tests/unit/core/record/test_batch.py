"""Tests that a batch is written once and completely, and that old events do not change newer rows."""

from __future__ import annotations

import json
from functools import partial
from typing import TYPE_CHECKING, Any

import msgspec
import pytest
from sqlalchemy import Connection, select, text, update
from sqlalchemy.event import listen

from claudebench.core.domains.instances.projection import InstanceProjection
from claudebench.core.domains.tasks.history import read_events
from claudebench.core.domains.tasks.output import read_record
from claudebench.core.domains.tasks.projection import TaskProjection
from claudebench.core.domains.tasks.tables import TASKS
from claudebench.core.record import batch as writing
from claudebench.core.record.batch import EventBatch, PositionConflict
from claudebench.core.record.projection import ProjectionChunk
from claudebench.core.record.rows import LogEntry
from claudebench.core.record.tables import EVENT_ROWS

if TYPE_CHECKING:
    from claudebench.core.record.database import Database

STORE: Any = None
TASK_PROJECTION = TaskProjection(STORE)
PROJECTIONS = (TASK_PROJECTION, InstanceProjection(STORE))


def event(number: int, type_: str, n: int, status: str, **fields: Any) -> LogEntry:
    """Return an event of task `n` at position 1-`number`."""
    task = {
        "id": f"t-{n}", "status": status, "priority": 50, "assignedTo": "", "epoch": number, "attempts": 0,
        "maxAttempts": 3, "leaseUntilMs": 0, "createdMs": 1, "updatedMs": number, "completedMs": 0, "deadLetter": False,
    }  # fmt: skip
    return LogEntry(1, number, type_, f"t-{n}", "w", number, json.dumps(task | fields).encode(), b"")


def created(number: int, n: int) -> LogEntry:
    return event(number, "task.created", n, "pending", doc={"text": "a task", "metadata": {"a": 1}})


async def add_workspace(database: Database) -> None:
    await database.write(partial(writing.ensure_positions, workspaces=["w"]))


async def write(database: Database, old: str, *entries: LogEntry) -> None:
    await database.write(lambda connection: writing.write_batch(connection, EventBatch("w", old, entries), PROJECTIONS))


async def task_row(database: Database, n: int) -> dict[str, Any]:
    def read(connection: Connection) -> dict[str, Any]:
        return dict(connection.execute(select(TASKS).where(TASKS.c.n == n)).mappings().one())

    return await database.read(read)


async def count(database: Database, table: Any) -> int:
    return len(await database.read(lambda connection: connection.execute(select(table)).all()))


async def test_a_batch_is_written_once(database: Database) -> None:
    """A batch that starts at another than the recorded position is rejected."""
    await add_workspace(database)
    await write(database, "", created(1, 1))
    for stale in ("", "1-7"):
        with pytest.raises(PositionConflict):
            await write(database, stale, created(2, 2))
    assert await count(database, EVENT_ROWS) == await count(database, TASKS) == 1
    assert await database.read(partial(writing.read_positions, workspaces=["w"])) == {"w": "1-1"}


async def test_one_batch_or_many(database: Database) -> None:
    """Events have the same effect in one batch as in many."""
    events = [
        created(1, 1),
        event(2, "task.updated", 1, "pending", patch={"text": "other", "metadata": {"b": [2]}}),
        event(3, "task.claimed", 1, "in_progress"),
        event(4, "task.completed", 1, "completed", result={"x": None}),
        event(5, "task.updated", 1, "completed", patch={"metadata": {"a": 3}}),
    ]
    await add_workspace(database)
    await write(database, "", *events)
    at_once = await task_row(database, 1)
    copies = [msgspec.structs.replace(copy, ms=2, subject="t-2") for copy in events]
    start = "1-5"
    for copy in copies:
        await write(database, start, copy)
        start = copy.id
    one_by_one = await task_row(database, 2)
    assert at_once | {"n": 2, "ms": 2} == one_by_one
    assert (at_once["text"], json.loads(at_once["metadata"])) == ("other", {"a": 3, "b": [2]})
    assert (at_once["status"], at_once["result"]) == ("completed", '{"x": null}')


async def test_old_events_do_not_change_newer_rows(database: Database) -> None:
    """Events before the position at which a row was read do not change it."""
    await add_workspace(database)
    await write(database, "", created(1, 1))
    row = {**(await task_row(database, 1)), "text": "as read", "status": "failed"}
    part = ProjectionChunk(
        (1, 5), {1: {name: row[name] for name in row if name not in {"workspace", "n", "ms", "seq"}}}, 1, None, 1
    )
    await database.write(lambda connection: TASK_PROJECTION.write_chunk(connection, "w", part))
    await write(database, "1-1", event(2, "task.updated", 1, "pending", patch={"text": "old"}), created(3, 3))
    assert ((await task_row(database, 1))["text"], (await task_row(database, 1))["status"]) == ("as read", "failed")
    await write(database, "1-3", event(6, "task.updated", 1, "pending", patch={"text": "new"}))
    assert ((await task_row(database, 1))["text"], (await task_row(database, 1))["status"]) == ("new", "pending")


async def test_history_is_read_from_the_events(database: Database) -> None:
    """A task's history and its view omit lost events, other tasks, and other events about the task."""
    await add_workspace(database)
    released = event(2, "task.released", 1, "pending", assignedTo="a", reason="C:\\u0000", error="\0")
    foreign = LogEntry(1, 6, "x.noted", "no task", "", 6, b"no json", b"")
    others = (created(3, 11), event(4, "x.noted", 1, ""), event(5, "task.claimed", 1, "in_progress"), foreign)
    await write(database, "", created(1, 1), released, *others)
    lose_claim = update(EVENT_ROWS).where(EVENT_ROWS.c.seq == 5).values(lost=True)
    await database.write(lambda connection: connection.execute(lose_claim).close())

    history = await database.read(partial(read_events, workspace="w", n=1, limit=10))
    assert [each.id for each in history] == ["1-1", "1-2"]
    view = text("SELECT * FROM task_history WHERE n = 1 ORDER BY seq")
    assert await database.read(lambda connection: list(map(tuple, connection.execute(view)))) == [
        ("w", 1, 1, 1, "task.created", "pending", "", 1, 0, "w", 1, ""),
        ("w", 1, 1, 2, "task.released", "pending", "a", 2, 0, "w", 2, "C:\\u0000"),
    ]


async def test_history_and_output_use_the_index(database: Database) -> None:
    """Reading a task's history or output does not scan the events of other tasks."""
    await add_workspace(database)
    await write(database, "", *(created(n, n) for n in range(1, 500)))

    def explain(connection: Connection) -> list[str]:
        queries = []

        def collect(statement: str, parameters: Any, **_: object) -> None:
            queries.append((statement, parameters))

        listen(connection, "before_cursor_execute", collect, named=True)
        read_events(connection, "w", 1, limit=10)
        read_record(connection, "w", 1, after="1-0", end="1-500")
        prefix = "EXPLAIN QUERY PLAN " if connection.dialect.name == "sqlite" else "EXPLAIN "
        return [str(connection.exec_driver_sql(prefix + query, values).all()) for query, values in tuple(queries)]

    history_plan, output_plan = await database.read(explain)
    assert "events_by_task" in history_plan
    assert "events_by_task" in output_plan
    assert "TEMP B-TREE" not in history_plan + output_plan


async def test_invalid_events(database: Database) -> None:
    """An event that a projection rejects is stored and counted; the other events are applied."""
    await add_workspace(database)
    entries = (created(1, 1), event(2, "task.claimed", 1, "in_progress", epoch=2**70), created(3, 3))
    batch = EventBatch("w", "", (*entries, LogEntry(1, 4, "task.claimed", "t-1", "", 4, b"no json", b"")))
    with pytest.raises(writing.INVALID_EVENT_ERRORS):
        await database.write(lambda connection: writing.write_batch(connection, batch, PROJECTIONS))
    refused = await database.write(lambda connection: writing.write_one_by_one(connection, batch, PROJECTIONS))
    assert (refused, await count(database, EVENT_ROWS), await count(database, TASKS)) == (2, 4, 2)


async def test_invalid_text(database: Database) -> None:
    """NUL and invalid UTF-8 are replaced."""
    await add_workspace(database)
    doc = {"text": "a\0b", "metadata": {"k": "c\0"}}
    odd = msgspec.structs.replace(event(1, "task.created", 1, "pending", doc=doc), meta=b"\xff\0")
    await write(database, "", odd)
    assert (await task_row(database, 1))["text"] == "a\ufffdb"
