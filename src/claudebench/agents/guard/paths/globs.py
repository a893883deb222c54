"""Globs with the syntax of a shell: `*`, `?`, `[abc]`, `[!abc]`. Matching takes linear time.

Globs that contain only text and `*` are compared as strings. Others are translated to RE2.
"""

from __future__ import annotations

import re
from functools import lru_cache
from typing import TYPE_CHECKING

from claudebench.base import regex

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

CACHED_GLOBS_MAX = 4_096
FIXED_SHIFT = 5  # one step for 2**5 string comparisons
PARTS_WEIGHT = 4  # cost per character of a glob such as "a*b*c", compared with an instruction of an expression
_SPECIAL = re.compile(r"[*?\[]")


class Globs:
    """A compiled list of globs, grouped by the cheapest way to compare them: exact, prefix, suffix, parts or RE2.

    Each match costs `fixed_cost`, plus `weight` per character. Callers charge them to the decision's budget.
    """

    def __init__(self, globs: tuple[str, ...]) -> None:
        """Group the globs by their cheapest test: equality, prefix, suffix, substrings or a regular expression."""
        self.has_globs = bool(globs)
        self._exact: set[str] = set()
        self._parts: list[list[str]] = []  # globs such as `a*b*c`, split at their stars
        starts: list[str] = []
        ends: list[str] = []
        for parts in (glob.split("*") for glob in globs if not needs_expression(glob)):
            match parts:
                case [text]:
                    self._exact.add(text)
                case [start, ""]:
                    starts.append(start)
                case ["", end]:
                    ends.append(end)
                case _:
                    self._parts.append(parts)
        self._starts = tuple(starts)
        self._ends = tuple(ends)
        self._part_starts = tuple(parts[0] for parts in self._parts)
        self._patterns = [(_SPECIAL.split(glob)[0], expression(glob)) for glob in globs if needs_expression(glob)]
        self.fixed_cost = (len(starts) + len(ends)) >> FIXED_SHIFT
        self.weight = PARTS_WEIGHT * len(self._parts) + sum(regex.weight(pattern) for _, pattern in self._patterns)

    def match(self, text: str) -> bool:
        """Whether one of the globs matches the whole text."""
        return (
            text in self._exact
            or text.startswith(self._starts)
            or text.endswith(self._ends)
            or (text.startswith(self._part_starts) and any(_has_parts(text, parts) for parts in self._parts))
            or (bool(self._patterns) and any(self._match_patterns(text)))
        )

    def _match_patterns(self, text: str) -> Iterator[bool]:
        """Yield whether each RE2 glob matches. Its literal prefix is compared first, because that is cheaper."""
        for start, pattern in self._patterns:
            yield text.startswith(start) and regex.fullmatch(pattern, text)


@lru_cache(maxsize=CACHED_GLOBS_MAX)
def globs_of(globs: tuple[str, ...]) -> Globs:
    """Return compiled globs from a cache."""
    return Globs(globs)


def matches_name(filters: list[str], names: Iterable[str]) -> bool:
    """Whether the last part of a filter such as `**/*.py` or `{a,b}` matches one of the names."""
    parts = (part.rstrip("/").rpartition("/")[2] for glob in filters for part in re.split("[{, }]", glob))
    return any(map(globs_of(tuple(parts)).match, names))


def _has_parts(text: str, parts: list[str]) -> bool:
    """Whether the text starts with the first part, ends with the last one, and has the others in order between."""
    first, *middle, last = parts
    end = len(text) - len(last)
    if not text.startswith(first) or not text.endswith(last) or end < len(first):
        return False
    position = len(first)
    for part in middle:
        position = text.find(part, position, end)
        if position == -1:
            return False
        position += len(part)
    return True


def escape(path: str) -> str:
    """Return a glob that matches only this text."""
    return _SPECIAL.sub(r"[\g<0>]", path)


def needs_expression(glob: str) -> bool:
    """Whether a glob contains more than text and `*`."""
    return "?" in glob or "[" in glob


def expression(glob: str) -> str:
    """Translate a glob to a regular expression."""
    translated = ["(?s)"]
    position = 0
    while position < len(glob):
        end = _class_end(glob, position)
        if end:
            translated.append(_class(glob[position + 1 : end - 1]))
            position = end
        else:
            char = glob[position]
            translated.append({"*": ".*", "?": "."}.get(char) or _escaped(char))
            position += 1
    return "".join(translated)


def _class_end(glob: str, start: int) -> int:
    """Return the end of a character class that starts here, or 0. A bracket that is never closed is plain text."""
    if glob[start] != "[":
        return 0
    first = start + 2 if glob[start + 1 : start + 2] == "!" else start + 1
    return glob.find("]", first + 1) + 1  # the first character may itself be `]`


def _class(body: str) -> str:
    """Translate the text between a glob's brackets, such as `!a-z`, to a character class of RE2."""
    chars = body.removeprefix("!")
    translated = []
    position = 0
    while position < len(chars):
        range_end = chars[position + 2 : position + 3] if chars[position + 1 : position + 2] == "-" else ""
        start = _escaped(chars[position])
        translated.append(f"{start}-{_escaped(range_end)}" if range_end else start)
        position += 3 if range_end else 1
    return f"[{'^' if body.startswith('!') else ''}{''.join(translated)}]"


def _escaped(char: str) -> str:
    """Return a character as an RE2 literal. ASCII other than letters and digits becomes a hexadecimal escape."""
    return char if char.isalnum() or not char.isascii() else f"\\x{{{ord(char):x}}}"
