"""Decides which files of this machine a worktree or its sandbox gets. Every mount and every copy passes `admit`.

The worker reads, copies and mounts files with the user's rights. A link that the user has made is followed. A link that
a repository has committed, or that a sandbox has left, is not: it can lead to any of the user's files.
"""

from __future__ import annotations

import os
from pathlib import Path
from typing import NamedTuple

from claudebench.base.machine.git import run_git

FOLLOWED_LINKS_MAX = 40  # as in Linux


class AdmittedFile(NamedTuple):
    """A file or folder. `names` are the path that was requested, and what it becomes after each link."""

    real: Path
    names: list[Path]


class FileAdmission(NamedTuple):
    """The folders whose content the user has not chosen. Each is a real path.

    Args:
        checkouts: the user's checkouts. A link that Git tracks there is not followed.
        writable: the folders that a sandbox can write. No link there is followed.
        closed: no path that leads into or through one of these is admitted.
    """

    checkouts: tuple[Path, ...] = ()
    writable: tuple[Path, ...] = ()
    closed: tuple[Path, ...] = ()

    def admit(self, path: Path) -> AdmittedFile | None:
        """Return the file to mount or copy for a path. Return None if it is refused, relative or missing."""
        if not path.is_absolute() or not os.access(path, os.F_OK):
            return None
        closed = tuple(f"{folder}/" for folder in self.closed)
        names = [Path(os.path.normpath(path))]
        remaining = str(path).split("/")
        real = "/"  # a string, because a folder of programs can have thousands of entries
        while remaining:
            step = os.path.normpath(f"{real.rstrip('/')}/{remaining.pop(0)}")
            if f"{step}/".startswith(closed):
                return None
            try:
                target = os.readlink(step)  # noqa: PTH115
            except OSError:  # it is no link
                real = step
                continue
            if len(names) > FOLLOWED_LINKS_MAX or not self._is_users_link(Path(step)):
                return None
            if target.startswith("/"):
                real = "/"
            remaining[:0] = target.split("/")
            names.append(Path(os.path.normpath(Path(real, *remaining))))
        return AdmittedFile(Path(real), names)

    def for_settings(self) -> FileAdmission:
        """Return the admission for files that name further files, such as settings and the `#!` lines of programs.

        It admits nothing that a repository or a sandbox can write.
        """
        home = Path.home().resolve()
        # A checkout that contains the home directory stays open, or no tool installed there would work.
        untrusted = [folder for folder in (*self.checkouts, *self.writable) if not home.is_relative_to(folder)]
        return self._replace(closed=(*self.closed, *untrusted))

    def _is_users_link(self, link: Path) -> bool:
        """Return whether the user has made a link. If git fails, or the link is in a submodule, the answer is no."""
        if any(map(link.is_relative_to, self.writable)):
            return False
        containing = [checkout for checkout in self.checkouts if link.is_relative_to(checkout)]
        if not containing:
            return True
        checkout = max(containing)  # the innermost, as worktrees can be nested
        name = link.relative_to(checkout)
        if name.parts[0] == ".git":  # no commit can have this folder
            return True
        untracked = run_git(checkout, "--literal-pathspecs", "ls-files", "--others", "--", str(name))
        return bool(untracked.stdout)
