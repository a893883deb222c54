"""Every kind of bad input over HTTP is refused with its exact error code and stores nothing."""

from __future__ import annotations

import asyncio
import json
import socket
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest
import pytest_asyncio
from hypothesis import given, settings
from hypothesis import strategies as st
from tests.integration.stream_clients import open_websocket
from tests.support.tables import for_each_row

from claudebench.server.app import COMMANDS
from claudebench.testing import RawClient, Server, serve

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

pytestmark = pytest.mark.asyncio(loop_scope="module")

BODY_MAX = 1_048_576
ANSWERED_WITHIN_S = 60.0
PEAK_MAX_MB = 150
MIB = 2**20
OF_ALL_WORKSPACES = ("security.access_denied", "agent.halted", "agent.resumed")
"""Events in the log of the default workspace that calls in another one cause."""


@pytest_asyncio.fixture(loop_scope="module", scope="module")
async def server(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Server]:
    """One server for this module."""
    async with serve(tmp_path_factory.mktemp("bad-input") / "data") as running:
        yield running


@pytest_asyncio.fixture(loop_scope="module")
async def client(server: Server) -> AsyncIterator[RawClient]:
    """A client with its own connection and a time limit."""
    async with server.client(timeout_s=ANSWERED_WITHIN_S) as connected:
        yield connected


@pytest_asyncio.fixture(loop_scope="module", autouse=True)
async def nothing_stored(server: Server) -> AsyncIterator[None]:
    """Each test leaves the tasks, events and instances of the default workspace unchanged."""
    before = await stored(server)
    yield
    assert await stored(server) == before


async def stored(server: Server) -> tuple[dict[str, int], list[str], list[Any]]:
    """Return the task counts, the events other than refusals, and the instances."""
    async with server.client() as client:
        figures = await client.call("system.metrics")
        page = await client.call("event.list", limit=1000)
        registered = await client.call("instance.list")
    event_ids = [event["id"] for event in page["events"] if event["type"] not in OF_ALL_WORKSPACES]
    return figures["tasks"], event_ids, registered["instances"]


def request(method: str, params: object, **more: object) -> bytes:
    """Return a request as JSON."""
    return json.dumps({"jsonrpc": "2.0", "id": 1, "method": method, "params": params, **more}).encode()


def create(**params: object) -> bytes:
    """Return a `task.create` request."""
    return request("task.create", {"text": "never stored", **params})


def raw(params: bytes) -> bytes:
    """Return a `task.create` request with these bytes as its params."""
    return b'{"jsonrpc":"2.0","id":1,"method":"task.create","params":' + params + b"}"


def nested(depth: int) -> bytes:
    """Return a `task.create` request that nests `depth` levels in total."""
    inner = depth - 3
    return raw(b'{"text":"never stored","metadata":{"x":' + b"[" * inner + b"]" * inner + b"}}")


