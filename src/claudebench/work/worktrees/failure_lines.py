"""Keeps the failures in a long output, whose end often has only passing tests and totals."""

from __future__ import annotations

import re

import msgspec

from claudebench.work.model import VERDICT_SIGN, fit, keep_last_words, looks_like_failure, select_failures

LINES_MAX = 20
LINE_BYTES_MAX = 200
SEARCHED_BYTES_MAX = 2_000  # of one line
FAILURE_WORDS = (b"not ok", b"fail", b"error", *(sign.encode() for sign in "✗✘✕✖●\u00d7"))
"""Each failure line has one of these. Most output has none, and then needs no search line by line."""
LAST_WORD = re.compile(r"(?<!\S)\S*\Z")
EARLIER_HEADING = "[ClaudeBench: selected lines from the earlier output]"
END_HEADING = "[ClaudeBench: the end of the output]"


class FailureLines:
    """The first lines of a program's output that name a failed test, and the first that report an error."""

    def __init__(self) -> None:
        self._lines: list[str] = []
        self._verdict_count = 0

    def add(self, lines: bytes) -> None:
        """Search complete lines of plain text."""
        if self._verdict_count >= LINES_MAX:
            return
        lowered = lines.lower()
        if not any(word in lowered for word in FAILURE_WORDS):
            return
        for raw_line in lines.splitlines():
            text = _decode(raw_line)
            if looks_like_failure(text):
                self._keep(_shorten(text))

    def put_above(self, output: str, bytes_max: int) -> str:
        """Return the output's end below the failures that it lacks, in at most `bytes_max` bytes of JSON."""
        end = keep_last_words(output, bytes_max).strip()
        lines = self._select(bytes_max // 2)
        if not _list_missing(lines, end):
            return end
        # The lines take the place of the start of `end`, which can have further failures.
        shorter = keep_last_words(end, bytes_max - _size(_frame(lines)))
        return _frame(_list_missing(lines, shorter)) + shorter

    def _keep(self, line: str) -> None:
        is_verdict = bool(VERDICT_SIGN.search(line))
        count = self._verdict_count if is_verdict else len(self._lines)
        if count < LINES_MAX and line not in self._lines:
            self._lines.append(line)
            self._verdict_count += is_verdict

    def _select(self, bytes_max: int) -> list[str]:
        for count in range(LINES_MAX, 0, -1):
            lines = select_failures(self._lines, count)
            if _size(_frame(lines)) <= bytes_max:
                return lines
        return []


def excerpt_log(log: str, bytes_max: int) -> str:
    """Return the same excerpt of a complete log that a check's output gets while it arrives."""
    failures = FailureLines()
    failures.add(log.encode())
    return failures.put_above(log, bytes_max)


def _list_missing(lines: list[str], end: str) -> list[str]:
    present = {_shorten(_decode(line)) for line in end.encode().splitlines()}
    return [line for line in lines if line not in present]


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
