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
    """Return the same text for all spellings of a name."""
    return normalize("NFC", name.casefold())


def ignores_case(directory: str) -> bool:
    """Return whether the disk of an absolute directory ignores case. For an empty or missing one, its parent counts."""
    for _ in range(PARENTS_MAX):
        with suppress(OSError, ValueError), os.scandir(directory) as entries:
            for entry in islice(entries, ENTRIES_MAX):
                if entry.name.isascii() and entry.name != entry.name.swapcase():
                    return _is_same_file(directory, entry.name, entry.name.swapcase())
        directory = os.path.dirname(directory)
    return False


def stored_name(directory: str, name: str) -> str:
    """Return a name as its directory lists it. That of a missing file stays."""
    if name == name.swapcase() or _is_same_file(directory, name, name.swapcase()):  # else the disk distinguishes case
        folded = fold(name)
        with suppress(OSError, ValueError), os.scandir(directory) as entries:
            for entry in islice(entries, ENTRIES_MAX):
                if fold(entry.name) == folded and _is_same_file(directory, name, entry.name):
                    return entry.name
    return name


def stored_path(path: str) -> str:
    """Return an absolute path without symbolic links, and with each name as its directory lists it."""
    found = "/"
    for name in filter(None, os.path.realpath(path).split("/")):
        found = os.path.join(found, stored_name(found, name))
    return found


def _is_same_file(directory: str, name: str, other: str) -> bool:
    try:
        return os.path.samestat(os.lstat(f"{directory}/{name}"), os.lstat(f"{directory}/{other}"))
    except (OSError, ValueError):
        return False
