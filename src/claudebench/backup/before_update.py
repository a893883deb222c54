"""Copies the data before another build first starts on it, and puts it back if that start fails.

The files are copied while no store runs, so no newer engine or migration has touched them. The file `build` names the
build that last started. A start ends by renaming `backups/pending`; a server of any build that finds this folder puts
it back first, so a killed start is also undone. Each kept folder is a data directory of its own.
"""

from __future__ import annotations

import shutil
from contextlib import asynccontextmanager
from datetime import UTC, datetime
from typing import TYPE_CHECKING

from claudebench.backup.folders import sync_folder
from claudebench.core.rollback.witness_file import WITNESS_FILE
from claudebench.core.store.datadir import APPEND_ONLY
from claudebench.core.store.fsync import flush_to_disk
from claudebench.core.store.server import EmbeddedStore
from claudebench.errors import ClaudeBenchError, SettingsError
from claudebench.guard.rules.signature import SIGNATURES_FILE
from claudebench.machine.build import BUILD_FILE, RESTART, read_last_build, running_build

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from contextlib import AsyncExitStack
    from pathlib import Path

    from claudebench.core.store.datadir import DataDir

BACKUPS = "backups"
KEPT = 2
DATA = (APPEND_ONLY, "record.db", "record.db-wal", "engine.json", BUILD_FILE, WITNESS_FILE)
KEYS = ("token", "hook-token", "audit.key", SIGNATURES_FILE)


@asynccontextmanager
async def reversible_start(data_dir: DataDir, started: AsyncExitStack) -> AsyncIterator[None]:
    """Enclose the start of a server in a locked directory. Closing `started` must stop all that writes there.

    Raises:
        SettingsError: the copy cannot be written, or the start of another build has failed.
    """
    path = data_dir.path
    pending = data_dir.path / BACKUPS / "pending"
    if pending.exists():
        await _put_back(data_dir, pending)
    former = read_last_build(path)
    if former == running_build():
        yield
        return
    if has_data := (path / "engine.json").exists():
        await _stop_orphan(data_dir)
        _save(path, pending)
    try:
        yield
        (path / BUILD_FILE).write_text(running_build())
    except BaseException as error:
        if not has_data:
            raise
        await started.aclose()
        await _put_back(data_dir, pending)
        if not former or not isinstance(error, Exception):
            raise
        reason = error.message if isinstance(error, ClaudeBenchError) else f"{type(error).__name__}: {error}"
        raise SettingsError(f"the update has failed, and the data is unchanged: {reason}") from error
    if has_data:
        _rename(pending, f"before-update-{datetime.now(UTC):%Y%m%dT%H%M%S.%f}")
        for old in list_backups(path)[:-KEPT]:
            shutil.rmtree(old, ignore_errors=True)


def list_backups(data_dir: Path) -> list[Path]:
    """Return the copies from before updates, oldest first."""
    return sorted(data_dir.glob(f"{BACKUPS}/before-update-*"))


def _save(path: Path, pending: Path) -> None:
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


async def _put_back(data_dir: DataDir, pending: Path) -> None:
    """Replace the data by the copy. This can be repeated after a crash."""
    await _stop_orphan(data_dir)
    shutil.rmtree(data_dir.path / APPEND_ONLY, ignore_errors=True)
    for name in (*DATA[1:], "record.db-shm"):
        (data_dir.path / name).unlink(missing_ok=True)
    _copy(pending, data_dir.path, DATA)
    shutil.rmtree(_rename(pending, "partial"))


async def _stop_orphan(data_dir: DataDir) -> None:
    if data_dir.is_store_running():  # its server was killed
        orphan = EmbeddedStore(data_dir)
        await orphan.start()
        await orphan.stop()


def _copy(source: Path, target: Path, names: tuple[str, ...]) -> None:
    for name in names:
        if (source / name).is_dir():
            (target / name).mkdir()
            _copy(source / name, target / name, tuple(each.name for each in (source / name).iterdir()))
        elif (source / name).exists():
            shutil.copy(source / name, target / name)
            with (target / name).open("rb") as file:
                flush_to_disk(file.fileno())
    sync_folder(target)


def _rename(folder: Path, name: str) -> Path:
    renamed = folder.rename(folder.with_name(name))
    sync_folder(folder.parent)
    return renamed
