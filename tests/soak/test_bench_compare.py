"""`python -m benchmarks.compare` finds slowdowns that are planted in a clone: `pytest -m soak tests/soak -s`."""

from __future__ import annotations

import ast
import json
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

import psutil
import pytest
from tests.support.git import git

pytestmark = pytest.mark.soak

REPOSITORY = Path(__file__).parents[2]
SLOW_PYTHON = "for _ in range(20_000): pass"
SLOW_LUA = "for _ = 1, 100000 do end"
PLANTED = {
    "transport": ("server/transports/jsonrpc.py", "_parse_request"),
    "rpc": ("core/rpc/dispatcher.py", "dispatch"),
    "resilience": ("core/resilience/enforcement.py", "run"),
    "guard": ("agents/guard/engine.py", "_decide_shell"),
    "domain": ("core/domains/tasks/tasks.py", "complete"),
    "store client": ("core/store/resp.py", "_settle"),
    "store scripts": ("core/domains/tasks/scripts/claim.lua", "tasks.claim"),
}


def compare(clone: Path, *arguments: str) -> tuple[int, dict[str, Any]]:
    """Run the command in a clone. Return its exit code and report."""
    command = (sys.executable, "-m", "benchmarks.compare", *arguments, "--quick", "--json")
    done = subprocess.run(command, cwd=clone, capture_output=True, text=True, check=False)
    assert done.stdout, done.stderr
    return done.returncode, json.loads(done.stdout)


def make_slower(file: Path, function: str) -> None:
    """Add a loop to a function, or to a Lua script."""
    lines = file.read_text().splitlines()
    if file.suffix == ".lua":
        lines.insert(next(index for index, line in enumerate(lines) if not line.startswith("--")), SLOW_LUA)
    else:
        nodes = ast.walk(ast.parse(file.read_text()))
        node = next(each for each in nodes if getattr(each, "name", "") == function)
        assert isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)
        first = node.body[ast.get_docstring(node) is not None]
        lines.insert(first.lineno - 1, " " * first.col_offset + SLOW_PYTHON)
    file.write_text("\n".join(lines) + "\n")


@pytest.fixture
def clone(tmp_path: Path) -> Path:
    """Return a clone of this repository."""
    git(tmp_path, "clone", "--quiet", "--shared", str(REPOSITORY), "clone")
    return tmp_path / "clone"


@pytest.mark.parametrize("layer", PLANTED)
def test_a_slower_layer_is_found_and_named(clone: Path, layer: str) -> None:
    """The command exits with 1 and names the layer and the function that a commit has made slower."""
    file, name = PLANTED[layer]
    make_slower(clone / "src" / "claudebench" / file, name)
    git(clone, "commit", "--quiet", "--all", "--message=slower")

    code, report = compare(clone, "HEAD~1")

    assert code == 1
    assert {each["layer"] for each in report["slower"]} == {layer}, report["slower"]
    assert all(name in each["name"] for each in report["slower"])


def test_a_commit_is_not_slower_than_itself(clone: Path) -> None:
    """The noise of the machine is no reason to exit with 1."""
    assert compare(clone, "HEAD", "HEAD")[0] == 0


def test_a_killed_comparison_leaves_no_server(clone: Path) -> None:
    """The servers and stores end when the command is killed, so that nothing has to be cleaned up by hand."""
    command = (sys.executable, "-m", "benchmarks.compare", "HEAD", "HEAD")
    process = psutil.Popen(command, cwd=clone, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    try:
        started = wait_for_children(process, 4)
    finally:
        process.kill()
        process.wait()
    assert not psutil.wait_procs(started, timeout=60)[1]


def wait_for_children(process: psutil.Popen, count: int) -> list[psutil.Process]:
    """Wait until a process has started this many servers and stores."""
    while process.is_running():
        children = [each for each in process.children(recursive=True) if each.name() != "git"]
        if len(children) >= count:
            return children
        time.sleep(0.1)
    raise AssertionError("the comparison has ended")
