"""The first process in a sandbox. It starts the program, and the kernel kills all other processes when it ends.

    python -P -S entry.py START_FILE PROGRAM ARG...

START_FILE is a descriptor with the program's folder and environment. As the environment of bubblewrap, a variable such
as LD_LIBRARY_PATH could load a worktree's code outside the sandbox. The file is emptied once the sandbox has started.

SIGTERM is blocked from the start, in bubblewrap too: the supervisor sends it to each process, and these two must stay.
"""

from __future__ import annotations

import ctypes
import errno
import os
import resource
import signal
import socket
import struct
import sys
from contextlib import suppress

END_WITHIN_S = 10  # as in the supervisor
NOT_FOUND = 127
NOT_EXECUTABLE = 126
ALL_OTHER_PROCESSES = -1
NETWORK_READY = b"ready"
SENT_TO_WORKER = ("/proc/self/ns/net", "/", "/dev/shm", "/proc")  # noqa: S108 - the network, and `WatchedFolders`
KEYCTL = {"x86_64": 250, "aarch64": 219}
KEYCTL_JOIN_SESSION_KEYRING = 1
KEY_CALLS = {0xC000003E: (248, 250), 0x40000003: (286, 288), 0xC00000B7: (217, 219), 0x40000028: (309, 311)}
"""The range of the system calls add_key, request_key and keyctl, for x86-64, i386, AArch64 and ARM (linux/audit.h)."""
PR_SET_DUMPABLE = 4
KILLED_FIRST = b"1000"  # the highest oom_score_adj

# For seccomp(2): the operations of classic BPF, offsets in `struct seccomp_data`, and a filter's results.
LOAD = 0x20
AND = 0x54
IF_EQUAL = 0x15
IF_ABOVE = 0x25
IF_AT_LEAST = 0x35
RETURN = 0x06
CALL_NUMBER = 0
ARCHITECTURE = 4
WITHOUT_X32_BIT = 0xBFFFFFFF
ALLOW = 0x7FFF0000
FAIL = 0x00050000
PR_SET_SECCOMP = 22
SECCOMP_MODE_FILTER = 2


def main(start_file: int, command: list[str]) -> int:
    """Run the program, end what it leaves behind, and return its exit code as a shell would."""
    fields = os.pread(start_file, os.fstat(start_file).st_size, 0).split(b"\0")
    gate_channel, processes_max, directory, *assignments = fields
    environment = dict(assignment.split(b"=", 1) for assignment in assignments)
    _close_keyrings()
    _wait_for_network(int(gate_channel))
    # From Linux 5.14, only the processes in this user namespace count.
    resource.setrlimit(resource.RLIMIT_NPROC, (int(processes_max), int(processes_max)))
    os.ftruncate(start_file, 0)
    _close_inherited_files()
    signal.signal(signal.SIGINT, signal.SIG_DFL)  # process 1 receives only the signals that it handles

    _set_traceable(is_traceable=False)  # or a program could make this process outlive bubblewrap
    program = os.fork()
    if not program:
        _execute(command, directory, environment)
    if signal.SIGTERM in signal.sigpending():  # it came before the program existed
        os.kill(program, signal.SIGTERM)
    code = _wait_for(program)
    _end_other_processes(code)
    return code


def _close_keyrings() -> None:
    """Make the kernel seem to have no keyrings. No namespace hides them: any process can link its user's keyring."""
    libc = ctypes.CDLL(None)
    if keyctl := KEYCTL.get(os.uname().machine):  # the kernel itself also searches the session's keyring
        libc.syscall(keyctl, KEYCTL_JOIN_SESSION_KEYRING, None)
    steps = []  # each has an operation, the number of steps to skip if it is true and if it is false, and an operand
    for architecture, (first, last) in KEY_CALLS.items():
        steps += [
            (LOAD, 0, 0, ARCHITECTURE),
            (IF_EQUAL, 0, 5, architecture),
            (LOAD, 0, 0, CALL_NUMBER),
            (AND, 0, 0, WITHOUT_X32_BIT),
            (IF_AT_LEAST, 0, 2, first),
            (IF_ABOVE, 1, 0, last),
            (RETURN, 0, 0, FAIL | errno.ENOSYS),
        ]
    steps.append((RETURN, 0, 0, ALLOW))
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in steps))
    program = struct.pack("HP", len(steps), ctypes.addressof(code))
    if libc.prctl(PR_SET_SECCOMP, ctypes.c_ulong(SECCOMP_MODE_FILTER), program) < 0:
        sys.exit("this kernel has no seccomp filters, which are needed to close its keyrings")


def _wait_for_network(gate_channel: int) -> None:
    """Send the worker what it serves and watches, and wait until its gate is ready. Exit if that fails."""
    with socket.socket(fileno=gate_channel) as channel:
        socket.send_fds(channel, [b"+"], [os.open(path, os.O_RDONLY) for path in SENT_TO_WORKER])
        reply = channel.recv(1_024)
    if reply != NETWORK_READY:
        sys.exit(os.fsdecode(reply))


def _set_traceable(*, is_traceable: bool) -> None:
    ctypes.CDLL(None).prctl(PR_SET_DUMPABLE, ctypes.c_ulong(is_traceable))


def _close_inherited_files() -> None:
    """Close all but the standard streams. With the worker's pipe or a lock, a program could outlive its task."""
    highest = max(map(int, os.listdir("/proc/self/fd")))  # noqa: PTH208 - pathlib is slow to import
    os.closerange(3, highest + 1)


def _execute(command: list[str], directory: bytes, environment: dict[bytes, bytes]) -> None:
    for number in (signal.SIGPIPE, signal.SIGXFSZ):  # Python ignores them
        signal.signal(number, signal.SIG_DFL)
    signal.pthread_sigmask(signal.SIG_SETMASK, ())
    _set_traceable(is_traceable=True)  # the files in `/proc/self` are otherwise root's
    with suppress(OSError), open("/proc/self/oom_score_adj", "wb") as file:  # noqa: PTH123 - pathlib is slow to import
        file.write(KILLED_FIRST)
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
