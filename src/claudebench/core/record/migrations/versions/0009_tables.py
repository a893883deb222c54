"""Create all tables. This is the oldest revision; those before it were never released."""

from alembic import op
from sqlalchemy import BigInteger, Boolean, Column, Integer, Text, text

revision = "0009"
down_revision = None


def upgrade() -> None:
    _create_log_tables()
    _create_tasks()
    _create_instances()


def _create_log_tables() -> None:
    op.create_table(
        "events",
        Column("workspace", Text, primary_key=True),
        Column("ms", BigInteger, primary_key=True),
        Column("seq", BigInteger, primary_key=True),
        Column("type", Text, nullable=False),
        Column("subject", Text, nullable=False),
        Column("actor", Text, nullable=False),
        Column("at_ms", BigInteger, nullable=False),
        Column("payload", Text, nullable=False),
        Column("meta", Text, nullable=False),
        Column("lost", Boolean, nullable=False),
        sqlite_with_rowid=False,
    )
    is_task_event = text("substr(type, 1, 5) = 'task.'")
    columns = ["workspace", "subject", "ms", "seq"]
    op.create_index("events_by_task", "events", columns, sqlite_where=is_task_event, postgresql_where=is_task_event)
    op.create_table(
        "position",
        Column("workspace", Text, primary_key=True),
        Column("id", Text, nullable=False),
        Column("gap", Text, nullable=False),
        sqlite_with_rowid=False,
    )
    op.create_table(
        "audit",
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
        Column("member", Text, nullable=False, server_default=""),
        Column("machine", Text, nullable=False, server_default=""),
        Column("address", Text, nullable=False, server_default=""),
        sqlite_with_rowid=False,
    )
    op.create_table(
        "store",
        Column("one", Integer, primary_key=True, autoincrement=False),
        Column("id", Text, nullable=False),
        sqlite_with_rowid=False,
    )


def _create_tasks() -> None:
    op.create_table(
        "tasks",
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
        Column("doc", Text, nullable=False),
        Column("metadata", Text),
        Column("result", Text),
        Column("error", Text),
        Column("deleted", Boolean, nullable=False),
        Column("ms", BigInteger, nullable=False),
        Column("seq", BigInteger, nullable=False),
        Column("run_at_ms", BigInteger),
        Column("type", Text),
        Column("parent", BigInteger),
        Column("labels", Text),
        Column("description", Text),
        Column("arguments", Text),
        Column("agent", Text),
        sqlite_with_rowid=False,
    )


def _create_instances() -> None:
    op.create_table(
        "instances",
        Column("workspace", Text, primary_key=True),
        Column("id", Text, primary_key=True),
        Column("state", Text, nullable=False),
        Column("incarnation", BigInteger, nullable=False),
        Column("registration", Text, nullable=False),
        Column("changed_ms", BigInteger, nullable=False),
        Column("ms", BigInteger, nullable=False),
        Column("seq", BigInteger, nullable=False),
        sqlite_with_rowid=False,
    )
