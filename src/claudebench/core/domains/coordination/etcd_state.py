"""Shared state in etcd, with the rules of `state_write.lua` and `state_delete.lua`.

The version of a value is the revision of its write, so no version is used twice, even with a restored etcd.
"""

from __future__ import annotations

from dataclasses import dataclass
from operator import itemgetter
from typing import TYPE_CHECKING, TypedDict

import msgspec

from claudebench.core.domains.coordination.state import StateChanged, StateDeleted, StateKey, StoredState, decode_state
from claudebench.core.rpc.context import Change
from claudebench.errors import Conflict, Stale

if TYPE_CHECKING:
    from claudebench.core.domains.coordination.siblings import SiteValue
    from claudebench.core.etcd.documents import Decision, Documents
    from claudebench.core.store.origin import Origin


class StateDocument(TypedDict):
    """A key as it is stored in etcd. `json` is its value, or a list of site values if `siblings` is not 0."""

    version: int
    json: str
    siblings: int


NO_VALUE = StateDocument(version=0, json="", siblings=0)


@dataclass(frozen=True, slots=True)
class EtcdState:
    """A `SharedState` in etcd.

    `documents.change` applies a function `decide` atomically. That function returns the new document (None deletes it),
    the events to append, and the reply.
    """

    documents: Documents

    async def read(self, workspace: str, given_ms: str, key: str) -> StoredState:
        """Return a key's content, with version 0 if it has none. `given_ms` replaces the current time in tests."""
        value = await self.documents.read(workspace, f"state/{key}") or NO_VALUE
        now_ms = await self.documents.now_ms(workspace, given_ms)
        return decode_state(now_ms, value["version"], value["json"].encode(), value["siblings"])

    async def write(
        self, origin: Origin, key: str, version: int, content: msgspec.Raw | list[SiteValue]
    ) -> Change[int]:
        """Replace a key's content if it still has `version`, and return the new version.

        The content is plain JSON, or a list of siblings: values that sites wrote independently. Plain JSON cannot
        replace such a list.
        """
        text = msgspec.json.encode(content).decode()
        siblings = len(content) if isinstance(content, list) else 0

        def decide(stored: StateDocument | None, revision: int, _now_ms: int) -> Decision:
            """Return the new document, its events and its version, if the stored one has the expected `version`."""
            current = _check_version(version, stored)
            if current["siblings"] and not siblings:
                raise Conflict("several sites write this key; pass the name of yours as site")
            event = ("state.changed", key, StateChanged(key, revision, siblings))
            return StateDocument(version=revision, json=text, siblings=siblings), [event], revision

        new_version, position = await self.documents.change(
            origin, f"state/{key}", decide, summarise=itemgetter("version")
        )
        return Change(position, new_version)

    async def delete(self, origin: Origin, key: str, version: int) -> str:
        """Delete a key if it still has `version`, and return the log position of the event."""

        def decide(stored: StateDocument | None, _revision: int, _now_ms: int) -> Decision:
            _check_version(version, stored)
            return None, [("state.deleted", key, StateDeleted(key, version))], None

        _, position = await self.documents.change(origin, f"state/{key}", decide)
        return position

    async def list(self, workspace: str, after: str, limit: int) -> list[StateKey]:
        """Return keys and their versions from the summaries that `write` stores, without reading the values."""
        summaries = await self.documents.summaries("state", workspace, after=after, limit=limit)
        return [StateKey(key, version) for _, key, version in summaries]


def _check_version(version: int, stored: StateDocument | None) -> StateDocument:
    """Return the document if it has this version, or raise Stale."""
    value = stored or NO_VALUE
    if value["version"] != version:
        raise Stale(
            "the value has changed; read it, then retry with its version", current=value["version"], about="state"
        )
    return value
