"""Finds the commits of a series that the target has, even after a squash or a rebase has removed their trailers.

A commit is *certainly* merged if replaying it, alone or with the commits before it, changes nothing. The replay is
also tried on the target's earlier commits, because the user may have edited the same lines since. Replays cost
processes, so a comparison of the changed lines first selects the few that can succeed.

A commit is *probably* merged if the target has a similar one (`similarity.py`), and it no longer applies, or would
only bring back words that a later merged commit has removed.
"""

from __future__ import annotations

import asyncio
from collections import Counter, defaultdict
from dataclasses import replace
from enum import Enum, auto
from typing import TYPE_CHECKING, NamedTuple

from claudebench.work.git.commit_log import read_log, read_patches, read_paths
from claudebench.work.git.merging.three_way import merge
from claudebench.work.merge_queue.similarity import FileWord, PatchWords

if TYPE_CHECKING:
    from collections.abc import Sequence

    from claudebench.work.git.command import Git
    from claudebench.work.git.commit_log import LoggedCommit, Patch
    from claudebench.work.git.merging.three_way import MergedTree

TARGET_COMMITS_MAX = 5000  # the target's latest commits, which are searched
PREFIXES_MAX = 4  # that are replayed
PATH_CHARACTERS_MAX = 30_000  # on git's command line


class TargetCopy(Enum):
    """How a commit of the target has our edits."""

    EXACT = auto()
    MIXED = auto()  # with other edits


class MergedCommits(NamedTuple):
    """The ids of the commits that the target certainly has, and of the others that it probably has.

    `mixed` are those of the certain ones that have reached the target in one commit with other edits.
    """

    certain: set[str]
    probable: set[str]
    mixed: set[str]

    def add(self, commits: Sequence[LoggedCommit], copy: TargetCopy) -> None:
        """Note that the target certainly has some commits."""
        ids = {commit.id for commit in commits}
        self.certain.update(ids)
        if copy is TargetCopy.MIXED:
            self.mixed.update(ids)

    def has_copies(self, commits: Sequence[LoggedCommit]) -> bool:
        """Return whether the target has each of the commits, at least probably."""
        return all(commit.id in self.certain or commit.id in self.probable for commit in commits)


class LineEdit(NamedTuple):
    """The addition or removal of a line, anywhere in a file."""

    file: str
    text: str
    is_addition: bool

    @property
    def opposite(self) -> LineEdit:
        """The edit that undoes this one."""
        return LineEdit(self.file, self.text, not self.is_addition)

    @property
    def has_words(self) -> bool:
        """Whether the line is more than space and punctuation, which unrelated changes often share."""
        return any(map(str.isalnum, self.text))


async def find_merged(git: Git, commits: Sequence[LoggedCommit], target: str) -> MergedCommits:
    """Return the commits that the target has. `commits` are in the order of their series, and may have gaps."""
    ids = {commit.id for commit in commits}
    if target not in ids and all(commit.parent == target or commit.parent in ids for commit in commits):
        return MergedCommits(set(), set(), set())  # the target has not moved

    # A commit's fork point is its latest ancestor in the target. Only the target's later commits can be copies of it.
    fork_points: dict[str, str] = {}
    for commit in await read_log(git, [*ids, f"^{target}"], "--topo-order", "--reverse"):
        fork_points[commit.id] = fork_points.get(commit.parent, commit.parent or commit.id)
    by_fork_point = defaultdict(list)
    for commit in commits:
        if commit.id in fork_points:
            by_fork_point[fork_points[commit.id]].append(commit)

    merged = MergedCommits(certain=ids - fork_points.keys(), probable=set(), mixed=set())
    for fork_point, group in by_fork_point.items():
        options = ("--topo-order", "--reverse", f"--max-count={TARGET_COMMITS_MAX}")
        if target_commits := await read_log(git, [target, f"^{fork_point}"], *options):
            await _compare_content(git, group, target_commits, merged)
    return merged


