"""`POST /mcp` as agents use it: both generations of the protocol, tools, errors and the identity of the caller."""

from __future__ import annotations

import json
from pathlib import Path
from typing import TYPE_CHECKING, Any
from uuid import uuid4

import msgspec
import pytest
import pytest_asyncio
from tests.support.tables import for_each_row

from claudebench.core.rpc.command import handler
from claudebench.core.rpc.registry import HandlerRegistry
from claudebench.core.rpc.tool_schema import input_schema
from claudebench.errors import SettingsError
from claudebench.testing import serve

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from claudebench.testing import RawClient, Server
    from claudebench.testing.client import RawResponse

pytestmark = pytest.mark.asyncio(loop_scope="module")

FIXTURES = Path(__file__).parents[3] / "fixtures"
RECORDED: list[dict[str, Any]] = json.loads((FIXTURES / "mcp_messages.json").read_text())
VERSION = "io.modelcontextprotocol/protocolVersion"
STATELESS = {VERSION: "2026-07-28", "io.modelcontextprotocol/clientCapabilities": {}}
MILK = {"errands": [{"text": "milk"}]}


class Node(msgspec.Struct):
    """A request that contains itself."""

    nodes: list[Node]


@pytest_asyncio.fixture(loop_scope="module", scope="module")
async def server(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Server]:
    """A server with an app whose commands are tools."""
    data = tmp_path_factory.mktemp("mcp") / "data"
    async with serve(data, "--app", str(FIXTURES / "apps/errands.py")) as running:
        yield running


@pytest_asyncio.fixture(loop_scope="module")
async def client(server: Server) -> AsyncIterator[RawClient]:
    """A client in a workspace of its own."""
    async with server.client(workspace=uuid4().hex) as connected:
        yield connected


async def send(
    client: RawClient, method: str, params: object = None, headers: dict[str, str] | None = None, **fields: Any
) -> RawResponse:
    """Send a request to `/mcp` in the client's workspace."""
    message = {"jsonrpc": "2.0", "id": 1, "method": method, "params": params or {}, **fields}
    return await client.post(client.path.replace("/rpc", "/mcp"), json.dumps(message).encode(), headers)


async def call(
    client: RawClient, arguments: object, meta: object = None, headers: dict[str, str] | None = None
) -> dict[str, Any]:
    """Call the tool `run_errands` and return its result."""
    params = {"name": "run_errands", "arguments": arguments, "_meta": meta or {}}
    result: dict[str, Any] = (await send(client, "tools/call", params, headers)).json["result"]
    return result


def routing(method: str, name: str = "") -> dict[str, str]:
    """Return the headers that a request of revision 2026-07-28 needs."""
    headers = {"MCP-Protocol-Version": "2026-07-28", "Mcp-Method": method}
    return headers | {"Mcp-Name": name} if name else headers


@for_each_row("recorded", RECORDED)
async def test_recorded_messages(client: RawClient, recorded: dict[str, Any]) -> None:
    """Every message that Claude Code sends gets a result, or the error of a feature that the server does not offer."""
    message = recorded["message"]
    reply = await client.post("/mcp", json.dumps(message).encode(), recorded["headers"])

    is_stateless = recorded["headers"].get("mcp-protocol-version") == "2026-07-28"
    if "id" not in message:
        assert (reply.status, reply.body) == (202, b"")
    elif message["method"] in {"prompts/list", "resources/list", "subscriptions/listen"}:
        assert (reply.status, reply.json["error"]["code"]) == (404 if is_stateless else 200, -32601)
    else:
        assert (reply.status, reply.json["id"]) == (200, message["id"])
        assert reply.json["result"].get("resultType") == ("complete" if is_stateless else None)


@pytest.mark.parametrize(
    ("wanted", "agreed"), [("2025-03-26", "2025-03-26"), ("2025-11-25", "2025-11-25"), ("2031-01-01", "2025-11-25")]
)
async def test_initialize_agrees_on_a_revision(client: RawClient, wanted: str, agreed: str) -> None:
    """A known revision is accepted, and the newest with a handshake offered instead of an unknown one."""
    reply = await send(client, "initialize", {"protocolVersion": wanted, "capabilities": {}})

    assert reply.json["result"]["protocolVersion"] == agreed
    assert reply.json["result"]["instructions"].count(". ") == 2
    assert "mcp-session-id" not in reply.headers


async def test_tools_are_listed_for_models(client: RawClient) -> None:
    """A tool has the docstring, a schema without references, and annotations with which agents need no permission."""
    tools = {tool["name"]: tool for tool in (await send(client, "tools/list")).json["result"]["tools"]}

    tool = tools["run_errands"]
    query = tools["count_shops"]
    assert (tool["title"], query["title"]) == ("Run errands", "Count shops")
    assert tool["description"] == "Fetch things from a shop.\n\nCall it when something is missing."
    assert tool["_meta"] == {"anthropic/alwaysLoad": True}
    assert tool["annotations"] == {
        "readOnlyHint": False, "destructiveHint": False, "idempotentHint": True, "openWorldHint": False
    }  # fmt: skip
    assert query["annotations"]["readOnlyHint"]
    schema = tool["inputSchema"]
    assert schema["properties"]["errands"]["items"]["properties"]["text"]["maxLength"] == 20
    assert schema["properties"]["shop"] == {"type": "string"}
    assert (schema["type"], schema["required"], "$" in json.dumps(schema)) == ("object", ["errands"], False)


