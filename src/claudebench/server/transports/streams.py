"""Connections on which the server writes without end: a chunked response, and a WebSocket (RFC 6455).

Events go to hundreds of connections, so both kinds take data that is already encoded, and no write blocks
(docs/adr/0113).
"""

from __future__ import annotations

import asyncio
import base64
import hashlib
import re
import socket
from collections import deque
from typing import TYPE_CHECKING

from websockets.frames import DATA_OPCODES, CloseCode, Frame, Opcode
from websockets.protocol import OPEN, SEND_EOF, SERVER, Protocol

from claudebench.errors import InvalidRequest
from claudebench.server.transports.http import CLOSE_HEADER, Refused, encode_head

if TYPE_CHECKING:
    from collections.abc import Callable

    from claudebench.server.transports.http import Header, HttpRequest

MESSAGE_BYTES_MAX = 1_048_576
FRAGMENTS_MAX = 1_024  # empty ones do not count towards the size
SEND_BUFFER_BYTES = 262_144  # what the kernel keeps for a client that does not read; it doubles the value
CLOSE_WITHIN_S = 30.0
PING_EVERY_S = 20.0
HANDSHAKE_GUID = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11"
_KEY = re.compile(rb"[A-Za-z0-9+/]{22}==")


class OpenStream(asyncio.Protocol):
    """A long-lived connection that has taken over the socket of an HTTP request.

    `is_full` is true while the client does not read. `on_drain` is called when it reads again.
    """

    def __init__(self, request: HttpRequest) -> None:
        """Take over the request's socket, to which the HTTP timeouts and limits then no longer apply."""
        self.is_full = False
        self.on_drain: Callable[[], None] | None = None
        self.closed = request.connection.closed
        self._timer: asyncio.TimerHandle | None = None
        self._transport = request.protocol.hand_over(self)
        if not self._transport.is_closing():
            self._transport.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, SEND_BUFFER_BYTES)

    def connection_lost(self, exc: Exception | None) -> None:  # noqa: ARG002 - the interface
        if self._timer:
            self._timer.cancel()
        self.closed.set_result(None)

    def pause_writing(self) -> None:
        self.is_full = True

    def resume_writing(self) -> None:
        self.is_full = False
        if self.on_drain:
            self.on_drain()

    def write(self, data: bytes) -> None:
        if not self._transport.is_closing():
            self._transport.write(data)

    def close(self) -> None:
        """Close the connection. The client has 30 s to read what is buffered."""
        if not self._transport.is_closing():
            self._transport.close()
            self._set_timer(CLOSE_WITHIN_S, self.abort)

    def abort(self) -> None:
        self._transport.abort()

    def _set_timer(self, delay_s: float, callback: Callable[[], None]) -> None:
        """Schedule a callback in place of the previous one. A stream has one timer, for its next ping or its close."""
        if self._timer:
            self._timer.cancel()
        if not self.closed.done():
            self._timer = asyncio.get_running_loop().call_later(delay_s, callback)


class ResponseStream(OpenStream):
    """A response with status 200, to which encoded chunks are written."""

    def __init__(self, request: HttpRequest, headers: tuple[Header, ...]) -> None:
        super().__init__(request)
        self.write(encode_head(200, (*headers, (b"transfer-encoding", b"chunked"), CLOSE_HEADER)))

    def end(self) -> None:
        self.write(b"0\r\n\r\n")
        self.close()


