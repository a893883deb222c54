"""Spans, the parts of traces, and which of them a server keeps."""

from __future__ import annotations

import asyncio
import gc
from time import perf_counter_ns
from typing import TYPE_CHECKING

import pytest

from claudebench.core.telemetry import tracing
from claudebench.core.telemetry.pauses import EventLoopMonitor, Stall
from claudebench.core.telemetry.tracing import (
    QUICK_SPANS_MAX,
    SLOW_NS,
    SPANS_PER_TRACE_MAX,
    Span,
    TraceBuffer,
    Tracer,
    begin_command,
    begin_span,
    current_span,
    defer_span,
    record_failure,
)
from claudebench.core.telemetry.waits import record_wait
from claudebench.errors import NotFound, TimedOut

if TYPE_CHECKING:
    from claudebench.core.telemetry.tracing import TracePart
    from claudebench.errors import ClaudeBenchError

CLIENT_TRACE = "4bf92f3577b34da6a3ce929d0e0e4736"
OTHER_TRACE = "5bf92f3577b34da6a3ce929d0e0e4736"
CLIENT = f"00-{CLIENT_TRACE}-00f067aa0ba902b7-01"
OTHER = f"00-{OTHER_TRACE}-10f067aa0ba902b7-01"


@pytest.fixture
def without_slow_traces(monkeypatch: pytest.MonkeyPatch) -> None:
    """Regard no trace as slow, however busy this machine is."""
    monkeypatch.setattr(tracing, "SLOW_NS", 1 << 62)


@pytest.fixture
def with_all_steps(monkeypatch: pytest.MonkeyPatch) -> None:
    """Record the steps of all traces, however many there are."""
    monkeypatch.setattr(tracing, "DETAILED_AT_ONCE", 1 << 30)


def run_request(tracer: Tracer, command: str = "task.get", error: ClaudeBenchError | None = None) -> TracePart:
    """Record a request with one command, and return its trace."""
    with tracer.begin("request", "POST /rpc") as request, begin_command(command, "a", "", is_only=True) as span:
        assert isinstance(request, Span)
        trace = request.trace
        span.end(error.code if error else 0)
    return trace


def names(trace: TracePart) -> list[str]:
    """Return the names of the spans."""
    return [span.name for span in trace.spans]


async def test_a_task_that_outlives_its_request_adds_nothing_to_its_trace() -> None:
    """A span is recorded only while the span above it runs."""
    tracer = Tracer()
    has_ended = asyncio.Event()

    async def follow() -> None:
        begin_span("script", "during").end()
        await has_ended.wait()
        assert current_span() is None
        begin_span("script", "after").end()

    with tracer.begin("request", "POST /rpc"):
        task = asyncio.create_task(follow())
        await asyncio.sleep(0)
    has_ended.set()
    await task

    assert names(next(tracer.latest())) == ["POST /rpc", "during"]


def test_work_that_a_request_leaves_behind_is_a_part_of_its_trace() -> None:
    """A deferred span begins a further part below the span that caused it."""
    tracer = Tracer()
    with tracer.begin("request", "POST /rpc"), begin_command("hook.pre_tool", "a", "", is_only=True) as command:
        begin_late = defer_span("background", "store activity")
    begin_late().end()

    late, _ = tracer.latest()
    assert (names(late), late.spans[0].parent_id, late.workspace) == (["store activity"], command.span_id, "a")


def test_a_trace_is_complete_when_its_last_span_has_ended() -> None:
    """The reply of a script can arrive after the end of its request. The trace is reported once, after that."""
    tracer = Tracer()
    ended = list[list[str]]()
    tracer.on_end = lambda trace: ended.append(names(trace))
    with tracer.begin("request", "POST /rpc"):
        script = begin_span("script", "tasks.claim")
    assert not ended
    script.end()
    script.end()

    assert ended == [["POST /rpc", "tasks.claim"]]


def test_a_single_message_moves_its_request_to_the_trace_that_it_names() -> None:
    """The request of a single message continues the trace in the metadata of the message."""
    tracer = Tracer()
    with tracer.begin("request", "POST /rpc"), begin_command("task.get", "a", CLIENT, is_only=True):
        pass

    (trace,) = tracer.latest()
    assert (trace.trace_id, trace.spans[0].parent_id) == (CLIENT_TRACE, "00f067aa0ba902b7")
    assert names(trace) == ["POST /rpc", "task.get"]


def test_each_message_of_a_batch_continues_its_own_trace() -> None:
    """A message of a batch that names another trace does not appear in that of the request."""
    tracer = Tracer()
    with tracer.begin("request", "POST /rpc", CLIENT):
        for traceparent in (CLIENT, OTHER, "not a traceparent"):
            begin_command(f"of {traceparent[3:5]}", "a", traceparent, is_only=False).end()

    assert [names(trace) for trace in tracer.find(CLIENT_TRACE)] == [["POST /rpc", "of 4b", "of  a"]]
    assert [(trace.command, names(trace)) for trace in tracer.find(OTHER_TRACE)] == [("of 5b", ["of 5b"])]


def test_a_part_of_a_trace_belongs_to_one_workspace() -> None:
    """A command in another workspace begins a part of its own, so that access can be decided for each part."""
    tracer = Tracer()
    with tracer.begin("request", "POST /rpc", CLIENT):
        for workspace in ("a", "b"):
            begin_command(f"in {workspace}", workspace, "", is_only=False).end()

    parts = {trace.workspace: names(trace) for trace in tracer.find(CLIENT_TRACE)}
    assert parts == {"a": ["POST /rpc", "in a"], "b": ["in b"]}


