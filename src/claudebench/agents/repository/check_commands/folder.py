"""A folder of a checkout as command detection reads it, and the commands found there.

The files can be hostile, and the server reads them too. So nothing is executed, no link is followed out of the
checkout, and all folders of one detection share a budget. A file that is damaged or over the budget counts as empty.
"""

from __future__ import annotations

import os
import re
from contextlib import suppress
from fnmatch import fnmatchcase
from itertools import islice
from pathlib import Path
from typing import Any, NamedTuple

import msgspec
import tomli

from claudebench.base.machine.repository import read_start

FILE_BYTES_MAX = 200_000
TOTAL_BYTES_MAX = 2_000_000
FOLDER_ENTRIES_MAX = 1000
TOTAL_ENTRIES_MAX = 30_000
TOTAL_LOOKUPS_MAX = 50_000
SAFE_NAME = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.-]{0,63}")
"""A name that may appear in a command: it needs no quotes, and is neither an option nor `..`."""


class CommandSteps(NamedTuple):
    """The setup, check and run commands for one language in one folder.

    `source` is the file that suggests them. The setup runs in `workspace` if that folder has the shared lock file.
    A last resort, such as a build without tests, is proposed only if nothing else is found.
    """

    source: str
    setup: list[str]
    check: list[str]
    workspace: ProjectFolder | None = None
    is_last_resort: bool = False
    run: str = ""


class BoundedReader:
    """Reads each file and folder of a checkout at most once, until the budget is spent."""

    def __init__(self, top: Path) -> None:
        self._top = Path(os.path.realpath(top))
        self._texts: dict[Path, str] = {}
        self._listings: dict[Path, list[str]] = {}
        self._bytes_left = TOTAL_BYTES_MAX
        self._entries_left = TOTAL_ENTRIES_MAX
        self.lookups_left = TOTAL_LOOKUPS_MAX

    def exists(self, path: Path) -> bool:
        """Return whether a path exists and leads to a place inside the checkout."""
        absolute = self._top / path
        return os.access(absolute, os.R_OK) and Path(os.path.realpath(absolute)).is_relative_to(self._top)

    def is_uncommitted(self, path: Path) -> bool:
        """Return whether the last commit lacks a file. It is False if the repository cannot be read."""
        from claudebench.base.machine.commits import CommittedFiles  # noqa: PLC0415 - it would delay the server's start

        with suppress(Exception), CommittedFiles(str(self._top)) as commits:
            return not commits.find_blob(path.as_posix())
        return False

    def read(self, path: Path) -> str:
        """Return the start of a regular file, or ''."""
        if path not in self._texts and self.exists(path):
            with suppress(OSError):
                self._texts[path] = read_start(str(self._top / path), min(FILE_BYTES_MAX, self._bytes_left))
                self._bytes_left -= len(self._texts[path])
        return self._texts.get(path, "")

    def list_names(self, path: Path) -> list[str]:
        """Return the safe names in a folder, sorted and without links."""
        if path not in self._listings and self.exists(path):
            self._listings[path] = []  # it may be a file
            with suppress(OSError), os.scandir(self._top / path) as listing:
                entries = list(islice(listing, min(FOLDER_ENTRIES_MAX, self._entries_left)))
                self._entries_left -= len(entries)
                names = [entry.name for entry in entries if not entry.is_symlink()]
                self._listings[path] = sorted(filter(SAFE_NAME.fullmatch, names))
        return self._listings.get(path, [])


class ProjectFolder:
    """A folder that may hold a project. `path` is relative to the checkout's top directory."""

    def __init__(self, reader: BoundedReader, parent: ProjectFolder | None = None, name: str = "") -> None:
        self._reader = reader
        self._documents: dict[str, Any] = {}
        self.path: Path = parent.path / name if parent else Path()
        self.parents: list[ProjectFolder] = [parent, *parent.parents] if parent else []

    def enter(self, path: str) -> ProjectFolder:
        """Return a folder below this one, or this one for ''."""
        folder = self
        for name in Path(path).parts:
            folder = ProjectFolder(self._reader, folder, name)
        return folder

    def find(self, *patterns: str) -> list[str]:
        """Return the existing paths for patterns such as `tests/*.py`. A `*` matches only within a safe name."""
        found: list[str] = []
        for pattern in patterns:
            paths = [Path()]
            for part in pattern.split("/"):
                paths = [path / name for path in paths for name in self._match(self.path / path, part)]
            found += map(str, paths)
        return list(dict.fromkeys(found))

    def has_committed(self, name: str) -> bool:
        """Return whether a worktree will have this file. Many libraries do not commit their lock file."""
        return bool(self.find(name)) and not self._reader.is_uncommitted(self.path / name)

    def read(self, *patterns: str) -> str:
        """Return the joined text of the matching files."""
        return "\n".join(self._reader.read(self.path / name) for name in self.find(*patterns))

    def table(self, name: str, *keys: str) -> dict[str, Any]:
        """Return the table under nested keys of a JSON or TOML file. It is empty if there is no such table."""
        if name not in self._documents:
            self._documents[name] = _parse(name, self.read(name))
        value = self._documents[name]
        for key in keys:
            value = value.get(key) if isinstance(value, dict) else None
        return value if isinstance(value, dict) else {}

    def _match(self, path: Path, pattern: str) -> list[str]:
        self._reader.lookups_left -= 1
        if self._reader.lookups_left < 0:
            return []
        if "*" in pattern:
            return [name for name in self._reader.list_names(path) if fnmatchcase(name, pattern)]
        return [pattern] if self._reader.exists(path / pattern) else []


def _parse(name: str, text: str) -> Any:
    with suppress(ValueError, RecursionError):
        return msgspec.json.decode(text) if name.endswith(".json") else tomli.loads(text)
    return None
