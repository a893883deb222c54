"""Reads the names of a checkout's tracked files from git's index, whose format is described in gitformat-index(5).

Dulwich decodes every field of every entry, which takes seconds in a large checkout. A tool call waits for this.
"""

from __future__ import annotations

import os
import re
from contextlib import suppress
from functools import lru_cache
from typing import TYPE_CHECKING

from claudebench.agents.undo.versions import signature_of
from claudebench.base.machine.repository import CONFIG_BYTES, SMALL_FILE_BYTES, find_git_directory

if TYPE_CHECKING:
    from collections.abc import Iterator

INDEX_BYTES_MAX = 64_000_000
NAME_BYTES_MAX = 4_096
# Projects track these files only to keep an otherwise ignored folder in the repository.
PLACEHOLDERS = (b"/.gitkeep", b"/.keep", b"/.gitignore")
_HEADER_BYTES = 12
_STAT_BYTES = 40
_HAS_MORE_FLAGS = 0x40
_COMPRESSED_VERSION = 4
_USES_SHA256 = re.compile(rb"objectformat ?= ?sha256", re.IGNORECASE)


def read_regular_file(path: bytes, bytes_max: int) -> bytes:
    """Return the start of a file, or b'' if it is unreadable or not a regular file."""
    if not os.path.isfile(path):
        return b""
    # Without O_NONBLOCK, this would wait for ever if a pipe has just replaced the file.
    with suppress(OSError), open(os.open(path, os.O_RDONLY | os.O_NONBLOCK), "rb") as file:
        return file.read(min(os.fstat(file.fileno()).st_size, bytes_max)) or b""
    return b""


def read_git_file(checkout: bytes, name: bytes) -> bytes:
    """Return the start of a file that a repository's worktrees share, such as `config`, or b''."""
    with suppress(OSError):
        if git_dir := find_git_directory(os.fsdecode(checkout)):
            return read_regular_file(os.path.join(os.fsencode(git_dir), name), CONFIG_BYTES)
    return b""


class IndexNames:
    """The files in a checkout's index, and their directories. The index is read on demand, and again if it changes."""

    def __init__(self, checkout: bytes, index: bytes) -> None:
        self._checkout = checkout
        self._index = index
        self._signature = 0
        self._hashes: set[int] = set()  # of the relative paths, which would take more memory

    def __contains__(self, path: bytes) -> bool:
        try:
            signature = signature_of(os.stat(self._index))
        except (OSError, ValueError):  # ValueError: the pointer contains a null character
            return False
        if signature != self._signature:
            self._signature = signature
            self._read()
        return hash(path[len(self._checkout) + 1 :]) in self._hashes

    def _read(self) -> None:
        self._hashes.clear()
        id_bytes = 32 if _USES_SHA256.search(read_git_file(self._checkout, b"config")) else 20
        index = read_regular_file(self._index, INDEX_BYTES_MAX)
        remaining_bytes = INDEX_BYTES_MAX  # a forged index can imply far more names than it contains
        with suppress(IndexError, ValueError):  # the index is damaged or cut off
            for name in _list_names(index, id_bytes):
                remaining_bytes -= len(name)
                if remaining_bytes < 0 or len(name) > NAME_BYTES_MAX:
                    return
                path = b"" if name.endswith(PLACEHOLDERS) else name
                while path and hash(path) not in self._hashes:
                    self._hashes.add(hash(path))
                    path = path.rpartition(b"/")[0]
                    remaining_bytes -= len(path)


_open_index = lru_cache(maxsize=16)(IndexNames)  # a change of the ignore rules must not make it read the index again


def find_index(checkout: bytes) -> IndexNames:
    """Return the names in a checkout's index."""
    pointer = read_regular_file(checkout + b"/.git", SMALL_FILE_BYTES)  # in a linked worktree or a submodule
    git_dir = pointer.removeprefix(b"gitdir:").strip() or b".git"
    return _open_index(checkout, os.path.join(checkout, git_dir, b"index"))


def _list_names(index: bytes, id_bytes: int) -> Iterator[bytes]:
    version = int.from_bytes(index[4:8])
    count = int.from_bytes(index[8:12])
    entry = _HEADER_BYTES
    name = b""
    for _ in range(count):
        flags = entry + _STAT_BYTES + id_bytes
        start = flags + (4 if index[flags] & _HAS_MORE_FLAGS else 2)
        if version == _COMPRESSED_VERSION:
            # A number of one or two bytes states how much of the previous name's end is replaced.
            replaced = index[start]
            if replaced & 0x80:
                start += 1
                replaced = ((replaced & 0x7F) + 1) * 0x80 + index[start]
            end = index.index(0, start + 1)
            name = name[: len(name) - replaced] + index[start + 1 : end]
            entry = end + 1
        else:
            end = index.index(0, start)
            name = index[start:end]
            entry += (end - entry) // 8 * 8 + 8  # null bytes pad the entry to a multiple of eight
        yield name
