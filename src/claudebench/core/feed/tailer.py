"""Reads new events of all workspaces with listeners: one `XREAD BLOCK` per process, on its own connection.

A node of a Cluster refuses two slots in one command, so on a Cluster each workspace with listeners has its own read and
socket.

Each read continues after the last event that was sent, so no event is lost or repeated when the connection breaks. The
listeners receive a gap if events are missing: the store was restored from an older state, or events were trimmed while
the tailer was disconnected.

After a large delivery the tailer pauses for as long as the delivery took, at most 10 ms. This leaves time for commands,
and the events that arrive meanwhile are sent in fewer writes.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from itertools import islice
from math import inf
from time import monotonic, perf_counter
from typing import TYPE_CHECKING, Any

import msgspec

from claudebench.core.feed.fanout import PAGES_AT_ONCE, FeedGap, FeedListener, FeedStats, WorkspaceFeed, find_gap
from claudebench.core.feed.ring_buffer import FRAMES_MAX, Frame, Ring
from claudebench.core.log.event import Event
from claudebench.core.log.position import BEGINNING, parse_position
from claudebench.core.log.stream import EventLog, EventPage, decode_event
from claudebench.core.store.keys import KEYS, prefix
from claudebench.core.telemetry.throttled_log import ThrottledLog
from claudebench.errors import ClaudeBenchError

if TYPE_CHECKING:
    from collections.abc import Callable

    from claudebench.core.feed.fanout import Sink
    from claudebench.core.log.stream import PositionCheck
    from claudebench.core.log.type_filter import TypeFilter
    from claudebench.core.store.connection import Connection
    from claudebench.core.store.resp import CommandArguments

_log_failure = ThrottledLog.to_log("error")
_decode = msgspec.json.Decoder(Event).decode
BLOCK_MS = 2_000
SHORT_BLOCK_MS = 200  # if a read cannot be unblocked for a further workspace
CONNECT_WITHIN_S = 0.5
BATCH = 250  # events of a workspace in one read
RETRY_AFTER_S = 0.1
UNBLOCK_EVERY_S = 0.005
PAUSE_MAX_S = 0.010
PAUSE_FROM_S = 0.001  # a delivery that takes longer is followed by a pause


class Tailer:
    """The reader of new events for all listeners of this process, with one feed per workspace.

    The tailer blocks `connection`, so nothing else may use it. On a Cluster it opens separate connections instead.
    """

    def __init__(self, log: EventLog, connection: Connection, frames_max: int = FRAMES_MAX) -> None:
        self.stats = FeedStats()
        self.catalogue = log.catalogue
        self._log = log
        self._shared_reader = FeedReader(log, connection)
        self._readers: dict[str, FeedReader] = {}  # on a Cluster, by workspace
        self._tasks: set[asyncio.Task[None]] = set()
        self._frames_max = frames_max
        self._feeds: dict[str, WorkspaceFeed] = {}
        self._pages = asyncio.Semaphore(PAGES_AT_ONCE)
        self._wanted = asyncio.Event()  # set while the shared reader has feeds

    async def join(self, workspace: str, sink: Sink, type_filter: TypeFilter, begin: str = "") -> FeedListener:
        """Add a listener that starts after the position `begin`, or with the next event.

        Raises:
            ClaudeBenchError: the store is unavailable.
        """
        gap = find_gap(begin, await self._log.check_position(workspace, begin)) if begin else None
        feed = self._feeds.get(workspace) or await self._open(workspace)
        return feed.add(FeedListener(sink, type_filter, feed), begin, gap)

    async def position(self, workspace: str) -> str:
        """Return the newest position.

        Raises:
            ClaudeBenchError: the store is unavailable.
        """
        feed = self._feeds.get(workspace)
        if feed:
            return feed.ring.position
        check = await self._log.check_position(workspace, position="")
        return check.last or BEGINNING

    def recent(self, workspace: str, after: str, limit: int, accepts: Callable[[str], bool]) -> EventPage | None:
        """Return events after a position from memory; None if the buffer has none or begins too late.

        `accepts` receives an event's type and returns whether to include the event.
        """
        feed = self._feeds.get(workspace)
        if not feed or not feed.ring.floor <= parse_position(after) < feed.ring.last:
            return None
        ring = feed.ring
        first_index = ring.index_after(parse_position(after))
        frames = list(islice(ring.from_(first_index), limit))
        events = [_decode(frame.json) for frame in frames if accepts(frame.type)]
        return EventPage(events, has_more=frames[-1].id < ring.last, next=frames[-1].position, trimmed="")

    def is_current(self, workspace: str) -> bool:
        """Return False after a failed read of a workspace, until the next one succeeds."""
        return self._readers.get(workspace, self._shared_reader).is_current

    @property
    def lag_s(self) -> float:
        """The time for which a read is overdue; 0 while reads succeed or nobody listens."""
        readers = (self._shared_reader, *self._readers.values())
        oldest_read_s = min((reader.read_at_s for reader in readers if reader.feeds), default=inf)
        return max(monotonic() - oldest_read_s - BLOCK_MS / 1000, 0.0)

    async def run(self) -> None:
        """Read and send events until cancelled."""
        try:
            while True:
                await self._wanted.wait()
                await self._shared_reader.read()
        finally:
            for task in self._tasks:
                task.cancel()
            await asyncio.gather(*self._tasks, return_exceptions=True)

    async def _open(self, workspace: str) -> WorkspaceFeed:
        """Create a workspace's feed at the end of its log, unless a concurrent call was faster."""
        last = (await self._log.check_position(workspace, position="")).last or BEGINNING
        if workspace not in self._feeds:
            ring = Ring(last, self._frames_max)
            reader = self._reader_of(workspace)

            def close() -> None:
                if self._feeds.get(workspace) is feed:
                    del self._feeds[workspace], reader.feeds[workspace]
                if not self._feeds:
                    self._wanted.clear()

            feed = self._feeds[workspace] = WorkspaceFeed(workspace, self._log, ring, self.stats, self._pages, close)
            reader.add(feed)
        return self._feeds[workspace]

    def _reader_of(self, workspace: str) -> FeedReader:
        """Return the reader for a workspace, and make sure that it runs."""
        connection = self._shared_reader.connection
        if not connection.is_cluster:
            self._wanted.set()
            return self._shared_reader
        if workspace not in self._readers:
            reader = self._readers[workspace] = FeedReader(self._log, connection.for_blocking(workspace))
            task = asyncio.create_task(self._follow(workspace, reader), name="tailer")
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)
        return self._readers[workspace]

    async def _follow(self, workspace: str, reader: FeedReader) -> None:
        """Read one workspace of a Cluster for as long as it has listeners."""
        try:
            await reader.connection.open(CONNECT_WITHIN_S)
            while reader.feeds:
                await reader.read()
        finally:
            del self._readers[workspace]
            await reader.connection.close()


