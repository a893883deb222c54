"""Drop the two tables that repeated events, and index the events by task. `schema.py` adds views with their names."""

from alembic import op
from sqlalchemy import text

revision = "0009"
down_revision = "0008"


def upgrade() -> None:
    is_task_event = text("substr(type, 1, 5) = 'task.'")
    columns = ["workspace", "subject", "ms", "seq"]
    # First the index: a server that is still writing locks `events` before the other two, and would deadlock with us.
    op.create_index("events_by_task", "events", columns, sqlite_where=is_task_event, postgresql_where=is_task_event)
    op.drop_table("task_history")
    op.drop_table("hook_decisions")
