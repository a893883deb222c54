"""Stores the shared state: keys with a version, which each change must name."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, NamedTuple, Protocol

import msgspec

from claudebench.core.rpc.context import Change
from claudebench.core.store.script import LuaScript
from claudebench.domains.coordination.siblings import SiteValue

if TYPE_CHECKING:
    from msgspec import Raw

    from claudebench.core.store.connection import Connection
    from claudebench.core.store.origin import Origin

READ = LuaScript(__package__, "state_read")
WRITE = LuaScript(__package__, "state_write")
DELETE = LuaScript(__package__, "state_delete")
LIST = LuaScript(__package__, "state_keys")
SCRIPTS = (READ, WRITE, DELETE, LIST)


class StateKey(msgspec.Struct):
    key: str
    version: int


class StoredState(NamedTuple):
    """What a key contains: `data`, or the values of sites. `now_ms` is the time of the store."""

    version: int
    data: bytes
    values: list[SiteValue]
    now_ms: int


class SharedState(Protocol):
    """Stores versioned keys. A change fails with Stale unless `version` is the current one."""

    async def read(self, workspace: str, given_ms: str, key: str) -> StoredState: ...

    async def write(self, origin: Origin, key: str, version: int, content: Raw | list[SiteValue]) -> Change[int]:
        """Write a value, or those of sites, and return the new version."""

    async def delete(self, origin: Origin, key: str, version: int) -> str:
        """Delete a key, and return the position of the event."""

    async def list(self, workspace: str, after: str, limit: int) -> list[StateKey]: ...


@dataclass(frozen=True, slots=True)
class StoreState:
    """Shared state in Redis or Valkey."""

    connection: Connection

    async def read(self, workspace: str, given_ms: str, key: str) -> StoredState:
        now_ms, version, document, siblings = await self.connection.run(READ, workspace, given_ms, key)
        if siblings:
            return StoredState(version, b"", msgspec.json.decode(document, type=list[SiteValue]), now_ms)
        return StoredState(version, document, [], now_ms)

    async def write(self, origin: Origin, key: str, version: int, content: Raw | list[SiteValue]) -> Change[int]:
        siblings = len(content) if isinstance(content, list) else 0
        position, new = await self.connection.change(
            WRITE, origin, key, version, msgspec.json.encode(content), siblings
        )
        return Change(position.decode(), new)

    async def delete(self, origin: Origin, key: str, version: int) -> str:
        (position,) = await self.connection.change(DELETE, origin, key, version)
        return str(position, "ascii")

    async def list(self, workspace: str, after: str, limit: int) -> list[StateKey]:
        fields = await self.connection.run(LIST, workspace, after, limit)
        return [StateKey(key.decode(), version) for key, version in zip(fields[::2], fields[1::2], strict=True)]
