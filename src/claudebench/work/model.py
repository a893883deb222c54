"""What a worker records about a task's change. Review reads it, in the terminal and on the dashboard."""

from __future__ import annotations

import re
from contextlib import suppress
from enum import Enum, StrEnum, auto
from typing import TYPE_CHECKING, Annotated, Any, Final, Literal, NamedTuple, TypeVar

import msgspec
from msgspec import UNSET, UnsetType

from claudebench.client.records.change import ChangeAuthor, FailedRun, LineComment
from claudebench.client.worker.job import to_utf8
from claudebench.errors import join_names

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from claudebench.client.generated.types import Task
    from claudebench.client.records.change import CodeChange

OptionalFields = TypeVar("OptionalFields", bound=msgspec.Struct)

LANDED = "claudebench/landed"
"""The landing branch, on which the merge queue collects changes."""
WORK_COMMAND = "claudebench work"
TAKEN_OVER: Final = "taken over"
"""The kind of question that holds a task while its user works on it."""
SUBMITTER_NAME = "takeover"  # of the worker that lands the work of a takeover
SUBMITTER_PREFIX = f"{SUBMITTER_NAME}-"  # in its instance id
CUT_MARK = "@@ The rest of this file's patch is cut off @@"
"""The last line of a patch that is too long to store. It is a marker in stored data, so do not reword it."""
FOLLOW_UP_HEADING = "Follow-up commit, which corrects the diff above:"
"""The line between the diffs of a change's commits. A file cannot imitate it, because its lines have a prefix.

It is a marker in stored data, so do not reword it.
"""

LEFT_TO_DO = "Left to do: "
"""Introduces the summary of partial work, also in its note once the user has submitted it."""

# Limits in bytes of JSON for what the server stores about a change.
DIFF_BYTES_MAX = 900_000  # with the other details, this fits into one request of 1 MiB
CHECK_BYTES_MAX = 8_000
SUMMARY_BYTES_MAX = 8_000
MESSAGES_BYTES_MAX = 18_000  # two full summaries, wrapped and with their trailers
FILES_BYTES_MAX = 12_000
QUESTION_BYTES_MAX = 4_000
REASON_BYTES_MAX = 1_000
NAME_BYTES_MAX = 300  # of a failed command or job, and of its address
SHORT_BYTES_MAX = 2_000  # for comments, and the summaries of dependencies

REFUSED_CALLS_MAX = 10
AGENTS_MAX = 5  # that are named as a change's authors
NAMES_SHOWN = 5
OUTPUT_LINES_SHOWN = 15
FAILURE_LINES_SHOWN = 15
FIRST_WORD = re.compile(r"\A\S{0,500}")
VERDICT_SIGN = re.compile(r"\bnot ok\b|\bFAIL(ED|URE)?\b|\*\*\*Failed|[✗✘✕✖]|^\s*[●\u00d7] ")
"""How test runners mark a test that has failed."""
ERROR_SIGN = re.compile(r"(Error|ERROR|\berror)( [A-Z]+\d+|\[\w+\])?:")
"""How programs mark an error. Tests that pass print such lines too."""
HARMLESS_LINE = re.compile(r"^\s*(ok|PASS(ED)?|[✓✔])\s|# TODO\b")  # a passing test, or an expected failure in TAP


class TaskStage(Enum):
    """What a task in a worker is doing or waiting for."""

    PREPARING = auto()
    WAITING_FOR_AGENT = auto()
    WAITING_FOR_CHECK = auto()
    WORKING = auto()
    WAITING_FOR_REPAIR = auto()
    REPAIRING = auto()
    RUNNING_HOOKS = auto()
    QUEUED = auto()
    CHECKING = auto()

    @property
    def label(self) -> str:
        """The words with which the screen shows it."""
        return STAGE_LABELS[self]


STAGE_LABELS = {
    TaskStage.PREPARING: "preparing",
    TaskStage.WAITING_FOR_AGENT: "waits for an agent",
    TaskStage.WAITING_FOR_CHECK: "starts after a check that must run alone",
    TaskStage.WORKING: "working",
    TaskStage.WAITING_FOR_REPAIR: "waits for another repair",
    TaskStage.REPAIRING: "repairing",
    TaskStage.RUNNING_HOOKS: "running hooks",
    TaskStage.QUEUED: "waits for its check",
    TaskStage.CHECKING: "checking",
}


