"""Tests of the times of schedules: clock changes, intervals, and invalid or expensive expressions."""

from __future__ import annotations

from datetime import datetime, timedelta
from itertools import islice, pairwise, takewhile
from typing import TYPE_CHECKING
from zoneinfo import ZoneInfo

import pytest

from claudebench.core.domains.schedules.timing import (
    CronTiming,
    IntervalTiming,
    find_zone,
    newest_occurrences,
    parse_cron,
    parse_interval,
)
from claudebench.errors import InvalidParams

if TYPE_CHECKING:
    from collections.abc import Iterator

    from claudebench.core.domains.schedules.timing import Timing

MINUTE = 60_000
HOUR = 3_600_000
DAY = 86_400_000
BERLIN = "Europe/Berlin"
NEW_YORK = "America/New_York"
LORD_HOWE = "Australia/Lord_Howe"


def to_ms(text: str, zone: str = "UTC") -> int:
    """Return a local time in milliseconds."""
    return int(datetime.fromisoformat(text).replace(tzinfo=ZoneInfo(zone)).timestamp()) * 1000


def occurrences(timing: Timing, ms: int) -> Iterator[int]:
    """Yield the occurrences after a time."""
    while True:
        ms = timing.next_after(ms)
        yield ms


def local_times(expression: str, zone: str, day: str) -> list[str]:
    """Return the local times on a day at which an expression runs, with their offsets."""
    found = list[str]()
    for ms in occurrences(CronTiming(expression, ZoneInfo(zone)), to_ms(day, zone) - 1):
        time = datetime.fromtimestamp(ms / 1000, ZoneInfo(zone))
        if time.date().isoformat() != day:
            return found
        found.append(time.strftime("%H:%M%z"))
    raise AssertionError


@pytest.mark.parametrize(
    ("expression", "zone", "day", "times"),
    [
        ("30 2 * * *", BERLIN, "2027-03-28", ["03:00+0200"]),
        ("*/20 2 * * *", BERLIN, "2027-03-28", ["03:00+0200"]),
        ("30 2,3 * * *", BERLIN, "2027-03-28", ["03:00+0200", "03:30+0200"]),
        ("30 2 * * *", NEW_YORK, "2027-03-14", ["03:00-0400"]),
        ("15 2 * * *", LORD_HOWE, "2026-10-04", ["02:30+1100"]),
        ("0 1-3 * * *", LORD_HOWE, "2026-10-04", ["01:00+1030", "02:30+1100", "03:00+1100"]),
    ],
)
def test_a_skipped_local_time_runs_at_the_next_valid_minute(
    expression: str, zone: str, day: str, times: list[str]
) -> None:
    """Where clocks are set forward, the runs of the skipped time become one run at the first minute after it."""
    assert local_times(expression, zone, day) == times


@pytest.mark.parametrize(
    ("expression", "zone", "day", "times"),
    [
        ("30 2 * * *", BERLIN, "2026-10-25", ["02:30+0200"]),
        ("*/30 2 * * *", BERLIN, "2026-10-25", ["02:00+0200", "02:30+0200"]),
        (
            "0 */2 * * *",
            BERLIN,
            "2026-10-25",
            ["00:00+0200", "02:00+0200", *(f"{h:02}:00+0100" for h in range(4, 24, 2))],
        ),
        ("15 1 * * *", NEW_YORK, "2026-11-01", ["01:15-0400"]),
        ("45 1 * * *", LORD_HOWE, "2027-04-04", ["01:45+1100"]),
    ],
)
def test_a_repeated_local_time_runs_once(expression: str, zone: str, day: str, times: list[str]) -> None:
    """Where clocks are set back, a time that exists twice runs at the first one."""
    assert local_times(expression, zone, day) == times


@pytest.mark.parametrize(("zone", "day", "hours"), [(BERLIN, "2027-03-28", 23), (BERLIN, "2026-10-25", 25)])
def test_an_hourly_schedule_runs_each_hour_of_a_clock_change(zone: str, day: str, hours: int) -> None:
    """With `*` as the hour, runs are an hour apart on every day."""
    start_ms = to_ms(day, zone) - 1
    found = list(islice(occurrences(CronTiming("0 * * * *", ZoneInfo(zone)), start_ms), hours + 1))

    assert {later - earlier for earlier, later in pairwise(found)} == {HOUR}
    assert found[-1] == to_ms(day, zone) + hours * HOUR


def minute_by_minute(expression: str, zone: ZoneInfo, start_ms: int, end_ms: int) -> list[int]:
    """Return the occurrences of a period by looking at the clock in each minute.

    A minute counts if it matches and the clock shows it for the first time, or if the clock leaps past a match. With
    `*` as the hour, each match counts.
    """
    minutes, hours = (
        range(24) if field == "*" else [int(each) for each in field.split(",")] for field in expression.split()[:2]
    )
    found = list[int]()
    newest = datetime.fromtimestamp(start_ms / 1000, zone).replace(tzinfo=None, fold=0)
    for ms in range(start_ms + MINUTE, end_ms, MINUTE):
        local = datetime.fromtimestamp(ms / 1000, zone).replace(tzinfo=None, fold=0)
        leap = (local - newest) // timedelta(minutes=1)
        shown = [local] if hours == range(24) else [newest + timedelta(minutes=n + 1) for n in range(leap)]
        if any(each.minute in minutes and each.hour in hours for each in shown):
            found.append(ms)
        newest = max(newest, local)
    return found