class WebSocketStream(OpenStream):
    """The server's end of a WebSocket. A client that does not answer a ping within 20 s is disconnected.

    `write` takes frames that are already encoded.
    """

    def __init__(self, request: HttpRequest, subprotocol: bytes) -> None:
        """Accept the upgrade. `subprotocol` may be empty.

        Raises:
            Refused: 400 if the handshake is invalid.
        """
        key = request.headers.get(b"sec-websocket-key", b"")
        if not (_KEY.fullmatch(key) and request.headers.get(b"sec-websocket-version") == b"13" and request.is_complete):
            raise Refused(400, "a WebSocket handshake needs Sec-WebSocket-Key, Sec-WebSocket-Version 13 and no body")
        super().__init__(request)
        # The `websockets` state machine, which does no I/O.
        self._protocol = Protocol(SERVER, max_size=MESSAGE_BYTES_MAX)
        self._fragments: list[Frame] = []
        self._messages: deque[bytes | None] = deque()  # None is a binary message
        self._wake_receiver = asyncio.Event()
        self._awaits_pong = False
        proof = base64.b64encode(hashlib.sha1(key + HANDSHAKE_GUID, usedforsecurity=False).digest())
        headers = ((b"upgrade", b"websocket"), (b"connection", b"Upgrade"), (b"sec-websocket-accept", proof))
        self.write(encode_head(101, (*headers, (b"sec-websocket-protocol", subprotocol)) if subprotocol else headers))
        self._set_timer(PING_EVERY_S, self._ping)

    @property
    def unsent_bytes(self) -> int:
        """Bytes that are buffered in this process."""
        return 0 if self.closed.done() else self._transport.get_write_buffer_size()

    async def receive(self) -> bytes | None:
        """Return the next text message, or None after the last. It waits while the client does not read.

        Raises:
            InvalidRequest: the message is binary.
        """
        while (self.is_full or not self._messages) and self._protocol.state is OPEN and not self.closed.done():
            self._resume_reading()
            self._wake_receiver.clear()
            await self._wake_receiver.wait()
        if not self._messages:
            return None
        if (message := self._messages.popleft()) is None:
            raise InvalidRequest("binary messages are not supported; send text")
        return message

    def write(self, data: bytes) -> None:
        if self._protocol.state is OPEN and not self._transport.is_closing():
            self._transport.write(data)

    def end(self, code: int, reason: str) -> None:
        """Begin the closing handshake. The client has 30 s to read what is buffered."""
        if self._protocol.state is OPEN:
            self._protocol.send_close(code, reason)
            self._messages.clear()
            self._set_timer(CLOSE_WITHIN_S, self.abort)
            self._flush()
            self._resume_reading()

    def connection_lost(self, exc: Exception | None) -> None:
        super().connection_lost(exc)
        self._wake_receiver.set()

    def resume_writing(self) -> None:
        self.is_full = False
        self._resume_reading()
        self._wake_receiver.set()
        super().resume_writing()

    def data_received(self, data: bytes) -> None:
        """Parse frames, and queue complete messages for `receive`. Invalid input closes the WebSocket."""
        if self._messages or self.is_full:  # else messages, or the replies to pings, would fill the memory
            self._transport.pause_reading()
        is_open = self._protocol.state is OPEN
        self._protocol.receive_data(data)
        frames = self._protocol.events_received() if is_open else ()
        for frame in frames:
            assert isinstance(frame, Frame)
            if frame.opcode is Opcode.PONG:
                self._awaits_pong = False
            elif frame.opcode in DATA_OPCODES:
                failure = self._add_fragment(frame)
                if failure:
                    self._protocol.fail(*failure)
                    break
        self._protocol.events_received()  # discards the frames that arrive while the socket closes
        self._flush()

    def _add_fragment(self, frame: Frame) -> tuple[CloseCode, str] | None:
        """Collect a fragment, and queue the message once it is complete. Return a close code and reason if invalid."""
        fragments = self._fragments
        fragments.append(frame)
        if len(fragments) > FRAGMENTS_MAX:
            return CloseCode.POLICY_VIOLATION, "a message has too many fragments"
        if frame.fin:
            self._fragments = []
            text = b"".join(fragment.data for fragment in fragments) if fragments[0].opcode is Opcode.TEXT else None
            if text and not _is_utf8(text):
                return CloseCode.INVALID_DATA, "text must be UTF-8"
            self._messages.append(text)
        return None

    def _flush(self) -> None:
        """Send pending control frames, close the connection if the WebSocket has ended, and wake `receive`."""
        writes = self._protocol.data_to_send()
        if writes:
            super().write(b"".join(writes))
        if SEND_EOF in writes:
            self.close()
        self._wake_receiver.set()

    def _resume_reading(self) -> None:
        """Read from the socket again, once all messages are taken and the client reads what is sent to it."""
        if not (self._messages or self.is_full or self._transport.is_closing()):
            self._transport.resume_reading()

    def _ping(self) -> None:
        """Send a ping and schedule the next one. Disconnect if the previous ping has had no reply."""
        if self._awaits_pong:
            self.abort()
        else:
            self._awaits_pong = True
            self._set_timer(PING_EVERY_S, self._ping)
            self._protocol.send_ping(b"")
            self._flush()


def _is_utf8(data: bytes) -> bool:
    if data.isascii():
        return True
    try:
        data.decode()
    except UnicodeDecodeError:
        return False
    return True
