"""Faults of processes, connections, clocks and disks, for tests of anything that must survive them.

async with faults.pause(server.pid):
    ...  # the process is suspended
async with faults.Link(server.port) as link, AsyncClient(link.url) as client, link.cut("replies"):
    ...  # the requests of the client arrive, but the replies do not

A fault lasts as long as its block. No fault needs root, and none affects other processes or the disk of the machine.
"""

from __future__ import annotations

import asyncio
import os
import signal
import sys
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Literal, Protocol, Self

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

Direction = Literal["requests", "replies", "both"]
CHUNK_BYTES = 65_536
CLOCK_LIBRARY = "faketime/libfaketimeMT.so.1"
LIBRARY_FOLDERS = (Path(sys.prefix, "lib"), Path("/usr/lib64"), Path("/usr/lib"), *Path("/usr/lib").glob("*-linux-gnu"))


class RunningProcess(Protocol):
    """A process that can be started again, such as `Server` or `Store`."""

    async def start(self) -> None:
        """Start the process and wait until it is ready."""

    async def kill(self) -> None:
        """Kill the process (SIGKILL) and wait until it has ended."""


class FaultUnavailable(RuntimeError):
    """The fault cannot be simulated on this machine. The message names what is missing."""


@asynccontextmanager
async def kill(process: RunningProcess) -> AsyncIterator[None]:
    """Kill a process (SIGKILL), and start it again after the block."""
    await process.kill()
    try:
        yield
    finally:
        await process.start()


@asynccontextmanager
async def pause(pid: int) -> AsyncIterator[None]:
    """Suspend a process (SIGSTOP), and let it continue after the block. Its connections stay open."""
    os.kill(pid, signal.SIGSTOP)
    try:
        yield
    finally:
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGCONT)


@asynccontextmanager
async def fill_disk(pid: int) -> AsyncIterator[None]:
    """Let a process write to no file, as on a full disk. The disk itself is not filled.

    Writes fail with EFBIG. A process that does not ignore SIGXFSZ ends; `Store` and Python programs ignore it.

    Raises:
        FaultUnavailable: the system is not Linux.
    """
    if sys.platform != "linux":
        raise FaultUnavailable("a full disk can only be simulated on Linux")
    import resource  # noqa: PLC0415 - mypy checks the branch for Linux only

    before = resource.prlimit(pid, resource.RLIMIT_FSIZE)
    resource.prlimit(pid, resource.RLIMIT_FSIZE, (0, before[1]))
    try:
        yield
    finally:
        with suppress(ProcessLookupError):
            resource.prlimit(pid, resource.RLIMIT_FSIZE, before)


def find_clock_library() -> Path | None:
    """Return the path of libfaketime, or None if it is not installed."""
    paths = (folder / CLOCK_LIBRARY for folder in LIBRARY_FOLDERS)
    return next((path for path in paths if path.exists()), None)


class Clock:
    """A system clock that a test can set. It applies to the processes that are started with `environment`.

    clock = faults.Clock(tmp_path / "clock")
    async with serve(tmp_path / "data", env=clock.environment), clock.step(-3600):
        ...  # the clocks of the server and of its store are an hour behind

    Durations inside these processes stay correct, as after a real change of the clock.
    """

    def __init__(self, path: Path) -> None:
        """Create a clock that shows the real time. Its offset in seconds is kept in the file `path`.

        Raises:
            FaultUnavailable: libfaketime is not installed.
        """
        library = find_clock_library()
        if not library:
            raise FaultUnavailable("a clock can only be set with libfaketime; run: apt-get install libfaketime")
        self._path = path
        self._set(seconds=0)
        self.environment = {
            "LD_PRELOAD": str(library),
            "FAKETIME_TIMESTAMP_FILE": str(path),
            "FAKETIME_NO_CACHE": "1",
            "FAKETIME_DONT_FAKE_MONOTONIC": "1",
        }

    @asynccontextmanager
    async def step(self, seconds: float) -> AsyncIterator[None]:
        """Set the clock forward, or back if `seconds` is negative. It is correct again after the block."""
        self._set(seconds)
        try:
            yield
        finally:
            self._set(seconds=0)

    def _set(self, seconds: float) -> None:
        new = self._path.with_suffix(".new")  # the processes read the file at any time
        new.write_text(f"{seconds:+f}\n")
        new.replace(self._path)


class Link:
    """A network link to a port of this machine: clients connect to `url` or `port` instead.

    `target` is the port behind it, which can change. While a direction is cut, its data waits and arrives late, as on a
    network that loses packets, and at most 64 KiB of each connection wait here.
    """

    def __init__(self, target: int = 0) -> None:
        """Create a link without listening."""
        self.target = target
        self.port = 0
        self._delay_s = 0.0
        self._gates = {"requests": asyncio.Event(), "replies": asyncio.Event()}  # set while data may pass
        for gate in self._gates.values():
            gate.set()
        self._writers: set[asyncio.StreamWriter] = set()

    async def __aenter__(self) -> Self:
        self._server = await asyncio.start_server(self._forward, "127.0.0.1", 0)
        self.port = int(self._server.sockets[0].getsockname()[1])
        return self

    async def __aexit__(self, *_: object) -> None:
        """Stop listening, drop all connections, and release the tasks that wait to forward data."""
        self._server.close()
        for writer in self._writers:
            writer.transport.abort()
        for gate in self._gates.values():
            gate.set()

    @property
    def url(self) -> str:
        """The URL of the link for HTTP."""
        return f"http://127.0.0.1:{self.port}"

    @asynccontextmanager
    async def cut(self, direction: Direction = "both") -> AsyncIterator[None]:
        """Let no data pass in a direction during the block. Connections stay open, and new ones get no reply."""
        gates = [gate for name, gate in self._gates.items() if direction in (name, "both")]
        for gate in gates:
            gate.clear()
        try:
            yield
        finally:
            for gate in gates:
                gate.set()

    @asynccontextmanager
    async def delay(self, seconds: float) -> AsyncIterator[None]:
        """Let all data arrive at least `seconds` later during the block, in both directions."""
        self._delay_s = seconds
        try:
            yield
        finally:
            self._delay_s = 0.0

    async def _forward(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Connect a new client to the target port, and copy data both ways until the connection ends."""
        writers = [writer]
        self._writers.add(writer)
        try:
            await self._gates["requests"].wait()
            target_reader, target_writer = await asyncio.open_connection("127.0.0.1", self.target)
            writers.append(target_writer)
            if target_writer.get_extra_info("sockname") == target_writer.get_extra_info("peername"):
                return  # without a listener, TCP can connect a port to itself, and the target could not use it again
            self._writers.add(target_writer)
            await asyncio.gather(
                self._copy("requests", reader, target_writer), self._copy("replies", target_reader, writer)
            )
        except (OSError, asyncio.CancelledError):
            pass  # a side ended the connection, and the other one notices it; asyncio would log a cancelled callback
        finally:
            for stream in writers:
                stream.close()
                self._writers.discard(stream)

    async def _copy(self, direction: str, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Copy one direction of a connection. While it is cut, both its data and its close are held back."""
        while data := await reader.read(CHUNK_BYTES):
            await self._gates[direction].wait()
            await asyncio.sleep(self._delay_s)
            writer.write(data)
            await writer.drain()
        await self._gates[direction].wait()
        writer.close()
