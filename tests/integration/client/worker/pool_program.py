"""The worker of test_worker_pool.py. Its functions use the files of the directory in which it starts."""

from __future__ import annotations

import asyncio
import multiprocessing
import os
import subprocess
import sys
import time
from contextvars import ContextVar
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING

from claudebench import FailTask, Job, Worker

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterator

FOLDER = Path.cwd()
worker = Worker("tester", concurrency=2, max_tasks_per_process=2, max_memory_per_process_mb=200)
leaked: list[bytes] = []
tenant = ContextVar("tenant", default="nobody")
if (FOLDER / "broken").exists():
    sys.exit(3)


def note(name: str, pid: int = 0) -> int:
    """Create the file `NAME-PID`."""
    (FOLDER / f"{name}-{pid or os.getpid()}").touch()
    return os.getpid()


@worker.around_process
def in_each_process() -> Iterator[None]:
    """Note the start and the end."""
    note("opened")
    tenant.set("operator")
    yield
    note("closed")


@worker.around_process
async def in_the_worker() -> AsyncIterator[None]:
    """Note the end."""
    yield
    note("awaited")


@worker.task(process=True)
def leak(_job: Job, mb: int = 0) -> int:
    """Keep memory, and return the pid."""
    leaked.append(b"x" * mb * 1_000_000)
    return os.getpid()


@worker.task(process=True)
def hold(_job: Job) -> int:
    """Wait for the file `end`."""
    note("begun")
    while not (FOLDER / "end").exists():
        time.sleep(0.01)
    return os.getpid()


@worker.task(process=True)
def run_program(_job: Job) -> None:
    """Fail for good when a program ends with a signal."""
    if subprocess.run(("/bin/sh", "-c", ": > begun-$$; exec sleep 99"), check=False).returncode:
        raise FailTask


@worker.task(process=True)
def die_with_children(_job: Job) -> None:
    """End while two children have the pipe of this process, one of them in another process group."""
    for name in ("child", "escaped"):
        child = multiprocessing.get_context("fork").Process(target=time.sleep, args=(999,))
        child.start()
        note(name, child.pid or 0)
    os.setpgid(child.pid or 0, 0)
    os._exit(7)


@worker.task(process=True)
def terminate_child(_job: Job) -> int | None:
    """Return the exit code of a forked child after SIGTERM."""
    context = multiprocessing.get_context("fork")
    has_begun = context.Event()

    def wait() -> None:
        has_begun.set()
        time.sleep(999)

    child = context.Process(target=wait)
    child.start()
    has_begun.wait()
    child.terminate()
    child.join()
    return child.exitcode


@worker.task(process=True)
def switch_tenant(_job: Job, name: str) -> tuple[str, int]:
    """Set a context variable, and return its earlier value and the pid."""
    earlier = tenant.get()
    tenant.set(name)
    return earlier, os.getpid()


@worker.task()
async def exit_in_subtask(_job: Job) -> None:
    """Call `sys.exit` in the subtask of a subtask, and cancel another one before it has begun."""

    async def convert() -> None:
        sys.exit(2)

    asyncio.create_task(convert()).cancel()
    await asyncio.gather(asyncio.wait_for(asyncio.create_task(convert()), 30))


@worker.task()
def leave_directory(_job: Job) -> None:
    """Leave the worker in a directory that does not exist."""
    with TemporaryDirectory() as folder:
        os.chdir(folder)


if __name__ == "__main__":
    worker.run()
