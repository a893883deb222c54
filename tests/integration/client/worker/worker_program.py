"""The worker of test_worker_processes.py. It also calls `run` where a process imports it, as a script may do."""

from __future__ import annotations

import asyncio
import ctypes
import os
import subprocess
import sys
import time
from contextlib import suppress
from pathlib import Path

from claudebench import Job, Worker
from claudebench.client.worker import task_loop, watchdog
from claudebench.client.worker import worker as worker_module

task_loop.HEARTBEAT_S = 0.1
task_loop.DEAD_AFTER_MS = int(os.environ.get("DEAD_AFTER_MS", task_loop.DEAD_AFTER_MS))
watchdog.END_AFTER_S = 0.5
worker_module.EXIT_WITHIN_S = 0.1
worker = Worker("tester", concurrency=int(os.environ.get("CONCURRENCY", "2")))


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
def hold_lock(job: Job, folder: str) -> int:
    """Hold the interpreter lock until the file `end` exists."""
    script = f"cd '{folder}'; touch begun-$PPID; while [ ! -e end ] && kill -0 $PPID; do sleep 0.1; done"
    ctypes.PyDLL(None).system(script.replace("$PPID", str(os.getpid())).encode())
    return os.getpid()


@worker.task(process=True)
def hold_lock_in_process(job: Job, folder: str) -> int:
    """Hold the interpreter lock of a process."""
    return hold_lock(job, folder)


@worker.task()
def hold_with_fork(job: Job, folder: str) -> int:
    """Hold the task in a thread and in a forked process, which has all files of the worker."""
    if os.fork() == 0:
        wait_for_file(job, folder)
        os._exit(0)
    return wait_for_file(job, folder)


@worker.task()
def leave_orphan(job: Job, folder: str) -> int:
    """Leave an orphan that has ended, and return its pid."""
    pid = int(subprocess.check_output("sleep 60 >&- & echo $!", shell=True))
    os.kill(pid, 9)
    if sys.platform == "linux":
        os.waitid(os.P_PID, pid, os.WEXITED | os.WNOWAIT)
    return pid


@worker.task()
def list_processes(job: Job, folder: str) -> list[int]:
    """Return the ids of all processes."""
    return [int(each.name) for each in Path("/proc").glob("[0-9]*")]


@worker.task()
async def ignore_cancellation(job: Job, folder: str) -> None:
    """Never end."""
    (Path(folder) / f"begun-{os.getpid()}").write_text(job.id)
    while True:
        with suppress(asyncio.CancelledError):
            await asyncio.sleep(60)


if __name__ in {"__main__", "__mp_main__"}:
    worker.run(stop_within_s=0.5)
