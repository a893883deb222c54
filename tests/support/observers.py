"""Servers that only probe each other, over real sockets and with a real store. Tests cut the network between them."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING

from claudebench.core.cluster import servers
from claudebench.core.cluster.ping import SERVER_HEADER
from claudebench.core.cluster.servers import Servers
from claudebench.core.domains.fleet import gossip
from claudebench.core.domains.fleet.gossip import GossipStore
from claudebench.core.domains.fleet.probes import ServerProbes
from claudebench.core.store.address import StoreAddress
from claudebench.core.store.connection import Connection
from claudebench.core.store.pubsub import PubSub

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterable

WORKSPACE = "default"


@dataclass(slots=True)
class Observer:
    """A server that answers `/ping` and nothing else."""

    probes: ServerProbes
    connection: Connection
    listener: asyncio.Server
    loops: list[asyncio.Task[None]]
    clients: set[asyncio.StreamWriter]

    @property
    def lost(self) -> set[str]:
        """The servers that it reached once, but no longer."""
        return {name for name, server in self.probes.others.items() if server.is_reached is False}

    @property
    def reached(self) -> set[str]:
        """The servers that it reaches."""
        return {name for name, server in self.probes.others.items() if server.is_reached}


@dataclass(slots=True)
class Network:
    """Observers on one store. Those on different `sides` do not reach each other; without sides, all are connected.

    `answered_by` has the other observers that answer at the address of one, as behind a load balancer.
    """

    store_socket: str
    observers: dict[str, Observer] = field(default_factory=dict)
    sides: list[set[str]] = field(default_factory=list)
    answered_by: dict[str, str] = field(default_factory=dict)

    async def add(self, name: str) -> None:
        """Start an observer."""
        clients: set[asyncio.StreamWriter] = set()
        listener = await asyncio.start_server(partial(self._answer, name, clients), "127.0.0.1", 0)
        address = StoreAddress(socket=self.store_socket)
        connection = Connection(address, (*servers.SCRIPTS, *gossip.SCRIPTS))
        pubsub = PubSub(address)
        await connection.open()
        registry = Servers(connection, pubsub, name, f"http://127.0.0.1:{listener.sockets[0].getsockname()[1]}")
        probes = ServerProbes(registry, GossipStore(connection, WORKSPACE))
        loops = [asyncio.create_task(run()) for run in (pubsub.run, registry.run, probes.run)]
        self.observers[name] = Observer(probes, connection, listener, loops, clients)

    async def kill(self, name: str) -> None:
        """End an observer at once: it closes its sockets and says nothing to the store."""
        observer = self.observers.pop(name)
        observer.listener.close()
        await observer.connection.close()
        for loop in observer.loops:
            loop.cancel()
        await asyncio.wait(observer.loops)
        for client in observer.clients:
            client.transport.abort()

    def is_connected(self, source: str, target: str) -> bool:
        """Whether packets from one observer arrive at another."""
        return not self.sides or any({source, target} <= side for side in self.sides)

    async def _answer(
        self, name: str, clients: set[asyncio.StreamWriter], reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        clients.add(writer)
        client = ""
        with suppress(OSError, EOFError):
            while await reader.readuntil(b"\r\n\r\n"):
                client = client or self._find_client(writer.get_extra_info("peername"))
                if self.is_connected(client, name):
                    answering = self.answered_by.get(name, name).encode()
                    writer.write(b"HTTP/1.1 200 OK\r\n%s: %s\r\n\r\n" % (SERVER_HEADER, answering))
        clients.discard(writer)
        writer.close()

    def _find_client(self, address: tuple[str, int]) -> str:
        for name, observer in self.observers.items():
            for server in observer.probes.others.values():
                if server.connection.local_address == address:
                    return name
        return ""


@asynccontextmanager
async def network(store_socket: str, names: Iterable[str]) -> AsyncIterator[Network]:
    """Run observers for the duration of a block."""
    running = Network(store_socket)
    for name in names:
        await running.add(name)
    try:
        yield running
    finally:
        for name in list(running.observers):
            await running.kill(name)
