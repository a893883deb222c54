"""Scales a worker's concurrency with the backlog of tasks."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager, suppress
from typing import TYPE_CHECKING

from claudebench.errors import ClaudeBenchError

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from claudebench.client.async_client import AsyncClient
    from claudebench.client.worker.task_loop import TaskLoop

CHECK_S = 10.0


@asynccontextmanager
async def follow_queue(loop: TaskLoop, client: AsyncClient, least: int, most: int) -> AsyncIterator[None]:
    """Adapt the concurrency of a loop every ten seconds, from `least` to `most`."""
    loop.set_concurrency(least)
    following = asyncio.create_task(_follow(loop, client, least, most)) if most > least else None
    try:
        yield
    finally:
        if following:
            following.cancel()


async def _follow(loop: TaskLoop, client: AsyncClient, least: int, most: int) -> None:
    """Keep adjusting the loop's concurrency between `least` and `most`: up if tasks wait, down if slots are idle."""
    while True:
        await asyncio.sleep(CHECK_S)
        with suppress(ClaudeBenchError):  # the task loop reports an unreachable server
            waiting_ms = (await client.task.backlog()).waiting_ms
            loop.set_concurrency(choose_concurrency(loop.concurrency, loop.running, waiting_ms, (least, most)))


def choose_concurrency(current: int, running: int, waiting_ms: int, limits: tuple[int, int]) -> int:
    """Return the new concurrency: lower if slots are idle, one higher if a task has waited since the last check."""
    least, most = limits
    if running < current:
        return max(running, least)
    return min(current + 1, most) if waiting_ms >= CHECK_S * 1000 else current
