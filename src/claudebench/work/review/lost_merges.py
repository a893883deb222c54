"""Finds the merges that the user has taken out of the target again, so that review can report each of them once."""

from __future__ import annotations

import os
from contextlib import suppress
from typing import TYPE_CHECKING

from claudebench.work.merge_queue.history import read_merged_revisions
from claudebench.work.merge_queue.local_notes import LocalNotes
from claudebench.work.merge_queue.recorded_merges import RecordedMerge, find_losses
from claudebench.work.merge_queue.refs import FORMER_TARGETS_REF
from claudebench.work.model import list_names

if TYPE_CHECKING:
    from collections.abc import Iterator

    from claudebench.client.records.change import ChangeRecord
    from claudebench.work.review.repository import ReviewedSeries

COMMANDS_SHOWN = 50


async def report_lost_merges(series: ReviewedSeries) -> list[str]:
    """Return the lines about the merges that the target has lost since the last call in this clone."""
    if os.environ.get("CLAUDEBENCH_TASK"):  # the reader is a worker's agent
        return []
    reported = LocalNotes(series.repository.state_dir / "lost-merges", int)  # the revision, by change id
    kept = await series.landing.refs.read_merged()
    unreported = {change_id: commits for change_id, commits in kept.items() if reported.get(change_id) != max(commits)}
    lost = await find_lost(series, unreported)
    with suppress(OSError):  # the repository may be read-only
        for record in lost:
            reported.put(record.id, max(kept[record.id]))
    return list(_describe(lost, kept, series.repository.project.target))


async def find_lost(series: ReviewedSeries, kept: dict[str, dict[int, str]]) -> list[ChangeRecord]:
    """Return the changes of which the target no longer has the kept commits, oldest task first."""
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
            merged_into = record.merged_into if is_pushed else commits[revision]
            merges.append(RecordedMerge(record.id, merged_into, list(commits.values())))
    losses = await find_losses(git, merges, series.latest_target)
    return sorted((records[change_id] for change_id in losses), key=lambda record: (len(record.name), record.name))


def _describe(lost: list[ChangeRecord], kept: dict[str, dict[int, str]], target: str) -> Iterator[str]:
    if not lost:
        return
    names = list_names([record.name for record in lost])
    yield f"{target} no longer has what you merged of {names}. After an amend, you need not do anything."
    for record in lost[:COMMANDS_SHOWN]:
        commits = " ".join(kept[record.id].values())
        command = f"claudebench task retry {record.task_id}" if record.task_id else f"git cherry-pick {commits}"
        yield f"To restore {record.name} without an agent, type: {command}"
