"""Splits a diff's lines into spans for syntax colours and changed words. A line's spans always add up to its text."""

from __future__ import annotations

import json
import re
import subprocess
import sys
from itertools import groupby
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

import msgspec

from claudebench.work.review.diff.alignment import align

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from claudebench.work.review.diff.model import PatchFile, PatchHunk, PatchLine

LEXER_PROGRAM = Path(__file__).with_name("lexer_process.py")
LEXER_TIMEOUT_S = 20  # it limits its own CPU time, so this matters only on a stalled machine
LINE_LENGTH_MAX = 1_000  # a longer line stays plain
CHANGED_SHARE_MAX = 0.6  # a line that has changed more is a new line, and marks in it would be noise
WORD = re.compile(r"\w+|\s+|.")


class TextSpan(NamedTuple):
    """A part of a line. `token_class` is Pygments' short CSS class, such as `k` or `s2`, or '' for plain text."""

    text: str
    token_class: str = ""
    is_changed: bool = False


HunkSpans = list[list[TextSpan]]
"""The spans of each line of a hunk."""
LineTokens = list[tuple[str, int]]
"""The class and the length of each token of a line."""


class LexerInput(NamedTuple):
    """One side of a hunk."""

    path: str
    text: str
    line_number: int


def highlight(files: Sequence[PatchFile]) -> list[list[HunkSpans]]:
    """Return the spans for each hunk of each file. It waits for a process, so call it once, and in a thread."""
    sides = [side for file in files for hunk in file.hunks for side in _split_sides(file, hunk)]
    tokens = _run_lexers([side for side in sides if side.text])
    return [[_highlight_hunk(file, hunk, tokens) for hunk in file.hunks] for file in files]


def _split_sides(file: PatchFile, hunk: PatchHunk) -> tuple[LexerInput, LexerInput]:
    old = [line for line in hunk.lines if line.kind != "added"]
    new = [line for line in hunk.lines if line.kind != "deleted"]
    if all(line.kind == "same" for line in old):  # the context takes its colours from the new side
        old = []
    return LexerInput(file.old_path, _join(old), hunk.old_start), LexerInput(file.path, _join(new), hunk.new_start)


def _join(lines: list[PatchLine]) -> str:
    return "".join(f"{line.text}\n" if len(line.text) <= LINE_LENGTH_MAX else "\n" for line in lines)


def _run_lexers(sides: list[LexerInput]) -> dict[LexerInput, list[LineTokens]]:
    if not sides:
        return {}
    try:
        process = subprocess.run(  # noqa: S603 - the command is fixed
            [sys.executable, "-P", LEXER_PROGRAM],
            input=json.dumps(sides).encode(),
            capture_output=True,
            timeout=LEXER_TIMEOUT_S,
            check=False,
        )
        replies = msgspec.json.Decoder(list[LineTokens]).decode_lines(process.stdout)
    except (OSError, subprocess.TimeoutExpired, msgspec.DecodeError):
        return {}
    return dict(zip(sides, replies, strict=False))


def _highlight_hunk(file: PatchFile, hunk: PatchHunk, tokens: dict[LexerInput, list[LineTokens]]) -> HunkSpans:
    old_side, new_side = (iter(tokens.get(side, [])) for side in _split_sides(file, hunk))
    changed_columns = dict(_find_changed_words(hunk))
    spans = []
    for line in hunk.lines:
        line_tokens: LineTokens = []
        if line.kind != "added":
            line_tokens = next(old_side, [])
        if line.kind != "deleted":
            line_tokens = next(new_side, [])
        spans.append(_split_line(line.text, line_tokens, changed_columns.get(line, set())))
    return spans


def _split_line(text: str, tokens: LineTokens, changed_columns: set[int]) -> list[TextSpan]:
    if sum(length for _, length in tokens) != len(text):
        tokens = [("", len(text))]
    spans = []
    start = 0
    for token_class, length in tokens:
        columns = range(start, start + length)
        if changed_columns:
            for is_changed, run in groupby(columns, lambda column: column in changed_columns):
                spans.append(TextSpan("".join(text[column] for column in run), token_class, is_changed))
        else:
            spans.append(TextSpan(text[start : columns.stop], token_class))
        start = columns.stop
    return spans


def _find_changed_words(hunk: PatchHunk) -> Iterator[tuple[PatchLine, set[int]]]:
    """Yield the edited lines with their changed columns. Whole runs are compared, because words move between lines."""
    for _, run in groupby(hunk.lines, lambda line: line.kind == "same"):
        lines = [line for line in run if len(line.text) <= LINE_LENGTH_MAX]
        old = [line for line in lines if line.kind == "deleted"]
        new = [line for line in lines if line.kind == "added"]
        if old and new:
            matches = align(_split_words(old), _split_words(new))
            yield from _mark_words(old, kept={old_index for old_index, _ in matches})
            yield from _mark_words(new, kept={new_index for _, new_index in matches})


def _split_words(lines: list[PatchLine]) -> list[str]:
    return [word for line in lines for word in WORD.findall(line.text)]


def _mark_words(lines: list[PatchLine], kept: set[int]) -> Iterator[tuple[PatchLine, set[int]]]:
    index = 0
    for line in lines:
        columns: set[int] = set()
        changed_length = 0
        for word in WORD.finditer(line.text):
            is_between_changes = word[0] == " " and index - 1 not in kept and index + 1 not in kept
            if index not in kept or is_between_changes:
                columns.update(range(*word.span()))
                changed_length += len(word[0].strip())
            index += 1
        if changed_length <= CHANGED_SHARE_MAX * len("".join(line.text.split())):
            yield line, columns
