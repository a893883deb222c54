"""The server's side of the snapshots: knows which calls are running, and sends requests to the second process.

Scanning and compressing would hold the interpreter lock of the server. The process starts with the first call that can
change a checkout, and ends when it is idle. Whatever happens to it, a call waits no longer than `wait_s`.
"""

from __future__ import annotations

import asyncio
import logging
import pickle
import sys
from asyncio.subprocess import PIPE, Process
from contextlib import suppress
from dataclasses import dataclass
from itertools import count
from secrets import token_hex
from time import monotonic, time
from typing import TYPE_CHECKING, Any

from claudebench.errors import ClaudeBenchError, Unavailable
from claudebench.machine.repository import find_repository
from claudebench.undo.model import WAIT_S, CallSnapshot

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable
    from pathlib import Path

    from claudebench.undo.model import CallStart, EndedCall, UndoLimits

REPLY_S = 0.2  # of the wait, for the reply
LATENCY_S = 1.0  # at most, from the end of a call until its event arrives
CALL_MAX_S = 3_600.0  # a call whose end was lost must not collect everybody's changes for ever
SILENT_MAX_S = 300.0  # then the process is taken to hang
RESTART_AFTER_S = 1.0  # after an error, so that a lasting one starts no process for each call
STOP_WITHIN_S = 2.0
WAITING_MAX = 1_000
SWITCHED_OFF = "undo is switched off"
logger = logging.getLogger("claudebench.undo")


@dataclass(slots=True)
class OpenCall:
    key: str  # the id that the agent gives it, else its tool
    start: CallStart
    token: str
    saved: asyncio.Future[Any]
    timer: asyncio.TimerHandle | None = None
    has_dialog: bool = False  # in which its agent has asked the user


