"""`trace.*`: reads the spans of a trace from the memory of all servers, and its events from the log.

A *span* is one timed step. A *part* of a trace has the spans of one request, delivery or background job on one server.
"""

from __future__ import annotations

import asyncio
import re
from collections import defaultdict
from dataclasses import dataclass
from itertools import islice
from time import perf_counter_ns
from typing import TYPE_CHECKING

import msgspec

from claudebench.base.identity import OWN_AGENT
from claudebench.core.domains.traces import model
from claudebench.core.domains.traces.model import TraceEvent, TraceList, TraceSpan, TraceSummary, TraceTree
from claudebench.core.domains.traces.summary import (
    merge_summaries,
    summarise_events,
    summarise_spans,
    trace_id_of,
)
from claudebench.core.domains.traces.time_axis import merge_periods
from claudebench.core.log.position import POSITION_PATTERN, parse_position
from claudebench.core.log.stream import EventSearch
from claudebench.core.patterns.label import Consistency, Pattern
from claudebench.core.rpc.command import handler
from claudebench.core.rpc.command_docs import CommandDocs, Example
from claudebench.core.rpc.context import Context
from claudebench.core.telemetry.tracing import clock_offset_ns
from claudebench.errors import InvalidParams, NotFound, Unauthorized

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterable, Sequence

    from claudebench.core.cluster.servers import Servers
    from claudebench.core.domains.traces.time_axis import Period
    from claudebench.core.log.event import Event
    from claudebench.core.log.stream import EventLog
    from claudebench.core.store.workspaces import Workspaces
    from claudebench.core.telemetry.tracing import Span, TracePart, Tracer

PARTS_MAX = 20
ID_LENGTH_MIN = 6  # shorter texts are not the beginning of a trace id
SPANS_MAX = 2_000
"""The spans that a server returns for one trace. A client can continue one trace in any number of requests."""
READS_MAX = 10
"""Calls of the store for one request, in all workspaces together. Each reads about 2,000 events."""
EVENTS_MAX = 1_000
CLOCKS_DIFFER_MS = 1_000
"""The tolerated difference between a server's clock and the store's clock, from which log positions come."""
# The topics of requests between servers.
READ = "trace"
LIST = "traces"
TIMEOUT_S = 1.0
AROUND_US = 600_000_000  # how far before and after a known event the rest of its trace is searched
REASON = "each server answers for itself"
POLLS = frozenset({
    "agent.get_report", "agent.list_halts", "approval.list", "budget.check", "hook.idle", "lease.list",
    "member.get_own", "member.list", "problem.list", "session.list", "session.list_denied", "system.health",
    "system.heartbeat", "task.backlog", "task.claim", "task.list", "task.renew", "workspace.list", "change.heartbeat",
})  # fmt: skip
"""What the terminal screen, workers and idle agents repeat while nothing happens. Dashboard pages have no trace."""


class TraceQuery(msgspec.Struct, omit_defaults=True):
    """Selects one trace by its id or the first digits of it, or the traces of a list.

    `workspaces` is empty for all. `about` is the beginning of an id, the name of a span or a value in its details;
    traces in `ids` match too.
    """

    workspaces: list[str]
    id_prefix: str = ""
    ids: list[str] = []
    about: str = ""
    limit: int = 0


class PartSpans(msgspec.Struct):
    """The spans of one part of a trace. `dropped` is the number of those that are left out."""

    id: str
    spans: list[TraceSpan]
    dropped: int


_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(TraceQuery).decode
encode_query = _encode
decode_traces = msgspec.msgpack.Decoder(list[PartSpans]).decode
decode_summaries = msgspec.msgpack.Decoder(list[TraceSummary]).decode


