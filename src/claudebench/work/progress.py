"""A worker's progress, as events. Each part of a worker gets one function, `emit`, which shows them to the user.

To add an event, add its kind and its label here, and emit it. The terminal then prints a line for it.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import contextmanager
from dataclasses import dataclass, field
from enum import Enum, auto
from typing import TYPE_CHECKING, Any, Protocol

from claudebench.errors import count_noun
from claudebench.work.model import TaskStage

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence
    from contextlib import AbstractContextManager

    from claudebench.client.generated.types import Question
    from claudebench.client.records.change import ChangeState
    from claudebench.client.worker.job import Job


class ProgressKind(Enum):
    """What has happened."""

    # An attempt at a task, which is in `job`.
    STARTED = auto()
    INSTRUCTION = auto()
    CONFLICT = auto()
    REPAIRING = auto()
    OVERTAKEN = auto()
    STOPPED = auto()
    HOOK_FAILED = auto()
    HOOK_FIXED = auto()
    HOOK_SKIPPED = auto()
    CHECK_FAILED = auto()
    PUSH_REFUSED = auto()
    LEFT_OUT = auto()
    NOT_APPROVED = auto()
    NO_IMAGE = auto()
    RESTARTED = auto()
    LANDED = auto()
    PUSHED = auto()
    KEPT = auto()

    # The outcomes of an attempt.
    COMPLETED = auto()
    FAILED = auto()
    NOT_STARTED = auto()
    RELEASED = auto()
    CANCELLED = auto()
    REJECTED = auto()
    SPLIT = auto()
    ASKED = auto()
    UNCHANGED = auto()
    PARTIAL = auto()
    NO_REPORT = auto()
    OVER_BUDGET = auto()
    TAKEN_OVER = auto()
    REPLIED = auto()

    # An issue or a pull request, which `subject` names.
    ISSUES = auto()
    IMPORTED = auto()
    CREATED = auto()
    EDITED = auto()
    EDIT_IGNORED = auto()
    REVIVED = auto()
    SKIPPED = auto()
    TAKEN = auto()
    ANSWERED = auto()
    TASK_ENDED = auto()
    NEEDS_APPROVAL = auto()
    OPENED = auto()
    WAITS = auto()
    CI_PASSED = auto()
    CI_FAILED = auto()
    MERGED = auto()
    CLOSED = auto()

    # The worker as a whole.
    ACCOUNTS = auto()
    SANDBOX = auto()
    REFUSED = auto()  # a sandbox has refused a host or port; `subject` is its task, or `check`
    SANDBOX_LIMIT = auto()  # the program of the task `subject` has reached a limit of its sandbox
    FORGE = auto()
    FORGE_PROBLEM = auto()
    FORGE_RECOVERED = auto()
    HOOKS = auto()
    READY = auto()
    REPAIR = auto()
    CHECKING = auto()  # a check begins in the worktree `slot`
    PARALLEL_CHECKS = auto()
    REWRITTEN = auto()  # the check rewrites tracked files even on the target
    PAUSED = auto()
    RESUMED = auto()
    BUDGET = auto()
    USAGE = auto()
    APPROVAL = auto()
    UNSERVED = auto()
    UNATTENDED = auto()
    WITHHELD = auto()
    REVIEW = auto()
    MERGE = auto()
    MERGE_FAILED = auto()
    DROP = auto()
    NOT_REVISED = auto()

    # Lines whose label is made from the event.
    COMMENTS = auto()  # `count` comments on an issue or a pull request
    REMOVED = auto()  # a change has left its series, and is now in `state`

    # Events without a label, which change the screen or print a note.
    STAGE = auto()  # `job` is now in `stage`, with `agent` if a program works on it
    OUTPUT = auto()  # the latest line of a job's output
    ENDED = auto()  # an attempt has ended whose outcome is reported elsewhere
    CHECK_ENDED = auto()  # in the worktree `slot`
    BACKLOG = auto()  # `count` tasks wait for a worker
    QUESTIONS = auto()  # the guard's open `questions`, oldest first
    IDLE = auto()  # the worker waits for tasks until it is stopped
    SUMMARY = auto()  # what waits for the user at the end of a run


LABELS = {
    ProgressKind.STARTED: "started",
    ProgressKind.INSTRUCTION: "instruction",
    ProgressKind.CONFLICT: "conflict",
    ProgressKind.REPAIRING: "repairing",
    ProgressKind.OVERTAKEN: "overtaken",
    ProgressKind.STOPPED: "stopped",
    ProgressKind.HOOK_FAILED: "hook failed",
    ProgressKind.HOOK_FIXED: "hook fixed",
    ProgressKind.HOOK_SKIPPED: "hook skipped",
    ProgressKind.CHECK_FAILED: "check failed",
    ProgressKind.PUSH_REFUSED: "push refused",
    ProgressKind.LEFT_OUT: "left out",
    ProgressKind.RESTARTED: "restarted",
    ProgressKind.NOT_APPROVED: "not approved",
    ProgressKind.NO_IMAGE: "no image",
    ProgressKind.LANDED: "landed",
    ProgressKind.PUSHED: "pushed",
    ProgressKind.KEPT: "kept",
    ProgressKind.COMPLETED: "completed",
    ProgressKind.FAILED: "failed",
    ProgressKind.NOT_STARTED: "not started",
    ProgressKind.RELEASED: "released",
    ProgressKind.CANCELLED: "cancelled",
    ProgressKind.REJECTED: "rejected",
    ProgressKind.SPLIT: "split",
    ProgressKind.ASKED: "asks you",
    ProgressKind.UNCHANGED: "changed nothing",
    ProgressKind.PARTIAL: "partial",
    ProgressKind.NO_REPORT: "no report",
    ProgressKind.OVER_BUDGET: "over budget",
    ProgressKind.TAKEN_OVER: "taken over",
    ProgressKind.REPLIED: "replied",
    ProgressKind.ISSUES: "issues",
    ProgressKind.IMPORTED: "imported",
    ProgressKind.CREATED: "created",
    ProgressKind.EDITED: "edited",
    ProgressKind.EDIT_IGNORED: "edit ignored",
    ProgressKind.REVIVED: "revived",
    ProgressKind.SKIPPED: "skipped",
    ProgressKind.TAKEN: "taken",
    ProgressKind.ANSWERED: "answered",
    ProgressKind.TASK_ENDED: "no agent runs",
    ProgressKind.NEEDS_APPROVAL: "needs you",
    ProgressKind.OPENED: "opened",
    ProgressKind.WAITS: "waits",
    ProgressKind.CI_PASSED: "CI passed",
    ProgressKind.CI_FAILED: "CI failed",
    ProgressKind.MERGED: "merged",
    ProgressKind.CLOSED: "closed",
    ProgressKind.ACCOUNTS: "accounts",
    ProgressKind.SANDBOX: "sandbox",
    ProgressKind.REFUSED: "refused",
    ProgressKind.SANDBOX_LIMIT: "sandbox limit",
    ProgressKind.FORGE: "forge",
    ProgressKind.FORGE_PROBLEM: "forge problem",
    ProgressKind.FORGE_RECOVERED: "forge recovered",
    ProgressKind.HOOKS: "hooks",
    ProgressKind.READY: "ready",
    ProgressKind.REPAIR: "repair",
    ProgressKind.CHECKING: "checking",
    ProgressKind.PARALLEL_CHECKS: "parallel checks",
    ProgressKind.REWRITTEN: "rewritten",
    ProgressKind.PAUSED: "paused",
    ProgressKind.RESUMED: "resumed",
    ProgressKind.BUDGET: "budget",
    ProgressKind.USAGE: "usage",
    ProgressKind.APPROVAL: "approval",
    ProgressKind.UNSERVED: "unserved",
    ProgressKind.UNATTENDED: "unattended",
    ProgressKind.WITHHELD: "withheld",
    ProgressKind.REVIEW: "review",
    ProgressKind.MERGE: "merge",
    ProgressKind.MERGE_FAILED: "merge failed",
    ProgressKind.DROP: "drop",
    ProgressKind.NOT_REVISED: "not revised",
}
"""The words for each kind in a printed line. `--json` has the same ones as `event`, so scripts may depend on them."""


@dataclass(frozen=True, slots=True)
class ProgressEvent:
    """Something that a worker shows to its user. `ProgressKind` names the further fields that some kinds have.

    Args:
        text: a sentence or a detail for the user. It may contain secrets, which the receiver masks.
        job: the attempt that it concerns.
        subject: the issue or task that it concerns on the forge, such as `#31`; '' for a summary of the forge.
        ends_attempt: it is the last event of `job`.
        json_fields: further keys for `--json`.
    """

    kind: ProgressKind
    text: str = ""
    job: Job | None = None
    subject: str | None = None
    ends_attempt: bool = False
    stage: TaskStage = TaskStage.WORKING
    agent: str = ""
    count: int = 0
    slot: int = 1
    state: ChangeState | None = None
    questions: Sequence[Question] = ()
    json_fields: Mapping[str, Any] = field(default_factory=dict)

    @property
    def label(self) -> str:
        """The words for the kind, such as `check failed` or `2 comments`."""
        if self.kind is ProgressKind.COMMENTS:
            return count_noun(self.count, "comment")
        if self.kind is ProgressKind.REMOVED:
            return str(self.state)
        return LABELS[self.kind]


Emit = Callable[[ProgressEvent], None]


class ProgressView(Protocol):
    """Where the user watches a worker. `has_screen` means that it is redrawn, and so can show the backlog."""

    has_screen: bool

    def emit(self, event: ProgressEvent) -> None:
        """Show an event."""

    def show(self) -> AbstractContextManager[object]:
        """Show the running tasks during the block."""

    def progress(self, description: str, read_step: Callable[[], str]) -> AbstractContextManager[object]:
        """Show that a slow step runs during the block. `read_step` returns what it is doing at the moment."""


def ignore_progress(_event: ProgressEvent) -> None:
    """Show nothing."""


@contextmanager
def showing_attempt(emit: Emit, job: Job) -> Iterator[None]:
    """Show an attempt during the block. The caller reports its outcome."""
    emit(ProgressEvent(ProgressKind.STARTED, job.text, job))
    try:
        yield
    finally:
        emit(ProgressEvent(ProgressKind.ENDED, job=job, ends_attempt=True))
