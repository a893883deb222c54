"""Writes the figures in `benchmarks/results` into the README and the documentation.

`benchmarks/README.md` lists the commands that update the results. In a page that is written by hand, an HTML comment
marks what is replaced: the rest of a table cell, or with `measured:` the table that follows.
"""

from __future__ import annotations

import re
from collections import Counter
from functools import partial
from itertools import chain
from operator import le
from pathlib import Path
from typing import TYPE_CHECKING, Any

import msgspec

from claudebench.bench.machine import Machine
from claudebench.bench.patterns.calls import CALL_ROWS
from claudebench.bench.patterns.results import load_report
from claudebench.bench.patterns.run import select_figures
from claudebench.bench.patterns.tables import CLAIMS, create_tables, explain, format_faults, format_ms, format_usage
from claudebench.bench.recovery import RecoveryReport
from claudebench.bench.run import COLUMNS, format_row
from claudebench.cli.commands.drill import COMPARISON_COLUMNS, FAULT_COLUMNS, format_fault
from claudebench.server.app import COMMANDS
from claudebench.server.dashboard.pattern_figures import FILE_NAME, PATTERNS

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

    from claudebench.bench.patterns.results import PatternReport

Json = dict[str, Any]
ROOT = Path(__file__).parent.parent
RESULTS = ROOT / "benchmarks" / "results"
README = ROOT / "README.md"
ASSESSMENT = ROOT / "docs" / "assessment.md"
EVIDENCE = ROOT / "docs" / "reference" / "assessment-evidence.md"
ADDED = ("metrics_percent", "tracing_percent")
FIGURE = re.compile(r"<!-- (.+?) --> .*?(?= \|$)", re.MULTILINE)
TABLE = re.compile(r"<!-- measured: (\w+) -->\n\n(?:\|.*\n)+")
PATTERN_NAMES = {"centralized": "A, centralised", "distributed": "B, distributed", "hybrid": "C, hybrid"}
SINGLE_CALLS = {  # the name and scenario of each pattern's benchmark with one call in a request
    "centralized": ("task handlers", "task_handlers"),
    "distributed": ("gossip, quorum votes", "reports_and_votes"),
    "hybrid": ("batches, events", "item_and_event"),
}
PAGE = """\
# Measurements

<!-- Generated from `benchmarks/results` by `python scripts/reference.py`. Do not edit. -->

These are the latest benchmark results. The benchmarks verify every reply. Absolute numbers depend on the machine, so
compare ratios when you run the same commands on yours. [Performance](../explanation/performance.md) explains the
results. Figures marked *claimed* come from the [2025 assessment](../assessment.md).

## Commands

`claudebench bench` measures the throughput and latency of individual commands. Rates and CPU times include waiting for
the [SQL record](../explanation/record.md) to catch up.

- *Ratio* is a row's rate divided by the first row's in the same round. Each column is the median of the rounds. The
  first row is the baseline: the store (Valkey or Redis) runs a script with no server involved.
- *Server* and *store* are the CPU time that each spends on one request, summed over its processes.
- *Floor* means that a result meets the minimum requirement. *Goal* means that it also meets the higher target.

{commands}

## Patterns

`claudebench bench patterns` compares the [centralized, distributed and hybrid patterns](../explanation/patterns.md).
It first measures the individual calls that the assessment gives as examples of each pattern. It then runs the same
end-to-end workload once per pattern, with event delivery, scheduling and resilience all set to that pattern.

{patterns}

## Failures

`claudebench bench recovery` makes one process fail at a time while workers run tasks on three servers. Times are
medians, with the longest time in brackets.

{recovery}

## Traces and metrics

`python -m benchmarks.server.tracing` measures the server's CPU time per request, and how much metrics and traces add.

{tracing}
"""


def page() -> str:
    """Return `docs/reference/measurements.md`."""
    commands = _read("commands")
    patterns = _patterns()
    recovery = _recovery()
    tracing = _read("tracing")
    tables = (f"{each.title}:\n\n{_table(each.columns, each.rows)}" for each in create_tables(patterns))
    costs = (
        (row["scenario"], f"{row['neither']['cpu_us']:.0f}", *(f"{row[name]:+.1f} %" for name in ADDED))
        for row in tracing["rows"]
    )
    return PAGE.format(
        commands=f"{_table(COLUMNS, map(format_row, commands['rows']))}\n\n"
        f"{_machine(commands)}, {commands['date'][:10]}.",
        patterns="\n\n".join((*tables, explain(patterns), f"{patterns.machine}, {patterns.measured_at.date()}.")),
        recovery="\n\n".join(
            (
                _table(COMPARISON_COLUMNS, recovery.compare()),
                "All failures:",
                _table(FAULT_COLUMNS, map(format_fault, recovery.rows)),
                f"{recovery.machine}, {recovery.measured_at.date()}.",
            )
        ),
        tracing=f"{_table(('request', 'µs without them', 'metrics', 'traces'), costs)}\n\n"
        f"Python {tracing['python']}, load {tracing['load']:g} after the run, {tracing['date']}.",
    )


