"""The server's side of the snapshots: tracks the running tool calls, and sends requests to the snapshot process.

Scanning and compressing run in their own process because they would hold the server's interpreter lock. That process
starts with the first call that can change a checkout, and exits when idle. Even if the process fails, a call waits no
longer than `wait_s`.
"""

from __future__ import annotations

import asyncio
import pickle
from contextlib import suppress
from dataclasses import dataclass
from itertools import count
from secrets import token_hex
from time import monotonic, time
from typing import TYPE_CHECKING, Any, Protocol

import structlog

from claudebench.agents.undo.gaps import MissCause, UndoGaps
from claudebench.agents.undo.model import GAPS_REPORT, LOSS_REPORT, WAIT_S, CallSnapshot
from claudebench.base.machine.repository import find_repository
from claudebench.core.offload_process import OffloadProcess
from claudebench.errors import ClaudeBenchError, Unavailable

if TYPE_CHECKING:
    from collections.abc import Awaitable
    from pathlib import Path

    from claudebench.agents.undo.model import CallStart, EndedCall, UndoLimits

REPLY_S = 0.2  # the part of a call's wait that is reserved for delivering the reply
LATENCY_S = 1.0  # the longest expected delay between a call's end and its hook event
CALL_MAX_S = 3_600.0  # a call whose end event was lost must not collect everybody's changes for ever
SILENT_MAX_S = 300.0  # a process that has a request and sends no reply for this long is killed
RESTART_AFTER_S = 1.0  # the pause after a crash, so that a persistent error does not start a process for every call
STOP_WITHIN_S = 2.0
WAITING_MAX = 1_000  # unanswered requests
log = structlog.get_logger("claudebench")


@dataclass(slots=True)
class OpenCall:
    """The server's record of a tool call that has begun and not yet ended."""

    key: str  # the agent's id for the call, or else the tool's name
    start: CallStart
    token: str  # identifies the call to the snapshot process
    begin_reply: asyncio.Future[Any]  # resolves when the snapshot before the call has been taken or has failed
    timer: asyncio.TimerHandle | None = None  # ends the call after CALL_MAX_S
    has_dialog: bool = False  # the agent has shown the user a permission dialog for it


class CallRecorder(Protocol):
    """Receives what tool calls have changed."""

    async def record_call(self, start: CallStart, ending: Awaitable[EndedCall | None], snapshots: Snapshots) -> None:
        """Handle a call that ends. This must await `ending`, the scan that finds the call's changes."""

    async def record_changes(self, start: CallStart, ended: EndedCall) -> None:
        """Handle a loss that a call's background command has caused."""


