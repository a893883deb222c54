"""The actions of `claudebench review`: list the agents' work, merge it, or reject a task.

Git decides what has landed. The server adds questions, errors and the check output.
"""

from __future__ import annotations

import os
from contextlib import suppress
from dataclasses import dataclass
from itertools import takewhile
from typing import TYPE_CHECKING, Any, Literal

import msgspec
from msgspec import UNSET, UnsetType

from claudebench.errors import ClaudeBenchError, Conflict, NotFound, SettingsError, Unauthorized
from claudebench.machine import project
from claudebench.work.git import Git, GitError
from claudebench.work.merge_queue.branch import Landing, MergeQueue
from claudebench.work.merge_queue.changes import DIFF
from claudebench.work.model import LANDED
from claudebench.work.programs.budgets import TASKS_MAX
from claudebench.work.review import STATUSES, ReviewItem, read_item
from claudebench.work.worktrees.checkout import open_checkout
from claudebench.work.worktrees.worktrees import Worktrees

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from contextlib import AbstractContextManager
    from pathlib import Path

    from claudebench.client.client import Client

PAGES_MAX = 20  # of `task.list`; a page has at most 500 tasks or 1 MiB
FULL_DIFF_BYTES_MAX = 50_000_000

ItemsByTask = dict[tuple[str, str], ReviewItem]
"""Review items by task id and creation time. The id alone is ambiguous, because a new server starts again at t-1."""


class ReviewOverview(msgspec.Struct):
    """The tasks under review, and the state of the merge queue.

    Args:
        check: whether the check is known to pass on the landing branch.
        pauses: the reasons for which workers are paused.
        reverts: the ids of rejected tasks whose change is still in the target branch.
        usage: the total usage of `tasks`, as `usage.list` returns it.
    """

    check: Literal["passed", "unchecked"] = "unchecked"
    pauses: list[str] = []
    reverts: list[str] = []
    usage: dict[str, Any] | UnsetType = UNSET
    tasks: list[ReviewItem] = []


class ReviewMerge(msgspec.Struct):
    """The result of a merge: `target` received the work of `commits` tasks, and the reverts of the listed tasks."""

    target: str
    remote: str
    commits: int
    reverts: list[str]


class DependentTask(msgspec.Struct):
    """A task that depends on a rejected task, directly or indirectly."""

    id: str
    status: str
    text: str


class ReviewRejection(msgspec.Struct, rename="camel"):
    """The result of rejecting a task.

    Args:
        retried: whether the task is back in the queue. It is not if the server no longer has it.
        was_merged: whether its change had already reached the target branch.
    """

    id: str
    retried: bool
    was_merged: bool
    dependents: list[DependentTask]


