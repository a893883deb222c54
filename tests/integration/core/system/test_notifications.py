"""Changes that must arrive at once do so by a notification: the servers of these tests poll only once an hour.

`test_a_change_is_published_to_every_server` does the same for circuits.
"""

from __future__ import annotations

from typing import TYPE_CHECKING
from uuid import uuid4

import pytest_asyncio
from tests.integration import hourly_polls
from tests.integration.agent_sessions import AgentSession, agent_process
from tests.integration.agents.hooks.test_halt import read_file
from tests.integration.agents.sessions.test_sessions import registered
from tests.integration.core.tasks.test_waiting_claims import Workers

from claudebench.core.store.address import StoreAddress
from claudebench.core.store.connection import Connection
from claudebench.testing import Server, eventually, serve

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    import pytest


@pytest_asyncio.fixture(loop_scope="session", scope="module")
async def servers(tmp_path_factory: pytest.TempPathFactory, store_socket: str) -> AsyncIterator[tuple[Server, Server]]:
    """Two servers of one store."""
    path = tmp_path_factory.mktemp("notifications")
    options = ("--redis-url", f"unix://{store_socket}")
    env = {"PYTEST_PLANTED": hourly_polls.__name__}
    async with serve(path / "one", *options, env=env) as one, serve(path / "two", *options, env=env) as two:
        yield one, two


async def test_the_end_of_an_agent_is_noticed_without_a_poll(servers: tuple[Server, Server]) -> None:
    """The end of a killed agent's process ends its session."""
    async with servers[0].client(workspace=uuid4().hex) as client, agent_process() as process:
        instance = await AgentSession(client, pid=process.pid).instance()
        assert await registered(client) == {instance}

        async def has_ended() -> bool:
            return not await registered(client)

        process.kill()
        await eventually(has_ended)


async def test_a_halt_reaches_other_servers_without_a_poll(servers: tuple[Server, Server]) -> None:
    """A server receives the begin and the end of a halt that another server has stored."""
    one, two = servers

    async def is_allowed() -> bool:
        return not await read_file(two)

    async with one.client(token=one.operator_token) as operator:
        try:
            await operator.call("agent.halt")
            await eventually(lambda: read_file(two))
        finally:
            await operator.call("agent.resume")
    await eventually(is_allowed)


async def test_a_waiting_claim_is_woken_without_a_poll(servers: tuple[Server, Server]) -> None:
    """A task that is created on one server ends a claim that waits on another, also after a spurious wakeup."""
    workers = Workers(servers[1])
    try:
        await workers.register("worker")
        await workers.client.call("task.create", {"idempotencyKey": "once"}, text="t")
        await workers.client.call("task.cancel", id="t-1")
        claim = await workers.wait("worker")
        await workers.client.call("task.create", {"idempotencyKey": "once"}, text="t")
        await workers.until_waiting(1)
        async with servers[0].client(workspace=workers.workspace) as client:
            task = await client.call("task.create", text="t")

        await eventually(claim.done)
        assert claim.result()["taskId"] == task["id"]
    finally:
        await workers.close()


async def test_a_new_task_wakes_a_claim_of_its_server_without_a_message(tmp_path: Path) -> None:
    """The server that creates a task sends a waiting claim to the store without waiting for the store's message."""
    async with serve(tmp_path / "data", env={"PYTEST_PLANTED": hourly_polls.__name__}) as server:
        workers = Workers(server)
        store = Connection(StoreAddress(socket=str(server.data_dir / "store.sock")))
        await workers.register("worker")
        claim = await workers.wait("worker")
        await store.open()
        await store.command("ACL", "SETUSER", "default", "-publish")
        await store.close()
        task = await workers.create()

        await eventually(claim.done)
        assert claim.result()["taskId"] == task
        await workers.close()
