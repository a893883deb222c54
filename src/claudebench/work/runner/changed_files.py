"""Reports the files that a running agent has changed, for the task's page.

The list comes from git, because hooks do not see what a shell command writes, and plain programs have no hooks.
"""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager, suppress
from typing import TYPE_CHECKING

from claudebench.errors import ClaudeBenchError
from claudebench.work.git.command import GitError
from claudebench.work.model import TaskFiles, WorkerMetadata, fit, read_metadata
from claudebench.work.programs.runner import TaskInterrupted

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from claudebench.work.runner.attempt import CodingAttempt
    from claudebench.work.worktrees.worktrees import Worktree

POLL_S = 2.0
PAUSE_FACTOR = 20  # in a large repository, git runs for at most a twentieth of the time
REPORT_WITHIN_S = 10.0
PATHS_MAX = 30
PATH_BYTES_MAX = 200


@asynccontextmanager
async def reporting_changed_files(attempt: CodingAttempt, worktree: Worktree) -> AsyncIterator[None]:
    """Keep the task's list of changed files up to date during the block. A very short block reports nothing."""
    now_s = asyncio.get_running_loop().time
    began_s = now_s()
    polling = asyncio.create_task(_poll(attempt, worktree))
    try:
        yield
    finally:
        polling.cancel()
        await asyncio.wait([polling])
    if now_s() - began_s > POLL_S:  # the page shows this list until the check has ended
        await _report(attempt, worktree)


async def _poll(attempt: CodingAttempt, worktree: Worktree) -> None:
    now_s = asyncio.get_running_loop().time
    took_s = 0.0
    while True:
        await asyncio.sleep(max(POLL_S, took_s * PAUSE_FACTOR))
        began_s = now_s()
        await _report(attempt, worktree)
        took_s = now_s() - began_s


async def _report(attempt: CodingAttempt, worktree: Worktree) -> None:
    """Store the list if it has changed. It is only for display, so a failure must not end the attempt."""
    with suppress(ClaudeBenchError, GitError, OSError, TaskInterrupted):
        async with asyncio.timeout(REPORT_WITHIN_S):
            paths = await worktree.list_changed()
            shown = [fit(attempt.job.mask(path), PATH_BYTES_MAX, keep_end=True) for path in paths[:PATHS_MAX]]
            files = TaskFiles(shown, len(paths)) if paths else None
            if files != (read_metadata(attempt.job.task).changed_files or None):
                await attempt.save_metadata(WorkerMetadata(changed_files=files))
