"""Reports how a job ended: by a command to the server, and by a line in the log of the worker."""

from __future__ import annotations

import asyncio
import logging
from datetime import timedelta
from enum import Enum, auto
from traceback import format_exception
from typing import TYPE_CHECKING, Any, NamedTuple

from claudebench.client.typed_calls import PreparedCall, prepare
from claudebench.client.worker.job import (
    AskUser,
    FailTask,
    Job,
    Paused,
    ReleaseTask,
    SplitTask,
    encode_result,
    last_line,
    to_utf8,
)

if TYPE_CHECKING:
    import msgspec


ERROR_CHARACTERS_MAX = 2_000
QUESTION_CHARACTERS_MAX = 4_000
MINUTE_S = 60
QUICK_LINES_MAX = 20  # see `OutcomeLog`


class OutcomeKind(Enum):
    """What an outcome does to its task."""

    COMPLETED = auto()
    FAILED = auto()
    RELEASED = auto()
    ASKED = auto()
    SPLIT = auto()


ENDINGS = {
    OutcomeKind.COMPLETED: "completed",
    OutcomeKind.FAILED: "failed",
    OutcomeKind.RELEASED: "released",
    OutcomeKind.ASKED: "left a question",
    OutcomeKind.SPLIT: "was split",
}

log = logging.getLogger("claudebench.worker")


@log.addFilter
def _mask_secrets(record: logging.LogRecord) -> bool:
    """Mask the secrets in a log record's message and traceback. As a filter, it lets every record pass."""
    from claudebench.base.secrets.redaction import mask_text  # noqa: PLC0415 - a process that only enqueues needs none

    record.msg = mask_text(record.getMessage())
    record.args = ()
    if record.exc_info:  # formatters print this text instead of making their own
        record.exc_text = mask_text(logging.Formatter().formatException(record.exc_info))
    return True


class Outcome(NamedTuple):
    """How a job ended, with the call that reports it to the server. `size` is its approximate size in bytes."""

    job: Job
    kind: OutcomeKind
    call: PreparedCall[Any]
    size: int = 0
    error: str = ""


def find_outcome(job: Job, execution: asyncio.Future[Any], instance_id: str, *, is_stopping: bool) -> Outcome | None:
    """Return how a job ended, or None if the task is no longer held.

    While the worker stops, a failure is a release: the same signal may have ended a program of the job.
    """
    error = asyncio.CancelledError() if execution.cancelled() else execution.exception()
    if job.cancel_reason == "lost":
        return None
    if job.cancel_reason == "timeout":
        timeout_s = (job.task.timeout_ms or 0) / 1000
        return failed(job, instance_id, f"the time limit of {timeout_s:g} s was exceeded", retryable=True)
    if error:
        release = _find_release(job, instance_id, error)
        if release:
            return release
    try:
        return _completed(job, instance_id, encode_result(execution.result()))
    except FailTask as failure:
        outcome = failed(job, instance_id, str(failure), retryable=failure.retryable)
    except BaseException as failure:  # noqa: BLE001 - stored with the task
        log_exception(job, failure)
        outcome = failed(job, instance_id, last_line(failure), retryable=True)
    if is_stopping:
        log.warning("%s failed while the worker stops, and is released: %s", job.id, _printable(outcome.error))
        return _find_release(job, instance_id, ReleaseTask())
    return outcome


def _find_release(job: Job, instance_id: str, error: BaseException) -> Outcome | None:
    """Return the outcome that hands the task back without failing it, or None if the exception is a failure."""
    id_, epoch = job.key
    if isinstance(error, AskUser):
        question = to_utf8(job.mask(error.question).strip()[-QUESTION_CHARACTERS_MAX:]) or "(no message)"
        ask = prepare(
            lambda server: server.task.ask(
                id_, question, instance_id=instance_id, epoch=epoch, kind=error.kind, is_private=error.is_private
            )
        )
        return Outcome(job, OutcomeKind.ASKED, ask)
    if isinstance(error, SplitTask):
        split = prepare(
            lambda server: server.task.split(
                id_, error.parts, instance_id=instance_id, epoch=epoch, sandboxed=error.sandboxed
            )
        )
        return Outcome(job, OutcomeKind.SPLIT, split)
    if not isinstance(error, ReleaseTask) and job.cancel_reason != "stopped":
        return None
    delay_ms = round(error.delay_s * 1000) if isinstance(error, ReleaseTask) else 0
    counted = not isinstance(error, Paused)
    release = prepare(
        lambda server: server.task.release(
            id_, instance_id=instance_id, epoch=epoch, delay_ms=delay_ms, counted=counted
        )
    )
    return Outcome(job, OutcomeKind.RELEASED, release)