class FeedbackKind(StrEnum):
    """Why a change has come back to its agent."""

    NONE = ""
    CONFLICT = "conflict"
    STOPPED = "stopped"  # it seems to have a secret or a huge file, or it changes CI files
    HOOK_FAILED = "hook failed"
    CHECK_FAILED = "check failed"
    PUSH_REFUSED = "push refused"
    CI_FAILED = "ci failed"
    REJECTED = "rejected"  # by the user, or on its pull request


class Feedback(msgspec.Struct, frozen=True, kw_only=True):
    """Everything that an agent or a user's program receives about a change that has come back.

    Args:
        text: what has happened and what to do, in our own words.
        request: the latest rejection, with the reviewers' own words.
        files: the files with conflicts.
        failures: the commands and CI jobs that have failed.
        comments: the reviewers' comments on lines.
        output: the output of all failures. It is set only in `to_json`, and in records of older versions.
    """

    kind: FeedbackKind = FeedbackKind.NONE
    text: str = ""
    request: str = ""
    files: list[str] = []
    failures: list[FailedRun] = []
    comments: list[LineComment] = []
    output: str = ""

    def __post_init__(self) -> None:
        if self.output and not self.failures:
            msgspec.structs.force_setattr(self, "failures", [FailedRun(output=self.output)])
            msgspec.structs.force_setattr(self, "output", "")

    def __bool__(self) -> bool:
        return self.kind is not FeedbackKind.NONE

    def followed_by(self, other: Feedback) -> Feedback:
        """Return the feedback for one run that must address both. The first one decides the kind."""
        return Feedback(
            kind=self.kind or other.kind,
            text=join_paragraphs(self.text, other.text),
            request=join_paragraphs(self.request, other.request),
            files=[*self.files, *other.files],
            failures=[*self.failures, *other.failures],
            comments=[*self.comments, *other.comments],
        )

    def join_output(self) -> str:
        """Return the output of all failures as one text."""
        return join_paragraphs(*(failure.output for failure in self.failures))

    def to_json(self, round_: int) -> dict[str, Any]:
        """Return what a user's program reads."""
        return {**msgspec.to_builtins(self), "output": self.join_output(), "round": round_}


NO_FEEDBACK = Feedback()


class ReviewRemarks(NamedTuple):
    """What a reviewer reads about a change besides its commits: the fields of `CodeChange` with the same names."""

    note: str = ""
    refused_calls: Sequence[str] = ()

    @classmethod
    def of(cls, details: CodeChange) -> ReviewRemarks:
        """Return the fields that a change's details have."""
        return cls(details.note, details.refused_calls)

    def add_to(self, details: CodeChange) -> None:
        """Set the fields in a change's details."""
        details.note = self.note
        details.refused_calls = list(self.refused_calls)


class RoundPhase(StrEnum):
    """The next step for the work in a worktree."""

    WRITE = "write"  # an agent does the task, or revises it after a rejection
    REPAIR = "repair"  # an agent fixes the problem in `RoundState.feedback`
    SUBMIT = "submit"  # the agent has finished, and the merge queue gets the work


