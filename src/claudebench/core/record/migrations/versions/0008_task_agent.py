"""Add the agent and model that a task has chosen."""

from alembic import op
from sqlalchemy import Column, Text

revision = "0008"
down_revision = "0007"


def upgrade() -> None:
    op.add_column("tasks", Column("agent", Text))
