"""Decides when a large file is copied, and runs the copies in steps so that other requests can run between them.

A scan only gives a large file its content id. The files whose id has no saved content are the queue, which therefore
survives a crash. A file that a call names, or that an undo replaces, is *needed* and is copied whenever it fits. Other
files are copied as a precaution, unless they are *busy*, as a growing log is.
"""

from __future__ import annotations

import os
from contextlib import suppress
from dataclasses import dataclass
from time import monotonic, sleep, time
from typing import TYPE_CHECKING, NamedTuple

import psutil

from claudebench.agents.undo.large.copying import open_regular, was_just_written
from claudebench.agents.undo.large.eviction import EvictionOrder
from claudebench.agents.undo.large.store import IS_LARGE
from claudebench.agents.undo.model import FIRST_SCAN_SHARE
from claudebench.agents.undo.open_files import FileWriter, OpenFiles, list_database_files
from claudebench.agents.undo.versions import size_in_id

if TYPE_CHECKING:
    from collections.abc import Collection, Generator, Iterable, Iterator

    from claudebench.agents.undo.database import SnapshotDatabase
    from claudebench.agents.undo.large.store import LargeStore
    from claudebench.agents.undo.model import UndoLimits

FILE_SHARE = 0.25  # of the size limit: a larger file is never copied
KEPT_HISTORY_SHARE = 0.25  # old versions up to this share do not give way to a precaution
# A file is busy after it was copied this often and has used this share, until BURST_S after the first of these copies.
BURST_COPIES = 3
BURST_SHARE = 0.05
BURST_S = 600.0
# A file is not busy after it has rested this long: a minute, or a second for each megabyte if that is longer.
REST_S = 60.0
REST_S_PER_BYTE = 1e-6
# The shares of its remaining time for which a call waits. The rest is left for its scan.
NEEDED_WAIT_SHARE = 0.8
PRECAUTION_WAIT_SHARE = 0.4
_UNCOPIED = f"""SELECT directory, name, content FROM files
    WHERE {IS_LARGE} AND content NOT IN (SELECT id FROM large_contents)"""


class UncopiedFile(NamedTuple):
    """A large file whose last seen content is not saved."""

    size: int
    path: bytes
    content: bytes


@dataclass(slots=True)
class CopyBurst:
    """The recent attempts to copy one path."""

    began_s: float  # monotonic
    attempts: int = 0
    writer: FileWriter | None = None


