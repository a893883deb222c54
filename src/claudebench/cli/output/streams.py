"""Handles standard streams that are closed, full or unable to encode a character, and exits the process."""

from __future__ import annotations

import os
import signal
import sys
from contextlib import suppress
from typing import NoReturn

from claudebench.cli import output

STDERR = 2


def prepare() -> None:
    """Reopen closed standard streams on /dev/null, and make the streams replace characters that they cannot encode.

    Otherwise the next file or socket that the command opens would get a closed stream's file descriptor.
    """
    # `open` returns the lowest free descriptor, so this fills any gaps among 0, 1 and 2.
    while (fd := os.open(os.devnull, os.O_RDWR)) <= STDERR:
        os.set_inheritable(fd, True)
    os.close(fd)
    for number, name in enumerate(("stdin", "stdout", "stderr")):
        if getattr(sys, name) is None:
            mode = "r" if name == "stdin" else "w"
            setattr(sys, name, open(number, mode, buffering=1, encoding="utf-8", closefd=False))  # noqa: SIM115
        getattr(sys, name).reconfigure(errors="replace")


def exit_with(code: int, message: str = "") -> NoReturn:
    """Print an error message and end the process. Output that cannot be written is dropped."""
    with suppress(OSError):
        if message:
            output.print_note(message)
    for stream in (sys.stdout, sys.stderr):
        try:
            stream.flush()
        except OSError:  # Python would try again at exit, fail and change the exit code
            os.dup2(os.open(os.devnull, os.O_WRONLY), stream.fileno())
    sys.exit(code)


def exit_by_signal(number: signal.Signals) -> NoReturn:
    """End the process by a signal, as if the program did not handle it: a shell reports 128 + `number`."""
    signal.signal(number, signal.SIG_DFL)
    signal.raise_signal(number)
    raise AssertionError("the signal is blocked")


def clean_up_when_terminated() -> None:
    """Make SIGTERM and SIGHUP raise an exception, so that the command stops its servers and removes its files."""
    for number in (signal.SIGTERM, signal.SIGHUP):
        if signal.getsignal(number) is signal.SIG_DFL:  # `nohup` ignores SIGHUP
            signal.signal(number, lambda received, _frame: sys.exit(128 + received))
