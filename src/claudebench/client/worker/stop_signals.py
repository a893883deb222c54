"""Stops a worker with SIGINT (Ctrl+C) or SIGTERM."""

from __future__ import annotations

import asyncio
import os
import signal
import threading
from contextlib import contextmanager
from typing import TYPE_CHECKING

from claudebench.client.worker.outcome import log

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from claudebench.client.worker.task_loop import TaskLoop


STOP_SIGNALS = (signal.SIGINT, signal.SIGTERM)
_stop_callbacks: list[Callable[[], None]] = []
"""One callback for each worker that runs in the main thread."""


@contextmanager
def stopped_by_signals(loop: TaskLoop, within_s: float) -> Iterator[None]:
    """Stop the loop with the first signal, and cancel the current asyncio task with the second one.

    Signals are left alone in other threads than the main one, and in a program that handles SIGTERM itself, such as a
    web server.
    """
    is_main = threading.current_thread() is threading.main_thread()
    has_foreign_handler = not _stop_callbacks and signal.getsignal(signal.SIGTERM) is not signal.SIG_DFL
    if not is_main or has_foreign_handler:
        yield
        return
    event_loop = asyncio.get_running_loop()
    running = asyncio.current_task()

    def stop() -> None:
        """Stop gracefully at the first signal, and at once if the loop is already stopping."""
        if loop.is_stopping:
            log.warning("stopping now; other workers get the running tasks")
            if running:
                running.cancel()
        else:
            log.warning("stopping; running tasks have %g s to end, a second signal stops at once", within_s)
            loop.stop(within_s)

    # All loops in this process share the signal handlers: the first installs them, and the last removes them.
    if not _stop_callbacks:
        for number in STOP_SIGNALS:
            event_loop.add_signal_handler(number, _stop_all)
    _stop_callbacks.append(stop)
    try:
        yield
    finally:
        _stop_callbacks.remove(stop)
        if not _stop_callbacks:
            for number in STOP_SIGNALS:
                event_loop.remove_signal_handler(number)


def _stop_all() -> None:
    for stop in _stop_callbacks:
        stop()


def _reset_signals_after_fork() -> None:
    """Restore the default handlers in a forked child. With the inherited ones, its signals would stop the parent."""
    if _stop_callbacks:
        _stop_callbacks.clear()
        signal.set_wakeup_fd(-1)
        for number in STOP_SIGNALS:
            signal.signal(number, signal.SIG_DFL)


os.register_at_fork(after_in_child=_reset_signals_after_fork)
