"""WebSockets at `/ws`: subscriptions, commands, refused input and faults."""

from __future__ import annotations

import asyncio
import json
import socket
from base64 import urlsafe_b64encode
from functools import partial
from typing import TYPE_CHECKING, Any

import pytest
import pytest_asyncio
from tests.integration.stream_clients import (
    WebSocketClient,
    is_made_to_wait,
    open_subscribed,
    open_websocket,
    websocket_url,
)
from tests.support.tables import for_each_row
from websockets.asyncio.client import connect
from websockets.exceptions import ConnectionClosed, InvalidStatus

from claudebench.testing import eventually, serve

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from claudebench.testing import RawClient, Server

pytestmark = pytest.mark.asyncio(loop_scope="module")
TOKEN = "a-token-of-at-least-sixteen"
DEEP = '{"type":"ping","more":' + "[" * 65 + "]" * 65 + "}"
CREATE = {"jsonrpc": "2.0", "id": 1, "method": "task.create", "params": {"text": "over a socket"}}
BAD_FRAMES = [
    ("", -32700),
    ("{", -32700),
    ("ping", -32700),
    ("null", -32600),
    ("7", -32600),
    ('"ping"', -32600),
    ("{}", -32600),
    ('{"type":null}', -32600),
    ('{"type":"Ping"}', -32600),
    ('{"type":"welcome"}', -32600),
    ('{"type":"ping","more":1}', -32600),
    (DEEP, -32700),
    ('{"type":"subscribe"}', -32600),
    ('{"type":"subscribe","patterns":"*"}', -32600),
    ('{"type":"subscribe","patterns":[]}', -32602),
    ('{"type":"subscribe","patterns":[1]}', -32600),
    ('{"type":"subscribe","patterns":[""]}', -32602),
    ('{"type":"subscribe","patterns":["**"]}', -32602),
    ('{"type":"subscribe","patterns":["task*"]}', -32602),
    ('{"type":"subscribe","patterns":["*","task.awaited"]}', -32602),
    ('{"type":"subscribe","patterns":["*.created"]}', -32602),
    ('{"type":"subscribe","patterns":["task.created\\n"]}', -32602),
    ('{"type":"subscribe","patterns":["task.\\u0000"]}', -32602),
    (json.dumps({"type": "subscribe", "patterns": ["a" * 101]}), -32602),
    (json.dumps({"type": "subscribe", "patterns": [f"a.b{n}" for n in range(101)]}), -32602),
    ('{"type":"subscribe","patterns":["*"],"after":"yesterday"}', -32600),
    ('{"type":"subscribe","patterns":["*"],"after":""}', -32600),
    ('{"type":"subscribe","patterns":["*"],"after":17}', -32600),
    ('{"type":"subscribe","patterns":["*"],"after":"1-1\\n"}', -32600),
    ('{"type":"execute"}', -32600),
    ('{"action":"flush"}', -32600),
    ('{"action":"subscribe","events":["no pattern"]}', -32602),
]


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def server(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Server]:
    """A server for the tests of this module that do not damage it."""
    async with serve(tmp_path_factory.mktemp("sockets") / "data") as running:
        yield running


@pytest_asyncio.fixture(loop_scope="module")
async def client(server: Server) -> AsyncIterator[RawClient]:
    """A client of the server."""
    async with server.client() as connected:
        yield connected


async def create(client: RawClient, count: int = 1) -> list[str]:
    """Create tasks one after the other and return their ids."""
    return [(await client.call("task.create", text=f"task {n}"))["id"] for n in range(count)]


async def test_subscriber_receives_events_like_event_list(server: Server, client: RawClient) -> None:
    """A subscriber receives each later event in order, in the form of `event.list`."""
    async with open_subscribed(server) as opened:
        at = (await opened.request(type="ping"))["position"]
        await create(client, 5)
        events = await opened.events(5)
        listed = (await client.call("event.list", after=at))["events"]
        assert events == listed
        assert await opened.request(type="ping") == {"type": "pong", "position": events[-1]["id"]}