@dataclass(frozen=True, slots=True)
class TraceMemory:
    """Serves the traces in this server's memory to all servers, itself included. Messages are MessagePack."""

    tracer: Tracer
    server: str

    async def read(self, request: bytes) -> bytes:
        """Return the parts of a trace, the oldest first."""
        query = _decode(request)
        parts = []
        spans_left = SPANS_MAX
        for part in sorted(self.tracer.find(query.id_prefix), key=_began_ns):
            if _is_in_workspaces(query, part):
                spans = [self._convert(span, part) for span in part.spans[:spans_left]]
                spans_left -= len(spans)
                parts.append(PartSpans(part.trace_id, spans, part.dropped + len(part.spans) - len(spans)))
        return _encode(parts)

    async def list(self, request: bytes) -> bytes:
        """Return summaries of the latest traces."""
        query = _decode(request)
        parts: dict[str, list[TracePart]] = defaultdict(list)
        matching: dict[str, None] = {}  # an ordered set of trace ids
        for part in self.tracer.latest():
            if _is_in_workspaces(query, part):
                parts[part.trace_id].append(part)
                if _matches(query, part):
                    matching[part.trace_id] = None
        chosen = (part for id_ in islice(matching, query.limit) for part in _limit(parts[id_]))
        return _encode(merge_summaries(map(self._summarise, chosen)))

    def _summarise(self, part: TracePart) -> TraceSummary:
        spans = [self._convert(span, part) for span in part.spans]
        return summarise_spans(part.trace_id, spans, is_slow=not part.is_running and part.is_slow)

    def _convert(self, span: Span, part: TracePart) -> TraceSpan:
        """Convert a span for a reply, from performance-counter nanoseconds to Unix microseconds."""
        return TraceSpan(
            id=span.span_id,
            kind=span.kind,
            name=span.name,
            server=self.server,
            workspace=part.workspace,
            # `part.clock_offset_ns` is 0 until the part ends, and `span.ended_ns` until the span ends.
            begin_us=(span.started_ns + (part.clock_offset_ns or clock_offset_ns())) // 1000,
            duration_us=((span.ended_ns or perf_counter_ns()) - span.started_ns) // 1000,
            parent=span.parent_id,
            running=not span.ended_ns,
            code=span.code,
            details=span.details or {},
        )


def _began_ns(part: TracePart) -> int:
    return part.spans[0].started_ns


def _limit(parts: list[TracePart]) -> list[TracePart]:
    """Return at most 20 parts of a trace: the first 19 in the list, and the oldest one, which is the request."""
    if len(parts) <= PARTS_MAX:
        return parts
    return [*parts[: PARTS_MAX - 1], min(parts, key=_began_ns)]


def _is_in_workspaces(query: TraceQuery, part: TracePart) -> bool:
    return not query.workspaces or part.workspace in query.workspaces


def _is_poll(part: TracePart) -> bool:
    """Return whether a part is routine polling: it was quick, did not fail, and claimed no task."""
    if part.command not in POLLS or part.is_slow or part.has_failed:
        return False
    return not any("claimed" in (span.details or {}) for span in part.spans)


def _matches(query: TraceQuery, part: TracePart) -> bool:
    """Return whether `trace.list` shows a part: if it matches `about`, or without `about` if it is no routine poll."""
    if part.command.startswith("trace."):  # a request that reads traces
        return False
    if not query.about:
        return not _is_poll(part)
    if part.trace_id in query.ids:
        return True
    if len(query.about) >= ID_LENGTH_MIN and part.trace_id.startswith(query.about):
        return True
    return any(query.about == span.name or query.about in (span.details or {}).values() for span in part.spans)


