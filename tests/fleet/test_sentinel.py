"""Servers follow the primary that real Sentinels choose, and replicas confirm changes."""

from __future__ import annotations

import asyncio
import os
import signal
from contextlib import asynccontextmanager, suppress
from typing import TYPE_CHECKING, Any

import pytest

from claudebench import AsyncClient
from claudebench.client.worker.claiming import TaskClaims
from claudebench.client.worker.task_loop import TaskLoop
from claudebench.core.store.address import StoreAddress
from claudebench.core.store.connection import Connection, parse_info
from claudebench.core.store.pubsub import PubSub
from claudebench.errors import ClaudeBenchError, SettingsError, Unavailable
from claudebench.testing import eventually, serve
from claudebench.testing.engines import SentinelStore

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from claudebench.client.worker.job import Job
    from claudebench.testing import RawClient

pytestmark = pytest.mark.fleet
BASH = (
    b'{"session_id":"s","cwd":"/tmp","hook_event_name":"PreToolUse","tool_name":"Bash","tool_input":{"command":"ls"}}'
)


@asynccontextmanager
async def connect(address: StoreAddress) -> AsyncIterator[Connection]:
    """Open a connection for the duration of a block."""
    connection = Connection(address)
    await connection.open()
    try:
        yield connection
    finally:
        await connection.close()


async def succeeds(client: RawClient, method: str, metadata: dict[str, str] | None = None, **params: Any) -> Any:
    """Return the result of a command, or None if it fails."""
    with suppress(ClaudeBenchError):
        return await client.call(method, metadata, **params)
    return None


async def port_of(connection: Connection) -> int:
    """Return the port of the node behind a connection, or 0 without one."""
    with suppress(ClaudeBenchError):
        return int(parse_info(await connection.command("INFO", "server"))["tcp_port"])
    return 0


async def test_all_sockets_follow_a_planned_failover(tmp_path: Path) -> None:
    """Commands and subscriptions move to the new primary while the old one still acts as a primary."""
    async with SentinelStore(tmp_path) as store:
        address = StoreAddress.from_url(store.url)
        old = await store.primary()
        pubsub = PubSub(address)
        running = asyncio.create_task(pubsub.run())
        await pubsub.subscribe("channel", lambda _: None)
        async with connect(address) as connection, connect(StoreAddress.from_url(old.url())) as direct:
            await store.fail_over()

            async def have_moved() -> bool:
                is_new = await port_of(connection) not in {0, old.port}
                return is_new and await connection.command("PUBLISH", "channel", "") == 1

            await eventually(have_moved)
            assert await port_of(direct) == old.port, "the sockets moved only when Sentinel closed them"
        running.cancel()


async def test_a_server_goes_on_after_its_primary_was_killed(tmp_path: Path) -> None:
    """Earlier tasks remain, and a call that waits for an event is woken by the new primary."""
    async with (
        SentinelStore(tmp_path / "store") as store,
        serve(tmp_path / "data", "--redis-url", store.url) as server,
        server.client() as client,
        server.client() as waiter,
    ):
        task = await client.call("task.create", text="before")
        await store.settle()
        await store.kill_primary()
        await eventually(lambda: succeeds(client, "task.create", text="after"))

        waiting = asyncio.create_task(waiter.call("task.wait", id=task["id"], timeoutMs=25_000))
        await client.call("task.cancel", id=task["id"])
        assert "cancelled" in str(await waiting)
        assert await client.is_healthy()


async def test_a_wrong_name_or_address_is_explained(tmp_path: Path) -> None:
    """The errors name the unknown primary, a Sentinel behind a plain address, and a replica."""
    async with SentinelStore(tmp_path) as store:
        address = StoreAddress.from_url(store.url)
        primary = await store.primary()
        replica = next(node for node in store.nodes if node is not primary)
        with pytest.raises(SettingsError, match="does not name the primary 'other'"):
            await Connection(StoreAddress.from_url(store.url.replace(f"/{address.service}", "/other"))).open()
        with pytest.raises(SettingsError, match=r"is a Sentinel; use redis\+sentinel://"):
            await Connection(StoreAddress(port=address.port, password=address.sentinel_password)).open()
        connection = Connection(StoreAddress.from_url(replica.url()))
        opening = asyncio.create_task(connection.open())
        await eventually(lambda: "leads to a replica" in connection._last_error)
        with pytest.raises(Unavailable, match="leads to a replica"):
            await opening