class RoundState(msgspec.Struct, omit_defaults=True):
    """How far a task has come in its worktree. It is saved on disk, so that a later attempt can continue there.

    Args:
        agent: the name of the program that ran last, with its model if one was chosen.
        has_preset: whether that program is an agent's preset, and not a command of the user.
        conversation: the id with which that program's conversation can be resumed.
        agents: all programs that have run on this work.
        summary: what the last run has reported about unfinished work, or the end of a command's output.
        note: what the agent has written for the reviewer.
        refused_calls: the agent's tool calls that were denied.
        message: the commit message that the agent has written; '' if it has written none.
        landed_message: the message of the landed commit, when an attempt last read it.
        is_reworded: `message` is meant to replace the one that has landed, even if no file changes.
        is_unfinished: an agent has worked on the files, and has not reported that it is done.
        reply: the agent's answer to the reviewers of its pull request, until it is handed to the server.
        request: the task's text and description at the time when the agent finished.
        rejections: the number of the user's rejections that the agent knew of at that time.
        instructions_read: the number of the user's newest instruction that the conversation is known to have read.
        feedback: why the change came back; empty if it has not.
        findings: the fingerprints of the secrets and huge files that were last reported to the agent.
        shown_conflicts: the files in which the worktree's pull request conflicted with its target at the last update.
        failures: the number of failed rounds. A conflict or being overtaken by newer work does not count.
        revision: the revision that was last submitted from this worktree.
        submitted: that revision's snapshot commit, while it is queued or has landed.
        landed_revision: the change's landed revision when the last attempt began here; None before the first.
        dropped_revision: the latest dropped revision whose work has been taken out of this worktree.
        folder: where the agent runs, relative to the worktree.
        takeover_start: the commit after which the user's own commits begin; '' once an agent has continued.
        is_open_to_user: the user can edit the files at any time; set by a takeover, until an agent continues.
        is_from_user: the user has submitted the work, so a problem returns it to them instead of to an agent.
    """

    phase: RoundPhase = RoundPhase.WRITE
    agent: str = ""
    has_preset: bool = False
    conversation: str = ""
    agents: list[str] = []
    summary: str = ""
    note: str = ""
    refused_calls: list[str] = []
    message: str = ""
    landed_message: str = ""
    is_reworded: bool = False
    is_unfinished: bool = False
    reply: str = ""
    request: str = ""
    rejections: int = 0
    instructions_read: int = 0
    feedback: Feedback = NO_FEEDBACK
    findings: list[str] = []
    shown_conflicts: list[str] = []
    failures: int = 0
    revision: int = 0
    submitted: str = ""
    landed_revision: int | None = None
    dropped_revision: int = 0
    folder: str = ""
    takeover_start: str = ""
    is_open_to_user: bool = False
    is_from_user: bool = False

    @property
    def author(self) -> ChangeAuthor:
        """Who has written the work."""
        earlier_agents = tuple(agent for agent in self.agents if agent != self.agent)
        return ChangeAuthor(self.agent, self.is_from_user, earlier_agents)

    @property
    def remarks(self) -> ReviewRemarks:
        """What review shows beside the commit."""
        note = fit(join_paragraphs(self.summary, self.note), SUMMARY_BYTES_MAX)
        return ReviewRemarks(note, tuple(self.refused_calls))

    def enter(self, phase: RoundPhase, feedback: Feedback = NO_FEEDBACK) -> None:
        """Go to a phase, with the reason why the change has come back, if it has."""
        self.phase = phase
        self.feedback = feedback

    def inherit(self, earlier: RoundState) -> None:
        """Continue the conversation, and keep the commit message and the note, of a worktree that was removed."""
        self.agent = earlier.agent
        self.agents = earlier.agents
        self.has_preset = earlier.has_preset
        self.conversation = earlier.conversation
        self.instructions_read = earlier.instructions_read
        self.folder = earlier.folder
        self.message = earlier.message
        self.note = earlier.note
        self.refused_calls = earlier.refused_calls
        self.request = earlier.request

    def begin_attempt(self, landed_revision: int) -> None:
        """Forget the last attempt's submission, and record what has landed so far."""
        self.submitted = ""
        self.landed_revision = landed_revision

    def forget_dropped(self, dropped_revision: int) -> None:
        """Record that the work up to a revision has been taken out of the worktree."""
        self.dropped_revision = dropped_revision
        self.feedback = NO_FEEDBACK

    def forget_description(self) -> None:
        """Forget what was written about work that the user has dropped."""
        self.message = ""
        self.agents = []
        self.restore_remarks(ReviewRemarks())

    def hand_to_agent(self, folder: str) -> None:
        """End any takeover, because an agent is about to run in `folder`."""
        self.takeover_start = ""
        self.is_open_to_user = False
        self.is_unfinished = True
        self.folder = folder

    def begin_run(self, agent: str, conversation: str, *, has_preset: bool) -> None:
        """Record the program that starts, and the conversation that it resumes, if any."""
        self.agent = agent
        self.has_preset = has_preset
        self.conversation = conversation
        self.add_agents([agent])

    def add_agents(self, agents: Sequence[str]) -> None:
        """Record programs that have worked on the change."""
        self.agents = list(dict.fromkeys([*self.agents, *agents]))[:AGENTS_MAX]

    def add_note(self, note: str) -> None:
        """Add a text for the reviewer below the earlier ones. A text that repeats them replaces them."""
        if self.note not in note:
            note = self.note if note in self.note else join_paragraphs(self.note, note)
        self.note = fit(note, SUMMARY_BYTES_MAX)

    def restore_remarks(self, remarks: ReviewRemarks) -> None:
        """Take over what review has shown for work that is submitted again, perhaps from another clone."""
        self.summary = ""
        self.note = remarks.note
        self.refused_calls = list(remarks.refused_calls)

    def add_refused_calls(self, calls: Sequence[str]) -> None:
        """Record the denied calls of a run, after those of earlier runs."""
        self.refused_calls = list(dict.fromkeys([*self.refused_calls, *calls]))[:REFUSED_CALLS_MAX]

    def finish_work(self, request: str, rejections: int) -> None:
        """Record which request and how many rejections the finished work takes into account."""
        self.is_unfinished = False
        self.request = request
        self.rejections = rejections

    def record_submission(self, revision: Revision) -> None:
        """Record the revision that goes to the merge queue."""
        self.revision = revision.number
        self.submitted = revision.snapshot.commit

    def begin_takeover(self, head: str) -> None:
        """Hand the work to the user. Their own commits begin after `head`, unless they have begun earlier."""
        self.takeover_start = self.takeover_start or head
        self.is_from_user = False
        self.is_reworded = False
        if self.phase is RoundPhase.SUBMIT:  # an agent must run if the task is handed back
            self.phase = RoundPhase.WRITE

    def set_user_message(self, message: str, head: str, *, is_reworded: bool) -> None:
        """Replace the commit message, including what the user's commits up to `head` have contributed to it."""
        self.message = message
        self.is_reworded = is_reworded
        self.takeover_start = head

    def submit_for_user(self, request: str, rejections: int, instructions_read: int) -> None:
        """Let the next attempt go to the merge queue without an agent."""
        self.enter(RoundPhase.SUBMIT)
        self.finish_work(request, rejections)
        self.is_from_user = True
        self.failures = 0
        self.instructions_read = instructions_read


