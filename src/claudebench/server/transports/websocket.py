"""`GET /ws`: events and commands on one WebSocket. `messages.py` describes the protocol."""

from __future__ import annotations

import asyncio
import base64
import binascii
from contextlib import contextmanager
from dataclasses import replace
from typing import TYPE_CHECKING

import msgspec

from claudebench import __version__
from claudebench.core.log.type_filter import compile_filter
from claudebench.core.rpc import envelope
from claudebench.core.rpc.dispatcher import log_internal_error
from claudebench.errors import ClaudeBenchError, InvalidParams, Unavailable
from claudebench.server.transports import jsonrpc, messages
from claudebench.server.transports.http import encode_json
from claudebench.server.transports.streams import WebSocketStream

if TYPE_CHECKING:
    from collections.abc import Iterator

    from claudebench.core.feed.fanout import FeedGap, FeedListener
    from claudebench.core.feed.tailer import Tailer
    from claudebench.core.telemetry.tracing import Tracer
    from claudebench.server.transports.access_policy import CallerAccess, GrantAccess
    from claudebench.server.transports.connections import ConnectionKind, StreamConnections
    from claudebench.server.transports.http import HttpRequest

PATH = "/ws"
SUBPROTOCOL = b"claudebench"
BEARER = b"bearer."
IN_FLIGHT_MAX = 16  # commands, not counting those that wait for a task
WAITING_MAX = 100
UNSENT_BYTES_MAX = 1_048_576
# Close codes.
GOING_AWAY = 1001
LAGGED = 4000


def add_subprotocol_token(request: HttpRequest) -> None:
    """Add the token of a browser, which can send it only as a subprotocol, to the headers."""
    tokens = [offer.removeprefix(BEARER) for offer in _offered_subprotocols(request) if offer.startswith(BEARER)]
    if not tokens or b"authorization" in request.headers:
        return
    try:
        token = base64.urlsafe_b64decode(tokens[0] + b"=" * (-len(tokens[0]) % 4))
    except binascii.Error:
        token = b""
    request.headers[b"authorization"] = b"Bearer " + token


def _offered_subprotocols(request: HttpRequest) -> list[bytes]:
    values = (value for name, value in request.header_list if name == b"sec-websocket-protocol")
    return [offer.strip() for value in values for offer in value.split(b",")]


async def answer(
    request: HttpRequest, grant_access: GrantAccess, *, tailer: Tailer, connections: StreamConnections, tracer: Tracer
) -> None:
    """Serve a WebSocket until it is closed.

    Raises:
        ClaudeBenchError: the connection is rejected before it is accepted.
    """
    workspace = grant_access().workspace
    position = await tailer.position(workspace)
    connections.check_limit()
    stream = WebSocketStream(request, SUBPROTOCOL if SUBPROTOCOL in _offered_subprotocols(request) else b"")
    connection = WebSocketConnection(stream, workspace, grant_access, tailer, tracer)
    connections.add(connection)
    try:
        stream.write(messages.encode_message(messages.Welcome(workspace, position, __version__)))
        await connection.serve()
    finally:
        connections.remove(connection)
        connection.stop_listening()


