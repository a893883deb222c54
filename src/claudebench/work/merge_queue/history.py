"""Reads the commits of the landing branch, and finds out which of them the target already has.

Ancestry is not enough for that, because the user can rebase, squash or drop commits. So:

- Each of our commits has a unique *mark* in the trailer `Task-Mark`. It starts with the id of the first parent, which
  distinguishes the original from a copy that a rebase or a squash merge has made.
- A copy with another message has no mark. It is recognised by its changed lines.
- A commit is *settled* once the target has a copy of it, or has dropped it. The next merge of the target into the
  landing branch lists it as `Task-Settled`, so that it is never examined again.
"""

from __future__ import annotations

import asyncio
import os
import re
from collections import Counter, defaultdict
from dataclasses import dataclass
from itertools import accumulate
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from claudebench.work.git import Git, MergedTree

MARK_LENGTH = 12  # characters of the parent's id with which a mark starts
COPIES_MAX = 1000  # new commits of the target that are searched for copies
PATCH_BYTES_MAX = 16_000_000  # read in that search
TRAILER = re.compile(r"^(Task(?:-\w+)?): (.*)$", re.MULTILINE)
MARK = re.compile(r"^ *Task-Mark: (\w+)", re.MULTILINE)  # `git merge --squash` indents the messages
SIGNS = {"+": 1, "new mode": 1, "new file mode": 1, "-": -1, "old mode": -1, "deleted file mode": -1}
CHANGED_LINE = re.compile(rf"^({'|'.join(map(re.escape, SIGNS))})(.*)", re.MULTILINE)


@dataclass(slots=True)
class LoggedCommit:
    """A commit. `trailers` is empty unless it is one of ours, or a copy of exactly one."""

    id: str
    tree: str
    parents: list[str]
    message: str
    marks: list[str]
    trailers: dict[str, str]

    @property
    def is_original(self) -> bool:
        """Whether the merge queue created this very commit. A copy has another parent than its mark names."""
        if len(self.marks) != 1 or not self.parents:
            return False
        return self.marks[0].startswith(self.parents[0][:MARK_LENGTH])

    @property
    def is_merge(self) -> bool:
        """Whether it has several parents."""
        return len(self.parents) > 1

    @property
    def lands_task(self) -> bool:
        """Whether it is a task's change."""
        return "Task" in self.trailers and "Task-Created" in self.trailers

    @property
    def reverts_task(self) -> bool:
        """Whether it reverts a rejected task. `Task-Reverts` then has the mark of the reverted commit."""
        return "Task-Rejected" in self.trailers and "Task-Reverts" in self.trailers

    @property
    def subject(self) -> str:
        """The first line of the message."""
        return self.message.partition("\n")[0]


class Comparison(NamedTuple):
    """The landing branch, compared with the target. Lists begin with the oldest commit.

    Args:
        merged: the merge of both, or None if the landing branch is up to date with the target.
        pending: the commits that the target lacks, without merges.
        settled: commits that the target has as a copy or has dropped, and that no merge lists yet.
        can_fast_forward: whether a fast-forward would bring no copied or dropped commit into the target's history.
    """

    merged: MergedTree | None
    pending: list[LoggedCommit]
    settled: list[str]
    can_fast_forward: bool


async def log(git: Git, *arguments: str) -> list[LoggedCommit]:
    """Return the commits that `git rev-list` selects."""
    options = ("--no-commit-header", "--encoding=UTF-8", "--format=%x00%H %T %P%n%B")
    commits = []
    output = await git.run("rev-list", *options, *arguments, "--")
    for entry in output.split("\0")[1:]:
        header, _, message = entry.partition("\n")
        commit_id, tree, *parents = header.split()
        marks = MARK.findall(message)
        trailers = dict(TRAILER.findall(message)) if len(marks) == 1 else {}
        commits.append(LoggedCommit(commit_id, tree, parents, message.strip(), marks, trailers))
    return commits


def unreverted(commits: list[LoggedCommit]) -> list[LoggedCommit]:
    """Return the commits of tasks that none of `commits` reverts."""
    reverted_marks = {commit.trailers.get("Task-Reverts") for commit in commits}
    return [commit for commit in commits if commit.lands_task and commit.marks[0] not in reverted_marks]


