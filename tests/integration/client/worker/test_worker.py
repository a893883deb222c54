"""Functions of a `Worker` that runs in the event loop of the test."""

from __future__ import annotations

import asyncio
import time
from contextlib import asynccontextmanager, suppress
from typing import TYPE_CHECKING, Any
from uuid import uuid4

import pytest

from claudebench import AsyncClient, FailTask, Job, JobCancelled, ReleaseTask, TaskFailed, Worker
from claudebench.client import async_connection
from claudebench.client.worker import task_function, task_loop
from claudebench.client.worker.claiming import TaskClaims
from claudebench.testing import eventually

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from claudebench.testing import Server

pytestmark = pytest.mark.asyncio(loop_scope="session")


@pytest.fixture(autouse=True)
def _frequent_heartbeats(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(task_loop, "HEARTBEAT_S", 0.05)


@pytest.fixture
def worker(shared: Server) -> Worker:
    """A worker in a new workspace."""
    return Worker("tester", concurrency=4, url=shared.url, workspace=uuid4().hex)


@asynccontextmanager
async def running(worker: Worker) -> AsyncIterator[None]:
    """Run a worker until the end of the block."""
    run = asyncio.create_task(worker.run_async())
    try:
        yield
    finally:
        run.cancel()
        await asyncio.wait([run])
        worker.client.close()
        worker.async_client.close()


async def test_a_worker_is_declared_dead_after_five_seconds(worker: Worker) -> None:
    """A worker registers with the five seconds after which the README promises its tasks to another one."""

    @worker.task()
    def nothing(_job: Job) -> None:
        pass

    async def find_deadlines() -> list[int]:
        return [each["deadAfterMs"] for each in (await worker.async_client.call("instance.list"))["instances"]]

    async with running(worker):
        assert await eventually(find_deadlines) == [5_000]


async def test_a_function_returns_its_result_to_the_caller(worker: Worker) -> None:
    """An async function and a plain one receive their arguments, and the caller receives their results."""

    @worker.task("numbers.double")
    async def double(job: Job, number: int) -> dict[str, Any]:
        return {"id": job.id, "double": 2 * number}

    @worker.task()
    def add(_job: Job, one: int, *, other: int = 3) -> int:
        return one + other

    async with running(worker):
        doubled = await double.enqueue_async(number=21)
        added = await add.enqueue_async(1)
        assert await doubled.result_async(timeout_s=60) == {"id": doubled.id, "double": 42}
        assert await asyncio.to_thread(added.result, timeout_s=60) == 4


async def test_a_busy_worker_counts_its_quick_tasks(worker: Worker, caplog: pytest.LogCaptureFixture) -> None:
    """Each completed task has a line in the log or is counted in a summary, and a failed one always has a line."""
    caplog.set_level("INFO", "claudebench.worker")

    @worker.task()
    async def check(_job: Job, number: int) -> None:
        if number == 99:
            raise FailTask("too large")

    def count_completed() -> int:
        counts = [int(line.split()[1]) for line in caplog.messages if line.endswith(" more completed")]
        return sum(counts) + caplog.text.count(" completed after ")

    await asyncio.gather(*(check.enqueue_async(number) for number in range(100)))
    async with running(worker):
        await eventually(lambda: "check(number=99) failed after" in caplog.text and count_completed() == 99)

    assert " more completed" in caplog.text


async def test_a_blocking_program_enqueues_many_tasks(worker: Worker) -> None:
    """`enqueue_many` creates a task for each mapping, in order."""

    @worker.task()
    async def double(_job: Job, number: int) -> int:
        return 2 * number

    async with running(worker):
        tasks = await asyncio.to_thread(double.enqueue_many, [{"number": number} for number in range(120)])
        assert [await task.result_async(timeout_s=60) for task in tasks] == [2 * number for number in range(120)]


async def test_waiting_for_a_result_without_a_worker_logs_a_warning(
    worker: Worker, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """A program that waits for a result learns that no worker is alive. It gets the result once there is one."""
    monkeypatch.setattr(task_function, "EXPLAIN_AFTER_S", 0.0)

    @worker.task()
    def add(_job: Job, one: int) -> int:
        return one + 1

    task = await add.enqueue_async(1)
    result = asyncio.create_task(asyncio.to_thread(task.result))
    await eventually(lambda: "start the program that has the function add" in caplog.text)
    async with running(worker):
        assert await result == 2


async def test_an_exception_is_a_failed_attempt(worker: Worker) -> None:
    """A task is retried as often as stated, and then has the last line of the traceback as its error."""
    attempts = []

    @worker.task(retries=0)
    def fragile(job: Job) -> None:
        attempts.append(job.attempt)
        raise ValueError("no such size")

    async with running(worker):
        task = await fragile.enqueue_async()
        with pytest.raises(TaskFailed, match="ValueError: no such size"):
            await task.result_async(timeout_s=60)
    assert attempts == [1]


@pytest.mark.parametrize(
    ("result", "error"),
    [
        (FailTask("no such order"), "no such order"),
        (object(), "the result is not JSON"),
        ("x" * 70_000, "the result has 70002 bytes of JSON"),
        ([[1] * 12_000], "the server does not accept the result"),
        ("one\0two", "the server does not accept the result"),
        ([float("nan")], "the result is not JSON"),
    ],
    ids=["FailTask", "object", "large", "values", "NUL", "NaN"],
)
async def test_a_task_fails_for_good(worker: Worker, result: object, error: str) -> None:
    """`FailTask` and a result that cannot be stored end a task without further attempts."""

    @worker.task(retries=5)
    async def fail(_job: Job) -> object:
        if isinstance(result, Exception):
            raise result
        return result

    async with running(worker):
        with pytest.raises(TaskFailed, match=error):
            await (await fail.enqueue_async()).result_async(timeout_s=60)


async def test_an_error_with_any_text_is_stored(worker: Worker) -> None:
    """An exception whose text the server would refuse is a failed attempt, too."""

    @worker.task(retries=0)
    def fail(_job: Job) -> None:
        error = ValueError("embedded \0 " + "x" * 10_000)
        error.add_note("a note")
        raise error

    async with running(worker):
        with pytest.raises(TaskFailed, match=r"ValueError: embedded \ufffd x"):
            await (await fail.enqueue_async()).result_async(timeout_s=60)


async def test_reports_after_the_end_delay_no_result(worker: Worker) -> None:
    """A function can leave something behind that reports progress without end."""

    async def report(job: Job) -> None:
        while True:
            job.progress(0.5)
            await asyncio.sleep(0)

    reporters = []

    @worker.task()
    async def begin(job: Job) -> None:
        reporters.append(asyncio.create_task(report(job)))

    async with running(worker):
        assert await (await begin.enqueue_async()).result_async(timeout_s=60) is None  # type: ignore[func-returns-value]
        reporters[0].cancel()


async def test_arguments_that_are_not_json_are_refused(worker: Worker) -> None:
    """A call with such an argument creates no task, nor do those before it."""

    @worker.task()
    def resize(_job: Job, width: float) -> None:
        """Do nothing."""

    for width in (float("nan"), object()):
        with pytest.raises(TypeError, match="the argument width of resize is not JSON"):
            await asyncio.to_thread(resize.enqueue_many, [*[{"width": 1}] * 100, {"width": width}])
    assert (await worker.async_client.task.count()).pending == 0


async def test_more_results_than_connections(worker: Worker, monkeypatch: pytest.MonkeyPatch) -> None:
    """A result arrives although earlier callers, who use all connections, still wait for theirs."""
    monkeypatch.setattr(async_connection, "CONNECTIONS_MAX", 2)
    monkeypatch.setattr(task_function, "SHARED_WAIT_MAX_S", 0.01)
    end = asyncio.Event()

    @worker.task()
    async def wait(_job: Job, number: int) -> int:
        if number < 3:
            await end.wait()
        return number

    async with running(worker):
        tasks = [await wait.enqueue_async(number=number) for number in range(4)]
        results = [asyncio.create_task(task.result_async(timeout_s=60)) for task in tasks]
        assert await results[3] == 3
        end.set()
        assert await asyncio.gather(*results) == [0, 1, 2, 3]


async def test_a_job_of_a_replaced_store_does_not_end_a_new_task(
    worker: Worker, monkeypatch: pytest.MonkeyPatch
) -> None:
    """If the server has another store, a task there with the same id and epoch gets its own result."""
    monkeypatch.setattr(task_loop, "HEARTBEAT_S", 60)
    other = uuid4().hex
    jobs: list[str] = []

    async def execute(job: Job) -> str:
        jobs.append(job.text)
        if job.text == "old":
            with suppress(asyncio.CancelledError):
                await asyncio.sleep(60)
        return job.text

    async with AsyncClient(worker.async_client.url, workspace=worker.async_client.workspace) as client:
        loop = task_loop.TaskLoop(client, "w", execute, concurrency=2)
        run = asyncio.create_task(loop.run())
        old = await client.task.create("old")
        await eventually(lambda: jobs)
        client._select_workspace(other)
        loop._cancel_waiting_claim()
        new = await client.task.create("new")
        task = await client.task.wait(new.id)
        loop.stop(0)
        await run
    assert (old.id, task.result) == (new.id, "new")


async def test_a_worker_without_a_server_can_be_stopped(worker: Worker) -> None:
    """A worker that cannot register ends when it is stopped."""
    client = AsyncClient("http://127.0.0.1:1", workspace="", retries=False)
    loop = task_loop.TaskLoop(client, "w", worker._execute)
    run = asyncio.create_task(loop.run())
    await eventually(lambda: loop._backoff.failures)
    loop.stop(60)
    await asyncio.wait_for(run, 10)


async def test_arguments_that_do_not_match_fail_for_good(worker: Worker) -> None:
    """A task of another program with wrong arguments fails, with the signature in its error."""

    @worker.task()
    def resize(_job: Job, width: int) -> int:
        return width

    async with running(worker):
        created = await worker.async_client.call("task.create", text="resize", type="resize", arguments={"height": 1})
        task = await eventually(lambda: _finished(worker, created["id"]))
    assert task["attempts"] == 1
    assert "resize(_job" in task["error"]
    assert "'width'" in task["error"]


async def _finished(worker: Worker, id_: str) -> Any:
    task = await worker.async_client.call("task.get", id=id_)
    return task["status"] in {"completed", "failed"} and task


async def test_a_function_that_exceeds_its_time_limit_is_interrupted(worker: Worker) -> None:
    """Async functions and threads are interrupted at the time limit, and what they return then is not stored."""
    interrupted = []

    @worker.task(timeout_s=0.2, retries=0)
    async def wait(_job: Job) -> str:
        try:
            await asyncio.sleep(60)
        except asyncio.CancelledError:
            interrupted.append("async")
        return "late"

    @worker.task(timeout_s=0.2, retries=0)
    def loop(_job: Job) -> str:
        try:
            while True:
                time.sleep(0.01)
        except JobCancelled:
            interrupted.append("thread")
        return "late"

    async with running(worker):
        for function in (wait, loop):
            with pytest.raises(TaskFailed, match=r"the time limit of 0\.2 s was exceeded"):
                await (await function.enqueue_async()).result_async(timeout_s=60)
    assert interrupted == ["async", "thread"]


async def test_a_task_that_was_taken_away_is_interrupted(worker: Worker) -> None:
    """A function is cancelled when its task no longer belongs to the worker, and the task can run again elsewhere."""
    jobs: list[Job] = []

    @worker.task()
    async def wait(job: Job) -> str:
        jobs.append(job)
        await asyncio.sleep(60 if len(jobs) == 1 else 0)
        return "done"

    async with running(worker):
        task = await wait.enqueue_async()
        await eventually(lambda: jobs)
        await worker.async_client.call("task.unassign", id=task.id)
        assert await task.result_async(timeout_s=60) == "done"
    assert [job.cancel_reason for job in jobs] == ["lost", None]


async def test_a_cancelled_task_is_interrupted(worker: Worker) -> None:
    """`task.cancel` interrupts the function and ends the task."""
    jobs: list[Job] = []

    @worker.task()
    async def wait(job: Job) -> None:
        jobs.append(job)
        await asyncio.sleep(60)

    async with running(worker):
        task = await wait.enqueue_async()
        await eventually(lambda: jobs)
        await worker.async_client.call("task.cancel", id=task.id)
        with pytest.raises(TaskFailed, match="cancelled"):
            await task.result_async(timeout_s=60)
        await eventually(lambda: jobs[0].cancelled)


async def test_a_released_task_runs_again(worker: Worker) -> None:
    """`ReleaseTask` returns a task to the queue without using an attempt."""
    attempts = []

    @worker.task(retries=0)
    async def hesitate(job: Job) -> int:
        attempts.append(job.attempt)
        if len(attempts) < 3:
            raise ReleaseTask
        return job.attempt

    async with running(worker):
        assert await (await hesitate.enqueue_async()).result_async(timeout_s=60) == 1
    assert len(attempts) == 3


async def test_a_task_whose_claim_was_not_answered_runs(worker: Worker, monkeypatch: pytest.MonkeyPatch) -> None:
    """A task that the server gave to this instance runs once, even if the reply of the claim got lost."""
    calls: list[str] = []
    instances: list[TaskClaims] = []

    @worker.task()
    async def count(job: Job) -> int:
        calls.append(job.id)
        return len(calls)

    accept = TaskClaims.accept

    def lose_first(claims: TaskClaims, claim: Any, reply: Any, *args: Any, **options: Any) -> None:
        if reply["tasks"] and not instances:
            instances.append(claims)
            reply = {"claimed": False, "tasks": []}
        accept(claims, claim, reply, *args, **options)

    monkeypatch.setattr(TaskClaims, "accept", lose_first)
    async with running(worker):
        assert await (await count.enqueue_async()).result_async(timeout_s=60) == 1
    assert len(calls) == len(instances) == 1


async def test_progress_and_output_arrive_before_the_end(worker: Worker) -> None:
    """What a function reports is stored with its task, in order and complete."""

    @worker.task()
    def report(job: Job) -> None:
        job.progress(0.5, "half")
        for line in range(3000):
            job.log(f"line {line} {'x' * 50}")

    async with running(worker):
        task = await report.enqueue_async()
        await task.result_async(timeout_s=60)
        stored = await worker.async_client.call("task.get", id=task.id)
        events = (await worker.async_client.call("event.list", types=["task.output"], limit=100))["events"]
    assert stored["progress"]["share"] == 0.5
    output = "".join(event["payload"]["text"] for event in events)
    assert [line.split()[1] for line in output.splitlines()] == [str(line) for line in range(3000)]


async def test_output_that_is_still_being_sent_is_not_lost(worker: Worker, monkeypatch: pytest.MonkeyPatch) -> None:
    """A task ends after its output has arrived, also when the server was away or slow while the function ended."""
    is_sending = asyncio.Event()
    is_completing = asyncio.Event()
    batch = AsyncClient.batch

    @worker.task()
    async def report(job: Job) -> None:
        job.log("first")
        await is_sending.wait()
        job.log("last")

    async def delay_first(client: AsyncClient, requests: list[tuple[str, Any]], **options: Any) -> list[Any]:
        methods = [method for method, *_ in requests]
        if "task.complete" in methods:
            is_completing.set()
        elif "task.report" in methods and not is_sending.is_set():
            is_sending.set()
            await asyncio.wait((asyncio.create_task(is_completing.wait()),), timeout=0.2)
        return await batch(client, requests, **options)

    monkeypatch.setattr(AsyncClient, "batch", delay_first)
    async with running(worker):
        task = await report.enqueue_async()
        await task.result_async(timeout_s=60)
        assert (await worker.async_client.call("task.output", id=task.id))["text"] == "first\nlast\n"


async def test_a_function_continues_the_trace_of_its_task(worker: Worker) -> None:
    """The tasks that it enqueues, and the end of its own task, belong to the request that created the task."""

    @worker.task()
    async def child(_job: Job) -> None:
        pass

    @worker.task()
    def parent(_job: Job) -> str:
        return child.enqueue().id

    async with running(worker):
        task = await parent.enqueue_async()
        await worker.async_client.call("task.wait", id=await task.result_async(timeout_s=60))
        events = (await worker.async_client.call("event.list", types=["task.created", "task.completed"]))["events"]

    trace_ids = {event["traceparent"].split("-")[1] for event in events}
    assert (len(events), len(trace_ids)) == (4, 1)
