"""A store that lost its last writes reuses no task number, however the store and its servers restart."""

from __future__ import annotations

import asyncio
import os
from contextlib import asynccontextmanager
from dataclasses import dataclass
from typing import TYPE_CHECKING

import pytest
from tests.integration.core.tasks.test_tasks import REDIS, free_port
from tests.integration.record_checks import is_caught_up

from claudebench.core.store.address import StoreAddress
from claudebench.core.store.connection import Connection
from claudebench.errors import ClaudeBenchError
from claudebench.testing import RawClient, Server, eventually, serve

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from tests.support.postgres import Postgres


@dataclass
class TruncatedRedis:
    """A Redis whose append-only file can be truncated."""

    folder: Path
    port: int
    process: asyncio.subprocess.Process | None = None

    @property
    def url(self) -> str:
        """The URL of this Redis."""
        return f"redis://127.0.0.1:{self.port}/0"

    async def start(self) -> None:
        """Start Redis and wait until it responds."""
        self.folder.mkdir(exist_ok=True)
        assert REDIS
        arguments = f"--port {self.port} --dir {self.folder} --appendonly yes --save".split()
        self.process = await asyncio.create_subprocess_exec(REDIS, *arguments, "", stdout=asyncio.subprocess.DEVNULL)
        connection = Connection(StoreAddress.from_url(self.url))
        await connection.open(60)
        await connection.close()

    def size(self) -> int:
        """Return the size of the append-only file."""
        return next(self.folder.glob("appendonlydir/*.incr.aof")).stat().st_size

    async def truncate(self, size: int) -> None:
        """Kill Redis and truncate its append-only file."""
        assert self.process
        self.process.kill()
        await self.process.wait()
        os.truncate(next(self.folder.glob("appendonlydir/*.incr.aof")), size)


@asynccontextmanager
async def truncated_redis(folder: Path) -> AsyncIterator[TruncatedRedis]:
    """Run such a Redis for the length of a block."""
    store = TruncatedRedis(folder, free_port())
    await store.start()
    try:
        yield store
    finally:
        assert store.process
        if store.process.returncode is None:
            store.process.kill()
        await store.process.wait()


async def create_tasks(server: Server, count: int) -> set[str]:
    """Create tasks, retry on errors, and return their ids."""

    async def create(client: RawClient) -> str:
        try:
            return str((await client.call("task.create", text="a task"))["id"])
        except (ClaudeBenchError, OSError):
            client.abort()
            return ""

    async with server.client() as client:
        return {await eventually(lambda: create(client)) for _ in range(count)}


async def is_recorded(server: Server) -> bool:
    """Whether every event is recorded; False while the database is unavailable."""
    try:
        return await is_caught_up(server)
    except ClaudeBenchError:
        return False


async def restart_all(server: Server, other: Server, store: TruncatedRedis, database: Postgres, size: int) -> Server:
    """Kill both servers and the store, and start one server before the lease of the projector expires."""
    await asyncio.gather(server.kill(), other.kill())
    await store.truncate(size)
    await store.start()
    await other.start()
    return other


async def restart_projector(
    server: Server, other: Server, store: TruncatedRedis, database: Postgres, size: int
) -> Server:
    """Kill the store and the server that is the projector; the other server keeps running."""
    await server.kill()
    await store.truncate(size)
    await store.start()
    return other


async def restart_without_database(
    server: Server, other: Server, store: TruncatedRedis, database: Postgres, size: int
) -> Server:
    """Start a server on the truncated store while its database is down."""
    await asyncio.gather(server.stop(), other.stop())
    await store.truncate(size)
    await store.start()
    database.stop()
    await other.start()
    return other


@pytest.mark.needs("redis-server")
@pytest.mark.parametrize(
    "restart",
    [
        restart_all,
        restart_projector,
        restart_without_database,
    ],
    ids=lambda each: each.__name__,
)
async def test_no_task_number_is_reused(tmp_path: Path, postgresql: Postgres, restart: object) -> None:
    """The number of a recorded task that the store lost is not given to a new task."""
    assert callable(restart)
    env = {"CLAUDEBENCH_AUDIT_KEY_FILE": str(tmp_path / "audit.key")}
    async with truncated_redis(tmp_path / "redis") as store:
        options = ("--redis-url", store.url, "--database-url", await postgresql.create_database())
        async with serve(tmp_path / "one", *options, env=env) as server:
            await create_tasks(server, 3)
            await eventually(lambda: is_caught_up(server))
            async with serve(tmp_path / "two", *options, env=env) as other:
                size = store.size()
                before = await create_tasks(server, 5)
                await eventually(lambda: is_caught_up(server))
                try:
                    remaining = await restart(server, other, store, postgresql, size)
                    after = await create_tasks(remaining, 5)
                finally:
                    if restart is restart_without_database:
                        postgresql.start()
                        await eventually(postgresql.is_ready)
                assert not before & after
                await eventually(lambda: is_recorded(remaining))
                assert not before & await create_tasks(remaining, 1)