class WebSocketConnection:
    """One client of `/ws`: its subscription to events, and its running commands."""

    kind: ConnectionKind = "websocket"
    encoder = staticmethod(messages.encode_event)

    def __init__(
        self, stream: WebSocketStream, workspace: str, grant_access: GrantAccess, tailer: Tailer, tracer: Tracer
    ) -> None:
        self._stream = stream
        self._workspace = workspace
        self._grant_access = grant_access
        self._tailer = tailer
        self._tracer = tracer
        self._listener: FeedListener | None = None
        self._patterns: frozenset[str] = frozenset()
        self._commands: set[asyncio.Task[None]] = set()
        self._long_poll_count = 0  # commands that wait, such as for a task; `IN_FLIGHT_MAX` does not count them
        self._has_room = asyncio.Event()  # set when a command ends or begins to wait
        stream.on_drain = self._on_drain

    async def serve(self) -> None:
        """Handle messages until the socket closes. While the client does not read, its messages are not read either."""
        while True:
            while len(self._commands) - self._long_poll_count >= IN_FLIGHT_MAX:
                self._has_room.clear()
                await self._has_room.wait()
            try:
                if (message := await self._stream.receive()) is None:
                    return
                await self._handle_message(message)
            except ClaudeBenchError as error:
                self._stream.write(messages.encode_error(error))

    def stop_listening(self) -> None:
        """Stop sending events. Running commands are completed."""
        self._stream.on_drain = None
        if self._listener:
            self._listener.leave()
        self._listener = None

    # -- Sink: receives the events of the feed

    @property
    def is_full(self) -> bool:
        return self._stream.is_full

    def write(self, data: bytes) -> None:
        self._stream.write(data)

    def send_begin(self, position: str) -> None:
        """Send `subscribed` with the active patterns. Events after `position` follow."""
        self._stream.write(messages.encode_message(messages.Subscribed(sorted(self._patterns), position)))

    def send_gap(self, gap: FeedGap) -> None:
        self._stream.write(messages.encode_message(messages.Gap(gap.begin, gap.trimmed, gap.last)))

    def close_lagged(self, at: str) -> None:
        self._stream.write(messages.encode_message(messages.Lagged(at)))
        self._stream.end(LAGGED, "lagged")

    # -- StreamConnection: is closed when the server stops

    def close_for_shutdown(self) -> None:
        """Close the socket. If the client does not read, the connection is aborted."""
        self._stream.end(GOING_AWAY, "the server is shutting down")
        self._stream.close()
        if self._stream.is_full:
            self._stream.abort()

    async def wait_until_idle(self) -> None:
        if self._commands:
            await asyncio.wait(self._commands)

    def _on_drain(self) -> None:
        if self._listener:
            self._listener.resume()

    async def _handle_message(self, message: bytes) -> None:
        """Handle one client message. A command runs in the background, so that it does not block later messages."""
        match messages.parse_message(message):
            case messages.Subscribe(patterns, after):
                await self._subscribe(patterns, after or "")
            case messages.Unsubscribe(patterns):
                self._unsubscribe(patterns)
            case messages.Execute(request):
                self._start_command(bytes(request), bare=False)
            case messages.BareRequest(request):
                self._start_command(request, bare=True)
            case _:  # a ping
                self._stream.write(messages.encode_message(messages.Pong(self._position())))

    def _position(self) -> str:
        return self._listener.position if self._listener else ""

    async def _subscribe(self, patterns: list[str], after: str) -> None:
        """Add event patterns, and confirm them to the client. The first subscription joins the feed at `after`."""
        if not patterns:
            raise InvalidParams("at least one pattern is required")
        active = self._patterns | frozenset(patterns)
        type_filter = compile_filter(active)
        self._tailer.catalogue.check_patterns(patterns, "patterns")
        if self._listener and after:
            raise InvalidParams(
                "`after` is accepted in the first subscription only; unsubscribe first, or open another socket"
            )
        self._grant_access()  # raises if the server is no longer available
        previous = self._patterns
        self._patterns = active
        if self._listener:
            self._listener.set_filter(type_filter)
            self.send_begin(self._position())
            return
        try:
            self._listener = await self._tailer.join(self._workspace, self, type_filter, after)
        except BaseException:
            self._patterns = previous
            raise

    def _unsubscribe(self, patterns: list[str]) -> None:
        """Remove these patterns, or all if the list is empty, and send the remaining ones to the client."""
        self._patterns = self._patterns - frozenset(patterns) if patterns else frozenset()
        if self._listener and self._patterns:
            self._listener.set_filter(compile_filter(self._patterns))
        elif self._listener:
            self._listener.leave()
            self._listener = None
        self.send_begin(self._position())

    def _start_command(self, request: bytes, *, bare: bool) -> None:
        task = asyncio.create_task(self._execute(request, bare=bare), name="socket command")
        self._commands.add(task)
        task.add_done_callback(self._end_command)

    def _end_command(self, task: asyncio.Task[None]) -> None:
        self._commands.discard(task)
        self._has_room.set()

    def _grant_command_access(self) -> CallerAccess:
        """Return the caller's access, with waiting calls counted against this socket's limit instead of HTTP's."""
        access = self._grant_access()
        if access.connection is None:
            return access
        return msgspec.structs.replace(access, connection=replace(access.connection, begin_wait=self._begin_wait))

    @contextmanager
    def _begin_wait(self) -> Iterator[None]:
        """Let the client send further commands, such as heartbeats, while one waits."""
        if self._long_poll_count >= WAITING_MAX:
            raise Unavailable(f"{WAITING_MAX} calls wait on this socket; open another one", reason="waiting")
        self._long_poll_count += 1
        self._has_room.set()
        try:
            yield
        finally:
            self._long_poll_count -= 1

    async def _execute(self, request: bytes, *, bare: bool) -> None:
        """Run a JSON-RPC request and send the reply, without a wrapper if `bare`. Disconnect a client that lags."""
        try:
            with self._tracer.begin("request", f"WebSocket {PATH}"):
                body = (await jsonrpc.answer(request, self._grant_command_access)).body
        except Exception as error:  # noqa: BLE001 - the last resort
            body = encode_json(
                envelope.make_error_reply(log_internal_error("execute", error), envelope.read_id(request))
            )
        if not body:
            return
        if self._stream.unsent_bytes > UNSENT_BYTES_MAX:
            self._tailer.stats.lagged += 1
            position = self._position()
            self.stop_listening()
            self.close_lagged(position)
        else:
            self._stream.write(messages.encode_text_frame(body) if bare else messages.encode_response(body))
