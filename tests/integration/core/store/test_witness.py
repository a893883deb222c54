"""A store that went back in time is noticed without a SQL record, and no number is issued twice."""

from __future__ import annotations

import asyncio
import os
import shutil
import threading
from contextlib import AsyncExitStack
from functools import partial
from typing import TYPE_CHECKING, Any

import pytest
from tests.scripts.server_load import store_of

from claudebench.core.cluster.servers import LEASE_MS, Servers
from claudebench.core.rollback import witness, witness_file
from claudebench.core.rollback.witness import SKIPPED, Witness
from claudebench.core.rollback.witness_file import BLOCK_MIN, WitnessFile
from claudebench.core.store.address import StoreAddress
from claudebench.core.store.connection import Connection
from claudebench.core.store.keys import prefix
from claudebench.core.store.lease import RoleLeases
from claudebench.core.store.origin import Origin
from claudebench.core.store.pubsub import PubSub
from claudebench.core.store.script import LuaScript, LuaSource
from claudebench.errors import ClaudeBenchError, NotFound, Stale
from claudebench.testing import RawClient, Server, eventually, serve
from claudebench.testing.store import Store

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

NO_RECORD = ("--database-url", "none")
SHOP = "shop"
CREATE = LuaScript.from_source(
    "test",
    LuaSource(
        "create",
        "-- create: issues a number.\n-- uses  event\n-- KEYS  meta\n-- ARGV  given_ms actor meta\n-- Returns it.\n"
        "return {emit('task.created', '-', '{}'), redis.call('HINCRBY', k_meta, 'seq', 1)}",
    ),
)


def append_only_file(folder: Path) -> Path:
    """Return the file to which a store appends its changes."""
    (file,) = folder.glob("appendonlydir/*.incr.aof")
    return file


async def cut_back(server: Server, size: int) -> None:
    """Kill a server and its store, drop the end of the append-only file, and start them again."""
    await server.kill()
    server.kill_store()
    os.truncate(append_only_file(server.data_dir), size)
    await server.start()


async def losses(client: RawClient) -> list[dict[str, Any]]:
    """Return the payloads of the reported losses."""
    return [each["payload"] for each in (await client.call("event.list", types=["store.rolled_back"]))["events"]]


async def create(client: RawClient, text: str = "a task") -> int:
    """Create a task and return its number."""
    return int((await client.call("task.create", text=text))["id"][2:])


async def issue_numbers(client: RawClient) -> dict[str, int]:
    """Get one number of each kind. The task t-1, the lock and the key exist."""
    claimed = await client.call("task.claim", instanceId="w")
    version = (await client.call("state.get", key="k"))["version"]
    call = {"tool": "Bash", "params": {"command": "git push"}, "reason": "a test"}
    await client.call("lock.release", name="deploy", instanceId="a")
    return {
        "epoch": claimed["task"]["epoch"],
        "task": await create(client),
        "term": (await client.call("lock.acquire", name="deploy", instanceId="b"))["term"],
        "rebuild": (await client.call("change.begin_rebuild", series="main"))["term"],
        "version": (await client.call("state.sync", key="k", data=2, expectedVersion=version))["version"],
        "question": int((await client.call("approval.request", **call))["id"][2:]),
    }


async def test_a_cut_file_issues_no_number_twice(tmp_path: Path) -> None:
    """After the embedded store has lost writes, all numbers are new, the loss is an event, and a halt holds."""
    async with serve(tmp_path / "data", *NO_RECORD) as server:
        async with server.client(token=server.operator_token) as client:
            await client.call("system.register", instanceId="w", roles=[])
            await client.call("lock.acquire", name="deploy", instanceId="a", leaseMs=3_600_000)
            await client.call("state.sync", key="k", data=1, expectedVersion=0)
            await create(client)
            size = append_only_file(server.data_dir).stat().st_size
            lost = await issue_numbers(client)
            await client.call("agent.halt", reason="wait", workspace="default")
        await cut_back(server, size)
        async with server.client(token=server.operator_token) as client:
            assert [each["certain"] for each in await losses(client)] == [True]
            assert [each["reason"] for each in (await client.call("agent.list_halts"))["halts"]] == ["wait"]
            await client.call("agent.resume")
            with pytest.raises(Stale):
                await client.call("task.complete", id="t-1", instanceId="w", epoch=lost["epoch"])
            with pytest.raises(Stale):
                await client.call("lock.acquire", name="deploy", instanceId="b", term=lost["term"])
            # The store does not know whether the former holder has released the lock, so its term is not issued again.
            assert (await client.call("lock.acquire", name="deploy", instanceId="a"))["term"] > lost["term"]
            new = await issue_numbers(client)
            assert [name for name in new if new[name] <= lost[name]] == []
            assert new["task"] <= lost["task"] + 4 * BLOCK_MIN


