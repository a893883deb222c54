"""The limits of one sandbox, and the watch that notices when a program reaches one.

They stop accidents, such as a script that starts itself. Memory has no limit, but the kernel kills sandboxed processes
first when it runs out (see `entry.py`).
"""

from __future__ import annotations

import asyncio
import ctypes
import os
import re
import resource
import signal
import subprocess
from collections.abc import Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from enum import Enum, auto
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

GIB = 1024**3
TEMPORARY_BYTES_WANTED = 8 * GIB  # pip keeps all wheels of PyTorch and CUDA in /tmp at once
PROCESSES_MIN = 4_096
FIRST_VERSION_WITH_SIZE = (0, 7)
PIDFD_SEND_SIGNAL = 424
WATCH_EVERY_S = 0.1
NEARLY = 0.9  # a program that fails at a limit often cleans up before the next measurement


class Limit(Enum):
    """What a sandbox can run out of."""

    PROCESSES = auto()
    TEMPORARY_FILES = auto()
    SHARED_MEMORY = auto()
    MEMORY = auto()


STATEMENTS = {
    Limit.PROCESSES: "the sandbox has reached its limit of {amount:,} processes and threads; start fewer at once",
    Limit.TEMPORARY_FILES: (
        "the sandbox has filled its {gib:.1f} GiB for /tmp and /var/tmp; "
        "keep large files on disk, for example with TMPDIR=$HOME"
    ),
    Limit.SHARED_MEMORY: "the sandbox has filled its {gib:.1f} GiB for /dev/shm; use less shared memory",
    Limit.MEMORY: (
        "memory has run out, and the kernel has killed a process, probably in a sandbox; "
        "run fewer programs or agents at once"
    ),
}


class ReachedLimit(NamedTuple):
    """A limit, and its size in processes or bytes."""

    limit: Limit
    amount: int = 0

    def __str__(self) -> str:
        """Return what has happened and what to do, as a clause."""
        return STATEMENTS[self.limit].format(amount=self.amount, gib=self.amount / GIB)


LimitNotice = Callable[[ReachedLimit], Awaitable[None]]


class WatchedFolders(NamedTuple):
    """Descriptors of a sandbox's `/`, `/dev/shm` and `/proc`. They stay measurable after the sandbox has ended."""

    root: int
    shared_memory: int
    proc: int

    def close(self) -> None:
        """Close the descriptors."""
        for descriptor in self:
            os.close(descriptor)


class SandboxLimits(NamedTuple):
    """The limits of each sandbox. Threads count as processes."""

    processes: int
    temporary_bytes: int
    shared_memory_bytes: int


