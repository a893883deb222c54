"""Finds the paths that a repository can redirect, because they lead through one of its committed symbolic links.

The worker reads, copies and mounts files with the user's rights. A link that the user has made is the user's choice. A
committed link is the repository's choice, and can lead to any of the user's files.
"""

from __future__ import annotations

import os
from pathlib import Path
from typing import TYPE_CHECKING

from claudebench.base.machine.git import run_git

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator

FOLLOWED_LINKS_MAX = 40  # as in Linux


def passes_committed_link(path: Path, checkouts: Collection[Path]) -> bool:
    """Return whether an absolute path leads through a link that one of the checkouts tracks.

    Git runs only for a link inside a checkout. If git fails, or the link is in a submodule, it counts as committed.
    """
    for link in _list_links(path):
        containing = [checkout for checkout in checkouts if link.is_relative_to(checkout)]
        if containing and not _is_users_own(link, max(containing)):  # the innermost, as worktrees can be nested
            return True
    return False


def _list_links(path: Path) -> Iterator[Path]:
    """Yield the real location of each link that the system follows to resolve a path."""
    folder = Path("/")
    names = list(path.parts)
    followed = 0
    while names and followed < FOLLOWED_LINKS_MAX:
        name = names.pop(0)
        step = folder.parent if name == ".." else folder / name
        if os.path.islink(step):  # noqa: PTH114 - pathlib raises for some paths
            yield step
            names[:0] = step.readlink().parts
            followed += 1
        else:
            folder = step


def _is_users_own(link: Path, checkout: Path) -> bool:
    name = link.relative_to(checkout)
    if name.parts[0] == ".git":  # no commit can have this folder
        return True
    untracked = run_git(checkout, "--literal-pathspecs", "ls-files", "--others", "--", str(name))
    return bool(untracked.stdout)
