"""Projects the guard's decisions to SQL: one row for each tool call."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import msgspec
from sqlalchemy import BigInteger, Column, Table, Text, and_, delete, or_

from claudebench.core.record.bulk_insert import BulkStatement
from claudebench.core.record.projection import ProjectionChunk, RecordDifference
from claudebench.core.record.retention import delete_upto
from claudebench.core.record.rows import START, replace_nul
from claudebench.core.record.tables import METADATA

if TYPE_CHECKING:
    from collections.abc import Sequence

    from sqlalchemy import Connection

    from claudebench.core.log.position import StreamId
    from claudebench.core.record.database import Database
    from claudebench.core.record.rows import LogEntry

DECISIONS = Table(
    "hook_decisions",
    METADATA,
    Column("workspace", Text, primary_key=True),
    Column("ms", BigInteger, primary_key=True),  # `ms-seq` is the position of the event in the log
    Column("seq", BigInteger, primary_key=True),
    Column("tool", Text, nullable=False),
    Column("decision", Text, nullable=False),
    Column("rule_id", Text),
    Column("severity", Text),
    Column("reason", Text),
    Column("agent", Text),
    Column("session_id", Text),
    Column("instance_id", Text, nullable=False),
    Column("at_ms", BigInteger, nullable=False),
    sqlite_with_rowid=False,
)
_INSERT = BulkStatement(
    "INSERT INTO hook_decisions ({columns}) SELECT {columns} FROM {rows} WHERE true ON CONFLICT DO NOTHING",
    DECISIONS.columns,
)


class _DecisionEvent(msgspec.Struct, rename="camel"):
    """The stored fields of a `hook.decided` event. Their order must match the columns of `DECISIONS`."""

    tool: str
    decision: str
    rule_id: str | None = None
    severity: str | None = None
    reason: str | None = None
    agent: str | None = None
    session_id: str | None = None


_decode = msgspec.json.Decoder(_DecisionEvent).decode


def _row(workspace: str, event: LogEntry) -> tuple[Any, ...]:
    """Convert a `hook.decided` event to a table row, without the null characters that PostgreSQL rejects."""
    texts = [text and replace_nul(text) for text in msgspec.structs.astuple(_decode(event.payload))]
    return (workspace, event.ms, event.seq, *texts, event.actor, event.at_ms)


class DecisionProjection:
    """Copies decisions from the log. The store keeps none, so there is nothing to compare or to rebuild from it."""

    name = "hook_decisions"

    @staticmethod
    def apply(connection: Connection, workspace: str, events: Sequence[LogEntry]) -> None:
        _INSERT.run(connection, [_row(workspace, event) for event in events if event.type == "hook.decided"])

    def max_task_number(self, connection: Connection, workspace: str) -> int:  # noqa: ARG002
        """Return 0, because this table has no tasks."""
        return 0

    def roll_back(self, connection: Connection, workspace: str, after: StreamId) -> None:
        """Delete the decisions after a log position."""
        ms, seq = after
        later = or_(DECISIONS.c.ms > ms, and_(DECISIONS.c.ms == ms, DECISIONS.c.seq > seq))
        connection.execute(delete(DECISIONS).where(DECISIONS.c.workspace == workspace, later))

    async def expire(self, database: Database, workspace: str, upto: StreamId) -> None:
        await delete_upto(database, DECISIONS, workspace, upto)

    async def read_chunk(self, workspace: str, start: str) -> ProjectionChunk:  # noqa: ARG002
        """Return an empty final chunk, because the store has no decisions from which to rebuild the table."""
        return ProjectionChunk(START, rows={}, first="", next=None)

    def write_chunk(self, connection: Connection, workspace: str, chunk: ProjectionChunk) -> None: ...

    def compare(
        self,
        connection: Connection,  # noqa: ARG002
        workspace: str,  # noqa: ARG002
        chunk: ProjectionChunk,  # noqa: ARG002
    ) -> tuple[list[RecordDifference], bool]:
        """Report no differences, because the store keeps no decisions to compare the record with."""
        return [], False
