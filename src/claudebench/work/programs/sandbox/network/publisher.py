"""Publishes the ports on which a sandbox's programs listen, on a loopback address that nothing else uses.

A browser sends a host's cookies to all of its ports. On `127.0.0.1`, a page would get the dashboard's.

Development servers often trust only `localhost`, so two kinds of request are made to come from there: all requests to
an application that refuses the address, as Django does, and each WebSocket handshake, as Next.js needs. Other requests
stay as they are, because an application would otherwise write links to the user's own server.
"""

from __future__ import annotations

import asyncio
import errno
import os
import re
import socket
import sys
from contextlib import ExitStack, asynccontextmanager, closing, contextmanager, suppress
from functools import partial
from itertools import islice
from typing import TYPE_CHECKING

from claudebench.work.programs.sandbox.network.destinations import LOCALHOST
from claudebench.work.programs.sandbox.network.namespace import SocketKind, create_sockets, finish_in_thread
from claudebench.work.programs.sandbox.network.port_watch import LISTENING
from claudebench.work.programs.sandbox.network.proxy import HEAD_END
from claudebench.work.programs.sandbox.network.streams import BUFFER_BYTES, ByteStream, closing_stream, exchange

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Iterator

    from claudebench.work.programs.sandbox.network.gate import Gate

ADDRESS_PART_MAX = 254
PORTS_MAX = 32
CONNECTIONS_MAX = 128  # each takes two of the worker's files, and an application need not ever close one
LISTENERS_READ_MAX = 1_000
LOOK_EVERY_S = 0.2
SOCKETS_AT_ONCE = 32  # creating them takes a process
FIRST_PAGE_WITHIN_S = 60  # a development server may compile it first
SOCKET_TABLES = {"tcp6": socket.AF_INET6, "tcp": socket.AF_INET}  # of two listeners on a port, the later one is used
STATUS_LINE = re.compile(rb"HTTP/1\.[01] (\d{3})")
UPGRADE = b"\r\nupgrade:"
REFUSED_HOST = {400, 403, 421}
CONNECTION_ERRORS = (OSError, EOFError, ValueError, asyncio.LimitOverrunError)


@contextmanager
def reserve_address(number: int) -> Iterator[str]:
    """Yield a loopback address that no other publisher has during the block. For 2, the first is `127.0.2.1`."""
    subnet = (number - 1) % ADDRESS_PART_MAX + 1
    with socket.socket(socket.AF_UNIX) as reservation:
        for host in range(1, ADDRESS_PART_MAX + 1):
            address = f"127.0.{subnet}.{host}"
            with suppress(OSError):
                reservation.bind(f"\0claudebench-address-{address}")  # the kernel frees this name after a kill
                break
        else:
            raise OSError(errno.EADDRINUSE, "no loopback address is free")
        yield address