async def test_welcome_frame(server: Server, client: RawClient) -> None:
    """The first frame contains the workspace, the newest position of its log and the version."""
    async with connect(websocket_url(server, "elsewhere")) as connection:
        welcome = await WebSocketClient(connection).receive()
        assert (welcome["workspace"], welcome["position"]) == ("elsewhere", "0-0")
    await create(client)
    async with connect(websocket_url(server)) as connection:
        welcome = await WebSocketClient(connection).receive()
        assert (welcome["workspace"], welcome["position"]) == ("default", client.position)


async def test_patterns_filter_events(server: Server, client: RawClient) -> None:
    """A socket receives only events that match its patterns, which can be added and removed."""
    async with open_subscribed(server, "task.completed") as opened:
        await client.call("system.register", instanceId="w", roles=[])
        await create(client)
        task = (await client.call("task.claim", instanceId="w"))["taskId"]
        await client.call("task.complete", id=task, instanceId="w")
        assert [each["type"] for each in await opened.events(1)] == ["task.completed"]

        answer = await opened.request(type="subscribe", patterns=["task.*", "instance.*"])
        assert answer["patterns"] == ["instance.*", "task.*", "task.completed"]
        await client.call("instance.unregister", instanceId="w")
        assert [each["type"] for each in await opened.events(1)] == ["instance.unregistered"]

        answer = await opened.request(type="unsubscribe", patterns=["task.*"])
        assert answer["patterns"] == ["instance.*", "task.completed"]
        await create(client)
        assert (await opened.request(type="ping"))["type"] == "pong"

        assert await opened.request(type="unsubscribe") == {"type": "subscribed", "patterns": [], "position": ""}
        await create(client)
        assert (await opened.request(type="ping"))["type"] == "pong"


async def test_after_replays_stored_events(server: Server, client: RawClient) -> None:
    """A subscription with `after` receives the stored events after that position and then new ones, each once."""
    await create(client)
    before = client.position
    await create(client, 300)
    async with open_subscribed(server, after=before) as opened:
        await create(client, 5)
        newest = client.position
        events = await opened.events(305)
    listed: list[Any] = (await client.call("event.list", after=before, limit=1000))["events"]
    assert events == listed

    async with open_subscribed(server, after=newest) as opened:
        await create(client)
        assert [each["id"] for each in await opened.events(1)] == [client.position]


async def test_after_is_only_valid_without_a_subscription(server: Server) -> None:
    """`after` is refused while a subscription exists, since events would be repeated."""
    async with server.client(workspace="first") as client, open_websocket(server, "first") as opened:
        await create(client, 2)
        await opened.request(type="subscribe", patterns=["task.*"])
        refused = await opened.request(type="subscribe", patterns=["hook.*"], after="1-1")
        assert refused["error"]["code"] == -32602
        await opened.request(type="unsubscribe")
        assert (await opened.request(type="subscribe", patterns=["task.*"], after="0-0"))["position"] == "0-0"
        assert (await opened.receive())["event"]["type"] == "task.created"


async def test_socket_uses_one_workspace(server: Server, client: RawClient) -> None:
    """A socket receives events and runs commands only in its own workspace."""
    async with open_websocket(server, "apart") as opened:
        await opened.request(type="subscribe", patterns=["*"])
        await create(client)
        answer = await opened.request(type="execute", request=CREATE)
        frames = [answer, await opened.receive()]
        assert [each["event"]["subject"] for each in frames if each["type"] == "event"] == ["t-1"]
        assert [each["response"]["result"]["id"] for each in frames if each["type"] == "response"] == ["t-1"]


async def test_commands_return_the_same_as_rpc(server: Server, client: RawClient) -> None:
    """Commands over a socket return the same results, positions and errors as `POST /rpc`."""
    requests: list[Any] = [
        {"jsonrpc": "2.0", "id": 1, "method": "task.get", "params": {"id": (await create(client))[0]}},
        {"jsonrpc": "2.0", "id": 2, "method": "task.get", "params": {"id": "t-999999"}},
        {"jsonrpc": "2.0", "id": 3, "method": "task.gte"},
        {"jsonrpc": "2.0", "id": "x", "method": "task.create", "params": {"text": ""}},
        {"jsonrpc": "1.0", "id": 4, "method": "system.health"},
        {"jsonrpc": "2.0", "id": 5, "method": "task.create", "params": {"text": "nul \u0000"}},
        [{"jsonrpc": "2.0", "id": 6, "method": "task.count"}, {"jsonrpc": "2.0", "id": 7, "method": "nope"}],
        [],
    ]
    async with open_websocket(server) as opened:
        for request in requests:
            expected = await client.rpc(request)
            assert await opened.request(type="execute", request=request) == {"type": "response", "response": expected}
            if request:
                await opened.line.send(json.dumps(request))
                assert await opened.receive() == expected
        await opened.send(type="execute", request={"jsonrpc": "2.0", "method": "task.create", "params": {"text": "x"}})
        assert (await opened.request(type="ping"))["type"] == "pong"
        key = {"idempotencyKey": "once", "instanceId": "me"}
        first = await opened.request(type="execute", request={**CREATE, "metadata": key})
        again = await opened.request(type="execute", request={**CREATE, "metadata": key})
        assert first == again
        assert first["response"]["metadata"]["position"]


