"""What review shows of a task and its change, in the terminal and on the dashboard.

Any client can write the metadata and the result of a task. A value with an unexpected form counts as absent.
"""

from __future__ import annotations

import math
import re
from collections import Counter
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING, Any, NamedTuple

import msgspec
from msgspec import UNSET, UnsetType

from claudebench.client.records import old_sentences
from claudebench.client.records.change import (
    ONLY_LINE_COMMENTS,
    ChangeRecord,
    ChangeState,
    CheckResult,
    CodeChange,
    FileChange,
)
from claudebench.client.records.issue import ISSUE_LABEL, IssueRecord
from claudebench.client.records.pull_request import PULL_BRANCH_PREFIX, PullRequestRecord, is_pull_series
from claudebench.errors import count_noun
from claudebench.work.commit_message import NEXT_MESSAGE, default_message, read_draft
from claudebench.work.forge.issues.records import find_issues
from claudebench.work.forge.links import ForgeLink, link_issue, link_pull_request
from claudebench.work.merge_queue.pull_branch.records import PullRequestRecords
from claudebench.work.model import LANDED, LEFT_TO_DO, NAMES_SHOWN, TaskResult, read_metadata, read_result
from claudebench.work.review.diff.parser import parse_diff
from claudebench.work.review.status import (
    UNFINISHED,
    ChangeStatus,
    NextCommand,
    TaskDelivery,
    TaskFacts,
    TaskState,
    choose_taking_command,
    derive_status,
    describe_obstacle,
)

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

    from claudebench.client.generated.async_commands import AsyncCommands
    from claudebench.client.generated.types import Task
    from claudebench.work.review.diff.model import PatchFile

NO_WORKER_REASONS = frozenset({"no_worker", "type", "agent", "session"})
"""The reasons of `task.why` for a task that only lacks a suitable worker."""
TASK_STATUSES: tuple[TaskState, ...] = ("completed", "failed", *UNFINISHED)
"""The statuses of the tasks that review reads."""
REVISION_STATUSES = (ChangeStatus.SENT_BACK, ChangeStatus.QUEUED, ChangeStatus.CHECKING, ChangeStatus.REPAIRING)
RECENT = timedelta(days=1)  # how long a session's work and a kept worktree are listed, since no merge ends that
MASKED = re.compile(r"(?<!\*)\*{3}(?!\*)")


