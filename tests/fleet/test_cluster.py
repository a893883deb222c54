"""Servers on a real Redis Cluster, while primaries fail and slots move."""

from __future__ import annotations

import asyncio
import json
import os
import signal
from collections import Counter
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass, field
from itertools import count
from time import monotonic
from typing import TYPE_CHECKING, Any
from uuid import uuid4

import pytest
from tests.integration.command_line import run_command
from tests.integration.stream_clients import open_sse

from claudebench.core.log.stream import CHECK_POSITION
from claudebench.core.store.address import StoreAddress
from claudebench.core.store.factory import create_connection
from claudebench.core.store.pubsub import PubSub
from claudebench.errors import ClaudeBenchError, TimedOut, Unavailable
from claudebench.testing import Store, eventually, serve
from claudebench.testing.engines import ClusterStore

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from tests.support.postgres import Postgres

    from claudebench.core.store.connection import Connection
    from claudebench.testing import RawClient, Server

pytestmark = pytest.mark.fleet
WORKSPACES = [f"team-{n}" for n in range(30)]
FIRST, SECOND, THIRD = "b", "c", "a"  # on the three shards; `_` is on the third


@asynccontextmanager
async def connect(url: str) -> AsyncIterator[Connection]:
    """Open a connection to a Cluster."""
    connection = create_connection(StoreAddress.from_url(url))
    await connection.open(60)
    try:
        yield connection
    finally:
        await connection.close()


async def insist(client: RawClient, method: str, **params: Any) -> Any:
    """Repeat a call under one idempotency key until the store takes it."""
    metadata = {"idempotencyKey": uuid4().hex}
    async with asyncio.timeout(120):
        while True:
            try:
                return await client.call(method, metadata, **params)
            except (Unavailable, TimedOut):
                await asyncio.sleep(0.05)


@dataclass
class Team:
    """One workspace: a producer and an agent on one server, and a worker and an event stream on the other."""

    name: str
    is_producing: bool = True
    created: list[str] = field(default_factory=list)
    done: list[str] = field(default_factory=list)
    streamed: list[str] = field(default_factory=list)
    hooks: int = 0
    pause_s: float = 0.0

    async def produce(self, server: Server) -> None:
        """Create tasks and call hooks."""
        async with server.client(workspace=self.name) as client:
            while self.is_producing:
                began_s = monotonic()
                self.created.append((await insist(client, "task.create", text=f"work {self.hooks}"))["id"])
                self.pause_s = max(self.pause_s, monotonic() - began_s)
                decision = await client.call("hook.pre_tool", tool="Bash", params={"command": "ls"})
                assert decision["allow"]
                self.hooks += 1
                await asyncio.sleep(0.3)

    async def work(self, server: Server) -> None:
        """Claim and complete tasks until cancelled."""
        async with server.client(workspace=self.name) as client:
            await insist(client, "system.register", id="w", roles=[], deadAfterMs=120_000)
            while True:
                for task in (await insist(client, "task.claim", instanceId="w", waitMs=2_000))["tasks"]:
                    await insist(client, "task.complete", id=task["id"], instanceId="w", epoch=task["epoch"])
                    self.done.append(task["id"])

    async def listen(self, server: Server, is_open: asyncio.Event) -> None:
        """Collect the positions of the stream until cancelled. A gap fails."""
        async with open_sse(server, f"/w/{self.name}/events?after=0-0") as stream:
            is_open.set()
            while True:
                if "data" in (block := await stream.next_block()):
                    assert "id" in block, block
                    self.streamed.append(block["id"])

    async def read_log(self, server: Server) -> list[dict[str, Any]]:
        """Return all events."""
        events: list[dict[str, Any]] = []
        page = {"hasMore": True, "nextAfter": ""}
        async with server.client(workspace=self.name) as client:
            while page["hasMore"]:
                page = await client.call("event.list", after=page["nextAfter"], limit=1000)
                events += page["events"]
        return events


