"""Splits a program's output into lines, in bounded memory.

An agent prints each event as one line of JSON. An event with a screenshot has several megabytes, nearly all in one or
two strings. Such strings are removed while they arrive, so the event stays valid JSON and keeps its other fields.
"""

from __future__ import annotations

import re
from codecs import getincrementaldecoder

LINE_CHARACTERS_MAX = 1_048_576
STRING_CHARACTERS_MAX = 100_000
OMITTED = "[ClaudeBench: too long to store]"
_STRING_CONTENT = re.compile(r'(?>(?:[^"\\]++|\\.)*)')
_UNTIL_OPEN_STRING = re.compile(rf'(?>(?:[^"]++|"{_STRING_CONTENT.pattern}")*)')


class PlainLine:
    """A line of text that has not ended yet."""

    def __init__(self) -> None:
        self.text = ""

    def extend(self, piece: str) -> None:
        """Add the next part of the line."""
        self.text += piece

    def __str__(self) -> str:
        return self.text


class EventLine:
    """A line of JSON that has not ended yet. If it is too long even without its long strings, all of it is omitted."""

    def __init__(self) -> None:
        self._text = ""
        self._open_string = ""  # from its opening quote
        self._is_string_omitted = False

    def extend(self, piece: str) -> None:
        """Add the next part of the line."""
        if len(self._text) > LINE_CHARACTERS_MAX:
            return
        piece = self._open_string + piece
        if self._is_string_omitted:
            piece = _without_first_content(piece)
            if not piece.startswith('""'):  # the string continues
                self._open_string = piece
                return
            piece = f'"{OMITTED}{piece[1:]}'
        complete = _match_start(_UNTIL_OPEN_STRING, piece)
        self._text += complete
        self._open_string = piece[len(complete) :]
        self._is_string_omitted = len(self._open_string) > STRING_CHARACTERS_MAX

    def __str__(self) -> str:
        if len(self._text) > LINE_CHARACTERS_MAX:
            return OMITTED
        return self._text + (OMITTED if self._is_string_omitted else self._open_string)


class LineSplitter:
    """Turns chunks of output into lines. A plain line of more than `LINE_CHARACTERS_MAX` becomes several."""

    def __init__(self) -> None:
        self._decode = getincrementaldecoder("utf-8")(errors="replace").decode
        self._line: PlainLine | EventLine | None = None

    def add(self, output: bytes) -> list[str]:
        """Add a chunk, which can end within a line or a character. Return the lines that it completes."""
        *ended, rest = self._decode(output).split("\n")
        lines = []
        for piece in ended:
            self._extend(piece)
            lines += self.finish() or [""]
        self._extend(rest)
        if isinstance(self._line, PlainLine) and len(self._line.text) > LINE_CHARACTERS_MAX:
            lines += self.finish()
        return lines

    def finish(self) -> list[str]:
        """End the current line, and return it if there is one."""
        lines = [str(self._line)] if self._line else []
        self._line = None
        return lines

    def _extend(self, piece: str) -> None:
        if not piece:
            return
        if not self._line:
            self._line = EventLine() if piece.startswith("{") else PlainLine()
        self._line.extend(piece)


def _without_first_content(text: str) -> str:
    """Empty the string with which a text begins. A backslash at the end stays, because it escapes what follows."""
    content = _match_start(_STRING_CONTENT, text[1:])
    return '"' + text[1 + len(content) :]


def _match_start(pattern: re.Pattern[str], text: str) -> str:
    match = pattern.match(text)
    return match[0] if match else ""
