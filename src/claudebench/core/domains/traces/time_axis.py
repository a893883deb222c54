"""The time axis for drawing a trace."""

from __future__ import annotations

from bisect import bisect_right
from itertools import pairwise
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterable

Period = tuple[int, int]  # start and end
PAUSES_SHARE = 0.2  # the largest fraction of the axis that all pauses together can take
PAUSE_MIN_US = 1_000_000


class TimeAxis:
    """Places the moments of a trace between 0 and 1.

    Times in which nothing ran take a fifth of the axis at most: a task can wait for hours until an agent claims it.
    """

    def __init__(self, periods: Iterable[Period]) -> None:
        """Create the axis from the periods in which something ran, in microseconds. There must be at least one."""
        busy = merge_periods(periods)
        gaps = [next_begin - end for (_, end), (next_begin, _) in pairwise(busy)]
        busy_us = sum(end - begin for begin, end in busy) or 1

        # Busy periods keep their length. Each gap is shortened to an equal part of the space for pauses.
        all_pauses_max = busy_us * PAUSES_SHARE / (1 - PAUSES_SHARE)
        pause_max = all_pauses_max / max(1, len(gaps))
        length = busy_us + sum(min(gap, pause_max) for gap in gaps)

        self._times: list[int] = []  # the start and the end of each busy period, alternating
        self._places: list[float] = []  # where each of these times is on the axis
        offset = 0.0
        for (begin, end), gap in zip(busy, [*gaps, 0], strict=True):
            self._times += (begin, end)
            self._places += (offset / length, (offset + end - begin) / length)
            offset += end - begin + min(gap, pause_max)

    def place(self, at_us: int) -> float:
        """Return where a moment is: 0 is the beginning, 1 the end."""
        index = bisect_right(self._times, at_us)
        if index == 0:
            return self._places[0]
        if index == len(self._times):
            return self._places[-1]
        # Interpolate between the two nearest known times.
        begin = self._times[index - 1]
        end = self._times[index]
        left = self._places[index - 1]
        right = self._places[index]
        return left + (right - left) * (at_us - begin) / (end - begin)

    def pauses(self) -> dict[int, int]:
        """Return the pauses of a second or more, as a map from end time to duration, in microseconds."""
        gap_begins = self._times[1:-1:2]  # the end of each busy period but the last
        gap_ends = self._times[2::2]  # the start of each busy period but the first
        gaps = zip(gap_begins, gap_ends, strict=True)
        return {end: end - begin for begin, end in gaps if end - begin >= PAUSE_MIN_US}


def merge_periods(periods: Iterable[Period]) -> list[Period]:
    """Return the periods in order. Those that overlap become one."""
    merged: list[Period] = []
    for begin, end in sorted(periods):
        if merged:
            last_begin, last_end = merged[-1]
            if begin <= last_end:
                merged[-1] = (last_begin, max(last_end, end))
                continue
        merged.append((begin, end))
    return merged
