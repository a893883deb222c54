"""Runs blocking functions in a limited number of threads, so that a function that hangs cannot block the others."""

from __future__ import annotations

import asyncio
import threading
from contextlib import suppress
from contextvars import copy_context
from queue import SimpleQueue
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from collections.abc import Callable

THREADS_MAX = 4  # per function
QUEUED_MAX = 256  # calls per function


class ThreadsBusy(Exception):
    """The error for a call that gets no thread: all of the function's threads hang, or too many calls are queued."""


class _ThreadCall:
    """One call of a `ThreadedFunction`, shared between the event loop and the thread that runs it."""

    def __init__(self, arguments: tuple[Any, ...]) -> None:
        self.arguments = arguments
        self.context = copy_context()  # with the current span
        self.loop = asyncio.get_running_loop()
        self.result: asyncio.Future[tuple[Any, BaseException | None]] = self.loop.create_future()
        self.is_started = False  # set by the thread before it checks whether the call was cancelled
        self.is_abandoned = False  # set by the event loop: cancelled after the start


class ThreadedFunction:
    """A blocking function with its own threads.

    A cancelled call cannot be stopped: its thread hangs until the function returns. The threads are daemons, so they do
    not delay the end of the process.
    """

    def __init__(self, function: Callable[..., Any], name: str = "hook") -> None:
        self._function = function
        self._name = name  # of the threads
        self._queue: SimpleQueue[_ThreadCall] = SimpleQueue()
        self._threads = 0
        self._pending = 0  # calls that are queued or running
        self._hung = 0  # threads that still run a cancelled call

    async def call(self, *arguments: Any) -> Any:
        """Call the function in a thread and return its result.

        Raises:
            ThreadsBusy: no thread will be free soon.
        """
        if self._hung >= THREADS_MAX or self._pending >= THREADS_MAX + QUEUED_MAX:
            raise ThreadsBusy(f"{self._hung} of {THREADS_MAX} threads hang, and {self._pending} calls are pending")
        call = _ThreadCall(arguments)
        self._pending += 1
        self._queue.put(call)
        if self._threads < min(self._pending, THREADS_MAX):
            self._threads += 1
            threading.Thread(target=self._run, name=f"{self._name}-{self._threads}", daemon=True).start()
        try:
            result, error = await call.result
        except asyncio.CancelledError:
            # A thread cannot be interrupted, so it counts as hung until the function returns.
            if call.is_started:
                call.is_abandoned = True
                self._hung += 1
            raise
        if error is not None:
            raise error
        return result

    def _run(self) -> None:
        """In a thread: run queued calls forever, skip cancelled ones, and pass each outcome to its event loop."""
        while True:
            call = self._queue.get()
            result: Any = None
            error: BaseException | None = None
            call.is_started = True
            if not call.result.cancelled():
                try:
                    result = call.context.run(self._function, *call.arguments)
                except BaseException as raised:  # noqa: BLE001 - the caller handles it
                    error = raised
            with suppress(RuntimeError):  # the event loop is closed
                call.loop.call_soon_threadsafe(self._finish, call, result, error)

    def _finish(self, call: _ThreadCall, result: Any, error: BaseException | None) -> None:
        """In the event loop: stop counting an ended call, and pass its outcome to the caller if that still waits."""
        self._pending -= 1
        if call.is_abandoned:
            self._hung -= 1
        if not call.result.done():
            call.result.set_result((result, error))
