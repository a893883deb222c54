"""The SQL record after faults: killed and paused servers and databases, and stores that lost writes."""

from __future__ import annotations

import asyncio
import json
import os
import signal
import sqlite3
from contextlib import asynccontextmanager, closing
from typing import TYPE_CHECKING, Any, cast

import pytest
from tests.integration.core.tasks.test_tasks import redis
from tests.integration.record_checks import check_record, differences, is_caught_up, rows
from tests.integration.stream_clients import SseClient, open_sse
from tests.scripts.server_load import ServerLoad, snapshot, store_of

from claudebench.core.log.position import parse_position
from claudebench.errors import TimedOut, Unavailable
from claudebench.testing import Server, eventually, faults, serve

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable
    from pathlib import Path

    from tests.support.postgres import Postgres

    from claudebench.testing import RawClient


EXIT_WITHIN_S = 60


async def test_killed_under_load(server: Server) -> None:
    """After kills under load, the record matches the store row by row."""
    async with ServerLoad(server) as load:
        for _ in range(3):
            await load.wait_for_progress(30)
            await server.kill()
            await server.start()
        await load.finish()
    await check_record(server)


async def test_database_outage_under_load(tmp_path: Path, postgresql: Postgres) -> None:
    """While PostgreSQL is down, commands succeed and health is degraded; afterwards the record catches up."""
    url = await postgresql.create_database()
    async with serve(tmp_path / "data", "--database-url", url) as server, server.client() as client:
        async with ServerLoad(server) as load:
            await load.wait_for_progress()
            postgresql.stop()
            try:
                await load.wait_for_progress(200)
                await eventually(lambda: is_record_degraded(client))
            finally:
                postgresql.start()
            await load.wait_for_progress()
            await load.finish()
        assert load.errors == []
        await check_record(server, postgresql)
        assert (await client.call("system.health"))["status"] == "healthy"
    assert server.log_path.read_text().count("the record cannot be written and will be retried") == 1


async def is_record_degraded(client: RawClient) -> bool:
    """Whether health is degraded because the record is not written."""
    health = await client.call("system.health")
    return bool(health["status"] == "degraded" and not health["services"]["record"])


async def test_server_stops_while_its_database_hangs(tmp_path: Path, postgresql: Postgres) -> None:
    """A server whose database hangs serves commands and exits with 0 in time."""
    url = await postgresql.create_database()
    async with serve(tmp_path / "data", "--database-url", url) as server, server.client() as client:
        await client.call("task.create", text="before")
        await eventually(lambda: is_caught_up(server))
        postgresql.pause()
        try:
            for at in range(100):
                await client.call("task.create", text=f"during {at}")
            async with asyncio.timeout(EXIT_WITHIN_S):
                assert await server.stop() == 0
        finally:
            postgresql.resume()
        await server.start()
        await check_record(server, postgresql)


async def test_server_starts_without_its_database(tmp_path: Path, postgresql: Postgres) -> None:
    """A server starts while its database is down and records everything afterwards."""
    url = await postgresql.create_database()
    postgresql.stop()
    try:
        async with serve(tmp_path / "data", "--database-url", url) as server, server.client() as client:
            await client.call("task.create", text="a task")
            postgresql.start()
            await eventually(postgresql.is_ready)
            await check_record(server, postgresql)
    finally:
        if postgresql.process and postgresql.process.poll() is not None:
            postgresql.start()


async def test_changes_before_a_kill_are_recorded(server: Server) -> None:
    """A change made just before a kill is recorded after the restart."""
    for at in range(5):
        async with server.client() as client:
            await client.call("task.create", text=f"task {at}")
        await server.kill()
        await server.start()
    await check_record(server)


