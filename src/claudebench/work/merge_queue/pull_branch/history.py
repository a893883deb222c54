"""Combines a pull request's branch with its target, and writes the branch's next history. No ref moves.

Agents and checks work on a *trial merge* of the two, which is never pushed. If they conflict, it has markers, and the
next revision removes them. Once a revision has passed there, that exact tree gets one of two histories:

- A branch with only our commits is rebased, and the revision is folded into its change.
- A branch with anybody else's commit only grows: by a merge of the target, and by the revision.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, NamedTuple

from claudebench.work.git.command import OWN_IDENTITY
from claudebench.work.git.commit_log import read_log
from claudebench.work.git.merging.three_way import MergedTree, merge, take_files, with_plain_markers
from claudebench.work.merge_queue.history import COMMIT_ID, SERIES_MAX, identify_commit
from claudebench.work.merge_queue.refs import SeriesBlocked
from claudebench.work.merge_queue.replay import Committer, ReplayStep

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from claudebench.work.git.command import Git
    from claudebench.work.merge_queue.history import SeriesCommit
    from claudebench.work.merge_queue.replay import Replayer

TRIAL_MESSAGE = "Merge the pull request with its target"  # a marker in stored commits; do not reword it
SQUASH_SEARCH_MAX = 20  # of the target's newest commits
FIXED_DATES = {"GIT_AUTHOR_DATE": "@0 +0000", "GIT_COMMITTER_DATE": "@0 +0000"}


class TrialMerge(NamedTuple):
    """A branch on top of its target.

    Args:
        head: the branch's tip; '' if it does not exist.
        fork: the newest commit of the target that the branch has.
        commits: the branch's commits after `fork`, oldest first, including merges.
        commit: has the work of both. It is `head` or `target` if that one already has all of it.
    """

    head: str
    target: str
    fork: str
    commits: list[SeriesCommit]
    commit: str
    merged: MergedTree


@dataclass(frozen=True, slots=True)
class BranchHistory:
    """The history of the branch `branch`, which is meant for the branch `target_branch`.

    `revisions` are commits on top of a trial merge. `follow_ups` has, by change id, the message for a revision that
    becomes a further commit of its change.
    """

    git: Git
    replayer: Replayer
    branch: str
    target_branch: str

    async def try_merge(self, head: str, target: str, bases: Sequence[str] = ()) -> TrialMerge:
        """Return a trial merge. `bases` are former tips of the target, which may have been rewritten since."""
        fork = await self._find_fork(head, target, bases) if head else target
        options = ("--topo-order", "--reverse", f"--max-count={SERIES_MAX}")
        logged = await read_log(self.git, [head, f"^{fork}", f"^{target}"], *options) if head else []
        commits = [identify_commit(commit) for commit in logged]
        merged = await with_plain_markers(self.git, await merge(self.git, fork, target, head or target))
        if not commits:
            commit = target
        elif fork == target:
            commit = head
        else:
            commit = await self.git.commit(merged.tree, TRIAL_MESSAGE, head, target)
        return TrialMerge(head, target, fork, commits, commit, merged)

    async def _find_fork(self, head: str, target: str, bases: Sequence[str]) -> str:
        known_bases = filter(None, await self.git.resolve_all(*filter(COMMIT_ID.fullmatch, bases)))
        fork = await self.git.run("merge-base", head, target, *known_bases, codes=(0, 1))
        if not fork:
            raise SeriesBlocked(
                f"{self.branch} shares no history with {self.target_branch} in this clone. "
                "If the clone is shallow, fetch the whole history. Otherwise close the pull request."
            )
        return fork

    async def find_target_in(self, commit: str) -> str:
        """Return the target's commit if `commit` is a trial merge, or else ''."""
        [logged] = await read_log(self.git, [commit], "--no-walk")
        return await self.git.resolve(f"{commit}^2") if logged.message == TRIAL_MESSAGE else ""

    async def find_squash(self, head: str, target: str) -> str:
        """Return the target's first recent commit to which a branch adds nothing, or ''. An empty branch has none."""
        fork = await self._find_fork(head, target, bases=())
        if await self.replayer.tree_of(head) == await self.replayer.tree_of(fork):
            return ""
        # The tip is not enough, because a later commit can have edited the same lines.
        options = ("--first-parent", "--reverse", f"--max-count={SQUASH_SEARCH_MAX}")
        commits = await self.git.run("rev-list", *options, target, f"^{fork}", "--")
        for commit in commits.split():
            merged = await merge(self.git, fork, commit, head)
            if not merged.conflicts and merged.tree == await self.replayer.tree_of(commit):
                return commit
        return ""

    async def may_conflict_on_forge(self, trial: TrialMerge) -> bool:
        """Return whether a merge needed what a forge may lack: our merge of list files, or rename detection."""
        if trial.merged.combined:
            return True
        for side, other in ((trial.head, trial.target), (trial.target, trial.head)):
            moved = await self.replayer.list_paths(trial.fork, side, status="D")
            if moved & await self.replayer.list_paths(trial.fork, other, status="M"):
                return True
        return False

    async def would_undo_rewrite(self, trial: TrialMerge) -> bool:
        """Return whether a merge on the forge would bring back what a force-push has removed from the target."""
        if not await self.git.is_ahead(trial.fork, trial.target):
            return False
        on_forge = await self.try_merge(trial.head, trial.target)
        return on_forge.merged.tree != trial.merged.tree

    async def rebase(
        self, trial: TrialMerge, revisions: Sequence[SeriesCommit], follow_ups: Mapping[str, str]
    ) -> list[SeriesCommit]:
        """Return the branch's commits on top of the target, with the revisions folded in where that is possible."""
        resolved = revisions[0].tree if revisions else trial.merged.tree
        tree = await self.replayer.tree_of(trial.target)
        steps = []
        for commit in trial.commits:
            merged = await self.replayer.apply(commit, tree)
            tree = await take_files(self.git, merged.tree, merged.conflicts, source=resolved)
            steps.append(ReplayStep(commit, tree))
        if steps and not trial.merged.conflicts:  # one commit at a time, a changelog can get another order
            steps[-1] = steps[-1]._replace(tree=trial.merged.tree)

        for revision in revisions:
            steps.append(ReplayStep(revision, revision.tree))
            if len(_find_steps(steps, revision.change_id)) > 1:
                steps = await self.replayer.fold(trial.target, steps)
            *earlier, last = _find_steps(steps, revision.change_id)
            if earlier:
                steps[last] = steps[last]._replace(source=_as_follow_up(steps[last].source, follow_ups))
        return await self.replayer.write(trial.target, steps)

    async def append(
        self, trial: TrialMerge, revisions: Sequence[SeriesCommit], follow_ups: Mapping[str, str]
    ) -> list[SeriesCommit]:
        """Return the commits to add to the branch: a merge of the target if that has moved, and the revisions."""
        steps = [ReplayStep(_as_follow_up(revision, follow_ups), revision.tree) for revision in revisions]
        if trial.commit == trial.head:
            return await self.replayer.write(trial.head, steps)

        tree = trial.merged.tree
        message = f"Merge branch '{self.target_branch}' into {self.branch}"
        if trial.merged.conflicts:
            tree = await take_files(self.git, tree, trial.merged.conflicts, source=steps[0].tree)
            if tree == steps[0].tree:  # the revision only resolves the conflict
                resolution = steps.pop(0).source
                message += f"\n\nTask: {resolution.task_id} ({resolution.change_id}.{resolution.revision})"
        committer = await Committer.read(self.git)
        merge_id = await committer.commit(tree, trial.head, message, author={}, second_parent=trial.target)
        [merge_commit] = await read_log(self.git, [merge_id], "--no-walk")
        return [identify_commit(merge_commit), *await self.replayer.write(merge_id, steps)]

    async def came_too_late(self, commit: str, merged_head: str) -> bool:
        """Return whether a commit was pushed after a merge. An older one that is missing was replaced by a reviewer."""
        if not await self.has_commits(commit, merged_head) or not await self.git.is_ahead(commit, merged_head):
            return False
        options = ("--no-walk=unsorted", "--no-commit-header", "--format=%ct")
        times = await self.git.run("rev-list", *options, commit, merged_head, "--")
        commit_time, head_time = map(int, times.split())
        return commit_time >= head_time

    async def has_commits(self, *ids: str) -> bool:
        """Return whether all the texts are ids of commits that this clone has."""
        return all(map(COMMIT_ID.fullmatch, ids)) and all(await self.git.resolve_all(*ids))

    async def extract_correction(self, revised: str, merged_head: str, target: str) -> SeriesCommit:
        """Return what the commit `revised` has and a merged pull request lacked, as one commit with a stable id."""
        [logged] = await read_log(self.git, [revised], "--no-walk")
        before = await self.try_merge(merged_head, await self._find_fork(revised, target, bases=()))
        tree = await take_files(self.git, before.merged.tree, before.merged.conflicts, source=merged_head)
        write = ("commit-tree", "--no-gpg-sign", "-m", "Extract a correction")
        parent = await self.git.run(*write, tree, env=OWN_IDENTITY | FIXED_DATES)
        commit = await self.git.run(*write, f"-p{parent}", logged.tree, env=OWN_IDENTITY | FIXED_DATES)
        return replace(identify_commit(logged), id=commit, parent=parent)


def _find_steps(steps: Sequence[ReplayStep], change_id: str) -> list[int]:
    return [index for index, step in enumerate(steps) if step.source.change_id == change_id]


def _as_follow_up(revision: SeriesCommit, follow_ups: Mapping[str, str]) -> SeriesCommit:
    message = follow_ups[revision.change_id]
    return replace(revision, id="", message=message) if message else revision
