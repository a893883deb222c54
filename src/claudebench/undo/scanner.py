"""Compares the disk with the journal, saves what differs, and reports each change.

All scans share one set of paths that still have to be looked at, and each look is complete in itself. So scans can
take turns, and an edit does not wait for the first scan of a large checkout.

What was never looked at is not absent. The entries of a directory that is listed for the first time are no changes.
"""

from __future__ import annotations

import os
import stat
from time import time_ns
from typing import TYPE_CHECKING

from claudebench.undo.journal import (
    ABSENT,
    EXCLUDED,
    FIRST_SCAN_SHARE,
    FORGOTTEN,
    LISTED,
    UNSAVED,
    FileVersion,
    is_within,
)
from claudebench.undo.watcher import TreeWatcher

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

    from claudebench.undo.journal import Journal

COPIED_BYTES_MAX = 10_000_000
TEMPORARY = b".claudebench-undo"  # the name under which an undo writes a file
IGNORED = frozenset({b"__pycache__", b".pytest_cache", b".mypy_cache", b".ruff_cache", b".DS_Store", TEMPORARY})
INSTALLED = frozenset({b"node_modules", b".venv", b".tox", b".nox", b".next", b".nuxt", b".turbo", b".gradle"})
MARKERS = (b"/CACHEDIR.TAG", b"/pyvenv.cfg")  # of other directories that a program can build again
SECOND_NS, TICK_NS = 10**9, 20 * 10**6


