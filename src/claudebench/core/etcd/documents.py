"""JSON documents in etcd, whose changes have events in the log of the store.

A key is `KIND/NAME`. Each kind has a head in each workspace, and each change replaces it by compare-and-set. The head
has the revision of the change, and is the outbox for its events. The store has the last revision that it has appended,
so any server can append them, once. The next change does that first, so the log has the order of etcd.

A revision is our own number, not that of etcd. It is above all terms that the store knows, so it does not go down with
a new or restored etcd. The clock of the store ends leases, but no revision depends on it.
"""

from __future__ import annotations

import asyncio
from base64 import b64encode
from contextlib import closing, suppress
from dataclasses import dataclass, field
from time import monotonic
from typing import TYPE_CHECKING, Any
from weakref import WeakValueDictionary

from msgspec.json import decode, encode

from claudebench.core.background import every
from claudebench.core.cluster.consensus import APPEND, BEGIN
from claudebench.core.store.origin import Origin
from claudebench.errors import ClaudeBenchError, Conflict, LimitReached

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Sequence

    from claudebench.core.etcd.client import Etcd
    from claudebench.core.store.connection import Connection

    Decision = tuple[Any, Sequence[tuple[str, str, object]], Any]
    """The new document or None; the type, subject and payload of each event; the reply."""
    Decide = Callable[[Any, int, int], Decision]

DOCUMENTS_MAX = 10_000  # of a kind in a workspace
REPLY_KEPT_S = 3_600
RELAY_EVERY_S = 1.0


