"""Task commands over HTTP: their rules and error codes, and several servers on one store."""

from __future__ import annotations

import asyncio
import itertools
import shutil
import socket
from contextlib import asynccontextmanager, suppress
from typing import TYPE_CHECKING, Any

import pytest
import pytest_asyncio
from tests.scripts import invariants
from tests.scripts.server_load import snapshot, store_of

from claudebench.core.store.address import StoreAddress
from claudebench.core.store.connection import Connection
from claudebench.errors import ClaudeBenchError, Conflict, LimitReached, NotFound, Stale
from claudebench.testing import eventually, serve

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from claudebench.testing import RawClient, Server

_numbers = itertools.count(1)
REDIS = shutil.which("redis-server")


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def shared(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Server]:
    """One server for the tests of this module, each in its own workspace."""
    async with serve(tmp_path_factory.mktemp("shared") / "data") as running:
        yield running


@pytest.fixture
async def client(shared: Server) -> AsyncIterator[RawClient]:
    """A client in a new workspace with two instances; the invariants of the store are checked after the test."""
    workspace = f"ledger-{next(_numbers)}"
    async with shared.client(workspace=workspace) as connected:
        for name in ("w", "other"):
            await connected.call(
                "system.register", instanceId=name, roles=[], capacity=3, deadAfterMs=60_000, bootId="b"
            )
        yield connected
    async with store_of(shared) as store:
        await invariants.check(store, workspace)


async def create(client: RawClient, **params: Any) -> str:
    """Create a task and return its id."""
    return str((await client.call("task.create", text="a task", **params))["id"])


async def test_assigned_task_can_be_completed(client: RawClient) -> None:
    """A task that is assigned to a worker can be completed without a claim."""
    task = await create(client)

    assigned = await client.call("task.assign", taskId=task, instanceId="w")
    assert (assigned["taskId"], assigned["instanceId"], assigned["epoch"]) == (task, "w", 1)
    assert (await client.call("task.get", id=task))["status"] == "pending"
    done = await client.call("task.complete", id=task, result={"ok": True})

    assert (done["id"], done["status"]) == (task, "completed")
    kept = await client.call("task.get", id=task)
    assert (kept["result"], kept["assignedTo"], kept["completedAt"]) == ({"ok": True}, "w", done["completedAt"])


async def test_claimed_task_can_be_completed(client: RawClient) -> None:
    """A claimed task can be completed, and each change has a later position than the one before."""
    positions = []
    task = await create(client, priority=0)
    positions.append(client.position)
    claimed = await client.call("task.claim", instanceId="w")
    positions.append(client.position)
    await client.call("task.complete", taskId=task, instanceId="w", epoch=claimed["task"]["epoch"])
    positions.append(client.position)

    assert (claimed["claimed"], claimed["taskId"], claimed["task"]["priority"]) == (True, task, 0)
    assert claimed["tasks"] == [claimed["task"]]
    assert positions == sorted(set(positions), key=lambda each: tuple(map(int, each.split("-"))))
    assert await client.call("task.claim", instanceId="w") == {"claimed": False, "tasks": []}


async def test_task_metadata_is_returned_unchanged(client: RawClient) -> None:
    """Create, claim and get return the metadata of a task unchanged."""
    metadata = {"n": [1, []], "empty": {}, "text": "ä\u0001", "metadata": {"n": None}}
    params = {"text": "a task", "metadata": metadata}
    created = await client.rpc({"jsonrpc": "2.0", "id": 1, "method": "task.create", "params": params})

    claimed = await client.call("task.claim", instanceId="w")
    read = await client.call("task.get", id=created["result"]["id"])

    assert created["result"]["metadata"] == claimed["task"]["metadata"] == read["metadata"] == metadata


@pytest.mark.parametrize("method", ["task.complete", "task.fail", "task.release", "task.renew"])
async def test_invalid_owner_has_its_code(client: RawClient, method: str) -> None:
    """Changes to unknown, unclaimed or stale tasks are refused with -32010, -32011 and -32012."""
    task = await create(client)
    with pytest.raises(NotFound):
        await client.call(method, id="t-4711", instanceId="w")
    with pytest.raises(Conflict):
        await client.call(method, id=task, instanceId="w")
    await client.call("task.claim", instanceId="w")
    with pytest.raises(Stale):
        await client.call(method, id=task, instanceId="other")
    with pytest.raises(Stale) as refusal:
        await client.call(method, id=task, instanceId="w", epoch=0)
    assert (refusal.value.data["current"], refusal.value.outcome) == (1, "not_done")

    await client.call(method, id=task, instanceId="w", epoch=1)


async def test_repeated_completion_returns_the_stored_reply(client: RawClient) -> None:
    """A repeated completion returns the first reply and keeps the first result."""
    task = await create(client)
    await client.call("task.claim", instanceId="w")
    first = await client.call("task.complete", id=task, instanceId="w", epoch=1, result=1)

    assert await client.call("task.complete", id=task, instanceId="w", epoch=1, result=2) == first
    assert (await client.call("task.get", id=task))["result"] == 1
    for method in ("task.fail", "task.release", "task.renew"):
        with pytest.raises(Conflict):
            await client.call(method, id=task, instanceId="w", epoch=1)


