"""Commands as plain HTTP at `POST /{domain}/{action}`: replies, headers, problem documents and validation errors."""

from __future__ import annotations

import asyncio
import json
import socket
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Any
from uuid import uuid4

import msgspec
import pytest
import pytest_asyncio
from tests.support.tables import for_each_row

from claudebench.base.settings import load
from claudebench.core.patterns.label import Consistency, Pattern
from claudebench.core.rpc.command import CommandSpec, handler
from claudebench.core.rpc.registry import HandlerRegistry
from claudebench.core.rpc.validation import find_issues
from claudebench.errors import API_ERRORS, UnknownCommand
from claudebench.server.app import COMMANDS, App
from claudebench.server.router import RequestRouter
from claudebench.server.transports import rest
from claudebench.server.transports.http import error_slug
from claudebench.server.transports.http_server import HttpServer
from claudebench.testing import RawClient

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from claudebench.testing import Server
    from claudebench.testing.client import RawResponse

pytestmark = pytest.mark.asyncio(loop_scope="module")

TRACE = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"
STANDARD = {"type", "title", "status", "detail", "code", "outcome"}
BODY_MAX = 1_048_576


@pytest.fixture(scope="module")
def server(shared: Server) -> Server:
    """The server that several test modules share."""
    return shared


@pytest_asyncio.fixture(loop_scope="module")
async def client(server: Server) -> AsyncIterator[RawClient]:
    """A client in its own workspace, whose first task is t-1."""
    async with server.client(workspace=uuid4().hex) as connected:
        yield connected


async def post(
    client: RawClient, path: str, params: object = None, headers: dict[str, str] | None = None
) -> RawResponse:
    """POST to a path in the client's workspace; `params=None` sends an empty body."""
    body = params if isinstance(params, bytes) else b"" if params is None else json.dumps(params).encode()
    return await client.post(root(client) + path, body, headers)


def root(client: RawClient) -> str:
    """Return the path prefix of the client's workspace."""
    return client.path.removesuffix("/rpc")


async def stored(client: RawClient) -> tuple[Any, Any, Any]:
    """Return the task counts, the event count and the instances of the client's workspace."""
    figures = await client.call("system.metrics")
    return figures["tasks"], figures["eventsProcessed"], (await client.call("instance.list"))["instances"]


async def test_reply_is_the_bare_result(client: RawClient) -> None:
    """A command returns 200 with its result as JSON."""
    created = await post(client, "/task/create", {"text": "a", "priority": 7})
    found = await post(client, "/task/get", {"id": "t-1"})

    assert (created.status, created.headers["content-type"]) == (200, "application/json")
    assert (created.json["id"], created.json["priority"]) == ("t-1", 7)
    assert found.json == created.json | {"traceparent": found.json["traceparent"]}


async def test_position_of_a_change_is_a_header(client: RawClient) -> None:
    """A change returns the position of its event in a header; a query has no such header."""
    created = await post(client, "/task/create", {"text": "a"})
    read = await post(client, "/task/get", {"id": "t-1"})

    (event,) = (await client.call("event.list"))["events"]
    assert (created.headers["claudebench-position"], "claudebench-position" in read.headers) == (event["id"], False)


@pytest.mark.parametrize("path", ["/task/count", "/task/list", "/system/health", "/rpc/discover"])
async def test_empty_body_means_no_params(client: RawClient, path: str) -> None:
    """An empty body has the same effect as an empty object."""
    bare = await post(client, path)
    empty = await post(client, path, {})

    assert (bare.status, bare.json) == (200, empty.json)


async def test_plain_path_is_the_default_workspace(server: Server, client: RawClient) -> None:
    """A path without `/w/{workspace}` uses the default workspace."""
    async with server.client() as other:
        created = await other.post("/task/create", b'{"text":"in the default"}')
        found = await other.call("task.get", id=created.json["id"])

    assert (found["text"], (await post(client, "/task/count")).json["pending"]) == ("in the default", 0)