class ReviewItem(msgspec.Struct, rename="camel", kw_only=True):
    """A task with its change, or a change without a task.

    Args:
        id: the task's id, or else the change's.
        text: the task's whole text.
        subject: the subject of the landed commit, or else the start of `text`.
        status: None for a call of a function, and for a cancelled task without a change.
        task_status: '' without a task.
        is_listed: whether review lists it.
        awaits_revision: whether it was rejected, by the user or on its pull request, and its revision has not landed.
        revision: the latest revision that has landed. `commit` is its last commit.
        is_mergeable: whether a merge of everything would take the change.
        digest: a copy from the change's record, as are `rejected_revision`, `approved_by` and the `merge_` fields.
        detail: the question, error or obstacle.
        notes: further facts about the change, such as the branch on which it is saved.
        branch: the worktree's branch.
        usage: the task's row of `usage.list`.
        may_have_issue: whether the task's issue is worth looking up. `add_forge_records` does that.
    """

    id: str = ""
    created_at: str = ""
    text: str = ""
    subject: str = ""
    status: ChangeStatus | None = None
    task_status: str = ""
    is_listed: bool = False
    awaits_revision: bool = False
    change_id: str = ""
    revision: int = 0
    commit: str = ""
    is_mergeable: bool = False
    digest: str = ""
    rejected_revision: int = 0
    approved_by: str = ""
    merge_requested_by: str = ""
    merge_problem: str = ""
    change: CodeChange | None = None
    detail: str = ""
    notes: list[str] = []
    saved_branch: str = ""
    worktree: str = ""
    branch: str = ""
    usage: dict[str, Any] = {}
    series: str = ""
    may_have_issue: bool = False
    issue: IssueRecord | UnsetType = UNSET
    pull_request: PullRequestRecord | UnsetType = UNSET

    @property
    def is_for_pull_request(self) -> bool:
        """Whether the change is merged on the forge, and never here."""
        return is_pull_series(self.series)

    @property
    def awaits_merge(self) -> bool:
        """Whether the change is finished and waits for a merge, here or on the forge."""
        return self.is_mergeable or self.status is ChangeStatus.PULL_REQUEST

    @property
    def has_unfinished_work(self) -> bool:
        """Whether its worktree has work that the user can submit. Review then shows that, and no earlier revision."""
        return bool(self.status and self.status.is_unfinished and self.worktree)

    @property
    def links(self) -> list[ForgeLink]:
        """The task's issue and pull request, if it has them."""
        links = [link_issue(self.issue)] if self.issue else []
        if self.pull_request:
            links.append(link_pull_request(self.pull_request))
        return links

    @property
    def heading(self) -> ChangeStatus | None:
        """The status under which review lists and counts it."""
        if self.awaits_revision:  # it keeps its place while its revision is checked
            return ChangeStatus.SENT_BACK
        return self.status.heading if self.status else None

    @property
    def order(self) -> tuple[int, float]:
        """The sort key: the position of the heading, then the task number. Changes without a task come last."""
        number = int(self.id.removeprefix("t-")) if self.task_status else math.inf
        return [*ChangeStatus, None].index(self.heading), number

    @property
    def label(self) -> str:
        """The words of its status, or ''."""
        return self.status.words if self.status else ""

    @property
    def label_beside_task(self) -> str:
        """The words to show beside its task's own status, or '' if they would only repeat that."""
        if self.status in {ChangeStatus.NOT_FINISHED, ChangeStatus.FAILED, ChangeStatus.COMPLETED}:
            return ""
        if self.status is ChangeStatus.WORKING and not self.change_id:  # a session may never make a change
            return ""
        return self.label

    @property
    def check_notes(self) -> list[str]:
        """The facts that strengthen or weaken a landing's check."""
        if not self.change:
            return []
        check = self.change.check
        notes = [f"the {hook} passed too" for hook in check.hooks if check.state == "passed"]
        return [*notes, *self.check_caveats]

    @property
    def check_caveats(self) -> list[str]:
        """The facts that weaken a landing's check."""
        if not self.change:
            return []
        check = self.change.check
        notes = check.hook_caveats
        if check.batch and check.state == "passed":
            notes.append(f"landed in a batch of {len(check.batch)}, checked as a whole")
        if check.flaky_output:
            notes.append("the check passed at the second try")
        if check.rewritten:
            notes.append(check.rewrite_note)
        return notes

    @property
    def marks(self) -> list[str]:
        """The words with which a list shows that the change has a note or refused calls."""
        change = self.change or CodeChange()
        marks = ["note"] if change.note else []
        if change.refused_calls:
            marks.append(count_noun(len(change.refused_calls), "refused call"))
        return marks

    @property
    def draft_message(self) -> str:
        """The commit message as the user would edit it. The last commit's message describes the whole change."""
        return read_draft(self.change.message.rpartition(NEXT_MESSAGE)[2]) if self.change else ""

    @property
    def mask_note(self) -> str:
        """A sentence for a change whose message or diff may differ from its commit; otherwise ''."""
        if self.change and MASKED.search(f"{self.change.message or self.change.summary}\n{self.change.diff}"):
            return "*** may hide text that looks like a secret. If so, the commit still has that text."
        return ""

    @property
    def size(self) -> str:
        """The size of the change, such as `2 files +12 -1`. A session reports no line counts."""
        change = self.change
        if not change or not change.file_count:
            return ""
        lines = f" +{change.added} -{change.deleted}" if change.added or change.deleted else ""
        return count_noun(change.file_count, "file") + lines

    @property
    def commands(self) -> list[NextCommand]:
        """The commands that the user can run next."""
        commands = self.status.traits.commands if self.status else ()
        if self.awaits_revision and self.task_status not in UNFINISHED:  # no agent will revise it
            commands = (NextCommand.DROP, NextCommand.RETRY)
        if self.status and self.status.is_unfinished:
            answer, cancel = commands
            commands = (answer, choose_taking_command(has_work=bool(self.worktree)), cancel)
        return [command for command in commands if self.task_status or command is NextCommand.DROP]

    def parse_diff(self) -> list[PatchFile]:
        """Return the files of the change's diff."""
        return parse_diff(self.change.diff, is_cut=self.change.is_diff_cut) if self.change else []


class CloneFacts(NamedTuple):
    """What only a clone knows about a change. The dashboard has no clone, and uses the defaults.

    Args:
        is_unpushed: whether the local target has it, and the remote's does not. None leaves that to the record.
        is_elsewhere: whether it has landed in another clone.
        has_worktree: whether the task's worktree still exists, or None if that is unknown.
        has_saved_branch: False if the clone lacks the branch on which the change is saved.
    """

    is_unpushed: bool | None = None
    is_elsewhere: bool = False
    has_worktree: bool | None = None
    has_saved_branch: bool = True


NO_CLONE = CloneFacts()


