"""A worker of the drill. It is forked from a process that has imported everything, because 40 of them may start."""

from __future__ import annotations

import asyncio
import os
from threading import Thread
from typing import TYPE_CHECKING

from claudebench.bench.drill.plan import LONG_EVERY, LONG_TASK_S, TASK_S, WORKER_CONCURRENCY
from claudebench.bench.left_behind import wait_for_parent
from claudebench.client.worker.worker import Worker
from claudebench.testing.server import isolated_environment

if TYPE_CHECKING:
    from pathlib import Path

    from claudebench.client.worker.job import Job

TASK_TYPE = "drill"
ATTEMPTS_FILE = "attempts"
"""Has a line for each attempt that a worker finished, with task and epoch, even if its result was refused or lost."""


def run_worker(url: str, name: str, folder: Path) -> None:
    """Work until SIGTERM, or until the drill has ended."""
    Thread(target=_end_with_drill, daemon=True).start()
    os.environ.clear()
    os.environ.update(isolated_environment(folder))
    log = os.open(folder / "workers.log", os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o600)
    os.dup2(log, 1)
    os.dup2(log, 2)
    attempts = os.open(folder / ATTEMPTS_FILE, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o600)
    worker = Worker(name, concurrency=WORKER_CONCURRENCY, url=url, workspace="")

    @worker.task(TASK_TYPE)
    async def work(job: Job) -> int:
        is_long = int(job.id.removeprefix("t-")) % LONG_EVERY == 0
        await asyncio.sleep(LONG_TASK_S if is_long else TASK_S)
        os.write(attempts, f"{job.id} {job.epoch}\n".encode())
        return job.epoch

    worker.run()


def _end_with_drill() -> None:
    wait_for_parent()
    os._exit(1)