@asynccontextmanager
async def two_servers(tmp_path: Path, postgresql: Postgres) -> AsyncIterator[list[Server]]:
    """Two servers on one Redis and one PostgreSQL; the first is the projector."""
    url = await postgresql.create_database()
    async with redis(tmp_path) as store:
        options = ("--redis-url", store, "--database-url", url)
        async with serve(tmp_path / "one", *options) as one:
            await eventually(lambda: projector_of(one))
            key = {"CLAUDEBENCH_AUDIT_KEY_FILE": str(tmp_path / "one/audit.key")}
            async with serve(tmp_path / "two", *options, env=key) as two:
                yield [one, two]


async def projector_of(server: Server) -> str:
    """Return the process that is the projector."""
    async with server.client() as client:
        return str((await client.call("record.status"))["holder"])


async def test_one_projector_at_a_time(tmp_path: Path, postgresql: Postgres) -> None:
    """One of two servers records the changes of both; when it is killed, the other takes over."""
    async with two_servers(tmp_path, postgresql) as (one, two):
        projector = await projector_of(one)
        assert await projector_of(two) == projector
        async with ServerLoad(two) as load:
            async with one.client() as client:
                await client.call("task.create", text="made at the other")
            await load.wait_for_progress()
            await one.kill()
            await eventually(lambda: took_over(two, projector))
            await load.wait_for_progress()
            await load.finish()
        await check_record(two, postgresql)


async def took_over(server: Server, former: str) -> bool:
    """Whether the projector is no longer `former`."""
    return await projector_of(server) not in {"", former}


async def test_projector_suspended_beyond_its_lease(tmp_path: Path, postgresql: Postgres) -> None:
    """A projector that is suspended past its lease writes nothing twice and loses nothing."""
    async with two_servers(tmp_path, postgresql) as (one, two):
        async with ServerLoad(two) as load:
            former = await projector_of(two)
            await load.wait_for_progress()
            os.kill(one.process.pid, signal.SIGSTOP)
            try:
                await eventually(lambda: took_over(two, former))
                await load.wait_for_progress()
            finally:
                os.kill(one.process.pid, signal.SIGCONT)
            await load.wait_for_progress()
            await load.finish()
        await check_record(two, postgresql)
        await check_record(one, postgresql)


async def test_a_server_without_its_database_hands_the_record_over(tmp_path: Path, postgresql: Postgres) -> None:
    """When only the projector loses the connection to the database, another server writes the record."""
    url = await postgresql.create_database()
    async with redis(tmp_path) as store, faults.Link(postgresql.port) as link:
        cut_url = url.replace(f":{postgresql.port}/", f":{link.port}/")
        async with serve(tmp_path / "one", "--redis-url", store, "--database-url", cut_url) as one:
            former = await eventually(lambda: projector_of(one))
            key = {"CLAUDEBENCH_AUDIT_KEY_FILE": str(tmp_path / "one/audit.key")}
            async with (
                serve(tmp_path / "two", "--redis-url", store, "--database-url", url, env=key) as two,
                ServerLoad(one) as load,
            ):
                link.target = 1  # nothing listens there
                await postgresql.fetch("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname LIKE 'd%'")
                await eventually(lambda: took_over(two, former))
                await load.wait_for_progress()
                await load.finish()
                await check_record(two, postgresql)
                (event,) = (await snapshot(two)).of_type("record.released")
                assert event.subject == former


async def test_a_read_only_database_is_not_passed_back_and_forth(tmp_path: Path, postgresql: Postgres) -> None:
    """When no server can write the record, each one gives up the role once, and stays degraded until it can write."""
    url = await postgresql.create_database()
    read_only = f"ALTER DATABASE {url.rpartition('/')[2]} SET default_transaction_read_only"
    disconnect = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname LIKE 'd%'"
    async with redis(tmp_path) as store, serve(tmp_path / "one", "--redis-url", store, "--database-url", url) as one:
        key = {"CLAUDEBENCH_AUDIT_KEY_FILE": str(tmp_path / "one/audit.key")}
        async with serve(tmp_path / "two", "--redis-url", store, "--database-url", url, env=key) as two:
            async with ServerLoad(one) as load:
                await load.wait_for_progress()
                for statement in (f"{read_only} = on", disconnect):
                    await postgresql.fetch(statement)

                async def releases() -> int:
                    return len((await snapshot(two)).of_type("record.released"))

                await eventually(releases)
                async with one.client() as client, two.client() as other:
                    await eventually(lambda: is_record_degraded(client))
                    await eventually(lambda: is_record_degraded(other))
                assert "the record can be written again" not in one.log_path.read_text() + two.log_path.read_text()
                for statement in (f"{read_only} = off", disconnect):
                    await postgresql.fetch(statement)
                await load.wait_for_progress()
                await load.finish()
            await check_record(two, postgresql)
            assert await releases() <= len((one, two))


