"""Exchanges single files in a tree, or in a worktree that the user may be editing."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Collection

    from claudebench.work.worktrees.directory import WorktreeDirectory


async def replace_files(files: WorktreeDirectory, tree: str, paths: Collection[str], *, source: str) -> str:
    """Return a tree in which these paths are as in `source`. The worktree and its index do not change."""
    git = files.git
    changed = await git.changed_entries(tree, source)
    entries = "".join(f"{entry.mode} {entry.object}\t{entry.path}\0" for entry in changed if entry.path in paths)
    index = {"GIT_INDEX_FILE": str(files.git_dir / "hooks-index")}
    await git.run("read-tree", tree, env=index)
    await git.run("update-index", "--replace", "-z", "--index-info", stdin=os.fsencode(entries), env=index)
    return await git.run("write-tree", env=index)


async def update_unedited(files: WorktreeDirectory, old: str, new: str) -> None:
    """Bring the index, and the files that are still as in `old`, to `new`. Every other file keeps its content."""
    git = files.git
    paths = set(await git.changed_paths(old, new))
    present = {path for path in paths if _is_file_or_link(files, path)}
    index = {"GIT_INDEX_FILE": str(files.git_dir / "files-index")}
    await git.run("read-tree", old, env=index)
    for options, names in ((["--force-remove"], paths - present), (["--add", "--replace"], present)):
        stdin = os.fsencode("".join(f"{name}\0" for name in names))
        await git.run("update-index", *options, "-z", "--stdin", stdin=stdin, env=index)
    current = await git.run("write-tree", env=index)

    unedited = paths.difference(await git.changed_paths(old, current))
    updated = await replace_files(files, current, unedited, source=new)
    # Unlike `--reset`, `-m` refuses to overwrite a file that was edited in the meantime.
    await git.run("read-tree", "-m", "-u", current, updated, env=index)
    await git.run("read-tree", "--reset", new)


def _is_file_or_link(files: WorktreeDirectory, name: str) -> bool:
    path = files.path / name
    return not files.is_behind_link(name) and (path.is_symlink() or path.is_file())
