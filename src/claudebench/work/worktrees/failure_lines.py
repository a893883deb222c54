"""Keeps the failures in a long output, whose end often has only passing tests and totals."""

from __future__ import annotations

import re

import msgspec

from claudebench.work.model import CHECK_BYTES_MAX, fit, keep_last_words, looks_like_failure

LINES_MAX = 20
LINE_BYTES_MAX = 200
ALL_LINES_BYTES_MAX = CHECK_BYTES_MAX // 2
SEARCHED_BYTES_MAX = 2_000  # of one line
FAILURE_WORDS = (b"not ok", b"fail", b"error", *(sign.encode() for sign in "✗✘✕✖"))
"""Each failure line has one of these. Most output has none, and then needs no search line by line."""
LAST_WORD = re.compile(r"(?<!\S)\S*\Z")
EARLIER_HEADING = "[ClaudeBench: selected lines from the earlier output]"
END_HEADING = "[ClaudeBench: the end of the output]"


class FailureLines:
    """The first lines of a program's output that look like failures."""

    def __init__(self) -> None:
        self._lines: list[str] = []

    def add(self, lines: bytes) -> None:
        """Search complete lines of plain text."""
        if len(self._lines) >= LINES_MAX:
            return
        lowered = lines.lower()
        if not any(word in lowered for word in FAILURE_WORDS):
            return
        for raw_line in lines.splitlines():
            text = _decode(raw_line)
            if looks_like_failure(text):
                self._keep(_shorten(text))

    def put_above(self, end: str) -> str:
        """Return the output's end below the failures that it lacks, in at most `CHECK_BYTES_MAX` bytes of JSON."""
        if not self._list_missing(end):
            return end
        # The lines take the place of the start of `end`, which can have further failures.
        shorter = keep_last_words(end, CHECK_BYTES_MAX - _size(_frame(self._lines)))
        return _frame(self._list_missing(shorter)) + shorter

    def _keep(self, line: str) -> None:
        has_room = len(self._lines) < LINES_MAX and _size(_frame([*self._lines, line])) <= ALL_LINES_BYTES_MAX
        if has_room and line not in self._lines:
            self._lines.append(line)

    def _list_missing(self, end: str) -> list[str]:
        present = {_shorten(_decode(line)) for line in end.encode().splitlines()}
        return [line for line in self._lines if line not in present]


def _decode(line: bytes) -> str:
    return line.strip()[:SEARCHED_BYTES_MAX].decode(errors="replace")


def _shorten(line: str) -> str:
    """Cut a long line between two words, because masking would not recognise half of a secret."""
    start = fit(line, LINE_BYTES_MAX)
    return line if start == line else LAST_WORD.sub("", start) + "..."


def _frame(lines: list[str]) -> str:
    return "\n".join([EARLIER_HEADING, *lines, END_HEADING, ""])


def _size(text: str) -> int:
    return len(msgspec.json.encode(text))
