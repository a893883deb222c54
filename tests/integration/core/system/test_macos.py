"""The server in a Python without the functions that macOS lacks, since no test runs on macOS."""

from __future__ import annotations

import asyncio
import os
import subprocess
import sys
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
import pytest_asyncio
from tests.integration.agent_sessions import AgentSession, agent_process
from tests.support.processes import with_open
from tests.support.stores import python_path

from claudebench.testing import Server, eventually, serve

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from claudebench.testing import RawClient

MACOS = python_path(Path(__file__).parents[3] / "support" / "macos")


pytestmark = pytest.mark.asyncio(loop_scope="module")


@pytest_asyncio.fixture(loop_scope="module", scope="module")
async def server(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Server]:
    """A server without the Linux-only functions, which each test leaves running."""
    async with serve(tmp_path_factory.mktemp("macos") / "data", env=MACOS, fresh=True) as running:
        yield running


async def python(*arguments: str, **variables: str) -> tuple[int | None, str]:
    """Run Python without the Linux-only functions; return its exit code and output."""
    environment = os.environ | MACOS | variables
    process = await asyncio.create_subprocess_exec(
        sys.executable, *arguments, env=environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT
    )
    out, _ = await process.communicate()
    return process.returncode, out.decode()


@pytest.mark.parametrize("line", ["os.posix_fallocate", "os.fdatasync", "signal.sigtimedwait", "open('/proc/stat')"])
async def test_linux_functions_are_missing(line: str) -> None:
    """Linux-only functions and /proc fail in the simulated environment."""
    code, out = await python("-c", f"import os, signal, psutil; psutil.Process().memory_info(); {line}")
    assert (code, "AttributeError" in out or "macOS has no /proc" in out) == (1, True)


async def test_agent_completes_a_task(server: Server) -> None:
    """The server creates a task, an agent completes it, and the metrics include the memory."""
    async with server.client() as client:
        await client.call("task.create", text="run on macOS")
        options = ("--url", server.url, "--workspace", "default", "--until-empty")
        code, out = await python("-m", "claudebench", "worker", *options, "--", "true")
        assert (code, (await client.call("task.count"))["completed"]) == (0, 1), out
        assert (await client.call("system.metrics"))["memoryUsage"] > 0
    assert (server.data_dir / "reserve").stat().st_blocks * 512 >= 16 * 2**20


async def test_restarted_server_adopts_its_store(server: Server) -> None:
    """A restarted server adopts the store of the killed one and stops it at its own end."""
    store = server.store_pid
    await server.kill()
    await server.start()
    assert server.store_pid == store
    assert await server.stop() == 0
    assert not with_open(server.data_dir / "store.lock")
    await server.start()


async def test_doctor_passes(server: Server, tmp_path: Path) -> None:
    """Every check of the doctor works without /proc."""
    private = {"HOME": str(tmp_path), "CLAUDEBENCH_PORT": "0"}  # a contributor may have agents, and a server
    code, out = await python("-m", "claudebench", "doctor", "--url", server.url, **private)
    assert (code, "memory" in out) == (0, True), out


async def test_a_killed_agent_loses_its_session(server: Server) -> None:
    """The end of an agent's process ends its session, although the system does not report it."""
    async with server.client(workspace="sessions") as client, agent_process() as process:
        await AgentSession(client, pid=process.pid).join()
        process.kill()

        await eventually(lambda: _has_no_instance(client))


async def _has_no_instance(client: RawClient) -> bool:
    return not (await client.call("instance.list"))["instances"]
