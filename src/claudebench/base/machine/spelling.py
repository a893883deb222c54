"""Paths on disks that ignore case, such as the default of macOS, where `Shop/README.md` is also `shop/readme.md`.

macOS also treats the composed and the decomposed form of a letter such as `é` as equal.
"""

from __future__ import annotations

import os
from contextlib import suppress
from itertools import islice
from unicodedata import normalize

ENTRIES_MAX = 20_000  # of one directory
PARENTS_MAX = 100


def fold(name: str) -> str:
    """Normalise a name's case and Unicode form, so that equivalent spellings compare equal."""
    return normalize("NFC", name.casefold())


def ignores_case(directory: str) -> bool:
    """Return whether a directory's file system ignores case, by looking up one entry with its case swapped.

    If the directory is missing or has no suitable entry, its parent is tested instead.
    """
    for _ in range(PARENTS_MAX):
        with suppress(OSError, ValueError), os.scandir(directory) as entries:
            for entry in islice(entries, ENTRIES_MAX):
                if entry.name.isascii() and entry.name != entry.name.swapcase():
                    return _is_same_file(directory, entry.name, entry.name.swapcase())
        directory = os.path.dirname(directory)
    return False


def stored_name(directory: str, name: str) -> str:
    """Return a name in the spelling that its directory lists. A missing file's name is returned unchanged."""
    may_ignore_case = name == name.swapcase() or _is_same_file(directory, name, name.swapcase())
    if may_ignore_case:
        folded = fold(name)
        with suppress(OSError, ValueError), os.scandir(directory) as entries:
            for entry in islice(entries, ENTRIES_MAX):
                if fold(entry.name) == folded and _is_same_file(directory, name, entry.name):
                    return entry.name
    return name


def stored_path(path: str) -> str:
    """Return an absolute path without symbolic links, and with each name as its directory lists it."""
    resolved = "/"
    for name in filter(None, os.path.realpath(path).split("/")):
        resolved = os.path.join(resolved, stored_name(resolved, name))
    return resolved


def _is_same_file(directory: str, name: str, other: str) -> bool:
    try:
        return os.path.samestat(os.lstat(f"{directory}/{name}"), os.lstat(f"{directory}/{other}"))
    except (OSError, ValueError):
        return False
