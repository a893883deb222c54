"""Prints the tables of the 2025 assessment with what it claimed and what was measured."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from rich.table import Table

from claudebench.bench.patterns.calls import CALL_ROWS
from claudebench.server.dashboard.pages.patterns import COMPONENTS, NAMES, PUBLISHED_MS
from claudebench.server.dashboard.pattern_figures import PATTERNS

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from rich.console import Console

    from claudebench.bench.patterns.results import PatternReport, PatternRun, RoleUsage
    from claudebench.server.dashboard.pattern_figures import StrategyFigures


class AssessmentClaim(NamedTuple):
    """What the assessment states about a pattern."""

    latency_ms: Sequence[float]
    operations_per_s: str
    usage: str


CLAIMED_LATENCY_MS = dict(zip(PATTERNS, PUBLISHED_MS, strict=True))
CLAIMS = {
    "centralized": AssessmentClaim(CLAIMED_LATENCY_MS["centralized"], "1,000-2,000", "60-80 %, 200-500 MB, low"),
    "distributed": AssessmentClaim(CLAIMED_LATENCY_MS["distributed"], "5,000-10,000", "30-50 %, 100-300 MB, high"),
    "hybrid": AssessmentClaim(CLAIMED_LATENCY_MS["hybrid"], "2,000-5,000", "40-60 %, 150-400 MB, medium"),
}
ROLES = ("servers", "store", "workers", "agents")
TEXT_COLUMNS = 2  # the first columns are aligned left, and the numbers after them right
EXPLANATION = """\
Single calls go to one server with its default settings, as JSON-RPC over HTTP. Each connection sends its next request
when it has checked the reply to the last one. Latency is the time until the caller has the reply. The rate includes the
wait for the SQL record, and the CPU time covers server, record, store and load. A: `task.create`, `task.update`,
`task.assign` and `task.complete` in turn. B: `fleet.report` on four peers and `system.quorum.vote` in turn; five votes
make a decision. C: `system.batch.process` runs `task.create` for each item, and as many calls of `event.emit` follow,
without subscribers. Each call has its own request, except for the items of a batch and the second row of B, which sends
JSON-RPC batches. Calls that share a request all have its latency.

In the other tables, all components use the strategy of the pattern. An operation is a tool call until the guard has
decided, a task until a worker has it, or an event until a subscriber has it. Latencies and resources: with {rate:g} of
each per second. Operations/s and their CPU time: with {callers} callers that never pause. 100 % of CPU is one core.
Subscribers run inside the servers."""


class ReportTable(NamedTuple):
    """A table of a report. A row whose first cell is not empty begins a section."""

    title: str
    columns: Sequence[str]
    rows: Sequence[Sequence[str]]


def print_report(report: PatternReport, console: Console) -> None:
    for content in create_tables(report):
        table = Table(title=content.title, title_justify="left")
        for number, column in enumerate(content.columns):
            table.add_column(column, justify="left" if number < TEXT_COLUMNS else "right")
        for row in content.rows:
            if row[0]:
                table.add_section()
            table.add_row(*row)
        console.print(table)
    console.print(explain(report), str(report.machine), sep="\n", highlight=False)


def explain(report: PatternReport) -> str:
    return EXPLANATION.format(rate=report.rate, callers=report.callers)


def create_tables(report: PatternReport) -> tuple[ReportTable, ...]:
    return (
        ReportTable(
            "Single calls",
            ("pattern", "", "connections", "p50 ms", "p95 ms", "p99 ms", "calls/s", "CPU µs each"),
            [*_call_rows(report)],
        ),
        ReportTable(
            "Latency and throughput of whole operations",
            ("pattern", "", "p50 ms", "p95 ms", "p99 ms", "operations/s", "CPU µs each"),
            [*_latency_rows(report)],
        ),
        ReportTable("Resources: CPU, memory, network", ("pattern", "", *ROLES), [*_usage_rows(report)]),
        ReportTable(
            "Components on several servers",
            ("pattern", "", "p50 / p99 ms", "recovery after a killed server", "faults"),
            [*_component_rows(report)],
        ),
    )


def _call_rows(report: PatternReport) -> Iterator[Sequence[str]]:
    """Yield for each pattern the assessment's claim, then the measurements of its single calls."""
    for pattern, claim in CLAIMS.items():
        yield _title(pattern), "claimed in 2025", "", *map(str, claim.latency_ms), claim.operations_per_s, ""
        for row, row_pattern in CALL_ROWS.items():
            if row_pattern != pattern:
                continue
            measured = report.calls[row.scenario]
            latencies = (format_ms(measured[name]) for name in ("p50Ms", "p95Ms", "p99Ms"))
            cpu_us = measured["serverUs"] + measured["storeUs"] + measured["loadUs"]
            yield "", row.name, str(row.connections), *latencies, f"{measured['rate']:,.0f}", f"{cpu_us:,.0f}"


