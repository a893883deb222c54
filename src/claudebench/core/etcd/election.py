"""The election of a leader by etcd. The winner installs its term in the store, which then refuses earlier leaders."""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, TypedDict

from claudebench.core.cluster.leadership import LEASE_MS, ROLE, CurrentLeader, StoreElection
from claudebench.core.store.origin import Origin

if TYPE_CHECKING:
    from claudebench.core.etcd.documents import Decision, Documents
    from claudebench.core.store.lease import RoleLease


class LeaderDocument(TypedDict):
    """A workspace's leader as it is stored in etcd. `untilMs` is the end of its lease, by the store's clock."""

    server: str
    term: int
    untilMs: int


NO_LEADER = LeaderDocument(server="", term=0, untilMs=0)


@dataclass(frozen=True, slots=True)
class EtcdElection:
    """A leader election in which etcd decides, and the store enforces the winner's term."""

    documents: Documents
    store: StoreElection

    async def take(self, workspace: str, server: str) -> CurrentLeader:
        """Make a server the leader, or renew its lease, unless another one leads. Return the leader after that."""
        refused_term = 0
        while True:
            origin = Origin(workspace, given_ms=self.store.given_ms())
            (leader, left_ms), _ = await self.documents.change(origin, ROLE, partial(_take, server, refused_term))
            current = CurrentLeader(leader["server"], leader["term"], left_ms)
            if current.server != server:
                return current
            # Each renewal installs the term again, because a failover of the store can lose it.
            installed = await self.store.take(workspace, server, current.term, leader["untilMs"])
            if installed.server:  # the store has accepted the term
                return current
            refused_term = current.term  # the store has a higher term, from an earlier etcd

    async def show(self, workspace: str) -> CurrentLeader:
        """Return etcd's leader. There is none if its lease has ended or the store has a later term."""
        installed = await self.store.show(workspace)
        leader = await self.documents.read(workspace, ROLE) or NO_LEADER
        now_ms = await self.documents.now_ms(workspace, self.store.given_ms())
        left_ms = min(leader["untilMs"] - now_ms, LEASE_MS)
        if left_ms <= 0 or leader["term"] < installed.term:
            return CurrentLeader(server="", term=max(leader["term"], installed.term), left_ms=0)
        return CurrentLeader(leader["server"], leader["term"], left_ms)

    async def release(self, lease: RoleLease) -> None:
        """End a lease in the store and in etcd, unless a later term has begun."""

        def decide(leader: LeaderDocument | None, _revision: int, _now_ms: int) -> Decision:
            if leader and leader["term"] == lease.term:
                leader = LeaderDocument(server="", term=lease.term, untilMs=0)
            return leader, (), None

        await self.store.release(lease)
        await self.documents.change(Origin(lease.workspace), ROLE, decide)


def _take(server: str, refused_term: int, leader: LeaderDocument | None, revision: int, now_ms: int) -> Decision:
    """Give the leader lease to `server` if it holds it already or the lease has ended.

    A new leader gets `revision` as its term. So does a leader whose term the store has refused. The reply is the leader
    and the remaining milliseconds of its lease.
    """
    leader = leader or NO_LEADER
    until_ms = min(leader["untilMs"], now_ms + LEASE_MS)  # in case the clock was set back
    if leader["server"] == server or until_ms <= now_ms:
        is_renewal = leader["server"] == server and leader["term"] != refused_term
        term = leader["term"] if is_renewal else revision
        leader = LeaderDocument(server=server, term=term, untilMs=now_ms + LEASE_MS)
    else:
        leader = {**leader, "untilMs": until_ms}
    reply = (leader, leader["untilMs"] - now_ms)
    return leader, (), reply