async def test_a_tool_returns_data_and_text(client: RawClient) -> None:
    """A result has structured content and the text of its type; a single value is wrapped in an object."""
    result = await call(client, MILK)
    count = (await send(client, "tools/call", {"name": "count_shops", "arguments": None})).json["result"]

    assert result["content"] == [{"type": "text", "text": "Fetched milk."}]
    assert (result["structuredContent"]["things"], "isError" in result) == (["milk"], False)
    assert count == {"content": [{"type": "text", "text": "2"}], "structuredContent": {"result": 2}}


async def test_errors_reach_the_model(client: RawClient) -> None:
    """A refused call is a result that names the problem and what to do."""
    wrong = await call(client, {"errands": [{"txt": "milk"}]})
    closed = await call(client, MILK | {"shop": "closed"})

    assert (wrong["isError"], closed["isError"]) == (True, True)
    assert wrong["content"][0]["text"] == (
        "The arguments are not valid: errands[0].txt unknown field `txt` (did you mean text?); errands[0].text is "
        "required. Correct them and call the tool again."
    )
    assert closed["content"][0]["text"] == "The shop is closed; go to another one."


async def test_an_unknown_tool_is_a_protocol_error(client: RawClient) -> None:
    """A call of a tool that does not exist, or of a command that is no tool, fails with the nearest name."""
    near = (await send(client, "tools/call", {"name": "run_errand"})).json["error"]
    command = (await send(client, "tools/call", {"name": "create"})).json["error"]

    assert (near["code"], near["data"]["nearest"]) == (-32602, "run_errands")
    assert command["code"] == -32602


async def test_the_session_calls_the_tool(client: RawClient) -> None:
    """A call belongs to the instance of the session that Codex names in `_meta`, or our stdio server in headers."""
    from_codex = await call(client, MILK, {"sessionId": "s-1", "threadId": "s-1", "callId": "call-1"})
    subagent = await call(client, MILK, {"sessionId": "s-1", "threadId": "s-2"})
    in_headers = await call(client, MILK, headers={"ClaudeBench-Session": "s-1"})
    hostile = await call(client, MILK, {"sessionId": ["s-1"], "threadId": "x" * 9999})

    names = [each["structuredContent"]["instance"] for each in (from_codex, subagent, in_headers, hostile)]
    assert names[0] == names[2] != names[1]
    assert (all(names[:3]), names[3]) == (True, "")


@pytest.mark.parametrize(
    ("headers", "meta", "code"),
    [
        (routing("tools/list"), {}, -32602),
        ({}, STATELESS, -32020),
        (routing("tools/call"), STATELESS, -32020),
        (routing("tools/list") | {"MCP-Protocol-Version": "2031-01-01"}, STATELESS | {VERSION: "2031-01-01"}, -32022),
    ],
    ids=["no _meta", "no headers", "another method", "a newer revision"],
)
async def test_stateless_requests_are_checked(
    client: RawClient, headers: dict[str, str], meta: dict[str, Any], code: int
) -> None:
    """A request of revision 2026-07-28 needs its fields in `_meta` and the same values in headers."""
    reply = await send(client, "tools/list", {"_meta": meta}, headers)

    assert (reply.status, reply.json["error"]["code"], reply.json["id"]) == (400, code, 1)
    if code == -32022:
        assert reply.json["error"]["data"]["supported"] == ["2026-07-28"]


async def test_a_call_repeats_the_name_in_a_header(client: RawClient) -> None:
    """The header Mcp-Name must be the name of the called tool."""
    params = {"name": "count_shops", "_meta": STATELESS}
    right = await send(client, "tools/call", params, routing("tools/call", "count_shops"))
    wrong = await send(client, "tools/call", params, routing("tools/call", "run_errands"))

    assert (right.status, wrong.status, wrong.json["error"]["code"]) == (200, 400, -32020)


async def test_only_post_is_allowed(client: RawClient) -> None:
    """There is no stream to open and no session to delete."""
    for method in ("GET", "DELETE"):
        reply = await client.request(method, "/mcp", b"", {})
        assert (reply.status, reply.headers["allow"]) == (405, "POST")


@pytest.mark.parametrize("body", [b"{", b"[]", b'{"jsonrpc":"2.0","id":1,"method":5}', b'{"id":1}', b"\xff"])
async def test_malformed_messages(client: RawClient, body: bytes) -> None:
    """A malformed message gets a 400 with a JSON-RPC error."""
    reply = await client.post("/mcp", body)

    assert (reply.status, reply.json["error"]["code"] in {-32700, -32600}) == (400, True)


async def test_two_tools_of_one_name() -> None:
    """Two commands cannot be tools of the same name."""

    async def greet(request: Node) -> int:
        return len(request.nodes)

    tools = [handler(name, transports=frozenset({"mcp"}))(greet) for name in ("a.greet", "b.greet")]
    with pytest.raises(SettingsError, match=r"b\.greet and a\.greet are both the MCP tool greet"):
        HandlerRegistry(tools, {})


async def test_a_request_that_contains_itself() -> None:
    """A recursive request type is rejected, because its schema needs references."""
    with pytest.raises(TypeError, match="Node contains itself"):
        input_schema(Node)
