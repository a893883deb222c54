"""Event stream clients for tests: a WebSocket client on an independent library, and a plain SSE client."""

from __future__ import annotations

import asyncio
import json
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Any

from websockets.asyncio.client import connect

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from websockets.asyncio.client import ClientConnection

    from claudebench.testing import Server

WITHIN_S = 60.0


class WebSocketClient:
    """An open WebSocket."""

    def __init__(self, line: ClientConnection) -> None:
        self.line = line

    async def send(self, **frame: Any) -> None:
        """Send one frame."""
        await self.line.send(json.dumps(frame))

    async def receive(self) -> dict[str, Any]:
        """Return the next frame."""
        async with asyncio.timeout(WITHIN_S):
            found: dict[str, Any] = json.loads(await self.line.recv())
        return found

    async def request(self, **frame: Any) -> dict[str, Any]:
        """Send a frame and return the next one."""
        await self.send(**frame)
        return await self.receive()

    async def events(self, count: int) -> list[dict[str, Any]]:
        """Return the next events; fails if another frame is among them."""
        frames = [await self.receive() for _ in range(count)]
        assert {each["type"] for each in frames} <= {"event"}, frames
        return [each["event"] for each in frames]


def websocket_url(server: Server, workspace: str = "") -> str:
    """Return the WebSocket URL of a server."""
    path = f"/w/{workspace}/ws" if workspace else "/ws"
    return server.url.replace("http", "ws") + path


@asynccontextmanager
async def open_websocket(server: Server, workspace: str = "", **options: Any) -> AsyncIterator[WebSocketClient]:
    """Open a WebSocket and read its welcome frame."""
    async with connect(websocket_url(server, workspace), **options) as line:
        opened = WebSocketClient(line)
        assert (await opened.receive())["type"] == "welcome"
        yield opened


@asynccontextmanager
async def open_subscribed(server: Server, *patterns: str, **about: Any) -> AsyncIterator[WebSocketClient]:
    """Open a WebSocket and subscribe; `about` has further fields of the subscribe frame."""
    # With pings, the client would close a socket whose reading a test has paused for 40 seconds.
    async with open_websocket(server, ping_interval=None) as opened:
        answer = await opened.request(type="subscribe", patterns=patterns or ["*"], **about)
        assert answer["type"] == "subscribed"
        yield opened


class SseClient:
    """An open event stream."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.reader = reader
        self.writer = writer
        self._text = b""

    async def next_block(self) -> dict[str, str]:
        """Return the fields of the next block; raises EOFError at the end."""
        async with asyncio.timeout(WITHIN_S):
            while b"\n\n" not in self._text:
                size = int(await self.reader.readuntil(b"\r\n"), 16)
                if size == 0:
                    raise EOFError
                self._text += (await self.reader.readexactly(size + 2))[:-2]
        block, _, self._text = self._text.partition(b"\n\n")
        fields = (line.partition(": ") for line in block.decode().split("\n"))
        return {name: value for name, _, value in fields}

    async def next_event(self) -> dict[str, Any]:
        """Return the next event, after checking its id and type fields."""
        block = await self.next_block()
        found: dict[str, Any] = json.loads(block["data"])
        assert (block["id"], block["event"]) == (found["id"], found["type"])
        return found


@asynccontextmanager
async def open_sse(server: Server, path: str = "/events", **headers: str) -> AsyncIterator[SseClient]:
    """Open an event stream and read its first block."""
    reader, writer = await asyncio.open_connection("127.0.0.1", server.port)
    try:
        more = "".join(f"{name.replace('_', '-')}: {value}\r\n" for name, value in headers.items())
        writer.write(f"GET {path} HTTP/1.1\r\nHost: 127.0.0.1\r\n{more}\r\n".encode())
        head = await reader.readuntil(b"\r\n\r\n")
        assert head.startswith(b"HTTP/1.1 200 "), head
        assert b"text/event-stream" in head
        opened = SseClient(reader, writer)
        assert "retry" in await opened.next_block()
        yield opened
    finally:
        writer.transport.abort()


def is_made_to_wait(transport: asyncio.WriteTransport, data: bytes) -> bool:
    """Send `data` repeatedly, then abort. Return whether the server stopped reading before 64 MiB."""
    with transport.get_extra_info("socket").dup() as connection:
        connection.settimeout(0.5)
        try:
            for _ in range(2**26 // len(data)):
                connection.sendall(data)
        except TimeoutError:
            return True
        finally:
            transport.abort()
    return False