class Scanner:
    """`on_change` receives the path, the old and the new version. `roots` are the directories that are scanned."""

    def __init__(self, journal: Journal, on_change: Callable[[bytes, FileVersion, FileVersion], None]) -> None:
        self._journal, self._on_change = journal, on_change
        self._own = os.fsencode(os.path.dirname(journal.folder))
        self._pending: dict[bytes, int] = {}  # each with the number of the first scan that needs it
        self._scans = 0
        self.roots: set[bytes] = {path for (path,) in journal.run("SELECT path FROM roots")}
        self.watcher = TreeWatcher()

    def expire_roots(self, before_s: float) -> None:
        """Forget the files of trees that are gone, or were last used before a Unix time."""
        for root, used_s in self._journal.run("SELECT path, used_s FROM roots").fetchall():
            if used_s < before_s or self._journal.get(root)[1] == ABSENT or not os.path.lexists(root):
                self.roots.remove(root)
                self._journal.run("DELETE FROM roots WHERE path = ?", (root,))
                if not any(is_within(root, other) for other in self.roots):
                    self._journal.remove_below(root)
                    self._journal.put(root, 0, ABSENT)
                    self._pending = {path: scan for path, scan in self._pending.items() if not is_within(path, root)}

    def scan(self, roots: Sequence[bytes], *, is_full: bool = False) -> Iterator[None]:
        """Look at everything in some trees that may have changed until now. Yields after each path."""
        self._scans = scan = self._scans + 1
        for root in roots:
            self._use_root(root)
            for path in self.watcher.find_changed(root, scans=is_full):
                self._pending.setdefault(path, scan)
        starts = tuple(root + b"/" for root in roots)
        while paths := [
            path for path, first in self._pending.items() if first <= scan and (path + b"/").startswith(starts)
        ]:
            for path in sorted(paths):  # a directory before its entries
                if path in self._pending:
                    first = self._pending.pop(path)
                    if self._look(path):
                        self._list(path, first)
                    yield

    def scan_file(self, root: bytes, path: bytes) -> None:
        """Look at one file, and at the directories between it and its root."""
        self._use_root(root)
        names = path[len(root) :].split(b"/")
        for each in (root + b"/".join(names[: at + 1]) for at in range(len(names))):
            former = self._journal.get(each)[1]
            if self._look(each) and (not former.is_directory or former.content != LISTED):
                self._list(each, 0)

    def is_unchanged(self, path: bytes, version: FileVersion) -> bool:
        """Return whether a path still has a version. Nothing is recorded."""
        status = _read_status(path)
        if status is None or stat.S_ISDIR(status.st_mode):
            return version.is_directory if status else version == ABSENT
        return self._journal.get(path) == (_sign(status), version) or self._read(path, status, 1.0)[1] == version

    def accept(self, path: bytes) -> FileVersion:
        """Take the present version of a path as known, without a change, and return it."""
        signature, version = self._journal.get(path)
        if not (status := _read_status(path)):
            self._journal.remove_below(path)
            version = ABSENT
        elif stat.S_ISDIR(status.st_mode):
            version = FileVersion(status.st_mode, version.content if version.is_directory else LISTED)
        else:
            signature, version = self._read(path, status, 1.0)
        self._journal.put(path, signature, version)
        return version

    def _read(self, path: bytes, status: os.stat_result, share: float) -> tuple[int, FileVersion]:
        """Save a file or a symbolic link, and return its signature and version."""
        content, mode = UNSAVED, status.st_mode
        # Git replaces its index for each command, and never writes to it.
        if stat.S_ISREG(mode) and (status.st_size > COPIED_BYTES_MAX or path.endswith(b"/.git/index")):
            content = self._journal.link(path, status)
        if content == UNSAVED and status.st_size <= COPIED_BYTES_MAX and (data := _read_bytes(path, mode)) is not None:
            content = self._journal.save(data, share)
        # A second write in the same tick of the clock of the disk would leave the signature unchanged.
        tick_ns = TICK_NS if status.st_ctime_ns % SECOND_NS else 2 * SECOND_NS
        is_recent = content != UNSAVED and time_ns() - status.st_ctime_ns < tick_ns
        return 0 if is_recent else _sign(status), FileVersion(mode, content)

    def _use_root(self, root: bytes) -> None:
        self.roots.add(root)
        self._journal.run("REPLACE INTO roots VALUES (?, ?)", (root, time_ns() / SECOND_NS))
        if self._journal.get(root)[1] == ABSENT and os.path.isdir(root):
            self._journal.put(root, 0, FileVersion(os.lstat(root).st_mode, UNSAVED))
            self._pending[root] = 0

    def _look(self, path: bytes) -> bool:
        """Update one path in the journal, and return whether it is a directory that has to be listed."""
        parent = self._journal.get(os.path.dirname(path))[1]
        if self._is_ignored(path) or not (path in self.roots or (parent.is_directory and parent.content == LISTED)):
            return False
        try:
            status = _read_status(path)
        except OSError:
            return False
        signature, old = self._journal.get(path)
        is_same = status is not None and _sign(status) == signature
        if status is None:
            new = ABSENT
        elif old.content == FORGOTTEN and old.is_directory == stat.S_ISDIR(status.st_mode):
            signature, new, is_same = _sign(status), FileVersion(status.st_mode, FORGOTTEN), is_same or old.is_directory
        elif stat.S_ISDIR(status.st_mode):
            new = FileVersion(status.st_mode, self._describe_directory(path, old))
            signature, is_same = 0, old.mode == new.mode or (new.content == EXCLUDED and not old.mode)
        elif is_same and old.content != UNSAVED:
            return False
        else:
            signature, new = self._read(path, status, FIRST_SCAN_SHARE if is_same else 1.0)
        if old.is_directory and (not new.is_directory or new.content == EXCLUDED != old.content):
            self._remove_entries(path, are_deleted=not new.is_directory)
        if not is_same and (new != old or new.content in (UNSAVED, FORGOTTEN)):
            self._on_change(path, old, new)
        if new != old or not new.is_directory:
            self._journal.put(path, signature, new)
        return new.is_directory and new.content in (LISTED, UNSAVED)

    def _remove_entries(self, directory: bytes, *, are_deleted: bool) -> None:
        for path, version in self._journal.remove_below(directory):
            if are_deleted:
                self._on_change(path, version, ABSENT)

    def _describe_directory(self, path: bytes, old: FileVersion) -> bytes:
        is_installed = os.path.basename(path) in INSTALLED or any(os.access(path + each, os.F_OK) for each in MARKERS)
        if is_installed and path not in self.roots:
            return EXCLUDED
        if old.is_directory:
            return LISTED if old.content == LISTED else UNSAVED
        return LISTED if self._journal.has_room() else UNSAVED  # it is new, so it is known to have been empty

    def _list(self, directory: bytes, scan: int) -> None:
        """Add the subdirectories and the changed entries of a directory to the paths of a scan."""
        version = self._journal.get(directory)[1]
        self.watcher.watch(directory)
        try:
            found = {name: _read_status(b"%b/%b" % (directory, name)) for name in os.listdir(directory)}
        except OSError:
            return
        if version.content == UNSAVED:
            if not self._journal.has_room(FIRST_SCAN_SHARE):
                return
            self._journal.put(directory, 0, version._replace(content=LISTED))
            for name, status in found.items():
                path = b"%b/%b" % (directory, name)
                if status and not self._is_ignored(path) and self._journal.get(path)[1] == ABSENT:
                    self._journal.put(path, _sign(status), FileVersion(status.st_mode, UNSAVED))
        known = self._journal.list_signatures(directory)
        for name in found.keys() | known.keys():
            status = found.get(name)
            if not status or stat.S_ISDIR(status.st_mode) or _sign(status) != known.get(name):
                path = b"%b/%b" % (directory, name)
                self._pending[path] = min(scan, self._pending.get(path, scan))

    def _is_ignored(self, path: bytes) -> bool:
        is_lock_of_git = path.endswith(b".lock") and b"/.git/" in path
        return is_lock_of_git or os.path.basename(path) in IGNORED or path == self._own


def _sign(status: os.stat_result) -> int:
    return hash((status.st_size, status.st_mtime_ns, status.st_ctime_ns, status.st_ino, status.st_mode))


def _read_status(path: bytes) -> os.stat_result | None:
    """Return None for what is absent, and for pipes, sockets and devices. Other errors are raised."""
    try:
        status = os.lstat(path)
    except (FileNotFoundError, NotADirectoryError):
        return None
    return status if stat.S_IFMT(status.st_mode) in (stat.S_IFREG, stat.S_IFDIR, stat.S_IFLNK) else None


def _read_bytes(path: bytes, mode: int) -> bytes | None:
    try:
        if stat.S_ISLNK(mode):
            return os.readlink(path)
        # A pipe or a link may have replaced the file just now.
        with open(os.open(path, os.O_RDONLY | os.O_NONBLOCK | os.O_NOFOLLOW), "rb") as file:
            data = file.read(os.fstat(file.fileno()).st_size + 1)
    except OSError:
        return None
    return data if data is not None and len(data) <= COPIED_BYTES_MAX else None
