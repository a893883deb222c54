"""`claudebench coordinate vote` and `claudebench coordinate state` as people use them."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from tests.integration.command_line import run_command

if TYPE_CHECKING:
    from pathlib import Path

    from claudebench.testing import RawClient, Server

REFUSED = 1
USAGE = 2
CONFLICT = 5


async def _run(server: Server, client: RawClient, cwd: Path, *arguments: str) -> tuple[int, str]:
    """Run a command in the workspace of a client; return its exit code and output."""
    workspace = client.path.split("/")[2]
    result = await run_command(cwd, *arguments, CLAUDEBENCH_URL=server.url, CLAUDEBENCH_WORKSPACE=workspace)
    return result.code, result.out + result.err


async def test_people_decide_by_a_majority(shared: Server, asking: RawClient, tmp_path: Path) -> None:
    """Each output states how far the vote is; a vote after the decision fails."""
    vote = partial(_run, shared, asking, tmp_path, "coordinate", "vote")

    first = await vote("cast", "release", "yes", "--instance-id", "ada", "--electorate", "ada,bob,eve")
    listed = await _run(shared, asking, tmp_path, "coordinate", "vote", "list")
    second = await vote("cast", "release", "yes", "--instance-id", "bob")
    late = await vote("cast", "release", "no", "--instance-id", "eve")
    shown = await vote("show", "release")

    assert first == (0, "No decision yet: 1 of 3 have voted, and 2 equal votes decide.\n")
    assert listed[1].splitlines()[1].split() == ["release", "1", "of", "3", "10", "min"]
    decision = "The decision is yes. 2 of 3 have voted.\n"
    assert second == (0, decision)
    assert late == (REFUSED, f"{decision}The vote came too late and does not count.\n")
    assert shown == (0, f"{decision}value\tvotes\nyes\t2\nno vote yet\teve\n")


async def test_people_share_values(shared: Server, asking: RawClient, tmp_path: Path) -> None:
    """A value can be written, read, listed and deleted. A write must name the current version."""
    state = partial(_run, shared, asking, tmp_path, "coordinate", "state")
    await asking.call("task.create", text="creates the workspace")

    assert await state("get", "builds") == (REFUSED, "version\t0\nThe key has no value.\n")
    assert await state("set", "builds", "4", "--expected-version", "0") == (0, "version\t1\n")
    assert await state("get", "builds") == (0, "version\t1\ndata\t4\n")
    assert await state("list") == (0, "key\tversion\nbuilds\t1\n")
    code, error = await state("set", "builds", "5", "--expected-version", "0")
    assert (code, "the current version is 1" in error) == (CONFLICT, True), error
    code, error = await state("set", "builds", "5")
    assert (code, "--expected-version" in error) == (USAGE, True), error
    assert await state("delete", "builds", "--expected-version", "1") == (0, "deleted\ttrue\n")
