"""Limits how much a scan copies while a tool call waits, and queues the rest for the background."""

from __future__ import annotations

import heapq
from collections import Counter
from enum import IntEnum
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from claudebench.agents.undo.priorities.ignores import FileGroup

GROUP_BYTES = 8_000_000  # of one group of files; copying them takes about 0.3 seconds
SCAN_BYTES = 24_000_000  # of all groups together
FILE_COST_BYTES = 8_000  # saving any file takes as long as copying this much
SOURCE_BYTES_MAX = 100_000  # a tracked file up to this size is never deferred


class SavePriority(IntEnum):
    """The order in which paths are scanned and saved."""

    WORKING_FILE = 0
    GIT_DIRECTORY = 1
    IGNORED_FOLDER = 2


class CopyAllowance:
    """The bytes that one scan has copied."""

    def __init__(self) -> None:
        self._by_group: Counter[FileGroup] = Counter()
        self._total = 0

    def take(self, group: FileGroup, size: int) -> bool:
        """Count a file, or return False if the scan has copied enough."""
        if self._by_group[group] >= GROUP_BYTES or self._total >= SCAN_BYTES:
            return False
        cost = max(size, FILE_COST_BYTES)
        self._by_group[group] += cost
        self._total += cost
        return True


class SaveBacklog:
    """A root's files that wait to be copied, and its ignored directories that wait to be listed."""

    def __init__(self) -> None:
        self.paths: set[bytes] = set()
        self.changed: dict[bytes, int] = {}  # the signature of each file whose latest change lacks its new content
        self._heap: list[tuple[SavePriority, int, bytes]] = []

    def add(self, path: bytes, priority: SavePriority, size: int) -> None:
        """Queue a path, unless it is queued already."""
        if path not in self.paths:
            self.paths.add(path)
            heapq.heappush(self._heap, (priority, size, path))

    def pop(self) -> bytes:
        """Return the smallest path of the first priority, or b''. The caller removes it from `paths`."""
        while self._heap:
            _, _, path = heapq.heappop(self._heap)
            if path in self.paths:
                return path
        return b""
