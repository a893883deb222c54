"""The gate: it accepts a sandbox's connections, and relays the bytes of each one that the rules allow.

A connection to another machine arrives at one listener, and the kernel states where it was meant to go. A named port
of this machine has a listener under the same number. All other loopback ports belong to the sandbox.
"""

from __future__ import annotations

import asyncio
import resource
import socket
import struct
from contextlib import ExitStack, asynccontextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING

from claudebench.work.programs.sandbox.network.destinations import (
    LOCALHOST,
    Destination,
    is_loopback_host,
    parse_address,
)
from claudebench.work.programs.sandbox.network.name_server import NameKind, NameServer
from claudebench.work.programs.sandbox.network.namespace import (
    GATE_PORT,
    SANDBOX_ADDRESS,
    SocketKind,
    configure_network,
    create_sockets,
    finish_in_thread,
)
from claudebench.work.programs.sandbox.network.outbound import (
    LOOPBACK_ADDRESSES,
    DestinationRefused,
    OutboundConnector,
)
from claudebench.work.programs.sandbox.network.port_watch import PortWatch
from claudebench.work.programs.sandbox.network.proxy import (
    FORBIDDEN,
    HEAD_END,
    TUNNEL_OPEN,
    parse_proxy_request,
)
from claudebench.work.programs.sandbox.network.refusals import NetworkRefusal, RefusalCause
from claudebench.work.programs.sandbox.network.streams import BUFFER_BYTES, ByteStream, closing_stream, exchange

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Coroutine, Sequence

    from claudebench.work.programs.sandbox.network.refusals import NetworkLog, RefusalNotice
    from claudebench.work.programs.sandbox.network.rules import NetworkRules

HOSTS_FILE = Path("/etc/hosts")
RESOLVER_FILE = Path("/etc/resolv.conf")
SO_ORIGINAL_DST = 80  # linux/netfilter_ipv4.h
ORIGINAL_ADDRESS = struct.Struct("!2xH4s8x")  # struct sockaddr_in
CONNECTIONS_MAX = 512  # on each listener; further ones wait. Bun opens 256
OPEN_FILES_MIN = 32_768  # each connection takes two of the worker's, and the usual limit is 1,024
REFUSALS_MAX = 20  # that one run reports
NOTICE_TIMEOUT_S = 2
SETTINGS_POLL_S = 1
ACCEPT_AGAIN_S = 0.1


def write_name_settings() -> dict[Path, str]:
    """Return the texts of the files with which a sandbox finds names. Only the names of loopback bypass the gate."""
    names = " ".join(dict.fromkeys([LOCALHOST, *_list_loopback_names()]))
    return {
        RESOLVER_FILE: f"nameserver {SANDBOX_ADDRESS}\n",
        HOSTS_FILE: f"127.0.0.1 {names}\n::1 {LOCALHOST} ip6-localhost ip6-loopback\n",
    }


def _list_loopback_names() -> list[str]:
    names = [socket.gethostname().lower()]
    with suppress(OSError):
        for line in HOSTS_FILE.read_text(errors="replace").lower().splitlines():
            if line.lstrip().startswith("127."):
                names += line.partition("#")[0].split()[1:]
    return names


