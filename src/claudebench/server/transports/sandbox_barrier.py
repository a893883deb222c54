"""Keeps programs in a sandbox from counting as the server's user, whose user id and network they share.

A program can hide its socket in many ways. So while a sandbox runs, a connection must be traced to the outside.
"""

from __future__ import annotations

import asyncio
from time import monotonic

from claudebench.base.machine.peer_user import find_peer_inode
from claudebench.base.machine.sandboxes import IS_LINUX, find_outside_sockets, is_sandbox_running

AFTER_SANDBOX_S = 10.0  # the kernel closes some sockets shortly after their process has ended


class SandboxBarrier:
    """Traces connections to their processes. One search serves all that wait, so a flood does not starve the user."""

    def __init__(self) -> None:
        self._active_until_s = 0.0
        self._search_lock = asyncio.Lock()
        self._waiting: set[int] = set()  # the inodes for the next search
        self._next_search: asyncio.Task[set[int]] | None = None

    def is_active(self) -> bool:
        """Return whether a connection that is accepted now can come from a sandbox."""
        now_s = monotonic()
        if is_sandbox_running():
            self._active_until_s = now_s + AFTER_SANDBOX_S
        return now_s < self._active_until_s

    async def is_outside(self, transport: asyncio.Transport) -> bool:
        """Return whether a process outside all sandboxes holds the other end of a connection."""
        if not IS_LINUX or transport.is_closing():
            return False
        inode = find_peer_inode(transport.get_extra_info("socket"))
        if not inode:
            return False
        self._waiting.add(inode)
        if not self._next_search:
            self._next_search = asyncio.create_task(self._search())
        return inode in await asyncio.shield(self._next_search)

    async def _search(self) -> set[int]:
        async with self._search_lock:
            inodes = self._waiting
            self._waiting = set()
            self._next_search = None
            try:
                return await asyncio.to_thread(find_outside_sockets, inodes)
            except OSError:
                return set()
