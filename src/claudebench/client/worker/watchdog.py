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
from typing import TYPE_CHECKING

from claudebench.client.worker.outcome import log

if TYPE_CHECKING:
    from claudebench.client.async_client import AsyncClient
    from claudebench.client.worker.watchdog_program import WatchdogSettings

PROGRAM = Path(__file__).with_name("watchdog_program.py")
PULSE_S = 0.5
END_AFTER_S = 10.0  # as long as a process has before SIGKILL
_MARK = os.urandom(8).hex()  # a worker in a container can have the same pid


def pool_mark() -> str:
    """Return the marker argument by which the watchdog recognises this worker's pool processes."""
    return f"--worker={os.getpid()}-{_MARK}"


class Watchdog:
    """The worker's handle of its watchdog: a process that sends heartbeats while the interpreter is blocked."""

    def __init__(self, client: AsyncClient, instance_id: str) -> None:
        """Create the watchdog without starting it."""
        self._settings: WatchdogSettings = {
            "client": client.options() | {"on_degraded": None},
            "instance": instance_id,
            "path": [str(Path(folder).absolute()) for folder in (*sys.path, str(PROGRAM.parents[3]))],
            "pid": os.getpid(),
            "pool_mark": pool_mark(),
            "end_after_s": END_AFTER_S,
            "may_end": False,
        }

    def allow_to_end_process(self) -> None:
        """Let the watchdog end this process with SIGXCPU, which first prints every thread's stack.

        Both handlers are C functions, so they run even while the interpreter is blocked.
        """
        libc = ctypes.CDLL(None)
        libc.signal(SIGXCPU, libc._exit)  # noqa: SLF001 - process 1 ignores signals without a handler, even SIGKILL
        faulthandler.register(SIGXCPU, file=2, chain=True)
        self._settings["may_end"] = True

    async def run(self) -> None:
        """Run the process until cancelled, and replace it when it was killed."""
        is_frozen = getattr(sys, "frozen", False)  # a bundled program has no interpreter to start
        with suppress(OSError):
            while not is_frozen:
                exit_code = await self._run_process()
                if exit_code > 0:  # it failed to start
                    break
                await asyncio.sleep(PULSE_S)
        log.warning("the watchdog cannot run; a function that blocks this worker for 5 s loses its tasks")

    async def _run_process(self) -> int:
        """Start the watchdog, send it pulses until it ends, and return the exit code of the process that forked it."""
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
