"""Reads a series from git.

A task's commit has a trailer that names the task, the change and its revision; see `work/commit_message.py`.
Any other commit is a change without a task. Its id comes from its author, date and message, which a replay keeps.
"""

from __future__ import annotations

import hashlib
import json
import re
from dataclasses import dataclass, replace
from graphlib import TopologicalSorter
from typing import TYPE_CHECKING, NamedTuple

from claudebench.client.records.change import CHANGE_ID_LENGTH
from claudebench.work.commit_message import REVISION, TASK_TRAILER
from claudebench.work.git.commit_log import DIFF_OPTIONS, LoggedCommit, read_log, read_patches
from claudebench.work.git.merging.three_way import is_changelog, is_changelog_layout
from claudebench.work.merge_queue.merged import TARGET_COMMITS_MAX
from claudebench.work.merge_queue.refs import FORMER_TARGETS_REF, MergeQueuePaused
from claudebench.work.model import LANDED

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from claudebench.work.git.command import Git
    from claudebench.work.git.commit_log import Patch

SERIES_MAX = 1000  # commits
BRANCH_COMMITS_MAX = 20_000  # also counts the commits that are left out of the series
COMMIT_ID = re.compile(r"[0-9a-f]{40}|[0-9a-f]{64}")
QUOTED_REVISION = re.compile(rf"^[ \t*>-]*Task: t-\d+ \({REVISION}\)[ \t\r]*$", re.MULTILINE)
"""Our trailer, also as a squash quotes it."""


@dataclass(frozen=True, slots=True)
class SeriesCommit(LoggedCommit):
    """A commit of a change. `task_id` is '' if it belongs to no task. A replay must use `message` and `author`."""

    change_id: str
    revision: int
    task_id: str


class BranchContent(NamedTuple):
    """The series on a branch, oldest commit first.

    `is_linear` is false if the branch also has commits that a rebuild discards, such as merges.
    """

    commits: list[SeriesCommit]
    is_linear: bool


async def read_commits(git: Git, ids: Iterable[str], *, in_order: bool = False) -> list[SeriesCommit]:
    """Return commits in the given order or, with `in_order`, each after its parent.

    An id is skipped unless this clone has it as a commit with one parent.
    """
    commits = await _look_up(git, ids)
    found = await _identify_all(git, [commit for commit in commits if commit.has_one_parent])
    if not in_order:
        return found
    by_id = {commit.id: commit for commit in found}
    order = TopologicalSorter({commit.id: [commit.parent] for commit in found}).static_order()
    return [by_id[commit_id] for commit_id in order if commit_id in by_id]


async def read_series(git: Git, tip: str, target: str, target_ref: str, bases: Iterable[str]) -> BranchContent:
    """Return the commits of `tip` that are no ancestors of `target`.

    If the target was rewritten, its former commits are left out, except task commits. They are recognised by the
    reflog of `target_ref` and by `bases`, the target commits that the series was built on.

    Raises:
        MergeQueuePaused: the series has more than `SERIES_MAX` commits, or a shallow clone lacks its start.
    """
    options = ("--topo-order", "--reverse", f"--max-count={BRANCH_COMMITS_MAX}")
    former_targets = await git.resolve(FORMER_TARGETS_REF)
    ahead = await read_log(git, [tip, f"^{target}", f"^{former_targets or target}"], *options)
    kept = ahead
    if not all(map(_is_task_work, ahead)):
        former_ids = await _find_former_commits(git, tip, target, target_ref, bases)
        kept = [commit for commit in ahead if commit.id not in former_ids or _is_task_work(commit)]

    # In a shallow clone, the oldest commit seems to have no parent. A rebuild would omit it and all before it.
    has_root = any(not commit.parent for commit in kept)
    if has_root and await git.run("rev-parse", "--is-shallow-repository") == "true":
        raise MergeQueuePaused(f"This clone is shallow, and lacks the start of {LANDED}. Fetch the whole history.")

    commits = [commit for commit in kept if commit.has_one_parent]
    if len(commits) > SERIES_MAX or len(ahead) == BRANCH_COMMITS_MAX:
        raise MergeQueuePaused(
            f"{LANDED} has more than {SERIES_MAX} commits that {target_ref} lacks. Check that the project has the "
            f"right target. If it has, merge {LANDED} into it yourself, or rename that branch to start a new one."
        )
    return BranchContent(await _identify_all(git, commits), is_linear=len(commits) == len(kept))


async def read_merged_revisions(git: Git, target: str) -> dict[str, int]:
    """Return the highest revision of each change that the target's latest messages name, newest change first."""
    # With `--grep`, the limit would count only matches, and git could walk the whole history.
    options = (f"--max-count={TARGET_COMMITS_MAX}", "--encoding=UTF-8", "--format=%B")
    messages = await git.run("rev-list", *options, target, "--")
    revisions: dict[str, int] = {}
    for change_id, revision in QUOTED_REVISION.findall(messages):
        revisions[change_id] = max(int(revision), revisions.get(change_id, 0))
    return revisions


