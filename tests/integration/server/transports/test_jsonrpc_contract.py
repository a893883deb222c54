"""The JSON-RPC contract of the 2025 server: every implemented method follows it, and the missing ones are listed."""

from __future__ import annotations

import json
from datetime import datetime
from pathlib import Path
from typing import TYPE_CHECKING, Any
from uuid import uuid4

import pytest
import pytest_asyncio
from jsonschema import Draft7Validator  # type: ignore[import-untyped]

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from claudebench.testing import RawClient, Server

pytestmark = pytest.mark.asyncio(loop_scope="module")

CONTRACT_FILE = Path(__file__).parents[3] / "fixtures" / "contract.json"
NOT_IMPLEMENTED = {"mcp.tool.execute", "mcp.tool.list"}
STEPS: list[tuple[str, dict[str, Any]]] = [
    ("system.health", {}),
    ("system.register", {"id": "worker-1", "roles": ["worker", "observer"]}),
    ("task.create", {"text": "Write the parser", "priority": 75}),
    ("task.update", {"id": "t-1", "updates": {"text": "Write the lexer", "priority": 0, "metadata": {"a": 1}}}),
    ("task.update", {"id": "t-1", "updates": {}}),
    ("task.assign", {"taskId": "t-1", "instanceId": "worker-1"}),
    ("task.complete", {"id": "t-1", "result": {"ok": True}}),
    ("system.heartbeat", {"instanceId": "worker-1"}),
    ("hook.pre_tool", {"tool": "Bash", "params": {"command": "ls -la"}}),
    ("hook.pre_tool", {"tool": "Bash", "params": {"command": "rm -rf /"}}),
    ("hook.pre_tool", {"tool": "Bash", "params": {"command": "sudo make"}}),
    ("hook.post_tool", {"tool": "Bash", "result": {"stdout": "ok"}}),
    ("hook.post_tool", {"tool": "Read", "result": None}),
    ("hook.user_prompt", {"prompt": "Build it", "context": {"userId": "u", "sessionId": "s"}}),
    ("hook.todo_write", {"todos": [{"content": "Do it", "status": "pending", "activeForm": "Doing it"}]}),
    ("hook.todo_write", {"todos": []}),
    ("system.get_state", {}),
    ("system.metrics", {}),
]

Contract = dict[str, Any]


@pytest.fixture(scope="module")
def server(shared: Server) -> Server:
    """The server that several test modules share."""
    return shared


@pytest_asyncio.fixture(loop_scope="module")
async def client(server: Server) -> AsyncIterator[RawClient]:
    """A client in its own workspace, whose first task is t-1."""
    async with server.client(workspace=uuid4().hex) as connected:
        yield connected


@pytest.fixture
def contract() -> Contract:
    """The contract, with a request schema and a response schema for each method."""
    document = json.loads(CONTRACT_FILE.read_text())
    schemas = {name: expand(name, **method) for name, method in document["methods"].items()}
    return {"definitions": document["definitions"], "events": schemas}


def expand(method: str, params: object = None, result: object = None) -> Contract:
    """Return the request and response schemas of a method."""
    request = {"method": {"const": method}} | ({"params": params} if params else {})
    schemas = {"request": {"allOf": [{"$ref": "#/definitions/jsonrpcRequest"}], "properties": request}}
    if result:
        response = {"allOf": [{"$ref": "#/definitions/jsonrpcResponse"}], "properties": {"result": result}}
        schemas["response"] = response
    return schemas


def validate(contract: Contract, method: str, part: str, message: object) -> None:
    """Validate a message against its schema in the contract."""
    schema = contract["events"][method].get(part)
    if schema:
        Draft7Validator.check_schema(schema)
        Draft7Validator({**schema, "definitions": contract["definitions"]}).validate(message)


async def call(client: RawClient, contract: Contract, method: str, params: dict[str, Any]) -> Any:
    """Send a request and return the reply, both validated against the contract."""
    metadata = {"sessionId": "s-1", "correlationId": "c-1", "timestamp": 1_732_392_000_000}
    message = {"jsonrpc": "2.0", "id": uuid4().hex, "method": method, "params": params, "metadata": metadata}
    validate(contract, method, "request", message)
    reply = await client.rpc(message)
    validate(contract, method, "response", reply)
    Draft7Validator({**contract["definitions"]["jsonrpcResponse"]}).validate(reply)
    assert reply["id"] == message["id"]
    return reply


async def test_implemented_methods_follow_the_contract(client: RawClient, contract: Contract) -> None:
    """Every implemented method accepts requests of the contract and returns results of the contract."""
    for method, params in STEPS:
        reply = await call(client, contract, method, params)
        assert "result" in reply, (method, params, reply)


async def test_every_contract_method_is_covered(contract: Contract) -> None:
    """Each method of the contract is called above or listed as not implemented."""
    assert {method for method, _ in STEPS} | NOT_IMPLEMENTED == set(contract["events"])


@pytest.mark.parametrize(
    ("method", "params"),
    [
        ("mcp.tool.execute", {"tool": "task__create", "params": {}}),
        ("mcp.tool.list", {}),
    ],
)
async def test_missing_methods_return_unknown_command(
    client: RawClient, contract: Contract, method: str, params: dict[str, Any]
) -> None:
    """A method that is not implemented yet returns -32601."""
    reply = await call(client, contract, method, params)

    assert reply["error"]["code"] == -32601


async def test_assigned_task_is_completed_without_a_claim(client: RawClient, contract: Contract) -> None:
    """A task that was assigned and completed by id is completed and keeps its result."""
    await call(client, contract, "system.register", {"id": "worker-1", "roles": []})
    created = (await call(client, contract, "task.create", {"text": "a"}))["result"]
    assigned = (await call(client, contract, "task.assign", {"taskId": "t-1", "instanceId": "worker-1"}))["result"]
    completed = (await call(client, contract, "task.complete", {"id": "t-1", "result": 0}))["result"]

    task = await client.call("task.get", id=created["id"])
    assert (created["status"], created["priority"]) == ("pending", 50)
    assert (assigned["taskId"], assigned["instanceId"]) == ("t-1", "worker-1")
    assert (completed["status"], task["status"], task["result"]) == ("completed", "completed", 0)


async def test_times_are_in_utc(client: RawClient) -> None:
    """Every time in a reply is in ISO 8601 and ends in Z."""
    await client.call("system.register", instanceId="w", roles=[])
    task = await client.call("task.create", text="a")
    assigned = await client.call("task.assign", taskId="t-1", instanceId="w")
    completed = await client.call("task.complete", id="t-1")
    (event, *_) = (await client.call("system.get_state"))["recentEvents"]

    times = [task["createdAt"], task["updatedAt"], assigned["assignedAt"], completed["completedAt"], event["time"]]
    assert all(time.endswith("Z") and datetime.fromisoformat(time).tzinfo for time in times)


async def test_guard_decisions_follow_the_contract(client: RawClient, contract: Contract) -> None:
    """The guard returns a reason with a denial and the complete parameters with a rewrite."""
    answers = [
        (await call(client, contract, "hook.pre_tool", {"tool": "Bash", "params": params}))["result"]
        for params in ({"command": "ls"}, {"command": "rm -rf /"}, {"command": "sudo ls -l", "timeout": 5})
    ]

    assert [answer["allow"] for answer in answers] == [True, False, True]
    assert "reason" not in answers[0]
    assert "delete" in answers[1]["reason"]
    assert answers[2]["modified"] == {"command": "ls -l", "timeout": 5}
