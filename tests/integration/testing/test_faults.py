"""The faults of `claudebench.testing.faults` have the effect that they describe, and end with their block."""

from __future__ import annotations

import asyncio
import sys
from contextlib import AsyncExitStack, asynccontextmanager
from typing import TYPE_CHECKING

import psutil
import pytest

from claudebench.core.store.address import StoreAddress
from claudebench.core.store.connection import Connection
from claudebench.errors import LimitReached
from claudebench.testing import RawClient, Store, eventually, faults, serve

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from claudebench.testing import Server


@pytest.fixture
async def store(tmp_path: Path) -> AsyncIterator[Store]:
    """A store that several servers can share."""
    async with Store(tmp_path / "store") as running:
        yield running


@asynccontextmanager
async def connected(store: Store) -> AsyncIterator[Connection]:
    """Connect to a store for the duration of a block."""
    connection = Connection(StoreAddress.from_url(store.url()))
    await connection.open()
    try:
        yield connection
    finally:
        await connection.close()


async def test_a_killed_process_starts_again_with_its_data(tmp_path: Path, store: Store) -> None:
    """A server and a store that are killed under it have all acknowledged tasks when they are back."""
    async with serve(tmp_path / "data", "--redis-url", store.url()) as server:
        async with server.client() as client:
            task = await client.call("task.create", text="keep this")
        async with faults.kill(server), faults.kill(store):
            assert not psutil.pid_exists(server.pid)
        async with server.client() as client:
            await eventually(client.is_healthy)
            assert (await client.call("task.get", id=task["id"]))["text"] == "keep this"


async def test_a_paused_process_continues(shared: Server) -> None:
    """A request to a paused server is answered when the block ends."""
    async with shared.client() as client:
        async with faults.pause(shared.pid):
            await eventually(lambda: psutil.Process(shared.pid).status() == psutil.STATUS_STOPPED)
            request = asyncio.create_task(client.is_healthy())
        assert await request


async def test_a_link_can_be_cut_in_one_direction(shared: Server) -> None:
    """While only the replies are lost, a request has its effect, and its reply arrives late."""
    async with (
        faults.Link(shared.port) as link,
        RawClient(link.url, workspace="cut") as client,
        shared.client(workspace="cut") as direct,
    ):
        async with link.cut("replies"):
            creation = asyncio.create_task(client.call("task.create", text="one way"))
            await eventually(lambda: _has_task(direct))
            assert not creation.done()
        assert (await creation)["id"] == "t-1"
        async with link.cut("requests"):
            second = asyncio.create_task(client.call("task.create", text="held back"))
            await direct.call("task.create", text="first")
        assert (await second)["id"] == "t-3"


async def _has_task(client: RawClient) -> bool:
    return bool((await client.call("task.count"))["pending"])


async def test_a_link_can_be_slow(shared: Server) -> None:
    """A request over a delayed link is overtaken by a later one over another link."""
    async with AsyncExitStack() as stack:
        slow, fast = [await stack.enter_async_context(faults.Link(shared.port)) for _ in range(2)]
        clients = [await stack.enter_async_context(RawClient(link.url)) for link in (slow, fast)]
        await stack.enter_async_context(slow.delay(0.2))
        calls = [asyncio.create_task(client.is_healthy()) for client in clients]
        finished, _ = await asyncio.wait(calls, return_when=asyncio.FIRST_COMPLETED)
        assert finished == {calls[1]}
        assert await calls[0]


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux limits another process")
async def test_a_full_disk_refuses_changes(store: Store) -> None:
    """A store on a full disk refuses changes, and accepts them when there is space."""
    async with connected(store) as connection:
        async with faults.fill_disk(store.pid):
            await eventually(lambda: _is_refused(connection))
        await eventually(lambda: _is_accepted(connection))


async def _is_refused(connection: Connection) -> bool:
    return not await _is_accepted(connection)


async def _is_accepted(connection: Connection) -> bool:
    try:
        return bool(await connection.command("INCR", "written"))
    except LimitReached:
        return False


@pytest.mark.needs("libfaketime")
@pytest.mark.valkey
async def test_a_clock_can_be_set(tmp_path: Path) -> None:
    """The store has the time of the clock during the block, and the correct time afterwards."""
    clock = faults.Clock(tmp_path / "clock")
    async with Store(tmp_path / "store", clock.environment) as store, connected(store) as connection:
        correct_s = await _time_s(connection)
        async with clock.step(-3600):
            await eventually(lambda: _is_behind(connection, correct_s))
        await eventually(lambda: _is_correct(connection, correct_s))


async def _time_s(connection: Connection) -> int:
    return int((await connection.command("TIME"))[0])


async def _is_behind(connection: Connection, correct_s: int) -> bool:
    return 0 <= await _time_s(connection) + 3600 - correct_s < 600


async def _is_correct(connection: Connection, correct_s: int) -> bool:
    return await _time_s(connection) >= correct_s