async def test_empty_idempotency_key_is_refused(client: RawClient) -> None:
    """An empty idempotency key is refused, and no task is created."""
    answer = await post(client, "/task/create", {"text": "a"}, {"Idempotency-Key": ""})

    assert (answer.status, answer.json["code"]) == (400, -32600)
    assert (await client.call("task.count"))["pending"] == 0


@pytest.mark.parametrize("name", ["BAD", ""])
async def test_illegal_workspace_is_refused(client: RawClient, name: str) -> None:
    """An invalid or empty workspace name returns 400 with the code for invalid parameters."""
    answer = await client.post(f"/w/{name}/task/create", b'{"text":"a"}')

    assert (answer.status, answer.json["code"]) == (400, -32602)


async def test_idempotency_key_is_shared_with_rpc(client: RawClient) -> None:
    """A change repeated under its key returns the same reply over plain HTTP and over `/rpc`."""
    headers = {"Idempotency-Key": "once"}
    first = await post(client, "/task/create", {"text": "a"}, headers)
    again = await post(client, "/task/create", {"text": "a"}, headers)
    other = await client.call("task.create", {"idempotencyKey": "once"}, text="a")
    refused = await post(client, "/task/create", {"text": "b"}, headers)

    assert first.json == again.json == other
    assert (refused.status, refused.json["code"], refused.json["reason"]) == (409, -32011, "key")
    assert (await client.call("task.count"))["pending"] == 1


async def test_headers_apply_to_rpc(client: RawClient) -> None:
    """`POST /rpc` honours the headers of plain HTTP; a field of `metadata` replaces its header."""
    headers = {"Idempotency-Key": "once", "ClaudeBench-Instance": "agent-1"}
    request = {"jsonrpc": "2.0", "id": 1, "method": "task.create", "params": {"text": "a"}}
    first, again = [(await post(client, "/rpc", request, headers)).json for _ in range(2)]
    other = (await post(client, "/rpc", request | {"metadata": {"idempotencyKey": "other"}}, headers)).json

    assert first == again
    assert first["result"]["id"] != other["result"]["id"]
    assert [event["actor"] for event in (await client.call("event.list"))["events"]] == ["agent-1"] * 2


async def test_a_batch_has_no_idempotency_key_of_its_own(client: RawClient) -> None:
    """A batch with the header Idempotency-Key is refused as a whole, with the place where keys belong."""
    request = {"jsonrpc": "2.0", "id": 1, "method": "task.create", "params": {"text": "a"}}
    refused = (await post(client, "/rpc", [request, request], {"Idempotency-Key": "once"})).json

    assert refused["error"]["code"] == -32600
    assert "metadata.idempotencyKey" in refused["error"]["message"]
    assert (await client.call("task.count"))["pending"] == 0


async def test_headers_identify_the_caller(client: RawClient) -> None:
    """The event of a change keeps the instance, the session and the trace from the headers."""
    headers = {"ClaudeBench-Instance": "agent-1", "ClaudeBench-Session": "session-1", "Traceparent": TRACE}
    await post(client, "/task/create", {"text": "a"}, headers)

    (event,) = (await client.call("event.list"))["events"]
    assert (event["actor"], event["sessionId"]) == ("agent-1", "session-1")
    assert event["traceparent"][3:35] == TRACE[3:35]


async def test_operator_token_is_accepted(server: Server, client: RawClient) -> None:
    """The operator token gives the operator role; a wrong token returns 401 and changes nothing."""
    await client.call("system.register", instanceId="w", roles=[])
    await client.call("task.create", text="a")
    await client.call("task.claim", instanceId="w")
    wrong = await post(client, "/task/unassign", {"id": "t-1"}, {"Authorization": "Bearer wrong"})
    owner = (await client.call("task.get", id="t-1"))["assignedTo"]
    await post(client, "/task/unassign", {"id": "t-1"}, {"Authorization": f"Bearer {server.operator_token}"})

    assert (wrong.status, wrong.json["code"], wrong.headers["www-authenticate"]) == (401, -32002, "Bearer")
    assert (owner, (await client.call("task.claim", instanceId="w"))["claimed"]) == ("w", False)


