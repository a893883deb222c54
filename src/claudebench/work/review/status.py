"""The status of a change: the one name that the terminal, the dashboard and the board have for it.

A status is never stored. `derive_status` computes it from the task and the change's record. The record's `state` is
only the last transition, and no screen shows it.

To add a status, give it a value of `ChangeStatus`, a row in `STATUS_TABLE`, and a condition in `derive_status`.
"""

from __future__ import annotations

from enum import Enum, StrEnum, auto
from typing import TYPE_CHECKING, Literal, NamedTuple, assert_never

from claudebench.client.records.change import ChangeState
from claudebench.client.records.pull_request import is_pull_series

if TYPE_CHECKING:
    from claudebench.client.records.change import ChangeRecord

# The values of `Task.status` and `TaskQuestion.kind`. If the API gains one, mypy refuses to pass it here.
TaskState = Literal["pending", "in_progress", "completed", "failed", "cancelled"]
QuestionKind = Literal["question", "no change", "partial", "no report", "budget", "taken over", "outsider"]
UNFINISHED: tuple[TaskState, ...] = ("in_progress", "pending")


class ChangeStatus(StrEnum):
    """Where a task's change stands. Review lists the statuses in this order."""

    LANDED = auto()
    APPROVED = auto()
    MERGE_REQUESTED = auto()
    MERGE_FAILED = auto()
    PULL_REQUEST = auto()
    MERGED_ANYWAY = auto()  # the user has dropped it, but the target has it
    PROBABLY_MERGED = auto()
    SET_ASIDE = auto()
    STOPPED = auto()  # by a secret, a huge file or a CI file
    QUESTION = auto()
    PARTIAL = auto()  # its agent has reported that it did only a part
    NO_REPORT = auto()  # its agent has ended without stating a result
    OUTSIDER = auto()
    TAKEN_OVER = auto()
    OVER_BUDGET = auto()
    FAILED = auto()
    NO_CHANGE = auto()
    BLOCKED = auto()
    NOT_LANDED = auto()  # its program has completed the task itself
    ELSEWHERE = auto()
    UNPUSHED = auto()
    MERGED = auto()
    DROPPED = auto()
    SENT_BACK = auto()  # by the user, by feedback on its pull request, or by an eviction
    NOT_FINISHED = auto()
    WORKING = auto()
    QUEUED = auto()
    CHECKING = auto()
    REPAIRING = auto()
    COMPLETED = auto()  # without a change in the merge queue

    @property
    def traits(self) -> StatusTraits:
        """Its row of `STATUS_TABLE`."""
        return STATUS_TABLE[self]

    @property
    def words(self) -> str:
        """What users read."""
        return self.traits.words

    @property
    def has_agent_text(self) -> bool:
        """Whether the task's question is an agent's prose, as opposed to findings that the user approves."""
        return self in {ChangeStatus.QUESTION, ChangeStatus.PARTIAL, ChangeStatus.NO_REPORT, ChangeStatus.NO_CHANGE}

    @property
    def heading(self) -> ChangeStatus:
        """The status under which review lists and counts it."""
        return self.traits.listed_under or self

    @property
    def is_unfinished(self) -> bool:
        """Whether its agent has ended without completing the work. The user continues it, or takes it as it is."""
        return self in {ChangeStatus.PARTIAL, ChangeStatus.NO_REPORT}

    def describe_count(self, count: int) -> str:
        """Return a text such as `1 asks you` or `2 ask you`."""
        return f"{count} {self.words if count == 1 else self.traits.plural or self.words}"


class NextCommand(StrEnum):
    """A command that the user can run next, without the leading `claudebench`."""

    REJECT = 'review reject {id} "REASON"'
    DROP = "review drop {id}"
    ALLOW = "review allow {id}"
    RETRY = "task retry {id}"
    CANCEL = "task cancel {id}"
    ANSWER = 'task answer {id} "ANSWER"'
    ACCEPT = "task answer {id} --accept"
    TAKE_OVER = "task takeover {id}"
    SUBMIT = "task takeover {id} --submit"
    HAND_BACK = "task takeover {id} --hand-back"
    RAISE_BUDGET = "budget raise {id}"


def choose_taking_command(*, has_work: bool) -> NextCommand:
    """Return the command that takes an unfinished task as it is. Without work in a worktree, nothing can land."""
    return NextCommand.SUBMIT if has_work else NextCommand.ACCEPT


class StatusTraits(NamedTuple):
    """How a status is shown, and what the user can do about it.

    Args:
        plural: the words after a number other than 1, if they differ.
        listed_under: another status whose heading it shares, so that an entry keeps its place in review's list.
        waits_for_review: it counts in `7 changes wait for review`. Questions and failures are counted by themselves.
        is_done: the board shows its task as completed. Any other completed task is in review.
        is_listed: review lists it, even if it has no worktree.
    """

    words: str
    commands: tuple[NextCommand, ...] = ()
    plural: str = ""
    listed_under: ChangeStatus | None = None
    waits_for_review: bool = False
    is_done: bool = False
    is_listed: bool = True


