"""The leader of a workspace: one server at a time, for work that must not run twice.

The store is authoritative: it has the owner, the term and the end of the lease. A server becomes the leader when it has
work that needs a leader (`lead`) and no other server holds a valid lease. Each new leader gets a higher term, which its
scripts must check with `holds_term('leader', owner, term)`: a leader that was paused for too long is then rejected.

A leader that dies is replaced after at most `LEASE_MS` by the next server with work. A workspace without such work has
no leader. The events `leader.elected` prove that no two leases overlapped.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from dataclasses import dataclass, field
from time import monotonic
from typing import TYPE_CHECKING, Annotated, NamedTuple, Protocol

from msgspec import UNSET, Meta, UnsetType

from claudebench.core.log.event import EventPayload, EventType
from claudebench.core.store.lease import RoleLease, RoleLeases
from claudebench.core.store.origin import Origin
from claudebench.core.store.script import LuaScript
from claudebench.errors import ClaudeBenchError

if TYPE_CHECKING:
    from collections.abc import Callable

    from claudebench.core.store.connection import Connection

ROLE = "leader"
LEASE_MS = 2_000
RENEW_EVERY_S = LEASE_MS / 1000 / 3
TAKE = LuaScript(__package__, "leader_take")
SCRIPTS = (TAKE,)


class LeaderElected(EventPayload):
    """The new leader and its term, which is higher than all earlier ones."""

    leader: str
    term: int
    previous_end_ms: (
        Annotated[int, Meta(description="When the lease of the previous leader ended, in Unix milliseconds")]
        | UnsetType
    ) = UNSET


EVENTS = (EventType("leader.elected", "another server became the leader of the workspace", LeaderElected),)


class CurrentLeader(NamedTuple):
    """The leader of a workspace. If no server holds a valid lease, `server` is '' and `term` is the last term."""

    server: str
    term: int
    left_ms: int


class LeaderElection(Protocol):
    """Elects one leader for each workspace. Terms only increase."""

    async def take(self, workspace: str, server: str) -> CurrentLeader:
        """Make a server the leader, or renew its lease, unless another one leads. Return the leader after that."""

    async def show(self, workspace: str) -> CurrentLeader: ...

    async def release(self, lease: RoleLease) -> None: ...


@dataclass(frozen=True, slots=True)
class StoreElection:
    """A leader election that uses leases in Redis or Valkey."""

    connection: Connection
    given_ms: Callable[[], str] = str

    async def take(self, workspace: str, server: str, *elected: int) -> CurrentLeader:
        """Make a server the leader, or renew its lease, unless another one leads. Return the leader after that.

        If etcd has elected the server, `elected` is its term and the end of its lease. The store then installs them,
        unless it has a later term. In that case the result has no leader.
        """
        origin = Origin(workspace, given_ms=self.given_ms())
        leader, term, left_ms = await self.connection.run(
            TAKE, workspace, *origin.script_arguments, server, LEASE_MS, *elected, confirm=True
        )
        return CurrentLeader(leader.decode(), term, left_ms)

    async def show(self, workspace: str) -> CurrentLeader:
        owner, term, left_ms = await RoleLeases(self.connection, self.given_ms).show(workspace, ROLE)
        return CurrentLeader(owner if left_ms > 0 else "", term, max(left_ms, 0))

    async def release(self, lease: RoleLease) -> None:
        await RoleLeases(self.connection, self.given_ms).release(lease)


@dataclass(slots=True)
class Leadership:
    """This server as a candidate in the elections of all workspaces. `server` is its name, `clock` returns seconds."""

    election: LeaderElection
    server: str
    clock: Callable[[], float] = monotonic
    leases: dict[str, RoleLease] = field(default_factory=dict)
    _next_call_s: dict[str, float] = field(default_factory=dict)  # by workspace: when `lead` next calls the store

    async def lead(self, workspace: str) -> RoleLease | None:
        """Return the workspace's leader lease if this server is, or now becomes, the leader; else None.

        Call it at least every `RENEW_EVERY_S` seconds to stay the leader. It calls the store about that often, and when
        the lease of another leader can have ended.

        Raises:
            ClaudeBenchError: the store did not reply.
        """
        if self.clock() >= self._next_call_s.get(workspace, 0.0):
            await self._elect(workspace)
        return self.leases.get(workspace)

    async def _elect(self, workspace: str) -> None:
        """Try to take or renew the workspace's leader lease, and set the time of the next attempt."""
        began_s = self.clock()
        current = await self.election.take(workspace, self.server)
        if current.server == self.server:
            self.leases[workspace] = RoleLease(ROLE, self.server, current.term, LEASE_MS, workspace)
            self._next_call_s[workspace] = began_s + RENEW_EVERY_S
        else:
            self.leases.pop(workspace, None)
            self._next_call_s[workspace] = began_s + min(current.left_ms / 1000, RENEW_EVERY_S)

    async def run(self) -> None:
        """Wait until cancelled, then release all leases, so that other servers can take over at once."""
        try:
            await asyncio.Event().wait()
        finally:
            with suppress(ClaudeBenchError):
                while self.leases:
                    workspace, lease = self.leases.popitem()
                    self._next_call_s.pop(workspace)
                    await self.election.release(lease)
