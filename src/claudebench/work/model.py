"""What a worker records about the change of a task. Review reads it, in the terminal and on the dashboard."""

from __future__ import annotations

from typing import Literal, NamedTuple

import msgspec

from claudebench.worker.job import to_utf8

LANDED = "claudebench/landed"
DIFF_BYTES_MAX, CHECK_BYTES_MAX, SUMMARY_BYTES_MAX, FILES_BYTES_MAX = 24_000, 8_000, 8_000, 12_000
"""Limits in bytes of JSON. The metadata of a task can have 65,536."""


class Snapshot(NamedTuple):
    """All that is in a worktree, as a commit. The change is the difference from `base`, a landed commit."""

    base: str
    commit: str


class CheckResult(msgspec.Struct, frozen=True):
    """A run of the check. `output` is the end of what it printed."""

    state: Literal["passed", "failed", "unchecked"]
    command: str = ""
    seconds: float = 0
    output: str = ""


class FileChange(msgspec.Struct, frozen=True):
    """A file, with its numbers of added and deleted lines."""

    path: str
    added: int
    deleted: int


class CodeChange(msgspec.Struct, rename="camel", kw_only=True):
    """The latest change of a task, landed or not. It is stored as `metadata.change`.

    Args:
        commit: its commit on the landing branch; '' if it has not landed.
        files: the first of the `file_count` changed files. `added` and `deleted` count the lines of all.
        warnings: sentences about deleted or skipped tests and changed CI files.
        summary: what the agent wrote about its work.
        agent: the name of the program that made it, such as `claude`.
    """

    commit: str = ""
    files: list[FileChange] = []
    file_count: int = 0
    added: int = 0
    deleted: int = 0
    diff: str = ""
    is_diff_cut: bool = False
    warnings: list[str] = []
    check: CheckResult = CheckResult("unchecked")
    summary: str = ""
    agent: str = ""


def fit(text: str, bytes_max: int, *, keep_end: bool = False) -> str:
    """Return the start or the end of a text that the server accepts, with at most `bytes_max` bytes of JSON."""
    text = to_utf8(text)
    while (size := len(msgspec.json.encode(text))) > bytes_max:
        length = len(text) * bytes_max // size
        text = text[len(text) - length :] if keep_end else text[:length]
    return text
