"""Reads from the record on behalf of commands.

The record is the copy of the event log in SQL, with the tables that are derived from it.
"""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial
from time import time
from typing import TYPE_CHECKING, TypeVar

import msgspec
from msgspec import UNSET, UnsetType

from claudebench.core.log.position import parse_position
from claudebench.core.record import batch
from claudebench.core.record.projector import PROJECTOR_ROLE
from claudebench.core.record.rows import format_position
from claudebench.core.record.verify import RecordVerifier
from claudebench.core.store.schema_version import NO_WORKSPACE
from claudebench.errors import Unavailable

if TYPE_CHECKING:
    from collections.abc import Callable

    from sqlalchemy import Connection

    from claudebench.core.record.projector import Projector

T = TypeVar("T")
NO_RECORD = "this server keeps no record; restart it with --database-url"


class RecordStatus(msgspec.Struct, rename="camel", kw_only=True):
    """The state of a workspace's record. `position` is the last recorded event, `logEnd` the last event of the log.

    `holder` is the server process that writes the record, and `term` increases with each new one. `rejected` counts the
    events that a table did not accept. `gap` names events that were deleted from the log before they were recorded.
    """

    database: str
    position: str
    log_end: str
    behind_ms: int
    holder: str
    term: int
    rejected: int
    gap: str | UnsetType = UNSET
    error: str | UnsetType = UNSET


@dataclass(frozen=True, slots=True)
class RecordQueries:
    """Access to the record. `projector` is None on a server without a record."""

    projector: Projector | None

    @property
    def required_projector(self) -> Projector:
        """The projector; raises Unavailable on a server without a record."""
        if not self.projector:
            raise Unavailable(NO_RECORD, reason="record")
        return self.projector

    @property
    def verifier(self) -> RecordVerifier:
        return RecordVerifier(self.required_projector)

    async def read(self, workspace: str, query: Callable[[Connection], T], after: str = "", timeout_ms: int = 0) -> T:
        """Run a query on the record, after the event at position `after` has been recorded.

        Raises:
            TimedOut: the event was not recorded within `timeout_ms`.
            Unavailable: this server keeps no record, or the database does not answer.
        """
        projector = self.required_projector
        await projector.database.prepare()
        if after:
            await projector.wait_for(workspace, after, timeout_ms)
        else:
            await projector.flush(workspace)
        return await projector.database.read(query)

    async def status(self, workspace: str) -> RecordStatus:
        """Return the position and the lag of a workspace's record, and the server that writes it."""
        projector = self.required_projector
        recorded = await self.read(workspace, partial(batch.find_position, workspace=workspace))
        position, gap = recorded or ("", "")
        page = await projector.log_reader.read_after(workspace, position, limit=1)
        owner, term, left_ms = await projector.leases.show(NO_WORKSPACE, PROJECTOR_ROLE)
        unread_ms = 0  # the time of the oldest event that is not recorded yet
        if page.raw_entries:
            unread_ms, _ = parse_position(page.start)
        status = RecordStatus(
            database=str(projector.database.address),
            position=position,
            log_end=format_position(page.newest),
            behind_ms=max(1, round(time() * 1000) - unread_ms) if unread_ms else 0,
            holder=owner if left_ms else "",
            term=term,
            rejected=projector.stats.rejected,
        )
        if gap:
            status.gap = gap
        if projector.last_error:
            status.error = projector.last_error
        return status
