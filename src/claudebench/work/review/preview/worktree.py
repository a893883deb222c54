"""The worktrees of previews: `shop.worktrees/try-1`, `try-2` and so on.

Each is deleted when its preview ends, or after a kill by the next process that runs previews. Nobody can know whether
the user or the application has changed a file there, so all edits are saved on a branch first.
"""

from __future__ import annotations

from contextlib import asynccontextmanager
from itertools import count
from typing import TYPE_CHECKING, NamedTuple

from claudebench.client.worker.job import FailTask
from claudebench.errors import Conflict
from claudebench.work.worktrees.directory import RECORDS
from claudebench.work.worktrees.tracked_files import name_files
from claudebench.work.worktrees.worktrees import Worktree

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable

    from claudebench.work.worktrees.worktrees import Worktrees

PREFIX = "try-"
OWNER = "preview"  # a task's worktree has the task's creation time in this place


class SavedEdits(NamedTuple):
    """The files that were changed in a preview, and the branch whose last commits have them."""

    branch: str
    paths: list[str]

    def __str__(self) -> str:
        return f"the edits of {name_files(self.paths)} in a preview are saved on the branch {self.branch}"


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
    try:
        base, commit = await worktree.snapshot()
    except FailTask:
        raise Conflict(f"{worktree.path} is kept, because it has a changed submodule; delete that folder") from None
    if commit == base:
        return None
    git = worktree.files.checkout.git
    tree = await git.resolve(f"{commit}^{{tree}}")
    branch = f"claudebench/{PREFIX}edits-{tree[:8]}"  # an application that always writes the same gets one branch
    await git.set_ref(f"refs/heads/{branch}", commit)
    return SavedEdits(branch, await git.changed_paths(base, commit))
