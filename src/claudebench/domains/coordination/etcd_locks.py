"""Locks in etcd, with the rules of `lock_acquire.lua` and `lock_release.lua`."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from claudebench.core.rpc.context import Change
from claudebench.domains.coordination.locks import LISTED_MAX, HeldLock, LockList, LockOwner
from claudebench.errors import Stale

if TYPE_CHECKING:
    from claudebench.core.etcd.documents import Decision, Documents
    from claudebench.core.store.origin import Origin

KEPT_S = 2 * 86_400  # a day after the end of the longest lease
FREE: dict[str, Any] = {"holder": "", "term": 0, "leaseMs": 0, "untilMs": 0}


@dataclass(frozen=True, slots=True)
class EtcdLocks:
    documents: Documents

    async def acquire(
        self, origin: Origin, name: str, term: int | None, lease_ms: int, *, is_next: bool = True
    ) -> Change[LockOwner]:
        def decide(stored: Any, revision: int, now_ms: int) -> Decision:
            lock = _held_by(origin.actor, term, stored) if term else stored or FREE
            me = origin.actor
            until_ms = min(lock["untilMs"], now_ms + lock["leaseMs"])  # in case the clock was set back
            if lock["holder"] != me and (until_ms > now_ms or not is_next):
                owner = (lock["holder"], lock["term"], max(until_ms - now_ms, 0))
                return stored and {**lock, "untilMs": until_ms}, (), owner
            taken = {"holder": me, "term": lock["term"] if lock["holder"] == me else revision, "leaseMs": lease_ms}
            previous = {"previousHolder": lock["holder"], "previousEndMs": until_ms} if stored else {}
            events = [] if lock["holder"] == me else [("lock.acquired", name, {"name": name, **taken, **previous})]
            return {**taken, "untilMs": now_ms + lease_ms}, events, (me, taken["term"], lease_ms)

        owner, position = await self.documents.change(origin, f"lock/{name}", decide, keep_s=KEPT_S, is_lease=True)
        return Change(position, LockOwner(*owner))

    async def release(self, origin: Origin, name: str, term: int | None) -> Change[int]:
        def decide(stored: Any, _revision: int, _now_ms: int) -> Decision:
            ended = _held_by(origin.actor, term, stored)["term"]
            return None, [("lock.released", name, {"name": name, "holder": origin.actor, "term": ended})], ended

        released_term, position = await self.documents.change(origin, f"lock/{name}", decide, is_lease=True)
        return Change(position, released_term)

    async def list(self, workspace: str, given_ms: str) -> LockList:
        stored = await self.documents.list(workspace, "lock/")
        now_ms = await self.documents.now_ms(workspace, given_ms)
        locks = [
            HeldLock(key.removeprefix("lock/"), lock["holder"], lock["term"], lock["untilMs"] - now_ms)
            for key, lock in stored.items()
            if lock["untilMs"] > now_ms
        ]
        return LockList(locks[:LISTED_MAX], len(locks))


def _held_by(instance: str, term: int | None, stored: Any) -> Any:
    lock = stored or FREE
    if lock["holder"] != instance or term not in {None, lock["term"]}:
        what = f"the lock is held by {lock['holder']}" if stored else "the lock is free"
        message = f"{what}: the lease of this instance has ended, or the lock was released; acquire it again"
        raise Stale(message, current=lock["term"], holder=lock["holder"])
    return lock
