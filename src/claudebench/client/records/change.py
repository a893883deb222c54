"""A change is the work of one task. These are its records, which the server stores and the merge queue acts on.

A change has a stable id and numbered revisions. A decision applies to all revisions up to a number, so it stays valid
for a clone that still has an old landing branch.
"""

from __future__ import annotations

import hashlib
from datetime import datetime
from enum import StrEnum
from typing import Annotated, Literal, NamedTuple

import msgspec
from msgspec import Meta

from claudebench.client.records import old_sentences

CHANGE_ID_LENGTH = 12
IDS_MAX = 1_000  # in one call
OUTCOMES_MAX = 100  # in one call of `change.record`
OVERLAPS_MAX = 100  # of one change
FINDINGS_MAX = 20  # of one revision
FINDING_TEXT_MAX = 200
REVISION_MAX = 1_000_000_000
LINE_COMMENTS_MAX = 100  # that wait for one revision
LINE_COMMENT_TEXT_MAX = 4_000  # characters
LINE_COMMENT_CODE_MAX = 500
RANGE_CODE_MAX = 2_000  # of a comment on several lines
ONLY_LINE_COMMENTS = "See the line comments."  # the reason of a rejection without an overall comment

ChangeId = Annotated[str, Meta(pattern=r"^[0-9a-f]{12}$(?!\n)", extra={"form": "12 hexadecimal digits"})]
RevisionNumber = Annotated[int, Meta(ge=0, le=REVISION_MAX)]
Fingerprint = Annotated[str, Meta(pattern=r"^[0-9a-f]{32}$(?!\n)", extra={"form": "32 hexadecimal digits"})]
CommitId = Annotated[str, Meta(max_length=64)]
ChangeName = Annotated[str, Meta(max_length=16)]
CiState = Literal["none", "pending", "passed", "failed", "needs_person"]


class ChangeState(StrEnum):
    """The last transition of a change, which has appended the event `change.STATE`. Users see a status instead."""

    WORKING = "working"  # an agent writes the next revision
    QUEUED = "queued"  # the revision waits for its check
    CHECKING = "checking"
    CONFLICT = "conflict"  # the revision does not apply to the series
    CHECK_FAILED = "check_failed"  # the check or a hook failed with the revision, or the remote refused it
    LANDED = "landed"  # it is in the series, and waits for review
    REJECTED = "rejected"  # the user wants another revision
    EVICTED = "evicted"  # it no longer applied or passed, so its task was reopened
    PROBABLY_MERGED = "probably_merged"  # the target seems to have an edited copy; the user decides
    SET_ASIDE = "set_aside"  # someone removed it from the series, or it has no task to return to; the user decides
    DROPPED = "dropped"
    MERGED = "merged"


WorkerState = Literal["working", "queued", "checking", "conflict", "check_failed"]
"""The states that the holder of a change's task can set."""


class ScreeningFinding(msgspec.Struct, frozen=True, kw_only=True):
    """A secret or a huge file in a revision. It never contains the secret's value."""

    fingerprint: Fingerprint
    place: Annotated[
        str, Meta(max_length=FINDING_TEXT_MAX, description="A path, or words such as `the commit message`")
    ]
    line: Annotated[int, Meta(ge=0, le=2**32, description="0 if the finding is not about a line")]
    kind: Annotated[str, Meta(max_length=FINDING_TEXT_MAX, description="What is there, such as `a GitHub token`")]

    def __str__(self) -> str:
        """Return a clause such as `line 3 of deploy.py has a GitHub token`."""
        place = f"line {self.line} of {self.place}" if self.line else self.place
        return f"{place} has {self.kind}"


class LineComment(
    msgspec.Struct, frozen=True, kw_only=True, rename="camel", omit_defaults=True, forbid_unknown_fields=True
):
    """A reviewer's comment on a line of a diff, or on the lines from `start_line` to `line`."""

    path: Annotated[str, Meta(min_length=1, max_length=4_096, description="The file's path in the repository")]
    line: Annotated[int, Meta(ge=0, le=2**32, description="The line's number; 0 for the whole file")]
    start_line: Annotated[int, Meta(ge=0, le=2**32, description="The first of several lines; otherwise 0")] = 0
    side: Annotated[Literal["old", "new"], Meta(description="`old` for a line that the change deletes")] = "new"
    code: Annotated[str, Meta(description="The content of the lines. Long code is shortened")] = ""
    text: Annotated[str, Meta(min_length=1, max_length=LINE_COMMENT_TEXT_MAX, description="The comment")]


