"""Restores a backup: builds a new data directory next to the old one, then exchanges the two in one step.

The *store* is Redis or Valkey, which has the live state. The *record* is the SQL database, which has the history.
"""

from __future__ import annotations

import asyncio
import ctypes
import errno
import os
import shutil
from contextlib import AsyncExitStack, suppress
from datetime import UTC, datetime
from typing import TYPE_CHECKING

import msgspec

from claudebench.core.delivery.pause import pause_restored
from claudebench.core.domains.audit.keys import AUDIT_KEY_FILE as AUDIT_KEY
from claudebench.core.domains.audit.keys import read_keys
from claudebench.core.record.database import DatabaseAddress
from claudebench.core.store.address import StoreAddress
from claudebench.core.store.datadir import APPEND_ONLY, MANIFEST, DataDir
from claudebench.core.store.engine import find_engine
from claudebench.core.store.schema_version import OLDEST_VERSION, SCHEMA_VERSION
from claudebench.core.store.server import EmbeddedStore
from claudebench.errors import ClaudeBenchError, DataDirInUse, InvalidBackup, SettingsError
from claudebench.server.backup import archive
from claudebench.server.backup.access import AccessReset, RemovedMember, read_members, write_tokens
from claudebench.server.backup.folders import find_leftovers, sync_folder, temporary_folder
from claudebench.server.backup.record_copy import (
    RECORD_FILE,
    RECREATE_HINT,
    ROWS_FILE,
    check_rows,
    check_sqlite,
    delete_rows,
    restore_rows,
)
from claudebench.server.backup.store_copy import (
    KEYS_FILE,
    SNAPSHOT_FILE,
    TOO_OLD,
    check_empty,
    convert_to_aof,
    delete_keys,
    forget_writers,
    read_schema_version,
    restore_keys,
)
from claudebench.server.backup.take import ENGINE_FILE, HOOK_TOKEN_FILE, TOKEN_FILE, open_connection, read_engine

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from claudebench.base.settings import Settings
    from claudebench.server.backup.archive import BackupManifest

RECORD_MISMATCH_ERRORS = {
    "tables": "the record in this backup is a copy of PostgreSQL; choose an empty database with --database-url",
    "sqlite": "the record in this backup is an SQLite file; restore it without --database-url",
    "none": "this backup has no record; restore it without --database-url",
}
# Files that the temporary store leaves behind, which do not belong in the restored directory.
LOCAL_FILES = ("lock", "store.lock", "store.conf", "store.log", "store.sock", "reserve")
# Constants of renameat2(2).
RENAME_EXCHANGE = 2
AT_FDCWD = -100


class RestoreResult(msgspec.Struct, rename="camel"):
    """The result of a restore. `movedTo` is the new path of the previous data directory.

    `newTokens` names the token files that have a new token. `removedMembers` have no access until they are added again.
    """

    data_dir: str
    made_at: str
    version: str
    moved_to: str = ""
    new_tokens: list[str] = []
    removed_members: list[RemovedMember] = []


async def restore(
    source: Path,
    settings: Settings,
    report_progress: Callable[[int, int | None], None],
    *,
    force: bool = False,
    trust: bool = False,
) -> RestoreResult:
    """Restore a backup into the data directory, and into the store and database that the settings name.

    `trust` also permits a store engine with a known vulnerability in loading data.
    `report_progress` receives the bytes done so far and the total bytes, after each part.

    Raises:
        InvalidBackup: the backup is damaged, or does not fit this version, the store or the database.
        DataDirInUse: a server uses the data directory.
        SettingsError: the data directory is not empty and `force` is False.
    """
    target = DataDir(settings.data_dir)
    _check_unused(target, force=force)
    _check_manifest(archive.read_manifest(source), settings)
    if not trust:
        await _check_engine(settings)
    target.path.parent.mkdir(parents=True, exist_ok=True)
    await _clear_leftovers(target.path)
    with temporary_folder(target.path.parent, _temporary_prefix(target.path)) as new_dir:
        manifest = await asyncio.to_thread(archive.unpack, source, new_dir, report_progress)
        _check_manifest(manifest, settings)  # the file may have changed since
        await asyncio.to_thread(_check_parts, new_dir)
        await _check_targets_empty(new_dir, settings)
        new_tokens = write_tokens(new_dir, target.path, manifest.made_at)
        access = AccessReset()
        # For a server with an external store, an embedded one in its directory is out of date.
        if manifest.store.kind == "rdb" and (target.path / APPEND_ONLY).exists():
            with temporary_folder(target.path.parent, _temporary_prefix(target.path)) as scratch:
                access.current_members = await read_members(target.path, scratch)
        async with AsyncExitStack() as undo:
            await _build_data_dir(new_dir, manifest, settings, access, undo)
            try:
                if (target.path / "store.lock").exists():
                    await stop_orphan(target.path)
            except ClaudeBenchError:  # a damaged store is a reason to restore, not an obstacle
                if target.is_store_running():  # at its end, it would delete the socket of the new store
                    raise
            moved_to = _exchange(new_dir, target)
            undo.pop_all()  # success: keep the external rows and keys
    removed = [member for _, member in sorted(access.removed.items())]
    return RestoreResult(str(target.path), manifest.made_at, manifest.version, moved_to, new_tokens, removed)