NOT_JSON = {
    "truncated": b'{"jsonrpc":"2.0","id":1,"method":"system.health"',
    "empty": b"",
    "blank": b" \r\n\t ",
    "trailing comma": raw(b'{"text":"a",}'),
    "two values": request("system.health", {}) + b"{}",
    "single quotes": b"{'jsonrpc':'2.0'}",
    "NaN": raw(b'{"text":"a","metadata":{"x":NaN}}'),
    "Infinity": raw(b'{"text":"a","metadata":{"x":Infinity}}'),
    "-Infinity": raw(b'{"text":"a","metadata":{"x":-Infinity}}'),
    "byte order mark": b"\xef\xbb\xbf" + create(),
    "UTF-16": create().decode().encode("utf-16"),
    "raw NUL": raw(b'{"text":"a\x00b"}'),
    "raw newline": raw(b'{"text":"a\nb"}'),
    "bad UTF-8 in text": raw(b'{"text":"\xff\xfe"}'),
    "bad UTF-8 in a free field": b'{"jsonrpc":"2.0","id":1,"method":"system.health","more":"\xff"}',
    "bad UTF-8 in the method": b'{"jsonrpc":"2.0","id":1,"method":"task.create\xff","params":{"text":"a"}}',
    "bad UTF-8 in the id": b'{"jsonrpc":"2.0","id":"\xff","method":"task.create","params":{"text":"a"}}',
    "bad UTF-8 in a batch": b"[" + raw(b'{"text":"\xff"}') + b"]",
    "overlong UTF-8": raw(b'{"text":"\xc0\x80"}'),
    "encoded surrogate": raw(b'{"text":"\xed\xa0\x80"}'),
    "depth 65": nested(65),
    "depth 10,000": nested(10_000),
    "10,000 open brackets": b"[" * 10_000,
    "10,000 open objects": b'{"a":' * 10_000,
    "batch cut off": b"[" + create() + b",",
}
NOT_A_REQUEST = {
    "number": b"5",
    "text": b'"task.create"',
    "null": b"null",
    "true": b"true",
    "empty object": b"{}",
    "empty batch": b"[]",
    "batch of 1,001": b"[" + b",".join([create()] * 1001) + b"]",
    "no jsonrpc": b'{"id":1,"method":"task.create","params":{"text":"a"}}',
    "jsonrpc 1.0": b'{"jsonrpc":"1.0","id":1,"method":"task.create","params":{"text":"a"}}',
    "jsonrpc number": b'{"jsonrpc":2.0,"id":1,"method":"task.create","params":{"text":"a"}}',
    "no method": b'{"jsonrpc":"2.0","id":1,"params":{"text":"a"}}',
    "method number": b'{"jsonrpc":"2.0","id":1,"method":5}',
    "method null": b'{"jsonrpc":"2.0","id":1,"method":null}',
    "id true": b'{"jsonrpc":"2.0","id":true,"method":"task.create","params":{"text":"a"}}',
    "id array": b'{"jsonrpc":"2.0","id":[1],"method":"task.create","params":{"text":"a"}}',
    "id object": b'{"jsonrpc":"2.0","id":{},"method":"task.create","params":{"text":"a"}}',
    "metadata array": create()[:-1] + b',"metadata":[]}',
    "metadata text": create()[:-1] + b',"metadata":"x"}',
    "instanceId number": request("task.create", {"text": "a"}, metadata={"instanceId": 5}),
    "instanceId with spaces": request("task.create", {"text": "a"}, metadata={"instanceId": "a b"}),
    "instanceId ends in a newline": request("task.create", {"text": "a"}, metadata={"instanceId": "a\n"}),
    "correlationId of 257": request("task.create", {"text": "a"}, metadata={"correlationId": "c" * 257}),
}
BAD_PARAMS = {
    "params array": request("task.create", ["a"]),
    "params empty array": request("task.create", []),
    "params null": request("task.create", None),
    "params text": request("task.create", "a"),
    "params number": request("task.create", 1),
    "params true": request("system.health", True),
    "no text": request("task.create", {}),
    "text null": create(text=None),
    "text number": create(text=5),
    "text array": create(text=["a"]),
    "text empty": create(text=""),
    "text of 501": create(text="x" * 501),
    "priority 1.5": create(priority=1.5),
    "priority -1": create(priority=-1),
    "priority 101": create(priority=101),
    "priority text": create(priority="5"),
    "priority true": create(priority=True),
    "priority null": create(priority=None),
    "priority 2**70": create(priority=2**70),
    "priority -2**70": create(priority=-(2**70)),
    "maxAttempts 0": create(maxAttempts=0),
    "maxAttempts 101": create(maxAttempts=101),
    "requires text": create(requires="python"),
    "requires of nine": create(requires=[f"r{n}" for n in range(9)]),
    "requires a comma": create(requires=["a,b"]),
    "requires a newline": create(requires=["a\n"]),
    "metadata array": create(metadata=[]),
    "metadata null": create(metadata=None),
    "metadata of 64 KiB and one": create(metadata={"x": "y" * (65_536 - 7)}),
    "number out of range": raw(b'{"text":"a","metadata":{"x":1e999}}'),
    "5,000 digits": raw(b'{"text":"a","metadata":{"x":' + b"1" * 5000 + b"}}"),
    "unknown field": create(colour="red"),
    "__proto__": create(__proto__={"isAdmin": True}),
    "constructor": create(constructor={"prototype": {}}),
    "NUL": create(text="a\0b"),
    "NUL in metadata": create(metadata={"x": ["\0"]}),
    "NUL in a key": create(metadata={"\0": 1}),
    "lone high surrogate": create(text="a\ud800b"),
    "lone low surrogate": create(text="a\udc00b"),
    "surrogates turned around": create(metadata={"x": "\udc00\ud800"}),
    "lone surrogate in a key": create(metadata={"\ud800": 1}),
    "key twice": raw(b'{"text":"a","text":"b"}'),
    "key twice, deep": raw(b'{"text":"a","metadata":{"x":[{"b":1,"b":1}]}}'),
    "key twice, once escaped": raw(b'{"text":"a","metadata":{"a":1,"\\u0061":2}}'),
    "key twice, spaced": raw(b'{"text":"a","metadata":{"a" :1,"a"\t:2,"b":"\\":"}}'),
    "method twice": b'{"jsonrpc":"2.0","id":1,"method":"system.health","method":"task.create","params":{"text":"a"}}',
    "id without t-": request("task.get", {"id": "7"}),
    "id t-0": request("task.get", {"id": "t-0"}),
    "id ends in a newline": request("task.get", {"id": "t-1\n"}),
    "id of twenty digits": request("task.get", {"id": "t-" + "9" * 20}),
    "id and taskId": request("task.complete", {"id": "t-1", "taskId": "t-1"}),
    "neither id nor taskId": request("task.complete", {}),
    "epoch -1": request("task.complete", {"id": "t-1", "epoch": -1}),
    "result over 64 KiB": request("task.complete", {"id": "t-1", "result": "x" * 65_536}),
    "error over 64 KiB": request("task.fail", {"id": "t-1", "error": "x" * 65_536}),
    "limit 0": request("task.list", {"limit": 0}),
    "limit 1001": request("task.list", {"limit": 1001}),
    "status unknown": request("task.list", {"status": "done"}),
    "cursor text": request("task.list", {"cursor": "abc"}),
    "cursor ends in a newline": request("task.list", {"cursor": "9\n"}),
    "cursor of the former shape": request("task.list", {"cursor": "3518437208883201-1"}),
    "cursor of another list": request("task.list", {"cursor": "0000-3518437208883201-1"}),
    "claim 101": request("task.claim", {"instanceId": "w", "maxTasks": 101}),
    "leaseMs 1": request("task.claim", {"instanceId": "w", "leaseMs": 1}),
    "worker with a brace": request("task.claim", {"instanceId": "w}"}),
    "register nobody": request("system.register", {"instanceId": "", "roles": []}),
    "register a newline": request("system.register", {"instanceId": "w\n", "roles": []}),
    "register a role's newline": request("system.register", {"instanceId": "w", "roles": ["r\n"]}),
    "register 129": request("system.register", {"instanceId": "w" * 129, "roles": []}),
    "register roles text": request("system.register", {"instanceId": "w", "roles": "worker"}),
    "register 33 roles": request("system.register", {"instanceId": "w", "roles": [f"r{n}" for n in range(33)]}),
    "register capacity 0": request("system.register", {"instanceId": "w", "roles": [], "capacity": 0}),
    "register deadAfterMs 499": request("system.register", {"instanceId": "w", "roles": [], "deadAfterMs": 499}),
    "gossip of incarnation 2**64": request(
        "fleet.report",
        {"observer": "w", "views": [{"subject": "v", "status": "reachable", "incarnation": 2**64}]},
    ),
    "hook tool empty": request("hook.pre_tool", {"tool": "", "params": {}}),
    "hook no params": request("hook.pre_tool", {"tool": "Bash"}),
    "todo unknown status": request("hook.todo_write", {"todos": [{"content": "a", "status": "cancelled"}]}),
    "todo empty": request("hook.todo_write", {"todos": [{"content": "", "status": "pending"}]}),
    "todo list of 1,001": request("hook.todo_write", {"todos": [{"content": "a", "status": "pending"}] * 1001}),
    "prompt empty": request("hook.user_prompt", {"prompt": "", "context": {}}),
}