class FailedRun(msgspec.Struct, frozen=True, kw_only=True, rename="camel", omit_defaults=True):
    """A CI job that has failed, or a command such as the check. All of its texts are untrusted."""

    command: Annotated[str, Meta(description="The command, or a hook's title. Empty for a CI job")] = ""
    workflow: Annotated[str, Meta(description="The job's workflow, if it has one")] = ""
    job: Annotated[str, Meta(description="The name of the CI job")] = ""
    url: Annotated[str, Meta(description="The job's web page")] = ""
    output: Annotated[str, Meta(description="The log's end, below earlier lines that look like failures")] = ""
    log_id: Annotated[str, Meta(description="Identifies the whole log in the clone that has stored it")] = ""
    log_file: Annotated[str, Meta(description="The path of the whole log, while a program runs")] = ""


class CiOmission(msgspec.Struct, frozen=True, rename="camel", omit_defaults=True):
    """A part of the project's CI that the check does not run, as the agent that derived the check has stated."""

    name: str
    reason: str
    has_tests: bool = False

    def __str__(self) -> str:
        """Return a text such as `e2e (needs a browser login)`."""
        return f"{self.name} ({self.reason})"


class CiCoverage(msgspec.Struct, frozen=True, rename="camel", omit_defaults=True):
    """How a check differs from the project's CI. Both lists are empty if it runs all of CI, or if there is no CI.

    Args:
        left_out: what it does not run, with the tests first.
        not_compared: the steps and the CI files of which nobody has stated whether it runs them.
    """

    left_out: list[CiOmission] = []
    not_compared: list[str] = []

    @property
    def lacks_tests(self) -> bool:
        """Whether the check leaves out tests."""
        return any(omission.has_tests for omission in self.left_out)

    def describe(self) -> str:
        """Return one line that names only what is known to be left out, or '' if both lists are empty."""
        parts = []
        if self.left_out:
            parts.append(f"the local check leaves out: {', '.join(map(str, self.left_out))}")
        if self.not_compared:
            parts.append("some steps of CI were not compared with the local check")
        return " · ".join(parts)


class CheckResult(msgspec.Struct, frozen=True, rename="camel", omit_defaults=True):
    """A run of the check.

    Args:
        command: the command that ran, or the name of a script: `setup.sh` or `check.sh`.
        output: the end of what it printed. After a failure, earlier lines that look like failures precede it.
        timed_out: whether it was stopped at its time limit.
        flaky_output: if it passed only at the second try, the end of what the first try printed.
        has_tests: whether a known test runner reported at least one test, anywhere in the output.
        batch: the tasks that were checked together, if there were several. Only their combined result was checked.
        hooks: the commit hooks that had accepted the change before, such as `commit-msg hook (husky)`.
        skipped_hooks: the project's other commit hooks. They were switched off, or their tools were missing.
        is_hook: whether a commit hook ran instead of the check. `command` is then the hook's title.
        log_id: after a failure, identifies the whole output in the clone where it ran.
        ci: for a landed change, how the check differs from the project's CI.
        rewritten: the files of a landed change that the check rewrites, so that it may have tested other content.
    """

    state: Literal["passed", "failed", "unchecked"]
    command: str = ""
    seconds: float = 0
    output: str = ""
    timed_out: bool = False
    flaky_output: str = ""
    batch: list[str] = []
    hooks: list[str] = []
    has_tests: bool = False
    is_hook: bool = False
    log_id: str = ""
    ci: CiCoverage | None = None
    rewritten: list[str] = []
    skipped_hooks: list[str] = []

    def __post_init__(self) -> None:
        if self.command.startswith(old_sentences.HOOK_TITLES):
            msgspec.structs.force_setattr(self, "is_hook", True)

    @property
    def has_failed(self) -> bool:
        """Whether the check ran and failed."""
        return self.state == "failed"

    @property
    def ci_note(self) -> str:
        """What the check leaves out of CI, in one line, or ''."""
        return self.ci.describe() if self.ci else ""

    @property
    def rewrite_note(self) -> str:
        """A warning about the `rewritten` files, or ''."""
        names = ", ".join(self.rewritten)
        return f"the check rewrites {names}, so it has not tested what the change wrote there" if names else ""

    @property
    def hook_caveats(self) -> list[str]:
        """A warning about each of the `skipped_hooks`."""
        return [f"the {hook} was skipped" for hook in self.skipped_hooks]

    @property
    def failed_run(self) -> FailedRun:
        """The result as a part of feedback."""
        return FailedRun(command=self.command, output=self.output, log_id=self.log_id)