async def test_restarts_of_the_embedded_store(tmp_path: Path) -> None:
    """A stop or a kill skips and reports nothing; a power loss skips a few numbers and reports a possible loss."""
    async with serve(tmp_path / "data", *NO_RECORD) as server, server.client() as client:
        assert await create(client) == 1
        await server.stop()
        await server.start()
        client.abort()
        assert await create(client) == 2
        await cut_back(server, append_only_file(server.data_dir).stat().st_size)
        client.abort()
        assert (await create(client), await losses(client)) == (3, [])

        await server.kill()
        with (server.data_dir / "witness").open("r+b") as file:
            writer, inode, _ = file.readline().split()
            file.seek(0)
            file.write(b" ".join((writer, inode, b"another-boot-")))
        await cut_back(server, append_only_file(server.data_dir).stat().st_size)
        client.abort()
        assert 4 < await create(client) <= 3 + 4 * BLOCK_MIN
        assert [each["certain"] for each in await losses(client)] == [False]


async def test_a_copy_of_a_directory_in_use(tmp_path: Path) -> None:
    """A server that starts on such a copy has no witness, so it reports a possible loss and skips many numbers."""
    async with serve(tmp_path / "data", *NO_RECORD) as server, server.client() as client:
        await create(client)
        shutil.copytree(server.data_dir, tmp_path / "copy", ignore=shutil.ignore_patterns("*.sock", "lock", "reserve"))
    async with serve(tmp_path / "copy", *NO_RECORD) as server, server.client() as client:
        assert await create(client) > SKIPPED
        assert [each["certain"] for each in await losses(client)] == [False]


async def test_a_report_for_a_lost_task_completes_no_other(tmp_path: Path) -> None:
    """The result of "pay invoice" does not complete "delete staging" if server and store restart, the store empty."""
    async with Store(tmp_path / "store") as store, serve(tmp_path / "data", "--redis-url", store.url()) as server:
        async with server.client(token=server.operator_token) as client:
            await client.call("system.register", instanceId="w", roles=[])
            await create(client, "pay invoice")
            lost = (await client.call("task.claim", instanceId="w"))["task"]
            await client.call("agent.halt", reason="wait")
        await asyncio.gather(server.kill(), store.kill())
        shutil.rmtree(tmp_path / "store" / "appendonlydir")
        await store.start()
        await server.start()
        async with server.client(token=server.operator_token) as client:
            assert [each["certain"] for each in await losses(client)] == [True]
            assert len((await client.call("agent.list_halts"))["halts"]) == 1
            await client.call("agent.resume")
            await client.call("system.register", instanceId="w", roles=[])
            await create(client, "delete staging")
            new = (await client.call("task.claim", instanceId="w"))["task"]
            with pytest.raises(NotFound):
                await client.call("task.complete", id=lost["id"], instanceId="w", epoch=lost["epoch"], result="paid")
            assert (await client.call("task.get", id=new["id"]))["status"] == "in_progress"


async def test_an_ended_halt_does_not_come_back(server: Server) -> None:
    """A server that has missed the end of a halt does not write it again, but one that the store has lost."""
    async with server.client(token=server.operator_token) as client, store_of(server) as store:
        await client.call("agent.halt", reason="wait")
        await store.command("DEL", prefix("_") + "halts")
        await eventually(lambda: store.command("HEXISTS", prefix("_") + "halts", "*"))
        copy = shutil.copy2(server.data_dir / "halts.json", server.data_dir / "former.json")
        await client.call("agent.resume")
    await server.stop()
    shutil.copy2(copy, server.data_dir / "halts.json")
    await server.start()
    async with server.client() as client:
        assert (await client.call("agent.list_halts"))["halts"] == []


