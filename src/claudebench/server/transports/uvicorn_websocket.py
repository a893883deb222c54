"""uvicorn's WebSocket protocol with limits, and direct access for frames that are already encoded.

ASGI encodes each message again for each socket. Events go to hundreds of sockets, so the ASGI extension
`claudebench.socket` exposes the protocol, which writes encoded frames (docs/adr/0027).
"""

from __future__ import annotations

import socket
from typing import TYPE_CHECKING, cast

from uvicorn.protocols.websockets.websockets_sansio_impl import WebSocketsSansIOProtocol

from claudebench.core.rpc.context import ClientConnection
from claudebench.machine.peer_user import PEER_USER, find_peer_user
from claudebench.server.transports.connections import CONNECTION

if TYPE_CHECKING:
    from asyncio import BaseTransport, Transport
    from collections.abc import Callable
    from typing import Any

    from uvicorn._types import ASGISendEvent
    from websockets.frames import Frame
    from websockets.http11 import Request

SOCKET_EXTENSION = "claudebench.socket"
MESSAGE_BYTES_MAX = 1_048_576
FRAGMENTS_MAX = 1_024
UNSENT_BYTES_MAX = 1_048_576
SEND_BUFFER_BYTES = 262_144
CLOSE_WITHIN_S = 30.0
INVALID_PAYLOAD = 1007
POLICY_VIOLATION = 1008
# Frames below these sizes have a length field of 7 and 16 bits (RFC 6455, section 5.2).
LENGTH_7_BITS = 126
LENGTH_16_BITS = 65_536


class WebSocketProtocol(WebSocketsSansIOProtocol):
    """`on_drain` is called when the client reads again after the socket was full."""

    on_drain: Callable[[], None] | None = None

    @property
    def is_full(self) -> bool:
        return not self.writable.is_set()

    @property
    def unsent_bytes(self) -> int:
        """Bytes that are buffered in this process."""
        return self.transport.get_write_buffer_size()

    def write(self, frames: bytes) -> None:
        """Send complete frames."""
        if not (self.close_sent or self.disconnected or self.transport.is_closing()):
            self.transport.write(frames)

    def end(self, code: int, reason: str) -> None:
        """Close the socket. The client has 30 s to read what is buffered."""
        if self.close_sent or self.disconnected or self.transport.is_closing():
            return
        self.queue.put_nowait({"type": "websocket.disconnect", "code": code, "reason": reason})
        self.conn.send_close(code, reason)
        self.transport.write(b"".join(self.conn.data_to_send()))
        self.close_sent = True
        self.stop_keepalive()
        if self.read_paused:
            self.read_paused = False
            self.transport.resume_reading()
        self.close_timer = self.loop.call_later(CLOSE_WITHIN_S, self.transport.abort)

    def connection_made(self, transport: BaseTransport) -> None:
        super().connection_made(transport)
        self._connection = ClientConnection(self.loop.create_future())
        limit_send_buffer(cast("Transport", transport))

    def connection_lost(self, exc: Exception | None) -> None:
        self._connection.closed.set_result(None)
        super().connection_lost(exc)

    def data_received(self, data: bytes) -> None:
        """Close the connection if the handshake is invalid. uvicorn would keep it open and send no response."""
        super().data_received(data)
        # The first data is the complete request, which the HTTP protocol has already parsed.
        if not self.handshake_initiated and not self.transport.is_closing():
            self.transport.write(b"".join(self.conn.data_to_send()))
            self.transport.close()

    def handle_connect(self, event: Request) -> None:
        super().handle_connect(event)
        if not self.close_sent:
            peer_user = find_peer_user(self.transport.get_extra_info("socket"))
            self.scope["state"].update({PEER_USER: peer_user, CONNECTION: self._connection})
            cast("dict[str, Any]", self.scope["extensions"])[SOCKET_EXTENSION] = self

    async def send(self, message: ASGISendEvent) -> None:
        """Complete the handshake if the app rejects it. uvicorn would log an error."""
        await super().send(message)
        self.handshake_complete |= self.close_sent

    def handle_cont(self, event: Frame) -> None:
        """Limit the number of fragments: empty ones do not count towards the size limit."""
        if len(self.frames) >= FRAGMENTS_MAX:
            self.conn.fail(POLICY_VIOLATION, "a message has too many fragments")
            self.handle_parser_exception()
        else:
            super().handle_cont(event)

    def send_receive_event_to_app(self) -> None:
        """Close the socket if a text message is not UTF-8. uvicorn would log a traceback."""
        if self.curr_msg_data_type == "text" and not _is_utf8(b"".join(self.frames)):
            self.frames = []
            self.conn.fail(INVALID_PAYLOAD, "text must be UTF-8")
            self.handle_parser_exception()
        else:
            super().send_receive_event_to_app()

    def handle_parser_exception(self) -> None:
        """Close the socket after a protocol error, without a response before the handshake."""
        if self.conn.close_sent is None:
            self.transport.close()
        else:
            super().handle_parser_exception()

    def keepalive_timeout(self) -> None:
        """Abort the connection of a client that does not answer a ping."""
        super().keepalive_timeout()
        self.transport.abort()

    def resume_writing(self) -> None:
        super().resume_writing()
        if self.on_drain:
            self.on_drain()


def _is_utf8(data: bytes) -> bool:
    try:
        data.isascii() or data.decode()
    except UnicodeDecodeError:
        return False
    return True


def limit_send_buffer(transport: Transport) -> None:
    """Limit what the kernel buffers for a client that does not read to 256 KiB (it doubles the value)."""
    if socket_ := transport.get_extra_info("socket"):
        socket_.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, SEND_BUFFER_BYTES)


def encode_text_frame(text: bytes) -> bytes:
    size = len(text)
    if size < LENGTH_7_BITS:
        return b"\x81%c%b" % (size, text)
    if size < LENGTH_16_BITS:
        return b"\x81\x7e%b%b" % (size.to_bytes(2, "big"), text)
    return b"\x81\x7f%b%b" % (size.to_bytes(8, "big"), text)
