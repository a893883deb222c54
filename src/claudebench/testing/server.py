"""Runs a real server in its own process, and injects faults into it and its store."""

from __future__ import annotations

import asyncio
import json
import os
import signal
import sys
from contextlib import asynccontextmanager, suppress
from typing import TYPE_CHECKING, Any, ClassVar, Protocol

import psutil

from claudebench.testing.client import RawClient
from claudebench.testing.conditions import eventually

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Mapping, Sequence
    from pathlib import Path


EXIT_WITHIN_S = 60.0
# Raised by a signal to a store that is not running: the lock file is missing, or has no pid during a restart.
NO_STORE_ERRORS = (OSError, LookupError, TypeError, ValueError)


class ServerProcess(Protocol):
    """The part of `asyncio.subprocess.Process` that `Server` uses."""

    @property
    def pid(self) -> int:
        """The process id."""

    @property
    def returncode(self) -> int | None:
        """The exit code; None while the process runs."""

    @property
    def stdout(self) -> asyncio.StreamReader | None:
        """The standard output."""

    async def wait(self) -> int:
        """Wait until the process has ended and return its exit code."""

    def send_signal(self, number: int, /) -> None:
        """Send a signal."""

    def terminate(self) -> None:
        """Send SIGTERM."""

    def kill(self) -> None:
        """Send SIGKILL."""


class Launcher(Protocol):
    """Starts servers by other means than `python -m claudebench`. The tests of ClaudeBench fork a warm process."""

    def can_start(self, environment: Mapping[str, str]) -> bool:
        """Return whether this launcher can start a server with this environment."""

    async def start(self, arguments: Sequence[str], environment: Mapping[str, str], stderr: int) -> ServerProcess:
        """Run `claudebench` with these arguments."""


def isolated_environment(config_home: Path) -> dict[str, str]:
    """Return the environment without settings of ClaudeBench, and with another directory for the user's files."""
    inherited = {name: value for name, value in os.environ.items() if not name.upper().startswith("CLAUDEBENCH_")}
    return {**inherited, "XDG_CONFIG_HOME": str(config_home)}


