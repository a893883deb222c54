"""The commit that a preview runs."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from claudebench.errors import Conflict
from claudebench.work.model import list_names

if TYPE_CHECKING:
    from collections.abc import Collection

    from claudebench.client.records.change import ChangeRecord
    from claudebench.work.merge_queue.repository import Repository
    from claudebench.work.review.repository import ReviewedSeries


class PreviewSource(NamedTuple):
    """A commit to try.

    Args:
        subject: what it contains, such as `main with t-2`.
        task_id: the task of its last change, or ''.
    """

    commit: str
    subject: str
    task_id: str


async def build_merge(series: ReviewedSeries, change_ids: Collection[str]) -> PreviewSource:
    """Return a commit with the files that a merge would give. No branch moves, and no check runs.

    It includes the changes without which the named ones cannot be merged. Without ids, it has all that can be merged.

    Raises:
        Conflict: a named change cannot be merged, or no change waits.
    """
    merger = series.merger
    view = await merger.view_from_local_target(series.view)
    plan = await merger.plan(view, change_ids)
    if change_ids and any(removal.change.id in change_ids for removal in plan.removals):
        plan = await merger.plan(view, [*change_ids, *await merger.list_bases(view, change_ids)])
    for removal in plan.removals:
        if removal.change.id in change_ids:
            raise Conflict(f"{removal.change.name} cannot be tried, because it {removal.reason}")
    changes = list(view.group([step.source for step in plan.steps]).values())
    if not changes:
        raise Conflict("no change waits for a merge; to see the tasks, type: claudebench review")
    subject = f"{series.repository.project.target} with {list_names([change.name for change in changes])}"
    commit = await series.repository.git.commit(plan.tree, subject, view.tips.target)
    return PreviewSource(commit, subject, changes[-1].record.task_id)


async def find_pull_request(repository: Repository, record: ChangeRecord) -> PreviewSource:
    """Return the commit that a change has in its pull request. Raises `Conflict` if this clone lacks it."""
    commit = await repository.git.resolve(f"{record.commits[-1]}^{{commit}}") if record.commits else ""
    if not commit:
        raise Conflict(f"this clone does not have the pull request of {record.name}; first type: git fetch")
    return PreviewSource(commit, f"the pull request of {record.name}", record.task_id)