def read_item(task: Task | None, record: ChangeRecord | None = None, clone: CloneFacts = NO_CLONE) -> ReviewItem:
    """Return the review item for a task from `task.get` or `task.list`, for a change's record, or for both."""
    if record and clone.is_unpushed is not None:  # git has the answer, and the user may have undone a merge
        record = msgspec.structs.replace(record, is_unpushed=clone.is_unpushed)
    facts = _read_facts(task) if task else None
    status = derive_status(facts, record, is_elsewhere=clone.is_elsewhere)
    item = ReviewItem(status=status, is_listed=bool(status and status.traits.is_listed))
    if task and facts:
        _add_task(item, task, facts.delivery)
        item.is_listed |= bool(status) and _has_left_work(task, facts.delivery, clone)
    if record:
        _add_record(item, record, clone)
    if task and task.question and item.change:  # the note can begin with what is left to do, which `detail` has
        note = item.change.note.removeprefix(item.detail).strip()
        item.change = msgspec.structs.replace(item.change, note=note)
    item.subject = (record.subject if record else "") or default_message(item.text)
    return item


async def add_forge_records(server: AsyncCommands, items: Sequence[ReviewItem]) -> None:
    """Give one workspace's items their issues and pull requests."""
    issues = await find_issues(server, [item.id for item in items if item.may_have_issue])
    series = sorted({item.series for item in items if item.is_for_pull_request})
    pull_requests = {record.series: record for record in await PullRequestRecords(server).find_many(series)}
    for item in items:
        item.issue = issues.get(item.id, UNSET)
        item.pull_request = pull_requests.get(item.series, UNSET)


def _read_facts(task: Task) -> TaskFacts:
    return TaskFacts(
        status=task.status,
        question=task.question.kind if task.question else None,
        is_blocked=task.status in UNFINISHED and bool(task.blocked),
        is_function_call=task.type is not None,
        delivery=_read_delivery(task),
    )


def _read_delivery(task: Task) -> TaskDelivery:
    if task.status != "completed":
        return TaskDelivery.UNKNOWN
    result = read_result(task)
    branch = result.branch or ""
    if result.commit and (branch == LANDED or branch.startswith(PULL_BRANCH_PREFIX)):
        return TaskDelivery.MERGE_QUEUE
    if (result.check or result.files) and not branch:
        return TaskDelivery.CHECKOUT
    if read_metadata(task).worktree and not result.summary:
        return TaskDelivery.WORKTREE
    return TaskDelivery.UNKNOWN


def _has_left_work(task: Task, delivery: TaskDelivery, clone: CloneFacts) -> bool:
    """Return whether a completed task has left something to look at: a worktree, or edits in the user's checkout."""
    if task.status != "completed" or not task.completed_at:
        return False
    if clone.has_worktree:
        return True
    if datetime.now(UTC) - datetime.fromisoformat(task.completed_at) >= RECENT:
        return False
    if delivery is TaskDelivery.MERGE_QUEUE and clone.has_worktree is None:
        return bool(read_metadata(task).worktree)
    return delivery is TaskDelivery.CHECKOUT


def _add_task(item: ReviewItem, task: Task, delivery: TaskDelivery) -> None:
    item.id = task.id
    item.created_at = task.created_at
    item.text = task.text
    item.task_status = task.status
    item.detail = _describe_task(task, item.status)
    item.may_have_issue = ISSUE_LABEL in (task.labels or ()) or bool(task.parent_id or task.question)
    metadata = read_metadata(task)
    item.notes += [
        f"its agent did not get the image {image}" for image in (metadata.missing_images or [])[:NAMES_SHOWN]
    ]
    if worktree := metadata.worktree:
        item.worktree = worktree.path
        item.branch = worktree.branch
    if delivery is TaskDelivery.MERGE_QUEUE:
        result = read_result(task)
        item.commit = result.commit or ""
        item.change = _change_of(result)
    elif delivery is TaskDelivery.CHECKOUT:
        item.change = _change_of(read_result(task))
        item.notes.append("a session did it in your checkout")


def _describe_task(task: Task, status: ChangeStatus | None) -> str:
    """Return a task's question, error or obstacle."""
    if task.question and status is ChangeStatus.PARTIAL:
        return LEFT_TO_DO + task.question.text
    if task.question:
        return task.question.text
    if status is ChangeStatus.FAILED:
        error = task.error or ""
        return str(error.get("message", error) if isinstance(error, dict) else error)
    if status is ChangeStatus.NOT_LANDED:
        return "It was completed before its change had landed."
    if status and task.status in UNFINISHED and task.open_dependencies:
        return f"waits for {', '.join(task.open_dependencies)}"
    return ""