def _check_unused(target: DataDir, *, force: bool) -> None:
    """Raise if a server uses the target directory, or if it has files and `force` is False."""
    if holder := target.find_holder():
        raise DataDirInUse(
            f"server {holder.pid} uses {target.path}; stop it first: claudebench stop --data-dir {target.path}",
            pid=holder.pid,
        )
    if not force and target.path.exists() and any(target.path.iterdir()):
        raise SettingsError(
            f"{target.path} is not empty; move it aside with --force, or choose another directory with --data-dir"
        )


def _check_manifest(manifest: BackupManifest, settings: Settings) -> None:
    """Raise InvalidBackup unless the backup fits this version, and the configured kinds of store and database."""
    store = manifest.store
    if store.format < OLDEST_VERSION:
        raise InvalidBackup(TOO_OLD)
    if store.format > SCHEMA_VERSION:
        raise InvalidBackup(
            f"the store in this backup has format {store.format}, but this version supports {SCHEMA_VERSION}; "
            "run: pip install --upgrade claudebench"
        )
    if settings.redis_url and store.kind == "rdb":
        raise InvalidBackup("this backup is of an embedded store; restore it without --redis-url")
    address = DatabaseAddress.from_settings(settings.database_url, settings.data_dir, embedded=not settings.redis_url)
    backup_is_postgres = manifest.record == "tables"
    target_is_postgres = bool(address and address.url)
    if backup_is_postgres != target_is_postgres:
        raise InvalidBackup(RECORD_MISMATCH_ERRORS.get(manifest.record, f"unknown kind of record: {manifest.record!r}"))
    names = {part.name for part in manifest.parts}
    store_file = {"rdb": SNAPSHOT_FILE, "keys": KEYS_FILE}.get(store.kind)
    if store_file not in names:
        raise InvalidBackup(f"the copy of the store ({store.kind!r}) is missing in this backup")


async def _check_engine(settings: Settings) -> None:
    """Check that the engine that will load the data has no known vulnerability there."""
    if settings.redis_url:
        async with open_connection(StoreAddress.from_url(settings.redis_url)) as connection:
            engine = await read_engine(connection)
    else:
        engine = find_engine()
    if not engine.loads_safely:
        raise InvalidBackup(
            f"{engine} has a known vulnerability, through which a manipulated backup can run code. Upgrade it, "
            "or repeat this with --trust if you made the backup yourself"
        )


def _check_parts(new_dir: Path) -> None:
    """Raise InvalidBackup if the unpacked SQLite file, a token or the audit key is unusable."""
    # A part with a valid checksum may have been damaged before the backup.
    if (new_dir / RECORD_FILE).exists():
        check_sqlite(new_dir / RECORD_FILE)
    for name in (TOKEN_FILE, HOOK_TOKEN_FILE):
        if (new_dir / name).exists() and not (new_dir / name).read_bytes().strip():
            raise InvalidBackup(f"the file {name} in this backup is empty")
    if (new_dir / AUDIT_KEY).exists():
        try:
            read_keys(new_dir / AUDIT_KEY)
        except SettingsError as error:
            reason = error.message.replace(f"{new_dir}/", "")
            raise InvalidBackup(f"the audit key in this backup is damaged: {reason}") from None


async def _check_targets_empty(new_dir: Path, settings: Settings) -> None:
    """Check that the external database and store answer and are empty, before anything is written there."""
    if settings.database_url and (new_dir / ROWS_FILE).exists():
        await check_rows(settings.database_url, new_dir / ROWS_FILE)
    if settings.redis_url:
        async with open_connection(StoreAddress.from_url(settings.redis_url)) as connection:
            await check_empty(connection)


async def _build_data_dir(
    new_dir: Path, manifest: BackupManifest, settings: Settings, access: AccessReset, undo: AsyncExitStack
) -> None:
    """Turn an unpacked backup into a data directory, and fill the external store and database if there are any."""
    if manifest.store.kind == "rdb":
        convert_to_aof(new_dir / SNAPSHOT_FILE, new_dir, APPEND_ONLY, MANIFEST)
        await _load_store(new_dir, access, keys=None)
    else:
        (new_dir / ENGINE_FILE).unlink(missing_ok=True)
        if not settings.redis_url:
            await _load_store(new_dir, access, new_dir / KEYS_FILE)
    await _restore_external(new_dir, settings, access, undo)
    for name in (*LOCAL_FILES, KEYS_FILE, ROWS_FILE):
        (new_dir / name).unlink(missing_ok=True)
    sync_folder(new_dir)


