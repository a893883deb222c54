"""The worker of test_worker_processes.py. It also calls `run` where a process imports it, as a script may do."""

from __future__ import annotations

import asyncio
import os
import time
from contextlib import suppress
from pathlib import Path

from claudebench import Job, Worker
from claudebench.worker import heartbeat_thread, task_loop
from claudebench.worker import worker as worker_module

task_loop.HEARTBEAT_S = 0.1
if "USUAL_LIMIT" not in os.environ:
    task_loop.DEAD_AFTER_MS = 1000
heartbeat_thread.CHECK_S, heartbeat_thread.BLOCKED_S = 0.1, 0.3
worker_module.EXIT_WITHIN_S = 0.1
worker = Worker("tester", concurrency=2)


def wait_for_file(job: Job, folder: str) -> int:
    """Create the file `begun-PID` in a folder, and wait for the file `end`."""
    (Path(folder) / f"begun-{os.getpid()}").write_text(job.id)
    while not (Path(folder) / "end").exists():
        time.sleep(0.01)
    return os.getpid()


@worker.task()
def hold(job: Job, folder: str) -> int:
    """Hold the task in a thread."""
    return wait_for_file(job, folder)


@worker.task(process=True)
def hold_in_process(job: Job, folder: str) -> int:
    """Hold the task in a process."""
    return wait_for_file(job, folder)


@worker.task(process=True)
def delegate_in_process(_job: Job, folder: str) -> object:
    """Wait for another task."""
    return hold.enqueue(folder).result()


@worker.task()
async def block(job: Job, folder: str) -> int:
    """Block the event loop."""
    return wait_for_file(job, folder)


@worker.task()
async def ignore_cancellation(job: Job, folder: str) -> None:
    """Never end."""
    (Path(folder) / f"begun-{os.getpid()}").write_text(job.id)
    while True:
        with suppress(asyncio.CancelledError):
            await asyncio.sleep(60)


if __name__ in {"__main__", "__mp_main__"}:
    worker.run(stop_within_s=0.5)