# -- stores that lost writes


def truncate_log(server: Server, size: int) -> None:
    """Truncate the append-only file of the store, as a power failure does."""
    (log,) = (server.data_dir / "appendonlydir").glob("*.incr.aof")
    os.truncate(log, size)


def log_size(server: Server) -> int:
    """Return the size of the append-only file of the store."""
    (log,) = (server.data_dir / "appendonlydir").glob("*.incr.aof")
    return log.stat().st_size


async def lose_power(server: Server, size: int) -> None:
    """Kill the server and its store, and drop what was not yet on disk."""
    await server.kill()
    server.kill_store()
    truncate_log(server, size)
    await server.start()


async def prepare_rollback(server: Server, client: RawClient) -> tuple[int, list[str]]:
    """Make changes that survive, then recorded ones that are lost; return the log size between and the lost tasks."""
    await client.call("system.register", instanceId="w", roles=[], capacity=100)
    for at in range(6):
        await client.call("task.create", text=f"stays {at}")
    await client.call("task.claim", instanceId="w")
    await eventually(lambda: is_caught_up(server))
    size = await eventually(lambda: settled_log_size(server))
    lost = [(await client.call("task.create", text=f"lost {at}"))["id"] for at in range(3)]
    await client.call("task.claim", instanceId="w", maxTasks=3)
    await client.call("task.complete", id="t-1", instanceId="w", result=1)
    await client.call("task.delete", id="t-6")
    await client.call("system.register", instanceId="late", roles=[])
    await client.call("hook.pre_tool", tool="Bash", params={"command": "ls"})
    await eventually(lambda: is_caught_up(server))
    return size, lost


async def first_frame(opened: SseClient, event: str) -> dict[str, Any]:
    """Return the data of the first frame of a type."""
    while (block := await opened.next_block()).get("event") != event:
        pass
    return cast("dict[str, Any]", json.loads(block["data"]))


_sizes: dict[str, int] = {}


def settled_log_size(server: Server) -> int:
    """Return the size of the append-only file once it no longer grows, 0 before."""
    before = _sizes.get(str(server.data_dir))
    _sizes[str(server.data_dir)] = log_size(server)
    return log_size(server) if before == log_size(server) else 0


async def test_power_loss(server: Server, client: RawClient) -> None:
    """After a power failure no id is reused, an event names the lost range, and the record matches the store."""
    size, lost = await prepare_rollback(server, client)
    recorded = await rows(server, "SELECT ms, seq, type, subject FROM events ORDER BY ms, seq")
    await lose_power(server, size)
    client.abort()

    found = await snapshot(server)
    kept = {each.position for each in found.events}
    lost_events = [(f"{ms}-{seq}", type_, subject) for ms, seq, type_, subject in recorded if f"{ms}-{seq}" not in kept]
    assert {"task.created", "task.completed", "task.deleted", "instance.registered"} <= {
        type_ for _, type_, _ in lost_events
    }
    (event,) = found.of_type("store.rolled_back")
    assert event.payload["certain"]
    assert event.payload["to"] in [id_ for id_, _, _ in lost_events]
    new = (await client.call("task.create", text="new"))["id"]
    assert int(new[2:]) > max(int(id_[2:]) for id_ in lost)
    assert client.position > max(id_ for id_, _, _ in lost_events)
    await check_record(server)
    marked_lost = await rows(server, "SELECT ms, seq FROM events WHERE lost ORDER BY ms, seq")
    assert [f"{ms}-{seq}" for ms, seq in marked_lost] == [id_ for id_, _, _ in lost_events]

    log_end = max(kept - {event.position}, key=parse_position)
    assert event.payload["from"] == log_end
    async with open_sse(server, **{"Last-Event-ID": lost_events[-1][0]}) as opened:
        assert await first_frame(opened, "gap") == {"type": "gap", "after": lost_events[-1][0], "logEnd": log_end}
    page = await client.call("event.list", after=lost_events[0][0])
    assert (page["lost"], page["events"][0]["type"]) == (log_end, "store.rolled_back")
    with pytest.raises(TimedOut):
        await client.call("task.list", after=lost_events[0][0], timeoutMs=50)

    await server.kill()
    await server.start()
    assert len((await snapshot(server)).of_type("store.rolled_back")) == 1


