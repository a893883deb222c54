"""Run the background loops of a server."""

from __future__ import annotations

import asyncio
import random
from contextlib import AsyncExitStack, suppress
from time import monotonic
from typing import TYPE_CHECKING

import structlog

from claudebench.base.retry import ExponentialBackoff
from claudebench.errors import ClaudeBenchError

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterable, Mapping

    Loop = Callable[[], Awaitable[None]]
    Sleep = Callable[[float], Awaitable[None]]

log = structlog.get_logger("claudebench")
RESTART_FIRST_S = 0.5
RESTART_MAX_S = 30.0
STEPS_MAX = 80  # so that one large workspace does not delay the others
ROUND_EVERY_S = 0.5
PAUSE_FACTOR = 10  # housekeeping takes less than a tenth of the time
PAUSE_MAX_S = 30.0  # a round can last for hours if the store or this process is suspended


class RestartLoop(Exception):
    """An error that restarts a loop for a reason other than a bug. Its message is logged without a traceback."""


class Background:
    """A set of background loops, each of which is restarted with backoff if it fails."""

    def __init__(self, draw: Callable[[], float] = random.random) -> None:
        """Create an empty set of loops; `draw` returns the jitter of restart delays, from 0 to 1."""
        self._draw = draw
        self._running = AsyncExitStack()

    def start(self, loops: Mapping[str, Loop]) -> None:
        """Start loops by name. A loop that raises is restarted; a loop that returns is finished."""
        for name, loop in loops.items():
            task = asyncio.create_task(self._keep_running(name, loop), name=name)
            self._running.push_async_callback(_stop, task)

    async def stop(self) -> None:
        """Cancel the loops one after the other, the last one first."""
        await self._running.aclose()

    async def _keep_running(self, name: str, loop: Loop) -> None:
        """Run a loop until it returns. After an error, log it and restart the loop with backoff."""
        backoff = ExponentialBackoff(RESTART_FIRST_S, RESTART_MAX_S, self._draw)
        while True:
            began_s = monotonic()
            try:
                await loop()
            except RestartLoop as error:
                log.error(str(error), loop=name)  # noqa: TRY400
            except Exception:
                log.exception("background loop failed; restarting", loop=name)
            else:
                return
            if monotonic() - began_s > RESTART_MAX_S:
                backoff.reset()
            await backoff.wait()


async def _stop(task: asyncio.Task[None]) -> None:
    task.cancel()
    await asyncio.wait((task,))


async def every(seconds: float, step: Callable[[], Awaitable[object]], sleep: Sleep = asyncio.sleep) -> None:
    """Run `step` until cancelled, with a pause after each run. A `ClaudeBenchError` ends only the current run.

    With `IdleState.sleep` as `sleep`, the pause is longer than `seconds` while the server is idle.
    """
    while True:
        with suppress(ClaudeBenchError):
            await step()
        await sleep(seconds)


async def housekeep(
    workspaces: Callable[[], Iterable[str]],
    step: Callable[[str], Awaitable[object]],
    sleep: Sleep = asyncio.sleep,
    pause_max_s: float = PAUSE_MAX_S,
) -> None:
    """Forever: call `step` for each workspace until it returns a false value, at most `STEPS_MAX` times; then pause.

    An error of the store skips the workspace. Every server runs this: steps are atomic, so no coordinator is needed.
    """
    while True:
        began_s = monotonic()
        for workspace in workspaces():
            with suppress(ClaudeBenchError):
                for _ in range(STEPS_MAX):
                    if not await step(workspace):
                        break
        pause_s = max(ROUND_EVERY_S, PAUSE_FACTOR * (monotonic() - began_s))
        await sleep(min(pause_s, pause_max_s))
