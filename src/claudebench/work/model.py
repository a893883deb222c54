"""What a worker records about a task's change. Review reads it, in the terminal and on the dashboard."""

from __future__ import annotations

from typing import Literal, NamedTuple, TypedDict

import msgspec

from claudebench.worker.job import to_utf8

LANDED = "claudebench/landed"
"""The landing branch, on which the merge queue collects changes."""

# Limits in bytes of JSON. Together they must fit into a task's metadata, which can have 65,536.
DIFF_BYTES_MAX = 24_000
CHECK_BYTES_MAX = 8_000
SUMMARY_BYTES_MAX = 8_000
FILES_BYTES_MAX = 12_000


class Feedback(TypedDict, total=False):
    """The reason why a change came back to its agent. Programs receive it as part of the task's JSON."""

    kind: Literal["conflict", "check failed"]
    text: str  # instructions for the agent
    files: list[str]  # the files with conflicts
    output: str  # the end of the check output


class RoundState(msgspec.Struct, omit_defaults=True):
    """How far a task has come in its worktree. It is saved on disk, so that a later attempt can continue there.

    Args:
        agent: the name of the program that ran last.
        conversation: the id with which that program's conversation can be resumed.
        summary: the agent's summary while its change waits to land. None if the agent has to run first.
        request: the task's text and description at the time when the agent finished.
        feedback: why the change came back; empty if it has not.
        failures: the number of rounds that ended with a failed check or with leftover conflict markers.
        is_landing: whether the landing branch was about to move to this worktree's change.
    """

    agent: str = ""
    conversation: str = ""
    summary: str | None = None
    request: str = ""
    feedback: Feedback = {}
    failures: int = 0
    is_landing: bool = False

    @property
    def is_ready_to_land(self) -> bool:
        """Whether the agent has finished, so that an attempt after a crash need not run it again."""
        return self.summary is not None


class Snapshot(NamedTuple):
    """The content of a worktree, as a commit. The task's change is the difference from `base`, a landed commit."""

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
    """Truncate a text to valid UTF-8 that takes at most `bytes_max` bytes as JSON. Keep its start, or its end."""
    text = to_utf8(text)
    while (size := len(msgspec.json.encode(text))) > bytes_max:
        length = len(text) * bytes_max // size  # an estimate, because characters differ in size
        text = text[len(text) - length :] if keep_end else text[:length]
    return text
