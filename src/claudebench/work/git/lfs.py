"""Finds Git LFS pointers and their objects. Nothing here needs git-lfs."""

from __future__ import annotations

import re
from pathlib import Path
from typing import TYPE_CHECKING

from claudebench.work.git.command import GitError

if TYPE_CHECKING:
    from claudebench.work.git.command import Git

POINTER_BYTES_MAX = 1024
POINTER_LINE = "^oid sha256:([0-9a-f]{64})"
LOG = ("log", "--format=", "--name-only", "-z", "--text", "--no-textconv", "--no-show-signature", "--ignore-missing")


def read_pointer(content: bytes) -> str:
    """Return the object id in a pointer, or '' if the content is no pointer."""
    if len(content) > POINTER_BYTES_MAX:
        return ""
    match = re.search(POINTER_LINE.encode(), content, re.MULTILINE)
    return match[1].decode() if match else ""


async def find_storage(git: Git) -> Path:
    """Return the directory in which git-lfs keeps a repository's data."""
    common_dir = await git.run("rev-parse", "--path-format=absolute", "--git-common-dir")
    return Path(common_dir, await git.read_setting("lfs.storage", "--default=lfs"))


def object_path(storage: Path, object_id: str) -> Path:
    """Return the file that has an object's content."""
    return storage / "objects" / object_id[:2] / object_id[2:4] / object_id


async def list_new_pointers(git: Git, commit: str, excluded: str) -> list[str]:
    """Return the paths of the pointers that a commit's history adds or changes, without the history of `excluded`."""
    output = await git.run(*LOG, "--diff-filter=d", f"-G{POINTER_LINE}", commit, "--not", excluded, "--")
    return sorted(set(output.split("\0")) - {""})


async def is_used(git: Git, commit: str) -> bool:
    """Return whether a commit's attributes assign any file to LFS."""
    return bool(await git.run("grep", "-l", "filter=lfs", commit, "--", ":(glob)**/.gitattributes", codes=(0, 1)))


async def is_installed(git: Git) -> bool:
    """Return whether git can run git-lfs."""
    try:
        await git.run("lfs", "version")
    except GitError:
        return False
    return True
