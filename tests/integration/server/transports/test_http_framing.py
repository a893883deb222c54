"""Where a request begins and ends: our HTTP server beside uvicorn, with both of its parsers.

Request smuggling needs two programs that accept the same bytes and find different requests in them.
"""

from __future__ import annotations

import asyncio
import os
import random
import re
import socket
import time
from collections import Counter, defaultdict
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Any, NamedTuple

import pytest
import uvicorn
from tests.support.tables import for_each_row

from claudebench.base.settings import load
from claudebench.errors import ClaudeBenchError
from claudebench.server.transports.connections import HttpConnections
from claudebench.server.transports.http import BodyReader, HttpRequest, HttpResponse, problem_response
from claudebench.server.transports.http_server import HttpServer
from claudebench.testing import eventually

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable

LAST = b"GET /last HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n"
HIDDEN = b"GET /hidden HTTP/1.1\r\nHost: a\r\n\r\n"
H2C = b"Connection: Upgrade, HTTP2-Settings\r\nUpgrade: h2c\r\nHTTP2-Settings: AAMAAABk"
FRAMING = (
    b"Content-Length: 0", b"Content-Length: 5", b"Content-Length: +5", b"Content-Length: 5, 5", b"Content-Length : 5",
    b"Content-Length: 0x5", b"Content-Length: 005 ", b"Content-Length: 18446744073709551621", b"Content_Length: 5",
    b"Transfer-Encoding: chunked", b"Transfer-Encoding: identity", b"Transfer-Encoding: chunked, identity",
    b"Transfer-Encoding: gzip, chunked", b"Transfer-Encoding: xchunked", b"Transfer-Encoding:\tCHUNKED",
    b"Transfer-Encoding : chunked", b" Transfer-Encoding: chunked", b"Transfer-Encoding:\r\n chunked",
    b"X: a\nTransfer-Encoding: chunked", b"X: a\rContent-Length: 5", b"Transfer-Encoding: \x0bchunked",
    b"Transfer-Encoding:", b"Expect: 100-continue", b"Connection: keep-alive", b"Connection: close",
    b"Proxy-Connection: upgrade\r\nUpgrade: a", H2C,
)  # fmt: skip
PIECES = (b"\r\n", b"\n", b"\r", b" ", b"\t", b"\0", b"\xff", b"0", b"5", b";", b":", b"-", b"0\r\n\r\n", HIDDEN)
AT_ONCE = 100
WAIT_S = 0.5


class FoundRequest(NamedTuple):
    """A request whose body a server has read to its end."""

    method: str
    body: bytes


class EchoServer:
    """A server on loopback, and the requests that it has found, by the port of their client."""

    def __init__(self) -> None:
        self.listener = socket.create_server(("127.0.0.1", 0), backlog=2 * AT_ONCE)
        self.address = self.listener.getsockname()
        self.found: defaultdict[int, list[FoundRequest]] = defaultdict(list)
        self.late = 0  # exchanges that were reset after the time limit, which loses what was not read yet

    async def exchange(self, parts: list[bytes], enough: int = -1) -> tuple[list[FoundRequest], bytes]:
        """Return the requests that it finds, and what it sends until it closes or has found `enough` of them."""
        reader, writer = await asyncio.open_connection(*self.address)
        found = self.found[writer.get_extra_info("sockname")[1]] = []
        received = b""
        began_s = time.monotonic()
        try:
            for part in parts:
                writer.write(part)
                await writer.drain()
                await asyncio.sleep(0)
            while not 0 <= enough <= len(found) and (data := await asyncio.wait_for(reader.read(65_536), 20)):
                received += data
        except ConnectionError:
            self.late += time.monotonic() - began_s > WAIT_S
        writer.close()
        return list(found), received


@asynccontextmanager
async def our_server(wait_s: float = 20) -> AsyncIterator[EchoServer]:
    """Yield a server that returns each body. It must end without an error or an open connection."""
    echo = EchoServer()
    bodies = BodyReader(wait_s)
    errors = []

    async def answer(request: HttpRequest) -> HttpResponse:
        request.headers = dict(request.header_list)
        peer = request.protocol.transport.get_extra_info("peername")
        try:
            body = await bodies.read(request)
        except ClaudeBenchError as error:
            return problem_response(error)
        echo.found[peer[1] if peer else 0].append(FoundRequest(request.method, body))
        return HttpResponse(200, body.hex().encode())

    server = HttpServer(answer, HttpConnections(1000), load())
    server.timeouts_s |= {"head": wait_s, "idle": wait_s}
    asyncio.get_running_loop().set_exception_handler(lambda _, context: errors.append(context))
    serving = asyncio.create_task(server.serve([echo.listener]))
    try:
        yield echo
        await eventually(lambda: not (server.protocols or server.tasks))
    finally:
        asyncio.get_running_loop().set_exception_handler(None)
        server.stopping.set()
        await serving
    assert not [each for each in errors if "uvicorn" not in str(each)]