CASES = [
    (body, code)
    for code, bodies in ((-32700, NOT_JSON), (-32600, NOT_A_REQUEST), (-32602, BAD_PARAMS))
    for body in bodies.values()
]


@for_each_row(("body", "code"), CASES)
async def test_bad_input_has_its_exact_code(client: RawClient, body: bytes, code: int) -> None:
    """Invalid JSON, an invalid request and bad params each get their own code, and nothing is done."""
    answer = await client.post("/rpc", body)

    assert answer.status == 200, answer
    replies = answer.json if isinstance(answer.json, list) else [answer.json]
    assert [reply["error"]["code"] for reply in replies] == [code]
    assert all(reply["error"]["data"]["outcome"] == "not_done" for reply in replies)


async def test_depth_64_is_accepted(client: RawClient) -> None:
    """A request that nests 64 levels is not refused for its depth."""
    assert (await client.rpc(nested(64)[:-1] + b',"metadata":5}'))["error"]["code"] == -32600


@pytest.mark.parametrize(
    ("field", "path", "nearest"), [("prioriti", "prioriti", "priority"), ("Text", "Text", "text"), ("zzz", "zzz", None)]
)
async def test_an_unknown_field_is_named_with_the_nearest_name(
    client: RawClient, field: str, path: str, nearest: str | None
) -> None:
    """An unknown field is refused by its path, with the nearest valid name if there is one."""
    error = (await client.rpc(create(**{field: 1})))["error"]

    (issue,) = error["data"]["errors"]
    assert (issue["path"], issue.get("nearest")) == (path, nearest)
    assert field in issue["message"]