async def test_many_commands_at_once(server: Server) -> None:
    """Two hundred commands sent without waiting are all answered under their ids."""
    async with open_websocket(server) as opened:
        for number in range(200):
            request = {**CREATE, "id": number, "params": {"text": f"task {number}"}}
            await opened.send(type="execute", request=request)
        answers = [(await opened.receive())["response"] for _ in range(200)]
    assert {each["id"] for each in answers} == set(range(200))
    assert len({each["result"]["id"] for each in answers}) == 200


async def test_frames_of_the_2025_server_are_accepted(server: Server, client: RawClient) -> None:
    """Frames of the 2025 server, with `action` in place of `type`, are accepted."""
    async with open_websocket(server) as opened:
        answer = await opened.request(action="subscribe", events=["task.*"])
        assert (answer["type"], answer["patterns"]) == ("subscribed", ["task.*"])
        await create(client)
        assert (await opened.receive())["event"]["type"] == "task.created"
        assert (await opened.request(action="ping", timestamp=1))["type"] == "pong"
        assert (await opened.request(action="unsubscribe", events=["task.*"]))["patterns"] == []
        assert (await opened.request(action="execute", request=CREATE))["result"]["text"] == "over a socket"


@for_each_row(("frame", "code"), BAD_FRAMES)
async def test_invalid_frame_is_refused(server: Server, client: RawClient, frame: str, code: int) -> None:
    """An invalid frame returns an error, changes nothing and leaves the socket open."""
    before = await client.call("task.count")
    async with open_websocket(server) as opened:
        await opened.line.send(frame)
        answer = await opened.receive()
        assert (answer["type"], answer["error"]["code"]) == ("error", code)
        assert answer["error"]["message"]
        assert answer["error"]["data"]["outcome"] == "not_done"
        assert await opened.request(type="ping") == {"type": "pong", "position": ""}
    assert await client.call("task.count") == before


async def test_binary_frame_is_refused(server: Server) -> None:
    """A binary frame returns an error."""
    async with open_websocket(server) as opened:
        await opened.line.send(b'{"type":"ping"}')
        assert (await opened.receive())["error"]["code"] == -32600


async def test_malformed_message_closes_the_socket(server: Server) -> None:
    """A message that is too large, too fragmented or not UTF-8 closes the socket with the matching code."""
    async with open_websocket(server) as opened:
        opened.line.transport.write(b"\x81\xff" + (1_048_577).to_bytes(8, "big"))
        assert (await heard_until_closed(opened))[1] == 1009
    async with open_websocket(server) as opened:
        opened.line.transport.write(b"\x01\x80" + bytes(4) + (b"\x00\x80" + bytes(4)) * 1_030)
        assert (await heard_until_closed(opened))[1] == 1008
    async with open_websocket(server) as opened:
        await opened.line.send(b"\xff\xfe", text=True)
        assert (await heard_until_closed(opened))[1] == 1007
    async with open_websocket(server) as opened:
        await opened.line.send(json.dumps({"type": "execute", "request": CREATE, "x": "y" * 1_048_400}))
        assert (await opened.receive())["type"] == "error"
    assert "Traceback" not in server.log_path.read_text()