class FileChange(msgspec.Struct, frozen=True, rename="camel", omit_defaults=True):
    """A file, with its numbers of added and deleted lines."""

    path: str
    added: int
    deleted: int
    is_generated: bool = False  # a lock file, for example; review shows it last
    is_new: bool = False


class ChangeAuthor(NamedTuple):
    """Who has written a revision. If the user has taken the task over, `agent` is the one before them, or ''."""

    agent: str = ""
    is_user: bool = False
    earlier_agents: tuple[str, ...] = ()

    @property
    def agents(self) -> list[str]:
        """All agents that have worked on the change. The last one has made this revision."""
        return list(filter(None, [*self.earlier_agents, self.agent]))

    def __str__(self) -> str:
        """Return a name such as `claude:haiku` or `the user, after codex`; '' if the author is unknown."""
        agents = " and ".join(self.agents)
        if not self.is_user:
            return agents
        return f"the user, after {agents}" if agents else "the user"


class CodeChange(msgspec.Struct, rename="camel", kw_only=True, omit_defaults=True):
    """The content of a change, as review shows it.

    Args:
        files: the first of the `file_count` changed files. `added` and `deleted` count the lines of all.
        warnings: one sentence for each kind of risk, such as removed tests or changed hooks, with its files.
        summary: the commit message without our trailer, and without a subject that only repeats the task's title.
        note: what the agent has written for the reviewer. It is in no commit.
        refused_calls: the agent's tool calls that did not run, because the guard or the user did not allow them.
        message: the verbatim message of each commit of a landed change; '' for work that has not landed.
        agent: the name of the program that made it, such as `claude:haiku`.
        earlier_agents: the other programs that have worked on it.
        is_from_user: whether the user has submitted it after a takeover.
        patch_digest: identifies the patches of a landed change's commits, including what `diff` does not show.
        setup_advice: what the user should run after its merge, if it changes dependencies.
    """

    files: list[FileChange] = []
    file_count: int = 0
    added: int = 0
    deleted: int = 0
    diff: str = ""
    is_diff_cut: bool = False
    warnings: list[str] = []
    check: CheckResult = CheckResult("unchecked")
    summary: str = ""
    note: str = ""
    refused_calls: list[str] = []
    message: str = ""
    agent: str = ""
    earlier_agents: tuple[str, ...] = ()
    is_from_user: bool = False
    patch_digest: str = ""
    setup_advice: str = ""

    def __post_init__(self) -> None:
        if takeover := old_sentences.USER_AS_AUTHOR.fullmatch(self.agent):
            self.set_author(ChangeAuthor(takeover["agent"] or "", is_user=True))

    @property
    def author(self) -> ChangeAuthor:
        """Who has written it."""
        return ChangeAuthor(self.agent, self.is_from_user, self.earlier_agents)

    def set_author(self, author: ChangeAuthor) -> None:
        """Record who has written it."""
        self.agent, self.is_from_user, self.earlier_agents = author


class NewMessage(msgspec.Struct, frozen=True, omit_defaults=True):
    """A commit message that a user has written for a landed change, and that its commits do not have yet."""

    text: str
    by: Annotated[str, Meta(description="The user whose executor rewrites the commits")]
    problem: Annotated[str, Meta(description="Why that has failed. Empty while the request waits")] = ""