async def _restore_external(new_dir: Path, settings: Settings, access: AccessReset, undo: AsyncExitStack) -> None:
    """Fill the external database and store. `undo` removes the data again if a later step fails."""
    if settings.database_url and (new_dir / ROWS_FILE).exists():
        await restore_rows(settings.database_url, new_dir / ROWS_FILE)
        undo.push_async_callback(_undo_rows, settings.database_url)
    if settings.redis_url:
        address = StoreAddress.from_url(settings.redis_url)
        async with open_connection(address) as connection:
            await restore_keys(connection, new_dir / KEYS_FILE, access.apply)
        undo.push_async_callback(_undo_keys, address)


async def _undo_rows(url: str) -> None:
    """Delete the rows that a failed restore has written to the database at `url`."""
    try:
        await delete_rows(url)
    except ClaudeBenchError as error:
        raise InvalidBackup(
            f"the restore failed and left rows in the database at --database-url; {RECREATE_HINT}"
        ) from error


async def _undo_keys(address: StoreAddress) -> None:
    """Delete the keys that a failed restore has written to the external store."""
    try:
        async with open_connection(address) as connection:
            await delete_keys(connection)
    except ClaudeBenchError as error:
        raise InvalidBackup(
            f"the restore failed and left keys in the store at {address}; delete all keys that begin with cb:"
        ) from error


async def _load_store(new_dir: Path, access: AccessReset, keys: Path | None) -> None:
    """Run a temporary embedded store on the new directory, to check its data and prepare it for a server.

    `keys` is a file of dumped keys to load first. Event deliveries are left paused, so that the restored server does
    not repeat them unasked.
    """
    with DataDir(new_dir) as data_dir:
        store = EmbeddedStore(data_dir, durability="always", engine=find_engine())
        try:
            await store.start()
        except ClaudeBenchError as error:
            raise InvalidBackup(_engine_error_message(store.start_failure or error.message, data_dir.path)) from error
        try:
            async with open_connection(StoreAddress(socket=str(store.socket_path))) as connection:
                if keys:
                    await restore_keys(connection, keys, access.apply)
                else:
                    await access.apply(connection)
                await read_schema_version(connection)
                await connection.command("FUNCTION", "FLUSH")  # do not trust code from a snapshot
                await pause_restored(connection)
                await forget_writers(connection)
        finally:
            await store.stop()


def _engine_error_message(message: str, folder: Path) -> str:
    """Shorten the error of a failed store start to its first sentence, without the temporary folder's path."""
    # Leave out advice about the folder, which is deleted after the error.
    reason = message.replace(f"{folder}/", "")
    reason = reason.partition(f"{folder}")[0].partition(". ")[0]
    return f"the store engine cannot load the store in this backup: {reason}"


def _exchange(new_dir: Path, target: DataDir) -> str:
    """Exchange the new directory with the target; return the new path of the old one, '' if it was empty."""
    if not target.path.exists():
        new_dir.rename(target.path)
        sync_folder(target.path.parent)
        return ""
    with target:  # takes the directory's lock, which creates the file `lock`
        was_empty = {path.name for path in target.path.iterdir()} <= {"lock"}
        _swap_directories(new_dir, target.path)
        sync_folder(target.path.parent)
        if was_empty:
            return ""
        stamp = datetime.now(UTC).strftime("%Y%m%dT%H%M%S.%f")
        aside = target.path.with_name(f"{target.path.name}.replaced-{stamp}")
        new_dir.rename(aside)  # since the exchange, this is the old directory
        return str(aside)


def _swap_directories(first: Path, second: Path) -> None:
    """Exchange the names of two directories, atomically if the system supports it."""
    libc = ctypes.CDLL(None, use_errno=True)
    with suppress(AttributeError):  # this libc has no renameat2
        if libc.renameat2(AT_FDCWD, os.fsencode(first), AT_FDCWD, os.fsencode(second), RENAME_EXCHANGE) == 0:
            return
        code = ctypes.get_errno()
        if code not in (errno.ENOSYS, errno.EINVAL, errno.ENOTSUP):
            raise OSError(code, os.strerror(code), str(second))
    aside = second.with_name(f"{second.name}.swapping")
    second.rename(aside)
    first.rename(second)
    aside.rename(first)


def _temporary_prefix(target: Path) -> str:
    return f".{target.name}.restoring-"


async def _clear_leftovers(target: Path) -> None:
    """Delete the directories of killed restores, and stop their stores."""
    for path in find_leftovers(target.parent, _temporary_prefix(target)):
        with suppress(ClaudeBenchError, OSError):
            await stop_orphan(path)
            shutil.rmtree(path, ignore_errors=True)


async def stop_orphan(path: Path) -> bool:
    """Stop the store that a killed process has left in a data directory. Return whether there was one."""
    with DataDir(path) as data_dir:
        if not data_dir.is_store_running():
            return False
        orphan = EmbeddedStore(data_dir)
        await orphan.start()  # attaches to the running store
        await orphan.stop()
    return True