async def _compare_content(
    git: Git, commits: list[LoggedCommit], target_commits: list[LoggedCommit], merged: MergedCommits
) -> None:
    """Add to `merged` the commits whose content the target's new commits have."""
    our_paths, their_paths = await asyncio.gather(read_paths(git, commits), read_paths(git, target_commits))
    paths = our_paths & their_paths
    if not paths:
        return
    if sum(map(len, paths)) > PATH_CHARACTERS_MAX:
        paths = set()  # read all files
    # The target's whole difference from the series' base comes first, so that the size limit does not cut it off.
    whole_target = replace(target_commits[-1], parent=commits[0].parent)
    versions = [whole_target, *(commit for commit in target_commits if commit.parent and commit != whole_target)]
    ours, theirs = await asyncio.gather(read_patches(git, commits), read_patches(git, versions, paths))
    if not theirs:
        return  # too large to compare
    target = TargetVersions(git, versions, theirs, parents={commit.id: commit.parent for commit in target_commits})

    prefix, copy = await _find_merged_prefix(git, commits, ours, target)
    if copy:
        merged.add(prefix, copy)
    if len(prefix) == len(commits):
        return

    similar = await asyncio.to_thread(_find_similar, ours, theirs)
    unmerged_edits: set[LineEdit] = set()
    for index, (commit, patch) in enumerate(zip(commits, ours, strict=False)):
        if commit.id in merged.certain:
            continue
        edits = _net_edits(patch)
        # A commit that undoes an unmerged one changes nothing on the target, but the series still needs it.
        is_needed = any(edit.opposite in unmerged_edits for edit in edits if edit.has_words)
        is_candidate = not is_needed and (index in similar.indexes or target.has_edits(edits))
        copy = await target.find_copy(commit.parent, commit.id, edits) if is_candidate else None
        if copy:
            merged.add([commit], copy)
        elif index in similar.superseded or (index in similar.indexes and await target.conflicts_with(commit)):
            merged.probable.add(commit.id)
        else:
            unmerged_edits |= edits


class SimilarPatches(NamedTuple):
    """The indexes of the patches that resemble one of the target's. Later ones partly undo the `superseded`."""

    indexes: set[int]
    superseded: set[int]


def _find_similar(ours: list[Patch], theirs: list[Patch]) -> SimilarPatches:
    candidates = [PatchWords.of(patch) for patch in theirs]
    target_words = {word for candidate in candidates for word in candidate.added}
    similar = SimilarPatches(set(), set())
    removed_later: set[FileWord] = set()  # a squash has no trace of these
    for index in reversed(range(len(ours))):
        words = PatchWords.of(ours[index])
        if any(words.resembles(candidate, without=removed_later) for candidate in candidates):
            similar.indexes.add(index)
            if words.added & removed_later:
                similar.superseded.add(index)
            removed_later |= words.removed - target_words
    return similar


class TargetVersions:
    """The target's new commits with their edits: first the target itself, then the others from the oldest."""

    def __init__(self, git: Git, commits: list[LoggedCommit], patches: list[Patch], parents: dict[str, str]) -> None:
        self._git = git
        self._parents = parents  # by commit id
        self._commits = commits
        self._replays: dict[tuple[str, str, str], MergedTree] = {}
        self.current_edits: Counter[LineEdit] = Counter()  # since the series' base
        _accumulate(self.current_edits, patches[0])
        self._indexes_by_edit: dict[LineEdit, list[int]] = {}
        for index, patch in enumerate(patches):
            for edit in set(_list_edits(patch)):
                self._indexes_by_edit.setdefault(edit, []).append(index)

    def has_edits(self, edits: set[LineEdit] | Counter[LineEdit]) -> bool:
        """Return whether there are edits, and the target has made each of them at some time."""
        return bool(edits) and all(edit in self._indexes_by_edit for edit in edits)

    async def find_copy(self, old: str, new: str, edits: set[LineEdit]) -> TargetCopy | None:
        """Return how the target has the difference between two commits, if that changes nothing on some version."""
        for version in self._likely_versions(edits):
            result = await self._replay(old, version.id, new)
            if result.tree == version.tree and not result.conflicts:
                parent = self._parents[version.id]
                is_exact = parent and (await self._replay(old, parent, new)).tree == version.tree
                return TargetCopy.EXACT if is_exact else TargetCopy.MIXED
        return None

    async def conflicts_with(self, commit: LoggedCommit) -> bool:
        """Return whether git alone cannot replay a commit on the target."""
        result = await self._replay(commit.parent, self._commits[0].id, commit.id)
        return bool(result.conflicts or result.combined)

    async def _replay(self, old: str, onto: str, new: str) -> MergedTree:
        if (old, onto, new) not in self._replays:
            self._replays[old, onto, new] = await merge(self._git, old, onto, new)
        return self._replays[old, onto, new]

    def _likely_versions(self, edits: set[LineEdit]) -> list[LoggedCommit]:
        """Return the commit with most of the edits (a squash), the one that completes them (a rebase), and the tip."""
        counts: Counter[int] = Counter()
        completing = 0
        for edit in edits:
            if indexes := [index for index in self._indexes_by_edit.get(edit, []) if index > 0]:
                counts.update(indexes)
                completing = max(completing, indexes[0])
        fullest = max(sorted(counts), key=lambda index: counts[index], default=0)
        versions = {self._commits[index].id: self._commits[index] for index in (fullest, completing, 0)}
        return list(versions.values())


