"""The commits of the landing branch, and which of them the target has.

Each of our commits has a unique mark in the trailer `Task-Mark`, which begins like the id of its first parent. The mark
identifies a copy that a rebase or a squash merge has made. A copy with another message is recognised by its lines.
A merge of the target lists such commits, and those that were removed from the target, as `Task-Settled`.
"""

from __future__ import annotations

import asyncio
import os
import re
from collections import Counter, defaultdict
from dataclasses import dataclass
from itertools import accumulate, count
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from claudebench.work.git import Git, MergedTree

MARK_LENGTH = 12
COPIES_MAX, PATCH_BYTES_MAX = 1000, 16_000_000  # of the target's new commits, in the search for copies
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
        """Whether it was made for the landing branch, and is no copy."""
        return len(self.marks) == 1 and any(self.marks[0].startswith(each[:MARK_LENGTH]) for each in self.parents[:1])


class Comparison(NamedTuple):
    """The landing branch, compared with the target. Lists begin with the oldest commit.

    Args:
        merged: both combined, or None if the landing branch has taken in this target.
        pending: the commits that the target lacks, without merges.
        settled: commits that the target has as a copy or has dropped, and that no merge lists yet.
        is_plain: whether a fast-forward would bring no copied or dropped commit into the target's history.
    """

    merged: MergedTree | None
    pending: list[LoggedCommit]
    settled: list[str]
    is_plain: bool


async def log(git: Git, *arguments: str) -> list[LoggedCommit]:
    """Return the commits that `git rev-list` selects."""
    options = ("--no-commit-header", "--encoding=UTF-8", "--format=%x00%H %T %P%n%B")
    commits = []
    for entry in (await git.run("rev-list", *options, *arguments, "--")).split("\0")[1:]:
        header, _, message = entry.partition("\n")
        (name, tree, *parents), marks = header.split(), MARK.findall(message)
        trailers = dict(TRAILER.findall(message)) if len(marks) == 1 else {}
        commits.append(LoggedCommit(name, tree, parents, message.strip(), marks, trailers))
    return commits


def unreverted(commits: list[LoggedCommit]) -> list[LoggedCommit]:
    """Return the commits of tasks that none of `commits` reverts."""
    reverted = {each.trailers.get("Task-Reverts") for each in commits}
    return [
        each for each in commits if {"Task", "Task-Created"} <= set(each.trailers) and each.marks[0] not in reverted
    ]


async def compare(git: Git, tip: str, target: str, target_ref: str) -> Comparison:
    """Apply to `tip` what has changed in the target since it was last taken in. No branch changes."""
    ahead = await log(git, "--topo-order", tip, f"^{target}")
    base = await _last_taken(git, ahead, target_ref) or await git.run("merge-base", tip, target)
    above = ahead if base == target else await log(git, "--topo-order", tip, f"^{base}")
    ahead_ids = {each.id for each in ahead}
    above_ids = {each.id for each in above}
    commits = [*reversed([each for each in ahead if each.id not in above_ids]), *reversed(above)]
    merges = [each for each in commits if len(each.parents) > 1]
    listed = {name for each in merges for key, name in TRAILER.findall(each.message) if key == "Task-Settled"}
    commits = [each for each in commits if len(each.parents) == 1 and each.id not in listed]
    if base == target:
        return Comparison(None, commits, [], not listed & ahead_ids)
    # What was removed from the target leaves the landing branch too, but the work of tasks becomes pending again.
    lacking = [each for each in commits if each.id in ahead_ids and (each.marks or each.id in above_ids)]
    pending = await _without_copies(git, lacking, await log(git, "--reverse", "--no-merges", target, f"^{tip}"))
    pending_ids = {each.id for each in pending}
    taken = {each.id for each in commits if each.id not in pending_ids}
    base = await _adjust(git, base, above, taken, pending)
    merged, target_tree = await asyncio.gather(git.merge(base, target, tip), git.resolve(f"{target}^{{tree}}"))
    if merged.tree == target_tree and not merged.conflicts:
        taken |= {each.id for each in unreverted(pending)}
    settled = [each.id for each in commits if each.id in taken and each.id in ahead_ids]
    pending = [each for each in pending if each.id not in taken]
    return Comparison(merged, pending, settled, not settled and not listed & ahead_ids)


