"""Copies a store: by a snapshot of the engine, or by dumping the keys of each workspace."""

from __future__ import annotations

import asyncio
import os
import re
import shutil
import struct
from contextlib import suppress
from typing import TYPE_CHECKING, Any

import msgspec

from claudebench.core.delivery.pause import pause_restored
from claudebench.core.store.keys import KEYS, prefix
from claudebench.core.store.schema_version import NO_WORKSPACE, OLDEST_VERSION, SCHEMA_VERSION, scan
from claudebench.errors import ClaudeBenchError, Internal, InvalidBackup, Unavailable
from claudebench.server.backup.folders import lock

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterator
    from pathlib import Path

    from claudebench.core.store.connection import Connection

    PrepareStore = Callable[[Connection], Awaitable[None]]

SNAPSHOT_FILE = "store.rdb"
KEYS_FILE = "store.keys"
ENGINE_SNAPSHOT_FILE = "dump.rdb"
POLL_S = 0.05
WORKSPACE_BYTES_MAX = 256 * 2**20
RESTORE_BATCH = 200
RESTORING = 1_000_000_000  # the schema version during a restore, with which no server starts
_FORMAT_KEY = prefix(NO_WORKSPACE) + KEYS["format"].tail
_WORKSPACES_KEY = prefix(NO_WORKSPACE) + KEYS["workspaces"].tail
_KEY = re.compile(rb"cb:\{([a-z0-9-]{1,40}|_)\}:.", re.DOTALL)
TOO_OLD = "this store was written by an earlier development version; only that version can back it up or restore it"
_LENGTH = struct.Struct(">I")  # precedes each dumped key in the file
# Dumps all keys that match the pattern ARGV[1]. Returns nil if they have more than ARGV[2] bytes.
_DUMP = """#!lua flags=no-writes
local cursor = '0'
local entries = {}
local bytes = 0
repeat
  local page = redis.call('SCAN', cursor, 'MATCH', ARGV[1], 'COUNT', 1000)
  cursor = page[1]
  for _, key in ipairs(page[2]) do
    local dumped = redis.call('DUMP', key)
    if dumped then
      entries[#entries + 1] = {key, redis.call('PEXPIRETIME', key), dumped}
      bytes = bytes + #dumped
      if bytes > tonumber(ARGV[2]) then return false end
    end
  end
until cursor == '0'
return entries
"""


class _DumpedKey(msgspec.Struct, array_like=True):
    """A key with its `DUMP` value. `expires_ms` is a Unix time, or -1 if the key does not expire."""

    key: bytes
    expires_ms: int
    dumped: bytes


async def save_snapshot(connection: Connection, data_dir: Path, folder: Path) -> Path:
    """Make an embedded store write a snapshot, and move the file to `folder`. One backup does this at a time.

    Raises:
        Unavailable: the engine could not write the snapshot.
    """
    async with lock(data_dir):
        return await _save_snapshot(connection, data_dir, folder)


async def _save_snapshot(connection: Connection, data_dir: Path, folder: Path) -> Path:
    """Start a background save, wait for its end, and move the file to `folder`.

    The caller holds `lock(data_dir)`, which keeps other backups from using the engine's snapshot file meanwhile.
    """
    snapshot = data_dir / ENGINE_SNAPSHOT_FILE
    before = await _wait_until_idle(connection)
    await connection.command("BGSAVE", "SCHEDULE")
    try:
        status = await _wait_until_idle(connection)
        while status["rdb_saves"] == before["rdb_saves"]:
            await asyncio.sleep(POLL_S)
            status = await _wait_until_idle(connection)
        if status["rdb_last_bgsave_status"] != "ok":  # `rdb_saves` also counts snapshots that failed
            raise Unavailable(f"the store could not write its snapshot; see {data_dir / 'store.log'}", reason="disk")
        await asyncio.to_thread(_move_file, snapshot, folder / SNAPSHOT_FILE)
    finally:
        snapshot.unlink(missing_ok=True)
    return folder / SNAPSHOT_FILE


def _move_file(source: Path, target: Path) -> None:
    """Move a file, and make it private to its owner. Across file systems it is copied, and the source remains."""
    try:
        source.replace(target)
    except OSError:  # the target is on another file system
        shutil.copyfile(source, target)
    target.chmod(0o600)


