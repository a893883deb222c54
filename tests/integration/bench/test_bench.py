"""The benchmark runs and checks every reply."""

from __future__ import annotations

import json
import subprocess
import sys

import pytest

from claudebench.bench.usage import read_usage


def test_bench_measures_the_requested_rows() -> None:
    """Each requested row of the benchmark has requests, and every reply was correct."""
    args = ["bench", "--only", "alone", "--seconds", "0.5", "--rounds", "1", "--json"]
    result = subprocess.run([sys.executable, "-m", "claudebench", *args], capture_output=True, text=True, check=True)

    rows = {row["name"]: row["medians"]["requests"] for row in json.loads(result.stdout)["rows"]}
    assert len(rows) > 2
    assert min(rows.values()) > 0


@pytest.mark.skipif(sys.platform != "linux", reason="macOS does not report the CPU time of ended children")
def test_usage_includes_children_that_run_or_have_ended() -> None:
    """The CPU time of a process includes that of an ended child and of a running one, unless it is left out."""
    work = "import time\nwhile time.process_time() < 0.2: pass"
    parent = f"""
import subprocess, sys
subprocess.run([sys.executable, "-c", {work!r}])
subprocess.run([sys.executable, "-c", {work!r} + "\\nimport os; print(os.getpid(), flush=True); input()"])
"""
    with subprocess.Popen([sys.executable, "-c", parent], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdout
        child = int(process.stdout.readline())
        everything = read_usage(process.pid)
        without_child = read_usage(process.pid, without=child)
        process.communicate(b"\n")

    assert without_child.cpu_s > 0.17
    assert everything.cpu_s > without_child.cpu_s + 0.17
    assert everything.mb > without_child.mb
