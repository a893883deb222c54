"""The stream `/updates`, which open pages of the dashboard follow."""

from __future__ import annotations

import asyncio
import json
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Any

import pytest
import pytest_asyncio

from claudebench.testing import serve

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable

    from claudebench.testing import Server

pytestmark = pytest.mark.asyncio(loop_scope="module")
WITHIN_S = 60


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def server(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Server]:
    """A server with one event."""
    async with serve(tmp_path_factory.mktemp("updates") / "data") as running, running.client() as client:
        await client.call("event.emit", type="x.deployed", subject="shop")
        yield running


class UpdateReader:
    """An open stream. `state` has the last value of each field."""

    def __init__(self, reader: asyncio.StreamReader) -> None:
        self._reader = reader
        self.state: dict[str, Any] = {}

    async def read_until(self, condition: Callable[[dict[str, Any]], bool]) -> None:
        """Read updates until the state meets a condition."""
        async with asyncio.timeout(WITHIN_S):
            while not condition(self.state):
                size = int(await self._reader.readuntil(b"\r\n"), 16)
                self.state |= json.loads((await self._reader.readexactly(size + 2))[:-2])


@asynccontextmanager
async def open_updates(server: Server) -> AsyncIterator[UpdateReader]:
    reader, writer = await asyncio.open_connection("127.0.0.1", server.port)
    writer.write(f"GET /updates HTTP/1.1\r\nHost: 127.0.0.1:{server.port}\r\n\r\n".encode())
    assert (await reader.readuntil(b"\r\n\r\n")).startswith(b"HTTP/1.1 200 ")
    yield UpdateReader(reader)
    writer.transport.abort()


async def test_updates_count_events_and_list_what_needs_a_person(server: Server) -> None:
    """A stream begins with the number of events of each workspace, and reports new events and failed tasks."""
    async with open_updates(server) as updates, server.client() as client:
        await updates.read_until(lambda state: {"written", "attention"} <= state.keys())
        assert (updates.state["written"], updates.state["attention"]) == ({"default": 1}, [])

        await client.call("system.register", instanceId="tester", roles=[])
        task = await client.call("task.create", text="write the docs")
        await client.call("task.assign", taskId=task["id"], instanceId="tester")
        await client.call("task.fail", instanceId="tester", id=task["id"], error="no time")

        await updates.read_until(lambda state: bool(state["attention"]))
        await updates.read_until(lambda state: state["written"]["default"] > 1)
        assert [(item["workspace"], item["text"]) for item in updates.state["attention"]] == [
            ("default", "t-1 failed: write the docs")
        ]


async def test_a_stream_that_opens_after_another_has_ended_is_complete(server: Server) -> None:
    """Nobody watched the store in between."""
    for _ in range(2):
        async with open_updates(server) as updates:
            await updates.read_until(lambda state: {"written", "attention"} <= state.keys())
