"""Functions that cannot be interrupted, and functions that wait for other tasks."""

from __future__ import annotations

import asyncio
import signal
from contextlib import closing, suppress
from threading import Event
from typing import TYPE_CHECKING, Any
from uuid import uuid4

import pytest
from tests.integration.client.worker.test_worker import running
from tests.integration.client.worker.test_worker_processes import started

from claudebench import FailTask, Job, TaskFailed, Worker
from claudebench.client.worker import claiming, running_jobs, task_function, task_loop
from claudebench.testing import eventually

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from claudebench.testing import Server

pytestmark = pytest.mark.asyncio(loop_scope="session")


@pytest.fixture
def worker(shared: Server, monkeypatch: pytest.MonkeyPatch) -> Worker:
    """A worker with one slot and little patience, in a new workspace."""
    monkeypatch.setattr(task_loop, "HEARTBEAT_S", 0.05)
    monkeypatch.setattr(running_jobs, "ABANDON_S", 0.05)
    monkeypatch.setattr(running_jobs, "STUCK_DELAY_S", 0.5)
    monkeypatch.setattr(task_function, "EXPLAIN_AFTER_S", 0.05)
    monkeypatch.setattr(task_function, "SHARED_WAIT_MAX_S", 0.05)
    return Worker("tester", url=shared.url, workspace=uuid4().hex)


@pytest.fixture
def end() -> Iterator[Event]:
    """An event that is set after the test at the latest."""
    event = Event()
    yield event
    event.set()


async def test_a_stuck_thread_loses_its_slot(worker: Worker, end: Event, caplog: pytest.LogCaptureFixture) -> None:
    """The log has its stack, other tasks run, and its own task runs again only after the thread has ended."""
    jobs: list[Job] = []

    @worker.task()
    def fetch(job: Job) -> None:
        jobs.append(job)
        end.wait()

    @worker.task()
    def quick(_job: Job) -> int:
        return 1

    async with running(worker):
        task = await fetch.enqueue_async()
        await eventually(lambda: jobs)
        await worker.async_client.call("task.unassign", id=task.id)
        await eventually(lambda: "its former attempt still runs here" in caplog.text)
        assert await (await quick.enqueue_async()).result_async(timeout_s=60) == 1
        assert "in fetch\n    end.wait()" in caplog.text
        assert len(jobs) == 1
        end.set()
        await task.result_async(timeout_s=60)
    assert len(jobs) == 2


@pytest.mark.fleet
async def test_a_thread_that_outlives_its_time_limit_fails(shared: Server, end: Event) -> None:
    """With the usual times, its task fails and the only slot goes to the next task."""
    worker = Worker("tester", url=shared.url, workspace=uuid4().hex)

    @worker.task(timeout_s=1, retries=0)
    def fetch(_job: Job, *, hangs: bool) -> bool:
        return hangs and end.wait()

    stuck = await fetch.enqueue_async(hangs=True)
    quick = await fetch.options(timeout_s=60).enqueue_async(hangs=False)
    async with running(worker):
        with pytest.raises(TaskFailed, match="time limit"):
            await stuck.result_async(timeout_s=60)
        assert await quick.result_async(timeout_s=60) is False


async def test_too_many_stuck_functions_end_the_worker(
    worker: Worker, end: Event, caplog: pytest.LogCaptureFixture
) -> None:
    """With more functions that ignore their cancellation than slots, the worker raises an error."""
    jobs: list[Job] = []

    @worker.task()
    async def ignore(job: Job) -> None:
        jobs.append(job)
        while not end.is_set():
            with suppress(asyncio.CancelledError):
                await asyncio.sleep(0.01)

    run = asyncio.create_task(worker.run_async())
    for _ in range(2):
        task = await ignore.enqueue_async()
        await eventually(lambda id_=task.id: jobs and jobs[-1].id == id_)  # type: ignore[misc]
        await worker.async_client.call("task.cancel", id=task.id)
    worker.async_client.close()
    with pytest.raises(RuntimeError, match="2 functions cannot be interrupted"):
        await run
    assert "in ignore\n" in caplog.text


async def test_a_forced_stop_prints_no_stack(worker: Worker, end: Event, caplog: pytest.LogCaptureFixture) -> None:
    """A function that outlasts the second signal gets one line in the log."""
    jobs: list[Job] = []

    @worker.task()
    def fetch(job: Job) -> None:
        jobs.append(job)
        end.wait()

    run = asyncio.create_task(worker.run_async())
    task = await fetch.enqueue_async()
    await eventually(lambda: jobs)
    assert signal.getsignal(signal.SIGINT) is not signal.default_int_handler  # which would end pytest
    for _ in range(2):
        signal.raise_signal(signal.SIGINT)
    await asyncio.wait([run])
    await eventually(lambda: task.id in caplog.text.partition("stopping now")[2])
    worker.async_client.close()
    assert "in fetch" not in caplog.text