async def _last_taken(git: Git, ahead: list[LoggedCommit], target_ref: str) -> str:
    """Return the commit of the target that was last taken in, or '' if that is the merge base."""
    line = ahead[: _first_merge(ahead) + 1]
    if not all(each.is_original for each in line):  # the person made one, on the landing branch or on the target
        former = await git.run("merge-base", "--fork-point", target_ref, line[0].id, codes=(0, 1))
        if any(each.id == former for each in line):
            return former
    return line[-1].parents[0] if line and line[-1].parents[1:] and line[-1].is_original else ""


def _first_merge(commits: list[LoggedCommit]) -> int:
    return next((index for index, each in enumerate(commits) if each.parents[1:]), len(commits))


async def _adjust(git: Git, base: str, above: list[LoggedCommit], taken: set[str], pending: list[LoggedCommit]) -> str:
    """Return a commit like `base`, but with the commits that the target has `taken`, and without the pending ones."""
    above_ids = {each.id for each in above}
    merge = _first_merge(above)
    below = {each.id for each in above[merge + 1 :]}
    if below & taken and not any(each.id in below for each in pending):
        base, above = above[merge].id, above[:merge]  # it can contain the resolution of a conflict
    steps = [(each.id, each.parents[0]) for each in reversed(pending) if each.id not in above_ids]
    starts: dict[str, str] = {}  # a run of commits is applied at once
    for old, new in steps + [(each.parents[0], each.id) for each in reversed(above) if each.id in taken]:
        starts[new] = starts.pop(old, old)
    for new, old in starts.items():
        if base == old:
            base = new
        elif not (merged := await git.merge(old, base, new)).conflicts:
            base = await git.commit(merged.tree, "base")
    return base


async def _without_copies(git: Git, commits: list[LoggedCommit], new: list[LoggedCommit]) -> list[LoggedCommit]:
    marks = {mark for each in new for mark in each.marks}
    commits = [each for each in commits if not each.marks or not marks.issuperset(each.marks)]
    new = [each for each in new if not each.marks][:COPIES_MAX]
    if not commits or not new:
        return commits
    ours, theirs = await asyncio.gather(_line_sums(git, commits), _line_sums(git, new))
    files = {file for each in ours.values() for file in each}
    left = {each.id: total for each in commits if (total := ours[each.id].total())}
    for total in filter(None, (sum(sums[file] for file in sums.keys() & files) for sums in theirs.values())):
        squashed = dict(zip(accumulate(left.values()), count(1))).get(total, 0)
        for name in list(left)[:squashed] or [each for each in left if left[each] == total][:1]:
            del left[name]
    return [each for each in commits if each.id in left or not ours[each.id].total()]


async def _line_sums(git: Git, commits: list[LoggedCommit]) -> dict[str, Counter[str]]:
    """Return for each commit and file the hashes of the added lines, minus those of the deleted lines.

    The sums of several commits add up to that of their squash, whatever else has changed in the files.
    """
    options = ("--stdin", "-p", "-U0", "--full-index", "--no-renames", "--format=%x00%H")
    names = "".join(f"{each.id}\n" for each in commits)
    patches = await git.run("diff-tree", *options, stdin=os.fsencode(names), bytes_max=PATCH_BYTES_MAX)
    sums: dict[str, Counter[str]] = defaultdict(Counter)
    for patch in f"\n{patches}".split("\n\0")[1:]:
        name, *files = patch.split("\ndiff --git ")
        for text in files:
            file, _, text = re.sub(r"\n--- .*\n\+\+\+ .*", "", text, count=1).partition("\n")  # noqa: PLW2901
            lines = CHANGED_LINE.findall(text)
            if binary := re.search(r"^index (\w+)\.\.(\w+).*\nBinary files", text, re.MULTILINE):
                lines += zip("-+", binary.groups(), strict=True)
            sums[name.strip()][file] = sum(SIGNS[sign] * hash(file + line) for sign, line in lines)
    return sums
