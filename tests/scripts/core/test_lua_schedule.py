"""Tests of schedules on a clock that the test sets: each occurrence runs once, and outages follow the rule."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any

import msgspec
import pytest
from tests.scripts.script_ledger import HOUR, MINUTE, SECOND

from claudebench.core.cluster.leadership import LEASE_MS, Leadership, StoreElection
from claudebench.core.delivery.pause import DeliveryPause
from claudebench.core.domains.schedules.model import Missed, Overlap, ScheduleSpec, StoredSchedule
from claudebench.core.domains.schedules.runner import ScheduleRunner
from claudebench.core.domains.schedules.schedules import RunPlan, ScheduleRecord, ScheduleStore
from claudebench.core.store.keys import prefix
from claudebench.core.store.workspaces import Workspaces
from claudebench.errors import Conflict, LimitReached, NotFound, Stale
from claudebench.testing.conditions import eventually

if TYPE_CHECKING:
    from tests.scripts.script_ledger import Ledger

DAY = 24 * HOUR
SCHEDULES_MAX = 1_000


class WorkspaceSchedules:
    """The schedules of a test's workspace and the servers that run them, on the clock of its ledger."""

    def __init__(self, ledger: Ledger) -> None:
        self.ledger = ledger
        self.workspace = ledger.workspace
        self.store = ScheduleStore(ledger.connection)
        self.pause = DeliveryPause(ledger.connection)
        self.server = self.runner("server")

    def given_ms(self) -> str:
        """Return the time of the ledger."""
        return str(self.ledger.now_ms)

    def runner(self, process: str) -> ScheduleRunner:
        """Return the runner of a server."""
        workspaces = Workspaces(self.ledger.connection)
        return ScheduleRunner(self.store, self.leadership(process), self.pause, workspaces, self.given_ms)

    def leadership(self, process: str) -> Leadership:
        """Return the part of a server in the election of the leader."""
        election = StoreElection(self.ledger.connection, self.given_ms)
        return Leadership(election, process, lambda: self.ledger.now_ms / SECOND)

    async def add(
        self,
        name: str = "s",
        every: str = "10m",
        missed: Missed = "latest",
        overlap: Overlap = "allow",
        *,
        replace: bool = False,
    ) -> int:
        """Add a schedule and return the time of its first run."""
        spec = ScheduleSpec("do it", every=every, missed=missed, overlap=overlap)
        task = b'{"text":"do it","type":"docs.build","requires":["a"],"priority":70}'
        await self.store.create(self.ledger.origin(), name, spec, task, self.ledger.now_ms, replace=replace)
        return (await self.get(name)).next_ms or 0

    async def record(self, name: str = "s") -> ScheduleRecord:
        """Return a schedule with its history."""
        return await self.store.get(self.workspace, name, self.given_ms())

    async def get(self, name: str = "s") -> StoredSchedule:
        """Return a schedule."""
        return (await self.record(name)).schedule

    async def advance(self, ms: int) -> None:
        """Let time pass without a server, then check once."""
        self.ledger.now_ms += ms
        await self.server.check(self.workspace)

    async def runs(self) -> list[int]:
        """Return the delays of the occurrences that created a task, relative to the start, in minutes."""
        payloads = [each.payload for each in (await self.ledger.read()).events if each.type == "schedule.triggered"]
        return [(payload["scheduledMs"] - BEGINNING_MS) // MINUTE for payload in payloads]

    async def outcomes(self) -> list[str]:
        """Return the outcomes in the history, oldest first."""
        return [each.outcome for each in reversed((await self.record()).history)]


BEGINNING_MS = 1_800_000_000_000


@pytest.fixture
def schedules(ledger: Ledger) -> WorkspaceSchedules:
    return WorkspaceSchedules(ledger)


async def test_a_task_is_created_from_the_template(schedules: WorkspaceSchedules) -> None:
    """At the time of a run, its task has the fields of the template and names its schedule."""
    due_ms = await schedules.add()
    await schedules.advance(10 * MINUTE - 1)
    assert await schedules.runs() == []

    await schedules.advance(1)
    task = await schedules.ledger.get(1)
    metadata: dict[str, Any] = msgspec.json.decode(task.metadata)
    assert (task.text, task.type, task.requires, task.priority) == ("do it", "docs.build", ["a"], 70)
    assert metadata == {"schedule": "s", "scheduledFor": (await schedules.get()).format_time(due_ms)}
    assert await schedules.runs() == [10]
    assert (await schedules.get()).next_ms == due_ms + 10 * MINUTE


@pytest.mark.parametrize(
    ("missed", "late_ms", "runs", "outcomes"),
    [
        ("skip", 5 * MINUTE, [], ["missed"]),
        ("skip", 30 * SECOND, [60], ["missed", "triggered"]),
        ("latest", 5 * MINUTE, [60], ["missed", "triggered"]),
        ("all", 5 * MINUTE, [10, 20, 30, 40, 50, 60], ["triggered"] * 6),
    ],
)
async def test_an_hour_without_a_server(
    schedules: WorkspaceSchedules, missed: Missed, late_ms: int, runs: list[int], outcomes: list[str]
) -> None:
    """After an hour, `skip` runs what is due now, `latest` the newest occurrence, and `all` every one."""
    await schedules.add(missed=missed)

    await schedules.advance(HOUR + late_ms)
    assert (await schedules.runs(), await schedules.outcomes()) == (runs, outcomes)
    await schedules.advance(0)
    assert await schedules.runs() == runs
    await schedules.advance(10 * MINUTE - late_ms)
    assert await schedules.runs() == [*runs, 70]


async def test_at_most_a_hundred_missed_occurrences_run(schedules: WorkspaceSchedules) -> None:
    """After a year, `all` runs the newest hundred occurrences and records the first and last of the others."""
    await schedules.add(every="1h", missed="all")

    await schedules.advance(365 * DAY)
    assert await schedules.runs() == [60 * hour for hour in range(365 * 24 - 99, 365 * 24 + 1)]
    (left_out,) = [each.payload for each in (await schedules.ledger.read()).events if each.type == "schedule.missed"]
    assert (left_out["scheduledMs"], left_out["untilMs"]) == (
        BEGINNING_MS + HOUR,
        BEGINNING_MS + (365 * 24 - 100) * HOUR,
    )


async def test_servers_that_race_run_each_occurrence_once(schedules: WorkspaceSchedules) -> None:
    """Several servers that find the same due schedules create one task for each occurrence."""
    for name in "abc":
        await schedules.add(name, missed="all")
    servers = [schedules.runner(f"server-{number}") for number in range(5)]

    schedules.ledger.now_ms += HOUR
    for _ in range(3):
        await asyncio.gather(*(server.check(schedules.workspace) for server in servers))
        schedules.ledger.now_ms += LEASE_MS
    assert sorted(await schedules.runs()) == sorted([10, 20, 30, 40, 50, 60] * 3)


async def test_another_server_acts_when_the_lease_ends(schedules: WorkspaceSchedules) -> None:
    """While a server holds the role, others do nothing; when its lease ends, the next one runs what is due."""
    await schedules.add()
    schedules.ledger.now_ms += 10 * MINUTE
    assert await schedules.leadership("dead").lead(schedules.workspace)

    await schedules.advance(LEASE_MS - 1)
    assert await schedules.runs() == []
    await schedules.advance(1)
    assert await schedules.runs() == [10]


async def test_a_former_holder_is_refused(schedules: WorkspaceSchedules) -> None:
    """A server that was paused while another one took over cannot run its plan, and nobody runs an occurrence twice."""
    due_ms = await schedules.add()
    schedules.ledger.now_ms += 10 * MINUTE
    record = await schedules.record()
    origin = schedules.ledger.origin()
    plan = RunPlan(due_ms, due_ms, due_ms + 10 * MINUTE, None)
    former = await schedules.leadership("former").lead(schedules.workspace)
    schedules.ledger.now_ms += LEASE_MS
    current = await schedules.leadership("current").lead(schedules.workspace)
    assert former
    assert current

    with pytest.raises(Stale, match="another process"):
        await schedules.store.run(origin, former, record, plan)
    assert await schedules.store.run(origin, current, record, plan)
    with pytest.raises(Stale, match="handled"):
        await schedules.store.run(origin, current, record, plan)
    assert await schedules.runs() == [10]


async def test_a_schedule_that_this_server_cannot_run_delays_no_other(schedules: WorkspaceSchedules) -> None:
    """A schedule with a time zone that only a newer server knows stays due, and the others run."""
    future = ScheduleSpec("do it", cron="* * * * *", tz="UTC")
    await schedules.store.create(schedules.ledger.origin(), "future", future, b'{"text":"x"}', schedules.ledger.now_ms)
    await schedules.ledger.connection.command(
        "HSET", f"{prefix(schedules.workspace)}schedule:future", "spec", b'{"text":"x","cron":"* * * * *","tz":"Mars"}'
    )
    await schedules.add()
    await schedules.advance(10 * MINUTE)
    assert await schedules.runs() == [10]
    assert "no time zone Mars" in schedules.server.problem()
    problems = {each.name: each.problem for each in await schedules.store.list(schedules.workspace, "")}
    assert problems == {"future": "this server has no time zone Mars; install tzdata", "s": ""}


async def test_a_run_before_its_time_is_refused(schedules: WorkspaceSchedules) -> None:
    """The clock of the store decides whether a run is due, not that of the server."""
    due_ms = await schedules.add()
    record = await schedules.record()
    plan = RunPlan(due_ms, due_ms, due_ms + 10 * MINUTE, None)
    lease = await schedules.leadership("early").lead(schedules.workspace)
    assert lease

    with pytest.raises(Conflict, match="not due"):
        await schedules.store.run(schedules.ledger.origin(), lease, record, plan)


async def test_a_schedule_that_is_deleted_while_due_does_not_run(schedules: WorkspaceSchedules) -> None:
    """A server that has read a due schedule cannot run it after its deletion, even if a new one has its name."""
    due_ms = await schedules.add()
    schedules.ledger.now_ms += 10 * MINUTE
    record = await schedules.record()
    lease = await schedules.leadership("server").lead(schedules.workspace)
    assert lease
    await schedules.store.delete(schedules.ledger.origin(), "s")

    plan = RunPlan(due_ms, due_ms, due_ms + 10 * MINUTE, None)
    with pytest.raises(Stale, match="changed"):
        await schedules.store.run(schedules.ledger.origin(), lease, record, plan)
    schedules.ledger.now_ms = BEGINNING_MS
    assert await schedules.add() == due_ms
    schedules.ledger.now_ms += 10 * MINUTE
    with pytest.raises(Stale, match="changed"):
        await schedules.store.run(schedules.ledger.origin(), lease, record, plan)
    assert await schedules.ledger.total() == 0


async def test_a_replaced_schedule_runs_at_its_new_times(schedules: WorkspaceSchedules) -> None:
    """A schedule that replaces another one keeps the history and the last task, and has only its own runs."""
    await schedules.add(overlap="skip")
    await schedules.advance(10 * MINUTE)
    former = await schedules.get()
    await schedules.add(every="1h", overlap="skip", replace=True)
    with pytest.raises(Conflict, match="replaced meanwhile"):
        await schedules.store.pause(schedules.ledger.origin(), former, schedules.ledger.now_ms)
    await schedules.advance(HOUR - 1)
    assert await schedules.outcomes() == ["triggered"]
    await schedules.advance(1)
    assert await schedules.outcomes() == ["triggered", "skipped"]


async def test_runs_during_a_pause_are_not_made_up_for(schedules: WorkspaceSchedules) -> None:
    """A resumed schedule continues with its next run. Pausing or resuming it twice changes nothing."""
    await schedules.add(missed="all")
    for _ in range(2):
        await schedules.store.pause(schedules.ledger.origin(), await schedules.get(), schedules.ledger.now_ms)
    await schedules.advance(HOUR + MINUTE)
    assert (await schedules.get()).next_ms is None

    for _ in range(2):
        await schedules.store.resume(schedules.ledger.origin(), await schedules.get(), schedules.ledger.now_ms)
    await schedules.advance(0)
    assert await schedules.runs() == []
    await schedules.advance(9 * MINUTE)
    assert await schedules.runs() == [70]
    types = [each.type for each in (await schedules.ledger.read()).events if each.type.startswith("schedule.")]
    assert types == ["schedule.created", "schedule.paused", "schedule.resumed", "schedule.triggered"]


async def test_a_run_can_wait_for_the_last_task(schedules: WorkspaceSchedules) -> None:
    """With `overlap: skip`, no run creates a task while the last one is unfinished; each skipped run is recorded."""
    await schedules.add(overlap="skip")
    await schedules.advance(10 * MINUTE)
    await schedules.advance(10 * MINUTE)
    with pytest.raises(Conflict, match="t-1"):
        await schedules.store.trigger(schedules.ledger.origin(), await schedules.record())
    await schedules.ledger.update(1, status="completed")
    await schedules.advance(10 * MINUTE)

    assert await schedules.runs() == [10, 30]
    assert await schedules.outcomes() == ["triggered", "skipped", "triggered"]


async def test_a_full_queue_delays_a_run_and_is_reported(schedules: WorkspaceSchedules) -> None:
    """While the queue is full, a run waits: recorded once, and shown by the health of each server."""
    await schedules.add()
    n = await schedules.ledger.create()
    schedules.server.store = ScheduleStore(schedules.ledger.connection, queue_max=1)
    for _ in range(3):
        await schedules.advance(10 * MINUTE)
    assert await schedules.outcomes() == ["blocked"]
    assert "queue is full" in (await schedules.get()).problem
    assert f"schedule s in workspace {schedules.workspace}" in schedules.server.problem()

    await schedules.ledger.delete(n)
    await schedules.advance(0)
    assert await schedules.outcomes() == ["blocked", "missed", "triggered"]
    await schedules.advance(0)
    assert (await schedules.runs(), (await schedules.get()).problem, schedules.server.problem()) == ([30], "", "")


@pytest.mark.parametrize("missed", ["skip", "latest", "all"])
async def test_a_wrong_clock_causes_no_flood_and_stops_no_schedule(
    schedules: WorkspaceSchedules, missed: Missed
) -> None:
    """If the clock jumps ten years ahead and is corrected, a schedule runs at most 100 times, then as before."""
    await schedules.add(missed=missed)
    await schedules.advance(10 * 365 * DAY)
    wrong = await schedules.runs()
    assert len(wrong) <= 100

    await schedules.add("late")
    await schedules.advance(-10 * 365 * DAY)
    await schedules.advance(10 * MINUTE)
    assert sorted(await schedules.runs()) == sorted([10, 10, *wrong])


async def test_a_jump_of_the_clock_is_noticed_in_all_workspaces(schedules: WorkspaceSchedules) -> None:
    """When the clock jumps ahead, a server finds the due schedules of all workspaces, also of idle ones."""
    await schedules.add()
    await schedules.advance(0)
    running = asyncio.create_task(schedules.server.run())
    schedules.ledger.now_ms += 10 * MINUTE
    await schedules.server.check("another")
    await eventually(schedules.runs)
    running.cancel()


async def test_a_small_correction_of_the_clock_repeats_no_run(schedules: WorkspaceSchedules) -> None:
    """If the clock is set back by half an hour, the occurrences that ran do not run again."""
    await schedules.add()
    await schedules.advance(10 * MINUTE)
    await schedules.advance(10 * MINUTE)
    await schedules.advance(-15 * MINUTE)
    for _ in range(4):
        await schedules.advance(5 * MINUTE)
    assert await schedules.runs() == [10, 20]
    await schedules.advance(5 * MINUTE)
    assert await schedules.runs() == [10, 20, 30]


async def test_a_server_that_was_suspended_does_not_plan_again(schedules: WorkspaceSchedules) -> None:
    """If the clock was set back, one server plans the next runs; another one that does so later changes nothing."""
    await schedules.add()
    await schedules.advance(DAY)
    schedules.ledger.now_ms -= DAY
    seen = await schedules.store.due(schedules.workspace, schedules.given_ms())
    await schedules.advance(0)
    await schedules.advance(10 * MINUTE)

    assert await schedules.store.replan(schedules.workspace, [await schedules.get()], seen) == 0
    await schedules.advance(0)
    assert await schedules.runs() == [24 * 60, 10]


@pytest.mark.parametrize("change", ["pause", "replace"])
async def test_a_due_run_that_a_change_prevents_is_recorded(schedules: WorkspaceSchedules, change: str) -> None:
    """A schedule that is paused or replaced at the moment of a run has this run in its history, as missed."""
    await schedules.add()
    schedules.ledger.now_ms += 10 * MINUTE
    if change == "pause":
        await schedules.store.pause(schedules.ledger.origin(), await schedules.get(), schedules.ledger.now_ms)
    else:
        await schedules.add(every="1h", replace=True)
    await schedules.advance(0)
    assert await schedules.runs() == []
    assert await schedules.outcomes() == ["missed"]


async def test_limits_and_names(schedules: WorkspaceSchedules) -> None:
    """A workspace has at most 1,000 schedules with different names; a history has at most 100 entries."""
    await asyncio.gather(*(schedules.add(f"s-{number}") for number in range(SCHEDULES_MAX)))
    with pytest.raises(Conflict, match="name"):
        await schedules.add("s-7")
    with pytest.raises(LimitReached, match="too many schedules"):
        await schedules.add("one-more")
    with pytest.raises(NotFound, match="no schedule one-more"):
        await schedules.get("one-more")

    for _ in range(101):
        await schedules.store.trigger(schedules.ledger.origin(), await schedules.record("s-1"))
    assert len((await schedules.record("s-1")).history) == 100
