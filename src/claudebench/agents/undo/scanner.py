"""Compares the disk with the journal, saves what differs, and reports each change.

All scans share one set of pending paths, and the journal is consistent after each visited path. Scans can therefore
take turns, and an edit does not have to wait for the first scan of a large checkout.

A scan records every change, but copies only a limited amount besides source files. Further files, and ignored folders
that were never listed, go to the root's *backlog*. An ignored folder over its limit is *left out*: it is neither listed
nor watched, and only the paths that a call names are saved in it. A sample of its files reveals losses.

A path that was never visited is unknown, not absent. When an existing directory is listed for the first time, its
entries are therefore not reported as changes.

The *journal* is the SQLite database of saved file versions and changes. A path's *signature* is a hash of its `stat`
result. The signature 0 makes the next scan read the path again.
"""

from __future__ import annotations

import os
import stat
from contextlib import suppress
from time import monotonic, time
from typing import TYPE_CHECKING, NamedTuple

from claudebench.agents.undo.contents import COPIED_BYTES_MAX
from claudebench.agents.undo.journal import (
    ABSENT,
    EXCLUDED,
    FORGOTTEN,
    LISTED,
    UNSAVED,
    FileVersion,
    SeenFile,
    is_within,
)
from claudebench.agents.undo.model import CHANGE_SHARE, FIRST_SCAN_SHARE, KEPT_S, NEW_FILE_SHARE, SOURCE_SHARE
from claudebench.agents.undo.priorities import bounds
from claudebench.agents.undo.priorities.backlog import SOURCE_BYTES_MAX, CopyAllowance, SaveBacklog, SavePriority
from claudebench.agents.undo.priorities.ignores import RULE_FILES, GitIgnores
from claudebench.agents.undo.priorities.samples import FolderSamples
from claudebench.agents.undo.priorities.shares import FairShares
from claudebench.agents.undo.versions import LEFT_OUT, read_status, signature_of
from claudebench.agents.undo.watcher import TreeWatcher

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

    from claudebench.agents.undo.journal import Journal

TEMPORARY = b".claudebench-undo"  # an undo writes each file under this name, and then renames it
# Names that the journal does not record at all.
IGNORED = frozenset({b"__pycache__", b".pytest_cache", b".mypy_cache", b".ruff_cache", b".DS_Store", TEMPORARY})
# Directories that a tool can rebuild. The journal records that they exist, but not their contents.
INSTALLED = frozenset({b"node_modules", b".venv", b".tox", b".nox", b".next", b".nuxt", b".turbo", b".gradle"})
REBUILDABLE_MARKERS = (b"/CACHEDIR.TAG", b"/pyvenv.cfg")  # a directory with one of these files counts as INSTALLED
REVIEW_EVERY_S = 600.0  # no event reports that a left-out folder has shrunk, or that git now tracks a file in it
MISSING_NAMES_MAX = 10_000


class VisitPolicy(NamedTuple):
    """How much a visit may save."""

    share: float  # of the size limit, up to which unchanged files are saved
    allowance: CopyAllowance | None = None  # without one, nothing is deferred


NAMED = VisitPolicy(CHANGE_SHARE)  # for a path that a call names
DEFERRED = VisitPolicy(FIRST_SCAN_SHARE)  # for a path from the backlog


