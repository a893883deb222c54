"""Replays changes on a base. It works on trees first, so that a plan can be made without signing a commit."""

from __future__ import annotations

import asyncio
import os
from dataclasses import replace
from typing import TYPE_CHECKING, NamedTuple

from claudebench.work.commit_message import without_task_trailer, write_message
from claudebench.work.git.command import OWN_IDENTITY, GitError
from claudebench.work.git.merging.three_way import MergedTree, cherry_pick, merge, without_paths
from claudebench.work.merge_queue.refs import NO_PROMPTS, MergeQueuePaused

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from claudebench.work.git.command import Git
    from claudebench.work.merge_queue.history import SeriesCommit

SIGNING_S = 60  # signing that takes longer is probably waiting for a passphrase
CACHE_MAX = 20_000  # entries


class ReplayStep(NamedTuple):
    """A commit that is to be written: with the message and author of `source`, and with this tree.

    The source of a new revision has no `id` and no author.
    """

    source: SeriesCommit
    tree: str


class Replayer:
    """Applies commits to trees, and writes the results as commits. No branch moves."""

    def __init__(self, git: Git) -> None:
        self._git = git
        self._trees: dict[str, str] = {}  # by commit
        self._applied: dict[tuple[str, str, str], MergedTree] = {}  # by the three trees of a merge

    def remember(self, commits: Iterable[SeriesCommit]) -> None:
        """Cache the trees of commits that have been read, which saves one git process for each."""
        if len(self._trees) + len(self._applied) > CACHE_MAX:
            self._trees.clear()
            self._applied.clear()
        self._trees.update({commit.id: commit.tree for commit in commits})

    async def tree_of(self, commit: str) -> str:
        """Return a commit's tree."""
        if commit not in self._trees:
            self._trees[commit] = await self._git.run("rev-parse", f"{commit}^{{tree}}")
        return self._trees[commit]

    async def apply(self, commit: SeriesCommit, onto: str) -> MergedTree:
        """Apply the difference between a commit and its parent to a tree."""
        parent_tree = await self.tree_of(commit.parent)
        if parent_tree == onto:
            return MergedTree(commit.tree, conflicts=[], combined=[])
        key = (parent_tree, commit.tree, onto)
        if key not in self._applied:
            if commit.id:
                self._applied[key] = await cherry_pick(self._git, commit.id, commit.parent, onto)
            else:
                self._applied[key] = await merge(self._git, commit.parent, onto, commit.tree)
        return self._applied[key]

    async def fold(self, base: str, steps: list[ReplayStep]) -> list[ReplayStep]:
        """Fold the last step, a correction, into its change if the final tree stays the same.

        Files that the change added and the correction deletes leave all steps in any case. They may hold a secret.
        """
        change_id = steps[-1].source.change_id
        *positions, _ = [index for index, step in enumerate(steps) if step.source.change_id == change_id]
        if len(positions) == 1:
            folded = await self._fold_into(steps, positions[0])
            if folded:
                return folded

        trees = [await self.tree_of(base), *(step.tree for step in steps)]  # step N leads from tree N to tree N + 1
        deleted = await self.list_paths(trees[-2], trees[-1], status="D")
        steps = list(steps)
        if trees[-2] == trees[-1]:  # only the message is new, and it describes the whole change
            first = steps[positions[0]]
            steps[positions[0]] = first._replace(source=with_message(first.source, steps[-1].source.message))
        for position in positions:
            added = await self.list_paths(trees[position], trees[position + 1], status="A")
            if withdrawn := sorted(added & deleted):
                for index in range(position, len(steps)):
                    tree = await without_paths(self._git, steps[index].tree, withdrawn)
                    steps[index] = steps[index]._replace(tree=tree)
        return await self._fold_into(steps, positions[-1]) or steps

    async def _fold_into(self, steps: list[ReplayStep], position: int) -> list[ReplayStep] | None:
        """Apply the last step to each step from `position` on, and omit it. Return None if that is not possible."""
        *earlier, correction = steps
        folded = earlier[:position]
        for step in earlier[position:]:
            merged = await merge(self._git, earlier[-1].tree, step.tree, correction.tree)
            if merged.conflicts:
                return None
            folded.append(step._replace(tree=merged.tree))
        # A correction that undoes lines of a later change applies cleanly, but would alter that change.
        for index in range(position + 1, len(earlier)):
            replayed = await merge(self._git, earlier[index - 1].tree, folded[index - 1].tree, earlier[index].tree)
            if replayed.conflicts:
                return None
            if replayed.tree != folded[index].tree:
                differences = await self.list_paths(replayed.tree, folded[index].tree)
                if not differences.issubset(replayed.combined):  # only a changelog's order may differ
                    return None
        source = replace(correction.source, author=earlier[position].source.author)
        folded[position] = folded[position]._replace(source=source)
        return folded

    async def list_paths(self, old: str, new: str, status: str = "ADMT") -> set[str]:
        """Return the paths that differ between two trees. `status` has letters of git's `--diff-filter`."""
        return set(await self._git.changed_paths(old, new, status))

    async def write(self, base: str, steps: Sequence[ReplayStep]) -> list[SeriesCommit]:
        """Write one commit for each step. An unchanged prefix keeps its commits, and so its signatures."""
        commits = []
        parent = base
        committer = None
        for source, tree in steps:
            commit = source
            if not source.id or source.parent != parent or source.tree != tree:
                committer = committer or await Committer.read(self._git)
                commit_id = await committer.commit(tree, parent, source.message, source.author)
                commit = replace(source, id=commit_id, parent=parent, tree=tree)
            commits.append(commit)
            parent = commit.id
        self.remember(commits)
        return commits

    async def write_empty(self, parent: str) -> str:
        """Return a commit without a change, with which signing and pushing can be tested."""
        committer = await Committer.read(self._git)
        return await committer.commit(await self.tree_of(parent), parent, "Test the merge queue", author={})


