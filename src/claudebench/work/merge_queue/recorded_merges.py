"""What has become of a recorded merge. The record is final, whatever the user does to the target afterwards.

So nothing here brings a change back. It only decides what review reports, and whether a dependant must ask.
"""

from __future__ import annotations

from enum import Enum, auto
from typing import TYPE_CHECKING, NamedTuple

from claudebench.work.git.commit_log import read_log, read_paths
from claudebench.work.merge_queue.history import COMMIT_ID, read_commits
from claudebench.work.merge_queue.merged import TARGET_COMMITS_MAX, find_merged

if TYPE_CHECKING:
    from collections.abc import Sequence

    from claudebench.work.git.command import Git


class RecordedMerge(NamedTuple):
    """A name for a merge, a target commit that had it, and its own commits, oldest first."""

    key: str
    merged_into: str
    commits: list[str]


class MergeLoss(Enum):
    """Why the target does not show a recorded merge."""

    REWRITTEN = auto()  # other commits stand in its place, as after an amend or a rebase
    UNDONE = auto()  # nothing stands in its place, as after `git reset --hard`
    UNSEEN = auto()  # this clone has never had the commit that it was merged into


async def find_losses(git: Git, merges: Sequence[RecordedMerge], target: str) -> dict[str, MergeLoss]:
    """Return the merges of which the target has neither the commit nor the content, by key."""
    merges = [merge for merge in merges if COMMIT_ID.fullmatch(merge.merged_into)]
    if not merges:
        return {}
    known_ids = await git.resolve_all(*(f"{merge.merged_into}^{{commit}}" for merge in merges))
    requests = "".join(f"{revision}\n" for revision in (*filter(None, known_ids), f"^{target}")).encode()
    abandoned_ids = set((await git.run("rev-list", "--stdin", "--", stdin=requests)).split())
    known = [merge for merge, known_id in zip(merges, known_ids, strict=True) if known_id]
    abandoned = [merge for merge in known if merge.merged_into in abandoned_ids]
    losses = {merge.key: MergeLoss.UNSEEN for merge in merges if merge not in known}

    # They are compared together, because a later change may have rewritten the lines of an earlier one.
    commits = await read_commits(git, [commit for merge in abandoned for commit in merge.commits], in_order=True)
    copied_ids = (await find_merged(git, commits, target)).certain
    for merge in abandoned:
        if not merge.commits or not copied_ids.issuperset(merge.commits):
            is_replaced = await _is_replaced(git, merge, target)
            losses[merge.key] = MergeLoss.REWRITTEN if is_replaced else MergeLoss.UNDONE
    return losses


async def _is_replaced(git: Git, merge: RecordedMerge, target: str) -> bool:
    """Return whether the target has gained a commit with the change's author and date, or with one of its files."""
    newer = await read_log(git, [target, f"^{merge.merged_into}"], f"--max-count={TARGET_COMMITS_MAX}")
    commits = await read_commits(git, merge.commits)
    if not newer or not commits:
        return bool(newer)
    # The commits of one batch share their author and date, so each of them needs a successor.
    author = commits[-1].author
    abandoned = await read_log(git, [merge.merged_into, f"^{target}"], f"--max-count={TARGET_COMMITS_MAX}")
    if 0 < sum(commit.author == author for commit in abandoned) <= sum(commit.author == author for commit in newer):
        return True
    return not (await read_paths(git, commits)).isdisjoint(await read_paths(git, newer))
