"""Frees the disk space of worktrees whose tasks are unlikely to continue. Their work stays."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager, suppress
from typing import TYPE_CHECKING

from claudebench.errors import ClaudeBenchError, NotFound
from claudebench.work.git.command import GitError
from claudebench.work.model import is_taken_over

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from claudebench.client.async_client import AsyncClient
    from claudebench.work.worktrees.worktrees import StoredWorktree, Worktrees

TRIM_EVERY_S = 600
IDLE_MAX_S = 7 * 24 * 3600


@asynccontextmanager
async def trimming_idle_worktrees(worktrees: Worktrees, client: AsyncClient) -> AsyncIterator[None]:
    """Delete the dependencies of idle worktrees now, and regularly during the block."""

    async def repeat() -> None:
        while True:
            await asyncio.sleep(TRIM_EVERY_S)
            await _trim_idle(worktrees, client)

    await _trim_idle(worktrees, client)
    repeating = asyncio.create_task(repeat())
    try:
        yield
    finally:
        repeating.cancel()
        await asyncio.wait([repeating])


async def _trim_idle(worktrees: Worktrees, client: AsyncClient) -> None:
    with suppress(GitError, OSError):
        worktrees.resume_deletions()
        await worktrees.delete_abandoned_scratch()
        await asyncio.to_thread(worktrees.sandbox_caches.trim)
    for stored in await asyncio.to_thread(worktrees.list_untrimmed):
        with suppress(ClaudeBenchError, GitError, OSError):  # the next pass tries again
            if await _is_abandoned(stored, client):
                await worktrees.trim(stored)


async def _is_abandoned(stored: StoredWorktree, client: AsyncClient) -> bool:
    is_old = stored.idle_s > IDLE_MAX_S
    if not stored.task_id:
        return is_old
    try:
        task = await client.task.get(stored.task_id)
    except NotFound:
        return True
    if task.created_at != stored.created_at or task.status in {"cancelled", "completed"}:
        return True
    return is_old and not is_taken_over(task)