class Scanner:
    """Keeps the journal's last seen files up to date with the disk.

    It calls `on_change(path, old, new)` for each change. `roots` holds the checkouts and git directories that it knows.
    It appends a job to `background` for each backlog, and sets `served_root` whenever it works for a root.
    """

    def __init__(self, journal: Journal, on_change: Callable[[bytes, FileVersion, FileVersion], None]) -> None:
        self._journal = journal
        self._record_change = on_change
        self._data_dir = os.fsencode(os.path.dirname(journal.folder))
        self._pending: dict[bytes, int] = {}  # path to visit -> the number of the earliest scan that needs it
        self._scan_count = 0
        self._has_room = True  # whether unchanged files still fitted into the journal at the last scan
        self.roots: set[bytes] = {path for (path,) in journal.run("SELECT path FROM roots")}
        self.watcher = TreeWatcher()
        self.ignores = GitIgnores(self.roots)
        self.bounds = bounds.FolderBounds(journal.limits.bytes, self._is_outside_bounds)
        self.samples = FolderSamples(self._is_outside_bounds)
        self.shares = FairShares(journal, self.ignores)
        self.background: list[Iterator[None]] = []
        self.served_root = b""
        self.scanned_roots: set[bytes] = set()  # those for which this process has finished a scan
        self._backlogs: dict[bytes, SaveBacklog] = {}  # by root
        self._missing_names: set[bytes] = set()  # named paths in left-out folders that were seen not to exist
        self._reviewed_s: dict[bytes, float] = {}  # root -> the monotonic time of its last review

    def expire_roots(self, before_s: float) -> None:
        """Stop tracking the roots that were last used before a Unix time. A deleted root expires after `KEPT_S`."""
        for root, used_s in self._journal.run("SELECT path, used_s FROM roots").fetchall():
            cutoff_s = before_s if os.path.lexists(root) else time() - KEPT_S
            if used_s < cutoff_s:
                self.roots.remove(root)
                self.scanned_roots.discard(root)
                self._reviewed_s.pop(root, None)
                self.ignores.reload()
                self._journal.run("DELETE FROM roots WHERE path = ?", (root,))
                if not any(is_within(root, other) for other in self.roots):
                    self._journal.remove_below(root)
                    self.samples.remove_below(root)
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
            if root not in self._reviewed_s or monotonic() - self._reviewed_s[root] > REVIEW_EVERY_S:
                self._review(root)
            for path in self.watcher.find_changed(root, force_scan=is_full):
                self._pending.setdefault(path, scan_number)
        yield from self.visit_pending(roots)
        for root in roots:
            self._check_samples(root)

    def visit_pending(self, roots: Sequence[bytes]) -> Iterator[None]:
        """Visit the paths that are queued in some trees. Yields after each path."""
        scan_number = self._scan_count
        policy = VisitPolicy(SOURCE_SHARE, CopyAllowance())
        while stack := self._list_pending(roots, scan_number):
            stack.sort(reverse=True)  # pop a directory before its entries
            while stack:
                path = stack.pop()
                if path not in self._pending:  # it was visited in the meantime
                    continue
                earliest_scan = self._pending.pop(path)
                needs_listing = self._visit(path, policy)
                if needs_listing:  # visit its files next, which keeps the pending set small
                    stack += self._queue_entries(path, earliest_scan, policy)
                self.served_root = roots[0]
                yield
        self.scanned_roots.update(roots)

    def _list_pending(self, roots: Sequence[bytes], scan_number: int) -> list[bytes]:
        """Return the pending paths of the first priority in `roots`.

        Paths queued by later scans are omitted, so that every scan ends.
        """
        prefixes = tuple(root + b"/" for root in roots)
        by_priority: dict[SavePriority, list[bytes]] = {}
        for path, earliest_scan in self._pending.items():
            if earliest_scan <= scan_number and (path + b"/").startswith(prefixes):
                by_priority.setdefault(self._find_priority(path), []).append(path)
        return by_priority[min(by_priority)] if by_priority else []

    def _find_priority(self, path: bytes) -> SavePriority:
        if self.ignores.rules_for(path).ignored_folder and path not in self.roots:
            return SavePriority.IGNORED_FOLDER
        return SavePriority.GIT_DIRECTORY if b"/.git/" in path + b"/" else SavePriority.WORKING_FILE

    def scan_file(self, root: bytes, path: bytes) -> None:
        """Record the changes to one file, and to each directory on the way down to it from `root`."""
        self._use_root(root)
        names = path[len(root) :].split(b"/")  # the first is empty, and stands for the root
        is_left_out = False
        for depth in range(len(names)):
            partial_path = root + b"/".join(names[: depth + 1])
            last_seen = self._journal.get(partial_path).version
            if is_left_out and last_seen == ABSENT:
                self._take_first_look(partial_path)
            was_listed = last_seen.is_directory and last_seen.content == LISTED
            needs_listing = self._visit(partial_path, NAMED)
            if needs_listing:
                is_left_out = False
                if not was_listed:
                    self._queue_entries(partial_path, scan_number=0, policy=NAMED)
            elif partial_path != path and not is_left_out:
                is_left_out = self._journal.get(partial_path).version.content == LEFT_OUT

    def scan_discarded(self, root: bytes, path: bytes) -> None:
        """Queue a path that a call discards for a visit, even if it is a small part of a left-out folder."""
        self.scan_file(root, path)
        if self._journal.get(path).version.content == LEFT_OUT and self._readmit(path):
            self.ignores.split_off(path)
        self._pending[path] = 0

    def may_skip(self, path: bytes) -> bool:
        """Return whether a scan of its tree may leave a path unsaved."""
        content = self._journal.get(path).version.content
        return content in (UNSAVED, LEFT_OUT) or bool(self.ignores.rules_for(path).ignored_folder)

    # -- the backlog

    @property
    def has_deferred_changes(self) -> bool:
        """Whether a recorded change still lacks its new content."""
        return any(backlog.changed for backlog in self._backlogs.values())

    def catch_up(self, is_needed: Callable[[bytes], bool]) -> Iterator[None]:
        """Save some paths of the backlogs now."""
        for backlog in list(self._backlogs.values()):
            checked: set[bytes] = set()
            while paths := backlog.paths - checked:  # listing a directory adds more paths
                checked |= paths
                for path in filter(is_needed, paths):
                    self._save_deferred(backlog, path)
                    yield

    def _defer(self, path: bytes, priority: SavePriority, size: int = 0) -> SaveBacklog:
        root = self.ignores.rules_for(path).root
        if root not in self._backlogs:
            self._backlogs[root] = SaveBacklog()
            self.background.append(self._work_off_backlog(root))
        self._backlogs[root].add(path, priority, size)
        return self._backlogs[root]

    def _work_off_backlog(self, root: bytes) -> Iterator[None]:
        backlog = self._backlogs[root]
        while path := backlog.pop():
            self._save_deferred(backlog, path)
            self.served_root = root
            yield
        del self._backlogs[root]

    def _save_deferred(self, backlog: SaveBacklog, path: bytes) -> None:
        """Copy a file or list a directory. A path that has changed is left to the next scan, which knows its author."""
        backlog.paths.discard(path)
        signature, version = self._journal.get(path)
        status = _try_read_status(path)
        if status is None or status.st_mode != version.mode:
            return
        if not version.is_directory:
            if signature_of(status) == signature:
                self._visit(path, DEFERRED)
            return
        is_unlisted = version.content == UNSAVED or (version.content == LEFT_OUT and self._readmit(path))
        if is_unlisted and self._visit(path, DEFERRED):
            files, subdirectories = self._list_entries(path, DEFERRED)
            for entry in files + subdirectories:
                backlog.add(entry, SavePriority.IGNORED_FOLDER, size=0)

    # -- left-out folders

    def _review(self, root: bytes) -> None:
        """Read the ignore rules again, and check whether a root's left-out folders must still be left out."""
        self._reviewed_s[root] = monotonic()
        self.samples.note_use(root)
        self.ignores.reload()
        self.bounds.drop_deleted()
        for folder in self._journal.list_left_out():
            if is_within(folder, root):
                if root not in self.scanned_roots:  # the samples of an earlier process are gone
                    self.samples.renew(root, folder)
                self._journal.put(folder, signature=0, version=self._journal.get(folder).version)
                self._pending[folder] = 0

    def _readmit(self, folder: bytes) -> bool:
        """Measure a left-out directory. If it fits, mark it as not listed yet and return True."""
        if not self.bounds.measure(folder, self._scan_count):
            self.samples.renew(self.ignores.rules_for(folder).root, folder)
            return False
        self._drop_entries(folder)
        self._journal.put(folder, signature=0, version=self._journal.get(folder).version._replace(content=UNSAVED))
        return True

    def _leave_out(self, folder: bytes) -> None:
        """Stop following an ignored folder that has outgrown its limit."""
        entries = self._drop_entries(folder)
        self._journal.put(folder, signature=0, version=self._journal.get(folder).version._replace(content=LEFT_OUT))
        for path, (signature, old) in entries.items():
            if old.content == UNSAVED:
                continue
            status = _try_read_status(path)
            if status is None:  # the command that filled the folder may also have destroyed saved files in it
                self._on_change(path, old, ABSENT)
            elif old.is_directory or stat.S_ISDIR(status.st_mode):
                continue
            elif signature_of(status) != signature:
                new = self._journal.contents.save_file(path, status, NEW_FILE_SHARE).version
                if new != old:
                    self._on_change(path, old, new)
            elif status.st_size > SOURCE_BYTES_MAX:
                self.shares.release(path, old.content)
                self._journal.growth += status.st_size / self._journal.limits.bytes  # the next expiry frees the space
        self.samples.renew(self.ignores.rules_for(folder).root, folder)

    def _check_samples(self, root: bytes) -> None:
        """Record the sampled files of left-out folders that were deleted or emptied."""
        for file in self.samples.list_erased(root):
            self.scan_file(root, file.path)  # if a call has named the file, this records its saved version
            if self.samples.remove(file.path):
                old = FileVersion(file.status.st_mode, UNSAVED)
                self._record_change(file.path, old, self._journal.get(file.path).version)

    def _on_change(self, path: bytes, old: FileVersion, new: FileVersion) -> None:
        # The samples must not report the same loss again.
        if old.is_directory and old.content != LISTED and not new.is_directory:
            self.samples.remove_below(path)
        else:
            self.samples.remove(path)
        self._record_change(path, old, new)

    def _drop_entries(self, folder: bytes) -> dict[bytes, SeenFile]:
        """Remove the entries and watches of a directory tree, except for roots in it. Return the entries."""
        dropped = {}
        directories = [folder]
        for directory in directories:
            for path, seen in self._journal.remove_entries(directory).items():
                if path in self.roots:
                    self._journal.put(path, *seen)
                    continue
                dropped[path] = seen
                if seen.version.is_directory:
                    directories.append(path)
        self.watcher.unwatch(set(directories))
        self._missing_names = {path for path in self._missing_names if not is_within(path, folder)}
        return dropped

    def _take_first_look(self, path: bytes) -> None:
        """Add a named path in a left-out folder to the journal. It counts as created only if it was seen missing."""
        if path in self._missing_names or self._is_unrecorded(path):
            return
        with suppress(OSError):
            status = read_status(path)
            if status is None:
                if len(self._missing_names) >= MISSING_NAMES_MAX:
                    self._missing_names.clear()
                self._missing_names.add(path)
            elif self._journal.get(os.path.dirname(path)).version.content == LEFT_OUT:
                self._journal.put(path, signature_of(status), FileVersion(status.st_mode, UNSAVED))

    def _is_outside_bounds(self, directory: bytes) -> bool:
        """Return whether a directory does not count towards the size of the ignored folder around it."""
        is_never_saved = self._is_unrecorded(directory) or directory in self._journal.forgotten
        return is_never_saved or directory in self.roots or _is_rebuildable(directory)

    # -- single paths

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
        self.samples.remove(path)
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
        if root not in self.roots:
            self.roots.add(root)
            self.ignores.reload()
        self._journal.run("REPLACE INTO roots VALUES (?, ?)", (root, time()))
        if self._journal.get(root).version == ABSENT and os.path.isdir(root):
            self._journal.put(
                root, signature=0, version=FileVersion(os.lstat(root).st_mode, UNSAVED)
            )  # a directory not listed yet
            self._pending[root] = 0  # with the number 0, every scan of this root visits it

    def _visit(self, path: bytes, policy: VisitPolicy) -> bool:
        """Update one path in the journal, and return whether it is a directory whose entries must be scanned."""
        parent = self._journal.get(os.path.dirname(path)).version
        signature, old = self._journal.get(path)
        if parent.content == LEFT_OUT:
            is_followed = old != ABSENT or path in self._missing_names
        else:
            is_followed = parent.is_directory and parent.content == LISTED
        if self._is_unrecorded(path) or not (is_followed or path in self.roots):
            return False
        try:
            status = read_status(path)
        except OSError:
            return False
        if status and stat.S_ISDIR(status.st_mode):
            return self._update_directory(path, status, SeenFile(signature, old), parent, policy)

        if status and signature_of(status) == signature:
            if old.content == UNSAVED:
                self._journal.put(path, *self._save(path, status, old, policy, is_changed=False))
            return False
        if status and parent.content == LISTED and policy is not NAMED:
            added_entries = int(old == ABSENT)
            if not self._enforce_bounds(os.path.dirname(path), added_bytes=status.st_size, added_entries=added_entries):
                return False
        self._update_file(path, status, old, policy)
        return False

    def _enforce_bounds(self, directory: bytes, *, added_bytes: int = 0, added_entries: int = 0) -> bool:
        """Count a write to a directory. Return False if its ignored folder had to be left out."""
        folder = self.ignores.rules_in(directory).ignored_folder
        if not folder or self.bounds.fits(folder, self._scan_count, added_bytes, added_entries):
            return True
        self._leave_out(folder)
        return False

    def _update_file(self, path: bytes, status: os.stat_result | None, old: FileVersion, policy: VisitPolicy) -> None:
        """Save a path that is now a file or missing (`status` is None), and report how it differs from `old`."""
        signature, new = self._save(path, status, old, policy, is_changed=True) if status else SeenFile(0, ABSENT)
        if old.is_directory:  # everything in it is gone too
            for entry, version in self._journal.remove_below(path):
                self._on_change(entry, version, ABSENT)
        if new != old or new.content in (UNSAVED, FORGOTTEN):  # content that was not saved cannot be compared
            self._on_change(path, old, new)
        self._journal.put(path, signature, new)
        if new != old and path.endswith(RULE_FILES):
            self._review(self.ignores.rules_for(path).root)

    def _save(
        self, path: bytes, status: os.stat_result, old: FileVersion, policy: VisitPolicy, *, is_changed: bool
    ) -> SeenFile:
        """Save a file's content now, later or not at all."""
        save_file = self._journal.contents.save_file
        rules = self.ignores.rules_for(path)
        if old.is_copied and not rules.ignored_folder:  # the common case: somebody has edited a source file
            return save_file(path, status, CHANGE_SHARE)

        unsaved = SeenFile(signature_of(status), FileVersion(status.st_mode, UNSAVED))
        group = self.ignores.group_of(path)
        # References and their logs are small, and an undo needs them to understand a call.
        is_reference = b"/.git/" in path and b"/objects/" not in path
        is_urgent = policy is NAMED or is_reference or path in self._journal.forgotten
        if not (is_urgent or old.is_copied or self.shares.admits(path, group)):
            return unsaved

        backlog = self._backlogs.get(rules.root)
        # The content store copies larger files in the background by itself.
        if policy.allowance and not is_urgent and status.st_size <= COPIED_BYTES_MAX:
            is_waiting = not is_changed and backlog is not None and path in backlog.paths
            has_time = not is_waiting and policy.allowance.take(group, status.st_size)
            if not has_time and not (status.st_size <= SOURCE_BYTES_MAX and rules.tracks(path)):
                backlog = self._defer(path, self._find_priority(path), status.st_size)
                if is_changed:
                    backlog.changed[path] = unsaved.signature
                return unsaved

        share = max(policy.share, NEW_FILE_SHARE) if is_changed else policy.share
        # A changed file is read even without room, because it may be a saved file that was moved.
        saved = save_file(path, status, share) if is_changed or self._journal.has_room(share) else unsaved
        if saved.version.content == UNSAVED:
            if not self._journal.has_room(share):
                self.shares.refused[group] = path
        elif backlog and backlog.changed.pop(path, None) == unsaved.signature:
            self._journal.complete_change(path, saved.version.content)
        return saved

    def _update_directory(
        self, path: bytes, status: os.stat_result, last_seen: SeenFile, parent: FileVersion, policy: VisitPolicy
    ) -> bool:
        """Record a path that is now a directory, and return whether its entries must be scanned."""
        old = last_seen.version
        content = self._choose_marker(path, old, parent)
        new = FileVersion(status.st_mode, content)
        if new != old:
            if content == EXCLUDED:
                self._journal.remove_below(path)
            elif old.content == LEFT_OUT:  # the named files in it may be out of date
                self._drop_entries(path)
            is_new_and_excluded = old == ABSENT and content == EXCLUDED
            if new.mode != old.mode and not is_new_and_excluded:
                self._on_change(path, old, new)
            self._journal.put(path, signature=0, version=new)

        if content == LEFT_OUT and parent.content == LISTED and signature_of(status) != last_seen.signature:
            self._journal.put(path, signature_of(status), new)
            self._defer(path, SavePriority.IGNORED_FOLDER)  # it may have been emptied
        if content not in (LISTED, UNSAVED):
            return False
        if content == UNSAVED and policy.allowance and self.ignores.rules_in(path).ignored_folder:
            self._defer(path, SavePriority.IGNORED_FOLDER)
            return False
        # A new directory may have been moved here with any number of entries.
        return self._enforce_bounds(path, added_entries=0 if old.is_directory else bounds.ENTRIES_MAX + 1)

    def _choose_marker(self, directory: bytes, old: FileVersion, parent: FileVersion) -> bytes:
        if directory in self._journal.forgotten:
            return FORGOTTEN
        if _is_rebuildable(directory) and directory not in self.roots:
            return EXCLUDED
        folder = self.ignores.rules_in(directory).ignored_folder
        if folder and (old if folder == directory else parent).content == LEFT_OUT:
            return LEFT_OUT
        if old.is_directory:
            return LISTED if old.content == LISTED else UNSAVED
        # A new directory counts as listed and empty, so that its entries are reported as created.
        return LISTED if self._journal.has_room(CHANGE_SHARE) else UNSAVED

    def _queue_entries(self, directory: bytes, scan_number: int, policy: VisitPolicy) -> list[bytes]:
        """Queue a directory's subdirectories and its new, changed or deleted files for a scan. Return these files."""
        files, subdirectories = self._list_entries(directory, policy)
        for path in files + subdirectories:
            self._pending[path] = min(scan_number, self._pending.get(path, scan_number))
        return files

    def _list_entries(self, directory: bytes, policy: VisitPolicy) -> tuple[list[bytes], list[bytes]]:
        """Return a directory's unsaved, new, changed or deleted files, and its subdirectories."""
        version = self._journal.get(directory).version
        prefix = directory + b"/"
        is_first_listing = version.content == UNSAVED
        if is_first_listing and not self._journal.has_room(policy.share):
            self.shares.refused[self.ignores.group_of(prefix)] = prefix
            return [], []
        self.watcher.watch(directory)
        try:
            names = os.listdir(directory)
            if len(names) > bounds.ENTRIES_MAX and not self._enforce_bounds(directory, added_entries=len(names)):
                return [], []
            on_disk = {name: read_status(prefix + name) for name in names}
        except OSError:
            return [], []

        if is_first_listing:  # add the entries as unsaved, so that their visit saves them without reporting a change
            self._journal.put(directory, signature=0, version=version._replace(content=LISTED))
            for name, status in on_disk.items():
                path = prefix + name
                if status and not self._is_unrecorded(path) and self._journal.get(path).version == ABSENT:
                    self._journal.put(path, signature_of(status), FileVersion(status.st_mode, UNSAVED))

        signatures = self._journal.list_signatures(directory)
        all_names = on_disk.keys() | signatures.keys()
        directory_names = {name for name, status in on_disk.items() if status and stat.S_ISDIR(status.st_mode)}
        unchanged = {
            name for name, status in on_disk.items() if status and signature_of(status) == signatures.get(name)
        }
        files = [prefix + name for name in all_names - directory_names - unchanged]
        if files:
            sizes = {name: status.st_size for name, status in on_disk.items() if status}
            self.shares.bound_ignored_files(directory, sizes, self.bounds.bytes_max)
        return files, [prefix + name for name in directory_names]

    def _is_unrecorded(self, path: bytes) -> bool:
        """Return whether a path is never recorded: git's lock files, caches, and ClaudeBench's own data directory."""
        is_git_lock = path.endswith(b".lock") and b"/.git/" in path
        return is_git_lock or os.path.basename(path) in IGNORED or path == self._data_dir


def _is_rebuildable(directory: bytes) -> bool:
    """Return whether a directory holds installed packages or a cache, which need not be saved."""
    if os.path.basename(directory) in INSTALLED:
        return True
    return any(os.access(directory + marker, os.F_OK) for marker in REBUILDABLE_MARKERS)


def _try_read_status(path: bytes) -> os.stat_result | None:
    with suppress(OSError):
        return read_status(path)
    return None
