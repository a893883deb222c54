"""Deletes the oldest rows of the record: those past the retention time, and more while the SQLite file is too large.

Rows whose data is still in the store are never deleted, so the record can always be compared with the store. Each
transaction deletes one batch, so the projector is not held up. The events of a workspace are deleted last: while they
exist, an interrupted round is repeated.

The record is the copy of the event log in SQL, with the tables that are derived from it.
"""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING

from sqlalchemy import delete, select, tuple_

from claudebench.core.background import every
from claudebench.core.log.position import parse_position
from claudebench.core.log.retention import DAY_MS
from claudebench.core.record.tables import EVENT_ROWS, POSITION

if TYPE_CHECKING:
    from sqlalchemy import Connection

    from claudebench.core.log.position import StreamId
    from claudebench.core.record.projector import Projector

CHECK_EVERY_S = 60.0
ROWS_PER_STEP = 1_000
AGE_FACTOR = 0.95  # while the file is too large, each step multiplies the age limit by this factor


@dataclass(frozen=True, slots=True)
class RecordRetention:
    """The background job that keeps the record within its limits of age and size.

    `bytes_max` applies to SQLite only, because PostgreSQL's tables do not shrink when rows are deleted.
    """

    projector: Projector
    days: int
    bytes_max: int

    async def run(self) -> None:
        """Delete rows while this server writes the record, until cancelled."""
        await every(CHECK_EVERY_S, self._expire_as_holder)

    async def _expire_as_holder(self) -> None:
        """Delete old rows, using the store's clock, but only if this server holds the role `projector`."""
        if self.projector.lease and self.projector.database.is_migrated:
            seconds, microseconds = await self.projector.log_reader.connection.command("TIME")
            await self.expire(int(seconds) * 1000 + int(microseconds) // 1000)

    async def expire(self, now_ms: int) -> None:
        """Delete what is too old. Then lower the age limit for all workspaces until the file is small enough."""
        database = self.projector.database
        age_ms = self.days * DAY_MS
        oldest = await database.read(_read_oldest)
        while oldest:
            limit = (now_ms - age_ms, 0)  # the age limit as a log position
            for workspace, (first, recorded) in list(oldest.items()):
                if first > limit:
                    continue
                expirable = await self.projector.log_reader.expirable(workspace)
                upto = min(limit, recorded, expirable)
                if first <= upto:
                    await self._expire_workspace(workspace, upto)
                if upto < limit:  # the store still has the remaining events, so they must stay
                    del oldest[workspace]
            if not age_ms or not database.address.file:
                return
            if await database.read(_used_bytes) <= self.bytes_max:
                return
            age_ms = int(age_ms * AGE_FACTOR)

    async def _expire_workspace(self, workspace: str, upto: StreamId) -> None:
        """Delete a workspace's expired projection rows, audit entries and events, up to the log position `upto`."""
        projector = self.projector
        for projection in projector.projections:
            await projection.expire(projector.database, workspace, upto)
        if projector.audit_writer:
            await projector.audit_writer.expire(workspace, upto)
        while await projector.database.write(partial(_delete_events, workspace=workspace, upto=upto)):
            pass


def _delete_events(connection: Connection, workspace: str, upto: StreamId) -> bool:
    """Delete a batch of a workspace's oldest events, up to a position. Return whether more may be due."""
    key = (EVENT_ROWS.c.ms, EVENT_ROWS.c.seq)
    in_workspace = EVENT_ROWS.c.workspace == workspace
    last = connection.execute(select(*key).where(in_workspace).order_by(*key).offset(ROWS_PER_STEP).limit(1)).first()
    end = min(upto, (last.ms, last.seq)) if last else upto
    connection.execute(delete(EVENT_ROWS).where(in_workspace, tuple_(*key) <= end))
    return end < upto


def _read_oldest(connection: Connection) -> dict[str, tuple[StreamId, StreamId]]:
    """Return the positions of the first and the last recorded event of each workspace that has events."""
    first = select(EVENT_ROWS.c.ms).where(EVENT_ROWS.c.workspace == POSITION.c.workspace).order_by(EVENT_ROWS.c.ms)
    rows = connection.execute(select(POSITION.c.workspace, first.limit(1).scalar_subquery(), POSITION.c.id))
    return {workspace: ((ms, 0), parse_position(last)) for workspace, ms, last in rows if ms is not None}


def _used_bytes(connection: Connection) -> int:
    names = ("page_count", "freelist_count", "page_size")
    pages, free, size = (connection.exec_driver_sql(f"PRAGMA {name}").scalar_one() for name in names)
    return int((pages - free) * size)
