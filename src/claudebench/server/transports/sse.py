"""`GET /events`: events as server-sent events, for `curl -N` and the browser's `EventSource`.

`?types=task.*,hook.*` selects event types (default: all). `?after=ID` starts after a position. The header
`Last-Event-ID`, which browsers send when they reconnect, takes precedence. Each event has the fields `id` (its
position), `event` (its type) and `data` (its JSON, in the format of `event.list`). `event: gap` and `event: lagged`
have the same meaning and data as the messages of the WebSocket. A comment every 15 s keeps the connection open; its
`id` is the position up to which all matching events were sent.
"""

from __future__ import annotations

import asyncio
import re
from typing import TYPE_CHECKING
from urllib.parse import parse_qsl

from claudebench.core.log.masked_copies import mask_event
from claudebench.core.log.position import POSITION_PATTERN
from claudebench.core.log.type_filter import compile_filter
from claudebench.errors import InvalidParams, nearest
from claudebench.server.transports.http import encode_json
from claudebench.server.transports.messages import Gap, Lagged
from claudebench.server.transports.streams import ResponseStream

if TYPE_CHECKING:
    from claudebench.core.feed.fanout import FeedGap, FeedListener
    from claudebench.core.feed.ring_buffer import Frame
    from claudebench.core.feed.tailer import Tailer
    from claudebench.core.log.event import Catalogue
    from claudebench.core.log.type_filter import TypeFilter
    from claudebench.server.transports.access_policy import GrantAccess
    from claudebench.server.transports.connections import ConnectionKind, StreamConnections
    from claudebench.server.transports.http import HttpRequest

PATH = "/events"
PARAMETERS = ("types", "after")
RETRY_MS = 1_000
KEEP_ALIVE_S = 15.0
HEADERS = (
    (b"content-type", b"text/event-stream; charset=utf-8"),
    (b"cache-control", b"no-store"),
    (b"x-accel-buffering", b"no"),
)
_POSITION = re.compile(POSITION_PATTERN)


async def answer(
    request: HttpRequest, grant_access: GrantAccess, *, tailer: Tailer, connections: StreamConnections
) -> None:
    """Stream events until the client disconnects.

    Raises:
        ClaudeBenchError: the request is rejected before the first byte is sent.
    """
    patterns, after = parse_query(request.query, request.headers.get(b"last-event-id", b""), tailer.catalogue)
    workspace = grant_access().workspace
    await tailer.position(workspace)
    connections.check_limit()
    connection = SseConnection(ResponseStream(request, HEADERS))
    connections.add(connection)
    try:
        await connection.serve(tailer, workspace, patterns, after)
    finally:
        connections.remove(connection)
        connection.stop_listening()


def parse_query(query: bytes, last_event_id: bytes, catalogue: Catalogue) -> tuple[TypeFilter, str]:
    """Return the type filter and the position to start after ('' for new events only).

    Raises:
        InvalidParams: a parameter is unknown or invalid.
    """
    parameters = parse_qsl(query.decode("latin-1"), keep_blank_values=True)
    for name, _ in parameters:
        if name not in PARAMETERS:
            raise InvalidParams(f"unknown parameter {name[:60]!r}", nearest=nearest(name, PARAMETERS))
    types = [part for name, value in parameters if name == "types" for part in value.split(",") if part]
    after = last_event_id.decode("latin-1") or dict(parameters).get("after", "")
    if after and not _POSITION.match(after):
        raise InvalidParams(f"the position must be the id of an event, such as 1764000000000-0, not {after[:60]!r}")
    type_filter = compile_filter(frozenset(types) or frozenset("*"))
    catalogue.check_patterns(types, "types")
    return type_filter, after


def encode_event(frame: Frame) -> bytes:
    json = _one_line(mask_event(frame.json))
    return encode_chunk(b"id: %b\nevent: %b\ndata: %b\n\n" % (frame.position.encode(), frame.type.encode(), json))


def encode_chunk(data: bytes) -> bytes:
    """Encode a chunk of an HTTP/1.1 response."""
    return b"%x\r\n%b\r\n" % (len(data), data)


def _one_line(json: bytes) -> bytes:
    """Replace line breaks by spaces. In valid JSON they occur only between tokens."""
    return json.replace(b"\r", b" ").replace(b"\n", b" ") if b"\n" in json or b"\r" in json else json


class SseConnection:
    """One client of `/events`. The feed writes its events to this object."""

    kind: ConnectionKind = "sse"
    encoder = staticmethod(encode_event)

    def __init__(self, stream: ResponseStream) -> None:
        self._stream = stream
        self._listener: FeedListener | None = None
        self._keep_alive_timer: asyncio.TimerHandle | None = None
        stream.on_drain = self._on_drain

    async def serve(self, tailer: Tailer, workspace: str, patterns: TypeFilter, after: str) -> None:
        """Subscribe to a workspace's events, and wait until the connection closes. The feed calls `write` meanwhile."""
        self._listener = await tailer.join(workspace, self, patterns, after)
        self._keep_alive()
        await asyncio.wait((self._stream.closed,))

    def stop_listening(self) -> None:
        """Stop everything that writes to the stream: the drain callback, keep-alives and the event feed."""
        self._stream.on_drain = None
        if self._keep_alive_timer:
            self._keep_alive_timer.cancel()
        if self._listener:
            self._listener.leave()

    @property
    def is_full(self) -> bool:
        return self._stream.is_full

    def write(self, data: bytes) -> None:
        self._stream.write(data)

    def send_begin(self, position: str) -> None:
        self._send(b"retry: %d\nid: %b\n\n" % (RETRY_MS, position.encode()))

    def send_gap(self, gap: FeedGap) -> None:
        self._send(b"event: gap\ndata: %b\n\n" % encode_json(Gap(gap.begin, gap.trimmed, gap.last)))

    def close_lagged(self, at: str) -> None:
        """Disconnect a client that reads too slowly. `at` is the position from which it can resume."""
        self._send(b"event: lagged\ndata: %b\n\n" % encode_json(Lagged(at)))
        self._stream.end()

    def close_for_shutdown(self) -> None:
        """End the stream. If the client does not read, the connection is aborted."""
        self._send(b": the server is shutting down\n\n")
        self._stream.end()
        if self._stream.is_full:
            self._stream.abort()

    async def wait_until_idle(self) -> None:
        """Return at once: a stream runs no commands."""

    def _send(self, text: bytes) -> None:
        self._stream.write(encode_chunk(text))

    def _on_drain(self) -> None:
        if self._listener:
            self._listener.resume()

    def _keep_alive(self) -> None:
        """Send a keep-alive comment, and schedule the next one. The first call only starts the timer."""
        if self._keep_alive_timer and self._listener and not self.is_full:
            self._send(b": keep-alive\nid: %b\n\n" % self._listener.position.encode())
        self._keep_alive_timer = asyncio.get_running_loop().call_later(KEEP_ALIVE_S, self._keep_alive)
