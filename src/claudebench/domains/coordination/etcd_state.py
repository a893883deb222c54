"""Shared state in etcd, with the rules of `state_write.lua` and `state_delete.lua`.

The version of a value is the revision of its write, so it never returns, even with a restored etcd.
"""

from __future__ import annotations

from dataclasses import dataclass
from operator import itemgetter
from typing import TYPE_CHECKING, Any

import msgspec

from claudebench.core.rpc.context import Change
from claudebench.domains.coordination.state import StateChanged, StateDeleted, StateKey, StoredState, decode_state
from claudebench.errors import Conflict, Stale

if TYPE_CHECKING:
    from claudebench.core.etcd.documents import Decision, Documents
    from claudebench.core.store.origin import Origin
    from claudebench.domains.coordination.siblings import SiteValue

NO_VALUE: dict[str, Any] = {"version": 0, "json": "", "siblings": 0}


@dataclass(frozen=True, slots=True)
class EtcdState:
    documents: Documents

    async def read(self, workspace: str, given_ms: str, key: str) -> StoredState:
        value = await self.documents.read(workspace, f"state/{key}") or NO_VALUE
        now_ms = await self.documents.now_ms(workspace, given_ms)
        return decode_state(now_ms, value["version"], value["json"].encode(), value["siblings"])

    async def write(
        self, origin: Origin, key: str, version: int, content: msgspec.Raw | list[SiteValue]
    ) -> Change[int]:
        text = msgspec.json.encode(content).decode()
        siblings = len(content) if isinstance(content, list) else 0

        def decide(stored: Any, revision: int, _now_ms: int) -> Decision:
            if _with_version(version, stored)["siblings"] and not siblings:
                raise Conflict("several sites write this key; pass the name of yours as site")
            event = ("state.changed", key, StateChanged(key, revision, siblings))
            return {"version": revision, "json": text, "siblings": siblings}, [event], revision

        new, position = await self.documents.change(origin, f"state/{key}", decide, summarise=itemgetter("version"))
        return Change(position, new)

    async def delete(self, origin: Origin, key: str, version: int) -> str:
        def decide(stored: Any, _revision: int, _now_ms: int) -> Decision:
            _with_version(version, stored)
            return None, [("state.deleted", key, StateDeleted(key, version))], None

        return (await self.documents.change(origin, f"state/{key}", decide))[1]

    async def list(self, workspace: str, after: str, limit: int) -> list[StateKey]:
        found = await self.documents.summaries("state", workspace, after=after, limit=limit)
        return [StateKey(key, version) for _, key, version in found]


def _with_version(version: int, stored: Any) -> Any:
    value = stored or NO_VALUE
    if value["version"] != version:
        raise Stale("the value has changed; read it, then retry with its version", current=value["version"])
    return value
