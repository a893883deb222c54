"""Finds the process of an agent on this machine, and reports its end at once.

Linux reports the end through a file descriptor of the process (pidfd_open(2)). On other systems, `poll` checks the
processes. The start time distinguishes a process from a later one with the same id.
"""

from __future__ import annotations

import asyncio
import os
import platform
import sys
from functools import cache
from hashlib import sha256
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

WATCHED_MAX = 1_000
PARENTS_MAX = 1_000
# Positions of the fields of /proc/PID/stat, counted after the name.
STATE = 0
PARENT = 1
START_TIME = 19
ENDED_STATES = ("Z", "X")
# They start a hook or an MCP server for the agent, and end before it.
SHELLS = frozenset({"sh", "bash", "dash", "zsh", "fish", "ksh", "ash", "busybox", "env", "timeout"})
_HAS_PROC = sys.platform == "linux"


class Process(NamedTuple):
    """A process of this machine. `started` differs if the system gives the id to another process."""

    pid: int
    started: str

    def __str__(self) -> str:
        return f"{self.pid} {self.started}"


@cache
def host_id() -> str:
    """Return an id of this machine, or of this container, because process ids are valid only in it."""
    try:
        machine = Path("/etc/machine-id").read_text(encoding="ascii")
        namespace = str(Path("/proc/self/ns/pid").readlink())
    except (OSError, UnicodeDecodeError):
        machine = namespace = ""
    return sha256(f"{platform.node()} {machine} {namespace}".encode()).hexdigest()[:16]


def find_agent(pids: Iterable[int]) -> Process | None:
    """Return the first of some ancestors that belongs to this user and is not a shell."""
    return next((process for process, name in read_ancestors(pids) if name not in SHELLS), None)


def read_ancestors(pids: Iterable[int]) -> Iterator[tuple[Process, str]]:
    """Yield the processes of this user and their names, up to the first that has ended.

    The parents of an agent that has ended, such as its terminal, did not send its request.
    """
    for pid in pids:
        details = _read(pid)
        if not details:
            return
        name, user, started = details
        if user == os.geteuid():
            yield Process(pid, started), name


def find_parents(pid: int) -> Iterator[int]:
    """Yield the ids of the parent of a process, of its parent, and so on."""
    for _ in range(PARENTS_MAX):
        pid = _read_parent(pid)
        if pid <= 1:
            return
        yield pid


def _read_parent(pid: int) -> int:
    """Return the id of a process's parent, or 0 if it cannot be read."""
    if _HAS_PROC:
        try:
            return int(Path(f"/proc/{pid}/stat").read_text(errors="replace").rpartition(")")[2].split()[PARENT])
        except OSError:
            return 0
    import psutil  # noqa: PLC0415 - see `_read_with_psutil`

    try:
        return int(psutil.Process(pid).ppid())
    except psutil.Error:
        return 0


def is_headless(pids: Iterable[int]) -> bool:
    """Return whether the agent among these processes runs without a user, as `codex exec` and `opencode run` do.

    Their hooks do not report this, so it is read from the command line.
    """
    import psutil  # noqa: PLC0415 - see `_read_with_psutil`

    agent = find_agent(pids)
    try:
        return agent is not None and not {"exec", "e", "review", "run"}.isdisjoint(psutil.Process(agent.pid).cmdline())
    except psutil.Error:
        return False


def read_process(pid: int) -> Process | None:
    """Return a process, or None if it has ended or belongs to another user."""
    return next((process for process, _ in read_ancestors((pid,))), None)


def is_running(process: Process) -> bool:
    """Return whether a process of this user has not ended."""
    return read_process(process.pid) == process


def _read(pid: int) -> tuple[str, int, str] | None:
    """Return the name, the user and the start time of a process, or None if it has ended."""
    return _read_proc(pid) if _HAS_PROC and hasattr(os, "pidfd_open") else _read_with_psutil(pid)


def _read_proc(pid: int) -> tuple[str, int, str] | None:
    """Read a process's name, user id and start time from Linux's /proc. Return None if it has ended."""
    try:
        head, _, tail = Path(f"/proc/{pid}/stat").read_text(errors="replace").rpartition(")")
        status = Path(f"/proc/{pid}/status").read_text(errors="replace")
    except OSError:
        return None
    fields = tail.split()
    user = int(status.partition("\nUid:")[2].split(maxsplit=2)[1])  # the effective one
    if fields[STATE] in ENDED_STATES:
        return None
    name = head.partition("(")[2]
    return name, user, f"{_boot_id()}{fields[START_TIME]}"


@cache
def _boot_id() -> str:
    """Return a prefix for start times, which count from the start of the system."""
    return Path("/proc/sys/kernel/random/boot_id").read_text(encoding="ascii")[:8] + "-"


def _read_with_psutil(pid: int) -> tuple[str, int, str] | None:
    """Return a process's name, effective user id and start time, or None if it has ended or cannot be read."""
    import psutil  # noqa: PLC0415 - Linux does not need it, and importing it takes 15 ms

    try:
        process = psutil.Process(pid)
        if process.status() == psutil.STATUS_ZOMBIE:
            return None
        return process.name(), process.uids().effective, str(process.create_time())
    except psutil.Error:
        return None


class ProcessWatcher:
    """Calls `on_end` once for each watched process that has ended."""

    def __init__(self, on_end: Callable[[Process], None]) -> None:
        self._on_end = on_end
        self._watched: dict[Process, int | None] = {}  # with its file descriptor, None if it must be polled

    def __contains__(self, process: Process) -> bool:
        return process in self._watched

    def watch(self, process: Process) -> None:
        """Watch a process. Above `WATCHED_MAX` processes, nothing happens."""
        if process in self._watched or len(self._watched) >= WATCHED_MAX:
            return
        descriptor = _open_process(process.pid)
        self._watched[process] = descriptor
        loop = asyncio.get_running_loop()
        if descriptor is not None:
            loop.add_reader(descriptor, self._end, process)
        if not is_running(process):  # it ended before the descriptor was open
            loop.call_soon(self._end, process)

    @property
    def polled(self) -> list[Process]:
        """The processes whose end the system does not report, so that only `poll` finds it."""
        return [process for process, descriptor in self._watched.items() if descriptor is None]

    def poll(self) -> None:
        for process in self.polled:
            if not is_running(process):
                self._end(process)

    def close(self) -> None:
        for process in list(self._watched):
            self._forget(process)

    def _end(self, process: Process) -> None:
        if process in self._watched:
            self._forget(process)
            self._on_end(process)

    def _forget(self, process: Process) -> None:
        descriptor = self._watched.pop(process)
        if descriptor is not None:
            asyncio.get_running_loop().remove_reader(descriptor)
            os.close(descriptor)


def _open_process(pid: int) -> int | None:
    """Return a file descriptor that becomes readable when the process ends, or None if the system has none."""
    pidfd_open: Callable[[int], int] | None = getattr(os, "pidfd_open", None)
    try:
        return pidfd_open(pid) if pidfd_open else None
    except OSError:
        return None
