"""Saves and reads the contents of files."""

from __future__ import annotations

import hashlib
import os
import stat
import zlib
from contextlib import suppress
from time import time, time_ns
from typing import TYPE_CHECKING

from claudebench.undo.model import FIRST_SCAN_SHARE, KEPT_S, UndoLimits
from claudebench.undo.versions import ABSENT, FORGOTTEN, HASH_BYTES, UNSAVED, FileVersion, SeenFile, signature_of

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from claudebench.undo.journal import Journal

COPIED_BYTES_MAX = 10_000_000  # a larger file is kept by a hard link
SECOND_NS = 10**9
TICK_NS = 20 * 10**6  # the assumed resolution of file timestamps that have fractions of a second
_USED_CONTENTS = """SELECT content FROM files
    UNION ALL SELECT old_content FROM changes UNION ALL SELECT new_content FROM changes"""


class ContentStore:
    """The saved contents of a journal, by content id."""

    def __init__(self, journal: Journal, limits: UndoLimits) -> None:
        self._journal = journal
        self._limits = limits
        self._links_folder = f"{journal.folder}/links"
        os.makedirs(self._links_folder, exist_ok=True)
        self._unused_contents: set[bytes] = set()  # contents that are about to be deleted

    def save_file(self, path: bytes, status: os.stat_result | None, share: float) -> SeenFile:
        """Save the content of a file or symbolic link if possible, and return its signature and version."""
        if status is None:
            return SeenFile(signature=0, version=ABSENT)
        mode = status.st_mode
        if path in self._journal.forgotten:
            return SeenFile(signature_of(status), FileVersion(mode, FORGOTTEN))

        content = UNSAVED
        is_large = status.st_size > COPIED_BYTES_MAX
        # A link suits git's index too: git replaces it often, but never writes to it in place.
        if stat.S_ISREG(mode) and (is_large or path.endswith(b"/.git/index")):
            content = self.link(path, status)
        if content == UNSAVED and not is_large:
            data = _read_bytes(path, mode)
            if data is not None:
                content = self.save(data, share)

        # A second write within one tick of the file system's clock could leave the signature unchanged. A file that
        # was just written therefore gets the signature 0, which makes the next visit read it again.
        has_subsecond_times = status.st_ctime_ns % SECOND_NS != 0
        tick_ns = TICK_NS if has_subsecond_times else 2 * SECOND_NS
        is_recent = content != UNSAVED and time_ns() - status.st_ctime_ns < tick_ns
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

    def link(self, path: bytes, status: os.stat_result) -> bytes:
        """Keep a file by a hard link and return its content id. Return UNSAVED on failure, as across file systems."""
        link = f"{self._links_folder}/{status.st_ino}"
        with suppress(OSError):  # the link may already exist
            os.link(path, link, follow_symlinks=False)
            self._journal.growth += status.st_size / self._limits.bytes
        if os.path.lexists(link) and os.path.samestat(status, os.lstat(link)):
            return _link_content_id(status)
        return UNSAVED

    def read(self, version: FileVersion) -> bytes | None:
        """Return a version's content, or None if it was never copied, was dropped to save space, or is damaged."""
        compressed = self._journal.read_value("SELECT data FROM contents WHERE id = ?", version.content)
        with suppress(zlib.error):
            return zlib.decompress(compressed or b"")
        return None

    def find_link(self, version: FileVersion) -> tuple[str, bool]:
        """Return the path of a version's hard link ('' if it has expired), and whether its content is unchanged."""
        path = f"{self._links_folder}/{_inode_of(version.content)}"
        with suppress(FileNotFoundError):
            return path, _link_content_id(os.lstat(path)) == version.content
        return "", False

    def remove_excess_links(self) -> None:
        """Remove hard links to deleted files, oldest first, until the rest fit into the size limit.

        The last version of a recently deleted file is removed only if the disk is full.
        """
        # SQLite takes `old_content` from the row with the highest id. Only hard links have such long content ids.
        query = f"SELECT old_content, max(id) FROM changes WHERE length(old_content) > {HASH_BYTES} GROUP BY path"
        last_version_inodes = {_inode_of(content) for content, _ in self._journal.run(query)}
        # A link takes up space only after the original file was deleted. Its ctime is the time of that deletion.
        deleted_files = [entry.stat() for entry in os.scandir(self._links_folder) if entry.stat().st_nlink == 1]
        used_bytes = self._journal.size + sum(status.st_size for status in deleted_files)
        excess_bytes = used_bytes - self._limits.bytes * FIRST_SCAN_SHARE
        for status in sorted(deleted_files, key=lambda status: status.st_ctime):
            is_protected = status.st_ino in last_version_inodes and status.st_ctime > time() - KEPT_S
            if (excess_bytes > 0 and not is_protected) or self._journal.is_disk_full:
                os.unlink(f"{self._links_folder}/{status.st_ino}")
                excess_bytes -= status.st_size

    def remove_unused(self, dropped_contents: Iterable[bytes] = ()) -> Iterator[None]:
        """Delete the changes, contents and hard links that nothing refers to, and also `dropped_contents`.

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
        linked = self._journal.run(f"SELECT content FROM ({_USED_CONTENTS}) WHERE length(content) > {HASH_BYTES}")
        used_links = {str(_inode_of(content)) for (content,) in linked}
        for name in set(os.listdir(self._links_folder)) - used_links:
            os.unlink(f"{self._links_folder}/{name}")


def _link_content_id(status: os.stat_result) -> bytes:
    """Return the content id of a hard-linked file: its inode, padded to `HASH_BYTES`, then its size and mtime."""
    return b"%20d %d %d" % (status.st_ino, status.st_size, status.st_mtime_ns)


def _inode_of(link_content_id: bytes) -> int:
    return int(link_content_id.split()[0])


def _read_bytes(path: bytes, mode: int) -> bytes | None:
    """Return a file's content or a symbolic link's target, or None if it is unreadable or too large to copy."""
    try:
        if stat.S_ISLNK(mode):
            return os.readlink(path)
        # A pipe or a link may have replaced the file just now.
        with open(os.open(path, os.O_RDONLY | os.O_NONBLOCK | os.O_NOFOLLOW), "rb") as file:
            data = file.read(min(os.fstat(file.fileno()).st_size, COPIED_BYTES_MAX) + 1)
    except OSError:
        return None
    return data if data is not None and len(data) <= COPIED_BYTES_MAX else None
