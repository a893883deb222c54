"""Compares the disk with the journal, saves what differs, and reports each change.

All scans share one set of paths that still have to be looked at, and each look is complete in itself. So scans can
take turns, and an edit does not wait for the first scan of a large checkout.

What was never looked at is not absent. The entries of a directory that is listed for the first time are no changes.
"""

from __future__ import annotations

import os
import stat
from time import time, time_ns
from typing import TYPE_CHECKING

from claudebench.undo.journal import ABSENT, EXCLUDED, FORGOTTEN, LISTED, UNSAVED, FileVersion, is_within
from claudebench.undo.model import CHANGE_SHARE, FIRST_SCAN_SHARE, KEPT_S, NEW_FILE_SHARE
from claudebench.undo.watcher import TreeWatcher

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

    from claudebench.undo.journal import Journal

COPIED_BYTES_MAX = 10_000_000
TEMPORARY = b".claudebench-undo"  # the name under which an undo writes a file
IGNORED = frozenset({b"__pycache__", b".pytest_cache", b".mypy_cache", b".ruff_cache", b".DS_Store", TEMPORARY})
INSTALLED = frozenset({b"node_modules", b".venv", b".tox", b".nox", b".next", b".nuxt", b".turbo", b".gradle"})
MARKERS = (b"/CACHEDIR.TAG", b"/pyvenv.cfg")  # of other directories that a program can build again
SECOND_NS = 10**9
TICK_NS = 20 * 10**6


