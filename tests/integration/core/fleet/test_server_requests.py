"""Requests from one server to all servers of a store."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager
from functools import partial
from typing import TYPE_CHECKING

from claudebench.core.cluster.servers import SCRIPTS, Servers
from claudebench.core.store.address import StoreAddress
from claudebench.core.store.connection import Connection
from claudebench.core.store.pubsub import PubSub
from claudebench.testing import eventually

if TYPE_CHECKING:
    from collections.abc import AsyncIterator


@asynccontextmanager
async def running_server(socket: str, name: str) -> AsyncIterator[Servers]:
    address = StoreAddress(socket=socket)
    connection = Connection(address, SCRIPTS)
    await connection.open()
    pubsub = PubSub(address)
    servers = Servers(connection, pubsub, name)
    loops = [asyncio.create_task(pubsub.run()), asyncio.create_task(servers.run())]
    try:
        yield servers
    finally:
        for loop in reversed(loops):
            loop.cancel()
            await asyncio.wait([loop])
        await connection.close()


async def test_a_request_is_answered_by_all_servers_and_names_the_missing_ones(store_socket: str) -> None:
    """A request returns the reply of each server, and the names of those that sent none."""
    async with running_server(store_socket, "one") as one, running_server(store_socket, "two") as two:
        for server in (one, two):
            server.handle("name", partial(_answer, server.name))
        assert await eventually(lambda: _ask(one, {"one", "two"})) == {"one": b"one!", "two": b"two!"}
        two.handle("name", lambda _: asyncio.sleep(60, b""))
        replies = await one.request("name", b"!", 0.1)
        assert (set(replies.received), replies.missing) == ({"one"}, ["two"])


async def _answer(name: str, data: bytes) -> bytes:
    return name.encode() + data


async def _ask(server: Servers, expected: set[str]) -> dict[str, bytes] | None:
    replies = await server.request("name", b"!", 1)
    is_complete = set(replies.received) == set(server.known) == expected  # a server can reply before it is announced
    return replies.received if is_complete else None