async def _wait_until_idle(connection: Connection) -> dict[str, str]:
    """Return `INFO persistence` once no snapshot or rewrite is running."""
    while True:
        text = (await connection.command("INFO", "persistence")).decode()
        info = dict(line.split(":", 1) for line in text.split() if ":" in line)
        if info["rdb_bgsave_in_progress"] == info["aof_rewrite_in_progress"] == "0":
            return info
        await asyncio.sleep(POLL_S)


async def has_record(connection: Connection) -> bool:
    """Return whether a server ever kept an SQL record for this store. Such a server registers its audit keys."""
    return bool(await connection.command("EXISTS", prefix(NO_WORKSPACE) + KEYS["auditkeys"].tail))


async def read_schema_version(connection: Connection) -> int:
    """Return the schema version of a store.

    Raises:
        InvalidBackup: the store has no data of ClaudeBench, or no server of this version can use it.
    """
    try:
        version = int(await connection.command("HGET", _FORMAT_KEY, "schema") or 0)
    except (Internal, ValueError):
        raise InvalidBackup(TOO_OLD) from None
    if not version:
        raise InvalidBackup("the store in this backup has no data of ClaudeBench")
    if version < OLDEST_VERSION:
        raise InvalidBackup(TOO_OLD)
    if version > SCHEMA_VERSION:
        raise InvalidBackup(
            f"the store has format {version}, but this version supports {SCHEMA_VERSION}; "
            "run: pip install --upgrade claudebench"
        )
    return version


async def dump_keys(connection: Connection, folder: Path) -> tuple[Path, int]:
    """Dump the keys of each workspace in one atomic step; return the file and the number of keys.

    Raises:
        InvalidBackup: a workspace is too large for one step.
    """
    target = folder / KEYS_FILE
    count = 0
    with target.open("wb") as file:
        for workspace in await _workspaces(connection):
            pattern = prefix(workspace).replace("{", "\\{").replace("}", "\\}") + "*"
            reply = await connection.command("EVAL", _DUMP, 1, prefix(workspace), pattern, WORKSPACE_BYTES_MAX)
            if reply is None:
                raise InvalidBackup(
                    f"the workspace {workspace} is too large to copy: it has more than {WORKSPACE_BYTES_MAX >> 20} MB; "
                    "back up the store with its own snapshots (BGSAVE)"
                )
            keys = {key: _DumpedKey(key, *rest) for key, *rest in reply}  # SCAN may return a key twice
            for key in keys.values():
                encoded = msgspec.msgpack.encode(key)
                file.write(_LENGTH.pack(len(encoded)) + encoded)
            count += len(keys)
    return target, count


async def _workspaces(connection: Connection) -> list[str]:
    """Return the names of all workspaces. `NO_WORKSPACE`, which holds the server-wide keys, comes first."""
    # A scan alone can miss a workspace whose Cluster slot is moving.
    names = {name.decode() for name in await connection.command("SMEMBERS", _WORKSPACES_KEY)}
    async for keys in scan(connection, "cb:{*}:*"):
        names.update(key.decode().partition("{")[2].partition("}")[0] for key in keys)
    return sorted(names, key=lambda name: (name != NO_WORKSPACE, name))


async def check_empty(connection: Connection) -> None:
    """Check that a store has no data of ClaudeBench.

    Raises:
        InvalidBackup: the store is in use.
        Unavailable: the store does not answer.
    """
    schema = await connection.command("HGET", _FORMAT_KEY, "schema")
    if schema == str(RESTORING).encode():  # the remains of an interrupted restore may be replaced
        return
    if schema is not None or await _workspaces(connection):
        raise InvalidBackup(f"the store at {connection.address} is in use; restore the backup into an empty store")


async def restore_keys(connection: Connection, source: Path, prepare: PrepareStore) -> int:
    """Restore dumped keys into an empty store; return their number. An interrupted restore can be repeated.

    `prepare` can change the restored data before any server can start on it.

    Raises:
        InvalidBackup: the store is in use, or cannot read the keys of another engine. No key remains.
    """
    await check_empty(connection)
    try:
        return await _restore_keys(connection, source, prepare)
    except BaseException:
        with suppress(ClaudeBenchError):  # remaining keys are marked by RESTORING, and the next restore deletes them
            await delete_keys(connection)
        raise


