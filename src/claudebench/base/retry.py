"""Exponential back-off with full jitter.

Each delay is random between zero and a limit that doubles with each failure, so that processes that failed at the same
time do not retry at the same time.
"""

from __future__ import annotations

import random
from dataclasses import dataclass
from math import ceil
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable

DOUBLINGS_MAX = 100  # 2.0 ** 1024 raises OverflowError


def doubled_s(first_s: float, max_s: float, failures: int) -> float:
    """Return the limit of the delay: `first_s` after one failure, doubled with each further one, at most `max_s`."""
    return min(first_s * 2.0 ** min(failures - 1, DOUBLINGS_MAX), max_s)


def format_wait(wait_s: float) -> str:
    """Return a time to wait, rounded up, in the largest unit of which it has at least two: `95 ms`, `90 s`, `3 min`."""
    for unit_s, unit in ((3600, "h"), (60, "min"), (1, "s")):
        if wait_s >= 2 * unit_s:
            return f"{ceil(wait_s / unit_s)} {unit}"
    return f"{max(1, ceil(wait_s * 1000))} ms"


@dataclass(slots=True)
class ExponentialBackoff:
    """The retry delays of one loop; `draw` returns a random number from 0 to 1."""

    first_s: float
    max_s: float
    draw: Callable[[], float] = random.random
    failures: int = 0

    def next_s(self) -> float:
        """Count a failure and return the delay before the next attempt, in seconds."""
        self.failures += 1
        return self.draw() * doubled_s(self.first_s, self.max_s, self.failures)

    def reset(self) -> None:
        """Forget the failures; call it after a success."""
        self.failures = 0

    async def wait(self) -> None:
        """Count a failure and sleep for the delay."""
        import asyncio  # noqa: PLC0415 - blocking clients do not need it, and importing it is slow

        await asyncio.sleep(self.next_s())
