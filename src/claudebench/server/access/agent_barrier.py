"""Finds the agent session from whose processes a connection comes, so that a person's token gives it no rights.

Only the system is asked: which process holds the socket, and which are its parents. A detached process escapes.
"""

from __future__ import annotations

import asyncio
import os
from typing import TYPE_CHECKING

from claudebench.domains.sessions.processes import Process, find_parents, read_process
from claudebench.machine.peer_user import find_peer_process

if TYPE_CHECKING:
    from claudebench.domains.sessions.directory import SessionDirectory
    from claudebench.machine.peer_user import ConnectedSocket

UNKNOWN_SESSION = "an agent"


async def find_calling_session(transport: asyncio.Transport, sessions: SessionDirectory) -> str:
    """Return the name of the session, or ''. A client that has gone before it was found counts as an agent."""
    by_process = await sessions.list_processes()
    # A parent of the server is a terminal or a service manager that a hook has wrongly named, or else owns the server.
    own_parents = set(find_parents(os.getpid())) if by_process else set()
    if all(each.pid in own_parents for each in by_process):
        return ""
    if transport.is_closing():
        return UNKNOWN_SESSION
    try:
        with transport.get_extra_info("socket").dup() as connection:  # the event loop can close its own meanwhile
            ancestors = await asyncio.to_thread(_read_peer_ancestors, connection)
    except (OSError, ValueError):
        return UNKNOWN_SESSION
    for each in ancestors:
        if each.pid not in own_parents and each in by_process and await sessions.is_registered(by_process[each]):
            return by_process[each].instance_id
    return ""


def _read_peer_ancestors(connection: ConnectedSocket) -> list[Process]:
    pid = find_peer_process(connection)
    if not pid:
        return []
    ancestors = list(filter(None, map(read_process, (pid, *find_parents(pid)))))
    os.kill(pid, 0)  # raises if the process has ended meanwhile, and its parents were not found
    return ancestors