async def test_empty_store_continues_after_the_record(server: Server, client: RawClient) -> None:
    """A store that returns empty continues after the last task of the record."""
    size, lost = await prepare_rollback(server, client)
    assert size
    await lose_power(server, 0)
    client.abort()
    new = (await client.call("task.create", text="new"))["id"]
    assert int(new[2:]) > max(int(id_[2:]) for id_ in lost)
    await check_record(server)


async def test_store_loses_writes_under_a_running_server(server: Server, client: RawClient) -> None:
    """A store that loses writes while its server runs reuses no id."""
    size, lost = await prepare_rollback(server, client)
    os.kill(server.process.pid, signal.SIGSTOP)
    server.kill_store()
    truncate_log(server, size)
    os.kill(server.process.pid, signal.SIGCONT)
    new = await eventually(lambda: try_create(client))
    assert int(new[2:]) > max(int(id_[2:]) for id_ in lost)

    async def is_reported() -> bool:
        return len((await snapshot(server)).of_type("store.rolled_back")) == 1

    await eventually(is_reported)
    await check_record(server)


async def try_create(client: RawClient) -> str:
    """Return the id of a new task, or '' while the store is unavailable."""
    reply = await client.rpc({"jsonrpc": "2.0", "id": 1, "method": "task.create", "params": {"text": "new"}})
    return str(reply.get("result", {}).get("id", ""))


async def test_removed_record_file_is_detected(server: Server, client: RawClient) -> None:
    """A record file removed from a running server degrades health and is created again at the next start."""
    await client.call("task.create", text="a")
    await eventually(lambda: is_caught_up(server))
    (server.data_dir / "record.db").unlink()
    await eventually(lambda: is_record_degraded(client))
    with pytest.raises(Unavailable, match="was removed or replaced while in use"):
        await client.call("record.status")
    await client.call("task.create", text="b")

    await server.stop()
    await server.start()
    client.abort()
    await eventually(client.is_healthy)
    assert await differences(server) == []


def _clear_pages(path: Path) -> None:
    content = path.read_bytes()
    path.write_bytes(content[:4096] + bytes(len(content) - 4096))


