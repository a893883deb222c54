"""`GET /ws`: events and commands on one WebSocket. `messages.py` describes the protocol."""

from __future__ import annotations

import asyncio
import base64
import binascii
from contextlib import contextmanager
from dataclasses import replace
from typing import TYPE_CHECKING

from claudebench import __version__
from claudebench.core.log.type_filter import compile_filter
from claudebench.core.rpc import envelope
from claudebench.core.rpc.dispatcher import log_internal_error
from claudebench.errors import ClaudeBenchError, InvalidParams, InvalidRequest, Unavailable
from claudebench.server.transports import jsonrpc, messages
from claudebench.server.transports.http import encode_json
from claudebench.server.transports.uvicorn_websocket import SOCKET_EXTENSION, UNSENT_BYTES_MAX, encode_text_frame

if TYPE_CHECKING:
    from collections.abc import Iterator

    from claudebench.core.feed.fanout import FeedGap, FeedListener
    from claudebench.core.feed.tailer import Tailer
    from claudebench.core.telemetry.tracing import Tracer
    from claudebench.server.transports.access_policy import CallerAccess, GrantAccess
    from claudebench.server.transports.connections import ConnectionKind, StreamConnections
    from claudebench.server.transports.http import AsgiMessage, HttpResponse, Receive, Scope, Send
    from claudebench.server.transports.uvicorn_websocket import WebSocketProtocol

PATH = "/ws"
SUBPROTOCOL = "claudebench"
BEARER = "bearer."
IN_FLIGHT_MAX = 16  # commands, not counting those that wait for a task
WAITING_MAX = 100
GOING_AWAY = 1001
LAGGED = 4000


def add_subprotocol_token(headers: dict[bytes, bytes], offered: list[str]) -> dict[bytes, bytes]:
    """Return the headers with the token of a browser, which can send it only as a subprotocol."""
    tokens = [each.removeprefix(BEARER) for each in offered if each.startswith(BEARER)]
    if not tokens or b"authorization" in headers:
        return headers
    try:
        token = base64.urlsafe_b64decode(tokens[0] + "=" * (-len(tokens[0]) % 4))
    except (binascii.Error, ValueError):
        token = b""
    return {**headers, b"authorization": b"Bearer " + token}


async def reject_upgrade(response: HttpResponse, send: Send) -> None:
    headers = [*response.headers, (b"content-length", str(len(response.body)).encode())]
    await send({"type": "websocket.http.response.start", "status": response.status, "headers": headers})
    await send({"type": "websocket.http.response.body", "body": response.body})


async def answer(
    scope: Scope,
    receive: Receive,
    send: Send,
    grant_access: GrantAccess,
    *,
    tailer: Tailer,
    connections: StreamConnections,
    tracer: Tracer,
) -> None:
    """Serve a WebSocket until it is closed.

    Raises:
        ClaudeBenchError: the connection is rejected before it is accepted.
    """
    workspace = grant_access().workspace
    protocol = scope.get("extensions", {}).get(SOCKET_EXTENSION)
    if protocol is None:
        raise Unavailable("this ASGI server does not support WebSockets; use `claudebench up`", reason="server")
    position = await tailer.position(workspace)
    connection = WebSocketConnection(protocol, workspace, grant_access, tailer, tracer)
    connections.add(connection)
    try:
        chosen = SUBPROTOCOL if SUBPROTOCOL in scope["subprotocols"] else None
        await send({"type": "websocket.accept", "subprotocol": chosen})
        protocol.write(messages.encode_message(messages.Welcome(workspace, position, __version__)))
        await connection.serve(receive)
    finally:
        connections.remove(connection)
        connection.stop_listening()


