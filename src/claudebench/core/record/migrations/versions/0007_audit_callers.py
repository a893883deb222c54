"""Add the member, the machine and the address to the audit. Existing rows keep their signatures."""

from alembic import op
from sqlalchemy import Column, Text

revision = "0007"
down_revision = "0006"


def upgrade() -> None:
    for name in ("member", "machine", "address"):
        op.add_column("audit", Column(name, Text, nullable=False, server_default=""))
