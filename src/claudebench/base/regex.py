"""Regular expressions of rules. RE2 searches in linear time, so no expression in a rules file can stall the guard.

The syntax has no look-around and no back-references: https://github.com/google/re2/wiki/Syntax
"""

from __future__ import annotations

import functools
import re
from typing import TYPE_CHECKING

import re2

if TYPE_CHECKING:
    from collections.abc import Iterable

CACHED_EXPRESSIONS_MAX = 2_000
MEMORY_MAX = 1 << 20  # bytes of one compiled expression
INSTRUCTION_WEIGHT = 4  # a search can take 15 ns for each instruction and character
ALTERNATIVE_INSTRUCTIONS_MAX = 1_000  # of one expression in a union
UNION_INSTRUCTIONS_MAX = 2_000  # a larger union takes ten times as long
_WITHOUT_ANCHOR = re.compile(r"([^\\^$\[]|\\[^AbBz]|\[\^?\]?[^\]]*\])*")
_measured: set[str] = set()  # expressions that are known to be fast


@functools.lru_cache(maxsize=CACHED_EXPRESSIONS_MAX)
def _compiled(pattern: str) -> re2._Regexp:
    options = re2.Options()
    options.max_mem = MEMORY_MAX
    options.log_errors = False
    options.never_capture = True  # groups cost time, and only the whole match is used
    return re2.compile(pattern, options)


def compiled_size(pattern: str) -> int:
    """Return the number of instructions of an expression.

    Raises:
        ValueError: the expression is invalid.
    """
    try:
        return int(_compiled(pattern).programsize)
    except re2.error as error:
        message = error.args[0]
        raise ValueError(message.decode() if isinstance(message, bytes) else str(message)) from None


def mark_measured(patterns: Iterable[str]) -> None:
    """Register expressions that were measured to be fast, so that a search with them is charged the minimum cost."""
    _measured.update(patterns)


def can_unite(pattern: str) -> bool:
    """Whether an expression is fast enough for `union`. Large ones are faster alone."""
    return pattern in _measured and compiled_size(pattern) <= ALTERNATIVE_INSTRUCTIONS_MAX


def has_anchor(pattern: str) -> bool:
    """Whether an expression can contain an anchor, such as `^`, which depends on the text around its match."""
    return _WITHOUT_ANCHOR.fullmatch(pattern) is None


def group(patterns: Iterable[str]) -> list[list[str]]:
    """Divide expressions into groups that are small enough for `union`."""
    groups: list[list[str]] = []
    size = UNION_INSTRUCTIONS_MAX  # so that the first expression starts a group
    for pattern in patterns:
        size += compiled_size(pattern)
        if size > UNION_INSTRUCTIONS_MAX:
            groups.append([])
            size = compiled_size(pattern)
        groups[-1].append(pattern)
    return groups


def union(patterns: Iterable[str]) -> str:
    """Return an expression that matches where one of these does. One search replaces many.

    It is also registered as fast, so the alternatives must pass `can_unite` or be known to be fast.
    """
    combined = "|".join(f"(?:{pattern})" for pattern in patterns)
    _measured.add(combined)
    return combined


def weight(pattern: str) -> int:
    """Return a search's worst-case cost per character. It grows with the compiled size, unless it was measured."""
    return 1 if pattern in _measured else INSTRUCTION_WEIGHT * int(_compiled(pattern).programsize)


def search(pattern: str, text: str) -> bool:
    """Whether the expression matches a part of the text."""
    return _compiled(pattern).search(text.encode("utf-8", "surrogatepass")) is not None


def find(pattern: str, text: str) -> str:
    """Return the first part of the text that the expression matches, or '' if there is none."""
    match = _compiled(pattern).search(text.encode("utf-8", "surrogatepass"))
    return match[0].decode("utf-8", "replace") if match else ""


def fullmatch(pattern: str, text: str) -> bool:
    """Whether the expression matches the whole text."""
    return _compiled(pattern).fullmatch(text.encode("utf-8", "surrogatepass")) is not None
