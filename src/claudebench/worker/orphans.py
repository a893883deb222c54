"""Collects ended processes in a worker that is process 1, and so becomes the parent of every orphan."""

from __future__ import annotations

import os
import sys
from contextlib import suppress
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from claudebench.worker.job import Job


def collect_orphans(execute: Callable[[Job], Awaitable[Any]]) -> Callable[[Job], Awaitable[Any]]:
    """Return `execute`, which now collects zombies before and after each job.

    A function may still need the exit code of a process, so only zombies that are older than all running jobs count.
    """
    import multiprocessing  # noqa: PLC0415 - slow to import

    older: dict[Job, set[int]] = {}

    def collect() -> set[int]:
        zombies = _find_zombies()
        for pid in zombies.intersection(*older.values()):
            multiprocessing.active_children()  # it must collect its own, or takes them for alive
            with suppress(ChildProcessError):
                os.waitpid(pid, os.WNOHANG)
        return zombies

    async def run(job: Job) -> Any:
        older[job] = collect()
        try:
            return await execute(job)
        finally:
            del older[job]
            collect()

    return run


def _find_zombies() -> set[int]:
    import psutil  # noqa: PLC0415 - slow to import

    with suppress(ChildProcessError):
        # `waitid` is much quicker than the list. Only a container on Linux makes a worker process 1.
        if sys.platform == "linux" and os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT):
            return {each.pid for each in psutil.process_iter(["status"]) if each.info["status"] == psutil.STATUS_ZOMBIE}
    return set()
