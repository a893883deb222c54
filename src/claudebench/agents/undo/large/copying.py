"""Reads and copies a user's file without changing anything about it."""

from __future__ import annotations

import ctypes
import fcntl
import os
import stat
import sys
import zlib
from contextlib import contextmanager
from time import time_ns
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterator

CHUNK_BYTES = 2**20
SECOND_NS = 10**9
TICK_NS = 20 * 10**6  # the assumed resolution of file timestamps that have fractions of a second
_FICLONE = 0x40049409  # from <linux/fs.h>
_AT_FDCWD = -2  # from macOS's <fcntl.h>
_ZEROS = bytes(CHUNK_BYTES)


@contextmanager
def open_regular(path: bytes) -> Iterator[int]:
    """Open a regular file for reading, and keep its access time where possible. Raises OSError for any other file."""
    flags = os.O_RDONLY | os.O_NONBLOCK | os.O_NOFOLLOW  # a pipe or a link may have replaced the file just now
    try:
        descriptor = os.open(path, flags | getattr(os, "O_NOATIME", 0))
    except PermissionError:  # only the file's owner may use O_NOATIME
        descriptor = os.open(path, flags)
    try:
        if not stat.S_ISREG(os.fstat(descriptor).st_mode):
            raise OSError("it is not a regular file")
        yield descriptor
    finally:
        os.close(descriptor)


def was_just_written(status: os.stat_result) -> bool:
    """Return whether the file system's clock is still in the tick of a file's last change.

    Another write within that tick could leave the file's timestamps as they are.
    """
    has_subsecond_times = status.st_ctime_ns % SECOND_NS != 0
    tick_ns = TICK_NS if has_subsecond_times else 2 * SECOND_NS
    return abs(time_ns() - status.st_ctime_ns) < tick_ns


def copy_file(source: int, target: bytes) -> Iterator[int | None]:
    """Copy an open file to a new path that only the user can read.

    Yields the CRC-32 so far after each chunk. A clone reads nothing, and yields None once.

    Raises:
        OSError: the copy failed, or the source was written to meanwhile. The caller removes `target`.
    """
    before = os.fstat(source)
    if _clone(source, target):
        _check_unwritten(source, before)
        yield None
        return
    checksum = 0
    with open(_create(target), "wb") as file:
        for offset in range(0, before.st_size, CHUNK_BYTES):
            chunk = os.pread(source, CHUNK_BYTES, offset)
            _check_unwritten(source, before)
            if chunk != _ZEROS:  # a sparse file stays sparse
                file.seek(offset)
                file.write(chunk)
            checksum = zlib.crc32(chunk, checksum)
            yield checksum
        file.truncate(before.st_size)


def _check_unwritten(source: int, before: os.stat_result) -> None:
    now = os.fstat(source)
    is_modified = (now.st_size, now.st_mtime_ns) != (before.st_size, before.st_mtime_ns)
    # A writer can reset the mtime, but not the ctime. A deletion changes the ctime too, and leaves the content alone.
    may_be_modified = now.st_ctime_ns != before.st_ctime_ns and now.st_nlink > 0
    if is_modified or may_be_modified:
        raise OSError("it was changed while it was copied")


def _create(path: bytes) -> int:
    return os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)


if sys.platform == "darwin":

    def _clone(source: int, target: bytes) -> bool:
        if os.fstat(source).st_flags:  # the clone of a locked file could not be deleted
            return False
        if ctypes.CDLL(None).fclonefileat(source, _AT_FDCWD, target, 0) != 0:
            return False
        os.chmod(target, 0o600)
        os.utime(target)  # build tools must see a restored file as new
        return True

else:

    def _clone(source: int, target: bytes) -> bool:
        with open(_create(target), "wb") as file:
            try:
                fcntl.ioctl(file, _FICLONE, source)
            except OSError:  # the file system has no reflinks, or the files are on different ones
                os.unlink(target)
                return False
        return True