@asynccontextmanager
async def uvicorn_server(parser: Any) -> AsyncIterator[EchoServer]:
    """Yield a uvicorn that reads each body."""
    echo = EchoServer()

    async def app(scope: Any, receive: Any, send: Any) -> None:
        body = b""
        message = {"type": "http.request", "more_body": True}
        while message.get("more_body"):
            message = await receive()
            body += message.get("body", b"")
        if message["type"] == "http.request":
            echo.found[scope["client"][1] if scope["client"] else 0].append(FoundRequest(scope["method"], body))
            await send({"type": "http.response.start", "status": 204})
            await send({"type": "http.response.body"})

    config = uvicorn.Config(app, http=parser, ws="none", lifespan="off", log_config=None, log_level="critical")
    server = uvicorn.Server(config)
    serving = asyncio.create_task(server.serve([echo.listener]))
    try:
        yield echo
    finally:
        server.should_exit = server.force_exit = True
        await serving


def post(body: bytes, *headers: bytes) -> bytes:
    """Return a request with these headers, and this body as it is."""
    return b"\r\n".join((b"POST / HTTP/1.1", b"Host: a", *headers, b"", body))


def statuses(received: bytes) -> list[int]:
    """Return the status of each response."""
    return [int(each) for each in re.findall(rb"HTTP/1\.1 (\d{3}) ", received)]


CHUNKED = b"Transfer-Encoding: chunked"
GOOD = post(b"ab", b"Content-Length: 2")
HIDDEN_LENGTH = b"Content-Length: %d" % len(HIDDEN)


@for_each_row(
    ("sent", "bodies", "expected"),
    [
        (GOOD + GOOD, [b"ab", b"ab", b""], [200, 200, 200]),
        (post(b"1;x=y\r\na\r\n1\r\nb\r\n0\r\nA: b\r\n\r\n", CHUNKED), [b"ab", b""], [200, 200]),
        (post(HIDDEN, HIDDEN_LENGTH, H2C), [HIDDEN], [200]),
        (GOOD.replace(b"1.1", b"1.0"), [b"ab"], [200]),
        (GOOD + b"\0", [b"ab"], [200, 400]),
        (GOOD + post(b"1\r\nab", CHUNKED), [b"ab"], [200, 400]),
        (post(b"0\r\n\r\n" + HIDDEN, b"Content-Length: 38", CHUNKED), [], [400]),
        (post(HIDDEN, b"Content-Length: 0", HIDDEN_LENGTH), [], [400]),
        (post(HIDDEN, b"Transfer-Encoding: identity"), [], [400]),
        (b"CONNECT a:1 HTTP/1.1\r\n\r\n" + HIDDEN, [], [400]),
    ],
)
async def test_requests_are_found_however_they_arrive(sent: bytes, bodies: list[bytes], expected: list[int]) -> None:
    """Valid requests are answered in order, at once or byte by byte, and nothing after an invalid one is run."""
    async with our_server() as server:
        for parts in ([sent + LAST], [bytes([each]) for each in sent + LAST]):
            found, received = await server.exchange(parts)
            assert ([each.body for each in found], statuses(received)) == (bodies, expected)


async def test_a_client_that_waits_for_continue_gets_it() -> None:
    """With `Expect: 100-continue`, the server asks for the body, unless it is too large."""
    async with our_server() as server:
        reader, writer = await asyncio.open_connection(*server.address)
        writer.write(post(b"", b"Content-Length: 2", b"Expect: 100-continue"))
        assert await reader.readuntil(b"\r\n\r\n") == b"HTTP/1.1 100 Continue\r\n\r\n"
        writer.write(b"ab" + post(b"", b"Content-Length: 2000000", b"Expect: 100-continue"))
        assert statuses(await reader.read()) == [200, 413]
        writer.close()


