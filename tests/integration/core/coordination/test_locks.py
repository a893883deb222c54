"""Locks over HTTP, and `claudebench coordinate lock`."""

from __future__ import annotations

import asyncio
import os
import sys
from contextlib import suppress
from typing import TYPE_CHECKING, Any
from uuid import uuid4

import pytest
from tests.integration.command_line import run_command
from tests.support.consensus import BOTH_ENGINES

from claudebench.errors import NotFound, Stale
from claudebench.testing import RawClient, Server, eventually, faults

if TYPE_CHECKING:
    from pathlib import Path

pytestmark = BOTH_ENGINES
CONFLICT = 5


async def locks(client: RawClient) -> dict[str, str]:
    """Return the holder of each lock."""
    return {each["name"]: each["holder"] for each in (await client.call("lock.list"))["locks"]}


async def test_waiting_calls_get_a_released_lock_in_their_order(shared: Server, asking: RawClient) -> None:
    """The first one gets it, unless its client has closed the connection. The former holder goes to the end."""
    lock = {"name": "deploy", "leaseMs": 60_000}

    async def acquire(name: str, trace: str) -> Any:
        # The server can notice the closed connection after the release.
        lease = lock | ({"leaseMs": 1_000} if name == "gone" else {})
        async with shared.client(workspace=asking.path.split("/")[2]) as client:
            metadata = {"traceparent": f"00-{trace}-00f067aa0ba902b7-01"}
            return await client.call("lock.acquire", metadata, instanceId=name, timeoutMs=30_000, **lease)

    async def wait(name: str) -> asyncio.Task[Any]:
        """Let an instance wait for the lock."""
        trace = uuid4().hex

        async def is_waiting() -> bool:
            with suppress(NotFound):
                return "wait" in [span["kind"] for span in (await asking.call("trace.get", id=trace))["spans"]]
            return False

        call = asyncio.create_task(acquire(name, trace))
        await eventually(is_waiting)
        return call

    async def release(name: str) -> None:
        await asking.call("lock.release", instanceId=name, name="deploy")

    first = await asking.call("lock.acquire", instanceId="first", **lock)
    gone, second, third = [await wait(each) for each in ("gone", "second", "third")]
    gone.cancel()
    await release("first")
    again = await asking.call("lock.acquire", instanceId="first", **lock)
    state = await second

    assert (again["held"], state["held"], state["term"] > first["term"]) == (False, True, True)
    with pytest.raises(Stale, match="held by second"):
        await release("first")
    await release("second")
    assert (await third)["held"]


class LockRuns:
    """Runs `claudebench coordinate lock` in a workspace of the shared server."""

    def __init__(self, folder: Path, client: RawClient, url: str) -> None:
        self.folder = folder
        self.client = client
        self.url = url
        self.workspace = client.path.split("/")[2]

    def start(self, *arguments: str, url: str = "") -> asyncio.Task[Any]:
        """Start a command."""
        environment = {"CLAUDEBENCH_URL": url or self.url, "CLAUDEBENCH_WORKSPACE": self.workspace}
        return asyncio.create_task(run_command(self.folder, "coordinate", "lock", *arguments, environment=environment))

    async def hold(self, *options: str, url: str = "") -> tuple[asyncio.Task[Any], str]:
        """Start a program that runs for a long time under the lock, and return the holder."""
        run = self.start("run", *options, "deploy", "--", "sh", "-c", "touch started; sleep 60; touch ended", url=url)
        await eventually((self.folder / "started").exists)
        return run, (await locks(self.client))["deploy"]


@pytest.fixture
def runs(tmp_path: Path, asking: RawClient, shared: Server) -> LockRuns:
    return LockRuns(tmp_path, asking, shared.url)


async def test_a_program_runs_under_a_lock(runs: LockRuns) -> None:
    """The command exits like its program, which knows the term, and then the lock is free."""
    result = await runs.start("run", "deploy", "--", "sh", "-c", "echo term $CLAUDEBENCH_LOCK_TERM; exit 7")
    assert (result.code, result.out, result.err) == (7, "term 1\n", "")
    assert await locks(runs.client) == {}


async def test_nohup_protects_the_command_and_its_program(runs: LockRuns) -> None:
    """Both continue after SIGHUP to their process group."""
    program = ("sh", "-c", "kill -HUP 0; exit 7")
    process = await asyncio.create_subprocess_exec(
        *("nohup", sys.executable, "-m", "claudebench", "coordinate", "lock", "run", "deploy", "--", *program),
        cwd=runs.folder,
        env={**os.environ, "CLAUDEBENCH_URL": runs.url, "CLAUDEBENCH_WORKSPACE": runs.workspace},
        start_new_session=True,
    )
    assert await process.wait() == 7


async def test_a_second_program_does_not_run_beside_the_first(runs: LockRuns) -> None:
    """With `--wait 0s`, it exits with 5 and names the holder. A released lock ends the program that had it."""
    first, holder = await runs.hold("--lease", "1s")
    second = await runs.start("run", "--wait", "0s", "deploy", "touch", "second")
    assert (second.code, holder in second.err) == (CONFLICT, True)
    assert not (runs.folder / "second").exists()

    assert (await runs.start("release", "deploy", holder)).out == "released\n"
    result = await first
    assert (result.code, "the program was stopped" in result.err) == (CONFLICT, True)


async def test_a_program_that_is_cut_off_stops_before_its_lease_ends(runs: LockRuns, shared: Server) -> None:
    """When the lock cannot be renewed, the program is stopped while the lock is still taken."""
    async with faults.Link(shared.port) as link:
        run, holder = await runs.hold("--lease", "2s", url=link.url)
        async with link.cut():
            await runs.client.call("lock.acquire", name="deploy", instanceId=holder, leaseMs=60_000)
            result = await run
        assert (result.code, "could not be renewed" in result.err) == (CONFLICT, True)
        assert await locks(runs.client) == {"deploy": holder}
