"""Runs real code against real git and a real server, in an order that only a seed decides.

Each simulated process is an event loop with a virtual clock. A git command or server call blocks the loop, and then
takes a random virtual time, during which the process's other tasks run.

A kill stops the loop and releases its locks, as the kernel and the lease would. No `finally` block runs.
"""

from __future__ import annotations

import asyncio
import fcntl
import selectors
import subprocess
from concurrent.futures import Executor, Future, ThreadPoolExecutor
from contextlib import suppress
from typing import IO, TYPE_CHECKING, Any

import msgspec

from claudebench.base.machine.files import erase
from claudebench.errors import Stale
from claudebench.work import leased_lock
from claudebench.work.programs import eraser

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine
    from pathlib import Path
    from random import Random

    import pytest

    from claudebench.client.client import Client

GIT_WRITES = ("push", "fetch", "merge", "update-ref", "symbolic-ref", "read-tree", "update-index", "commit-tree")
STEP_MAX_S = 0.01
LOCK_POLL_S = 1.0
BLOCKED_AFTER_S = 120.0
_flock = fcntl.flock


class VirtualClock(selectors.SelectSelector):
    """A selector that advances its clock instead of waiting."""

    now_s = 0.0

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        """Skip to the next timer."""
        self.now_s += timeout or 0
        return []


class InlineExecutor(Executor):
    """An executor without threads, whose timing would differ between runs."""

    def submit(self, function: Callable[..., Any], /, *arguments: Any, **options: Any) -> Future[Any]:
        """Call the function at once."""
        future: Future[Any] = Future()
        future.set_result(function(*arguments, **options))
        return future


class SimulatedProcess(asyncio.SelectorEventLoop):
    """One run of a command. `on_step` receives steps such as `before git push`, and returns True to kill it there."""

    def __init__(self, client: Client, random: Random, on_step: Callable[[str], bool]) -> None:
        self._clock = VirtualClock()
        super().__init__(self._clock)
        self.is_killed = False
        self.locked_files: set[IO[str]] = set()
        self._client = client
        self._random = random
        self._on_step = on_step
        self._leases: dict[str, dict[str, Any]] = {}  # the parameters of `lock.release`, by lock name
        self._frozen_tasks: set[asyncio.Task[Any]] = set()  # the garbage collector would run their `finally` blocks
        self._is_discarded = False
        self._step_error: Exception | None = None

    def time(self) -> float:
        """Return the virtual time."""
        return self._clock.now_s

    def run_in_executor(self, _: Any, function: Callable[..., Any], *arguments: Any) -> Any:  # type: ignore[override]
        """Call the function at once, in this thread."""
        return asyncio.wrap_future(InlineExecutor().submit(function, *arguments), loop=self)

    def run(self, command: Coroutine[Any, Any, None]) -> bool:
        """Run a command, and return whether it has ended. Otherwise it was killed, or it waits for ever."""
        task = self.create_task(command)
        task.add_done_callback(lambda _: None if self._is_discarded else self.stop())
        deadline = self.call_later(BLOCKED_AFTER_S, self.stop)
        with ThreadPoolExecutor(1) as thread:  # the caller may be a step of another process
            thread.submit(self.run_forever).result()
        deadline.cancel()
        self._frozen_tasks |= asyncio.all_tasks(self)
        self.lose_leases()
        for file in self.locked_files:
            if not file.closed:
                _flock(file, fcntl.LOCK_UN)
        if self._step_error:
            raise self._step_error
        if task.done():
            task.result()
        return task.done()

    def discard(self) -> None:
        """Free the process's resources. This runs its `finally` blocks, so call it after the last assertion."""
        self._is_discarded = True
        while tasks := asyncio.all_tasks(self):
            for task in tasks:
                task.cancel()
            self.run_until_complete(asyncio.gather(*tasks, return_exceptions=True))
        self.close()

    def lose_leases(self) -> None:
        """Release the process's locks on the server without its knowledge."""
        while self._leases:
            with suppress(Stale):
                self._client.call("lock.release", **self._leases.popitem()[1])

    async def step(self, name: str = "") -> None:
        """Let other tasks run. At a step with a name, the process can be killed or overtaken."""
        if self._is_discarded:
            raise asyncio.CancelledError
        try:
            if name and not self.is_killed:
                self.is_killed = self._on_step(name)
        except Exception as error:  # noqa: BLE001 - `run` raises it, so that the code under test cannot catch it
            self._step_error = error
            self.is_killed = True
        if self.is_killed:
            self.stop()
            self._frozen_tasks |= asyncio.all_tasks()
            await self.create_future()
        await asyncio.sleep(self._random.uniform(0, STEP_MAX_S))

    async def call(self, method: str, /, **params: Any) -> Any:
        """Call a command of the server, as `AsyncClient.call` does."""
        if method == "lock.acquire" and "timeoutMs" in params:  # this would block the holder too; the caller retries
            return await asyncio.sleep(LOCK_POLL_S)
        if method == "pull_request.list":  # it finds nothing here, so it is no step
            return self._client.call(method, **params)
        await self.step(f"before {method}")
        reply = self._client.call(method, **msgspec.to_builtins(params))
        if method == "lock.acquire" and reply["held"]:
            name = params["name"]
            self._leases[name] = {"name": name, "instanceId": params["instanceId"], "term": reply["term"]}
        await self.step(f"after {method}")
        return reply


