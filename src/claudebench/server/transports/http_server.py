"""HTTP/1.1 (RFC 9112) on a listening socket: connections, their limits, and the order of requests and responses.

httptools parses the requests. Each request is handled in a task of its own, as soon as its head has arrived and the
client has read the responses before it. A response is sent in one write.
"""

from __future__ import annotations

import asyncio
import os
import socket
from collections import deque
from contextlib import ExitStack
from contextvars import Context
from functools import lru_cache, partial
from typing import TYPE_CHECKING, Literal, cast
from urllib.parse import unquote

import httptools

from claudebench.base.machine.peer_user import find_peer_user
from claudebench.core.rpc.context import ClientConnection
from claudebench.core.telemetry.throttled_log import ThrottledLog
from claudebench.server.transports.http import (
    CLOSE_HEADER,
    URLS_CACHED,
    HttpRequest,
    Refused,
    encode_response,
    problem_response,
)

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Sequence

    from claudebench.base.settings import Settings
    from claudebench.server.transports.connections import HttpConnections
    from claudebench.server.transports.http import Header, HttpResponse

Phase = Literal["head", "body", "busy", "idle", "linger"]
"""What a connection waits for: the head or body of a request, the server, the next request, or the client to close."""

BACKLOG = 2048
HEAD_BYTES_MAX = 65_536  # also of trailers, and of the extensions of a chunk
HEADERS_MAX = 128  # like the websockets library; 16,000 short ones would block the event loop for 17 ms
PIPELINED_MAX = 16  # each uses 50 times the memory of its text
UNREAD_BYTES_MAX = 65_536
UNREAD_BODY_S = 5.0  # `BodyReader` sends an error this much earlier
KEEP_ALIVE_S = 75.0  # includes the time to read a response
# After its last response, a connection discards input for this time and up to this size, until the client closes it.
LINGER_S = 2.0
LINGER_BYTES_MAX = 16 * 2**20
DRAIN_S = 8.0
SANDBOX_ADDRESS = "127.0.0.1"  # a sandbox runs on this machine
_warn = ThrottledLog.to_log("warning")


@lru_cache(maxsize=URLS_CACHED)
def _split_url(text: bytes) -> tuple[str, bytes]:
    """Return a URL's decoded path and its query."""
    url = httptools.parse_url(text)
    return unquote((url.path or b"/").decode("ascii")), url.query or b""


class HttpServer:
    """An HTTP/1.1 server that passes each request to `answer`.

    `answer` must not raise, even if it is cancelled. It returns None after it has served a stream.
    """

    def __init__(
        self,
        answer: Callable[[HttpRequest], Awaitable[HttpResponse | None]],
        connections: HttpConnections,
        settings: Settings,
    ) -> None:
        self.answer = answer
        self.connections = connections
        self.timeouts_s: dict[Phase, float] = {
            "head": settings.timeouts.request_headers_s,
            "body": settings.timeouts.request_body_s + UNREAD_BODY_S,
            "idle": KEEP_ALIVE_S,
            "linger": LINGER_S,
        }
        self.tasks: set[asyncio.Task[None]] = set()
        self.protocols: dict[asyncio.Future[None], HttpProtocol] = {}  # the open connections, by their `closed` future
        self.stopping = asyncio.Event()
        self.create_protocol: Callable[..., HttpProtocol] = partial(HttpProtocol, self)
        self._outbox: list[tuple[HttpProtocol, bytes]] = []

    def send_soon(self, protocol: HttpProtocol, response: bytes) -> None:
        """Write a response together with the others of this turn of the event loop."""
        if not self._outbox:
            asyncio.get_running_loop().call_soon(self._send_all)
        self._outbox.append((protocol, response))

    def _send_all(self) -> None:
        outbox = self._outbox
        self._outbox = []
        # A write displaces the interpreter's code from the CPU's caches, so no other work is done between two writes.
        for protocol, response in outbox:
            if not protocol.transport.is_closing():
                protocol.transport.write(response)
        for protocol, _ in outbox:
            protocol.end_request()

    async def serve(self, listeners: Sequence[socket.socket]) -> None:
        """Accept connections until `stopping` is set. Then close the listeners, and give requests 8 s to finish."""
        loop = asyncio.get_running_loop()
        with ExitStack() as accepting:
            for listener in listeners:
                server = await loop.create_server(self.create_protocol, sock=listener, backlog=BACKLOG)
                accepting.callback(server.close)
            await self.stopping.wait()
        await asyncio.sleep(0)  # connections that were just accepted get their protocol
        for protocol in list(self.protocols.values()):
            protocol.close_if_idle()
        if self.tasks or self.protocols:
            await asyncio.wait((*self.tasks, *self.protocols), timeout=DRAIN_S)
        if self.tasks:
            _warn(f"the time to stop, {DRAIN_S:g} s, is exceeded; requests are cancelled", requests=len(self.tasks))
            for task in self.tasks:
                task.cancel()
            await asyncio.wait(self.tasks, timeout=LINGER_S)


