"""Runs a task queue: its store or server, its workers and a producer."""

from __future__ import annotations

import asyncio
import os
import signal
import socket
import subprocess
import sys
import tempfile
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING, BinaryIO, NamedTuple

import psutil
from benchmarks.queues.systems import SYSTEMS
from benchmarks.queues.task_log import TaskLog

from claudebench.bench.usage import ProcessUsage, read_usage, wait_until_recorded
from claudebench.core.store.engine import allocator_environment, find_engine
from claudebench.errors import ClaudeBenchError
from claudebench.testing import Server, eventually, serve

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterable

REPOSITORY = Path(__file__).parents[2]
STORE_OPTIONS = ("--appendonly", "yes", "--appendfsync", "everysec", "--save", "", "--latency-tracking", "no")
BUSY_SHARE = 0.15  # of a core, in all processes together
IDLE_WINDOW_S = 0.25
IDLE_WINDOWS_MAX = 40
NO_DEADLINE_S = 3600
FAILURES = (AssertionError, OSError, RuntimeError, ClaudeBenchError)


class SystemFailed(Exception):
    """A system did not run. The message ends with its output."""


class Enqueued(NamedTuple):
    """When the producer began, when it had all replies, and how many tasks it has enqueued."""

    started_ns: int
    ended_ns: int
    tasks: int


class RunningSystem:
    """A task queue that runs, with `workers` tasks at once in each worker process tree."""

    def __init__(self, name: str, workers: int, peers: Path, folder: Path, python: str) -> None:
        """Configure the system. `folder` holds its files, and `python` has the ClaudeBench to run."""
        self.name = name
        self.workers = workers
        self.peers = peers
        self.folder = folder
        self.python = python
        self.system = SYSTEMS[name]
        self.log = TaskLog(folder / "tasks")
        self.server: Server | None = None
        self.worker_processes: list[psutil.Popen] = []
        self._store_pid = 0
        self._environment: dict[str, str] = {}
        self._producer: asyncio.subprocess.Process
        self._output: BinaryIO

    async def start(self, stack: AsyncExitStack) -> None:
        """Start the store, one worker process and the producer."""
        self._output = stack.enter_context((self.folder / "output").open("ab"))
        if self.name == "claudebench":
            program = (self.python, "-P", "-m", "claudebench")
            self.server = await stack.enter_async_context(serve(self.folder / "data", program=program))
            url = self.server.url
            self._store_pid = self.server.store_pid
        else:
            url, store = await _start_store(self.folder)
            stack.push_async_callback(_kill, store)
            self._store_pid = store.pid
        self._environment = os.environ | {
            "STORE_URL": url, "WORKERS": str(self.workers), "TASK_LOG": str(self.log.path),
            "PYTHONPATH": str(REPOSITORY), "NODE_PACKAGES": str(self.peers / "node"),
        }  # fmt: skip
        stack.callback(self._kill_workers)
        self.start_worker("first")
        self._producer = await asyncio.create_subprocess_exec(
            *self.system.command(self.system.producer, self.peers, python=self.python), env=self._environment,
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=self._output,
        )  # fmt: skip
        stack.push_async_callback(_kill, self._producer)
        await self._read_reply()

    def start_worker(self, name: str) -> None:
        """Start another worker process."""
        values = {"workers": self.workers, "store": self._environment["STORE_URL"], "name": name, "python": self.python}
        command = self.system.command(self.system.worker, self.peers, **values)
        process = psutil.Popen(command, env=self._environment, stdout=self._output, stderr=self._output)
        self.worker_processes.append(process)

    def _kill_workers(self) -> None:
        for worker in self.worker_processes:
            kill_tree(worker.pid)
            worker.wait()

    @property
    def output(self) -> str:
        """The end of what the workers, the producer and the server printed."""
        return "".join(path.read_text()[-2000:] for path in (self.folder / "output", *self.folder.glob("*.log")))

    async def enqueue(
        self, first: int, count: int, producers: int = 1, seconds: float = 0, within_s: float = NO_DEADLINE_S
    ) -> Enqueued:
        """Enqueue tasks that take `seconds` each. The producers stop after `within_s`, even if tasks are left."""
        assert self._producer.stdin
        self._producer.stdin.write(f"{first} {count} {producers} {seconds} {within_s}\n".encode())
        return Enqueued(*map(int, (await self._read_reply()).split()))

    async def _read_reply(self) -> str:
        assert self._producer.stdout
        async with asyncio.timeout(120):
            line = await self._producer.stdout.readline()
        if not line:
            raise RuntimeError("the producer ended")
        return line.decode()

    async def wait_for(self, event: str, first: int, count: int = 1, timeout_s: float = 60) -> None:
        """Wait until `count` tasks of the phase that begins with `first` have started or ended.

        Raises:
            RuntimeError: a worker ended, or the time is over.
        """
        with suppress(AssertionError):
            await eventually(lambda: self.log.count(event, first) >= count or self.has_lost_worker(), timeout_s)
        if (found := self.log.count(event, first)) < count:
            raise RuntimeError(f"only {found} of {count} tasks reached their {event}")

    def has_lost_worker(self) -> bool:
        """Return whether a worker process has ended."""
        return any(worker.poll() is not None for worker in self.worker_processes)

    async def wait_for_record(self) -> None:
        """Wait until the SQL record has caught up. Only ClaudeBench has one."""
        if self.server:
            await wait_until_recorded(self.server)

    def signal_workers(self, number: signal.Signals) -> None:
        """Pause or resume all worker processes."""
        for pid in tree(worker.pid for worker in self.worker_processes):
            with suppress(ProcessLookupError):
                os.kill(pid, number)

    def usage(self) -> dict[str, ProcessUsage]:
        """Return what each part has used in all its processes. Of several worker processes, only the first counts."""
        pids = {"producer": self._producer.pid, "worker": self.worker_processes[0].pid, "store": self._store_pid}
        pids |= {"server": self.server.pid} if self.server else {}
        return {part: read_usage(pid, without=self._store_pid) for part, pid in pids.items()}

    async def until_idle(self) -> None:
        """Wait until the processes have done what is left, such as storing results."""
        for _ in range(IDLE_WINDOWS_MAX):
            before_s = sum(each.cpu_s for each in self.usage().values())
            await asyncio.sleep(IDLE_WINDOW_S)
            if sum(each.cpu_s for each in self.usage().values()) - before_s < BUSY_SHARE * IDLE_WINDOW_S:
                return


