"""`/ping`: the name of the server at a URL, requested over a connection that stays open."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from functools import cache
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

from claudebench.client.connection import encode_request

if TYPE_CHECKING:
    from ssl import SSLContext

PING_PATH = "/ping"
SERVER_HEADER = b"claudebench-server"
HTTP_PORT = 80
HTTPS_PORT = 443


class PingConnection:
    """A connection to one server, for one request at a time."""

    def __init__(self, url: str) -> None:
        self._url = url
        self._request = b""
        self._streams: tuple[asyncio.StreamReader, asyncio.StreamWriter] | None = None

    @property
    def local_address(self) -> object:
        """The address and port of this end, or None if it is closed."""
        if not self._streams:
            return None
        _, writer = self._streams
        return writer.get_extra_info("sockname")

    async def ping(self) -> str:
        """Return the name of the server, or '' if there is no valid response or the URL is invalid."""
        try:
            if self._streams:
                with suppress(OSError, EOFError):  # the server may have closed the idle connection
                    return await self._request_name(*self._streams)
                self.close()
            self._streams = await self._connect()
            return await self._request_name(*self._streams)
        except (OSError, EOFError, ValueError, asyncio.LimitOverrunError):
            self.close()
            return ""
        except asyncio.CancelledError:
            self.close()  # otherwise the next request would read the late response to this one
            raise

    def close(self) -> None:
        if self._streams:
            _, writer = self._streams
            writer.transport.abort()
        self._streams = None

    async def _connect(self) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        """Open a connection to the server, and prepare the request that each ping sends."""
        url = urlsplit(self._url)
        # The response to HEAD has no body; a header names the server.
        line = f"HEAD {url.path.rstrip('/')}{PING_PATH}"
        self._request = encode_request(line.encode(), f"Host: {url.netloc}\r\n".encode(), body=b"")
        if url.scheme == "https":
            return await asyncio.open_connection(url.hostname, url.port or HTTPS_PORT, ssl=_tls())
        return await asyncio.open_connection(url.hostname, url.port or HTTP_PORT)

    async def _request_name(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> str:
        """Send the ping request, and return the server's name from the response headers, or '' if they have none."""
        writer.write(self._request)
        head = await reader.readuntil(b"\r\n\r\n")
        _status_line, *header_lines = head.lower().split(b"\r\n")
        headers = {}
        for line in header_lines:
            name, _, value = line.partition(b":")
            headers[name] = value
        return headers.get(SERVER_HEADER, b"").strip().decode("latin-1")


@cache  # reading the certificates of the system blocks the event loop for 30 ms
def _tls() -> SSLContext:
    import ssl  # noqa: PLC0415 - slow to import

    return ssl.create_default_context()