async def compare(git: Git, tip: str, target: str, target_ref: str) -> Comparison:
    """Compare the landing branch at `tip` with the target, and compute their merge. No branch changes."""
    # `base` is where the target was when it was last merged. It may have advanced or been rewritten since.
    ahead = await log(git, "--topo-order", tip, f"^{target}")
    base = await _last_merged_target(git, ahead, target_ref)
    if not base:
        base = await git.run("merge-base", tip, target)
    since_base = ahead if base == target else await log(git, "--topo-order", tip, f"^{base}")
    ahead_ids = _ids(ahead)
    since_base_ids = _ids(since_base)
    dropped = [commit for commit in ahead if commit.id not in since_base_ids]  # the target had them at `base`

    history = [*reversed(dropped), *reversed(since_base)]
    already_settled = _settled_ids(history)
    candidates = [commit for commit in history if len(commit.parents) == 1 and commit.id not in already_settled]
    can_fast_forward = already_settled.isdisjoint(ahead_ids)
    if base == target:
        return Comparison(merged=None, pending=candidates, settled=[], can_fast_forward=can_fast_forward)

    # A user's commit that the target has dropped leaves the landing branch too. A task's commit is pending again.
    discarded_ids = {commit.id for commit in dropped if not commit.marks}
    missing = [commit for commit in candidates if commit.id in ahead_ids and commit.id not in discarded_ids]
    new_in_target = await log(git, "--reverse", "--no-merges", target, f"^{tip}")
    pending = await _without_copies(git, missing, new_in_target)
    done_ids = _ids(candidates) - _ids(pending)

    merge_base = await _build_merge_base(git, base, since_base, done_ids, pending)
    merged, target_tree = await asyncio.gather(git.merge(merge_base, target, tip), git.resolve(f"{target}^{{tree}}"))
    if merged.tree == target_tree and not merged.conflicts:  # the merge adds nothing, so the target has all the work
        done_ids |= _ids(unreverted(pending))
    settled = [commit.id for commit in candidates if commit.id in done_ids and commit.id in ahead_ids]
    pending = [commit for commit in pending if commit.id not in done_ids]
    return Comparison(merged, pending, settled, can_fast_forward=can_fast_forward and not settled)


def _ids(commits: list[LoggedCommit]) -> set[str]:
    return {commit.id for commit in commits}


def _settled_ids(commits: list[LoggedCommit]) -> set[str]:
    """Return the commit ids that the merges among `commits` list as `Task-Settled`."""
    settled: set[str] = set()
    for commit in commits:
        if commit.is_merge:
            settled.update(value for key, value in TRAILER.findall(commit.message) if key == "Task-Settled")
    return settled


async def _last_merged_target(git: Git, ahead: list[LoggedCommit], target_ref: str) -> str:
    """Return the target's commit that was last merged into the landing branch, or '' to use git's merge base.

    `ahead` has the commits of the landing branch that the target lacks, newest first.
    """
    if not ahead:
        return ""
    recent = ahead[: _first_merge_index(ahead) + 1]  # back to the latest merge, inclusive
    if not all(commit.is_original for commit in recent):
        # The user made one of them. The target's reflog shows whether it was once on the target.
        fork_point = await git.run("merge-base", "--fork-point", target_ref, recent[0].id, codes=(0, 1))
        if fork_point in _ids(recent):
            return fork_point
    oldest = recent[-1]
    if oldest.is_merge and oldest.is_original:
        return oldest.parents[0]  # our merges have the target as their first parent
    return ""


def _first_merge_index(commits: list[LoggedCommit]) -> int:
    """Return the index of the first merge commit, or the length of the list if it has none."""
    return next((index for index, commit in enumerate(commits) if commit.is_merge), len(commits))


