"""JSON-RPC 2.0 at `POST /rpc`: requests, notifications, batches, ids, metadata, positions."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any
from uuid import uuid4

import pytest
import pytest_asyncio
from tests.support.tables import for_each_row

from claudebench.core.rpc.stages import STAGED_CALLS_MIN
from claudebench.testing import eventually

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from claudebench.testing import RawClient, Server
    from claudebench.testing.client import RawResponse

pytestmark = pytest.mark.asyncio(loop_scope="module")

TRACE = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"


@pytest.fixture(scope="module")
def server(shared: Server) -> Server:
    """The server that several test modules share."""
    return shared


@pytest_asyncio.fixture(loop_scope="module")
async def client(server: Server) -> AsyncIterator[RawClient]:
    """A client in its own workspace, whose first task is t-1."""
    async with server.client(workspace=uuid4().hex) as connected:
        yield connected


def request(method: str, id_: object = 1, /, **params: object) -> dict[str, Any]:
    """Return a JSON-RPC request."""
    return {"jsonrpc": "2.0", "id": id_, "method": method, "params": params}


def notification(method: str, /, **params: object) -> dict[str, Any]:
    """Return a JSON-RPC notification."""
    return {"jsonrpc": "2.0", "method": method, "params": params}


async def post(client: RawClient, body: object) -> RawResponse:
    """POST a value as JSON to the client's workspace."""
    return await client.post(client.path, json.dumps(body).encode())


async def test_result_shape(client: RawClient) -> None:
    """A result has jsonrpc, result and id; only a change adds metadata."""
    changed = await post(client, request("task.create", 7, text="a"))
    read = await post(client, request("task.get", 8, id="t-1"))

    assert set(changed.json) == {"jsonrpc", "result", "id", "metadata"}
    assert set(read.json) == {"jsonrpc", "result", "id"}
    assert (changed.json["jsonrpc"], changed.json["id"], read.json["id"]) == ("2.0", 7, 8)
    assert changed.headers["content-type"] == "application/json"


async def test_error_shape(client: RawClient) -> None:
    """An error reply has jsonrpc, error and id; the error has a code, a message and data with the outcome."""
    answer = await post(client, request("task.get", 8, id="t-1"))

    assert set(answer.json) == {"jsonrpc", "error", "id"}
    assert set(answer.json["error"]) == {"code", "message", "data"}
    assert answer.json["error"]["data"]["outcome"] == "not_done"


@for_each_row("id_", ["a", "", "ü\n", 0, -1, 7, 2**53, 2**70, 1.5, None])
async def test_id_is_echoed(client: RawClient, id_: object) -> None:
    """Results and errors echo the id of the request exactly."""
    done = await client.rpc(request("system.health", id_))
    refused = await client.rpc(request("task.get", id_, id="t-1"))

    assert (done["id"], refused["id"]) == (id_, id_)
    assert (type(done["id"]), "result" in done, "error" in refused) == (type(id_), True, True)


async def test_invalid_request_keeps_a_readable_id(client: RawClient) -> None:
    """An invalid request is refused under its own id, or under null if its id is unreadable."""
    assert (await client.rpc({"id": "mine", "method": "system.health"}))["id"] == "mine"
    assert (await client.rpc({"id": [1], "method": "system.health"}))["id"] is None


@pytest.mark.parametrize("method", ["system.health", "system.get_state", "task.count"])
async def test_params_may_be_absent(client: RawClient, method: str) -> None:
    """A command without required parameters runs without params."""
    assert "result" in await client.rpc({"jsonrpc": "2.0", "id": 1, "method": method})


async def test_notification_returns_204(client: RawClient) -> None:
    """A notification is applied and returns 204 with an empty body."""
    answer = await post(client, notification("task.create", text="quiet"))

    assert (answer.status, answer.body) == (204, b"")
    assert (await client.call("task.get", id="t-1"))["text"] == "quiet"


async def test_batch_of_notifications_returns_204(client: RawClient) -> None:
    """A batch of notifications is applied in order and returns 204."""
    answer = await post(client, [notification("task.create", text=f"n{at}") for at in range(5)])

    assert (answer.status, answer.body) == (204, b"")
    assert [(await client.call("task.get", id=f"t-{at + 1}"))["text"] for at in range(5)] == [
        f"n{at}" for at in range(5)
    ]


