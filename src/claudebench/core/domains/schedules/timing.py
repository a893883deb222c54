"""The times at which a schedule runs: cron expressions in a time zone, or a fixed interval.

A cron expression matches local times. Where a clock change skips a local time, its run moves to the next valid minute;
where a local time occurs twice, only the first occurrence runs. With `*` as the hour, the expression matches whenever
the clock shows a matching minute, so it also runs in a repeated hour.
"""

from __future__ import annotations

from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from functools import cache
from itertools import count, islice, takewhile
from typing import TYPE_CHECKING, Protocol
from zoneinfo import ZoneInfo, available_timezones

from cronsim import CronSim, CronSimError

from claudebench.errors import InvalidParams, nearest

if TYPE_CHECKING:
    from collections.abc import Iterator

MINUTE_MS = 60_000
UNIT_MS = {"s": 1_000, "m": MINUTE_MS, "h": 3_600_000, "d": 86_400_000}
INTERVAL_MIN_MS = 10_000
INTERVAL_MAX_MS = 366 * UNIT_MS["d"]
FIELDS = 5
ADVICE = 'use the fields minute, hour, day of month, month and day of week, such as "0 9 * * 1-5" for weekdays at 9:00'


class Timing(Protocol):
    """The occurrences of a schedule. Times are in milliseconds since 1970."""

    def next_after(self, ms: int) -> int:
        """Return the first occurrence later than `ms`."""

    def earlier(self, ms: int) -> Iterator[int]:
        """Yield estimates of the occurrences before `ms`, newest first, as starting points for a search."""


@dataclass(frozen=True, slots=True)
class IntervalTiming:
    """Occurrences at the fixed interval `every_ms`, counted from `start_ms`."""

    start_ms: int
    every_ms: int

    def next_after(self, ms: int) -> int:
        elapsed_intervals = (ms - self.start_ms) // self.every_ms
        return self.start_ms + (elapsed_intervals + 1) * self.every_ms

    def earlier(self, ms: int) -> Iterator[int]:
        return count(ms - self.every_ms, -self.every_ms)


@dataclass(frozen=True, slots=True)
class CronTiming:
    """The local times in `zone` that match a cron expression of five fields."""

    expression: str
    zone: ZoneInfo

    def next_after(self, ms: int) -> int:
        """Return the first occurrence later than `ms`.

        Raises:
            CronSimError: the expression is invalid, or has no match in the next 50 years.
        """
        fields = self.expression.split()
        if len(fields) != FIELDS:
            raise CronSimError(f"it has {len(fields)} fields")
        now = datetime.fromtimestamp(ms // 1000, self.zone)
        hour_field = fields[1]
        if hour_field == "*":
            cron = CronSim(self.expression, now)
            in_two_hours = datetime.fromtimestamp(ms // 1000 + 7200, self.zone)
            if in_two_hours.utcoffset() != now.utcoffset():
                # The clocks are about to change. With a single minute value, cronsim advances by whole hours and can
                # skip a repeated half hour. A second value, which never matches, prevents that.
                cron.minutes.add(-1)
            matches = map(_to_ms, cron)
        else:
            # Match local times without a zone, so that a repeated time runs only once.
            matches = map(self._resolve, CronSim(self.expression, now.replace(tzinfo=None, fold=0)))
        for occurrence_ms in matches:
            if occurrence_ms > ms:
                return occurrence_ms
        raise CronSimError("it never matches")

    def earlier(self, ms: int) -> Iterator[int]:
        local = datetime.fromtimestamp(ms // 1000, self.zone).replace(tzinfo=None, fold=0)
        for match in CronSim(self.expression, local, reverse=True):
            yield _to_ms(match.replace(tzinfo=self.zone))

    def _resolve(self, local: datetime) -> int:
        """Convert a local time to Unix milliseconds. If a clock change skips it, use the next valid minute."""
        while True:
            instant = local.replace(tzinfo=self.zone).astimezone(UTC)
            if instant.astimezone(self.zone).replace(tzinfo=None, fold=0) == local:
                return _to_ms(instant)
            local += timedelta(minutes=1)


def _to_ms(time: datetime) -> int:
    return int(time.timestamp()) * 1000


def load_zone(name: str) -> ZoneInfo | None:
    """Return a time zone, or None if this machine has none with this name."""
    try:
        return ZoneInfo(name)
    except (ValueError, KeyError, OSError):
        return None


def find_zone(name: str) -> ZoneInfo:
    """Return a time zone.

    Raises:
        InvalidParams: there is no time zone with this name.
    """
    if zone := load_zone(name):
        return zone
    message = f"there is no time zone {name!r}; use a name such as Europe/Berlin or UTC"
    raise _invalid("tz", message, nearest=nearest(name, _zone_names()))


@cache
def _zone_names() -> set[str]:
    return available_timezones()  # reads 600 files


def parse_cron(expression: str, zone: ZoneInfo, now_ms: int) -> CronTiming:
    """Check a cron expression.

    Raises:
        InvalidParams: it is invalid, or has no match in the next 50 years.
    """
    timing = CronTiming(expression, zone)
    try:
        timing.next_after(now_ms)
    except CronSimError as error:
        reason = str(error).replace("Bad", "bad")
        raise _invalid("cron", f"the cron expression {expression!r} is not valid ({reason}); {ADVICE}") from None
    return timing


def parse_interval(text: str, start_ms: int) -> IntervalTiming:
    """Parse an interval such as `15m`, which begins at the full second of `start_ms`.

    Raises:
        InvalidParams: it is shorter than 10 seconds or longer than 366 days.
    """
    every_ms = int(text[:-1]) * UNIT_MS[text[-1]]
    if not INTERVAL_MIN_MS <= every_ms <= INTERVAL_MAX_MS:
        raise _invalid("every", f"the interval {text} is not allowed; use 10s to 366d, such as 15m")
    return IntervalTiming(start_ms - start_ms % 1000, every_ms)


def _invalid(path: str, message: str, **data: str | None) -> InvalidParams:
    """Return the error for the request field `path`. Non-empty `data`, such as `nearest`, is added to its details."""
    suggestion = {name: value for name, value in data.items() if value}
    return InvalidParams(message, errors=[{"path": path, "message": message, **suggestion}])


def newest_occurrences(timing: Timing, first_ms: int, now_ms: int, limit: int) -> list[int]:
    """Return the last `limit` occurrences from the occurrence `first_ms` until `now_ms`, oldest first.

    The search goes back from `now_ms`, so that a long outage costs no more than a short one.
    """
    matches = limit
    while True:
        # Step back by `matches` estimated occurrences, then list the exact ones from there.
        earlier = takewhile(lambda ms: ms > first_ms, timing.earlier(now_ms))
        start_ms = next(islice(earlier, matches - 1, None), first_ms)
        occurrences = list(_between(timing, start_ms, now_ms))
        if start_ms == first_ms or len(occurrences) >= limit:
            return occurrences[-limit:] or [first_ms]
        matches *= 2  # where a clock change skips local times, several matches are one occurrence


def _between(timing: Timing, start_ms: int, end_ms: int) -> Iterator[int]:
    occurrence_ms = timing.next_after(start_ms - 1)
    while occurrence_ms <= end_ms:
        yield occurrence_ms
        occurrence_ms = timing.next_after(occurrence_ms)
