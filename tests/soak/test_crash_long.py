"""Tests with ten faults under load, a slow disk and a long pause of the store."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from pathlib import Path
from statistics import median
from time import monotonic
from typing import TYPE_CHECKING

import pytest
from tests.integration.core.fleet.test_liveness import Beating, elapsed
from tests.scripts.server_load import ServerLoad, snapshot, store_of

from claudebench.base.machine.lock_file import read_lock_file
from claudebench.testing import eventually
from claudebench.testing.server import wait_until_healthy

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from claudebench.testing import Server

pytestmark = pytest.mark.soak
TIMES = 10


async def kill_server(server: Server) -> None:
    """Kill the server and start it again."""
    await server.kill()
    await server.start()


async def kill_store(server: Server) -> None:
    """Kill the store, which the server starts again."""
    store = server.store_pid
    server.kill_store()

    def is_back() -> bool:
        # The server is rewriting this file, and only its first line is valid meanwhile.
        with (server.data_dir / "lock").open() as lock:
            current = read_lock_file(lock.fileno()).get("store")
        return bool(current and current["pid"] != store)

    await eventually(is_back)


async def kill_both(server: Server) -> None:
    """Kill server and store at the same moment and start them again."""
    server.kill_store()
    await kill_server(server)


async def terminate(server: Server) -> None:
    """Stop the server with SIGTERM and start it again."""
    assert await server.stop() == 0
    await server.start()


@pytest.mark.parametrize("fault", [kill_server, kill_store, kill_both, terminate])
async def test_ten_faults_under_load(
    server: Server, fault: Callable[[Server], Awaitable[None]], capsys: pytest.CaptureFixture[str]
) -> None:
    """Ten faults under load lose no acknowledged task and complete none twice."""
    durations_s = []
    async with ServerLoad(server, creators=8, workers=16) as load:
        for _ in range(TIMES):
            await load.wait_for_progress(200)
            started = monotonic()
            await fault(server)
            await wait_until_healthy(server)
            durations_s.append(monotonic() - started)
        await load.wait_for_progress(200)
        found = await load.finish()
    with capsys.disabled():
        print(f"\n{fault.__name__}: {len(load.created)} tasks acknowledged, {len(found.tasks)} done,")  # noqa: T201
        print(f"ready again after median {median(durations_s):.2f} s, at most {max(durations_s):.2f} s (limit 2 s)")  # noqa: T201


@pytest.mark.needs("strace")
async def test_a_store_killed_while_its_disk_is_slow(server: Server) -> None:
    """A store that is killed during a slow fsync loses no acknowledged write, because the kernel has it."""
    slow = ("-e", "trace=fdatasync,fsync", "-e", "inject=fdatasync,fsync:delay_enter=800000", "-o", "/dev/null")
    strace = await asyncio.create_subprocess_exec("strace", "-f", "-q", *slow, "-p", str(server.store_pid))
    try:
        await eventually(lambda: "TracerPid:\t0\n" not in Path(f"/proc/{server.store_pid}/status").read_text())
        async with store_of(server) as store:
            deadline = monotonic() + 3

            async def syncs() -> bool:
                """Return whether the store is syncing, or has left that to its server."""
                await store.command("INCR", "acknowledged")
                return monotonic() > deadline or b"aof_pending_bio_fsync:1" in await store.command(
                    "INFO", "persistence"
                )

            await eventually(syncs)
            acknowledged = [await store.command("INCR", "acknowledged") for _ in range(100)][-1]
            await kill_store(server)
            await wait_until_healthy(server)
        async with store_of(server) as store:
            assert int(await store.command("GET", "acknowledged")) == acknowledged
    finally:
        with suppress(ProcessLookupError):
            strace.terminate()
        await strace.wait()


async def test_a_store_paused_for_ten_seconds(server: Server) -> None:
    """A store pause of ten seconds takes no worker offline, although `deadAfterMs` is five seconds."""
    async with Beating(server, [f"w{at}" for at in range(20)], 5000) as load:
        held = dict(load.held)
        server.pause_store()
        await elapsed(10)
        server.resume_store()
        await load.beaten(10)
        assert load.held == held
    assert (await snapshot(server)).of_type("instance.offline") == []
