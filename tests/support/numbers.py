"""Agents and questions are numbered across workspaces. Tests that share a server restart the numbers."""

from __future__ import annotations

import json
import socket
from typing import TYPE_CHECKING

from claudebench.core.store.keys import prefix
from claudebench.core.store.schema_version import NO_WORKSPACE

if TYPE_CHECKING:
    from claudebench.testing import Server


def restart_numbers(server: Server) -> None:
    """Let the next new workspace of a server with an embedded store begin with `claude-1` and `q-1`."""
    lock = json.loads((server.data_dir / "lock").read_text())
    with socket.socket(socket.AF_UNIX) as store:
        store.connect(lock["store"]["socket"])
        store.sendall(f"DEL {prefix(NO_WORKSPACE)}numbers\r\n".encode())
        assert store.recv(100).startswith(b":")
