"""Finds the local user or process at the other end of a TCP connection.

Linux reports the owner of one socket in constant time (sock_diag(7)). Where this is not available, `/proc/net/tcp`
lists all sockets. macOS reports only the sockets of one's own processes.
"""

from __future__ import annotations

import errno
import os
import socket
import struct
import threading
from contextlib import suppress
from functools import cache
from ipaddress import IPv4Address, IPv6Address, ip_address
from pathlib import Path
from typing import NamedTuple, Protocol

NETLINK_SOCK_DIAG = 4
SOCK_DIAG_BY_FAMILY = 20
NLM_F_REQUEST = 1
ANY_COOKIE = b"\xff" * 8
HEADER = struct.Struct("=IHHII")  # struct nlmsghdr
REQUEST = struct.Struct("=BBBxI")  # struct inet_diag_req_v2 up to its inet_diag_sockid
PORTS = struct.Struct("!HH")
REPLY = struct.Struct("=BBBB48xIIIII")  # struct inet_diag_msg: family, state, ..., expires, queues, user, inode
REPLY_BYTES_MAX = 4_096
UNKNOWN_USER = -1
# TCP states, as Linux numbers them.
ESTABLISHED = 1
SYN_SENT = 2
CLOSED = b"\x07"
# The option whose first byte is the state of a connection (TCP_CONNECTION_INFO on macOS), and its value while open.
TCP_STATE = (getattr(socket, "TCP_INFO"), b"\x01") if hasattr(socket, "TCP_INFO") else (0x106, b"\x04")  # noqa: B009
PROC_FILES = (Path("/proc/net/tcp"), Path("/proc/net/tcp6"))
OVERFLOW_USER_FILE = Path("/proc/sys/kernel/overflowuid")
OVERFLOW_USER = 65_534
_thread = threading.local()  # `netlink` is the thread's socket; `has_sock_diag` is set once a query has worked


class Endpoint(NamedTuple):
    """One end of a TCP connection. An IPv4-mapped IPv6 address is stored as IPv4."""

    address: IPv4Address | IPv6Address
    port: int


class SocketOwner(NamedTuple):
    """The kernel's record of a socket: its TCP state, user id and inode.

    `inode` is 0 after the process has closed the socket. Older kernels then report root as the user.
    """

    state: int
    user: int
    inode: int


class ConnectedSocket(Protocol):
    """The part of a socket that is used here. uvloop has its own socket class."""

    def getpeername(self) -> tuple[str, int]:
        """Return the address of the other end."""

    def getsockname(self) -> tuple[str, int]:
        """Return the address of this end."""

    def getsockopt(self, level: int, option: int, size: int, /) -> bytes:
        """Return an option of the socket."""


class NetlinkSocket(socket.socket):
    """A socket that closes without a ResourceWarning when its thread ends."""

    def __del__(self) -> None:
        """Close the socket."""
        self.close()


def find_peer_user(connection: ConnectedSocket) -> int | None:
    """Return the id of the user who owns the other end of a connection, or -1 if the system does not report it.

    The system does not report it if the other end is already closed, or belongs to a user of another user namespace.
    The result is None if no process of this machine opened the connection.
    """
    try:
        owner = _find_owner(connection)
        # While this end is open, no other socket can have the address and port of the peer.
        if _is_closed(connection):
            return UNKNOWN_USER
    except (OSError, ValueError):
        return UNKNOWN_USER
    if not owner:
        return None
    is_known = owner.inode and owner.state != SYN_SENT and owner.user != _overflow_user()
    return owner.user if is_known else UNKNOWN_USER


def find_server_user(connection: ConnectedSocket) -> int | None:
    """Return the id of the user whose process received a connection, or -1 if the system does not report it.

    The result is None if no process of this machine received it, but another machine or a container.
    """
    try:
        owner = _find_owner(connection)
    except (OSError, ValueError):
        return UNKNOWN_USER
    return owner.user if owner else None


def find_peer_process(connection: ConnectedSocket) -> int | None:
    """Return the process that holds the other end of a connection, on any address of this machine. This can take 0.1 s.

    The result is None for another machine, and for a process that this user may not inspect, such as `sshd`.

    Raises:
        OSError: the other end is closed, so that its process cannot be known.
    """
    peer = _endpoint(connection.getpeername())
    local = _endpoint(connection.getsockname())
    if not is_own_address(peer):
        return None
    if hasattr(socket, "AF_NETLINK"):
        owner = _query_kernel(peer, local)
        pid = _find_holder(owner.inode) if owner else None
        if not pid:
            owner = _query_kernel(peer, local)  # the socket may have been closed during the search
            if owner and not owner.inode:  # closed, with data still to send
                raise ConnectionAbortedError
    else:
        pid = _find_process(peer, local)
    option, established = TCP_STATE
    if not pid and connection.getsockopt(socket.IPPROTO_TCP, option, 1) != established:
        raise ConnectionAbortedError
    return pid


def is_own_address(peer: Endpoint) -> bool:
    """Return whether an address belongs to this machine, by trying to bind a socket to it."""
    with socket.socket(_family(peer), socket.SOCK_DGRAM) as probe:
        try:
            probe.bind((str(peer.address), 0))
        except OSError as error:
            return error.errno != errno.EADDRNOTAVAIL
    return True


def _find_holder(inode: int) -> int | None:
    """Return the pid that holds a socket, or None. It tries high pids first, as most clients have just started."""
    wanted = f"socket:[{inode}]"
    for pid in sorted((int(name) for name in os.listdir("/proc") if name.isdigit()), reverse=True):  # noqa: PTH208
        with suppress(OSError), os.scandir(f"/proc/{pid}/fd") as descriptors:
            for descriptor in descriptors:
                with suppress(OSError):
                    if os.readlink(descriptor.path) == wanted:  # noqa: PTH115 - three times as fast
                        return pid
    return None


