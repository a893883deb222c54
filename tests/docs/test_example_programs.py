"""Runs each program in `examples/` as its README describes."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path

import psutil
import pytest

ROOT = Path(__file__).parents[2]
EXAMPLES = sorted(path.name for path in (ROOT / "examples").glob("*.py"))
OUTPUT_STARTS = {
    "circuit_breaker.py": [
        "SHOP-1: created t-1",
        "SHOP-2: Internal",
        r"SHOP-\d+: Unavailable: ticket.import is not available, because its circuit is open",
        r"SHOP-1\d\d: RateLimited",
    ],
    "hook.py": ["git push: allow", "git push with FREEZE: deny: A release is being prepared."],
    "mcp_tool.py": [
        'POST /team/standup: {"doing":{"Write the docs":"ada"}}',
        'MCP tool standup: {"doing":{"Write the docs":"ada"}}',
    ],
    "subscriber.py": ["t-1 failed: Send the invoices", "t-2 was created: Find out why t-1 failed"],
    "vote.py": [
        "ada voted yes; the vote is decided: yes",
        "bob voted no; the vote is decided: yes",
        "eve voted yes; the vote is decided: yes",
    ],
    "worker.py": ["t-1 returned {'width': 320}", "t-2 returned {'width': 640}", "t-3 returned {'width': 1280}"],
}
"""A regular expression for the start of each line of an example's output."""


def find_processes(home: Path) -> list[psutil.Process]:
    """Return the processes with this HOME."""
    processes = psutil.process_iter(["environ"], ad_value={})
    return [process for process in processes if (process.info["environ"] or {}).get("HOME") == str(home)]


@pytest.mark.parametrize("name", EXAMPLES)
def test_an_example_runs_by_itself(name: str, tmp_path: Path) -> None:
    """An example prints its result, ignores the user's server, and leaves no process and no file in their home."""
    own_server = {"CLAUDEBENCH_URL": "http://127.0.0.1:9", "CLAUDEBENCH_TOKEN": "of-another-server"}
    environment = {"PATH": os.environ["PATH"], "HOME": str(tmp_path), **own_server}

    command = [sys.executable, f"examples/{name}"]
    result = subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True, check=False)

    assert (result.returncode, result.stderr) == (0, "")
    for line, start in zip(result.stdout.splitlines(), OUTPUT_STARTS[name], strict=True):
        assert re.match(start, line)
    assert find_processes(tmp_path) == []
    assert list(tmp_path.iterdir()) == []


def test_every_example_is_listed_and_shown() -> None:
    """Each example has a row in the README, and a copy in one guide."""
    readme = (ROOT / "examples" / "README.md").read_text(encoding="utf-8")
    guides = "".join(page.read_text(encoding="utf-8") for page in (ROOT / "docs" / "how-to").glob("*.md"))

    assert sorted(re.findall(r"^\| \[(\w+\.py)\]", readme, re.MULTILINE)) == EXAMPLES
    assert sorted(re.findall(r"<!-- copied from examples/(\S+)", guides)) == EXAMPLES
