"""Sends the new events of a workspace to its listeners.

A listener has a position instead of a queue. It is in one of four states:

- *live*: it has received all events. Live listeners with the same filter and encoding receive the same bytes.
- *behind*: its transport was full. It continues from the ring buffer.
- *paging*: its next event is not in the ring buffer. It reads the log until it reaches the buffer.
- *ahead*: it starts at a position that this process has not read yet.

A listener that was live is cut off if it falls 10,000 events behind or if its transport accepts nothing for 30 seconds.
A listener that pages from an old position may be any distance behind.
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, field
from time import monotonic
from typing import TYPE_CHECKING, Protocol

from claudebench.core.feed.ring_buffer import FRAMES_MAX, Frame, Ring, portions
from claudebench.core.log.position import BEGINNING, parse_position
from claudebench.errors import ClaudeBenchError

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence

    from claudebench.core.feed.ring_buffer import EventEncoder
    from claudebench.core.log.stream import EventLog, PositionCheck
    from claudebench.core.log.type_filter import TypeFilter

BEHIND_MAX = FRAMES_MAX  # events by which a listener that was live may fall behind
STALLED_S = 30.0  # how long a transport may stay full
PORTION_BYTES = 65_536  # about the size of one write to a transport
PAGE = 128  # events in one read of the log
PAGES_AT_ONCE = 4  # concurrent reads of the log for all listeners of a process
RETRY_AFTER_S = 0.2


@dataclass(slots=True)
class FeedStats:
    """Counters of all feeds since the process started."""

    deliveries: int = 0
    lagged: int = 0
    gaps: int = 0
    pages: int = 0  # read from the log, because the events were not in the ring buffer


@dataclass(frozen=True, slots=True)
class FeedGap:
    """Missing events after `begin`: either they were trimmed up to `trimmed`, or the log now ends at `last`."""

    begin: str
    trimmed: str = ""
    last: str = ""


class Sink(Protocol):
    """The transport of a listener. No method blocks."""

    @property
    def encoder(self) -> EventEncoder:
        """The encoding of an event for this transport."""

    @property
    def is_full(self) -> bool:
        """Whether the transport accepts no more data. It calls `FeedListener.resume` when it does again."""

    def write(self, data: bytes) -> None: ...

    def send_begin(self, position: str) -> None:
        """Announce the position after which events follow."""

    def send_gap(self, gap: FeedGap) -> None: ...

    def close_lagged(self, at: str) -> None:
        """Report that the listener lagged too far behind, having received all events up to `at`, and close it."""


class FeedListener:
    """A receiver of a workspace's events: its transport, filter and position. `feed` is None after it has left."""

    __slots__ = ("_position", "feed", "full_since", "paging", "ring_index", "sink", "type_filter", "was_live")

    def __init__(self, sink: Sink, type_filter: TypeFilter, feed: WorkspaceFeed) -> None:
        self.sink = sink
        self.type_filter = type_filter
        self.feed: WorkspaceFeed | None = feed
        self.ring_index = -1  # -1 if the position is not in the ring buffer
        self.was_live = False
        self.full_since = 0.0  # since when its transport has accepted nothing
        self.paging: asyncio.Task[None] | None = None
        self._position = ""

    @property
    def position(self) -> str:
        """The position up to which the listener has received all matching events."""
        return self.feed.ring.position if self.feed and self.feed.is_live(self) else self._position

    def set_position(self, position: str, ring_index: int = -1) -> None:
        self._position = position
        self.ring_index = ring_index

    def set_filter(self, type_filter: TypeFilter) -> None:
        """Change the filter, starting with the next event."""
        if self.feed:
            self.feed.change_filter(self, type_filter)

    def resume(self) -> None:
        """Continue after the transport was full."""
        if self.feed and not self.feed.is_live(self):
            self.feed.advance(self)

    def leave(self) -> None:
        if self.feed:
            self.feed.remove(self)


