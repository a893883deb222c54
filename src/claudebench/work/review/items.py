"""What review shows of a task and its change, in the terminal and on the dashboard.

Any client can write the metadata and the result of a task. A value with an unexpected form counts as absent.
"""

from __future__ import annotations

import re
from collections import Counter
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING, Any, NamedTuple, TypeVar

import msgspec
from msgspec import UNSET, UnsetType

from claudebench.client.records.change import (
    ONLY_LINE_COMMENTS,
    ChangeRecord,
    ChangeState,
    CheckResult,
    CodeChange,
    FileChange,
    describe_progress,
)
from claudebench.client.records.issue import ISSUE_LABEL, IssueRecord
from claudebench.client.records.pull_request import PULL_BRANCH_PREFIX, PullRequestRecord, is_pull_series
from claudebench.errors import count_noun
from claudebench.work.forge.issues.records import find_issues
from claudebench.work.forge.links import ForgeLink, link_issue, link_pull_request
from claudebench.work.merge_queue.pull_branch.records import PullRequestRecords
from claudebench.work.model import LANDED, TAKEN_OVER, TaskResult
from claudebench.work.review.diff.parser import parse_diff

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

    from claudebench.client.generated.async_commands import AsyncCommands
    from claudebench.work.review.diff.model import PatchFile

T = TypeVar("T")


class GroupTitle(NamedTuple):
    """The words after the number of tasks in a review group: `1 asks you`, `2 ask you`."""

    singular: str
    plural: str


GROUPS = {
    "landed": GroupTitle(f"landed on {LANDED}", f"landed on {LANDED}"),
    "pull request": GroupTitle("in pull request", "in pull requests"),
    "no task": GroupTitle("without a task", "without a task"),
    "merged anyway": GroupTitle("merged anyway", "merged anyway"),
    "probably merged": GroupTitle("probably merged", "probably merged"),
    "set aside": GroupTitle("set aside", "set aside"),
    "stopped": GroupTitle("stopped", "stopped"),
    "question": GroupTitle("asks you", "ask you"),
    "outsider": GroupTitle("by an outsider", "by outsiders"),
    "taken over": GroupTitle("taken over", "taken over"),
    "budget": GroupTitle("over budget", "over budget"),
    "check failed": GroupTitle("still fails", "still fail"),
    "failed": GroupTitle("failed", "failed"),
    "no change": GroupTitle("changed nothing", "changed nothing"),
    "blocked": GroupTitle("blocked", "blocked"),
    "missing": GroupTitle("not on the branch", "not on the branch"),
    "elsewhere": GroupTitle("in another clone", "in another clone"),
    "unpushed": GroupTitle("merged, not pushed", "merged, not pushed"),
    "kept": GroupTitle("kept worktree", "kept worktrees"),
    "rejected": GroupTitle("rejected", "rejected"),
    "sent back": GroupTitle("sent back", "sent back"),
    "evicted": GroupTitle("evicted", "evicted"),
    "open": GroupTitle("not finished", "not finished"),
    "session": GroupTitle("from a session", "from sessions"),
}
"""The groups into which review sorts tasks, in display order."""
NO_WORKER_REASONS = frozenset({"no_worker", "type", "agent", "session"})
"""The reasons of `task.why` for a task that only lacks a suitable worker."""
REJECT = 'review reject {id} "REASON"'
DROP = "review drop {id}"
RETRY = "task retry {id}"
TAKEOVER = "task takeover {id}"
ANSWER = 'task answer {id} "ANSWER"'
COMMANDS = {
    "landed": [REJECT, DROP],
    "pull request": [REJECT, DROP],
    "no task": [DROP],
    "merged anyway": [DROP, REJECT],
    "probably merged": [DROP, REJECT, RETRY],
    "set aside": [DROP, REJECT, RETRY],
    "stopped": ["review allow {id}", ANSWER, "task cancel {id}"],
    "question": [ANSWER],
    "outsider": ["review allow {id}", "task cancel {id}"],
    "taken over": [TAKEOVER, f"{TAKEOVER} --submit", f"{TAKEOVER} --hand-back"],
    "budget": ["budget raise {id}"],
    "check failed": [RETRY, TAKEOVER],
    "failed": [RETRY, TAKEOVER],
    "no change": [ANSWER, "task answer {id} --accept", "task cancel {id}"],
    "missing": [RETRY],
    "elsewhere": [REJECT, DROP],
}
"""The commands that the user can run next, by group."""
UNFINISHED = ("in_progress", "pending")
STATUSES = ("completed", "failed", *UNFINISHED)
RECENT = timedelta(days=1)  # how long a session's work and a kept worktree are listed, since no merge ends that
MASKED = re.compile(r"(?<!\*)\*{3}(?!\*)")


