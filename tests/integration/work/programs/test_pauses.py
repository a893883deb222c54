"""A usage limit or a broken program pauses the program, not the task. A patient worker ends at the right time."""

from __future__ import annotations

import asyncio
import time
from contextlib import asynccontextmanager
from math import inf, nan
from typing import TYPE_CHECKING, Any
from uuid import uuid4

import pytest
import pytest_asyncio
from tests.integration.command_line import run_command
from tests.support.sample_tasks import make_job

from claudebench.base.agent_choice import parse_agent
from claudebench.client.async_client import AsyncClient
from claudebench.client.worker import stop_policy, task_loop
from claudebench.client.worker.job import FailTask, Job, Paused
from claudebench.client.worker.open_tasks import expects_task
from claudebench.client.worker.registration import WorkerProfile
from claudebench.client.worker.task_loop import TaskLoop
from claudebench.errors import Unavailable
from claudebench.testing import eventually
from claudebench.work.programs import pool
from claudebench.work.programs.failure import FailureKind, RunFailure
from claudebench.work.programs.pool import ProgramPool
from claudebench.work.programs.program import Ending, Program

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable
    from pathlib import Path

    from claudebench.testing import Server

pytestmark = pytest.mark.asyncio(loop_scope="session")
HOUR_S = 3600
ME = WorkerProfile(instance_id="me", capacity=1, dead_after_ms=600_000)


class WallClock:
    """The clock of the pool, which moves only when a test sets it."""

    now = time.time()
    reads = 0

    def read(self) -> float:
        """Return the time."""
        self.reads += 1
        return self.now


class PausingWorker:
    """A worker whose programs are a function."""

    def __init__(
        self, client: AsyncClient, run: Callable[[str, Job], Awaitable[Ending]], names: str = "claude"
    ) -> None:
        self.events: list[str] = []
        self.runs: list[tuple[str, str]] = []
        self._run = run
        self.programs = [Program([name]) for name in names.split()]
        self.pool = ProgramPool(self.programs, client, lambda event: self.events.append(event.text))
        self.loop = TaskLoop(client, "work-1", self._execute, concurrency=3)

    async def _execute(self, job: Job) -> None:
        while True:
            with self.pool.use() as program:
                self.runs.append((program.name, job.id))
                ending = await self._run(program.name, job)
            if not self.pool.record(program, job, ending):
                break
        if ending.code:
            raise FailTask

    @asynccontextmanager
    async def running(self, *, until_empty: bool = True) -> AsyncIterator[asyncio.Task[None]]:
        """Run it in the background."""
        async with self.pool.control(self.loop):
            running = asyncio.create_task(self.loop.run(until_empty=until_empty))
            try:
                yield running
            finally:
                self.loop.stop(0)
                await running


@pytest.fixture(autouse=True)
def clock(monkeypatch: pytest.MonkeyPatch) -> WallClock:
    found = WallClock()
    monkeypatch.setattr(pool, "time", found.read)
    monkeypatch.setattr(pool, "TICK_S", 0.01)
    monkeypatch.setattr(pool, "RELEASE_DELAY_MIN_S", HOUR_S)
    monkeypatch.setattr(pool, "PUBLISH_S", 0.02)
    monkeypatch.setattr(task_loop, "WAIT_UNTIL_EMPTY_MS", 20)
    monkeypatch.setattr(task_loop, "HEARTBEAT_S", 0.1)
    monkeypatch.setattr(task_loop, "DEAD_AFTER_MS", ME.dead_after_ms)
    return found


@pytest_asyncio.fixture(loop_scope="session")
async def api(shared: Server) -> AsyncIterator[AsyncClient]:
    async with AsyncClient(shared.url, workspace=uuid4().hex) as client:
        yield client


async def create(api: AsyncClient, *texts: str) -> None:
    for text in texts:
        await api.call("task.create", text=text)


async def read(api: AsyncClient, *fields: str) -> list[tuple[Any, ...]]:
    tasks = (await api.call("task.list", order="asc"))["tasks"]
    return [tuple(task.get(field, 0) for field in fields) for task in tasks]


async def pauses(api: AsyncClient) -> list[str]:
    return [each["reason"] for each in (await api.call("problem.list"))["pauses"]]


