"""Separates the uncommitted files that exist only in a task's worktree from the ones that can be created again."""

from __future__ import annotations

import asyncio
import os
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from claudebench.work.programs.eraser import discard
from claudebench.work.programs.sandbox.sandbox import sandbox_folder
from claudebench.work.worktrees.check_output import read_check_output
from claudebench.work.worktrees.temporary_folder import delete_temporary_folder

if TYPE_CHECKING:
    from claudebench.work.worktrees.directory import ListedFile, WorktreeDirectory


async def find_leftovers(files: WorktreeDirectory) -> list[str]:
    """Return the uncommitted paths that contain something other than caches and the output of setup and check."""
    listed = await files.list_files("--modified", "--directory")
    leftovers = await asyncio.to_thread(_select_unique, files, listed)
    if (files.path / ".git").is_dir():  # the agent has created a repository of its own
        leftovers.append(".git/")
    return leftovers


async def trim(files: WorktreeDirectory) -> None:
    """Delete a worktree's dependencies, caches and build output. The setup runs again if its task comes back."""
    files.attach()
    untracked = [file.path for file in await files.list_files("--directory") if file.is_untracked]
    files.save(setup="", stale_manifests=await files.list_manifests())
    await asyncio.to_thread(_delete_reproducible, files, untracked)
    files.save(is_trimmed=True)


def _select_unique(files: WorktreeDirectory, listed: list[ListedFile]) -> list[str]:
    contents = {file.path: files.task_files_in(file.path) for file in listed}
    untracked = [path for file in listed if file.is_untracked for path in contents[file.path]]
    reproducible = read_check_output(files).select_reproducible(untracked)
    return [name for name, paths in contents.items() if not reproducible.issuperset(paths)]


def _delete_reproducible(files: WorktreeDirectory, untracked: list[str]) -> None:
    names = [name for top in untracked for name in files.walk(top)]
    # A nested repository stays whole, because its own history decides which of its files matter.
    repositories = tuple(name.removesuffix(".git") for name in names if Path(name).name == ".git")
    from_check = read_check_output(files).select_reproducible(names)
    names = [name for name in names if not name.startswith(repositories)]
    caches = [files.path / name for name in names if files.is_cache(name)]
    discard([*caches, files.tools_dir, sandbox_folder(files.path) / "home"], files.path.parent)
    delete_temporary_folder(files.record.temporary_folder)
    for name in reversed(names):  # a folder comes after its content
        path = files.path / name
        if name in from_check or files.is_from_setup(name):
            delete = os.rmdir if not path.is_symlink() and path.is_dir() else os.unlink
            with suppress(OSError):  # a folder stays if it is not empty
                delete(path)
