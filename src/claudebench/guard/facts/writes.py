"""Finds out whether a call only reads, and otherwise where it may change files. In doubt, it may."""

from __future__ import annotations

from typing import TYPE_CHECKING

from claudebench.guard.model import CallWrites
from claudebench.shell.model import has_unknown

if TYPE_CHECKING:
    from collections.abc import Iterable

    from claudebench.guard.paths.call_paths import PathClassifier
    from claudebench.shell import ShellCommand

DIRECTORIES_MAX = 8
_READING = frozenset({"cat", "cd", "echo", "grep", "head", "ls", "pwd", "rg", "tail", "wc"})


class PossibleWrites:
    """Collects the `CallWrites` of a call."""

    def __init__(self, paths: PathClassifier) -> None:
        self._paths = paths
        self._files: dict[str, None] = {}
        self._directories: dict[str, None] = {}
        self._runs_git = False

    def add_command(self, command: ShellCommand) -> None:
        """Add a command that may change files."""
        if command.program not in _READING or any(each.writes for each in command.redirects):
            self._directories["" if has_unknown(command.directory) else command.directory] = None
            self._runs_git |= command.program == "git"

    def add_file(self, name: str) -> None:
        """Add a file that a tool writes."""
        self._files[self._paths.real(name)] = None

    def build(self, named: Iterable[str]) -> CallWrites | None:
        """Return None if the call only reads. `named` are the files that its commands name as changed."""
        if not self._files and not self._directories:
            return None
        places = [*self._directories][:DIRECTORIES_MAX] + [""] * bool(self._directories)  # `cd .. && mv shop old`
        directories = dict.fromkeys(self._paths.real(".", each) for each in places)
        return CallWrites(tuple(dict.fromkeys((*self._files, *named))), tuple(directories), self._runs_git)
