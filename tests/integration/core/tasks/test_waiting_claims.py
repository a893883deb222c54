"""Claims that wait until there is a task."""

from __future__ import annotations

import asyncio
import re
from typing import TYPE_CHECKING, Any
from uuid import uuid4

import pytest
from tests.integration.stream_clients import open_websocket

from claudebench.core.store.address import StoreAddress
from claudebench.core.store.connection import Connection
from claudebench.errors import Conflict
from claudebench.testing import RawClient, Server, eventually

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

WAIT_MS = 30_000


class Workers:
    """Instances in a workspace of their own, each with its own connection."""

    def __init__(self, server: Server) -> None:
        self.server = server
        self.workspace = uuid4().hex
        self.client = server.client(workspace=self.workspace)
        self.connections: list[RawClient] = []
        self.calls: list[asyncio.Task[Any]] = []

    async def register(self, name: str, *roles: str, **options: Any) -> None:
        """Register an instance."""
        await self.client.call("system.register", instanceId=name, roles=list(roles), **options)

    def send(self, name: str, metadata: dict[str, Any] | None = None, wait_ms: int = WAIT_MS) -> asyncio.Task[Any]:
        """Send a waiting claim over a new connection."""
        self.connections.append(connection := self.server.client(workspace=self.workspace))
        call = asyncio.create_task(connection.call("task.claim", metadata, instanceId=name, waitMs=wait_ms))
        self.calls.append(call)
        return call

    async def wait(
        self, name: str, metadata: dict[str, Any] | None = None, wait_ms: int = WAIT_MS
    ) -> asyncio.Task[Any]:
        """Send a waiting claim, and return when it waits."""
        waiting = await self.count_waiting()
        call = self.send(name, metadata, wait_ms)
        await self.until_waiting(waiting + 1)
        return call

    async def until_waiting(self, number: int) -> None:
        """Return when this number of claims wait."""

        async def is_reached() -> bool:
            return await self.count_waiting() == number

        await eventually(is_reached)

    async def count_waiting(self) -> int:
        """Return the number of claims that wait on this server."""
        metrics = (await self.client.get("/metrics")).body.decode()
        found = re.search(r"^claudebench_waiting_claims (\d+)", metrics, re.MULTILINE)
        assert found
        return int(found[1])

    async def create(self, *requires: str) -> str:
        """Create a task and return its id."""
        return str((await self.client.call("task.create", text="t", requires=list(requires)))["id"])

    async def close(self) -> None:
        """End all calls."""
        for call in self.calls:
            call.cancel()
        await asyncio.gather(*self.calls, return_exceptions=True)
        for connection in (self.client, *self.connections):
            connection.abort()


@pytest.fixture
async def workers(shared: Server) -> AsyncIterator[Workers]:
    """Workers in a new workspace of the shared server."""
    made = Workers(shared)
    yield made
    await made.close()


async def test_tasks_go_to_the_claim_that_waited_longest_and_has_the_roles(workers: Workers) -> None:
    """Each new task ends one waiting claim: the oldest of those whose instance has the required roles."""
    await workers.register("docker", "docker")
    await workers.register("first", "python")
    await workers.register("second", "python", "docker")
    docker, first, second = [await workers.wait(name) for name in ("docker", "first", "second")]
    task = await workers.create("python")
    assert (await first)["taskId"] == task
    task = await workers.create("docker", "python")
    assert (await second)["taskId"] == task
    task = await workers.create()
    assert (await docker)["taskId"] == task


async def test_task_with_a_type_wakes_an_instance_that_registered_it(workers: Workers) -> None:
    """A waiting instance with types gets tasks of these types, and one without types gets the others."""
    await workers.register("plain")
    await workers.register("typed", types=["resize"])
    plain = await workers.wait("plain")
    typed = await workers.wait("typed")
    resize = await workers.client.call("task.create", text="t", type="resize")
    assert (await typed)["taskId"] == resize["id"]
    task = await workers.create()
    assert (await plain)["taskId"] == task


async def test_closed_connection_gets_no_task(workers: Workers) -> None:
    """A client that closed its connection while it waited gets no task; the next one that waits does."""
    await workers.register("gone")
    await workers.register("here")
    gone = await workers.wait("gone")
    here = await workers.wait("here")
    gone.cancel()
    await workers.until_waiting(1)
    task = await workers.create()
    assert (await here)["task"]["epoch"] == 1
    assert (await here)["taskId"] == task


async def test_closed_websocket_gets_no_task(workers: Workers) -> None:
    """A claim over a WebSocket ends when the socket is closed."""
    await workers.register("gone")
    params = {"instanceId": "gone", "waitMs": WAIT_MS}
    async with open_websocket(workers.server, workers.workspace) as socket:
        await socket.send(type="execute", request={"jsonrpc": "2.0", "id": 1, "method": "task.claim", "params": params})
        await workers.until_waiting(1)
    await workers.until_waiting(0)
    await workers.create()
    assert (await workers.client.call("task.count"))["pending"] == 1


async def test_reserved_task_ends_the_wait_of_its_instance(workers: Workers) -> None:
    """A task that is assigned to a waiting instance is claimed at once, even if the instance failed it before."""
    await workers.register("worker")
    task = await workers.create()
    claim = await workers.client.call("task.claim", instanceId="worker")
    await workers.client.call("task.fail", id=task, instanceId="worker", epoch=claim["task"]["epoch"], retryable=True)
    call = await workers.wait("worker")
    await workers.client.call("task.assign", taskId=task, instanceId="worker")
    assert (await call)["taskId"] == task


