"""JSON documents in etcd, whose changes have events in the log of the store.

A key is `KIND/NAME`. Each kind has one head per workspace, and every change replaces the head by compare-and-set.

The head is also an outbox: it holds the revision and the events of the latest change. The store remembers the last
revision that it has appended, so any server can append the events without duplicating them. A change first appends the
previous change's events if they are missing, so the log has the same order as etcd.

A revision is our own number, not etcd's. It is above all terms that the store knows, so it does not go down with a new
or restored etcd. The store's clock ends leases, but no revision depends on it.
"""

from __future__ import annotations

import asyncio
from base64 import b64encode
from contextlib import closing, suppress
from dataclasses import dataclass, field
from time import monotonic
from typing import TYPE_CHECKING, Any, NamedTuple
from weakref import WeakValueDictionary

from msgspec import Struct, convert
from msgspec.json import decode, encode
from msgspec.structs import replace

from claudebench.core.background import every
from claudebench.core.cluster.consensus import APPEND, BEGIN
from claudebench.core.store.origin import Origin
from claudebench.errors import ClaudeBenchError, Conflict, LimitReached

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Sequence

    from claudebench.core.etcd.client import Etcd, EtcdValue
    from claudebench.core.store.connection import Connection

    Decision = tuple[Any, Sequence[tuple[str, str, object]], Any]
    """The new document or None; the type, subject and payload of each event; the reply."""
    Decide = Callable[[Any, int, int], Decision]
    Summarise = Callable[[Any], object]

DOCUMENTS_MAX = 10_000  # of a kind in a workspace
REPLY_KEPT_S = 3_600  # how long an idempotency key works
RELAY_EVERY_S = 1.0
NO_LEASE = "0"


class DocumentHead(Struct):
    """The latest change to the documents of one kind in a workspace."""

    revision: int = 0
    lost: int = 0  # etcd may have lost changes up to this revision
    actor: str = ""
    meta: str = ""
    events: list[str] = []  # type, subject and payload of each event


class _ChangeResult(NamedTuple):
    """The reply to a change, and the head to append to the log; None if the change has no events."""

    reply: Any
    head: DocumentHead | None


class _ChangeKeys(NamedTuple):
    """The keys in etcd that one change can write."""

    head: str
    document: str
    summary: str
    reply: str

    @classmethod
    def of(cls, workspace: str, key: str, head_key: str, idempotency_key: str) -> _ChangeKeys:
        kind, _, name = key.partition("/")
        return cls(
            head=head_key,
            document=f"documents/{workspace}/{key}",
            summary=f"summaries/{kind}/{workspace}/{name}",
            reply=f"replies/{workspace}/{idempotency_key}/",
        )


class _ChangeValues(NamedTuple):
    """The values for `_ChangeKeys`. `reply` is None if a repeated request needs none."""

    head: DocumentHead
    document: Any
    summary: Any
    reply: Any


class _SharedLease(NamedTuple):
    """An etcd lease that new keys can use until `usable_until_s`."""

    id: str
    usable_until_s: float