class Gate:
    """The connection between one run of a sandbox and the outside.

    Args:
        log: receives each refusal that the user should see, and each public host that was reached.
        notify: receives the first refusal of each destination at once, to tell the program. The refusal waits for it.

    Attributes:
        refusals: those that the user should see. It is complete when the run has ended.
    """

    def __init__(
        self,
        rules: NetworkRules,
        log: NetworkLog,
        worktree_name: str,
        notify: RefusalNotice | None = None,
    ) -> None:
        self.refusals: list[NetworkRefusal] = []
        self._rules = rules
        self._log = log
        self._worktree_name = worktree_name
        self._notify = notify
        self._notices: dict[str, asyncio.Task[None]] = {}  # by entry
        self._outbound = OutboundConnector(rules)
        self._names = NameServer(self._classify)
        self._loopback_names = _list_loopback_names()
        self._named_ports: set[Destination] = set()  # those with a listener
        self._tasks: set[asyncio.Task[None]] = set()
        self._sockets = ExitStack()

    @property
    def own_ports(self) -> set[int]:
        """The ports on which the gate itself listens in the sandbox."""
        return {GATE_PORT, *(destination.port for destination in self._named_ports)}

    @asynccontextmanager
    async def serving(self, namespace: int) -> AsyncIterator[None]:
        """Connect a network namespace to the outside during the block. Raises `OSError` if it cannot be configured."""
        _raise_open_files_limit()
        with self._sockets:
            ports = self._list_new_ports()
            sockets = await finish_in_thread(lambda: configure_network(namespace, _list_kinds(ports), self._sockets))
            watch = PortWatch(sockets.watchers, self._notice_missed_port)
            try:
                self._listen_on(ports, sockets.spare)
                self._start(self._accept(sockets.listener, None))
                self._start(self._names.serve(sockets.name_server))
                self._start(self._follow_named_ports(namespace))
                for watcher in sockets.watchers:
                    self._start(watch.run(watcher))
                yield
            finally:
                await self._stop_tasks()
                for port in watch.finish():
                    self._report(self._describe_missed_port(port))

    def _start(self, coroutine: Coroutine[object, object, None]) -> asyncio.Task[None]:
        task = asyncio.create_task(coroutine)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    async def _stop_tasks(self) -> None:
        self._outbound.close()
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    # Named ports

    def _list_new_ports(self) -> list[Destination]:
        """Return the destinations that programs look for on loopback, and that have no listener yet."""
        rules = self._rules
        entries = [entry for entry in rules.entries if not rules.is_closed(entry)]
        local = [entry for entry in (*rules.own_services, *entries) if self._is_on_loopback(entry.host)]
        destinations = dict.fromkeys(Destination(entry.host, port) for entry in local for port in entry.ports)
        return [destination for destination in destinations if destination not in self._named_ports]

    def _is_on_loopback(self, host: str) -> bool:
        return is_loopback_host(host) or host in self._loopback_names

    def _listen_on(self, ports: Sequence[Destination], spare: Sequence[socket.socket]) -> None:
        unused = list(spare)
        for destination in ports:
            self._named_ports.add(destination)
            for address in _list_inner_addresses(destination):
                listener = next((candidate for candidate in unused if candidate.family == _family_of(address)), None)
                if not listener:  # the kernel has no IPv6
                    continue
                unused.remove(listener)
                with suppress(OSError):  # another entry or a running program has the port
                    listener.bind((address, destination.port))
                    listener.listen(socket.SOMAXCONN)
                    self._start(self._accept(listener, destination))

    async def _follow_named_ports(self, namespace: int) -> None:
        """Open the ports that the user allows while the sandbox runs."""
        while True:
            await asyncio.sleep(SETTINGS_POLL_S)
            if ports := self._list_new_ports():
                await self._open_ports(namespace, ports)

    async def _open_ports(self, namespace: int, ports: Sequence[Destination]) -> None:
        with suppress(OSError):
            spare = await finish_in_thread(lambda: create_sockets(namespace, _list_kinds(ports), self._sockets))
            self._listen_on(ports, spare)

    # Connections

    async def _accept(self, listener: socket.socket, destination: Destination | None) -> None:
        """Relay the connections of a listener. Without a `destination`, each one has its own."""
        free = asyncio.Semaphore(CONNECTIONS_MAX)
        while True:
            await free.acquire()
            try:
                connection, _ = await asyncio.get_running_loop().sock_accept(listener)
            except OSError:  # such as too many open files
                free.release()
                await asyncio.sleep(ACCEPT_AGAIN_S)
                continue
            relay = self._start(self._relay(connection, destination))
            relay.add_done_callback(lambda _: free.release())
            await asyncio.sleep(0)  # `sock_accept` does not yield while connections wait

    async def _relay(self, connection: socket.socket, destination: Destination | None) -> None:
        with suppress(OSError, EOFError, ValueError, asyncio.LimitOverrunError):
            inner = ByteStream(*await asyncio.open_connection(sock=connection, limit=BUFFER_BYTES))
            async with closing_stream(inner):
                connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                destination = destination or self._read_destination(connection)
                proxy = self._rules.proxy
                is_for_proxy = proxy and destination == proxy.address
                outer = await (self._act_as_proxy(inner) if is_for_proxy else self._connect(destination))
                if outer:
                    async with closing_stream(outer):
                        await exchange(inner, outer)

    def _read_destination(self, connection: socket.socket) -> Destination:
        original = connection.getsockopt(socket.IPPROTO_IP, SO_ORIGINAL_DST, ORIGINAL_ADDRESS.size)
        port, packed = ORIGINAL_ADDRESS.unpack(original)
        address = socket.inet_ntoa(packed)
        if address == SANDBOX_ADDRESS:  # a program has found the listener itself
            raise ConnectionRefusedError
        return Destination(self._names.find_host(address), port)

    async def _connect(self, destination: Destination) -> ByteStream:
        """Return a connection to a destination. Raises `OSError`, also after a refusal."""
        try:
            outer = await self._outbound.connect(destination)
        except DestinationRefused as error:
            await self._refuse(error.refusal)
            raise ConnectionRefusedError from None
        if not self._rules.is_listed(destination) and destination != self._rules.server_address:
            self._log.add_reached(destination)
        return outer

    async def _act_as_proxy(self, inner: ByteStream) -> ByteStream | None:
        """Serve a program whose settings name the user's proxy. The same rules apply to its request."""
        request = parse_proxy_request(await inner.reader.readuntil(HEAD_END))
        try:
            outer = await self._connect(request.destination)
        except OSError:
            inner.writer.write(FORBIDDEN)
            return None
        if request.head:
            outer.writer.write(request.head)
        else:
            inner.writer.write(TUNNEL_OPEN)
        return outer

    async def _classify(self, name: str) -> NameKind:
        try:
            return await self._outbound.classify(name)
        except DestinationRefused as error:
            await self._refuse(error.refusal)
            return NameKind.MISSING

    # Refusals

    async def _refuse(self, refusal: NetworkRefusal) -> None:
        if not self._rules.is_quiet(refusal.destination):
            self._report(refusal)
            await self._tell_program(refusal)

    def _notice_missed_port(self, port: int) -> None:
        self._begin_notice(self._describe_missed_port(port))

    def _describe_missed_port(self, port: int) -> NetworkRefusal:
        destination = Destination(LOCALHOST, port)
        is_closed = self._rules.is_closed(destination)
        return NetworkRefusal(destination, RefusalCause.CLOSED if is_closed else RefusalCause.MACHINE_PORT)

    def _report(self, refusal: NetworkRefusal) -> None:
        is_new = all(refusal.entry != earlier.entry for earlier in self.refusals)
        if is_new and len(self.refusals) < REFUSALS_MAX:
            self.refusals.append(refusal)
            self._log.add_refusal(self._worktree_name, refusal)

    async def _tell_program(self, refusal: NetworkRefusal) -> None:
        """Wait for the notice, so that an agent gets it together with the failure of its command."""
        if notice := self._begin_notice(refusal):
            await asyncio.wait([notice], timeout=NOTICE_TIMEOUT_S)

    def _begin_notice(self, refusal: NetworkRefusal) -> asyncio.Task[None] | None:
        if self._notify and refusal.entry not in self._notices and len(self._notices) < REFUSALS_MAX:
            self._notices[refusal.entry] = self._start(self._notify(refusal))
        return self._notices.get(refusal.entry)


def _list_inner_addresses(destination: Destination) -> Sequence[str]:
    return (destination.host,) if parse_address(destination.host) else LOOPBACK_ADDRESSES


def _family_of(address: str) -> int:
    return socket.AF_INET6 if ":" in address else socket.AF_INET


def _list_kinds(ports: Sequence[Destination]) -> list[SocketKind]:
    addresses = (address for destination in ports for address in _list_inner_addresses(destination))
    return [SocketKind(_family_of(address), socket.SOCK_STREAM) for address in addresses]


def _raise_open_files_limit() -> None:
    current, highest = resource.getrlimit(resource.RLIMIT_NOFILE)
    if current < OPEN_FILES_MIN:
        resource.setrlimit(resource.RLIMIT_NOFILE, (min(OPEN_FILES_MIN, highest), highest))