async def test_a_number_waits_for_its_reservation(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A number is acknowledged only when the disk has it; those of a reserved block do not wait."""
    file = WitnessFile(tmp_path / "witness", must_sync=True)
    may_sync = threading.Event()
    monkeypatch.setattr(witness_file, "flush_to_disk", lambda *_, **__: may_sync.wait(60))
    first = asyncio.create_task(file.reserve(SHOP, 1))
    assert not (await asyncio.wait((first,), timeout=0.05))[0]
    may_sync.set()
    await first
    may_sync.clear()
    await file.reserve(SHOP, BLOCK_MIN)
    assert file.entries[SHOP].number > file.entries[SHOP].synced_number
    may_sync.set()
    await file.reserve(SHOP, file.entries[SHOP].synced_number + 1)
    file.close()


# -- several servers of one store, without their processes


class Writer:
    """The connection and the witness of a server."""

    def __init__(self, fleet: Fleet, name: str) -> None:
        """Configure it; `Fleet.join` starts it."""
        self.connection = Connection(StoreAddress.from_url(fleet.store.url()))
        self.file = WitnessFile(fleet.folder / name, must_sync=False)
        self.witness = Witness(self.connection, self.file, name, lambda: fleet.running, is_embedded=False)

    async def create(self, workspace: str = SHOP) -> int:
        """Issue a task number."""
        number: int
        _, number = await self.connection.change(CREATE, Origin(workspace))
        await self.witness.reserve(workspace, number)
        return number

    async def check(self) -> None:
        """Check the workspace, as the loop of a server does."""
        await self.witness.check(self.connection, SHOP)


class Fleet:
    """A store that can go back, and its writers."""

    def __init__(self, folder: Path, store: Store, closing: AsyncExitStack) -> None:
        """`closing` ends the writers."""
        self.folder = folder
        self.store = store
        self._closing = closing
        self.running: dict[str, Writer] = {}

    async def join(self, name: str) -> Writer:
        """Start a writer."""
        writer = self.running[name] = Writer(self, name)
        self._closing.callback(writer.file.close)
        self._closing.push_async_callback(writer.connection.close)
        await writer.connection.open()
        await writer.witness.start()
        await writer.check()
        return writer

    async def kill(self, name: str) -> None:
        """End a writer without a word."""
        await self.running.pop(name).connection.close()

    def size(self) -> int:
        """Return the size of the append-only file."""
        return append_only_file(self.folder / "store").stat().st_size

    async def restart(self, size: int) -> None:
        """Restart the store with so much of its file, and wait until the writers have reconnected."""
        former = [(each.connection, each.connection.generation) for each in self.running.values()]
        await self.store.kill()
        os.truncate(append_only_file(self.folder / "store"), size)
        await self.store.start()
        await eventually(lambda: self.store.command("PING"))  # refused while it loads its data
        await eventually(lambda: all(each.is_up and each.generation > generation for each, generation in former))

    async def loss(self) -> list[str | None]:
        """Return whether the loss of the workspace is certain, and how many there were."""
        return list(await self.store.command("HMGET", prefix(SHOP) + "loss", "certain", "count"))


@pytest.fixture
async def fleet(tmp_path: Path) -> AsyncIterator[Fleet]:
    """A fleet without writers."""
    async with Store(tmp_path / "store") as store, AsyncExitStack() as closing:
        yield Fleet(tmp_path, store, closing)


async def test_a_loss_behind_later_events(fleet: Fleet) -> None:
    """A server that lost nothing issues no lost number or term, and the others find one loss behind its new events."""
    one, two, three = [await fleet.join(name) for name in ("one", "two", "three")]
    await one.create()
    size = fleet.size()
    lost = [await two.create(), await three.create()]
    lost_role = await RoleLeases(two.connection).acquire(SHOP, "role", "two", 60_000)
    await fleet.restart(size)
    assert await one.create() > max(lost)
    role = await RoleLeases(one.connection).acquire(SHOP, "role", "one", 60_000)
    assert role
    assert lost_role
    assert role.term > lost_role.term
    assert await fleet.loss() == [None, None]
    await two.check()
    await three.check()
    assert await fleet.loss() == ["1", "1"]
    assert await three.create() < 2 * SKIPPED


async def test_skipped_numbers_can_be_lost_too(fleet: Fleet) -> None:
    """If the store goes back to the same point twice, the numbers from between are not issued again."""
    one = await fleet.join("one")
    two = await fleet.join("two")
    size = fleet.size()
    await fleet.restart(size)
    await one.check()
    lost = await two.create()
    await fleet.kill("two")
    await fleet.restart(size)
    assert await one.create() > lost


async def test_a_workspace_that_is_lost_as_a_whole(fleet: Fleet) -> None:
    """Its numbers are not issued again by a server that has never seen it."""
    one = await fleet.join("one")
    two = await fleet.join("two")
    size = fleet.size()
    lost = await two.create("new")
    await fleet.restart(size)
    assert await one.create("new") > lost


async def test_a_promoted_replica_that_knows_no_writer(fleet: Fleet) -> None:
    """A server that starts alone after a failover issues no number of a server that the replica has never seen."""
    one = await fleet.join("one")
    await one.create()
    await one.witness.stop()
    await fleet.kill("one")
    size = fleet.size()
    lost = await (await fleet.join("unseen")).create()
    await fleet.kill("unseen")
    await fleet.restart(size)
    await fleet.store.command("REPLICAOF", "127.0.0.1", 1)
    await fleet.store.command("REPLICAOF", "NO", "ONE")
    assert await (await fleet.join("fresh")).create() > lost


async def test_a_promoted_replica_skips_positions(fleet: Fleet) -> None:
    """The old primary still accepts writes. Readers could not tell its events from others with the same positions."""
    one = await fleet.join("one")
    await one.create()
    await fleet.kill("one")
    await fleet.restart(fleet.size())
    await fleet.store.command("REPLICAOF", "127.0.0.1", 1)
    await fleet.store.command("REPLICAOF", "NO", "ONE")
    promoted_s, _ = await fleet.store.command("TIME")
    await fleet.join("fresh")
    ((last, fields),) = await fleet.store.command("XREVRANGE", prefix(SHOP) + "ev", "+", "-", "COUNT", 1)
    assert fields[1] == "store.primary_changed"
    assert int(last[:10]) > int(promoted_s) + 12


async def test_a_lost_position_that_another_event_has(fleet: Fleet) -> None:
    """The loss is noticed although a later event has got the same position."""
    one = await fleet.join("one")
    two = await fleet.join("two")
    await one.create()
    size = fleet.size()
    await two.create()
    await fleet.restart(size)
    await one.check()
    await fleet.store.command("XADD", prefix(SHOP) + "ev", two.file.entries[SHOP].position.decode(), "type", "other")
    await two.check()
    assert await fleet.loss() == ["1", "1"]


async def test_a_server_that_was_paused_is_a_writer_again(fleet: Fleet, monkeypatch: pytest.MonkeyPatch) -> None:
    """The others take a silent server off the list of writers. If it resumes, its later loss must still be noticed."""
    paused = await fleet.join("paused")
    servers = {name: Servers(paused.connection, PubSub(paused.connection.address), name) for name in ("a", "paused")}
    for each in servers.values():
        await each.refresh()
    await paused.witness._check_due()
    monkeypatch.setattr(witness, "CONFIRM_WITHIN_MS", 0)
    del fleet.running["paused"]
    await fleet.join("a")
    fleet.running["paused"] = paused
    is_listed = partial(fleet.store.command, "HEXISTS", prefix(SHOP) + "writers", paused.file.writer)
    assert not await is_listed()
    servers["paused"].read_at_s -= LEASE_MS / 1000
    await servers["paused"].refresh()
    await paused.witness._check_due()
    assert await is_listed()


async def test_only_a_missing_writer_is_a_possible_loss(fleet: Fleet, monkeypatch: pytest.MonkeyPatch) -> None:
    """Nothing is reported if all servers confirm their positions, or ended before the store did."""
    one, two, stopped, _ = [await fleet.join(name) for name in ("one", "two", "stopped", "killed")]
    await two.create()
    await stopped.witness.stop()
    await asyncio.gather(fleet.kill("stopped"), fleet.kill("killed"))
    monkeypatch.setattr(witness, "CONFIRM_WITHIN_MS", 0)
    impatient = await fleet.join("impatient")
    await fleet.restart(fleet.size())
    for each in (one, two, impatient):
        await each.check()
    assert await fleet.loss() == [None, None]

    await fleet.kill("two")
    await fleet.restart(fleet.size())
    await one.check()
    assert await fleet.loss() == [None, None]
    await impatient.check()
    assert await fleet.loss() == ["0", "1"]


async def test_a_single_server_skips_nothing_without_a_loss(fleet: Fleet) -> None:
    """A restart of the store changes no number, also if the last position was trimmed."""
    one = await fleet.join("one")
    await one.create()
    await fleet.store.command("HSET", prefix(SHOP) + "evmeta", "trimmed", one.file.entries[SHOP].position.decode())
    await fleet.store.command("XTRIM", prefix(SHOP) + "ev", "MAXLEN", 0)
    await fleet.restart(fleet.size())
    assert (await one.create(), await fleet.loss()) == (2, [None, None])


async def test_a_refused_check_is_repeated(fleet: Fleet) -> None:
    """A store that refuses writes at first issues no lost number when it accepts them."""
    one = await fleet.join("one")
    size = fleet.size()
    lost = await one.create()
    await fleet.restart(size)
    await fleet.store.command("CONFIG", "SET", "min-replicas-to-write", 1)
    with pytest.raises(ClaudeBenchError):
        await one.create()
    await fleet.store.command("CONFIG", "SET", "min-replicas-to-write", 0)
    assert await one.create() > lost
