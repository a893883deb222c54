"""Finds the running programs that an undo would disturb by replacing or removing a file.

A program that has a file open for writing would continue to write to the replaced file, and those writes would be lost.
SQLite would also mix the old database with the new one's log. The same holds for a shared memory mapping. A program
that only reads a file, such as an editor or `tail -f`, does not count.

psutil is only the last resort: on macOS it reports neither access modes nor mappings, and it omits deleted files.
"""

from __future__ import annotations

import os
import re
import shutil
import stat
import subprocess
import sys
from contextlib import suppress
from time import monotonic
from typing import TYPE_CHECKING, NamedTuple

import psutil

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

HAS_PROC = sys.platform == "linux"
LSOF_WITHIN_S = 10
SEARCH_TIME_SHARE = 0.2  # an undo of many files spends at most this share of its time on searches
_SQLITE_SUFFIXES = (b"-wal", b"-shm", b"-journal", b"")
# A line of /proc/PID/maps from its permissions' last letter: `s`, offset, device, inode and path.
_SHARED_MAPPING = re.compile(rb"s [0-9a-f]+ [0-9a-f:]+ (\d+) +(/.*)")
_DELETED = b" (deleted)"
_LSOF_ESCAPE = re.compile(rb"\\x([0-9a-f]{2})")


class FileWriter(NamedTuple):
    """A running program that has a file open."""

    pid: int
    name: str

    def describe(self) -> str:
        """Return the fact for the user."""
        return f"{self.name} (pid {self.pid}) has it open"

    def describe_with_remedy(self) -> str:
        """Return the fact, and how to undo the file nevertheless."""
        return f"{self.describe()}; stop it and repeat the undo"


class FileHandle(NamedTuple):
    """A process's writable descriptor or mapping of a file, with the path that the process sees."""

    pid: int
    inode: int
    path: bytes


class OpenFiles:
    """The programs that write to some files, or to their SQLite companions. Other users' programs are invisible."""

    def __init__(self, paths: Iterable[bytes]) -> None:
        self._names = {os.path.basename(file) for path in paths for file in list_database_files(path)}
        self._handles: list[FileHandle] = []
        self._next_search_s = 0.0

    def find_writer(self, path: bytes) -> FileWriter | None:
        """Return a program that has a file open, or another file of the same SQLite database."""
        self._refresh()
        for file in list_database_files(path):
            for handle in self._handles:
                if _refers_to(handle, file):
                    with suppress(psutil.NoSuchProcess):
                        return FileWriter(handle.pid, _read_program_name(handle.pid))
        return None

    def _refresh(self) -> None:
        """Search again, unless the last search is recent. One for each of a thousand files would take minutes."""
        start_s = monotonic()
        if start_s < self._next_search_s:
            return
        handles = _read_proc(self._names) if HAS_PROC else _run_lsof()
        self._handles = [handle for handle in handles if os.path.basename(handle.path) in self._names]
        self._next_search_s = start_s + (monotonic() - start_s) / SEARCH_TIME_SHARE


def list_database_files(path: bytes) -> list[bytes]:
    """Return the paths that would form one SQLite database with `path`, including itself. They need not exist."""
    database = next(path.removesuffix(suffix) for suffix in _SQLITE_SUFFIXES if path.endswith(suffix))
    return [database + suffix for suffix in _SQLITE_SUFFIXES]


def _refers_to(handle: FileHandle, path: bytes) -> bool:
    if handle.path == path:  # also if the file was deleted: SQLite finds a database's log by its name
        return True
    # A program in a container sees the file in another directory.
    with suppress(OSError):
        return os.path.basename(handle.path) == os.path.basename(path) and handle.inode == os.lstat(path).st_ino
    return False


def _read_program_name(pid: int) -> str:
    with suppress(psutil.AccessDenied):
        # A program chooses its own name, which is printed on the user's terminal.
        return "".join(filter(str.isprintable, psutil.Process(pid).name()[:40]))
    return "a program"


def _read_proc(names: set[bytes]) -> Iterator[FileHandle]:
    for pid in psutil.pids():
        with suppress(OSError):  # the process has ended, or is another user's
            yield from _read_descriptors(pid, names)
            with open(f"/proc/{pid}/maps", "rb") as mappings:
                for inode, path in _SHARED_MAPPING.findall(mappings.read()):
                    yield FileHandle(pid, int(inode), path.removesuffix(_DELETED))


def _read_descriptors(pid: int, names: set[bytes]) -> Iterator[FileHandle]:
    folder = b"/proc/%d/fd/" % pid
    for descriptor in os.listdir(folder):
        link = folder + descriptor
        with suppress(FileNotFoundError):  # it was closed just now
            path = os.readlink(link).removesuffix(_DELETED)
            # The name comes first, because `stat` can hang on an unrelated network drive.
            if os.path.basename(path) in names and os.lstat(link).st_mode & stat.S_IWUSR:
                yield FileHandle(pid, os.stat(link).st_ino, path)


def _run_lsof() -> Iterator[FileHandle]:
    """Yield the writable descriptors. lsof does not show whether a mapping is shared, so mappings are left out."""
    # The options turn off everything that can block, such as name lookups, and select the output fields.
    command = (shutil.which("lsof") or "/usr/sbin/lsof", "-blnPw", "-u", str(os.getuid()), "-F", "pfain")
    try:
        result = subprocess.run(  # noqa: S603 - a fixed command
            command, env={"LC_ALL": "C"}, capture_output=True, check=False, timeout=LSOF_WITHIN_S
        )
        output = result.stdout
    except (OSError, subprocess.TimeoutExpired):
        output = b""
    if not output:  # a working lsof lists at least this process, whereas its exit code is 1 after any warning
        yield from _list_all_descriptors()
    # Each line is a field's letter and its value. A file's last field is its name.
    fields: dict[bytes, bytes] = {}
    for line in output.splitlines():
        fields[line[:1]] = line[1:]
        if line.startswith(b"n"):
            if fields.get(b"a") in (b"w", b"u"):
                path = _LSOF_ESCAPE.sub(lambda escape: bytes([int(escape[1], 16)]), fields[b"n"])
                yield FileHandle(int(fields[b"p"]), int(fields.get(b"i", 0)), path.removesuffix(_DELETED))
            fields = {b"p": fields[b"p"]}


def _list_all_descriptors() -> Iterator[FileHandle]:
    """Yield the descriptors of readers too, because their access mode is unknown."""
    for process in psutil.process_iter():
        if process.pid != os.getpid():  # this process only reads the files that it copies
            with suppress(psutil.Error, OSError):
                for file in process.open_files():
                    yield FileHandle(process.pid, inode=0, path=os.fsencode(file.path))
