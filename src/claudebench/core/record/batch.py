"""Writes a batch of events in one transaction: moves the position, stores the events, applies the projections.

If a projection rejects the batch, it is written again event by event, each with a savepoint. A rejected event stays in
`events` and is counted, so one invalid event does not block the others.

The projector copies the event log to SQL. A projection derives one domain's tables from these events.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

import msgspec
import structlog
from sqlalchemy import select, update
from sqlalchemy.exc import DBAPIError

from claudebench.core.record.bulk_insert import BulkStatement
from claudebench.core.record.database import is_data_error
from claudebench.core.record.driver import execute
from claudebench.core.record.rows import decode_text
from claudebench.core.record.tables import EVENT_ROWS, POSITION

if TYPE_CHECKING:
    from collections.abc import Sequence

    from sqlalchemy import Connection

    from claudebench.core.record.projection import EventApplier
    from claudebench.core.record.rows import LogEntry

NEEDS_FILL = "fill"  # the gap of a workspace whose rows must be read from the store
log = structlog.get_logger("claudebench")
_ASSIGNMENTS = ", ".join(
    f"{column.name} = excluded.{column.name}" for column in EVENT_ROWS.columns if not column.primary_key
)
_UPSERT_EVENTS = BulkStatement(
    f"INSERT INTO events ({{columns}}) {{values}} ON CONFLICT (workspace, ms, seq) DO UPDATE SET {_ASSIGNMENTS}",
    EVENT_ROWS.columns,
)
_INSERT_POSITIONS = BulkStatement("INSERT INTO position ({columns}) {values} ON CONFLICT DO NOTHING", POSITION.columns)
_MOVE_POSITION = "UPDATE position SET id = $1 WHERE workspace = $2 AND id = $3"
INVALID_EVENT_ERRORS = (msgspec.MsgspecError, ValueError, TypeError, LookupError, OverflowError)


class PositionConflict(Exception):
    """The recorded position is not where the batch starts, because another server has moved it."""


@dataclass(frozen=True, slots=True)
class EventBatch:
    """Consecutive events of a workspace after the position `start`."""

    workspace: str
    start: str
    entries: Sequence[LogEntry]

    @property
    def end(self) -> str:
        return self.entries[-1].id


def ensure_positions(connection: Connection, workspaces: Sequence[str]) -> dict[str, tuple[str, str]]:
    """Return each workspace's recorded position and gap, and insert a row for each new workspace.

    The gap is '' if nothing is missing, `NEEDS_FILL` for a new workspace, or else the last event that was trimmed from
    the log before it was recorded.
    """
    _INSERT_POSITIONS.run(connection, [(workspace, "", NEEDS_FILL) for workspace in workspaces])
    query = select(POSITION).where(POSITION.c.workspace.in_(workspaces))
    return {row.workspace: (row.id, row.gap) for row in connection.execute(query)}


def check_write(connection: Connection, workspace: str) -> None:
    """Check that the database accepts writes, with an update that changes nothing. It fails if read-only or full."""
    connection.execute(update(POSITION).where(POSITION.c.workspace == workspace).values(gap=POSITION.c.gap))


def read_all_positions(connection: Connection) -> dict[str, str]:
    return {row.workspace: row.id for row in connection.execute(select(POSITION))}


def find_position(connection: Connection, workspace: str) -> tuple[str, str] | None:
    """Return the position and the gap of a workspace, or None if nothing of it is recorded."""
    row = connection.execute(select(POSITION).where(POSITION.c.workspace == workspace)).first()
    return (row.id, row.gap) if row else None


def read_gaps(connection: Connection) -> dict[str, str]:
    """Return the last event that was trimmed unrecorded, for each workspace that needs a rebuild."""
    query = select(POSITION).where(POSITION.c.gap.not_in(("", NEEDS_FILL)))
    return {row.workspace: row.gap for row in connection.execute(query)}


def read_positions(connection: Connection, workspaces: Sequence[str]) -> dict[str, str]:
    """Return the positions of those workspaces that have one."""
    query = select(POSITION.c.workspace, POSITION.c.id).where(POSITION.c.workspace.in_(workspaces))
    return {row.workspace: row.id for row in connection.execute(query)}


def upsert_events(connection: Connection, workspace: str, entries: Sequence[LogEntry]) -> None:
    """Insert events, replacing existing ones."""
    _UPSERT_EVENTS.run(connection, [_event_row(workspace, event) for event in entries])


def write_batch(connection: Connection, batch: EventBatch, appliers: Sequence[EventApplier]) -> None:
    """Write a batch. Raises PositionConflict if the recorded position is not where it starts."""
    _move_position(connection, batch)
    upsert_events(connection, batch.workspace, batch.entries)
    for applier in appliers:
        applier.apply(connection, batch.workspace, batch.entries)


def write_one_by_one(connection: Connection, batch: EventBatch, appliers: Sequence[EventApplier]) -> int:
    """Write a batch event by event, and return how often a projection rejected an event.

    Raises:
        PositionConflict: the recorded position is not where the batch starts.
    """
    _move_position(connection, batch)
    upsert_events(connection, batch.workspace, batch.entries)
    failures = 0
    for event in batch.entries:
        for applier in appliers:
            if not _try_apply(connection, batch.workspace, event, applier):
                failures += 1
    return failures


def _try_apply(connection: Connection, workspace: str, event: LogEntry, applier: EventApplier) -> bool:
    """Apply one event to one projection in a savepoint. If the event is invalid, log that and return False."""
    try:
        with connection.begin_nested():
            applier.apply(connection, workspace, [event])
    except (*INVALID_EVENT_ERRORS, DBAPIError) as error:
        if isinstance(error, DBAPIError) and not is_data_error(error):
            raise
        log.exception("an event is recorded, but a projection failed to apply it", type=event.type, id=event.id)
        return False
    return True


def _move_position(connection: Connection, batch: EventBatch) -> None:
    """Move the recorded position from the batch's start to its end by compare-and-set, or raise `PositionConflict`."""
    if not execute(connection, _MOVE_POSITION, (batch.end, batch.workspace, batch.start)).changed:
        raise PositionConflict


def _event_row(workspace: str, event: LogEntry) -> tuple[object, ...]:
    """Return an event's values in the column order of `EVENT_ROWS`. The last column is `lost`."""
    payload = decode_text(event.payload)
    meta = decode_text(event.meta)
    return workspace, event.ms, event.seq, event.type, event.subject, event.actor, event.at_ms, payload, meta, False
