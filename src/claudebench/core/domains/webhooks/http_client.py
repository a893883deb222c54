"""Sends one webhook request with httpcore2, on a new connection to an address that has been checked.

httpcore2 is the HTTP client underneath httpx2. It receives a connection that is already open, so it cannot resolve the
host again, use a proxy or reuse the connection. It has no redirects, cookies, .netrc or decompression.
"""

from __future__ import annotations

import asyncio
import logging
import os
import re
import ssl
from contextlib import aclosing, suppress
from typing import TYPE_CHECKING

import httpcore2

from claudebench.core.domains.webhooks.response import NoConnection, NoResponse, WebhookResponse

if TYPE_CHECKING:
    from collections.abc import Mapping

    from claudebench.core.domains.webhooks.allowed_hosts import WebhookTarget

CONNECT_TIMEOUT_S = 5.0
TEXT_TIMEOUT_S = 1.0  # for reading the body of an error response
TEXT_MAX = 4096  # bytes kept of that body
RESPONSE_MAX = 65_536  # bytes read from a connection
WHITESPACE_MAX = 256  # consecutive bytes
_LONG_WHITESPACE = re.compile(rb"\s{%d}" % WHITESPACE_MAX)

# Its debug log quotes responses, and a receiver can repeat the secret URL in them.
logging.getLogger("httpcore2.http11").setLevel(logging.INFO)


class LimitedStream(httpcore2.AsyncNetworkStream):
    """An open connection from which httpcore2 can read at most `RESPONSE_MAX` bytes.

    httpcore2 limits the headers of one response, but accepts any number of informational (1xx) responses.

    The stream also ends after a long run of whitespace. The parser, h11, needs quadratic time for such a run, so one
    response could block the server for half a minute. A run in the body only shortens the error text.
    """

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader = reader
        self._writer = writer
        self._bytes_left = RESPONSE_MAX
        self._last_bytes = b""  # a run of whitespace can span several reads
        self._has_long_whitespace = False

    async def read(self, max_bytes: int, timeout: float | None = None) -> bytes:  # noqa: ARG002, ASYNC109
        """Read the response's next bytes. Raise NoResponse if the connection is closed or the size limit is reached.

        A long run of whitespace would stall the HTTP parser, so the data is cut there and the next read fails.
        """
        if self._has_long_whitespace:
            raise NoResponse("the response is not valid HTTP")
        if self._bytes_left == 0:
            raise NoResponse(f"the headers of the response exceed {RESPONSE_MAX} bytes")
        data = await self._reader.read(min(max_bytes, self._bytes_left))
        if not data:
            raise NoResponse("the connection was closed without a response")
        self._bytes_left -= len(data)
        window = self._last_bytes + data
        if whitespace := _LONG_WHITESPACE.search(window):
            self._has_long_whitespace = True
            return window[len(self._last_bytes) : whitespace.end()]
        self._last_bytes = window[-WHITESPACE_MAX:]
        return data

    async def write(self, buffer: bytes, timeout: float | None = None) -> None:  # noqa: ARG002, ASYNC109
        # Do not wait until the data is sent: a receiver may respond without reading the body.
        if not self._writer.is_closing():
            self._writer.write(buffer)

    async def aclose(self) -> None:
        self._writer.transport.abort()


async def post(
    target: WebhookTarget, address: str, headers: Mapping[str, str], body: bytes, tls: ssl.SSLContext | None
) -> WebhookResponse:
    """Send a POST request for `target` to one of its addresses. The caller must limit the total time.

    Raises:
        NoConnection: the connection failed, so another address can be tried.
        NoResponse: there was no valid response.
    """
    url = httpcore2.URL(scheme=target.scheme, host=target.host, port=target.port, target=target.path)
    all_headers = [("Host", target.authority), ("Connection", "close"), *headers.items()]
    reader, writer = await _connect(target, address, tls)
    try:
        async with (
            httpcore2.AsyncHTTP11Connection(url.origin, LimitedStream(reader, writer)) as connection,
            connection.stream("POST", url, headers=all_headers, content=body) as response,
        ):
            return await _read_response(response)
    except httpcore2.RemoteProtocolError:
        raise NoResponse("the response is not valid HTTP") from None  # the original error quotes the response
    except OSError as error:
        raise NoResponse(f"the connection was lost: {_error_text(error)}") from None


async def _connect(
    target: WebhookTarget, address: str, tls: ssl.SSLContext | None
) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    """Connect to an IP address. With TLS, SNI and the certificate check use the target's host name."""
    try:
        async with asyncio.timeout(CONNECT_TIMEOUT_S):
            if tls is None:
                return await asyncio.open_connection(address, target.port)
            return await asyncio.open_connection(address, target.port, ssl=tls, server_hostname=target.host)
    except TimeoutError:
        raise NoConnection(f"no connection within {CONNECT_TIMEOUT_S:g} s") from None
    except ssl.SSLCertVerificationError as error:
        raise NoConnection(f"the certificate is not valid: {error.verify_message}") from None
    except OSError as error:
        raise NoConnection(f"no connection: {_error_text(error)}") from None


def _error_text(error: OSError) -> str:
    if isinstance(error, ssl.SSLError) and error.reason:
        return error.reason
    return os.strerror(error.errno) if error.errno else type(error).__name__


async def _read_response(response: httpcore2.Response) -> WebhookResponse:
    """Return the status and the Retry-After header. The body is read only if the status is not a success."""
    result = WebhookResponse(response.status)
    for name, value in response.headers:
        if name.lower() == b"retry-after":
            result.retry_after = value[:100].decode("latin-1").strip()
    if not result.is_success:
        result.text = await _read_error_text(response)
    return result


async def _read_error_text(response: httpcore2.Response) -> bytes:
    """Return the start of the body. If the body is slow, truncated or invalid, return the part that has arrived."""
    text = b""
    with suppress(OSError, TimeoutError, NoResponse, httpcore2.RemoteProtocolError):
        async with asyncio.timeout(TEXT_TIMEOUT_S), aclosing(response.aiter_stream()) as chunks:
            async for chunk in chunks:
                text += chunk
                if len(text) >= TEXT_MAX:
                    break
    return text[:TEXT_MAX]
