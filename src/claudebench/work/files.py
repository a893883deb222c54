"""Reads and deletes files that an agent may have replaced with links."""

from __future__ import annotations

import shutil
from contextlib import suppress
from stat import S_ISREG
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from pathlib import Path

DIGEST_BYTES_MAX = 4_000_000


def erase(path: Path) -> None:
    """Delete a file or a directory, if it exists. No link is followed."""
    if path.is_symlink() or not path.is_dir():
        with suppress(FileNotFoundError, NotADirectoryError):
            path.unlink()
        return
    shutil.rmtree(path, ignore_errors=True)
    if path.exists():  # Go and Bazel make directories read-only
        path.chmod(0o700)
        for child in path.iterdir():
            erase(child)
        path.rmdir()


def read_small(path: Path) -> bytes | None:
    """Return the content of a regular file of at most 4 MB, or None."""
    with suppress(OSError):
        status = path.lstat()
        if S_ISREG(status.st_mode) and status.st_size <= DIGEST_BYTES_MAX:
            return path.read_bytes()
    return None