class LargeCopier:
    """Copies large files into their store, within the size limit. `is_due` shows that `copy_all` may find work."""

    def __init__(self, journal: SnapshotDatabase, store: LargeStore, limits: UndoLimits) -> None:
        self._journal = journal
        self._store = store
        self._limits = limits
        self._running: dict[bytes, Generator[None]] = {}  # by content id
        self._bursts: dict[bytes, CopyBurst] = {}  # by path
        self._without_room: set[bytes] = set()  # contents that are not tried again until the next expiry
        self.is_due = True

    def list_uncopied(self, places: Iterable[bytes]) -> list[UncopiedFile]:
        """Return the large files at or below some paths that have no copy, smallest first."""
        prefixes = tuple(place + b"/" for place in places)
        if not prefixes:
            return []
        files = []
        for directory, name, content in self._journal.run(_UNCOPIED):
            path = directory + b"/" + name
            if (path + b"/").startswith(prefixes):
                files.append(UncopiedFile(size_in_id(content), path, content))
        return sorted(files)

    def copy_all(self) -> Iterator[None]:
        """Finish the copies that calls have stopped waiting for, and copy all other files as a precaution."""
        self.is_due = False
        yield from self._finish_running()
        yield from self._copy_as_precaution([b""])

    def copy_for_call(self, named: list[bytes], trees: list[bytes], until_s: float) -> Generator[None, None, bool]:
        """Copy the files that a call can change, but return before the monotonic time `until_s`.

        Return whether the call has waited. Unfinished work is left to `copy_all`.
        """
        start_s = monotonic()
        if start_s >= until_s:
            return False
        has_waited = False
        phases = (
            (self._copy_needed(named), NEEDED_WAIT_SHARE),
            (self._copy_as_precaution(trees), PRECAUTION_WAIT_SHARE),
        )
        for steps, wait_share in phases:
            for _ in steps:
                has_waited = True
                if monotonic() - start_s > (until_s - start_s) * wait_share:
                    self.is_due = True
                    return True
                yield
        return has_waited

    def copy_for_undo(self, calls: Iterable[int]) -> Iterator[None]:
        """Copy the files that an undo of some calls would replace, so that the undo can be undone."""
        yield from self._finish_running()  # one of them may be of a file that the calls have deleted
        query = "SELECT path, old_content FROM changes JOIN authors ON change = id WHERE call = ?"
        changes = [row for call in calls for row in self._journal.run(query, (call,))]
        affected = {file for path, _ in changes for file in list_database_files(path)}
        paths = [path for path, _ in self._list_large_files() if path in affected]
        yield from self._copy_needed(paths, spared={old_content for _, old_content in changes})

    def _copy_needed(self, places: Collection[bytes], spared: Collection[bytes] = ()) -> Iterator[None]:
        """Copy the files at or below some paths. Neither they nor the `spared` contents are evicted for that."""
        files = self.list_uncopied(places)
        if not files:
            return
        prefixes = tuple(place + b"/" for place in places)
        kept = {content for path, content in self._list_large_files() if (path + b"/").startswith(prefixes)}
        kept.update(spared)
        for file in files:
            if self._can_start(file):
                if not self._make_room(file.size, self._rank(kept).for_need()):
                    return  # the remaining files are larger
                self._start(file)
            yield from self._advance(file.content)

    def remove_unused(self) -> None:
        """Delete the copies that nothing refers to, including unfinished ones."""
        used = self._store.list_used()
        for content in self._running.keys() - used:
            self._running.pop(content).close()
        self._store.keep_only(used)

    def expire(self) -> None:
        """Give up copies until the rest fits beside the database and on the disk."""
        order = self._rank()
        for content in order.for_need():
            if self._count_free_bytes() >= 0:
                break
            self._store.remove(content)
        for content in order.for_full_disk():
            if not self._journal.is_disk_full:
                break
            self._store.remove(content)
        self._bursts = {path: burst for path, burst in self._bursts.items() if monotonic() - burst.began_s < BURST_S}
        self._without_room.clear()
        self.is_due = True

    def _copy_as_precaution(self, places: list[bytes]) -> Iterator[None]:
        for file in self.list_uncopied(places):
            if file.content not in self._without_room and self._can_start(file) and not self._is_busy(file):
                if self._make_room(file.size, self._list_evictable_for(file)):
                    self._start(file)
                else:
                    self._without_room.add(file.content)
                    yield
            yield from self._advance(file.content)

    def _list_evictable_for(self, file: UncopiedFile) -> Iterator[bytes]:
        # As a generator, this reads the history only if space is short.
        yield from self._rank().for_precaution(file.path, file.size, self._limits.bytes * KEPT_HISTORY_SHARE)

    def _list_large_files(self) -> list[tuple[bytes, bytes]]:
        """Return the path and content id of each large file."""
        rows = self._journal.run(f"SELECT directory, name, content FROM files WHERE {IS_LARGE}")
        return [(directory + b"/" + name, content) for directory, name, content in rows]

    def _can_start(self, file: UncopiedFile) -> bool:
        if file.size > self._limits.bytes * FILE_SHARE:
            return False
        # Since the file was listed, another request may have copied it, or erased it with `undo forget`.
        if file.content in self._running or self._store.has(file.content):
            return False
        if self._journal.get(file.path).version.content != file.content:
            return False
        with suppress(OSError), open_regular(file.path) as source:
            return self._store.identify(source) == file.content
        return False

    def _is_busy(self, file: UncopiedFile) -> bool:
        burst = self._bursts.get(file.path)
        if burst is None:
            return False
        with suppress(OSError):
            rested_s = time() - os.lstat(file.path).st_ctime
            if rested_s > max(REST_S, file.size * REST_S_PER_BYTE):
                return False
        if burst.attempts >= BURST_COPIES and burst.attempts * file.size > self._limits.bytes * BURST_SHARE:
            return True
        if burst.writer is None or not psutil.pid_exists(burst.writer.pid):  # searching all processes is slow
            burst.writer = OpenFiles([file.path]).find_writer(file.path)
        return burst.writer is not None

    def _rank(self, spared: Collection[bytes] = ()) -> EvictionOrder:
        sizes = {content: size for content, size in self._store.measure().items() if content not in spared}
        return EvictionOrder(self._journal, sizes)

    def _count_free_bytes(self) -> float:
        used_bytes = self._journal.size + sum(self._store.measure().values()) + self._count_reserved_bytes()
        return self._limits.bytes * FIRST_SCAN_SHARE - used_bytes

    def _count_reserved_bytes(self) -> int:
        return sum(size_in_id(content) for content in self._running)

    def _make_room(self, size: int, evictable: Iterator[bytes]) -> bool:
        """Evict contents until `size` bytes fit. If they cannot fit, evict nothing and return False."""
        # Leave half of the disk's spare space, because nothing at all is saved once that is used up.
        if size + self._count_reserved_bytes() > self._journal.spare_disk_bytes / 2:
            return False
        missing_bytes = size - self._count_free_bytes()
        evicted = []
        while missing_bytes > 0:
            content = next(evictable, None)
            if content is None:
                return False
            evicted.append(content)
            missing_bytes -= size_in_id(content)
        for content in evicted:
            self._store.remove(content)
        self._without_room.update(evicted)
        return True

    def _start(self, file: UncopiedFile) -> None:
        self._bursts.setdefault(file.path, CopyBurst(monotonic())).attempts += 1
        self._running[file.content] = self._copy(file)

    def _finish_running(self) -> Iterator[None]:
        for content in list(self._running):
            yield from self._advance(content)

    def _advance(self, content: bytes) -> Iterator[None]:
        """Run a content's copy to its end, if it has one. Several requests can do that in turns."""
        for _ in self._running.get(content, ()):  # `yield from` would cancel the copy when a call stops waiting
            yield

    def _copy(self, file: UncopiedFile) -> Generator[None]:
        # After an error, the file stays in the queue. If it has changed, the next scan gives it a new id.
        with suppress(OSError), open_regular(file.path) as source:
            status = os.fstat(source)
            while was_just_written(status):  # until then, a write during the copy could go unnoticed
                sleep(0.001)
                yield
            if self._store.identify(source) == file.content:
                yield from self._store.copy(source, file.content)
        del self._running[file.content]