async def test_retry_goes_to_another_worker(client: RawClient) -> None:
    """A retried task goes to another worker and becomes a dead letter after three attempts."""
    await client.call("system.register", instanceId="third", roles=[], deadAfterMs=60_000)
    task = await create(client)
    for worker, after in (("w", "pending"), ("other", "pending"), ("third", "failed")):
        assert (await client.call("task.claim", instanceId=worker))["taskId"] == task
        failed = await client.call("task.fail", id=task, instanceId=worker, error={"why": worker}, retryable=True)
        assert failed["status"] == after
        assert ("completedAt" in failed) == (after == "failed")
        assert (await client.call("task.claim", instanceId=worker))["claimed"] is False

    kept = await client.call("task.get", id=task)
    assert (kept["deadLetter"], kept["attempts"], kept["error"]) == (True, 3, {"why": "third"})
    assert (await client.call("task.count"))["deadLetters"] == 1


async def test_unassign_by_the_operator_excludes_the_worker(shared: Server, client: RawClient) -> None:
    """After an unassign by the operator the former owner cannot claim the task again."""
    task = await create(client)
    await client.call("task.claim", instanceId="w")
    await client.call("task.unassign", id=task)
    assert (await client.call("task.claim", instanceId="w"))["taskId"] == task

    workspace = client.path.split("/")[2]
    async with shared.client(token=shared.operator_token, workspace=workspace) as operator:
        await operator.call("task.unassign", id=task)

    assert (await client.call("task.claim", instanceId="w"))["claimed"] is False
    assert (await client.call("task.claim", instanceId="other"))["taskId"] == task


async def test_capacity_and_roles_are_checked(client: RawClient) -> None:
    """Assigning a task fails if the instance is full, lacks a role or is unknown."""
    special = await create(client, requires=["gpu"])
    tasks = [await create(client) for _ in range(4)]
    with pytest.raises(Conflict, match="roles"):
        await client.call("task.assign", taskId=special, instanceId="w")
    with pytest.raises(NotFound):
        await client.call("task.assign", taskId=special, instanceId="nobody")
    with pytest.raises(NotFound):
        await client.call("task.claim", instanceId="nobody")

    assert len((await client.call("task.claim", instanceId="w", maxTasks=10))["tasks"]) == 3
    with pytest.raises(LimitReached):
        await client.call("task.assign", taskId=tasks[3], instanceId="w")
    assert (await client.call("task.claim", instanceId="w"))["claimed"] is False


async def test_held_task_cannot_be_deleted(client: RawClient) -> None:
    """A held task cannot be deleted; a deleted one is not found."""
    task = await create(client)
    await client.call("task.claim", instanceId="w")
    with pytest.raises(Conflict):
        await client.call("task.delete", id=task)
    await client.call("task.release", id=task, instanceId="w")

    assert await client.call("task.delete", id=task) == {"id": task, "deleted": True}
    for method in ("task.get", "task.delete"):
        with pytest.raises(NotFound):
            await client.call(method, id=task)


async def test_workspaces_are_isolated(shared: Server, client: RawClient) -> None:
    """Tasks, task numbers and instances belong to one workspace."""
    task = await create(client)
    async with shared.client(workspace="quite-another") as other:
        with pytest.raises(NotFound):
            await other.call("task.get", id=task)
        with pytest.raises(NotFound):
            await other.call("task.claim", instanceId="w")
        assert await create(other) == "t-1"


async def test_aborted_create_runs_at_most_once(shared: Server, client: RawClient) -> None:
    """A create whose connection is closed during the call runs once or not at all."""
    for at in range(20):
        async with shared.client(workspace=client.path.split("/")[2]) as hasty:
            call = asyncio.create_task(hasty.call("task.create", text=f"hasty {at}"))
            await asyncio.sleep(0)
            hasty.abort()
            await asyncio.gather(call, return_exceptions=True)
    task = await create(client)

    page = await client.call("task.list", limit=1000)
    assert page["tasks"][0]["id"] == task
    assert len({each["text"] for each in page["tasks"]}) == len(page["tasks"]) == page["totalCount"]


def free_port() -> int:
    """Return an unused port."""
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return int(probe.getsockname()[1])


@asynccontextmanager
async def redis(folder: Path) -> AsyncIterator[str]:
    """Run a Redis for a test and return its URL."""
    assert REDIS
    port = free_port()
    arguments = (
        "--port",
        str(port),
        "--bind",
        "127.0.0.1",
        "--dir",
        str(folder),
        "--save",
        "",
        "--requirepass",
        "pass word",
    )
    process = await asyncio.create_subprocess_exec(REDIS, *arguments, stdout=asyncio.subprocess.DEVNULL)
    try:
        url = f"redis://:pass%20word@127.0.0.1:{port}/0"
        connection = Connection(StoreAddress.from_url(url))
        await connection.open(60)
        await connection.close()
        yield url
    finally:
        with suppress(ProcessLookupError):
            process.kill()
        await process.wait()


