"""Writes events whose request must not fail, such as guard decisions, and buffers them while the store is unavailable.

Each event is written exactly once. Every attempt to send it has a number, and the next attempt names the previous one,
so that the store can detect a duplicate (`append_once.lua`). At most `SPOOL_SIZE` events wait; further ones are dropped
and counted. When the buffer is empty again, one event per workspace reports what was dropped.
"""

from __future__ import annotations

import asyncio
import secrets
from collections import Counter, deque
from contextlib import suppress
from time import time
from typing import TYPE_CHECKING, Any

import msgspec
from msgspec.structs import replace

from claudebench.core.log.event import TraceContext
from claudebench.core.store.connection import AwayWatch
from claudebench.core.store.origin import Origin
from claudebench.core.telemetry.timestamps import iso
from claudebench.core.telemetry.tracing import NO_SPAN, NO_TRACER
from claudebench.errors import ClaudeBenchError

if TYPE_CHECKING:
    from collections.abc import Callable

    from claudebench.core.log.stream import EventLog
    from claudebench.core.telemetry.tracing import NoSpan, Span, Tracer

SPOOL_SIZE = 10_000
REPLAY_BATCH = 64
RETRY_AFTER_S = 0.1


class SpooledEvent(msgspec.Struct):
    """An event that the store has not acknowledged yet.

    `writer` and `number` identify the last attempt to send it, if the store may have written it.
    """

    origin: Origin
    type: str
    subject: str
    payload: bytes
    kind: str = ""  # the name under which the event is counted if it is dropped
    writer: str = ""
    number: int = 0


class DroppedEvents(msgspec.Struct):
    """The dropped events of a workspace. The store may have written `unknown` of them. Times are Unix seconds."""

    first: float
    last: float
    unknown: int = 0
    kinds: Counter[str] = msgspec.field(default_factory=Counter)


