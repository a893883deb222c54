"""Runs a drill: starts the fleet, creates tasks, injects the faults of the plan, and checks the event log."""

from __future__ import annotations

import asyncio
import random
import shutil
import tempfile
from collections import Counter
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from time import monotonic, time
from typing import TYPE_CHECKING

from claudebench.bench.drill.contenders import AGENTS, NAMES, Contenders
from claudebench.bench.drill.event_log import DrillLog, LoggedEvent
from claudebench.bench.drill.fleet import PATIENCE_S, DrillFleet, WorkerProcess
from claudebench.bench.drill.invariants import CheckedInvariant, check_invariants
from claudebench.bench.drill.plan import SCHEDULED_TEXT
from claudebench.bench.drill.recovery import Recovery, RecoveryRow, measure, summarize
from claudebench.bench.drill.worker_process import ATTEMPTS_FILE, TASK_TYPE
from claudebench.errors import ClaudeBenchError, NotFound

if TYPE_CHECKING:
    from collections.abc import Callable

    from claudebench.bench.drill.plan import Fault, Plan

POLL_S = 0.25
EVENTS_PER_PAGE = 1_000
FLEET_ERRORS = (TimeoutError, AssertionError, RuntimeError, ClaudeBenchError)
SCHEDULE = "drill"


class DrillFailed(ClaudeBenchError):
    """The drill could not run."""


@dataclass(frozen=True)
class DrillResult:
    """What a drill found. `late_results` is the number of results that were not accepted, because they came too late.

    `began_s` and `ended_s` are the Unix times of the first task and of the end.
    """

    plan: Plan
    seed: int
    log: DrillLog
    invariants: list[CheckedInvariant]
    recoveries: list[Recovery]
    late_results: int
    began_s: float
    ended_s: float

    @property
    def done_once(self) -> int:
        """The number of accepted tasks that were completed exactly once."""
        times = Counter(event.subject for event in self.log.of_type("task.completed"))
        return sum(times[task] == 1 for task in set(self.log.acknowledged))

    @property
    def recovery_rows(self) -> list[RecoveryRow]:
        """The recovery times for each kind of fault."""
        return summarize(self.recoveries)

    @property
    def takeovers_s(self) -> list[float]:
        """How long it took from a fault until another worker had each of the disturbed tasks."""
        return [seconds for recovery in self.recoveries for seconds in recovery.reassigned_s]

    @property
    def failures(self) -> list[str]:
        """Why the drill failed; empty if it passed."""
        broken = [
            f"Broken promise: {invariant.promise} "
            f"{invariant.violations} of {invariant.cases} cases, such as: {invariant.broken[0]}"
            for invariant in self.invariants
            if invariant.violations
        ]
        return broken if self.log.faults else [*broken, "No fault was injected, so the drill proves nothing."]


@dataclass
class DrillProgress:
    """The callbacks that receive a drill's progress: messages, and the number of completed tasks.

    `report` receives a line to show to the user. `completed` receives the number of tasks completed so far.
    """

    report: Callable[[str], None] = lambda _: None
    completed: Callable[[int], None] = lambda _: None


