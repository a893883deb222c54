"""Polls the server for what a worker's screen shows beside its own tasks: the backlog and the guard's questions."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager, suppress
from typing import TYPE_CHECKING

from claudebench.errors import ClaudeBenchError
from claudebench.work.progress import ProgressEvent, ProgressKind, ProgressView

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from claudebench.client.async_client import AsyncClient
    from claudebench.client.worker.task_loop import TaskLoop

POLL_S = 1.0


@asynccontextmanager
async def follow_workspace(loop: TaskLoop, client: AsyncClient, view: ProgressView) -> AsyncIterator[None]:
    """Keep the view up to date during the block."""
    polling = asyncio.create_task(_poll(loop, client, view))
    try:
        yield
    finally:
        polling.cancel()


async def _poll(loop: TaskLoop, client: AsyncClient, view: ProgressView) -> None:
    while True:
        await asyncio.sleep(POLL_S)
        with suppress(ClaudeBenchError):  # the task loop reports an unreachable server
            questions = (await client.approval.list()).questions if loop.running else []
            view.emit(ProgressEvent(ProgressKind.QUESTIONS, questions=questions))
            if view.has_screen:
                backlog = await client.task.backlog()
                view.emit(ProgressEvent(ProgressKind.BACKLOG, count=backlog.pending))