class BlockingGit:
    """The part of `asyncio.subprocess.Process` that `Git.run` uses."""

    def __init__(self, command: tuple[str, ...], env: dict[str, str]) -> None:
        self.returncode = 0
        self._command = command
        self._env = env

    @property
    def pid(self) -> int:
        """No process, because git never runs while its task is cancelled."""
        raise ProcessLookupError

    async def communicate(self, stdin: bytes) -> tuple[bytes, bytes]:
        """Run git, and return its output and its errors."""
        write = next((word for word in self._command if word in GIT_WRITES), "")
        await current_process().step(write and f"before git {write}")
        ended = subprocess.run(self._command, input=stdin, env=self._env, capture_output=True, check=False)  # noqa: ASYNC221
        self.returncode = ended.returncode
        await current_process().step(write and f"after git {write}")
        return ended.stdout, ended.stderr


class BlockingGitSession:
    """The part of `asyncio.subprocess.Process` that `Git.start` uses, for a git that only reads."""

    def __init__(self, command: tuple[str, ...], env: dict[str, str]) -> None:
        pipe = subprocess.PIPE
        self._process = subprocess.Popen(command, stdin=pipe, stdout=pipe, env=env, start_new_session=True)
        assert self._process.stdin
        assert self._process.stdout
        self._requests = self._process.stdin
        self._replies = self._process.stdout
        self.pid = self._process.pid
        self.stdin = self
        self.stdout = self

    def write(self, request: bytes) -> None:
        """Send a request."""
        self._requests.write(request)
        self._requests.flush()

    def close(self) -> None:
        """End git. A killed worker would never wait for it."""
        self._process.communicate()

    async def communicate(self) -> None:
        """Return at once, because `close` has waited."""

    async def readline(self) -> bytes:
        """Return the next line."""
        return self._replies.readline()

    async def readexactly(self, size: int) -> bytes:
        """Return the next bytes."""
        return self._replies.read(size)


def current_process() -> SimulatedProcess:
    """Return the process in which the caller runs."""
    process = asyncio.get_running_loop()
    assert isinstance(process, SimulatedProcess)
    return process


def simulate(monkeypatch: pytest.MonkeyPatch) -> None:
    """Route subprocesses and file locks through the current `SimulatedProcess` until the test ends."""

    async def start_git(*command: str, env: dict[str, str], **_: Any) -> BlockingGit | BlockingGitSession:
        return BlockingGitSession(command, env) if "--batch-command" in command else BlockingGit(command, env)

    def flock(file: IO[str] | int, operation: int) -> None:
        _flock(file, operation)
        if operation != fcntl.LOCK_UN:
            assert not isinstance(file, int)
            current_process().locked_files.add(file)

    def erase_at_once(worktrees_dir: Path) -> None:
        for path in eraser.list_discarded(worktrees_dir):
            erase(path)

    monkeypatch.setattr(asyncio, "create_subprocess_exec", start_git)
    monkeypatch.setattr(fcntl, "flock", flock)
    monkeypatch.setattr(eraser, "start_eraser", erase_at_once)
    monkeypatch.setattr(leased_lock, "ADVISORY_LEASE_S", 600)  # only `lose_leases` ends a lease
    # Otherwise the speed of the machine would decide whether a repeated commit gets the same id.
    monkeypatch.setenv("GIT_AUTHOR_DATE", "2026-01-01T00:00:00Z")
    monkeypatch.setenv("GIT_COMMITTER_DATE", "2026-01-01T00:00:00Z")
    monkeypatch.setenv("GIT_TEST_FSYNC", "0")  # only processes are killed, never the machine
    monkeypatch.setenv("GIT_CONFIG_GLOBAL", "/dev/null")
