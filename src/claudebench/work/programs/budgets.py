"""Enforces budgets on a worker's programs: the server's daily and task budgets, and the `--budget` of this run."""

from __future__ import annotations

import asyncio
from collections import Counter, deque
from contextlib import suppress
from math import inf
from time import monotonic
from typing import TYPE_CHECKING, Any, TypeVar

from claudebench.base.amounts import UNCOUNTED_PROGRAM, Amount
from claudebench.base.known_agents import KNOWN_AGENTS
from claudebench.client.generated.types import BudgetCheck, BudgetUse, UsageRow
from claudebench.client.worker.job import AskUser, Job, Paused
from claudebench.errors import ClaudeBenchError
from claudebench.work.programs.pool import wait_forever
from claudebench.work.progress import Emit, ProgressEvent, ProgressKind

if TYPE_CHECKING:
    from collections.abc import Awaitable, Iterable

    from claudebench.client.async_client import AsyncClient
    from claudebench.work.programs.pool import ProgramPool
    from claudebench.work.programs.program import Ending, Program

Reply = TypeVar("Reply")

POLL_S = 0.5  # much less than the time for which the server holds back a denial
TASKS_MAX = 1_000  # task ids in one call of `usage.list`
WRAP_UP_REQUESTS = 5  # over a budget, for an agent whose calls are not denied
COUNTS = ("requests", "total", "microdollars", "unpriced")


