"""The worktrees of previews: `shop.worktrees/try-1`, `try-2` and so on.

Each is deleted when its preview ends, or after a kill by the next process that runs previews. Nobody can know whether
the user or the application has changed a file there, so all edits are saved first.
"""

from __future__ import annotations

import asyncio
import secrets
from contextlib import asynccontextmanager
from itertools import count
from typing import TYPE_CHECKING, NamedTuple

from claudebench.base.machine.files import erase
from claudebench.work.worktrees.directory import RECORDS
from claudebench.work.worktrees.leftovers import trim
from claudebench.work.worktrees.tracked_files import name_files
from claudebench.work.worktrees.worktrees import Worktree

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable
    from pathlib import Path

    from claudebench.work.git.command import Git
    from claudebench.work.worktrees.directory import WorktreeDirectory
    from claudebench.work.worktrees.worktrees import Worktrees

PREFIX = "try-"
OWNER = "preview"  # a task's worktree has the task's creation time in this place


class SavedEdits(NamedTuple):
    """The paths that were changed in a preview. They are in the last commits of `branch`, or else in `folder`."""

    paths: list[str]
    branch: str = ""
    folder: Path | None = None

    def __str__(self) -> str:
        place = f"on the branch {self.branch}" if self.branch else f"in {self.folder}"
        return f"the preview's edits of {name_files(self.paths)} are saved {place}"


@asynccontextmanager
async def open_worktree(
    worktrees: Worktrees, commit: str, on_output: Callable[[bytes], None], on_edits: Callable[[SavedEdits], None]
) -> AsyncIterator[Worktree]:
    """Yield a new worktree in which the setup has run. Raises `SetupFailed`, `GitError` or `OSError`."""
    for number in count(1):
        async with _lock(worktrees, f"{PREFIX}{number}", on_output) as worktree:
            if not worktree or not worktree.is_new:
                continue
            try:
                await worktree.open(commit)
                yield worktree
            finally:
                await _delete(worktree, on_edits)
            return


async def delete_abandoned(worktrees: Worktrees, on_edits: Callable[[SavedEdits], None]) -> None:
    """Delete the worktrees of previews whose process was killed."""
    for record_file in sorted((worktrees.checkout.common_dir / RECORDS).glob(f"{PREFIX}*.json")):
        async with _lock(worktrees, record_file.stem, on_output=lambda _: None) as worktree:
            if worktree:
                await _delete(worktree, on_edits)


@asynccontextmanager
async def _lock(worktrees: Worktrees, name: str, on_output: Callable[[bytes], None]) -> AsyncIterator[Worktree | None]:
    async with worktrees.lock(name, f"claudebench/{name}", OWNER, wait=False) as files:
        yield Worktree(files, change_id="", on_output=on_output) if files else None


async def _delete(worktree: Worktree, on_edits: Callable[[SavedEdits], None]) -> None:
    edits = await _save_edits(worktree) if worktree.base else None
    await worktree.delete()
    if edits:
        on_edits(edits)


async def _save_edits(worktree: Worktree) -> SavedEdits | None:
    files = worktree.files
    nested = await _list_changed_repositories(files) if files.is_intact else []
    if nested:  # no commit can hold their files
        await trim(files)
        folder = files.path.rename(files.path.with_name(f"{PREFIX}edits-{secrets.token_hex(4)}"))
        erase(folder / ".git")
        return SavedEdits(nested, folder=folder)
    base, commit = await worktree.snapshot()
    if commit == base:
        return None
    git = files.checkout.git
    return SavedEdits(await git.changed_paths(base, commit), await _keep_on_branch(git, commit))


async def _list_changed_repositories(files: WorktreeDirectory) -> list[str]:
    """Return the submodules and nested repositories with files that the setup has not written."""
    files.attach()
    listed = await files.list_files("--exclude-standard")
    nested = [file.path for file in listed if file.is_submodule or file.path.endswith("/")]
    return await asyncio.to_thread(lambda: [path for path in nested if files.task_files_in(path)])


async def _keep_on_branch(git: Git, commit: str) -> str:
    """Return a branch with a commit's files. An application that always writes the same files gets only one."""
    tree = await git.resolve(f"{commit}^{{tree}}")
    branch = f"claudebench/{PREFIX}edits-{tree[:8]}"
    existing_tree = await git.resolve(f"refs/heads/{branch}^{{tree}}")
    if existing_tree == tree:
        return branch
    if existing_tree:  # the user has continued there
        branch += f"-{commit[:8]}"
    await git.set_ref(f"refs/heads/{branch}", commit)
    return branch
