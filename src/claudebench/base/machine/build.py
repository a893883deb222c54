"""Identifies the installed code. The version is not enough, because development wheels and checkouts share one."""

from __future__ import annotations

import os
import zlib
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterator

PACKAGE = Path(__file__).parents[2]
BUILD_FILE = "build"
RESTART = "claudebench restart"


def installed_build() -> str:
    """Return the build on the disk now, such as `0.9.0+9f3c01aa`, or '' if its files were removed.

    A wheel has the same build wherever it is installed. A checkout's build changes whenever a file is modified.
    """
    try:
        if PACKAGE.parent.name == "site-packages":
            metadata = max(PACKAGE.parent.glob("claudebench-*.dist-info"))
            version = metadata.stem.removeprefix("claudebench-")
            lines = (metadata / "RECORD").read_bytes().splitlines()  # each has a file's path and hash
            files = [line for line in lines if line.startswith(b"claudebench/") and b"__pycache__" not in line]
        else:
            version = "checkout"
            files = list(_describe_files(os.fsencode(PACKAGE)))
    except (OSError, ValueError):
        return ""
    return f"{version}+{zlib.crc32(b''.join(sorted(files))):08x}"


@cache
def running_build() -> str:
    """Return the build of this process. A server calls this while it starts."""
    return installed_build()


def was_replaced() -> bool:
    """Whether the files of this process were changed or removed since it started."""
    return running_build() != installed_build()


def read_last_build(data_dir: Path) -> str:
    """Return the build that last started on a data directory; '' for a new or restored one."""
    file = data_dir / BUILD_FILE
    return file.read_text(errors="replace") if file.is_file() else ""


def _describe_files(folder: bytes) -> Iterator[bytes]:
    """Yield the path and modification time of each file below a folder, except caches and hidden files."""
    for entry in list(os.scandir(folder)):
        if entry.name == b"__pycache__" or entry.name.startswith(b"."):
            continue
        if entry.is_dir():
            yield from _describe_files(entry.path)
        else:
            yield b"%b %d" % (entry.path, entry.stat().st_mtime_ns)
