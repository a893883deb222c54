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

NO_LEADER: dict[str, Any] = {"server": "", "term": 0, "untilMs": 0}


@dataclass(frozen=True, slots=True)
class EtcdElection:
    documents: Documents
    store: StoreElection

    async def take(self, workspace: str, server: str) -> CurrentLeader:
        refused_term = 0
        while True:
            origin = Origin(workspace, given_ms=self.store.given_ms())
            (leader, left_ms), _ = await self.documents.change(origin, ROLE, partial(_take, server, refused_term))
            # Each renewal installs the term again, because a failover of the store can lose it.
            install = partial(self.store.take, workspace, server, leader["term"], leader["untilMs"])
            if leader["server"] != server or (await install()).server:
                return CurrentLeader(leader["server"], leader["term"], left_ms)
            refused_term = leader["term"]  # the store has a higher one, from an earlier etcd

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
    if leader["server"] == server or until_ms <= now_ms:
        is_renewal = leader["server"] == server and leader["term"] != refused_term
        leader = {"server": server, "term": leader["term"] if is_renewal else revision}
        until_ms = now_ms + LEASE_MS
    leader = {**leader, "untilMs": until_ms}
    return leader, (), (leader, until_ms - now_ms)
