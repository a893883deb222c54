"""Runs programs on a pseudo-terminal and reads what they show."""

from __future__ import annotations

import asyncio
import fcntl
import os
import re
import signal
import struct
import sys
import termios
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Any

from claudebench.testing import eventually

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Sequence
    from pathlib import Path

SEQUENCE = re.compile(r"\x1b\[[?\d;]*[a-zA-Z]")
HOME = "\x1b[H"
NORMAL_SCREEN = "\x1b[?1049l"
AGENT_REACTS_WITHIN_S = 240  # on a slow and busy machine, OpenCode needs more than a minute to start


class Terminal:
    """A terminal in which one command runs."""

    def __init__(self, master: int, slave: int, process: asyncio.subprocess.Process) -> None:
        self.process = process
        self.output = ""
        self._master = master
        self._slave = slave
        asyncio.get_running_loop().add_reader(master, self._read)

    @property
    def lines(self) -> list[str]:
        """The lines of the newest frame, without colours."""
        frame = self.output.rpartition(HOME)[2]
        return [line.rstrip() for line in SEQUENCE.sub("", frame).replace("\r", "").split("\n")]

    @property
    def text(self) -> str:
        """The newest frame."""
        return "\n".join(self.lines)

    @property
    def settings(self) -> list[Any]:
        """The settings of the terminal, such as whether it shows what is typed."""
        return termios.tcgetattr(self._slave)

    def type(self, keys: str) -> None:
        """Press keys."""
        os.write(self._master, keys.encode())

    def resize(self, columns: int, rows: int) -> None:
        """Change the size, and notify the command like a real terminal."""
        fcntl.ioctl(self._slave, termios.TIOCSWINSZ, struct.pack("HHHH", rows, columns, 0, 0))

    async def shows(self, text: str) -> None:
        """Wait until the newest frame contains a text."""
        await eventually(lambda: text in self.text)

    async def has_shown(self, pattern: str) -> None:
        """Wait for a pattern in the output of a program that moves the cursor instead of printing spaces."""
        wanted = re.compile("".join(pattern.split()))
        try:
            await eventually(
                lambda: wanted.search("".join(SEQUENCE.sub("", self.output).split())), AGENT_REACTS_WITHIN_S
            )
        except AssertionError as failure:
            failure.add_note(" ".join(SEQUENCE.sub(" ", self.output).split())[-1500:])
            raise

    async def press(self, keys: str) -> None:
        """Press keys and wait until the program has reacted. The earlier output is forgotten."""
        self.output = ""
        self.type(keys)
        await eventually(lambda: self.output)

    async def enter(self, line: str) -> None:
        """Paste a line and confirm it. Some agents take fast typing for a paste, which Enter does not end."""
        await self.press(f"\x1b[200~{line}\x1b[201~")
        self.type("\r")

    def _read(self) -> None:
        self.output += os.read(self._master, 65536).decode(errors="replace")


def _take_terminal() -> None:
    fcntl.ioctl(0, termios.TIOCSCTTY, 0)
    signal.signal(signal.SIGINT, signal.SIG_DFL)  # tests that run in the background ignore it


@asynccontextmanager
async def run_on_terminal(*args: str, columns: int = 100, rows: int = 20, **variables: str) -> AsyncIterator[Terminal]:
    """Run `claudebench` on a new terminal."""
    hidden = ("CLAUDEBENCH_", "COLUMNS", "LINES", "NO_COLOR")
    clean = {name: value for name, value in os.environ.items() if not name.startswith(hidden)}
    command = (sys.executable, "-m", "claudebench", *args)
    async with open_terminal(command, {**clean, **variables}, columns=columns, rows=rows) as terminal:
        yield terminal


@asynccontextmanager
async def open_terminal(
    command: Sequence[str], variables: dict[str, str], folder: Path | None = None, *, columns: int, rows: int
) -> AsyncIterator[Terminal]:
    """Run a command on a new terminal. It is killed at the end if it still runs."""
    # Under xdist, readline exports a size, which programs would prefer to the terminal's own.
    variables = {name: value for name, value in variables.items() if name not in {"COLUMNS", "LINES"}}
    master, slave = os.openpty()
    fcntl.ioctl(slave, termios.TIOCSWINSZ, struct.pack("HHHH", rows, columns, 0, 0))
    process = await asyncio.create_subprocess_exec(
        *command, cwd=folder, env={"TERM": "xterm-256color", **variables}, stdin=slave, stdout=slave, stderr=slave,
        start_new_session=True, preexec_fn=_take_terminal,
    )  # fmt: skip
    try:
        yield Terminal(master, slave, process)
    finally:
        asyncio.get_running_loop().remove_reader(master)
        if process.returncode is None:
            process.kill()
            await process.wait()
        os.close(master)
        os.close(slave)
