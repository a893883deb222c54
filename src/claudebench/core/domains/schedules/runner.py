"""Runs due schedules. Every server looks for them; the leader of the workspace runs them.

An occurrence is missed if no server ran it within a minute, or before the next one was due. The setting `missed` of a
schedule decides whether a missed occurrence still runs.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass, field
from itertools import pairwise
from math import inf
from random import sample
from time import monotonic
from typing import TYPE_CHECKING

import msgspec
import structlog

from claudebench.core.background import ROUND_EVERY_S, housekeep
from claudebench.core.domains.schedules.schedules import RunPlan
from claudebench.core.domains.schedules.timing import MINUTE_MS, newest_occurrences
from claudebench.core.log.event import TraceContext
from claudebench.core.store.idle import CLOCK_JUMP_S
from claudebench.core.store.origin import Origin
from claudebench.core.store.workspaces import Rotation
from claudebench.core.telemetry.throttled_log import ThrottledLog
from claudebench.core.telemetry.tracing import NO_TRACER
from claudebench.errors import ClaudeBenchError, InvalidParams, NotFound, Stale

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from claudebench.core.cluster.leadership import Leadership
    from claudebench.core.delivery.pause import DeliveryPause
    from claudebench.core.domains.schedules.model import Missed
    from claudebench.core.domains.schedules.schedules import DueSchedules, ScheduleStore
    from claudebench.core.domains.schedules.timing import Timing
    from claudebench.core.store.lease import RoleLease
    from claudebench.core.store.workspaces import Workspaces
    from claudebench.core.telemetry.tracing import Tracer

RUNS_MAX = 100  # of one schedule after an outage
RETRIES_MAX = 20  # of schedules that are blocked, in one round
SET_BACK_MS = 3_600_000  # if the store's clock moves back by more than this, all next runs are calculated again
_log_invalid = ThrottledLog.to_log("error")


@dataclass(slots=True)
class ScheduleRunner:
    """The background job that finds due schedules and runs them. `given_ms` injects the time in tests."""

    store: ScheduleStore
    leadership: Leadership
    pause: DeliveryPause
    workspaces: Workspaces
    given_ms: Callable[[], str] = str
    tracer: Tracer = NO_TRACER
    problems: dict[str, str] = field(default_factory=dict)  # by workspace, for the health report
    _check_at_s: dict[str, float] = field(default_factory=dict)  # by workspace: monotonic time of its next run
    _clock_offset_s: float = 0.0  # the clock of the store minus the clock of this process
    _rotation: Rotation = field(init=False)

    def __post_init__(self) -> None:
        self._rotation = Rotation(self.workspaces)

    async def run(self) -> None:
        """Check for due schedules until cancelled. An idle server checks less often; see `_sleep`."""
        await housekeep(self._workspaces_to_check, self.check, self._sleep, pause_max_s=ROUND_EVERY_S)

    async def _sleep(self, seconds: float) -> None:
        """Sleep between two rounds. An idle server sleeps longer, but not past the next run of any schedule."""
        until_next_s = min(self._check_at_s.values(), default=inf) - monotonic()
        idle = self.workspaces.connection.idle
        await idle.sleep(seconds, min(until_next_s, idle.pause_s))

    def problem(self) -> str:
        """Return the workspace and the name of a schedule that cannot run, and why; or ''."""
        return next(iter(self.problems.values()), "")

    async def check(self, workspace: str) -> None:
        """Run the due schedules of a workspace, unless another server does or deliveries are paused.

        If the store's clock was set back by more than an hour, recalculate their next runs instead.
        """
        with suppress(ClaudeBenchError):
            due = await self.store.due(workspace, self.given_ms())
            self._update(workspace, due)
            if await self.pause.is_paused():
                return
            if due.now_ms < due.planned_ms - SET_BACK_MS:
                await self._replan(workspace, due)
            elif due.problems:  # it has an entry for every due schedule, with or without a problem
                lease = await self.leadership.lead(workspace)
                if lease:
                    for name in _select(due.problems):
                        await self._try_run(lease, name)

    def _workspaces_to_check(self) -> list[str]:
        """Return the workspaces that changed, those with a run that is due, and some others in turn."""
        now_s = monotonic()
        waiting = [name for name, check_at_s in self._check_at_s.items() if check_at_s <= now_s]
        return list(dict.fromkeys((*waiting, *self._rotation())))

    def _update(self, workspace: str, due: DueSchedules) -> None:
        """Record a workspace's blocked schedules, and the monotonic time at which to check it next."""
        if not due.problems:
            self.problems.pop(workspace, None)
        for name, problem in due.problems.items():
            if problem:
                self._report(workspace, name, problem)
        offset_s = due.now_ms / 1000 - monotonic()
        if abs(offset_s - self._clock_offset_s) > CLOCK_JUMP_S:  # the clock of the store was set, or this machine slept
            self._clock_offset_s = offset_s
            self._check_at_s = dict.fromkeys(self._check_at_s, 0.0)  # check all workspaces now
        if due.next_ms is None:  # no schedule has a next run
            self._check_at_s.pop(workspace, None)
        else:
            self._check_at_s[workspace] = due.next_ms / 1000 - offset_s

    def _report(self, workspace: str, name: str, problem: str) -> None:
        self.problems[workspace] = f"The schedule {name} in workspace {workspace} cannot run: {problem}."

    async def _replan(self, workspace: str, due: DueSchedules) -> None:
        """Recalculate the next run of each schedule after the store's clock was set back, and log a warning."""
        schedules = await self.store.list(workspace, self.given_ms())
        changed = await self.store.replan(workspace, schedules, due)
        structlog.get_logger("claudebench").warning(
            "the clock of the store was set back; schedules continue from the new time",
            workspace=workspace,
            schedules=changed,
        )

    async def _try_run(self, lease: RoleLease, name: str) -> None:
        """Run a due schedule under the leader's lease. If this server cannot read it, record and log the problem."""
        try:
            await self._run_schedule(lease, name)
        except (Stale, NotFound):
            pass  # another server has taken over, or the schedule was changed
        except (InvalidParams, msgspec.ValidationError) as error:  # a newer server may know more time zones or fields
            self._report(lease.workspace, name, str(error))
            _log_invalid(
                "this server cannot run a schedule", workspace=lease.workspace, schedule=name, error=str(error)
            )

    async def _run_schedule(self, lease: RoleLease, name: str) -> None:
        """Run the occurrences of a schedule that are due, each with one script."""
        record = await self.store.get(lease.workspace, name, self.given_ms())
        schedule = record.schedule
        if schedule.next_ms is None or schedule.next_ms > record.now_ms:  # paused, or not due yet
            return
        if not schedule.zone:
            raise InvalidParams(schedule.problem)
        # If the operator has resumed deliveries with `skipBacklog` since the run was due, do not make up for it.
        missed = "skip" if schedule.next_ms <= self.pause.state.skipped_ms else schedule.spec.missed
        for plan in plan_runs(schedule.timing, missed, schedule.next_ms, record.now_ms):
            with self.tracer.begin("background", f"schedule {name}", workspace=lease.workspace) as span:
                meta = TraceContext(traceparent=span.traceparent).encode()
                origin = Origin(lease.workspace, meta=meta, given_ms=self.given_ms())
                if not await self.store.run(origin, lease, record, plan):
                    return


