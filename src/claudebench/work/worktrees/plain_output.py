"""Turns what a program has written for a terminal into the plain text that the terminal would be left with."""

from __future__ import annotations

import re

LINE_BYTES_MAX = 64_000  # the start of a longer line is lost
LINE_RESTART = re.compile(rb"\x1b\[(?:[01]?G|2K)")  # to the first column, or erase the line
CONTROL = re.compile(
    rb"""
      \x1b \[ [0-?]* [ -/]* [@-~]             # colours, and the cursor
    | \x1b \] [^\x07\x1b\r\n]*                # a title or a link, without its terminator
    | \x1b [ -/]* [0-~]                       # such as a character set
    | [\x01-\x08\x0b\x0c\x0e-\x1f\x7f]
    """,
    re.VERBOSE,
)


class PlainOutput:
    """A program's output as it arrives. `tail` has at most `bytes_max` bytes of its last complete lines."""

    def __init__(self, bytes_max: int) -> None:
        self.tail = bytearray()
        self._bytes_max = bytes_max
        self._incomplete_line = b""

    def add(self, output: bytes) -> bytes:
        """Add a chunk, which can end anywhere. Return the plain text of the lines that it completes."""
        complete, line_break, rest = (self._incomplete_line + output).rpartition(b"\n")
        self._incomplete_line = rest[-LINE_BYTES_MAX:]
        lines = to_plain_text(complete + line_break)
        self.tail += lines
        del self.tail[: -self._bytes_max]
        return lines

    def finish(self) -> bytes:
        """Complete the last line, and return it as `add` does."""
        return self.add(b"\n") if self._incomplete_line else b""


def to_plain_text(output: bytes) -> bytes:
    """Remove control sequences, and keep only the last version of a line that was overwritten."""
    text = CONTROL.sub(b"", LINE_RESTART.sub(b"\r", output))
    if b"\r" not in text:
        return text
    return b"\n".join(map(_last_version, text.split(b"\n")))


def _last_version(line: bytes) -> bytes:
    return line.rstrip(b"\r ").rpartition(b"\r")[2] if b"\r" in line else line