@for_each_row("command", COMMANDS)
async def test_every_command_has_a_path(client: RawClient, command: CommandSpec) -> None:
    """Each command accepts POST at its own path and answers GET with 405."""
    read = await client.get(root(client) + command.path)
    called = await post(client, command.path, [])

    assert (read.status, read.headers["allow"], read.json["outcome"]) == (405, "POST", "not_done")
    assert (called.status, called.json["code"]) in {(400, -32602), (401, -32002)}


@pytest.mark.parametrize(
    ("verb", "path", "allow"),
    [("PUT", "/task/create", "POST"), ("DELETE", "/rpc", "POST"), ("GET", "/rpc", "POST"),
     ("GET", "/hooks/claude-code", "POST"), ("HEAD", "/task/create", "POST"), ("PATCH", "/health", "GET, HEAD"),
     ("POST", "/health", "GET, HEAD"), ("POST", "/openrpc.json", "GET, HEAD")],
)  # fmt: skip
async def test_unsupported_method_returns_405(server: Server, verb: str, path: str, allow: str) -> None:
    """An unsupported HTTP method returns 405, and `Allow` lists the supported ones."""
    head, _ = await raw(server, verb, path)

    assert (head.split()[1], f"allow: {allow}".encode() in head.split(b"\r\n")) == (b"405", True)


@pytest.mark.parametrize(("path", "status"), [("/health", 200), ("/openrpc.json", 200), ("/nothing", 404)])
async def test_head_is_get_without_a_body(server: Server, client: RawClient, path: str, status: int) -> None:
    """HEAD returns the status and the content length of GET without the body."""
    full = await client.get(path)
    head, body = await raw(server, "HEAD", path)

    assert (int(head.split()[1]), full.status, body) == (status, status, b"")
    assert f"content-length: {len(full.body)}".encode() in head.split(b"\r\n")


async def raw(server: Server, verb: str, path: str) -> tuple[bytes, bytes]:
    """Send a request without a body on a new connection and return the head and the body of the reply."""
    reader, writer = await asyncio.open_connection("127.0.0.1", server.port)
    lines = (f"{verb} {path} HTTP/1.1", f"Host: 127.0.0.1:{server.port}", "Content-Type: application/json")
    writer.write("\r\n".join((*lines, "Content-Length: 0", "Connection: close", "", "")).encode())
    head, _, body = (await reader.read()).partition(b"\r\n\r\n")
    writer.close()
    return head, body


async def refusals(client: RawClient) -> dict[str, RawResponse]:
    """Return a reply for each kind of error that a healthy store returns."""
    await client.call("system.register", instanceId="w", roles=[], capacity=1)
    for _ in range(3):
        await client.call("task.create", text="a")
    await client.call("task.claim", instanceId="w")
    await client.call("task.unassign", id="t-1")
    await client.call("task.claim", instanceId="w")
    return {
        "parse-error": await post(client, "/task/create", b"{"),
        "invalid-request": await post(client, "/task/create", {"text": "a"}, {"ClaudeBench-Instance": "a b"}),
        "invalid-params": await post(client, "/task/create", {"text": ""}),
        "unknown-command": await post(client, "/task/craete", {"text": "a"}),
        "not-found": await post(client, "/task/get", {"id": "t-99"}),
        "limit-reached": await post(client, "/task/assign", {"taskId": "t-2", "instanceId": "w"}),
        "unauthorized": await post(client, "/task/count", {}, {"Authorization": "Bearer x"}),
        "conflict": await post(client, "/task/complete", {"id": "t-2"}),
        "stale": await post(client, "/task/complete", {"id": "t-1", "instanceId": "w", "epoch": 1}),
    }


async def test_errors_are_problem_documents(client: RawClient) -> None:
    """Each error is a problem document with the standard fields and the status of its kind."""
    kinds = {error_slug(each.__name__): each for each in API_ERRORS}

    for name, answer in (await refusals(client)).items():
        kind = kinds[name]
        problem = answer.json
        assert (answer.status, answer.headers["content-type"]) == (kind.status, "application/problem+json"), name
        assert problem.keys() >= STANDARD
        assert (problem["type"], problem["title"]) == (f"/errors/{name}", kind.__doc__)
        assert (problem["status"], problem["code"], problem["outcome"]) == (kind.status, kind.code, "not_done")
        assert problem["detail"]


