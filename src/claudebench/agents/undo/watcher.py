"""Uses Linux inotify to find the paths that may have changed. Where inotify is unreliable, it requests a full scan.

The kernel queues an event before the write returns, so one read of the queue finds all changes without waiting.
"""

from __future__ import annotations

import errno
import os
import sys
from contextlib import suppress
from pathlib import Path
from time import monotonic
from typing import Any, NamedTuple

from claudebench.agents.undo.journal import is_within
from claudebench.base.machine.file_systems import is_on_local_disk

FULL_SCAN_EVERY_S = 300.0  # finds writes through memory mappings and other hard links, which cause no event
WATCHES_SHARE = 0.25  # of the user's inotify limit, since editors and build tools need the rest


class WatchedTree(NamedTuple):
    """A tree with an inotify watch on every directory."""

    root_inode: int
    scanned_s: float  # the monotonic time of its last full scan


class TreeWatcher:
    """Watches directory trees, so that a scan has to visit only the changed paths."""

    # These three are usable only if inotify is available, in which case `_watches_max` is not 0.
    _inotify: Any
    _flags: Any
    _mask: int

    def __init__(self) -> None:
        """Set up inotify with a share of the user's watch limit. Where it is unavailable, nothing is watched."""
        self._directories: dict[int, bytes] = {}  # by watch descriptor
        self._roots: dict[bytes, WatchedTree] = {}
        self._too_large: set[bytes] = set()  # trees that have reached the limit of watches
        self._watches_max = 0
        with suppress(OSError):  # the user has too many inotify instances
            if sys.platform == "linux":
                from inotify_simple import INotify, flags  # noqa: PLC0415 - for Linux only

                self._inotify = INotify(nonblocking=True)
                self._flags = flags
                writes = flags.MODIFY | flags.ATTRIB | flags.CLOSE_WRITE | flags.CREATE | flags.DELETE
                moves = flags.MOVED_FROM | flags.MOVED_TO | flags.DELETE_SELF | flags.MOVE_SELF
                self._mask = writes | moves | flags.ONLYDIR | flags.DONT_FOLLOW | flags.EXCL_UNLINK
                user_limit = int(Path("/proc/sys/fs/inotify/max_user_watches").read_text())
                self._watches_max = int(user_limit * WATCHES_SHARE)

    def is_full_scan_due(self, root: bytes) -> bool:
        """Return whether a watched tree is due for its periodic full scan."""
        return root in self._roots and monotonic() - self._roots[root].scanned_s > FULL_SCAN_EVERY_S

    def find_changed(self, root: bytes, *, force_scan: bool = False) -> set[bytes]:
        """Return the paths in all watched trees that have changed since the previous call.

        The result includes `root` if that tree needs a full scan. The scan must `watch` a directory before listing it.
        """
        changed = self._read_events() if self._watches_max else set()
        inode = 0
        with suppress(OSError):
            inode = os.lstat(root).st_ino
        # Moving a parent directory causes no event, so check that the root is still the same directory.
        is_watched = root in self._roots and self._roots[root].root_inode == inode
        if is_watched and not force_scan:
            return changed
        has_watches = self._watches_max > 0 and root not in self._too_large
        if has_watches and inode and is_on_local_disk(root):  # another machine's write causes no event
            self._roots[root] = WatchedTree(inode, monotonic())
        else:
            self._roots.pop(root, None)
        return changed | {root}

    def watch(self, directory: bytes) -> None:
        """Add an inotify watch for a directory, if it is in a watched tree.

        At the watch limit, the directory's trees fall back to full scans for good, and all watches are removed. Other
        trees get theirs back during their next scan.
        """
        trees = [root for root in self._roots if is_within(directory, root)]
        try:
            if trees:
                descriptor = self._inotify.add_watch(directory, self._mask)
                self._directories[descriptor] = directory
            is_at_limit = len(self._directories) > self._watches_max
        except OSError as error:  # if it is gone or unreadable, its parent reports when that changes
            is_at_limit = error.errno in (errno.ENOSPC, errno.ENOMEM)
        if is_at_limit:
            self._too_large.update(trees)
            self.reset()
            while self._directories:
                descriptor, _ = self._directories.popitem()
                with suppress(OSError):
                    self._inotify.rm_watch(descriptor)

    def unwatch(self, directories: set[bytes]) -> None:
        """Remove the watches of these directories."""
        for descriptor, directory in list(self._directories.items()):
            if directory in directories:
                del self._directories[descriptor]
                with suppress(OSError):
                    self._inotify.rm_watch(descriptor)

    def reset(self) -> None:
        """Make the next scan of every tree a full scan."""
        self._roots.clear()

    def _read_events(self) -> set[bytes]:
        """Empty the inotify queue, and return the paths that its events name."""
        changed = set()
        for event in self._inotify.read(timeout=0):
            if event.mask & self._flags.Q_OVERFLOW:  # events were lost
                self.reset()
            elif event.mask & self._flags.IGNORED:  # the watch was removed
                self._directories.pop(event.wd, None)
            elif directory := self._directories.get(event.wd):
                changed.add(b"%b/%b" % (directory, os.fsencode(event.name)) if event.name else directory)
        return changed
