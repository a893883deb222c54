"""Measures the pauses of the process: how late the event loop runs its callbacks, and each garbage collection.

The loop is late while a callback uses the CPU for long, or while more callbacks are ready than it can run.
"""

from __future__ import annotations

import asyncio
import gc
from collections import deque
from time import perf_counter_ns
from typing import TYPE_CHECKING, NamedTuple

from claudebench.core.telemetry.histogram import Histogram

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

TICK_NS = 100_000_000
IDLE_TICK_NS = 1_000_000_000
STALL_NS = 50_000_000
STALLS_MAX = 1_000


class Stall(NamedTuple):
    """A time in which the event loop ran no timers, from when the next one was due (`perf_counter_ns`)."""

    begin_ns: int
    end_ns: int


class EventLoopMonitor:
    """A monitor of how late a timer fires, sampled ten times a second, or once a second while the server is idle.

    `lag` has all delays, and `stalls` has the latest ones above 50 ms.
    """

    def __init__(self, clock: Callable[[], int] = perf_counter_ns) -> None:
        self.lag = Histogram()
        self.stalls: deque[Stall] = deque(maxlen=STALLS_MAX)
        self._clock = clock
        self._due_ns = 0  # 0 while the monitor does not run

    async def run(self, is_idle: Callable[[], bool] = bool) -> None:
        """Measure until cancelled, once a second while the server is idle."""
        try:
            while True:
                tick_ns = IDLE_TICK_NS if is_idle() else TICK_NS
                self._due_ns = self._clock() + tick_ns
                await asyncio.sleep(tick_ns / 1e9)
                self.record_tick()
        finally:
            self._due_ns = 0

    def record_tick(self) -> None:
        late_ns = self._clock() - self._due_ns
        self.lag.record(late_ns // 1000)
        if late_ns > STALL_NS:
            self.stalls.append(Stall(self._due_ns, self._due_ns + late_ns))

    def find_stalls(self, begin_ns: int, end_ns: int) -> list[Stall]:
        """Return the stalls between two times, the newest first, including one that has not ended."""
        stalls = []
        if self._due_ns and self._clock() - self._due_ns > STALL_NS:
            stalls.append(Stall(max(self._due_ns, begin_ns), end_ns))
        for stall in reversed(self.stalls):
            if stall.end_ns <= begin_ns:
                break
            if stall.begin_ns < end_ns:
                stalls.append(Stall(max(stall.begin_ns, begin_ns), min(stall.end_ns, end_ns)))
        return stalls


class GarbageCollectorMonitor:
    """A monitor that records the duration of each garbage collection in `pauses`."""

    def __init__(self) -> None:
        self.pauses = Histogram()
        self._began_ns = 0

    async def run(self) -> None:
        """Measure until cancelled."""
        gc.callbacks.append(self._record)
        try:
            await asyncio.Event().wait()
        finally:
            gc.callbacks.remove(self._record)

    def _record(self, phase: str, _: Mapping[str, int]) -> None:
        """Time a garbage collection in microseconds. The collector calls this at its start and at its end."""
        now_ns = perf_counter_ns()
        if phase == "start":
            self._began_ns = now_ns
        elif self._began_ns:
            self.pauses.record((now_ns - self._began_ns) // 1000)