async def test_each_task_is_done_once_while_a_primary_dies_and_slots_move(tmp_path: Path) -> None:
    """With 30 workspaces on three shards, no task or hook event is lost or doubled, and no stream has a gap."""
    teams = list(map(Team, WORKSPACES))

    async def progress() -> None:
        before = [len(team.done) for team in teams]
        await eventually(lambda: all(len(team.done) > done for team, done in zip(teams, before, strict=True)), 120)

    async with AsyncExitStack() as stack:
        cluster = await stack.enter_async_context(ClusterStore(tmp_path))
        options = ("--redis-url", cluster.url, "--confirm-replicas", "1")
        one, two = [await stack.enter_async_context(serve(tmp_path / name, *options)) for name in ("one", "two")]
        group = await stack.enter_async_context(asyncio.TaskGroup())
        endless = []
        for team in teams:
            endless.append(group.create_task(team.listen(two, is_open := asyncio.Event())))
            await is_open.wait()
        endless += [group.create_task(team.work(two)) for team in teams]
        producers = [group.create_task(team.produce(one)) for team in teams]
        await progress()
        for name in (*WORKSPACES[:5], "_"):
            await cluster.move(name)
        await progress()
        # Streams and hook events do not wait for replicas, so a kill in the middle of a write may cause a real gap.
        await (await cluster.primary("_")).command("CLIENT", "PAUSE", 60_000, "WRITE")
        await cluster.settle()
        await cluster.restart(await cluster.kill_primary("_"))
        await cluster.settle()
        await progress()
        for name in WORKSPACES[3:8]:
            await cluster.move(name)
        await cluster.settle()
        await cluster.fail_over(WORKSPACES[0])
        await progress()
        for team in teams:
            team.is_producing = False
        await asyncio.wait(producers)

        async def is_complete(team: Team) -> bool:
            events = await team.read_log(one)
            types = Counter(event["type"] for event in events)
            assert sorted(team.done) == sorted(set(team.created)) == sorted(team.created)
            assert types["task.created"] == types["task.completed"] == len(team.created)
            assert (types["hook.decided"], types["store.rolled_back"]) == (team.hooks, 0)
            return team.streamed == [event["id"] for event in events]

        for team in teams:
            await eventually(lambda: is_complete(team))  # noqa: B023 - it is awaited here
        for task in endless:
            task.cancel()
        async with one.client() as client:
            assert (await client.get("/health")).json["services"]["loss"]
    totals = [sum(len(getattr(team, name)) for team in teams) for name in ("done", "streamed")]
    print(f"tasks and events: {totals}; longest pauses: {sorted(round(team.pause_s, 1) for team in teams)}")  # noqa: T201


async def test_calls_fail_while_a_slot_moves_and_follow_it_in_their_order(tmp_path: Path) -> None:
    """A half-moved workspace refuses calls as `not_done`; afterwards, calls to its old node are sent again."""
    async with ClusterStore(tmp_path, shards=2, replicas=0) as cluster, connect(cluster.url) as connection:
        key = "cb:{a}:list"
        numbers = count()
        await connection.command("SET", "cb:{a}:other", 1)
        async with cluster.moving("a"):
            with pytest.raises(Unavailable) as refused:
                await connection.run(CHECK_POSITION, "a", "")
        assert (refused.value.outcome, refused.value.data["reason"]) == ("not_done", "ask")

        generation = connection.generation
        lengths = await asyncio.gather(*(connection.command("RPUSH", key, next(numbers)) for _ in range(50)))
        assert (lengths, connection.generation > generation) == (list(range(1, 51)), True)

        calls = []
        moves = asyncio.create_task(asyncio.wait_for(move_often(cluster), 60))
        while not moves.done():
            calls.append(connection.command("RPUSH", key, next(numbers)))
            await asyncio.sleep(0)
        await moves
        results = await asyncio.gather(*calls, return_exceptions=True)
        stored = list(map(int, await connection.command("LRANGE", key, 50, -1)))
        assert stored == [n for n, result in enumerate(results, 50) if isinstance(result, int)]
        assert {each.outcome for each in results if isinstance(each, ClaudeBenchError)} <= {"not_done"}


async def move_often(cluster: ClusterStore) -> None:
    """Move the workspace `a` back and forth."""
    for _ in range(8):
        await cluster.move("a")
        await asyncio.sleep(0.03)


async def test_a_frozen_primary_is_left_and_messages_go_on(tmp_path: Path) -> None:
    """With one seed, which freezes, calls and subscriptions move to other nodes."""
    async with ClusterStore(tmp_path) as cluster:
        seed = await cluster.primary(FIRST)
        async with connect(f"redis+cluster://:{cluster.password}@127.0.0.1:{seed.port}") as connection:
            pubsub = PubSub(connection.address)
            messages = list[bytes]()
            running = asyncio.create_task(pubsub.run())
            await pubsub.subscribe("cb:{b}:channel", messages.append)
            for name in (FIRST, SECOND, THIRD):  # at most one of their nodes has the subscriber
                assert await connection.command("PUBLISH", f"cb:{{{name}}}:channel", "first") == 1
            await eventually(lambda: messages)
            os.kill(seed.pid, signal.SIGSTOP)

            async def works() -> bool:
                replies = connection.run(CHECK_POSITION, FIRST, ""), connection.command("PUBLISH", "cb:{b}:channel", 2)
                await asyncio.gather(*replies, return_exceptions=True)
                return not replies[0].exception() and b"2" in messages

            await eventually(lambda: fails_softly(works))
            running.cancel()
            assert seed.port not in {each.address.port for each in connection.primaries}


async def test_a_node_can_leave_the_cluster(tmp_path: Path) -> None:
    """After the only seed has given up its slots and was reset, calls and subscriptions use the other node."""
    async with ClusterStore(tmp_path, shards=2, replicas=0) as cluster:
        leaving, staying = cluster.nodes
        async with connect(f"redis+cluster://:{cluster.password}@127.0.0.1:{leaving.port}") as connection:
            pubsub = PubSub(connection.address)
            messages = list[bytes]()
            connection.address.nodes[:] = [("127.0.0.1", leaving.port)]
            running = asyncio.create_task(pubsub.run())
            await pubsub.subscribe("cb:{b}:channel", messages.append)
            await staying.command("CLUSTER", "FORGET", await leaving.command("CLUSTER", "MYID"))
            await leaving.command("CLUSTER", "RESET")
            await staying.command("CLUSTER", "ADDSLOTSRANGE", 0, 8191)

            async def works() -> bool:
                await connection.run(CHECK_POSITION, FIRST, "")
                await connection.command("PUBLISH", "cb:{b}:channel", "")
                return bool(messages)

            await eventually(lambda: fails_softly(works))
            running.cancel()