class FeedReader:
    """Reads the events of `feeds` with one blocking command on `connection`."""

    def __init__(self, log: EventLog, connection: Connection) -> None:
        self.connection = connection
        self.feeds: dict[str, WorkspaceFeed] = {}
        self.is_current = True  # False after a failed read, until the next one succeeds
        self.read_at_s = 0.0  # when the last read ended
        self._log = log
        self._own_log = EventLog(connection, log.catalogue)  # the log, read over this reader's own connection
        self._generation = 0  # `connection.generation` at the last check for gaps; a reconnect changes that
        self._client_id = 0  # the connection's id for `CLIENT UNBLOCK`, or 0 if its read cannot be unblocked
        self._watched: frozenset[str] = frozenset()  # the workspaces of the read that is blocked now

    def add(self, feed: WorkspaceFeed) -> None:
        """Start reading a feed's workspace, and interrupt the blocked read, which does not include it yet."""
        if not self.feeds:
            self.read_at_s = monotonic()
        self.feeds[feed.workspace] = feed
        asyncio.get_running_loop().call_soon(self._unblock_read, feed.workspace)

    async def read(self) -> None:
        """Wait for events and send them, or pause after an error. Then disconnect stalled listeners."""
        try:
            await self._read_once()
        except Exception as error:  # noqa: BLE001 - after any error, the listeners still need events
            self.is_current = False
            if not isinstance(error, ClaudeBenchError):
                _log_failure("new events could not be read from the log", exc_info=error)
            await asyncio.sleep(RETRY_AFTER_S)
        for feed in list(self.feeds.values()):
            feed.cut_stalled()

    def _unblock_read(self, workspace: str) -> None:
        """End the blocked read, so that the next one includes this workspace. Repeat on a timer until one does."""
        if workspace in self._watched or workspace not in self.feeds or not self._client_id:
            return
        try:
            self._log.connection.command("CLIENT", "UNBLOCK", self._client_id).add_done_callback(self._check_unblocked)
        except ClaudeBenchError:
            return
        asyncio.get_running_loop().call_later(UNBLOCK_EVERY_S, self._unblock_read, workspace)

    def _check_unblocked(self, reply: asyncio.Future[Any]) -> None:
        """Stop using `CLIENT UNBLOCK` on this connection if the command has failed."""
        if not reply.cancelled() and reply.exception():
            self._client_id = 0  # the store does not permit it: reads end after SHORT_BLOCK_MS

    async def _read_once(self) -> None:
        """Read and send the next events. After a reconnect, first check each feed for missing events."""
        generation = self.connection.generation
        if generation != self._generation:
            self._client_id = 0
            if not self.connection.is_cluster:
                with suppress(ClaudeBenchError):  # some stores forbid it
                    self._client_id = await self.connection.command("CLIENT", "ID")
            for feed in list(self.feeds.values()):
                await self._check_gap(feed)
            if generation != self.connection.generation:
                return  # reconnected again, so the next call repeats the checks
            self._generation = generation
        feeds = {_key(workspace): feed for workspace, feed in self.feeds.items()}
        if feeds:
            await self._read(feeds)

    async def _read(self, feeds: dict[bytes, WorkspaceFeed]) -> None:
        """Wait for events on the streams of `feeds`, send them, and pause if that took long."""
        self._watched = frozenset(feed.workspace for feed in feeds.values())
        positions = [feed.ring.position for feed in feeds.values()]
        block_ms = BLOCK_MS if self._client_id or self.connection.is_cluster else SHORT_BLOCK_MS
        command: CommandArguments = ("XREAD", "COUNT", BATCH, "BLOCK", block_ms, "STREAMS", *feeds, *positions)
        try:
            reply = await self.connection.command(*command)
        finally:
            self._watched = frozenset()
        started_s = perf_counter()
        for key, entries in reply or ():
            feed = feeds[key]
            if len(entries) == BATCH:  # this reader is behind, so unread events may have been trimmed
                await self._check_gap(feed)
            frames = (Frame(decode_event(position.decode(), fields)) for position, fields in entries)
            feed.publish([frame for frame in frames if frame.id > feed.ring.last])  # a gap may have moved `last`
        self.is_current = True
        self.read_at_s = monotonic()
        await asyncio.sleep(0)
        took_s = perf_counter() - started_s
        if took_s > PAUSE_FROM_S:
            await asyncio.sleep(min(took_s, PAUSE_MAX_S))

    async def _check_gap(self, feed: WorkspaceFeed) -> None:
        """If the log does not continue at the feed's position, report a gap and move the feed to where it does."""
        ring = feed.ring
        position = feed.ring.position
        check = await self._own_log.check_position(feed.workspace, position)
        if parse_position(position) < parse_position(check.trimmed):
            feed.resume_after_gap(FeedGap(position, trimmed=check.trimmed), check.trimmed)
        elif check.has_lost(position) and ring.begin < ring.end:
            last = await self._last_common(feed, check)
            feed.resume_after_gap(FeedGap(position, last=last), last)
        elif parse_position(position) > parse_position(check.last):
            last = check.last or BEGINNING
            feed.resume_after_gap(FeedGap(position, last=last), last)

    async def _last_common(self, feed: WorkspaceFeed, check: PositionCheck) -> str:
        """Return the newest position of the ring buffer that the log still has, by binary search."""
        frames = list(feed.ring.from_(feed.ring.begin))
        low = 0
        high = len(frames)
        while low < high:
            middle = (low + high) // 2
            position = frames[middle].position
            is_lost = (await self._own_log.check_position(feed.workspace, position)).has_lost(position)
            if is_lost:
                high = middle
            else:
                low = middle + 1
        if low:
            return frames[low - 1].position
        return min(feed.ring.floor_position, check.last or BEGINNING, key=parse_position)


def _key(workspace: str) -> bytes:
    return f"{prefix(workspace)}{KEYS['ev'].tail}".encode()
