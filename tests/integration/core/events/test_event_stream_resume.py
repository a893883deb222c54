"""Clients that resume an event stream across two servers receive each event once, or a gap message."""

from __future__ import annotations

import asyncio
import random
from contextlib import asynccontextmanager, suppress
from functools import partial
from typing import TYPE_CHECKING, Any

import pytest
from tests.integration.core.tasks.test_tasks import redis
from tests.integration.stream_clients import WebSocketClient, open_sse, open_subscribed, open_websocket

from claudebench.core.store.address import StoreAddress
from claudebench.core.store.connection import Connection
from claudebench.errors import ClaudeBenchError
from claudebench.testing import eventually, serve

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from claudebench.testing import RawClient, Server

pytestmark = pytest.mark.needs("redis-server")
EV = "cb:{default}:ev"
EVMETA = "cb:{default}:evmeta"
DISCONNECTS = 50


@asynccontextmanager
async def two_servers(folder: Path) -> AsyncIterator[tuple[Server, Server, Connection]]:
    """Two servers with one store, and a connection to the store."""
    async with (
        redis(folder) as url,
        serve(folder / "one", "--redis-url", url, "--limits", "off") as one,
        serve(folder / "two", "--redis-url", url, "--limits", "off") as two,
    ):
        connection = Connection(StoreAddress.from_url(url))
        await connection.open()
        try:
            yield one, two, connection
        finally:
            await connection.close()


async def create(client: RawClient, count: int = 1) -> None:
    """Create tasks one after the other."""
    for number in range(count):
        await client.call("task.create", text=f"task {number}")


async def test_an_event_of_one_server_reaches_clients_of_the_other(tmp_path: Path) -> None:
    """Clients of both servers receive the events of both, in the same order."""
    async with (
        two_servers(tmp_path) as (one, two, _),
        one.client() as first,
        two.client() as second,
        open_subscribed(one) as first_socket,
        open_subscribed(two) as second_socket,
        open_sse(two) as stream,
    ):
        for client in (first, second) * 5:
            await create(client)
        events = await first_socket.events(10)
        assert events == await second_socket.events(10)
        assert events == [await stream.next_event() for _ in range(10)]
        assert events == (await first.call("event.list"))["events"]


class Follower:
    """A client that reconnects to alternate servers and resumes after the last event it received."""

    def __init__(self, servers: list[Server]) -> None:
        self.servers = servers
        self.seen: list[str] = []
        self.disconnects = 0

    @property
    def position(self) -> str:
        """The position to resume after."""
        return self.seen[-1] if self.seen else "0-0"

    async def follow(self) -> None:
        """Follow endlessly; each connection lasts for a few events."""
        choose = random.Random(type(self).__name__)
        while True:
            with suppress(EOFError, OSError):
                await self.follow_once(self.servers[self.disconnects % 2], choose.randrange(1, 40))
            self.disconnects += 1

    async def follow_once(self, server: Server, events: int) -> None:
        """Follow for this number of events, then disconnect."""
        raise NotImplementedError


class WebSocketFollower(Follower):
    """Follows over a WebSocket."""

    async def follow_once(self, server: Server, events: int) -> None:
        """Follow for this number of events, then break the connection."""
        async with open_subscribed(server, after=self.position) as opened:
            for _ in range(events):
                self.seen += [each["id"] for each in await opened.events(1)]
            opened.line.transport.abort()


class SseFollower(Follower):
    """Follows over server-sent events."""

    async def follow_once(self, server: Server, events: int) -> None:
        """Follow for this number of events, then break the connection."""
        async with open_sse(server, Last_Event_ID=self.position) as opened:
            for _ in range(events):
                self.seen.append((await opened.next_event())["id"])


async def test_clients_resume_at_another_server(tmp_path: Path) -> None:
    """Clients that disconnect fifty times and resume at the other server receive each event once."""
    async with two_servers(tmp_path) as (one, two, _), one.client() as first, two.client() as second:
        followers: list[Follower] = [WebSocketFollower([one, two]), SseFollower([two, one])]
        following = [asyncio.create_task(each.follow()) for each in followers]
        while min(each.disconnects for each in followers) < DISCONNECTS:
            await asyncio.gather(create(first, 5), create(second, 5))
            assert not any(each.done() for each in following), [each for each in following if each.done()]
        listed = await event_ids(first)
        for each in followers:
            await eventually(partial(is_at, each, listed[-1]))
        for task in following:
            task.cancel()
        await asyncio.wait(following)
    assert followers[0].seen == listed
    assert followers[1].seen == listed


def is_at(follower: Follower, position: str) -> bool:
    """Whether a follower has reached a position."""
    return follower.position == position


