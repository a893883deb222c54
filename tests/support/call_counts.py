"""Counts the Python calls of one thread. `PYTEST_PLANTED` makes a server load this module.

A call counts if the function or its caller belongs to ClaudeBench, and so does each resumption of a coroutine or
generator. Calls within other packages differ between their versions and do not count. Nor do comprehensions, which are
calls only before Python 3.12.
"""

from __future__ import annotations

import asyncio
import json
import os
import signal
import sys
from collections import Counter
from functools import partial
from pathlib import Path
from time import time_ns
from typing import TYPE_CHECKING

import pytest

import claudebench

if TYPE_CHECKING:
    from types import CodeType, FrameType

ENVIRONMENT = {"PYTEST_PLANTED": __name__}
PACKAGE = f"{Path(claudebench.__file__).parent}/"
COMPREHENSIONS = ("<listcomp>", "<dictcomp>", "<setcomp>")
TIMERS = ("RespProtocol._check_timeouts", "RunningClock.")  # on a busy machine, they run during each operation
BACKGROUND_LOOP = "Background._keep_running"  # so do the server's periodic loops, with all that they call
LATER_TURNS = 10  # of the event loop, for the work that follows a reply
FOLLOW_UPS = ("UsageCounter._count", "ActivityWriter._write", "Snapshots._start_task")  # a report waits for these tasks
AT_MODEL_PACE = "PYTEST_AT_MODEL_PACE"  # with this variable, hooks share no work, as if seconds lay between them


class CallCounter:
    """Counts the calls of the thread that calls `start`."""

    def __init__(self) -> None:
        self._calls: Counter[CodeType] = Counter()
        self._is_in_background = False

    def start(self) -> None:
        """Begin to count."""
        self._calls.clear()
        sys.setprofile(self._count)

    def stop(self) -> Counter[str]:
        """Return the calls since `start`, by file and function."""
        sys.setprofile(None)
        calls: Counter[str] = Counter()
        for code, count in self._calls.items():
            if code.co_name in COMPREHENSIONS or code.co_qualname.startswith(TIMERS) or code.co_filename == __file__:
                continue
            is_ours = code.co_filename.startswith(PACKAGE)
            file = code.co_filename.removeprefix(PACKAGE) if is_ours else f"({os.path.split(code.co_filename)[1]})"
            calls[f"{file} {code.co_qualname}"] += count
        return calls

    def _count(self, frame: FrameType, event: str, _argument: object) -> None:
        code = frame.f_code
        if code.co_qualname == BACKGROUND_LOOP:
            self._is_in_background = event != "return"
        elif event == "call" and not self._is_in_background:
            caller = frame.f_back
            if code.co_filename.startswith(PACKAGE) or (caller and caller.f_code.co_filename.startswith(PACKAGE)):
                self._calls[code] += 1


def plant() -> None:
    """At each SIGUSR1, print the calls of the event loop since the previous one, as a line of JSON."""
    from claudebench.core.telemetry import tracing
    from claudebench.server.app import App

    counter = CallCounter()

    def report(turns: int) -> None:
        if turns:
            asyncio.get_running_loop().call_soon_threadsafe(report, turns - 1)
        elif any(getattr(task.get_coro(), "__qualname__", "").startswith(FOLLOW_UPS) for task in asyncio.all_tasks()):
            asyncio.get_running_loop().call_later(0.001, report, LATER_TURNS)
        else:
            os.write(1, json.dumps(counter.stop()).encode() + b"\n")
            counter.start()

    signal.signal(signal.SIGUSR1, lambda *_: report(LATER_TURNS))
    patch = pytest.MonkeyPatch()
    if AT_MODEL_PACE in os.environ:
        patch.setattr("claudebench.agents.domains.usage.counter.COMBINED_S", 0)
        patch.setattr("claudebench.agents.domains.sessions.activity.SEND_AFTER_S", 0)
    # As under load, a request has no detailed trace.
    patch.setattr(tracing, "DETAILED_AT_ONCE", 0)
    patch.setattr(tracing, "DETAILED_EVERY_NS", 3600 * 10**9)
    patch.setattr("claudebench.server.run.App", partial(App, given_ms=partial(str, time_ns() // 1_000_000)))