@dataclass
class Drill:
    """One run of a drill. Its temporary directory is kept if the drill fails."""

    plan: Plan
    seed: int
    progress: DrillProgress = field(default_factory=DrillProgress)
    acknowledged: list[str] = field(default_factory=list)  # ids of the tasks whose creation was confirmed

    async def run(self) -> DrillResult:
        """Run the drill and return what it found.

        Raises:
            DrillFailed: the fleet did not work any more.
        """
        folder = Path(tempfile.mkdtemp(prefix="claudebench-drill-"))
        keep_folder = False
        chance = random.Random(self.seed)  # noqa: S311 - repeatable
        try:
            async with DrillFleet(self.plan, folder, chance, self._create_worker) as fleet:
                result = await self._run(fleet)
        except (*FLEET_ERRORS, ExceptionGroup) as error:
            keep_folder = True
            cause = _first_cause(error)
            if not isinstance(cause, FLEET_ERRORS):
                raise
            raise DrillFailed(f"the drill ended early: {cause or 'no server replied for five minutes'}") from error
        else:
            keep_folder = bool(result.failures)
            return result
        finally:
            if keep_folder:
                self.progress.report(f"the data and logs of the fleet are in {folder}")
            else:
                shutil.rmtree(folder, ignore_errors=True)

    def _create_worker(self, url: str, name: str, folder: Path) -> WorkerProcess:
        return WorkerProcess(url, name, folder)

    async def _run(self, fleet: DrillFleet) -> DrillResult:
        """Run the workload and the faults on a started fleet, then check the invariants and measure the recoveries."""
        await fleet.schedule.create(SCHEDULE, every="10s", text=SCHEDULED_TEXT, type=TASK_TYPE)
        self.progress.report(f"The workers do {self.plan.tasks} tasks, while this happens:")
        began_s = time()
        contenders = Contenders(fleet)
        await self._work(fleet, contenders)
        await fleet.stop_workers()
        ended_s = time()
        lines = (await asyncio.to_thread((fleet.folder / ATTEMPTS_FILE).read_text, "utf-8")).splitlines()
        attempts = [(task, int(epoch)) for task, epoch in map(str.split, lines)]
        log = DrillLog(
            events=await read_events(fleet),
            acknowledged=self.acknowledged,
            faults=fleet.injected,
            written=contenders.written,
            heartbeats=contenders.heartbeats,
            terms=contenders.terms,
            attempts=attempts,
        )
        recoveries = [measure(log, fault) for fault in log.faults]
        accepted = {(event.subject, event.payload["epoch"]) for event in log.of_type("task.completed")}
        late = sum(attempt not in accepted for attempt in attempts)
        return DrillResult(self.plan, self.seed, log, check_invariants(log), recoveries, late, began_s, ended_s)

    async def _work(self, fleet: DrillFleet, contenders: Contenders) -> None:
        """Create tasks and inject the faults, until all tasks are completed."""
        async with asyncio.TaskGroup() as group:
            completion = group.create_task(self._wait_for_completion(fleet))
            contests = [group.create_task(contenders.run(name)) for name in NAMES]
            contests += [group.create_task(contenders.edit()) for _ in range(AGENTS)]
            contests.append(group.create_task(contenders.listen()))
            faults = [group.create_task(self._inject(fleet, fault)) for fault in self.plan.faults]
            await self._create_tasks(fleet)
            await asyncio.gather(*faults)
            contenders.is_over = True
            await asyncio.gather(*contests)
            with suppress(NotFound):  # the store has lost data, which the invariants report
                await fleet.schedule.delete(SCHEDULE)
            await completion

    async def _create_tasks(self, fleet: DrillFleet) -> None:
        """Create tasks at a constant rate. After an outage, those that are late follow at once."""
        began_s = time()
        for number in range(self.plan.tasks):
            await asyncio.sleep(began_s + number / self.plan.tasks_per_s - time())
            task = await fleet.task.create(f"task {number}", type=TASK_TYPE, idempotency_key=f"drill-{number}")
            self.acknowledged.append(task.id)
        self.progress.report("All tasks are created. Waiting for the last ones, and until all processes run again.")

    async def _inject(self, fleet: DrillFleet, fault: Fault) -> None:
        """Wait until a fault is due and inject it. Skip it if no suitable process becomes healthy."""
        await asyncio.sleep(fault.at_s)
        try:
            await fleet.inject(fault, self.progress.report)
        except AssertionError as error:  # a busy machine needs long to start the processes that were killed
            self.progress.report(f"skipped: no {fault.target} was healthy in time ({error})")

    async def _wait_for_completion(self, fleet: DrillFleet) -> None:
        """Report the progress until all tasks are completed.

        A slow machine has as much time as it needs. If no task is completed for five minutes, the invariants
        report those that are left.
        """
        completed = 0
        since_s = monotonic()
        while monotonic() - since_s < PATIENCE_S:
            counts = await fleet.task.count()
            is_created = len(self.acknowledged) == self.plan.tasks
            if is_created and not counts.pending and not counts.in_progress:
                return
            if counts.completed != completed or not is_created:
                completed = counts.completed
                since_s = monotonic()
                self.progress.completed(completed)
            await asyncio.sleep(POLL_S)


def _first_cause(error: BaseException) -> BaseException:
    return _first_cause(error.exceptions[0]) if isinstance(error, BaseExceptionGroup) else error


async def read_events(fleet: DrillFleet) -> list[LoggedEvent]:
    pages = [await fleet.event.list(limit=EVENTS_PER_PAGE)]
    while pages[-1].has_more:
        pages.append(await fleet.event.list(after=pages[-1].next_after, limit=EVENTS_PER_PAGE))
    return [LoggedEvent.from_event(event) for page in pages for event in page.events]
