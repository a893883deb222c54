"""What `claudebench bench patterns` prints, saves for the dashboard, and reports as wrong."""

from __future__ import annotations

from io import StringIO
from pathlib import Path

import msgspec
import pytest
from rich.console import Console

from claudebench.bench.patterns.results import PatternReport, load_report
from claudebench.bench.patterns.run import find_violations, select_figures
from claudebench.bench.patterns.tables import print_report
from claudebench.server.dashboard.pattern_figures import FILE_NAME, PATTERNS, load_figures


@pytest.fixture
def report() -> PatternReport:
    """Return the results in the repository."""
    return load_report(Path("benchmarks/results/patterns.json"))


def test_the_tables_show_each_claim_above_its_measurements(report: PatternReport) -> None:
    """The figures of 2025 come first, then those of single calls, or those of one server and of three."""
    text = StringIO()
    print_report(report, Console(file=text, width=160))

    calls, _, operations = text.getvalue().partition("whole operations")
    claim, tasks = [line for line in calls.splitlines() if "│" in line][:2]
    assert "1,000-2,000" in claim
    assert f" {report.calls['task_handlers']['rate']:,.0f} " in tasks
    lines = [line for line in operations.splitlines() if "claimed in 2025" in line or " server" in line]
    assert [line.split("│")[2].strip() for line in lines[:4]] == [
        "claimed in 2025",
        "1 server",
        "3 servers",
        "claimed in 2025",
    ]
    assert "1,000-2,000" in lines[0]


def test_the_dashboard_reads_the_saved_figures(report: PatternReport, tmp_path: Path) -> None:
    """It compares the strategies on several servers."""
    (tmp_path / FILE_NAME).write_bytes(msgspec.json.encode(select_figures(report)))

    figures = load_figures(tmp_path)

    assert figures
    assert figures.servers == 3
    assert {name: tuple(each) for name, each in figures.components.items()} == dict.fromkeys(
        ("events", "scheduler", "resilience"), PATTERNS
    )


def test_only_distributed_delivery_may_lose_events(report: PatternReport) -> None:
    """A lost event of another pattern is reported, and so is each lost task."""
    assert find_violations(report) == []
    for run in report.runs:
        run.components["events"].lost = 2
    report.runs[0].components["scheduler"].lost = 1

    faults = find_violations(report)

    assert [each.partition(":")[0] for each in faults] == [
        "centralized, 1 server",
        "centralized, 1 server",
        "hybrid, 1 server",
        "centralized, 3 servers",
        "hybrid, 3 servers",
    ]