@pytest.mark.parametrize(
    ("zone", "change"),
    [
        (BERLIN, "2027-03-28T01:00"),
        (BERLIN, "2026-10-25T01:00"),
        (LORD_HOWE, "2026-10-03T15:30"),
        (LORD_HOWE, "2027-04-03T15:00"),
        ("America/Havana", "2027-03-14T05:00"),
        ("Africa/Cairo", "2026-10-29T21:00"),
        ("Antarctica/Troll", "2027-03-28T01:00"),
    ],
)
def test_the_times_agree_with_the_clock_in_each_minute(zone: str, change: str) -> None:
    """Around a clock change, each expression runs at the minutes that an independent calculation finds."""
    start_ms = to_ms(change) - 3 * HOUR
    end_ms = to_ms(change) + 4 * HOUR
    for expression in ("50 * * * *", "0,30 * * * *", "30 0,1,2,3 * * *", "10,45 1,23 * * *", "0 0,2 * * *"):
        timing = CronTiming(expression, ZoneInfo(zone))
        found = list(takewhile(lambda ms: ms < end_ms, occurrences(timing, start_ms)))
        assert found == minute_by_minute(expression, ZoneInfo(zone), start_ms, end_ms), expression


@pytest.mark.parametrize(
    "expression",
    ["", "x", "* * * *", "* * * * * *", "61 * * * *", "0 0 30 2 *", "* * */31 * 1#5", "0 0 31 4,6 *", "0 0 32 * *"],
)
def test_an_invalid_expression_is_refused_with_an_example(expression: str) -> None:
    """An expression that is invalid or never matches is refused, and the error shows a valid one."""
    with pytest.raises(InvalidParams, match=r"0 9 \* \* 1-5"):
        parse_cron(expression, ZoneInfo(BERLIN), to_ms("2026-12-01"))


@pytest.mark.parametrize("name", ["Europe/Berln", "", "Europe", "../../etc/passwd", "/etc/passwd", "a\0b"])
def test_an_unknown_time_zone_is_refused_with_an_example(name: str) -> None:
    """A name that is no time zone is refused, and the error shows a valid one."""
    with pytest.raises(InvalidParams, match="Europe/Berlin or UTC"):
        find_zone(name)


def test_intervals_begin_at_the_creation() -> None:
    """An interval runs at multiples of its length after the second in which the schedule was created."""
    start_ms = to_ms("2026-12-01T10:00:07")
    timing = parse_interval("15m", start_ms + 250)

    assert timing == IntervalTiming(start_ms, 15 * MINUTE)
    assert timing.next_after(start_ms) == start_ms + 15 * MINUTE
    assert timing.next_after(start_ms + 15 * MINUTE - 1) == start_ms + 15 * MINUTE
    assert timing.next_after(start_ms - 1) == start_ms
    for text in ("9s", "367d", "99999999d"):
        with pytest.raises(InvalidParams, match="15m"):
            parse_interval(text, start_ms)


@pytest.mark.parametrize("expression", ["* * * * *", "0 9 * * 1-5", "0 0 1 1 *", "* * 29 2 *"])
def test_the_newest_occurrences_are_found_after_any_outage(expression: str) -> None:
    """The result is the end of all occurrences, however long ago the first one was."""
    timing = CronTiming(expression, ZoneInfo(BERLIN))
    first_ms = timing.next_after(to_ms("2024-02-27"))
    now_ms = to_ms("2024-03-01T09:00", BERLIN)
    expected = []
    for ms in occurrences(timing, first_ms - 1):
        if ms > now_ms:
            break
        expected.append(ms)

    assert newest_occurrences(timing, first_ms, now_ms, 101) == (expected[-101:] or [first_ms])
    assert len(newest_occurrences(timing, first_ms, to_ms("2074-01-01"), 7)) == 7


def test_a_long_outage_costs_no_more_than_a_short_one(monkeypatch: pytest.MonkeyPatch) -> None:
    """The newest occurrences are found without the 260,000 before them, even if the last one is months ago."""
    timing = CronTiming("* * * 1-6 *", ZoneInfo(BERLIN))
    calls = list[int]()
    next_after = CronTiming.next_after

    def count(self: CronTiming, ms: int) -> int:
        calls.append(ms)
        return next_after(self, ms)

    monkeypatch.setattr(CronTiming, "next_after", count)
    found = newest_occurrences(timing, to_ms("2026-01-01"), to_ms("2026-12-01"), 100)
    assert found[-1] == to_ms("2026-06-30T23:59", BERLIN)
    assert len(found) == 100
    assert len(calls) < 300