def _add_record(item: ReviewItem, record: ChangeRecord, clone: CloneFacts) -> None:
    item.id = item.id or record.id
    item.text = item.text or record.title
    item.change_id = record.id
    item.revision = record.landed_revision
    item.commit = record.commits[-1] if record.commits else item.commit
    item.series = record.series
    is_for_this_target = not (item.is_for_pull_request or record.is_unpushed or clone.is_elsewhere)
    item.is_mergeable = record.is_accepted and is_for_this_target
    item.awaits_revision = record.awaits_revision and item.status in REVISION_STATUSES
    item.digest = record.digest
    item.rejected_revision = record.rejected_revision
    if item.is_mergeable:
        item.approved_by = record.approved_by
        item.merge_requested_by = record.merge_requested_by
        item.merge_problem = record.merge_problem
    item.change = record.details or item.change
    item.saved_branch = "" if item.is_for_pull_request else record.saved_branch
    item.notes += [
        *_describe_record(item, record),
        *_describe_place(item, record, clone),
        *_describe_findings(item, record),
        *_describe_next_step(item, record),
    ]


def _describe_record(item: ReviewItem, record: ChangeRecord) -> Iterator[str]:
    """Yield the notes on why a change has its status."""
    if not item.task_status:
        yield "it belongs to no task"
    if item.awaits_merge and item.change and item.change.is_from_user:
        yield "a person has submitted it, not its agent"
    is_sent_back = record.state is ChangeState.REJECTED and not record.is_taken_over
    if is_sent_back and item.is_for_pull_request:  # by CI, a reviewer or the user
        cause = record.cause or record.reason.partition(old_sentences.CAUSE_END)[0]
        yield f"it was sent back: {cause or ONLY_LINE_COMMENTS}"
    elif is_sent_back:
        yield f"your reason: {record.reason}" if record.reason else "you commented on its lines"
    elif item.awaits_revision and record.review_text and not item.is_for_pull_request:  # an agent has begun
        yield f"your reason: {record.review_text}"
    elif record.state in {ChangeState.EVICTED, ChangeState.PROBABLY_MERGED, ChangeState.SET_ASIDE} and record.reason:
        yield f"it {record.reason}"
    if item.awaits_revision:
        progress = {"in_progress": "it is being revised", "pending": "it waits for an agent to revise it"}
        yield progress.get(item.task_status, "its task has ended, so no agent revises it")


def _describe_place(item: ReviewItem, record: ChangeRecord, clone: CloneFacts) -> Iterator[str]:
    """Yield the notes on where a change's commits are."""
    if item.status is ChangeStatus.MERGED_ANYWAY:
        yield "you dropped it, but the target branch has it; another drop closes this report"
    elif record.awaits_revision and record.merged_revision >= record.landed_revision > 0:
        yield "the target branch has the rejected revision"
    if item.is_mergeable and item.heading is not ChangeStatus.LANDED:
        yield "its change has landed, and can be merged"
    if item.status is ChangeStatus.ELSEWHERE:
        yield "this clone does not have its commits; merge it where it landed, or retry to have an agent redo it here"
    if item.saved_branch and clone.has_saved_branch:
        yield f"it is saved on {item.saved_branch}"
    elif item.saved_branch:
        yield f"this clone does not have {item.saved_branch}, on which it is saved"


def _describe_findings(item: ReviewItem, record: ChangeRecord) -> Iterator[str]:
    """Yield the secrets and huge files that the task's question does not name, and the allowed ones."""
    for finding in record.findings:
        if str(finding) not in item.detail:  # at worst, a finding is named twice
            yield f"stopped: {finding}"
    for finding in record.allowed:
        yield f"allowed in review: {finding}"


def _describe_next_step(item: ReviewItem, record: ChangeRecord) -> Iterator[str]:
    """Yield the notes on what the merge queue is doing with a change, or on what the user has to decide."""
    if record.new_message and record.new_message.problem:
        yield "your new commit message was refused"
    elif record.new_message:
        yield "your new commit message is not written yet"
    obstacle = describe_obstacle(record)
    if obstacle and item.task_status == "in_progress":
        yield f"it {obstacle}"
    if item.status is ChangeStatus.PROBABLY_MERGED:
        yield f"if you merged it, `claudebench review drop {item.id}` closes it, and your branch keeps it"
        if item.task_status:
            yield "if not, a retry replays it, and a rejection sends it back to its agent"
    elif item.task_status and item.status is ChangeStatus.SET_ASIDE:
        yield "a drop closes it, a rejection sends it back to its agent, and a retry replays it"


def _change_of(result: TaskResult) -> CodeChange:
    """Return the change as far as a task's result describes it: with file names, but no line counts or diff."""
    files = [FileChange(path, added=0, deleted=0) for path in result.files or ()]
    check = CheckResult(result.check or "unchecked")
    return CodeChange(files=files, file_count=len(files), check=check, summary=result.summary or "")


def count_by_heading(items: Iterable[ReviewItem]) -> dict[ChangeStatus, str]:
    """Return a title such as `1 asks you` for each heading that has items, in the order of `ChangeStatus`."""
    counts = Counter(item.heading for item in items)
    return {status: status.describe_count(counts[status]) for status in ChangeStatus if counts[status]}
