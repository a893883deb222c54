"""Creates a backup of a running server or of a data directory that is not in use.

The *store* is Redis or Valkey, which has the live state. The *record* is the SQL database, which has the history.
"""

from __future__ import annotations

import asyncio
import shutil
from contextlib import asynccontextmanager
from dataclasses import dataclass
from typing import TYPE_CHECKING

from claudebench import __version__
from claudebench.agents.guard.rules.signature import SIGNATURES_FILE as SIGNATURES
from claudebench.base.machine.membership import find_membership
from claudebench.core.domains.audit.keys import AUDIT_KEY_FILE as AUDIT_KEY
from claudebench.core.record.database import DATABASE_NONE, DatabaseAddress
from claudebench.core.store.address import StoreAddress
from claudebench.core.store.datadir import DataDir
from claudebench.core.store.engine import StoreEngine, parse_engine
from claudebench.core.store.factory import create_connection
from claudebench.core.store.server import EmbeddedStore
from claudebench.core.telemetry.timestamps import now
from claudebench.errors import SettingsError
from claudebench.server.backup import archive
from claudebench.server.backup.archive import BackupManifest, StoreCopy
from claudebench.server.backup.folders import find_leftovers, temporary_folder
from claudebench.server.backup.record_copy import copy_rows, copy_sqlite
from claudebench.server.backup.store_copy import dump_keys, has_record, read_schema_version, save_snapshot

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Iterator
    from pathlib import Path

    from claudebench.base.settings import Settings
    from claudebench.core.store.connection import Connection

TOKEN_FILE = "token"  # noqa: S105 - a file name
HOOK_TOKEN_FILE = "hook-token"  # noqa: S105 - a file name
ENGINE_FILE = "engine.json"
TEMPORARY_PREFIX = ".claudebench-backup-"
REPLY_TIMEOUT_S = 120.0  # a reply may hold a whole workspace


@dataclass(frozen=True, slots=True)
class BackupSource:
    """A store to copy. `data_dir` is the directory of an embedded store, None for an external one."""

    connection: Connection
    data_dir: Path | None


async def create_backup(
    settings: Settings, target: Path, report_progress: Callable[[int, int | None], None], *, overwrite: bool = False
) -> tuple[BackupManifest, list[str]]:
    """Write a backup to `target`; return its manifest and warnings about missing parts.

    `report_progress` receives the bytes done so far and the total bytes, after each part.

    Raises:
        ClaudeBenchError: there is no data, or it cannot be read.
    """
    archive.check_target(target, overwrite=overwrite)
    for leftover in find_leftovers(target.parent, TEMPORARY_PREFIX):
        shutil.rmtree(leftover, ignore_errors=True)
    with temporary_folder(target.parent, TEMPORARY_PREFIX) as folder:
        record = await _copy_record(settings, folder)  # before the store, so that the record is never ahead
        async with _open_source(settings) as source:
            store = await _copy_store(source, folder)
            is_recorded = await has_record(source.connection)
        _copy_key_files(settings, folder)
        parts = await asyncio.to_thread(archive.describe_parts, folder)
        manifest = BackupManifest(archive.FORMAT, __version__, now(), store, record, parts)
        await asyncio.to_thread(archive.write, target, manifest, folder, report_progress, overwrite=overwrite)
    part_names = {part.name for part in parts}
    return manifest, list(_missing_part_warnings(part_names, record, settings, is_recorded=is_recorded))


def _missing_part_warnings(names: set[str], record: str, settings: Settings, *, is_recorded: bool) -> Iterator[str]:
    """Yield a warning for each important part that a backup lacks.

    `names` are the backup's files, and `record` is the result of `_copy_record`. `is_recorded` is whether a server ever
    kept an SQL record for this store.
    """
    if record == "none" and is_recorded and settings.database_url != DATABASE_NONE:
        yield (
            "the backup has NO RECORD and no audit, but this store had one. Repeat it with the server's "
            "--database-url, or with --database-url none if you no longer need the record"
        )
    if is_recorded and AUDIT_KEY not in names:
        yield (
            f"the backup has NO AUDIT KEY, because {settings.audit_key_path} does not exist. A server restored from it "
            "will not start. Set CLAUDEBENCH_AUDIT_KEY_FILE and repeat the backup"
        )
    if TOKEN_FILE not in names:
        yield (
            f"the backup has no operator token, because {settings.data_dir / TOKEN_FILE} does not exist. A restored "
            "server creates a new one"
        )