def _latency_rows(report: PatternReport) -> Iterator[Sequence[str]]:
    for pattern, runs in _by_pattern(report):
        claim = CLAIMS[pattern]
        yield _title(pattern), "claimed in 2025", *map(str, claim.latency_ms), claim.operations_per_s, ""
        for run in runs:
            # `cpu_ms` is for 1,000 operations, so it equals the microseconds for one.
            costs = f"{run.operations_per_s:,.0f}", f"{run.cpu_ms:,.0f}"
            yield "", format_servers(run.servers), *map(format_ms, run.latency_ms), *costs


def _usage_rows(report: PatternReport) -> Iterator[Sequence[str]]:
    for pattern, runs in _by_pattern(report):
        yield _title(pattern), "claimed in 2025", CLAIMS[pattern].usage, "", "", ""
        for run in runs:
            yield "", format_servers(run.servers), *(format_usage(run.roles[role]) for role in ROLES)


def _component_rows(report: PatternReport) -> Iterator[Sequence[str]]:
    """Yield what the components do on several servers, one of which is killed."""
    for pattern, runs in _by_pattern(report):
        for name, figures in runs[-1].components.items():
            title = _title(pattern) if name == next(iter(COMPONENTS)) else ""
            latency = ""
            if figures.latency_ms:
                p50_ms, _, p99_ms = figures.latency_ms
                latency = f"{format_ms(p50_ms)} / {format_ms(p99_ms)}"
            yield title, COMPONENTS[name].title, latency, _format_recovery(figures), format_faults(figures)


def _by_pattern(report: PatternReport) -> Iterator[tuple[str, list[PatternRun]]]:
    for pattern in PATTERNS:
        yield pattern, [run for run in report.runs if run.pattern == pattern]


def _title(pattern: str) -> str:
    """Return a pattern's name with its letter in the assessment, such as `A centralized`."""
    index = PATTERNS.index(pattern)
    return f"{'ABC'[index]} {NAMES[index].lower()}"


def format_servers(count: int) -> str:
    return f"{count} server{'s' if count > 1 else ''}"


def format_ms(milliseconds: float) -> str:
    """Format a number with three significant digits, such as `0.512` or `1,230`."""
    rounded = float(f"{milliseconds:.3g}")
    return f"{rounded:,g}"


def format_usage(usage: RoleUsage) -> str:
    return f"{usage.cpu_percent:.0f} %, {usage.memory_mb:.0f} MB, {usage.network_kb_per_s:.0f} KB/s"


def _format_recovery(figures: StrategyFigures) -> str:
    return "" if figures.recovery_s is None else f"{figures.recovery_s:.1f} s"


def format_faults(figures: StrategyFigures) -> str:
    faults = {
        "lost": figures.lost,
        "twice": figures.repeated,
        "% over the limit": 100 * (figures.excess or 0),
    }
    return ", ".join(f"{value:g} {name}" for name, value in faults.items() if value) or "none"
