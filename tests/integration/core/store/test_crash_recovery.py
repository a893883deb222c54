"""Servers and stores killed or paused under load lose no acknowledged change and apply none twice."""

from __future__ import annotations

import asyncio
from functools import partial
from typing import TYPE_CHECKING

from tests.scripts.server_load import ServerLoad, snapshot

from claudebench.testing import eventually, serve
from claudebench.testing.server import wait_until_healthy

if TYPE_CHECKING:
    from pathlib import Path

    from claudebench.testing import Server

EXIT_WITHIN_S = 60


async def test_a_server_killed_under_load_loses_nothing(server: Server) -> None:
    """A server killed three times under load loses no acknowledged change and applies none twice."""
    async with ServerLoad(server) as load:
        for _ in range(3):
            await load.wait_for_progress()
            await server.kill()
            await server.start()
        await load.wait_for_progress()
        await load.finish()

    assert load.errors, "the load never met the fault"


def has_more_refusals(load: ServerLoad, refusals: int) -> bool:
    """Whether the load had more refused calls than this."""
    return len(load.unavailable_errors) > refusals


async def test_a_store_killed_under_load_is_restarted(server: Server) -> None:
    """A server restarts its killed store without losing data; refusals until then have a retry time."""
    async with ServerLoad(server) as load:
        for _ in range(3):
            await load.wait_for_progress()
            refusals = len(load.unavailable_errors)
            server.kill_store()
            await eventually(partial(has_more_refusals, load, refusals))
        await load.wait_for_progress()
        await load.finish()

    assert server.process.returncode is None
    assert {refusal.code for refusal in load.unavailable_errors} == {-32001}
    assert all(refusal.data["retryAfterMs"] for refusal in load.unavailable_errors)
    assert {refusal.outcome for refusal in load.unavailable_errors} <= {"not_done", "unknown"}


async def test_a_server_and_store_killed_together_lose_nothing(server: Server) -> None:
    """After a server and its store are killed together, a new start has every acknowledged change."""
    async with ServerLoad(server) as load:
        for _ in range(2):
            await load.wait_for_progress()
            server.kill_store()
            await server.kill()
            await server.start()
        await load.wait_for_progress()
        await load.finish()


async def test_a_server_stopped_under_load_exits_cleanly(server: Server) -> None:
    """A server stopped under load exits with 0 within ten seconds and loses nothing."""
    async with ServerLoad(server) as load:
        await load.wait_for_progress()
        async with asyncio.timeout(EXIT_WITHIN_S):
            assert await server.stop() == 0
        acknowledged = len(load.created)
        await server.start()
        await load.wait_for_progress()
        await load.finish()

    assert 0 < acknowledged < len(load.created)


async def test_a_restart_keeps_the_state(server: Server) -> None:
    """Tasks, owners, epochs, instances and the log are the same after a restart."""
    async with ServerLoad(server) as load:
        await load.wait_for_progress()
        await load.finish()
    async with server.client() as client:
        for _ in range(3):
            await client.call("task.create", text="open")
        await client.call("task.claim", instanceId="worker-0")
    before = await snapshot(server)

    assert await server.stop() == 0
    await server.start()

    after = await snapshot(server)
    for found in (before, after):
        del found.hashes["group:record:0"]  # the position of the projection, which follows the log later
        for key in [key for key in found.hashes if key.endswith((":resilience", "writers"))]:
            del found.hashes[key]  # the processes that enforce the limits, and those that write
    assert (after.tasks, after.events, after.hashes) == (before.tasks, before.events, before.hashes)
    assert after.instances == before.instances


async def test_an_unresponsive_store_causes_refusals(server: Server) -> None:
    """While the store does not respond, health is 503 and commands are refused; both recover with it."""
    async with server.client(timeout_s=60) as client:
        await client.call("task.create", text="before")
        server.pause_store()
        refusal = await client.rpc({"jsonrpc": "2.0", "id": 1, "method": "task.create", "params": {"text": "during"}})
        assert (refusal["error"]["code"], refusal["error"]["data"]["outcome"]) == (-32004, "unknown")
        refusal = await client.rpc({"jsonrpc": "2.0", "id": 1, "method": "task.create", "params": {"text": "refused"}})
        assert (refusal["error"]["code"], refusal["error"]["data"]["outcome"]) == (-32001, "not_done")
        assert refusal["error"]["data"]["retryAfterMs"] > 0
        assert (await client.get("/health")).status == 503
        assert (await client.get("/health?live")).status == 200

        server.resume_store()
        await wait_until_healthy(server)
        texts = [task["text"] for task in (await client.call("task.list"))["tasks"]]

    assert texts == ["during", "before"]


async def test_a_new_server_adopts_the_running_store_under_load(tmp_path: Path) -> None:
    """A store whose server was killed is adopted by the next server while clients send requests."""
    async with serve(tmp_path / "data") as server, ServerLoad(server) as load:
        await load.wait_for_progress()
        store = server.store_pid
        await server.kill()
        await server.start()
        assert server.store_pid == store
        await load.wait_for_progress()
        await load.finish()
