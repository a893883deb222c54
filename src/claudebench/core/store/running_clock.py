"""A clock for the silence of the store, which leaves out the time in which this process could not read replies.

After a process was suspended or busy, replies that came in time are still in its socket. By another clock, the store
would seem to be silent.
"""

from __future__ import annotations

from time import monotonic
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable

TURN_MAX_S = 0.1
"""A longer time between two ticks counts as this one."""


class RunningClock:
    """Seconds since the start. `tick` must be called by a timer of the event loop, more often than `TURN_MAX_S`."""

    def __init__(self, clock: Callable[[], float] = monotonic) -> None:
        self._clock = clock
        self._ticked_s = clock()
        self.at_tick_s = 0.0

    def tick(self) -> None:
        self.at_tick_s = self.now_s()
        self._ticked_s = self._clock()

    def resume(self) -> None:
        """Continue at the time of the last tick, after the timer was stopped."""
        self._ticked_s = self._clock()

    def now_s(self) -> float:
        return self.at_tick_s + min(self._clock() - self._ticked_s, TURN_MAX_S)
