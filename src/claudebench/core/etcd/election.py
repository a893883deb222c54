"""The election of a leader by etcd. The winner installs its term in the store, which then refuses earlier leaders."""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Any

from claudebench.core.cluster.leadership import LEASE_MS, ROLE, CurrentLeader, StoreElection
from claudebench.core.store.origin import Origin

if TYPE_CHECKING:
    from claudebench.core.etcd.documents import Decision, Documents
    from claudebench.core.store.lease import RoleLease

NO_LEADER = {"server": "", "term": 0, "untilMs": 0}


@dataclass(frozen=True, slots=True)
class EtcdElection:
    documents: Documents
    store: StoreElection

    async def take(self, workspace: str, server: str) -> CurrentLeader:
        refused_term = 0
        while True:
            origin = Origin(workspace, given_ms=self.store.given_ms())
            elected = CurrentLeader(
                *(await self.documents.change(origin, ROLE, partial(_take, server, refused_term)))[0]
            )
            # Each renewal installs the term again, because a failover of the store can lose it.
            if elected.server != server or (await self.store.take(workspace, server, elected.term)).server:
                return elected
            refused_term = elected.term  # the store has a higher one: after a rollback, or from an earlier etcd

    async def show(self, workspace: str) -> CurrentLeader:
        installed = await self.store.show(workspace)
        leader = await self.documents.read(workspace, ROLE) or NO_LEADER
        left_ms = min(leader["untilMs"] - await self.documents.now_ms(workspace, self.store.given_ms()), LEASE_MS)
        if left_ms <= 0 or leader["term"] < installed.term:
            return CurrentLeader("", max(leader["term"], installed.term), 0)
        return CurrentLeader(leader["server"], leader["term"], left_ms)

    async def release(self, lease: RoleLease) -> None:
        def decide(leader: Any, _revision: int, _now_ms: int) -> Decision:
            return {**NO_LEADER, "term": lease.term} if leader and leader["term"] == lease.term else leader, (), None

        await self.store.release(lease)
        await self.documents.change(Origin(lease.workspace), ROLE, decide)


def _take(server: str, refused_term: int, leader: Any, revision: int, now_ms: int) -> Decision:
    leader = leader or NO_LEADER
    until_ms = min(leader["untilMs"], now_ms + LEASE_MS)  # in case the clock was set back
    if leader["server"] != server and until_ms > now_ms:
        return {**leader, "untilMs": until_ms}, (), (leader["server"], leader["term"], until_ms - now_ms)
    term = leader["term"] if leader["server"] == server and leader["term"] != refused_term else revision
    return {"server": server, "term": term, "untilMs": now_ms + LEASE_MS}, (), (server, term, LEASE_MS)
