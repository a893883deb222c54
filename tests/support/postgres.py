"""A private PostgreSQL server for tests, on one port of the loopback interface."""

from __future__ import annotations

import os
import pwd
import secrets
import shutil
import signal
import socket
import subprocess
from contextlib import contextmanager, suppress
from pathlib import Path
from tempfile import mkdtemp
from typing import TYPE_CHECKING, Any

import psutil
import pytest

from claudebench.testing.conditions import eventually

if TYPE_CHECKING:
    from collections.abc import Iterator

PACKAGED = "/usr/lib/postgresql"
USERS = ("postgres", "nobody")
DATABASE = "postgres"
READY_WITHIN_S = 120.0
OPTIONS = {"fsync": "off", "listen_addresses": "127.0.0.1", "max_connections": "20", "unix_socket_directories": ""}

needs_postgresql = pytest.mark.needs("initdb")
DATABASE_KINDS = ("sqlite", pytest.param("postgresql", marks=needs_postgresql))
"""The parameters of a test that runs on each kind of SQL record."""


class Postgres:
    """A PostgreSQL server with its own data directory. As root it runs under another user, because it refuses root."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.port = _free_port()
        self.process: subprocess.Popen[bytes] | None = None
        self._run_as = _unprivileged_user()

    @property
    def url(self) -> str:
        """The URL of the default database."""
        return self._url(DATABASE)

    def create(self) -> None:
        """Create the data directory."""
        if self._run_as:
            os.chown(self.folder, self._run_as["user"], self._run_as["group"])
        arguments = ("--pgdata", str(self.folder), "--username", USERS[0], "--auth", "trust", "--no-sync")
        subprocess.run(
            [find_program("initdb"), *arguments], cwd="/", stdout=subprocess.DEVNULL, check=True, **self._run_as
        )

    def start(self) -> None:
        """Start the server without waiting until it is ready."""
        options = [word for name, value in OPTIONS.items() for word in ("-c", f"{name}={value}")]
        arguments = [find_program("postgres"), "-D", str(self.folder), "-p", str(self.port), *options]
        with (self.folder.parent / "log").open("ab") as log:
            self.process = subprocess.Popen(arguments, cwd="/", stdout=log, stderr=log, **self._run_as)

    def stop(self) -> None:
        """Stop the server at once and close its connections. Committed data is kept."""
        assert self.process, "it was started"
        self.process.send_signal(signal.SIGINT)
        self.process.wait()

    async def create_database(self) -> str:
        """Create an empty database and return its URL."""
        name = f"d{secrets.token_hex(4)}"
        await eventually(self.is_ready, timeout_s=READY_WITHIN_S)
        await self.fetch(f"CREATE DATABASE {name}")
        return self._url(name)

    async def is_ready(self) -> bool:
        """Return whether the server answers queries."""
        with suppress(Exception):
            return await self.fetch("SELECT 1") == [(1,)]
        return False

    def pause(self) -> None:
        """Pause the server (SIGSTOP): connections stay open without a reply."""
        for pid in self._pids():
            os.kill(pid, signal.SIGSTOP)

    def resume(self) -> None:
        """Resume the server (SIGCONT)."""
        for pid in self._pids():
            os.kill(pid, signal.SIGCONT)

    async def fetch(self, statement: str, *arguments: Any, url: str = "") -> list[tuple[Any, ...]]:
        """Return the rows of a statement."""
        import asyncpg

        connection = await asyncpg.connect(url or self.url)
        try:
            return [tuple(row) for row in await connection.fetch(statement, *arguments)]
        finally:
            await connection.close()

    def _url(self, database: str) -> str:
        return f"postgresql://{USERS[0]}@127.0.0.1:{self.port}/{database}"

    def _pids(self) -> list[int]:
        assert self.process, "it was started"
        return [self.process.pid, *(child.pid for child in psutil.Process(self.process.pid).children())]


@contextmanager
def postgres() -> Iterator[Postgres]:
    """Run a PostgreSQL server for the duration of a `with` block."""
    parent = _create_folder()
    running = Postgres(parent / "data")
    try:
        running.create()
        running.start()
        yield running
    finally:
        if running.process:
            with suppress(OSError):
                running.resume()
            running.stop()
        shutil.rmtree(parent, ignore_errors=True)


def _create_folder() -> Path:
    """Return a folder that any user can traverse, with a private folder for the data."""
    parent = Path(mkdtemp(prefix="claudebench-pg-"))
    parent.chmod(0o755)
    (parent / "data").mkdir(mode=0o700)
    return parent


def find_program(name: str) -> str:
    """Return the path of a PostgreSQL program, '' if it is not installed."""
    packaged = sorted(Path(PACKAGED).glob(f"*/bin/{name}"), key=lambda path: -int(path.parts[-3]))
    return shutil.which(name) or next(map(str, packaged), "")


def _unprivileged_user() -> dict[str, Any]:
    if os.getuid() != 0:
        return {}
    for name in USERS:
        with suppress(KeyError):
            found = pwd.getpwnam(name)
            return {"user": found.pw_uid, "group": found.pw_gid, "extra_groups": []}
    raise LookupError(f"root needs one of the users {USERS} to run PostgreSQL as")


def _free_port() -> int:
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return int(probe.getsockname()[1])
