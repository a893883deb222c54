"""The network namespace of one sandbox. It has only a loopback interface, so no packet can leave it.

The namespace is the whole boundary. The rule that sends connections to the gate only makes programs work without a
proxy setting. The worker can bind any port in there, because its user has created the namespace.
"""

from __future__ import annotations

import asyncio
import socket
import subprocess
import sys
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple, TypeVar

from claudebench.work.programs.sandbox.network import netlink

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence
    from contextlib import ExitStack

T = TypeVar("T")
SANDBOX_ADDRESS = "198.18.0.1"
"""The sandbox's own address, and its name server. The range is reserved for benchmarks (RFC 2544)."""
GATE_PORT = 1  # no program in the sandbox may bind a port below 1024
AF_NETLINK = 16  # `socket` has no such name on macOS
SOCKET_FACTORY = Path(__file__).resolve().with_name("socket_factory.py")
FACTORY_TIMEOUT_S = 60
SOCKETS_PER_CALL = 64  # the channel must hold all of them before the first is read


class SocketKind(NamedTuple):
    """The arguments of socket(2)."""

    family: int
    type: int
    protocol: int = 0


class GateSockets(NamedTuple):
    """The sockets in a sandbox's network that the gate serves.

    Args:
        listener: accepts each TCP connection for another machine.
        name_server: receives DNS queries.
        watchers: raw sockets, which get a copy of each TCP segment.
        spare: the further sockets that the caller has requested.
    """

    listener: socket.socket
    name_server: socket.socket
    watchers: Sequence[socket.socket]
    spare: Sequence[socket.socket]


def configure_network(namespace: int, spare: Sequence[SocketKind], cleanup: ExitStack) -> GateSockets:
    """Lead a new network to the gate, and return its sockets, which `cleanup` closes. Raises `OSError`."""
    kinds = (
        SocketKind(AF_NETLINK, socket.SOCK_RAW, netlink.NETLINK_ROUTE),
        SocketKind(AF_NETLINK, socket.SOCK_RAW, netlink.NETLINK_NETFILTER),
        SocketKind(socket.AF_INET, socket.SOCK_STREAM),
        SocketKind(socket.AF_INET, socket.SOCK_DGRAM),
        SocketKind(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_TCP),
        SocketKind(socket.AF_INET6, socket.SOCK_RAW, socket.IPPROTO_TCP),
    )
    routes, filters, listener, name_server, *others = create_sockets(namespace, [*kinds, *spare], cleanup)
    netlink.route_everything_to_loopback(routes, SANDBOX_ADDRESS)
    netlink.redirect_to_gate(filters, SANDBOX_ADDRESS, GATE_PORT)
    listener.bind((SANDBOX_ADDRESS, GATE_PORT))
    listener.listen(socket.SOMAXCONN)
    name_server.bind((SANDBOX_ADDRESS, netlink.DNS_PORT))
    watchers = [other for other in others if other.type == socket.SOCK_RAW]
    return GateSockets(listener, name_server, watchers, [other for other in others if other not in watchers])


def create_sockets(namespace: int, kinds: Sequence[SocketKind], cleanup: ExitStack) -> list[socket.socket]:
    """Return non-blocking sockets in a network, except for a family that the kernel lacks. Raises `OSError`."""
    sockets = []
    for start in range(0, len(kinds), SOCKETS_PER_CALL):
        for descriptor in _run_factory(namespace, kinds[start : start + SOCKETS_PER_CALL]):
            created = cleanup.enter_context(socket.socket(fileno=descriptor))
            created.set_inheritable(False)
            created.setblocking(False)
            sockets.append(created)
    return sockets


async def finish_in_thread(function: Callable[[], T]) -> T:
    """Call a function in a thread. A cancellation waits for it, because it uses descriptors that are closed next."""
    running = asyncio.ensure_future(asyncio.to_thread(function))
    try:
        return await asyncio.shield(running)
    finally:
        await asyncio.wait([running])


def _run_factory(namespace: int, kinds: Sequence[SocketKind]) -> list[int]:
    channel, other_end = socket.socketpair(type=socket.SOCK_SEQPACKET)
    with channel, other_end:
        descriptors = (namespace, other_end.fileno())
        arguments = [*map(str, descriptors), *(",".join(str(int(number)) for number in kind) for kind in kinds)]
        try:
            factory = subprocess.run(  # noqa: S603
                (sys.executable, "-I", "-S", SOCKET_FACTORY, *arguments),
                stdin=subprocess.DEVNULL,
                capture_output=True,
                pass_fds=descriptors,
                start_new_session=True,  # Ctrl-C must not end it
                timeout=FACTORY_TIMEOUT_S,
                check=False,
            )
        except subprocess.TimeoutExpired:
            raise TimeoutError("no sockets were created in time") from None
        if factory.returncode:
            last_line = factory.stderr.decode(errors="replace").strip().rpartition("\n")[2]
            raise OSError(last_line or f"exit code {factory.returncode}")
        return [descriptor for _ in kinds for descriptor in socket.recv_fds(channel, 1, 1)[1]]
