"""Workers whose interpreter is blocked, whose death is reported, or that are process 1."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
from contextlib import suppress
from time import monotonic
from typing import TYPE_CHECKING, Any

import psutil
import pytest
from tests.integration.client.worker.test_worker_processes import Workers, started

from claudebench.testing import Server, eventually

if TYPE_CHECKING:
    from pathlib import Path

pytestmark = pytest.mark.asyncio(loop_scope="session")
HOUR_MS = "3600000"


async def find_watchdog(workers: Workers, other_than: psutil.Process | None = None) -> psutil.Process:
    """Wait until the only worker has a watchdog that is no longer its child."""

    def find() -> psutil.Process | None:
        for each in psutil.process_iter():
            with suppress(psutil.Error, OSError):
                is_watchdog = each != other_than and "watchdog_program" in str(each.cmdline())
                workspace = is_watchdog and each.environ().get("CLAUDEBENCH_WORKSPACE")
                if workspace == workers.environment["CLAUDEBENCH_WORKSPACE"] and os.getsid(each.pid) != each.pid:
                    return each if workers.processes[0].pid not in {p.pid for p in each.parents()} else None
        return None

    found: psutil.Process = await eventually(find)
    return found


def has_ended(pid: int) -> bool:
    """Return whether a process has ended. Process 1 may not have collected it."""
    with suppress(psutil.NoSuchProcess):
        return bool(psutil.Process(pid).status() == psutil.STATUS_ZOMBIE)
    return True


async def wait_for_status(workers: Workers, id_: str, status: str) -> Any:
    """Wait until a task has a status, and return the task."""

    async def find() -> Any:
        task = await workers.client.call("task.get", id=id_)
        return task["status"] == status and task

    return await eventually(find)


async def test_blocked_workers_keep_their_tasks(shared: Server, tmp_path: Path) -> None:
    """A held interpreter lock and a blocked event loop may last longer than a worker may be silent."""
    async with started(shared, tmp_path) as workers:
        # With a free slot, the first worker's open claim could receive the task that is meant for the second.
        workers.environment["CONCURRENCY"] = "1"
        tasks = []
        for type_ in ("hold_lock", "block"):
            process = await workers.start()
            tasks.append((await workers.enqueue(type_), process.pid))
            await workers.begun(len(tasks))
        begin = monotonic()
        await eventually(lambda: monotonic() > begin + 6)  # a silent worker is dead after 5 s
        workers.end()
        for task, pid in tasks:
            found = await workers.finished(task)
            assert (found["result"], found["epoch"]) == (pid, 1)


async def test_the_death_of_a_worker_is_reported(shared: Server, tmp_path: Path) -> None:
    """A replaced watchdog reports the death and exits, although a forked process keeps its pipe open."""
    async with started(shared, tmp_path) as workers:
        workers.environment["DEAD_AFTER_MS"] = HOUR_MS
        process = await workers.start()
        first = await find_watchdog(workers)
        first.kill()
        watchdog = await find_watchdog(workers, first)
        task = await workers.enqueue("hold_with_fork")
        await workers.begun(2)
        process.kill()
        await wait_for_status(workers, task, "pending")
        workers.end()
        events = (await workers.client.call("event.list", types=["task.released", "instance.offline"]))["events"]
        assert {(each["type"], each["payload"].get("reason")) for each in events} == {
            ("task.released", "owner died"),
            ("instance.offline", None),
        }
        await eventually(lambda: has_ended(watchdog.pid))


async def test_a_worker_that_is_killed_with_its_children_is_reported(shared: Server, tmp_path: Path) -> None:
    """The watchdog survives, and the log names the released task."""
    async with started(shared, tmp_path) as workers:
        workers.environment["DEAD_AFTER_MS"] = HOUR_MS
        process = await workers.start(stderr=subprocess.PIPE, start_new_session=True)
        task = await workers.enqueue("hold")
        await workers.begun()
        await find_watchdog(workers)
        for child in psutil.Process(process.pid).children(recursive=True):
            child.kill()
        os.killpg(process.pid, signal.SIGKILL)
        assert process.stderr
        assert f"has died; released tasks: {task}" in (await process.stderr.read()).decode()


async def test_a_blocked_process_ends_with_its_worker(shared: Server, tmp_path: Path) -> None:
    """A process of the pool does not outlive a killed worker, although its function holds the interpreter lock."""
    async with started(shared, tmp_path) as workers:
        process = await workers.start()
        await workers.enqueue("hold_lock_in_process")
        (pid,) = await workers.begun()
        process.kill()
        try:
            await eventually(lambda: has_ended(pid))
        finally:
            workers.end()


@pytest.mark.fleet
async def test_a_worker_that_stays_blocked_past_a_time_limit_ends(shared: Server, tmp_path: Path) -> None:
    """The attempt fails, the other task is released, and the log names the function; SIGTERM changes nothing."""
    async with started(shared, tmp_path) as workers:
        process = await workers.start(stderr=subprocess.PIPE)
        other = await workers.enqueue("hold")
        await workers.begun()
        watchdog = await find_watchdog(workers)
        options = {"type": "hold_lock", "arguments": {"folder": str(tmp_path)}, "timeoutMs": 2000, "maxAttempts": 1}
        task = (await workers.client.call("task.create", text="Solve", **options))["id"]
        assert process.stderr
        while b"holds the interpreter lock" not in (line := await process.stderr.readline()):
            assert line
        os.kill(watchdog.pid, signal.SIGTERM)
        log = (await process.stderr.read()).decode()
        assert await process.wait() == signal.SIGXCPU
        assert f"{task} cannot be interrupted" in log
        assert "in hold_lock" in log
        assert "time limit" in (await workers.finished(task))["error"]
        assert not (await wait_for_status(workers, other, "pending")).get("attempts")


async def test_process_1_collects_orphans(shared: Server, tmp_path: Path) -> None:
    """An orphan that has ended does not stay as a zombie."""
    unshare = ("unshare", "-rpf", "--kill-child", "--mount-proc")
    if not shutil.which("unshare") or subprocess.run((*unshare, "true"), check=False).returncode:  # noqa: ASYNC221
        pytest.skip("no process namespaces")
    async with started(shared, tmp_path) as workers:
        workers.environment["DEAD_AFTER_MS"] = HOUR_MS
        await workers.start(*unshare)
        orphan = (await workers.finished(await workers.enqueue("leave_orphan")))["result"]
        assert orphan not in (await workers.finished(await workers.enqueue("list_processes")))["result"]