class Snapshots:
    """The client and supervisor of the snapshot process. It accepts requests only while `run` is running."""

    def __init__(
        self, folder: Path, limits: UndoLimits, recorder: CallRecorder, *, is_on: bool, wait_s: float = WAIT_S
    ) -> None:
        self.wait_s = wait_s
        self.folder = folder
        self.limits = limits
        self.is_on = is_on
        self._recorder = recorder
        self.gaps = UndoGaps()
        self.failure = ""  # why the process last failed
        self.failed_s = 0.0  # the monotonic time of that failure
        self._open_calls: dict[tuple[str, str], list[OpenCall]] = {}  # by workspace and agent, oldest first
        self._tokens: set[str] = set()  # of the calls whose end the process has not confirmed
        self._unanswered: dict[int, tuple[bytes, asyncio.Future[Any]]] = {}  # request id -> (message, reply)
        self._request_ids = count(1)
        self._has_work = asyncio.Event()
        self._process = OffloadProcess("-m", "claudebench.agents.undo.process")
        self._tasks: set[asyncio.Task[None]] = set()
        self._is_active = False  # whether `run` is running

    @property
    def pid(self) -> int:
        """The id of the snapshot process, or 0 while none is running."""
        return self._process.pid

    def prepare(self, workspace: str, directory: str) -> None:
        """Begin the first snapshot of the checkout in which a session starts."""
        if self.is_on:
            self._start_task(self._prepare(workspace, directory))

    async def begin(self, key: str, start: CallStart) -> CallSnapshot:
        """Save the files that a call can change, and attribute changes to the call until `end`.

        It never raises: a failure or timeout is reported in the result's `problem`.
        """
        try:
            async with asyncio.timeout(self.wait_s) as timeout:
                if not (self.pid and self.is_on):
                    # A call outside any repository should neither start the process nor get a warning.
                    paths = (*start.directories, *start.files, *(glob for glob, _ in start.discarded))
                    is_in_checkout = await asyncio.to_thread(any, map(find_repository, paths))
                    if not is_in_checkout:
                        return CallSnapshot(is_in_checkout=False)
                if not self.is_on:
                    self.gaps.note_miss(start, MissCause.OFF)
                    return CallSnapshot(MissCause.OFF.reason, is_switched_off=True)
                loop = asyncio.get_running_loop()
                token = token_hex(8)
                remaining_s = (timeout.when() or 0) - loop.time()
                scan_until_s = monotonic() + remaining_s - REPLY_S
                reply = self._send("begin", token, start, scan_until_s)
                self.gaps.follow(start, reply, self.wait_s)
                call = OpenCall(key, start, token, reply)
                call.timer = loop.call_later(CALL_MAX_S, lambda: self._end(call, is_late=True))
                self._open_calls.setdefault((start.workspace, start.agent), []).append(call)
                self._tokens.add(token)
                saved: CallSnapshot = _result_or_raise(await asyncio.shield(call.begin_reply))
                return saved
        except TimeoutError:
            return CallSnapshot(f"the snapshot was not taken within {self.wait_s:g} seconds")
        except ClaudeBenchError as error:
            return CallSnapshot(error.message)

    def list_open(self, workspace: str, agent: str) -> list[OpenCall]:
        """Return an agent's calls that have not ended yet, oldest first."""
        return [*self._open_calls.get((workspace, agent), ())]

    def end(self, workspace: str, agent: str, key: str = "", ran_ms: float = 0, **options: bool) -> None:
        """End an agent's newest call with this key. The scan for its changes runs in the background.

        Without a key, all the agent's calls are ended, by default with `is_late`: they may have ended long ago, so the
        user may have made some of the changes. `ran_ms` is how long the tool ran. `options` are passed to
        `UndoRequests.end`.
        """
        calls = self.list_open(workspace, agent)
        if key:
            calls = [call for call in calls if call.key == key][-1:]
        if "is_late" not in options:
            options["is_late"] = not key
        for call in calls:
            since_s = 0.0
            if call.has_dialog and ran_ms:  # changes made while the dialog was open are not the call's
                since_s = time() - ran_ms / 1000 - LATENCY_S
            self._end(call, since_s=since_s, **options)

    def cancel(self, start: CallStart) -> None:
        """End the call that began with `start` as not run, if it is open. Its key may also be that of another call."""
        for call in self.list_open(start.workspace, start.agent):
            if call.start is start:
                self._end(call, has_run=False)

    async def request(self, name: str, *arguments: object, **options: object) -> Any:
        """Run the `UndoRequests` method `name` in the snapshot process, and return its result or raise its error.

        `arguments` and `options` are the method's positional and keyword arguments.

        Raises:
            Unavailable: the process has ended, or too many requests wait.
        """
        return _result_or_raise(await asyncio.shield(self._send(name, *arguments, **options)))

    async def finish_ends(self) -> None:
        """Wait briefly for background work, so that calls that have just ended are fully recorded."""
        if self._tasks:
            await asyncio.wait(self._tasks, timeout=self.wait_s)

    async def run(self) -> None:
        """Start the snapshot process whenever there are requests and none is running. Runs until cancelled."""
        self._is_active = True
        try:
            while True:
                await self._has_work.wait()
                exit_code = await self._run_process()
                self._has_work.clear()
                if exit_code != 0:
                    log.error("the snapshot process has ended", reason=self.failure)
                    self._fail_waiting()
                    was_killed = exit_code < 0
                    await asyncio.sleep(0 if was_killed else RESTART_AFTER_S)
                elif self._unanswered:  # these requests arrived while the idle process was exiting
                    self._has_work.set()
        finally:
            self._is_active = False
            self.failure = "the server stops"
            self._fail_waiting()

    def _send(self, name: str, *arguments: object, **options: object) -> asyncio.Future[Any]:
        """Send a request, or queue it until the process starts. The returned future's result may be an error object.

        The process calls the `UndoRequests` method `name` with `arguments` and the keyword arguments `options`.
        """
        if not self._is_active or len(self._unanswered) >= WAITING_MAX:
            raise Unavailable("the snapshot process is busy; repeat the call", reason="undo")
        request_id = next(self._request_ids)
        reply = asyncio.get_running_loop().create_future()
        message = pickle.dumps((request_id, name, arguments, options))
        self._unanswered[request_id] = (message, reply)
        self._has_work.set()
        self._process.send(message)
        return reply

    async def _prepare(self, workspace: str, directory: str) -> None:
        """Request a background scan of a directory's checkout. Outside a repository, do not start the process."""
        if await asyncio.to_thread(find_repository, directory):
            await self.request("prepare", workspace, directory)

    def _end(self, call: OpenCall, **options: float) -> None:
        """Remove a call from the open calls, and start the scan for its changes in the background.

        `options` are those of `UndoRequests.end`. They decide which changes count as the call's.
        """
        owner = (call.start.workspace, call.start.agent)
        calls = self._open_calls[owner]
        calls.remove(call)
        if not calls:
            del self._open_calls[owner]
        assert call.timer
        # The timer would end the call a second time after CALL_MAX_S.
        call.timer.cancel()
        self._start_task(self._recorder.record_call(call.start, self._scan_after(call, options), self))

    async def _scan_after(self, call: OpenCall, options: dict[str, float]) -> Any:
        """Send a call's `end` request once its `begin` request is answered, and return the `EndedCall` or None."""
        try:
            await asyncio.shield(call.begin_reply)
            try:
                return await self.request("end", call.token, **options)
            except Unavailable:  # the process was killed; the next one recovers the call from the journal
                return await self.request("end", call.token, **options)
        finally:
            self._tokens.discard(call.token)

    def _start_task(self, work: Awaitable[object]) -> None:
        """Run `work` in the background, and ignore a `ClaudeBenchError` from it."""

        async def run() -> None:
            with suppress(ClaudeBenchError):
                await work

        task = asyncio.create_task(run())
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _run_process(self) -> int:
        """Run one snapshot process until it exits, and return its exit code, which is negative for a signal.

        The process first receives its settings, the running calls' tokens and all unanswered requests. If it fails, the
        last line of its error output is kept in `failure`.
        """
        process = self._process
        await process.start(captures_errors=True)
        read_errors = asyncio.create_task(process.read_errors())
        try:
            process.send(pickle.dumps((self.folder, self.limits, self._tokens)))
            for message, _ in self._unanswered.values():
                process.send(message)
            with suppress(EOFError):  # the process has exited
                await self._read_replies()
                await process.kill()  # it hangs
            exit_code = await process.wait()
            if exit_code:
                _, _, last_line = (await read_errors).strip().rpartition("\n")
                self.failure = last_line or "it was killed"
                self.failed_s = monotonic()
            return exit_code
        finally:
            self.gaps.reported = []
            await process.stop(STOP_WITHIN_S)
            read_errors.cancel()

    async def _read_replies(self) -> None:
        """Deliver replies to the waiting requests. Returns only if the process hangs; raises EOFError if it exits."""
        while True:
            oldest_request_id = next(iter(self._unanswered), None)
            try:
                message = await self._process.receive(SILENT_MAX_S)
            except TimeoutError:
                if oldest_request_id in self._unanswered:
                    return
                continue
            request_id, result = pickle.loads(message)  # noqa: S301 - from our own process
            if request_id == GAPS_REPORT:
                self.gaps.reported = result
            elif request_id == LOSS_REPORT:
                self._start_task(self._recorder.record_changes(result.start, result.changes))
            else:
                _, reply = self._unanswered.pop(request_id)
                reply.set_result(result)

    def _fail_waiting(self) -> None:
        """Answer all waiting requests with an `Unavailable` error."""
        message = f"the snapshot process has ended: {self.failure}"
        while self._unanswered:
            _, (_, reply) = self._unanswered.popitem()
            reply.set_result(Unavailable(message, outcome="unknown", reason="undo"))


def _result_or_raise(result: Any) -> Any:
    if isinstance(result, ClaudeBenchError):
        raise result
    return result
