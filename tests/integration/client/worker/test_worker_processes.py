"""Worker processes that are killed, suspended, blocked or stopped, and that lose their server."""

from __future__ import annotations

import asyncio
import os
import signal
import sys
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any
from uuid import uuid4

import psutil
import pytest
import pytest_asyncio

from claudebench.testing import RawClient, Server, eventually, serve

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

pytestmark = pytest.mark.asyncio(loop_scope="session")
PROGRAM = Path(__file__).with_name("worker_program.py")


class Workers:
    """Worker processes in a workspace of their own, whose functions wait for a file."""

    def __init__(self, server: Server, client: RawClient, workspace: str, folder: Path) -> None:
        self.client = client
        self.folder = folder
        self.environment = os.environ | {"CLAUDEBENCH_URL": server.url, "CLAUDEBENCH_WORKSPACE": workspace}
        self.processes: list[asyncio.subprocess.Process] = []

    async def start(self, *prefix: str, **options: Any) -> asyncio.subprocess.Process:
        """Start a worker."""
        process = await asyncio.create_subprocess_exec(
            *prefix, sys.executable, PROGRAM, env=self.environment, **options
        )
        self.processes.append(process)
        return process

    async def enqueue(self, type_: str) -> str:
        """Create a task for a function of the program."""
        arguments = {"folder": str(self.folder)}
        return str((await self.client.call("task.create", text=type_, type=type_, arguments=arguments))["id"])

    async def begun(self, number: int = 1) -> set[int]:
        """Wait until this many processes have begun to run functions, and return their pids."""

        def pids() -> set[int] | None:
            found = {int(file.name.removeprefix("begun-")) for file in self.folder.glob("begun-*")}
            return found if len(found) == number else None

        found: set[int] = await eventually(pids)
        return found

    def end(self) -> None:
        """Let all functions return."""
        (self.folder / "end").touch()

    async def finished(self, id_: str) -> dict[str, Any]:
        """Wait for the end of a task and return it."""

        async def task() -> Any:
            found = await self.client.call("task.get", id=id_)
            return found["status"] in {"completed", "failed"} and found

        found: dict[str, Any] = await eventually(task)
        return found


@asynccontextmanager
async def started(server: Server, folder: Path) -> AsyncIterator[Workers]:
    """Yield workers without processes, and kill the processes at the end."""
    workspace = uuid4().hex
    async with server.client(workspace=workspace) as client:
        workers = Workers(server, client, workspace, folder)
        try:
            yield workers
        finally:
            for process in workers.processes:
                with suppress(ProcessLookupError):
                    process.kill()
                await process.wait()


@pytest_asyncio.fixture(loop_scope="session")
async def workers(shared: Server, tmp_path: Path) -> AsyncIterator[Workers]:
    """Workers of the shared server."""
    async with started(shared, tmp_path) as found:
        yield found


async def test_another_worker_gets_the_tasks_of_a_killed_one(workers: Workers) -> None:
    """After `kill -9` of a worker its tasks run elsewhere, and a process that it started for a function ends."""
    first = await workers.start()
    tasks = [await workers.enqueue(type_) for type_ in ("hold", "hold_in_process")]
    killed = await workers.begun(2)
    first.kill()
    await first.wait()
    await workers.start()
    others = await workers.begun(4) - killed
    await eventually(lambda: not any(map(psutil.pid_exists, killed)))
    workers.end()
    assert {(await workers.finished(task))["result"] for task in tasks} == others


async def test_a_late_result_of_a_suspended_worker_is_refused(workers: Workers) -> None:
    """A worker that was suspended for too long loses its task, and its result is not stored."""
    first = await workers.start("env", "DEAD_AFTER_MS=2500")  # long enough for heartbeats of its watchdog
    task = await workers.enqueue("hold")
    await workers.begun()
    first.send_signal(signal.SIGSTOP)
    second = await workers.start()
    await workers.begun(2)
    workers.end()
    assert (await workers.finished(task))["result"] == second.pid
    first.send_signal(signal.SIGCONT)
    first.terminate()
    assert await first.wait() == 0
    assert (await workers.finished(task))["result"] == second.pid


async def test_a_worker_that_is_stopped_finishes_its_task(workers: Workers) -> None:
    """After SIGTERM, a running function may end. Its result is stored and the worker exits with 0."""
    process = await workers.start()
    task = await workers.enqueue("hold")
    await workers.begun()
    process.terminate()
    workers.end()
    assert await process.wait() == 0
    assert (await workers.finished(task))["result"] == process.pid


async def test_a_worker_that_is_stopped_releases_what_does_not_end(workers: Workers) -> None:
    """Functions that do not end in time are interrupted, and others can claim their tasks at once."""
    process = await workers.start()
    tasks = [await workers.enqueue(type_) for type_ in ("hold", "hold_in_process")]
    pids = await workers.begun(2)
    process.send_signal(signal.SIGINT)
    assert await process.wait() == 0
    assert not any(map(psutil.pid_exists, pids))
    found = [await workers.client.call("task.get", id=task) for task in tasks]
    assert [(task["status"], task["releases"]) for task in found] == [("pending", 1)] * 2


async def test_a_function_that_ignores_its_cancellation_does_not_keep_the_process(workers: Workers) -> None:
    """After a second signal the worker ends although a function never does, and its task is free."""
    process = await workers.start()
    task = await workers.enqueue("ignore_cancellation")
    await workers.begun()
    for _ in range(2):
        process.send_signal(signal.SIGTERM)
        await asyncio.sleep(0.05)  # equal signals that arrive together are one
    assert await process.wait() == 1
    assert (await workers.client.call("task.get", id=task))["status"] == "pending"


async def test_a_worker_continues_after_an_outage(tmp_path: Path) -> None:
    """A result that could not be reported is stored when the server is back, and the worker takes further tasks."""
    async with serve(tmp_path / "data") as server, started(server, tmp_path) as workers:
        # The store takes only a gap of two seconds for an outage, so a quicker restart would exceed a limit of one.
        await workers.start()
        task = await workers.enqueue("hold")
        await workers.begun()
        await server.kill()
        workers.end()
        await server.start()
        assert (await workers.finished(task))["epoch"] == 1
        assert (await workers.finished(await workers.enqueue("hold")))["status"] == "completed"
