"""Limits how many agents run at once, and lets the worker claim another task while one waits for its check."""

from __future__ import annotations

import asyncio
from contextlib import contextmanager
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterator

    from claudebench.client.worker.task_loop import TaskLoop


class AgentSlots:
    """The slots of a worker's agents. An agent runs while its task holds `semaphore`."""

    def __init__(self, agents: int) -> None:
        self.semaphore = asyncio.Semaphore(agents)
        # Hooks have slots of their own, so that a finished change does not wait for another task's agent.
        self.hook_semaphore = asyncio.Semaphore(agents)
        # A single agent keeps its slot, so that each task starts from the one before and cannot conflict with it.
        self.tasks_max = 2 * agents if agents > 1 else 1
        self.loop: TaskLoop | None = None  # set once it exists
        self._agents = agents
        self._waiting_tasks = 0

    @contextmanager
    def lend(self) -> Iterator[None]:
        """Let another task use the caller's slot during the block."""
        self._count_waiting(+1)
        try:
            yield
        finally:
            self._count_waiting(-1)

    def _count_waiting(self, difference: int) -> None:
        self._waiting_tasks += difference
        if self.loop:
            self.loop.set_concurrency(min(self._agents + self._waiting_tasks, self.tasks_max))
