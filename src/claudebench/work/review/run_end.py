"""Reports the end of a worker's run, once: in its terminal, and through the server on the desktop and the phone."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager, suppress
from time import monotonic
from typing import TYPE_CHECKING

import msgspec

from claudebench.base.identity import member_of
from claudebench.client.typed_calls import with_timeout
from claudebench.client.worker.open_tasks import read_open_tasks
from claudebench.errors import ClaudeBenchError
from claudebench.work.forge.links import link_pull_request
from claudebench.work.merge_queue.pull_branch.records import PullRequestRecords
from claudebench.work.model import TAKEN_OVER, list_names
from claudebench.work.progress import Emit, ProgressEvent, ProgressKind
from claudebench.work.review.status import ChangeStatus
from claudebench.work.review.waiting import ChangeGroup, MissingAgentQueue, RunSummary, count_waiting

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from claudebench.client.async_client import AsyncClient
    from claudebench.client.records.pull_request import PullRequestRecord
    from claudebench.client.worker.job import Job
    from claudebench.client.worker.task_loop import TaskLoop

POLL_S = 2.0
EXPECTING_POLL_S = 10.0  # finding out whether a task is expected reads the whole backlog
REPLY_WITHIN_S = 3.0  # an unreachable server must not keep the worker from ending
TASKS_MAX = 100


class RunEndReporter:
    """Reports what waits for the user when a worker has run out of tasks.

    For a worker that stays, the next task begins a new run. `keeps_polling` means that the idle worker still follows a
    forge, so it must not seem to have exited. Nor must one that `stays` in the background.
    """

    def __init__(self, client: AsyncClient, emit: Emit, *, keeps_polling: bool = False, stays: bool = False) -> None:
        self._client = client
        self._emit = emit
        self._member: str | None = None  # the user for whom the worker runs; its first task shows that
        self._began_s = monotonic()
        self._worked_s: float | None = None  # when the last attempt ended, unless that has been reported
        self._has_reported = False
        self._keeps_polling = keeps_polling
        self._stays = stays

    def record_attempt(self, job: Job) -> None:
        """Record that an attempt has just ended."""
        self._member = member_of(job.task.assigned_to or "")
        self._worked_s = monotonic()

    @asynccontextmanager
    async def watching(self, loop: TaskLoop) -> AsyncIterator[None]:
        """Report whenever the loop has drained its backlog during the block."""
        polling = asyncio.create_task(self._poll(loop))
        try:
            yield
        finally:
            polling.cancel()

    async def finish(self, *, is_stopped: bool) -> None:
        """Report the end of the worker, unless there is no news. The user who has stopped it needs no notification."""
        if self._stays:
            self._stays = False
            self._has_reported = False
        if self._keeps_polling:  # its reports so far have not listed the pull requests
            self._keeps_polling = False
            self._has_reported = False
        if self._worked_s is not None or not self._has_reported:
            with suppress(ClaudeBenchError):
                await self._report(notifies=not is_stopped)

    async def _poll(self, loop: TaskLoop) -> None:
        while True:
            await asyncio.sleep(POLL_S)
            if self._worked_s is None or not loop.is_idle:
                continue
            with suppress(ClaudeBenchError):  # the task loop reports an unreachable server
                if await loop.expects_task():
                    await asyncio.sleep(EXPECTING_POLL_S)
                elif loop.is_idle:
                    await self._report(notifies=True)

    async def _report(self, *, notifies: bool) -> None:
        worked_s = self._worked_s
        records = PullRequestRecords(with_timeout(self._client, REPLY_WITHIN_S))
        pull_requests = [
            record for record in await records.list_active(writable=True) if record.number or record.is_ready
        ]
        summary, unserved = await self._read_problems(pull_requests)
        if notifies and worked_s is not None:
            idle_ms = round((monotonic() - worked_s) * 1000)
            await self._client.change.end_run(
                waiting=summary.waiting,
                asking=summary.asking,
                unfinished=summary.unfinished,
                failed=summary.failed,
                pull_requests=summary.pull_requests,
                unopened=summary.unopened,
                idle_ms=idle_ms,
                stays=self._stays or None,
                timeout_s=REPLY_WITHIN_S,
            )
        headline = "agents are idle" if self._stays else "the run has ended"
        if self._keeps_polling:
            headline = "agents are idle, and polling continues"
        self._emit(ProgressEvent(ProgressKind.SUMMARY, f"{headline}: {summary.describe(is_in_background=self._stays)}"))
        if pull_requests and not self._keeps_polling:
            await self._show_pull_requests(pull_requests)
        elif not unserved and not self._keeps_polling:
            await self._show_pending()
        for tasks in unserved:
            self._emit(ProgressEvent(ProgressKind.SUMMARY, f"{tasks.describe()}; type: {tasks.command}"))
        self._has_reported = True
        if self._worked_s == worked_s:
            self._worked_s = None
            self._began_s = monotonic()

    async def _show_pending(self) -> None:
        """Name the tasks that are left, such as blocked ones. The headline counts those that have a question."""
        page = await self._client.task.list(status="pending", order="asc", limit=TASKS_MAX, timeout_s=REPLY_WITHIN_S)
        left = [task.id for task in page.tasks if self._is_own(task.member) and not task.question and not task.type]
        if left:
            text = f"not finished: {list_names(left)}; to see why: claudebench task why {left[0]}"
            self._emit(ProgressEvent(ProgressKind.SUMMARY, text))

    async def _show_pull_requests(self, records: list[PullRequestRecord]) -> None:
        tasks = await read_open_tasks(self._client)
        for record in records:
            self._emit(ProgressEvent(ProgressKind.WAITS, link_pull_request(record).describe(), subject=record.task_id))
            for task in tasks:
                if record.task_id in task.depends_on:
                    self._emit(ProgressEvent(ProgressKind.WAITS, f"until {record.task_id} is merged", subject=task.id))

    async def _read_problems(
        self, pull_requests: list[PullRequestRecord]
    ) -> tuple[RunSummary, list[MissingAgentQueue]]:
        problems = await self._client.problem.list(limit=TASKS_MAX, timeout_s=REPLY_WITHIN_S)
        groups = [group for group in problems.change_groups if self._is_own(group.member)]
        asking = [task for task in problems.asking if self._is_own(task.member)]
        failed = [task for task in problems.tasks if self._is_own(task.member)]
        unserved = [tasks for tasks in problems.unserved if self._is_own(tasks.member)]
        run_ms = (monotonic() - self._began_s) * 1000
        unfinished = sum(ChangeStatus(task.status).is_unfinished for task in asking)
        summary = RunSummary(
            waiting=count_waiting(msgspec.convert(groups, list[ChangeGroup], from_attributes=True)),
            asking=sum(task.question.kind != TAKEN_OVER for task in asking) - unfinished,
            unfinished=unfinished,
            failed=sum(task.age_ms <= run_ms for task in failed),
            pull_requests=sum(bool(record.number) for record in pull_requests),
            unopened=sum(not record.number for record in pull_requests),
        )
        return summary, msgspec.convert(unserved, list[MissingAgentQueue], from_attributes=True)

    def _is_own(self, member: str | None) -> bool:
        return self._member in {None, member or ""}
