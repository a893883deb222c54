"""What several servers of one store report about each other: metrics of the fleet, and who has read an event."""

from __future__ import annotations

import os
import shutil
import signal
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any
from uuid import uuid4

import pytest
import pytest_asyncio

from claudebench.core.log.position import parse_position
from claudebench.errors import NotFound
from claudebench.testing import RawClient, Server, eventually, serve

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterator
    from pathlib import Path

BEHIND_A_PROXY = {"CLAUDEBENCH_ALLOWED_HOSTS": "bench.example", "CLAUDEBENCH_TRUSTED_PROXIES": "127.0.0.0/8"}


@pytest_asyncio.fixture(loop_scope="session", scope="module")
async def servers(tmp_path_factory: pytest.TempPathFactory, store_socket: str) -> AsyncIterator[tuple[Server, Server]]:
    """Two servers of one store."""
    path = tmp_path_factory.mktemp("servers")
    options = ("--redis-url", f"unix://{store_socket}")
    async with serve(path / "one", *options, env=BEHIND_A_PROXY) as one:
        shutil.copytree(one.data_dir, path / "two", ignore=lambda _, names: set(names) - {"token", "hook-token"})
        async with serve(path / "two", *options) as two:
            yield one, two


@contextmanager
def paused(server: Server) -> Iterator[None]:
    """Pause a server for the duration of a block."""
    os.kill(server.process.pid, signal.SIGSTOP)
    try:
        yield
    finally:
        os.kill(server.process.pid, signal.SIGCONT)


async def test_a_login_code_works_once_on_any_server(servers: tuple[Server, Server]) -> None:
    """Another server accepts a code, and then none does. A new code replaces the oldest of 100."""
    async with servers[0].client() as one, servers[1].client() as two:
        oldest, code, *_ = [(await one.post("/session", b"{}")).json["loginCode"] for _ in range(101)]
        tries = ((one, oldest), (two, code), (two, code), (one, code))

        assert [(await client.get(f"/login?code={each}")).status for client, each in tries] == [401, 200, 401, 401]


async def test_only_a_trusted_proxy_names_the_client(servers: tuple[Server, Server]) -> None:
    """The last entry of X-Forwarded-For is the address of the client, and only on a server that trusts the sender."""
    async with servers[0].client() as one, servers[1].client() as two:
        await one.get("/metrics", {"X-Forwarded-For": "203.0.113.1, 203.0.113.2"})
        await two.get("/metrics", {"X-Forwarded-For": "203.0.113.3"})

        async def callers() -> set[str]:
            events = (await one.call("event.list", types=["security.access_denied"]))["events"]
            found = {each["payload"]["caller"] for each in events}
            return found if len(found) == 2 else set()

        assert await eventually(callers) == {"203.0.113.2", "127.0.0.1"}


async def test_a_server_with_other_tokens_does_not_start(servers: tuple[Server, Server], tmp_path: Path) -> None:
    """Its error names the files to copy."""
    with pytest.raises(RuntimeError, match="with other tokens; copy the files token and hook-token"):
        await Server(tmp_path / "three", *servers[0].options, env=BEHIND_A_PROXY).start()


async def test_fleet_metrics_add_up_the_servers(servers: tuple[Server, Server]) -> None:
    """The fleet has the calls of all servers, the backlog of the workspace, and the spread of its tasks."""
    one, two = servers
    async with one.client(workspace="sum") as first, two.client(workspace="sum") as second:
        before = _calls(await eventually(lambda: _measure(first, servers=2)), "task.create")
        for client, tasks in ((first, 2), (second, 3)):
            await client.call("system.register", instanceId=f"w-{tasks}", roles=[])
            for number in range(tasks):
                await client.call("task.create", text=f"task {number} of {tasks}")
        await second.call("task.claim", instanceId="w-3", maxTasks=4)

        fleet = await eventually(lambda: _measure(first, servers=2, pending=1))

        assert _calls(fleet, "task.create") - before == 5
        assert {each["url"] for each in fleet["fleet"]["servers"]} == {one.url, two.url}
        assert fleet["memoryUsage"] > (await first.call("system.metrics"))["memoryUsage"]
        assert fleet["fleet"]["loadBalance"] == {"instances": 2, "held": 4, "heldMax": 4, "deviation": 2.0}


async def test_a_server_without_a_reply_is_missing(servers: tuple[Server, Server]) -> None:
    """A paused server is named as missing in the metrics, and as behind by `event.wait`."""
    one, two = servers
    async with one.client(workspace="missing") as client:
        await client.call("task.create", text="a")
        fleet = (await eventually(lambda: _measure(client, servers=2)))["fleet"]
        assert (await client.call("event.wait")) == {"passed": True, "position": client.position, "behind": []}
        with paused(two):
            partial = (await eventually(lambda: _measure(client, servers=1)))["fleet"]
            waited = await client.call("event.wait", timeoutMs=0)

    name = next(each["server"] for each in fleet["servers"] if each["url"] == two.url)
    assert partial["missing"] == [name]
    assert (waited["passed"], waited["behind"]) == (False, [{"kind": "server", "name": name}])


async def _measure(client: RawClient, servers: int, pending: int | None = None) -> dict[str, Any] | None:
    metrics: dict[str, Any] = await client.call("system.metrics", scope="fleet", timeoutMs=300)
    fleet = metrics["fleet"]
    announced = [each for each in fleet["servers"] if each["url"]]  # a second after its start
    return metrics if len(announced) == servers and pending in {None, fleet["backlog"]["pending"]} else None


def _calls(metrics: dict[str, Any], command: str) -> int:
    return sum(each["calls"] for each in metrics["commands"] if each["command"] == command)


async def test_event_wait_names_the_readers_that_are_behind(shared: Server) -> None:
    """The call returns when the record, the audit and all consumers have the event, and else names those without it."""
    async with shared.client(workspace=uuid4().hex, token=shared.operator_token) as client:
        await client.call("webhook.add", url="http://127.0.0.1:9/", events=["task.*"])
        await client.call("task.create", text="a")
        created = client.position

        behind = (await client.call("event.wait", position=created, timeoutMs=0))["behind"]
        assert {"kind": "consumer", "name": "webhook.wh-1"} in behind

        await client.call("webhook.remove", id="wh-1")
        assert await client.call("event.wait", position=created) == {"passed": True, "position": created, "behind": []}
        recorded = (await client.call("record.status"))["position"]
        assert parse_position(recorded) >= parse_position(created)

        with pytest.raises(NotFound, match="ends at"):
            await client.call("event.wait", position="9999999999999-0")
