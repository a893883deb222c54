"""Reads landing branches of the old format, which only ever grew. No other module knows that format.

- Every commit of the merge queue had a unique *mark* in the trailer `Task-Mark`.
- A task's commit had `Task` and `Task-Created`.
- A rejection added a revert commit, with the reverted commit's mark in `Task-Reverts`.
- A moved target was merged in, as the first parent. The merge listed in `Task-Settled` the commits that the target
  had copied or dropped.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

from claudebench.work.change import change_id_of

if TYPE_CHECKING:
    from collections.abc import Sequence

    from claudebench.work.git.commit_log import LoggedCommit

MARK = re.compile(r"^[ \t*>-]*Task-Mark: (\w+)", re.MULTILINE)  # a squash can indent the messages


def convert_trailers(commit: LoggedCommit) -> str:
    """Return the value of today's `Task` trailer for a task's commit in the old format, or ''."""
    task_id = commit.trailer("Task")
    if not _mark_of(commit) or not task_id:
        return ""
    try:
        return f"{task_id} ({change_id_of(task_id, commit.trailer('Task-Created'))}.1)"
    except (ValueError, OverflowError):
        return ""


def is_revert(commit: LoggedCommit) -> bool:
    """Return whether a commit reverts a rejected task."""
    return bool(_mark_of(commit) and commit.trailer("Task-Reverts"))


def find_bases(commits: Sequence[LoggedCommit]) -> list[str]:
    """Return the target commits that the merge queue has merged into the branch."""
    return [merge.parent for merge in _own_merges(commits)]


def find_settled(commits: Sequence[LoggedCommit]) -> set[str]:
    """Return the ids of the commits that the target is known to have copied or dropped."""
    return {commit_id for merge in _own_merges(commits) for commit_id in merge.trailers("Task-Settled")}


def find_reverts(commits: Sequence[LoggedCommit]) -> dict[str, str]:
    """Map the id of each reverted commit to its revert's id, if both are among `commits`."""
    reverts = {commit.trailer("Task-Reverts"): commit.id for commit in commits if is_revert(commit)}
    return {commit.id: reverts[_mark_of(commit)] for commit in commits if _mark_of(commit) in reverts}


def find_copied(commits: Sequence[LoggedCommit], target_commits: Sequence[LoggedCommit]) -> set[str]:
    """Return the ids of the commits whose mark is in one of the target's messages."""
    marks = {mark for commit in target_commits for mark in MARK.findall(commit.message)}
    return {commit.id for commit in commits if _mark_of(commit) in marks}


def _own_merges(commits: Sequence[LoggedCommit]) -> list[LoggedCommit]:
    return [commit for commit in commits if commit.is_merge and _mark_of(commit)]


def _mark_of(commit: LoggedCommit) -> str:
    marks = MARK.findall(commit.message)
    return marks[0] if len(marks) == 1 else ""  # a squash has several