async def test_waiting_functions_lend_their_slot(worker: Worker) -> None:
    """With one slot, threads and async functions get the results of nested tasks before other tasks start."""
    begun: list[int] = []

    @worker.task()
    def count(_job: Job, depth: int) -> Any:
        begun.append(depth)
        return spread.enqueue(depth - 1).result(timeout_s=60) if depth else 1

    @worker.task()
    async def spread(_job: Job, depth: int) -> int:
        tasks = [await count.enqueue_async(depth) for _ in range(2)]
        return sum(await asyncio.gather(*(task.result_async(timeout_s=60) for task in tasks)))

    tasks = [await count.enqueue_async(2) for _ in range(2)]
    async with running(worker):
        assert [await task.result_async(timeout_s=60) for task in tasks] == [4, 4]
    assert begun == [2, 1, 0, 0, 1, 0, 0] * 2


async def test_a_slot_is_lent_to_delayed_dependencies(worker: Worker) -> None:
    """A function gets the result of the last task of a chain, whose first one is not ready when the wait begins."""

    @worker.task()
    def step(_job: Job) -> str:
        return "done"

    @worker.task()
    def chain(_job: Job) -> Any:
        task = step.options(delay_s=0.2).enqueue()
        for _ in range(2):
            task = step.options(depends_on=[task.id]).enqueue()
        return task.result(timeout_s=60)

    async with running(worker):
        assert await (await chain.enqueue_async()).result_async(timeout_s=60) == "done"


async def test_a_process_lends_its_slot(shared: Server, tmp_path: Path) -> None:
    """Functions in processes get the results of other tasks although they hold all slots."""
    async with started(shared, tmp_path) as workers:
        tasks = [await workers.enqueue("delegate_in_process") for _ in range(2)]
        workers.end()
        process = await workers.start()
        assert [(await workers.finished(task))["result"] for task in tasks] == [process.pid] * 2


async def test_a_lent_task_that_fails_during_a_stop_has_failed(worker: Worker) -> None:
    """A task that began after the signal is not released, which would start it again and again."""
    jobs: list[Job] = []

    @worker.task()
    async def refuse(job: Job) -> None:
        jobs.append(job)
        raise FailTask("no such order")

    @worker.task()
    async def delegate(_job: Job) -> str:
        loop.stop(60)
        with pytest.raises(TaskFailed) as failure:
            await (await refuse.enqueue_async()).result_async(timeout_s=60)
        return str(failure.value)

    functions: dict[str, Any] = {"refuse": refuse, "delegate": delegate}
    task = await delegate.enqueue_async()
    with closing(worker.async_client) as client:
        loop = task_loop.TaskLoop(client, "w", lambda job: functions[job.type].execute(job), types=[*functions])
        await loop.run()
        assert (await task.result_async(timeout_s=60), len(jobs)) == ("t-2: no such order", 1)


async def test_a_long_wait_is_logged(
    worker: Worker, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """A function that waits for its own result does not hang in silence."""
    monkeypatch.setattr(claiming, "LOG_WAIT_AFTER_S", 0)
    caplog.set_level("INFO", "claudebench.worker")

    @worker.task()
    async def circle(job: Job) -> None:
        await task_function.EnqueuedTask[None](job.id, worker).result_async()

    async with running(worker):
        await circle.enqueue_async()
        await eventually(lambda: "t-1 still waits for the result of t-1" in caplog.text)


async def test_waiting_for_a_task_that_cannot_start_raises(worker: Worker) -> None:
    """`result` names a dependency that failed, also an indirect one, and one that is the waiting task itself."""

    @worker.task(retries=0)
    def circle(job: Job) -> Any:
        return circle.options(depends_on=[job.id]).enqueue().result(timeout_s=60)

    first = await circle.enqueue_async()
    second = await circle.options(depends_on=[first.id]).enqueue_async()
    third = await circle.options(depends_on=[second.id]).enqueue_async()
    async with running(worker):
        with pytest.raises(TaskFailed, match="t-4 cannot start, because it depends on t-1"):
            await first.result_async(timeout_s=60)
        with pytest.raises(TaskFailed, match=r"t-2 cannot start. It waits for t-1 \(failed\)"):
            await asyncio.to_thread(second.result, timeout_s=60)
        with pytest.raises(TaskFailed, match=r"t-3 cannot start. It waits for t-1 \(failed\) and t-2 \(pending\)"):
            await third.result_async(timeout_s=60)