async def _copy_record(settings: Settings, folder: Path) -> str:
    """Copy the SQL record into the folder, and return its kind: `tables` (PostgreSQL), `sqlite` or `none`."""
    address = DatabaseAddress.from_settings(settings.database_url, settings.data_dir, embedded=not settings.redis_url)
    if address and address.url:
        await copy_rows(address.url, folder)
        return "tables"
    if address is None or address.file is None or not address.file.exists():
        return "none"
    await asyncio.to_thread(copy_sqlite, address.file, folder)
    return "sqlite"


async def _copy_store(source: BackupSource, folder: Path) -> StoreCopy:
    """Copy an embedded store as a snapshot, or an external one key by key. Return its entry for the manifest."""
    engine = await read_engine(source.connection)
    name = engine.name
    version = ".".join(map(str, engine.version))
    schema_version = await read_schema_version(source.connection)
    if source.data_dir:
        await save_snapshot(source.connection, source.data_dir, folder)
        return StoreCopy("rdb", name, version, schema_version, keys=0)
    _, count = await dump_keys(source.connection, folder)
    return StoreCopy("keys", name, version, schema_version, count)


async def read_engine(connection: Connection) -> StoreEngine:
    """Return the engine of a running store."""
    info = (await connection.command("INFO", "server")).decode(errors="replace")
    return parse_engine(dict(line.split(":", 1) for line in info.splitlines() if ":" in line))


def _copy_key_files(settings: Settings, folder: Path) -> None:
    """Copy the tokens, the audit key, the rule signatures and the engine's description, where they exist."""
    paths = {name: settings.data_dir / name for name in (TOKEN_FILE, HOOK_TOKEN_FILE, SIGNATURES, ENGINE_FILE)}
    for name, path in (paths | {AUDIT_KEY: settings.audit_key_path}).items():
        if path.exists():
            shutil.copyfile(path, folder / name)


@asynccontextmanager
async def _open_source(settings: Settings) -> AsyncIterator[BackupSource]:
    """Open the external store, the store of the running server, or a store started for the backup."""
    if settings.redis_url:
        async with open_connection(StoreAddress.from_url(settings.redis_url)) as connection:
            yield BackupSource(connection, data_dir=None)
        return
    data_dir = DataDir(settings.data_dir)
    if holder := data_dir.find_holder():
        if not holder.store_socket or not holder.url:
            raise SettingsError(f"the server of {data_dir.path} is still starting; try again in a moment")
        async with open_connection(StoreAddress(socket=holder.store_socket)) as connection:
            yield BackupSource(connection, data_dir.path)
        return
    if not (data_dir.path / ENGINE_FILE).exists():
        if joined := find_membership():
            raise SettingsError(f"{data_dir.path} has no data; the server {joined.url} is backed up by its owner")
        raise SettingsError(f"{data_dir.path} has no data; choose another directory with --data-dir")
    # No server is running. Lock the data directory, so that none starts while the backup uses its store.
    with data_dir:
        store = EmbeddedStore(data_dir)
        await store.start()
        try:
            async with open_connection(StoreAddress(socket=str(store.socket_path))) as connection:
                yield BackupSource(connection, data_dir.path)
        finally:
            await store.stop()


@asynccontextmanager
async def open_connection(address: StoreAddress) -> AsyncIterator[Connection]:
    """Connect to a store for the duration of a block, with a timeout for large replies."""
    connection = create_connection(address, timeout_s=REPLY_TIMEOUT_S)
    await connection.open()
    try:
        yield connection
    finally:
        await connection.close()