@pytest.mark.parametrize(
    ("method", "params"),
    [
        ("task.claim", {}),
        ("task.complete", {"id": "t-1"}),
        ("task.update", {"id": "t-1", "updates": {}}),
        ("system.heartbeat", {}),
        ("system.register", {"roles": []}),
    ],
)
async def test_the_former_field_worker_id_is_refused(client: RawClient, method: str, params: dict[str, Any]) -> None:
    """`workerId` is refused with a pointer to `instanceId`."""
    error = (await client.rpc(request(method, {"workerId": "w"} | params)))["error"]

    assert error["data"]["errors"][0] == {"path": "workerId", "message": "use instanceId"}


async def test_an_instance_registers_under_one_name(client: RawClient) -> None:
    """`system.register` accepts `instanceId` or `id`, not both."""
    both = {"instanceId": "w", "id": "w", "roles": []}

    assert "Send either `instanceId`" in (await client.rpc(request("system.register", both)))["error"]["message"]


async def test_every_bad_field_is_named(client: RawClient) -> None:
    """All bad fields of a request are named in one error."""
    error = (await client.rpc(create(text="", priority="high", maxAttempts=0, colour="red")))["error"]

    assert {issue["path"] for issue in error["data"]["errors"]} == {"text", "priority", "maxAttempts", "colour"}


@pytest.mark.parametrize(
    ("method", "nearest"),
    [("task.craete", "task.create"), ("system.heartbeet", "system.heartbeat"), ("q", None), ("", None)],
)
async def test_an_unknown_method_is_refused_with_the_nearest_name(
    client: RawClient, method: str, nearest: str | None
) -> None:
    """An unknown method gets -32601, with the nearest valid name if there is one."""
    error = (await client.rpc(request(method, {"text": "a"})))["error"]

    assert (error["code"], error["data"].get("nearest"), error["data"]["outcome"]) == (-32601, nearest, "not_done")


@pytest.mark.parametrize("method", ["__proto__", "task.create\0", "../task/create", "task.create\n", "m" * 50_000])
async def test_an_invalid_method_name_is_refused(client: RawClient, method: str) -> None:
    """An invalid method name is refused, and a long one is not repeated in full."""
    answer = await client.post("/rpc", request(method, {"text": "a"}))

    assert answer.json["error"]["code"] in {-32601, -32602}
    assert len(answer.body) < 2000


