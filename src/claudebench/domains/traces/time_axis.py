"""The time axis on which people see a trace."""

from __future__ import annotations

from bisect import bisect_right
from itertools import pairwise
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterable

Period = tuple[int, int]
PAUSES_SHARE = 0.2
PAUSE_MIN_US = 1_000_000


class TimeAxis:
    """Places the moments of a trace between 0 and 1.

    Times in which nothing ran take a fifth of the axis at most: a task can wait for hours until an agent claims it.
    """

    def __init__(self, periods: Iterable[Period]) -> None:
        """Create the axis from the times in which something ran, in microseconds. There must be one."""
        busy = merge_periods(periods)
        gaps = [after[0] - before[1] for before, after in pairwise(busy)]
        active = sum(end - begin for begin, end in busy) or 1
        pause_max = active * PAUSES_SHARE / (1 - PAUSES_SHARE) / max(1, len(gaps))
        self._times: list[int] = []
        self._places: list[float] = []
        place = 0.0
        length = active + sum(min(gap, pause_max) for gap in gaps)
        for (begin, end), gap in zip(busy, [*gaps, 0], strict=True):
            self._times += (begin, end)
            self._places += (place / length, (place + end - begin) / length)
            place += end - begin + min(gap, pause_max)

    def place(self, at_us: int) -> float:
        """Return where a moment is: 0 is the beginning, 1 the end."""
        index = bisect_right(self._times, at_us)
        if index in (0, len(self._times)):
            return self._places[min(index, len(self._places) - 1)]
        (begin, end), (left, right) = self._times[index - 1 : index + 1], self._places[index - 1 : index + 1]
        return left + (right - left) * (at_us - begin) / (end - begin)

    def pauses(self) -> dict[int, int]:
        """Return the times of a second or more in which nothing ran: their durations by their ends, in microseconds."""
        gaps = zip(self._times[1:-1:2], self._times[2::2], strict=True)
        return {end: end - begin for begin, end in gaps if end - begin >= PAUSE_MIN_US}


def merge_periods(periods: Iterable[Period]) -> list[Period]:
    """Return the periods in order. Those that overlap become one."""
    merged: list[Period] = []
    for begin, end in sorted(periods):
        if merged and begin <= merged[-1][1]:
            merged[-1] = (merged[-1][0], max(merged[-1][1], end))
        else:
            merged.append((begin, end))
    return merged
