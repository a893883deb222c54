"""Summarises traces for a list."""

from __future__ import annotations

from collections import defaultdict
from operator import attrgetter
from typing import TYPE_CHECKING, Any

from claudebench.core.domains.traces.model import TraceSummary
from claudebench.core.domains.traces.time_axis import merge_periods
from claudebench.core.telemetry.timestamps import format_latency, unix_ms
from claudebench.core.telemetry.tracing import SLOW_NS, is_failure
from claudebench.errors import ERRORS_BY_CODE

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from claudebench.core.domains.traces.model import TraceEvent, TraceSpan, TraceTree
    from claudebench.core.domains.traces.time_axis import Period
    from claudebench.core.log.event import Event

_TRACE_ID = slice(3, 35)  # in a `traceparent`
DETACHED_KINDS = frozenset({"request", "subscriber", "background"})
"""The kinds of spans that their parent does not wait for. Each begins a part of a trace."""


def trace_id_of(event: Event) -> str:
    """Return the id of the trace to which an event belongs, or ''."""
    return event.traceparent[_TRACE_ID]


def summarise_spans(trace_id: str, spans: Sequence[TraceSpan], *, is_slow: bool) -> TraceSummary:
    """Summarise a part of a trace, whose first span is its request or delivery."""
    root = spans[0]
    slowest, slowest_us = find_slowest(spans)
    details: dict[str, Any] = {}
    for span in reversed(spans):
        details |= span.details
    return TraceSummary(
        id=trace_id,
        name=next((span.name for span in spans if span.kind == "command"), root.name),
        workspace=root.workspace,
        begin_us=root.begin_us,
        duration_us=root.duration_us,
        running=any(span.running for span in spans),
        slow=is_slow,
        code=_find_error(spans),
        slowest=f"{slowest.kind} {slowest.label}",
        slowest_us=slowest_us,
        details=details,
    )


def _find_error(spans: Sequence[TraceSpan]) -> int:
    """Return the error code of the first failed span, or else the code of the first command or the root span."""
    for span in spans:
        if is_failure(span.code):
            return span.code
    root = spans[0]
    command = next((span for span in spans if span.kind == "command"), root)
    return command.code or root.code


def summarise_trace(trace: TraceTree) -> TraceSummary:
    """Summarise a whole trace, with the tool call that an agent wanted to make."""
    if trace.spans:
        parts = _split(trace.spans)
        (summary,) = merge_summaries(
            summarise_spans(trace.id, part, is_slow=part[0].duration_us > SLOW_NS // 1000) for part in parts
        )
    else:
        summary = summarise_events(trace.events[::-1])
    events = [trace_event.event for trace_event in trace.events]
    decided = next((event for event in events if event.type == "hook.decided"), None)
    if decided and summary.name.startswith("hook."):  # a task's trace can have many tool calls, so it names none
        summary.details["call"] = decided.data.get("command", "")
    if actor := next((event.actor for event in events if event.actor), ""):
        summary.details.setdefault("agent", actor)
    return summary


def _split(spans: Sequence[TraceSpan]) -> Iterable[list[TraceSpan]]:
    """Return the spans of the request, and the spans of each part that it caused but did not wait for."""
    by_id = {span.id: span for span in spans}
    parts: dict[str, list[TraceSpan]] = defaultdict(list)
    for span in spans:
        root = span
        while root.kind not in DETACHED_KINDS and root.parent in by_id:
            root = by_id[root.parent]
        parts[root.id].append(span)
    return parts.values()


def describe_slowest(trace: TraceSummary) -> str:
    """Describe the slowest step. It is marked "afterwards" if it took longer than the request itself."""
    if not trace.slowest:
        return "only its events are left"
    text = f"{trace.slowest}, {format_latency(trace.slowest_us)}"
    return f"afterwards {text}" if trace.slowest_us > trace.duration_us else text


def describe_summary(trace: TraceSummary) -> list[str]:
    """Return the request, its agent, its tool call and its error."""
    details = trace.details
    call = " ".join(str(details[name]) for name in ("tool", "call") if details.get(name))
    texts = (trace.name, str(details.get("agent") or ""), " ".join(call.split()), describe_error(trace.code))
    return list(filter(None, texts))


def describe_error(code: int) -> str:
    """Return `failed: TimedOut` or `refused: NotFound`, or '' without an error."""
    error = ERRORS_BY_CODE.get(code)
    if not error:
        return ""
    outcome = "failed" if is_failure(code) else "refused"
    return f"{outcome}: {error.__name__}"


def summarise_events(events: Sequence[TraceEvent]) -> TraceSummary:
    """Summarise a trace whose spans have been dropped. `events` must be ordered newest first."""
    first = events[-1]
    begin_us = unix_ms(first.event.time) * 1000
    return TraceSummary(trace_id_of(first.event), first.event.type, first.workspace, begin_us)


def find_slowest(spans: Sequence[TraceSpan]) -> tuple[TraceSpan, int]:
    """Return the span with the longest self time, which excludes the spans below it, and this time in microseconds.

    If a script continues after its command has ended, only the time until that end counts.
    """
    by_id = {span.id: span for span in spans}
    periods = {span.id: _find_period(span, by_id.get(span.parent)) for span in spans}
    child_periods: dict[str, list[Period]] = defaultdict(list)
    for span in spans:
        child_periods[span.parent].append(periods[span.id])
    self_us = {id_: _length([period]) - _length(merge_periods(child_periods[id_])) for id_, period in periods.items()}
    slowest = max(spans, key=lambda span: self_us[span.id])
    return slowest, self_us[slowest.id]


def _find_period(span: TraceSpan, parent: TraceSpan | None) -> Period:
    """Return a span's start and end, cut off at its parent's end unless the span is detached."""
    end_us = min(span.end_us, parent.end_us) if parent and span.kind not in DETACHED_KINDS else span.end_us
    return min(span.begin_us, end_us), end_us


def _length(periods: Iterable[Period]) -> int:
    return sum(end - begin for begin, end in periods)


def merge_summaries(parts: Iterable[TraceSummary]) -> list[TraceSummary]:
    """Merge the summaries of each trace's parts into the earliest one, its request. Return the most urgent first.

    The slowest step comes from the most notable part: a running one, else a slow one, else the request.
    """
    merged: dict[str, TraceSummary] = {}
    for part in sorted(parts, key=attrgetter("begin_us")):
        trace = merged.setdefault(part.id, part)
        if trace is part:
            continue
        if (part.running, part.slow) > (trace.running, trace.slow):
            trace.slowest = part.slowest
            trace.slowest_us = part.slowest_us
        trace.running = trace.running or part.running
        trace.slow = trace.slow or part.slow
        if is_failure(part.code):
            trace.code = part.code
        trace.details = part.details | trace.details
    return sorted(merged.values(), key=_urgency)


def _urgency(trace: TraceSummary) -> tuple[bool, bool, int]:
    """Return a sort key: running traces first, then slow or failed ones, and the newest first in each group."""
    return not trace.running, not (trace.slow or is_failure(trace.code)), -trace.begin_us