@dataclass(frozen=True, slots=True, kw_only=True)
class Reviewer:
    """Reviews the work that has landed in the repository at `directory`.

    Args:
        user_name: returns the author of the comment on a rejected task.
        progress: shows the description of a slow step while it runs.
        on_warning: receives a warning for the user.
        on_check_failed: receives the output of a check that prevents a revert.
    """

    client: Client
    directory: Path
    user_name: Callable[[], str]
    progress: Callable[[str], AbstractContextManager[object]]
    on_warning: Callable[[str], None]
    on_check_failed: Callable[[str], None]

    async def read(self, task_id: str | None = None, *, full_diff: bool = False) -> ReviewOverview:
        """Return one task, or all tasks under review. This also records on the server which tasks are merged."""
        # The server is read before git, so that git has the commit of every task that we see as completed.
        items = {(task["id"], task["createdAt"]): read_item(task) for task in self._fetch_tasks(task_id)}
        overview = ReviewOverview(pauses=[pause["reason"] for pause in self.client.call("problem.list")["pauses"]])
        try:
            worktrees = await self._open_worktrees()
        except SettingsError as error:
            if any(item.group == "landed" for item in items.values()):
                self.on_warning(f"this is not compared with git: {error.message}")
        else:
            merge_queue = MergeQueue(worktrees)
            await self._reconcile_with_git(merge_queue, items)
            overview.check = "passed" if await merge_queue.is_checked() else "unchecked"
            overview.reverts = await merge_queue.pending_reverts()
            for item in items.values():
                lacks_details = item.group == "landed" and (full_diff or not item.change)
                needs_git = item.id == task_id if task_id else lacks_details
                if needs_git:
                    await _load_change(merge_queue, worktrees.checkout.git, item, full_diff=full_diff)
        overview.tasks = _select_items(items, task_id)
        if overview.tasks:
            self._add_usage(overview)
        return overview

    async def merge(self) -> ReviewMerge:
        """Merge all landed work into the target branch, and mark its tasks as merged."""
        worktrees = await self._open_worktrees()
        merge_queue = MergeQueue(worktrees)
        target = worktrees.project.target
        with self.progress(f"checking {LANDED} and merging it into {target}"):
            reverts = await merge_queue.pending_reverts()
            commits = await merge_queue.merge()
        with suppress(ClaudeBenchError):  # if this fails, the next review marks the tasks
            await self.read()
        return ReviewMerge(target, worktrees.project.remote, commits, reverts)

    async def reject(self, task_id: str, reason: str) -> ReviewRejection:
        """Revert a task's change, add the reason as a comment, and return the task to the queue.

        In this order, no worker gets the task too early. An interrupted rejection can be repeated.
        """
        merge_queue = MergeQueue(await self._open_worktrees())
        # A task's creation time distinguishes it from others with the same id among the landed, unmerged changes.
        creation_times = {landed.created_at for landed in await merge_queue.pending() if landed.id == task_id}
        try:
            task = self.client.call("task.get", id=task_id)
            is_on_server = True
        except NotFound:
            if not creation_times:
                raise
            # The server no longer knows the task, but git has its change, which can still be reverted.
            task = {"id": task_id, "createdAt": max(creation_times)}
            is_on_server = False
        awaits_merge = task["createdAt"] in creation_times

        dependents = []
        if is_on_server:
            self._require_rejectable(task_id, task["status"], awaits_merge=awaits_merge)
            dependents = self._find_dependents(task_id)
        with self.progress(f"reverting {task_id} and checking the result"):
            revert = await merge_queue.revert(task, reason)
        if revert.state in {"conflict", "check failed"}:
            if revert.change.check.output:
                self.on_check_failed(revert.change.check.output)
            raise Conflict(_describe_failed_revert(task_id, revert, dependents))
        if is_on_server:
            self._comment_and_retry(task, reason)
        was_merged = revert.state == "landed" and not awaits_merge
        return ReviewRejection(task_id, retried=is_on_server, was_merged=was_merged, dependents=dependents)

    async def _open_worktrees(self) -> Worktrees:
        """Return the repository's worktree manager. Raise SettingsError if `claudebench work` was never set up."""
        checkout = await open_checkout(self.directory)
        settings = project.load(checkout.main)
        if not settings:
            raise SettingsError("no work has landed in this repository; to start agents, type: claudebench work")
        return Worktrees(checkout, settings)

    def _fetch_tasks(self, task_id: str | None) -> list[dict[str, Any]]:
        """Return the task with this id if the server has it, or without an id the tasks with one of `STATUSES`."""
        try:
            if task_id:
                return [self.client.call("task.get", id=task_id)]
            return [task for status in STATUSES for task in self._list_tasks(status=status, orderBy="updatedAt")]
        except NotFound:  # git may still have the task's commit
            return []

    def _list_tasks(self, **params: Any) -> Iterator[dict[str, Any]]:
        """Yield the tasks on up to `PAGES_MAX` pages of `task.list`. `params` are its filters and order."""
        for _ in range(PAGES_MAX):
            page = self.client.call("task.list", limit=500, **params)
            yield from page["tasks"]
            if not page["hasMore"]:
                return
            params["cursor"] = page["nextCursor"]

    async def _reconcile_with_git(self, merge_queue: MergeQueue, items: ItemsByTask) -> None:
        """Correct `items`, and the `merged` metadata on the server, to match the landing branch."""
        unmerged = {(landed.id, landed.created_at): landed for landed in await merge_queue.pending()}

        # A task that only the server lists as waiting was either merged, or is missing from the branch.
        outdated = {key: item for key, item in items.items() if item.group == "landed" and key not in unmerged}
        on_branch = await merge_queue.list_landed() if outdated else set()
        for key, item in outdated.items():
            if key in on_branch:
                item.group = ""
                with suppress(NotFound, Unauthorized):  # a colleague's task is marked by their own review
                    self.client.call("task.update", id=item.id, updates={"metadata": {"merged": item.commit}})
            else:
                item.group = "missing"

        # Every unmerged commit is under review, whatever the server has stored.
        for key, landed in unmerged.items():
            item = items.setdefault(key, ReviewItem(landed.id, landed.created_at, landed.subject, group=""))
            if item.commit and not item.group:  # it was merged, but the user has removed it from the target again
                with suppress(Unauthorized):
                    self.client.call("task.update", id=item.id, updates={"metadata": {"merged": ""}})
            if item.commit != landed.commit:
                item.change = None
            item.group = "landed"
            item.commit = landed.commit
            item.detail = ""

    def _add_usage(self, overview: ReviewOverview) -> None:
        """Fill in the token usage of the overview's first `TASKS_MAX` tasks, and their total."""
        task_ids = [item.id for item in overview.tasks[:TASKS_MAX]]
        usage = self.client.call("usage.list", by=["task"], tasks=task_ids)
        rows = {row["group"]["task"]: row for row in usage["rows"]}
        overview.usage = usage["total"]
        for item in overview.tasks:
            item.usage = rows.get(item.id, {})

    def _require_rejectable(self, task_id: str, status: str, *, awaits_merge: bool) -> None:
        """Raise unless the task has ended and the caller may change it. This runs before anything is reverted.

        `awaits_merge` means that its commit is on the landing branch, but not yet in the user's branch.
        """
        # A task can be cancelled, or time out, just after its change has landed.
        ended_after_landing = awaits_merge and status in {"cancelled", "failed"}
        if status != "completed" and not ended_after_landing:
            raise Conflict(f"{task_id} is {status.replace('_', ' ')}; only a completed task can be rejected")
        # An empty update tests the permission: the server refuses it for a colleague's task, as it would the retry.
        self.client.call("task.update", id=task_id, updates={})

    def _find_dependents(self, task_id: str) -> list[DependentTask]:
        """Return the tasks that depend on a task, directly or indirectly, oldest first."""
        # The list starts with the newest task, and a task can only depend on older ones.
        newer_tasks = list(takewhile(lambda task: task["id"] != task_id, self._list_tasks()))
        affected_ids = {task_id}
        dependents = []
        for task in reversed(newer_tasks):
            if affected_ids.intersection(task["dependsOn"]):
                affected_ids.add(task["id"])
                dependents.append(DependentTask(task["id"], task["status"], task["text"]))
        return dependents

    def _comment_and_retry(self, task: dict[str, Any], reason: str) -> None:
        """Add the reason as a comment, unless an interrupted rejection already has, and retry the task."""
        text = f"The change was rejected in review, and is reverted: {reason}"
        comments = task.get("comments", ())
        has_comment = any(comment["text"] == text and comment["at"] >= task["completedAt"] for comment in comments)
        if not has_comment:
            self.client.call("task.comment", id=task["id"], text=text, instanceId=self.user_name())
        self.client.call("task.retry", id=task["id"], epoch=task["epoch"])