class HttpProtocol(asyncio.Protocol):
    """One connection. The callbacks of the parser collect requests; `_advance` decides what follows from them."""

    def __init__(self, server: HttpServer) -> None:
        self._server = server
        self._loop = asyncio.get_running_loop()
        # None once no more requests are accepted.
        self._parser: httptools.HttpRequestParser | None = self._create_parser()
        self._requests: deque[HttpRequest] = deque()  # without a response; only the last can be incomplete
        self._handler_task: asyncio.Task[None] | None = None  # handles the first request
        # The URL and headers of the request whose head (request line and headers) is being parsed.
        self._url = b""
        self._headers: list[Header] = []
        self._in_head = True  # the parser is within a head, or waits for the first one
        self._is_upgrade = False
        self._version = ""  # the HTTP version of the first request; only 1.1 can have further ones
        self._pending_bytes = 0  # received since the last head or part of a body
        self._is_write_buffer_full = False  # true while the client does not read its responses
        self._is_reading_paused = False  # the socket is not read
        self._phase: Phase = "busy"
        self._deadline_s = 0.0  # when the current phase times out
        self._timer_s = 0.0  # when the timer fires, which can be before the deadline
        self._timer: asyncio.TimerHandle | None = None

    # -- The transport calls these

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Identify the client, count the connection towards the limit, and start the timeout for its first request."""
        self.transport = cast("asyncio.Transport", transport)
        own_end = transport.get_extra_info("socket")
        self.is_sandboxed = own_end.family == socket.AF_UNIX  # the only such listener is the one for sandboxes
        if self.is_sandboxed:
            self._address = SANDBOX_ADDRESS
            self._user = None
        else:
            peer = transport.get_extra_info("peername")
            self._address = str(peer[0]) if peer else "-"
            self._user = find_peer_user(own_end)
        self.is_own_user = self._user == os.geteuid()
        server = self._server
        closed = self._loop.create_future()
        self._connection = ClientConnection(closed, partial(server.connections.begin_wait, closed))
        server.protocols[closed] = self
        closed.add_done_callback(server.protocols.pop)
        server.connections.add(self)
        self._advance()

    def connection_lost(self, exc: Exception | None) -> None:  # noqa: ARG002 - the interface
        if self._requests:
            self._requests[0].fail("the body is incomplete")
        self._leave()
        self._connection.closed.set_result(None)

    def data_received(self, data: bytes) -> None:
        """Parse input into requests. Once the parser has stopped, discard input, up to `LINGER_BYTES_MAX`."""
        self._pending_bytes += len(data)
        if self._parser is None:
            if self._pending_bytes > LINGER_BYTES_MAX:
                self.abort()
            return
        try:
            try:
                self._parser.feed_data(data)
            except httptools.HttpParserUpgrade as upgrade:
                # The parser stops after the headers of a request that offers another protocol, such as WebSocket.
                head_end = upgrade.args[0]
                self._parse_upgrade(self._parser, data[head_end:])
        except (httptools.HttpParserError, httptools.HttpParserUpgrade) as error:
            # The parser wraps the exceptions that our callbacks raise.
            cause = error.__context__
            self._refuse(cause.message if isinstance(cause, Refused) else f"the request is not valid HTTP: {error}")
        else:
            if self._pending_bytes > HEAD_BYTES_MAX:
                self._refuse(f"the headers exceed {HEAD_BYTES_MAX} bytes")
        # Start or wake the oldest request's handler, and update the timeout.
        self._advance()

    def pause_writing(self) -> None:
        self._is_write_buffer_full = True

    def resume_writing(self) -> None:
        self._is_write_buffer_full = False
        self._advance()

    # -- The parser calls these. An exception stops it.

    def on_url(self, url: bytes) -> None:
        self._in_head = True
        self._url += url

    def on_header(self, name: bytes, value: bytes) -> None:
        if self._in_head:  # else it is a trailer
            if len(self._headers) == HEADERS_MAX:
                raise Refused(400, f"the request has more than {HEADERS_MAX} headers")
            self._headers.append((name.lower(), value))

    def on_headers_complete(self) -> None:
        """Queue the request whose head is complete. An upgrade is skipped, because `_parse_upgrade` parses it again."""
        parser = self._parser
        if parser is None or parser.should_upgrade():
            return
        if len(self._requests) > PIPELINED_MAX:
            self.abort()
            raise Refused(400, f"more than {PIPELINED_MAX} requests wait for the response to an earlier one")
        path, query = _split_url(self._url)
        self._version = self._version or parser.get_http_version()
        request = HttpRequest(
            self,
            self._connection,
            self._address,
            self._user,
            parser.get_method().decode(),
            path,
            query,
            self._headers,
            parser.should_keep_alive() and self._version == "1.1",
            self._is_upgrade,
        )
        self._requests.append(request)
        self._url = b""
        self._headers = []
        self._in_head = False
        self._pending_bytes = 0

    def on_body(self, body: bytes) -> None:
        self._requests[-1].unread += body
        self._pending_bytes = 0

    def on_message_complete(self) -> None:
        if not self._in_head:  # else the head of an upgrade is parsed again
            self._requests[-1].is_complete = True
            self._pending_bytes = 0

    # -- Requests, streams and the server call these

    async def wait_for_body(self, request: HttpRequest, *, send_continue: bool) -> None:
        """Wait until more of the body arrives or the request fails. `send_continue` first sends `100 Continue`."""
        if send_continue:
            self.transport.write(b"HTTP/1.1 100 Continue\r\n\r\n")
        self._advance()  # resumes reading, now that the caller has taken the buffered part
        request.body_waiter = self._loop.create_future()
        await request.body_waiter

    def hand_over(self, stream: asyncio.Protocol) -> asyncio.Transport:
        """Give the socket to a WebSocket or event stream. The HTTP timeouts and limits then no longer apply."""
        if not self._connection.closed.done():
            self._leave()
            self.transport.set_protocol(stream)
            self.transport.resume_reading()
        return self.transport

    def end_request(self) -> None:
        """Continue with the next request after a response was written, or close the connection."""
        self._handler_task = None
        if self.transport.is_closing():
            self.abort()
        elif self._requests.popleft().keep_alive:
            self._advance()
        else:
            self._close()

    def close_if_idle(self) -> None:
        """Close after what is buffered, unless a request has no response yet."""
        if not self._requests:
            self.transport.close()

    def abort(self) -> None:
        self.transport.abort()

    # -- The state of the connection

    def _create_parser(self) -> httptools.HttpRequestParser:
        parser = httptools.HttpRequestParser(self)
        parser.set_dangerous_leniencies(lenient_data_after_close=True)  # ignores it, and the request is still answered
        return parser

    def _parse_upgrade(self, parser: httptools.HttpRequestParser, rest: bytes) -> None:
        """Parse a request that offers another protocol again, as the last one of its connection.

        The parser skips the body of such a request, and would take it for the next request. Some clients, such as
        Java's, offer HTTP/2 with each POST.
        """
        lines = [b"%b %b HTTP/%b" % (parser.get_method(), self._url, parser.get_http_version().encode())]
        lines += [b"%b: %b" % (name, value) for name, value in self._headers if not name.endswith(b"connection")]
        self._url = b""
        self._headers = []
        self._is_upgrade = True
        self._parser = self._create_parser()
        self._parser.feed_data(b"\r\n".join((*lines, b"connection: close", b"", rest)))

    def _refuse(self, message: str) -> None:
        """Stop parsing, and queue a 400 response. The requests before the invalid one still get their responses."""
        _warn("invalid HTTP request", reason=message)
        self._parser = None
        if not self._requests or self._requests[-1].is_complete:
            # The invalid request has no complete head, so an empty request takes its place.
            self._requests.append(HttpRequest(self, self._connection))
        self._requests[-1].fail(message)

    def _advance(self) -> None:
        """Update the connection after any change, such as new input or a finished response.

        This starts the handler of the oldest unanswered request, or wakes it if it waits for more of the body. It then
        sets the phase, which determines the client's timeout, and pauses or resumes reading from the socket.
        """
        requests = self._requests
        is_finished = self._parser is None and not requests  # no more requests are accepted, and all are answered
        if self.transport.is_closing() or is_finished:
            return
        phase: Phase
        # No handler starts until the client has read the previous response.
        has_unread_response = self._is_write_buffer_full and not self._handler_task
        if not requests or has_unread_response:
            awaits_head = self._in_head or self._pending_bytes
            phase = "head" if awaits_head and not self._is_write_buffer_full else "idle"
        else:
            request = requests[0]
            phase = "busy" if request.is_complete else "body"
            if not self._handler_task:
                self._handler_task = self._loop.create_task(self._respond(request), context=Context())
                self._server.tasks.add(self._handler_task)
            elif request.body_waiter:
                request.wake_body_reader()
        if phase != self._phase:
            self._enter_phase(phase)
        # Stop reading while a pipelined request waits, or while the handler has not taken enough of the body.
        must_pause = len(requests) > 1
        if requests and phase != "busy":
            must_pause = must_pause or len(requests[0].unread) > UNREAD_BYTES_MAX
        if must_pause:  # also if it is paused: uvloop ignores a pause within `connection_made`
            self._is_reading_paused = True
            self.transport.pause_reading()
        elif self._is_reading_paused:
            self._is_reading_paused = False
            self.transport.resume_reading()

    async def _respond(self, request: HttpRequest) -> None:
        """Handle the first request and schedule its response."""
        response: HttpResponse | None
        try:
            if request.failure:
                response = problem_response(Refused(400, request.failure))
            else:
                response = await self._server.answer(request)
            if response is not None:
                self._send(request, response)
        except BaseException:
            self.abort()
            raise
        finally:
            self._server.tasks.discard(self._handler_task)

    def _send(self, request: HttpRequest, response: HttpResponse) -> None:
        """Encode a response for the server, which writes it and then calls `end_request`."""
        if not self._requests:  # the client is gone, or a stream has failed
            self.abort()
            return
        if not request.is_complete or CLOSE_HEADER in response.headers or self._server.stopping.is_set():
            request.keep_alive = False
        encoded = encode_response(response, has_body=request.method != "HEAD", is_last=not request.keep_alive)
        self._server.send_soon(self, encoded)

    def _close(self) -> None:
        """End the output, and discard input until the client closes: unread input would reset the connection."""
        self._parser = None
        self._pending_bytes = 0
        self._requests.clear()
        if not self.transport.is_closing():
            self._enter_phase("idle" if self.transport.get_write_buffer_size() else "linger")
            self.transport.write_eof()
            self.transport.resume_reading()

    def _leave(self) -> None:
        """Stop handling the connection as HTTP, because it is closed or a stream takes it over."""
        self._parser = None  # it refers to this object
        self._requests.clear()
        self._server.connections.remove(self)
        if self._timer:
            self._timer.cancel()
            self._timer = None

    def _enter_phase(self, phase: Phase) -> None:
        """Begin a phase: set its deadline, and count the connection as busy or idle. `busy` has no deadline.

        Resetting the timer for every request would be slow. So a timer that fires too early is kept, and
        `_check_deadline` sets it again.
        """
        self._phase = phase
        self._server.connections.set_busy(self, busy=phase == "busy")
        if phase != "busy":
            self._deadline_s = self._loop.time() + self._server.timeouts_s[phase]
            if not self._timer or self._deadline_s < self._timer_s:
                self._set_timer()

    def _set_timer(self) -> None:
        if self._timer:
            self._timer.cancel()
        self._timer_s = self._deadline_s
        self._timer = self._loop.call_later(self._deadline_s - self._loop.time(), self._check_deadline)

    def _check_deadline(self) -> None:
        """Abort the connection if its phase has timed out. If the deadline has moved, set the timer again."""
        self._timer = None
        if self._phase == "busy":
            return
        if self._deadline_s > self._timer_s:
            self._set_timer()
        else:
            self.abort()
