"""Keeps the contents of large files in a folder beside the database, one file each.

A scan has no time to hash a large file. Its content id is therefore its *identity*: inode, size, mtime and a checksum
of a few blocks. The id exists before the copy does, and also if the file is never copied. A restored file has a new
identity, which an *alias* maps to the id of its content.

A user's file is cloned or copied. A hard link would be overwritten together with the file, and gzip refuses a file that
has one. Only git's objects and index are linked, because git never writes to them in place.
"""

from __future__ import annotations

import os
import re
import zlib
from contextlib import suppress
from typing import TYPE_CHECKING

from claudebench.agents.undo.large.copying import copy_file, open_regular
from claudebench.agents.undo.versions import HASH_BYTES, size_in_id

if TYPE_CHECKING:
    from collections.abc import Iterator

    from claudebench.agents.undo.database import SnapshotDatabase

SAMPLES = 8
SAMPLE_BYTES = 4_096
IS_LARGE = f"length(content) > {HASH_BYTES}"  # in SQL
_IMMUTABLE = re.compile(rb"/\.git/(index$|(lfs/|modules/.+/)?objects/)")
_SCHEMA = (
    "CREATE TABLE IF NOT EXISTS large_contents (id BLOB PRIMARY KEY, checksum INT)",
    "CREATE TABLE IF NOT EXISTS large_aliases (identity BLOB PRIMARY KEY, id BLOB)",
    f"CREATE INDEX IF NOT EXISTS large_files ON files (content) WHERE {IS_LARGE}",
)
_USES = f"""SELECT content FROM (SELECT content FROM files
    UNION ALL SELECT old_content FROM changes UNION ALL SELECT new_content FROM changes) WHERE {IS_LARGE}"""


class LargeStore:
    """The saved contents of large files, by content id."""

    def __init__(self, journal: SnapshotDatabase) -> None:
        self._journal = journal
        self._folder = os.fsencode(f"{journal.folder}/large")
        os.makedirs(self._folder, exist_ok=True)
        for statement in _SCHEMA:
            journal.run(statement)
        self._remove_leftovers()
        journal.commit()

    def identify(self, source: int) -> bytes:
        """Return the content id of an open file."""
        identity = _read_identity(source)
        return self._journal.read_value("SELECT id FROM large_aliases WHERE identity = ?", identity) or identity

    def has(self, content: bytes) -> bool:
        """Return whether a content is saved."""
        with suppress(FileNotFoundError):
            return os.lstat(self._path_of(content)).st_size == size_in_id(content)
        return False

    def measure(self) -> dict[bytes, int]:
        """Return the size of each content that takes up space. A link to a file that git still has takes none."""
        sizes = {}
        for content in self._list_saved():
            with suppress(FileNotFoundError):
                status = os.lstat(self._path_of(content))
                if status.st_nlink == 1:
                    sizes[content] = status.st_size
        return sizes

    def link_if_immutable(self, path: bytes, source: int, content: bytes) -> bool:
        """Save one of git's files, which is open as `source`, by a hard link. Return whether a link was made."""
        if not _IMMUTABLE.search(path):
            return False
        link = self._path_of(content)
        try:
            os.link(path, link, follow_symlinks=False)
        except OSError:  # it is saved already, or on another file system
            return False
        if not os.path.samestat(os.fstat(source), os.lstat(link)):  # git has replaced it just now
            os.unlink(link)
            return False
        self._register(content, checksum=None)
        return True

    def copy(self, source: int, content: bytes) -> Iterator[None]:
        """Save an open file. Yields after each chunk. Raises OSError if that fails, or if the file changes."""
        partial = self._path_of(content) + b".partial"
        checksum = None
        try:
            for checksum_so_far in copy_file(source, partial):
                checksum = checksum_so_far
                yield
            os.rename(partial, self._path_of(content))
            self._register(content, checksum)
        finally:
            with suppress(FileNotFoundError):
                os.unlink(partial)

    def restore(self, content: bytes, target: bytes) -> None:
        """Write a saved content to a new file. Raises OSError if that fails, or if the saved content is damaged."""
        with open_regular(self._path_of(content)) as source:
            checksums = list(copy_file(source, target))
        checksum = checksums[-1] if checksums else None
        # Copies are not synced to the disk, because tool calls would wait for that. A power cut can damage one.
        expected = self._journal.read_value("SELECT checksum FROM large_contents WHERE id = ?", content)
        if None not in (checksum, expected) and checksum != expected:
            raise OSError("its saved content is damaged")
        self._add_alias(target, content)
        self._journal.commit()  # after a crash, the next process must recognise the restored file

    def remove(self, content: bytes) -> None:
        """Delete a saved content."""
        self._journal.run("DELETE FROM large_contents WHERE id = ?", (content,))
        with suppress(FileNotFoundError):
            os.unlink(self._path_of(content))

    def list_used(self) -> set[bytes]:
        """Return the ids that a file or a change refers to."""
        return {content for (content,) in self._journal.run(_USES)}

    def keep_only(self, used: set[bytes]) -> None:
        """Delete all other contents and their aliases."""
        for content in self._list_saved() - used:
            self.remove(content)
        for identity, content in self._journal.run("SELECT identity, id FROM large_aliases").fetchall():
            if content not in used:
                self._journal.run("DELETE FROM large_aliases WHERE identity = ?", (identity,))

    def _path_of(self, content: bytes) -> bytes:
        return os.path.join(self._folder, b"_".join(content.split()))

    def _list_saved(self) -> set[bytes]:
        return {content for (content,) in self._journal.run("SELECT id FROM large_contents")}

    def _register(self, content: bytes, checksum: int | None) -> None:
        self._journal.run("REPLACE INTO large_contents VALUES (?, ?)", (content, checksum))

    def _add_alias(self, path: bytes, content: bytes) -> None:
        with open_regular(path) as file:
            self._journal.run("REPLACE INTO large_aliases VALUES (?, ?)", (_read_identity(file), content))

    def _remove_leftovers(self) -> None:
        """Delete the rows without a file and the files without a row, which a killed process leaves behind."""
        for content in self._list_saved():
            if not self.has(content):
                self.remove(content)
        known_paths = {self._path_of(content) for content in self._list_saved()}
        for entry in list(os.scandir(self._folder)):
            if entry.path not in known_paths:
                os.unlink(entry.path)


def _read_identity(source: int) -> bytes:
    status = os.fstat(source)
    # Inodes are reused, and `cp -p` and `tar` set the mtime, so two contents can have the same status.
    last_offset = max(status.st_size - SAMPLE_BYTES, 0)
    checksum = 0
    for sample in range(SAMPLES):
        offset = last_offset * sample // (SAMPLES - 1)
        checksum = zlib.crc32(os.pread(source, SAMPLE_BYTES, offset), checksum)
    # The padding makes the id longer than a hash. Without the ctime, it survives a rename or a change of mode.
    return b"%20d %d %d %08x" % (status.st_ino, status.st_size, status.st_mtime_ns, checksum)