def _select_items(items: ItemsByTask, task_id: str | None) -> list[ReviewItem]:
    """Return the item of one task or, without an id, all items that need a review, in display order."""
    if not task_id:
        under_review = [item for item in items.values() if item.group]
        return sorted(under_review, key=lambda item: item.order)
    for item in items.values():
        if item.id == task_id:
            return [item]
    raise NotFound(f"there is no task {task_id}")


async def _load_change(merge_queue: MergeQueue, git: Git, item: ReviewItem, *, full_diff: bool) -> None:
    """Replace `item.change` by the change in git, if git has it. The stored check, summary and agent are kept."""
    with suppress(GitError, ValueError):  # ValueError: a branch name with a null byte
        if item.commit:
            commit = item.commit
            base = f"{commit}^"
            change = await merge_queue.describe(commit)
        else:
            commit = await git.resolve(f"refs/heads/{item.branch}")
            base = await git.run("merge-base", f"refs/heads/{LANDED}", commit)
            change = await merge_queue.describe(commit, base)
        if full_diff and change.is_diff_cut:
            arguments = ("-c", "core.quotePath=false", *DIFF, "-p", base, commit)
            change.diff = await git.run(*arguments, bytes_max=FULL_DIFF_BYTES_MAX)
            change.is_diff_cut = len(os.fsencode(change.diff)) >= FULL_DIFF_BYTES_MAX - 1
        if stored := item.change:
            change.check = stored.check
            change.summary = stored.summary or change.summary
            change.agent = stored.agent
        item.change = change


def _describe_failed_revert(task_id: str, revert: Landing, dependents: list[DependentTask]) -> str:
    cause = f"later work has changed {', '.join(revert.conflicts)}" if revert.conflicts else "the check fails then"
    later_tasks = ", ".join(task.id for task in reversed(dependents) if task.status == "completed")
    return (
        f"{task_id} cannot be reverted, because {cause}; nothing was changed. First reject "
        f"{later_tasks or 'the work that builds on it'}, or add a task that corrects it: claudebench task create TEXT"
    )
