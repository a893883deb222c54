"""Remembers which files the check creates, to recognise them where an agent has run the check too.

A new file is left out of the commit, and deleted with its worktree, only if a passing check has created the same path.
Any other file lands, however much it resembles such output, and review names it among the change's new files.
"""

from __future__ import annotations

import asyncio
import json
import os
import re
from contextlib import suppress
from typing import TYPE_CHECKING

import msgspec

from claudebench.base.machine.files import open_regular
from claudebench.work.worktrees.directory import RECORDS

if TYPE_CHECKING:
    from pathlib import Path

    from claudebench.work.worktrees.directory import WorktreeDirectory

PATTERNS_MAX = 50_000
VARYING_PARTS = re.compile(
    r"""
      (?:(?<=/CMakeFiles/)|(?<=/Testing/Temporary/)).+          # CMake's own folders
    | [0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}               # a UUID
    | (?<=[-.])(?![a-z_-]{8})[\w-]{8}(?=\.(?:[cm]?js|css)\b)    # a bundler's hash, as in index-Bx3_kQzd.js
    | (?<![^\W_])(?=[a-f]*\d)[0-9a-f]{6,}(?![^\W_])             # a hexadecimal hash
    | \d{4,}(?:[-_:T]\d\d(?!\d))*                               # a time or a process id
    """,
    re.VERBOSE,
)
OUTPUT_NAME = re.compile(
    r"(?<![a-z])(build|dist|out|output|target|obj|bin|cover(age)?|(html|l)?cov|(test)?results?|reports?|junit|logs?"
    r"|te?mp|cache)(?![a-z])|\.(o|a|d|so|dylib|class|gcda|gcno|profraw)$",
    re.IGNORECASE,
)
"""Names of build output and reports. Other files that a check creates, such as lock files, may be meant to land."""
EXPECTED_RESULTS = re.compile(r"snap|golden|expected|approved|baseline|cassette|fixture|testdata", re.IGNORECASE)
SETTINGS_FILE = re.compile(r"\.(conf|cfg|ini|toml|ya?ml|lock)$")
"""Settings that a check may create if they are missing, whatever the rest of their name suggests."""
PROGRAM_HEADERS = (b"\x7fELF", b"\xcf\xfa\xed\xfe")  # Linux and macOS


class CheckOutput(msgspec.Struct):
    """The files that passing checks have created. A pattern is a path with `*` for its hashes and times.

    Args:
        patterns: the files of all checks, the latest first.
        unignored: the patterns of the latest check's build output and reports that git does not ignore.
    """

    patterns: list[str] = []
    unignored: set[str] = set()

    def select_reproducible(self, paths: list[str]) -> set[str]:
        """Return the paths that a check has created too."""
        known = set(self.patterns)
        return {path for path in paths if _pattern(path) in known}

    def is_left_out(self, name: str) -> bool:
        """Return whether a new file is build output or a report, which must not land."""
        return _pattern(name) in self.unignored


def read_check_output(files: WorktreeDirectory) -> CheckOutput:
    """Return what is known about the check of a worktree's repository."""
    try:
        return msgspec.convert(json.loads(_record_file(files).read_text()), CheckOutput)
    except (FileNotFoundError, ValueError):
        return CheckOutput()


async def record_check_output(files: WorktreeDirectory, untracked: list[str]) -> None:
    """Record what a check has just written at or below the untracked paths of the check worktree."""
    created = await asyncio.to_thread(lambda: {name: _list_created(files, name) for name in untracked})
    unignored = set()
    if any(created.values()):
        unignored = {file.path for file in await files.list_files("--exclude-standard")}
    await asyncio.to_thread(_save, files, created, unignored)


def _list_created(files: WorktreeDirectory, name: str) -> list[str]:
    included = set(files.record.included)
    return [path for path in files.walk_files(name) if not files.has_setup_stamp(path) and path not in included]


def _save(files: WorktreeDirectory, created: dict[str, list[str]], unignored: set[str]) -> None:
    patterns = [_pattern(path) for paths in created.values() for path in paths]
    patterns += read_check_output(files).patterns
    output = CheckOutput(list(dict.fromkeys(patterns))[:PATTERNS_MAX])
    for name, paths in created.items():
        if not _looks_like_output(files.path, name):
            continue
        for path in unignored.intersection(paths):
            if len(output.unignored) < PATTERNS_MAX:
                output.unignored.add(_pattern(path))
    temporary = _record_file(files).with_suffix(f".new-{files.path.name}")  # checks can end at the same time
    temporary.write_text(json.dumps(msgspec.to_builtins(output)))  # `json` accepts paths that are not UTF-8
    temporary.replace(_record_file(files))


def _looks_like_output(worktree: Path, name: str) -> bool:
    if EXPECTED_RESULTS.search(name) or SETTINGS_FILE.search(name):
        return False
    path = worktree / name
    has_output_name = bool(OUTPUT_NAME.search(path.name)) or name.startswith(("build/", "dist/"))
    return has_output_name or os.path.lexists(path / "CMakeCache.txt") or _is_program(path)


def _is_program(path: Path) -> bool:
    with suppress(OSError), open(path, "rb", opener=open_regular) as file:
        return file.read(4) in PROGRAM_HEADERS
    return False


def _pattern(path: str) -> str:
    return VARYING_PARTS.sub("*", path)


def _record_file(files: WorktreeDirectory) -> Path:
    return files.checkout.common_dir / RECORDS / "check-output"
