"""Runs the check on a commit, in a worktree in which no agent runs."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from claudebench.work.model import CheckResult
from claudebench.work.worktrees.build_caches import BuildCaches
from claudebench.work.worktrees.check import SetupFailed
from claudebench.work.worktrees.directory import MANIFESTS, erase

if TYPE_CHECKING:
    from claudebench.machine.project import Project
    from claudebench.work.worktrees.directory import ListedFile, WorktreeDirectory


async def check_commit(files: WorktreeDirectory, project: Project, commit: str) -> CheckResult:
    """Bring the check worktree to a commit, set it up if necessary, and run the check."""
    included = await files.checkout.included_files()
    digest = await files.setup_digest(project, commit, included)
    caches = BuildCaches(files)
    is_ready = False
    if _is_intact(files):
        files.attach()
        listed = await files.list_files("--directory")
        await caches.set_aside([file.path for file in listed if file.is_untracked])
        is_ready = digest == files.record.setup and await _reuse(files, listed, commit)
    if not is_ready:
        await files.delete()  # a setup would leave the packages of another commit installed
        await files.move_to(commit, base=commit)
        try:
            await files.set_up(project, digest, included, task_files=[], on_output=lambda _: None)
        except SetupFailed as error:
            return CheckResult("failed", error.command, output=error.output, timed_out=error.timed_out)
    await asyncio.to_thread(caches.put_back)
    return await files.run(project.check, project, lambda _: None)


def _is_intact(files: WorktreeDirectory) -> bool:
    """Return whether a worktree exists, and its last move was finished."""
    return (files.path / ".git").is_file() and not files.path.is_symlink() and not files.record.moving_to


async def _reuse(files: WorktreeDirectory, listed: list[ListedFile], commit: str) -> bool:
    """Delete the `listed` files of the last check, and move to a commit. Return False if that is not enough."""

    def delete_new_files() -> None:
        paths = [path for file in listed for path in files.walk(file.path)]
        for path in paths:
            if path not in files.record.setup_files:
                erase(files.path / path)

    await asyncio.to_thread(delete_new_files)
    await files.move_to(commit)
    if not all(file.is_untracked or file.is_ordinary for file in listed):  # the last check has changed the index
        return False
    # The setup's output must be intact. Manifests are exempt, because the move resets a lock file that it rewrote.
    setup_output = [path for path in files.record.setup_files if not MANIFESTS.search(path)]
    return await asyncio.to_thread(lambda: all(files.is_from_setup(path) for path in setup_output))
