"""Timestamps of the API, which are ISO 8601 in UTC with milliseconds, and durations for people."""

from __future__ import annotations

from datetime import UTC, datetime
from functools import lru_cache
from time import time

SECOND_US = 1_000_000
MINUTE_US = 60_000_000
UNITS = ((86_400, "d"), (3600, "h"), (60, "min"))


@lru_cache(maxsize=256)
def _format_second(seconds: int) -> str:
    return datetime.fromtimestamp(seconds, UTC).strftime("%Y-%m-%dT%H:%M:%S")


@lru_cache(maxsize=256)  # replies under load share few milliseconds
def iso(ms: int) -> str:
    """Format milliseconds since 1970 as `2026-01-31T12:00:00.000Z`."""
    seconds, rest = divmod(ms, 1000)
    return f"{_format_second(seconds)}.{rest:03d}Z"


def unix_ms(timestamp: str) -> int:
    """Return a timestamp as milliseconds since 1970."""
    return round(datetime.fromisoformat(timestamp).timestamp() * 1000)


def now() -> str:
    return iso(int(time() * 1000))


def format_duration(milliseconds: float) -> str:
    """Return a duration in its largest unit, such as `3 min`."""
    seconds = int(milliseconds / 1000)
    for size, unit in UNITS:
        if seconds >= size:
            return f"{seconds // size} {unit}"
    return f"{seconds} s"


def format_latency(microseconds: int) -> str:
    """Return a duration in the unit that fits, such as `0.6 ms`, `2.41 s` or `3 min`."""
    if microseconds < SECOND_US:
        return f"{microseconds / 1000:.1f} ms"
    return f"{microseconds / SECOND_US:.2f} s" if microseconds < MINUTE_US else format_duration(microseconds / 1000)