class Snapshot(NamedTuple):
    """The content of a worktree, as a commit. The task's change is the difference from `base`, a landed commit."""

    base: str
    commit: str


class Revision(NamedTuple):
    """A task's work and its final commit message, before they enter the merge queue.

    A correction also has a `follow_up_message`, which is used if it cannot be folded into the earlier commit.
    """

    number: int
    snapshot: Snapshot
    message: str
    follow_up_message: str = ""


class TaskFiles(msgspec.Struct, frozen=True):
    """The first of the `count` files that a running agent has changed. It is the task's metadata `changedFiles`."""

    paths: list[str] = []
    count: int = 0


class WorktreeLocation(msgspec.Struct, frozen=True, rename="camel", omit_defaults=True):
    """Where a task's worktree is.

    With `checkout`, `git_dir` and `home`, the guard keeps the agent of the attempt `epoch` in it. It allows
    changes in the folder `temporary` without approval, and in a sandbox all changes outside the paths in `lasting`.
    """

    path: str
    branch: str = ""
    host: str = ""
    checkout: str = ""
    git_dir: str = ""
    home: str = ""
    epoch: str = ""
    lasting: tuple[str, ...] = ()
    temporary: str = ""


class MissingImage(msgspec.Struct, frozen=True):
    """An image that a task names by its path or URL, and why its agent did not get it."""

    source: str
    reason: str

    def __str__(self) -> str:
        """Return both in one line."""
        return f"{self.source}: {self.reason}"


class WorkerMetadata(msgspec.Struct, frozen=True, rename="camel"):
    """The keys that a worker writes into a task's metadata. In an update, an unset key keeps its value.

    Args:
        worktree: None once it has been removed.
        agent: the program that ran last, with its model if one was chosen.
        planned_in_sandbox: a sandboxed agent wrote the task's planned parts.
        missing_images: the images that the last run did not get.
    """

    worktree: WorktreeLocation | UnsetType | None = UNSET
    agent: str | UnsetType = UNSET
    changed_files: TaskFiles | UnsetType | None = UNSET
    planned_in_sandbox: bool | UnsetType = UNSET
    missing_images: list[MissingImage] | UnsetType = UNSET

    def to_json(self) -> dict[str, Any]:
        """Return the keys that are set, for `task.update`."""
        return dict(msgspec.to_builtins(self))


class TaskResult(msgspec.Struct, frozen=True, omit_defaults=True):
    """The result of a task that a program or an agent's session has completed.

    Args:
        output: the end of a program's output, if it ran without a worktree.
        branch: where the merge queue has landed `commit`. An interactive session sets none.
        reply: the agent's answer to the reviewers of its pull request.
    """

    output: str | None = None
    summary: str | None = None
    commit: Annotated[str, msgspec.Meta(pattern=r"^[0-9a-f]{0,64}\Z")] | None = None
    branch: str | None = None
    files: list[str] | None = None
    check: Literal["passed", "failed", "unchecked", ""] | None = None
    reply: str | None = None


def read_metadata(task: Task) -> WorkerMetadata:
    """Return what workers have recorded in a task's metadata."""
    return _read_valid_fields(task.metadata, WorkerMetadata)


def read_result(task: Task) -> TaskResult:
    """Return the known fields of a task's result, which can be any JSON."""
    return _read_valid_fields(task.result, TaskResult)