async def delete_keys(connection: Connection) -> None:
    """Delete everything that a restore has written to a store.

    Raises:
        Unavailable: the store does not answer.
    """
    await connection.command("HSET", _FORMAT_KEY, "schema", RESTORING)
    await _delete_all_but_format_key(connection)
    await connection.command("DEL", _FORMAT_KEY)


async def _restore_keys(connection: Connection, source: Path, prepare: PrepareStore) -> int:
    """Replace the store's ClaudeBench keys by those in `source`, pause event deliveries, and return the key count.

    Until the last step, the schema version is `RESTORING`, so that no server starts on partial data.
    """
    await connection.command("HSET", _FORMAT_KEY, "schema", RESTORING)
    await _delete_all_but_format_key(connection)
    count = 0
    format_key = None
    for batch in _batches(source):
        keys = []
        for key in batch:
            if key.key != _FORMAT_KEY.encode():
                keys.append(key)
            elif format_key is None:
                format_key = key
        await asyncio.gather(*(_restore_key(connection, key) for key in keys))
        count += len(keys)
    if format_key is None:
        raise InvalidBackup(f"{source.name} has no schema version")
    await pause_restored(connection)
    await forget_writers(connection)
    await prepare(connection)
    await _restore_key(connection, format_key)  # last, since it replaces RESTORING
    return count + 1


async def forget_writers(connection: Connection) -> None:
    """Delete the list of servers that wrote to the store, so that the restore is not reported as a loss of data."""
    for workspace in await _workspaces(connection):
        await connection.at(workspace).command("DEL", prefix(workspace) + KEYS["writers"].tail)


async def _restore_key(connection: Connection, key: _DumpedKey) -> None:
    """Write one dumped key, with its original expiry time if it had one."""
    arguments = (key.expires_ms, key.dumped, "REPLACE", "ABSTTL") if key.expires_ms > 0 else (0, key.dumped, "REPLACE")
    try:
        await connection.command("RESTORE", key.key, *arguments)
    except Internal as error:
        raise InvalidBackup(f"the store cannot restore {key.key!r}: {error.__cause__}") from None


async def _delete_all_but_format_key(connection: Connection) -> None:
    async for keys in scan(connection, "cb:{*}:*"):
        await asyncio.gather(*(connection.command("UNLINK", key) for key in keys if key != _FORMAT_KEY.encode()))


def _batches(source: Path) -> Iterator[list[_DumpedKey]]:
    """Read and validate the dumped keys of a file, and yield them in batches."""
    decode: Any = msgspec.msgpack.Decoder(_DumpedKey).decode
    batch: list[_DumpedKey] = []
    with source.open("rb") as file:
        while length := file.read(_LENGTH.size):
            try:
                key = decode(file.read(_LENGTH.unpack(length)[0]))
            except (msgspec.DecodeError, struct.error):
                raise InvalidBackup(f"{source.name} in this backup is damaged") from None
            if not _KEY.match(key.key):  # an external store may hold the data of others
                raise InvalidBackup(f"{source.name} in this backup has a key that does not belong to ClaudeBench")
            batch.append(key)
            if len(batch) == RESTORE_BATCH:
                yield batch
                batch = []
    yield batch


def convert_to_aof(snapshot_path: Path, data_dir: Path, folder_name: str, manifest_name: str) -> None:
    """Make a snapshot the base of an append-only file, from which an embedded store starts."""
    folder = data_dir / folder_name
    folder.mkdir(mode=0o700)
    base = "appendonly.aof.1.base.rdb"
    increment = "appendonly.aof.1.incr.aof"
    snapshot_path.replace(folder / base)
    (folder / increment).touch(mode=0o600)
    text = f"file {base} seq 1 type b\nfile {increment} seq 1 type i\n"
    fd = os.open(folder / manifest_name, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    with os.fdopen(fd, "w") as file:
        file.write(text)
