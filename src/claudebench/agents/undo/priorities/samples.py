"""Notices that files in a left-out folder were destroyed, by checking a sample of them.

Watching or walking such a folder would cost what leaving it out has saved. A sample covers all files of a folder with
few large ones, and reveals a mass deletion among many small ones.
"""

from __future__ import annotations

import os
import stat
from collections import Counter
from contextlib import suppress
from itertools import islice
from time import time
from typing import TYPE_CHECKING, NamedTuple

from claudebench.agents.undo.priorities.generated import can_be_rebuilt

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

SAMPLED_FILES = 100  # in one folder
WALKED_ENTRIES_MAX = 3_000
DIRECTORY_ENTRIES_MAX = 500  # so that a walk reaches several directories
SETTLED_S = 86_400


class DataFile(NamedTuple):
    """A file that is not saved."""

    path: bytes
    status: os.stat_result

    @property
    def identity(self) -> tuple[int, int]:
        """What a move leaves unchanged."""
        return self.status.st_ino, self.status.st_mtime_ns

    def is_erased(self) -> bool:
        """Return whether the file is missing or empty now."""
        try:
            return os.lstat(self.path).st_size == 0
        except OSError as error:
            return isinstance(error, FileNotFoundError | NotADirectoryError)


class FolderSamples:
    """The sampled files of each left-out folder. Directories for which `is_skipped` holds have none."""

    def __init__(self, is_skipped: Callable[[bytes], bool]) -> None:
        self._is_skipped = is_skipped
        self._samples: dict[bytes, dict[bytes, DataFile]] = {}  # by folder and path
        self._first_used_s: dict[bytes, float] = {}  # by root

    def note_use(self, root: bytes) -> None:
        """Note that agents work in a root, whose later files may be their programs' output."""
        self._first_used_s.setdefault(root, time())

    def walk(self, top: bytes) -> Iterator[DataFile]:
        """Yield a limited number of the non-empty files at or below a path, from the top down."""
        paths = [top]
        for path in islice(paths, WALKED_ENTRIES_MAX):  # the list grows meanwhile
            with suppress(OSError):
                status = os.lstat(path)
                if stat.S_ISREG(status.st_mode) and status.st_size:
                    yield DataFile(path, status)
                elif stat.S_ISDIR(status.st_mode) and len(paths) < WALKED_ENTRIES_MAX and not self._is_skipped(path):
                    with os.scandir(path) as entries:
                        paths.extend(entry.path for entry in islice(entries, DIRECTORY_ENTRIES_MAX))

    def renew(self, root: bytes, folder: bytes) -> None:
        """Fill up a folder's sample with the largest files of each directory."""
        missing_count = SAMPLED_FILES - len(self._samples.get(folder, ()))
        if missing_count <= 0 or can_be_rebuilt(folder + b"/", root):
            return
        # Programs delete their own recent files all the time, as a training run does with its checkpoints.
        written_before_s = max(self._first_used_s.get(root, 0), time() - SETTLED_S)
        known = self._samples.get(folder, {})
        counts: Counter[bytes] = Counter()  # by directory
        ranked = []
        for file in sorted(self.walk(folder), key=lambda file: -file.status.st_size):
            is_data = file.status.st_mtime < written_before_s and not can_be_rebuilt(file.path, root)
            if is_data and file.path not in known:
                directory = os.path.dirname(file.path)
                counts[directory] += 1
                ranked.append((counts[directory], -file.status.st_size, file))
        self.add(folder, [file for *_, file in sorted(ranked)[:missing_count]])

    def add(self, folder: bytes, files: Iterable[DataFile]) -> None:
        """Add files to a folder's sample. If it is full, they replace those of an earlier `add`."""
        kept = islice(self._samples.get(folder, {}).items(), SAMPLED_FILES)
        self._samples[folder] = dict(kept) | {file.path: file for file in islice(files, SAMPLED_FILES)}

    def remove(self, path: bytes) -> bool:
        """Take a file out of the samples, and return whether it was in one."""
        samples = [sample for sample in self._samples.values() if path in sample]
        for sample in samples:
            del sample[path]
        return bool(samples)

    def remove_below(self, directory: bytes) -> None:
        """Take a directory's files out of the samples."""
        prefix = directory + b"/"
        for path in [path for sample in self._samples.values() for path in sample if path.startswith(prefix)]:
            self.remove(path)
        self._samples = {folder: sample for folder, sample in self._samples.items() if sample}

    def list_erased(self, root: bytes) -> list[DataFile]:
        """Return a root's sampled files that were deleted or emptied, and not just moved within their folder."""
        erased = []
        for folder, sample in self._samples.items():
            if not folder.startswith(root + b"/"):
                continue
            suspects = [file for file in sample.values() if file.is_erased()]
            present = {file.identity: file for file in self.walk(folder)} if suspects else {}
            for file in suspects:
                if moved := present.get(file.identity):
                    del sample[file.path]
                    sample[moved.path] = moved
                else:
                    erased.append(file)
        return erased
