"""What review shows of a task, in the terminal and on the dashboard.

Any client can write the metadata and the result of a task. A value with an unexpected form counts as absent.
"""

from __future__ import annotations

import re
from collections import Counter
from datetime import UTC, datetime, timedelta
from itertools import groupby
from typing import TYPE_CHECKING, Annotated, Any, Literal, NamedTuple, TypeVar

import msgspec
from msgspec import Meta

from claudebench.errors import count_noun
from claudebench.work.model import LANDED, CheckResult, CodeChange, FileChange

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

T = TypeVar("T")


class GroupTitle(NamedTuple):
    """The words after the number of tasks in a review group: `1 asks you`, `2 ask you`."""

    singular: str
    plural: str


GROUPS = {
    "landed": GroupTitle(f"landed on {LANDED}", f"landed on {LANDED}"),
    "question": GroupTitle("asks you", "ask you"),
    "budget": GroupTitle("over budget", "over budget"),
    "check failed": GroupTitle("still fails", "still fail"),
    "failed": GroupTitle("failed", "failed"),
    "no change": GroupTitle("changed nothing", "changed nothing"),
    "blocked": GroupTitle("blocked", "blocked"),
    "missing": GroupTitle("not on the branch", "not on the branch"),
    "open": GroupTitle("not finished", "not finished"),
    "session": GroupTitle("from a session", "from sessions"),
}
"""The groups into which review sorts tasks, in display order."""
STATUSES = ("completed", "failed", "in_progress", "pending")
SESSION_AGE_MAX = timedelta(days=1)  # a session works in the user's checkout, so no merge ends its review
FILE_HEADER = re.compile(r"diff --git (?:a/(.*) b/\1$|(.*))")


class TaskResult(msgspec.Struct):
    """The result of a completed task. `branch` is set by the merge queue, and empty for an interactive session."""

    summary: str = ""
    commit: Annotated[str, Meta(pattern=r"^[0-9a-f]{0,64}\Z")] | None = ""
    branch: str = ""
    files: list[str] = []
    check: Literal["passed", "failed", "unchecked", ""] = ""


class ReviewItem(msgspec.Struct, rename="camel"):
    """A task as review shows it.

    `group` is a key of `GROUPS`, or '' if there is nothing to review. `detail` is its question, error or obstacle.
    """

    id: str
    created_at: str
    text: str
    group: str
    change: CodeChange | None = None
    commit: str = ""  # on the landing branch
    detail: str = ""
    worktree: str = ""
    branch: str = ""  # of the worktree
    usage: dict[str, Any] = {}  # its row of `usage.list`
    is_in_progress: bool = False

    @property
    def order(self) -> tuple[int, int]:
        """The sort key: the position of the group, then the task number."""
        return list(GROUPS).index(self.group), int(self.id.removeprefix("t-"))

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
        commands = []
        if self.commit and self.group in {"landed", "missing"}:
            commands.append(f'review reject {self.id} "REASON"')
        if self.group in {"check failed", "failed", "missing"}:
            commands.append(f"task retry {self.id}")
        if self.group in {"question", "no change"}:
            commands.append(f'task answer {self.id} "ANSWER"')
        if self.group == "budget":
            commands.append(f"budget raise {self.id}")
        if self.group == "no change":
            commands += [f"task answer {self.id} --accept", f"task cancel {self.id}"]
        return commands


def read_item(task: dict[str, Any]) -> ReviewItem:
    """Return the review item for a task from `task.get` or `task.list`, and decide which group it belongs to."""
    metadata = task["metadata"]
    status = task["status"]
    change = _convert(metadata.get("change"), CodeChange)
    worktree = _convert(metadata.get("worktree"), dict[str, str]) or {}
    result = _convert(task.get("result"), TaskResult) or TaskResult()
    is_function_call = "type" in task
    item = ReviewItem(
        id=task["id"],
        created_at=task["createdAt"],
        text=task["text"],
        group="",
        change=change,
        worktree=worktree.get("path", ""),
        branch=worktree.get("branch", ""),
        is_in_progress=status == "in_progress",
    )
    if status == "completed" and result.commit and result.branch == LANDED:
        item.commit = result.commit
        item.change = change or _change_of(result)
        is_merged = metadata.get("merged") == result.commit
        item.group = "" if is_merged else "landed"
    elif status == "completed" and (result.check or result.files) and not result.branch:
        # An interactive session did the task in the user's checkout.
        is_recent = datetime.now(UTC) - datetime.fromisoformat(task["completedAt"]) < SESSION_AGE_MAX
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
        item.group = "check failed" if change and change.check.state == "failed" else "failed"
        error = task.get("error") or ""
        item.detail = str(error.get("message", error) if isinstance(error, dict) else error)
    elif status in {"pending", "in_progress"} and not is_function_call:
        item.group = "blocked" if task.get("blocked") else "open"
        if dependencies := task.get("openDependencies"):
            item.detail = f"waits for {', '.join(dependencies)}"
    return item


def _convert(value: object, type_: type[T]) -> T | None:
    try:
        return msgspec.convert(value, type_)
    except (msgspec.ValidationError, UnicodeError):
        return None


def _change_of(result: TaskResult) -> CodeChange:
    """Return the change as far as a task's result describes it: with file names, but no line counts or diff."""
    files = [FileChange(path, added=0, deleted=0) for path in result.files]
    check = CheckResult(result.check or "unchecked")
    return CodeChange(files=files, file_count=len(files), check=check, summary=result.summary)


def count_groups(items: Iterable[ReviewItem]) -> dict[str, str]:
    """Return a title such as `1 asks you` for each group that has tasks, in the order of `GROUPS`."""
    counts = Counter(item.group for item in items)
    titles = {}
    for group, title in GROUPS.items():
        if count := counts[group]:
            titles[group] = f"{count} {title.singular if count == 1 else title.plural}"
    return titles


def split_diff(diff: str) -> Iterator[tuple[str, str]]:
    """Split a diff into blocks of consecutive lines of one kind, and yield each kind with its text.

    The kinds are `file` (the text is its path), `header`, `hunk`, `added`, `deleted` and `same`.
    """
    for kind, lines in groupby(_classify(diff), lambda kind_and_line: kind_and_line[0]):
        yield kind, "\n".join(line for _, line in lines)


def _classify(diff: str) -> Iterator[tuple[str, str]]:
    """Yield the kind and the text of each line of a diff, without the redundant lines of file headers."""
    is_header = False
    for line in diff.removesuffix("\n").split("\n"):  # `splitlines` would let a form feed begin a false header
        if header := FILE_HEADER.match(line):
            is_header = True
            path, old_and_new_path = header.groups()
            yield "file", path or old_and_new_path
        elif line.startswith("@@"):
            is_header = False
            yield "hunk", line
        elif not is_header:
            yield {"+": "added", "-": "deleted"}.get(line[:1], "same"), line
        elif not line.startswith(("index ", "--- ", "+++ ")):
            yield "header", line