class ReviewItem(msgspec.Struct, rename="camel", kw_only=True):
    """A task with its change, or a change without a task.

    Args:
        id: the task's id, or else the change's.
        status: the task's status; '' without a task.
        group: a key of `GROUPS`, or '' if there is nothing to review.
        state: the change's state, if it has a record.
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
    status: str = ""
    group: str = ""
    change_id: str = ""
    state: ChangeState | None = None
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
    def awaits_revision(self) -> bool:
        """Whether it is listed as rejected, or as a pull request that CI, a review or a conflict has sent back."""
        return self.group in {"rejected", "sent back"}

    @property
    def awaits_merge(self) -> bool:
        """Whether the change is finished and waits for a merge, here or on the forge."""
        return self.is_mergeable or self.group == "pull request"

    @property
    def links(self) -> list[ForgeLink]:
        """The task's issue and pull request, if it has them."""
        links = [link_issue(self.issue)] if self.issue else []
        if self.pull_request:
            links.append(link_pull_request(self.pull_request))
        return links

    @property
    def order(self) -> tuple[int, int]:
        """The sort key: the position of the group, then the task number."""
        number = int(self.id.removeprefix("t-")) if self.status else 0
        return list(GROUPS).index(self.group), number

    @property
    def label(self) -> str:
        """The group's title, or else how the change has ended, such as `merged`; '' if it has neither."""
        if self.group:
            return GROUPS[self.group].singular.removesuffix(f" on {LANDED}")
        return str(self.state) if self.state in {ChangeState.MERGED, ChangeState.DROPPED} else ""

    @property
    def check_notes(self) -> list[str]:
        """The facts that strengthen or weaken a passed check."""
        if not self.change or self.change.check.state != "passed":
            return []
        return [*(f"the {hook} passed too" for hook in self.change.check.hooks), *self.check_caveats]

    @property
    def check_caveats(self) -> list[str]:
        """The facts that weaken a passed check."""
        if not self.change or self.change.check.state != "passed":
            return []
        notes = []
        if batch := self.change.check.batch:
            notes.append(f"landed in a batch of {len(batch)}, checked as a whole")
        if self.change.check.flaky_output:
            notes.append("the check passed at the second try")
        return notes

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
    def commands(self) -> list[str]:
        """The commands that the user can run next for this task, without the leading `claudebench`."""
        commands = COMMANDS.get(self.group, [])
        if self.awaits_revision and self.status not in UNFINISHED:  # no agent will revise it
            commands = [DROP, RETRY]
        return [command.format(id=self.id) for command in commands if self.status or command == DROP]

    def parse_diff(self) -> list[PatchFile]:
        """Return the files of the change's diff."""
        return parse_diff(self.change.diff, is_cut=self.change.is_diff_cut) if self.change else []


def read_item(task: dict[str, Any] | None, record: ChangeRecord | None = None) -> ReviewItem:
    """Return the review item for a task from `task.get` or `task.list`, for a change's record, or for both."""
    item = _read_task(task) if task else ReviewItem()
    if record:
        _add_record(item, record)
    if item.group == "failed" and item.change and item.change.check.has_failed:
        item.group = "check failed"
    return item


