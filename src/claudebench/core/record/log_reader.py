"""Reads the event log in pages, and detects events that were trimmed or lost before they were recorded."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from claudebench.core.log.position import parse_position
from claudebench.core.record.rows import START, parse_entry
from claudebench.core.store.keys import KEYS, prefix
from claudebench.core.store.origin import Origin
from claudebench.core.store.script import LuaScript

if TYPE_CHECKING:
    from claudebench.core.log.position import StreamId
    from claudebench.core.record.rows import LogEntry
    from claudebench.core.store.connection import Connection

MEASURE_PAGE = LuaScript(__package__, "measure_page")
READ_BEFORE = LuaScript(__package__, "read_before")
APPEND_ONCE = LuaScript(__package__, "append_once")
EXPIRABLE = LuaScript(__package__, "expirable")
SCRIPTS = (MEASURE_PAGE, READ_BEFORE, APPEND_ONCE, EXPIRABLE)


@dataclass(frozen=True, slots=True)
class RawLogPage:
    """Undecoded log entries after the position `after`.

    `trimmed` is the last trimmed position, and `newest` is the end of the log. `is_position_known` means that the log
    has an entry at `after`, or that `after` is its very beginning or its end.
    """

    after: StreamId
    trimmed: StreamId
    newest: StreamId
    raw_entries: list[Any]
    is_position_known: bool

    @property
    def entries(self) -> list[LogEntry]:
        """The entries, decoded at each access."""
        return [parse_entry(entry_id, fields) for entry_id, fields in self.raw_entries]

    @property
    def has_gap(self) -> bool:
        """Whether entries after the position were trimmed before they were read."""
        return self.after < self.trimmed

    @property
    def is_rolled_back(self) -> bool:
        """Whether the log has lost the position without having trimmed it, so the store was rolled back."""
        return not self.is_position_known and self.after > self.trimmed

    @property
    def is_last(self) -> bool:
        """Whether the page reaches the end of the log."""
        return not self.raw_entries or parse_position(self.end) >= self.newest

    @property
    def start(self) -> str:
        """The position of the first entry. The page must not be empty."""
        entry_id, _ = self.raw_entries[0]
        return str(entry_id.decode())

    @property
    def end(self) -> str:
        """The position of the last entry. The page must not be empty."""
        entry_id, _ = self.raw_entries[-1]
        return str(entry_id.decode())


@dataclass(frozen=True, slots=True)
class LogReader:
    """The record's access to the event log in the store."""

    connection: Connection

    async def read_after(self, workspace: str, after: str, limit: int) -> RawLogPage:
        """Return at most `limit` entries after a position; fewer if they are large."""
        trimmed, newest, count = await self.connection.run(MEASURE_PAGE, workspace, after, limit + 1)
        position = parse_position(after)
        end = parse_position(newest.decode())
        raw = list[Any]()
        if end > position:
            node = self.connection.at(workspace)
            keys = prefix(workspace)
            raw, trimmed = await asyncio.gather(
                node.command("XRANGE", keys + KEYS["ev"].tail, after or "-", newest, "COUNT", count),
                node.command("HGET", keys + KEYS["evmeta"].tail, "trimmed"),  # the log may have been trimmed since
            )
        # The range includes the entry at `after`, if the log still has it.
        first_id = raw[0][0].decode() if raw else None
        has_position = first_id == after
        entries = raw[1:] if has_position else raw[:limit]
        is_known = has_position or position in (START, end)
        return RawLogPage(position, parse_position((trimmed or b"").decode()), end, entries, is_known)

    async def positions_before(self, workspace: str, upto: StreamId, limit: int) -> list[StreamId]:
        """Return the positions of at most `limit` entries, from `upto` backwards."""
        ids = await self.connection.run(READ_BEFORE, workspace, f"{upto[0]}-{upto[1]}", limit)
        return [parse_position(id_.decode()) for id_ in ids]

    async def expirable(self, workspace: str) -> StreamId:
        """Return the last position that the log no longer has; START while the clock of the store may be wrong."""
        # The empty `given_ms` selects the store's clock.
        return parse_position((await self.connection.run(EXPIRABLE, workspace, "")).decode())

    async def append_once(self, workspace: str, type_: str, about: str, payload: bytes) -> str:
        """Append an event about the log itself, unless the last one of its type was about the same position.

        Returns the position of the event, or '' if it was not appended.
        """
        (position,) = await self.connection.run(
            APPEND_ONCE, workspace, *Origin(workspace).script_arguments, type_, about, payload
        )
        return str(position.decode())
