"""A store process that several servers can share, for tests of fleets."""

from __future__ import annotations

import asyncio
import os
import secrets
import socket
from abc import ABC, abstractmethod
from collections import deque
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Self

import hiredis

from claudebench.core.store.engine import allocator_environment, find_engine, send_commands
from claudebench.testing.conditions import eventually

if TYPE_CHECKING:
    from collections.abc import Mapping
    from pathlib import Path

# With `appendfsync everysec`, a kill during a slow sync would lose acknowledged writes: see `core.store.fsync`.
CONFIG = """\
port {port}
bind 127.0.0.1
unixsocket "{socket}"
unixsocketperm 700
requirepass {password}
dir "{folder}"
save ""
appendonly yes
appendfsync no
maxmemory-policy noeviction
"""
READY_WITHIN_S = 60.0
_recent_ports: deque[int] = deque(maxlen=100)


class LocalProcess(ABC):
    """A program on a TCP port of this machine, with its files in `folder`. Start it with `async with`."""

    def __init__(self, folder: Path, environment: Mapping[str, str] | None = None) -> None:
        """Configure the process. `environment` has further variables for it."""
        self._folder = folder
        self._environment = {**os.environ, **(environment or {})}
        self._process: asyncio.subprocess.Process
        self.port = free_port()

    async def __aenter__(self) -> Self:
        self._folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        await self.start()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.kill()

    @property
    def pid(self) -> int:
        """The process id."""
        return self._process.pid

    @property
    def is_running(self) -> bool:
        """Whether the process has not ended."""
        return self._process.returncode is None

    async def start(self) -> None:
        """Start the process and wait until it accepts connections. If that fails or is cancelled, it is killed.

        Raises:
            RuntimeError: the process ended first. The message holds the end of its log.
            AssertionError: it accepted no connection within a minute.
        """
        with (self._folder / "store.log").open("ab") as log:
            self._process = await asyncio.create_subprocess_exec(
                *self._prepare(), stdin=asyncio.subprocess.DEVNULL, stdout=log, stderr=log,
                env=self._environment, restore_signals=False,  # a full disk must not end it: see `faults.fill_disk`
            )  # fmt: skip
        try:
            await eventually(self._accepts_connections, READY_WITHIN_S)
        except BaseException:
            await self.kill()
            raise

    async def kill(self) -> None:
        """Kill the process (SIGKILL) and wait until it has ended."""
        with suppress(ProcessLookupError):
            self._process.kill()
        await self._process.wait()

    @abstractmethod
    def _prepare(self) -> list[str | Path]:
        """Write the configuration, and return the command line."""

    async def _accepts_connections(self) -> bool:
        """Return True if the store's port is open. Raise `OSError` if not yet, or `RuntimeError` if it has ended."""
        if not self.is_running:
            raise RuntimeError(f"the store ended: {(self._folder / 'store.log').read_text()[-500:]}")
        _, writer = await asyncio.open_connection("127.0.0.1", self.port)
        writer.close()
        return True


class Store(LocalProcess):
    """A Valkey or Redis on a TCP port of this machine. Start it with `async with`, and servers with `--redis-url`.

    A store that is killed and started again has all acknowledged writes. `config` has further lines of configuration,
    and `program` replaces the engine of the embedded store.
    """

    def __init__(
        self, folder: Path, environment: Mapping[str, str] | None = None, *, config: str = "", program: str = ""
    ) -> None:
        """Configure a store whose files are in `folder`. `environment` has further variables of the process."""
        self.config = config
        self._program = program or find_engine().path
        super().__init__(folder, {**allocator_environment(self._program), **(environment or {})})
        self.password = secrets.token_hex(16)
        self.socket_path = folder / "socket"

    def url(self, port: int = 0) -> str:
        """Return the value for `--redis-url`. `port` is the port of a link to the store."""
        return f"redis://:{self.password}@127.0.0.1:{port or self.port}/0"

    async def command(self, *command: str | int) -> Any:
        """Send a command and return the reply, with text as `str`. An error is raised as `AssertionError`."""
        login = [("AUTH", self.password)] if self.password else []
        *_, reply = await send_commands(self.socket_path, *login, tuple(map(str, command)), timeout_s=10)
        if isinstance(reply, hiredis.ReplyError):
            raise AssertionError(f"{command[0]} on port {self.port}: {reply}")  # noqa: TRY004 - `eventually` repeats it
        return reply

    async def _accepts_connections(self) -> bool:
        await super()._accepts_connections()
        _, writer = await asyncio.open_unix_connection(self.socket_path)  # it listens there a moment later
        writer.close()
        return True

    def _prepare(self) -> list[str | Path]:
        config = CONFIG.format(port=self.port, socket=self.socket_path, password=self.password, folder=self._folder)
        (self._folder / "store.conf").write_text(config + self.config)
        return [self._program, self._folder / "store.conf"]


def free_port() -> int:
    """Return a TCP port that is not in use, and that no recent call returned: its process may be yet to start."""
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = int(probe.getsockname()[1])
    if port in _recent_ports:
        return free_port()
    _recent_ports.append(port)
    return port