async def test_batch_runs_in_order(client: RawClient) -> None:
    """Each call of a batch sees the changes of the calls before it."""
    answer = await post(
        client,
        [
            request("system.register", "register", instanceId="w", roles=["worker"]),
            notification("task.create", text="first"),
            request("task.create", "create", text="second"),
            request("task.claim", "claim", instanceId="w", maxTasks=2),
            request("task.complete", "complete", id="t-1", instanceId="w", epoch=1),
            request("task.list", "list", status="in_progress"),
        ],
    )

    replies = {reply["id"]: reply.get("result") for reply in answer.json}
    assert set(replies) == {"register", "create", "claim", "complete", "list"}
    assert replies["create"]["id"] == "t-2"
    assert [task["id"] for task in replies["claim"]["tasks"]] == ["t-1", "t-2"]
    assert replies["complete"]["status"] == "completed"
    assert [task["id"] for task in replies["list"]["tasks"]] == ["t-2"]


async def test_invalid_call_does_not_stop_a_batch(client: RawClient) -> None:
    """An invalid call in a batch returns its error, and the other calls run."""
    bad = [5, request("task.craete", "unknown"), request("task.create", "bad", text=""), notification("nothing")]

    answer = await post(client, [request("task.create", "a", text="a"), *bad, request("task.create", "b", text="b")])

    codes = {reply["id"]: reply.get("error", {}).get("code") for reply in answer.json}
    assert codes == {"a": None, None: -32600, "unknown": -32601, "bad": -32602, "b": None}
    assert (await client.call("task.count"))["pending"] == 2


async def test_batch_of_a_thousand_runs_in_order(client: RawClient) -> None:
    """A batch of 1,000 creates returns tasks numbered in the order of the array."""
    answer = await post(client, [request("task.create", at, text=f"n{at}") for at in range(1000)])

    created = {reply["id"]: reply["result"] for reply in answer.json}
    assert [created[at]["id"] for at in range(1000)] == [f"t-{at + 1}" for at in range(1000)]
    assert [created[at]["text"] for at in (0, 499, 999)] == ["n0", "n499", "n999"]


async def test_a_large_batch_records_tool_calls_in_order(client: RawClient) -> None:
    """In a batch that runs in stages, a decision is still recorded before the end of its tool call."""
    before = request("hook.pre_tool", 1, tool="Bash", params="ls")
    after = request("hook.post_tool", 2, tool="Bash", result="")
    expected = ["hook.decided", "hook.tool_used"] * STAGED_CALLS_MIN

    async def is_in_order() -> bool:
        start = (await post(client, request("task.create", 0, text="start"))).json["metadata"]["position"]
        await client.rpc([before, after] * STAGED_CALLS_MIN)
        events = (await client.call("event.list", after=start))["events"]
        return [event["type"] for event in events] == expected

    await eventually(is_in_order)  # a decision that has to read the rules files is overtaken in any batch


async def test_a_batch_has_at_most_50_tool_calls(client: RawClient) -> None:
    """Further `hook.pre_tool` calls of a batch are refused without being checked; other commands still run."""
    call = {"jsonrpc": "2.0", "id": 1, "method": "hook.pre_tool", "params": {"tool": "Bash", "params": "ls"}}
    create = {"jsonrpc": "2.0", "id": 2, "method": "task.create", "params": {"text": "last"}}

    *replies, last = await client.rpc([*[call] * 52, create])

    assert all(reply["result"]["allow"] for reply in replies[:50])
    assert [reply["error"]["data"]["reason"] for reply in replies[50:]] == ["batch", "batch"]
    assert "50 calls of hook.pre_tool" in replies[50]["error"]["message"]
    assert last["result"]["text"] == "last"


async def test_batch_of_one_returns_an_array(client: RawClient) -> None:
    """A batch of one request returns an array with one reply."""
    assert [reply["id"] for reply in await client.rpc([request("system.health", 3)])] == [3]


async def test_position_is_in_reply_and_header(client: RawClient) -> None:
    """The metadata and the ClaudeBench-Position header of a change contain the id of its event."""
    answer = await post(client, request("task.create", text="a"))

    position = answer.json["metadata"]["position"]
    state = await client.call("system.get_state")
    assert answer.headers["claudebench-position"] == position == state["recentEvents"][0]["id"]
    assert state["recentEvents"][0]["type"] == "task.created"


