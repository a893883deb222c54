"""A Python process that takes work off the server, where a thread would share the interpreter lock.

Requests go to its standard input, and replies come from its standard output. Each message follows its length in four
bytes, which is also the format of `multiprocessing.connection`. The process must exit when its input is closed, so that
it does not outlive a killed server.
"""

from __future__ import annotations

import asyncio
import sys
from asyncio.subprocess import PIPE, Process
from contextlib import suppress

LENGTH_BYTES = 4


class OffloadProcess:
    """The server's side of the process. After the process has ended, `start` starts a new one."""

    def __init__(self, *arguments: str) -> None:
        """Describe the process by the arguments of Python, such as `-m` and a module."""
        self._arguments = arguments
        self._process: Process | None = None
        self._was_killed = False

    @property
    def pid(self) -> int:
        """The id of the process, or 0 if it has ended or was killed."""
        if not self._process or self._process.returncode is not None or self._was_killed:
            return 0
        return self._process.pid

    async def start(self, *, captures_errors: bool = False) -> None:
        """Start the process. With `captures_errors`, the caller must call `read_errors` at once."""
        self._process = await asyncio.create_subprocess_exec(
            *(sys.executable, "-P", *self._arguments),
            stdin=PIPE,
            stdout=PIPE,
            stderr=PIPE if captures_errors else None,
            start_new_session=True,  # Ctrl-C in a terminal must reach the server only
        )
        self._was_killed = False

    def send(self, message: bytes) -> None:
        """Send a message. It is dropped if no process runs."""
        stdin = self._process.stdin if self._process else None
        if stdin and not stdin.is_closing():
            stdin.write(_with_length(message))

    async def receive(self, begins_within_s: float | None = None) -> bytes:
        """Return the next message.

        Raises:
            EOFError: the process has ended.
            TimeoutError: no message has begun in time. The next call still receives it whole.
        """
        stdout = self._process.stdout if self._process else None
        if not stdout:
            raise EOFError
        async with asyncio.timeout(begins_within_s):
            length = int.from_bytes(await stdout.readexactly(LENGTH_BYTES))
        return await stdout.readexactly(length)

    async def read_errors(self) -> str:
        """Return the captured error output, once the process has ended."""
        stderr = self._process.stderr if self._process else None
        return (await stderr.read()).decode(errors="replace") if stderr else ""

    async def wait(self) -> int:
        """Wait until the process ends, and return its exit code, which is negative for a signal."""
        return await self._process.wait() if self._process else 0

    async def kill(self, within_s: float | None = None) -> None:
        """Kill the process, and wait for its end. One that waits for a dead drive may not end `within_s`."""
        if self._process:
            self._was_killed = True
            with suppress(ProcessLookupError):
                self._process.kill()
            await self._wait_at_most(within_s)

    async def stop(self, within_s: float) -> None:
        """Close the input of the process, and kill it if it does not exit in time."""
        if self._process and self._process.stdin:
            self._process.stdin.close()
            await self._wait_at_most(within_s)
            await self.kill(within_s)

    async def _wait_at_most(self, within_s: float | None) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(within_s):
                await self.wait()


def read_request() -> bytes:
    """In the process, return the next message, or nothing if the server has ended."""
    stream = sys.stdin.buffer
    return stream.read(int.from_bytes(stream.read(LENGTH_BYTES)))


def write_reply(message: bytes) -> None:
    """In the process, send a message to the server."""
    sys.stdout.buffer.write(_with_length(message))
    sys.stdout.buffer.flush()


def _with_length(message: bytes) -> bytes:
    return len(message).to_bytes(LENGTH_BYTES) + message
