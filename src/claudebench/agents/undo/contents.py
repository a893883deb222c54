"""Saves and reads the contents of files.

A small file is compressed into the database, under its git blob id. The package `large` keeps the other files.
"""

from __future__ import annotations

import hashlib
import os
import stat
import zlib
from contextlib import suppress
from typing import TYPE_CHECKING

from claudebench.agents.undo.large.copier import LargeCopier
from claudebench.agents.undo.large.copying import open_regular, was_just_written
from claudebench.agents.undo.large.store import LargeStore
from claudebench.agents.undo.versions import (
    ABSENT,
    FORGOTTEN,
    UNSAVED,
    FileVersion,
    SeenFile,
    signature_of,
    size_in_id,
)

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from claudebench.agents.undo.database import SnapshotDatabase
    from claudebench.agents.undo.model import UndoLimits

COPIED_BYTES_MAX = 10_000_000  # a larger file is kept outside the database
_USED_CONTENTS = """SELECT content FROM files
    UNION ALL SELECT old_content FROM changes UNION ALL SELECT new_content FROM changes"""


class ContentStore:
    """The saved contents of a journal, by content id."""

    def __init__(self, journal: SnapshotDatabase, limits: UndoLimits) -> None:
        self._journal = journal
        self._limits = limits
        self.large = LargeStore(journal)
        self.copier = LargeCopier(journal, self.large, limits)
        self._unused_contents: set[bytes] = set()  # contents that are about to be deleted

    def save_file(self, path: bytes, status: os.stat_result | None, share: float) -> SeenFile:
        """Save the content of a file or symbolic link if possible, and return its signature and version.

        A large file only gets its content id here, and `copier` saves it later.
        """
        if status is None:
            return SeenFile(signature=0, version=ABSENT)
        mode = status.st_mode
        if path in self._journal.forgotten:
            return SeenFile(signature_of(status), FileVersion(mode, FORGOTTEN))

        content = UNSAVED
        is_large = status.st_size > COPIED_BYTES_MAX
        # A link suits git's index too: git replaces it often, but never writes to it in place.
        if stat.S_ISREG(mode) and (is_large or path.endswith(b"/.git/index")):
            content = self._save_large(path, may_copy=is_large)
        if content == UNSAVED and not is_large:
            data = _read_bytes(path, mode)
            if data is not None:
                content = self.save(data, share)

        # The signature 0 makes the next visit read the file again.
        is_recent = content != UNSAVED and was_just_written(status)
        signature = 0 if is_recent else signature_of(status)
        return SeenFile(signature, FileVersion(mode, content))

    def save(self, data: bytes, share: float = 1.0) -> bytes:
        """Store a content and return its id. Return UNSAVED if it is new and `share` of the size limit is used up."""
        content = hashlib.sha1(b"blob %d\0%b" % (len(data), data), usedforsecurity=False).digest()
        self._unused_contents.discard(content)  # an expiry in progress must not delete it now
        if not self._journal.read_value("SELECT 1 FROM contents WHERE id = ?", content):
            if not self._journal.has_room(share):
                return UNSAVED
            compressed = zlib.compress(data, level=1)
            self._journal.run("INSERT INTO contents VALUES (?, ?)", (content, compressed))
            self._journal.growth += len(compressed) / self._limits.bytes
        return content

    def _save_large(self, path: bytes, *, may_copy: bool) -> bytes:
        """Link a file or queue its copy, and return its content id. Return UNSAVED if neither is possible."""
        try:
            with open_regular(path) as source:
                content = self.large.identify(source)
                if self.large.link_if_immutable(path, source, content):
                    self._journal.growth += size_in_id(content) / self._limits.bytes
        except OSError:
            return UNSAVED
        if self.large.has(content):
            return content
        if not may_copy:
            return UNSAVED
        self.copier.is_due = True
        return content

    def has(self, version: FileVersion) -> bool:
        """Return whether a file version's content is saved."""
        if version.is_large:
            return self.large.has(version.content)
        return bool(self._journal.read_value("SELECT 1 FROM contents WHERE id = ?", version.content))

    def read(self, version: FileVersion) -> bytes | None:
        """Return a version's content, or None if it is large, unsaved, dropped to save space, or damaged."""
        compressed = self._journal.read_value("SELECT data FROM contents WHERE id = ?", version.content)
        with suppress(zlib.error):
            return zlib.decompress(compressed or b"")
        return None

    def remove_unused(self, dropped_contents: Iterable[bytes] = ()) -> Iterator[None]:
        """Delete the changes and contents that nothing refers to, and also `dropped_contents`.

        It yields after each content. A single transaction would delay tool calls, and need as much space as it frees.
        """
        self._journal.run("DELETE FROM changes WHERE id NOT IN (SELECT change FROM authors)")
        unused = self._journal.run(f"SELECT id FROM contents WHERE id NOT IN ({_USED_CONTENTS})")
        self._unused_contents.update(dropped_contents)
        self._unused_contents.update(content for (content,) in unused)
        while self._unused_contents:
            self._journal.run("DELETE FROM contents WHERE id = ?", (self._unused_contents.pop(),))
            yield
        self._journal.commit()
        self.copier.remove_unused()
        self._journal.commit()


def _read_bytes(path: bytes, mode: int) -> bytes | None:
    """Return a file's content or a symbolic link's target, or None if it is unreadable or too large to copy."""
    try:
        if stat.S_ISLNK(mode):
            return os.readlink(path)
        with open_regular(path) as source, open(source, "rb", closefd=False) as file:
            data = file.read(min(os.fstat(file.fileno()).st_size, COPIED_BYTES_MAX) + 1)
    except OSError:
        return None
    return data if data is not None and len(data) <= COPIED_BYTES_MAX else None