async def test_failed_task_goes_to_another_waiting_instance(workers: Workers) -> None:
    """A task that an instance failed goes to the next one that waits, since the first cannot claim it for a while."""
    await workers.register("failing")
    await workers.register("other")
    task = await workers.create()
    claim = await workers.client.call("task.claim", instanceId="failing")
    failing = await workers.wait("failing")
    other = await workers.wait("other")
    await workers.client.call("task.fail", id=task, instanceId="failing", epoch=claim["task"]["epoch"], retryable=True)
    assert (await other)["taskId"] == task
    assert not failing.done()


async def test_second_waiting_claim_ends_the_first(workers: Workers) -> None:
    """If an instance sends another waiting claim, the first one fails, since its process or connection is another."""
    await workers.register("worker")
    first = await workers.wait("worker")
    second = workers.send("worker")
    with pytest.raises(Conflict, match="different instance id"):
        await first
    task = await workers.create()
    assert (await second)["taskId"] == task


async def test_repeated_waiting_claim_returns_the_tasks_of_the_first(workers: Workers) -> None:
    """A waiting claim with an idempotency key can be repeated after its reply was lost, and while it waited."""
    await workers.register("worker")
    key = {"idempotencyKey": "claim-1"}
    lost = await workers.wait("worker", key)
    lost.cancel()
    await workers.until_waiting(0)
    repeated = await workers.wait("worker", key)
    task = await workers.create()
    assert (await repeated)["taskId"] == task
    assert (await workers.send("worker", key))["taskId"] == task


async def test_waiting_instance_stays_alive(workers: Workers) -> None:
    """An instance that sends nothing while it waits is not declared dead."""
    await workers.register("worker", deadAfterMs=500)
    await (await workers.wait("worker", wait_ms=1500))
    listed = await workers.client.call("instance.list")
    assert listed["instances"][0]["incarnation"] == 1


async def test_roles_can_change_while_an_instance_waits(workers: Workers) -> None:
    """An instance that registers again while it waits gets the tasks of its new roles."""
    await workers.register("worker")
    call = await workers.wait("worker")
    task = await workers.create("gpu")
    await workers.register("worker", "gpu")
    assert (await call)["taskId"] == task


async def test_waiting_calls_do_not_block_a_websocket(workers: Workers) -> None:
    """Many instances can wait on one WebSocket and still send their heartbeats over it."""
    names = [f"worker-{number}" for number in range(20)]
    async with open_websocket(workers.server, workers.workspace) as socket:
        for name in names:
            await workers.register(name)
            params = {"instanceId": name, "waitMs": WAIT_MS}
            await socket.send(
                type="execute", request={"jsonrpc": "2.0", "id": name, "method": "task.claim", "params": params}
            )
        heartbeat = {"jsonrpc": "2.0", "id": 1, "method": "system.heartbeat", "params": {"instanceId": names[0]}}
        reply = await socket.request(type="execute", request=heartbeat)
        assert reply["response"]["result"]["alive"]


async def test_burst_of_tasks_reaches_all_waiting_workers(workers: Workers) -> None:
    """Tasks that are created at once end the wait of as many workers, and each task has one of them."""
    names = [f"worker-{number}" for number in range(20)]
    for name in names:
        await workers.register(name)
    calls = [await workers.wait(name) for name in names]
    create = [{"jsonrpc": "2.0", "id": n, "method": "task.create", "params": {"text": "t"}} for n in range(20)]
    await workers.client.rpc(create)
    assert len({claim["taskId"] for claim in await asyncio.gather(*calls)}) == len(names)


async def test_task_is_claimed_although_its_message_was_lost(server: Server) -> None:
    """Where the store does not permit messages, a waiting claim finds its task too, a little later."""
    store = Connection(StoreAddress(socket=str(server.data_dir / "store.sock")))
    await store.open()
    await store.command("ACL", "SETUSER", "default", "resetchannels")
    await store.close()
    workers = Workers(server)
    await workers.register("worker")
    call = await workers.wait("worker")
    await workers.client.call("task.import", markdown="- t")  # `task.create` wakes it without a message
    assert (await call)["taskId"] == "t-1"
    await workers.close()


async def test_callers_get_the_result_as_soon_as_the_task_ends(workers: Workers) -> None:
    """`task.wait` returns the completed task, or the task as it is after the time-out."""
    await workers.register("worker")
    task = await workers.create()
    async with workers.server.client(workspace=workers.workspace) as caller:
        assert (await caller.call("task.wait", id=task, timeoutMs=10))["status"] == "pending"
        waiting = asyncio.create_task(caller.call("task.wait", id=task))
        claim = await workers.client.call("task.claim", instanceId="worker")
        await workers.client.call("task.complete", id=task, epoch=claim["task"]["epoch"], result=[42])
        assert (await waiting)["result"] == [42]
        assert (await caller.call("task.wait", id=task))["status"] == "completed"


async def test_stopping_server_ends_waiting_claims(server: Server) -> None:
    """A server that stops replies to waiting claims at once, without a task."""
    workers = Workers(server)
    await workers.register("worker")
    call = await workers.wait("worker")
    assert await server.stop() == 0
    assert await call == {"claimed": False, "tasks": []}
    await workers.close()