def _completed(job: Job, instance_id: str, result: msgspec.Raw) -> Outcome:
    id_, epoch = job.key
    complete = prepare(lambda server: server.task.complete(id_, instance_id=instance_id, epoch=epoch, result=result))
    return Outcome(job, OutcomeKind.COMPLETED, complete, len(result))


def failed(job: Job, instance_id: str, error: str, *, retryable: bool = False) -> Outcome:
    """Return the outcome of an attempt that failed."""
    id_, epoch = job.key
    error = to_utf8(job.mask(error)[:ERROR_CHARACTERS_MAX])
    fail = prepare(
        lambda server: server.task.fail(id_, instance_id=instance_id, epoch=epoch, error=error, retryable=retryable)
    )
    return Outcome(job, OutcomeKind.FAILED, fail, len(error), error)


def show_log() -> None:
    """Print the log of the worker to standard error, unless the program has configured logging."""
    if not log.hasHandlers():
        handler = logging.StreamHandler()
        handler.setFormatter(logging.Formatter("%(asctime)s %(message)s", "%H:%M:%S"))
        log.addHandler(handler)
        log.setLevel(logging.INFO)


class OutcomeLog:
    """A throttled log of how jobs end. Thousands of lines a second would be unreadable, and slow the worker down.

    Between two summaries, the first 20 tasks that complete in under a second are logged at INFO, and the rest at DEBUG.
    """

    def __init__(self) -> None:
        self._quick_completions = 0

    def add(self, job: Job, outcome: Outcome | None, duration_s: float) -> None:
        """Log how a job ended. Without an outcome, its task was taken away."""
        is_quick = outcome is not None and outcome.kind is OutcomeKind.COMPLETED and duration_s < 1
        if is_quick:
            self._quick_completions += 1
        level = logging.DEBUG if is_quick and self._quick_completions > QUICK_LINES_MAX else logging.INFO
        if log.isEnabledFor(level):
            ending = ENDINGS[outcome.kind] if outcome else "was cancelled or has another worker"
            error = _printable(f": {outcome.error}") if outcome and outcome.kind is OutcomeKind.FAILED else ""
            log.log(level, "%s %s %s after %s%s", job.id, _printable(job.text), ending, _duration(duration_s), error)

    def summarise(self) -> None:
        """Log the number of tasks that have no line of their own."""
        if self._quick_completions > QUICK_LINES_MAX:
            log.info("and %d more completed", self._quick_completions - QUICK_LINES_MAX)
        self._quick_completions = 0


def log_exception(job: Job, error: BaseException) -> None:
    """Add an exception to the log and the task's output, without the frames of this package that led to it."""
    position = error.__traceback__
    while position and str(position.tb_frame.f_globals.get("__name__")).startswith(str(__package__)):
        position = position.tb_next
    log.warning("%s: attempt %d raised an exception", job.id, job.attempt, exc_info=(type(error), error, position))
    job.log("".join(format_exception(type(error), error, position)).rstrip())


def _duration(seconds: float) -> str:
    """Return a duration for people, such as `0.4 ms`, `2.4 s` or `1:05:00`."""
    if seconds < 1:
        return f"{1000 * seconds:.1f} ms"
    return f"{seconds:.1f} s" if seconds < MINUTE_S else str(timedelta(seconds=round(seconds)))


def _printable(text: str) -> str:
    """Escape control characters, since anybody can write the text of a task."""
    return text if text.isprintable() else repr(text)[1:-1]