@dataclass(slots=True)
class Documents:
    """All methods raise `ClaudeBenchError` if etcd or the store does not reply."""

    etcd: Etcd
    connection: Connection
    given_ms: Callable[[], str] = str
    _turns: WeakValueDictionary[str, asyncio.Lock] = field(default_factory=WeakValueDictionary)
    _leases: dict[int, tuple[str, float]] = field(default_factory=dict)  # by seconds kept: id, last time to use it
    _relayed: int = 0

    async def now_ms(self, workspace: str, given_ms: str) -> int:
        """Return the time of the store."""
        return int((await self.connection.run(BEGIN, workspace, given_ms, "", b"", ""))[0])

    async def read(self, workspace: str, key: str) -> Any:
        """Return a document, or None."""
        (found,) = await self.etcd.read(self.etcd.key(f"documents/{workspace}/{key}"))
        return next((each.value["document"] for each in self.etcd.values(found)), None)

    async def list(self, workspace: str, prefix: str) -> dict[str, Any]:
        """Return the documents whose keys begin with `prefix`, sorted by key."""
        start = f"documents/{workspace}/"
        (found,) = await self.etcd.read(self.etcd.keys(start + prefix))
        return {each.key[len(start) :]: each.value["document"] for each in self.etcd.values(found)}

    async def summaries(self, kind: str, workspace: str = "", *, after: str = "", limit: int = 0) -> Sequence[Any]:
        """Return the workspace, name and summary of documents, sorted by name. The default is all workspaces."""
        start = f"summaries/{kind}/{workspace and workspace + '/'}"
        (found,) = await self.etcd.read({**self.etcd.keys(start, after), "limit": limit})
        return [(*each.key.split("/", 3)[2:], each.value) for each in self.etcd.values(found)]

    async def change(
        self,
        origin: Origin,
        key: str,
        decide: Decide,
        *,
        keep_s: int = 0,
        is_lease: bool = False,
        summarise: Callable[[Any], object] | None = None,
    ) -> tuple[Any, str]:
        """Apply `decide(document or None, revision, now_ms) -> (new document or None, events, reply)` atomically.

        `decide` can run several times. The revision is higher than that of all earlier changes of the kind. The reply
        is returned as decoded JSON, with the position of the last event: '' if there is none yet. A reply with events
        is kept for the idempotency key. With `keep_s`, etcd deletes the document some time after so many seconds. With
        `is_lease`, a document counts as missing if etcd has lost changes since it was written. `summarise` returns
        the entry of a document in `summaries`, or None. A document with a summary is kept.

        Raises:
            LimitReached: the workspace has 10,000 documents of the kind.
            Conflict: the idempotency key was used for another call.
        """
        head_key = f"heads/{origin.workspace}/{key.partition('/')[0]}"
        outcome = None
        async with self._turns.setdefault(head_key, asyncio.Lock()):  # so only servers race, not calls
            while outcome is None:
                outcome = await self._try(origin, key, head_key, decide, summarise, keep_s=keep_s, is_lease=is_lease)
            reply, head = outcome
            with suppress(ClaudeBenchError):  # the change has taken effect, and `relay` appends its events
                return reply, await self._append(head_key, head, origin.span_id) if head else ""
        return reply, ""

    async def relay(self, check_engine: Callable[[], Awaitable[None]]) -> None:
        """Append the events that a server has left in the outboxes, until cancelled."""

        async def step() -> None:
            (found,) = await self.etcd.read({**self.etcd.keys("heads/"), "min_mod_revision": self._relayed + 1})
            await check_engine()
            for head in self.etcd.values(found):
                if head.value["events"]:
                    await self._append(head.key, head.value)
            self._relayed = int(found["header"]["revision"])

        with closing(self.etcd):
            await every(RELAY_EVERY_S, step)

    async def _try(
        self, origin: Origin, key: str, head_key: str, decide: Decide, summarise: Any, *, keep_s: int, is_lease: bool
    ) -> tuple[Any, dict[str, Any] | None] | None:
        """Return the reply, and the head if it has the events of the call; or None after a lost race."""
        etcd = self.etcd
        workspace = origin.workspace
        kind = key.partition("/")[0]
        once_key, fingerprint = origin.idempotency or ("", b"")
        keys = (head_key, f"documents/{workspace}/{key}", f"replies/{workspace}/{once_key}/")
        heads, stored, kept = map(etcd.values, await etcd.read(*map(etcd.key, keys)))
        head = heads[0].value if heads else {"revision": 0, "lost": 0, "events": []}
        # After the document: with an earlier time, its lease would look as if the clock had been set back.
        now_ms, appended, floor = await self.connection.run(BEGIN, workspace, *origin.script_arguments, kind)
        if appended > head["revision"] and etcd.values((await etcd.read(etcd.key(head_key)))[0]) != heads:
            return None  # another server was quicker; otherwise etcd has lost changes
        if head["events"] and head["revision"] > appended:
            await self._append(head_key, head)
        if kept and kept[0].value["fingerprint"] != b64encode(fingerprint).decode():
            raise Conflict("the idempotency key was used for another call; use a new one", reason="key")
        if kept:
            return kept[0].value["reply"], {**head, "revision": 0}  # which only returns the position
        revision = max(head["revision"], floor) + 1
        lost = appended if appended > head["revision"] else head["lost"]
        old = stored[0].value["document"] if stored and (stored[0].value["revision"] > lost or not is_lease) else None
        old_text = encode(old)
        document, events, reply = decide(old, revision, now_ms)
        reply = decode(encode(reply))
        if not events and encode(document) == old_text:
            return reply, None
        if not stored:
            await self._check_room(workspace, kind)
        head = {"revision": revision, "lost": lost, "actor": origin.actor, "meta": origin.meta.decode()}
        head["events"] = [each for *names, payload in events for each in (*names, encode(payload).decode())]
        try:
            summary = summarise(document) if summarise and document else None
            value = document and {"document": document, "revision": revision}
            lease = await self._lease(keep_s if document and not summary else 0)
            writes = [etcd.put(head_key, head), etcd.put(keys[1], value, lease)]
            writes.append(etcd.put(f"summaries/{kind}/{workspace}/{key.partition('/')[2]}", summary))
            if once_key and events:
                value = {"fingerprint": fingerprint, "reply": reply}
                writes.append(etcd.put(keys[2], value, await self._lease(REPLY_KEPT_S)))
            is_committed = await etcd.commit({head_key: heads[0].revision if heads else 0, keys[2]: 0}, *writes)
        except ClaudeBenchError:
            self._leases.clear()  # a restored etcd does not have them
            raise
        return (reply, head if events else None) if is_committed else None

    async def _check_room(self, workspace: str, kind: str) -> None:
        (found,) = await self.etcd.read({**self.etcd.keys(f"documents/{workspace}/{kind}/"), "count_only": True})
        if int(found.get("count", 0)) >= DOCUMENTS_MAX:
            reason = "keys" if kind == "state" else f"{kind}s"
            raise LimitReached(f"the workspace has too many {reason}", reason=reason, limit=DOCUMENTS_MAX)

    async def _append(self, head_key: str, head: dict[str, Any], span_id: int = 0) -> str:
        _, workspace, kind = head_key.split("/")
        origin = Origin(workspace, head["actor"], head["meta"].encode(), self.given_ms(), span_id=span_id)
        return str((await self.connection.change(APPEND, origin, kind, head["revision"], *head["events"]))[0].decode())

    async def _lease(self, keep_s: int) -> str:
        """Return a lease of etcd that lasts at least `keep_s` seconds. Many keys share one."""
        if keep_s and self._leases.get(keep_s, ("", 0.0))[1] <= monotonic():
            until_s = monotonic() + keep_s // 50
            self._leases[keep_s] = (await self.etcd.call("lease/grant", {"TTL": keep_s + keep_s // 50}))["ID"], until_s
        return self._leases[keep_s][0] if keep_s else "0"
