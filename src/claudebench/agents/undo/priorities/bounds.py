"""Measures ignored folders against their size limit, before anything in them is copied."""

from __future__ import annotations

import os
from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable

FOLDER_SHARE = 100 / 2048  # of the size limit, which makes 100 MB by default
ENTRIES_MAX = 5_000


@dataclass(slots=True)
class FolderSize:
    """A folder's measured size, plus everything that was written to it since."""

    scan_number: int  # of the scan that measured it
    bytes: int = 0
    entries: int = 0
    fits: bool = True  # the result of the measurement


class FolderBounds:
    """Decides whether ignored folders are small enough to save. Directories for which `is_skipped` holds are free."""

    def __init__(self, limit_bytes: int, is_skipped: Callable[[bytes], bool]) -> None:
        self.bytes_max = int(limit_bytes * FOLDER_SHARE)
        self._is_skipped = is_skipped
        self._sizes: dict[bytes, FolderSize] = {}

    def fits(self, folder: bytes, scan_number: int, added_bytes: int, added_entries: int) -> bool:
        """Return whether a folder is within its limits after a write.

        It is measured again only when the writes could have exceeded a limit, and at most once in each scan.
        """
        size = self._sizes.get(folder)
        if size is None:
            return self.measure(folder, scan_number)
        if size.scan_number == scan_number:
            return size.fits
        size.bytes += added_bytes
        size.entries += added_entries
        return self._is_within_limits(size) or self.measure(folder, scan_number)

    def measure(self, folder: bytes, scan_number: int) -> bool:
        """Return whether a folder is within its limits now. It stops reading at the first entry beyond them."""
        size = FolderSize(scan_number)
        self._sizes[folder] = size
        directories = [folder]
        while directories:
            with suppress(OSError), os.scandir(directories.pop()) as entries:
                for entry in entries:
                    size.entries += 1
                    if not entry.is_dir(follow_symlinks=False):
                        with suppress(FileNotFoundError):
                            size.bytes += entry.stat(follow_symlinks=False).st_size
                    elif not self._is_skipped(entry.path):
                        directories.append(entry.path)
                    if not self._is_within_limits(size):
                        size.fits = False
                        return False
        return True

    def describe_excess(self, folder: bytes) -> str:
        """Return the limit that a folder has exceeded, such as `over 100 MB`."""
        size = self._sizes.get(folder)
        if size is None:  # an earlier process measured it
            return "too large"
        if size.entries > ENTRIES_MAX:
            return f"over {ENTRIES_MAX:,} files"
        return f"over {round(self.bytes_max / 2**20, 1):g} MB"

    def drop_deleted(self) -> None:
        """Drop the sizes of folders that no longer exist."""
        self._sizes = {folder: size for folder, size in self._sizes.items() if os.path.lexists(folder)}

    def _is_within_limits(self, size: FolderSize) -> bool:
        return size.bytes <= self.bytes_max and size.entries <= ENTRIES_MAX
