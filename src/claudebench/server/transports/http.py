"""HTTP basics of all transports: requests, bounded bodies, responses and errors."""

from __future__ import annotations

import asyncio
import math
import re
from functools import cache, lru_cache
from http import HTTPStatus
from time import time
from typing import TYPE_CHECKING, Any, Protocol
from wsgiref.handlers import format_date_time

import msgspec

from claudebench.core.rpc.context import ClientConnection
from claudebench.errors import ClaudeBenchError, InvalidRequest, Unauthorized

if TYPE_CHECKING:
    from collections.abc import Iterator

Header = tuple[bytes, bytes]

JSON_TYPE = b"application/json"
JSON_HEADER = (b"content-type", JSON_TYPE)
PROBLEM_HEADER = (b"content-type", b"application/problem+json")
CLOSE_HEADER = (b"connection", b"close")
POSITION_HEADER = b"claudebench-position"
TRACE_HEADER = b"claudebench-trace"
DEGRADED_HEADER = b"claudebench-degraded"
DATA_DIR_HEADER = b"claudebench-data-dir"
STORE_HEADER = b"claudebench-store-addresses"
PROOF_HEADER = b"claudebench-token-proof"
encode_json = msgspec.json.Encoder().encode

BODY_BYTES_MAX = 1_048_576
BODIES_BYTES_MAX = 32 * BODY_BYTES_MAX
LARGE_BODY_BYTES = 65_536
LENGTH_DIGITS_MAX = 20
NOT_MODIFIED = 304
_encode_header = b": ".join
URLS_CACHED = 32  # a workspace has one URL for commands, one for MCP and one for the hooks of each agent


class RequestSource(Protocol):
    """The connection on which a request arrives."""

    transport: asyncio.Transport
    is_sandboxed: bool  # it came through the listener for sandboxes

    async def wait_for_body(self, request: HttpRequest, *, send_continue: bool) -> None:
        """Wait until more of the body has arrived, or the request has failed."""

    def hand_over(self, stream: asyncio.Protocol) -> asyncio.Transport:
        """Give the connection to a stream, which has limits of its own, and which must end `connection.closed`."""

    def abort(self) -> None:
        """Close the connection at once, also after it was given to a stream."""


class HttpRequest(msgspec.Struct):
    """A request whose head has arrived.

    `address` is the client's address, and `peer_user` its user as `find_peer_user` returns it. `path` is decoded.
    `header_list` has names in lower case; `headers` is empty until they are checked. `unread` is the part of the body
    that has arrived and was not taken yet. `failure` says why the rest will never arrive.
    """

    protocol: RequestSource
    connection: ClientConnection
    address: str = "-"
    peer_user: int | None = None
    method: str = ""
    path: str = ""
    query: bytes = b""
    header_list: list[Header] = []
    keep_alive: bool = False
    is_upgrade: bool = False
    headers: dict[bytes, bytes] = {}
    unread: bytearray = bytearray()
    is_complete: bool = False
    failure: str = ""
    workspace: str = ""  # the full name, once the caller has access to it
    body_waiter: asyncio.Future[None] | None = None  # the future on which the handler waits for more of the body

    def small_body(self) -> bytes | None:
        """Return the body if it is complete and small, as most are. Any other needs a `BodyReader`."""
        return bytes(self.unread) if self.is_complete and len(self.unread) <= LARGE_BODY_BYTES else None

    def wake_body_reader(self) -> None:
        """End the wait for more of the body."""
        if self.body_waiter and not self.body_waiter.done():
            self.body_waiter.set_result(None)

    def fail(self, reason: str) -> None:
        """Record why the rest of the body will never arrive, and wake its reader. The first reason is kept."""
        if not self.is_complete:
            self.failure = self.failure or reason
            self.wake_body_reader()


class HttpResponse(msgspec.Struct, frozen=True):
    """A response; its content length is added when it is sent."""

    status: int
    body: bytes = b""
    headers: tuple[Header, ...] = (JSON_HEADER,)


