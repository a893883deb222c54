"""One attempt at a task, as the function sees it."""

from __future__ import annotations

import json
import traceback
from collections import deque
from contextvars import ContextVar
from functools import cache
from importlib import import_module
from pathlib import PurePath
from typing import TYPE_CHECKING, Any, Literal, NamedTuple

import msgspec

from claudebench.client.generated.types import NewTask, Task

if TYPE_CHECKING:
    from collections.abc import Callable

CancelReason = Literal["lost", "timeout", "stopped"]
OutputKind = Literal["log", "message", "call", "setup", "check", "note", "setback"]
"""What a task's output is: a program's log, an agent's message or tool call, the output of the setup or of a check, or
the worker's note. A setback is a note that the work has failed a step. There is no kind for the user's words, so no
output can pass for them."""
TaskKey = tuple[str, int]
"""Id and epoch of a task, which differ between its attempts."""
NOTE_START = "[ClaudeBench: "
OUTPUT_MAX = 1_048_576  # bytes of output per task
OUTPUT_CALL_MAX = 65_536  # bytes of output per `task.report` call
CHUNK_CHARACTERS = OUTPUT_CALL_MAX // 8  # a character has up to 6 bytes in JSON
MESSAGE_MAX = 500  # characters in a progress message
RESULT_MAX = 65_536  # bytes of JSON
RELEASE_DELAY_MAX_S = 31_622_400  # 366 days

current_job: ContextVar[Job | None] = ContextVar("current_job", default=None)


@cache
def find_pydantic_adapter(type_: Any) -> Any:
    """Return the `TypeAdapter` for a pydantic type, or None for any other type."""
    return import_module("pydantic").TypeAdapter(type_) if hasattr(type_, "__get_pydantic_core_schema__") else None


def _encode_other(value: Any) -> Any:
    """Convert a value that msgspec cannot encode to one that it can, or raise `TypeError`."""
    if adapter := find_pydantic_adapter(value.__class__):
        return adapter.dump_python(value, mode="json", by_alias=True, round_trip=True)
    if isinstance(value, PurePath):
        return str(value)
    if isinstance(value, str | float):  # subclasses, such as a rendered template of Django and numpy's float64
        return str.__str__(value) if isinstance(value, str) else float(value)
    raise TypeError(f"objects of type {type(value).__name__} cannot be encoded")


_encode = msgspec.json.Encoder(enc_hook=_encode_other).encode


class OutputText(NamedTuple):
    """A piece of a task's output."""

    kind: OutputKind
    text: str


class JobProgress(NamedTuple):
    """How far a job has come. `share` is from 0 to 1."""

    share: float
    message: str


class JobReport(NamedTuple):
    """What a job has reported, as far as it fits into one call of `task.report`."""

    progress: JobProgress | None
    output: OutputText | None


class FailTask(Exception):
    """An exception that fails the task permanently. With `retryable`, it fails only this attempt."""

    def __init__(self, error: str = "failed", *, retryable: bool = False) -> None:
        """Create the exception. `error` is stored with the task."""
        super().__init__(error)
        self.retryable = retryable


class ReleaseTask(Exception):
    """An exception that returns the task to the queue without using an attempt. 20 releases dead-letter the task."""

    def __init__(self, delay_s: float = 0.0) -> None:
        """Create the exception. The task cannot be claimed for `delay_s` seconds, at most 366 days.

        Raises:
            ValueError: the delay is not valid.
        """
        if not 0 <= delay_s <= RELEASE_DELAY_MAX_S:
            raise ValueError(f"delay_s is {delay_s}; use 0 to {RELEASE_DELAY_MAX_S}")
        super().__init__()
        self.delay_s = delay_s


class Paused(ReleaseTask):
    """A release because the worker is paused. It does not count towards the task's limit of 20 releases."""

    def __init__(self, reason: str = "", delay_s: float = 0.0) -> None:
        """Create the exception. `reason` is a sentence for the user."""
        super().__init__(delay_s)
        self.reason = reason