async def test_a_change_is_acknowledged_only_when_the_replica_has_it(tmp_path: Path) -> None:
    """With a frozen replica a change is `unknown` and later ones `not_done`; hooks, reads and halts continue."""
    async with (
        SentinelStore(tmp_path / "store") as store,
        serve(tmp_path / "data", "--redis-url", store.url, "--confirm-replicas", "1") as server,
        server.client(token=server.operator_token) as client,
    ):
        primary = await store.primary()
        key = {"idempotencyKey": "k"}
        replica = next(node for node in store.nodes if node is not primary)
        await eventually(lambda: succeeds(client, "task.create", text="confirmed"))
        os.kill(replica.pid, signal.SIGSTOP)

        for outcome in ("unknown", "not_done"):
            with pytest.raises(Unavailable, match="--confirm-replicas") as error:
                await client.call("task.create", key, text="not confirmed")
            assert error.value.outcome == outcome
        assert (await client.get("/health")).status == 503
        assert b"deny" not in (await client.post("/hooks/claude-code", BASH)).body
        with pytest.raises(Unavailable) as error:
            await client.call("agent.halt", reason="look")
        assert error.value.outcome == "unknown"
        assert b"has halted" in (await client.post("/hooks/claude-code", BASH)).body

        os.kill(replica.pid, signal.SIGCONT)
        assert (await eventually(lambda: succeeds(client, "task.create", key, text="not confirmed")))["id"] == "t-2"
        assert len((await client.call("task.list"))["tasks"]) == 2


async def test_a_stored_reply_and_a_refusal_wait_for_the_replica(tmp_path: Path) -> None:
    """A reply that writes nothing is held back too, if it rests on a change that the replica lacks."""
    async with (
        SentinelStore(tmp_path / "store") as store,
        serve(tmp_path / "a", "--redis-url", store.url) as hasty,
        serve(tmp_path / "b", "--redis-url", store.url, "--confirm-replicas", "1") as careful,
        hasty.client() as first,
        careful.client() as repeating,
        careful.client() as refused,
    ):
        key = {"idempotencyKey": "k"}
        await eventually(lambda: succeeds(repeating, "task.create", text="confirmed"))
        await store.cut_replication()
        await first.call("task.create", key, text="twice")
        await first.call("task.delete", id="t-1")

        errors = await asyncio.gather(
            repeating.call("task.create", key, text="twice"),
            refused.call("task.cancel", id="t-1"),
            return_exceptions=True,
        )
        assert [(type(each), each.outcome) for each in errors] == [(Unavailable, "unknown"), (Unavailable, "not_done")]  # type: ignore[union-attr]


async def test_a_worker_starts_no_task_whose_claim_is_not_confirmed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A failover could revert that claim, and the task would run twice. It starts when the replica is back."""
    async with (
        SentinelStore(tmp_path / "store") as store,
        serve(tmp_path / "a", "--redis-url", store.url) as hasty,
        serve(tmp_path / "b", "--redis-url", store.url, "--confirm-replicas", "1") as careful,
        hasty.client() as client,
        AsyncClient(careful.url, workspace="default") as worker_client,
    ):
        started: list[str] = []
        recoveries: list[object] = []

        recover = TaskClaims._recover

        async def count_recovery(claims: TaskClaims, key: tuple[str, int]) -> None:
            recoveries.append(key)
            await recover(claims, key)

        monkeypatch.setattr(TaskClaims, "_recover", count_recovery)

        async def execute(job: Job) -> None:
            started.append(job.id)

        loop = TaskLoop(worker_client, "w", execute)
        loop.throttle(0)
        running = asyncio.create_task(loop.run())
        await client.call("task.create", text="once")
        await eventually(lambda: succeeds(client, "task.assign", taskId="t-1", instanceId="w"))
        await store.cut_replication()
        await client.call("task.claim", instanceId="w")
        recoveries.clear()
        await eventually(lambda: started or len(recoveries) > 2)
        assert not started

        await store.restore_replication()
        assert await eventually(lambda: started) == ["t-1"]
        running.cancel()
        await asyncio.wait([running])


async def test_many_changes_share_one_wait(tmp_path: Path) -> None:
    """A batch of 100 changes needs fewer than half as many `WAIT` commands."""
    async with (
        SentinelStore(tmp_path / "store") as store,
        serve(tmp_path / "data", "--redis-url", store.url, "--confirm-replicas", "1", "--limits", "off") as server,
        server.client() as client,
        connect(StoreAddress.from_url(store.url)) as connection,
    ):
        await eventually(lambda: succeeds(client, "task.create", text="first"))
        calls = [{"jsonrpc": "2.0", "id": n, "method": "task.create", "params": {"text": "x"}} for n in range(100)]

        assert all("result" in reply for reply in await client.rpc(calls))
        waits = parse_info(await connection.command("INFO", "commandstats"))["cmdstat_wait"]
        assert int(waits.split(",")[0].removeprefix("calls=")) < 50
