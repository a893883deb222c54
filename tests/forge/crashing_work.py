"""`claudebench work` that can kill itself just after a push, or a write to the forge or to the server's records.

A kill at a random time would rarely hit these moments. `PYTEST_CRASH_SEED` decides which write is the last.
"""

from __future__ import annotations

import os
import random
import runpy
import signal
from typing import Any

from claudebench.client.async_client import AsyncClient
from claudebench.work.forge.api.http import ForgeApi
from claudebench.work.git.command import Git
from claudebench.work.merge_queue.refs import PROBE

# The chance of a kill, by the call's first argument.
CHANCES = {"POST": 0.3, "PATCH": 0.3, "push": 0.15, "pull_request.deliver": 0.3, "task.answer": 0.5}


def crash_after(owner: type, name: str, dice: random.Random) -> None:
    """Replace a method with one that can kill the process before its caller gets the result."""
    method = getattr(owner, name)

    async def call(self: object, action: str, /, *arguments: Any, **options: Any) -> Any:
        result = await method(self, action, *arguments, **options)
        is_probe = PROBE in str(arguments)  # each start pushes this branch
        if action in CHANCES and not is_probe and dice.random() < CHANCES[action]:
            os.write(1, f"killed after {action}\n".encode())
            os.kill(os.getpid(), signal.SIGKILL)
        return result

    setattr(owner, name, call)


if __name__ == "__main__":
    seeded = random.Random(os.environ["PYTEST_CRASH_SEED"])
    crash_after(ForgeApi, "write", seeded)
    crash_after(Git, "run", seeded)
    crash_after(AsyncClient, "call", seeded)
    runpy.run_module("tests.integration.work.scripted_work", run_name="__main__")