_REVIEW = (NextCommand.REJECT, NextCommand.DROP)
_DECIDE = (NextCommand.DROP, NextCommand.REJECT)
_UNFINISHED_WORK = (NextCommand.ANSWER, NextCommand.CANCEL)  # `choose_taking_command` gives a third
STATUS_TABLE = {
    ChangeStatus.LANDED: StatusTraits("landed", _REVIEW, waits_for_review=True),
    ChangeStatus.APPROVED: StatusTraits("approved", _REVIEW, listed_under=ChangeStatus.LANDED, waits_for_review=True),
    ChangeStatus.MERGE_REQUESTED: StatusTraits(
        "merge requested", _REVIEW, listed_under=ChangeStatus.LANDED, waits_for_review=True
    ),
    ChangeStatus.MERGE_FAILED: StatusTraits(
        "merge failed", _REVIEW, listed_under=ChangeStatus.LANDED, waits_for_review=True
    ),
    ChangeStatus.PULL_REQUEST: StatusTraits("in pull request", _REVIEW, plural="in pull requests"),
    ChangeStatus.MERGED_ANYWAY: StatusTraits("merged anyway", _DECIDE, waits_for_review=True),
    ChangeStatus.PROBABLY_MERGED: StatusTraits("probably merged", (*_DECIDE, NextCommand.RETRY), waits_for_review=True),
    ChangeStatus.SET_ASIDE: StatusTraits("set aside", (*_DECIDE, NextCommand.RETRY), waits_for_review=True),
    ChangeStatus.STOPPED: StatusTraits("stopped", (NextCommand.ALLOW, NextCommand.ANSWER, NextCommand.CANCEL)),
    ChangeStatus.QUESTION: StatusTraits("asks you", (NextCommand.ANSWER,), plural="ask you"),
    ChangeStatus.PARTIAL: StatusTraits("partial", _UNFINISHED_WORK),
    ChangeStatus.NO_REPORT: StatusTraits("no report", _UNFINISHED_WORK, plural="without a report"),
    ChangeStatus.OUTSIDER: StatusTraits(
        "by an outsider", (NextCommand.ALLOW, NextCommand.CANCEL), plural="by outsiders"
    ),
    ChangeStatus.TAKEN_OVER: StatusTraits(
        "taken over", (NextCommand.TAKE_OVER, NextCommand.SUBMIT, NextCommand.HAND_BACK)
    ),
    ChangeStatus.OVER_BUDGET: StatusTraits("over budget", (NextCommand.RAISE_BUDGET,)),
    ChangeStatus.FAILED: StatusTraits("failed", (NextCommand.RETRY, NextCommand.TAKE_OVER)),
    ChangeStatus.NO_CHANGE: StatusTraits(
        "changed nothing", (NextCommand.ANSWER, NextCommand.ACCEPT, NextCommand.CANCEL)
    ),
    ChangeStatus.BLOCKED: StatusTraits("blocked"),
    ChangeStatus.NOT_LANDED: StatusTraits("not on the branch", (NextCommand.RETRY,)),
    ChangeStatus.ELSEWHERE: StatusTraits("in another clone", (*_REVIEW, NextCommand.RETRY)),
    ChangeStatus.UNPUSHED: StatusTraits("merged, not pushed", is_done=True),
    ChangeStatus.MERGED: StatusTraits("merged", is_done=True, is_listed=False),
    ChangeStatus.DROPPED: StatusTraits("dropped", is_done=True, is_listed=False),
    ChangeStatus.SENT_BACK: StatusTraits("sent back"),
    ChangeStatus.NOT_FINISHED: StatusTraits("not finished"),
    ChangeStatus.WORKING: StatusTraits("working", listed_under=ChangeStatus.NOT_FINISHED),
    ChangeStatus.QUEUED: StatusTraits(
        "waits for its check", plural="wait for their check", listed_under=ChangeStatus.NOT_FINISHED
    ),
    ChangeStatus.CHECKING: StatusTraits("checking", listed_under=ChangeStatus.NOT_FINISHED),
    ChangeStatus.REPAIRING: StatusTraits("repairing", listed_under=ChangeStatus.NOT_FINISHED),
    ChangeStatus.COMPLETED: StatusTraits("completed", is_done=True, is_listed=False),
}
QUEUE_COLUMNS = (
    ChangeStatus.WORKING,
    ChangeStatus.SENT_BACK,
    ChangeStatus.QUEUED,
    ChangeStatus.CHECKING,
    ChangeStatus.REPAIRING,
    ChangeStatus.LANDED,
    ChangeStatus.PULL_REQUEST,
)
"""The columns of the merge queue on the dashboard. A status without a column is shown under its heading."""


class TaskDelivery(Enum):
    """Where a completed task's work went, according to its result."""

    UNKNOWN = auto()
    MERGE_QUEUE = auto()
    CHECKOUT = auto()  # an interactive session did it in the user's checkout
    WORKTREE = auto()  # its program completed the task itself, and so bypassed the merge queue


class TaskFacts(NamedTuple):
    """The facts about a task on which the status of its change depends."""

    status: TaskState
    question: QuestionKind | None = None
    is_blocked: bool = False
    is_function_call: bool = False
    delivery: TaskDelivery = TaskDelivery.UNKNOWN