class ChangeRecord(msgspec.Struct, rename="camel", kw_only=True, omit_defaults=True):
    """A change as the server stores it. A revision number of 0 means none."""

    id: str
    task_id: Annotated[str, Meta(description="Empty for a commit that belongs to no task of this server")] = ""
    series: Annotated[str, Meta(description="The name of the series that the change is in, or is meant for")] = ""
    title: Annotated[str, Meta(description="The first line of its task")] = ""
    subject: Annotated[str, Meta(description="The subject of its first landed commit")] = ""
    # With a factory, the JSON always has the state. A plain default would be omitted.
    state: ChangeState = msgspec.field(default_factory=lambda: ChangeState.WORKING)
    revision: Annotated[int, Meta(description="The latest revision")] = 0
    landed_revision: Annotated[int, Meta(description="The latest revision that has entered the series")] = 0
    merged_revision: Annotated[int, Meta(description="The latest revision that the target has")] = 0
    merged_into: Annotated[str, Meta(description="A target commit that has it")] = ""
    rejected_revision: Annotated[
        int, Meta(description="This revision and earlier ones can only be merged together with a later one")
    ] = 0
    restored_revision: Annotated[
        int, Meta(description="The latest merged revision that a retry of its task has asked to land again")
    ] = 0
    removed_revision: Annotated[
        int, Meta(description="This revision and earlier ones must leave the series, for any reason")
    ] = 0
    dropped_revision: Annotated[int, Meta(description="The latest revision that the user has dropped")] = 0
    rejections: Annotated[
        int,
        Meta(description="How often the user has rejected or dropped the change. After each time, an agent must run"),
    ] = 0
    repairs: Annotated[
        int, Meta(description="The agent runs that conflicts and failed checks have cost since the user last decided")
    ] = 0
    commits: Annotated[
        list[str], Meta(description="Its commits when it was last seen in the series, oldest first")
    ] = []
    depends_on: Annotated[list[str], Meta(description="The tasks whose changes it builds on")] = []
    overlaps: Annotated[
        list[str], Meta(description="The unmerged changes whose lines it touches, by their task's id or their own")
    ] = []
    continues_without: Annotated[
        list[str], Meta(description="The tasks in `dependsOn` whose missing changes the user has accepted")
    ] = []
    reason: Annotated[str, Meta(description="Why it is in this state, such as the user's reason for a rejection")] = ""
    cause: Annotated[str, Meta(description="After feedback on its pull request: what has happened, in a clause")] = ""
    is_taken_over: Annotated[bool, Meta(description="It is rejected only because its user has taken it over")] = False
    is_unaccepted: Annotated[
        bool, Meta(description="It was dropped, but the target has it. Another drop closes it")
    ] = False
    is_in_repair: Annotated[
        bool, Meta(description="Its worker is repairing a conflict or a failed check, or is about to")
    ] = False
    details: Annotated[
        CodeChange | None, Meta(description="Its files, check and summary. The diff is empty unless it was requested")
    ] = None
    findings: Annotated[list[ScreeningFinding], Meta(description="What keeps its latest work from landing")] = []
    allowed: Annotated[list[ScreeningFinding], Meta(description="The findings that the user has allowed")] = []
    digest: Annotated[
        str, Meta(description="Identifies the landed revision, its patch and its message, as they are stored")
    ] = ""
    approved_by: Annotated[str, Meta(description="The user who has approved this digest")] = ""
    merge_requested_by: Annotated[str, Meta(description="The user whose merge request waits for an executor")] = ""
    merge_problem: Annotated[str, Meta(description="Why the last requested merge did not happen")] = ""
    merge_clone: Annotated[str, Meta(description="The clone that has last begun to merge it")] = ""
    new_message: Annotated[NewMessage | None, Meta(description="The user's request to reword it")] = None
    is_unpushed: Annotated[bool, Meta(description="It is merged into a local target, but not into the remote's")] = (
        False
    )
    review_text: Annotated[
        str | None, Meta(description="The overall comment of the last rejection, which can be empty. Lists omit it")
    ] = None
    review_comments: Annotated[
        list[LineComment], Meta(description="The line comments on the revision that was last rejected. Lists omit them")
    ] = []
    review_failures: Annotated[
        list[FailedRun], Meta(description="What has failed on that revision's pull request. Lists omit it")
    ] = []
    updated_at: str = ""

    @property
    def name(self) -> str:
        """What the user calls the change: its task's id, or its own id if it has no task on this server."""
        return self.task_id or self.id

    @property
    def is_in_series(self) -> bool:
        """Whether the series should have a revision of this change."""
        return self.landed_revision > max(self.removed_revision, self.merged_revision)

    @property
    def is_accepted(self) -> bool:
        """Whether the series should have a revision that no decision keeps from being merged."""
        return self.is_in_series and self.accepts(self.landed_revision)

    @property
    def is_done(self) -> bool:
        """Whether the task needs no more work: its latest landed revision is accepted, and in the series or merged."""
        if self.landed_revision <= max(self.rejected_revision, self.dropped_revision, self.restored_revision):
            return False
        if self.state is ChangeState.PROBABLY_MERGED:  # another run would undo the reviewer's edit
            return True
        return self.is_in_series or self.merged_revision >= self.landed_revision

    @property
    def is_being_restored(self) -> bool:
        """Whether the user has retried the task of a merged change, and the change has not landed again."""
        return self.restored_revision >= self.landed_revision > self.dropped_revision

    @property
    def awaits_revision(self) -> bool:
        """Whether the user has rejected the change, and no later revision has landed."""
        return self.rejected_revision > 0 and self.rejected_revision >= self.landed_revision

    @property
    def required_ids(self) -> list[str]:
        """The tasks whose changes the series must have for it."""
        return [task_id for task_id in self.depends_on if task_id not in self.continues_without]

    @property
    def waiting_message(self) -> NewMessage | None:
        """The new message that an executor can give its commits now."""
        is_waiting = self.is_accepted and self.new_message and not self.new_message.problem
        return self.new_message if is_waiting else None

    @property
    def saved_branch(self) -> str:
        """The branch that keeps the change after it has left the series; '' if it has not."""
        has_left = self.merged_revision < self.landed_revision <= self.removed_revision
        return saved_branch_name(self.task_id, self.id, self.landed_revision) if has_left else ""

    def accepts(self, revision: int) -> bool:
        """Return whether no decision keeps a revision from landing or from being merged."""
        return revision > max(self.rejected_revision, self.removed_revision)


