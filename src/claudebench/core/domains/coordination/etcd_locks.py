"""Locks in etcd, with the rules of `lock_acquire.lua` and `lock_release.lua`."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, TypedDict

from claudebench.core.domains.coordination.locks import LISTED_MAX, HeldLock, LockList, LockOwner
from claudebench.core.rpc.context import Change
from claudebench.errors import Stale

if TYPE_CHECKING:
    from claudebench.core.etcd.documents import Decision, Documents
    from claudebench.core.store.origin import Origin


class LockDocument(TypedDict):
    """A lock as it is stored in etcd. Its lease of `leaseMs` ends at `untilMs`."""

    holder: str
    term: int
    leaseMs: int
    untilMs: int


KEPT_S = 2 * 86_400  # a day after the end of the longest lease
FREE = LockDocument(holder="", term=0, leaseMs=0, untilMs=0)


@dataclass(frozen=True, slots=True)
class EtcdLocks:
    """A `LockTable` in etcd. A new holder's term is the revision of the change that gave it the lock.

    The term is the lock's fencing token. `documents.change` applies a function `decide` atomically. That function
    returns the new document (None deletes it), the events to append, and the reply.
    """

    documents: Documents

    async def acquire(
        self, origin: Origin, name: str, term: int | None, lease_ms: int, *, is_next: bool = True
    ) -> Change[LockOwner]:
        """Take a free or expired lock for `origin.actor`, or renew its lease. Return the holder after that.

        `is_next` is False if others wait ahead of the actor, which can then only renew. With `term`, raise Stale unless
        the actor holds the lock under that term.
        """

        def decide(stored: LockDocument | None, revision: int, now_ms: int) -> Decision:
            """Return the new document, its events, and the fields of the `LockOwner`."""
            actor = origin.actor
            lock = stored or FREE
            if term:
                _check_holder(actor, term, stored)

            if lock["holder"] == actor:
                renewed = LockDocument(holder=actor, term=lock["term"], leaseMs=lease_ms, untilMs=now_ms + lease_ms)
                return renewed, [], (actor, lock["term"], lease_ms)

            until_ms = min(lock["untilMs"], now_ms + lock["leaseMs"])  # in case the clock was set back
            if until_ms > now_ms or not is_next:
                document = {**stored, "untilMs": until_ms} if stored else None
                return document, [], (lock["holder"], lock["term"], max(until_ms - now_ms, 0))

            acquired = LockDocument(holder=actor, term=revision, leaseMs=lease_ms, untilMs=now_ms + lease_ms)
            payload = {"name": name, "holder": actor, "term": revision, "leaseMs": lease_ms}
            if stored:
                payload |= {"previousHolder": stored["holder"], "previousEndMs": until_ms}
            return acquired, [("lock.acquired", name, payload)], (actor, revision, lease_ms)

        owner, position = await self.documents.change(origin, f"lock/{name}", decide, keep_s=KEPT_S, is_lease=True)
        return Change(position, LockOwner(*owner))

    async def release(self, origin: Origin, name: str, term: int | None) -> Change[int]:
        """Free a lock and return its term. Raise Stale if `origin.actor` does not hold it."""

        def decide(stored: LockDocument | None, _revision: int, _now_ms: int) -> Decision:
            lock = _check_holder(origin.actor, term, stored)
            event = ("lock.released", name, {"name": name, "holder": origin.actor, "term": lock["term"]})
            return None, [event], lock["term"]

        released_term, position = await self.documents.change(origin, f"lock/{name}", decide, is_lease=True)
        return Change(position, released_term)

    async def list(self, workspace: str, given_ms: str) -> LockList:
        """Return the locks whose lease has not ended. `given_ms` replaces the current time in tests."""
        stored = await self.documents.list(workspace, "lock/")
        now_ms = await self.documents.now_ms(workspace, given_ms)
        locks = [
            HeldLock(key.removeprefix("lock/"), lock["holder"], lock["term"], lock["untilMs"] - now_ms)
            for key, lock in stored.items()
            if lock["untilMs"] > now_ms
        ]
        return LockList(locks[:LISTED_MAX], len(locks))


def _check_holder(instance: str, term: int | None, stored: LockDocument | None) -> LockDocument:
    """Return the lock if the instance holds it, under `term` if one is given. Otherwise raise Stale."""
    lock = stored or FREE
    if lock["holder"] != instance or term not in {None, lock["term"]}:
        what = f"the lock is held by {lock['holder']}" if stored else "the lock is free"
        message = f"{what}: the lease of this instance has ended, or the lock was released; acquire it again"
        raise Stale(message, current=lock["term"], holder=lock["holder"])
    return lock