@dataclass(slots=True)
class WorkspaceFeed:
    """The feed of one workspace. It exists as long as it has listeners; then it calls `on_empty`."""

    workspace: str
    log: EventLog
    ring: Ring
    stats: FeedStats
    pages: asyncio.Semaphore  # limits the concurrent reads of the log, across all feeds
    on_empty: Callable[[], None]
    live: dict[tuple[TypeFilter, EventEncoder], set[FeedListener]] = field(default_factory=dict)
    others: set[FeedListener] = field(default_factory=set)  # the listeners that are not live

    def is_live(self, listener: FeedListener) -> bool:
        return listener in self.live.get((listener.type_filter, listener.sink.encoder), ())

    def listeners(self) -> list[FeedListener]:
        return [*self.others, *(listener for group in self.live.values() for listener in group)]

    def add(self, listener: FeedListener, begin: str = "", gap: FeedGap | None = None) -> FeedListener:
        """Start a listener after the position `begin`, or with the next event.

        `gap` reports that the log no longer holds the event at `begin`.
        """
        position = begin or self.ring.position
        if gap:
            position = gap.last
        listener.set_position(position)
        self.others.add(listener)
        listener.sink.send_begin(position)
        if gap:
            self.report_gap(listener, gap)
        if begin:
            self.advance(listener)
        else:
            self._go_live(listener)
        return listener

    def remove(self, listener: FeedListener) -> None:
        """Detach a listener and cancel its read of the log. Call `on_empty` if it was the last one."""
        listener.set_position(listener.position)  # save it: a live listener takes its position from the ring buffer
        self._leave_group(listener)
        self.others.discard(listener)
        listener.feed = None
        if listener.paging:
            listener.paging.cancel()
        if not self.live and not self.others:
            self.on_empty()

    def change_filter(self, listener: FeedListener, type_filter: TypeFilter) -> None:
        """Replace a listener's filter. Live listeners are grouped by filter, so a live one changes its group."""
        was_live = self.is_live(listener)
        self._leave_group(listener)
        listener.type_filter = type_filter
        if was_live:
            self.live.setdefault((type_filter, listener.sink.encoder), set()).add(listener)

    def publish(self, frames: Sequence[Frame]) -> None:
        """Add new events to the ring buffer and send them. Disconnect the listeners that have fallen too far behind."""
        for portion in portions(frames, PORTION_BYTES):
            for frame in portion:
                self.ring.append(frame)
            for key, group in list(self.live.items()):
                self._send_to_live_group(key, group, portion)
        for listener in list(self.others):
            events_behind = self.ring.end - listener.ring_index if listener.ring_index >= 0 else 0
            if listener.was_live and events_behind > BEHIND_MAX:
                self._cut(listener)
            elif not listener.sink.is_full and not listener.paging:
                self.advance(listener)

    def resume_after_gap(self, gap: FeedGap, position: str) -> None:
        """Report a gap to all listeners, empty the ring buffer, and continue after `position`."""
        listeners = self.listeners()
        self.ring.reset(position)
        for listener in listeners:
            if listener in self.others:
                listener.set_position(position)
            self.report_gap(listener, gap)

    def report_gap(self, listener: FeedListener, gap: FeedGap) -> None:
        self.stats.gaps += 1
        listener.sink.send_gap(gap)

    def cut_stalled(self) -> None:
        """Cut off listeners whose transport has been full for too long."""
        oldest = monotonic() - STALLED_S
        for listener in list(self.others):
            if listener.sink.is_full and listener.full_since < oldest:
                self._cut(listener)

    def advance(self, listener: FeedListener) -> None:
        """Send the next events until the listener is live or its transport is full."""
        ring = self.ring
        if listener.ring_index < 0 and ring.floor <= parse_position(listener.position) <= ring.last:
            listener.ring_index = ring.index_after(parse_position(listener.position))
        while not listener.sink.is_full:
            if listener.ring_index < ring.begin:
                self._start_paging(listener)
                return
            if listener.ring_index == ring.end:
                self._go_live(listener)
                return
            portion = next(portions(ring.from_(listener.ring_index), PORTION_BYTES))
            listener.set_position(portion[-1].position, listener.ring_index + len(portion))
            self._write(listener, portion)
        listener.full_since = monotonic()

    def _send_to_live_group(
        self, key: tuple[TypeFilter, EventEncoder], group: set[FeedListener], portion: list[Frame]
    ) -> None:
        """Write events to live listeners with the same filter and encoding. A full listener stops being live."""
        type_filter, encoder = key
        encoded = [frame.encode_with(encoder) for frame in portion if type_filter.match(frame.type)]
        if not encoded:
            return
        data = b"".join(encoded)
        self.stats.deliveries += len(encoded) * len(group)
        for listener in group:
            listener.sink.write(data)
        full_listeners = [listener for listener in group if listener.sink.is_full]
        for listener in full_listeners:
            listener.set_position(self.ring.position, self.ring.end)
            self._leave_group(listener)
            self.others.add(listener)
            listener.full_since = monotonic()

    def _write(self, listener: FeedListener, portion: list[Frame]) -> None:
        """Send a listener the frames that match its type filter, in one write."""
        encoder = listener.sink.encoder
        encoded = [frame.encode_with(encoder) for frame in portion if listener.type_filter.match(frame.type)]
        if encoded:
            self.stats.deliveries += len(encoded)
            listener.sink.write(b"".join(encoded))

    def _go_live(self, listener: FeedListener) -> None:
        """Mark a listener as caught up, so that `publish` writes new events to it directly."""
        self.others.discard(listener)
        listener.was_live = True
        self.live.setdefault((listener.type_filter, listener.sink.encoder), set()).add(listener)

    def _leave_group(self, listener: FeedListener) -> None:
        """Remove a listener from the live listeners with its filter and encoding, if it is among them."""
        key = (listener.type_filter, listener.sink.encoder)
        group = self.live.get(key)
        if group:
            group.discard(listener)
            if not group:
                del self.live[key]

    def _cut(self, listener: FeedListener) -> None:
        """Disconnect a listener that has fallen too far behind."""
        self.stats.lagged += 1
        position = listener.position
        self.remove(listener)
        listener.sink.close_lagged(position)

    def _start_paging(self, listener: FeedListener) -> None:
        """Start reading the log for a listener, unless it is reading already or is ahead of this process."""
        if not listener.paging and parse_position(listener.position) <= self.ring.last:
            listener.paging = asyncio.create_task(self._read_pages(listener), name="feed paging")

    async def _read_pages(self, listener: FeedListener) -> None:
        """Read the log until the next event is in the ring buffer or the transport is full."""
        try:
            while listener.feed and not listener.sink.is_full and parse_position(listener.position) < self.ring.floor:
                try:
                    await self._read_page(listener)
                except ClaudeBenchError:
                    await asyncio.sleep(RETRY_AFTER_S)
        finally:
            listener.paging = None
        if listener.feed:
            self.advance(listener)

    async def _read_page(self, listener: FeedListener) -> None:
        """Read the next page of the log for a listener, send it, and advance the listener's position."""
        floor = self.ring.floor_position
        after = listener.position
        patterns = listener.type_filter.patterns
        # A listener that was live needs every event of the page, because its index in the ring buffer counts them all.
        types = () if listener.was_live or "*" in patterns else sorted(patterns)
        async with self.pages:
            page = await self.log.page(self.workspace, after, PAGE, types)
        if listener.position != after or not listener.feed:
            return  # the listener was moved or removed during the read
        self.stats.pages += 1
        if parse_position(page.trimmed) > parse_position(after):
            listener.set_position(after)
            self.report_gap(listener, FeedGap(after, trimmed=page.trimmed))
        self._write_page(listener, map(Frame, page.events))
        # If the whole page was sent, also skip the events after it that the filter left out.
        reached = page.next if page.has_more else max(page.next, floor, key=parse_position)
        if not listener.sink.is_full and parse_position(listener.position) < parse_position(reached):
            listener.set_position(reached)

    def _write_page(self, listener: FeedListener, frames: Iterable[Frame]) -> None:
        """Send events from the log to a listener and advance its position. Stop early if its transport becomes full."""
        for portion in portions(frames, PORTION_BYTES):
            if listener.sink.is_full:
                listener.full_since = monotonic()
                return
            ring_index = listener.ring_index + len(portion) if listener.ring_index >= 0 else -1
            listener.set_position(portion[-1].position, ring_index)
            self._write(listener, portion)


def find_gap(position: str, check: PositionCheck) -> FeedGap | None:
    """Return a gap if the store lost the event at a position. Trimmed events are found when the log is read."""
    if not check.has_lost(position):
        return None
    return FeedGap(position, last=check.at_or_before or check.trimmed or BEGINNING)


def _encode_wakeup(_frame: Frame) -> bytes:
    """Encode any event as a placeholder byte, because a `Waker` ignores the content."""
    return b"."


@dataclass(frozen=True, slots=True)
class Waker:
    """A feed listener that only signals new events. A gap counts as one."""

    wake: Callable[[], None]
    is_full: bool = False

    @property
    def encoder(self) -> Callable[[Frame], bytes]:
        return _encode_wakeup

    def write(self, data: bytes) -> None:  # noqa: ARG002
        self.wake()

    def send_begin(self, position: str) -> None: ...

    def send_gap(self, gap: FeedGap) -> None:  # noqa: ARG002
        self.wake()

    def close_lagged(self, at: str) -> None: ...
