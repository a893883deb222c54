"""Traces: what this server does for a request, as a tree of timed spans.

`Tracer.begin` begins a part of a trace: a request, the delivery of an event, or work that a request left behind. Code
that runs for it adds spans with `begin_span`, which does nothing outside a trace. A part is complete when its last span
has ended, and does not change after that: a task that outlives its request adds nothing to it.

Identifiers follow W3C Trace Context, so a part continues the trace of a client, and events continue the trace of
the request that caused them.
"""

from __future__ import annotations

from collections import defaultdict, deque
from functools import lru_cache, partial
from itertools import chain
from math import ceil
from random import getrandbits
from time import perf_counter_ns, time_ns
from typing import TYPE_CHECKING, Any, Literal, NamedTuple, Self

import msgspec

from claudebench.base.trace_context import TRACEPARENT
from claudebench.core.telemetry.pauses import STALL_NS
from claudebench.core.telemetry.waits import SPAN
from claudebench.errors import ERRORS_BY_CODE, ClaudeBenchError, Internal

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from contextvars import ContextVar
    from types import TracebackType

    from claudebench.core.telemetry.pauses import EventLoopMonitor

CURRENT_SPAN: ContextVar[Span | None] = SPAN
SpanKind = Literal["request", "command", "script", "subscriber", "webhook", "wait", "background"]
SPANS_PER_TRACE_MAX = 1_000
QUICK_SPANS_MAX = 12_000
SLOW_SPANS_MAX = 7_000  # of slow and failed traces, which would soon be lost among the quick ones
REFUSED_SPANS_MAX = 1_000  # of requests without a command, which anybody can send
SLOW_NS = 250_000_000
WAIT_NS_MIN = 1_000_000  # shorter waits leave no span
NAME_MAX = 100
DETAILED_EVERY_NS = 20_000_000  # for each command: 50 traces a second with all steps
DETAILED_AT_ONCE = 500  # the size of the token bucket

KEPT_SHARE = 0.95  # of the traces, if there are too many


class TraceParent(NamedTuple):
    """The span of another process, or of an earlier request, that caused a trace."""

    trace_id: str
    span_id: int
    is_sampled: bool


@lru_cache(maxsize=1)  # `begin_command` and `Tracer.begin` parse the same text
def parse_traceparent(text: str) -> TraceParent | None:
    """Parse the header `traceparent` of W3C Trace Context; return None if it is invalid."""
    match = TRACEPARENT.match(text)
    if not match:
        return None
    trace_id = match[1]
    span_id = int(match[2], 16)
    flags = int(match[3], 16)
    return TraceParent(trace_id, span_id, is_sampled=bool(flags & 1))


def clock_offset_ns() -> int:
    """Return the difference between Unix time and `perf_counter_ns`, which changes while a computer sleeps."""
    return time_ns() - perf_counter_ns()


def is_failure(code: int) -> bool:
    """Return whether an error code means that the server failed. A refused request is no failure."""
    error = ERRORS_BY_CODE.get(code)
    return error is not None and error.status >= Internal.status


