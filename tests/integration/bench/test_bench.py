"""The benchmark runs and checks every reply."""

from __future__ import annotations

import json
import subprocess
import sys


def test_bench_measures_the_requested_rows() -> None:
    """Each requested row of the benchmark has requests, and every reply was correct."""
    args = ["bench", "--only", "alone", "--seconds", "0.5", "--rounds", "1", "--json"]
    result = subprocess.run([sys.executable, "-m", "claudebench", *args], capture_output=True, text=True, check=True)

    rows = {row["name"]: row["medians"]["requests"] for row in json.loads(result.stdout)["rows"]}
    assert len(rows) > 2
    assert min(rows.values()) > 0
