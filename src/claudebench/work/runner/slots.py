"""Limits how many agents run at once, and lets the worker claim another task while one waits for its check."""

from __future__ import annotations

import asyncio
from contextlib import contextmanager
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator


def count_task_slots(agents: int) -> int:
    """Return how many tasks a worker with this many agents may hold."""
    # A single agent keeps its slot, so that each task starts from the one before and cannot conflict with it.
    return 2 * agents if agents > 1 else 1


class AgentSlots:
    """The slots of a worker's agents. An agent runs while its task holds `semaphore`.

    `set_concurrency` receives how many tasks the worker should hold, whenever a slot is lent or returned.
    """

    def __init__(self, agents: int, set_concurrency: Callable[[int], None] = lambda _: None) -> None:
        self.agents = agents
        self.semaphore = asyncio.Semaphore(agents)
        # Hooks have slots of their own, so that a finished change does not wait for another task's agent.
        self.hook_semaphore = asyncio.Semaphore(agents)
        self._set_concurrency = set_concurrency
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
        self._set_concurrency(min(self.agents + self._waiting_tasks, count_task_slots(self.agents)))
