"""The tables of the record that belong to no domain.

The tables of a domain are in its `projection.py` or `tables.py`. `migrations/versions` creates all of them.
"""

from __future__ import annotations

from sqlalchemy import BigInteger, Boolean, Column, Connection, Index, Integer, MetaData, Table, Text, event, text

METADATA = MetaData()

EVENT_ROWS = Table(
    "events",
    METADATA,
    Column("workspace", Text, primary_key=True),
    Column("ms", BigInteger, primary_key=True),  # `ms-seq` is the position of the event
    Column("seq", BigInteger, primary_key=True),
    Column("type", Text, nullable=False),
    Column("subject", Text, nullable=False),
    Column("actor", Text, nullable=False),
    Column("at_ms", BigInteger, nullable=False),
    Column("payload", Text, nullable=False),  # JSON
    Column("meta", Text, nullable=False),  # JSON with the trace of the request, or empty
    Column("lost", Boolean, nullable=False),  # the store lost the event after it was recorded
    sqlite_with_rowid=False,
)
# A query uses the index only if it has this very condition, without parameters.
IS_TASK_EVENT = text("substr(type, 1, 5) = 'task.'")
_EVENTS_BY_TASK = Index("events_by_task", *EVENT_ROWS.c["workspace", "subject", "ms", "seq"])
POSITION = Table(
    "position",
    METADATA,
    Column("workspace", Text, primary_key=True),
    Column("id", Text, nullable=False),  # the position of the last recorded event
    Column("gap", Text, nullable=False),  # the last event trimmed before it was recorded; '' after a rebuild
    sqlite_with_rowid=False,
)
STORE = Table(
    "store",
    METADATA,
    Column("one", Integer, primary_key=True, autoincrement=False),  # always 1, so there is at most one row
    Column("id", Text, nullable=False),  # the id of the store that the record belongs to
    sqlite_with_rowid=False,
)
AUDIT = Table(
    "audit",
    METADATA,
    Column("workspace", Text, primary_key=True),
    Column("seq", BigInteger, primary_key=True),
    Column("id", Text, nullable=False, comment="the position of the event"),
    Column("at", Text, nullable=False),
    Column("actor", Text, nullable=False),
    Column("role", Text, nullable=False),
    Column("action", Text, nullable=False),
    Column("subject", Text, nullable=False),
    Column("outcome", Text, nullable=False),
    Column("detail", Text, nullable=False, comment="JSON, masked and bounded"),
    Column("key", Text, nullable=False, comment="the id of the key under mac"),
    Column("mac", Text, nullable=False),
    *(Column(name, Text, nullable=False, server_default="") for name in ("member", "machine", "address")),
    sqlite_with_rowid=False,
)


@event.listens_for(EVENT_ROWS, "before_create")
def _make_index_partial(_table: Table, connection: Connection, **_options: object) -> None:
    # The index's option `postgresql_where` would import that dialect into every server, which takes 2 MB.
    _EVENTS_BY_TASK.dialect_options[connection.dialect.name]["where"] = IS_TASK_EVENT