async def find_trace_events(
    log: EventLog, workspace: str, id_prefix: str, periods_us: Iterable[Period], reads: int
) -> list[Event]:
    """Return the events of a trace, oldest first.

    Args:
        log: the event log.
        workspace: the workspace of the events.
        id_prefix: the id of the trace, or its first digits.
        periods_us: the times in which the events can have been written. If empty, the newest events are searched.
        reads: the maximum number of calls of the store.
    """
    periods_ms = merge_periods(
        (max(0, begin // 1000 - CLOCKS_DIFFER_MS), end // 1000 + CLOCKS_DIFFER_MS) for begin, end in periods_us
    )
    words = (id_prefix,)
    searches = [EventSearch(after=f"{begin}-0", before=f"{end}-0", words=words) for begin, end in periods_ms]
    candidates = [event async for event in _search(log, workspace, searches or [EventSearch(words=words)], reads)]
    return [event for event in reversed(candidates) if trace_id_of(event).startswith(id_prefix)]


async def find_events_about(log: EventLog, workspace: str, about: str, reads: int) -> list[Event]:
    """Return the newest events that name a task, a tool call, an agent or a session, or the one at a position."""
    if re.match(POSITION_PATTERN, about):
        milliseconds, sequence = parse_position(about)
        page = await log.search(workspace, EventSearch(before=f"{milliseconds}-{sequence + 1}"), limit=1)
        return [event for event in page.events if event.id == about]
    whole_word = re.compile(rf"(?<![\w-]){re.escape(about)}(?![\w-])")
    return [
        event
        async for event in _search(log, workspace, [EventSearch(words=(about,))], reads)
        if whole_word.search(f"{event.subject} {event.actor} {event.session_id} {bytes(event.payload).decode()}")
    ]


async def _search(log: EventLog, workspace: str, searches: list[EventSearch], reads: int) -> AsyncIterator[Event]:
    """Yield the events of several searches, newest first. `reads` is the limit for all of them together."""
    reads_left = reads
    for search in reversed(searches):
        before = search.before
        while reads_left > 0:
            reads_left -= 1
            page_search = EventSearch(after=search.after, before=before, words=search.words)
            page = await log.search(workspace, page_search, EVENTS_MAX)
            for event in page.events:
                yield event
            if not page.has_more:
                break
            before = page.oldest


@dataclass(frozen=True, slots=True)
class TraceReader:
    """Assembles traces from the spans of all servers and the events in the log."""

    servers: Servers
    log: EventLog
    workspaces: Workspaces

    async def read(self, id_prefix: str, around: str, workspaces: list[str]) -> TraceTree | None:
        """Return a trace, or None if neither a server nor the event log has it.

        Args:
            id_prefix: the id of the trace, or its first digits.
            around: the position of one of its events, or ''. If no server has its spans, events are searched there.
            workspaces: those whose spans and events are returned, or none for all.

        Raises:
            InvalidParams: several traces have this prefix.
            ClaudeBenchError: the store did not reply.
        """
        query = TraceQuery(workspaces, id_prefix)
        replies = await self.servers.request(READ, encode_query(query), TIMEOUT_S)
        parts = [part for reply in replies.received.values() for part in decode_traces(reply)]
        spans = sorted((span for part in parts for span in part.spans), key=lambda span: span.begin_us)
        dropped = sum(part.dropped for part in parts)
        periods_us = _find_periods(spans, around, has_all=not dropped)
        names = list({span.workspace for span in spans} - {""}) or workspaces
        may_have_events = bool(periods_us) or not spans  # a trace that ran no script wrote no event
        events = await self._find_events(id_prefix, periods_us, names) if may_have_events else []
        ids = sorted({part.id for part in parts} | {trace_id_of(trace_event.event) for trace_event in events})
        if not ids:
            return None
        if len(ids) > 1:
            raise InvalidParams(f"{len(ids)} traces begin with {id_prefix}: add more digits, as in {ids[0][:16]}")
        return TraceTree(ids[0], spans, events, replies.missing, dropped)

    async def _find_events(self, id_prefix: str, periods_us: list[Period], workspaces: list[str]) -> list[TraceEvent]:
        """Search these workspaces for a trace's events. An empty list stands for all recently changed workspaces."""
        names = workspaces or await self.workspaces.recently_changed(OWN_AGENT)
        reads = _share_reads(names)
        per_workspace = await asyncio.gather(
            *(find_trace_events(self.log, name, id_prefix, periods_us, reads) for name in names)
        )
        return [TraceEvent(name, event) for name, events in zip(names, per_workspace, strict=True) for event in events]

    async def find(self, about: str, limit: int, workspaces: list[str]) -> TraceList:
        """Return the latest traces: running, slow and failed ones first.

        Args:
            about: a task, tool call, command, agent, session or position of an event; '' for all traces.
            limit: the maximum number of traces.
            workspaces: those to which the traces belong, or none for all.

        Raises:
            ClaudeBenchError: the store did not reply.
        """
        events = await self._find_events_about(about, workspaces) if about else {}
        query = TraceQuery(workspaces, ids=list(events)[:limit], about=about, limit=limit)
        replies = await self.servers.request(LIST, encode_query(query), TIMEOUT_S)
        parts = [part for reply in replies.received.values() for part in decode_summaries(reply)]
        ids_with_spans = {part.id for part in parts}
        parts += [summarise_events(events[id_]) for id_ in events if id_ not in ids_with_spans]
        return TraceList(merge_summaries(parts)[:limit], replies.missing)

    async def _find_events_about(self, about: str, workspaces: list[str]) -> dict[str, list[TraceEvent]]:
        """Return the events about something by the id of their trace, the newest first."""
        names = workspaces or await self.workspaces.recently_changed(OWN_AGENT)
        reads = _share_reads(names)
        per_workspace = await asyncio.gather(*(find_events_about(self.log, name, about, reads) for name in names))
        by_trace: dict[str, list[TraceEvent]] = {}
        for name, events in zip(names, per_workspace, strict=True):
            for event in events:
                if id_ := trace_id_of(event):
                    by_trace.setdefault(id_, []).append(TraceEvent(name, event))
        return by_trace


def _find_periods(spans: list[TraceSpan], around: str, *, has_all: bool) -> list[Period]:
    """Return when the events of a trace can have been written: while its scripts ran, or near the position `around`."""
    if around and not spans:
        at_ms, _ = parse_position(around)
        at_us = at_ms * 1000
        return [(at_us - AROUND_US, at_us + AROUND_US)]
    # If spans were dropped, any remaining span may have run a script.
    return [(span.begin_us, span.end_us) for span in spans if span.kind == "script" or not has_all]


def _share_reads(workspaces: Sequence[str]) -> int:
    """Return how often the log of each workspace may be read."""
    return max(1, READS_MAX // max(1, len(workspaces)))


@handler(
    "trace.get",
    right="read",
    consistency=Consistency.DERIVED,
    pattern=Pattern.DISTRIBUTED,
    pattern_reason=REASON,
    changes=False,
)
async def get(request: model.GetTrace, context: Context, reader: TraceReader) -> model.TraceTree:
    """Return what the servers did for a request, as timed spans, and the events that it caused."""
    trace = await reader.read(
        request.id, request.around, _select_workspaces(context, all_workspaces=request.all_workspaces)
    )
    if trace is None:
        raise NotFound(
            f"there is no trace {request.id}; servers keep the traces of quick requests only for a short time"
        )
    return trace


@handler(
    "trace.list",
    right="read",
    consistency=Consistency.DERIVED,
    pattern=Pattern.DISTRIBUTED,
    pattern_reason=REASON,
    changes=False,
)
async def list_(request: model.ListTraces, context: Context, reader: TraceReader) -> model.TraceList:
    """List the latest traces, running, slow and failed ones first, and the step of each that took longest."""
    return await reader.find(
        request.about, request.limit, _select_workspaces(context, all_workspaces=request.all_workspaces)
    )


def _select_workspaces(context: Context, *, all_workspaces: bool) -> list[str]:
    """Return the workspace of the caller, or all that it may use: an empty list if it is not limited."""
    if not all_workspaces:
        return [context.workspace]
    if context.caller.transport and not context.is_operator:  # the pages of the dashboard have no transport
        problem = "traces of all workspaces need the operator token; --workspace NAME selects one"
        raise Unauthorized(problem, reason="right", about="operator_token")
    return list(context.identity.workspaces)


COMMANDS = (get, list_)

_TRACE = "4bf92f3577b34da6a3ce929d0e0e4736"
_PARENT = f"00-{_TRACE}-00f067aa0ba902b7-01"
_BEGIN_US = 1_772_355_600_000_000
_CREATE = ("task.create", {"text": "Write the release notes"})
_CREATED = {
    "id": "1772355600000-0",
    "type": "task.created",
    "subject": "t-1",
    "payload": {"id": "t-1", "status": "pending", "priority": 50, "doc": {"text": "Write the release notes"}},
    "time": "2026-03-01T09:00:00.000Z",
    "traceparent": f"00-{_TRACE}-53995c3f42cd8ad8-01",
}
_SPAN = {"server": "04fee0dbae17d52e", "workspace": "default"}
_REQUEST = {"id": "53995c3f42cd8ad6", "parent": "00f067aa0ba902b7", "kind": "request", "name": "POST /rpc", **_SPAN}
_COMMAND = {"id": "53995c3f42cd8ad7", "parent": "53995c3f42cd8ad6", "kind": "command", "name": "task.create", **_SPAN}
_SCRIPT = {"id": "53995c3f42cd8ad8", "parent": "53995c3f42cd8ad7", "kind": "script", "name": "tasks.create", **_SPAN}

EXAMPLES = {
    "trace.get": CommandDocs(
        (
            Example(
                "a request that created a task",
                {"id": "4bf92f3577b3"},
                {
                    "id": _TRACE,
                    "spans": [
                        {**_REQUEST, "beginUs": _BEGIN_US, "durationUs": 1730},
                        {**_COMMAND, "beginUs": _BEGIN_US + 210, "durationUs": 1390},
                        {**_SCRIPT, "beginUs": _BEGIN_US + 680, "durationUs": 820},
                    ],
                    "events": [{"workspace": "default", "event": _CREATED}],
                },
                given=(_CREATE,),
                traceparent=_PARENT,
            ),
        ),
        errors=(NotFound, Unauthorized),
    ),
    "trace.list": CommandDocs(
        (
            Example(
                "the traces of a task",
                {"about": "t-1"},
                {
                    "traces": [
                        {
                            "id": _TRACE,
                            "name": "task.create",
                            "workspace": "default",
                            "beginUs": _BEGIN_US,
                            "durationUs": 1730,
                            "slowest": "script tasks.create",
                            "slowestUs": 820,
                        }
                    ]
                },
                given=(_CREATE,),
                traceparent=_PARENT,
            ),
        ),
        errors=(Unauthorized,),
    ),
}