def fill_tables(path: Path) -> str:
    """Return a page with the latest figures in its marked tables."""
    tables = {"calls": _calls_table, "resources": _resources_table, "recovery": _recovery_table}
    return TABLE.sub(
        lambda match: f"<!-- measured: {match[1]} -->\n\n{tables[match[1]]()}\n", path.read_text(encoding="utf-8")
    )


def _calls_table() -> str:
    calls = _patterns().calls
    rows = []
    for pattern, (name, scenario) in SINGLE_CALLS.items():
        claim = CLAIMS[pattern]
        found = calls[scenario]
        latency_ms = " / ".join(f"{found[percentile]:.0f}" for percentile in ("p50Ms", "p95Ms", "p99Ms"))
        claimed = f"{_times(claim.latency_ms)}, {claim.operations_per_s}/s"
        rows.append((PATTERN_NAMES[pattern], name, claimed, f"{latency_ms} ms, {found['rate']:,.0f}/s"))
    return _table(("Pattern", "Measured", "Assessment: p50 / p95 / p99, rate", "ClaudeBench"), rows)


def _resources_table() -> str:
    rows = (
        (PATTERN_NAMES[run.pattern], CLAIMS[run.pattern].usage, format_usage(run.roles["servers"]))
        for run in _patterns().runs
        if run.servers > 1
    )
    return _table(("Pattern", "Assessment: CPU, memory, network", "ClaudeBench"), rows)


def _recovery_table() -> str:
    lines = [*_recovery().compare()]
    rows = []
    for first in range(0, len(lines), 3):
        failure = lines[first : first + 3]
        claimed = "; ".join(figure for _, figure, _, _ in failure)
        measured = "; ".join(figure for _, _, figure, _ in failure)
        rows.append((lines[first][0], claimed, measured))
    return _table(("Failure", "Assessment: detection; recovery; loss", "ClaudeBench"), rows)


def evidence() -> str:
    """Return the page of evidence with the latest figures."""
    sources = {
        "claudebench server pattern shares": _shares(),
        "claudebench bench": _command_figures(),
        "taskset -c 0 claudebench bench --only task.create": _core_figures(),
        "claudebench bench patterns": chain(_call_figures(), _pattern_figures()),
        "claudebench bench recovery": _recovery_figures(),
    }
    texts = {name: f"<!-- {name} --> {text}: `{command}`" for command, each in sources.items() for name, text in each}
    return FIGURE.sub(lambda match: texts[match[1]], EVIDENCE.read_text(encoding="utf-8"))


def _shares() -> Iterator[tuple[str, str]]:
    labels = Counter(str(label) for command in COMMANDS for label in (command.pattern, command.consistency))
    for label, count in labels.items():
        yield f"share of {label}", f"{100 * count / len(COMMANDS):.0f} % of the commands"


def _command_figures() -> Iterator[tuple[str, str]]:
    rows = _medians("commands")
    busy = {name: rows[f"{name}, 64 connections"] for name in ("task.create", "hook.pre_tool", "system.heartbeat")}
    yield "rates of commands", ", ".join(f"`{name}` {each['rate']:,.0f}/s" for name, each in busy.items())
    del busy["system.heartbeat"]
    costs = {name: (each["serverUs"], each["storeUs"]) for name, each in busy.items()}
    text = ", ".join(f"`{name}` {server:.0f} and {store:.0f} µs" for name, (server, store) in costs.items())
    yield "CPU of a command", f"CPU time in the server and in the store: {text}"
    text = ", ".join(f"{100 * store / (server + store):.0f} % for `{name}`" for name, (server, store) in costs.items())
    yield "share of the store", f"CPU time of the store: {text}"
    text = ", ".join(f"`{name}` {rows[f'{name}, alone']['p50Ms']:.2f} ms" for name in busy)
    yield "latency of commands", f"p50 at one connection: {text}"
    idle, loaded = (rows[f"memory of the server, {each}"]["mb"] for each in ("idle", "loaded"))
    yield "memory of a server", f"{idle:.0f} MB idle, {loaded:.0f} MB under load"


