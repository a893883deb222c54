"""Background loops: their order, their restart, and the rounds of housekeeping."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from claudebench.core import background
from claudebench.core.background import STEPS_MAX, Background, housekeep
from claudebench.errors import Unavailable
from claudebench.testing.conditions import eventually

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    import pytest


def loop_of(name: str, ended: list[str]) -> Callable[[], Awaitable[None]]:
    """Return a loop that takes a moment to end, and notes when it has."""

    async def run() -> None:
        try:
            await asyncio.Event().wait()
        finally:
            await asyncio.sleep(0)
            ended.append(name)

    return run


async def test_loop_detection_stop_in_reverse_order() -> None:
    """Each loop has ended before the one that was started before it is cancelled."""
    ended: list[str] = []
    background = Background()
    background.start({name: loop_of(name, ended) for name in ("first", "second")})
    background.start({"third": loop_of("third", ended)})
    await asyncio.sleep(0)
    await background.stop()
    assert ended == ["third", "second", "first"]


async def test_a_loop_that_fails_is_started_again() -> None:
    """A loop continues after an unexpected exception."""
    runs: list[int] = []

    async def run() -> None:
        runs.append(len(runs))
        if len(runs) < 3:
            raise LookupError(len(runs))
        await asyncio.Event().wait()

    background = Background(draw=lambda: 0.0)
    background.start({"fails twice": run})
    await eventually(lambda: len(runs) == 3)
    await background.stop()


async def test_a_loop_that_returns_has_ended() -> None:
    """A loop that has nothing more to do is not started again."""
    runs: list[int] = []

    async def run() -> None:
        runs.append(1)

    background = Background(draw=lambda: 0.0)
    background.start({"returns": run})
    for _ in range(5):
        await asyncio.sleep(0)
    await background.stop()
    assert runs == [1]


async def test_housekeeping_takes_bounded_steps_in_each_workspace() -> None:
    """A workspace with endless work has its steps, and then the next one has its turn."""
    steps: list[str] = []

    async def step(workspace: str) -> bool:
        steps.append(workspace)
        return workspace == "endless"

    running = asyncio.create_task(housekeep(lambda: ["endless", "tidy"], step))
    await eventually(lambda: "tidy" in steps)
    running.cancel()
    assert steps == ["endless"] * STEPS_MAX + ["tidy"]


async def test_a_round_that_was_suspended_delays_the_next_one_by_a_bounded_time(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """If a machine slept for an hour during a round, housekeeping does not pause for ten hours."""
    steps: list[str] = []
    monkeypatch.setattr(background, "monotonic", lambda: 3600.0 * len(steps))

    async def step(workspace: str) -> None:
        steps.append(workspace)

    running = asyncio.create_task(housekeep(lambda: ["a"], step, pause_max_s=0.0))
    await eventually(lambda: len(steps) > 1)
    running.cancel()


async def test_housekeeping_outlives_the_store() -> None:
    """If the store fails for one workspace, the others and the next round follow normally."""
    steps: list[str] = []

    async def step(workspace: str) -> bool:
        steps.append(workspace)
        raise Unavailable("the store does not answer")

    running = asyncio.create_task(housekeep(lambda: ["a", "b"], step))
    await eventually(lambda: len(steps) == 4)
    running.cancel()
    assert steps == ["a", "b", "a", "b"]