class Snapshots:
    """Works while `run` is active. `on_end` receives each call that ends, and must await the result of its scan."""

    def __init__(self, folder: Path, limits: UndoLimits, *, is_on: bool, wait_s: float = WAIT_S) -> None:
        self.wait_s = wait_s
        self.folder = folder
        self.limits = limits
        self.is_on = is_on
        self.on_end: Callable[[CallStart, Awaitable[EndedCall | None]], Awaitable[object]] = lambda _, scan: scan
        self.failure, self.failed_s = "", 0.0  # why and when a process last ended by an error
        self.pid = 0
        self._open: dict[tuple[str, str], list[OpenCall]] = {}  # by workspace and instance
        self._tokens: set[str] = set()  # of the calls whose end the process has not confirmed
        self._waiting: dict[int, tuple[bytes, asyncio.Future[Any]]] = {}
        self._numbers = count(1)
        self._has_work = asyncio.Event()
        self._input: asyncio.StreamWriter | None = None
        self._tasks: set[asyncio.Task[None]] = set()
        self._is_active = False

    def prepare(self, workspace: str, directory: str) -> None:
        """Begin the first snapshot of the checkout in which a session starts."""
        if self.is_on:
            self._start_task(self._prepare(workspace, directory))

    async def begin(self, key: str, start: CallStart) -> CallSnapshot:
        """Save what a call can change, and count the changes as its own until `end`. Never raises."""
        try:
            async with asyncio.timeout(self.wait_s) as timeout:
                places = (*start.directories, *start.files, *(glob for glob, _ in start.discarded))
                if not (self.pid and self.is_on) and not await asyncio.to_thread(any, map(find_repository, places)):
                    return CallSnapshot(is_in_checkout=False)
                if not self.is_on:
                    return CallSnapshot(SWITCHED_OFF)
                token, left_s = token_hex(8), (timeout.when() or 0) - asyncio.get_running_loop().time()
                call = OpenCall(key, start, token, self._send("begin", token, start, monotonic() + left_s - REPLY_S))
                call.timer = asyncio.get_running_loop().call_later(CALL_MAX_S, lambda: self._end(call, is_late=True))
                self._open.setdefault((start.workspace, start.agent), []).append(call)
                self._tokens.add(token)
                saved: CallSnapshot = _unpack(await asyncio.shield(call.saved))
                return saved
        except TimeoutError:
            return CallSnapshot(f"the snapshot was not taken within {self.wait_s:g} seconds")
        except ClaudeBenchError as error:
            return CallSnapshot(error.message)

    def list_open(self, workspace: str, agent: str) -> list[OpenCall]:
        return [*self._open.get((workspace, agent), ())]

    def end(self, workspace: str, agent: str, key: str = "", ran_ms: float = 0, **options: bool) -> None:
        """End the newest call of an instance with a key, or all its calls as late. Nothing waits for it.

        A call with a dialog has run only for the last `ran_ms`. `options` are those of `UndoRequests.end`.
        """
        for call in [each for each in self.list_open(workspace, agent) if key in ("", each.key)][-1 if key else 0 :]:
            since_s = time() - ran_ms / 1000 - LATENCY_S if call.has_dialog and ran_ms else 0
            self._end(call, since_s=since_s, **{"is_late": not key, **options})

    async def request(self, name: str, *arguments: object, **options: object) -> Any:
        """Return the result of a method of `UndoRequests`, or raise its error.

        Raises:
            Unavailable: the process has ended, or too many requests wait.
        """
        return _unpack(await asyncio.shield(self._send(name, *arguments, **options)))

    async def finish_ends(self) -> None:
        """Wait for a moment until the calls that have ended are complete, with their tasks."""
        if self._tasks:
            await asyncio.wait(self._tasks, timeout=self.wait_s)

    async def run(self) -> None:
        self._is_active = True
        try:
            while True:
                await self._has_work.wait()
                code = await self._run_process()
                self._has_work.clear()
                if code == 0 and self._waiting:  # it was idle, and has not read them
                    self._has_work.set()
                elif code != 0:
                    logger.error("the process of the snapshots has ended: %s", self.failure)
                    self._fail_waiting()
                    await asyncio.sleep(RESTART_AFTER_S if code > 0 else 0)
        finally:
            self._is_active = False
            self.failure = "the server stops"
            self._fail_waiting()

    def _send(self, name: str, *arguments: object, **options: object) -> asyncio.Future[Any]:
        if not self._is_active or len(self._waiting) >= WAITING_MAX:
            raise Unavailable("the process of the snapshots is busy; repeat the call", reason="undo")
        number = next(self._numbers)
        reply = asyncio.get_running_loop().create_future()
        self._waiting[number] = (message := _pack((number, name, arguments, options))), reply
        self._has_work.set()
        if self._input and not self._input.is_closing():
            self._input.write(message)
        return reply

    async def _prepare(self, workspace: str, directory: str) -> None:
        if await asyncio.to_thread(find_repository, directory):
            await self.request("prepare", workspace, directory)

    def _end(self, call: OpenCall, **options: float) -> None:
        calls = self._open[owner := (call.start.workspace, call.start.agent)]
        calls.remove(call)
        if not calls:
            del self._open[owner]
        assert call.timer
        call.timer.cancel()
        self._start_task(self.on_end(call.start, self._scan_after(call, options)))

    async def _scan_after(self, call: OpenCall, options: dict[str, float]) -> Any:
        try:
            await asyncio.shield(call.saved)
            try:
                return await self.request("end", call.token, **options)
            except Unavailable:  # the process was killed; the next one has the call from the journal
                return await self.request("end", call.token, **options)
        finally:
            self._tokens.discard(call.token)

    def _start_task(self, work: Awaitable[object]) -> None:
        async def run() -> None:
            with suppress(ClaudeBenchError):
                await work

        self._tasks.add(task := asyncio.create_task(run()))
        task.add_done_callback(self._tasks.discard)

    async def _run_process(self) -> int:
        """Return the exit code of one process, which is negative for a signal."""
        command = (sys.executable, "-P", "-m", "claudebench.undo.process")
        process = await asyncio.create_subprocess_exec(
            *command, stdin=PIPE, stdout=PIPE, stderr=PIPE, start_new_session=True
        )
        assert process.stdin and process.stdout and process.stderr  # noqa: PT018 - for the type checker
        errors = asyncio.create_task(process.stderr.read())
        try:
            self.pid, self._input = process.pid, process.stdin
            self._input.write(_pack((self.folder, self.limits, self._tokens)))
            self._input.writelines(message for message, _ in self._waiting.values())
            with suppress(EOFError):
                await self._read_replies(process.stdout)
                process.kill()
            code = await process.wait()
            if code:
                last_line = (await errors).decode(errors="replace").strip().rpartition("\n")[2]
                self.failure, self.failed_s = last_line or "it was killed", monotonic()
            return code
        finally:
            self.pid = 0
            self._input = None
            await _stop(process)
            errors.cancel()

    async def _read_replies(self, output: asyncio.StreamReader) -> None:
        """Return if the process hangs."""
        while True:
            oldest = next(iter(self._waiting), None)
            try:
                async with asyncio.timeout(SILENT_MAX_S):
                    length = int.from_bytes(await output.readexactly(4))
            except TimeoutError:
                if oldest in self._waiting:
                    return
                continue
            number, result = pickle.loads(await output.readexactly(length))  # noqa: S301 - from our own process
            self._waiting.pop(number)[1].set_result(result)

    def _fail_waiting(self) -> None:
        while self._waiting:
            message = f"the process of the snapshots has ended: {self.failure}"
            self._waiting.popitem()[1][1].set_result(Unavailable(message, outcome="unknown", reason="undo"))


async def _stop(process: Process) -> None:
    """Let the process end after its present step, or else kill it. The next one recovers from that."""
    assert process.stdin
    for end in (process.stdin.close, process.kill):
        with suppress(ProcessLookupError, TimeoutError):
            end()
            await asyncio.wait_for(process.wait(), STOP_WITHIN_S)


def _pack(message: object) -> bytes:
    return len(data := pickle.dumps(message)).to_bytes(4) + data


def _unpack(result: Any) -> Any:
    if isinstance(result, ClaudeBenchError):
        raise result
    return result
