"""Repairs the record when the store or the log has lost events.

- The store was rolled back by a power loss or a failover, so the record has events that the log does not have. It is
  then one more witness for `core/rollback`, and its rows are read from the store again.
- The log was trimmed before it was recorded. `record.gap` names the range, and the server is unhealthy until the
  record is rebuilt.

Rows that are read from the store carry the position of that moment, so that older events do not change them.

The record is the copy of the event log in SQL, with the tables that are derived from it.
"""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING

import msgspec
import structlog
from sqlalchemy import and_, or_, select, tuple_, update

from claudebench.core.log.event import EventPayload, EventType
from claudebench.core.record.batch import NEEDS_FILL, read_gaps
from claudebench.core.record.rows import START, format_position
from claudebench.core.record.tables import EVENT_ROWS, POSITION

if TYPE_CHECKING:
    from collections.abc import Sequence

    from sqlalchemy import ColumnElement, Connection

    from claudebench.core.log.position import StreamId
    from claudebench.core.record.database import Database
    from claudebench.core.record.log_reader import LogReader, RawLogPage
    from claudebench.core.record.projection import Projection, ProjectionChunk


class RecordGap(EventPayload):
    """The events after `from` up to `to` were never recorded."""

    from_: str = msgspec.field(name="from")
    to: str


class RecordReleased(EventPayload):
    """The server that gave up the role."""

    server: str


EVENTS = (
    EventType(
        "record.released", "a server could not write the record for ten seconds; another one can now", RecordReleased
    ),
    EventType(
        "record.gap",
        "events were trimmed from the log before they were recorded; run: claudebench data record rebuild",
        RecordGap,
    ),
)
POSITIONS_PER_READ = 1_000
log = structlog.get_logger("claudebench")
_encode = msgspec.json.Encoder().encode


@dataclass(slots=True)
class RecordRecovery:
    """Repairs a workspace's record after a rollback of the store or a gap in the log."""

    log_reader: LogReader
    database: Database
    projections: Sequence[Projection]

    async def recover_from_rollback(self, workspace: str, page: RawLogPage) -> str:
        """Repair the record after a rollback of the store; return the position from which to continue.

        Raises:
            ClaudeBenchError: the store or the database does not answer. The next attempt detects the rollback again.
        """
        recorded = page.after
        await self.testify(workspace, page)
        fork = await self._last_common_position(workspace, recorded)
        log.error("the store has lost recorded events", workspace=workspace, after=format_position(fork))
        await self.database.write(partial(self._roll_back, workspace=workspace, fork=fork))
        await self.fill_from_store(workspace)
        return format_position(fork)

    async def testify(self, workspace: str, page: RawLogPage) -> None:
        """Report to the store that it has lost the recorded event at `page.after`.

        The store then skips that position and all recorded task numbers, so that it never issues them again.
        """
        number = await self.max_task_number(workspace)
        await self.log_reader.connection.witness.testify(workspace, format_position(page.after), number)

    async def recover_from_gap(self, workspace: str, page: RawLogPage) -> str:
        """Save and report the gap; return the position from which to continue."""
        end = format_position(page.trimmed)
        payload = {"from": format_position(page.after), "to": end}
        # A workspace with an open gap is not reported again when the gap grows.
        is_new = workspace not in await self.database.read(read_gaps)
        if is_new and await self.log_reader.append_once(workspace, "record.gap", end, _encode(payload)):
            log.error("events were trimmed before they were recorded; run: claudebench data record rebuild", **payload)
        await self.database.write(partial(_save_gap, workspace=workspace, gap=end))
        return end

    async def fill_from_store(self, workspace: str) -> None:
        """Copy the state of a workspace from the store to the record, and close its gap."""
        for projection in self.projections:
            start: str | None = ""
            while start is not None:
                chunk = await projection.read_chunk(workspace, start)
                start = chunk.next
                is_last = start is None and projection is self.projections[-1]
                await self.write_chunk(workspace, projection, chunk, is_last=is_last)

    async def write_chunk(
        self, workspace: str, projection: Projection, chunk: ProjectionChunk, *, is_last: bool
    ) -> None:
        """Write a chunk to the record. The last one closes the gap of the workspace."""

        def write(connection: Connection) -> None:
            projection.write_chunk(connection, workspace, chunk)
            if is_last:
                connection.execute(update(POSITION).where(POSITION.c.workspace == workspace).values(gap=""))

        await self.database.write(write)

    async def max_task_number(self, workspace: str) -> int:
        def read(connection: Connection) -> int:
            return max(
                (projection.max_task_number(connection, workspace) for projection in self.projections), default=0
            )

        return await self.database.read(read)

    async def _last_common_position(self, workspace: str, recorded: StreamId) -> StreamId:
        """Return the last position that both the log and the record have."""
        upto = recorded
        while positions := await self.log_reader.positions_before(workspace, upto, POSITIONS_PER_READ):
            common = await self.database.read(partial(_newest_recorded, workspace=workspace, positions=positions))
            if common != START:
                return common
            upto = _just_before(positions[-1])
        return START

    def _roll_back(self, connection: Connection, workspace: str, fork: StreamId) -> None:
        """Mark the events after `fork` as lost, remove their derived rows, and move the recorded position back."""
        is_lost = and_(EVENT_ROWS.c.workspace == workspace, _is_after(fork))
        connection.execute(update(EVENT_ROWS).where(is_lost).values(lost=True))
        for projection in self.projections:
            projection.roll_back(connection, workspace, fork)
        is_workspace = POSITION.c.workspace == workspace
        connection.execute(update(POSITION).where(is_workspace).values(id=format_position(fork), gap=NEEDS_FILL))


def _is_after(position: StreamId) -> ColumnElement[bool]:
    ms, seq = position
    return or_(EVENT_ROWS.c.ms > ms, and_(EVENT_ROWS.c.ms == ms, EVENT_ROWS.c.seq > seq))


def _just_before(position: StreamId) -> StreamId:
    ms, seq = position
    return (ms, seq - 1) if seq else (ms - 1, 2**63 - 1)


def _newest_recorded(connection: Connection, workspace: str, positions: Sequence[StreamId]) -> StreamId:
    """Return the newest of these positions that is recorded, or START."""
    is_listed = tuple_(EVENT_ROWS.c.ms, EVENT_ROWS.c.seq).in_(positions)
    query = select(EVENT_ROWS.c.ms, EVENT_ROWS.c.seq).where(
        EVENT_ROWS.c.workspace == workspace, is_listed, EVENT_ROWS.c.lost.is_(False)
    )
    newest = connection.execute(query.order_by(EVENT_ROWS.c.ms.desc(), EVENT_ROWS.c.seq.desc()).limit(1)).first()
    return (newest.ms, newest.seq) if newest else START


def _save_gap(connection: Connection, workspace: str, gap: str) -> None:
    """Record that events up to the position `gap` are missing, and move the recorded position past them."""
    connection.execute(update(POSITION).where(POSITION.c.workspace == workspace).values(id=gap, gap=gap))