def _core_figures() -> Iterator[tuple[str, str]]:
    one, all_ = (_medians(name)["task.create, 64 connections"]["rate"] for name in ("one-core", "commands"))
    yield "one core and all", f"`task.create` {one:,.0f}/s on one core, {all_:,.0f}/s on all"


def _call_figures() -> Iterator[tuple[str, str]]:
    calls = _patterns().calls
    for letter, (pattern, claim) in zip("ABC", CLAIMS.items(), strict=True):
        least_per_s = int(claim.operations_per_s.partition("-")[0].replace(",", ""))
        texts = []
        for row in (each for each in CALL_ROWS if CALL_ROWS[each] == pattern):
            found = calls[row.scenario]
            latency_ms = [found[name] for name in ("p50Ms", "p95Ms", "p99Ms")]
            is_reached = found["rate"] >= least_per_s and all(map(le, latency_ms, claim.latency_ms))
            verdict = "reached" if is_reached else "not reached"
            texts.append(f"{row.name} {_times(latency_ms)}, {found['rate']:,.0f}/s ({verdict})")
        yield f"calls of {letter}", "; ".join(texts)


def _pattern_figures() -> Iterator[tuple[str, str]]:
    runs = {(run.pattern, run.servers): run for run in _patterns().runs}
    fleets = {letter: runs[pattern, 3] for letter, pattern in zip("ABC", PATTERNS, strict=True)}
    for letter, three in fleets.items():
        one = runs[three.pattern, 1]
        texts = (f"{_times(run.latency_ms)}, {run.operations_per_s:,.0f}/s" for run in (one, three))
        yield f"throughput of {letter}", "p50, p95, p99 and throughput: one server {}; three {}".format(*texts)
        texts = (format_usage(run.roles["servers"]) for run in (one, three))
        yield f"resources of {letter}", "one server {}; three {}".format(*texts)
        growth = three.operations_per_s / one.operations_per_s
        yield f"growth of {letter}", f"three servers are {growth:.1f} times as fast as one on the same cores"
    ratio = fleets["B"].operations_per_s / fleets["A"].operations_per_s
    yield "A and B", f"three servers finish {ratio:.1f} times as many operations with B as with A"
    text = ", ".join(f"{letter} {run.cpu_ms:,.0f} µs" for letter, run in fleets.items())
    yield "CPU of an operation", f"CPU time of an operation on three servers: {text}"
    events = {letter: run.components["events"] for letter, run in fleets.items()}
    text = "; ".join(
        f"{letter} {_times(each.latency_ms or ())}, {format_faults(each)}" for letter, each in events.items()
    )
    yield "events of all patterns", f"p50, p95, p99 of events, and faults after one of three servers is killed: {text}"


def _recovery_figures() -> Iterator[tuple[str, str]]:
    lines = [*_recovery().compare()]
    for first in range(0, len(lines), 3):
        yield lines[first][0], "; ".join(f"{measured} {when}" for _, _, measured, when in lines[first : first + 3])


def dashboard_figures() -> str:
    """Return what the page Patterns shows until its user has run the benchmark."""
    return msgspec.json.encode(select_figures(_patterns())).decode() + "\n"


def _times(milliseconds: Iterable[float]) -> str:
    return f"{' / '.join(map(format_ms, milliseconds))} ms"


def _read(name: str) -> Json:
    report: Json = msgspec.json.decode((RESULTS / f"{name}.json").read_bytes())
    return report


def _medians(name: str) -> dict[str, Json]:
    return {row["name"]: row["medians"] for row in _read(name)["rows"]}


def _patterns() -> PatternReport:
    return load_report(RESULTS / "patterns.json")


def _recovery() -> RecoveryReport:
    return msgspec.json.decode((RESULTS / "recovery.json").read_bytes(), type=RecoveryReport)


def _machine(report: Json) -> Machine:
    return msgspec.convert(report["machine"], Machine)


def _table(columns: Iterable[str], rows: Iterable[Iterable[object]]) -> str:
    header, *lines = ("| " + " | ".join(map(str, cells)) + " |" for cells in (columns, *rows))
    return "\n".join((header, "|" + "---|" * (header.count("|") - 1), *lines))


FILES: dict[Path, Callable[[], str]] = {
    ROOT / "docs" / "reference" / "measurements.md": page,
    README: partial(fill_tables, README),
    ASSESSMENT: partial(fill_tables, ASSESSMENT),
    EVIDENCE: evidence,
    ROOT / "src" / "claudebench" / "server" / "dashboard" / FILE_NAME: dashboard_figures,
}
