"""Decides whether a failed run is repeated, and what a failure that remains means for the task."""

from __future__ import annotations

from typing import TYPE_CHECKING

from claudebench.client.worker.job import AskUser, FailTask
from claudebench.work.programs.failure import OUTAGES, FailureKind
from claudebench.work.programs.pool import OUTAGES_MAX
from claudebench.work.programs.program import last_line
from claudebench.work.progress import LABELS, Emit, ProgressEvent, ProgressKind

if TYPE_CHECKING:
    from claudebench.client.worker.job import Job
    from claudebench.work.programs.pool import ProgramPool
    from claudebench.work.programs.program import Ending, Program

_RESTARTS = {
    FailureKind.CONVERSATION_UNUSABLE: "{} cannot continue its conversation, and begins a new one",
    FailureKind.STALLED: "{} has stalled, and is resumed",
}
"""The line for each failure after which a run is repeated once."""


class RunRecovery:
    """Follows the runs for one piece of work, until one of them counts."""

    def __init__(self, pool: ProgramPool, job: Job, emit: Emit) -> None:
        self._pool = pool
        self._job = job
        self._emit = emit
        self._used_restarts: set[FailureKind] = set()

    def record(self, program: Program, ending: Ending) -> bool:
        """Record how a run has ended. Return True if the work needs another run, which uses no attempt."""
        is_program_at_fault = self._pool.record(program, self._job, ending)
        if ending.report.outcome:  # the agent had reported before it failed
            return False
        if is_program_at_fault:
            return True
        failure = ending.failure
        if not failure or failure.kind not in _RESTARTS or failure.kind in self._used_restarts:
            return False
        self._used_restarts.add(failure.kind)
        text = f"{_RESTARTS[failure.kind].format(program.name)}: {describe_error(self._job, ending)}"
        self._emit(ProgressEvent(ProgressKind.RESTARTED, text, self._job))
        self._job.note(f"{LABELS[ProgressKind.RESTARTED]}: {text}")
        return True


def describe_error(job: Job, ending: Ending) -> str:
    """Return the error of a failed run in one line, without secrets."""
    if not ending.failure:
        return last_line(job.mask(ending.output))
    return ending.failure.describe(job.mask)


def conclude_failure(job: Job, program: Program, ending: Ending) -> AskUser | FailTask:
    """Return the outcome of a task whose run has failed, and is not repeated."""
    error = describe_error(job, ending)
    match ending.failure_kind:
        case FailureKind.WRONG_MODEL:  # another attempt would fail in the same way
            retry = f"claudebench task retry {job.id} --agent AGENT:MODEL"
            return FailTask(f"{program.name}: {error} · To choose another model: {retry}")
        case FailureKind.STALLED:
            question = f"{program.name} has stalled twice: {error}. Answer to let it continue, or cancel the task."
            return AskUser(question, is_private=True)
        case kind if kind in OUTAGES:
            question = (
                f"This task was interrupted {OUTAGES_MAX} times, although its agent worked in between, so the task may "
                f"be the cause. Answer to continue in a new conversation, or cancel the task. {program.name}: {error}"
            )
            return AskUser(question, is_private=True)
    detail = f": {error}" if error else ""
    return FailTask(f"{program.name} exited with {ending.code}{detail}", retryable=True)
