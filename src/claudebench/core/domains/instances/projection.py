"""Instances in the SQL record: the last state of each instance, including unregistered ones."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, NamedTuple

import msgspec
from msgspec import Raw
from sqlalchemy import BigInteger, Column, Table, Text, and_, delete, or_, select

from claudebench.core.log.position import parse_position
from claudebench.core.record.bulk_insert import BulkStatement
from claudebench.core.record.projection import ProjectionChunk, RecordDifference
from claudebench.core.record.rows import decode_text
from claudebench.core.record.tables import METADATA
from claudebench.core.store.script import LuaScript

if TYPE_CHECKING:
    from collections.abc import Sequence

    from sqlalchemy import Connection

    from claudebench.core.log.position import StreamId
    from claudebench.core.record.database import Database
    from claudebench.core.record.rows import LogEntry
    from claudebench.core.store.connection import Connection as Store

ROWS = LuaScript(__package__, "rows")
SCRIPTS = (ROWS,)
INSTANCES_MAX = 10_000

INSTANCES = Table(
    "instances",
    METADATA,
    Column("workspace", Text, primary_key=True),
    Column("id", Text, primary_key=True),
    Column("state", Text, nullable=False),  # ACTIVE, OFFLINE or LEFT
    Column("incarnation", BigInteger, nullable=False),
    Column("registration", Text, nullable=False),  # JSON
    Column("changed_ms", BigInteger, nullable=False),
    Column("ms", BigInteger, nullable=False),  # the position of the last applied event is ms-seq
    Column("seq", BigInteger, nullable=False),
    sqlite_with_rowid=False,
)
STATES = {
    "instance.registered": "ACTIVE",
    "instance.online": "ACTIVE",
    "instance.offline": "OFFLINE",
    "instance.unregistered": "LEFT",
}
_TEMPLATE = (
    "INSERT INTO instances ({columns}) {values} "
    "ON CONFLICT (workspace, id) DO UPDATE SET "
    "state = excluded.state, changed_ms = excluded.changed_ms, ms = excluded.ms, seq = excluded.seq, "
    "incarnation = CASE WHEN excluded.incarnation > 0 THEN excluded.incarnation ELSE instances.incarnation END, "
    "registration = CASE WHEN excluded.registration <> '' THEN excluded.registration ELSE instances.registration END "
    "WHERE (instances.ms, instances.seq) "
)
_APPLY = BulkStatement(_TEMPLATE + "< (excluded.ms, excluded.seq)", INSTANCES.columns)
_REPAIR = BulkStatement(_TEMPLATE + "<= (excluded.ms, excluded.seq)", INSTANCES.columns)


class _InstanceRecordRow(NamedTuple):
    """A row of the table INSTANCES."""

    workspace: str
    id: str
    state: str
    incarnation: int
    registration: str
    changed_ms: int
    ms: int
    seq: int


class _InstanceEvent(msgspec.Struct):
    incarnation: int = 0
    doc: Raw = Raw(b"")


_decode_event = msgspec.json.Decoder(_InstanceEvent).decode


@dataclass(frozen=True, slots=True)
class InstanceProjection:
    """Keeps the SQL table of instances in step with the event log, and compares it with the store."""

    store: Store
    name: str = "instances"

    @staticmethod
    def apply(connection: Connection, workspace: str, events: Sequence[LogEntry]) -> None:
        """Write the last state of each instance in a batch of events."""
        rows: dict[str, _InstanceRecordRow] = {}
        for entry in events:
            if state := STATES.get(entry.type):
                event = _decode_event(entry.payload)
                id_ = entry.subject
                incarnation = event.incarnation
                registration = decode_text(bytes(event.doc))
                if id_ in rows:  # not every event has these two fields
                    incarnation = incarnation or rows[id_].incarnation
                    registration = registration or rows[id_].registration
                rows[id_] = _InstanceRecordRow(
                    workspace, id_, state, incarnation, registration, entry.at_ms, entry.ms, entry.seq
                )
        _APPLY.run(connection, list(rows.values()))

    def max_task_number(self, connection: Connection, workspace: str) -> int:  # noqa: ARG002
        """Return 0, because this table has no tasks."""
        return 0

    def roll_back(self, connection: Connection, workspace: str, after: StreamId) -> None:
        """Delete the rows that were last changed after a log position."""
        ms, seq = after
        is_later = or_(INSTANCES.c.ms > ms, and_(INSTANCES.c.ms == ms, INSTANCES.c.seq > seq))
        connection.execute(delete(INSTANCES).where(INSTANCES.c.workspace == workspace, is_later))

    async def expire(self, database: Database, workspace: str, upto: StreamId) -> None:
        """Delete the instances that had ended by the position `upto`, unless the store still has them."""
        stored = list((await self.read_chunk(workspace, start="")).rows)
        has_ended = INSTANCES.c.state != "ACTIVE", INSTANCES.c.ms <= upto[0], INSTANCES.c.id.not_in(stored)
        statement = delete(INSTANCES).where(INSTANCES.c.workspace == workspace, *has_ended)
        await database.write(lambda connection: connection.execute(statement).rowcount)

    async def read_chunk(self, workspace: str, start: str) -> ProjectionChunk:  # noqa: ARG002 - there is one chunk
        """Read each instance's state, incarnation and registration from the store, with the current log position."""
        position, *fields = await self.store.run(ROWS, workspace, INSTANCES_MAX)
        rows = {
            id_.decode(): ("OFFLINE" if offline else "ACTIVE", int(incarnation), decode_text(doc))
            for id_, incarnation, doc, offline in (fields[i : i + 4] for i in range(0, len(fields), 4))
        }
        return ProjectionChunk(parse_position(position.decode()), rows, first="", next=None, last=len(rows))

    def write_chunk(self, connection: Connection, workspace: str, chunk: ProjectionChunk) -> None:
        """Repair the SQL rows from the store's state in `chunk`, except those that later events have changed."""
        ms, seq = chunk.position
        rows = [
            _InstanceRecordRow(workspace, id_, state, incarnation, registration, changed_ms=ms, ms=ms, seq=seq)
            for id_, (state, incarnation, registration) in chunk.rows.items()
        ]
        _REPAIR.run(connection, rows)

    def compare(
        self, connection: Connection, workspace: str, chunk: ProjectionChunk
    ) -> tuple[list[RecordDifference], bool]:
        """Return the differences from the SQL rows, and whether rows were skipped for being newer than the chunk."""
        rows = connection.execute(select(INSTANCES).where(INSTANCES.c.workspace == workspace)).all()
        recorded = {row.id: (row.state, row.incarnation, row.registration) for row in rows}
        changed = {row.id for row in rows if (row.ms, row.seq) > chunk.position}
        ids = chunk.rows.keys() | {row.id for row in rows if row.state == "ACTIVE"}
        differences = [
            RecordDifference("instance", id_, _as_dict(chunk.rows.get(id_)), _as_dict(recorded.get(id_)))
            for id_ in sorted(ids - changed)
            if chunk.rows.get(id_) != recorded.get(id_)
        ]
        return differences, bool(changed)


def _as_dict(row: tuple[str, int, str] | None) -> dict[str, Any] | None:
    return dict(zip(("state", "incarnation", "registration"), row, strict=True)) if row else None
