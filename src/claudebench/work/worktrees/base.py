"""Finds the commit from which a task's change is measured, after its agent has moved HEAD.

Normally that is the recorded base. But an agent can merge the landing branch or the target, rebase onto it, or reset to
it. The base must then follow, or the change would include or revert the work of others. A merge base with today's
landing branch does not help, because that branch may have been rewritten since.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from claudebench.work.git.merging.three_way import cherry_pick, merge
from claudebench.work.model import LANDED

if TYPE_CHECKING:
    from collections.abc import Sequence

    from claudebench.base.machine.project import Project
    from claudebench.work.git.command import Git

FORMER_TIPS_MAX = 2_000
UPSTREAMS_MAX = 8
OWN_COMMITS_MAX = 20


async def find_upstreams(git: Git, project: Project, base: str, work: str, series_refs: Sequence[str]) -> list[str]:
    """Return the newest ancestors of `work` that were ever part of `base`, the landing branch or the target.

    `series_refs` count too. They name a pull request's branch and target, which can be on another remote.
    """
    folders = ("refs/heads", f"refs/remotes/{project.remote or 'origin'}")
    refs = [f"{folder}/{branch}" for folder in folders for branch in (LANDED, project.target)]
    refs += [ref for ref in series_refs if ref not in refs]
    tips = await git.run("rev-list", "--ignore-missing", "--no-walk", *refs, "--")
    former_tips = await git.run("rev-list", "--ignore-missing", "--walk-reflogs", f"-{FORMER_TIPS_MAX}", *refs, "--")
    known = dict.fromkeys([base, *tips.split(), *former_tips.split()])
    upstreams = await git.run("merge-base", "--all", work, *known, codes=(0, 1))
    return upstreams.split()[:UPSTREAMS_MAX]


async def choose_base(git: Git, base: str, upstreams: list[str], tree: str, change_id: str) -> str:
    """Return a commit with all the work of others that `tree` contains, and with the task's own landed work.

    The history alone does not show that: a hard and a soft reset leave the same history, and a rebase copies dropped
    commits as if they were the agent's. So the candidate that is closest to the files wins.
    """
    if not upstreams:
        return base
    upstream = upstreams[0]
    for other in upstreams[1:]:
        upstream = await _join(git, upstream, other)
    with_own_commits = await _add_own_commits(git, upstream, base, change_id)
    candidates = dict.fromkeys([with_own_commits, await _join(git, upstream, base), base])
    distances = {candidate: await _measure_distance(git, candidate, tree) for candidate in candidates}
    return min(distances, key=lambda candidate: distances[candidate])


async def _add_own_commits(git: Git, upstream: str, base: str, change_id: str) -> str:
    """Return `upstream` with the change's landed commits that only `base` has.

    An agent that amends or resets its rejected commit wants that content gone. The series still has it, so its removal
    must be part of the correction.
    """
    options = ("--reverse", f"--max-count={OWN_COMMITS_MAX}", "--min-parents=1", f"--grep=^Task.*{change_id}")
    commits = await git.run("rev-list", *options, base, f"^{upstream}", "--")
    for commit in commits.split():
        merged = await cherry_pick(git, commit, f"{commit}^", upstream)
        if not merged.conflicts:
            upstream = await git.commit(merged.tree, f"Restore the landed work\n\nTask: {change_id}", upstream)
    return upstream


async def _join(git: Git, first: str, second: str) -> str:
    """Return a commit with the work of both. A conflict stays as markers, so its resolution cannot land unnoticed."""
    ancestor = await git.run("merge-base", first, second, codes=(0, 1))
    if ancestor == first:
        return second
    if ancestor in {second, ""}:
        return first
    merged = await merge(git, ancestor, first, second)
    return await git.commit(merged.tree, "Combine the work of others", first, second)


async def _measure_distance(git: Git, commit: str, tree: str) -> int:
    """Return the number of files that differ, plus the number of lines."""
    summary = await git.run("diff-tree", "-r", "--shortstat", commit, tree, "--")
    return sum(int(word) for word in summary.split() if word.isdigit())
