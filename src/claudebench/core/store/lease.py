"""Role leases: at most one process of all servers holds a role at a time.

A lease expires by the store's clock. Every change of owner increments the term, which is a fencing token: scripts
that act for a role check owner and term (`lib/term.lua`), so a process that was paused for too long is rejected after
another one has taken over. An expired lease can be renewed until another process takes it.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from claudebench.core.store.script import LuaScript
from claudebench.errors import Stale

if TYPE_CHECKING:
    from collections.abc import Callable

    from claudebench.core.store.connection import Connection

TAKE = LuaScript(__package__, "lease_take")
RENEW = LuaScript(__package__, "lease_renew")
RELEASE = LuaScript(__package__, "lease_release")
SHOW = LuaScript(__package__, "lease_show")
SCRIPTS = (TAKE, RENEW, RELEASE, SHOW)


@dataclass(frozen=True, slots=True)
class RoleLease:
    """A lease on a role that `owner` has acquired. `term` is its fencing token."""

    role: str
    owner: str
    term: int
    lease_ms: int
    workspace: str


@dataclass(frozen=True, slots=True)
class RoleLeases:
    """Acquires and renews role leases. `given_ms` injects time into a test store; it is empty in production."""

    connection: Connection
    given_ms: Callable[[], str] = str

    async def acquire(self, workspace: str, role: str, owner: str, lease_ms: int) -> RoleLease | None:
        """Acquire or extend a lease for `lease_ms` from now; return None if another process holds it."""
        term = await self.connection.run(TAKE, workspace, self.given_ms(), role, owner, lease_ms)
        return None if term is None else RoleLease(role, owner, term, lease_ms, workspace)

    async def renew(self, lease: RoleLease, *, is_alone: bool = False) -> bool:
        """Extend a lease by its duration; return False if another process has taken it.

        With `is_alone`, the lease has no end until another process tries to take it. Further renewals then write
        nothing, so the server can become idle.
        """
        lease_ms = 0 if is_alone else lease.lease_ms
        try:
            await self.connection.run(
                RENEW, lease.workspace, self.given_ms(), lease.role, lease.owner, lease.term, lease_ms
            )
        except Stale:
            return False
        return True

    async def release(self, lease: RoleLease) -> None:
        await self.connection.run(RELEASE, lease.workspace, self.given_ms(), lease.role, lease.owner, lease.term)

    async def show(self, workspace: str, role: str) -> tuple[str, int, int]:
        """Return the owner, or an empty string; the term; and the remaining milliseconds."""
        owner, term, left_ms = await self.connection.run(SHOW, workspace, self.given_ms(), role)
        return owner.decode(), term, left_ms
