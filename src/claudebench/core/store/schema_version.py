"""The schema version of the store.

A store with a newer version is rejected, and so is one older than `OLDEST_VERSION`. Any other older store is migrated,
one workspace at a time. The new version is saved last, so an interrupted migration starts again.

Older servers that are still running are fenced off: the key that their scripts read first gets another type, so these
scripts fail before they write. Servers also check for a newer version, and stop.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

from claudebench.core.store.script import LuaScript
from claudebench.errors import IncompatibleStore

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from claudebench.core.store.connection import Connection

SCHEMA_VERSION = 7
OLDEST_VERSION = 7
SCAN_COUNT = 1_000
NO_WORKSPACE = "_"
TOO_OLD = "this {} was written by an earlier development version and cannot be upgraded; start with an empty {}"
CHECK = LuaScript(__package__, "format")
FENCE = LuaScript(__package__, "fence")
SCRIPTS = (CHECK, FENCE)
_WORKSPACE_META = re.compile(rb"cb:{([a-z0-9-]{1,40})}:meta6")


async def check_schema_version(connection: Connection) -> None:
    """Save the schema version in an empty store; migrate an older one.

    Raises:
        IncompatibleStore: the store has a newer version, or one that cannot be migrated.
    """
    current, target = await connection.run(CHECK, NO_WORKSPACE, SCHEMA_VERSION, "")  # no migration step
    newest = max(current, target)
    if newest > SCHEMA_VERSION:
        raise IncompatibleStore(
            f"the store has the schema version {newest}, but this server supports only {SCHEMA_VERSION}; "
            "run `pip install --upgrade claudebench`"
        )
    if current < OLDEST_VERSION:
        raise IncompatibleStore(TOO_OLD.format("store", "--data-dir or --redis-url"))
    if current < SCHEMA_VERSION:
        await connection.run(CHECK, NO_WORKSPACE, SCHEMA_VERSION, "begin")
        async for workspace in _workspaces(connection):
            await migrate_workspace(connection, workspace)
        await connection.run(CHECK, NO_WORKSPACE, SCHEMA_VERSION, "end")


async def migrate_workspace(connection: Connection, workspace: str) -> None:
    """Fence off older servers. A version that converts data adds its steps here; each must be safe to repeat."""
    await connection.run(FENCE, workspace, SCHEMA_VERSION)


async def find_newer_version(connection: Connection) -> int:
    """Return the newer schema version to which another server has started to migrate the store, or 0."""
    newest: int = max(await connection.run(CHECK, NO_WORKSPACE, SCHEMA_VERSION, "look"))
    return newest if newest > SCHEMA_VERSION else 0


async def _workspaces(connection: Connection) -> AsyncIterator[str]:
    """Yield every workspace of the store, possibly more than once. This scans all keys, so use it only at start."""
    async for keys in scan(connection, "cb:{*}:meta6"):
        for key in keys:
            if match := _WORKSPACE_META.fullmatch(key):
                yield match[1].decode()


async def scan(connection: Connection, pattern: str) -> AsyncIterator[list[bytes]]:
    """Yield the matching keys of all primaries, in pages. Keys whose slot moves meanwhile can be missing."""
    for primary in connection.primaries:
        cursor = None
        while cursor != b"0":
            cursor, keys = await primary.command("SCAN", cursor or 0, "MATCH", pattern, "COUNT", SCAN_COUNT)
            yield keys
