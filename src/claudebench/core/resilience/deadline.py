"""Cancels calls that take too long.

All calls of one command have the same time limit, so they expire in the order in which they started, and one timer is
enough for all of them. That is much cheaper than `asyncio.timeout` for each call.
"""

from __future__ import annotations

import asyncio
from time import monotonic
from typing import TYPE_CHECKING, TypeVar

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

T = TypeVar("T")


class _RunningCall:
    """A call under a deadline. Its counters tell the deadline's cancellations of the task from all others."""

    __slots__ = ("cancels", "cancels_before", "deadline_s", "task")

    def __init__(self, task: asyncio.Task[object], deadline_s: float) -> None:
        self.task = task
        self.deadline_s = deadline_s
        self.cancels_before = task.cancelling()
        self.cancels = 0  # by the deadline


class CallDeadline:
    """The time limit of one command in one event loop. `make_error` returns the error for a call whose time is over.

    `clock` returns seconds. Tests replace it, and call `expire` after they have changed the time.
    """

    def __init__(
        self, timeout_s: float, make_error: Callable[[], Exception], clock: Callable[[], float] = monotonic
    ) -> None:
        self.timeout_s = timeout_s
        self._clock = clock
        self._make_error = make_error
        self._running: dict[_RunningCall, None] = {}  # in the order of their deadlines
        self._timer: asyncio.TimerHandle | None = None
        self._loop: asyncio.AbstractEventLoop | None = None

    async def run(self, function: Callable[[], Awaitable[T]]) -> T:
        """Await a function, and cancel it when the time is over.

        A function that ignores the cancellation is cancelled again every `timeout_s`. Its result is returned even if
        it is late. Any error after a cancellation is replaced by the error from `make_error`.
        """
        # Without the argument, `current_task` takes longer than the rest of this function.
        task = asyncio.current_task(self._loop) if self._loop else None
        if task is None:
            self._loop = asyncio.get_running_loop()
            task = asyncio.current_task()
            assert task
        call = _RunningCall(task, self._clock() + self.timeout_s)
        self._running[call] = None
        if self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(self.timeout_s, self.expire)
        try:
            return await function()
        except BaseException:
            if call.cancels and task.cancelling() - call.cancels <= call.cancels_before:  # nobody else cancelled it
                raise self._make_error() from None
            raise
        finally:
            del self._running[call]
            while call.cancels:
                call.cancels -= 1
                task.uncancel()

    def expire(self) -> None:
        """Cancel the calls whose time is over, and set the timer for the next one."""
        if self._timer:
            self._timer.cancel()
            self._timer = None
        now_s = self._clock()
        while self._running:
            call = next(iter(self._running))
            if call.deadline_s > now_s:
                self._timer = asyncio.get_running_loop().call_later(call.deadline_s - now_s, self.expire)
                return
            # Move the call to the end with a new deadline, in case it ignores this cancellation.
            del self._running[call]
            call.deadline_s = now_s + self.timeout_s
            self._running[call] = None
            call.cancels += 1
            call.task.cancel()
