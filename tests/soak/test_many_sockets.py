"""WebSockets that do not read are closed, and the others are not affected."""

from __future__ import annotations

import asyncio
import sys
from functools import partial
from typing import TYPE_CHECKING, Any, cast

import pytest
from tests.integration.server.transports.test_websocket import heard_until_closed
from tests.integration.stream_clients import open_subscribed

from claudebench.server.transports import streams
from claudebench.testing import eventually, serve

if TYPE_CHECKING:
    from pathlib import Path

    from claudebench.testing import RawClient, Server

pytestmark = pytest.mark.soak
SOCKETS = 500
BURST = 500
GROWTH_MAX_MB = 120
HANDSHAKE = (
    b"GET /ws HTTP/1.1\r\nHost: 127.0.0.1\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
    b"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n"
)
SUBSCRIBE = b'{"type":"subscribe","patterns":["task.*"]}'
EVENT = b'{"type":"event","event":{"id":"'
PING = 0x89
PONG = 0x8A
TEXT = 0x81
Position = tuple[int, int]
PLANTED = {"PYTEST_PLANTED": "tests.soak.test_many_sockets"}


def plant() -> None:
    """Close no socket for its silence. On a busy machine, that would happen before the socket lags."""
    streams.PING_EVERY_S = streams.CLOSE_WITHIN_S = 3_600.0


class Listener(asyncio.Protocol):
    """A fast WebSocket client that answers pings and checks the order of events."""

    def __init__(self) -> None:
        self.answers_pings = True
        self.events = 0
        self.last: Position = (0, 0)
        self.messages: list[bytes] = []
        self._rest = b""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Send the handshake."""
        self.transport = cast("asyncio.Transport", transport)
        self.transport.write(HANDSHAKE)

    def data_received(self, data: bytes) -> None:
        """Parse complete frames."""
        self._rest += data
        if self._rest.startswith(b"HTTP/"):
            _, found, rest = self._rest.partition(b"\r\n\r\n")
            if not found:
                return
            self._rest = rest
            self._send(TEXT, SUBSCRIBE)
        at = 0
        size = len(self._rest)
        while size - at >= 2:
            length = self._rest[at + 1]
            head = 2
            if length == 126:
                length = int.from_bytes(self._rest[at + 2 : at + 4], "big")
                head = 4
            if size - at < head + length:
                break
            self._receive(self._rest[at], self._rest[at + head : at + head + length])
            at += head + length
        self._rest = self._rest[at:]

    def _receive(self, kind: int, text: bytes) -> None:
        if kind == PING:
            if self.answers_pings:
                self._send(PONG, text)
        elif text.startswith(EVENT):
            ms, _, number = text[len(EVENT) : text.index(b'"', len(EVENT))].partition(b"-")
            position = (int(ms), int(number))
            assert position > self.last
            self.last = position
            self.events += 1
        else:
            self.messages.append(text)

    def _send(self, kind: int, text: bytes) -> None:
        self.transport.write(bytes((kind, 0x80 | len(text))) + bytes(4) + text)


async def listen(server: Server) -> Listener:
    """Open a WebSocket and wait until it has subscribed."""
    loop = asyncio.get_running_loop()
    _, listener = await loop.create_connection(Listener, "127.0.0.1", server.port)
    await eventually(lambda: len(listener.messages) == 2)
    return listener


def have_all(listeners: list[Listener], count: int) -> bool:
    """Return whether each client has received `count` events."""
    return all(each.events == count for each in listeners)


async def lagged(client: RawClient) -> int:
    """Return the number of sockets that were closed as lagged."""
    return int((await client.call("system.metrics"))["sockets"]["lagged"])


async def test_one_of_500_sockets_does_not_read(tmp_path: Path) -> None:
    """A socket that does not read is closed as lagged, while all others get every event once and in order."""
    create: dict[str, Any] = {"jsonrpc": "2.0", "id": 1, "method": "task.create", "params": {"text": "x" * 200}}
    async with (
        serve(tmp_path / "data", "--limits", "off", env=PLANTED) as server,
        server.client(timeout_s=120) as client,
    ):
        listeners = [await listen(server) for _ in range(SOCKETS - 1)]
        async with open_subscribed(server) as stalled:
            stalled.line.transport.pause_reading()
            before = server.resident_mb
            peak = before
            created = 0
            while not await lagged(client):
                await client.rpc([create] * BURST)
                created += BURST
                await eventually(partial(have_all, listeners, created), timeout_s=120)
                peak = max(peak, server.resident_mb)
            stalled.line.transport.resume_reading()
            received, code = await heard_until_closed(stalled)
        assert not any(len(each.messages) > 2 for each in listeners)
    assert (code, received[-1]["type"]) == (4000, "lagged")
    assert received[-1]["position"] == received[-2]["event"]["id"]
    assert {each.last for each in listeners} == {listeners[0].last}
    sys.stdout.write(f"{created} events to {SOCKETS} sockets; memory {before:.0f} to {peak:.0f} MB\n")
    assert peak - before < GROWTH_MAX_MB


async def test_socket_that_answers_no_ping_is_closed(tmp_path: Path) -> None:
    """A socket that answers no ping is closed, while an older one that answers still gets events."""
    async with serve(tmp_path / "data") as server:
        answering = await listen(server)
        silent = await listen(server)
        silent.answers_pings = False
        await eventually(silent.transport.is_closing, timeout_s=120)
        async with server.client() as client:
            await client.call("task.create", text="after two pings")
        await eventually(lambda: answering.events == 1)
        answering.transport.close()