@pytest.mark.parametrize(
    ("name", "value", "expected"),
    [
        (
            "Idempotency-Key",
            "k" * 300,
            "must be text of 1 to 256 characters that does not start with batch:, not a text of 300",
        ),
        ("ClaudeBench-Instance", "a b", "must be the id of an instance: 1 to 128 characters"),
    ],
)
async def test_invalid_header_is_named(client: RawClient, name: str, value: str, expected: str) -> None:
    """An invalid metadata header is named in the error, without a mention of JSON-RPC."""
    problem = (await post(client, "/task/count", {}, {name: value})).json

    assert (problem["status"], problem["code"]) == (400, -32600)
    assert problem["detail"].lower().startswith(f"the header {name.lower()}: ")
    assert expected in problem["detail"]
    assert "JSON" not in problem["title"]


async def test_problem_contains_the_error_data(client: RawClient) -> None:
    """The fields of `error.data` are added to the problem and replace no standard field."""
    found = {name: answer.json for name, answer in (await refusals(client)).items()}

    assert (found["stale"]["current"], found["limit-reached"]["reason"]) == (3, "capacity")
    assert (found["conflict"]["status"], found["conflict"]["data"]) == (409, {"status": "pending"})
    assert found["invalid-params"]["errors"][0]["path"] == "text"


@asynccontextmanager
async def starting_server(folder: Path) -> AsyncIterator[RawClient]:
    """Yield a client of a server that is not ready yet."""
    settings = load(data_dir=folder / "data", token="a-token-of-at-least-sixteen")
    router = RequestRouter(App(settings))
    server = HttpServer(router.answer, router.http_connections, settings)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        serving = asyncio.create_task(server.serve([listener]))
        async with RawClient(f"http://127.0.0.1:{listener.getsockname()[1]}") as client:
            yield client
        server.stopping.set()
        await serving


async def test_starting_server_returns_503(tmp_path: Path) -> None:
    """A starting server returns 503 with `Retry-After` in whole seconds, rounded up."""
    async with starting_server(tmp_path) as client:
        answer = await client.post("/task/create", b"{}")

    problem = answer.json
    assert (answer.status, answer.headers["retry-after"]) == (503, "1")
    assert (problem["code"], problem["reason"], problem["retryAfterMs"]) == (-32001, "starting", 250)


async def test_a_browser_waits_for_a_starting_server(tmp_path: Path) -> None:
    """A browser gets a page that reloads by itself, also if it has to sign in later."""
    async with starting_server(tmp_path) as client:
        answer = await client.get("/tasks", {"Accept": "text/html"})

    assert (answer.status, answer.headers["content-type"]) == (503, "text/html; charset=utf-8")
    assert b'http-equiv="refresh"' in answer.body
    assert b"The server is starting." in answer.body


@pytest.mark.parametrize(
    ("path", "nearest"),
    [("/task/craete", "/task/create"), ("/tusk/create", "/task/create"), ("/task/create/", "/task/create"),
     ("/system/heart-beat", "/system/heartbeat"), ("/q/z", None), ("//", None)],
)  # fmt: skip
async def test_unknown_path_names_the_nearest(client: RawClient, path: str, nearest: str | None) -> None:
    """An unknown path returns 404 and the nearest path in the same workspace."""
    answer = await post(client, path, {"text": "a"})

    assert (answer.status, answer.json["code"], answer.json["outcome"]) == (404, -32601, "not_done")
    assert answer.json.get("nearest") == (nearest and root(client) + nearest)


