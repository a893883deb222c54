"""Reads the edits in the parameters of file tools and in patches, and applies them to a text."""

from __future__ import annotations

import re
from typing import NamedTuple

from claudebench.agents.guard.agent_scripts.files import SCRIPT_CHARS_MAX, bounded
from claudebench.agents.guard.facts.tools import TEXT_FIELDS

EDITS_MAX = 100  # of one file in one call
_OLD_FIELDS = ("old_string", "oldString", "old_str", "oldText")
_NEW_FIELDS = (*TEXT_FIELDS, "newText")
_ALL_FIELDS = ("replace_all", "replaceAll", "allow_multiple", "expected_replacements")
_FILE_HEADER = re.compile(r"^(?:\*\*\* (Add|Update|Delete) File: |\+\+\+ (?:b/)?)([^\t\n]+).*\n?", re.MULTILINE)
_MOVE = re.compile(r"\*\*\* Move to: (.+)")
_HUNK_HEADER = re.compile(r"^(?:@@|--- ).*\n?", re.MULTILINE)


class TextEdit(NamedTuple):
    """A replacement of text in a file."""

    new: str
    old: str | None = None  # None replaces the whole file, and '' appends to it
    replaces_all: bool = False

    def apply(self, text: str) -> str:
        """Return the edited text. If the old part is not found, the new part is appended so that it is judged."""
        if self.old is None:
            return bounded(self.new)
        if self.old and self.old in text:
            count_max = SCRIPT_CHARS_MAX // (len(self.new) + 1) + 1  # bounds the size of the result
            return bounded(text.replace(self.old, self.new, count_max if self.replaces_all else 1))
        separator = "\n" if text and not text.endswith("\n") else ""
        return bounded(text + separator + self.new)


class FileEdits(NamedTuple):
    """The changes that a call makes to one file."""

    path: str
    edits: list[TextEdit]
    source: str = ""  # the file that is copied or moved to `path` before the edits


def read_tool_edits(params: dict[str, object]) -> list[TextEdit]:
    """Return the edits of a tool that writes one file."""
    listed = params.get("edits")
    edits = []
    for fields in listed[:EDITS_MAX] if isinstance(listed, list) else [params]:
        if not isinstance(fields, dict):
            continue
        new = _first_text(fields, _NEW_FIELDS)
        old = "" if "insert_line" in fields else _first_text(fields, _OLD_FIELDS)
        if new is not None:
            edits.append(TextEdit(new, old, replaces_all=any(map(fields.get, _ALL_FIELDS))))
    return edits


def _first_text(fields: dict[str, object], names: tuple[str, ...]) -> str | None:
    return next((text for text in map(fields.get, names) if isinstance(text, str)), None)


def read_patch(patch: str) -> list[FileEdits]:
    """Return the edits in a unified diff, or in the format of `apply_patch`."""
    parts = _FILE_HEADER.split(patch)
    files = []
    for action, path, body in zip(parts[1::3], parts[2::3], parts[3::3], strict=True):
        if action in ("Add", "Delete"):
            edits = [TextEdit(_side_of(body, "+"))]
        else:
            hunks = _HUNK_HEADER.split(body, maxsplit=EDITS_MAX)
            edits = [TextEdit(_side_of(hunk, "+"), _side_of(hunk, "-")) for hunk in hunks]
        move = _MOVE.match(body)
        files.append(FileEdits(move[1], edits, source=path) if move else FileEdits(path, edits))
    return files


def _side_of(hunk: str, sign: str) -> str:
    """Return the text of a hunk before (`-`) or after (`+`) the change."""
    return "".join([f"{line[1:]}\n" for line in hunk.splitlines() if line[:1] in (sign, " ", "")])