async def add_forge_records(server: AsyncCommands, items: Sequence[ReviewItem]) -> None:
    """Give one workspace's items their issues and pull requests."""
    issues = await find_issues(server, [item.id for item in items if item.may_have_issue])
    series = sorted({item.series for item in items if item.is_for_pull_request})
    pull_requests = {record.series: record for record in await PullRequestRecords(server).find_many(series)}
    for item in items:
        item.issue = issues.get(item.id, UNSET)
        item.pull_request = pull_requests.get(item.series, UNSET)


def _read_task(task: dict[str, Any]) -> ReviewItem:
    """Return a task's item, in the group that it has apart from its change."""
    metadata = task["metadata"]
    status = task["status"]
    worktree = _convert(metadata.get("worktree"), dict[str, str]) or {}
    result = _convert(task.get("result"), TaskResult) or TaskResult()
    is_function_call = "type" in task
    item = ReviewItem(
        id=task["id"],
        created_at=task["createdAt"],
        text=task["text"],
        status=status,
        worktree=worktree.get("path", ""),
        branch=worktree.get("branch", ""),
        may_have_issue=ISSUE_LABEL in task.get("labels", ()) or bool(task.get("parentId") or task.get("question")),
    )
    has_landed = result.branch == LANDED or (result.branch or "").startswith(PULL_BRANCH_PREFIX)
    is_recent = status == "completed" and datetime.now(UTC) - datetime.fromisoformat(task["completedAt"]) < RECENT
    if status == "completed" and result.commit and has_landed:
        item.commit = result.commit
        item.change = _change_of(result)
        item.group = "kept" if item.worktree and is_recent else ""
    elif status == "completed" and (result.check or result.files) and not result.branch:
        # An interactive session did the task in the user's checkout.
        item.group = "session" if is_recent else ""
        item.change = _change_of(result)
    elif status == "completed" and item.worktree and not result.summary:
        # The program completed its task itself, and so bypassed the merge queue.
        item.group = "missing"
        item.detail = "It was completed before its change had landed."
    elif question := task.get("question"):
        item.group = question["kind"]
        item.detail = question["text"]
    elif status == "failed" and not is_function_call:
        item.group = "failed"
        error = task.get("error") or ""
        item.detail = str(error.get("message", error) if isinstance(error, dict) else error)
    elif status in UNFINISHED and not is_function_call:
        item.group = "blocked" if task.get("blocked") else "open"
        if dependencies := task.get("openDependencies"):
            item.detail = f"waits for {', '.join(dependencies)}"
    return item


def _add_record(item: ReviewItem, record: ChangeRecord) -> None:
    """Add a change's record to an item. A question or a failure of the task keeps its group."""
    item.id = item.id or record.id
    item.text = item.text or record.title
    item.change_id = record.id
    item.state = record.state
    item.revision = record.landed_revision
    item.commit = record.commits[-1] if record.commits else item.commit
    item.series = record.series
    item.is_mergeable = _is_accepted(record) and not record.is_unpushed and not item.is_for_pull_request
    item.digest = record.digest
    item.rejected_revision = record.rejected_revision
    if item.is_mergeable:
        item.approved_by = record.approved_by
        item.merge_requested_by = record.merge_requested_by
        item.merge_problem = record.merge_problem
    item.change = record.details or item.change
    item.saved_branch = "" if item.is_for_pull_request else record.saved_branch
    group = _group_change(item, record)
    if group and item.group in {"", "open", "kept", "missing"}:
        item.group = group
        item.detail = item.detail if item.status in UNFINISHED else ""
    if record.findings and item.group == "question":
        item.group = "stopped"
    item.notes = [
        *_describe_record(item, record),
        *_describe_findings(item, record),
        *_describe_next_step(item, record),
    ]


def _is_accepted(record: ChangeRecord) -> bool:
    return record.is_in_series and record.accepts(record.landed_revision)