async def _find_merged_prefix(
    git: Git, commits: list[LoggedCommit], patches: list[Patch], target: TargetVersions
) -> tuple[list[LoggedCommit], TargetCopy | None]:
    """Return the longest prefix of the series that the target contains as a whole, and how it does."""
    lengths = []
    total: Counter[LineEdit] = Counter()
    undone: set[LineEdit] = set()
    earlier_trees = set()
    for length, (commit, patch) in enumerate(zip(commits, patches, strict=False), start=1):
        undone.update(edit.opposite for edit in _net_edits(patch) if edit.opposite in total and edit.has_words)
        _accumulate(total, patch)
        # A replay cannot show that the target still has an edit which the prefix makes and then undoes.
        lacks_undo = any(target.current_edits[edit] > total[edit] for edit in undone & target.current_edits.keys())
        # If a tree repeats, the commits in between cancel each other out. That is no sign that they were merged.
        if commit.tree not in earlier_trees and not lacks_undo and target.has_edits(total):
            lengths.append(length)
        earlier_trees.add(commit.tree)

    for length in reversed(lengths[-PREFIXES_MAX:]):
        tip = await _close_gaps(git, commits[:length])
        copy = await target.find_copy(commits[0].parent, tip, _net_edits(*patches[:length])) if tip else None
        if copy:
            return commits[:length], copy
    return [], None


async def _close_gaps(git: Git, commits: list[LoggedCommit]) -> str:
    """Return a commit that adds exactly `commits` to the first one's parent, or '' if they conflict."""
    runs: list[list[LoggedCommit]] = []
    for commit in commits:
        if runs and runs[-1][-1].id == commit.parent:
            runs[-1].append(commit)
        else:
            runs.append([commit])
    tip = runs[0][-1].id
    for run in runs[1:]:
        result = await merge(git, run[0].parent, tip, run[-1].id)
        if result.conflicts:
            return ""
        tip = await git.commit(result.tree, "prefix", tip)
    return tip


def _list_edits(patch: Patch) -> list[LineEdit]:
    return [LineEdit(file, line[1:], line.startswith("+")) for file, lines in patch.items() for line in lines]


def _net_edits(*patches: Patch) -> set[LineEdit]:
    """Return the edits that no other edit undoes. If the patches only move lines, return all their edits."""
    total: Counter[LineEdit] = Counter()
    for patch in patches:
        _accumulate(total, patch)
    return set(total) or {edit for patch in patches for edit in _list_edits(patch)}


def _accumulate(total: Counter[LineEdit], patch: Patch) -> None:
    """Add a patch's edits to `total`, where an edit and its opposite cancel each other out."""
    for edit in _list_edits(patch):
        opposite = edit.opposite
        if opposite not in total:
            total[edit] += 1
        elif total[opposite] > 1:
            total[opposite] -= 1
        else:
            del total[opposite]
