"""The processes of functions with `process=True`: how they start, end and are replaced."""

from __future__ import annotations

import asyncio
import os
import signal
import sys
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any

import psutil
import pytest
import pytest_asyncio

from claudebench import Worker
from claudebench.testing import RawClient, Server, eventually

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

pytestmark = pytest.mark.asyncio(loop_scope="session")
PROGRAM = Path(__file__).with_name("pool_program.py")


class PoolWorker:
    """A running worker of `pool_program.py`, whose tasks have one attempt."""

    def __init__(self, process: asyncio.subprocess.Process, client: RawClient, folder: Path) -> None:
        self.process = process
        self.client = client
        self.folder = folder

    async def enqueue(self, type_: str, **arguments: Any) -> str:
        """Create a task and return its id."""
        task = await self.client.call("task.create", text=type_, type=type_, arguments=arguments, maxAttempts=1)
        return str(task["id"])

    async def ended(self, id_: str) -> Any:
        """Return a task when it has ended."""
        return await self.client.call("task.wait", id=id_, timeoutMs=30_000)

    async def result(self, type_: str, **arguments: Any) -> Any:
        """Run a task and return its result."""
        return (await self.ended(await self.enqueue(type_, **arguments)))["result"]

    async def released(self, id_: str) -> None:
        """Wait until a task was released. It must not have used its attempt."""

        async def has_come_back() -> bool:
            task = await self.client.call("task.get", id=id_)
            assert task["status"] != "failed"
            return bool(task.get("releases"))

        await eventually(has_come_back)

    def noted(self, name: str) -> set[int]:
        """Return the pids in the names of the files `NAME-PID`."""
        return {int(file.name.partition("-")[2]) for file in self.folder.glob(f"{name}-*")}


def has_ended(pid: int) -> bool:
    """Return whether a process has ended, even if nobody has waited for it."""
    try:
        return bool(psutil.Process(pid).status() == psutil.STATUS_ZOMBIE)
    except psutil.NoSuchProcess:
        return True


@pytest_asyncio.fixture(loop_scope="session")
async def worker(shared: Server, asking: RawClient, tmp_path: Path) -> AsyncIterator[PoolWorker]:
    """A worker in a workspace and a directory of its own."""
    env = os.environ | {"CLAUDEBENCH_URL": shared.url, "CLAUDEBENCH_WORKSPACE": asking.path.split("/")[2]}
    process = await asyncio.create_subprocess_exec(sys.executable, PROGRAM, env=env, cwd=tmp_path)
    yield PoolWorker(process, asking, tmp_path)
    with suppress(ProcessLookupError):
        process.kill()
    await process.wait()


async def test_sigterm_to_all_processes_uses_no_attempt(worker: PoolWorker) -> None:
    """A function in a process finishes, and a task whose program ends with the same signal is released."""
    held = await worker.enqueue("hold")
    interrupted = await worker.enqueue("run_program")
    await eventually(lambda: len(worker.noted("begun")) == 2)

    for pid in (worker.process.pid, *worker.noted("opened") - {worker.process.pid}, *worker.noted("begun")):
        os.kill(pid, signal.SIGTERM)

    await worker.released(interrupted)
    (worker.folder / "end").touch()
    assert (await worker.ended(held))["status"] == "completed"
    assert await worker.process.wait() == 0


async def test_a_process_that_ends_before_a_task_uses_no_attempt(worker: PoolWorker) -> None:
    """Another process runs the task, in the first directory of the worker. If none can start, the task is released."""
    first = await worker.result("leak")
    await worker.ended(await worker.enqueue("leave_directory"))
    os.kill(first, signal.SIGKILL)
    second = await worker.result("leak")
    assert second in worker.noted("opened") - {first}

    (worker.folder / "broken").touch()
    os.kill(second, signal.SIGKILL)
    await worker.released(await worker.enqueue("leak"))


async def test_the_children_of_a_process_do_not_keep_its_task(worker: PoolWorker) -> None:
    """SIGTERM ends a forked child as usual. Children that have the pipe of a dead process do not hide its end."""
    assert await worker.result("terminate_child") == -signal.SIGTERM

    task = await worker.ended(await worker.enqueue("die_with_children"))

    os.kill(worker.noted("escaped").pop(), signal.SIGKILL)
    assert task["error"] == "the process of the function ended with exit code 7"
    await eventually(lambda: all(map(has_ended, worker.noted("child"))))


async def test_processes_are_replaced_and_run_their_functions(worker: PoolWorker) -> None:
    """A process ends after two tasks or with too much memory. `around_process` runs in each one and in the worker."""
    pids = [await worker.result("leak", mb=mb) for mb in (0, 0, 200, 0)]
    await eventually(lambda: worker.noted("closed") == set(pids[:3]))
    worker.process.terminate()

    assert await worker.process.wait() == 0
    assert [pids.index(pid) for pid in pids] == [0, 0, 2, 3]
    assert worker.noted("opened") == worker.noted("closed") == {worker.process.pid, *pids}
    assert worker.noted("awaited") == {worker.process.pid}


async def test_a_wrong_declaration_fails_where_it_is_written() -> None:
    """A function without `yield` and a limit of 0 are refused."""
    with pytest.raises(TypeError, match="add `yield`"):
        Worker().around_process(lambda: None)
    with pytest.raises(ValueError, match="at least 1"):
        Worker(max_tasks_per_process=0)


async def test_a_context_variable_ends_with_its_task(worker: PoolWorker) -> None:
    """The next task in the same process starts with the value that `around_process` has set."""
    _, pid = await worker.result("switch_tenant", name="acme")

    assert await worker.result("switch_tenant", name="other") == ["operator", pid]


async def test_an_exit_in_a_subtask_fails_only_its_task(worker: PoolWorker) -> None:
    """`sys.exit` in an asyncio task of a function uses an attempt, and the worker continues."""
    task = await worker.ended(await worker.enqueue("exit_in_subtask"))

    assert (task["status"], task["error"]) == ("failed", "RuntimeError: the function raised SystemExit(2)")
    assert await worker.result("leak")