def _group_change(item: ReviewItem, record: ChangeRecord) -> str:
    """Return the group for a change, or ''. States such as `queued` play no part, as they outlast a killed worker."""
    if item.is_mergeable:
        return "landed" if item.status else "no task"
    if _is_accepted(record):
        return "pull request" if item.is_for_pull_request else "unpushed"
    if record.state is ChangeState.DROPPED:
        return "merged anyway" if record.merged_revision else ""
    is_unfinished = item.status in UNFINISHED
    if record.awaits_revision and (is_unfinished or record.is_in_series):
        return "sent back" if item.is_for_pull_request else "rejected"
    if is_unfinished:  # the user may have retried a change that was set aside
        return "evicted" if record.state is ChangeState.EVICTED else ""
    return {ChangeState.PROBABLY_MERGED: "probably merged", ChangeState.SET_ASIDE: "set aside"}.get(record.state, "")


def _describe_record(item: ReviewItem, record: ChangeRecord) -> Iterator[str]:
    """Yield the notes on a change: why it is in its state, and where it is."""
    if not item.status:
        yield "it belongs to no task"
    is_sent_back = record.state is ChangeState.REJECTED and record.reason != TAKEN_OVER
    if is_sent_back and item.is_for_pull_request:  # by CI, a reviewer or the user
        cause = record.reason.partition(". ")[0]  # the rest instructs the agent
        yield f"it was sent back: {cause or ONLY_LINE_COMMENTS}"
    elif is_sent_back:
        yield f"your reason: {record.reason}" if record.reason else "you commented on its lines"
    elif record.state in {ChangeState.EVICTED, ChangeState.PROBABLY_MERGED, ChangeState.SET_ASIDE} and record.reason:
        yield f"it {record.reason}"
    if item.awaits_revision:
        progress = {"in_progress": "it is being revised", "pending": "it waits for an agent to revise it"}
        yield progress.get(item.status, "its task has ended, so no agent revises it")
    if item.group == "merged anyway":
        yield "you dropped it, but the target branch has it; another drop closes this report"
    elif record.awaits_revision and record.merged_revision >= record.landed_revision > 0:
        yield "the target branch has the rejected revision"
    if item.is_mergeable and item.group not in {"landed", "no task"}:
        yield "its change has landed, and can be merged"
    if item.saved_branch:
        yield f"it is saved on {item.saved_branch}"


def _describe_findings(item: ReviewItem, record: ChangeRecord) -> Iterator[str]:
    """Yield the secrets and huge files that the task's question does not name, and the allowed ones."""
    for finding in record.findings:
        if str(finding) not in item.detail:
            yield f"stopped: {finding}"
    for finding in record.allowed:
        yield f"allowed in review: {finding}"


def _describe_next_step(item: ReviewItem, record: ChangeRecord) -> Iterator[str]:
    """Yield the notes on what the merge queue is doing with a change, or on what the user has to decide."""
    progress = describe_progress(record.state, record.reason)
    if progress and item.status == "in_progress":
        yield f"it {progress}"
    if item.group == "probably merged":
        yield f"if you merged it, `claudebench review drop {item.id}` closes it, and your branch keeps it"
        if item.status:
            yield "if not, a retry replays it, and a rejection sends it back to its agent"
    elif item.status and item.group == "set aside":
        yield "a drop closes it, a rejection sends it back to its agent, and a retry replays it"


def _convert(value: object, type_: type[T]) -> T | None:
    try:
        return msgspec.convert(value, type_)
    except (msgspec.ValidationError, UnicodeError):
        return None


def _change_of(result: TaskResult) -> CodeChange:
    """Return the change as far as a task's result describes it: with file names, but no line counts or diff."""
    files = [FileChange(path, added=0, deleted=0) for path in result.files or ()]
    check = CheckResult(result.check or "unchecked")
    return CodeChange(files=files, file_count=len(files), check=check, summary=result.summary or "")


def count_groups(items: Iterable[ReviewItem]) -> dict[str, str]:
    """Return a title such as `1 asks you` for each group that has tasks, in the order of `GROUPS`."""
    counts = Counter(item.group for item in items)
    titles = {}
    for group, title in GROUPS.items():
        if count := counts[group]:
            titles[group] = f"{count} {title.singular if count == 1 else title.plural}"
    return titles
