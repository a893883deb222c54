"""Reads and deletes files that an agent may have replaced with links or pipes, or is replacing at this moment."""

from __future__ import annotations

import errno
import os
import stat
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterator

SMALL_FILE_BYTES_MAX = 4_000_000
OPEN_FOLDERS_MAX = 40
O_PATH = getattr(os, "O_PATH", 0)  # opens a file without any permission. Only Linux has it


def erase(path: Path) -> None:
    """Delete a file or a directory of any depth, if it exists. No link is followed."""
    with suppress(FileNotFoundError, NotADirectoryError):
        if not stat.S_ISDIR(path.lstat().st_mode):
            path.unlink()
            return
        with _open_writable(str(path), parent=None) as top:
            while _empty(top, top, depth=1):
                pass
        path.rmdir()


def _empty(folder: int, top: int, depth: int) -> bool:
    """Delete what can be deleted in a folder. Return whether a part was too deep, and was moved to `top` instead."""
    has_moved = False
    for entry in list(os.scandir(folder)):
        with suppress(OSError):
            if not entry.is_dir(follow_symlinks=False):
                os.unlink(entry.name, dir_fd=folder)
                continue
            with _open_writable(entry.name, folder) as child:
                if depth < OPEN_FOLDERS_MAX:
                    has_moved |= _empty(child, top, depth + 1)
                    os.rmdir(entry.name, dir_fd=folder)
                else:
                    os.rename(entry.name, os.urandom(8).hex(), src_dir_fd=folder, dst_dir_fd=top)
                    has_moved = True
    return has_moved


@contextmanager
def _open_writable(name: str, parent: int | None) -> Iterator[int]:
    """Yield a folder's descriptor, after giving its owner all permissions. Go and Bazel make folders read-only."""
    if not os.access(name, os.R_OK | os.W_OK | os.X_OK, dir_fd=parent):
        with suppress(PermissionError):  # another user's folder can still be deleted if it is empty
            if O_PATH:
                with _open(name, O_PATH | os.O_DIRECTORY, parent) as folder:
                    Path(f"/proc/self/fd/{folder}").chmod(stat.S_IRWXU)
            else:
                os.chmod(name, stat.S_IRWXU, dir_fd=parent, follow_symlinks=False)
    with _open(name, os.O_DIRECTORY, parent) as folder:
        yield folder


@contextmanager
def _open(name: str, flags: int, parent: int | None = None) -> Iterator[int]:
    descriptor = os.open(name, flags | os.O_NOFOLLOW, dir_fd=parent)
    try:
        yield descriptor
    finally:
        os.close(descriptor)


def exists_inside(folder: Path, name: str) -> bool:
    """Return whether a name exists below a folder's real path, and not behind a link. This needs Linux."""
    with suppress(OSError), _open(str(folder / name), O_PATH) as file:
        return Path(f"/proc/self/fd/{file}").readlink() == folder / name
    return False


def open_regular(path: str, flags: int) -> int:
    """An `opener` that raises OSError for a link, a pipe, or anything else that is not a regular file."""
    descriptor = os.open(path, flags | os.O_NOFOLLOW | os.O_NONBLOCK)
    if not stat.S_ISREG(os.fstat(descriptor).st_mode):
        os.close(descriptor)
        raise OSError(errno.EINVAL, "not a regular file", path)
    return descriptor


def read_small(path: Path) -> bytes | None:
    """Return the content of a regular file of at most 4 MB, or None."""
    with suppress(OSError), open(path, "rb", opener=open_regular) as file:
        size = os.fstat(file.fileno()).st_size
        if size <= SMALL_FILE_BYTES_MAX:
            return file.read(size)
    return None
