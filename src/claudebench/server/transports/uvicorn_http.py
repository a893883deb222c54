"""uvicorn's HTTP/1.1 protocol with limits and two ASGI extensions.

uvicorn accepts headers of any size, waits for them without end and keeps any number of connections. The extension
`claudebench.response` sends head and body in one write instead of two (docs/adr/0011). `claudebench.stream` writes to a
response without an end (docs/adr/0027).
"""

from __future__ import annotations

import os
from functools import partial
from typing import TYPE_CHECKING

from uvicorn.protocols.http.httptools_impl import STATUS_LINE, HttpToolsProtocol

from claudebench.core.rpc.context import ClientConnection
from claudebench.machine.peer_user import PEER_USER, find_peer_user
from claudebench.server.transports.connections import CONNECTION
from claudebench.server.transports.http import RESPONSE_EXTENSION
from claudebench.server.transports.uvicorn_websocket import CLOSE_WITHIN_S, limit_send_buffer

if TYPE_CHECKING:
    from asyncio import TimerHandle, Transport
    from collections.abc import Callable
    from typing import Any

    from uvicorn.protocols.http.httptools_impl import RequestResponseCycle

    from claudebench.server.transports.connections import HttpLimits
    from claudebench.server.transports.http import HttpResponse

HEAD_BYTES_MAX = 65_536
HEADERS_MAX = 128  # like the websockets library; 16,000 short ones would block the event loop for 17 ms
PIPELINED_MAX = 16
STREAM_EXTENSION = "claudebench.stream"


class HttpProtocol(HttpToolsProtocol):
    """Closes connections whose request line and headers exceed 64 KiB or are late, and adds the extensions.

    A connection is also closed if more than 16 requests wait for the response to an earlier one: each uses 50 times the
    memory of its text.
    """

    _request_bytes = 0
    _in_head = True
    _deadline: TimerHandle | None = None
    on_drain: Callable[[], None] | None = None

    def __init__(self, limits: HttpLimits, *arguments: Any, **options: Any) -> None:
        super().__init__(*arguments, **options)
        self._limits = limits

    def connection_made(self, transport: Transport) -> None:  # type: ignore[override]
        super().connection_made(transport)
        self._peer_user = find_peer_user(transport.get_extra_info("socket"))
        self.is_own_user = self._peer_user == os.geteuid()
        closed = self.loop.create_future()
        self._connection = ClientConnection(closed, partial(self._limits.connections.begin_wait, closed))
        self._limits.connections.add(self)
        self._set_deadline(self._limits.head_s)

    def connection_lost(self, exc: Exception | None) -> None:
        self._connection.closed.set_result(None)
        self.exclude_from_limits()
        super().connection_lost(exc)

    def abort(self) -> None:
        self.transport.abort()

    def exclude_from_limits(self) -> None:
        """Call this when the connection is closed or becomes a stream, which has limits of its own."""
        self._set_deadline(0)
        self._limits.connections.remove(self)

    def data_received(self, data: bytes) -> None:
        self._request_bytes += len(data)
        super().data_received(data)
        if self._in_head and self._request_bytes > HEAD_BYTES_MAX:
            self.transport.close()
        elif self._in_head and self._request_bytes and not self._deadline:
            self._set_deadline(self._limits.head_s)

    def on_message_begin(self) -> None:
        super().on_message_begin()
        self.scope["state"].update({PEER_USER: self._peer_user, CONNECTION: self._connection})

    def on_header(self, name: bytes, value: bytes) -> None:
        """Ignore trailers of a chunked body."""
        if not self._in_head:
            return
        if len(self.headers) >= HEADERS_MAX:
            raise OverflowError("too many headers")  # stops the parser; uvicorn responds with 400
        super().on_header(name, value)

    def on_headers_complete(self) -> None:
        if len(self.pipeline) >= PIPELINED_MAX:
            self.abort()
            raise OverflowError("too many pipelined requests")  # stops the parser
        self._in_head = False
        self._set_deadline(self._limits.body_s)
        super().on_headers_complete()
        if self.cycle and self.cycle.scope is self.scope:
            extensions = {
                RESPONSE_EXTENSION: partial(write_response, self.cycle),
                STREAM_EXTENSION: partial(ResponseStream, self, self.cycle),
            }
            self.scope["extensions"] = extensions  # type: ignore[typeddict-item]

    def on_message_complete(self) -> None:
        self._in_head, self._request_bytes = True, 0
        self._set_deadline(0)
        super().on_message_complete()
        self._update_busy()

    def on_response_complete(self) -> None:
        super().on_response_complete()
        self._update_busy()

    def handle_websocket_upgrade(self) -> None:
        self.exclude_from_limits()
        super().handle_websocket_upgrade()

    def pause_writing(self) -> None:
        super().pause_writing()
        self._update_busy()

    def resume_writing(self) -> None:
        super().resume_writing()
        self._update_busy()
        if self.on_drain:
            self.on_drain()

    def _update_busy(self) -> None:
        cycle = self.cycle
        waits_for_client = not cycle or cycle.response_complete or cycle.more_body or self.flow.write_paused
        self._limits.connections.set_busy(self, busy=not waits_for_client)

    def _set_deadline(self, seconds: float) -> None:
        """Close the connection after a time, unless this is called again. 0 means no limit."""
        if self._deadline:
            self._deadline.cancel()
        self._deadline = self.loop.call_later(seconds, self.abort) if seconds else None


class ResponseStream:
    """Writes encoded chunks to a response. No method blocks."""

    def __init__(self, protocol: HttpProtocol, cycle: RequestResponseCycle) -> None:
        self._protocol = protocol
        self._cycle = cycle
        limit_send_buffer(cycle.transport)
        protocol.exclude_from_limits()

    @property
    def on_drain(self) -> Callable[[], None] | None:
        """Called when the client reads again after the stream was full."""
        return self._protocol.on_drain

    @on_drain.setter
    def on_drain(self, value: Callable[[], None] | None) -> None:
        self._protocol.on_drain = value

    @property
    def is_full(self) -> bool:
        return self._cycle.flow.write_paused

    def write(self, chunks: bytes) -> None:
        if not self._cycle.transport.is_closing():
            self._cycle.transport.write(chunks)

    def end(self) -> None:
        """End the response. The client has 30 s to read what is buffered."""
        self.write(b"0\r\n\r\n")
        self._cycle.transport.close()
        self._protocol.loop.call_later(CLOSE_WITHIN_S, self.abort)

    def abort(self) -> None:
        self._cycle.transport.abort()


def write_response(cycle: RequestResponseCycle, response: HttpResponse) -> bool:
    """Send a response in one write. Return False, without effect, if this is not possible.

    It is not possible while the client does not read or still sends its body, or if the response has already started.
    """
    if cycle.flow.write_paused or cycle.more_body or cycle.response_started or cycle.disconnected:
        return False
    cycle.response_started = cycle.response_complete = True
    cycle.transport.write(_encode_response(cycle, response))
    cycle.message_event.set()
    if not cycle.keep_alive:
        cycle.transport.close()
    cycle.on_response()
    return True


def _encode_response(cycle: RequestResponseCycle, response: HttpResponse) -> bytes:
    pieces = [STATUS_LINE[response.status]]
    for name, value in (*cycle.default_headers, *response.headers):
        pieces += (name, b": ", value, b"\r\n")
    if not cycle.keep_alive:
        pieces.append(b"connection: close\r\n")
    pieces += (b"content-length: %d\r\n\r\n" % len(response.body), response.body)
    return b"".join(pieces)
