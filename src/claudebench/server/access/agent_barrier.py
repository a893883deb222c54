"""Finds the agent session that opened a connection, so that an agent gains no rights from a user's token.

The operating system reports which process holds the socket, and its ancestors. A detached process is not detected.
"""

from __future__ import annotations

import asyncio
import os
from typing import TYPE_CHECKING

from claudebench.agents.domains.sessions.processes import Process, find_parents, read_process
from claudebench.base.machine.peer_user import find_peer_process

if TYPE_CHECKING:
    from claudebench.agents.domains.sessions.directory import SessionDirectory
    from claudebench.base.machine.peer_user import ConnectedSocket

UNKNOWN_SESSION = "an agent"


async def find_calling_session(transport: asyncio.Transport, sessions: SessionDirectory) -> str:
    """Return the name of the agent session whose process, or a descendant of it, opened a connection; else ''.

    A client that disconnects before it is identified counts as an agent.
    """
    by_process = await sessions.list_processes()
    # Ignore the server's ancestors. Such a process is a terminal or service manager that a hook has wrongly reported as
    # an agent, or an agent that controls the server anyway.
    server_ancestors = set(find_parents(os.getpid())) if by_process else set()
    if all(process.pid in server_ancestors for process in by_process):
        return ""
    if transport.is_closing():
        return UNKNOWN_SESSION
    try:
        with transport.get_extra_info("socket").dup() as connection:  # the event loop can close its own meanwhile
            ancestors = await asyncio.to_thread(_read_peer_ancestors, connection)
    except (OSError, ValueError):
        return UNKNOWN_SESSION
    for process in ancestors:
        is_agent = process.pid not in server_ancestors and process in by_process
        if is_agent and await sessions.is_registered(by_process[process]):
            return by_process[process].instance_id
    return ""


def _read_peer_ancestors(connection: ConnectedSocket) -> list[Process]:
    """Return the process at the other end of a connection, followed by its ancestors."""
    try:
        return _read_holder_ancestors(connection)
    except ProcessLookupError:
        # A child has copies of its parent's sockets until it starts its program, so the client can still be there.
        return _read_holder_ancestors(connection)


def _read_holder_ancestors(connection: ConnectedSocket) -> list[Process]:
    """Return the first process found that holds the other end of a connection, followed by its ancestors.

    Raises:
        OSError: the other end is closed, or that process has ended.
    """
    pid = find_peer_process(connection)
    if not pid:
        return []
    ancestors = list(filter(None, map(read_process, (pid, *find_parents(pid)))))
    os.kill(pid, 0)  # raises if the process has ended meanwhile, and its parents were not found
    return ancestors