class Spool:
    """An event writer that buffers events in memory while the store is unavailable, and sends them later."""

    def __init__(
        self, log: EventLog, size: int = SPOOL_SIZE, *, clock: Callable[[], float] = time, tracer: Tracer = NO_TRACER
    ) -> None:
        self.dropped = 0
        self._log = log
        self._size = size
        self._process = secrets.token_hex(8)
        self._number = 0  # of the latest attempt to send any event
        self._in_flight = 0
        self._waiting: deque[SpooledEvent] = deque()
        self._dropped_by_workspace: dict[str, DroppedEvents] = {}
        self._clock = clock
        self._tracer = tracer
        self._work = asyncio.Event()  # wakes `replay`

    @property
    def waiting(self) -> int:
        """The number of events that the store has not acknowledged."""
        return len(self._waiting) + self._in_flight

    @property
    def is_full(self) -> bool:
        """Whether the next event would be dropped if the store did not accept it."""
        return self.waiting >= self._size

    def send(self, origin: Origin, type_: str, subject: str, payload: bytes, kind: str = "") -> asyncio.Future[bool]:
        """Send an event, and buffer it for `replay` if that fails.

        The future is True if the store acknowledged the event. It is False if the attempt failed, or as soon as the
        store stops responding (is *away*), so that the caller does not wait through an outage.
        """
        event = SpooledEvent(origin, type_, subject, payload, kind or type_)
        result: asyncio.Future[bool] = asyncio.get_running_loop().create_future()
        try:
            reply = self._append(event)
        except ClaudeBenchError:
            self._keep(event)
            result.set_result(False)
            return result
        self._in_flight += 1
        primary = self._log.connection.at(origin.workspace)
        if primary.is_away:
            result.set_result(False)
        watch = AwayWatch(primary, lambda: None if result.done() else result.set_result(False))
        reply.add_done_callback(lambda done: self._settle(event, done, result, watch))
        return result

    def flush_if_alone(self, workspace: str) -> bool:
        """Return whether the event that was just sent will reach the store even if this process is killed now."""
        is_only_event = self._in_flight == 1 and not self._waiting
        return is_only_event and self._log.connection.at(workspace).flush_if_alone()

    async def replay(self) -> None:
        """Send waiting events again, oldest first, until cancelled."""
        while True:
            await self._work.wait()
            batch = [self._waiting.popleft() for _ in range(min(REPLAY_BATCH, len(self._waiting)))]
            self._in_flight += len(batch)
            acknowledged = await asyncio.gather(*map(self._resend, batch))
            self._in_flight -= len(batch)
            failed = [event for event, is_written in zip(batch, acknowledged, strict=True) if not is_written]
            self._waiting.extendleft(reversed(failed))  # back to the front, in their original order
            if not self._waiting and not self._enqueue_drop_reports():
                self._work.clear()
            if not all(acknowledged):
                await asyncio.sleep(RETRY_AFTER_S)

    async def _resend(self, event: SpooledEvent) -> bool:
        """Make another attempt to send a buffered event, and return whether the store acknowledged it."""
        with suppress(ClaudeBenchError), self._begin_repeat(event):
            reply = self._append(event)
            await asyncio.wait((reply,))
            return self._is_acknowledged(event, reply)
        return False

    def _begin_repeat(self, event: SpooledEvent) -> Span | NoSpan:
        """Begin a span for another attempt in the event's trace. It does not reuse the first attempt's span id."""
        event.origin = replace(event.origin, span_id=0)
        if not self._log.connection.is_up:  # each event is tried ten times a second then
            return NO_SPAN
        traceparent = TraceContext.decode(event.origin.meta).traceparent
        return self._tracer.begin("background", f"repeat {event.type}", traceparent, event.origin.workspace)

    def _append(self, event: SpooledEvent) -> asyncio.Future[Any]:
        """Send an event as a new numbered attempt, record that attempt in the event, and return the reply's future."""
        number = self._number + 1
        writer = f"{self._process}.{self._log.connection.generation}"
        previous = (event.writer, event.number)
        reply = self._log.append_once(
            event.origin, event.type, event.subject, event.payload, (writer, number), previous
        )
        # Only now: if the connection rejects the call, the previous attempt is still the last one.
        self._number = number
        event.writer = writer
        event.number = number
        return reply

    def _settle(
        self, event: SpooledEvent, reply: asyncio.Future[Any], result: asyncio.Future[bool], watch: AwayWatch
    ) -> None:
        """Finish an event's first attempt: buffer the event if it failed, and resolve the future from `send`."""
        watch.timer.cancel()
        self._in_flight -= 1
        acknowledged = self._is_acknowledged(event, reply)
        if not acknowledged:
            self._keep(event)
        if not result.done():
            result.set_result(acknowledged)

    def _is_acknowledged(self, event: SpooledEvent, reply: asyncio.Future[Any]) -> bool:
        """Return whether an attempt succeeded. If it certainly wrote nothing, also clear it from the event."""
        if reply.cancelled():
            return False
        error = reply.exception()
        if isinstance(error, ClaudeBenchError) and error.outcome == "not_done":
            # Nothing was written, so the next attempt has no predecessor.
            event.writer = ""
            event.number = 0
        return error is None

    def _keep(self, event: SpooledEvent) -> None:
        """Buffer an event for `replay`, or drop it if the buffer is full."""
        if self.waiting >= self._size:
            self._drop(event)
            return
        self._waiting.append(event)
        self._work.set()

    def _drop(self, event: SpooledEvent) -> None:
        """Count an event that does not fit into the buffer, for its workspace's report of dropped events."""
        self.dropped += 1
        self._work.set()
        now = self._clock()
        dropped = self._dropped_by_workspace.get(event.origin.workspace)
        if dropped is None:
            if len(self._dropped_by_workspace) >= self._size:
                return
            dropped = DroppedEvents(now, now)
            self._dropped_by_workspace[event.origin.workspace] = dropped
        dropped.last = now
        if event.writer:
            dropped.unknown += 1
        dropped.kinds[event.kind] += 1

    def _enqueue_drop_reports(self) -> bool:
        """Queue one event per workspace that reports its dropped events; return False if there are none."""
        reports = self._dropped_by_workspace
        self._dropped_by_workspace = {}
        self._waiting.extend(
            self._drop_report("hook.decisions_dropped", workspace, dropped) for workspace, dropped in reports.items()
        )
        return bool(reports)

    def _drop_report(self, type_: str, workspace: str, dropped: DroppedEvents) -> SpooledEvent:
        """Build the event that reports how many of a workspace's events the spool dropped, and when."""
        payload = {
            "count": dropped.kinds.total(),
            "unknown": dropped.unknown,
            "firstAt": iso(int(dropped.first * 1000)),
            "lastAt": iso(int(dropped.last * 1000)),
            "decisions": dropped.kinds,
        }
        return SpooledEvent(Origin(workspace), type_, "-", msgspec.json.encode(payload))