def test_refused_requests_displace_only_each_other() -> None:
    """Requests without a command, which need no access, cannot remove other traces from memory."""
    tracer = Tracer()
    good = run_request(tracer)
    for _ in range(QUICK_SPANS_MAX):
        tracer.begin("request", "POST /unknown").end()

    remembered = list(tracer.latest())
    assert good in remembered
    assert len(remembered) < QUICK_SPANS_MAX / 10


@pytest.mark.usefixtures("without_slow_traces", "with_all_steps")
def test_a_frequent_command_displaces_only_its_own_traces() -> None:
    """The heartbeats of a large fleet leave the traces of other commands in memory."""
    tracer = Tracer()
    rare = run_request(tracer, "task.create")
    latest = [run_request(tracer, "instance.heartbeat") for _ in range(QUICK_SPANS_MAX)][-1]

    remembered = list(tracer.latest())
    assert rare in remembered
    assert latest is remembered[0]
    assert sum(len(trace.spans) for trace in remembered) <= QUICK_SPANS_MAX


@pytest.mark.usefixtures("without_slow_traces", "with_all_steps")
@pytest.mark.parametrize(("error", "is_kept"), [(TimedOut("late"), True), (NotFound("no task"), False)])
def test_failed_traces_are_kept_longer_than_others(error: ClaudeBenchError, *, is_kept: bool) -> None:
    """Quick traces do not displace one in which the server failed. A refusal is no failure."""
    tracer = Tracer()
    failed = run_request(tracer, error=error)
    for _ in range(QUICK_SPANS_MAX // 2):
        run_request(tracer)

    assert (failed in tracer.latest()) is is_kept


@pytest.mark.usefixtures("without_slow_traces")
def test_a_very_frequent_command_leaves_only_traces_that_matter(monkeypatch: pytest.MonkeyPatch) -> None:
    """Above the limit, a quick request leaves no trace, and a failed or slow one leaves its command, without steps."""
    monkeypatch.setattr(tracing, "DETAILED_AT_ONCE", 0)
    monkeypatch.setattr(tracing, "DETAILED_EVERY_NS", 1 << 61)
    tracer = Tracer()
    for command, code in (("task.get", 0), ("task.get", 0), ("task.get", TimedOut.code), ("task.list", 0)):
        with tracer.begin("request", "POST /rpc"), begin_command(command, "a", "", is_only=True):
            begin_span("script", "tasks.get").end()
            record_failure(code)
    monkeypatch.setattr(tracing, "SLOW_NS", -1)
    with tracer.begin("request", "POST /rpc"), begin_command("task.get", "a", "", is_only=True):
        begin_span("script", "tasks.get").end()

    kept = [(names(trace), trace.has_failed) for trace in sorted(tracer.latest(), key=lambda t: t.spans[0].started_ns)]
    assert kept == [
        (["POST /rpc", "task.get", "tasks.get"], False),
        (["POST /rpc", "task.get"], True),
        (["POST /rpc", "task.list", "tasks.get"], False),
        (["POST /rpc", "task.get"], False),
    ]


def test_memory_is_bounded() -> None:
    """A trace has at most 1,000 spans, and counts the others."""
    tracer = Tracer()
    with tracer.begin("request", "x" * 10_000):
        for _ in range(SPANS_PER_TRACE_MAX + 4):
            begin_span("script", "tasks.get").end()

    (trace,) = tracer.latest()
    assert (len(trace.spans), trace.dropped, len(trace.spans[0].name)) == (SPANS_PER_TRACE_MAX, 5, 100)


def test_a_dropped_trace_leaves_the_memory_at_once() -> None:
    """A server collects old garbage only after millions of requests, so traces must not need it."""
    tracer = Tracer()
    tracer._quick = TraceBuffer(spans_max=2)
    gc.collect()
    gc.disable()
    try:
        for _ in range(100):
            run_request(tracer)
        assert gc.collect() < 100
    finally:
        gc.enable()


def test_a_request_that_waits_for_a_task_is_not_slow() -> None:
    """The time that a caller wanted to wait does not make its trace slow; a slow store does."""
    tracer = Tracer()
    long_ago_ns = perf_counter_ns() - 2 * SLOW_NS
    traces = []
    for waited_ns in (2 * SLOW_NS, 0):
        with tracer.begin("request", "POST /rpc") as request:
            assert isinstance(request, Span)
            request.started_ns = long_ago_ns
            request.trace.waited_ns = waited_ns
            record_wait("silent store", long_ago_ns)
            record_wait("nothing", perf_counter_ns())
            traces.append(request.trace)

    assert [trace.is_slow for trace in traces] == [False, True]
    assert names(traces[0]) == ["POST /rpc", "silent store"]


def test_a_slow_trace_shows_when_the_event_loop_was_blocked() -> None:
    """A time in which the event loop ran nothing else is a wait in the traces of that time."""
    event_loop = EventLoopMonitor()
    tracer = Tracer(event_loop)
    now_ns = perf_counter_ns()
    event_loop.stalls += [Stall(now_ns - 5 * SLOW_NS, now_ns - 4 * SLOW_NS), Stall(now_ns - 2 * SLOW_NS, now_ns)]
    with tracer.begin("request", "POST /rpc") as request:
        assert isinstance(request, Span)
        request.started_ns = now_ns - SLOW_NS

    (trace,) = tracer.latest()
    (wait,) = trace.spans[1:]
    assert (wait.kind, wait.name, wait.ended_ns - wait.started_ns) == ("wait", "event loop", SLOW_NS)