async def patch_digests(git: Git, commits: Sequence[LoggedCommit]) -> dict[str, str]:
    """Return a SHA-256 digest of each commit's paths, modes and changed lines, by commit id.

    Line numbers, context and a changelog's new headings play no part, so a digest survives a replay. Blob ids take
    the place of the lines in a binary file, and in a commit that is too large to read.
    """
    digests: list[str] = []
    while unread := commits[len(digests) :]:
        if patches := await read_patches(git, unread):
            digests += [_digest(_without_changelog_layout(patch)) for patch in patches]
        else:
            blob_ids = await git.run("diff-tree", *DIFF_OPTIONS, "--raw", "-z", unread[0].parent, unread[0].id, "--")
            digests.append(_digest(blob_ids))
    return {commit.id: digest for commit, digest in zip(commits, digests, strict=True)}


def _without_changelog_layout(patch: Patch) -> Patch:
    result = dict(patch)
    for header in filter(is_changelog, patch):  # a header ends with the file's path
        result[header] = [line for line in patch[header] if line.startswith("-") or not is_changelog_layout(line[1:])]
    return result


async def _look_up(git: Git, ids: Iterable[str]) -> list[LoggedCommit]:
    valid_ids = list(dict.fromkeys(filter(COMMIT_ID.fullmatch, ids)))
    if not valid_ids:
        return []
    found = {commit.id: commit for commit in await read_log(git, valid_ids, "--no-walk", "--ignore-missing")}
    return [found[commit_id] for commit_id in valid_ids if commit_id in found]


async def _find_former_commits(git: Git, tip: str, target: str, target_ref: str, bases: Iterable[str]) -> set[str]:
    """Return the ids of the commits that the target once had, and has no longer."""
    fork_point = await git.run("merge-base", "--fork-point", "--end-of-options", target_ref, tip, codes=(0, 1, 128))
    former_tips = filter(COMMIT_ID.fullmatch, [*bases, fork_point])
    commits = await read_log(git, [*former_tips, f"^{target}"], "--ignore-missing", f"--max-count={BRANCH_COMMITS_MAX}")
    return {commit.id for commit in commits}


def _is_task_work(commit: LoggedCommit) -> bool:
    return commit.has_one_parent and bool(identify_commit(commit).task_id)


async def _identify_all(git: Git, commits: list[LoggedCommit]) -> list[SeriesCommit]:
    """Assign commits to changes, so that no two have the same change id and revision."""
    # A duplicate must stay one when its parent, the original, is merged or is not requested.
    parent_ids = {commit.parent for commit in commits} - {commit.id for commit in commits}
    parents = await _look_up(git, parent_ids)
    identities = {
        commit.id: (commit.change_id, commit.revision) for commit in map(identify_commit, [*parents, *commits])
    }
    taken = set()
    series = []
    for commit in map(identify_commit, commits):
        unique = commit
        identity = identities[commit.id]
        if identity in taken or identity == identities.get(commit.parent):
            unique = as_duplicate(commit)
        taken.add((unique.change_id, unique.revision))
        series.append(unique)
    return series


def as_duplicate(commit: SeriesCommit) -> SeriesCommit:
    """Return a commit that repeats the trailer of an earlier one, as a change of its own."""
    # A replay stores this message. So the duplicate keeps its own id after the original is dropped.
    return identify_commit(replace(commit, message=f"{commit.message}\n\n(replay of commit {commit.id})".strip()))


def identify_commit(commit: LoggedCommit) -> SeriesCommit:
    """Return a commit with the change that its trailer names, or as a change without a task."""
    fields = (commit.id, commit.parent, commit.tree, commit.message, commit.author)
    # A project can have `Task` trailers of its own.
    trailers = [match for value in commit.trailers("Task") if (match := TASK_TRAILER.fullmatch(value))]
    if len(trailers) == 1:
        trailer = trailers[0]
        revision = int(trailer["revision"])
        return SeriesCommit(
            *fields, change_id=trailer["change"], revision=revision, task_id=trailer["task"], is_merge=commit.is_merge
        )
    # The author's name is left out, because git trims its punctuation in a replay.
    digest = _digest([commit.author["GIT_AUTHOR_EMAIL"], commit.author["GIT_AUTHOR_DATE"], commit.message])
    return SeriesCommit(*fields, change_id=digest[:CHANGE_ID_LENGTH], revision=1, task_id="", is_merge=commit.is_merge)


def _digest(value: object) -> str:
    return hashlib.sha256(json.dumps(value).encode()).hexdigest()
