"""Runs a blocking function in a thread, and interrupts it when its result is no longer wanted.

The end of an interrupted function is awaited, so that a task never runs twice at the same time in one worker. If the
caller is cancelled a second time, it no longer waits.
"""

from __future__ import annotations

import asyncio
import ctypes
import sys
import traceback
from contextlib import suppress
from contextvars import copy_context
from itertools import dropwhile
from threading import Lock, Thread
from typing import TYPE_CHECKING, Any
from weakref import WeakKeyDictionary

from claudebench.client.worker.exits import to_ordinary_error

if TYPE_CHECKING:
    from collections.abc import Callable
    from types import FrameType

CALLERS = ("threading", "claudebench.client.worker")  # modules whose frames are omitted at the start of a stack
_interrupted: WeakKeyDictionary[Any, int] = WeakKeyDictionary()
"""For each cancelled asyncio task, the id of the thread that it still waits for."""


def is_importing() -> bool:
    """Return whether this process was started by `multiprocessing` and still imports the program of its parent."""
    processes = sys.modules.get("multiprocessing.process")
    return processes is not None and getattr(processes.current_process(), "_inheriting", False)


class JobCancelled(BaseException):
    """Raised in a plain function whose result is no longer wanted. Catch it to clean up, and raise it again."""


async def run_in_thread(function: Callable[[], Any], interrupt: Callable[[], None] | None = None) -> Any:
    """Run a blocking function in a thread of its own.

    When this is cancelled, it calls `interrupt`; the default raises `JobCancelled` in the thread. Python does that
    between two of its instructions, so it cannot interrupt a call such as `time.sleep` or a query of a database.
    """
    thread = FunctionThread(function, asyncio.get_running_loop())
    thread.start()
    try:
        await asyncio.shield(thread.has_ended)
    except asyncio.CancelledError:
        if interrupt:
            interrupt()
        else:
            thread.interrupt()
        # Remember the thread, so that its stack can be reported if it ignores the interruption.
        _interrupted[asyncio.current_task()] = thread.ident or 0
        await thread.has_ended
        raise
    if isinstance(thread.error, SystemExit | KeyboardInterrupt):
        raise to_ordinary_error(thread.error) from thread.error
    if thread.error:
        raise thread.error
    return thread.result


def format_stack(execution: asyncio.Future[Any]) -> str:
    """Return where the function of a cancelled asyncio task is, in the form of a traceback."""
    thread_id = _interrupted.get(execution, 0)
    thread_frame = sys._current_frames().get(thread_id)  # noqa: SLF001 - documented for this
    frames = []  # with their line numbers, outermost first
    if thread_frame:
        frames = list(traceback.walk_stack(thread_frame))
        frames.reverse()
    elif isinstance(execution, asyncio.Task):
        coroutine: object = execution.get_coro()
        while frame := getattr(coroutine, "cr_frame", None):  # `get_stack` has only the outermost coroutine
            frames.append((frame, frame.f_lineno))
            coroutine = getattr(coroutine, "cr_await", None)
    shown = dropwhile(_is_caller_frame, frames)
    return "".join(traceback.StackSummary.extract(shown).format()).rstrip()


def _is_caller_frame(position: tuple[FrameType, int]) -> bool:
    frame, _ = position
    module: str = frame.f_globals.get("__name__", "")
    return module.startswith(CALLERS)


class FunctionThread(Thread):
    """A thread that runs one function. It does not keep the process from ending."""

    def __init__(self, function: Callable[[], Any], loop: asyncio.AbstractEventLoop) -> None:
        """Create the thread. `has_ended` is a future of `loop`."""
        super().__init__(name="claudebench task", daemon=True)
        self._function = function
        self._context_variables = copy_context()  # Thread has its own `_context` since Python 3.14
        self._loop = loop
        self._lock = Lock()
        self._is_running = False
        self._is_cancelled = False
        self.has_ended: asyncio.Future[None] = loop.create_future()
        self.result: Any = None
        self.error: BaseException | None = None

    def run(self) -> None:
        """Run the function and keep its result or error."""
        try:
            with self._lock:
                self._is_running = True
            try:
                if not self._is_cancelled:
                    self.result = self._context_variables.run(self._function)
            finally:
                with self._lock:
                    self._is_running = False
                _receive_late_interruption()
        except BaseException as error:  # noqa: BLE001 - the caller raises it
            self.error = error
        with suppress(RuntimeError):  # the event loop is closed
            self._loop.call_soon_threadsafe(self._settle)

    def interrupt(self) -> None:
        """Raise `JobCancelled` in the function, or keep it from starting."""
        with self._lock:
            self._is_cancelled = True
            if self._is_running:
                ctypes.pythonapi.PyThreadState_SetAsyncExc(
                    ctypes.c_ulong(self.ident or 0), ctypes.py_object(JobCancelled)
                )

    def _settle(self) -> None:
        if not self.has_ended.done():
            self.has_ended.set_result(None)


def _receive_late_interruption() -> None:
    """Do nothing: Python raises a pending `JobCancelled` when a function begins.

    Removing it with `PyThreadState_SetAsyncExc` would make Python 3.11 loop for ever under a debugger or coverage.
    """
