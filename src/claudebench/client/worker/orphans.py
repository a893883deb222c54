"""Reaps zombies when the worker is process 1 of a container, which makes it the parent of every orphan."""

from __future__ import annotations

import os
import sys
from contextlib import suppress
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from claudebench.client.worker.job import Job


def collect_orphans(execute: Callable[[Job], Awaitable[Any]]) -> Callable[[Job], Awaitable[Any]]:
    """Wrap `execute` so that zombie processes are reaped before and after each job.

    A running job may still need its child's exit code, so only zombies that predate all running jobs are reaped.
    """
    import multiprocessing  # noqa: PLC0415 - slow to import

    zombies_at_start: dict[Job, set[int]] = {}

    def reap() -> set[int]:
        """Reap the zombies that existed before every running job began. Return all zombies that were found."""
        zombies = _find_zombies()
        for pid in zombies.intersection(*zombies_at_start.values()):
            multiprocessing.active_children()  # it must reap its own children, or it considers them alive
            with suppress(ChildProcessError):
                os.waitpid(pid, os.WNOHANG)
        return zombies

    async def run(job: Job) -> Any:
        """Run a job, and reap zombies before and after it, except those whose exit code a running job may need."""
        zombies_at_start[job] = reap()
        try:
            return await execute(job)
        finally:
            del zombies_at_start[job]
            reap()

    return run


def _find_zombies() -> set[int]:
    """Return the ids of all zombie processes, or an empty set unless a child of this one waits to be reaped."""
    import psutil  # noqa: PLC0415 - slow to import

    with suppress(ChildProcessError):
        # `waitid` is much quicker than the list. Only a container on Linux makes a worker process 1.
        if sys.platform == "linux" and os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT):
            return {
                process.pid
                for process in psutil.process_iter(["status"])
                if process.info["status"] == psutil.STATUS_ZOMBIE
            }
    return set()
