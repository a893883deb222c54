"""The first process in a sandbox. It starts the program, and the kernel kills all other processes when it ends.

    python -P -S entry.py START_FILE PROGRAM ARG...

START_FILE is a descriptor with the program's folder and environment. As the environment of bubblewrap, a variable such
as LD_LIBRARY_PATH could load a worktree's code outside the sandbox. The file is emptied once the sandbox has started.

SIGTERM is blocked from the start, in bubblewrap too: the supervisor sends it to each process, and these two must stay.
"""

from __future__ import annotations

import ctypes
import os
import signal
import sys
from contextlib import suppress

END_WITHIN_S = 10  # as in the supervisor
NOT_FOUND = 127
NOT_EXECUTABLE = 126
ALL_OTHER_PROCESSES = -1
KEYCTL = {"x86_64": 250, "aarch64": 219}
KEYCTL_JOIN_SESSION_KEYRING = 1


def main(start_file: int, command: list[str]) -> int:
    """Run the program, end what it leaves behind, and return its exit code as a shell would."""
    directory, *assignments = os.pread(start_file, os.fstat(start_file).st_size, 0).split(b"\0")
    environment = dict(assignment.split(b"=", 1) for assignment in assignments)
    _leave_user_session()
    os.ftruncate(start_file, 0)
    _close_inherited_files()
    signal.signal(signal.SIGINT, signal.SIG_DFL)  # process 1 receives only the signals that it handles

    program = os.fork()
    if not program:
        _execute(command, directory, environment)
    if signal.SIGTERM in signal.sigpending():  # it came before the program existed
        os.kill(program, signal.SIGTERM)
    code = _wait_for(program)
    _end_other_processes(code)
    return code


def _leave_user_session() -> None:
    """Give up the session's keyring, which no mount hides."""
    if keyctl := KEYCTL.get(os.uname().machine):
        ctypes.CDLL(None).syscall(keyctl, KEYCTL_JOIN_SESSION_KEYRING, None)


def _close_inherited_files() -> None:
    """Close all but the standard streams. With the worker's pipe or a lock, a program could outlive its task."""
    highest = max(map(int, os.listdir("/proc/self/fd")))  # noqa: PTH208 - pathlib is slow to import
    os.closerange(3, highest + 1)


def _execute(command: list[str], directory: bytes, environment: dict[bytes, bytes]) -> None:
    for number in (signal.SIGPIPE, signal.SIGXFSZ):  # Python ignores them
        signal.signal(number, signal.SIG_DFL)
    signal.pthread_sigmask(signal.SIG_SETMASK, ())
    try:
        os.chdir(directory)
        os.execvpe(command[0], command, environment)  # noqa: S606 - without a shell
    except OSError as error:
        os.write(2, os.fsencode(f"{command[0]}: {error.strerror} (in the sandbox)\n"))
        os._exit(NOT_FOUND if isinstance(error, FileNotFoundError) else NOT_EXECUTABLE)


def _wait_for(program: int) -> int:
    while True:
        pid, status = os.wait()  # this also reaps orphans
        if pid == program:
            code = os.waitstatus_to_exitcode(status)
            return code if code >= 0 else 128 - code


def _end_other_processes(code: int) -> None:
    signal.signal(signal.SIGALRM, lambda *_: os._exit(code))
    signal.alarm(END_WITHIN_S)
    with suppress(ProcessLookupError, ChildProcessError):  # none is left
        if signal.SIGTERM not in signal.sigpending():  # otherwise the supervisor has sent it to each
            os.kill(ALL_OTHER_PROCESSES, signal.SIGTERM)
        while True:
            os.wait()


if __name__ == "__main__" and os.getpid() == 1:  # outside a sandbox, it would end all of the user's processes
    sys.exit(main(int(sys.argv[1]), sys.argv[2:]))
