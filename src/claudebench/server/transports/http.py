"""HTTP basics of all transports: access checks, bounded request bodies, responses and errors."""

from __future__ import annotations

import asyncio
import math
import re
from collections.abc import Awaitable, Callable, Iterator, MutableMapping
from contextlib import suppress
from functools import cache
from typing import Any

import msgspec

from claudebench.errors import ClaudeBenchError, InvalidRequest, Unauthorized

Header = tuple[bytes, bytes]
Scope = MutableMapping[str, Any]
AsgiMessage = MutableMapping[str, Any]
Receive = Callable[[], Awaitable[AsgiMessage]]
Send = Callable[[MutableMapping[str, Any]], Awaitable[None]]

RESPONSE_EXTENSION = "claudebench.response"
JSON_HEADER = (b"content-type", b"application/json")
PROBLEM_HEADER = (b"content-type", b"application/problem+json")
CLOSE_HEADER = (b"connection", b"close")
POSITION_HEADER = b"claudebench-position"
TRACE_HEADER = b"claudebench-trace"
DEGRADED_HEADER = b"claudebench-degraded"
DATA_DIR_HEADER = b"claudebench-data-dir"
encode_json = msgspec.json.Encoder().encode

BODY_BYTES_MAX = 1_048_576
BODIES_BYTES_MAX = 32 * BODY_BYTES_MAX
LARGE_BODY_BYTES = 65_536
DISCARD_BYTES_MAX = 16 * BODY_BYTES_MAX
DISCARD_WITHIN_S = 2.0
NOT_MODIFIED = 304


class HttpResponse(msgspec.Struct, frozen=True):
    """A response; its content length is added when it is sent."""

    status: int
    body: bytes = b""
    headers: tuple[Header, ...] = (JSON_HEADER,)


def result_headers(position: str, age_ms: int) -> tuple[Header, ...]:
    """Return the headers for the result of a command. `age_ms` is the age of a degraded result, else 0."""
    headers: tuple[Header, ...] = (JSON_HEADER, (POSITION_HEADER, position.encode())) if position else (JSON_HEADER,)
    return (*headers, (b"age", b"%d" % (age_ms // 1000)), (DEGRADED_HEADER, b"true")) if age_ms else headers


def add_trace(response: HttpResponse, trace_id: str) -> HttpResponse:
    """Return a response with the id of its trace, for `claudebench trace`. `trace_id` is empty without a trace."""
    if not trace_id:
        return response
    return HttpResponse(response.status, response.body, (*response.headers, (TRACE_HEADER, trace_id.encode())))


class Refused(ClaudeBenchError):
    """This HTTP request is not accepted."""

    code = InvalidRequest.code

    def __init__(self, status: int, message: str, *, allow: str = "", kind: str = "") -> None:
        """`allow` lists the accepted methods (405). `kind` names the header that was rejected (403)."""
        super().__init__(message)
        self.http_status = status
        self.allow = allow
        self.kind = kind


def require_json(headers: dict[bytes, bytes]) -> None:
    """Raise Refused (415) unless the body is JSON. Web pages cannot send JSON to another origin without a preflight."""
    declared = headers.get(b"content-type", b"").partition(b";")[0].strip().lower()
    if declared != b"application/json":
        raise Refused(415, "send the body as application/json")


class BodyReader:
    """Reads request bodies, with limits for the size of one, the size of all together, and the time."""

    def __init__(self, within_s: float) -> None:
        self._within_s = within_s
        self._bytes = 0
        self._turns = asyncio.Lock()

    async def read(self, headers: dict[bytes, bytes], receive: Receive) -> bytes:
        """Return the body of a request.

        Raises:
            Refused: 413 above 1 MiB, 400 if the body is incomplete, 408 if it is late, 503 if all bodies being read
                exceed 32 MiB.
        """
        declared = headers.get(b"content-length", b"0")
        if not declared.isdigit() or int(declared) > BODY_BYTES_MAX:
            await _discard(receive)
            raise Refused(413, f"the body exceeds {BODY_BYTES_MAX} bytes; send it in smaller parts")
        try:
            async with asyncio.timeout(self._within_s):
                message = _check_connected(await receive())
                if not message.get("more_body"):
                    return bytes(message.get("body", b""))
                body = await self._read_chunks(message, receive)
        except TimeoutError:
            raise Refused(408, f"the body did not arrive within {self._within_s:g} s; send it again") from None
        if len(body) > LARGE_BODY_BYTES:  # decoding blocks the event loop, so other requests run between two large ones
            async with self._turns:
                await asyncio.sleep(0)
        return body

    async def _read_chunks(self, message: AsgiMessage, receive: Receive) -> bytes:
        chunks: list[bytes] = []
        size = 0
        try:
            while True:
                chunks.append(message.get("body", b""))
                size += len(chunks[-1])
                self._count(len(chunks[-1]), size)
                if not message.get("more_body"):
                    return b"".join(chunks)
                message = _check_connected(await receive())
        finally:
            self._bytes -= size

    def _count(self, added: int, size: int) -> None:
        self._bytes += added
        if size > BODY_BYTES_MAX:
            raise Refused(413, f"the body exceeds {BODY_BYTES_MAX} bytes; send it in smaller parts")
        if self._bytes > BODIES_BYTES_MAX:
            raise Refused(503, "the server is reading too many request bodies; try again")


async def _discard(receive: Receive) -> None:
    """Read a limited part of a rejected body. Many clients read the response only after they have sent everything."""
    size, more = 0, True
    with suppress(TimeoutError):
        async with asyncio.timeout(DISCARD_WITHIN_S):
            while more and size < DISCARD_BYTES_MAX:
                message = await receive()
                size += len(message.get("body", b""))
                more = bool(message.get("more_body"))


def _check_connected(message: AsgiMessage) -> AsgiMessage:
    if message["type"] == "http.disconnect":
        raise Refused(400, "the body is incomplete")
    return message


async def send_response(response: HttpResponse, scope: Scope, send: Send) -> None:
    """Send a response, in a single write if the server supports it."""
    write_response = scope.pop("extensions", {}).get(RESPONSE_EXTENSION)  # pop breaks a reference cycle with the scope
    if write_response and CLOSE_HEADER not in response.headers and write_response(response):
        return
    length = (b"content-length", str(len(response.body)).encode())
    headers = [*response.headers] if response.status == NOT_MODIFIED else [*response.headers, length]
    await send({"type": "http.response.start", "status": response.status, "headers": headers})
    await send({"type": "http.response.body", "body": response.body})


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
    yield PROBLEM_HEADER
    if isinstance(error, Refused):
        yield CLOSE_HEADER
        if error.allow:
            yield b"allow", error.allow.encode()
    if status == Unauthorized.status:
        yield b"www-authenticate", b"Bearer"
    if isinstance(after_ms := error.data.get("retryAfterMs"), int | float):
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
