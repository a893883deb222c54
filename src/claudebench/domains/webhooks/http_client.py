"""A minimal HTTP client for webhooks: one POST on a new connection to a given address.

It uses no proxy and follows no redirect, so it connects to no address that was not checked. It reads only the status,
Retry-After, and up to 4 KiB of the text of an error response.
"""

from __future__ import annotations

import asyncio
import os
import ssl
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from email.utils import parsedate_to_datetime
from typing import TYPE_CHECKING

import httptools

if TYPE_CHECKING:
    from collections.abc import Mapping

    from claudebench.domains.webhooks.allowed_hosts import WebhookTarget

CONNECT_TIMEOUT_S = 5.0
TEXT_TIMEOUT_S = 1.0
TEXT_MAX = 4096
HEADERS_MAX = 65_536
CHUNK = 4096
OK = 200
MULTIPLE_CHOICES = 300


class NoResponse(Exception):
    """There was no valid HTTP response."""


class NoConnection(NoResponse):
    """The connection failed, so nothing was sent."""


@dataclass(slots=True)
class WebhookResponse:
    status: int = 0
    text: bytes = b""
    retry_after: str = ""

    @property
    def is_success(self) -> bool:
        return OK <= self.status < MULTIPLE_CHOICES

    def retry_after_s(self, max_s: float) -> float:
        """Return the delay that the receiver requested, from 0 to `max_s`. An invalid header counts as 0."""
        return min(max(_parse_retry_after(self.retry_after), 0.0), max_s)


def _parse_retry_after(text: str) -> float:
    if text.isascii() and text.isdigit():
        return float(text[:9])
    try:
        retry_at = parsedate_to_datetime(text)
    except (ValueError, TypeError, OverflowError):
        return 0.0
    return ((retry_at if retry_at.tzinfo else retry_at.replace(tzinfo=UTC)) - datetime.now(UTC)).total_seconds()


class ResponseParser:
    """Parses a response. The `on_` methods are callbacks of httptools."""

    def __init__(self) -> None:
        self.response = WebhookResponse()
        self.is_complete = False
        self._text = bytearray()
        self._parser = httptools.HttpResponseParser(self)

    def feed(self, data: bytes) -> None:
        """Parse more data.

        Raises:
            NoResponse: the data are not HTTP.
        """
        try:
            self._parser.feed_data(data)
        except httptools.HttpParserUpgrade:
            self.is_complete = True
        except httptools.HttpParserError:
            if not self.response.status:
                raise NoResponse("the response is not valid HTTP") from None
            self.is_complete = True

    def on_header(self, name: bytes, value: bytes) -> None:
        if name.lower() == b"retry-after":
            self.response.retry_after = value[:100].decode("latin-1").strip()

    def on_headers_complete(self) -> None:
        status = self._parser.get_status_code()
        if status >= OK:
            self.response.status = status
            self.is_complete = self.response.is_success

    def on_body(self, data: bytes) -> None:
        self._text += data[: TEXT_MAX - len(self._text)]
        self.response.text = bytes(self._text)
        self.is_complete |= len(self._text) >= TEXT_MAX

    def on_message_complete(self) -> None:
        self.is_complete |= bool(self.response.status)  # an informational response (1xx) has none yet


async def post(
    target: WebhookTarget, address: str, headers: Mapping[str, str], body: bytes, tls: ssl.SSLContext | None
) -> WebhookResponse:
    """Send a POST request for `target` to one of its addresses.

    Raises:
        NoConnection: the connection failed, so another address can be tried.
        NoResponse: there was no valid response.
    """
    reader, writer = await _connect(target, address, tls)
    try:
        fixed = {"Host": target.authority, "Content-Length": str(len(body)), "Connection": "close"}
        lines = [f"POST {target.path} HTTP/1.1", *(f"{name}: {value}" for name, value in {**fixed, **headers}.items())]
        writer.write("\r\n".join([*lines, "", ""]).encode("ascii") + body)
        return await _read_response(reader)
    except OSError as error:
        raise NoResponse(f"the connection was lost: {_error_text(error)}") from None
    finally:
        writer.transport.abort()


async def _connect(
    target: WebhookTarget, address: str, tls: ssl.SSLContext | None
) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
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


async def _read_response(reader: asyncio.StreamReader) -> WebhookResponse:
    parser = ResponseParser()
    bytes_left = HEADERS_MAX
    while not parser.response.status:
        data = await reader.read(CHUNK)
        bytes_left -= len(data)
        if not data:
            raise NoResponse("the connection was closed without a response")
        if bytes_left < 0:
            raise NoResponse(f"the headers of the response exceed {HEADERS_MAX} bytes")
        parser.feed(data)
    with suppress(OSError, TimeoutError):
        async with asyncio.timeout(TEXT_TIMEOUT_S):
            while not parser.is_complete and (data := await reader.read(CHUNK)):
                parser.feed(data)
    return parser.response
