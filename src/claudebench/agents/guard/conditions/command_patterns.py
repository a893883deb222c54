"""Patterns of whole commands, such as `npm publish` or `kubectl delete pod *`.

`*` stands for a name: letters, digits and `.`, `_`, `+`, `-`. It covers no option, no path and no variable, so that a
pattern never covers more than it shows.
"""

from __future__ import annotations

import re
import shlex
from collections import defaultdict
from functools import lru_cache
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

CACHED_PATTERNS_MAX = 1_000
DIFFERENT_NAMES_MIN = 3  # before `*` replaces them
_NAME = re.compile(r"\w[\w.+-]*", re.ASCII)
_ENDS_WITH_NAME = re.compile(r"((?:.*[/:@=])?)(\w[\w.+-]*)", re.ASCII | re.DOTALL)
_NOT_LITERAL = re.compile(r"[*?\[\x00\x01]")


def check_pattern(pattern: str) -> None:
    """Check the text of a pattern.

    Raises:
        ValueError: it is empty, has an open quote, or a word with more than one `*`.
    """
    words = _words_of(pattern)
    if not words:
        raise ValueError("a pattern is empty")
    if any(word.count("*") > 1 for word in words):
        raise ValueError(f"{pattern!r} has a word with more than one '*'")


def matches_pattern(pattern: str, words: Sequence[str]) -> bool:
    """Whether a command consists of exactly the words of a pattern."""
    expected = _words_of(pattern)
    return len(expected) == len(words) and all(map(_matches_word, expected, words))


def _matches_word(expected: str, word: str) -> bool:
    """Whether a word matches one word of a pattern, in which a single `*` may stand for a name."""
    start, star, end = expected.partition("*")
    if not star:
        return word == expected
    name = word[len(start) : len(word) - len(end)]
    return word.startswith(start) and word.endswith(end) and _NAME.fullmatch(name) is not None


@lru_cache(maxsize=CACHED_PATTERNS_MAX)
def _words_of(pattern: str) -> tuple[str, ...]:
    return tuple(shlex.split(pattern))


def exact_patterns(commands: Iterable[Sequence[str]]) -> list[str]:
    """Return patterns that cover some commands and no others. Those with globs or unknown text are left out."""
    return sorted({shlex.join(command) for command in commands if not any(map(_NOT_LITERAL.search, command))})


def wider_patterns(patterns: Iterable[str]) -> list[str]:
    """Generalise exact patterns: `*` replaces a word for which at least `DIFFERENT_NAMES_MIN` different names occur."""
    by_shape: dict[tuple[str, ...], set[tuple[str, ...]]] = defaultdict(set)
    for command in map(_words_of, patterns):
        # Commands can be merged if they have the same length, and the same options at the same positions.
        shape = tuple(word if word.startswith("-") else "" for word in command)
        by_shape[shape].add(command)
    return [pattern for alike in by_shape.values() for pattern in _patterns_of(sorted(alike))]


def _patterns_of(alike: list[tuple[str, ...]]) -> list[str]:
    """Return one pattern for commands of the same shape, or an exact pattern for each if they cannot be merged."""
    merged = [_merge(column) for column in zip(*alike, strict=True)]
    if None in merged:
        return [shlex.join(command) for command in alike]
    return [" ".join(word for word in merged if word is not None)]


def _merge(words: tuple[str, ...]) -> str | None:
    """Return one pattern for the words at a position, or None if they differ in more than a name."""
    different = set(words)
    if len(different) == 1:
        return shlex.quote(words[0])
    matches = map(_ENDS_WITH_NAME.fullmatch, different)
    prefixes = {match[1] if match else None for match in matches}  # `pod/` in `pod/web`
    if len(prefixes) > 1 or None in prefixes or len(different) < DIFFERENT_NAMES_MIN:
        return None
    prefix = prefixes.pop()
    return f"{shlex.quote(prefix)}*" if prefix else "*"
