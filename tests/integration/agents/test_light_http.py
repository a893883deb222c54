"""How the small programs wait for a server that takes long, and keep their connections."""

from __future__ import annotations

import asyncio
from contextlib import closing, suppress
from typing import TYPE_CHECKING

import pytest
from tests.support.stream_server import stream_server

from claudebench.agents.programs import light_http

if TYPE_CHECKING:
    from collections.abc import Callable

RESPONSE = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}"


async def post_to(monkeypatch: pytest.MonkeyPatch, *, answers_pings: bool) -> tuple[int, bytes]:
    """Send a request to a server that holds it until it has answered three pings."""
    monkeypatch.setattr(light_http, "PING_EVERY_S", 0.01)
    monkeypatch.setattr(light_http, "PING_WITHIN_S", 30 if answers_pings else 0.01)
    pings = asyncio.Semaphore(0)

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        request = await reader.readuntil(b"\r\n\r\n")
        if not answers_pings:
            await reader.read()
        elif request.startswith(b"GET"):
            pings.release()
        else:
            for _ in range(3):
                await pings.acquire()
        writer.write(RESPONSE)
        writer.close()

    async with stream_server(serve) as port:
        url = f"http://127.0.0.1:{port}/hooks"
        return await asyncio.to_thread(light_http.post, url, b"{}", {}, 60)


async def test_a_response_can_take_long(monkeypatch: pytest.MonkeyPatch) -> None:
    """A program waits for its response while the server answers pings."""
    assert await post_to(monkeypatch, answers_pings=True) == (200, b"{}")


async def test_a_frozen_server_ends_the_wait(monkeypatch: pytest.MonkeyPatch) -> None:
    """A program does not wait for a server that accepts connections and answers nothing."""
    with pytest.raises(OSError, match=r"complete response|reset"):
        await post_to(monkeypatch, answers_pings=False)


async def test_a_connection_is_kept_until_the_server_closes_it() -> None:
    """Requests share a connection, which a late abort leaves open. A closed one is replaced without an error."""
    connections: list[asyncio.StreamWriter] = []
    aborts: list[Callable[[], None]] = []
    kept = light_http.KeptConnections()

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        connections.append(writer)
        with closing(writer), suppress(asyncio.IncompleteReadError):
            while b"last" not in await reader.readuntil(b"}"):
                writer.write(RESPONSE)
            writer.write(RESPONSE.replace(b"OK", b"OK\r\nConnection: close"))
            await reader.read()

    async def send(body: bytes) -> None:
        response = await asyncio.to_thread(light_http.post, url, body, {}, 60, begin_wait=aborts.append, kept=kept)
        assert response == (200, b"{}")

    async with stream_server(serve) as port:
        url = f"http://127.0.0.1:{port}/hooks"
        await send(b"{}")
        aborts[0]()
        await send(b"{}")
        (first,) = connections
        first.close()
        await first.wait_closed()
        await send(b"{last}")

        assert kept.take() is None
        await connections[1].wait_closed()


async def test_a_kept_connection_that_closes_late_counts_as_reset(monkeypatch: pytest.MonkeyPatch) -> None:
    """If the server closes a kept connection as a request leaves, the error is one after which a hook is repeated."""
    monkeypatch.setattr(light_http, "QUICK_RESPONSE_S", 60)
    kept = light_http.KeptConnections()

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer):
            await reader.readuntil(b"}")
            writer.write(RESPONSE)
            await reader.readuntil(b"}")

    async with stream_server(serve) as port:
        url = f"http://127.0.0.1:{port}/hooks"
        await asyncio.to_thread(light_http.post, url, b"{}", {}, 60, kept=kept)

        with pytest.raises(ConnectionResetError):
            await asyncio.to_thread(light_http.post, url, b"{}", {}, 60, kept=kept)
