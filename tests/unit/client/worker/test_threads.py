"""Blocking functions in threads."""

from __future__ import annotations

import subprocess
import sys

TRACED = """
import asyncio, sys, threading
from claudebench.client.worker.threads import run_in_thread

def spin():
    started.set()
    while True:
        pass

async def main():
    print(await run_in_thread(lambda: "result"))
    spinning = asyncio.create_task(run_in_thread(spin))
    await asyncio.to_thread(started.wait)
    spinning.cancel()
    await asyncio.wait([spinning])
    print(spinning.cancelled(), await run_in_thread(lambda: "result"))

started = threading.Event()
threading.settrace(lambda *_: None)
sys.settrace(lambda *_: None)
asyncio.run(main())
"""


def test_functions_end_under_a_debugger() -> None:
    """Functions return and can be interrupted in a process with a trace function, as under a debugger or coverage."""
    output = subprocess.check_output([sys.executable, "-c", TRACED], text=True, timeout=60)

    assert output.split() == ["result", "True", "result"]
