"""Searches the events in the SQL record, which keeps them longer than the log."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from msgspec import Raw
from sqlalchemy import select, tuple_

from claudebench.core.log.event import Event, TraceContext
from claudebench.core.log.position import parse_position
from claudebench.core.log.stream import FoundEvents
from claudebench.core.log.type_filter import compile_filter
from claudebench.core.record.tables import EVENT_ROWS
from claudebench.core.telemetry.timestamps import iso

if TYPE_CHECKING:
    from collections.abc import Iterator

    from sqlalchemy import Connection

    from claudebench.core.log.stream import EventSearch

READS_MAX = 2000
BYTES_MAX = 1_048_576
ROWS = 100  # read at a time, since a payload can have 64 KiB


def search_record(connection: Connection, workspace: str, search: EventSearch, limit: int) -> FoundEvents:
    """Return matching events, newest first. Like a search of the log, a call reads a limited number of events."""
    types = compile_filter(frozenset(search.types or "*"))
    words = [word.lower() for word in search.words]
    events: list[Event] = []
    reads, size, newest, oldest = 0, 0, "", ""
    for row in _read_back(connection, workspace, search):
        oldest = f"{row.ms}-{row.seq}"
        newest = newest or oldest
        if types.match(row.type) and search.subject in {"", row.subject} and search.actor in {"", row.actor}:
            text = f"{row.type} {row.subject} {row.actor} {row.payload} {row.meta}".lower()
            if all(word in text for word in words):
                events.append(_event(oldest, row))
        reads, size = reads + 1, size + len(row.payload)
        if len(events) == limit or reads == READS_MAX or size > BYTES_MAX:
            return FoundEvents(events, has_more=True, newest=newest, oldest=oldest, trimmed="")
    return FoundEvents(events, has_more=False, newest=newest, oldest=oldest, trimmed="")


def _read_back(connection: Connection, workspace: str, search: EventSearch) -> Iterator[Any]:
    """Yield the rows between the positions of a search, newest first."""
    position = tuple_(EVENT_ROWS.c.ms, EVENT_ROWS.c.seq)
    query = select(EVENT_ROWS).where(EVENT_ROWS.c.workspace == workspace)
    if search.after:
        query = query.where(position > parse_position(search.after))
    query = query.order_by(EVENT_ROWS.c.ms.desc(), EVENT_ROWS.c.seq.desc()).limit(ROWS)
    before = parse_position(search.before) if search.before else None
    while rows := connection.execute(query.where(position < before) if before else query).all():
        yield from rows
        before = (rows[-1].ms, rows[-1].seq)


def _event(position: str, row: Any) -> Event:
    trace = TraceContext.decode(row.meta)
    return Event(
        id=position,
        type=row.type,
        subject=row.subject,
        actor=row.actor,
        payload=Raw(row.payload.encode()),
        time=iso(row.at_ms),
        correlation_id=trace.correlation_id,
        causation_id=trace.causation_id,
        traceparent=trace.traceparent,
        session_id=trace.session_id,
        role=trace.role,
    )