class Server:
    """A `claudebench up` process that can be restarted on the same data directory and port.

    The user's own settings do not apply to it, except for the variable `CLAUDEBENCH_PROCESSES`.

    A test suite can set the class attribute `launcher` to start servers faster, for example by forking a process
    that has already imported ClaudeBench. By default, each server is a new Python interpreter.
    """

    launcher: ClassVar[Launcher | None] = None
    ready_within_s: ClassVar[float] = 120.0

    def __init__(
        self,
        data_dir: Path,
        *options: str,
        env: dict[str, str] | None = None,
        fresh: bool = False,
        program: Sequence[str] = (),
    ) -> None:
        """Configure a server without starting it.

        Args:
            data_dir: its data directory. Its log, rules file and user settings are in the parent directory.
            options: further arguments of `claudebench up`.
            env: further environment variables.
            fresh: always start a new Python interpreter, even if a `launcher` is set.
            program: the command that runs `claudebench` [default: this Python]. It implies `fresh`.
        """
        self.data_dir = data_dir
        self.fresh = fresh or bool(program)
        self.program = program or (sys.executable, "-P", "-m", "claudebench")
        self.port = 0  # the first start takes a free port, and restarts reuse it
        self.ready_info: dict[str, Any] = {}  # the JSON line that the server prints when it is ready
        self.process: ServerProcess
        self.options = options
        rules_file = str(data_dir.parent / "rules.toml")
        environment = isolated_environment(data_dir.parent / "config")
        environment |= {name: value for name, value in os.environ.items() if name == "CLAUDEBENCH_PROCESSES"}
        self._env = {**environment, "CLAUDEBENCH_RULES_FILE": rules_file, **(env or {})}

    @property
    def url(self) -> str:
        """The base URL."""
        return str(self.ready_info["url"])

    @property
    def pid(self) -> int:
        """The process id."""
        return self.process.pid

    @property
    def log_path(self) -> Path:
        """The standard error of all runs of this server."""
        return self.data_dir.parent / f"{self.data_dir.name}.log"

    @property
    def store_pid(self) -> int:
        """The process id of the embedded store."""
        return int(json.loads((self.data_dir / "lock").read_text())["store"]["pid"])

    @property
    def operator_token(self) -> str:
        """The operator token."""
        return (self.data_dir / "token").read_text().strip()

    @property
    def resident_mb(self) -> float:
        """The resident memory of the server process in MB."""
        return float(psutil.Process(self.process.pid).memory_info().rss) / 2**20

    async def start(self) -> None:
        """Start the process and wait until it is ready. If that fails or is cancelled, the process is ended.

        Raises:
            RuntimeError: the process ended first. The message holds the end of its log.
            TimeoutError: it was not ready within `ready_within_s`.
        """
        (self.data_dir.parent / "rules.toml").touch()  # the server reports a missing one
        arguments = ("up", "--json", "--data-dir", str(self.data_dir), "--port", str(self.port), *self.options)
        with self.log_path.open("ab") as log:
            self.process = await self._launch(arguments, log.fileno())
        assert self.process.stdout
        try:
            async with asyncio.timeout(self.ready_within_s):
                line = await self.process.stdout.readline()
        except BaseException as error:
            if isinstance(error, asyncio.CancelledError):
                with suppress(TimeoutError):
                    await self.stop()  # a killed server would leave its store running
            await self.kill()
            raise
        if not line:
            log_end = self.log_path.read_text()[-2000:]
            raise RuntimeError(f"the server ended with {await self.process.wait()}: {log_end}")
        self.ready_info = json.loads(line)
        self.port = int(self.url.rpartition(":")[2])

    async def _launch(self, arguments: Sequence[str], stderr: int) -> ServerProcess:
        """Start the server's process through the launcher if that is allowed, or else as an ordinary subprocess."""
        if self.launcher and self.launcher.can_start(self._env) and not self.fresh:
            return await self.launcher.start(arguments, self._env, stderr)
        return await asyncio.create_subprocess_exec(
            *self.program, *arguments, stdout=asyncio.subprocess.PIPE, stderr=stderr, env=self._env
        )

    async def stop(self) -> int:
        """Stop the server (SIGTERM) and return its exit code."""
        with suppress(ProcessLookupError):
            self.process.terminate()
        async with asyncio.timeout(EXIT_WITHIN_S):
            return await self.process.wait()

    async def kill(self) -> None:
        """Kill the server (SIGKILL). Its store keeps running."""
        with suppress(ProcessLookupError):
            self.process.kill()
        await self.process.wait()

    def kill_store(self) -> None:
        """Kill the embedded store (SIGKILL)."""
        os.kill(self.store_pid, signal.SIGKILL)

    def pause_store(self) -> None:
        """Pause the embedded store (SIGSTOP)."""
        os.kill(self.store_pid, signal.SIGSTOP)

    def resume_store(self) -> None:
        """Resume the embedded store (SIGCONT)."""
        os.kill(self.store_pid, signal.SIGCONT)

    def client(self, **options: Any) -> RawClient:
        """Return a client of this server. `options` are passed to `RawClient`."""
        return RawClient(self.url, **options)


@asynccontextmanager
async def serve(
    data_dir: Path,
    *options: str,
    env: dict[str, str] | None = None,
    fresh: bool = False,
    program: Sequence[str] = (),
) -> AsyncIterator[Server]:
    """Run a server for the duration of a block. The server and its store are stopped afterwards.

    The parameters are the same as for `Server`.
    """
    server = Server(data_dir, *options, env=env, fresh=fresh, program=program)
    await server.start()
    try:
        yield server
    finally:
        with suppress(*NO_STORE_ERRORS):
            server.resume_store()
        await server.stop()
        with suppress(*NO_STORE_ERRORS):
            server.kill_store()


async def wait_until_healthy(server: Server) -> None:
    """Wait until `GET /health` answers with 200."""
    async with server.client() as client:
        await eventually(client.is_healthy)
