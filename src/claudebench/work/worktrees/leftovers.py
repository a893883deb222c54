"""Separates the uncommitted files that exist only in a task's worktree from the ones that can be created again."""

from __future__ import annotations

import asyncio
import os
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from claudebench.work.programs.eraser import discard
from claudebench.work.programs.sandbox.sandbox import sandbox_folder
from claudebench.work.worktrees.check import SetupFailed
from claudebench.work.worktrees.check_output import read_check_output
from claudebench.work.worktrees.temporary_folder import delete_temporary_folder

if TYPE_CHECKING:
    from collections.abc import Callable

    from claudebench.work.worktrees.directory import ListedFile, WorktreeDirectory

STARTS_AFRESH = b"[ClaudeBench: the setup has failed in a used worktree. It runs again without its earlier files]\n"


async def find_leftovers(files: WorktreeDirectory) -> list[str]:
    """Return the uncommitted paths that contain something other than caches and the output of setup and check."""
    listed = await files.list_files("--modified", "--directory")
    leftovers = await asyncio.to_thread(_select_unique, files, listed)
    if (files.path / ".git").is_dir():  # the agent has created a repository of its own
        leftovers.append(".git/")
    return leftovers


async def trim(files: WorktreeDirectory) -> None:
    """Delete a worktree's dependencies, caches and build output. The setup runs again if its task comes back."""
    await undo_setup(files)
    await asyncio.to_thread(delete_temporary_folder, files.record.temporary_folder)
    files.save(is_trimmed=True)


async def undo_setup(files: WorktreeDirectory) -> None:
    """Delete what setups and checks have created, so that the next setup starts as in a new worktree."""
    files.attach()
    untracked = [file.path for file in await files.list_files("--directory") if file.is_untracked]
    files.save(setup="", stale_manifests=await files.list_manifests())
    if files.record.task_files is not None:  # an interrupted setup has not recorded its files
        files.save(setup_files=await asyncio.to_thread(files.stamp_files, untracked, set(files.record.task_files)))
    await asyncio.to_thread(_delete_reproducible, files, untracked)


async def undo_interrupted_setup(files: WorktreeDirectory) -> None:
    """Delete what a killed setup has created, and restore what it has changed, so that neither counts as work."""
    await undo_setup(files)
    await _restore_tracked_files(files)


async def set_up_again(
    files: WorktreeDirectory,
    digest: str,
    included: list[str],
    task_files: list[str],
    on_output: Callable[[bytes], None],
) -> None:
    """Run the setup in a used worktree. It is only known to work in a new one, so after a failure it starts afresh."""

    async def try_setup() -> None:
        try:
            await files.set_up(digest, included, task_files, on_output)
        except SetupFailed:
            await _restore_tracked_files(files)
            raise

    try:
        await try_setup()
    except SetupFailed as error:
        if error.timed_out or any(map(files.has_markers, files.record.stale_manifests)):  # it would fail again
            raise
        on_output(STARTS_AFRESH)
        await undo_setup(files)
        await try_setup()


async def _restore_tracked_files(files: WorktreeDirectory) -> None:
    """Undo a setup's edits. The task's work is committed before each setup, so the index has all of it."""
    listed = await files.list_files("--modified")
    if paths := {file.path for file in listed if file.is_modified and not file.is_submodule}:
        await files.git.run("checkout-index", "--force", "-z", "--stdin", stdin=os.fsencode("\0".join(paths)))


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
    for name in reversed(names):  # a folder comes after its content
        path = files.path / name
        if name in from_check or files.is_from_setup(name):
            delete = os.rmdir if not path.is_symlink() and path.is_dir() else os.unlink
            with suppress(OSError):  # a folder stays if it is not empty
                delete(path)
