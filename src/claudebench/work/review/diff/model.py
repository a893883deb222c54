"""A parsed diff: files, hunks and lines. All text is raw, so escape it before showing it."""

from __future__ import annotations

import hashlib
import json
from dataclasses import dataclass, field
from typing import Literal, NamedTuple

LineKind = Literal["same", "added", "deleted"]
FileStatus = Literal["added", "deleted", "modified", "renamed"]
SIGNS: dict[LineKind, str] = {"same": " ", "added": "+", "deleted": "-"}


class PatchLine(NamedTuple):
    """A line of a hunk, without its sign. It has no number on the side that lacks it."""

    kind: LineKind
    old_number: int | None
    new_number: int | None
    text: str
    note: str = ""  # such as `No newline at end of file`


@dataclass(slots=True)
class PatchHunk:
    """Changed lines with their context. A side without lines starts at the number that its next line would have."""

    old_start: int
    new_start: int
    heading: str = ""  # usually the first line of the enclosing function
    lines: list[PatchLine] = field(default_factory=list)

    @property
    def header(self) -> str:
        """The hunk's first line in a diff, such as `@@ -3,7 +3,8 @@ def main():`."""
        old_range = _format_range(self.old_start, sum(line.kind != "added" for line in self.lines))
        new_range = _format_range(self.new_start, sum(line.kind != "deleted" for line in self.lines))
        return f"@@ -{old_range} +{new_range} @@ {self.heading}".rstrip()


@dataclass(slots=True, kw_only=True)
class PatchFile:
    """What one commit does to one file. The two paths differ only for a rename."""

    path: str
    old_path: str
    status: FileStatus = "modified"
    notes: list[str] = field(default_factory=list)  # what the hunks do not show, such as `Binary file`
    hunks: list[PatchHunk] = field(default_factory=list)
    commit_index: int = 0
    old_blob: str = ""
    blob: str = ""
    is_binary: bool = False
    is_cut: bool = False  # the end of the patch may be missing
    is_condensed: bool = False  # a repeated line appears once, with a note

    @property
    def is_follow_up(self) -> bool:
        """Whether the patch is from a later commit, which corrects the change's first one."""
        return self.commit_index > 0

    @property
    def has_all_lines(self) -> bool:
        """Whether the hunks have every changed line."""
        return not (self.is_binary or self.is_cut or self.is_condensed)

    @property
    def added(self) -> int:
        """The number of added lines in the hunks."""
        return sum(line.kind == "added" for hunk in self.hunks for line in hunk.lines)

    @property
    def deleted(self) -> int:
        """The number of deleted lines in the hunks."""
        return sum(line.kind == "deleted" for hunk in self.hunks for line in hunk.lines)

    @property
    def digest(self) -> str:
        """A hash of the patch without its context and line numbers, so that a rebase keeps it."""
        lines = [(line.kind, line.text, line.note) for hunk in self.hunks for line in hunk.lines if line.kind != "same"]
        unseen_content = "" if self.has_all_lines else self.blob
        content = json.dumps([self.old_path, self.path, self.status, self.notes, unseen_content, lines])
        return hashlib.sha256(content.encode()).hexdigest()[:32]


def _format_range(start: int, count: int) -> str:
    return f"{start},{count}" if count else f"{start - 1},0"
