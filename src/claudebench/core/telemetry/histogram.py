"""Latency histograms with fixed logarithmic buckets, so that two histograms can be merged by addition.

Each power of two (in microseconds) is divided into eight buckets: the relative error of a quantile is below 1/8.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Sequence

_BUCKET_BITS = 3
_BUCKETS = 40 << _BUCKET_BITS


class HistogramCounts(NamedTuple):
    """The content of a histogram, for another server: the total in microseconds, and the buckets that are not empty."""

    total_us: int
    buckets: dict[int, int]


class Histogram:
    """Counts of durations in microseconds, from 1 us to about 12 days."""

    __slots__ = ("buckets", "count", "total_us")

    def __init__(self) -> None:
        self.buckets = [0] * _BUCKETS
        self.count = 0
        self.total_us = 0

    def record(self, us: int) -> None:
        """Add a duration in microseconds; less than 1 counts as 1."""
        us = us if us > 0 else 1
        # The highest bit selects the power of two, and the three bits after it one of its eight buckets.
        exponent = us.bit_length() - 1
        eighth = ((us << _BUCKET_BITS) >> exponent) & 7
        index = (exponent << _BUCKET_BITS) + eighth
        self.buckets[index if index < _BUCKETS else _BUCKETS - 1] += 1
        self.count += 1
        self.total_us += us

    def counts(self) -> HistogramCounts:
        if not self.count:  # most scripts and commands of a server are never called
            return HistogramCounts(total_us=0, buckets={})
        return HistogramCounts(self.total_us, {index: count for index, count in enumerate(self.buckets) if count})

    def add(self, counts: HistogramCounts) -> None:
        """Add the durations of another histogram."""
        self.total_us += counts.total_us
        for index, count in counts.buckets.items():
            self.buckets[index] += count
            self.count += count

    def counts_below(self, edges_us: Sequence[int]) -> list[int]:
        """Return how many durations are shorter than each of the ascending `edges_us`, which are powers of two."""
        counts = []
        start = 0
        total = 0
        for edge_us in edges_us:
            exponent = edge_us.bit_length() - 1
            end = exponent << _BUCKET_BITS
            total += sum(self.buckets[start:end])
            counts.append(total)
            start = end
        return counts

    def quantile_ms(self, share: float) -> float | None:
        """Return an upper bound of the quantile `share` (0 to 1) in milliseconds; None without samples."""
        if not self.count:
            return None
        rank = share * self.count
        seen = 0
        for index, count in enumerate(self.buckets):
            seen += count
            if count and seen >= rank:
                return _upper_us(index) / 1000
        return None

    def mean_ms(self) -> float | None:
        return self.total_us / self.count / 1000 if self.count else None


def _upper_us(index: int) -> float:
    """Return the upper edge of a bucket in microseconds."""
    exponent = index >> _BUCKET_BITS
    eighth = index & 7
    return (1 << exponent) * (1 + (eighth + 1) / 8)