async def refused(server: Server, path: str = "/ws", **options: Any) -> int:
    """Return the HTTP status of a refused upgrade."""
    with pytest.raises(InvalidStatus) as caught:
        async with connect(server.url.replace("http", "ws") + path, **options):
            pass
    body: dict[str, Any] = json.loads(caught.value.response.body or b"{}")
    assert body["status"] == caught.value.response.status_code
    assert body["detail"]
    return int(body["status"])


@pytest.mark.parametrize("origin", ["null", "http://evil.example", "http://127.0.0.1:1", "file://"])
async def test_foreign_origin_is_refused(server: Server, origin: str) -> None:
    """A page of another origin cannot open a socket; a page of the server can."""
    assert await refused(server, additional_headers={"Origin": origin}) == 403
    async with open_websocket(server, additional_headers={"Origin": server.url}) as opened:
        assert (await opened.request(type="ping"))["type"] == "pong"


async def test_refused_upgrades(server: Server, client: RawClient) -> None:
    """Unknown paths, invalid workspaces and wrong tokens are refused, and a plain GET returns 426."""
    assert await refused(server, "/rpc") == 404
    assert await refused(server, "/wss") == 404
    assert await refused(server, "/w/NO/ws") == 400
    assert await refused(server, additional_headers={"Authorization": "Bearer wrong"}) == 401
    assert await refused(server, subprotocols=["claudebench", "bearer.d3Jvbmc"]) == 401
    assert await refused(server, subprotocols=["claudebench", "bearer.*"]) == 401
    assert (await client.get("/ws")).status == 426


async def test_token_in_a_subprotocol(tmp_path: Path) -> None:
    """A page can send its token as a base64url subprotocol, which the server never selects."""
    async with serve(tmp_path / "data", env={"CLAUDEBENCH_TOKEN": TOKEN}) as server:
        assert await refused(server) == 401
        for token in (TOKEN, server.operator_token):
            encoded = urlsafe_b64encode(token.encode()).decode().rstrip("=")
            async with connect(websocket_url(server), subprotocols=["claudebench", f"bearer.{encoded}"]) as connection:  # type: ignore[list-item]
                assert connection.subprotocol == "claudebench"
                assert (await WebSocketClient(connection).receive())["type"] == "welcome"
        async with open_websocket(server, additional_headers={"Authorization": f"Bearer {TOKEN}"}) as opened:
            assert (await opened.request(type="ping"))["type"] == "pong"
        assert TOKEN not in server.log_path.read_text()


async def test_number_of_sockets_is_limited(tmp_path: Path) -> None:
    """Sockets and streams beyond the limit are refused with 503 until another one is closed."""
    async with serve(tmp_path / "data", env={"CLAUDEBENCH_MAX_STREAMS": "2"}) as server, server.client() as client:
        async with open_websocket(server), open_websocket(server):
            assert await refused(server) == 503
            assert (await client.get("/events")).status == 503
            figures = (await client.call("system.metrics"))["sockets"]
            assert (figures["webSockets"], figures["streams"]) == (2, 0)

        async def can_open() -> bool:
            try:
                async with open_websocket(server):
                    return True
            except InvalidStatus:
                return False

        assert await eventually(can_open)
        assert b'claudebench_connections_open{kind="websocket"}' in (await client.get("/metrics")).body


async def test_pings_are_not_read_while_their_replies_are_not(server: Server) -> None:
    """A client that sends pings and does not read is made to wait, so the replies do not fill the memory."""
    pings = (b"\x89\xfd\0\0\0\0" + b"x" * 125) * 1_000
    async with open_websocket(server) as opened:
        opened.line.transport.pause_reading()
        assert is_made_to_wait(opened.line.transport, pings)


async def test_stopping_server_closes_its_sockets(tmp_path: Path) -> None:
    """At SIGTERM each socket is closed with 1001 after its commands were answered."""
    async with serve(tmp_path / "data") as server, server.client() as client:
        async with open_subscribed(server) as opened, open_subscribed(server) as stalled:
            stalled.line.transport.pause_reading()
            reading = asyncio.create_task(heard_until_closed(opened))
            text = json.dumps({"text": "x" * 400, "metadata": {"pad": "y" * 60_000}}).encode()
            for _ in range(60):
                await client.post("/task/create", text)
            await opened.send(type="execute", request=CREATE)
            assert await server.stop() == 0
            received, code = await reading
        assert code == 1001
        assert [each["type"] for each in received if each["type"] != "event"] == ["response"]
        assert "exceeded" not in server.log_path.read_text()