async def is_paused(api: AsyncClient) -> bool:
    return bool(await pauses(api)) and not (await api.call("task.count"))["inProgress"]


def limited_until(resets_at: float) -> Ending:
    return Ending(1, failure=RunFailure(FailureKind.USAGE_LIMIT, resets_at=resets_at))


async def exit_code_in_text(_: str, job: Job) -> Ending:
    return Ending(code=int(job.text), output="no such model")


async def test_a_long_limit_costs_the_tasks_nothing(api: AsyncClient, clock: WallClock) -> None:
    """After each of 25 resets one run goes first, and the tasks keep their attempts and releases."""
    end = clock.now + 25 * HOUR_S

    async def run(*_: object) -> Ending:
        return limited_until(clock.now + HOUR_S) if clock.now < end else Ending()

    await create(api, "a", "b", "c")
    worker = PausingWorker(api, run)
    async with worker.running() as running:
        for hour in range(1, 26):
            await eventually(lambda hour=hour: len(worker.runs) >= hour and is_paused(api))  # type: ignore[misc]
            assert len(worker.runs) == hour
            assert await read(api, "status", "attempts", "releases") == [("pending", 0, 0)] * 3
            clock.now += HOUR_S
        await running

    assert await read(api, "status", "attempts") == [("completed", 1)] * 3
    assert worker.events[-1] == "claude continues"


async def test_another_agent_works_during_an_outage(api: AsyncClient) -> None:
    """It takes over the interrupted task, which keeps its attempt."""

    async def run(name: str, _: Job) -> Ending:
        return Ending(1, failure=RunFailure(FailureKind.UNREACHABLE, "503")) if name == "claude" else Ending()

    await create(api, "a")
    worker = PausingWorker(api, run, "claude codex")
    async with worker.running() as running:
        await running

    assert await read(api, "status", "attempts") == [("completed", 1)]
    assert worker.events == [
        "claude is paused until its vendor answers again: 503 · Tasks keep their attempts; codex continues"
    ]


async def test_a_release_names_only_the_tasks_agent(api: AsyncClient) -> None:
    """If it has chosen an agent, only that agent's pause is the reason for its release."""
    programs = [Program([name]) for name in ("claude", "codex")]
    programs[1].choice = parse_agent("codex")
    programs_pool = ProgramPool(programs, api, lambda _: None)
    for program in programs:
        programs_pool.pause(program, "down")

    with pytest.raises(Paused) as release, programs_pool.use(chosen="codex"):
        pass

    assert release.value.reason == "codex is paused: down"


async def test_another_program_goes_on_with_the_task(api: AsyncClient, clock: WallClock) -> None:
    """The task stays with the worker, and the paused program gets no other one."""

    async def run(name: str, _: Job) -> Ending:
        return limited_until(clock.now + HOUR_S) if name == "claude" else Ending()

    await create(api, "a", "b")
    worker = PausingWorker(api, run, "claude codex")
    async with worker.running() as running:
        await running

    assert worker.runs == [("claude", "t-1"), ("codex", "t-1"), ("codex", "t-2")]
    end = time.strftime("%H:%M", time.localtime(clock.now + HOUR_S))
    assert worker.events == [f"claude has reached its usage limit, paused until {end}; codex continues"]


@pytest.mark.parametrize("resets_at", [0, 1e9, 1e15, inf, nan])
async def test_an_unknown_reset_gives_growing_pauses(api: AsyncClient, clock: WallClock, resets_at: float) -> None:
    """A time that cannot be true counts as unknown. A second report during a pause does not lengthen it."""
    program = Program(["claude"])
    job = make_job(attempts=1)
    programs = ProgramPool([program], api, lambda *_: None)
    for pause_s in (60, 120, 240, 480, 960, 1800, 1800):
        with programs.use():
            assert all(programs.record(program, job, limited_until(resets_at)) for _ in range(2))
        clock.now += pause_s - 1
        with pytest.raises(Paused), programs.use():
            pass
        clock.now += 1


async def test_a_long_probe_admits_the_others(api: AsyncClient, clock: WallClock) -> None:
    """A command that has worked for a minute is past its limit, so the other tasks do not wait for its end."""

    async def run(*_: object) -> Ending:
        return await asyncio.Future() if worker.events else limited_until(clock.now + HOUR_S)

    await create(api, "a", "b", "c")
    worker = PausingWorker(api, run)
    async with worker.running():
        await eventually(lambda: is_paused(api))
        clock.now += HOUR_S
        await eventually(lambda: len(worker.runs) == 2)
        assert (await api.call("task.count"))["inProgress"] == 1
        clock.now += 61
        await eventually(lambda: len(worker.runs) == 4)