class AskUser(Exception):
    """An exception that releases the task until the user answers a question. It uses no attempt.

    If `kind` is `no change`, the user can also accept the task as done. With `partial`, the text is what is left to do.
    With `no report`, an agent has ended without stating its result. A question that `is_private` names something on
    this machine, such as a secret's place or a command, and is never shown on a forge.
    """

    def __init__(
        self,
        question: str,
        kind: Literal["question", "no change", "partial", "no report", "budget", "taken over"] = "question",
        *,
        is_private: bool = False,
    ) -> None:
        super().__init__(question)
        self.question = question
        self.kind = kind
        self.is_private = is_private


class SplitTask(Exception):
    """An exception that splits the task into parts, and releases it until they are completed.

    A part can list the parts that it depends on in `after`, such as ["#1"].
    With `sandboxed`, only a worker with a sandbox takes the parts.
    """

    def __init__(self, parts: list[NewTask], *, sandboxed: bool = False) -> None:
        super().__init__()
        self.parts = parts
        self.sandboxed = sandboxed


class Job:
    """One attempt at a task.

    `task` is the claimed task. `task_json` is the same as the server sent it, which is how other processes receive it.

    `cancel_reason` is None while the result is wanted. It is `lost` when the task was cancelled or belongs to another
    worker, `timeout` after its time limit, and `stopped` when this worker ends.
    """

    __slots__ = (
        "_on_wait",
        "_output",
        "_output_left",
        "_progress",
        "awaited",
        "cancel_reason",
        "key",
        "mask",
        "task",
        "task_json",
    )

    def __init__(self, task_json: dict[str, Any], on_wait: Callable[[], object] = lambda: None) -> None:
        """Create a job from the reply of `task.claim`. `on_wait` is called in any thread when `awaited` has changed."""
        self.task = msgspec.convert(task_json, Task)
        self.task_json = task_json
        self.key: TaskKey = (self.task.id, self.task.epoch)
        self.awaited: list[str] = []  # the ids of the tasks whose results the function is waiting for
        self.mask: Callable[[str], str] = str  # hides secrets in the output, error and question before they are sent
        self._on_wait = on_wait
        self.cancel_reason: CancelReason | None = None
        self._progress: JobProgress | None = None  # the latest one, unless it was sent
        self._output: deque[OutputText] = deque()  # chunks that were not sent yet
        self._output_left = OUTPUT_MAX

    @property
    def id(self) -> str:
        """The id of the task, such as `t-7`."""
        return self.task.id

    @property
    def type(self) -> str:
        """The type of the task, which selects its function; '' if it has none."""
        return self.task.type or ""

    @property
    def epoch(self) -> int:
        """The attempt's fencing token: a number that increases whenever the task's holder changes.

        Pass it on to systems that can refuse a late writer.
        """
        return self.task.epoch

    @property
    def text(self) -> str:
        """The text of the task."""
        return self.task.text

    @property
    def arguments(self) -> dict[str, Any]:
        """The arguments of the function."""
        return self.task.arguments or {}

    @property
    def attempt(self) -> int:
        """The number of this attempt, starting at 1."""
        return self.task.attempts

    @property
    def traceparent(self) -> str:
        """The span that created the task, in the form of W3C Trace Context; '' if the server records no traces."""
        return self.task.traceparent or ""

    @property
    def cancelled(self) -> bool:
        """Whether the function should end, because its result is no longer wanted."""
        return self.cancel_reason is not None

    def progress(self, share: float, message: str = "") -> None:
        """Report the progress, from 0 to 1. The server receives the latest report about once a second."""
        self._progress = JobProgress(min(max(float(share), 0.0), 1.0), to_utf8(message[:MESSAGE_MAX]))

    def log(self, text: str, kind: OutputKind = "log") -> None:
        """Add a line to the output of the task, which is sent about once a second and ends after 1 MiB."""
        line = to_utf8(self.mask(text)) + "\n"
        for start in range(0, len(line), CHUNK_CHARACTERS):
            chunk = line[start : start + CHUNK_CHARACTERS]
            self._output_left -= len(chunk.encode())
            if self._output_left < 0:
                break
            self._output.append(OutputText(kind, chunk))

    def note(self, text: str, *, is_setback: bool = False) -> None:
        """Add a line of the worker's own to the output, such as the reason for another round."""
        line = " ".join(self.mask(text).split())
        self.log(f"{NOTE_START}{line}]", "setback" if is_setback else "note")

    def set_waiting(self, id_: str, is_waiting: bool) -> None:  # noqa: FBT001 - a process sends it by position
        """Record that the function starts or stops waiting for another task's result."""
        if is_waiting:
            self.awaited.append(id_)
        else:
            self.awaited.remove(id_)
        self._on_wait()

    def set_mask(self, mask: Callable[[str], str]) -> None:
        """Set the function that hides secrets from now on."""
        self.mask = mask

    def mark_cancelled(self, reason: CancelReason) -> None:
        """Record that the result is no longer wanted. The worker calls this before it interrupts the function."""
        self.cancel_reason = reason

    def take_report(self) -> JobReport | None:
        """Return what was reported since the last call, or None if there is nothing."""
        progress = self._progress
        self._progress = None
        # Take only as much output of one kind as fits in one call. The rest stays queued for the next report.
        chunks: list[str] = []
        size = 0
        kind = self._output[0].kind if self._output else "log"
        while self._output and self._output[0].kind == kind:
            size += len(_encode(self._output[0].text))
            if size > OUTPUT_CALL_MAX:
                break
            chunks.append(self._output.popleft().text)
        output = OutputText(kind, "".join(chunks)) if chunks else None
        return JobReport(progress, output) if progress or output else None

    def restore_report(self, report: JobReport) -> None:
        """Queue a report again that could not be sent. Newer progress is kept."""
        if report.progress and not self._progress:
            self._progress = report.progress
        if report.output:
            self._output.appendleft(report.output)


