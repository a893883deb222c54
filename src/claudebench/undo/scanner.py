"""Compares the disk with the journal, saves what differs, and reports each change.

All scans share one set of pending paths, and the journal is consistent after each visited path. Scans can therefore
take turns, and an edit does not have to wait for the first scan of a large checkout.

A path that was never visited is unknown, not absent. When an existing directory is listed for the first time, its
entries are therefore not reported as changes.

The *journal* is the SQLite database of saved file versions and changes. A path's *signature* is a hash of its `stat`
result. The signature 0 makes the next scan read the path again.
"""

from __future__ import annotations

import os
import stat
from time import time
from typing import TYPE_CHECKING

from claudebench.undo.journal import ABSENT, EXCLUDED, FORGOTTEN, LISTED, UNSAVED, FileVersion, SeenFile, is_within
from claudebench.undo.model import CHANGE_SHARE, FIRST_SCAN_SHARE, KEPT_S, NEW_FILE_SHARE
from claudebench.undo.versions import read_status, signature_of
from claudebench.undo.watcher import TreeWatcher

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

    from claudebench.undo.journal import Journal

TEMPORARY = b".claudebench-undo"  # an undo writes each file under this name, and then renames it
# Names that the journal does not record at all.
IGNORED = frozenset({b"__pycache__", b".pytest_cache", b".mypy_cache", b".ruff_cache", b".DS_Store", TEMPORARY})
# Directories that a tool can rebuild. The journal records that they exist, but not their contents.
INSTALLED = frozenset({b"node_modules", b".venv", b".tox", b".nox", b".next", b".nuxt", b".turbo", b".gradle"})
REBUILDABLE_MARKERS = (b"/CACHEDIR.TAG", b"/pyvenv.cfg")  # a directory with one of these files counts as INSTALLED