async def test_only_an_answer_ends_an_outage(api: AsyncClient, clock: WallClock) -> None:
    """One trial runs alone for however long its client retries, and the others start when its model answers."""
    answer = asyncio.Event()

    async def run(*_: object) -> Ending:
        if not worker.events:
            return Ending(1, failure=RunFailure(FailureKind.UNREACHABLE))
        await answer.wait()
        worker.pool.record_answer(claude)
        return await asyncio.Future()

    await create(api, "a", "b", "c")
    worker = PausingWorker(api, run)
    (claude,) = worker.programs
    claude.reports_activity = True
    async with worker.running():
        await eventually(lambda: is_paused(api))
        clock.now += pool.OUTAGE_PAUSE_FIRST_S
        await eventually(lambda: len(worker.runs) == 2)
        clock.now += HOUR_S
        reads = clock.reads
        await eventually(lambda: clock.reads > reads + 100)  # the pool has noticed the hour
        assert len(worker.runs) == 2
        answer.set()
        await eventually(lambda: len(worker.runs) == 4)


@pytest.mark.parametrize(("bad", "good", "failed"), [(4, 0, 4), (8, 4, 5), (20, 0, 5)])
async def test_failures_at_once_open_a_circuit(
    api: AsyncClient, clock: WallClock, bad: int, good: int, failed: int
) -> None:
    """It costs five attempts. The probes reach the good tasks behind bad ones, or else `--until-empty` gives up."""
    await create(api, *"1" * bad, *"0" * good)
    worker = PausingWorker(api, exit_code_in_text)
    worker.loop.set_concurrency(1)
    async with worker.running() as running:

        def has_ended() -> bool:
            clock.now += 0 if worker.loop.running else 0.25
            return running.done()

        await eventually(has_ended)

    untouched = [("pending", 0, 0)] * (bad - failed)
    expected = [("failed", 1, 0)] * failed + untouched + [("completed", 1, 0)] * good
    assert await read(api, "status", "attempts", "releases") == expected
    reason = "claude is paused, because it fails at once on task after task: no such model"
    assert worker.pool.reasons == [reason] * (failed < bad and not good)
    assert worker.loop._stop_policy._is_patient == (failed < bad)


async def test_retries_and_slow_failures_open_no_circuit(api: AsyncClient) -> None:
    """The retries of bad tasks follow each other, and a command that fails after minutes has worked."""
    program = Program(["convert"])
    programs = ProgramPool([program], api, lambda *_: None)
    for attempt, seconds in [(2, 0)] * 10 + [(1, 100)] * 10:
        assert not programs.record(program, make_job(attempts=attempt), Ending(1, seconds))

    assert not programs.reasons


async def test_the_person_sees_a_pause_and_ends_it(api: AsyncClient, shared: Server, tmp_path: Path) -> None:
    """It is on the dashboard, on the screen and in `task why`. Meanwhile, another worker can take the tasks."""
    worker = PausingWorker(api, exit_code_in_text)
    worker.pool.pause_queue("the check fails on main", asyncio.Event().wait)
    await create(api, "0", "0")
    async with worker.running(until_empty=False), shared.client() as browser:
        assert await eventually(lambda: pauses(api)) == ["the check fails on main"]
        assert b"the check fails on main" in (await browser.get(f"/w/{api.workspace}/")).body
        screen = await run_command(tmp_path, environment={"CLAUDEBENCH_URL": shared.url})
        assert "work-1: the check fails on main; to try now: claudebench resume" in screen.err
        why = await api.call("task.why", id="t-1")
        assert why["explanation"] == "work-1 takes no tasks: the check fails on main."
        await api.call("system.register", instanceId="other", roles=[])
        assert (await api.call("task.claim", instanceId="other"))["taskId"] == "t-1"

        token = str(shared.data_dir / "token")
        done = await run_command(
            tmp_path, "resume", "--url", shared.url, "--token-file", token, "--workspace", api.workspace
        )

        assert "work-1 tries again" in done.err
        await eventually(lambda: worker.runs == [("claude", "t-2")])
        assert not await pauses(api)