class WorkerBudgets:
    """Tracks the usage of a worker's tasks, and stops their programs when a budget is used up.

    `amount` is the budget of this run, such as `10usd`. `next_step` is the command with which the user continues after
    it.
    """

    def __init__(
        self,
        client: AsyncClient,
        pool: ProgramPool,
        amount: str | None,
        next_step: str,
        emit: Emit,
    ) -> None:
        self._client = client
        self._pool = pool
        self._run_budget = None if amount is None else Amount.parse(amount)
        self._run_budget_text = amount or ""
        self._emit = emit
        self._announced: deque[str] = deque(maxlen=TASKS_MAX)
        self._unfinished: set[str] = set()  # tasks whose last requests the server may not have counted yet
        self._next_step = next_step
        self._run_usage = Counter(dict.fromkeys(COUNTS, 0))
        self._charged: Counter[str] = Counter()  # what counts against the run's budget; cleared when the user resumes
        self._usage_by_task: dict[str, Counter[str]] = {}  # each task's usage when it was last read

    async def announce_own_programs(self, programs: Iterable[Program]) -> None:
        """Warn about the user's own programs if a budget is set. Only a run shows whether they start an agent."""
        agents = {agent.program for agent in KNOWN_AGENTS.values()}
        for program in programs:
            if not program.agent and program.name not in agents and await self._has_budget():
                condition = "unless it starts an agent that claudebench init has set up"
                self._emit(ProgressEvent(ProgressKind.BUDGET, f"The budget cannot stop {program.name}, {condition}"))

    async def finish(self, job: Job, program: Program, ending: Ending) -> None:
        """Wait until the requests of a program that has exited are counted. Under a budget, report if it had none."""
        reply = await self._check(job.id, has_exited=True)
        self._unfinished.discard(job.id)
        may_have_no_request = program.agent and ending.code != 0  # for example, its login has expired
        if reply.uncounted or may_have_no_request or not await self._has_budget():
            return
        usage = await _ignore_error(self._client.usage.list(tasks=[job.id]))
        if usage and not usage.total.requests:
            await _ignore_error(self._client.usage.report(program.name, unknown=UNCOUNTED_PROGRAM, worker_task=job.id))
            await self._check(job.id)

    async def count_run(self) -> dict[str, Any]:
        """Return the run's final usage, including the last requests of programs that were interrupted."""
        while self._unfinished:
            await self._check(self._unfinished.pop(), has_exited=True)
        return await self._count()

    async def _count(self, *ids: str) -> dict[str, Any]:
        """Read the usage of these tasks (default: the latest ones). Return the run's total as a `usage.list` row.

        What the tasks have used since their last reading is charged to this run's budget.
        """
        ids = ids or tuple(self._usage_by_task)[-TASKS_MAX:]
        reply = await _ignore_error(self._client.usage.list(by=["task"], tasks=ids)) if ids else None
        if not reply:
            return dict(self._run_usage)
        counts_by_task = {row.group["task"]: _read_counts(row) for row in reply.rows}
        for task_id in ids:
            current = counts_by_task.get(task_id, Counter())
            # The first reading is the baseline, because a task can have usage from before this run.
            increase = current - self._usage_by_task.setdefault(task_id, current)
            self._usage_by_task[task_id].update(increase)
            self._run_usage.update(increase)
            self._charged.update(increase)
        return {**self._run_usage, "unknown": reply.total.unknown}

    async def find_reached(self, task_id: str | None = None) -> BudgetUse | None:
        """Return the daily budget, or the budget of the given task, if it is used up."""
        return (await self._check(task_id)).reached

    async def require(self, job: Job) -> None:
        """Make sure that all budgets allow a program to start.

        Raises:
            AskUser: the task's budget is used up.
            Paused: the daily budget or this run's budget is used up. The worker stops claiming tasks.
        """
        task_ids = [*self._usage_by_task, job.id]
        await self._count(*task_ids[-TASKS_MAX:])
        if reached := await self.find_reached(job.id):
            reason = f"{reached.notice}; to continue, type: {reached.next_step}"
            if reached.id == job.id:  # a task's budget has the task's id
                raise AskUser(reason, "budget")
            self._pool.pause_queue(reason, self._wait_for_daily_budget)
            raise Paused("the queue is paused")
        if self._is_run_budget_used_up():
            reason = f"the budget of this run is used up; to allow another {self._run_budget}, type: {self._next_step}"
            self._pool.pause_queue(reason, until=wait_forever, on_resume=self._charged.clear)
            raise Paused("the queue is paused")

    async def watch(self, job: Job, ending: Ending, limit: asyncio.Timeout) -> None:
        """Poll the budgets while a program runs. When one is used up, stop the program by expiring its time `limit`.

        For a budget of the server, this waits until a tool call is denied, so that the agent can still leave notes.
        Some requests lead to no denial, as when Codex polls a command, so it waits for only a few.
        """
        began_s = monotonic()
        self._unfinished.add(job.id)
        requests_max = inf
        while not self._is_run_budget_used_up():
            await asyncio.sleep(POLL_S)
            if self._run_budget:
                await self._count(job.id)
            if not await self.find_reached(job.id):
                requests_max = inf  # the budget can have been raised
                continue
            within_ms = round((monotonic() - began_s) * 1000)
            report = await _ignore_error(self._client.agent.get_report(job.id, within_ms))
            if report and report.halted:
                break
            await self._count(job.id)
            requests = self._usage_by_task.get(job.id, Counter())["requests"]
            requests_max = min(requests_max, requests + WRAP_UP_REQUESTS)
            if requests >= requests_max:
                break
        if not limit.expired():
            ending.is_over_budget = True
            limit.reschedule(0)

    async def _check(self, task_id: str | None, *, has_exited: bool | None = None) -> BudgetCheck:
        """Return the reply of `budget.check`, and announce each agent that a budget cannot stop."""
        call = self._client.budget.check(task_id=task_id, run_budget=self._run_budget_text, has_exited=has_exited)
        reply = await _ignore_error(call) or BudgetCheck()
        for notice in reply.uncounted:
            if notice not in self._announced:
                self._announced.append(notice)
                self._emit(ProgressEvent(ProgressKind.BUDGET, notice))
        return reply

    async def _has_budget(self) -> bool:
        if self._run_budget:
            return True
        reply = await _ignore_error(self._client.budget.get())
        return bool(reply and reply.budgets)

    def _is_run_budget_used_up(self) -> bool:
        if not self._run_budget:
            return False
        unit = "microdollars" if self._run_budget.is_dollars else "total"
        return self._charged[unit] >= self._run_budget.value

    async def _wait_for_daily_budget(self) -> None:
        """Wait until the daily budget allows work again, because a new day has begun or the user has raised it."""
        while await self.find_reached():  # noqa: ASYNC110 - a new day sends no event
            await asyncio.sleep(POLL_S)


def _read_counts(row: UsageRow) -> Counter[str]:
    return Counter(requests=row.requests, total=row.total, microdollars=row.microdollars, unpriced=row.unpriced)


async def _ignore_error(call: Awaitable[Reply]) -> Reply | None:
    """Return a call's reply, or None after an error: unknown usage must not stop the work."""
    with suppress(ClaudeBenchError):
        return await call
    return None
