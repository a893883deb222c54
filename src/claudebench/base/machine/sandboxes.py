"""Reports whether a sandbox of this user runs, and which sockets belong to processes outside all sandboxes.

While a sandbox runs, its worker and its supervisor hold a read lock on one byte of the root directory. Each of the
user's servers sees that lock, whatever its home, and the kernel releases it after a crash. Nobody can block it, because
a directory takes no write lock. A server inside a sandbox has another root directory, and is not affected.

A sandbox's processes are marked by a lower hard RLIMIT_LOCKS, which Linux no longer enforces. All descendants inherit
the limit, and none can raise it, even in a new namespace. Other sandboxes, such as Flatpak's, do not have the mark.
"""

from __future__ import annotations

import fcntl
import os
import resource
import struct
from contextlib import contextmanager, suppress
from functools import cache, partial
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator

IS_LINUX = os.uname().sysname == "Linux"
FILE_LOCK = struct.Struct("hhqqi4x")  # struct flock: type, whence, start, length, pid
F_OFD_GETLK = 36
F_OFD_SETLK = 37
RLIMIT_LOCKS = 10
UNMARKED_LIMIT = 1_000  # low, so that an administrator's limit is not taken for the mark


@contextmanager
def register_sandbox() -> Iterator[int]:
    """Yield a descriptor. A sandbox counts as running until the block has ended and all inherited copies are closed."""
    with _open_folder("/") as root:
        fcntl.fcntl(root, F_OFD_SETLK, _describe_lock(fcntl.F_RDLCK))
        yield root


def is_sandbox_running() -> bool:
    """Return whether a sandbox of this user is registered."""
    if not IS_LINUX:
        return False
    try:
        conflict = fcntl.fcntl(_open_root(), F_OFD_GETLK, _describe_lock(fcntl.F_WRLCK))
    except OSError:
        return True
    kind: int = FILE_LOCK.unpack(conflict)[0]
    return kind != fcntl.F_UNLCK


def is_in_sandbox() -> bool:
    """Return whether this process has a sandbox's mark."""
    return IS_LINUX and sandbox_mark() < UNMARKED_LIMIT - 1


def sandbox_mark() -> int:
    """Return the RLIMIT_LOCKS for a sandbox that this process starts. Any lower limit also marks a sandbox."""
    _, own_limit = resource.getrlimit(RLIMIT_LOCKS)
    if own_limit == resource.RLIM_INFINITY:
        own_limit = UNMARKED_LIMIT
    return max(min(own_limit, UNMARKED_LIMIT) - 1, 0)


def find_outside_sockets(inodes: Collection[int]) -> set[int]:
    """Return the sockets among `inodes` that a process outside all sandboxes holds. This can take 0.1 s."""
    wanted = {f"socket:[{inode}]": inode for inode in inodes}
    outside: set[int] = set()
    pids = [int(name) for name in os.listdir("/proc") if name.isdigit()]  # noqa: PTH208 - faster
    for pid in sorted(pids, reverse=True):  # most clients have just started
        # The open folder never refers to a later process with the same id.
        with suppress(OSError), _open_folder(f"/proc/{pid}") as process:
            if not _is_outside(process):
                continue
            held = wanted.keys() & _read_open_files(process)
            # A child has copies of its parent's sockets until it starts its program. If it has ended or got its mark
            # meanwhile, it proves nothing, and the search must go on to the parent.
            if held and _is_outside(process):
                outside.update(wanted.pop(link) for link in held)
        if not wanted:
            break
    return outside


def _is_outside(process: int) -> bool:
    with open("limits", "rb", buffering=0, opener=partial(os.open, dir_fd=process)) as file:
        _, _, columns = file.read().partition(b"Max file locks")
    if not columns:  # the process has ended
        return False
    _, hard_limit, _ = columns.split(maxsplit=2)
    return hard_limit == b"unlimited" or int(hard_limit) > sandbox_mark()


def _read_open_files(process: int) -> list[str]:
    links = []
    with _open_folder("fd", process) as folder, os.scandir(folder) as descriptors:
        for descriptor in descriptors:
            with suppress(FileNotFoundError):
                links.append(os.readlink(descriptor.name, dir_fd=folder))
    return links


def _describe_lock(kind: int) -> bytes:
    return FILE_LOCK.pack(kind, os.SEEK_SET, os.geteuid(), 1, 0)


@cache
def _open_root() -> int:
    return os.open("/", os.O_RDONLY)


@contextmanager
def _open_folder(path: str, parent: int | None = None) -> Iterator[int]:
    folder = os.open(path, os.O_RDONLY | os.O_DIRECTORY, dir_fd=parent)
    try:
        yield folder
    finally:
        os.close(folder)