class TracePart(msgspec.Struct, eq=False):
    """One part of a trace: the spans of a request or delivery on this server, in the order in which they began.

    The first span is the root. `command` is the first command, or the kind of the root. `workspace` is empty for a
    refused request. `has_failed` is set if the server failed in a span; a refusal, such as for an unknown task, is
    no failure. `waited_ns` is the time for which the caller wanted to wait, such as for a task.

    Without `is_detailed`, a part has only its root and its waits, and is kept only if it was slow or has failed.
    `clock_offset_ns` turns the times of its spans into Unix time. It is 0 while the part runs.
    """

    tracer: Tracer
    trace_id: str
    command: str
    workspace: str
    is_sampled: bool
    last_id: int  # the span id that was issued last
    is_detailed: bool = True
    spans: list[Span] = []
    open_spans: int = 0
    dropped: int = 0
    has_failed: bool = False
    waited_ns: int = 0
    clock_offset_ns: int = 0

    @property
    def is_running(self) -> bool:
        return self.open_spans > 0

    @property
    def is_slow(self) -> bool:
        """Whether it took more than 250 ms, not counting what the caller wanted to wait for."""
        root = self.spans[0]
        return root.ended_ns - root.started_ns - self.waited_ns > SLOW_NS

    def next_span(self) -> tuple[int, str]:
        """Return the id of a span that will begin soon, and its `traceparent`."""
        self.last_id += 1
        return self.last_id, self.traceparent(self.last_id)

    def traceparent(self, span_id: int) -> str:
        return f"00-{self.trace_id}-{span_id.to_bytes(8).hex()}-{'01' if self.is_sampled else '00'}"

    def begin_span(self, kind: SpanKind, name: str, parent: int, id_: int = 0) -> Span:
        """Begin a span, with a new id unless `next_span` reserved `id_`. Above the limit, it runs but is not kept."""
        if not id_:
            self.last_id += 1
            id_ = self.last_id
        span = Span(self, kind, name, parent, id_, perf_counter_ns())
        self.open_spans += 1
        if len(self.spans) < SPANS_PER_TRACE_MAX:
            self.spans.append(span)
        else:
            self.dropped += 1
        return span

    def add_ended(self, kind: SpanKind, name: str, parent: int, begin_ns: int, end_ns: int) -> None:
        """Add a step that is over."""
        span = self.begin_span(kind, name, parent)
        span.started_ns = begin_ns
        span.ended_ns = end_ns
        self.open_spans -= 1

    def follow(self, parent: TraceParent) -> None:
        """Make this a part of another trace. Nothing may have been sent under its old id."""
        self.trace_id = parent.trace_id
        self.spans[0].parent = parent.span_id
        self.is_sampled = self.tracer.is_sampled(parent.trace_id, parent)


class Span(msgspec.Struct, eq=False):
    """A timed step. `ended_ns` is 0 while it runs; `code` is its error code, or 0; `parent` is 0 without one.

    `trace`, `trace_id` and `traceparent` exist until the trace is complete.
    """

    trace: TracePart
    kind: SpanKind
    name: str
    parent: int
    id: int
    started_ns: int
    ended_ns: int = 0
    code: int = 0
    details: dict[str, Any] | None = None
    token: Any = None  # of the context in which the span is the current one

    @property
    def span_id(self) -> str:
        return f"{self.id:016x}"

    @property
    def parent_id(self) -> str:
        return f"{self.parent:016x}" if self.parent else ""

    @property
    def trace_id(self) -> str:
        return self.trace.trace_id

    @property
    def traceparent(self) -> str:
        return self.trace.traceparent(self.id)

    def add(self, **details: Any) -> None:
        """Add details: identifiers, numbers and short texts without secrets."""
        self.details = {**self.details, **details} if self.details else details

    def add_wait(self, name: str, begin_ns: int, end_ns: int) -> None:
        """Add a wait that is over, if it took at least 1 ms."""
        if end_ns - begin_ns >= WAIT_NS_MIN and not self.ended_ns:
            self.trace.add_ended("wait", name, self.id, begin_ns, end_ns)

    def fail(self, code: int) -> None:
        """Set the span's error code. Mark the trace as failed if that is a server failure, not a refusal."""
        self.code = code
        self.trace.has_failed = self.trace.has_failed or is_failure(code)

    def end(self, code: int = 0) -> None:
        """End the span, and complete its part of the trace if no other span is open. Further calls have no effect."""
        if self.ended_ns:
            return
        self.ended_ns = perf_counter_ns()
        trace = self.trace
        if code:
            self.fail(code)
        trace.open_spans -= 1
        if not trace.open_spans:
            trace.tracer.end(trace)

    def __enter__(self) -> Self:
        self.token = CURRENT_SPAN.set(self)
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        CURRENT_SPAN.reset(self.token)
        self.token = None
        self.end(_error_code(error) if error else 0)


def _error_code(error: BaseException) -> int:
    if isinstance(error, ClaudeBenchError):
        return error.code
    return Internal.code if isinstance(error, Exception) else 0


class NoSpan:
    """A span that does nothing, for code that runs outside a trace."""

    __slots__ = ()
    span_id = ""
    trace_id = ""
    traceparent = ""

    def add(self, **details: Any) -> None: ...

    def add_wait(self, name: str, begin_ns: int, end_ns: int) -> None: ...

    def fail(self, code: int) -> None: ...

    def end(self, code: int = 0) -> None: ...

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None: ...


NO_SPAN = NoSpan()


def current_span() -> Span | None:
    """Return the span for which the calling code runs, or None outside a trace and after the end of the span."""
    span = CURRENT_SPAN.get()
    return None if span is None or span.ended_ns else span