class Scanner:
    """`on_change` receives the path, the old and the new version. `roots` are the directories that are scanned."""

    def __init__(self, journal: Journal, on_change: Callable[[bytes, FileVersion, FileVersion], None]) -> None:
        self._journal = journal
        self._on_change = on_change
        self._own = os.fsencode(os.path.dirname(journal.folder))
        self._pending: dict[bytes, int] = {}  # each with the number of the first scan that needs it
        self._scans = 0
        self._is_short = False
        self.roots: set[bytes] = {path for (path,) in journal.run("SELECT path FROM roots")}
        self.watcher = TreeWatcher()

    def expire_roots(self, before_s: float) -> None:
        """Forget the files of trees that were last used before a Unix time, or are gone and no call still uses."""
        for root, used_s in self._journal.run("SELECT path, used_s FROM roots").fetchall():
            if used_s < (before_s if os.path.lexists(root) else time() - KEPT_S):
                self.roots.remove(root)
                self._journal.run("DELETE FROM roots WHERE path = ?", (root,))
                if not any(is_within(root, other) for other in self.roots):
                    self._journal.remove_below(root)
                    self._journal.put(root, 0, ABSENT)
                    self._pending = {path: scan for path, scan in self._pending.items() if not is_within(path, root)}

    def scan(self, roots: Sequence[bytes], *, is_full: bool = False) -> Iterator[None]:
        """Look at everything in some trees that may have changed until now. Yields after each path."""
        self._scans = scan = self._scans + 1
        was_short = self._is_short
        self._is_short = not self._journal.has_room(FIRST_SCAN_SHARE)
        if was_short and not self._is_short:
            self.watcher.reset()  # no event names the files that did not fit
        for root in roots:
            self._use_root(root)
            for path in self.watcher.find_changed(root, scans=is_full):
                self._pending.setdefault(path, scan)
        starts = tuple(root + b"/" for root in roots)
        while paths := [
            path for path, first in self._pending.items() if first <= scan and (path + b"/").startswith(starts)
        ]:
            paths.sort(reverse=True)  # a directory before its entries
            while paths:
                if (path := paths.pop()) in self._pending:
                    first = self._pending.pop(path)
                    if self._look(path, FIRST_SCAN_SHARE):
                        paths += self._list(path, first, FIRST_SCAN_SHARE)  # so that few paths are pending
                    yield

    def scan_file(self, root: bytes, path: bytes) -> None:
        """Look at one file, and at the directories between it and its root."""
        self._use_root(root)
        names = path[len(root) :].split(b"/")
        for each in (root + b"/".join(names[: at + 1]) for at in range(len(names))):
            former = self._journal.get(each)[1]
            if self._look(each, CHANGE_SHARE) and (not former.is_directory or former.content != LISTED):
                self._list(each, 0, CHANGE_SHARE)

    def is_unchanged(self, path: bytes, version: FileVersion) -> bool:
        """Return whether a path still has a version. Nothing is recorded."""
        status = _read_status(path)
        if status is None:
            return version == ABSENT
        if stat.S_ISDIR(status.st_mode):  # an undo gives the owner all rights to a directory while it writes
            return version.is_directory and not (status.st_mode ^ version.mode) & (stat.S_IRWXG | stat.S_IRWXO)
        return self._journal.get(path) == (_sign(status), version) or self._read(path, status, 1.0)[1] == version

    def accept(self, path: bytes) -> FileVersion:
        """Take the present version of a path as known, without a change, and return it."""
        signature, version = self._journal.get(path)
        if (status := _read_status(path)) and stat.S_ISDIR(status.st_mode):
            version = FileVersion(status.st_mode, version.content if version.is_directory else LISTED)
        else:
            self._journal.remove_below(path)
            signature, version = self._read(path, status, 1.0) if status else (0, ABSENT)
        self._journal.put(path, signature, version)
        return version

    def _read(self, path: bytes, status: os.stat_result, share: float) -> tuple[int, FileVersion]:
        """Save a file or a symbolic link, and return its signature and version."""
        content = UNSAVED
        mode = status.st_mode
        if path in self._journal.forgotten:
            return _sign(status), FileVersion(mode, FORGOTTEN)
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
        self._journal.run("REPLACE INTO roots VALUES (?, ?)", (root, time()))
        if self._journal.get(root)[1] == ABSENT and os.path.isdir(root):
            self._journal.put(root, 0, FileVersion(os.lstat(root).st_mode, UNSAVED))
            self._pending[root] = 0

    def _look(self, path: bytes, share: float) -> bool:
        """Update one path in the journal, and return whether it is a directory that has to be listed.

        A file that is not saved yet may fill a `share` of the size limit.
        """
        parent = self._journal.get(os.path.dirname(path))[1]
        if self._is_ignored(path) or not (path in self.roots or (parent.is_directory and parent.content == LISTED)):
            return False
        try:
            status = _read_status(path)
        except OSError:
            return False
        signature, old = self._journal.get(path)
        if status and stat.S_ISDIR(status.st_mode):
            return self._update_directory(path, status.st_mode, old)
        if not status or _sign(status) != signature:
            self._update_file(path, status, old, CHANGE_SHARE if old.is_copied else max(share, NEW_FILE_SHARE))
        elif old.content == UNSAVED and self._journal.has_room(share):
            self._journal.put(path, *self._read(path, status, share))
        return False

    def _update_file(self, path: bytes, status: os.stat_result | None, old: FileVersion, share: float) -> None:
        signature, new = self._read(path, status, share) if status else (0, ABSENT)
        for entry, version in self._journal.remove_below(path) if old.is_directory else ():
            self._on_change(entry, version, ABSENT)
        if new != old or new.content in (UNSAVED, FORGOTTEN):  # what was not read may differ
            self._on_change(path, old, new)
        self._journal.put(path, signature, new)

    def _update_directory(self, path: bytes, mode: int, old: FileVersion) -> bool:
        is_installed = os.path.basename(path) in INSTALLED or any(os.access(path + each, os.F_OK) for each in MARKERS)
        if path in self._journal.forgotten:
            content = FORGOTTEN
        elif is_installed and path not in self.roots:
            content = EXCLUDED
        elif old.is_directory:
            content = LISTED if old.content == LISTED else UNSAVED
        else:  # it is new, so it is known to have been empty
            content = LISTED if self._journal.has_room(CHANGE_SHARE) else UNSAVED
        if (new := FileVersion(mode, content)) != old:
            if content == EXCLUDED:
                self._journal.remove_below(path)
            if mode != old.mode and (old != ABSENT or content != EXCLUDED):
                self._on_change(path, old, new)
            self._journal.put(path, 0, new)
        return content in (LISTED, UNSAVED)

    def _list(self, directory: bytes, scan: int, share: float) -> list[bytes]:
        """Add the subdirectories and the changed files of a directory to the paths of a scan, and return the files."""
        version = self._journal.get(directory)[1]
        if version.content == UNSAVED and not self._journal.has_room(share):
            return []
        self.watcher.watch(directory)
        try:
            found = {name: _read_status(b"%b/%b" % (directory, name)) for name in os.listdir(directory)}
        except OSError:
            return []
        if version.content == UNSAVED:
            self._journal.put(directory, 0, version._replace(content=LISTED))
            for name, status in found.items():
                path = b"%b/%b" % (directory, name)
                if status and not self._is_ignored(path) and self._journal.get(path)[1] == ABSENT:
                    self._journal.put(path, _sign(status), FileVersion(status.st_mode, UNSAVED))
        known = self._journal.list_signatures(directory)
        directories = {name for name, status in found.items() if status and stat.S_ISDIR(status.st_mode)}
        unchanged = {name for name, status in found.items() if status and _sign(status) == known.get(name)}
        files = [b"%b/%b" % (directory, name) for name in (found.keys() | known.keys()) - directories - unchanged]
        for path in (*files, *(b"%b/%b" % (directory, name) for name in directories)):
            self._pending[path] = min(scan, self._pending.get(path, scan))
        return files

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
            data = file.read(min(os.fstat(file.fileno()).st_size, COPIED_BYTES_MAX) + 1)
    except OSError:
        return None
    return data if data is not None and len(data) <= COPIED_BYTES_MAX else None
