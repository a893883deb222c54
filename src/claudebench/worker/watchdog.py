"""Starts the watchdog of a worker, and shows it that the event loop runs. See `watchdog_program.py`."""

from __future__ import annotations

import asyncio
import ctypes
import faulthandler
import json
import os
import sys
from contextlib import suppress
from pathlib import Path
from signal import SIGXCPU
from subprocess import DEVNULL, PIPE, Popen
from typing import TYPE_CHECKING, Any

from claudebench.worker.outcome import log

if TYPE_CHECKING:
    from claudebench.client.async_client import AsyncClient

PROGRAM = Path(__file__).with_name("watchdog_program.py")
PULSE_S = 0.5
END_AFTER_S = 10.0  # as long as a process has before SIGKILL
_MARK = os.urandom(8).hex()  # a worker in a container can have the same pid


def pool_mark() -> str:
    """Return the last argument of the processes that must end with this one."""
    return f"--worker={os.getpid()}-{_MARK}"


class Watchdog:
    """The process that keeps the tasks of a worker whose interpreter is blocked."""

    def __init__(self, client: AsyncClient, instance_id: str) -> None:
        """Create the watchdog without starting it."""
        self._settings: dict[str, Any] = {
            "client": client.options() | {"on_degraded": None},
            "instance": instance_id,
            "path": [str(Path(each).absolute()) for each in (*sys.path, str(PROGRAM.parents[2]))],
            "pid": os.getpid(),
            "pool_mark": pool_mark(),
            "end_after_s": END_AFTER_S,
            "may_end": False,
        }

    def allow_to_end_process(self) -> None:
        """Let SIGXCPU print the stack of each thread and end this process, neither of which needs the interpreter."""
        libc = ctypes.CDLL(None)
        libc.signal(SIGXCPU, libc._exit)  # noqa: SLF001 - process 1 ignores signals without a handler, even SIGKILL
        faulthandler.register(SIGXCPU, file=2, chain=True)
        self._settings["may_end"] = True

    async def run(self) -> None:
        """Run the process until cancelled, and replace it when it was killed."""
        with suppress(OSError):
            while not getattr(sys, "frozen", False) and await self._run_process() <= 0:  # noqa: ASYNC110 - a pause
                await asyncio.sleep(PULSE_S)
        log.warning("the watchdog cannot run; a function that blocks this worker for 5 s loses its tasks")

    async def _run_process(self) -> int:
        # In a session of its own, it survives a signal to the process group. The settings contain the token.
        command = (sys.executable or "", "-I", "-S", PROGRAM)
        with Popen(command, bufsize=0, stdin=PIPE, stdout=DEVNULL, start_new_session=True) as process:  # noqa: ASYNC220, S603
            assert process.stdin
            try:
                with suppress(BrokenPipeError):  # it has ended
                    process.stdin.write(f"{json.dumps(self._settings)}\n".encode())
                    while not process.poll():  # it exits with 0 as soon as it has forked
                        await asyncio.sleep(PULSE_S)
                        process.stdin.write(b".")
            finally:
                with suppress(BrokenPipeError):
                    process.stdin.write(b"x")  # without it, the end of the pipe means that the worker has died
        return process.returncode