def begin_span(kind: SpanKind, name: str, id_: int = 0) -> Span | NoSpan:
    """Begin a span below the current one. The caller must end it, best with a `with` statement."""
    parent = CURRENT_SPAN.get()
    if parent is None or parent.ended_ns or not (parent.trace.is_detailed or kind == "wait"):
        return NO_SPAN
    return parent.trace.begin_span(kind, name, parent.id, id_)


def record_error(code: int) -> None:
    """Give the current span the error code that its response contains. Other errors reach the span as exceptions."""
    if span := current_span():
        span.code = code


def record_failure(code: int) -> None:
    """Keep the trace of the current span if the server failed in a command that has no span of its own."""
    span = current_span()
    if span and not span.trace.is_detailed and is_failure(code):
        span.fail(code)


def begin_command(name: str, workspace: str, traceparent: str, *, is_only: bool) -> Span | NoSpan:
    """Begin the span of a command.

    It is a child of the current span, unless its message names another trace or it runs in another workspace. With
    `is_only`, the request has no other message, so the whole request continues the trace that the message names.
    """
    span = current_span()
    if span is None:
        return NO_SPAN
    trace = span.trace
    is_first = not trace.workspace  # the request's first command sets the workspace
    names_other_trace = traceparent and trace.trace_id not in traceparent
    parent = parse_traceparent(traceparent) if names_other_trace else None
    if parent:
        if not (is_only and is_first):
            return trace.tracer.begin("command", name, traceparent, workspace)
        trace.follow(parent)
    if is_first:
        trace.workspace = workspace
        trace.command = name
        trace.is_detailed = trace.tracer.wants_details(name)
    elif trace.workspace != workspace:
        return trace.tracer.begin("command", name, span.traceparent, workspace)
    elif trace.is_detailed and not is_only:
        trace.tracer.count_details(trace.command)  # each call of a batch costs as much as a request
    return trace.begin_span("command", name, span.id) if trace.is_detailed else NO_SPAN


def defer_span(kind: SpanKind, name: str) -> Callable[[], Span | NoSpan]:
    """Return a function that begins a span for work which the current request causes, but does not wait for."""
    span = current_span()
    if span is None or not span.trace.is_detailed:
        return lambda: NO_SPAN
    return partial(span.trace.tracer.begin, kind, name, span.traceparent, span.trace.workspace)


class TraceBuffer:
    """The latest traces of one class, which have about `spans_max` spans together.

    If there are more, the oldest traces of the most frequent command are dropped, so that heartbeats displace only each
    other.
    """

    def __init__(self, spans_max: int) -> None:
        self._spans_max = spans_max
        self._traces: defaultdict[str, deque[TracePart]] = defaultdict(deque)  # by command
        self._span_counts: defaultdict[str, int] = defaultdict(int)
        self._span_count = 0

    def __iter__(self) -> Iterator[TracePart]:
        """Yield the traces, the newest first."""
        return iter(sorted(chain(*self._traces.values()), key=lambda trace: -trace.spans[0].started_ns))

    def add(self, trace: TracePart) -> None:
        count = len(trace.spans)
        self._traces[trace.command].append(trace)
        self._span_counts[trace.command] += count
        self._span_count += count
        if self._span_count > self._spans_max:
            self._drop_oldest()

    def _drop_oldest(self) -> None:
        """Drop many traces at once, because it takes time to find the most frequent command."""
        limit = self._spans_max * KEPT_SHARE
        while self._span_count > limit:
            name = max(self._span_counts, key=self._span_counts.__getitem__)
            traces = self._traces[name]
            for _ in range(ceil(len(traces) * (1 - KEPT_SHARE))):
                count = len(traces.popleft().spans)
                self._span_counts[name] -= count
                self._span_count -= count


