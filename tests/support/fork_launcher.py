"""A client of the fork server, which starts `claudebench` processes faster than a new interpreter."""

from __future__ import annotations

import asyncio
import json
import os
import signal
import socket
import subprocess
import sys
from pathlib import Path
from tempfile import TemporaryFile
from typing import TYPE_CHECKING, Self

from claudebench.base.settings import PREFIX

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

MODULE = "tests.support.fork_server"
STDERR = 2
SERVER_ENDED = "the fork server has ended"
IGNORED_PREFIXES = (
    "HOME",
    "TZ",
    "GITEA_",
    PREFIX,
    "PYTEST_",
    "COLUMNS",
    "NO_COLOR",
    "PYTHONPATH",
    "XDG_CONFIG_HOME",
)  # of variables that no import reads
ROOT = Path(__file__).parents[2]
SOURCE_DIR = ROOT / "src"


class PipeReader(asyncio.StreamReaderProtocol):
    """A stream reader that also reports when its pipe is closed."""

    def __init__(self) -> None:
        self.reader = asyncio.StreamReader()
        self.closed = asyncio.Event()
        super().__init__(self.reader)

    @classmethod
    async def open(cls, file: int) -> Self:
        """Start reading from a file descriptor."""
        opened = os.fdopen(file, "rb", buffering=0)
        _, pipe = await asyncio.get_running_loop().connect_read_pipe(cls, opened)
        return pipe

    def connection_lost(self, error: Exception | None) -> None:
        """Record that the pipe is closed."""
        super().connection_lost(error)
        self.closed.set()


class ForkedProcess:
    """A process of the fork server, with the interface of `asyncio.subprocess.Process`."""

    def __init__(self, pid: int, stdout: PipeReader, control: PipeReader) -> None:
        self.pid = pid
        self.stdout = stdout.reader
        self.returncode: int | None = None
        self._watching = asyncio.create_task(self._watch(stdout, control), name=f"end of {pid}")

    async def wait(self) -> int:
        """Wait for the process and return its exit code, or the negative number of the signal that killed it.

        Raises:
            RuntimeError: the fork server ended first.
        """
        await asyncio.shield(self._watching)
        if self.returncode is None:
            raise RuntimeError(SERVER_ENDED)
        return self.returncode

    def send_signal(self, number: int) -> None:
        """Send a signal.

        Raises:
            ProcessLookupError: the process has ended.
        """
        if self.returncode is not None:
            raise ProcessLookupError(f"process {self.pid} has ended with {self.returncode}")
        os.kill(self.pid, number)

    def terminate(self) -> None:
        """Send SIGTERM."""
        self.send_signal(signal.SIGTERM)

    def kill(self) -> None:
        """Send SIGKILL."""
        self.send_signal(signal.SIGKILL)

    async def _watch(self, stdout: PipeReader, control: PipeReader) -> None:
        if line := await control.reader.readline():
            self.returncode = int(line)
        await control.closed.wait()
        await stdout.closed.wait()


class ForkLauncher:
    """The fork server of a test run, which starts with the first request and ends with the `with` block."""

    def __init__(self) -> None:
        self._shared = _relevant_variables(os.environ)
        self._requests: socket.socket | None = None
        self._process: subprocess.Popen[bytes]

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        """Stop the fork server. Processes that it started continue."""
        if self._requests:
            self._requests.close()
            self._process.wait()
        self._requests = None

    def can_start(self, environment: Mapping[str, str]) -> bool:
        """Return whether an environment differs only in variables that no import reads."""
        return _relevant_variables(environment) == self._shared and not _has_other_package(
            environment.get("PYTHONPATH", "")
        )

    async def run(
        self, words: Sequence[str], environment: Mapping[str, str], folder: Path, given: bytes = b""
    ) -> tuple[int, bytes, bytes]:
        """Run a command line with an input and return its exit code, output and errors.

        Raises:
            RuntimeError: the fork server has ended.
        """
        with TemporaryFile(buffering=0) as stdin, TemporaryFile(buffering=0) as stderr:
            stdin.write(given)
            stdin.seek(0)
            process = await self.start(words, environment, stderr.fileno(), folder=folder, stdin=stdin.fileno())
            try:
                out, code = await process.stdout.read(), await process.wait()
            except BaseException:
                process.kill()
                raise
            stderr.seek(0)
            return code, out, stderr.read()

    async def start(
        self,
        words: Sequence[str],
        environment: Mapping[str, str],
        stderr: int,
        *,
        folder: Path | None = None,
        stdin: int = 0,
    ) -> ForkedProcess:
        """Start a `claudebench` command line, by default in the present folder and with the present input.

        Raises:
            RuntimeError: the fork server has ended.
        """
        ours, theirs = socket.socketpair()
        read, write = os.pipe()
        request = json.dumps((words, str(folder or Path.cwd()), dict(environment))).encode()
        try:
            socket.send_fds(self._request_socket(), [b"\n"], [stdin, write, stderr, theirs.fileno()])
            ours.sendall(request + b"\n")
        finally:
            theirs.close()
            os.close(write)
        control = await PipeReader.open(ours.detach())
        stdout = await PipeReader.open(read)
        if not (pid := await control.reader.readline()):
            raise RuntimeError(SERVER_ENDED)
        return ForkedProcess(int(pid), stdout, control)

    async def start_module(self, name: str, *arguments: str) -> ForkedProcess:
        """Start a module as `python -m` does, but with everything that a server needs already imported."""
        return await self.start(("-m", name, *arguments), os.environ, STDERR)

    def _request_socket(self) -> socket.socket:
        """Return the socket for requests, and start the fork server if necessary."""
        if self._requests is None:
            self._requests, theirs = socket.socketpair()
            with theirs:
                words = [sys.executable, "-m", MODULE, str(theirs.fileno())]
                self._process = subprocess.Popen(words, cwd=ROOT, pass_fds=[theirs.fileno()])
        return self._requests


def _relevant_variables(environment: Mapping[str, str]) -> dict[str, str]:
    return {name: value for name, value in environment.items() if not name.startswith(IGNORED_PREFIXES)}


def _has_other_package(path: str) -> bool:
    """Return whether a module path contains another copy of ClaudeBench."""
    return any(
        (Path(each) / "claudebench").is_dir() and Path(each).resolve() != SOURCE_DIR for each in path.split(os.pathsep)
    )
