"""The versions of a path, and the signature that reveals a new one without reading the file."""

from __future__ import annotations

import os
import stat
from typing import NamedTuple

# Markers that are stored instead of a content id.
LISTED = b""  # a directory whose entries are in the journal
UNSAVED = b"?"  # not read yet, unreadable, or over the size limit; x'3f' in SQL
EXCLUDED = b"-"  # a directory that is never saved, such as node_modules
LEFT_OUT = b">"  # an ignored directory over its limit, of which only named files are known; x'3e' in SQL
FORGOTTEN = b"!"  # erased by `undo forget`; x'21' in SQL
HASH_BYTES = 20  # the length of a copied content's id; a large file's id is longer


class FileVersion(NamedTuple):
    """One version of a path: its type and permissions (`st_mode`), and a content id or a marker such as UNSAVED."""

    mode: int
    content: bytes

    @property
    def is_directory(self) -> bool:
        return stat.S_ISDIR(self.mode)

    @property
    def is_copied(self) -> bool:
        """Whether the content was saved as a copy in the database."""
        return len(self.content) == HASH_BYTES

    @property
    def is_large(self) -> bool:
        """Whether the content belongs outside the database. `ContentStore.has` shows whether it is saved there."""
        return len(self.content) > HASH_BYTES

    @property
    def large_bytes(self) -> int:
        """The size of a large content, even if it is not saved. It is 0 for any other content."""
        return size_in_id(self.content) if self.is_large else 0


ABSENT = FileVersion(mode=0, content=b"")
"""The version of a path that does not exist."""


class SeenFile(NamedTuple):
    """A path as the scanner last saw it."""

    signature: int  # a hash of its `stat` result; 0 makes the next scan read the file again
    version: FileVersion


def size_in_id(content: bytes) -> int:
    """Return the size in bytes that a large file's content id states."""
    return int(content.split()[1])


def signature_of(status: os.stat_result) -> int:
    """Return a hash of a file's metadata, which reveals a change without reading the file."""
    return hash((status.st_size, status.st_mtime_ns, status.st_ctime_ns, status.st_ino, status.st_mode))


def read_status(path: bytes) -> os.stat_result | None:
    """Return a path's `lstat` result, or None if it is missing or is a pipe, socket or device."""
    try:
        status = os.lstat(path)
    except (FileNotFoundError, NotADirectoryError):
        return None
    return status if stat.S_IFMT(status.st_mode) in (stat.S_IFREG, stat.S_IFDIR, stat.S_IFLNK) else None