@for_each_row(
    "path",
    ["/task.create", "/task.create/", "/task/create.", "/task.create/x", "/x/task.create", "/task/__proto__",
     "/task/%00", "/task/create%0a", "/task/" + "x" * 5000, "/%2e%2e/rpc", "/TASK/CREATE", "/task/create/a/b"],
)  # fmt: skip
async def test_malformed_path_is_unknown(client: RawClient, path: str) -> None:
    """A malformed path runs no command and is not echoed in full."""
    before = await stored(client)
    answer = await post(client, path, {"text": "a"})

    assert (answer.status, answer.json["outcome"]) == (404, "not_done")
    assert len(answer.body) < 1000
    assert await stored(client) == before


class EmptyRequest(msgspec.Struct):
    """A request without fields."""


def command(name: str, *transports: str) -> CommandSpec:
    """Return a command that is available over the given transports."""

    @handler(name, pattern=Pattern.CENTRALIZED, consistency=Consistency.DERIVED, transports=frozenset(transports))
    async def run(request: EmptyRequest) -> EmptyRequest:
        """Return the request."""
        return request

    return run


async def test_command_with_three_segments() -> None:
    """A command with three name parts has one path with three segments."""
    registry = HandlerRegistry([command("system.quorum.vote", "http")], {})

    assert rest.is_command_path("/system/quorum/vote")
    assert rest.find_command(registry, "/system/quorum/vote") == "system.quorum.vote"
    for path in ("/system/quorum.vote", "/system.quorum/vote", "/system/quorum", "/system/quorum/vote/"):
        with pytest.raises(UnknownCommand):
            rest.find_command(registry, path)


async def test_command_of_another_transport_is_unknown() -> None:
    """A command that is not available over HTTP has no path."""
    registry = HandlerRegistry([command("task.secret", "jsonrpc")], {})

    with pytest.raises(UnknownCommand) as caught:
        rest.find_command(registry, "/task/secret")
    assert (caught.value.code, caught.value.status) == (-32601, 404)


def nested(depth: int) -> bytes:
    """Return task parameters that are `depth` levels deep, including the outer object."""
    inner = depth - 2
    return b'{"text":"a","metadata":{"x":' + b"[" * inner + b"]" * inner + b"}}"


NOT_JSON = {
    "truncated": b'{"text":"a"',
    "blank": b" \r\n",
    "trailing comma": b'{"text":"a",}',
    "two values": b'{"text":"a"}{}',
    "NaN": b'{"text":"a","metadata":{"x":NaN}}',
    "byte order mark": b'\xef\xbb\xbf{"text":"a"}',
    "bad UTF-8": b'{"text":"\xff"}',
    "encoded surrogate": b'{"text":"\xed\xa0\x80"}',
    "raw NUL": b'{"text":"a\x00b"}',
    "raw newline": b'{"text":"a\nb"}',
    "depth 65": nested(65),
    "depth 10,000": nested(10_000),
    "10,000 open brackets": b"[" * 10_000,
}
BAD_PARAMS = {
    "array": b"[]",
    "null": b"null",
    "text": b'"a"',
    "number": b"1",
    "no text": b"{}",
    "a request of /rpc": b'{"jsonrpc":"2.0","id":1,"method":"task.create","params":{"text":"a"}}',
    "unknown field": b'{"text":"a","colour":"red"}',
    "metadata of the call": b'{"text":"a","instanceId":"w"}',
    "NUL": b'{"text":"a\\u0000b"}',
    "NUL in a key": b'{"text":"a","metadata":{"\\u0000":1}}',
    "lone surrogate": b'{"text":"a\\ud800"}',
    "lone surrogate in a key": b'{"text":"a","metadata":{"\\udc00":1}}',
    "key twice": b'{"text":"a","text":"b"}',
    "key twice, once escaped": b'{"text":"a","metadata":{"a":1,"\\u0061":2}}',
    "key twice, spaced": b'{"text":"a","metadata":{"a" :1,"a"\t:2}}',
    "number out of range": b'{"text":"a","metadata":{"x":1e999}}',
    "5,000 digits": b'{"text":"a","metadata":{"x":' + b"1" * 5000 + b"}}",
}
BAD_HEADERS = {
    "instance with a space": {"ClaudeBench-Instance": "a b"},
    "instance of 129": {"ClaudeBench-Instance": "w" * 129},
    "session of 257": {"ClaudeBench-Session": "s" * 257},
    "key of 257": {"Idempotency-Key": "k" * 257},
    "no UTF-8": {"ClaudeBench-Instance": "caf\xe9"},
    "key twice": {"Idempotency-Key": "a", "idempotency-key": "b"},
    "instance twice": {"ClaudeBench-Instance": "a", "claudebench-instance": "b"},
}
CASES = [(body, code) for code, bodies in ((-32700, NOT_JSON), (-32602, BAD_PARAMS)) for body in bodies.values()]