@dataclass(slots=True)
class Documents:
    """The documents of all workspaces. All methods raise `ClaudeBenchError` if etcd or the store does not reply."""

    etcd: Etcd
    connection: Connection
    given_ms: Callable[[], str] = str
    _head_locks: WeakValueDictionary[str, asyncio.Lock] = field(default_factory=WeakValueDictionary)
    _leases: dict[int, _SharedLease] = field(default_factory=dict)  # by the seconds for which keys are kept
    _relayed: int = 0  # etcd's own revision, up to which `relay` has read the heads

    async def now_ms(self, workspace: str, given_ms: str) -> int:
        """Return the time of the store."""
        now_ms, _, _ = await self.connection.run(BEGIN, workspace, given_ms, "", b"", "")  # no actor, trace or kind
        return int(now_ms)

    async def read(self, workspace: str, key: str) -> Any:
        """Return a document, or None."""
        (entry,) = await self._read_keys(f"documents/{workspace}/{key}")
        return entry.value["document"] if entry else None

    async def list(self, workspace: str, prefix: str) -> dict[str, Any]:
        """Return the documents whose keys begin with `prefix`, sorted by key."""
        start = f"documents/{workspace}/"
        (reply,) = await self.etcd.read(self.etcd.keys(start + prefix))
        return {entry.key.removeprefix(start): entry.value["document"] for entry in self.etcd.values(reply)}

    async def summaries(self, kind: str, workspace: str = "", *, after: str = "", limit: int = 0) -> Sequence[Any]:
        """Return the workspace, name and summary of documents, sorted by name. The default is all workspaces."""
        start = f"summaries/{kind}/{workspace}/" if workspace else f"summaries/{kind}/"
        (reply,) = await self.etcd.read({**self.etcd.keys(start, after), "limit": limit})
        summaries = []
        for entry in self.etcd.values(reply):
            _, _, entry_workspace, name = entry.key.split("/", 3)
            summaries.append((entry_workspace, name, entry.value))
        return summaries

    async def change(
        self,
        origin: Origin,
        key: str,
        decide: Decide,
        *,
        keep_s: int = 0,
        is_lease: bool = False,
        summarise: Summarise | None = None,
    ) -> tuple[Any, str]:
        """Apply `decide(document or None, revision, now_ms) -> (new document or None, events, reply)` atomically.

        Return the reply as decoded JSON, and the position of the last event, or '' if none has been appended yet. If
        there are events, the reply is stored under the idempotency key.

        Args:
            origin: the workspace, the caller and the idempotency key.
            key: the document's `KIND/NAME`.
            decide: can run several times. Its revision is higher than all earlier revisions of the kind.
            keep_s: lets etcd delete the document after this many seconds, unless it has a summary; 0 for never.
            is_lease: the document counts as missing if etcd has lost changes since it was written.
            summarise: returns the document's entry in `summaries`, or None.

        Raises:
            LimitReached: the workspace has 10,000 documents of the kind.
            Conflict: the idempotency key was used for another call.
        """
        kind, _, _ = key.partition("/")
        head_key = f"heads/{origin.workspace}/{kind}"
        result = None
        position = ""
        async with self._head_locks.setdefault(head_key, asyncio.Lock()):  # so only servers race, not calls
            while result is None:
                result = await self._try_change(
                    origin, key, head_key, decide, summarise, keep_s=keep_s, is_lease=is_lease
                )
            if result.head:
                with suppress(ClaudeBenchError):  # the change has taken effect, and `relay` appends its events
                    position = await self._append(head_key, result.head, origin.span_id)
        return result.reply, position

    async def relay(self, check_engine: Callable[[], Awaitable[None]]) -> None:
        """Append the events that a server has left in the outboxes, until cancelled.

        `check_engine` raises if the store no longer uses this etcd, which skips the round.
        """

        async def step() -> None:
            """Append the outbox events of the document heads that have changed since the previous round."""
            (reply,) = await self.etcd.read({**self.etcd.keys("heads/"), "min_mod_revision": self._relayed + 1})
            await check_engine()
            for entry in self.etcd.values(reply):
                head = convert(entry.value, DocumentHead)
                if head.events:
                    await self._append(entry.key, head)
            self._relayed = int(reply["header"]["revision"])

        with closing(self.etcd):
            await every(RELAY_EVERY_S, step)

    async def _try_change(
        self,
        origin: Origin,
        key: str,
        head_key: str,
        decide: Decide,
        summarise: Summarise | None,
        *,
        keep_s: int,
        is_lease: bool,
    ) -> _ChangeResult | None:
        """Make one attempt at `change`: read, decide, and commit. Return None if another server was faster."""
        workspace = origin.workspace
        kind = key.partition("/")[0]
        idempotency_key, fingerprint = origin.idempotency or ("", b"")
        keys = _ChangeKeys.of(workspace, key, head_key, idempotency_key)
        head_entry, document_entry, reply_entry = await self._read_keys(keys.head, keys.document, keys.reply)
        head = convert(head_entry.value, DocumentHead) if head_entry else DocumentHead()
        # Read the time after the document. With an earlier time, its lease would look as if the clock had gone back.
        # `appended` is the last revision whose events are in the log. A new revision must be above `floor`.
        now_ms, appended, floor = await self.connection.run(BEGIN, workspace, *origin.script_arguments, kind)

        lost = head.lost
        if appended > head.revision:  # the log is ahead: either another server was faster, or etcd has lost changes
            (current_head_entry,) = await self._read_keys(head_key)
            if current_head_entry != head_entry:
                return None
            lost = appended
        if head.events and head.revision > appended:  # the log lacks the events of the previous change
            await self._append(head_key, head)
        if reply_entry:
            return _replay(reply_entry, fingerprint, head)

        revision = max(head.revision, floor) + 1
        old_document = _valid_document(document_entry, lost, is_lease=is_lease)
        old_text = encode(old_document)  # now, because `decide` may change the document in place
        document, events, reply = decide(old_document, revision, now_ms)
        reply = decode(encode(reply))  # the same types as in a stored reply
        if not events and encode(document) == old_text:
            return _ChangeResult(reply, head=None)
        if not document_entry:
            await self._check_document_limit(workspace, kind)

        new_head = DocumentHead(revision, lost, origin.actor, origin.meta.decode(), _flatten_events(events))
        values = _ChangeValues(
            head=new_head,
            document={"document": document, "revision": revision} if document else document,
            summary=summarise(document) if summarise and document else None,
            reply={"fingerprint": fingerprint, "reply": reply} if idempotency_key and events else None,
        )
        is_committed = await self._commit(keys, values, head_entry.revision if head_entry else 0, keep_s)
        result = _ChangeResult(reply, new_head if events else None)
        return result if is_committed else None

    async def _commit(self, keys: _ChangeKeys, values: _ChangeValues, head_revision: int, keep_s: int) -> bool:
        """Write a change in one transaction. Return False if the head has moved, or the reply exists already."""
        etcd = self.etcd
        try:
            lease = await self._lease(keep_s) if values.document and not values.summary else NO_LEASE
            writes = [
                etcd.put(keys.head, values.head),
                etcd.put(keys.document, values.document, lease),
                etcd.put(keys.summary, values.summary),
            ]
            if values.reply:
                writes.append(etcd.put(keys.reply, values.reply, await self._lease(REPLY_KEPT_S)))
            return await etcd.commit({keys.head: head_revision, keys.reply: 0}, *writes)
        except ClaudeBenchError:
            self._leases.clear()  # a restored etcd does not have them
            raise

    async def _read_keys(self, *keys: str) -> Sequence[EtcdValue | None]:
        """Read keys at one revision. The entry of a missing key is None."""
        entries = []
        for reply in await self.etcd.read(*map(self.etcd.key, keys)):
            values = self.etcd.values(reply)
            entries.append(values[0] if values else None)
        return entries

    async def _check_document_limit(self, workspace: str, kind: str) -> None:
        (reply,) = await self.etcd.read({**self.etcd.keys(f"documents/{workspace}/{kind}/"), "count_only": True})
        if int(reply.get("count", 0)) >= DOCUMENTS_MAX:
            reason = "keys" if kind == "state" else f"{kind}s"
            raise LimitReached(f"the workspace has too many {reason}", reason=reason, limit=DOCUMENTS_MAX)

    async def _append(self, head_key: str, head: DocumentHead, span_id: int = 0) -> str:
        """Append a head's events to the log, unless it has them already. Return the last position of the log."""
        _, workspace, kind = head_key.split("/")
        origin = Origin(workspace, head.actor, head.meta.encode(), self.given_ms(), span_id=span_id)
        (position,) = await self.connection.change(APPEND, origin, kind, head.revision, *head.events)
        return str(position.decode())

    async def _lease(self, keep_s: int) -> str:
        """Return the id of an etcd lease that lasts at least `keep_s` seconds, or `NO_LEASE` for 0."""
        if not keep_s:
            return NO_LEASE
        lease = self._leases.get(keep_s)
        if lease is None or lease.usable_until_s <= monotonic():
            # The lease lasts 2 % longer than needed, so all keys that are written within that time can share it.
            extra_s = keep_s // 50
            usable_until_s = monotonic() + extra_s
            granted = await self.etcd.call("lease/grant", {"TTL": keep_s + extra_s})
            lease = _SharedLease(granted["ID"], usable_until_s)
            self._leases[keep_s] = lease
        return lease.id


def _replay(reply_entry: EtcdValue, fingerprint: bytes, head: DocumentHead) -> _ChangeResult:
    """Return the stored result of a repeated call. Raise `Conflict` if it belongs to a different call."""
    if reply_entry.value["fingerprint"] != b64encode(fingerprint).decode():
        raise Conflict("the idempotency key was used for another call; use a new one", reason="key")
    # Appending revision 0 adds no events, and only returns the position of the log.
    return _ChangeResult(reply_entry.value["reply"], replace(head, revision=0))


def _valid_document(entry: EtcdValue | None, lost: int, *, is_lease: bool) -> Any:
    """Return an entry's document, or None if it is missing or is a lease from before etcd lost changes."""
    if entry is None or (is_lease and entry.value["revision"] <= lost):
        return None
    return entry.value["document"]


def _flatten_events(events: Sequence[tuple[str, str, object]]) -> list[str]:
    """Return the type, subject and JSON payload of each event in one list, as the script `etcd_append` takes them."""
    fields = []
    for event_type, subject, payload in events:
        fields += [event_type, subject, encode(payload).decode()]
    return fields