class PortPublisher:
    """Relays connections into one run of a sandbox. `on_page` receives the URL of each port that answers HTTP.

    A port keeps its number, unless a program of this machine listens there on all addresses. `on_note`
    receives a sentence for the application's log.
    """

    def __init__(self, address: str, on_page: Callable[[str], None], on_note: Callable[[str], None]) -> None:
        self._address = address
        self._on_page = on_page
        self._on_note = on_note
        self._inner_addresses: dict[int, str] = {}  # by port
        self._spare: dict[int, list[socket.socket]] = {socket.AF_INET: [], socket.AF_INET6: []}
        self._creating = asyncio.Lock()
        self._sockets = ExitStack()
        self._namespace = -1
        self._relays: set[asyncio.Task[None]] = set()
        self._refuses_address: dict[int, bool] = {}  # by port, for those that serve pages

    @asynccontextmanager
    async def serving(self, namespace: int, proc: int, gate: Gate) -> AsyncIterator[None]:
        """Publish during the block. `namespace` and `proc` are descriptors of the sandbox's network and `/proc`."""
        self._namespace = namespace
        with self._sockets:
            following = asyncio.create_task(self._follow_listeners(proc, gate))
            try:
                yield
            finally:
                following.cancel()
                await asyncio.wait([following])

    async def _follow_listeners(self, proc: int, gate: Gate) -> None:
        async with asyncio.TaskGroup() as tasks:
            while True:
                for port, address in _read_listeners(proc).items():
                    if port in self._inner_addresses:  # a server can restart on another address
                        self._inner_addresses[port] = address
                    elif port not in gate.own_ports and len(self._inner_addresses) < PORTS_MAX:
                        self._inner_addresses[port] = address
                        tasks.create_task(self._publish(port, tasks))
                await asyncio.sleep(LOOK_EVERY_S)

    async def _publish(self, port: int, tasks: asyncio.TaskGroup) -> None:
        def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            if len(self._relays) >= CONNECTIONS_MAX:
                writer.transport.abort()
                return
            relay = tasks.create_task(self._relay(ByteStream(reader, writer), port))
            self._relays.add(relay)
            relay.add_done_callback(self._relays.discard)

        listen = partial(asyncio.start_server, accept, self._address, limit=BUFFER_BYTES)
        try:
            server = await listen(port)
        except OSError:
            server = await listen(0)
        with closing(server):
            authority = f"{self._address}:{server.sockets[0].getsockname()[1]}"
            if await self._serves_pages(port, authority):
                self._refuses_address.setdefault(port, False)
                self._on_page(f"http://{authority}")
            await asyncio.get_running_loop().create_future()

    async def _serves_pages(self, port: int, authority: str) -> bool:
        """Return whether a port answers HTTP, and record if it accepts only `localhost`."""
        try:
            async with asyncio.timeout(FIRST_PAGE_WITHIN_S):
                status = await self._request_status(port, authority)
                if status in REFUSED_HOST and await self._request_status(port, f"{LOCALHOST}:{port}") != status:
                    self._refuses_address[port] = True
                    self._on_note(f"the application refuses {self._address}, so it now sees {LOCALHOST} instead")
        except TimeoutError:  # it is still compiling
            return True
        return status is not None

    async def _request_status(self, port: int, authority: str) -> int | None:
        with suppress(*CONNECTION_ERRORS):
            inner = await self._connect(port)
            with closing(inner.writer):
                inner.writer.write(f"HEAD / HTTP/1.1\r\nHost: {authority}\r\nConnection: close\r\n\r\n".encode())
                status_line = STATUS_LINE.match(await inner.reader.readuntil(HEAD_END))
                return int(status_line[1]) if status_line else None
        return None

    async def _relay(self, outer: ByteStream, port: int) -> None:
        with suppress(*CONNECTION_ERRORS):
            async with closing_stream(outer):
                inner = await self._connect(port)
                async with closing_stream(inner):
                    if port in self._refuses_address:
                        await self._exchange_http(outer, inner, port)
                    else:
                        await exchange(outer, inner)

    async def _exchange_http(self, outer: ByteStream, inner: ByteStream, port: int) -> None:
        """Relay a connection. If its first request needs that, put `localhost` in place of our address."""
        head = await outer.reader.readuntil(HEAD_END)
        if not self._refuses_address[port] and UPGRADE not in head.lower():
            inner.writer.write(head)
            await exchange(outer, inner)
            return
        public = f"{self._address}:{outer.writer.get_extra_info('sockname')[1]}".encode()
        private = f"{LOCALHOST}:{port}".encode()
        inner.writer.write(_rewrite_head(head, public, private))

        async def pass_on_head() -> None:
            outer.writer.write(_rewrite_head(await inner.reader.readuntil(HEAD_END), private, public))

        await exchange(outer, inner, before_reply=pass_on_head)

    async def _connect(self, port: int) -> ByteStream:
        address = self._inner_addresses[port]
        family = socket.AF_INET6 if ":" in address else socket.AF_INET
        async with self._creating:
            if not self._spare[family]:
                kinds = [SocketKind(family, socket.SOCK_STREAM)] * SOCKETS_AT_ONCE
                self._spare[family] = await finish_in_thread(
                    lambda: create_sockets(self._namespace, kinds, self._sockets)
                )
            connection = self._spare[family].pop()
        try:
            await asyncio.get_running_loop().sock_connect(connection, (address, port))
        except OSError:
            connection.close()
            raise
        return ByteStream(*await asyncio.open_connection(sock=connection, limit=BUFFER_BYTES))


def _rewrite_head(head: bytes, old: bytes, new: bytes) -> bytes:
    """Replace a host in an HTTP message's headers. The connection must end after it, or the next would be missed."""
    start_line, *fields = head.removesuffix(HEAD_END).split(b"\r\n")
    fields = [field.replace(old, new) for field in fields]
    if UPGRADE not in head.lower():
        fields = [field for field in fields if not field.lower().startswith(b"connection:")]
        fields.append(b"Connection: close")
    return b"\r\n".join([start_line, *fields]) + HEAD_END


def _read_listeners(proc: int) -> dict[int, str]:
    """Return an address for each TCP port on which a sandbox listens. proc_net(5) describes the tables."""
    listeners = {}
    for table, family in SOCKET_TABLES.items():
        with suppress(OSError), open(f"1/net/{table}", opener=partial(os.open, dir_fd=proc)) as lines:
            for line in islice(lines, 1, LISTENERS_READ_MAX):
                _, local, _, state, _ = line.split(maxsplit=4)
                if state != LISTENING:
                    break  # the listeners come first
                words, _, port = local.partition(":")
                packed = b"".join(int(word, 16).to_bytes(4, sys.byteorder) for word in re.findall(".{8}", words))
                listeners[int(port, 16)] = socket.inet_ntop(family, packed)
    return listeners
