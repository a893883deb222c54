"""Server-sent events at `/events`."""

from __future__ import annotations

import asyncio
import json
from contextlib import suppress
from typing import TYPE_CHECKING

import pytest
import pytest_asyncio
from tests.integration.stream_clients import SseClient, open_sse
from tests.support.tables import for_each_row

from claudebench.testing import eventually, serve

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from claudebench.testing import RawClient, Server

pytestmark = pytest.mark.asyncio(loop_scope="module")


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def server(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Server]:
    """A server for the tests of this module that do not damage it."""
    async with serve(tmp_path_factory.mktemp("streams") / "data") as running:
        yield running


@pytest_asyncio.fixture(loop_scope="module")
async def client(server: Server) -> AsyncIterator[RawClient]:
    """A client of the server."""
    async with server.client() as connected:
        yield connected


async def create(client: RawClient, count: int = 1) -> None:
    """Create tasks one after the other."""
    for number in range(count):
        await client.call("task.create", text=f"task {number}")


async def test_events_are_streamed_like_event_list(server: Server, client: RawClient) -> None:
    """Each event is a block with its position as id, its type as event name and its JSON as data."""
    await create(client)
    begin = client.position
    async with open_sse(server) as opened:
        await create(client, 3)
        events = [await opened.next_event() for _ in range(3)]
    assert events == (await client.call("event.list", after=begin))["events"]


async def test_types_filter_events(server: Server, client: RawClient) -> None:
    """`types` filters events by patterns and may be repeated."""
    async with open_sse(server, "/events?types=instance.*&types=task.deleted,task.failed") as opened:
        await client.call("system.register", instanceId="w", roles=[])
        task = (await client.call("task.create", text="x"))["id"]
        await client.call("task.delete", id=task)
        assert [(await opened.next_event())["type"] for _ in range(2)] == ["instance.registered", "task.deleted"]


async def test_last_event_id_overrides_after(server: Server, client: RawClient) -> None:
    """A stream starts after the position in `Last-Event-ID`, or else after the one in `after`."""
    await create(client, 3)
    third = client.position
    await create(client)
    fourth = client.position
    await create(client)
    fifth = client.position
    async with open_sse(server, f"/events?after={third}") as opened:
        assert [(await opened.next_event())["id"] for _ in range(2)] == [fourth, fifth]
    async with open_sse(server, f"/events?after={third}", Last_Event_ID=fourth) as opened:
        assert (await opened.next_event())["id"] == fifth


async def test_stream_contains_one_workspace(server: Server, client: RawClient) -> None:
    """A stream contains only the events of the workspace in its path."""
    async with open_sse(server, "/w/apart/events") as opened, server.client(workspace="apart") as other:
        await create(client)
        await create(other)
        assert (await opened.next_event())["subject"] == "t-1"


@for_each_row(
    ("path", "headers", "status"),
    [
        ("/events?type=task.*", {}, 400),
        ("/events?types=no%20pattern", {}, 400),
        ("/events?types=task.awaited", {}, 400),
        ("/events?types=" + ",".join(f"a.b{n}" for n in range(101)), {}, 400),
        ("/events?after=now", {}, 400),
        ("/events?after=1-1%0A", {}, 400),
        ("/events", {"Last-Event-ID": "x"}, 400),
        ("/w/NO/events", {}, 400),
        ("/other/events", {}, 404),
        ("/events/", {}, 404),
        ("/events", {"Authorization": "Bearer wrong"}, 401),
        ("/events", {"Origin": "http://evil.example"}, 403),
        ("/events", {"Host": "evil.example"}, 403),
    ],
)
async def test_refused_streams(client: RawClient, path: str, headers: dict[str, str], status: int) -> None:
    """Invalid requests are refused before a stream starts."""
    answer = await client.get(path, headers)
    assert (answer.status, answer.json["status"]) == (status, status)


async def test_only_get(client: RawClient) -> None:
    """`/events` and `/ws` accept only GET, and `/ws` requires an upgrade."""
    for path in ("/events", "/ws", "/w/other/events"):
        answer = await client.post(path, b"{}")
        assert (answer.status, answer.headers["allow"]) == (405, "GET")
        assert (await client.request("PUT", path, b"", {})).status == 405
    assert (await client.get("/ws")).status == 426


async def test_closed_stream_is_not_counted(server: Server, client: RawClient) -> None:
    """A closed stream is no longer counted in the metrics."""

    async def streams() -> int:
        return int((await client.call("system.metrics"))["sockets"]["streams"])

    before = await streams()

    async def is_open() -> bool:
        return await streams() == before + 1

    async with open_sse(server):
        await eventually(is_open)

    async def is_closed() -> bool:
        return await streams() == before

    await eventually(is_closed)


async def test_a_stopping_server_ends_its_streams(tmp_path: Path) -> None:
    """At SIGTERM every stream ends, and the server does not wait for readers that have stopped reading."""
    async with serve(tmp_path / "data") as server, server.client() as client:
        async with open_sse(server) as opened, open_sse(server) as stalled:
            stalled.writer.transport.pause_reading()  # type: ignore[attr-defined]
            reading = asyncio.create_task(read_to_end(opened.reader))
            text = json.dumps({"text": "x" * 400, "metadata": {"pad": "y" * 60_000}}).encode()
            for _ in range(60):
                await client.post("/task/create", text)
            assert await server.stop() == 0
            assert (await reading).endswith(b"shutting down\n\n\r\n0\r\n\r\n")
        assert "exceeded" not in server.log_path.read_text()
        assert "Traceback" not in server.log_path.read_text()


async def read_to_end(reader: asyncio.StreamReader) -> bytes:
    """Return the last 1,000 bytes of a stream."""
    received = b""
    while more := await reader.read(65_536):
        received = (received + more)[-1_000:]
    return received


async def test_stalled_reader_is_disconnected(tmp_path: Path) -> None:
    """A stream whose client does not read ends with a `lagged` event that contains the last position."""
    async with (
        serve(tmp_path / "data", "--limits", "off") as server,
        server.client() as client,
        open_sse(server) as stalled,
    ):
        stalled.writer.transport.pause_reading()  # type: ignore[attr-defined]
        create = {"jsonrpc": "2.0", "id": 1, "method": "task.create", "params": {"text": "x" * 400}}

        async def is_disconnected() -> bool:
            """Create events until the stalled client is disconnected."""
            await client.rpc([create] * 1_000)
            return bool((await client.call("system.metrics"))["sockets"]["lagged"] == 1)

        await eventually(is_disconnected, timeout_s=120)
        stalled.writer.transport.resume_reading()  # type: ignore[attr-defined]
        blocks = await blocks_until_end(stalled)
    assert {each["event"] for each in blocks[:-1]} == {"task.created"}
    assert blocks[-1]["event"] == "lagged"
    assert json.loads(blocks[-1]["data"])["position"] == blocks[-2]["id"]


async def blocks_until_end(opened: SseClient) -> list[dict[str, str]]:
    """Return the remaining blocks of a stream."""
    blocks = []
    with suppress(EOFError):
        while True:
            blocks.append(await opened.next_block())
    return blocks
