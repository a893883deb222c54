"""Sends the progress, the output and the outcomes of a worker's jobs.

An outcome is sent until the server accepts or refuses it. It carries the task's epoch, a number that increases
whenever the task's holder changes, so a late or repeated outcome is harmless.
"""

from __future__ import annotations

import asyncio
from itertools import compress
from typing import TYPE_CHECKING, Any

from claudebench.client.typed_calls import prepare
from claudebench.client.worker.outcome import OutcomeKind, OutcomeLog, failed, find_outcome, log
from claudebench.errors import (
    ClaudeBenchError,
    Conflict,
    InvalidParams,
    LimitReached,
    NotFound,
    Stale,
    UnknownCommand,
)

if TYPE_CHECKING:
    from collections.abc import Iterable

    from claudebench.client.async_client import AsyncClient
    from claudebench.client.calls import BatchCall
    from claudebench.client.worker.job import Job, JobReport, TaskKey
    from claudebench.client.worker.outcome import Outcome

REQUEST_TIMEOUT_S = 10.0
OUTCOMES_MAX = 100  # in a request
OUTCOME_BYTES_MAX = 524_288  # in a request
REPORTS_MAX = 8  # in a request, each of up to 64 KiB
REFUSALS = (Conflict, InvalidParams, NotFound, Stale, UnknownCommand)
"""Errors that a repeated request would have again."""
REPORT_REFUSALS = (*REFUSALS, LimitReached)


class JobReporting:
    """Keeps the outcomes that the server does not have yet in `unsent`, and sends the reports of running jobs."""

    def __init__(self, client: AsyncClient, instance_id: str) -> None:
        self.unsent: dict[TaskKey, Outcome] = {}
        self.log = OutcomeLog()
        self._client = client
        self._instance_id = instance_id
        self._outcomes_max = OUTCOMES_MAX  # in the next request; lower after the server has refused one
        self._sending_reports = asyncio.Lock()

    def add(
        self, job: Job, execution: asyncio.Future[Any], duration_s: float, *, is_stopping: bool, is_abandoned: bool
    ) -> None:
        """Log how a job has ended, and queue its outcome. An abandoned job's outcome comes too late."""
        outcome = find_outcome(job, execution, self._instance_id, is_stopping=is_stopping)
        self.log.add(job, outcome, duration_s)
        if outcome and not is_abandoned:
            self.unsent[job.key] = outcome

    def discard_unsent(self) -> None:
        """Give up all outcomes that the server has not received."""
        self.unsent.clear()

    def next_outcomes(self) -> list[Outcome]:
        """Return the outcomes that fit into one request."""
        outcomes: list[Outcome] = []
        size = 0
        for outcome in self.unsent.values():
            size += outcome.size
            if outcomes and (size > OUTCOME_BYTES_MAX or len(outcomes) >= self._outcomes_max):
                break
            outcomes.append(outcome)
        return outcomes

    async def send_outcomes(self, outcomes: list[Outcome], claim: BatchCall | None) -> list[Any]:
        """Send outcomes and then `claim` in one request, and return each call's reply or error."""
        calls: list[BatchCall] = [
            (outcome.call.method, outcome.call.params, {"traceparent": outcome.job.traceparent}) for outcome in outcomes
        ]
        if claim:
            calls.append(claim)
        replies = await self._client.batch(calls, timeout_s=REQUEST_TIMEOUT_S, has_keys=False)
        self._outcomes_max = min(2 * self._outcomes_max, OUTCOMES_MAX)  # grows back after `halve_batch`
        for outcome, reply in zip(outcomes, replies, strict=False):
            if not isinstance(reply, ClaudeBenchError):
                self.unsent.pop(outcome.job.key, None)
            elif isinstance(reply, REFUSALS):
                self._handle_refusal(outcome, reply)
        return replies

    def _handle_refusal(self, outcome: Outcome, refusal: ClaudeBenchError) -> None:
        """Forget an outcome that the server has refused. Fail a task whose result is not valid."""
        job = outcome.job
        was_pending = self.unsent.pop(job.key, None)
        if not was_pending:
            return
        if isinstance(refusal, Stale) and outcome.kind is OutcomeKind.RELEASED:  # it is already, as by a takeover
            return
        log.warning("%s: the server refused the outcome: %s", job.id, refusal)
        is_still_held = isinstance(refusal, InvalidParams | LimitReached) or refusal.data.get("reason") == "unlanded"
        if is_still_held and outcome.kind is not OutcomeKind.FAILED:
            self._fail_instead(job, refusal)

    def halve_batch(self, outcomes: list[Outcome], error: ClaudeBenchError) -> None:
        """Send fewer outcomes at once if the server refused a request as a whole. Fail a task whose result it refuses.

        The server limits the number and the depth of the values in a request.
        """
        self._outcomes_max = max(len(outcomes) // 2, 1)
        if len(outcomes) == 1:
            self._fail_instead(outcomes[0].job, error)

    def _fail_instead(self, job: Job, refusal: ClaudeBenchError) -> None:
        self.unsent[job.key] = failed(job, self._instance_id, f"the server does not accept the result: {refusal}")

    async def send_reports(self, jobs: Iterable[Job]) -> bool:
        """Send each job's progress and up to 64 KiB of its output. Return True if output was sent: more may be left.

        After a temporary error, the unsent reports are queued again and the error is raised.
        """
        async with self._sending_reports:  # a report that is still being sent must arrive before the outcome
            reports = []
            for job in jobs:
                report = job.take_report()
                if report:
                    reports.append((job, report))
            for start in range(0, len(reports), REPORTS_MAX):
                batch = reports[start : start + REPORTS_MAX]
                calls = [self._prepare_report(job, report) for job, report in batch]
                try:
                    replies = await self._client.batch(calls, timeout_s=REQUEST_TIMEOUT_S, has_keys=False)
                except ClaudeBenchError as error:
                    replies = [error] * len(batch)
                needs_retry = [
                    isinstance(reply, ClaudeBenchError) and not isinstance(reply, REPORT_REFUSALS) for reply in replies
                ]
                if any(needs_retry):
                    unsent = [*compress(batch, needs_retry), *reports[start + REPORTS_MAX :]]
                    for job, report in unsent:
                        job.restore_report(report)
                    raise next(compress(replies, needs_retry))
            return any(report.output for _, report in reports)

    def _prepare_report(self, job: Job, report: JobReport) -> BatchCall:
        progress = report.progress
        output = report.output
        call = prepare(
            lambda server: server.task.report(
                job.id,
                instance_id=self._instance_id,
                epoch=job.epoch,
                progress=progress.share if progress else None,
                message=progress.message if progress else None,
                output=output.text if output else None,
                kind=output.kind if output and output.kind != "log" else None,
            )
        )
        return call.method, call.params