class Committer(NamedTuple):
    """Creates commits with the user's identity and signature, if these are configured."""

    git: Git
    must_sign: bool
    has_identity: bool

    @classmethod
    async def read(cls, git: Git) -> Committer:
        """Return a committer with the repository's current configuration."""
        sign_setting, identity = await asyncio.gather(
            git.read_setting("commit.gpgSign", "--type=bool"),
            git.run("var", "GIT_AUTHOR_IDENT", codes=(0, 128)),
        )
        return cls(git, must_sign=sign_setting == "true", has_identity=bool(identity))

    async def commit(
        self, tree: str, parent: str, message: str, author: dict[str, str], second_parent: str = ""
    ) -> str:
        """Create a commit. `author` has git's `GIT_AUTHOR_*` variables, or is empty for the user."""
        parents = [f"-p{commit}" for commit in (parent, second_parent) if commit]
        options = (*parents, "-S" if self.must_sign else "--no-gpg-sign")
        identity = {} if self.has_identity else OWN_IDENTITY
        env = NO_PROMPTS | identity | author
        try:
            async with asyncio.timeout(SIGNING_S if self.must_sign else None):
                return await self.git.run("commit-tree", *options, tree, stdin=os.fsencode(f"{message}\n"), env=env)
        except (GitError, TimeoutError) as error:
            if not self.must_sign:
                raise
            raise MergeQueuePaused(
                f"A commit cannot be signed without a prompt ({str(error) or 'no reply'}). "
                "Unlock your key, or turn off commit.gpgSign in this repository."
            ) from None


def with_message(commit: SeriesCommit, message: str) -> SeriesCommit:
    """Return a commit that is to be written again, with another revision's message and its own trailer."""
    own_message = write_message(without_task_trailer(message), commit.task_id, commit.change_id, commit.revision)
    return replace(commit, id="", message=own_message)


def top_of(base: str, commits: Sequence[SeriesCommit]) -> str:
    """Return the last of the commits, or their base if there is none."""
    return commits[-1].id if commits else base