def _select(problems: dict[str, str]) -> list[str]:
    """Return the schedules to run now: all without a problem, and a random sample of the blocked ones to retry."""
    ready = [name for name, problem in problems.items() if not problem]
    blocked = [name for name, problem in problems.items() if problem]
    return ready + sample(blocked, min(len(blocked), RETRIES_MAX))


def plan_runs(timing: Timing, missed: Missed, due_ms: int, now_ms: int) -> Iterator[RunPlan]:
    """Yield the runs of a schedule that has been due since `due_ms`, the oldest first.

    If nothing is to run, a single plan records the missed occurrences and advances the schedule.
    """
    runs_max = RUNS_MAX if missed == "all" else 1
    occurrences = newest_occurrences(timing, due_ms, now_ms, runs_max + 1)  # the extra one is the last missed one
    upcoming_ms = timing.next_after(now_ms)
    is_late = now_ms - occurrences[-1] > MINUTE_MS
    if missed == "skip" and is_late:
        yield RunPlan(due_ms, run_ms=None, next_ms=upcoming_ms, missed_ms=occurrences[-1])
        return
    runs = occurrences[-runs_max:]
    missed_ms = occurrences[0] if len(occurrences) > runs_max else None
    for run_ms, next_ms in pairwise([*runs, upcoming_ms]):
        yield RunPlan(due_ms, run_ms, next_ms, missed_ms)
        due_ms = next_ms
        missed_ms = None  # only the first plan records the missed occurrences