@for_each_row(("body", "code"), CASES)
async def test_invalid_body_has_its_code(client: RawClient, body: bytes, code: int) -> None:
    """Invalid JSON and invalid parameters return 400 with their codes and store nothing."""
    before = await stored(client)
    answer = await post(client, "/task/create", body)

    assert (answer.status, answer.json["code"], answer.json["outcome"]) == (400, code, "not_done")
    assert await stored(client) == before


async def test_depth_64_is_accepted(client: RawClient) -> None:
    """Parameters may be 64 levels deep."""
    assert (await post(client, "/task/create", nested(64))).status == 200


@pytest.mark.parametrize("headers", BAD_HEADERS.values(), ids=BAD_HEADERS)
async def test_invalid_headers_are_refused(client: RawClient, headers: dict[str, str]) -> None:
    """An invalid or duplicate metadata header returns 400, and the command does not run."""
    before = await stored(client)
    answer = await post(client, "/task/create", {"text": "a"}, headers)

    assert (answer.status, answer.json["code"], answer.json["outcome"]) == (400, -32600, "not_done")
    assert await stored(client) == before


async def test_an_invalid_trace_context_is_ignored(client: RawClient) -> None:
    """A proxy can add one, which is no fault of the client."""
    assert (await post(client, "/task/create", {"text": "a"}, {"Traceparent": "t" * 257})).status == 200


@for_each_row(
    ("headers", "status"),
    [({"Host": "evil.example"}, 403), ({"Origin": "http://evil.example"}, 403), ({"Origin": "null"}, 403),
     ({"Content-Type": "text/plain"}, 415), ({"Content-Type": ""}, 415),
     ({"Content-Type": "application/x-www-form-urlencoded"}, 415)],
)  # fmt: skip
@for_each_row("params", [{"text": "a"}, None])
async def test_foreign_hosts_and_content_types_are_refused(
    client: RawClient, headers: dict[str, str], status: int, params: Any
) -> None:
    """A foreign Host or Origin returns 403 and another content type 415, with or without a body."""
    before = await stored(client)
    answer = await post(client, "/task/create", params, headers)

    assert (answer.status, answer.json["type"], answer.json["outcome"]) == (status, "/errors/refused", "not_done")
    assert await stored(client) == before


async def test_body_over_one_mebibyte_returns_413(client: RawClient) -> None:
    """A body of 1 MiB is accepted; one more byte returns 413."""
    over = await post(client, "/task/create", b'{"text":"a"}' + b" " * (BODY_MAX - 11))
    exact = await post(client, "/task/get", b'{"id":"t-1"}' + b" " * (BODY_MAX - 12))

    assert (over.status, over.json["outcome"], exact.status) == (413, "not_done", 404)