def tree(pids: Iterable[int]) -> list[int]:
    """Return processes and their descendants."""
    found = []
    for pid in pids:
        with suppress(psutil.NoSuchProcess):
            found += [pid, *(child.pid for child in psutil.Process(pid).children(recursive=True))]
    return found


def kill_tree(pid: int) -> None:
    """Kill a process and its descendants (SIGKILL)."""
    for each in tree([pid]):
        with suppress(ProcessLookupError):
            os.kill(each, signal.SIGKILL)


async def _kill(process: asyncio.subprocess.Process) -> None:
    if process.returncode is None:  # otherwise the pid may be that of another process by now
        kill_tree(process.pid)
    await process.wait()


async def _start_store(folder: Path) -> tuple[str, asyncio.subprocess.Process]:
    with socket.socket() as free:
        free.bind(("127.0.0.1", 0))
        port = free.getsockname()[1]
    program = find_engine().path
    options = ("--port", str(port), "--bind", "127.0.0.1", "--dir", str(folder), *STORE_OPTIONS)
    environment = os.environ | allocator_environment(program)  # as for the store of ClaudeBench
    process = await asyncio.create_subprocess_exec(program, *options, stdout=subprocess.DEVNULL, env=environment)

    def listens() -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    await eventually(listens)
    return f"redis://127.0.0.1:{port}/0", process


@asynccontextmanager
async def run_system(
    name: str, workers: int, peers: Path, python: str = sys.executable
) -> AsyncIterator[RunningSystem]:
    """Run a system on a new store for the duration of a block.

    Raises:
        SystemFailed: it did not start, or the block failed.
    """
    with tempfile.TemporaryDirectory(prefix=f"queues-{name}-", ignore_cleanup_errors=True) as folder:
        async with AsyncExitStack() as stack:
            system = RunningSystem(name, workers, peers, Path(folder), python)
            try:
                await system.start(stack)
                yield system
            except FAILURES as error:
                raise SystemFailed(f"{name} failed: {error!r}\n{system.output}") from error
