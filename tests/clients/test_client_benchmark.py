"""The benchmark of real clients still runs."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path

import pytest
from tests.integration.repositories import scratch_repository

pytestmark = pytest.mark.clients


def test_the_benchmark_measures_each_arm(tmp_path: Path) -> None:
    """A short run passes the benchmark's own checks, finds each of our processes, and saves its figures."""
    checkout = scratch_repository(tmp_path / "shop", {"src/app.py": "import os\n" * 50})
    saved = tmp_path / "figures.json"
    options = ("--only=codex", "--rounds=1", "--calls=2", f"--checkout={checkout}", f"--save={saved}")

    command = (sys.executable, "-m", "benchmarks.agents.real_clients", *options)
    subprocess.run(command, cwd=Path(__file__).parents[2], check=True)

    rounds = {figure["name"]: figure["rounds"] for figure in json.loads(saved.read_text())["clients"]["codex"]}
    assert rounds["shell call, ms"].keys() == {"without", "limit", "now"}
    for name in ("- server", "- undo", "- store", "- bridge", "unattended request, bytes"):
        assert rounds[name]["now"][0] > 0, name
