"""Decides which call has made a change, and writes the change to the journal.

A call runs from the end of the scan before it to the end of the scan after it. The author of a change is the call that
names the file; else the only agent whose command runs in that checkout. With none, it is a person's, or that of a
command in the background. It is unclear with several, and until the call reports its end: it may have been refused.
"""

from __future__ import annotations

import os
import re
from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING

from claudebench.machine.repository import find_git_directory
from claudebench.undo.history import HEAD
from claudebench.undo.journal import ABSENT, is_within
from claudebench.undo.model import CallStart  # noqa: TC001 - a saved call is decoded by these types

if TYPE_CHECKING:
    from claudebench.undo.journal import FileVersion, Journal

ROOTS_MAX = 8  # checkouts of one call
OUTSIDE = "outside of any call"
_WILDCARD = re.compile(r"/[^/]*(\*(?!\])|\?(?!\])|\[[^\]]{2}).*", re.DOTALL)
_ESCAPED = re.compile(r"\[(.)\]")


@dataclass(slots=True)
class RunningCall:
    """`trees` are the checkouts and git directories in which its commands can change any file."""

    start: CallStart
    files: dict[bytes, bytes]  # that it names, each with its checkout
    trees: list[bytes]
    discarded: list[bytes]  # it deletes or reverts files at or below these
    id: int = 0
    is_sure: bool = True  # False if a person may have made what is found for it

    @classmethod
    def locate(cls, start: CallStart, known: set[bytes]) -> RunningCall:
        """Find the checkouts of a call. One that is `known` counts also after it has lost its `.git`."""
        named = ((os.fsencode(file), find_checkout(os.path.dirname(file), known)) for file in start.files)
        files = {file: root for file, root in named if root}
        discarded = [find_fixed_part(glob) for glob, _ in start.discarded]
        places = [os.path.realpath(each) for each in start.directories if each[:1] == "/" and "\0" not in each]
        found = [find_checkout(each, known) for each in (*places, *discarded)]
        trees = [*dict.fromkeys(filter(None, (*found, *files.values())))][:ROOTS_MAX] if start.directories else []
        for root in trees[: ROOTS_MAX if start.runs_git else 0]:  # that of a worktree is outside of it
            git = os.fsencode(find_git_directory(os.fsdecode(root)))
            # A file `.git` can point to any directory, and only one of this name is known as history.
            trees += [git] if b"/.git/" in git + b"/" and not any(is_within(git, each) for each in trees) else []
        return cls(start, files, trees, [os.fsencode(each) for each in discarded if trees])

    @property
    def roots(self) -> list[bytes]:
        return self.trees or [*dict.fromkeys(self.files.values())][:ROOTS_MAX]

    def rank(self, path: bytes, old: FileVersion, new: FileVersion, *, is_history: bool) -> tuple[int, int]:
        """Return how strong the signs are that this call has made a change; (0, 0) if it cannot have."""
        is_made = new.is_directory and not old.is_directory
        if path in self.files or (is_made and any(is_within(file, path) for file in self.files)):
            return 3, not self.trees
        depth = max((len(root) for root in self.trees if is_within(path, root)), default=0)
        if is_history:
            return bool(depth) + bool(depth and self.start.runs_git), 0
        deletes = new == ABSENT and any(is_within(path, each) for each in self.discarded)
        return bool(depth) + bool(depth and deletes), depth


def find_fixed_part(glob: str) -> str:
    """Return the path up to the first name that has a wildcard."""
    return _ESCAPED.sub(r"\1", _WILDCARD.sub("", glob))


def find_checkout(directory: str, known: set[bytes]) -> bytes:
    """Return the top directory of the checkout that contains a path, or b''. The home directory is never one."""
    home = os.path.realpath(os.path.expanduser("~")) + "/"
    while os.path.isabs(directory) and not home.startswith(directory.rstrip("/") + "/"):
        is_top = os.fsencode(directory) in known or os.path.lexists(f"{directory}/.git")
        if is_top and not directory.endswith("/.git"):
            return os.fsencode(directory)
        directory = os.path.dirname(directory)
    return b""


class ChangeAuthors:
    """`running` has the calls by the token that the server gave them."""

    def __init__(self, journal: Journal) -> None:
        self._journal = journal
        self.running: dict[str, RunningCall] = {}
        self._outside = 0  # the call that stands for nobody, until a call begins
        self._place = "", [b""]

    def enter(self, workspace: str, roots: list[bytes]) -> None:
        """Set where the next changes outside of any call are listed."""
        self._outside = 0
        self._place = (workspace, roots)

    def record(self, path: bytes, old: FileVersion, new: FileVersion) -> None:
        is_history = b"/.git/" in path + b"/" and (old.is_directory or new.is_directory or not path.endswith(b"/.git"))
        if is_history and new != ABSENT and (b"/objects/" in path or path.endswith(b"/index")):
            return  # no undo takes these back, and they would fill the journal
        ranks = [(each.rank(path, old, new, is_history=is_history), each) for each in self.running.values()]
        (best, _) = highest = max((rank for rank, _ in ranks), default=(0, 0))
        agents = {each.start.agent for rank, each in ranks if best and rank == highest}
        latest = {each.start.agent: each for rank, each in ranks if rank[0] and each.start.agent in agents}
        authors = {each.id: best > 1 and new == ABSENT and not is_history for each in latest.values()}
        if not authors:
            self._outside = self._outside or self._journal.add_call(self._place[0], "", OUTSIDE, self._place[1], None)
            authors = {self._outside: True}
        self._journal.add_change(path, old, new, authors, is_history=is_history)
        is_repository = path.endswith(b"/.git") or (new == ABSENT and HEAD.search(path))
        if is_repository or (not is_history and (latest or (new == ABSENT and not old.is_directory))):
            for call in authors:
                self._journal.update_call(call, is_listed=True)

    def confirm(self, call: RunningCall, since_s: float) -> None:
        """Make a call that has run the author of its changes, except of those before the Unix time of its start."""
        paths = {each.id: each.path for each in self._journal.list_changes([call.id], with_undone=True)}
        changed = set(paths.values())
        for change, path in paths.items():
            if since_s and _is_older(path, since_s, changed):
                self._journal.run("DELETE FROM authors WHERE call = ? AND change = ?", (call.id, change))
            elif call.is_sure or path in call.files:
                self._journal.run("UPDATE authors SET is_sure = 1 WHERE call = ? AND change = ?", (call.id, change))


def _is_older(path: bytes, since_s: float, changed: set[bytes]) -> bool:
    """A deleted file has the time of its directory. Moving a directory sets only its own ctime, and not its mtime."""
    is_nearest = True
    while path != b"/":
        with suppress(OSError):
            status = os.lstat(path)
            if status.st_ctime >= since_s and (is_nearest or path in changed or status.st_ctime != status.st_mtime):
                return False
            is_nearest = False
        path = os.path.dirname(path)
    return True
