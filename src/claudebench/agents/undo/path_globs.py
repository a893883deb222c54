"""Matches changed paths against the globs that a tool call is known to write."""

from __future__ import annotations

import os
import re
from fnmatch import fnmatchcase
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

WILDCARD_GLOBS_MAX = 50  # of one call; each is compared with each change


def resolve_globs(globs: Iterable[str]) -> set[bytes]:
    """Return absolute globs with their symbolic links resolved. A final link stands for itself and its target."""
    resolved = set()
    for glob in globs:
        path = glob.removesuffix("/**")
        directory, name = os.path.split(path)
        resolved.add(os.path.join(os.path.realpath(directory), name) + glob[len(path) :])
        if path == glob:
            resolved.add(os.path.realpath(path))
    return set(map(os.fsencode, resolved))


class PathGlobs:
    """Matches absolute paths. `*` stays within one name, and `**` stands for any number of names."""

    def __init__(self, globs: set[bytes]) -> None:
        # Each glob also counts literally, because `app/[id]/page.tsx` is a usual file name.
        self._literals = globs
        self._trees = tuple(glob.removesuffix(b"**") for glob in globs if glob.endswith(b"/**"))
        with_wildcards = sorted(glob for glob in globs if re.search(rb"[*?\[]", glob.removesuffix(b"/**")))
        self._patterns = [glob.split(b"/") for glob in with_wildcards[:WILDCARD_GLOBS_MAX]]

    def match(self, path: bytes) -> bool:
        """Return whether one of the globs matches a path."""
        if path in self._literals or (path + b"/").startswith(self._trees):
            return True
        names = path.split(b"/")
        return any(_match_names(names, pattern) for pattern in self._patterns)


def _match_names(names: Sequence[bytes], pattern: Sequence[bytes]) -> bool:
    """Match without backtracking, by tracking how many names the pattern's parts can have consumed."""
    positions = {0}
    for part in pattern:
        if part == b"**":
            positions = set(range(min(positions), len(names) + 1))
        else:
            remaining = positions - {len(names)}
            positions = {index + 1 for index in remaining if names[index] == part or fnmatchcase(names[index], part)}
        if not positions:
            return False
    return len(names) in positions
