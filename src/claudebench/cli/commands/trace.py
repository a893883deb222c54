"""`claudebench server trace`: what the servers did for a request, as a tree of timed steps."""

from __future__ import annotations

import re
import shutil
import sys
from time import time
from typing import TYPE_CHECKING, Any

import click
import msgspec

from claudebench.cli import output
from claudebench.cli.client import connect, select_workspace_of
from claudebench.cli.parsing.options import example, json_option, server_options
from claudebench.core.domains.traces.model import TraceList, TraceSummary, TraceTree
from claudebench.core.domains.traces.outline import describe_duration, outline
from claudebench.core.domains.traces.summary import describe_slowest, describe_summary, summarise_trace
from claudebench.core.domains.traces.time_axis import TimeAxis
from claudebench.core.log.position import POSITION_PATTERN
from claudebench.core.telemetry.timestamps import format_duration, format_latency
from claudebench.errors import NotFound

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from claudebench.cli.client import CommandReply, TerminalClient
    from claudebench.core.domains.traces.outline import TraceRow

BAR_WIDTH = 24
WIDTH = 120  # used when the output is not a terminal
DEPTH_MAX = 12  # deeper steps are not indented further
ROWS_MAX = 300
OTHERS_MAX = 5
ID_LENGTH = 12
EIGHTHS = "▏▎▍▌▋▊▉█"
COLUMNS = ("trace", "began", "workspace", "took", "request", "took longest")
TRACE_ID = re.compile(r"[0-9a-f]{6,32}")
SINGLE_SUBJECT = re.compile(rf"t-[0-9]+|toolu_\w+|{POSITION_PATTERN}")
"""A task, a tool call or an event. Its first trace is shown, while agents, sessions and commands get a list."""


@click.command(epilog=example("claudebench server trace t-403"))
@click.argument(
    "about",
    metavar="[ID]",
    default="",
    help="A trace, task, tool call, event, command, agent or session [default: all].",
)
@server_options
@json_option
def trace(about: str, url: str, workspace: str | None, token_file: Path | None, json: bool) -> None:
    """Show what happened to a request, and what it waited for.

    Without ID, it lists the latest requests of all workspaces: running, slow and failed ones first.
    """
    client = connect(url, workspace, token_file)
    has_workspace = workspace is not None
    # Ids of traces are unique, so they are searched in all workspaces unless the user selected one.
    if TRACE_ID.fullmatch(about):
        _show_trace(client.fetch(lambda server: server.trace.get(about, all_workspaces=not has_workspace)), json=json)
        return
    if about and not has_workspace and not SINGLE_SUBJECT.fullmatch(about):
        select_workspace_of(client, about)
    reply = client.fetch(lambda server: server.trace.list(about=about, all_workspaces=not (about or has_workspace)))
    listed = msgspec.convert(reply.json, TraceList)  # the server's own types, which the outline shares with it
    traces = listed.traces
    if about and not traces:
        where = f"workspace {client.workspace}" if client.workspace else "the default workspace"
        raise NotFound(f"no trace is about {about} in {where}; for another one, add --workspace NAME")
    if SINGLE_SUBJECT.fullmatch(about):
        _show_first_trace(client, about, traces, json=json)
    elif json:
        output.print_json(reply.json)
    else:
        print_traces(traces, listed.missing)


def _show_first_trace(client: TerminalClient, about: str, traces: list[TraceSummary], *, json: bool) -> None:
    """Show the oldest of the traces about a subject, and list a few of the others."""
    # A waiting claim begins before the creation of the task that it gets.
    first, *others = sorted(traces, key=lambda trace: (trace.name == "task.claim", trace.begin_us))
    _show_trace(
        client.fetch(lambda server: server.trace.get(first.id, around=f"{first.begin_us // 1000}-0")), json=json
    )
    if json:
        return
    for other in others[:OTHERS_MAX]:
        what = " · ".join(describe_summary(other))
        command = f"claudebench server trace {other.id[:ID_LENGTH]} --workspace {other.workspace}"
        output.print_note(f"also about {about}: {command}  ({what})")


