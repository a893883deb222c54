"""Builds the commits of a real repository without a process for each."""

from __future__ import annotations

from typing import TYPE_CHECKING

from dulwich.object_store import commit_tree_changes
from dulwich.objects import Blob, Commit, Tree
from dulwich.repo import Repo
from tests.support.git import git

from claudebench.work.git.command import Git
from claudebench.work.merge_queue.history import BranchContent, SeriesCommit, read_commits, read_series

if TYPE_CHECKING:
    from collections.abc import Mapping
    from pathlib import Path

    Files = Mapping[str, str | None]


def code(**lines: str) -> dict[str, str]:
    """Return a file of 20 lines, with some replaced: `code(l3="x")`."""
    return {"code.py": "".join(f"{lines.get(f'l{number}', f'step({number})')}\n" for number in range(1, 21))}


def changelog(*entries: str) -> dict[str, str]:
    """Return a changelog with further entries."""
    return {"CHANGELOG.md": "# Changes\n\n## Next\n\n" + "".join(f"- {entry}\n" for entry in ("Start", *entries))}


class CommitGraph:
    """A repository in which all commits have the same author and date."""

    def __init__(self, path: Path) -> None:
        git(path, "init", "--quiet", "--initial-branch=main")
        self.path = path
        self.git = Git(path)
        self.root = self.commit("", code() | changelog(), "root")

    def commit(self, parent: str, files: Files, message: str = "wip", *, merges: str = "", mode: int = 0o100644) -> str:
        """Return a new commit that writes files, and deletes those whose content is None."""
        commit = Commit()
        with Repo(self.path) as repository:
            store = repository.object_store
            store.add_object(Tree())
            changes = []
            for name, text in files.items():
                blob = Blob.from_string((text or "").encode())
                store.add_object(blob)
                changes.append((name.encode(), None if text is None else mode, None if text is None else blob.id))
            parents = [repository[name.encode()] for name in (parent, merges) if name]
            tree = parents[0].tree if parents and isinstance(parents[0], Commit) else Tree().id
            commit.tree = commit_tree_changes(store, tree, changes)
            commit.parents = [found.id for found in parents]
            commit.message = message.encode()
            commit.author = commit.committer = b"Ada Jr. <ada@example.com>"
            commit.author_time = commit.commit_time = 1_700_000_000
            commit.author_timezone = commit.commit_timezone = 3600
            store.add_object(commit)
        return commit.id.decode()

    def chain(self, steps: list[Files], message: str) -> list[str]:
        """Return consecutive commits on top of the root."""
        ids = [self.root]
        for files in steps:
            ids.append(self.commit(ids[-1], files, f"{message} {len(ids)}"))
        return ids[1:]

    async def replay(self, commit: SeriesCommit, parent: str) -> SeriesCommit:
        """Return a copy of a commit with another parent."""
        env = commit.author | {"GIT_COMMITTER_NAME": "Bo", "GIT_COMMITTER_EMAIL": "bo@example.com"}
        copy = await self.git.run("commit-tree", f"-p{parent}", "-m", commit.message, commit.tree, env=env)
        return (await read_commits(self.git, [copy]))[0]

    async def series(self, tip: str, target: str = "", *bases: str) -> BranchContent:
        """Read a series. The default target is the root."""
        return await read_series(self.git, tip, target or self.root, "refs/heads/main", bases)

    async def series_ids(self, tip: str, target: str = "", *bases: str) -> list[str]:
        """Return the commit ids of a series."""
        return [commit.id for commit in (await self.series(tip, target, *bases)).commits]
