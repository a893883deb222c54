"""Finds the merges that the user has taken out of the target again, so that review can report each of them once."""

from __future__ import annotations

import os
from contextlib import suppress
from typing import TYPE_CHECKING, NamedTuple

import msgspec

from claudebench.work.merge_queue.history import read_merged_revisions
from claudebench.work.merge_queue.local_notes import LocalNotes
from claudebench.work.merge_queue.recorded_merges import MergeLoss, RecordedMerge, find_losses
from claudebench.work.merge_queue.refs import FORMER_TARGETS_REF
from claudebench.work.model import list_names

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from claudebench.client.records.change import ChangeRecord
    from claudebench.work.review.repository import ReviewedSeries

COMMANDS_SHOWN = 50


class ReportedLoss(msgspec.Struct, frozen=True):
    """A merged revision that review has reported. `target` is the tip that had its replacement, or ''."""

    revision: int
    target: str


class LostMerge(NamedTuple):
    """A merge that the target no longer shows, with its kept commits by revision."""

    record: ChangeRecord
    commits: dict[int, str]
    loss: MergeLoss


async def report_lost_merges(series: ReviewedSeries) -> list[str]:
    """Return the lines about the merges that the target has lost since the last call in this clone."""
    if os.environ.get("CLAUDEBENCH_TASK"):  # the reader is a worker's agent
        return []
    reports = LocalNotes(series.repository.state_dir / "lost-merges", ReportedLoss)  # by change id
    watched = {}
    replaced_in = {}
    for change_id, commits in (await series.landing.refs.read_merged()).items():
        earlier = reports.get(change_id)
        if earlier and earlier.revision == max(commits):
            if not earlier.target:
                continue
            replaced_in[change_id] = earlier.target
        watched[change_id] = commits
    news = []
    for lost in await find_lost(series, watched, replaced_in):
        is_rewritten = lost.loss is MergeLoss.REWRITTEN
        with suppress(OSError):  # the repository may be read-only
            reports.put(lost.record.id, ReportedLoss(max(lost.commits), series.latest_target if is_rewritten else ""))
        if not is_rewritten or lost.record.id not in replaced_in:
            news.append(lost)
    return list(_describe(news, series.repository.project.target))


async def find_lost(
    series: ReviewedSeries, kept: Mapping[str, dict[int, str]], replaced_in: Mapping[str, str]
) -> list[LostMerge]:
    """Return the kept merges that the target no longer shows, oldest task first.

    `replaced_in` has, by change id, a commit in whose history the user's own version is known to replace the merge.
    """
    if not kept:
        return []
    git = series.repository.git
    trailers = await read_merged_revisions(git, series.latest_target)
    if former_targets := await git.resolve(FORMER_TARGETS_REF):  # what was merged before `--target` is not lost
        trailers = await read_merged_revisions(git, former_targets) | trailers
    unnamed_ids = [change_id for change_id, commits in kept.items() if trailers.get(change_id, 0) < max(commits)]
    records = await series.landing.records.find(unnamed_ids)
    merges = []
    for record in records.values():
        commits = kept[record.id]
        revision = max(commits)
        if record.restored_revision < revision:
            is_pushed = record.merged_revision >= revision
            merged_into = replaced_in.get(record.id) or (record.merged_into if is_pushed else commits[revision])
            merges.append(RecordedMerge(record.id, merged_into, list(commits.values())))
    losses = await find_losses(git, merges, series.latest_target)
    found = [LostMerge(records[change_id], kept[change_id], loss) for change_id, loss in losses.items()]
    return sorted(found, key=lambda lost: (len(lost.record.name), lost.record.name))


def _describe(news: list[LostMerge], target: str) -> Iterator[str]:
    if rewritten := [lost.record.name for lost in news if lost.loss is MergeLoss.REWRITTEN]:
        names = list_names(rewritten)
        yield f"{target} has other commits in place of {names}, which you merged. After an amend, that is all right."
    if undone := [lost.record.name for lost in news if lost.loss is not MergeLoss.REWRITTEN]:
        yield f"{target} no longer has {list_names(undone)}, which you merged."
    for record, commits, _ in news[:COMMANDS_SHOWN]:
        if record.task_id:
            yield f"To have `claudebench work` restore {record.name}, type: claudebench task retry {record.name}"
        else:
            yield f"To restore {record.name}, type: git cherry-pick {' '.join(commits.values())}"
