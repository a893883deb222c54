"""Runs the tutorial: its commands in order, in one shell, against a server."""

from __future__ import annotations

import asyncio
import os
import re
import sys
from pathlib import Path

import pytest

from claudebench.testing import serve

TUTORIAL = Path(__file__).parents[2] / "docs" / "tutorial" / "first-worker.md"
BLOCK = re.compile(r"^```(\w+)\n(.*?)^```$", re.MULTILINE | re.DOTALL)
SETUP = """
set -eu
trap 'kill $(jobs -p) 2>/dev/null' EXIT
claudebench() {  # the server of the test runs already
  case $1 in up) echo "ready at http://127.0.0.1:7420";; stop) ;; *) command claudebench "$@";; esac
}
"""
READER = {  # what a reader waits for before the next command
    "claudebench task get t-2\n": "until command claudebench task get t-2 | grep -q ^progress; do sleep 0.5; done\n",
    "claudebench schedule remove hello\n": "until grep -q 'Greet Bob completed' output.txt; do sleep 0.1; done\n",
}
ENDS_WITHIN_S = 240.0


def normalize(line: str) -> str:
    """Replace what differs between two runs."""
    line = re.sub(r"tutorial-[0-9a-f]{8}|\d\S*Z|:\d+/w", "", line)
    return " ".join(re.sub(r"[\d.]+ ?(m?s\b|%)?", "0", line).split())


@pytest.mark.parametrize("as_printed", [False, pytest.param(True, marks=pytest.mark.soak)])
async def test_the_tutorial_prints_what_it_shows(tmp_path: Path, *, as_printed: bool) -> None:
    """Each line of output that the page shows appears, also after a worker was killed.

    By default the second attempt at the long task is fast, and the schedule is started by hand.
    """
    blocks = BLOCK.findall(TUTORIAL.read_text(encoding="utf-8"))
    (program,) = (text for kind, text in blocks if kind == "python")
    script = "".join(text for kind, text in blocks if kind == "sh")
    for command, wait in READER.items():
        script = script.replace(command, wait + command)
    if not as_printed:
        program = program.replace("time.sleep(1)", "time.sleep(1 if job.epoch == 1 else 0)")
        script = script.replace("-- Greet Bob\n", "-- Greet Bob\nclaudebench schedule run hello\n")
    (tmp_path / "first-worker").mkdir()
    (tmp_path / "first-worker" / "tasks.py").write_text(program)
    script = script.replace("mkdir ~/first-worker\n", "")

    async with serve(tmp_path / "data") as server, asyncio.timeout(ENDS_WITHIN_S):
        environment = os.environ | {"HOME": str(tmp_path), "CLAUDEBENCH_URL": server.url}
        environment["PATH"] = f"{Path(sys.executable).parent}:{environment['PATH']}"
        with (tmp_path / "first-worker" / "output.txt").open("wb") as output:
            shell = await asyncio.create_subprocess_exec(
                *("bash", "-c", SETUP + script), env=environment, stdout=output, stderr=output
            )
            code = await shell.wait()

    printed = (tmp_path / "first-worker" / "output.txt").read_text()
    lines = {normalize(line) for line in printed.splitlines()}
    shown = [line for kind, text in blocks if kind == "text" for line in text.splitlines() if line != "..."]
    assert code == 0, printed
    assert [line for line in shown if normalize(line) not in lines] == [], printed