async def test_each_reply_of_a_batch_has_its_own_position(client: RawClient) -> None:
    """The positions of a batch increase in the order of its changes."""
    answer = await post(client, [request("task.create", at, text="a") for at in range(3)])

    positions = [reply["metadata"]["position"] for reply in sorted(answer.json, key=lambda reply: int(reply["id"]))]
    halves = [tuple(map(int, position.split("-"))) for position in positions]
    assert halves == sorted(set(halves))
    assert len(halves) == 3


async def test_unknown_metadata_is_ignored(client: RawClient) -> None:
    """Unknown fields of metadata are ignored."""
    metadata = {"eventType": "task.create", "timestamp": 1732392000000, "mine": {"deep": [1]}}

    assert "result" in await client.rpc(request("task.create", text="a") | {"metadata": metadata})


def trace_id(document: dict[str, Any]) -> str:
    """Return the trace of a task or an event."""
    return str(document["traceparent"])[3:35]


async def test_trace_and_correlation_are_stored(client: RawClient) -> None:
    """The task and its event keep the trace, correlation id, instance and session of the call."""
    metadata = {"traceparent": TRACE, "correlationId": "c-1", "instanceId": "agent-1", "sessionId": "s-1"}
    await client.call("task.create", metadata, text="a")

    task = await client.call("task.get", id="t-1")
    (event,) = (await client.call("system.get_state"))["recentEvents"]
    assert (trace_id(task), task["correlationId"]) == (TRACE[3:35], "c-1")
    assert (trace_id(event), event["correlationId"], event["actor"], event["sessionId"]) == (
        TRACE[3:35], "c-1", "agent-1", "s-1",
    )  # fmt: skip


async def test_workspaces_are_isolated(server: Server) -> None:
    """A task exists only in its own workspace."""
    async with server.client(workspace="left") as left, server.client(workspace="right") as right:
        await left.call("task.create", text="a")
        assert (await left.call("task.count"))["pending"] == 1
        assert (await right.call("task.count"))["pending"] == 0


async def refusals(client: RawClient) -> dict[str, Any]:
    """Trigger every refusal of the task store and return the errors by name."""
    await client.call("system.register", instanceId="w", roles=[])
    await client.call("task.create", text="a")
    await client.call("task.claim", instanceId="w")
    await client.call("task.create", text="free")
    requests = {
        "not found": request("task.get", id="t-9"),
        "unknown claimer": request("task.claim", instanceId="nobody"),
        "unknown assignee": request("task.assign", taskId="t-2", instanceId="nobody"),
        "conflict": request("task.complete", id="t-2"),
        "held": request("task.delete", id="t-1"),
        "stale": request("task.complete", id="t-1", instanceId="w", epoch=7),
        "unknown command": request("task.nothing"),
        "params": request("task.create"),
    }
    answers = {name: await post(client, each) for name, each in requests.items()}
    assert {answer.status for answer in answers.values()} == {200}
    return {name: answer.json["error"] for name, answer in answers.items()}


async def test_refusals_have_their_codes_and_status_200(client: RawClient) -> None:
    """Each refusal returns HTTP 200, its own error code and the outcome not_done."""
    errors = await refusals(client)

    assert {name: error["code"] for name, error in errors.items()} == {
        "not found": -32010,
        "unknown claimer": -32010,
        "unknown assignee": -32010,
        "conflict": -32011,
        "held": -32011,
        "stale": -32012,
        "unknown command": -32601,
        "params": -32602,
    }
    assert {error["data"]["outcome"] for error in errors.values()} == {"not_done"}
    assert errors["stale"]["data"]["current"] == 1


@pytest.mark.parametrize(
    ("path", "headers", "code"),
    [("/w/BAD/rpc", {}, -32602), ("/rpc", {"Authorization": "Bearer wrong"}, -32002)],
    ids=["illegal workspace", "wrong token"],
)
async def test_workspace_and_token_errors_have_status_200(
    client: RawClient, path: str, headers: dict[str, str], code: int
) -> None:
    """An illegal workspace or a wrong token returns a JSON-RPC error with HTTP 200."""
    answer = await client.post(path, json.dumps(request("system.health")).encode(), headers)

    assert answer.status == 200
    assert answer.json["error"]["code"] == code


async def test_one_socket_serves_many_requests(client: RawClient) -> None:
    """A connection stays open after results, errors, batches and notifications."""
    await post(client, request("system.health"))
    streams = client._streams

    for body in (request("nothing"), [request("system.health")], notification("nothing"), [], "x"):
        await post(client, body)

    assert streams is not None
    assert client._streams is streams