async def heard_until_closed(opened: WebSocketClient) -> tuple[list[dict[str, Any]], int]:
    """Return the remaining frames of a socket and its close code."""
    received = []
    try:
        while True:
            received.append(await opened.receive())
    except ConnectionClosed as closed:
        return received, closed.rcvd.code if closed.rcvd else 0


async def test_stalled_reader_is_disconnected(tmp_path: Path) -> None:
    """A socket that does not read gets a `lagged` frame with its position and is closed; others miss no event."""
    async with serve(tmp_path / "data", "--limits", "off") as server, server.client() as client:
        async with open_subscribed(server) as opened, open_subscribed(server) as stalled:
            stalled.line.transport.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 65_536)
            stalled.line.transport.pause_reading()
            created: list[dict[str, Any]] = []

            async def is_disconnected() -> bool:
                """Create events until the stalled socket is closed."""
                size = 60_000 if len(created) < 300 else 1  # by then all buffers are full
                params = {"type": "x.test.large", "subject": "s", "payload": {"text": "x" * size}}
                await client.rpc([{**CREATE, "id": n, "method": "event.emit", "params": params} for n in range(15)])
                created.extend(await opened.events(15))
                return bool((await client.call("system.metrics"))["sockets"]["lagged"] == 1)

            await eventually(is_disconnected, timeout_s=120)
            stalled.line.transport.resume_reading()
            received, code = await heard_until_closed(stalled)
        assert code == 4000
        events = received[:-1]
        (lagged,) = received[-1:]
        assert [each["event"]["id"] for each in events] == [each["id"] for each in created[: len(events)]]
        assert lagged == {"type": "lagged", "position": events[-1]["event"]["id"]}
        assert len(created) > len(events)


async def test_unread_replies_are_limited(tmp_path: Path) -> None:
    """A socket that does not read its replies uses limited memory."""
    async with serve(tmp_path / "data") as server, server.client() as client:
        text = json.dumps({"text": "x" * 400, "metadata": {"pad": "y" * 60_000}}).encode()
        for _ in range(16):
            await client.post("/task/create", text)
        before = server.resident_mb
        async with open_websocket(server) as stalled:
            stalled.line.transport.pause_reading()
            request = {"jsonrpc": "2.0", "id": 1, "method": "task.list", "params": {"limit": 1000}}
            sending = asyncio.create_task(send_repeatedly(stalled, request))

            async def is_blocked() -> bool:
                calls = (await client.call("system.metrics"))["commands"]
                return any(each["command"] == "task.list" and each["calls"] >= 8 for each in calls)

            await eventually(is_blocked)
            assert await client.is_healthy()
            sending.cancel()
            assert server.resident_mb - before < 100


async def send_repeatedly(opened: WebSocketClient, request: dict[str, Any]) -> None:
    """Send a request two hundred times."""
    for _ in range(200):
        await opened.send(type="execute", request=request)


async def test_subscriber_survives_store_kills(tmp_path: Path) -> None:
    """A subscribed socket stays open through store kills and receives each event once, in order."""
    async with (
        serve(tmp_path / "data", "--durability", "always", "--limits", "off") as server,
        server.client() as client,
        open_subscribed(server) as opened,
    ):
        received: list[str] = []
        collecting = asyncio.create_task(collect_ids(opened, received))
        for number in range(1, 5):
            await client.rpc([{**CREATE, "id": n} for n in range(50)])
            server.kill_store()
            await eventually(partial(can_create, client))
            await eventually(partial(has_received, received, number * 51))
        listed = (await client.call("event.list", limit=1000))["events"]
        await eventually(partial(has_received, received, len(listed)))
        collecting.cancel()
    assert received == [each["id"] for each in listed]


def has_received(received: list[str], count: int) -> bool:
    """Whether this many events were received."""
    return len(received) >= count


async def can_create(client: RawClient) -> bool:
    """Whether the store accepts a new task."""
    answer = await client.rpc(CREATE)
    return "result" in answer


async def collect_ids(opened: WebSocketClient, received: list[str]) -> None:
    """Collect the ids of all events."""
    while True:
        received += [each["id"] for each in await opened.events(1)]
