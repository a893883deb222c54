"""Determines where a path lies, as seen from a task's worktree."""

from __future__ import annotations

import posixpath
import re
from enum import Enum, auto
from typing import TYPE_CHECKING

from claudebench.agents.guard.facts.tools import folder_of
from claudebench.agents.guard.paths.call_paths import PATH_CHARS_MAX, PathClassifier, matches_leading_parts
from claudebench.agents.guard.paths.path_classes import GLOB_CHARS, TEMPORARY
from claudebench.base.machine.spelling import fold
from claudebench.base.shell.model import has_unknown

if TYPE_CHECKING:
    from claudebench.agents.guard.model import TaskWorktree, ToolCall

_USER_SETTINGS = re.compile(r"/(\.gitconfig|etc/gitconfig|\.config/git(/.*)?)$")
_WORKTREE_NAME = re.compile(r"(.*-)?t-\d.*|check|scratch|\.sandbox")


class Place(Enum):
    """The kinds of places."""

    OWN = auto()
    SETTINGS = auto()  # git's own files
    SHARED = auto()  # the user's checkout, or another worktree
    ABOVE = auto()  # a folder that contains one of them
    TEMPORARY = auto()
    ELSEWHERE = auto()
    UNKNOWN = auto()  # until the command runs


PROTECTED = frozenset({Place.SETTINGS, Place.SHARED})


class Places:
    """Locates the paths of one call. It compares names, so it also works on a server that lacks the files."""

    def __init__(self, call: ToolCall, worktree: TaskWorktree) -> None:
        self.worktree = worktree
        self.paths = PathClassifier(folder_of(call) or worktree.path, worktree.home or call.home)
        self.distrusts_unknown = False  # the call looks up the shared folders, so an unknown path may be one of them
        self._own = self._spell(worktree.path)
        self._shared = [self._spell(folder) for folder in worktree.shared]

    def locate(self, word: str, directory: str = "", *, is_removed: bool = False) -> Place:
        """Return the place of a path or glob. Removing a link does not affect its target."""
        word = word[:PATH_CHARS_MAX]
        written = self.paths.absolute(word, directory)
        real = self.paths.real_entry(word, directory) if is_removed else self.paths.real(word, directory)
        place = self._locate_absolute(self._spell(written))
        if place in PROTECTED or real == written:
            return place
        return self._locate_absolute(self._spell(real))

    def is_disposable(self, word: str, directory: str = "") -> bool:
        """Whether every change at or below a path or glob ends with the task."""
        if not word or len(word) > PATH_CHARS_MAX:
            return False
        spellings = {self.paths.absolute(word, directory), self.paths.real(word, directory)}
        return all(self._is_disposable(self._spell(path)) for path in spellings)

    def _is_disposable(self, path: str) -> bool:
        worktree = self.worktree
        is_known = path.startswith("/") and not has_unknown(path)
        if not is_known or self._locate_absolute(path) not in (Place.TEMPORARY, Place.ELSEWHERE):
            return False
        if not worktree.is_sandboxed:
            return bool(worktree.temporary) and _is_inside(path, self._spell(worktree.temporary))
        return bool(worktree.lasting) and not any(_overlaps(path, self._spell(folder)) for folder in worktree.lasting)

    def is_beside_worktrees(self, word: str, directory: str) -> bool:
        """Whether a path such as `../dist` lies in the folder of all worktrees, but in none of them."""
        path = self._spell(self.paths.absolute(word[:PATH_CHARS_MAX], directory))
        name, _, _ = path.removeprefix(f"{posixpath.dirname(self._own)}/").partition("/")
        return re.fullmatch(r"[\w.-]+", name) is not None and not _WORKTREE_NAME.fullmatch(name)

    def _spell(self, path: str) -> str:
        return fold(path) if self.paths.ignores_case else path

    def _locate_absolute(self, path: str) -> Place:
        if has_unknown(path[:1]):
            return Place.SHARED if self.distrusts_unknown else Place.UNKNOWN
        if _is_inside(path, self._own):
            return Place.SETTINGS if _is_inside(path, f"{self._own}/.git") else Place.OWN
        if path.endswith(f"/worktrees/{posixpath.basename(self._own)}/index.lock"):  # left by a killed git
            return Place.OWN
        return self._locate_outside(path)

    def _locate_outside(self, path: str) -> Place:
        related = [folder for folder in self._shared if _overlaps(path, folder)]
        if any(path.rstrip("/").count("/") >= folder.count("/") for folder in related):
            return Place.SETTINGS if "/.git/" in path else Place.SHARED
        if related:
            return Place.ABOVE
        is_temporary = TEMPORARY.match(path) is not None
        settings = _USER_SETTINGS.search(path)
        if settings and (not is_temporary or path[: settings.start()] == self.worktree.home):
            return Place.SETTINGS
        return Place.TEMPORARY if is_temporary else Place.ELSEWHERE


def _is_inside(path: str, folder: str) -> bool:
    return f"{path}/".startswith(f"{folder.rstrip('/')}/")


def _overlaps(path: str, folder: str) -> bool:
    """Whether a path or glob lies in a folder, or contains it."""
    if _is_inside(path, folder) or _is_inside(folder, path):
        return True
    return not GLOB_CHARS.isdisjoint(path) and matches_leading_parts(path, folder)
