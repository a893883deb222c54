"""The table of tasks in the SQL record, and the statements that change it. A task's history is in `events`.

A row changes only if the event is newer than the row, so a batch can be applied again.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from sqlalchemy import BigInteger, Boolean, Column, Integer, Table, Text, text

from claudebench.core.record.bulk_insert import BulkStatement
from claudebench.core.record.tables import EVENT_ROWS, IS_TASK_EVENT, METADATA

if TYPE_CHECKING:
    from collections.abc import Iterable

    from sqlalchemy import Connection, Subquery

TASKS = Table(
    "tasks",
    METADATA,
    Column("workspace", Text, primary_key=True),
    Column("n", BigInteger, primary_key=True),
    Column("status", Text, nullable=False),
    Column("priority", Integer, nullable=False),
    Column("assigned_to", Text, nullable=False),
    Column("epoch", BigInteger, nullable=False),
    Column("attempts", Integer, nullable=False),
    Column("max_attempts", Integer, nullable=False),
    Column("lease_ms", BigInteger, nullable=False),
    Column("created_ms", BigInteger, nullable=False),
    Column("updated_ms", BigInteger, nullable=False),
    Column("finished_ms", BigInteger, nullable=False),
    Column("dead_letter", Boolean, nullable=False),
    Column("waits_for", Integer, nullable=False),
    Column("blocked", Integer, nullable=False),
    Column("lost", Integer, nullable=False),
    Column("releases", Integer, nullable=False),
    Column("text", Text, nullable=False),
    Column("doc", Text, nullable=False),  # JSON, as the task was created
    Column("metadata", Text),  # JSON, null while it is the same as in `doc`
    Column("result", Text),  # JSON; of a pending task, its question
    Column("error", Text),  # JSON
    Column("deleted", Boolean, nullable=False),
    Column("ms", BigInteger, nullable=False),  # the position of the last applied event is ms-seq
    Column("seq", BigInteger, nullable=False),
    Column("run_at_ms", BigInteger),  # this column and the next ones are null if the task does not have them
    Column("type", Text),
    Column("parent", BigInteger),
    Column("labels", Text),  # JSON, '' for none
    Column("description", Text),
    Column("arguments", Text),  # JSON
    Column("agent", Text),  # '' if the choice was removed
    sqlite_with_rowid=False,
)
STATE_COLUMNS = (
    *("status", "priority", "assigned_to", "epoch", "attempts", "max_attempts", "lease_ms", "created_ms"),
    *("updated_ms", "finished_ms", "dead_letter", "waits_for", "blocked", "lost", "releases", "run_at_ms"),
)
_POSITION_COLUMNS = ("ms", "seq")
_DETAIL_COLUMNS = ("type", "parent", "labels", "description", "arguments", "agent")
_IF_NEWER = "WHERE tasks.workspace = v.workspace AND tasks.n = v.n AND (tasks.ms, tasks.seq) < (v.ms, v.seq)"


def _set(names: Iterable[str], source: str) -> str:
    """Return the SQL assignments that copy these columns from the table `source`."""
    return ", ".join(f"{name} = {source}.{name}" for name in names)


def _columns(*names: str) -> list[Column[Any]]:
    """Return the primary key columns, followed by the named ones."""
    return [TASKS.c[name] for name in ("workspace", "n", *names)]


def _upsert(operator: str, columns: list[Column[Any]]) -> BulkStatement:
    """Return an insert that replaces an existing row if `old position <operator> new position`."""
    values = _set((column.name for column in TASKS.columns if not column.primary_key), "excluded")
    return BulkStatement(
        "INSERT INTO tasks ({columns}) {values} ON CONFLICT (workspace, n) "
        f"DO UPDATE SET {values} WHERE (tasks.ms, tasks.seq) {operator} (excluded.ms, excluded.seq)",
        columns,
    )


INSERT_TASKS = _upsert(
    "<",
    _columns(
        *STATE_COLUMNS,
        *("text", "doc", "metadata", "result", "error", "deleted"),
        *_POSITION_COLUMNS,
        *_DETAIL_COLUMNS,
    ),
)
REPAIR_TASKS = _upsert("<=", list(TASKS.columns))
UPDATE_STATE = BulkStatement(
    f"UPDATE tasks SET {_set((*STATE_COLUMNS, *_POSITION_COLUMNS), 'v')} FROM {{rows}} {_IF_NEWER}",
    _columns(*STATE_COLUMNS, *_POSITION_COLUMNS),
)
UPDATE_OUTCOME = BulkStatement(
    f"UPDATE tasks SET {_set((*STATE_COLUMNS, 'result', 'error', *_POSITION_COLUMNS), 'v')} FROM {{rows}} {_IF_NEWER}",
    _columns(*STATE_COLUMNS, "result", "error", *_POSITION_COLUMNS),
)
UPDATE_TEXT = BulkStatement(
    "UPDATE tasks SET text = coalesce(v.text, tasks.text), metadata = coalesce(v.metadata, tasks.metadata), "
    "description = coalesce(v.description, tasks.description), labels = coalesce(v.labels, tasks.labels), "
    "agent = coalesce(v.agent, tasks.agent) "
    f"FROM {{rows}} {_IF_NEWER}",
    _columns("text", "metadata", "description", "labels", "agent", *_POSITION_COLUMNS),
)
DELETE_TASKS = BulkStatement(
    f"UPDATE tasks SET deleted = true, {_set(_POSITION_COLUMNS, 'v')} FROM {{rows}} {_IF_NEWER}",
    _columns(*_POSITION_COLUMNS),
)


def task_events(connection: Connection, workspace: str, n: int) -> Subquery:
    """Return a subquery with a task's rows of `events`, without those that the store has lost."""
    # SQLite has no statistics about the table, and would scan the whole workspace by its primary key.
    source = "events INDEXED BY events_by_task" if connection.dialect.name == "sqlite" else "events"
    query = text(
        f"SELECT * FROM {source} "
        f"WHERE {IS_TASK_EVENT.text} AND workspace = :workspace AND subject = :subject AND NOT lost"
    )
    return query.bindparams(workspace=workspace, subject=f"t-{n}").columns(*EVENT_ROWS.columns).subquery()
