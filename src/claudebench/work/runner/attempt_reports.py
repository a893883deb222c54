"""Reports the start of each attempt, and finds out which outcome to show at its end."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, NamedTuple

from claudebench.client.records.change import ChangeState
from claudebench.client.records.issue import ISSUE_LABEL
from claudebench.client.typed_calls import with_timeout
from claudebench.client.worker.job import AskUser, FailTask, ReleaseTask, SplitTask
from claudebench.client.worker.registration import HEARTBEAT_TIMEOUT_S
from claudebench.errors import ClaudeBenchError
from claudebench.work.forge.issues.forge_tokens import withhold_tokens_for
from claudebench.work.forge.issues.records import find_issue
from claudebench.work.merge_queue.pull_branch.records import PullRequestRecords
from claudebench.work.model import TaskResult, is_taken_over, list_names
from claudebench.work.programs.runner import ProgramNotStarted, TaskInterrupted
from claudebench.work.progress import Emit, ProgressEvent, ProgressKind
from claudebench.work.runner.screening import ChangeStopped

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from claudebench.client.async_client import AsyncClient
    from claudebench.client.records.pull_request import PullRequestRecord
    from claudebench.client.worker.job import Job


class AttemptEnd(NamedTuple):
    """The outcome of an attempt, and its reason for the user."""

    kind: ProgressKind
    reason: str = ""


CANCELLED = {
    "lost": AttemptEnd(ProgressKind.CANCELLED, "the task was cancelled or has another worker"),
    "timeout": AttemptEnd(ProgressKind.FAILED, "the time limit of the task was exceeded"),
    "stopped": AttemptEnd(ProgressKind.RELEASED, "the worker stops"),
}
"""The end for each `Job.cancel_reason`."""
QUESTION_KINDS = {
    "question": ProgressKind.ASKED,
    "no change": ProgressKind.UNCHANGED,
    "partial": ProgressKind.PARTIAL,
    "no report": ProgressKind.NO_REPORT,
    "budget": ProgressKind.OVER_BUDGET,
    "taken over": ProgressKind.TAKEN_OVER,
}
PULL_REQUEST_NEWS = {"open": "it continues with the latest feedback", "merged": "its pull request is merged"}


class AttemptReports:
    """Reports a worker's attempts. `failures` counts those that failed or did not start."""

    def __init__(self, client: AsyncClient, emit: Emit) -> None:
        self.failures = 0
        self._client = client
        self._emit = emit

    async def run(
        self, job: Job, run_task: Callable[[Job], Awaitable[TaskResult]], *, is_revision: bool = False
    ) -> TaskResult:
        """Run an attempt, and report its start and its end. `is_revision` means that it revises a rejected change."""
        client = self._client
        issue = await _name_issue(client, job)
        title = f"{issue} {job.text}" if issue else job.text
        self._emit(ProgressEvent(ProgressKind.STARTED, f"revision: {title}" if is_revision else title, job))
        try:
            await _withhold_tokens_for(client, job, self._emit)
            result = await run_task(job)
        except (Exception, asyncio.CancelledError) as error:
            end = _describe_end(job, error)
            is_final = isinstance(error, FailTask) and not error.retryable
            if end.kind is ProgressKind.FAILED and not is_final and job.task.max_attempts > 1:
                end = end._replace(reason=f"attempt {job.attempt} of {job.task.max_attempts}: {end.reason}")
            try:
                may_be_taken = job.cancel_reason == "lost" or isinstance(error, TaskInterrupted)
                if may_be_taken and await _was_taken_over(client, job):
                    end = AttemptEnd(ProgressKind.TAKEN_OVER, job.text)
                elif job.cancel_reason == "lost":
                    end = await _describe_loss(client, job)
                elif may_be_taken:
                    end = await _describe_wait(client, job) or end
                if isinstance(error, AskUser) and await _is_reply_to_review(client, job, error):
                    end = AttemptEnd(ProgressKind.REPLIED, end.reason)
            finally:
                self._report_end(job, end)
            raise
        # A change with a commit was already reported as landed.
        kind = ProgressKind.COMPLETED if result.commit is None else ProgressKind.ENDED
        self._report_end(job, AttemptEnd(kind, result.summary or ""))
        return result

    def _report_end(self, job: Job, end: AttemptEnd) -> None:
        if end.kind in {ProgressKind.FAILED, ProgressKind.NOT_STARTED}:
            self.failures += 1
        self._emit(ProgressEvent(end.kind, end.reason, job, ends_attempt=True))


