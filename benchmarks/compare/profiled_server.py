"""Runs `claudebench` and records which code uses the CPU time of its main thread.

    python profiled_server.py PROFILE.json up --data-dir DIR

Imports nothing of ClaudeBench before the server runs, so that it can run any commit that is on PYTHONPATH. A timer
interrupts the server after some milliseconds of CPU time, so a busy machine takes no more samples than an idle one. A
sample is [monotonic time, CPU time since the previous sample, file, function], for the innermost function of
ClaudeBench or of its web server.
"""

from __future__ import annotations

import json
import os
import runpy
import signal
import sys
import threading
import time
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from types import FrameType

INTERVAL_S = 0.002
WEB_SERVER = ("uvicorn/", "websockets/")


class CpuProfile:
    def __init__(self) -> None:
        self.samples: list[tuple[int, int, str, str]] = []
        self._last_cpu_ns = time.thread_time_ns()
        self._parent = os.getppid()

    def start(self) -> None:
        signal.signal(signal.SIGPROF, self._add_sample)
        signal.setitimer(signal.ITIMER_PROF, INTERVAL_S, INTERVAL_S)

    def _add_sample(self, _number: int, frame: FrameType | None) -> None:
        cpu_ns = time.thread_time_ns()
        self.samples.append((time.monotonic_ns(), cpu_ns - self._last_cpu_ns, *find_function(frame)))
        self._last_cpu_ns = cpu_ns
        if os.getppid() != self._parent:  # the comparison was killed
            os.kill(os.getpid(), signal.SIGTERM)


def find_function(frame: FrameType | None) -> tuple[str, str]:
    """Return the file and name of the innermost function that belongs to ClaudeBench or its web server."""
    while frame:
        # The environment can be in a folder that is called `claudebench` too.
        file = frame.f_code.co_filename.rpartition("/site-packages/")[2]
        if file.startswith(WEB_SERVER):
            return file, frame.f_code.co_qualname
        if "/claudebench/" in file and file != __file__:  # a sample can interrupt another one
            return "claudebench/" + file.rpartition("/claudebench/")[2], frame.f_code.co_qualname
        frame = frame.f_back
    return "", ""


def script_titles() -> dict[str, str]:
    """Return the names of the Lua scripts by hash or function; nothing if this commit declares them otherwise."""
    with suppress(Exception):
        scripts: Any = sys.modules["claudebench.server.app"].SCRIPTS
        texts = [(text, script.title) for script in scripts for text in script.texts]
        functions = {text.function.name: title for text, title in texts if getattr(text, "function", None)}
        return {text.sha: title for text, title in texts} | functions
    return {}


def cancel_forced_exit() -> None:
    """Cancel the timer that ends a stopped server's process, because writing the profile can take longer."""
    for thread in threading.enumerate():
        if isinstance(thread, threading.Timer):
            thread.cancel()


def main() -> None:
    file = Path(sys.argv.pop(1))
    profile = CpuProfile()
    profile.start()
    try:
        runpy.run_module("claudebench", run_name="__main__", alter_sys=True)
    finally:
        cancel_forced_exit()
        signal.setitimer(signal.ITIMER_PROF, 0)
        file.write_text(json.dumps({"samples": profile.samples, "scripts": script_titles()}), encoding="utf-8")


if __name__ == "__main__":
    main()
