"""Compares the record with the store, and rebuilds it from the store, in steps.

A step covers a page of the log or a chunk of a projection. It returns where the next step starts, so the server keeps
no state between steps. Rows that the store no longer has, such as retired tasks and trimmed events, are not changed.

The record is the copy of the event log in SQL, with the tables that are derived from it.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Any

import msgspec
from msgspec import UNSET, UnsetType
from sqlalchemy import and_, delete, or_, select, tuple_

from claudebench.core.log.position import parse_position
from claudebench.core.record import batch
from claudebench.core.record.projection import RecordDifference
from claudebench.core.record.rows import START, decode_text, format_position
from claudebench.core.record.tables import EVENT_ROWS

if TYPE_CHECKING:
    from collections.abc import Sequence

    from sqlalchemy import Connection

    from claudebench.core.log.position import StreamId
    from claudebench.core.record.log_reader import RawLogPage
    from claudebench.core.record.projection import Projection, ProjectionChunk
    from claudebench.core.record.projector import Projector
    from claudebench.core.record.rows import LogEntry

LOG_SECTION = "events"  # the section before the projections' sections
EVENT_POSITION = re.compile(r"(\d{1,16}-\d{1,16})?")
TASK_NUMBER = re.compile(r"\d{0,14}")
PAGE_SIZE = 500
ATTEMPTS_MAX = 5  # to compare a chunk whose rows keep changing
WAIT_MS = 10_000  # for the record to catch up
COLUMNS = ("type", "subject", "actor", "at_ms", "payload", "meta")


class RecordStep(msgspec.Struct, rename="camel"):
    """The result of a step. `progress` is the finished part of its section; the last step has no `nextCursor`."""

    section: str
    progress: float
    checked: int
    differences: list[RecordDifference]
    next_cursor: str | UnsetType = UNSET


@dataclass(frozen=True, slots=True)
class RecordVerifier:
    """Verifies or rebuilds the record one step at a time. A step is named `section:start`; '' is the first one."""

    projector: Projector

    def is_step(self, step: str) -> bool:
        """Return whether a client's cursor names a known section and a well-formed start."""
        section, start = _split_step(step)
        if section == LOG_SECTION:
            return EVENT_POSITION.fullmatch(start) is not None
        names = {projection.name for projection in self.projector.projections}
        return section in names and TASK_NUMBER.fullmatch(start) is not None

    async def verify(self, workspace: str, step: str) -> RecordStep:
        """Compare one page of the log, or one chunk of a projection, with the record.

        Raises:
            TimedOut: the record did not catch up with the data to compare.
        """
        section, start = _split_step(step)
        if section == LOG_SECTION:
            page = await self._read_page(workspace, start)
            differences = await self.projector.database.read(partial(_compare_page, workspace=workspace, page=page))
            return self._log_step(page, differences)
        projection = self._find_projection(section)
        for _ in range(ATTEMPTS_MAX):
            chunk = await projection.read_chunk(workspace, start)
            await self.projector.wait_for(workspace, format_position(chunk.position), WAIT_MS)
            compare = partial(projection.compare, workspace=workspace, chunk=chunk)
            differences, has_changed = await self.projector.database.read(compare)
            if not has_changed:
                break
        return self._projection_step(projection, chunk, differences)

    async def rebuild(self, workspace: str, step: str) -> RecordStep:
        """Overwrite the recorded events or rows of a page or chunk. The step can be repeated.

        Raises:
            ClaudeBenchError: the database or the store does not answer.
        """
        section, start = _split_step(step)
        if section == LOG_SECTION:
            page = await self._read_page(workspace, start)
            write = partial(_replace_page, workspace=workspace, page=page, projections=self.projector.projections)
            await self.projector.database.write(write)
            return self._log_step(page, [])
        projection = self._find_projection(section)
        chunk = await projection.read_chunk(workspace, start)
        await self.projector.wait_for(workspace, format_position(chunk.position), WAIT_MS)
        result = self._projection_step(projection, chunk, [])
        await self.projector.recovery.write_chunk(workspace, projection, chunk, is_last=result.next_cursor is UNSET)
        return result

    async def _read_page(self, workspace: str, after: str) -> RawLogPage:
        """Read a page of the log, and wait until the record has caught up with its last event."""
        page = await self.projector.log_reader.read_after(workspace, after, PAGE_SIZE)
        if page.raw_entries:
            await self.projector.wait_for(workspace, page.end, WAIT_MS)
        return page

    def _log_step(self, page: RawLogPage, differences: list[RecordDifference]) -> RecordStep:
        """Return the result for a page of the log. After the last page, the cursor names the first projection."""
        count = len(page.raw_entries)
        if page.is_last:
            next_step = f"{self.projector.projections[0].name}:"
            return RecordStep(LOG_SECTION, progress=1.0, checked=count, differences=differences, next_cursor=next_step)
        end_ms, _ = parse_position(page.end)
        newest_ms, _ = page.newest
        share = min(1.0, end_ms / max(newest_ms, 1))
        return RecordStep(LOG_SECTION, share, count, differences, f"{LOG_SECTION}:{page.end}")

    def _projection_step(
        self, projection: Projection, chunk: ProjectionChunk, differences: list[RecordDifference]
    ) -> RecordStep:
        """Return the result for a chunk. The cursor names the next chunk, or else the next projection, if any."""
        share = int(chunk.next) / max(chunk.last, 1) if chunk.next else 1.0
        step = RecordStep(projection.name, min(1.0, share), len(chunk.rows), differences)
        names = [section.name for section in self.projector.projections]
        remaining = names[names.index(projection.name) + 1 :]
        if chunk.next:
            step.next_cursor = f"{projection.name}:{chunk.next}"
        elif remaining:
            step.next_cursor = f"{remaining[0]}:"
        return step

    def _find_projection(self, name: str) -> Projection:
        return next(projection for projection in self.projector.projections if projection.name == name)