class Tracer:
    """Keeps the running and the latest traces of this server.

    `on_end` is called with each part of a trace when it is complete. `sample` decides whether a new part is exported,
    from the id of the trace and the decision of its parent, if any.
    """

    def __init__(self, event_loop: EventLoopMonitor | None = None, *, is_on: bool = True) -> None:
        self.is_on = is_on
        self._event_loop = event_loop
        self.on_end: Callable[[TracePart], None] | None = None
        self.sample: Callable[[str, bool | None], bool] | None = None
        self.dropped_spans = 0  # of parts with too many spans
        self._running: dict[TracePart, None] = {}
        self._next_detailed_ns: dict[str, int] = {}  # by command
        self._quick = TraceBuffer(QUICK_SPANS_MAX)
        self._slow = TraceBuffer(SLOW_SPANS_MAX)
        self._refused = TraceBuffer(REFUSED_SPANS_MAX)

    def begin(self, kind: SpanKind, name: str, traceparent: str = "", workspace: str = "") -> Span | NoSpan:
        """Begin a part of the trace in `traceparent`, or of a new trace."""
        if not self.is_on:
            return NO_SPAN
        parent = parse_traceparent(traceparent) if traceparent else None
        trace_id = parent.trace_id if parent else getrandbits(128).to_bytes(16).hex()
        command = name if kind == "command" else kind
        is_sampled = self.is_sampled(trace_id, parent) if parent or self.sample else True
        is_detailed = not workspace or self.wants_details(command)
        trace = TracePart(self, trace_id, command, workspace, is_sampled, getrandbits(63), is_detailed)
        self._running[trace] = None
        return trace.begin_span(kind, name[:NAME_MAX], parent.span_id if parent else 0)

    def wants_details(self, command: str) -> bool:
        """Return whether to record a new trace's steps, and if so count it. Each command may record 50 traces a second.

        A busy server would need a tenth of its time to record them all, and could keep them only for some seconds.
        """
        # Each command has a token bucket: it holds DETAILED_AT_ONCE tokens and gains one every DETAILED_EVERY_NS.
        # `next_ns` is the time at which it is full again. If that is more than a whole refill away, it is empty.
        # `on_end` is the exporter's callback. While it is set, traces are exported and there is no limit.
        next_ns = self._next_detailed_ns.get(command, 0)
        if next_ns > perf_counter_ns() + DETAILED_EVERY_NS * DETAILED_AT_ONCE and not self.on_end:
            return False
        self.count_details(command)
        return True

    def count_details(self, command: str) -> None:
        """Take a token from the bucket of a command, even if it is empty."""
        next_ns = max(self._next_detailed_ns.get(command, 0), perf_counter_ns())
        self._next_detailed_ns[command] = next_ns + DETAILED_EVERY_NS

    def is_sampled(self, trace_id: str, parent: TraceParent | None) -> bool:
        """Whether a part is exported. Other programs that continue it receive the decision."""
        if self.sample:
            return self.sample(trace_id, parent.is_sampled if parent else None)
        return parent is None or parent.is_sampled

    def end(self, trace: TracePart) -> None:
        """Put a complete part into the buffer for refused, slow or quick traces, and pass it to `on_end`.

        A part without details is discarded, unless it was slow or has failed.
        """
        del self._running[trace]
        is_slow = trace.is_slow
        if not (trace.is_detailed or is_slow or trace.has_failed):
            trace.spans.clear()  # breaks the reference cycle
            return
        self._complete(trace)
        for span in trace.spans:
            del span.trace  # a cycle would stay in memory until the next full garbage collection, for hours
        if not trace.workspace:
            self._refused.add(trace)
        elif trace.has_failed or is_slow:
            self._slow.add(trace)
        else:
            self._quick.add(trace)
        if self.on_end:
            self.on_end(trace)

    def _complete(self, trace: TracePart) -> None:
        """Finish a trace: set its clock offset, and add spans for an unrecorded command and for event loop stalls."""
        trace.clock_offset_ns = clock_offset_ns()
        self.dropped_spans += trace.dropped
        root = trace.spans[0]
        if not trace.is_detailed and root.name != trace.command:
            trace.add_ended("command", trace.command, root.id, root.started_ns, root.ended_ns)
        if self._event_loop and root.ended_ns - root.started_ns > STALL_NS:
            for stall in self._event_loop.find_stalls(root.started_ns, root.ended_ns):
                trace.add_ended("wait", "event loop", root.id, stall.begin_ns, stall.end_ns)

    def find(self, id_prefix: str) -> Iterator[TracePart]:
        """Yield the parts of all traces whose id has this prefix."""
        return (trace for trace in self.latest() if trace.trace_id.startswith(id_prefix))

    def latest(self) -> Iterator[TracePart]:
        """Yield all parts: running, slow and failed, quick, and refused ones, each class with the newest first."""
        buffers = (self._slow, self._quick, self._refused)
        return chain(reversed(self._running), *buffers)


NO_TRACER = Tracer(is_on=False)