class WebSocketConnection:
    kind: ConnectionKind = "websocket"
    encoder = staticmethod(messages.encode_event)

    def __init__(
        self, protocol: WebSocketProtocol, workspace: str, grant_access: GrantAccess, tailer: Tailer, tracer: Tracer
    ) -> None:
        self._protocol = protocol
        self._workspace = workspace
        self._grant_access = grant_access
        self._tailer = tailer
        self._tracer = tracer
        self._listener: FeedListener | None = None
        self._patterns: frozenset[str] = frozenset()
        self._commands: set[asyncio.Task[None]] = set()
        self._waiting = 0
        self._has_room = asyncio.Event()
        protocol.on_drain = self._on_drain

    async def serve(self, receive: Receive) -> None:
        """Handle messages until the socket closes. While the client does not read, its messages are not read either."""
        while True:
            await self._protocol.writable.wait()
            while len(self._commands) - self._waiting >= IN_FLIGHT_MAX:
                self._has_room.clear()
                await self._has_room.wait()
            message = await receive()
            if message["type"] != "websocket.receive":
                return
            try:
                await self._handle_message(message)
            except ClaudeBenchError as error:
                self._protocol.write(messages.encode_error(error))

    def stop_listening(self) -> None:
        """Stop sending events. Running commands are completed."""
        self._protocol.on_drain = None
        if self._listener:
            self._listener.leave()
        self._listener = None

    # -- Sink: receives the events of the feed

    @property
    def is_full(self) -> bool:
        return self._protocol.is_full

    def write(self, data: bytes) -> None:
        self._protocol.write(data)

    def send_begin(self, position: str) -> None:
        self._protocol.write(messages.encode_message(messages.Subscribed(sorted(self._patterns), position)))

    def send_gap(self, gap: FeedGap) -> None:
        self._protocol.write(messages.encode_message(messages.Gap(gap.begin, gap.trimmed, gap.last)))

    def close_lagged(self, at: str) -> None:
        self._protocol.write(messages.encode_message(messages.Lagged(at)))
        self._protocol.end(LAGGED, "lagged")

    # -- StreamConnection: is closed when the server stops

    def close_for_shutdown(self) -> None:
        """Close the socket. If the client does not read, the connection is aborted."""
        self._protocol.end(GOING_AWAY, "the server is shutting down")
        if self._protocol.is_full:
            self._protocol.transport.abort()

    async def wait_until_idle(self) -> None:
        if self._commands:
            await asyncio.wait(self._commands)

    def _on_drain(self) -> None:
        if self._listener:
            self._listener.resume()

    async def _handle_message(self, message: AsgiMessage) -> None:
        text = message.get("text")
        if text is None:
            raise InvalidRequest("binary messages are not supported; send text")
        match messages.parse_message(text.encode()):
            case messages.Subscribe(patterns, after):
                await self._subscribe(patterns, after or "")
            case messages.Unsubscribe(patterns):
                self._unsubscribe(patterns)
            case messages.Execute(request):
                self._start_command(bytes(request), bare=False)
            case messages.BareRequest(request):
                self._start_command(request, bare=True)
            case _:
                self._protocol.write(messages.encode_message(messages.Pong(self._position())))

    def _position(self) -> str:
        return self._listener.position if self._listener else ""

    async def _subscribe(self, patterns: list[str], after: str) -> None:
        if not patterns:
            raise InvalidParams("at least one pattern is required")
        active = self._patterns | frozenset(patterns)
        type_filter = compile_filter(active)
        self._tailer.catalogue.check_patterns(patterns, "patterns")
        if self._listener and after:
            raise InvalidParams(
                "`after` is accepted in the first subscription only; unsubscribe first, or open another socket"
            )
        self._grant_access()
        previous, self._patterns = self._patterns, active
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
        access = self._grant_access()
        if access.connection is None:
            return access
        return access._replace(connection=replace(access.connection, begin_wait=self._begin_wait))

    @contextmanager
    def _begin_wait(self) -> Iterator[None]:
        """Let the client send further commands, such as heartbeats, while one waits."""
        if self._waiting >= WAITING_MAX:
            raise Unavailable(f"{WAITING_MAX} calls wait on this socket; open another one", reason="waiting")
        self._waiting += 1
        self._has_room.set()
        try:
            yield
        finally:
            self._waiting -= 1

    async def _execute(self, request: bytes, *, bare: bool) -> None:
        try:
            with self._tracer.begin("request", f"WebSocket {PATH}"):
                body = (await jsonrpc.answer(request, self._grant_command_access)).body
        except Exception as error:  # noqa: BLE001 - the last resort
            body = encode_json(
                envelope.make_error_reply(log_internal_error("execute", error), envelope.read_id(request))
            )
        if not body:
            return
        if self._protocol.unsent_bytes > UNSENT_BYTES_MAX:
            self._tailer.stats.lagged += 1
            position = self._position()
            self.stop_listening()
            self.close_lagged(position)
        else:
            self._protocol.write(encode_text_frame(body) if bare else messages.encode_response(body))
