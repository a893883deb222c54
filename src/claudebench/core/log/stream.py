"""Reads and writes the event log of each workspace."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from time import monotonic
from typing import TYPE_CHECKING, Any, NamedTuple

import msgspec

from claudebench.core.log.event import Catalogue, Event, TraceContext
from claudebench.core.log.position import BEGINNING, parse_position
from claudebench.core.store.script import LuaScript
from claudebench.core.telemetry.timestamps import iso
from claudebench.errors import TimedOut

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from claudebench.core.store.connection import Connection
    from claudebench.core.store.origin import Origin

APPEND = LuaScript(__package__, "append")
APPEND_ONCE = LuaScript(__package__, "append_once", is_frequent=True, is_routine=True)
PAGE = LuaScript(__package__, "page")
SEARCH = LuaScript(__package__, "search")
POSITION = LuaScript(__package__, "position")
RECENT = LuaScript(__package__, "recent")
CHECK_POSITION = LuaScript(__package__, "check_position")
BOUNDS = LuaScript(__package__, "bounds")
SCRIPTS = (APPEND, APPEND_ONCE, PAGE, SEARCH, POSITION, RECENT, CHECK_POSITION, BOUNDS)

RECENT_MAX = 1000
POLL_S = 0.05


class LogBounds(NamedTuple):
    """The bounds of a log: `trimmed` is the last removed position and `last` the newest one; '' if there is none."""

    trimmed: str
    last: str


class PositionCheck(NamedTuple):
    """The bounds of the log; `at_or_before` is the newest event up to the checked position, or ''."""

    trimmed: str
    last: str
    at_or_before: str

    def has_lost(self, position: str) -> bool:
        """Return whether the store lost the event at a position: it is missing, although it was never trimmed."""
        id_ = parse_position(position)
        return (
            parse_position(self.at_or_before) != id_
            and id_ > parse_position(self.trimmed)
            and id_ != parse_position(BEGINNING)
        )


class EventPage(NamedTuple):
    """A page of events in log order. Pass `next` as `after` to read the next page. See `LogBounds` for `trimmed`."""

    events: list[Event]
    has_more: bool
    next: str
    trimmed: str


@dataclass(frozen=True, slots=True, kw_only=True)
class EventSearch:
    """A filter for events by type (`task.*`), subject, actor and words. All words must occur; case is ignored.

    Events at the positions `after` and `before` do not match.
    """

    after: str = ""
    before: str = ""
    types: Sequence[str] = ()
    subject: str = ""
    actor: str = ""
    words: Sequence[str] = ()


class FoundEvents(NamedTuple):
    """Events, newest first, and the newest and oldest position that were read; '' if there was no event to read."""

    events: list[Event]
    has_more: bool
    newest: str
    oldest: str
    trimmed: str


@dataclass(frozen=True, slots=True)
class EventLog:
    """The reader and writer of all workspaces' event logs."""

    connection: Connection
    catalogue: Catalogue

    def append(
        self, origin: Origin, type_: str, subject: str, payload: bytes, partition_key: str = ""
    ) -> asyncio.Future[Any]:
        """Append an event. The future resolves to `[position]`.

        Raises:
            ValueError: the event type is not declared.
        """
        self.catalogue.check_type(type_)
        return self.connection.change(APPEND, origin, type_, subject, payload, partition_key)

    def append_once(  # noqa: PLR0917 - the event, and the two attempts to send it
        self,
        origin: Origin,
        type_: str,
        subject: str,
        payload: bytes,
        attempt: tuple[str, int],
        previous: tuple[str, int],
    ) -> asyncio.Future[Any]:
        """Append an event unless the previous attempt has appended it. The future resolves to `[position]`.

        An attempt is (writer, number); `previous` is `("", 0)` for the first one.

        Raises:
            ValueError: the event type is not declared.
        """
        self.catalogue.check_type(type_)
        self.connection.on_routine_change(origin.workspace)
        arguments = (*origin.script_arguments, type_, subject, payload, *attempt, *previous)
        # Bypass a Cluster's router: it may resend the call on another socket, but a writer must be one socket.
        return self.connection.at(origin.workspace).run(
            APPEND_ONCE, origin.workspace, *arguments, span_id=origin.span_id
        )

    async def page(
        self, workspace: str, after: str, limit: int, types: Iterable[str] = (), subject: str = ""
    ) -> EventPage:
        """Return the events after a position ('' for the beginning), in log order.

        A page holds at most 1,000 events or about 1 MiB. With a filter on `types` (`task.created`, `task.*`) or
        `subject`, a page can be empty although more events follow: check `has_more`.
        """
        limit = min(limit, RECENT_MAX)
        has_more, trimmed, last, entries = await self.connection.run(PAGE, workspace, after, limit, subject, *types)
        events = [decode_event(position.decode(), fields) for position, fields in entries]
        return EventPage(events, bool(has_more), last.decode(), trimmed.decode())

    async def search(self, workspace: str, search: EventSearch, limit: int) -> FoundEvents:
        """Return matching events, newest first.

        A call reads about 2,000 events or 1 MiB, so it can find none although older ones match: check `has_more`, and
        pass `oldest` as `before` to continue.
        """
        if search.before and parse_position(search.before) == (0, 0):
            return FoundEvents([], has_more=False, newest="", oldest="", trimmed="")  # the store refuses this end
        words = [word.encode().lower() for word in search.words]  # A to Z only, as the script does
        has_more, trimmed, newest, oldest, entries = await self.connection.run(
            SEARCH,
            workspace,
            search.after,
            search.before,
            limit,
            search.subject,
            search.actor,
            len(search.types),
            *search.types,
            *words,
        )
        events = [decode_event(position.decode(), fields) for position, fields in entries]
        return FoundEvents(events, bool(has_more), newest.decode(), oldest.decode(), trimmed.decode())

    async def bounds(self, workspace: str) -> LogBounds:
        trimmed, last = await self.connection.run(BOUNDS, workspace)
        return LogBounds(trimmed.decode(), last.decode())

    async def recent(self, workspace: str, limit: int) -> list[Event]:
        """Return the newest events, newest first, at most 1,000."""
        entries = await self.connection.run(RECENT, workspace, min(limit, RECENT_MAX))
        return [decode_event(position.decode(), fields) for position, fields in entries]

    async def position(self, workspace: str) -> tuple[str, int]:
        """Return the last position ('' for an empty log) and the number of events ever written."""
        position, written = await self.connection.run(POSITION, workspace)
        return position.decode(), written

    async def wait(self, workspace: str, position: str, timeout_ms: int) -> None:
        """Return when the log contains the event at a position.

        This takes time only if the store lost recent events: it restarted without its last writes, or was replaced by a
        replica that was behind.

        Raises:
            TimedOut: the log still lacks the event after `timeout_ms`.
        """
        deadline = monotonic() + timeout_ms / 1000
        while True:
            check = await self.check_position(workspace, position)
            if not check.has_lost(position):
                return
            if monotonic() >= deadline:
                message = f"the log has no event {position}; the store may have lost it"
                raise TimedOut(message, position=check.last, reason="position")
            await asyncio.sleep(POLL_S)

    async def check_position(self, workspace: str, position: str) -> PositionCheck:
        """Return the log's bounds and its newest event up to `position`, which show whether that position was lost."""
        trimmed, last, at_or_before = await self.connection.run(CHECK_POSITION, workspace, position)
        return PositionCheck(trimmed.decode(), last.decode(), at_or_before.decode())


def decode_event(position: str, fields: list[bytes]) -> Event:
    """Decode an entry of the stream: field names and values, alternating."""
    values = dict(zip(fields[::2], fields[1::2], strict=True))
    trace = TraceContext.decode(values[b"meta"])
    return Event(
        id=position,
        type=values[b"type"].decode(),
        subject=values[b"subject"].decode(),
        actor=values[b"actor"].decode(),
        payload=msgspec.Raw(values[b"payload"]),
        time=iso(int(values[b"at"])),
        correlation_id=trace.correlation_id,
        causation_id=trace.causation_id,
        traceparent=trace.traceparent,
        session_id=trace.session_id,
        partition_key=values.get(b"partitionKey", b"").decode(),
        role=trace.role,
        member=trace.person if trace.machine else "",
        machine=trace.machine,
    )
