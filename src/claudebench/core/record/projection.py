"""The interface between the projector and the domains: applies events, and repairs rows from the store.

The projector copies the event log to SQL. A projection derives one domain's tables from these events.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Protocol

import msgspec

from claudebench.core.log.position import StreamId

if TYPE_CHECKING:
    from collections.abc import Sequence

    from sqlalchemy import Connection

    from claudebench.core.record.database import Database
    from claudebench.core.record.rows import LogEntry


class RecordDifference(msgspec.Struct, rename="camel"):
    """A difference between the store and the record. None means that the row is missing there."""

    what: str
    id: str
    store: Any
    record: Any


class ProjectionChunk(msgspec.Struct):
    """Rows that were read from the store in one step, and the log position at that moment.

    The keys `first` to `last` bound the chunk; `next` is the start of the following one, None after the last.
    """

    position: StreamId
    rows: dict[Any, Any]
    first: Any
    next: Any
    last: Any = None


class EventApplier(Protocol):
    """A writer of SQL rows that are derived from events."""

    def apply(self, connection: Connection, workspace: str, events: Sequence[LogEntry]) -> None:
        """Apply events in the transaction of `connection`."""


class AuditProjection(EventApplier, Protocol):
    """The writer of the audit table, whose rows form a hash chain."""

    async def save_head(self, workspace: str) -> None:
        """Copy the last committed hash of the audit chain to the store."""

    async def expire(self, workspace: str, upto: StreamId) -> None:
        """Delete the rows up to a position, so that the rest can still be verified."""


class Projection(EventApplier, Protocol):
    """The part of the SQL record that belongs to a domain."""

    @property
    def name(self) -> str: ...

    @staticmethod
    def apply(connection: Connection, workspace: str, events: Sequence[LogEntry]) -> None:
        """Apply events. It is static, because under load another process calls it, which has no store."""

    def max_task_number(self, connection: Connection, workspace: str) -> int:
        """Return the highest task number ever recorded; 0 for a domain without tasks."""

    def roll_back(self, connection: Connection, workspace: str, after: StreamId) -> None:
        """Remove rows that exist only because of events after a position."""

    async def expire(self, database: Database, workspace: str, upto: StreamId) -> None:
        """Delete, in batches, rows that did not change after a position and that the store no longer has."""

    async def read_chunk(self, workspace: str, start: str) -> ProjectionChunk:
        """Read a chunk of the domain's state from the store. `start` is '' for the first chunk."""

    def write_chunk(self, connection: Connection, workspace: str, chunk: ProjectionChunk) -> None:
        """Overwrite rows with a chunk, except those that later events have changed."""

    def compare(
        self, connection: Connection, workspace: str, chunk: ProjectionChunk
    ) -> tuple[list[RecordDifference], bool]:
        """Return the differences to a chunk, and whether later events have changed any of its rows."""