def result_headers(position: str, age_ms: int) -> tuple[Header, ...]:
    """Return the headers for the result of a command. `age_ms` is the age of a degraded result, else 0."""
    headers: tuple[Header, ...] = (JSON_HEADER, (POSITION_HEADER, position.encode())) if position else (JSON_HEADER,)
    if age_ms:
        return (*headers, (b"age", b"%d" % (age_ms // 1000)), (DEGRADED_HEADER, b"true"))
    return headers


class Refused(ClaudeBenchError):
    """This HTTP request is not accepted."""

    code = InvalidRequest.code

    def __init__(self, status: int, message: str, *, allow: str = "", kind: str = "") -> None:
        """Create the error. `allow` lists the accepted methods (405). `kind` names the rejected header (403)."""
        super().__init__(message)
        self.http_status = status
        self.allow = allow
        self.kind = kind


def require_json(headers: dict[bytes, bytes]) -> None:
    """Raise Refused (415) unless the body is JSON. Web pages cannot send JSON to another origin without a preflight."""
    declared = headers.get(b"content-type", b"")
    if declared != JSON_TYPE and declared.partition(b";")[0].strip().lower() != JSON_TYPE:
        raise Refused(415, "send the body as application/json")


class BodyReader:
    """Reads request bodies, with limits for the size of one, the size of all together, and the time."""

    def __init__(self, within_s: float) -> None:
        self._within_s = within_s
        self._buffered_bytes = 0  # the total size of the bodies that are being read
        self._large_body_lock = asyncio.Lock()  # lets other requests run between the decoding of two large bodies

    async def read(self, request: HttpRequest) -> bytes:
        """Return the body of a request.

        Raises:
            Refused: 413 above 1 MiB, 400 if the body is incomplete, 408 if it is late, 503 if all bodies being read
                exceed 32 MiB.
        """
        if (body := request.small_body()) is not None:
            return body
        declared = request.headers.get(b"content-length", b"0")  # the parser accepts only numbers
        _check_size(int(declared) if len(declared) <= LENGTH_DIGITS_MAX else BODY_BYTES_MAX + 1)
        try:
            async with asyncio.timeout(self._within_s):
                body = await self._read_parts(request)
        except TimeoutError:
            raise Refused(408, f"the body did not arrive within {self._within_s:g} s; send it again") from None
        if len(body) > LARGE_BODY_BYTES:  # decoding blocks the event loop, so other requests run between two large ones
            async with self._large_body_lock:
                await asyncio.sleep(0)
        return body

    async def _read_parts(self, request: HttpRequest) -> bytes:
        """Collect a body as it arrives. Until it is complete, its bytes count towards the limit for all bodies."""
        body = bytearray()
        # With this header, the client sends its body only after a `100 Continue` response, which is sent once.
        send_continue = request.headers.get(b"expect", b"").lower() == b"100-continue"
        try:
            while True:
                body += request.unread
                self._buffered_bytes += len(request.unread)
                request.unread.clear()
                _check_size(len(body))
                if self._buffered_bytes > BODIES_BYTES_MAX:
                    raise Refused(503, "the server is reading too many request bodies; try again")
                if request.is_complete:
                    return bytes(body)
                if request.failure:
                    raise Refused(400, request.failure)
                await request.protocol.wait_for_body(request, send_continue=send_continue)
                send_continue = False
        finally:
            self._buffered_bytes -= len(body)


def _check_size(size: int) -> None:
    if size > BODY_BYTES_MAX:
        raise Refused(413, f"the body exceeds {BODY_BYTES_MAX} bytes; send it in smaller parts")


def encode_head(status: int, headers: tuple[Header, ...]) -> bytes:
    """Return the status line and the headers of a response without a length."""
    return b"\r\n".join((_encode_start(status, int(time())), *map(_encode_header, headers), b"\r\n"))


def encode_response(response: HttpResponse, *, has_body: bool, is_last: bool) -> bytes:
    """Return a response as it is sent. It `is_last` if the connection is closed after it."""
    status = response.status
    body = response.body
    headers = response.headers
    if is_last and CLOSE_HEADER not in headers:
        headers = (*headers, CLOSE_HEADER)
    if status == NOT_MODIFIED:
        return encode_head(status, headers)
    length = f"content-length: {len(body)}".encode()
    lines = (_encode_start(status, int(time())), *map(_encode_header, headers), length, b"", body if has_body else b"")
    return b"\r\n".join(lines)


@lru_cache(maxsize=16)
def _encode_start(status: int, now_s: int) -> bytes:
    return f"HTTP/1.1 {status} {HTTPStatus(status).phrase}\r\ndate: {format_date_time(now_s)}".encode()


def problem_response(error: ClaudeBenchError) -> HttpResponse:
    """Return an error as RFC 9457 problem+json.

    The fields of `error.data` are added at the top level. Those with a standard name are placed in `data`.
    """
    status = error.http_status if isinstance(error, Refused) else error.status
    detail: dict[str, Any] = {
        "type": f"/errors/{error_slug(type(error).__name__)}",
        "title": (type(error).__doc__ or "").strip().removesuffix("."),
        "status": status,
        "detail": error.message,
        "code": error.code,
        "outcome": error.outcome,
    }
    if shadowed := {name: value for name, value in error.data.items() if name in detail}:
        detail["data"] = shadowed
    return HttpResponse(status, encode_json(error.data | detail), tuple(_problem_headers(error, status)))


def _problem_headers(error: ClaudeBenchError, status: int) -> Iterator[Header]:
    """Yield the headers of an error response: its content type, and those that help the client to try again."""
    yield PROBLEM_HEADER
    if isinstance(error, Refused):
        yield CLOSE_HEADER
        if error.allow:
            yield b"allow", error.allow.encode()
    if status == Unauthorized.status:
        yield b"www-authenticate", b"Bearer"
    after_ms = error.data.get("retryAfterMs")
    if isinstance(after_ms, int | float):
        after_s = math.ceil(after_ms / 1000)
        yield b"retry-after", str(after_s).encode()
        if "intervalMs" in error.data:
            yield from _rate_limit_headers(error.data, after_s)


def _rate_limit_headers(data: dict[str, Any], after_s: int) -> Iterator[Header]:
    """Yield the header fields of draft-ietf-httpapi-ratelimit-headers-12 for a used-up rate limit."""
    name = data["limit"].partition(" ")[0]
    window_s = math.ceil(data["burst"] * data["intervalMs"] / 1000)
    yield b"ratelimit-policy", f'"{name}";q={data["burst"]};w={window_s}'.encode()
    yield b"ratelimit", f'"{name}";r=0;t={after_s}'.encode()


@cache
def error_slug(name: str) -> str:
    """Return the name of an error class for its URI: `not-found` for NotFound."""
    return re.sub(r"(?<=[a-z])(?=[A-Z])", "-", name).lower()