async def test_a_loss_on_one_shard_is_reported_for_its_workspaces_only(tmp_path: Path) -> None:
    """A replica that takes over without the latest task causes a loss; a moved slot causes none and skips no id."""
    async with (
        ClusterStore(tmp_path) as cluster,
        serve(tmp_path / "data", "--redis-url", cluster.url) as server,
        server.client(workspace=FIRST, token=server.operator_token) as first,
        server.client(workspace=THIRD) as third,
    ):
        for number in (1, 2, 3):
            assert (await insist(third, "task.create", text="moves"))["id"] == f"t-{number}"
            await cluster.move(THIRD if number < 3 else SECOND)
        await first.call("task.create", text="kept")
        await cluster.settle()
        await cluster.cut_replication(FIRST)
        lost = await first.call("task.create", text="lost")
        await cluster.kill_primary(FIRST)

        assert (await insist(first, "task.create", text="later"))["id"] != lost["id"]
        assert [each["workspace"] for each in (await insist(first, "loss.review"))["losses"]] == [FIRST]


async def fails_softly(condition: Any) -> bool:
    """Return False instead of an error of the store."""
    try:
        return bool(await condition())
    except ClaudeBenchError:
        return False


async def test_other_shards_work_while_one_is_down(tmp_path: Path, postgresql: Postgres) -> None:
    """Commands, streams and the record continue for other workspaces, and `/health` names the shard, with 200."""
    async with (
        ClusterStore(tmp_path, replicas=0) as cluster,
        serve(
            tmp_path / "data", "--redis-url", cluster.url, "--database-url", await postgresql.create_database()
        ) as up,
        up.client(workspace=FIRST) as first,
        up.client(workspace=SECOND, token=up.operator_token) as second,
        open_sse(up, f"/w/{FIRST}/events?types=task.created") as first_stream,
        open_sse(up, f"/w/{SECOND}/events?types=task.created") as second_stream,
    ):
        await first.call("task.create", text="before")
        node = await cluster.primary(FIRST)
        await node.kill()
        with pytest.raises(Unavailable):
            await first.call("task.create", text="refused")

        for number in (1, 2):
            await second.call("task.create", text="meanwhile")
            assert (await second_stream.next_event())["subject"] == f"t-{number}"
            await eventually(lambda: fails_softly(lambda: second.call("audit.tail", after=second.position)))
        health = await second.get("/health")
        assert (health.status, health.json["status"]) == (200, "degraded")
        assert f"shard 127.0.0.1:{node.port}" in health.json["reasons"]["redis"]

        await cluster.restart(node)
        after = await insist(first, "task.create", text="after")
        assert [(await first_stream.next_event())["subject"] for _ in range(2)] == ["t-1", after["id"]]


async def test_a_backup_has_all_shards(tmp_path: Path) -> None:
    """A backup of three shards is restored into two, and `doctor` reads them."""
    async with (
        ClusterStore(tmp_path / "old", replicas=0) as old,
        ClusterStore(tmp_path / "new", shards=2, replicas=0) as new,
    ):
        async with serve(tmp_path / "data", "--redis-url", old.url) as server:
            for name in (FIRST, SECOND, THIRD):
                async with server.client(workspace=name) as client:
                    await client.call("task.create", text=name)
        for command, folder, url in (("backup", "data", old.url), ("restore", "restored", new.url)):
            result = await run_command(
                tmp_path, "data", command, "file", "--data-dir", folder, "--redis-url", url, "--json"
            )
            assert result.code == 0, result.err
        doctor = await run_command(tmp_path, "doctor", "--json", CLAUDEBENCH_REDIS_URL=new.url, HOME=str(tmp_path))
        assert "Cluster: " in json.dumps(json.loads(doctor.out))
        async with serve(tmp_path / "restored", "--redis-url", new.url) as server:
            for name in (FIRST, SECOND, THIRD):
                async with server.client(workspace=name) as client:
                    assert (await client.call("task.get", id="t-1"))["text"] == name


async def test_the_wrong_kind_of_address_names_the_right_one(tmp_path: Path) -> None:
    """A server does not start with the plain address of a Cluster node, nor with the reverse."""
    async with ClusterStore(tmp_path, shards=1, replicas=0) as cluster, Store(tmp_path / "plain") as plain:
        for url, advice in (
            (cluster.nodes[0].url(), "use redis+cluster://"),
            (plain.url().replace("redis:", "redis+cluster:"), "use redis:// instead"),
        ):
            result = await run_command(tmp_path, "up", "--port", 0, "--data-dir", "data", "--redis-url", url)
            assert (result.code != 0, advice in result.err) == (True, True), result.err
