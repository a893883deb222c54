"""HTTP/1.1 connections of the blocking client, and the parser of responses that both clients use."""

from __future__ import annotations

import select
import socket
from contextlib import suppress
from time import monotonic
from typing import TYPE_CHECKING, NamedTuple

import httptools

if TYPE_CHECKING:
    from claudebench.client.address import ServerAddress

RESPONSE_BYTES_MAX = 256 * 2**20
CHUNK_BYTES = 65_536
DEAD_AFTER_S = 10
"""When a connection over which no packet arrives is given up. A server that is only slow still acknowledges packets."""
KEEP_ALIVE_OPTIONS = {
    "TCP_NODELAY": 1,
    "TCP_KEEPIDLE": DEAD_AFTER_S // 2,
    "TCP_KEEPINTVL": DEAD_AFTER_S // 2,
    "TCP_KEEPCNT": 2,
    "TCP_USER_TIMEOUT": DEAD_AFTER_S * 1000,
}


class Response(NamedTuple):
    """An HTTP response with lower-case header names."""

    status: int
    headers: dict[bytes, bytes]
    body: bytes
    keeps_alive: bool


class ResponseReader:
    """Parses the responses of a connection. The `on_` methods are callbacks of httptools.

    `status` is 0 until the headers are complete. `body` holds what has arrived; a stream can take it out.
    """

    def __init__(self) -> None:
        """Create a reader for a new connection."""
        self._parser = httptools.HttpResponseParser(self)
        self.on_message_begin()

    def on_message_begin(self) -> None:
        """Forget the previous response."""
        self.status = 0
        self.headers: dict[bytes, bytes] = {}
        self.body = bytearray()
        self.response: Response | None = None

    def feed(self, data: bytes) -> Response | None:
        """Parse more data and return the response if it is complete.

        Raises:
            OSError: the connection was closed, the data are not HTTP, or the response is too large.
        """
        if not data:
            raise ConnectionResetError("the server closed the connection")
        try:
            self._parser.feed_data(data)
        except httptools.HttpParserCallbackError as error:
            raise error.__context__ or error from None  # Ctrl-C can arrive while a callback runs
        except httptools.HttpParserError as error:
            raise OSError(f"the response is not valid: {error}") from None
        return self.response

    def take_body(self) -> bytes:
        """Return the part of the body that has arrived since the last call."""
        part = bytes(self.body)
        self.body.clear()
        return part

    def on_header(self, name: bytes, value: bytes) -> None:
        """Store a header."""
        self.headers[name.lower()] = value

    def on_headers_complete(self) -> None:
        """Store the status."""
        self.status = self._parser.get_status_code()

    def on_body(self, data: bytes) -> None:
        """Store a part of the body."""
        self.body += data
        if len(self.body) > RESPONSE_BYTES_MAX:
            raise OSError("the response is too large")

    def on_message_complete(self) -> None:
        """Store the response."""
        self.response = Response(self.status, self.headers, bytes(self.body), self._parser.should_keep_alive())


class BlockingConnection:
    """A blocking connection with one request at a time. `headers` are sent with each request."""

    def __init__(self, address: ServerAddress, until_s: float) -> None:
        """Connect to a server.

        Raises:
            OSError: it cannot be reached, or not before `until_s`, a time of `time.monotonic`.
        """
        self.headers = b""
        self.socket = socket.create_connection((address.host, address.port), max(until_s - monotonic(), 0.001))
        set_options(self.socket)
        if address.is_encrypted:
            import ssl  # noqa: PLC0415 - slow to import

            tls = ssl.create_default_context(cafile=address.ca_file)
            self.socket = tls.wrap_socket(self.socket, server_hostname=address.host)
        self.reader = ResponseReader()

    def exchange(self, line: bytes, body: bytes, until_s: float) -> Response:
        """Send a request, such as `POST /rpc`, and return the response.

        Raises:
            OSError: there is no complete response before `until_s`.
        """
        self.send(line, body)
        response = None
        while not response:
            response = self.receive_part(until_s)
        return response

    def send(self, line: bytes, body: bytes) -> None:
        """Send a request without waiting for the response."""
        self.socket.sendall(encode_request(line, self.headers, body))

    def receive_part(self, until_s: float) -> Response | None:
        """Read a part of the response, and return the response if it is complete."""
        self.socket.settimeout(max(until_s - monotonic(), 0.001))
        return self.reader.feed(self.socket.recv(CHUNK_BYTES))

    @property
    def is_usable(self) -> bool:
        """Whether an idle connection is still open."""
        poll = select.poll()
        poll.register(self.socket, select.POLLIN)
        return not poll.poll(0)  # an idle socket becomes readable when the server closes it

    def close(self) -> None:
        """Close the connection."""
        self.socket.close()

    def __del__(self) -> None:
        """Close the connection of a client that was not closed."""
        with suppress(AttributeError):  # it was never open
            self.close()


def encode_request(line: bytes, headers: bytes, body: bytes) -> bytes:
    """Return an HTTP request. `line` is the method with the path, `headers` end with a line break."""
    return b"%b HTTP/1.1\r\n%bContent-Length: %d\r\n\r\n%b" % (line, headers, len(body), body)


def set_options(connection: socket.socket) -> None:
    """Send small packets at once, and detect a dead connection in `DEAD_AFTER_S`."""
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    for name, value in KEEP_ALIVE_OPTIONS.items():
        option = getattr(socket, name, None)
        if option is not None:  # macOS lacks some
            connection.setsockopt(socket.IPPROTO_TCP, option, value)
