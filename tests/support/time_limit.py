"""Fails a test that hangs, and prints the lines where it and its asyncio tasks wait.

An exception from a signal handler can appear in any frame. So the timer runs only during the setup, the call and the
teardown of a test: an exception during its report would end pytest with an internal error. pytest does not get the
traceback either, because it fails in the same way at an instruction without a line number.
"""

from __future__ import annotations

import asyncio
import gc
import inspect
import os
import signal
import sys
import threading
import traceback
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Any

import pytest

if TYPE_CHECKING:
    from collections.abc import Iterator
    from types import FrameType

LIMIT_S = 600.0
REPEATED_AFTER_S = 30.0  # in case the event loop is blocked, the test catches the interrupt, or its clean-up hangs too
THREADS_END_WITHIN_S = 30.0
FRAMES_SHOWN = 12
EXIT_STATUS = pytest.StashKey[int]()


class TimeIsUp(KeyboardInterrupt):
    """Interrupts a test. Event loops, Hypothesis and `for_each_row` would catch other exceptions and continue."""


class TeardownTimeIsUp(TimeIsUp, pytest.fail.Exception):  # type: ignore[misc,name-defined]
    """Interrupts a fixture. pytest ends the remaining fixtures only after an outcome of its own."""


@pytest.hookimpl(wrapper=True, trylast=True)
def pytest_runtest_setup(item: pytest.Item) -> Iterator[None]:
    """Limit the time in which the fixtures of a test start."""
    with time_limit(_limit_of(item)):
        return (yield)


@pytest.hookimpl(wrapper=True, trylast=True)
def pytest_runtest_call(item: pytest.Item) -> Iterator[None]:
    """Limit the time of a test."""
    with time_limit(_limit_of(item)):
        return (yield)


@pytest.hookimpl(wrapper=True, trylast=True)
def pytest_runtest_teardown(item: pytest.Item) -> Iterator[None]:
    """Limit the time in which the fixtures of a test end."""
    with time_limit(_limit_of(item), TeardownTimeIsUp):
        return (yield)


def pytest_sessionfinish(session: pytest.Session, exitstatus: int) -> None:
    """Keep the exit code for `pytest_unconfigure`."""
    session.config.stash[EXIT_STATUS] = exitstatus


def pytest_unconfigure(config: pytest.Config) -> None:
    """End the process even if a thread hangs. Python would wait for it for ever."""
    if not hasattr(config, "workerinput") and any(not each.daemon for each in threading.enumerate()[1:]):
        sys.stdout.flush()
        timer = threading.Timer(THREADS_END_WITHIN_S, os._exit, [config.stash.get(EXIT_STATUS, 1)])
        timer.daemon = True
        timer.start()


def _limit_of(item: pytest.Item) -> float:
    return 0 if item.get_closest_marker("soak") else LIMIT_S


@contextmanager
def time_limit(seconds: float, interrupt: type[TimeIsUp] = TimeIsUp) -> Iterator[None]:
    """Fail the test if the block takes longer; 0 is no limit. Only the main thread can use this."""
    alarm = Alarm(f"the test took longer than {seconds:g} s", interrupt)
    former = signal.signal(signal.SIGALRM, alarm.ring)
    signal.setitimer(signal.ITIMER_REAL, seconds, REPEATED_AFTER_S)
    try:
        yield
    except TimeIsUp as error:
        alarm.report = alarm.report or str(error)  # pytest raises the error of a shared fixture again for each test
        alarm.wait_for_clean_up()
    except BaseException:
        if not alarm.report:
            raise
    finally:
        alarm.is_set = False
        signal.setitimer(signal.ITIMER_REAL, 0)
        signal.signal(signal.SIGALRM, former)
    if alarm.report:
        raise pytest.fail.Exception(alarm.report, pytrace=False) from None


class Alarm:
    """Interrupts the main thread. `report` has the lines where it waited at the first signal."""

    def __init__(self, title: str, interrupt: type[TimeIsUp]) -> None:
        self.report = ""
        self.is_set = True
        self._title = title
        self._interrupt = interrupt
        self._task: asyncio.Task[Any] | None = None

    def ring(self, _signal: int, frame: FrameType | None) -> None:
        """Interrupt an event loop between two callbacks if possible, so that the tasks of shared fixtures survive."""
        if not self.report:
            self._task = _find_main_task(frame)
            self.report = "\n".join(
                [self._title, "".join(traceback.format_stack(frame, FRAMES_SHOWN)), *_waiting_tasks()]
            )
            if self._task:
                self._task.get_loop().call_soon_threadsafe(self._raise)
                return
        self._raise()

    def wait_for_clean_up(self) -> None:
        """Let the cancelled task stop its servers. In a shared event loop, it would do so during later tests."""
        if self._task and not self._task.done() and not self._task.get_loop().is_closed():
            with suppress(TimeIsUp):
                self._task.get_loop().run_until_complete(asyncio.gather(self._task, return_exceptions=True))

    def _raise(self) -> None:
        if self.is_set:
            if self._task and not self._task.get_loop().is_closed():
                self._task.cancel()
            raise self._interrupt(self.report)


def _find_main_task(innermost: FrameType | None) -> asyncio.Task[Any] | None:
    """Return the task of the async test or fixture that is running."""
    runs = (frame for frame, _ in traceback.walk_stack(innermost) if frame.f_code is asyncio.Runner.run.__code__)
    return next((frame.f_locals.get("task") for frame in runs), None)


def _waiting_tasks() -> Iterator[str]:
    """Describe the tasks of the running event loop with each line at which they wait."""
    try:
        tasks = asyncio.all_tasks()
    except RuntimeError:  # without an event loop, the traceback shows the line
        return
    for task in tasks:
        yield f"{task.get_name()} waits at:"
        yield from _awaited_lines(task.get_coro())


def _awaited_lines(waiting: Any) -> Iterator[str]:
    """Follow a coroutine to the innermost one that it waits for."""
    while waiting is not None:
        prefix = next((each for each in ("cr", "ag", "gi") if hasattr(waiting, f"{each}_frame")), None)
        if prefix is None:  # a fixture's generator is hidden behind the object that runs its next step
            waiting = next(filter(inspect.isasyncgen, gc.get_referents(waiting)), None)
            continue
        if frame := getattr(waiting, f"{prefix}_frame"):
            yield f"  {frame.f_code.co_filename}:{frame.f_lineno} {frame.f_code.co_qualname}"
        waiting = getattr(waiting, "gi_yieldfrom" if prefix == "gi" else f"{prefix}_await")