async def test_a_pause_of_the_queue_ends_with_its_cause(api: AsyncClient) -> None:
    """A waiting worker then continues, also if the pause interrupted a claim. With `--until-empty`, it ends instead."""
    worker = PausingWorker(api, exit_code_in_text)
    cause = asyncio.get_running_loop().create_future()
    async with worker.running(until_empty=False):
        await eventually(lambda: bool(worker.loop._waiting_claim))
        worker.pool.pause_queue("main conflicts", lambda: cause)
        await eventually(lambda: pauses(api))
        await create(api, "0")
        cause.set_result(None)
        await eventually(lambda: worker.runs)
    assert worker.events == ["main conflicts", "the queue continues"]

    await create(api, "0")
    worker = PausingWorker(api, exit_code_in_text)
    worker.pool.pause_queue("main conflicts", asyncio.Future)
    async with worker.running() as running:
        await running
    assert not worker.runs
    assert await worker.loop.count_unfinished()


async def test_the_pause_of_a_dead_worker_is_not_listed(api: AsyncClient) -> None:
    """Nor is that of a former process. Repeating a pause writes no event."""
    await api.call("system.register", instanceId="w", roles=[], bootId="a")
    for _ in range(2):
        await api.call("instance.set_pause", instanceId="w", reason="no quota")
    assert len((await api.call("event.search", types=["instance.paused"]))["events"]) == 1
    await api.call("system.register", instanceId="w", roles=[], bootId="b")
    assert not await pauses(api)

    await api.call("instance.set_pause", instanceId="w", reason="no quota")
    await api.call("system.register", instanceId="w", roles=[], bootId="b", deadAfterMs=500)

    async def is_gone() -> bool:
        return not await pauses(api)

    await eventually(is_gone)


async def test_only_tasks_that_can_come_are_expected(api: AsyncClient) -> None:
    """Sessions, questions, failed dependencies, other roles and types, and late schedules keep no worker waiting."""
    await api.call("system.register", instanceId="session", roles=[], deadAfterMs=86_400_000)
    await api.call("system.register", instanceId="other", roles=["gpu"], deadAfterMs=60_000)
    await create(api, "held", "cancelled", "asks", "reserved")
    await api.call("task.claim", instanceId="session")
    await api.call("task.cancel", id="t-2")
    await api.call("task.claim", instanceId="other")
    await api.call("task.ask", id="t-3", instanceId="other", question="Which one?")
    await api.call("task.assign", taskId="t-4", instanceId="session")
    others: list[dict[str, Any]] = [{"requires": ["gpu"]}, {"type": "resize"}, {"delayMs": 3_600_000}]
    for fields in (*others, *({"dependsOn": [f"t-{n}"]} for n in (1, 2, 3, 5))):
        await api.call("task.create", text="not for now", **fields)
    assert not await expects_task(api, ME)

    await api.call("task.claim", instanceId="other")
    assert await expects_task(api, ME)  # the dependent of t-5
    await api.call("task.fail", id="t-5", instanceId="other")
    assert not await expects_task(api, ME)
    await api.call("task.create", text="soon", delayMs=600_000)
    assert await expects_task(api, ME)


async def test_a_patient_worker_waits_for_another_one(api: AsyncClient, monkeypatch: pytest.MonkeyPatch) -> None:
    """It does the dependent task, although the server was away when it looked."""
    await create(api, "0")
    await api.call("task.create", text="0", dependsOn=["t-1"])
    await api.call("system.register", instanceId="other", roles=[])
    await api.call("task.claim", instanceId="other")
    looks = []

    async def look(*arguments: Any) -> bool:
        looks.append(await expects_task(*arguments))
        if len(looks) == 1:
            raise Unavailable("the server restarts")
        return looks[-1]

    monkeypatch.setattr(stop_policy, "expects_task", look)
    worker = PausingWorker(api, exit_code_in_text)
    worker.loop.become_patient()
    async with worker.running() as running:
        await eventually(lambda: len(looks) > 2)
        await api.call("task.complete", id="t-1", instanceId="other")
        await running

    assert worker.runs == [("claude", "t-2")]
    assert not await worker.loop.count_unfinished()