class Scanner:
    """Keeps the journal's last seen files up to date with the disk.

    It calls `on_change(path, old, new)` for each change. `roots` holds the checkouts and git directories that it knows.
    A `share` parameter is the share of the size limit up to which the method may save new content.
    """

    def __init__(self, journal: Journal, on_change: Callable[[bytes, FileVersion, FileVersion], None]) -> None:
        self._journal = journal
        self._on_change = on_change
        self._data_dir = os.fsencode(os.path.dirname(journal.folder))
        self._pending: dict[bytes, int] = {}  # path to visit -> the number of the earliest scan that needs it
        self._scan_count = 0
        self._has_room = True  # whether unchanged files still fitted into the journal at the last scan
        self.roots: set[bytes] = {path for (path,) in journal.run("SELECT path FROM roots")}
        self.watcher = TreeWatcher()

    def expire_roots(self, before_s: float) -> None:
        """Stop tracking the roots that were last used before a Unix time. A deleted root expires after `KEPT_S`."""
        for root, used_s in self._journal.run("SELECT path, used_s FROM roots").fetchall():
            cutoff_s = before_s if os.path.lexists(root) else time() - KEPT_S
            if used_s < cutoff_s:
                self.roots.remove(root)
                self._journal.run("DELETE FROM roots WHERE path = ?", (root,))
                if not any(is_within(root, other) for other in self.roots):
                    self._journal.remove_below(root)
                    self._journal.put(root, signature=0, version=ABSENT)
                    self._pending = {path: scan for path, scan in self._pending.items() if not is_within(path, root)}

    def scan(self, roots: Sequence[bytes], *, is_full: bool = False) -> Iterator[None]:
        """Record all changes made so far in some directory trees. Yields after each path.

        Where possible, it visits only the paths that the watcher reports. With `is_full`, it walks the whole trees.
        """
        self._scan_count += 1
        scan_number = self._scan_count
        had_room = self._has_room
        self._has_room = self._journal.has_room(FIRST_SCAN_SHARE)
        if self._has_room and not had_room:
            self.watcher.reset()  # only a full scan finds the files that did not fit before
        for root in roots:
            self._use_root(root)
            for path in self.watcher.find_changed(root, force_scan=is_full):
                self._pending.setdefault(path, scan_number)

        while stack := self._list_pending(roots, scan_number):
            stack.sort(reverse=True)  # pop a directory before its entries
            while stack:
                path = stack.pop()
                if path not in self._pending:  # it was visited in the meantime
                    continue
                earliest_scan = self._pending.pop(path)
                needs_listing = self._visit(path, FIRST_SCAN_SHARE)
                if needs_listing:  # visit its files next, which keeps the pending set small
                    stack += self._queue_entries(path, earliest_scan, FIRST_SCAN_SHARE)
                yield

    def _list_pending(self, roots: Sequence[bytes], scan_number: int) -> list[bytes]:
        """Return the pending paths in `roots`. Paths queued by later scans are left out, so that every scan ends."""
        prefixes = tuple(root + b"/" for root in roots)
        return [
            path
            for path, earliest_scan in self._pending.items()
            if earliest_scan <= scan_number and (path + b"/").startswith(prefixes)
        ]

    def scan_file(self, root: bytes, path: bytes) -> None:
        """Record the changes to one file, and to each directory on the way down to it from `root`."""
        self._use_root(root)
        names = path[len(root) :].split(b"/")  # the first is empty, and stands for the root
        for depth in range(len(names)):
            partial_path = root + b"/".join(names[: depth + 1])
            last_seen = self._journal.get(partial_path).version
            was_listed = last_seen.is_directory and last_seen.content == LISTED
            needs_listing = self._visit(partial_path, CHANGE_SHARE)
            if needs_listing and not was_listed:
                self._queue_entries(partial_path, scan_number=0, share=CHANGE_SHARE)

    def is_unchanged(self, path: bytes, version: FileVersion) -> bool:
        """Return whether a path on disk still has the given version. No change is recorded."""
        status = read_status(path)
        if status is None:
            return version == ABSENT
        if stat.S_ISDIR(status.st_mode):
            # Ignore the owner's permissions, which an undo extends while it writes to the directory.
            compared_bits = stat.S_IRWXG | stat.S_IRWXO
            return version.is_directory and (status.st_mode & compared_bits) == (version.mode & compared_bits)
        if self._journal.get(path) == SeenFile(signature_of(status), version):
            return True
        return self._journal.contents.save_file(path, status, share=1.0).version == version

    def accept(self, path: bytes) -> FileVersion:
        """Store a path's current version as the last seen one without reporting a change, and return that version."""
        signature, version = self._journal.get(path)
        status = read_status(path)
        if status and stat.S_ISDIR(status.st_mode):
            version = FileVersion(status.st_mode, version.content if version.is_directory else LISTED)
        else:
            self._journal.remove_below(path)
            signature, version = self._journal.contents.save_file(path, status, share=1.0)
        self._journal.put(path, signature, version)
        return version

    def _use_root(self, root: bytes) -> None:
        """Mark a root as used now, and queue its first scan if the journal does not know it yet."""
        self.roots.add(root)
        self._journal.run("REPLACE INTO roots VALUES (?, ?)", (root, time()))
        if self._journal.get(root).version == ABSENT and os.path.isdir(root):
            self._journal.put(
                root, signature=0, version=FileVersion(os.lstat(root).st_mode, UNSAVED)
            )  # a directory not listed yet
            self._pending[root] = 0  # with the number 0, every scan of this root visits it

    def _visit(self, path: bytes, share: float) -> bool:
        """Update one path in the journal, and return whether it is a directory whose entries must be scanned.

        An unchanged file that is not saved yet is saved only while less than `share` of the size limit is used.
        """
        # Only roots, and the entries of directories whose contents the journal lists, are tracked.
        parent = self._journal.get(os.path.dirname(path)).version
        is_tracked = path in self.roots or (parent.is_directory and parent.content == LISTED)
        if self._is_ignored(path) or not is_tracked:
            return False
        try:
            status = read_status(path)
        except OSError:
            return False
        signature, old = self._journal.get(path)
        if status and stat.S_ISDIR(status.st_mode):
            return self._update_directory(path, status.st_mode, old)
        if not status or signature_of(status) != signature:
            # The file is new, changed or deleted. One that already has a saved copy may use more of the size limit.
            changed_file_share = CHANGE_SHARE if old.is_copied else max(share, NEW_FILE_SHARE)
            self._update_file(path, status, old, changed_file_share)
        elif old.content == UNSAVED and self._journal.has_room(share):
            saved = self._journal.contents.save_file(path, status, share)
            self._journal.put(path, saved.signature, saved.version)
        return False

    def _update_file(self, path: bytes, status: os.stat_result | None, old: FileVersion, share: float) -> None:
        """Save a path that is now a file or missing (`status` is None), and report how it differs from `old`."""
        signature, new = self._journal.contents.save_file(path, status, share)
        if old.is_directory:  # everything in it is gone too
            for entry, version in self._journal.remove_below(path):
                self._on_change(entry, version, ABSENT)
        if new != old or new.content in (UNSAVED, FORGOTTEN):  # content that was not saved cannot be compared
            self._on_change(path, old, new)
        self._journal.put(path, signature, new)

    def _update_directory(self, path: bytes, mode: int, old: FileVersion) -> bool:
        """Record a path that is now a directory, and return whether its entries must be scanned."""
        if path in self._journal.forgotten:
            content = FORGOTTEN
        elif _is_rebuildable(path) and path not in self.roots:
            content = EXCLUDED
        elif old.is_directory:
            content = LISTED if old.content == LISTED else UNSAVED
        else:  # a new directory counts as listed and empty, so that its entries are reported as created
            content = LISTED if self._journal.has_room(CHANGE_SHARE) else UNSAVED

        new = FileVersion(mode, content)
        if new != old:
            if content == EXCLUDED:
                self._journal.remove_below(path)
            is_new_and_excluded = old == ABSENT and content == EXCLUDED
            if mode != old.mode and not is_new_and_excluded:
                self._on_change(path, old, new)
            self._journal.put(path, signature=0, version=new)
        return content in (LISTED, UNSAVED)

    def _queue_entries(self, directory: bytes, scan_number: int, share: float) -> list[bytes]:
        """Queue a directory's subdirectories and its new, changed or deleted files for a scan. Return these files."""
        version = self._journal.get(directory).version
        is_first_listing = version.content == UNSAVED
        if is_first_listing and not self._journal.has_room(share):
            return []
        self.watcher.watch(directory)
        prefix = directory + b"/"
        try:
            on_disk = {name: read_status(prefix + name) for name in os.listdir(directory)}
        except OSError:
            return []

        if is_first_listing:  # add the entries as unsaved, so that their visit saves them without reporting a change
            self._journal.put(directory, signature=0, version=version._replace(content=LISTED))
            for name, status in on_disk.items():
                path = prefix + name
                if status and not self._is_ignored(path) and self._journal.get(path).version == ABSENT:
                    self._journal.put(path, signature_of(status), FileVersion(status.st_mode, UNSAVED))

        signatures = self._journal.list_signatures(directory)
        all_names = on_disk.keys() | signatures.keys()
        directory_names = {name for name, status in on_disk.items() if status and stat.S_ISDIR(status.st_mode)}
        unchanged = {
            name for name, status in on_disk.items() if status and signature_of(status) == signatures.get(name)
        }
        files = [prefix + name for name in all_names - directory_names - unchanged]
        subdirectories = [prefix + name for name in directory_names]
        for path in files + subdirectories:
            self._pending[path] = min(scan_number, self._pending.get(path, scan_number))
        return files

    def _is_ignored(self, path: bytes) -> bool:
        """Return whether a path is never recorded: git's lock files, caches, and ClaudeBench's own data directory."""
        is_git_lock = path.endswith(b".lock") and b"/.git/" in path
        return is_git_lock or os.path.basename(path) in IGNORED or path == self._data_dir


def _is_rebuildable(directory: bytes) -> bool:
    """Return whether a directory holds installed packages or a cache, which need not be saved."""
    if os.path.basename(directory) in INSTALLED:
        return True
    return any(os.access(directory + marker, os.F_OK) for marker in REBUILDABLE_MARKERS)