def create_local_job(type_: str = "") -> Job:
    """Return a job that no worker runs, with the id `t-0`. Its log and progress are not sent."""
    task = Task(
        id="t-0",
        text=type_,
        type=type_,
        status="in_progress",
        priority=0,
        epoch=1,
        attempts=1,
        max_attempts=1,
        requires=[],
        metadata={},
        created_at="",
        updated_at="",
        depends_on=[],
    )
    return Job(msgspec.to_builtins(task))


def to_utf8(text: str) -> str:
    """Replace what the server refuses: NUL characters, and the bytes of a file name that is not UTF-8."""
    return text.replace("\0", "\ufffd").encode(errors="replace").decode()


def encode_json(value: Any) -> msgspec.Raw:
    """Return a value as JSON.

    Raises:
        TypeError: it is not JSON.
    """
    try:
        encoded = _encode(value)
        if b"null" in encoded and value is not None:  # msgspec replaces NaN by null
            json.dumps(msgspec.to_builtins(value, enc_hook=_encode_other), allow_nan=False)
    except (TypeError, ValueError, OverflowError, RecursionError) as error:
        raise TypeError(str(error)) from None
    return msgspec.Raw(encoded)


def encode_result(result: Any) -> msgspec.Raw:
    """Return the result of a function as JSON.

    Raises:
        FailTask: it is not JSON or too large. Another attempt would not change that.
    """
    try:
        encoded = encode_json(result)
    except TypeError as error:
        raise FailTask(f"the result is not JSON: {error}") from None
    if len(encoded) > RESULT_MAX:
        raise FailTask(f"the result has {len(encoded)} bytes of JSON; return at most {RESULT_MAX}")
    return encoded


def last_line(error: BaseException) -> str:
    """Return the line of a traceback that names the error, such as `ValueError: no such file`.

    The lines of a syntax error before it are indented, and notes can follow.
    """
    return next(line for line in traceback.format_exception_only(error) if not line.startswith(" ")).strip()