def _truncate(path: Path) -> None:
    os.truncate(path, path.stat().st_size // 2)


def _replace_content(path: Path) -> None:
    path.write_bytes(b"not a database, not at all" * 1000)


@pytest.mark.parametrize("damage", [_truncate, _clear_pages, _replace_content])
async def test_a_damaged_record_is_set_aside_and_rebuilt(
    server: Server, client: RawClient, damage: Callable[[Path], None]
) -> None:
    """A damaged record file is kept under another name, and the record is rebuilt from the store."""
    for number in range(20):
        await client.call("task.create", text=f"task {number}")
    await eventually(lambda: is_caught_up(server))
    await server.stop()
    with closing(sqlite3.connect(server.data_dir / "record.db")) as connection:
        connection.execute("PRAGMA wal_checkpoint")  # a write-ahead log would still have the damaged pages
    damage(server.data_dir / "record.db")
    content = (server.data_dir / "record.db").read_bytes()
    await server.start()
    client.abort()
    await client.call("task.create", text="later")

    await eventually(lambda: "the SQL copy was built again" in server.log_path.read_text())
    await check_record(server)
    assert not await is_record_degraded(client)
    (kept,) = server.data_dir.glob("record.db.damaged-*")
    assert kept.read_bytes() == content
    assert str(kept) in server.log_path.read_text()


async def test_a_record_with_damaged_text_is_set_aside_when_it_is_read(server: Server, client: RawClient) -> None:
    """Text that is not UTF-8 is damage too, although SQLite does not report it."""
    await client.call("task.create", text="legible")
    await eventually(lambda: is_caught_up(server))
    await server.stop()
    path = server.data_dir / "record.db"
    path.write_bytes(path.read_bytes().replace(b"legible", b"leg\xff\xfele"))
    await server.start()
    client.abort()
    with pytest.raises(Unavailable, match=r"UTF-8 column '\w+'$"):
        await differences(server)

    await eventually(lambda: "the SQL copy was built again" in server.log_path.read_text())
    await check_record(server)


async def test_trimmed_log_is_reported_as_a_gap(server: Server, client: RawClient) -> None:
    """Events trimmed before they were recorded are reported as a gap, and a rebuild closes it."""
    await client.call("task.create", text="before")
    await eventually(lambda: is_caught_up(server))
    await server.kill()
    async with store_of(server) as store:
        for _ in range(3):
            await store.command("XADD", "cb:{default}:ev", "*", "type", "x.noise", "subject", "-", "actor", "", "at", 1,
                                "payload", "{}", "meta", "")  # fmt: skip
        newest = (await store.command("XREVRANGE", "cb:{default}:ev", "+", "-", "COUNT", 1))[0][0]
        await store.command("XTRIM", "cb:{default}:ev", "MAXLEN", 0)
        await store.command("HSET", "cb:{default}:evmeta", "trimmed", newest)
    await server.start()
    client.abort()
    await eventually(lambda: is_record_degraded(client))
    assert [each.type for each in (await snapshot_events(server))] == ["record.gap"]
    status = await client.call("record.status")
    assert status["gap"] == newest.decode()

    async with server.client(token=server.operator_token) as operator:
        cursor: Any = ""
        while cursor is not None:
            cursor = (await operator.call("record.rebuild", cursor=cursor)).get("nextCursor")
    await eventually(client.is_healthy)

    async def is_recovered() -> bool:
        return not await is_record_degraded(client)

    await eventually(is_recovered)
    assert await differences(server) == []


async def snapshot_events(server: Server) -> list[Any]:
    """Return the events of a server's log."""
    from tests.scripts import invariants

    async with store_of(server) as connection:
        return (await invariants.read(connection, "default")).events


# -- records of other stores


async def test_record_of_another_store_is_refused(tmp_path: Path, postgresql: Postgres) -> None:
    """An empty store adopts an existing record only if a setting allows it; a store with tasks never does."""
    url = await postgresql.create_database()
    other = await postgresql.create_database()
    folders = [tmp_path / name for name in ("first", "second", "third")]
    async with serve(folders[0], "--database-url", url) as server, server.client() as client:
        await client.call("task.create", text="a")
        await eventually(lambda: is_caught_up(server))

    with pytest.raises(RuntimeError, match="start once with CLAUDEBENCH_ADOPT_RECORD=true"):
        async with serve(folders[1], "--database-url", url):
            pass
    adopt = {"CLAUDEBENCH_ADOPT_RECORD": "true"}
    async with serve(folders[1], "--database-url", url, env=adopt) as server, server.client() as client:
        assert int((await client.call("task.create", text="b"))["id"][2:]) > 1

    async with serve(folders[2], "--database-url", other) as server, server.client() as client:
        await client.call("task.create", text="c")
    with pytest.raises(RuntimeError, match="the record of another store, not of this one"):
        async with serve(folders[2], "--database-url", url, env=adopt):
            pass