async def test_a_client_that_does_not_read_gets_no_further_responses() -> None:
    """While responses are not read, no further request is run; afterwards all are answered."""
    request = post(b"a" * 1_000_000, b"Content-Length: 1000000")
    async with our_server() as server:
        reader, writer = await asyncio.open_connection(*server.address)
        writer.write(request * 30 + LAST)
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(writer.drain(), 1)
        assert len(server.found[writer.get_extra_info("sockname")[1]]) < 15
        assert statuses(await reader.read()) == [200] * 31
        writer.close()


def make_case(chance: random.Random) -> list[bytes]:
    """Return some requests with doubtful framing and damaged bytes, in the parts in which they are sent."""
    text = bytearray()
    for _ in range(chance.randint(1, 3)):
        body = chance.choice((b"", b"hello", HIDDEN, b"0\r\n\r\n" + HIDDEN, chance.randbytes(9)))
        headers = [b"Content-Length: %d" % len(body)]
        if chance.random() < 0.4:
            end = chance.choice((b"0\r\n\r\n", b"000;a=b\r\n\r\n", b"0\r\nA: b\r\n\r\n"))
            body = (b"%x\r\n%b\r\n" % (len(body), body) if body else b"") + end
            headers = [CHUNKED]
        headers = chance.choices((headers, headers + [chance.choice(FRAMING)], chance.sample(FRAMING, 2)), (6, 3, 1))[0]  # noqa: RUF005
        request = post(body, *chance.sample(headers, len(headers)))
        request = request.replace(b"POST", chance.choice((b"POST", b"POST", b"GET", b"HEAD", b"PUT")), 1)
        text += request.replace(b"1.1", b"1.0", 1) if chance.random() < 0.03 else request
    for _ in range(chance.choice((0, 1, 1, 2, 4))):
        at = chance.randrange(len(text))
        text[at : at + chance.choice((0, 1, 1, 2))] = chance.choice((*PIECES, b"", chance.randbytes(1)))
    text += LAST
    cuts = sorted(chance.sample(range(1, len(text)), chance.choice((0, 1, 5, 20))))
    return [bytes(text[begin:end]) for begin, end in zip([0, *cuts], [*cuts, None], strict=True)]


async def compare(parts: list[bytes], ours: EchoServer, peers: dict[str, EchoServer], counts: Counter[str]) -> None:
    """Check that no peer reads one of our requests in another way, and that each of them has one response."""
    late = ours.late
    found, received = await ours.exchange(parts)
    if ours.late > late:
        counts["too late"] += 1
        return
    final = [each for each in statuses(received) if each != 100]
    assert final[: len(found)] == [200] * len(found), parts
    assert final[len(found) :] in ([], [400], [408], [413]), parts
    counts.update(["cases", *map(str, final)])
    for name, peer in peers.items():
        if name == "httptools" and b"pgrade" in b"".join(parts):
            continue  # it runs the body of such a request as a further request
        try:
            theirs, _ = await peer.exchange(parts, enough=len(found))
        except TimeoutError:
            pytest.fail(f"{name} waits for the rest of a request that we have run: {parts}")
        assert theirs[: len(found)] == found[: len(theirs)], (name, parts)
        counts[f"only {name} refused"] += len(theirs) < len(found)


async def fuzz(seed: int, goes_on: Callable[[int], bool], at_once: int = AT_ONCE) -> Counter[str]:
    """Compare cases for as long as `goes_on` says, which gets their number."""
    counts: Counter[str] = Counter()

    async def run(chance: random.Random) -> None:
        while goes_on(counts["cases"]):
            await compare(make_case(chance), ours, {"h11": h11, "httptools": httptools}, counts)

    async with our_server(WAIT_S) as ours, uvicorn_server("h11") as h11, uvicorn_server("httptools") as httptools:
        await asyncio.gather(*(run(random.Random(seed + each)) for each in range(at_once)))
    return counts


async def test_no_request_is_smuggled() -> None:
    """In damaged and ambiguous input, we find the same requests as uvicorn, or one of the two refuses."""
    counts = await fuzz(0, lambda cases: cases < 100, at_once=10)  # on a busy machine, more would all be too late

    assert counts["200"] > 30
    assert counts["400"] > 30


@pytest.mark.soak
async def test_no_request_is_smuggled_for_long() -> None:
    """The same with new input, for the seconds in FUZZ_S."""
    seed = random.getrandbits(32)
    end = time.monotonic() + float(os.environ.get("FUZZ_S", "30"))
    print(seed, await fuzz(seed, lambda _: time.monotonic() < end))  # noqa: T201 - the result