def _read_valid_fields(value: object, type_: type[OptionalFields]) -> OptionalFields:
    """Convert JSON that anybody may have written. A key whose value has the wrong shape counts as absent."""
    valid = {}
    if isinstance(value, dict):
        for key in value.keys() & type_.__struct_encode_fields__:
            with suppress(msgspec.ValidationError, UnicodeError):
                msgspec.convert({key: value[key]}, type_)
                valid[key] = value[key]
    return msgspec.convert(valid, type_)


def is_taken_over(task: Task) -> bool:
    """Return whether a task from `task.get` or `task.list` is held for its user."""
    return task.question is not None and task.question.kind == TAKEN_OVER


def fit(text: str, bytes_max: int, *, keep_end: bool = False) -> str:
    """Truncate a text to valid UTF-8 that takes at most `bytes_max` bytes as JSON. Keep its start, or its end."""
    text = to_utf8(text)
    while (size := len(msgspec.json.encode(text))) > bytes_max:
        length = len(text) * bytes_max // size  # an estimate, because characters differ in size
        text = text[len(text) - length :] if keep_end else text[:length]
    return text


def fit_failure(failure: FailedRun, mask: Callable[[str], str] = str) -> FailedRun:
    """Return a failed run within its limits. Masking comes first, because half a secret is not recognised."""
    return FailedRun(
        command=fit(mask(failure.command), NAME_BYTES_MAX),
        workflow=fit(mask(failure.workflow), NAME_BYTES_MAX),
        job=fit(mask(failure.job), NAME_BYTES_MAX),
        url=fit(mask(failure.url), NAME_BYTES_MAX),
        output=fit(mask(failure.output), CHECK_BYTES_MAX, keep_end=True),
        log_id=fit(failure.log_id, NAME_BYTES_MAX),
    )


def join_paragraphs(*texts: str | None) -> str:
    """Return the texts that are not empty, with an empty line between them."""
    return "\n\n".join(filter(None, texts))


def keep_last_words(text: str, bytes_max: int) -> str:
    """Truncate a text as `fit` does with `keep_end`, but not inside a word: half a secret would not be masked."""
    end = fit(text, bytes_max, keep_end=True)
    return end if len(end) == len(text) else FIRST_WORD.sub("", end)


def looks_like_failure(line: str) -> bool:
    """Return whether a line of a program's output seems to report a failed test or an error."""
    return bool(VERDICT_SIGN.search(line) or ERROR_SIGN.search(line)) and not HARMLESS_LINE.search(line)


def select_failures(lines: Sequence[str], count: int) -> list[str]:
    """Return the most useful failure lines in their order: the first failed tests, and then the first errors."""
    ranked = sorted(range(len(lines)), key=lambda index: not VERDICT_SIGN.search(lines[index]))
    return [lines[index] for index in sorted(ranked[:count])]


def excerpt_output(output: str, lines_max: int = OUTPUT_LINES_SHOWN, failures_max: int = FAILURE_LINES_SHOWN) -> str:
    """Return the last lines of a program's output, below earlier lines that look like failures."""
    lines = output.splitlines()
    failures = select_failures(list(filter(looks_like_failure, lines[:-lines_max])), failures_max)
    gap = ["..."] if failures else []
    return "\n".join([*failures, *gap, *lines[-lines_max:]])


def quote_output(
    heading: str, output: str, lines_max: int = OUTPUT_LINES_SHOWN, failures_max: int = FAILURE_LINES_SHOWN
) -> str:
    """Return a heading and an excerpt of a program's output. A prefix keeps its lines from imitating our messages."""
    lines = [f"  | {line}" for line in excerpt_output(output, lines_max, failures_max).splitlines()]
    return "\n".join([heading, *lines])


def describe_new_files(details: CodeChange) -> str:
    """Return a text such as `new files: out.txt and src/tax.py`, or ''. Those nearest to the root come first."""
    paths = sorted((file.path for file in details.files if file.is_new), key=lambda path: path.count("/"))
    if not paths:
        return ""
    return f"new {'file' if len(paths) == 1 else 'files'}: {list_names([fit(path, NAME_BYTES_MAX) for path in paths])}"


def list_names(names: Sequence[str]) -> str:
    """Join the first few names for a message, and count the rest."""
    shown = list(names[:NAMES_SHOWN])
    if len(names) > NAMES_SHOWN:
        shown.append(f"{len(names) - NAMES_SHOWN} more")
    return join_names(shown)
