"""Copies the data before a new build first starts on it, and rolls back if that start fails.

The file `build` names the build that last started. If the current build differs, the data is copied to
`backups/pending` while no store runs, so no newer engine or migration has touched it. A successful start renames that
folder. A server that still finds `backups/pending` knows that the last start was killed, and rolls back first. Each
copy is a complete data directory.
"""

from __future__ import annotations

import shutil
from contextlib import asynccontextmanager
from datetime import UTC, datetime
from typing import TYPE_CHECKING

from claudebench.agents.guard.rules.signature import SIGNATURES_FILE
from claudebench.base.machine.build import BUILD_FILE, RESTART, read_last_build, running_build
from claudebench.core.rollback.witness_file import WITNESS_FILE
from claudebench.core.store.datadir import APPEND_ONLY
from claudebench.core.store.fsync import flush_to_disk
from claudebench.core.store.server import EmbeddedStore
from claudebench.errors import ClaudeBenchError, SettingsError
from claudebench.server.backup.folders import sync_folder

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from contextlib import AsyncExitStack
    from pathlib import Path

    from claudebench.core.store.datadir import DataDir

BACKUPS = "backups"
BACKUPS_KEPT = 2
DATA_FILES = ("record.db", "record.db-wal", "engine.json", BUILD_FILE, WITNESS_FILE)
DATA = (APPEND_ONLY, *DATA_FILES)
KEYS = ("token", "hook-token", "audit.key", SIGNATURES_FILE)


@asynccontextmanager
async def reversible_start(data_dir: DataDir, started: AsyncExitStack) -> AsyncIterator[None]:
    """Wrap a server's start: copy the data if the build is new, and roll back to the copy if the block fails.

    The caller must hold the directory's lock. Closing `started` must stop everything that writes to the directory.

    Raises:
        SettingsError: the copy cannot be written, or the start of another build has failed.
    """
    path = data_dir.path
    pending = data_dir.path / BACKUPS / "pending"
    if pending.exists():
        await _roll_back(data_dir, pending)
    previous_build = read_last_build(path)
    if previous_build == running_build():
        yield
        return
    has_data = (path / "engine.json").exists()  # an embedded store has run here before
    if has_data:
        await _stop_orphan(data_dir)
        _save(path, pending)
    try:
        yield
        (path / BUILD_FILE).write_text(running_build())
    except BaseException as error:
        if not has_data:
            raise
        await started.aclose()
        await _roll_back(data_dir, pending)
        if not previous_build or not isinstance(error, Exception):
            raise
        reason = error.message if isinstance(error, ClaudeBenchError) else f"{type(error).__name__}: {error}"
        raise SettingsError(f"the update has failed, and the data is unchanged: {reason}") from error
    if has_data:
        _rename(pending, f"before-update-{datetime.now(UTC):%Y%m%dT%H%M%S.%f}")
        for old in list_backups(path)[:-BACKUPS_KEPT]:
            shutil.rmtree(old, ignore_errors=True)


def list_backups(data_dir: Path) -> list[Path]:
    """Return the copies from before updates, oldest first."""
    return sorted(data_dir.glob(f"{BACKUPS}/before-update-*"))


def _save(path: Path, pending: Path) -> None:
    """Copy the data and keys to the folder `pending`, which appears only when it is complete."""
    partial = pending.with_name("partial")
    shutil.rmtree(partial, ignore_errors=True)
    try:
        partial.mkdir(mode=0o700, parents=True)
        _copy(path, partial, (*DATA, *KEYS))
    except OSError as error:
        shutil.rmtree(partial, ignore_errors=True)
        raise SettingsError(
            f"the data cannot be copied to {pending.parent} before the update ({error.strerror}); "
            f"free disk space, then run: {RESTART}"
        ) from error
    _rename(partial, pending.name)


async def _roll_back(data_dir: DataDir, pending: Path) -> None:
    """Replace the data by the copy in `pending`, then delete the copy. This can be repeated after a crash."""
    await _stop_orphan(data_dir)
    shutil.rmtree(data_dir.path / APPEND_ONLY, ignore_errors=True)
    for name in (*DATA_FILES, "record.db-shm"):
        (data_dir.path / name).unlink(missing_ok=True)
    _copy(pending, data_dir.path, DATA)
    discarded = _rename(pending, "partial")  # first, so that a half-deleted copy is never restored
    shutil.rmtree(discarded)


async def _stop_orphan(data_dir: DataDir) -> None:
    """Stop an embedded store that has outlived its server, so that nothing writes to the data files."""
    if data_dir.is_store_running():  # its server was killed
        orphan = EmbeddedStore(data_dir)
        await orphan.start()  # attaches to the running store
        await orphan.stop()


def _copy(source: Path, target: Path, names: tuple[str, ...]) -> None:
    """Copy the named files and folders that exist, and flush them to disk."""
    for name in names:
        if (source / name).is_dir():
            (target / name).mkdir()
            _copy(source / name, target / name, tuple(child.name for child in (source / name).iterdir()))
        elif (source / name).exists():
            shutil.copy(source / name, target / name)
            with (target / name).open("rb") as file:
                flush_to_disk(file.fileno())
    sync_folder(target)


def _rename(folder: Path, name: str) -> Path:
    """Rename a folder within its parent, flush that to disk, and return the new path."""
    renamed = folder.rename(folder.with_name(name))
    sync_folder(folder.parent)
    return renamed
