"""Runs one program, and ends all processes that it has started.

    python -I -S supervisor.py WORKER_PIPE [--block-sigterm] PROGRAM ARG...

The supervisor exits like the program: with its exit code, or 128 + N after signal N. SIGTERM ends the program early.
Each process gets SIGTERM first, and SIGKILL ten seconds later, or after a second SIGTERM.
`--block-sigterm` is for bubblewrap, whose end would kill the processes in its sandbox at once.

The other end of WORKER_PIPE belongs to the worker only. When the pipe closes, the worker has ended, and all processes
are killed at once, because another worker will get the task.

On Linux the supervisor also ends processes that have left the process group. On other systems it ends only those
in the group.
"""

from __future__ import annotations

import os
import sys
from select import select
from signal import (
    SIG_BLOCK,
    SIG_DFL,
    SIG_IGN,
    SIGCHLD,
    SIGHUP,
    SIGINT,
    SIGKILL,
    SIGPIPE,
    SIGTERM,
    pthread_sigmask,
    set_wakeup_fd,
    signal,
)
from time import monotonic

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterator

END_WITHIN_S = 10.0
NEVER = float("inf")
CHECK_EVERY_S = 0.2  # where the system does not report the end of orphans
NOT_FOUND = 127  # a shell uses the same two exit codes
NOT_EXECUTABLE = 126
PR_SET_PDEATHSIG = 1
PR_SET_CHILD_SUBREAPER = 36
IS_LINUX = sys.platform == "linux"


class Supervisor:
    """The parent process of a program. It adopts the program's orphans, and ends them when the program ends."""

    def __init__(self, command: list[str]) -> None:
        """Install the signal handlers, and start the program."""
        self._end_requests = 0  # the number of SIGTERMs received
        self._wakeups, wakeup = os.pipe()  # each signal writes to this pipe, which wakes `select` in `run`
        os.set_blocking(wakeup, False)
        set_wakeup_fd(wakeup, warn_on_full_buffer=False)
        signal(SIGCHLD, lambda *_: None)
        signal(SIGTERM, self._ask_to_end)
        _set_process_option(PR_SET_CHILD_SUBREAPER, 1)  # this process becomes the parent of orphans
        self._pid = _start(command)
        self._status: int | None = None  # the program's wait status; None while it runs

    def _ask_to_end(self, *_: object) -> None:
        self._end_requests += 1

    def run(self, worker_pipe: int) -> int:
        """Wait until all processes have ended, and return the exit code of the program.

        When the program ends or SIGTERM arrives, the remaining processes get SIGTERM, and SIGKILL after `END_WITHIN_S`.
        A second SIGTERM, or the end of the worker, kills them at once.
        """
        watched = [self._wakeups, worker_pipe]
        kill_at_s = NEVER
        while self._has_processes():
            wait_s: float | None = None
            if monotonic() >= kill_at_s or self._end_requests > 1:
                _signal_processes(SIGKILL)  # again after each end, since a process may have started another one
            elif kill_at_s < NEVER:
                wait_s = max(0.0, kill_at_s - monotonic())
            elif self._status is not None or self._end_requests:
                _signal_processes(SIGTERM)
                wait_s = END_WITHIN_S
                kill_at_s = monotonic() + wait_s
            ready, _, _ = select(watched, (), (), wait_s if IS_LINUX else CHECK_EVERY_S)
            if self._wakeups in ready:
                os.read(self._wakeups, 4096)
            if worker_pipe in ready:  # the worker has ended
                watched.remove(worker_pipe)
                kill_at_s = monotonic()
        return os.waitstatus_to_exitcode(self._status or 0)

    def _has_processes(self) -> bool:
        """Reap the children that have ended, record the program's status, and return whether any process is left."""
        while True:
            try:
                pid, status = os.waitpid(-1, os.WNOHANG)
            except ChildProcessError:  # no child is left; only on Linux are orphans our children too
                return not IS_LINUX and any(_find_processes())
            if pid == 0:  # the remaining children are still running
                return True
            if pid == self._pid:
                self._status = status


def _start(command: list[str]) -> int:
    """Fork and execute a command with default signal handling, and return its process id."""
    if pid := os.fork():
        return pid
    _set_process_option(PR_SET_PDEATHSIG, SIGKILL)
    for number in (SIGTERM, SIGCHLD, SIGINT, SIGPIPE):
        signal(number, SIG_DFL)
    if command[0] == "--block-sigterm":
        pthread_sigmask(SIG_BLOCK, {SIGTERM})
        command = command[1:]
    try:
        os.execvp(command[0], command)  # noqa: S606 - without a shell
    except OSError as error:
        os.write(2, f"{command[0]}: {error.strerror}\n".encode())
        os._exit(NOT_FOUND if isinstance(error, FileNotFoundError) else NOT_EXECUTABLE)


def _set_process_option(option: int, value: int) -> None:
    """Call prctl(2)."""
    if IS_LINUX:
        import ctypes  # noqa: PLC0415 - other systems do not need it

        ctypes.CDLL(None).prctl(option, value, 0, 0, 0)


def _signal_processes(number: int) -> None:
    """Send signal `number` to all descendants of this process, or outside Linux to the rest of its process group."""
    for pid in _find_processes():
        try:  # noqa: SIM105 - `contextlib` is slow to import
            os.kill(pid, number)
        except (ProcessLookupError, PermissionError):
            pass


def _find_processes() -> Iterator[int]:
    """Yield all descendants of this process, or on other systems than Linux the processes of its group."""
    if not IS_LINUX:
        yield from _find_group_processes()
        return
    children: dict[int, list[int]] = {}
    for name in os.listdir("/proc"):  # noqa: PTH208 - pathlib is slow to import
        if name.isdigit():
            try:
                with open(f"/proc/{name}/stat", "rb") as file:  # noqa: PTH123 - see above
                    # The format is `pid (name) state parent ...`, and the name can contain any character.
                    parent = int(file.read().rpartition(b")")[2].split()[1])
            except OSError:
                continue
            children.setdefault(parent, []).append(int(name))
    family = [os.getpid()]
    for pid in family:  # a breadth-first search: the list grows during the loop
        family += children.get(pid, ())
    yield from family[1:]


def _find_group_processes() -> Iterator[int]:
    """Yield the ids of the other processes in this process group."""
    import subprocess  # noqa: PLC0415 - Linux does not need it

    listed = subprocess.run(("/bin/ps", "-axo", "pid=,pgid="), capture_output=True, check=False, start_new_session=True)
    for line in listed.stdout.splitlines():
        pid, group = map(int, line.split())
        if group == os.getpgrp() and pid != os.getpid():
            yield pid


def main(arguments: list[str]) -> int:
    """Run the program and return its exit code."""
    signal(SIGINT, SIG_IGN)
    # Survive SIGHUP with a handler, which the program does not inherit. Under `nohup`, it should inherit SIG_IGN.
    previous_handler = signal(SIGHUP, lambda *_: None)
    if previous_handler is SIG_IGN:
        signal(SIGHUP, SIG_IGN)
    code = Supervisor(arguments[1:]).run(int(arguments[0]))
    return code if code >= 0 else 128 - code


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