@pytest.mark.parametrize(
    "body",
    [
        b'{"jsonrpc":"2.0","method":"task.craete","params":{"text":"a"}}',
        b'{"jsonrpc":"2.0","method":"task.create","params":{"text":""}}',
        b'{"jsonrpc":"2.0","method":"task.create","params":[]}',
        b'{"jsonrpc":"2.0","method":"task.create","params":{"text":"a","text":"b"}}',
        b'[{"jsonrpc":"2.0","method":"task.craete"},{"jsonrpc":"2.0","method":"task.get","params":{"id":"t-9"}}]',
    ],
    ids=["unknown method", "bad params", "params array", "key twice", "batch"],
)
async def test_a_notification_is_never_answered(client: RawClient, body: bytes) -> None:
    """A notification that fails gets 204 and an empty body."""
    answer = await client.post("/rpc", body)

    assert (answer.status, answer.body) == (204, b"")


async def test_invalid_entries_of_a_batch_are_refused_one_by_one(client: RawClient) -> None:
    """Each invalid entry of a batch gets -32600 with a null id; the valid request is served."""
    replies = await client.rpc(b'[1,"a",null,[],true,{"jsonrpc":"2.0","id":"ok","method":"system.health"}]')

    assert [reply["id"] for reply in replies] == [None] * 5 + ["ok"]
    assert [reply["error"]["code"] for reply in replies[:5]] == [-32600] * 5


@pytest.mark.parametrize("number", [2**63, 2**70, -(2**70), 10**300], ids=["2**63", "2**70", "-2**70", "10**300"])
async def test_huge_integers_in_metadata_are_kept_exactly(server: Server, number: int) -> None:
    """An integer of more than 64 bits is returned exactly."""
    async with server.client(workspace="integers") as client:
        reply = await client.rpc(request("task.create", {"text": "a", "metadata": {"n": number}}))
        task = await client.call("task.get", id=reply["result"]["id"])

    assert reply["result"]["metadata"] == task["metadata"] == {"n": number}


@pytest.mark.parametrize("name", ["BAD", "_", "a_b", "a.b", "a" * 41, "a%7Db", "a%0A", "%7B%7D", "caf%C3%A9"])
async def test_an_invalid_workspace_name_is_refused(client: RawClient, name: str) -> None:
    """A workspace name that does not match [a-z0-9-]{1,40} is refused."""
    answer = await client.post(f"/w/{name}/rpc", create())

    error = answer.json.get("error", answer.json)
    assert error["code"] == -32602
    assert error.get("data", error)["outcome"] == "not_done"


@pytest.mark.parametrize(
    ("headers", "statuses"),
    [
        ({"Content-Type": "text/plain", "Origin": "http://evil.example"}, {403, 415}),
        ({"Content-Type": "text/plain"}, {415}),
        ({"Content-Type": "application/x-www-form-urlencoded"}, {415}),
        ({"Origin": "null"}, {403}),
        ({"Host": "evil.example"}, {403}),
    ],
    ids=["text from another origin", "text", "form", "origin null", "foreign host"],
)
async def test_a_request_that_a_foreign_page_can_send_is_refused(
    client: RawClient, headers: dict[str, str], statuses: set[int]
) -> None:
    """A request that a foreign web page can send without a CORS preflight is refused."""
    answer = await client.post("/rpc", create(), headers)

    assert answer.status in statuses
    assert answer.json["outcome"] == "not_done"


@pytest.mark.parametrize("size", [1000, 65_000, 65_600, 70_000, 131_072, 300_000, 700_000, BODY_MAX])
async def test_every_body_up_to_a_mebibyte_is_answered(server: Server, size: int) -> None:
    """A body of any size up to 1 MiB is answered, also on a reused connection."""
    body = request("task.create", {"text": ""})
    body += b" " * (size - len(body))
    async with server.client(timeout_s=ANSWERED_WITHIN_S) as client:
        assert [(await client.rpc(body))["error"]["code"] for _ in range(3)] == [-32602] * 3


async def test_one_byte_over_a_mebibyte_is_413(client: RawClient) -> None:
    """A body of 1 MiB and one byte gets 413 because of its declared length."""
    answer = await client.post("/rpc", create() + b" " * (BODY_MAX + 1 - len(create())))

    assert (answer.status, answer.json["outcome"]) == (413, "not_done")


