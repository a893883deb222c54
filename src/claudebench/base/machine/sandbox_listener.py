"""The address of a server's listener for sandboxes, which accepts only task tokens. It exists on Linux only.

The listener is an abstract Unix socket that is named after the server's TCP address. Like that address, it stays the
same after a restart, needs no file, and exists only in this machine's network, of which a sandbox is not part. As with
a port, another user can take the name while it is free. A client must therefore check `is_own_listener`.
"""

from __future__ import annotations

import os
import socket
import struct

CREDENTIALS = struct.Struct("iII")  # struct ucred: process, user, group


def name_sandbox_listener(address: str, port: int) -> str:
    """Return the socket address for the server whose TCP listener is bound to this IP address and port."""
    return f"\0claudebench-sandboxes-{address}:{port}"


def is_own_listener(connection: socket.socket) -> bool:
    """Return whether this user's process listens at the other end of a connected Unix socket."""
    option = getattr(socket, "SO_PEERCRED")  # noqa: B009 - macOS lacks it
    credentials = connection.getsockopt(socket.SOL_SOCKET, option, CREDENTIALS.size)
    _, user, _ = CREDENTIALS.unpack(credentials)
    return bool(user == os.geteuid())
