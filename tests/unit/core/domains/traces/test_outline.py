"""How people read a trace: its steps as a tree, and their places in time."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from claudebench.cli.commands.trace import format_trace
from claudebench.core.domains.traces.model import TraceEvent, TraceSpan, TraceTree
from claudebench.core.domains.traces.outline import outline
from claudebench.core.domains.traces.summary import describe_slowest, find_slowest, summarise_trace
from claudebench.core.domains.traces.time_axis import TimeAxis
from claudebench.core.log.event import Event

TRACE = "4bf92f3577b34da6a3ce929d0e0e4736"
BEGIN_MS = 1_772_355_600_000
BEGIN_US = BEGIN_MS * 1000
HOUR_US = 3_600_000_000


def span(ids: str, kind: str, name: str, at_us: int = 0, took_us: int = 1000, **more: Any) -> TraceSpan:
    """Return a span with the ids `parent own`; `at_us` is the time since the trace began."""
    parent, _, own = ids.rpartition(" ")
    fields = {"server": "one", "parent": f"{parent:0>16}", **more}
    return TraceSpan(
        id=f"{own:0>16}",
        kind=kind,
        name=name,
        workspace="shop",
        begin_us=BEGIN_US + at_us,
        duration_us=took_us,
        **fields,
    )


def event(position: int, script: str = "", **fields: Any) -> TraceEvent:
    """Return an event that a script wrote, or another event caused."""
    traceparent = f"00-{TRACE}-{script:0>16}-01"
    values = {
        "type": "task.created",
        "subject": "t-1",
        "payload": msgspec.Raw(b"{}"),
        "time": "2026-03-01T09:00:00.000Z",
    }
    return TraceEvent("shop", Event(id=f"{BEGIN_MS}-{position}", traceparent=traceparent, **values | fields))


def tree(spans: list[TraceSpan], events: list[TraceEvent]) -> list[tuple[int, str, str]]:
    """Return depth, name and text of each row."""
    return [(row.depth, row.first.name, row.text) for row in outline(TraceTree(TRACE, spans, events))]


REQUEST = [
    span("1", "request", "POST /rpc", 0, 5000),
    span("1 2", "command", "task.create", 100, 4000),
    span("2 3", "script", "tasks.create", 500, 3000),
]


def test_an_event_is_between_its_script_and_its_subscribers() -> None:
    """The events come from the log and the spans from the servers; together they are one tree."""
    delivery = span(
        "3 8", "subscriber", "announce", 9000, server="two", details={"event": f"{BEGIN_MS}-0", "attempt": 2}
    )
    webhook = span("8 9", "webhook", "hooks.example.com", 9100, details={"status": 200})

    assert tree([*REQUEST, delivery, webhook], [event(0, "3")]) == [
        (0, "POST /rpc", ""),
        (1, "task.create", ""),
        (2, "tasks.create", ""),
        (3, "task.created", "t-1"),
        (4, "announce", "attempt 2"),
        (5, "hooks.example.com", "200"),
    ]


def test_events_without_spans_are_below_the_event_that_caused_them() -> None:
    """The events of a trace whose spans were dropped are still a tree."""
    first = event(0)
    second = event(1, type="x.build.done", subject="-", causation_id=f"{BEGIN_MS}-0")

    assert tree([], [first, second]) == [(0, "task.created", "t-1"), (1, "x.build.done", "")]


def test_many_equal_steps_are_one_row() -> None:
    """A trace of a thousand steps has a few rows. A failed step keeps its own."""
    calls = [span(f"2 a{number}", "command", "task.get", number) for number in range(500)]
    scripts = [span(f"a{number} b{number}", "script", "tasks.get", number) for number in range(500)]
    failed = span("2 c", "command", "task.get", 9, code=-32010)

    assert tree([*REQUEST[:2], *calls, *scripts, failed], []) == [
        (0, "POST /rpc", ""),
        (1, "task.create", ""),
        (2, "task.get", "x 500"),
        (3, "tasks.get", "x 500"),
        (2, "task.get", "refused: NotFound"),
    ]


def test_a_long_pause_takes_little_of_the_time_axis() -> None:
    """What happened before and after an hour without any step can still be told apart."""
    axis = TimeAxis([(0, 1000), (500, 2000), (HOUR_US, HOUR_US + 2000)])

    assert [axis.place(at) for at in (-1, 0, 1000, 2000, HOUR_US, HOUR_US + 9000)] == pytest.approx(
        [0, 0, 0.2, 0.4, 0.6, 1]
    )
    assert axis.pauses() == {HOUR_US: HOUR_US - 2000}


def test_what_followed_a_request_does_not_explain_why_it_was_slow() -> None:
    """A request does not wait for subscribers, so their time is named only if they were slow and it was not."""
    quick = span("3 4", "subscriber", "audit_bot", 6000, 90_000)
    slow = span("3 5", "subscriber", "webhook.wh-1", 6000, 900_000)

    named = [describe_slowest(summarise_trace(TraceTree(TRACE, [*REQUEST, each], []))) for each in (quick, slow)]
    assert named == ["script tasks.create, 3.0 ms", "afterwards subscriber webhook.wh-1, 900.0 ms"]


def test_the_slowest_step_is_the_one_that_the_request_waited_for() -> None:
    """The time of a step does not count those below it, nor what runs on after the request."""
    rest = span("2 4", "script", "store.workspaces", 4000, 900_000)

    slowest, self_us = find_slowest([*REQUEST, rest])
    assert (slowest.name, self_us) == ("tasks.create", 3000)


def test_the_command_line_prints_one_line_for_each_step() -> None:
    """Each line has the duration, the step below its cause, its server and its place in time."""
    later = span("3 8", "subscriber", "announce", HOUR_US, 5000, server="two", details={"event": f"{BEGIN_MS}-0"})
    title, *lines = format_trace(TraceTree(TRACE, [*REQUEST, later], [event(0, "3", actor="ada")]))

    assert title.startswith(f"{TRACE} · task.create · ada · ")
    assert title.endswith(" ago · 5.0 ms, and 1 h with all that followed")
    assert [" ".join(line.strip("▏▎▍▌▋▊▉█ ").split()) for line in lines] == [
        "5.0 ms request POST /rpc",
        "4.0 ms command task.create",
        "3.0 ms script tasks.create",
        "event task.created t-1",
        "59 min later:",
        "5.0 ms subscriber announce (server 2)",
    ]
    assert len({line.index("█") for line in (lines[0], lines[-1])}) == 2