@cache
def choose_limits() -> SandboxLimits:
    """Return limits that leave most of this machine to the user, and that real builds do not reach."""
    memory = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
    temporary_bytes = min(memory // 2, max(memory // 4, TEMPORARY_BYTES_WANTED))
    ceilings = [int(Path("/proc/sys/kernel", name).read_text()) for name in ("pid_max", "threads-max")]
    own_limit, _ = resource.getrlimit(resource.RLIMIT_NPROC)
    if own_limit != resource.RLIM_INFINITY:
        ceilings.append(own_limit)
    available = min(ceilings)
    processes = min(available, max(available // 4, PROCESSES_MIN))
    return SandboxLimits(processes, temporary_bytes, shared_memory_bytes=temporary_bytes // 2)


def list_memory_mounts(bubblewrap: str, limits: SandboxLimits) -> list[str]:
    """Return bubblewrap's first options. They create `/`, which includes `/tmp`, and `/dev`; both are held in memory.

    Under version 0.6, each keeps the kernel's own limit, which is half of the memory.
    """

    def tmpfs(target: str, size: int) -> list[str]:
        size_options = ["--size", str(size)] if _read_version(bubblewrap) >= FIRST_VERSION_WITH_SIZE else []
        return [*size_options, "--tmpfs", target]

    shared_memory = tmpfs("/dev/shm", limits.shared_memory_bytes)  # noqa: S108 - a private one
    return [*tmpfs("/", limits.temporary_bytes), "--dev", "/dev", *shared_memory]


@cache
def _read_version(bubblewrap: str) -> tuple[int, ...]:
    output = subprocess.run((bubblewrap, "--version"), capture_output=True, check=False).stdout  # noqa: S603
    return tuple(map(int, re.findall(rb"\d+", output)))


class LimitWatch:
    """Measures one run of a sandbox from outside. `notify` receives each limit once, as soon as it is reached.

    Attributes:
        reached: the limits that the run has reached, or nearly so. It is complete when the run has ended.
    """

    def __init__(self, limits: SandboxLimits, notify: LimitNotice | None = None) -> None:
        self.limits = limits
        self.reached: list[ReachedLimit] = []
        self._notify = notify
        self._earlier_kills = _count_memory_kills()

    @asynccontextmanager
    async def watching(self, folders: WatchedFolders) -> AsyncIterator[None]:
        """Measure during the block, and close the folders afterwards."""
        measuring = asyncio.create_task(self._keep_measuring(folders))
        try:
            yield
        finally:
            measuring.cancel()
            self._measure(folders)
            await asyncio.to_thread(folders.close)  # this frees the files, which can take a second

    async def _keep_measuring(self, folders: WatchedFolders) -> None:
        while True:
            await asyncio.sleep(WATCH_EVERY_S)
            for reached in self._measure(folders):
                if self._notify:
                    await self._notify(reached)

    def _measure(self, folders: WatchedFolders) -> list[ReachedLimit]:
        """Record and return the limits that are newly reached."""
        found = []
        for limit, folder in ((Limit.TEMPORARY_FILES, folders.root), (Limit.SHARED_MEMORY, folders.shared_memory)):
            status = os.fstatvfs(folder)
            if status.f_blocks - status.f_bfree >= NEARLY * status.f_blocks:
                found.append(ReachedLimit(limit, status.f_blocks * status.f_frsize))
        if _count_memory_kills() > self._earlier_kills:
            found.append(ReachedLimit(Limit.MEMORY))
        processes_max = self.limits.processes
        if _count_machine_threads() >= NEARLY * processes_max:
            threads = _count_threads(folders.proc)
            if threads >= NEARLY * processes_max:
                found.append(ReachedLimit(Limit.PROCESSES, processes_max))
            if threads > processes_max and os.getuid() == 0:  # the kernel exempts root from RLIMIT_NPROC
                _kill_sandbox(folders.proc)
        new = [reached for reached in found if reached not in self.reached]
        self.reached += new
        return new


def _count_threads(proc: int) -> int:
    count = 0
    for name in filter(str.isdecimal, os.listdir(proc)):
        with suppress(OSError):  # it has ended
            count += os.stat(f"{name}/task", dir_fd=proc).st_nlink - len((".", ".."))
    return count


def _kill_sandbox(proc: int) -> None:
    """Kill the first process. The kernel then kills all others, however fast they multiply."""
    with suppress(OSError):  # it has ended
        first = os.open("1", os.O_RDONLY | os.O_DIRECTORY, dir_fd=proc)
        ctypes.CDLL(None).syscall(PIDFD_SEND_SIGNAL, first, signal.SIGKILL, None, 0)  # some builds of Python lack it
        os.close(first)


def _count_machine_threads() -> int:
    """Return the number of all threads. That is much cheaper than counting a sandbox's own."""
    running_and_total = Path("/proc/loadavg").read_text().split()[3]
    return int(running_and_total.partition("/")[2])


def _count_memory_kills() -> int:
    """Return how many processes the kernel has killed for lack of memory. It keeps no count for a single sandbox."""
    match = re.search(r"^oom_kill (\d+)", Path("/proc/vmstat").read_text(), re.MULTILINE)
    return int(match[1]) if match else 0