async def event_ids(client: RawClient, **filters: Any) -> list[str]:
    """Return the ids of all events, from `event.list`."""
    found: list[str] = []
    more = True
    after = ""
    while more:
        page = await client.call("event.list", after=after, limit=1000, **filters)
        more = page["hasMore"]
        after = page["nextAfter"]
        found += [each["id"] for each in page["events"]]
    return found


async def test_resuming_before_the_trimmed_position_is_a_gap(tmp_path: Path) -> None:
    """A client that resumes before the trimmed position receives a gap, then the oldest event left."""
    async with two_servers(tmp_path) as (one, two, store), one.client() as client:
        await create(client, 10)
        ids = await event_ids(client)
        await trim(store, ids[4])
        async with open_subscribed(two, after=ids[2]) as opened:
            assert await opened.receive() == {"type": "gap", "after": ids[2], "trimmed": ids[4]}
            assert [each["id"] for each in await opened.events(5)] == ids[5:]
        async with open_subscribed(two, after=ids[4]) as opened:
            assert [each["id"] for each in await opened.events(5)] == ids[5:]
        async with open_sse(one, f"/events?after={ids[0]}") as stream:
            block = await stream.next_block()
            assert (block["event"], f'"trimmed":"{ids[4]}"' in block["data"]) == ("gap", True)
            assert (await stream.next_event())["id"] == ids[5]
        assert (await client.call("system.metrics"))["sockets"]["gaps"] == 1


async def trim(store: Connection, position: str) -> None:
    """Trim the log up to and including an event."""
    await store.command("XTRIM", EV, "MINID", "{}-{}".format(*next_position(position)))
    await store.command("HSET", EVMETA, "trimmed", position)


def next_position(position: str) -> tuple[int, int]:
    """Return the position after this one."""
    ms, number = map(int, position.split("-"))
    return ms, number + 1


async def test_resuming_after_the_end_of_the_log_is_a_gap(tmp_path: Path) -> None:
    """A client that resumes after the end of the log receives a gap, then the new events."""
    async with two_servers(tmp_path) as (one, _, __), one.client() as client:
        await create(client)
        last = client.position
        ahead = f"{int(last.split('-')[0]) + 60_000}-0"
        async with open_subscribed(one, after=ahead) as opened:
            assert await opened.receive() == {"type": "gap", "after": ahead, "logEnd": last}
            await create(client)
            assert [each["id"] for each in await opened.events(1)] == [client.position]
        async with open_websocket(one, "empty") as opened:
            answer = await opened.request(type="subscribe", patterns=["*"], after=ahead)
            assert (answer["type"], answer["position"]) == ("subscribed", "0-0")
            assert await opened.receive() == {"type": "gap", "after": ahead, "logEnd": "0-0"}


async def test_a_log_that_lost_events_is_a_gap(tmp_path: Path) -> None:
    """If the store restarts without its last events, a client receives a gap, then the new events."""
    async with two_servers(tmp_path) as (one, _, store), one.client() as client, open_subscribed(one) as opened:
        await create(client, 10)
        ids = [each["id"] for each in await opened.events(10)]
        for lost in ids[7:]:
            await store.command("XDEL", EV, lost)
        await store.command("CLIENT", "KILL", "TYPE", "normal", "SKIPME", "yes")
        assert await opened.receive() == {"type": "gap", "after": ids[9], "logEnd": ids[6]}
        await eventually(partial(can_create, client))
        newest = await event_ids(client)
        assert [each["id"] for each in await opened.events(len(newest) - 7)] == newest[7:]


async def can_create(client: RawClient) -> bool:
    """Whether a task can be created."""
    try:
        await create(client)
    except ClaudeBenchError:
        return False
    return True


async def test_old_events_are_read_from_the_log(tmp_path: Path) -> None:
    """A client that starts before the events in memory receives every event once, in order."""
    async with two_servers(tmp_path) as (one, two, _), one.client() as client, open_subscribed(two, "x.nothing.*"):
        params = {"type": "x.test.large", "payload": {"text": "x" * 60_000}}
        batch: list[dict[str, Any]] = [{"jsonrpc": "2.0", "id": 1, "method": "event.emit", "params": params}] * 15
        for _ in range(20):  # 18 MB, more than the server keeps in memory
            await client.rpc(batch)
        async with open_subscribed(two, "x.test.*", after="0-0") as opened:
            events = asyncio.create_task(receive_ids(opened, 330))
            await client.rpc(batch)
            await client.rpc(batch)
            assert await events == await event_ids(client, types=["x.test.*"])
        async with two.client() as other:
            assert (await other.call("system.metrics"))["sockets"]["pages"] > 0


async def receive_ids(opened: WebSocketClient, count: int) -> list[str]:
    """Return the ids of the next events."""
    return [each["id"] for each in await opened.events(count)]