async def _name_issue(client: AsyncClient, job: Job) -> str:
    """Return the issue from which a task was imported, such as `#31`, or ''."""
    if ISSUE_LABEL not in (job.task.labels or ()):
        return ""
    try:
        issue = await find_issue(with_timeout(client, HEARTBEAT_TIMEOUT_S), job.id)
    except ClaudeBenchError:
        return ""
    return issue.reference if issue else ""


async def _withhold_tokens_for(client: AsyncClient, job: Job, emit: Emit) -> None:
    """Stop passing on forge tokens when a worker without `--issues` or `--pull-requests` gets a forge's task."""
    try:
        sentence = await withhold_tokens_for(client, job.id)
    except ClaudeBenchError as error:
        raise TaskInterrupted(error.message) from None
    if sentence:
        emit(ProgressEvent(ProgressKind.WITHHELD, sentence))


async def _was_taken_over(client: AsyncClient, job: Job) -> bool:
    try:
        return is_taken_over(await client.task.get(job.id, timeout_s=HEARTBEAT_TIMEOUT_S))
    except ClaudeBenchError:
        return False


async def _is_reply_to_review(client: AsyncClient, job: Job, question: AskUser) -> bool:
    """Return whether the server will pass an agent's summary to a pull request's reviewer, instead of asking."""
    if question.kind != "no change" or job.epoch == 1:
        return False
    pull_request = await _find_pull_request(client, job)
    return bool(pull_request and pull_request.accepts_no_change)


async def _describe_loss(client: AsyncClient, job: Job) -> AttemptEnd:
    """Return the outcome and the reason for a task that this worker has lost. Review can be the cause."""
    pull_request = await _find_pull_request(client, job)
    if pull_request and pull_request.task_status != "cancelled" and pull_request.state in PULL_REQUEST_NEWS:
        return AttemptEnd(ProgressKind.RELEASED, PULL_REQUEST_NEWS[pull_request.state])
    with suppress(ClaudeBenchError):  # a task need not have a change
        change = await client.change.get(job.id, timeout_s=HEARTBEAT_TIMEOUT_S)
        if change.state == ChangeState.REJECTED:
            return AttemptEnd(ProgressKind.REJECTED, "it returns to its agent")
        if change.state == ChangeState.EVICTED:
            return AttemptEnd(ProgressKind.RELEASED, "its change was evicted")
        if change.state == ChangeState.DROPPED:
            return AttemptEnd(ProgressKind.CANCELLED, "its change was dropped")
    return await _describe_wait(client, job) or CANCELLED["lost"]


async def _describe_wait(client: AsyncClient, job: Job) -> AttemptEnd | None:
    """Return the outcome for a task that waits again, as after the rejection of a dependency. Otherwise None."""
    with suppress(ClaudeBenchError):
        task = await client.task.get(job.id, timeout_s=HEARTBEAT_TIMEOUT_S)
        if task.status == "pending" and task.question:
            return AttemptEnd(ProgressKind.RELEASED, "it waits for your decision")
        if task.status == "pending" and task.open_dependencies:
            return AttemptEnd(ProgressKind.RELEASED, f"it waits for {list_names(task.open_dependencies)}")
    return None


async def _find_pull_request(client: AsyncClient, job: Job) -> PullRequestRecord | None:
    try:
        return await PullRequestRecords(with_timeout(client, HEARTBEAT_TIMEOUT_S)).find(job.id)
    except ClaudeBenchError:
        return None


def _describe_end(job: Job, error: BaseException) -> AttemptEnd:
    """Return the outcome and the reason to display for an attempt that ended with an exception."""
    match error:
        case asyncio.CancelledError():
            return CANCELLED[job.cancel_reason or "stopped"]
        case AskUser():
            kind = ProgressKind.STOPPED if isinstance(error, ChangeStopped) else QUESTION_KINDS[error.kind]
            return AttemptEnd(kind, error.question)
        case SplitTask():
            return AttemptEnd(ProgressKind.SPLIT, f"into {len(error.parts)} subtasks")
        case ProgramNotStarted():
            return AttemptEnd(ProgressKind.NOT_STARTED, error.reason)
        case ReleaseTask():
            return AttemptEnd(ProgressKind.RELEASED, getattr(error, "reason", ""))
    return AttemptEnd(ProgressKind.FAILED, str(error))
