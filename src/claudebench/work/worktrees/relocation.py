"""Lets a worktree follow its repository, after the repository's folder was renamed or moved."""

from __future__ import annotations

import asyncio
import os
import re
import shutil
from contextlib import suppress
from typing import TYPE_CHECKING

from msgspec.structs import replace

from claudebench.base.machine.files import read_small
from claudebench.errors import ClaudeBenchError
from claudebench.work.model import WorkerMetadata, read_metadata
from claudebench.work.programs.sandbox.caches import SANDBOXES
from claudebench.work.programs.sandbox.sandbox import sandbox_folder
from claudebench.work.worktrees.leftovers import trim

if TYPE_CHECKING:
    from pathlib import Path

    from claudebench.client.generated.async_commands import AsyncCommands
    from claudebench.work.worktrees.directory import WorktreeDirectory

TASK_ID = re.compile(r"(t-\d+)(-\d+)?$")  # in a worktree's name


def find_former_path(git_dir: Path, path: Path) -> Path | None:
    """Return the place that git has recorded for a worktree, unless that is `path`."""
    recorded = _read_pointer(git_dir / "gitdir")
    if not recorded:
        return None
    former = (git_dir / recorded).parent
    return None if former.resolve() == path.resolve() else former


def is_orphan(path: Path, git_dir: Path) -> bool:
    """Return whether a folder is a worktree with the name of `git_dir`, and its repository was moved or deleted."""
    recorded_git_dir = _read_git_dir(path)
    return recorded_git_dir.name == git_dir.name and not recorded_git_dir.exists()


async def follow_repository(files: WorktreeDirectory) -> None:
    """Bring a worktree next to its repository with all its files, and repair git's links."""
    former = find_former_path(files.git_dir, files.path)
    if not former:
        return
    await asyncio.to_thread(_move, former, files)
    files.save(setup="")
    if files.is_intact:  # otherwise it is created again from its branch
        await files.finish_sanitising()
        await trim(files)  # installed packages have the former path in their files


async def report_new_path(server: AsyncCommands, former: Path, path: Path) -> None:
    """Correct the path that review and the dashboard show for a task's worktree, unless the former one still exists."""
    match = TASK_ID.search(path.name)
    if not match or await asyncio.to_thread(os.path.lexists, former):
        return
    with suppress(ClaudeBenchError):  # the task's next attempt also reports it
        task = await server.task.get(match[1])
        location = read_metadata(task).worktree
        if location and location.path == str(former):
            metadata = WorkerMetadata(worktree=replace(location, path=str(path)))
            await server.task.update(task.id, epoch=task.epoch, metadata=metadata.to_json())


def _move(former: Path, files: WorktreeDirectory) -> None:
    # The worktree of a repository that was only copied still has its own Git directory.
    is_ours = is_orphan(former, files.git_dir) or _read_git_dir(former).resolve() == files.git_dir.resolve()
    if not is_ours or os.path.lexists(files.path):
        return
    for source, destination in ((sandbox_folder(former), sandbox_folder(files.path)), (former, files.path)):
        if source.is_dir() and not destination.exists():
            _move_folder(source, destination)
    with suppress(OSError):
        if all(entry.name == SANDBOXES for entry in former.parent.iterdir()):  # only download caches are left
            shutil.rmtree(former.parent)


def _move_folder(source: Path, destination: Path) -> None:
    destination.parent.mkdir(parents=True, exist_ok=True)
    try:
        source.rename(destination)
    except OSError:  # it is on another disk
        # A half-copied worktree must not get the final name, because it would look like its task's change.
        arriving = destination.with_name(f".arriving-{destination.name}")
        shutil.rmtree(arriving, ignore_errors=True)
        shutil.copytree(source, arriving, symlinks=True)
        arriving.rename(destination)
        shutil.rmtree(source, ignore_errors=True)


def _read_git_dir(worktree: Path) -> Path:
    return worktree / _read_pointer(worktree / ".git").removeprefix("gitdir: ")


def _read_pointer(file: Path) -> str:
    return os.fsdecode(read_small(file) or b"").removesuffix("\n")
