"""Finds the earlier changes of a series whose lines a change touches. Git cannot apply it without them.

As in a merge, two edits overlap if no unchanged line separates them. No replay is needed: each edit is followed through
the line numbers of the later ones. List files, such as changelogs, are left out, because their entries are combined.
"""

from __future__ import annotations

import math
from bisect import bisect_left, bisect_right
from collections import defaultdict
from typing import TYPE_CHECKING, NamedTuple

from claudebench.work.git.commit_log import read_hunks
from claudebench.work.git.merging.three_way import find_list_files

if TYPE_CHECKING:
    from collections.abc import Sequence

    from claudebench.work.git.command import Git
    from claudebench.work.git.commit_log import LineHunk
    from claudebench.work.merge_queue.history import SeriesCommit


class EditedLines(NamedTuple):
    """The lines from `start` up to `end` that a change has written, counted from 0. After a deletion there are none."""

    start: float
    end: float
    change_id: str


async def find_overlaps(git: Git, commits: Sequence[SeriesCommit]) -> dict[str, set[str]]:
    """Return the ids of the changes that each change overlaps, by change id. `commits` are a series, oldest first."""
    overlaps: dict[str, set[str]] = defaultdict(set)
    if len({commit.change_id for commit in commits}) <= 1:
        return overlaps
    edits: dict[str, list[EditedLines]] = defaultdict(list)  # by path
    conflicts: dict[str, set[tuple[str, str]]] = defaultdict(set)  # by path: a change, and one that it overlaps
    for commit, hunks_by_path in zip(commits, await read_hunks(git, commits), strict=False):
        for path, hunks in hunks_by_path.items():
            edits[path], touched_ids = _apply(edits[path], hunks, commit.change_id)
            for touched_id in touched_ids - {commit.change_id}:
                conflicts[path].add((commit.change_id, touched_id))
    for path in conflicts.keys() - await find_list_files(git, list(conflicts)):
        for change_id, touched_id in conflicts[path]:
            overlaps[change_id].add(touched_id)
    return overlaps


def _apply(edits: list[EditedLines], hunks: list[LineHunk], change_id: str) -> tuple[list[EditedLines], set[str]]:
    """Return a file's edits after the hunks of one commit, and the ids of the changes that the hunks touch."""
    if not hunks:  # the file is created, deleted or binary, so any other edit of it conflicts
        return [EditedLines(0, math.inf, change_id)], {edit.change_id for edit in edits}
    old_starts = [hunk.old_start for hunk in hunks]
    old_ends = [hunk.old_end for hunk in hunks]
    moved = [EditedLines(hunk.new_start, hunk.new_end, change_id) for hunk in hunks]
    touched_ids = set()
    for edit in edits:
        # The hunks before `first` lie above the edit, and those from `last` on lie below it.
        first = bisect_left(old_ends, edit.start)
        last = bisect_right(old_starts, edit.end)
        if first < last:
            touched_ids.add(edit.change_id)
        start = edit.start + _count_added(hunks, first)
        end = edit.end + _count_added(hunks, last)
        moved.append(EditedLines(min(start, end), end, edit.change_id))
    return moved, touched_ids


def _count_added(hunks: list[LineHunk], count: int) -> int:
    """Return by how many lines a file grows in its first `count` hunks."""
    return hunks[count - 1].new_end - hunks[count - 1].old_end if count else 0
