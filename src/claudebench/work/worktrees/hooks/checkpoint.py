"""Undoes what hooks have done to a worktree, also after the worker was killed while they ran."""

from __future__ import annotations

import asyncio
import filecmp
import json
import shutil
from contextlib import suppress
from typing import TYPE_CHECKING, NamedTuple

from claudebench.base.machine.files import erase
from claudebench.work.worktrees.hooks.file_versions import update_unedited

if TYPE_CHECKING:
    from collections.abc import Iterable
    from pathlib import Path

    from claudebench.work.model import Snapshot
    from claudebench.work.worktrees.directory import WorktreeDirectory

# Both are kept in the worktree's folder below the user's `.git/worktrees`.
CHECKPOINT = "before-hooks.json"
SAVED_DOT_GIT = "before-hooks.git"


class WorktreeCheckpoint(NamedTuple):
    """A worktree before its hooks ran: its snapshot, its other paths, and the setup's unchanged output."""

    base: str
    commit: str
    untracked: list[str]
    setup_files: list[str]


async def save_checkpoint(files: WorktreeDirectory, snapshot: Snapshot) -> None:
    """Record the state of a worktree whose work is saved in `snapshot`, and make `.git` an empty directory."""
    setup_files = await asyncio.to_thread(lambda: list(filter(files.is_from_setup, files.record.setup_files)))
    checkpoint = WorktreeCheckpoint(snapshot.base, snapshot.commit, await _list_untracked(files), setup_files)
    temporary = files.git_dir / f"{CHECKPOINT}.new"
    temporary.write_text(json.dumps(checkpoint))
    temporary.replace(files.git_dir / CHECKPOINT)
    shutil.move(files.path / ".git", files.git_dir / SAVED_DOT_GIT)
    (files.path / ".git").mkdir()


def find_hook_git_dir(files: WorktreeDirectory) -> Path:
    """Return where the hooks' git directory is stored. A sandbox mounts it, so that git outside never reads it."""
    return files.sandbox.folder / "hook-git" if files.sandbox else files.path / ".git"


async def restore_checkpoint(files: WorktreeDirectory, *, is_after_kill: bool = False) -> None:
    """Return the worktree to its checkpoint, if it has one. Each step can be repeated after a kill."""
    file = files.git_dir / CHECKPOINT
    if not file.exists():
        return
    checkpoint = WorktreeCheckpoint(*json.loads(file.read_text()))
    has_stash = (find_hook_git_dir(files) / "refs" / "stash").exists()
    if (files.git_dir / SAVED_DOT_GIT).exists():
        erase(files.path / ".git")
        shutil.move(files.git_dir / SAVED_DOT_GIT, files.path / ".git")
    if files.record.state.is_open_to_user:
        # The user's edits cannot be told from a hook's, so both stay, as after `git commit`.
        files.attach()
        # Files that are back at the base are restored, because a hook's stash is deleted with its git directory.
        # After a kill, the user has had time to revert them on purpose.
        if has_stash or not is_after_kill:
            await update_unedited(files, checkpoint.base, checkpoint.commit)
        new_paths = set(await _list_untracked(files)).difference(checkpoint.untracked)
        await asyncio.to_thread(_delete_copied_scripts, files, new_paths)
    else:
        await files.move_to(checkpoint.commit)
        for path in set(await _list_untracked(files)).difference(checkpoint.untracked):
            await asyncio.to_thread(erase, files.path / path)
    await asyncio.to_thread(_restamp_setup_files, files, checkpoint)
    file.unlink()


def _delete_copied_scripts(files: WorktreeDirectory, new_paths: Iterable[str]) -> None:
    """Delete the hooks' files that were copied from the user's checkout, so that they do not join the change."""
    for path in new_paths:
        copy = files.path / path
        with suppress(OSError):  # the checkout has no such file
            if not copy.is_symlink() and filecmp.cmp(copy, files.checkout.top / path, shallow=False):
                copy.unlink()


def _restamp_setup_files(files: WorktreeDirectory, checkpoint: WorktreeCheckpoint) -> None:
    # Output of the setup that a hook has rewritten must not count as the agent's work. The next setup repairs it.
    if rewritten := [path for path in checkpoint.setup_files if not files.is_from_setup(path)]:
        files.save(setup="", setup_files=files.record.setup_files | files.stamp_files(rewritten, set()))


async def _list_untracked(files: WorktreeDirectory) -> list[str]:
    """Return all untracked and ignored paths, without the content of caches."""
    names = [file.path for file in await files.list_files("--directory") if file.is_untracked]
    return await asyncio.to_thread(lambda: [path for name in names for path in files.walk(name)])
