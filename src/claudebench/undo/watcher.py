"""Reports the paths that may have changed, by inotify of Linux. Where that is not certain, a tree is scanned.

The kernel queues an event before the write returns, so one read of the queue is complete without any wait.
"""

from __future__ import annotations

import errno
import os
import sys
from contextlib import suppress
from pathlib import Path
from time import monotonic
from typing import Any

from claudebench.undo.journal import is_within

TRUSTED_S = 300.0  # then a scan also finds writes through memory mappings and other hard links, which have no event
WATCHES_SHARE = 0.25  # of the user's limit, since editors and build tools need the rest
LOCAL = frozenset({"ext4", "xfs", "btrfs", "zfs", "f2fs", "bcachefs", "tmpfs", "overlay"})  # others have remote writers


class TreeWatcher:
    _inotify: Any  # these exist only while `_watches_max` is not 0
    _flags: Any
    _mask: int

    def __init__(self) -> None:
        self._directories: dict[int, bytes] = {}  # by the number of their watch
        self._roots: dict[bytes, tuple[int, float]] = {}  # with a watch on each directory: inode, time of the scan
        self._too_large: set[bytes] = set()  # trees that have reached the limit of watches
        self._watches_max = 0
        with suppress(OSError):  # the user has too many instances
            if sys.platform == "linux":
                from inotify_simple import INotify, flags  # noqa: PLC0415 - for Linux only

                self._inotify = INotify(nonblocking=True)
                self._flags = flags
                writes = flags.MODIFY | flags.ATTRIB | flags.CLOSE_WRITE | flags.CREATE | flags.DELETE
                moves = flags.MOVED_FROM | flags.MOVED_TO | flags.DELETE_SELF | flags.MOVE_SELF
                self._mask = writes | moves | flags.ONLYDIR | flags.DONT_FOLLOW | flags.EXCL_UNLINK
                self._watches_max = int(int(Path("/proc/sys/fs/inotify/max_user_watches").read_text()) * WATCHES_SHARE)

    def is_due(self, root: bytes) -> bool:
        """Return whether a watched tree should be scanned when there is time."""
        return root in self._roots and monotonic() - self._roots[root][1] > TRUSTED_S

    def find_changed(self, root: bytes, *, scans: bool = False) -> set[bytes]:
        """Return the paths of all trees that have changed since the last call, with `root` if that needs a scan.

        The caller must then `watch` each directory before it lists it.
        """
        changed = self._read_events() if self._watches_max else set()
        inode = 0
        with suppress(OSError):
            inode = os.lstat(root).st_ino  # a directory above it may have been moved, which is no event
        if not scans and self._roots.get(root, (-1,))[0] == inode:
            return changed
        if self._watches_max and inode and root not in self._too_large and _find_file_system(root) in LOCAL:
            self._roots[root] = inode, monotonic()
        else:
            self._roots.pop(root, None)
        return changed | {root}

    def watch(self, directory: bytes) -> None:
        trees = [root for root in self._roots if is_within(directory, root)]
        try:
            if trees:
                self._directories[self._inotify.add_watch(directory, self._mask)] = directory
            is_at_limit = len(self._directories) > self._watches_max
        except OSError as error:  # if it is gone or unreadable, its parent reports when that changes
            is_at_limit = error.errno in (errno.ENOSPC, errno.ENOMEM)
        if is_at_limit:  # these trees are scanned from now on, and the others get their watches anew
            self._too_large.update(trees)
            self.reset()
            while self._directories:
                with suppress(OSError):
                    self._inotify.rm_watch(self._directories.popitem()[0])

    def reset(self) -> None:
        """Let each tree be scanned before it is used again."""
        self._roots.clear()

    def _read_events(self) -> set[bytes]:
        changed = set()
        for event in self._inotify.read(timeout=0):
            if event.mask & self._flags.Q_OVERFLOW:
                self.reset()
            elif event.mask & self._flags.IGNORED:
                self._directories.pop(event.wd, None)
            elif directory := self._directories.get(event.wd):
                changed.add(b"%b/%b" % (directory, os.fsencode(event.name)) if event.name else directory)
        return changed


def _find_file_system(path: bytes) -> str:
    mounts = (line.split() for line in Path("/proc/self/mounts").read_bytes().splitlines())
    kinds = {place.replace(rb"\040", b" ").rstrip(b"/"): kind.decode() for _, place, kind, *_ in mounts}
    return kinds.get(max((place for place in kinds if is_within(path, place)), default=b""), "")