def _split_step(step: str) -> tuple[str, str]:
    section, _, start = (step or f"{LOG_SECTION}:").partition(":")
    return section, start


def _page_condition(page: RawLogPage) -> Any:
    """Return the SQL condition for the recorded events in the range of a page."""
    if page.after != START and page.is_position_known:
        after_ms, after_seq = page.after
    else:  # earlier events may have been trimmed from the log, so begin just before the first entry
        after_ms, first_seq = parse_position(page.start)
        after_seq = first_seq - 1
    last_ms, last_seq = parse_position(page.end)
    is_after = or_(EVENT_ROWS.c.ms > after_ms, and_(EVENT_ROWS.c.ms == after_ms, EVENT_ROWS.c.seq > after_seq))
    is_upto = or_(EVENT_ROWS.c.ms < last_ms, and_(EVENT_ROWS.c.ms == last_ms, EVENT_ROWS.c.seq <= last_seq))
    return and_(is_after, is_upto, EVENT_ROWS.c.lost.is_(False))


def _compare_page(connection: Connection, workspace: str, page: RawLogPage) -> list[RecordDifference]:
    """Return the events in a page's range that differ between the log and the record, or that one of them lacks."""
    if not page.raw_entries:
        return []
    query = select(EVENT_ROWS).where(EVENT_ROWS.c.workspace == workspace, _page_condition(page))
    recorded: dict[StreamId, Any] = {(row["ms"], row["seq"]): row for row in connection.execute(query).mappings()}
    logged = {event.position: event for event in page.entries}
    differences = []
    for position in sorted(logged.keys() | recorded.keys()):
        expected = _log_columns(logged.get(position))
        actual = _record_columns(recorded.get(position))
        if expected != actual:
            differences.append(RecordDifference("event", format_position(position), expected, actual))
    return differences


def _log_columns(event: LogEntry | None) -> dict[str, Any] | None:
    if event is None:
        return None
    values = (event.type, event.subject, event.actor, event.at_ms, decode_text(event.payload), decode_text(event.meta))
    return dict(zip(COLUMNS, values, strict=True))


def _record_columns(row: Any) -> dict[str, Any] | None:
    return {name: row[name] for name in COLUMNS} if row else None


def _replace_page(connection: Connection, workspace: str, page: RawLogPage, projections: Sequence[Projection]) -> None:
    """Make the recorded events in the range of a page equal to the log, and apply them to the projections again."""
    entries = page.entries
    if not entries:
        return
    is_extra = tuple_(EVENT_ROWS.c.ms, EVENT_ROWS.c.seq).not_in([event.position for event in entries])
    connection.execute(delete(EVENT_ROWS).where(EVENT_ROWS.c.workspace == workspace, _page_condition(page), is_extra))
    batch.upsert_events(connection, workspace, entries)
    for projection in projections:
        projection.apply(connection, workspace, entries)
