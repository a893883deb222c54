"""What review shows of a task, in the terminal and on the dashboard.

Any client can write the metadata and the result of a task. A value with an unexpected form counts as absent.
"""

from __future__ import annotations

import re
from collections import Counter
from datetime import UTC, datetime, timedelta
from itertools import groupby
from typing import TYPE_CHECKING, Annotated, Any, Literal, TypeVar

import msgspec
from msgspec import Meta

from claudebench.errors import count_noun
from claudebench.work.model import LANDED, CheckResult, CodeChange, FileChange

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

T = TypeVar("T")
GROUPS = {
    "landed": (f"landed on {LANDED}", f"landed on {LANDED}"),
    "question": ("asks you", "ask you"),
    "budget": ("over budget", "over budget"),
    "check failed": ("still fails", "still fail"),
    "failed": ("failed", "failed"),
    "no change": ("changed nothing", "changed nothing"),
    "blocked": ("blocked", "blocked"),
    "missing": ("not on the branch", "not on the branch"),
    "open": ("not finished", "not finished"),
    "session": ("from a session", "from sessions"),
}
"""The groups in their order, with their titles after 1 and after a higher number."""
STATUSES = ("completed", "failed", "in_progress", "pending")
SESSION_AGE_MAX = timedelta(days=1)  # their work is in the person's checkout, so no merge ends its review
FILE_HEADER = re.compile(r"diff --git (?:a/(.*) b/\1$|(.*))")


class TaskResult(msgspec.Struct):
    """The result of a task that has landed, which names the `branch`, or that an agent session has completed."""

    summary: str = ""
    commit: Annotated[str, Meta(pattern=r"^[0-9a-f]{0,64}\Z")] | None = ""
    branch: str = ""
    files: list[str] = []
    check: Literal["passed", "failed", "unchecked", ""] = ""


class ReviewItem(msgspec.Struct, rename="camel"):
    """A task with a key of `GROUPS`, or '' if nothing is to review. `detail` is its question, error or obstacle."""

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
        """The position of its group, and its number."""
        return list(GROUPS).index(self.group), int(self.id[2:])

    @property
    def size(self) -> str:
        """Such as `2 files +12 -1`. A session reports no numbers of lines."""
        if not (change := self.change) or not change.file_count:
            return ""
        lines = f" +{change.added} -{change.deleted}" if change.added or change.deleted else ""
        return count_noun(change.file_count, "file") + lines

    @property
    def commands(self) -> list[str]:
        """What the person can type next, without `claudebench`."""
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
    """Return what review shows of a task of `task.get` or `task.list`."""
    metadata = task["metadata"]
    status = task["status"]
    change = _convert(metadata.get("change"), CodeChange)
    kept = _convert(metadata.get("worktree"), dict[str, str]) or {}
    item = ReviewItem(task["id"], task["createdAt"], task["text"], "", change, is_in_progress=status == "in_progress")
    item.worktree, item.branch = kept.get("path", ""), kept.get("branch", "")
    result = _convert(task.get("result"), TaskResult) or TaskResult()
    if status == "completed" and result.commit and result.branch == LANDED:
        item.commit, item.change = result.commit, change or _change_of(result)
        item.group = "" if metadata.get("merged") == result.commit else "landed"
    elif status == "completed" and (result.check or result.files) and not result.branch:
        is_recent = datetime.now(UTC) - datetime.fromisoformat(task["completedAt"]) < SESSION_AGE_MAX
        item.group, item.change = "session" if is_recent else "", _change_of(result)
    elif status == "completed" and item.worktree and not result.summary:  # by its own program, past the worker
        item.group = "missing"
        item.detail = "It was completed before its change had landed."
    elif question := task.get("question"):
        item.group, item.detail = question["kind"], question["text"]
    elif status == "failed" and "type" not in task:  # a task with a type is a function call
        item.group = "check failed" if change and change.check.state == "failed" else "failed"
        error = task.get("error") or ""
        item.detail = str(error.get("message", error) if isinstance(error, dict) else error)
    elif status in {"pending", "in_progress"} and "type" not in task:
        item.group = "blocked" if task.get("blocked") else "open"
        item.detail = f"waits for {', '.join(ids)}" if (ids := task.get("openDependencies")) else ""
    return item


def _convert(value: object, type_: type[T]) -> T | None:
    try:
        return msgspec.convert(value, type_)
    except (msgspec.ValidationError, UnicodeError):
        return None


def _change_of(result: TaskResult) -> CodeChange:
    files = [FileChange(each, 0, 0) for each in result.files]
    check = CheckResult(result.check or "unchecked")
    return CodeChange(files=files, file_count=len(files), check=check, summary=result.summary)


def count_groups(items: Iterable[ReviewItem]) -> dict[str, str]:
    """Return a title such as `1 asks you` for each group that has tasks, in the order of `GROUPS`."""
    counts = Counter(each.group for each in items)
    return {name: f"{counts[name]} {titles[counts[name] > 1]}" for name, titles in GROUPS.items() if counts[name]}


def split_diff(diff: str) -> Iterator[tuple[str, str]]:
    """Yield consecutive lines of one kind: `file` (its path), `header`, `hunk`, `added`, `deleted` or `same`."""
    for kind, lines in groupby(_classify(diff), lambda each: each[0]):
        yield kind, "\n".join(line for _, line in lines)


def _classify(diff: str) -> Iterator[tuple[str, str]]:
    is_header = False
    for line in diff.removesuffix("\n").split("\n"):  # `splitlines` would let a form feed begin a false header
        if found := FILE_HEADER.match(line):
            is_header = True
            yield "file", found[1] or found[2]
        elif line.startswith("@@"):
            is_header = False
            yield "hunk", line
        elif not is_header:
            yield {"+": "added", "-": "deleted"}.get(line[:1], "same"), line
        elif not line.startswith(("index ", "--- ", "+++ ")):
            yield "header", line
