"""The pages of traces: a list of the latest ones, and the steps of one trace on a time axis."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, NamedTuple

from claudebench.core.domains.traces import traces as trace_commands
from claudebench.core.domains.traces.model import GetTrace, ListTraces
from claudebench.core.domains.traces.outline import describe_duration, outline
from claudebench.core.domains.traces.summary import describe_slowest, describe_summary, summarise_trace
from claudebench.core.domains.traces.time_axis import TimeAxis
from claudebench.core.telemetry.timestamps import format_latency
from claudebench.core.telemetry.tracing import is_failure
from claudebench.errors import NotFound
from claudebench.server.dashboard.charts import step_bar
from claudebench.server.dashboard.page import PageContent

if TYPE_CHECKING:
    from markupsafe import Markup

    from claudebench.core.domains.traces.model import TraceTree
    from claudebench.core.domains.traces.outline import TraceRow
    from claudebench.server.dashboard.page import PageRequest

TRACE_ID = re.compile(r"[0-9a-f]{32}")
LIST_MAX = 100
ROWS_MAX = 500
MORE_WITHIN_MS = 10_000
"""The time after which nothing new is expected in a trace."""


class StepRow(NamedTuple):
    """A step of a trace as a row. `server` is '' for the trace's first server. `later_us` is the pause before it."""

    row: TraceRow
    server: str
    url: str
    took: str
    later_us: int
    bar: Markup


async def read_traces(page: PageRequest) -> PageContent:
    """Return the page `/traces`, or one trace's page: `/traces/ID`."""
    match page.path.split("/")[2:]:
        case [id_] if TRACE_ID.fullmatch(id_):
            return await _read_trace(page, id_)
        case [_, *_]:
            raise NotFound(f"there is no page at {page.path[:100]}")
    about = page.query.get("about", "").strip()[:256]
    reply = await page.read(
        trace_commands.list_, ListTraces(all_workspaces=page.covers_all, about=about, limit=LIST_MAX)
    )
    values = {
        "about": about,
        "traces": reply.traces,
        "describe": describe_summary,
        "describe_slowest": describe_slowest,
        "has_failed": is_failure,
    }
    return PageContent("traces.html", "Traces", values)


async def _read_trace(page: PageRequest, id_: str) -> PageContent:
    """Return one trace's page. The trace counts as complete when no step has run for `MORE_WITHIN_MS`."""
    trace = await page.read(
        trace_commands.get, GetTrace(all_workspaces=page.covers_all, id=id_, around=page.query.get("around", ""))
    )
    summary = summarise_trace(trace)
    rows = outline(trace)
    ended_ms = max(row.end_us for row in rows) // 1000
    values = {
        "is_complete": bool(trace.spans) and not summary.running and page.now_ms - ended_ms > MORE_WITHIN_MS,
        "trace": trace,
        "summary": summary,
        "texts": describe_summary(summary),
        "slowest": describe_slowest(summary),
        "took": describe_duration(summary, rows),
        "rows": _step_rows(page, trace, rows[:ROWS_MAX]),
        "left_out": max(0, len(rows) - ROWS_MAX),
    }
    return PageContent("trace.html", f"Trace {id_[:12]}", values)


def _step_rows(page: PageRequest, trace: TraceTree, rows: list[TraceRow]) -> list[StepRow]:
    """Return a table row for each step, with its bar on the common time axis. Events link to their page."""
    axis = TimeAxis((row.begin_us, row.end_us) for row in rows)
    pauses = axis.pauses()
    servers = list(dict.fromkeys(span.server for span in trace.spans))
    step_rows = []
    for row in rows:
        step = row.first
        is_event = row.first.kind == "event"
        is_elsewhere = step.server and step.server != servers[0]
        step_rows.append(
            StepRow(
                row,
                server=f"server {servers.index(step.server) + 1}" if is_elsewhere else "",
                # An event's step has the id `WORKSPACE POSITION`.
                url=f"{page.root}/events/{step.id.replace(' ', '/')}" if is_event else "",
                took="" if is_event else format_latency(row.end_us - row.begin_us),
                later_us=pauses.pop(row.begin_us, 0),
                bar=step_bar(axis.place(row.begin_us), axis.place(row.end_us), step.kind, has_failed=row.has_failed),
            )
        )
    return step_rows