async def _build_merge_base(
    git: Git, base: str, since_base: list[LoggedCommit], done_ids: set[str], pending: list[LoggedCommit]
) -> str:
    """Return a synthetic merge base: `base` plus the commits that are no longer pending, minus the pending ones.

    Against this base, the landing branch differs only by its pending work. So a merge neither repeats a change that
    the target has as a copy, nor loses a task that the target has dropped. `since_base` starts with the newest commit.
    """
    since_base_ids = _ids(since_base)
    merge_index = _first_merge_index(since_base)
    before_merge_ids = _ids(since_base[merge_index + 1 :])
    if before_merge_ids & done_ids and before_merge_ids.isdisjoint(_ids(pending)):
        # The target has all the work before the latest merge. Start at that merge, which may resolve a conflict.
        base = since_base[merge_index].id
        since_base = since_base[:merge_index]

    # A step (old, new) applies the difference between two commits. Steps (a, b) and (b, c) are joined into (a, c).
    removals = [(commit.id, commit.parents[0]) for commit in reversed(pending) if commit.id not in since_base_ids]
    additions = [(commit.parents[0], commit.id) for commit in reversed(since_base) if commit.id in done_ids]
    start_by_end: dict[str, str] = {}
    for old, new in removals + additions:
        start_by_end[new] = start_by_end.pop(old, old)

    for end, start in start_by_end.items():
        if base == start:
            base = end
            continue
        merged = await git.merge(start, base, end)
        if not merged.conflicts:
            base = await git.commit(merged.tree, "base")
    return base


async def _without_copies(
    git: Git, commits: list[LoggedCommit], new_in_target: list[LoggedCommit]
) -> list[LoggedCommit]:
    """Return the commits of which the target has no copy. Copies are matched by mark first, then by fingerprint."""
    target_marks = {mark for commit in new_in_target for mark in commit.marks}
    commits = [commit for commit in commits if not commit.marks or not target_marks.issuperset(commit.marks)]
    unmarked = [commit for commit in new_in_target if not commit.marks][:COPIES_MAX]
    if not commits or not unmarked:
        return commits

    ours, theirs = await asyncio.gather(_fingerprints(git, commits), _fingerprints(git, unmarked))
    our_files = {file for by_file in ours.values() for file in by_file}
    totals = {commit.id: ours[commit.id].total() for commit in commits}
    unmatched = {commit_id: total for commit_id, total in totals.items() if total}  # an empty commit matches nothing
    copied_ids = set()
    for by_file in theirs.values():
        fingerprint = sum(by_file[file] for file in by_file.keys() & our_files)  # a copy may also change other files
        if fingerprint:
            for commit_id in _find_originals(fingerprint, unmatched):
                del unmatched[commit_id]
                copied_ids.add(commit_id)
    return [commit for commit in commits if commit.id not in copied_ids]


def _find_originals(fingerprint: int, candidates: dict[str, int]) -> list[str]:
    """Return the ids of the commits that were copied into a commit with this fingerprint.

    `candidates` maps ids to fingerprints, oldest first. A copy is a squash of the oldest ones, or a cherry-pick of one.
    """
    squashed_count = 0
    for length, running_total in enumerate(accumulate(candidates.values()), start=1):
        if running_total == fingerprint:
            squashed_count = length
    if squashed_count:
        return list(candidates)[:squashed_count]
    for commit_id, candidate in candidates.items():
        if candidate == fingerprint:
            return [commit_id]
    return []


async def _fingerprints(git: Git, commits: list[LoggedCommit]) -> dict[str, Counter[str]]:
    """Return a fingerprint for each commit and file: the hashes of added lines, minus the hashes of deleted lines.

    Line numbers and context play no part. So a fingerprint survives a rebase, and the fingerprints of several commits
    add up to the fingerprint of their squash.
    """
    options = ("--stdin", "-p", "-U0", "--full-index", "--no-renames", "--format=%x00%H")
    commit_ids = "".join(f"{commit.id}\n" for commit in commits)
    patches = await git.run("diff-tree", *options, stdin=os.fsencode(commit_ids), bytes_max=PATCH_BYTES_MAX)
    fingerprints: dict[str, Counter[str]] = defaultdict(Counter)
    for patch in f"\n{patches}".split("\n\0")[1:]:
        commit_id, *file_patches = patch.split("\ndiff --git ")
        for file_patch in file_patches:
            # The `---` and `+++` header lines would look like changed lines.
            without_names = re.sub(r"\n--- .*\n\+\+\+ .*", "", file_patch, count=1)
            file, _, body = without_names.partition("\n")
            lines = CHANGED_LINE.findall(body)
            if binary := re.search(r"^index (\w+)\.\.(\w+).*\nBinary files", body, re.MULTILINE):
                old_blob, new_blob = binary.groups()
                lines += [("-", old_blob), ("+", new_blob)]
            fingerprints[commit_id.strip()][file] = sum(SIGNS[sign] * hash(file + line) for sign, line in lines)
    return fingerprints
