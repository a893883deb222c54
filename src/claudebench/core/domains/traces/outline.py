"""Arranges a trace as an indented outline, with each step below the one that caused it."""

from __future__ import annotations

from collections import defaultdict
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from claudebench.core.domains.traces.summary import describe_error
from claudebench.core.telemetry.timestamps import format_latency, unix_ms
from claudebench.core.telemetry.tracing import is_failure

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

    from claudebench.core.domains.traces.model import TraceEvent, TraceSpan, TraceSummary, TraceTree

LONG_US = 1_000_000
EQUAL_MAX = 3
"""If a step has more equal children than this, they are collapsed into one row."""
_SPAN_ID = slice(36, 52)  # in a `traceparent`


@dataclass(frozen=True, slots=True)
class TraceStep:
    """A span or an event. `server` is '' for an event, which has no duration either."""

    id: str
    parent: str
    kind: str
    name: str
    text: str
    begin_us: int
    end_us: int
    server: str = ""
    is_running: bool = False
    code: int = 0


@dataclass(frozen=True, slots=True)
class TraceRow:
    """One step, or more than `EQUAL_MAX` equal ones. `depth` is 0 for a step that no other one caused."""

    depth: int
    steps: list[TraceStep]

    @property
    def first(self) -> TraceStep:
        return self.steps[0]

    @property
    def begin_us(self) -> int:
        return self.first.begin_us

    @property
    def end_us(self) -> int:
        return max(step.end_us for step in self.steps)

    @property
    def has_failed(self) -> bool:
        return is_failure(self.first.code)

    @property
    def text(self) -> str:
        """What is known besides kind and name, such as the status of a response."""
        texts = [f"x {len(self.steps):,}"] if len(self.steps) > 1 else [self.first.text]
        if self.first.is_running:
            texts.append("still running")
        return ", ".join(filter(None, (*texts, describe_error(self.first.code))))


def describe_duration(summary: TraceSummary, rows: Sequence[TraceRow]) -> str:
    """Return the request's duration as text. Add the whole trace's duration if that is much longer."""
    total_us = max(row.end_us for row in rows) - summary.begin_us
    took = format_latency(summary.duration_us)
    is_longer = total_us > max(2 * summary.duration_us, LONG_US)
    return f"{took}, and {format_latency(total_us)} with all that followed" if is_longer else took


def outline(trace: TraceTree) -> list[TraceRow]:
    """Return a trace's rows in depth-first order. Siblings are ordered by their start time."""
    steps = {step.id: step for step in _read_steps(trace)}
    children: dict[str, list[TraceStep]] = defaultdict(list)
    for step in steps.values():
        children[step.parent if step.parent in steps else ""].append(step)
    rows = []
    stack = _group(depth=0, steps=children[""])
    while stack:
        row = stack.pop()
        rows.append(row)
        stack += _group(row.depth + 1, [child for step in row.steps for child in children[step.id]])
    return rows


def _group(depth: int, steps: Iterable[TraceStep]) -> list[TraceRow]:
    """Return the rows for sibling steps, with many equal steps collapsed. The latest row is first, to suit a stack."""
    equal: dict[Any, list[TraceStep]] = defaultdict(list)
    for step in sorted(steps, key=lambda step: step.begin_us):
        equal[step.kind, step.name, step.code, step.is_running, step.server].append(step)
    rows = []
    for group in equal.values():
        if len(group) > EQUAL_MAX:
            rows.append(TraceRow(depth, group))
        else:
            rows.extend(TraceRow(depth, [step]) for step in group)
    return sorted(rows, key=lambda row: row.begin_us, reverse=True)


def _read_steps(trace: TraceTree) -> Iterator[TraceStep]:
    """Yield a step for each span and event. A span that handles one of the events becomes that event's child."""
    spans = {span.id: span for span in trace.spans}
    events = {_event_key(trace_event.workspace, trace_event.event.id) for trace_event in trace.events}
    for span in trace.spans:
        event = _event_key(span.workspace, span.details.get("event", ""))
        yield TraceStep(
            id=span.id,
            parent=event if event in events else span.parent,
            kind=span.kind,
            name=span.label,
            text=_describe_span(span),
            begin_us=span.begin_us,
            end_us=span.end_us,
            server=span.server,
            is_running=span.running,
            code=span.code,
        )
    for trace_event in trace.events:
        yield _read_event(trace_event, spans)


def _read_event(trace_event: TraceEvent, spans: dict[str, TraceSpan]) -> TraceStep:
    """Return an event as a step below the script that wrote it, or else below the event that caused it."""
    event = trace_event.event
    at_us = unix_ms(event.time) * 1000
    script_span_id = event.traceparent[_SPAN_ID]
    parent = script_span_id if script_span_id in spans else _event_key(trace_event.workspace, event.causation_id)
    if parent in spans:
        # Keep the event within its span: the store's clock has only milliseconds, and can differ from the server's.
        at_us = min(max(at_us, spans[parent].begin_us), spans[parent].end_us)
    id_ = _event_key(trace_event.workspace, event.id)
    return TraceStep(id_, parent, "event", event.type, _describe_event(trace_event), at_us, at_us)


def _event_key(workspace: str, position: str) -> str:
    return f"{workspace} {position}"


def _describe_span(span: TraceSpan) -> str:
    """Return a short note on a span: a subscriber's attempt if it is a retry, a webhook's HTTP status, or ''."""
    details = span.details
    match span.kind:
        case "subscriber":
            return f"attempt {details['attempt']}" if details.get("attempt", 1) > 1 else ""
        case "webhook":
            return str(details.get("status", ""))
    return ""


def _describe_event(trace_event: TraceEvent) -> str:
    if trace_event.event.type == "hook.decided":
        call = trace_event.event.data
        return f"{call['decision']}: {call['reason']}" if call["reason"] else call["decision"]
    return "" if trace_event.event.subject == "-" else trace_event.event.subject