@pytest.mark.parametrize("path", ["/rpc", "/w/other/rpc"])
@pytest.mark.parametrize("chunked", [False, True], ids=["content-length", "chunked"])
@pytest.mark.parametrize("size", [10 * MIB, 100 * MIB], ids=["10 MB", "100 MB"])
async def test_an_oversized_body_is_refused_without_using_memory(
    server: Server, path: str, size: int, *, chunked: bool
) -> None:
    """Bodies of 10 and 100 MB get 413, and the server never uses more than 150 MB."""
    status = await asyncio.to_thread(send_oversized, server.port, path, size, chunked=chunked)

    assert status == 413
    assert peak_mb(server) < PEAK_MAX_MB
    async with server.client(timeout_s=ANSWERED_WITHIN_S) as client:
        assert await client.is_healthy()


def send_oversized(port: int, path: str, size: int, *, chunked: bool) -> int:
    """Send a body for as long as the server reads it; return the status."""
    length = "Transfer-Encoding: chunked" if chunked else f"Content-Length: {size}"
    head = f"POST {path} HTTP/1.1\r\nHost: 127.0.0.1:{port}\r\nContent-Type: application/json\r\n{length}\r\n\r\n"
    piece = b"x" * 65_536
    piece = b"%x\r\n%b\r\n" % (len(piece), piece) if chunked else piece
    with socket.create_connection(("127.0.0.1", port), timeout=ANSWERED_WITHIN_S) as connection:
        try:
            connection.sendall(head.encode())
            for _ in range(size // 65_536):
                connection.sendall(piece)
        except (BrokenPipeError, ConnectionResetError):
            pass
        return int(read_to_end(connection).split(maxsplit=2)[1])


def read_to_end(connection: socket.socket) -> bytes:
    """Read until the server closes or resets the connection."""
    found = b""
    try:
        while data := connection.recv(65_536):
            found += data
    except ConnectionResetError:
        pass
    return found


def peak_mb(server: Server) -> float:
    """Return the peak memory of the server process in MB; on macOS its current memory."""
    if sys.platform != "linux":
        return server.resident_mb
    for line in Path(f"/proc/{server.process.pid}/status").read_text().splitlines():
        if line.startswith("VmHWM:"):
            return int(line.split()[1]) / 1024
    raise LookupError("VmHWM")


async def test_endless_headers_close_the_connection(server: Server) -> None:
    """Endless headers are refused and not kept in memory."""

    def send() -> bytes:
        with socket.create_connection(("127.0.0.1", server.port), timeout=ANSWERED_WITHIN_S) as connection:
            try:
                connection.sendall(b"GET /health HTTP/1.1\r\n")
                for _ in range(1000):
                    connection.sendall(b"X-More: " + b"x" * 65_536 + b"\r\n")
            except (BrokenPipeError, ConnectionResetError):
                pass
            return read_to_end(connection)

    answer = await asyncio.to_thread(send)

    assert not answer or answer.split()[1] in {b"400", b"413", b"431"}
    assert peak_mb(server) < PEAK_MAX_MB


TEXTS = st.text(st.characters(exclude_categories=()), max_size=20)
JSON = st.recursive(
    st.none() | st.booleans() | st.integers(-(2**80), 2**80) | st.floats(allow_nan=False, allow_infinity=False) | TEXTS,
    lambda inner: st.lists(inner, max_size=4) | st.dictionaries(TEXTS, inner, max_size=4),
    max_leaves=8,
)
FIELDS = sorted({field for command in COMMANDS for field in command.input.__struct_encode_fields__})
METHODS = [command.name for command in COMMANDS]
LIKELY = st.sampled_from(["t-1", "t-2", "t-9999", "w", "pending", 1, 0, 50, "9", ["worker"], {"command": "ls"}, "Bash"])
CALLS = st.fixed_dictionaries(
    {
        "jsonrpc": st.just("2.0"),
        "id": st.integers(0, 9),
        "method": st.sampled_from([*METHODS, "task.update", "nothing"]),
        "params": st.dictionaries(st.sampled_from(FIELDS), LIKELY | JSON, max_size=4),
    }
)
MANGLED = st.fixed_dictionaries(
    {"jsonrpc": st.just("2.0") | JSON, "method": st.sampled_from(METHODS) | JSON},
    optional={
        "id": JSON,
        "params": JSON,
        "metadata": st.dictionaries(st.sampled_from(["instanceId", "sessionId", "traceparent", "x"]), JSON) | JSON,
    },
)


BODIES = CALLS | MANGLED | st.lists(CALLS | MANGLED | JSON, max_size=8)


@settings(max_examples=40)
@given(body=BODIES)
async def test_no_json_causes_an_internal_error(server: Server, body: object) -> None:
    """No JSON body causes an internal error."""
    await _send_json(server, body)


@pytest.mark.soak
@settings(max_examples=3_000)
@given(body=BODIES)
async def test_no_json_causes_an_internal_error_for_long(server: Server, body: object) -> None:
    """The same property for three thousand bodies."""
    await _send_json(server, body)


async def _send_json(server: Server, body: object) -> None:
    async with server.client(workspace="fuzz", timeout_s=ANSWERED_WITHIN_S) as client:
        answer = await client.post("/w/fuzz/rpc", json.dumps(body).encode())

    assert answer.status in {200, 204}, answer
    replies = json.loads(answer.body or b"[]")
    for reply in replies if isinstance(replies, list) else [replies]:
        assert reply.get("error", {}).get("code") != -32603, reply


@for_each_row("method", METHODS)
async def test_every_command_accepts_or_refuses_empty_params(server: Server, method: str) -> None:
    """Every command answers empty params with a result or with -32602."""
    async with server.client(workspace="fuzz", token=server.operator_token) as client:
        reply = await client.rpc(request(method, {}))

    assert reply.get("error", {}).get("code") in {None, -32602}


@settings(max_examples=100)
@given(body=st.binary(max_size=60) | st.text(alphabet='{}[]":,\\ut0-9eE+.\x00 ', max_size=60).map(str.encode))
async def test_no_bytes_cause_an_internal_error(server: Server, body: bytes) -> None:
    """No sequence of bytes causes an internal error."""
    async with server.client(timeout_s=ANSWERED_WITHIN_S) as client:
        answer = await client.post("/w/fuzz/rpc", body)

    assert answer.status in {200, 204}, answer
    assert b"-32603" not in answer.body


@pytest.mark.parametrize("path", ["/rpc", "/mcp", "/task/create", "/hooks/claude-code", "/ws"])
async def test_a_lone_surrogate_is_no_internal_error(server: Server, path: str) -> None:
    """Wherever it is in a request, the reply does not repeat it, since UTF-8 has no form for it."""
    valid = {"jsonrpc": "2.0", "id": 1, "method": "ping", "params": {}}
    requests = [{**valid, name: "\ud800"} for name in (*valid, "type", "\udc00")]
    requests += [{**valid, name: {"\ud800": "\udfff"}} for name in ("params", "metadata")]
    async with server.client() as client, open_websocket(server) as opened:
        for body in map(json.dumps, [*requests, *([each] for each in requests)]):
            if path == "/ws":
                await opened.line.send(body)
                reply = str(await opened.receive())
            else:
                response = await client.post(path, body.encode())
                assert response.status < 500, body
                reply = response.body.decode()
            assert "-32603" not in reply, body


@pytest.mark.parametrize("position", ["0-0", "1-0", "00-01", f"{'9' * 16}-{'9' * 16}"])
async def test_an_extreme_position_is_no_internal_error(server: Server, position: str) -> None:
    """Each query that takes a position accepts the first and the last possible one."""
    needed: dict[str, Any] = {"trace.get": {"id": "0" * 31 + "1"}, "event.wait": {"types": ["x.none"]}}
    async with server.client(token=server.operator_token, workspace="positions") as client:
        await client.call("task.create", text="a")
        for command in (each for each in COMMANDS if not each.changes):
            fields = set(command.input.__struct_encode_fields__)
            params = needed.get(command.name, {"id": "t-1"} if "id" in fields else {})
            params = params | ({"timeoutMs": 0} if "timeoutMs" in fields else {})
            for name in sorted(fields & {"after", "before", "around", "about"}):
                for more in ({}, {"archived": True}) if "archived" in fields else ({},):
                    reply = await client.rpc(request(command.name, {**params, **more, name: position}))
                    assert reply.get("error", {}).get("code") != -32603, (command.name, name)