def _find_owner(connection: ConnectedSocket) -> SocketOwner | None:
    """Return the owner of the other end of a connection, or None if it is not on this machine."""
    peer = _endpoint(connection.getpeername())
    local = _endpoint(connection.getsockname())
    if not peer.address.is_loopback:
        return None
    if hasattr(socket, "AF_NETLINK"):
        return _query_kernel(peer, local)
    # On macOS, only this user's processes are visible. Any inode but 0 marks the socket as open.
    return SocketOwner(ESTABLISHED, os.geteuid() if _find_process(peer, local) else UNKNOWN_USER, inode=1)


def _endpoint(name: tuple[str, int]) -> Endpoint:
    """Convert a socket address to an Endpoint, without an IPv6 zone (`%eth0`) or an IPv4-mapped prefix."""
    host, port = name[:2]  # an IPv6 socket address has two more fields
    address = ip_address(host.partition("%")[0])
    return Endpoint(getattr(address, "ipv4_mapped", None) or address, port)


def _family(endpoint: Endpoint) -> socket.AddressFamily:
    return socket.AF_INET if isinstance(endpoint.address, IPv4Address) else socket.AF_INET6


def _is_closed(connection: ConnectedSocket) -> bool:
    """Return whether the kernel reports this end's TCP state as closed. Always False without TCP_INFO."""
    option = getattr(socket, "TCP_INFO", None)
    return option is not None and connection.getsockopt(socket.IPPROTO_TCP, option, 1) == CLOSED


def _query_kernel(peer: Endpoint, local: Endpoint) -> SocketOwner | None:
    """Return the owner of the socket that is connected from `peer` to `local`, using sock_diag or else /proc."""
    body = b"".join(
        (
            REQUEST.pack(_family(peer), socket.IPPROTO_TCP, 0, 0xFFFFFFFF),  # no extensions, any state
            PORTS.pack(peer.port, local.port),
            peer.address.packed.ljust(16, b"\0"),
            local.address.packed.ljust(16, b"\0"),
            bytes(4),  # any interface
            ANY_COOKIE,
        )
    )
    try:
        kernel = _open_netlink()
        kernel.send(HEADER.pack(HEADER.size + len(body), SOCK_DIAG_BY_FAMILY, NLM_F_REQUEST, 0, 0) + body)
        reply = kernel.recv(REPLY_BYTES_MAX)
    except OSError:
        return _search_proc(peer, local)
    _, message_type, _, _, _ = HEADER.unpack_from(reply)
    if message_type == SOCK_DIAG_BY_FAMILY:
        _thread.has_sock_diag = True
        _, state, _, _, _, _, _, user, inode = REPLY.unpack_from(reply, HEADER.size)
        return SocketOwner(state, user, inode)
    # The kernel returns the same error if there is no such socket and if it lacks the module for TCP.
    return None if getattr(_thread, "has_sock_diag", False) else _search_proc(peer, local)


def _open_netlink() -> socket.socket:
    """Return this thread's netlink socket. The kernel replies before `send` returns, so reading never has to wait."""
    if not hasattr(_thread, "netlink"):
        netlink = NetlinkSocket(getattr(socket, "AF_NETLINK"), socket.SOCK_RAW, NETLINK_SOCK_DIAG)  # noqa: B009 - macOS
        netlink.setblocking(False)
        _thread.netlink = netlink
    thread_socket: socket.socket = _thread.netlink
    return thread_socket


def _search_proc(peer: Endpoint, local: Endpoint) -> SocketOwner | None:
    """Find a socket's owner in /proc/net. An IPv4 connection can also be in the IPv6 list, with a mapped address."""
    wanted = {
        f"{_proc_address(peer, prefix)} {_proc_address(local, prefix)}"
        for prefix in (b"", bytes(10) + b"\xff\xff")
        if len(prefix + peer.address.packed) in {4, 16}
    }
    for path in PROC_FILES:
        with path.open() as lines:
            for line in lines:
                _, source, destination, state, _, _, _, user, _, inode, *_ = line.split(maxsplit=10)
                if f"{source} {destination}" in wanted:
                    return SocketOwner(int(state, 16), int(user), int(inode))
    return None


def _proc_address(endpoint: Endpoint, prefix: bytes) -> str:
    """Format an endpoint as /proc/net/tcp does: 32-bit hexadecimal words in host byte order, then the port."""
    packed = prefix + endpoint.address.packed
    words = struct.unpack(f"={len(packed) // 4}I", packed)
    return f"{''.join(f'{word:08X}' for word in words)}:{endpoint.port:04X}"


def _find_process(peer: Endpoint, local: Endpoint) -> int | None:
    """Return the pid that is connected from `peer` to `local` if it is this user's, on systems without netlink."""
    import psutil  # noqa: PLC0415 - Linux does not need it, and importing it takes 15 ms

    for pid in sorted(psutil.pids(), reverse=True):
        try:
            connections = psutil.Process(pid).net_connections("tcp")
        except psutil.Error:
            continue
        for connection in connections:
            if connection.raddr and _endpoint(connection.laddr) == peer and _endpoint(connection.raddr) == local:
                return pid if psutil.Process(pid).uids().effective == os.geteuid() else None
    return None


@cache
def _overflow_user() -> int:
    """Return the id that stands for all users who do not exist in this user namespace."""
    try:
        return int(OVERFLOW_USER_FILE.read_text())
    except (OSError, ValueError):
        return OVERFLOW_USER
