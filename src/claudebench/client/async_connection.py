"""HTTP/1.1 connections of the asyncio client."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, cast

from claudebench.client.connection import ResponseReader, encode_request, set_options

if TYPE_CHECKING:
    import socket

    from claudebench.client.address import ServerAddress
    from claudebench.client.connection import Response
    from claudebench.client.shared_request import SharedRequest

CONNECTIONS_MAX = 100


class AsyncConnection(asyncio.Protocol):
    """A connection with one request at a time. `headers` are sent with each request."""

    transport: asyncio.Transport
    socket: socket.socket

    def __init__(self) -> None:
        """Create an unconnected protocol. `open_connection` returns a connected one."""
        self.headers = b""
        self.is_usable = True
        self._reader = ResponseReader()
        self._pending_response: asyncio.Future[Response] | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Keep the transport."""
        self.transport = cast("asyncio.Transport", transport)
        self.socket = transport.get_extra_info("socket")
        set_options(self.socket)

    def data_received(self, data: bytes) -> None:
        """Parse a part of the response, and wake `exchange` once it is complete. Invalid data closes the connection."""
        try:
            response = self._reader.feed(data)
            if response and self._pending_response and not self._pending_response.done():
                self._pending_response.set_result(response)
        except OSError as error:
            self.connection_lost(error)
            self.close()

    def connection_lost(self, error: Exception | None) -> None:
        """Fail the current request."""
        self.is_usable = False
        if self._pending_response and not self._pending_response.done():
            self._pending_response.set_exception(error or ConnectionResetError("the server closed the connection"))

    async def exchange(self, line: bytes, body: bytes) -> Response:
        """Send a request, such as `POST /rpc`, and return the response.

        Raises:
            OSError: there is no complete response.
        """
        self._pending_response = asyncio.get_running_loop().create_future()
        self.send(line, body)
        return await self._pending_response

    def send(self, line: bytes, body: bytes) -> None:
        """Send a request without waiting for the response."""
        self.transport.write(encode_request(line, self.headers, body))

    def become_stream(self) -> asyncio.StreamReader:
        """Return a stream reader that receives all further data, and applies backpressure while its buffer is full."""
        reader = asyncio.StreamReader()
        protocol = asyncio.StreamReaderProtocol(reader)
        self.transport.set_protocol(protocol)
        protocol.connection_made(self.transport)
        return reader

    def close(self) -> None:
        """Close the connection immediately."""
        self.is_usable = False
        self.transport.abort()

    def close_from_any_thread(self, loop: asyncio.AbstractEventLoop) -> None:
        """Close the connection, whose event loop may run in another thread."""
        if loop.is_running() and loop is not asyncio._get_running_loop():  # noqa: SLF001 - documented for this
            loop.call_soon_threadsafe(self.close)
        else:
            self.close()


class ConnectionPool:
    """A client's connections in one event loop. Long polls have their own slots, so they cannot delay other calls."""

    def __init__(self) -> None:
        """Create a pool without connections."""
        self.idle: list[AsyncConnection] = []
        self.slots = asyncio.Semaphore(CONNECTIONS_MAX)  # for calls that the server answers at once
        self.waiting_slots = asyncio.Semaphore(CONNECTIONS_MAX)  # for long polls
        self.shareable_calls = 0  # the number of running calls that can share a request
        self.latest_shared_request: SharedRequest | None = None


async def open_connection(address: ServerAddress) -> AsyncConnection:
    """Connect to a server.

    Raises:
        OSError: it cannot be reached.
    """
    tls = None
    if address.is_encrypted:
        import ssl  # noqa: PLC0415 - slow to import

        tls = ssl.create_default_context(cafile=address.ca_file)
    loop = asyncio.get_running_loop()
    _, connection = await loop.create_connection(AsyncConnection, address.host, address.port, ssl=tls)
    return connection