class ChangeOutcome(msgspec.Struct, rename="camel", kw_only=True, omit_defaults=True):
    """What a rebuild has done to a change, or has found in git.

    The server shortens a long title, reason, diff or list of commits, so that no commit can stop a rebuild.
    """

    id: ChangeId
    task_id: Annotated[str, Meta(description="The task that the change's commits name, if any")] = ""
    title: str = ""
    state: Annotated[ChangeState, Meta(description="`landed`, `merged`, `evicted`, `probably_merged` or `set_aside`")]
    revision: RevisionNumber
    commits: list[CommitId] = []
    merged_into: CommitId = ""
    overlaps: Annotated[
        Annotated[list[ChangeName], Meta(max_length=OVERLAPS_MAX)] | None,
        Meta(description="Replaces the changes whose lines it touches, if it is set"),
    ] = None
    reason: str = ""
    details: Annotated[CodeChange | None, Meta(description="Replaces the stored details and diff, if it is set")] = None


class SeriesRecord(msgspec.Struct, rename="camel", kw_only=True, omit_defaults=True):
    """A series as the server stores it."""

    name: str
    term: Annotated[int, Meta(description="The fencing token of the latest rebuild")] = 0
    # The bases show where the series starts after the target is rewritten.
    bases: Annotated[list[str], Meta(description="The last 20 target commits that it was built on, newest first")] = []
    passed: Annotated[
        str, Meta(description="A digest of the latest published tree and of the commands that it has passed")
    ] = ""
    target: Annotated[str, Meta(description="The branch into which its changes are merged")] = ""
    has_executor: Annotated[bool, Meta(description="Whether a process now carries out the caller's decisions")] = False
    pending_drops: Annotated[list[str], Meta(description="The dropped changes that wait for an executor")] = []


class ExecutorLease(msgspec.Struct, rename="camel"):
    """The reply to an executor's heartbeat."""

    user: Annotated[str, Meta(description="The user whose merge requests it carries out")]
    merge_clone: Annotated[str, Meta(description="The clone that merges: where that user's newest executor runs")]
    position: Annotated[str, Meta(description="The position of the latest event")]


def change_id_of(task_id: str, created_at: str) -> str:
    """Return the id of a task's change. The creation time separates the tasks of different servers."""
    created_ms = round(datetime.fromisoformat(created_at).timestamp() * 1000)
    # SHA-1 is the only hash that the store's scripts have.
    return hashlib.sha1(f"{task_id} {created_ms}".encode(), usedforsecurity=False).hexdigest()[:CHANGE_ID_LENGTH]


def saved_branch_name(task_id: str, change_id: str, revision: int) -> str:
    """Return the branch for a revision that leaves the series, such as `claudebench/t-4-9f2c41.1`."""
    return f"claudebench/{task_id or 'commit'}-{change_id[:6]}.{revision}"