PLACES: list[tuple[str, dict[str, Any], list[tuple[str, str | None]]]] = [
    ("task.create", {"text": "", "priority": "high", "maxAttempts": 0, "colour": "red"},
     [("text", None), ("priority", None), ("maxAttempts", None), ("colour", None)]),
    ("task.create", {"prioriti": 1, "requires": ["ok", "a b", 5]},
     [("prioriti", "priority"), ("requires[1]", None), ("requires[2]", None), ("text", None)]),
    ("task.create", {"text": "a", "requires": [*"abcdefgh", "i j"]}, [("requires", None), ("requires[8]", None)]),
    ("task.create", {"text": "a", "dependsOn": ["t-1", "7", "t-0"]}, [("dependsOn[1]", "t-7"), ("dependsOn[2]", None)]),
    ("task.create", {"text": "a", "max_attempts": 1}, [("max_attempts", "maxAttempts")]),
    ("task.update", {"id": "7", "updates": {"priority": 101, "text": "", "staus": "x", "status": "complete"}},
     [("id", "t-7"), ("updates.priority", None), ("updates.text", None), ("updates.staus", "status"),
      ("updates.status", "completed")]),
    ("task.update", {"id": "t-1", "updates": []}, [("updates", None)]),
    ("task.update", {"id": "t-1"}, [("updates", None)]),
    ("task.complete", {}, [("", None)]),
    ("task.complete", {"idd": "t-1"}, [("idd", "id")]),
    ("task.list", {"orderBy": "createdat", "limit": 0, "status": 5},
     [("orderBy", "createdAt"), ("limit", None), ("status", None)]),
    ("hook.todo_write", {"todos": [{"content": "a", "status": "pending"}, {"content": "", "status": "pnding"}, {}]},
     [("todos[1].content", None), ("todos[1].status", "pending"), ("todos[2].content", None),
      ("todos[2].status", None)]),
]  # fmt: skip


@for_each_row(("name", "params", "places"), PLACES)
async def test_every_invalid_field_is_named(
    client: RawClient, name: str, params: dict[str, Any], places: list[tuple[str, str | None]]
) -> None:
    """JSON-RPC and plain HTTP list every invalid field by its path, with the nearest valid name if there is one."""
    before = await stored(client)
    plain = (await post(client, "/" + name.replace(".", "/"), params)).json["errors"]
    rpc = (await client.rpc({"jsonrpc": "2.0", "id": 1, "method": name, "params": params}))["error"]["data"]["errors"]

    assert [(each["path"], each.get("nearest")) for each in plain] == places
    assert plain == rpc
    assert all(each["message"] for each in plain)
    assert await stored(client) == before


async def test_at_most_twenty_invalid_fields_are_named(client: RawClient) -> None:
    """Only the first 20 invalid fields are listed."""
    answer = await post(client, "/hook/todo_write", {"todos": [{"content": ""}] * 500})

    found = [each["path"] for each in answer.json["errors"]]
    assert found == [f"todos[{at}].{field}" for at in range(10) for field in ("content", "status")]


async def test_names_and_messages_are_bounded(client: RawClient) -> None:
    """A very long name or value is not echoed in full."""
    long = "x" * 100_000
    answer = await post(client, "/task/list", {long: 1, "limit": long, "status": long})

    assert [each["path"][:6] for each in answer.json["errors"]] == ["xxxxxx", "limit", "status"]
    assert len(answer.body) < 2000


class Left(msgspec.Struct, tag="left", forbid_unknown_fields=True):
    """One alternative of a union."""

    size: int


class Right(msgspec.Struct, tag="right", forbid_unknown_fields=True):
    """The other alternative of the union."""

    names: dict[str, list[int]]


class Nested(msgspec.Struct, forbid_unknown_fields=True):
    """Fields with unions and dictionaries."""

    side: Left | Right | None = None
    parts: list[Left | Right] = []


@pytest.mark.parametrize(
    ("params", "paths"),
    [({"side": {"type": "left", "size": "a", "names": {}}}, ["side.size", "side.names"]),
     ({"side": {"type": "right", "names": {"a": [1], "b": ["x"], "c": 5}}}, ["side.names.b[0]", "side.names.c"]),
     ({"side": {"type": "up"}}, ["side.type"]),
     ({"side": 5, "parts": [{"type": "left"}, 7]}, ["side", "parts[0].size", "parts[1]"])],
)  # fmt: skip
async def test_invalid_field_in_a_union_or_dict_is_named(params: dict[str, Any], paths: list[str]) -> None:
    """An invalid field inside a dictionary or a union alternative is listed by its full path."""
    assert [each["path"] for each in find_issues(json.dumps(params).encode(), Nested)] == paths