def derive_status(  # noqa: PLR0911 - the order of the conditions is the rule
    task: TaskFacts | None, change: ChangeRecord | None, *, is_elsewhere: bool = False
) -> ChangeStatus | None:
    """Return the status of a task's change. The first condition that applies decides.

    Returns None if there is no change, and none is expected: for a call of a function, or a cancelled task.
    `is_elsewhere` means that the change has landed in another clone than the caller's.
    """
    if task and task.question:
        return derive_question_status(task.question, has_findings=bool(change and change.findings))
    if task and task.is_function_call:
        return None
    if task and task.status == "failed":
        return ChangeStatus.FAILED
    if task and task.is_blocked:
        return ChangeStatus.BLOCKED
    if change and change.is_accepted:
        return _derive_accepted(change, is_elsewhere=is_elsewhere)
    if change and change.is_unaccepted:
        return ChangeStatus.MERGED_ANYWAY
    if task and task.status in UNFINISHED:  # this includes a change that was set aside, and then retried
        return _derive_unfinished(task, change)
    return _derive_ended(task, change)


def derive_question_status(kind: QuestionKind, *, has_findings: bool = False) -> ChangeStatus:  # noqa: PLR0911
    """Return the status of a task that waits for `task.answer`."""
    match kind:
        case "question":
            return ChangeStatus.STOPPED if has_findings else ChangeStatus.QUESTION
        case "no change":
            return ChangeStatus.NO_CHANGE
        case "partial":
            return ChangeStatus.PARTIAL
        case "no report":
            return ChangeStatus.NO_REPORT
        case "budget":
            return ChangeStatus.OVER_BUDGET
        case "taken over":
            return ChangeStatus.TAKEN_OVER
        case "outsider":
            return ChangeStatus.OUTSIDER
        case _:
            assert_never(kind)


def _derive_accepted(change: ChangeRecord, *, is_elsewhere: bool) -> ChangeStatus:  # noqa: PLR0911
    if is_pull_series(change.series):
        return ChangeStatus.PULL_REQUEST
    if change.is_unpushed:
        return ChangeStatus.UNPUSHED
    if is_elsewhere:
        return ChangeStatus.ELSEWHERE
    if change.merge_requested_by:
        return ChangeStatus.MERGE_REQUESTED
    if change.merge_problem:
        return ChangeStatus.MERGE_FAILED
    if change.approved_by:
        return ChangeStatus.APPROVED
    return ChangeStatus.LANDED


def _derive_unfinished(task: TaskFacts, change: ChangeRecord | None) -> ChangeStatus:
    is_running = task.status == "in_progress"
    if change and is_running:
        if change.state is ChangeState.QUEUED:
            return ChangeStatus.QUEUED
        if change.state is ChangeState.CHECKING:
            return ChangeStatus.CHECKING
        if change.is_in_repair:
            return ChangeStatus.REPAIRING
    if change and is_sent_back(change):
        return ChangeStatus.SENT_BACK
    return ChangeStatus.WORKING if is_running else ChangeStatus.NOT_FINISHED


def is_sent_back(change: ChangeRecord) -> bool:
    """Return whether a change has returned to its agent."""
    if change.state is ChangeState.DROPPED:  # its task was retried, and starts afresh
        return False
    return change.awaits_revision or change.state is ChangeState.EVICTED


def _derive_ended(task: TaskFacts | None, change: ChangeRecord | None) -> ChangeStatus | None:  # noqa: PLR0911
    """Return the status of a change whose task is completed, cancelled or gone."""
    state = change.state if change else None
    delivery = task.delivery if task else TaskDelivery.UNKNOWN
    if change and change.is_in_series and is_sent_back(change):
        return ChangeStatus.SENT_BACK
    if state is ChangeState.PROBABLY_MERGED:
        return ChangeStatus.PROBABLY_MERGED
    if state is ChangeState.SET_ASIDE:
        return ChangeStatus.SET_ASIDE
    if delivery is TaskDelivery.WORKTREE:
        return ChangeStatus.NOT_LANDED
    if change and state is ChangeState.DROPPED:
        has_reached_target = 0 < change.landed_revision <= change.merged_revision  # merged anyway, and then closed
        return ChangeStatus.MERGED if has_reached_target else ChangeStatus.DROPPED
    # Lists have only the open changes, so the record of a merged one may be absent.
    if state is ChangeState.MERGED or delivery is TaskDelivery.MERGE_QUEUE:
        return ChangeStatus.MERGED
    return ChangeStatus.COMPLETED if task and task.status == "completed" else None


def describe_obstacle(change: ChangeRecord) -> str:
    """Return what holds up a change that a worker has, such as `has a conflict in app.py`; otherwise ''."""
    match change.state:
        case ChangeState.WORKING | ChangeState.QUEUED:
            return change.reason
        case ChangeState.CONFLICT if change.is_in_repair:
            return f"has a conflict in {change.reason}"
        case ChangeState.CHECK_FAILED if change.is_in_repair:
            return "has failed the check"
        case _:
            return ""
