"""A folder of a checkout as command detection reads it, and the commands found there.

The files can be hostile, and the server reads them too. So nothing is executed, no link is followed out of the
checkout, and all folders of one detection share a budget. A file that is damaged or over the budget counts as empty.
"""

from __future__ import annotations

import configparser
import os
import re
from contextlib import suppress
from fnmatch import fnmatchcase
from functools import cached_property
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
LINE_MAX = 300
INI_LINES_MAX = 1000
SAFE_NAME = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.-]{0,63}")
"""A name that may appear in a command: it needs no quotes, and is neither an option nor `..`."""
CI_FILES = (".github/workflows/*.y*ml", ".gitlab-ci.yml", ".circleci/config.yml", "azure-pipelines.yml")
UNRELATED_WORKFLOW = re.compile(r"/(release|publish|deploy|docs|bench|nightly|codspeed|fuzz)[^/]*$")
TASK_FILES = (
    "tox.ini", "Makefile", "justfile", "Justfile", "Taskfile.yml", "mise.toml", "scripts/check*", "scripts/lint*",
)  # fmt: skip


class CommandSteps(NamedTuple):
    """The setup and check commands for one language in one folder.

    Args:
        source: the name of the file that suggests them.
        setup: the commands that install the dependencies.
        check: the commands that a change must pass, in order.
        workspace: the folder in which the setup runs instead, because it has the shared lock file.
    """

    source: str
    setup: list[str]
    check: list[str]
    workspace: ProjectFolder | None = None


class BoundedReader:
    """Reads each file and folder of a checkout at most once, until the budget is spent."""

    def __init__(self, top: Path) -> None:
        self._top = Path(os.path.realpath(top))
        self._texts: dict[Path, str] = {}
        self._listings: dict[Path, list[str]] = {}
        self._bytes_left = TOTAL_BYTES_MAX
        self._entries_left = TOTAL_ENTRIES_MAX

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

    def ignores(self, name: str) -> bool:
        """Return whether a `.gitignore` here or above lists a folder by its name."""
        lines = {line for folder in (self, *self.parents) for line in folder.read(".gitignore").splitlines()}
        patterns = {name, f"/{name}", f"{name}/", f"/{name}/", f"**/{name}"}
        return bool(patterns & lines) and f"!{name}" not in lines

    def read(self, *patterns: str) -> str:
        """Return the joined text of the matching files."""
        return "\n".join(self._reader.read(self.path / name) for name in self.find(*patterns))

    def value(self, name: str, *keys: str) -> Any:
        """Return the value under nested keys of a JSON, TOML or INI file, or None."""
        if name not in self._documents:
            self._documents[name] = _parse(name, self.read(name))
        value = self._documents[name]
        for key in keys:
            value = value.get(key) if isinstance(value, dict) else None
        return value

    def table(self, name: str, *keys: str) -> dict[str, Any]:
        """Return the table under nested keys of a file. It is empty if the value is missing or has another type."""
        value = self.value(name, *keys)
        return value if isinstance(value, dict) else {}

    @cached_property
    def ci(self) -> str:
        """The text of the repository's CI files, without comments."""
        if self.parents:
            return self.parents[-1].ci
        names = [name for name in self.find(*CI_FILES) if not UNRELATED_WORKFLOW.search(name)]
        return _tidy(self.read(*names))

    @cached_property
    def automation(self) -> str:
        """The text of the CI files, and of task files such as a Makefile here or above, without comments."""
        inherited = self.parents[0].automation if self.parents else self.ci
        return f"{inherited}\n{_tidy(self.read(*TASK_FILES))}"

    def _match(self, path: Path, pattern: str) -> list[str]:
        if "*" in pattern:
            return [name for name in self._reader.list_names(path) if fnmatchcase(name, pattern)]
        return [pattern] if self._reader.exists(path / pattern) else []


def _tidy(text: str) -> str:
    """Remove comments and indentation, and shorten the lines so that patterns with `.*` stay cheap."""
    lines = text[:FILE_BYTES_MAX].replace("\\\n", " ").splitlines()
    return "\n".join(line.partition("#")[0].strip()[:LINE_MAX] for line in lines)


def _parse(name: str, text: str) -> Any:
    with suppress(ValueError, RecursionError, configparser.Error):
        if name.endswith(".json"):
            return msgspec.json.decode(text)
        if name.endswith(".toml"):
            return tomli.loads(text)
        # Long lines, and a default section that is copied into each other one, would take quadratic time.
        parser = configparser.RawConfigParser(strict=False, default_section="")
        parser.read_file(line[:LINE_MAX] for line in text.splitlines()[:INI_LINES_MAX])
        return {section: dict(parser[section]) for section in parser.sections()}
    return None