def _show_trace(reply: CommandReply[Any], *, json: bool) -> None:
    """Print the steps in a reply of `trace.get` as a timeline or as JSON."""
    if json:
        output.print_json(reply.json)
        return
    tree = msgspec.json.decode(msgspec.json.encode(reply.json), type=TraceTree)
    output.print_text("\n".join(format_trace(tree)))
    if not tree.spans:
        output.print_note("the servers no longer have the steps of this request, only its events")
    print_missing(tree.missing)


def print_traces(traces: list[TraceSummary], missing: list[str]) -> None:
    if traces:
        output.print_table(COLUMNS, map(_trace_row, traces))
        output.print_note("to show the steps of one: claudebench server trace ID")
    else:
        output.print_note("there are no traces yet; each request creates one, unless the setting tracing is off")
    print_missing(missing)


def _trace_row(trace: TraceSummary) -> tuple[str, ...]:
    took = format_latency(trace.duration_us) if trace.slowest else ""
    return (
        trace.id[:ID_LENGTH],
        _age(trace.begin_us),
        trace.workspace,
        f"running, {took}" if trace.running else took,
        " · ".join(describe_summary(trace)),
        describe_slowest(trace),
    )


def _age(begin_us: int) -> str:
    return f"{format_duration(time() * 1000 - begin_us / 1000)} ago"


def print_missing(servers: list[str]) -> None:
    if servers:
        output.print_note(
            f"steps can be missing, because {len(servers)} of the servers did not reply: {', '.join(servers)}"
        )


def format_trace(trace: TraceTree) -> Iterator[str]:
    """Yield the lines of a trace: a title, and a line for each step with its place in time.

    The time axis compresses long pauses. A line such as `5 s later:` marks each of them.
    """
    rows = outline(trace)
    width = shutil.get_terminal_size((WIDTH, 0)).columns if sys.stdout.isatty() else WIDTH
    axis = TimeAxis((row.begin_us, row.end_us) for row in rows)
    servers = list(dict.fromkeys(span.server for span in trace.spans))
    summary = summarise_trace(trace)
    took = [describe_duration(summary, rows)] if trace.spans else []
    yield " · ".join((trace.id, *describe_summary(summary), _age(summary.begin_us), *took))
    pauses = axis.pauses()
    for row in rows[:ROWS_MAX]:
        if paused_us := pauses.pop(row.begin_us, 0):
            yield f"{'':11}{format_latency(paused_us)} later:"
        yield _format_row(row, axis, servers, width).rstrip()
    if len(rows) > ROWS_MAX:
        yield f"{len(rows) - ROWS_MAX:,} more steps are not shown; --json prints them"
    if trace.dropped:
        yield f"{trace.dropped:,} steps were not recorded, because there were too many"


def _format_row(row: TraceRow, axis: TimeAxis, servers: list[str], width: int) -> str:
    """Format one step of a trace: its duration, its indented description, and its bar on the time axis."""
    step = row.first
    took = "" if step.kind == "event" else format_latency(row.end_us - row.begin_us)
    where = f"(server {servers.index(step.server) + 1})" if step.server and step.server != servers[0] else ""
    text = " ".join(filter(None, (step.name, row.text, where)))
    line = output.format_cell(f"{'  ' * min(row.depth, DEPTH_MAX)}{step.kind:<10} {text}")
    text_width = width - BAR_WIDTH - 12  # 9 columns for the duration, and 3 spaces
    bar = _bar(axis.place(row.begin_us), axis.place(row.end_us))
    return f"{took:>9}  {line[:text_width]:<{text_width}} {bar}"


def _bar(begin: float, end: float) -> str:
    """Draw a bar between two positions on the time axis (0 to 1). It is at least an eighth of a character wide."""
    indent = min(int(begin * BAR_WIDTH), BAR_WIDTH - 1)
    length_in_eighths = round((end - begin) * BAR_WIDTH * 8) or 1
    full_blocks, eighths = divmod(length_in_eighths, 8)
    partial_block = EIGHTHS[eighths - 1] if eighths else ""
    return " " * indent + EIGHTHS[-1] * full_blocks + partial_block
