"""Filters for event types: `*` matches every type, `task.*` one kind, `task.created` one type."""

from __future__ import annotations

import re
from functools import lru_cache

from claudebench.errors import InvalidParams

PATTERN_REGEX = r"^(\*|[a-z][a-z0-9_]*(\.[a-z0-9_]+)*(\.\*)?)$(?!\n)"
LENGTH_MAX = 100
PATTERNS_MAX = 100
CACHED_TYPES_MAX = 1_000
_PATTERN = re.compile(PATTERN_REGEX)


class TypeFilter:
    """A set of valid patterns. `compile_filter` validates them and returns one shared object for equal sets."""

    def __init__(self, patterns: frozenset[str]) -> None:
        self.patterns = patterns
        self._prefixes = tuple(pattern[:-1] for pattern in patterns if pattern.endswith("*"))
        self._cache: dict[str, bool] = {}

    def match(self, type_: str) -> bool:
        matches = self._cache.get(type_)
        if matches is None:
            if len(self._cache) >= CACHED_TYPES_MAX:
                self._cache.clear()
            matches = type_ in self.patterns or type_.startswith(self._prefixes)
            self._cache[type_] = matches
        return matches


@lru_cache(maxsize=1_000)
def _shared_filter(patterns: frozenset[str]) -> TypeFilter:
    return TypeFilter(patterns)


def compile_filter(patterns: frozenset[str]) -> TypeFilter:
    """Validate the patterns and return their filter.

    Raises:
        InvalidParams: a pattern is malformed, or there are more than 100.
    """
    if len(patterns) > PATTERNS_MAX:
        raise InvalidParams(f"{len(patterns)} event patterns are too many: pass at most {PATTERNS_MAX}")
    for pattern in patterns:
        if len(pattern) > LENGTH_MAX or not _PATTERN.match(pattern):
            raise InvalidParams(f"{pattern[:LENGTH_MAX]!r} is not valid: a pattern is '*', 'task.*' or 'task.created'")
    return _shared_filter(patterns)