@pytest.mark.needs("redis-server")
async def test_external_redis_keeps_running(tmp_path: Path) -> None:
    """With --redis-url the server uses an existing Redis and leaves it running."""
    async with redis(tmp_path) as url:
        async with serve(tmp_path / "data", "--redis-url", url) as server, server.client() as client:
            await client.call("system.register", instanceId="w", roles=[])
            task = await create(client)
            assert (await client.call("task.claim", instanceId="w"))["taskId"] == task
            await client.call("task.complete", id=task, instanceId="w", epoch=1)
            assert "external" in server.ready_info["durability"]
            assert await client.is_healthy()
            assert await server.stop() == 0
        connection = Connection(StoreAddress.from_url(url))
        await connection.open()
        found = await invariants.check(connection, "default")
        await connection.close()
    assert found.tasks[1].status == "completed"


@pytest.mark.needs("redis-server")
async def test_two_servers_share_a_store(tmp_path: Path) -> None:
    """Two servers on one Redis hand out each task once, and one takes over when the other is killed."""
    async with (
        redis(tmp_path) as url,
        serve(tmp_path / "one", "--redis-url", url) as one,
        serve(tmp_path / "two", "--redis-url", url) as two,
        one.client() as first,
        two.client() as second,
    ):
        for client, name in ((first, "w1"), (second, "w2")):
            await client.call("system.register", instanceId=name, roles=[], capacity=100, deadAfterMs=1000)
        created = [await create(client) for client in (first, second) for _ in range(20)]

        async def work(client: RawClient, name: str) -> list[str]:
            claimed_ids = []
            while (claimed := await client.call("task.claim", instanceId=name))["claimed"]:
                claimed_ids.append(claimed["taskId"])
            return claimed_ids

        claimed_ids = await asyncio.gather(work(first, "w1"), work(second, "w2"))
        assert sorted(claimed_ids[0] + claimed_ids[1]) == sorted(created)
        await one.kill()

        async def has_taken_over() -> bool:
            """Claim as w2 until it has every task that w1 held."""
            await claim_more(second, claimed_ids[1])
            return len(claimed_ids[1]) == len(created)

        await eventually(has_taken_over)


async def claim_more(client: RawClient, taken: list[str]) -> None:
    """Claim tasks and add their ids to a list."""
    claimed = await client.call("task.claim", instanceId="w2", maxTasks=10)
    taken.extend(task["id"] for task in claimed["tasks"])


@pytest.mark.needs("redis-server")
async def test_the_last_server_decides_on_priority_aging(tmp_path: Path) -> None:
    """A restarted server applies its `--priority-aging` to the tasks that wait."""
    async with serve(tmp_path / "data") as server, server.client() as client:
        await client.call("task.create", text="a task")
        assert (await snapshot(server)).meta["aging"] == "1"
    async with serve(tmp_path / "data", "--priority-aging", "0") as server:

        async def is_applied() -> bool:
            return (await snapshot(server)).meta["aging"] == "0"

        await eventually(is_applied)


async def test_missing_external_redis_is_reported(tmp_path: Path) -> None:
    """While its external Redis is down, the server keeps running and returns -32001."""
    async with (
        redis(tmp_path) as url,
        serve(tmp_path / "data", "--redis-url", url) as server,
        server.client() as client,
    ):
        task = await create(client)
        connection = Connection(StoreAddress.from_url(url))
        await connection.open()
        with pytest.raises(ClaudeBenchError):
            await connection.command("SHUTDOWN", "NOSAVE")
        await connection.close()

        async def refused() -> bool:
            reply = await client.rpc({"jsonrpc": "2.0", "id": 1, "method": "task.get", "params": {"id": task}})
            data = reply["error"]["data"]
            return bool(reply["error"]["code"] == -32001 and data["outcome"] == "not_done" and data["retryAfterMs"])

        assert await eventually(refused)
        assert (await client.get("/health")).status == 503
        assert server.process.returncode is None


async def test_a_late_decision_about_a_task_is_refused(client: RawClient) -> None:
    """Who saw a task with one holder does not take it from the next one, nor retries what was retried and completed."""
    task = await create(client)
    await client.call("task.claim", instanceId="w")
    await client.call("task.fail", id=task, instanceId="w", error="e")
    seen = (await client.call("task.get", id=task))["epoch"]
    await client.call("task.retry", id=task, epoch=seen)
    await client.call("task.claim", instanceId="other")
    with pytest.raises(Stale, match="belongs to other"):
        await client.call("task.unassign", id=task, instanceId="w")
    await client.call("task.complete", id=task, instanceId="other")

    with pytest.raises(Stale, match="retried"):
        await client.call("task.retry", id=task, epoch=seen)
    assert (await client.call("task.get", id=task))["status"] == "completed"
