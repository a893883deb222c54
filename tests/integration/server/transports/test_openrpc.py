"""The OpenRPC document is valid and complete, and the server returns what its examples show."""

from __future__ import annotations

import json
import re
from itertools import cycle
from pathlib import Path
from typing import TYPE_CHECKING, Any
from uuid import uuid4

import pytest
import pytest_asyncio
from jsonschema import Draft7Validator, Draft202012Validator  # type: ignore[import-untyped]
from referencing import Registry
from referencing.jsonschema import DRAFT7
from tests.scripts.server_load import store_of
from tests.support.numbers import restart_numbers
from tests.support.tables import for_each_row

from claudebench.core.log.cursors import Cursors
from claudebench.core.store.keys import KEYS, prefix
from claudebench.errors import API_ERRORS, ClaudeBenchError, TimedOut
from claudebench.server.app import COMMAND_DOCS, COMMANDS
from claudebench.testing import RawClient, Server, eventually, serve

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterator

    from claudebench.core.rpc.command import CommandSpec
    from claudebench.core.rpc.command_docs import Example

pytestmark = pytest.mark.asyncio(loop_scope="module")

FIXTURES = Path(__file__).parents[3] / "fixtures"
JSON_SCHEMA = "https://meta.json-schema.tools"
TOKEN = "a-token-of-at-least-sixteen"
WITHOUT_EXAMPLE = {"command.list", "rpc.discover"}  # they return the whole document
WITHOUT_EXAMPLE |= {"undo.plan", "undo.apply", "undo.diff", "undo.status"}  # they depend on the disk of the server
VARIES = {
    "today",
    "createdAt", "updatedAt", "startedAt", "assignedAt", "completedAt", "leaseUntil", "runAt", "deadline", "time",
    "payload",
    "rulesVersion", "recorded", "reason", "services", "durability", "version", "memoryUsage", "commands", "scripts",
    "averageLatency", "database", "position", "logEnd", "term", "recordBehindMs",
    "mac", "key", "at", "detail", "workspace", "participants", "share", "tookMs", "secret", "formerSecretUntil",
    "behind", "behindMs", "nextRun", "upcoming", "scheduledFor", "sockets", "deliveries", "waitingMs", "workspaces",
    "ageMs", "leaseMs", "expiresInMs", "leader",
    "servers", "endedAt", "begin", "end", "traceparent", "spans", "traces", "token",
}  # fmt: skip
COUNTS = {"webhooks", "subscribers", "waiting"}  # of all workspaces
CHANGE_ID = re.compile(r"[0-9a-f]{12}")  # a hash of the time at which the task was created
POSITION = re.compile(r"\d{13}-\d+")
EXAMPLES = [(name, example) for name, docs in COMMAND_DOCS.items() for example in docs.examples]


@pytest.fixture(scope="module")
def server(shared: Server) -> Server:
    """The server that the tests of this file share."""
    return shared


@pytest_asyncio.fixture(loop_scope="module")
async def client(server: Server) -> AsyncIterator[RawClient]:
    """A client in its own workspace, whose first task is t-1."""
    async with server.client(workspace=uuid4().hex) as connected:
        yield connected


@pytest_asyncio.fixture(loop_scope="module", scope="module")
async def document(server: Server) -> dict[str, Any]:
    """The OpenRPC document of the server."""
    async with server.client() as client:
        found: dict[str, Any] = (await client.get("/openrpc.json")).json
    return found


def method(document: dict[str, Any], name: str) -> dict[str, Any]:
    """Return a method by its name."""
    (found,) = (each for each in document["methods"] if each["name"] == name)
    return dict(found)


def validator(document: dict[str, Any], schema: dict[str, Any]) -> Draft202012Validator:
    """Return a validator for a schema of the document."""
    return Draft202012Validator(schema | {"components": document["components"]})


def openrpc_validator() -> Draft7Validator:
    """Return a validator for OpenRPC documents that resolves the JSON Schema meta-schema locally."""
    meta, inner = (json.loads((FIXTURES / name).read_text()) for name in ("openrpc.json", "json_schema.json"))
    schemas = [(uri, DRAFT7.create_resource(inner)) for uri in (JSON_SCHEMA, f"{JSON_SCHEMA}/")]
    return Draft7Validator(meta, registry=Registry().with_resources(schemas))


def normalise(value: Any) -> Any:
    """Return a value with placeholders for the parts that differ between runs."""
    if isinstance(value, dict):
        varying = {name for name, each in value.items() if name in VARIES or (name in COUNTS and isinstance(each, int))}
        return {name: "varies" if name in varying else normalise(each) for name, each in value.items()}
    if isinstance(value, list):
        return [normalise(each) for each in value]
    if isinstance(value, str) and CHANGE_ID.fullmatch(value):
        return "change id"
    if isinstance(value, str) and "/pull/t-" in value:  # a series or a branch, which ends with a part of a change id
        return value.rpartition("-")[0]
    return "position" if isinstance(value, str) and POSITION.fullmatch(value) else value


async def test_the_document_is_valid(document: dict[str, Any]) -> None:
    """The document follows the meta-schema of OpenRPC 1.3."""
    assert document["openrpc"].startswith("1.3.")
    assert [each.message for each in openrpc_validator().iter_errors(document)] == []


async def test_invalid_document_is_detected(document: dict[str, Any]) -> None:
    """The meta-schema rejects a method without params and an invalid schema."""
    first, *others = document["methods"]
    wrong = ({"name": first["name"]}, first | {"result": {"name": "result", "schema": {"type": 5}}})

    for each in wrong:
        assert not openrpc_validator().is_valid(document | {"methods": [each, *others]})


async def test_references_resolve(document: dict[str, Any]) -> None:
    """Each `$ref` resolves, and each schema is valid."""
    for ref in references(document):
        found: Any = document
        for part in ref.removeprefix("#/").split("/"):
            found = found[part]
    for each in document["methods"]:
        for schema in (each["result"]["schema"], *(param["schema"] for param in each["params"])):
            Draft202012Validator.check_schema(schema)
    for schema in document["components"]["schemas"].values():
        Draft202012Validator.check_schema(schema)


def references(value: Any) -> Iterator[str]:
    """Yield every reference in a JSON value."""
    if isinstance(value, dict):
        if isinstance(value.get("$ref"), str):
            yield value["$ref"]
        for each in value.values():
            yield from references(each)
    elif isinstance(value, list):
        for each in value:
            yield from references(each)


async def test_every_command_is_described(document: dict[str, Any]) -> None:
    """The document lists each command once, sorted by name."""
    assert [each["name"] for each in document["methods"]] == sorted(command.name for command in COMMANDS)


@for_each_row("command", COMMANDS)
async def test_method_matches_its_declaration(document: dict[str, Any], command: CommandSpec) -> None:
    """The labels, transports, path and parameters of a method match the declaration of its command."""
    found = method(document, command.name)

    assert found["summary"] == command.summary
    assert {each["name"] for each in found["tags"]} == {
        f"pattern:{command.pattern}", f"consistency:{command.consistency}"
    }  # fmt: skip
    assert found["x-claudebench"] == {
        "pattern": command.pattern,
        "consistency": command.consistency,
        "changes": command.changes,
        "idempotent": command.idempotent or not command.changes,
        "right": command.right,
        "transports": sorted(command.transports),
        "http": "/" + command.name.replace(".", "/"),
    }
    assert {each["name"] for each in found["params"]} == set(command.input.__struct_encode_fields__)
    required = [each["required"] for each in found["params"]]
    assert (found["paramStructure"], required) == ("by-name", sorted(required, reverse=True))


async def test_fields_are_in_camel_case(document: dict[str, Any]) -> None:
    """No field of a request or reply has an underscore in its name."""
    schemas = document["components"]["schemas"]

    assert [
        (name, field) for name, each in schemas.items() for field in each.get("properties", ()) if "_" in field
    ] == []


async def test_errors_have_their_codes(document: dict[str, Any]) -> None:
    """Each error has the code of its class, and every method lists the error for invalid parameters."""
    errors = document["components"]["errors"]

    assert {name: each["code"] for name, each in errors.items()} == {each.__name__: each.code for each in API_ERRORS}
    assert all(-32602 in codes(document, each["name"]) for each in document["methods"])
    assert (-32011 in codes(document, "task.get"), -32011 in codes(document, "task.create")) == (False, True)


def codes(document: dict[str, Any], name: str) -> set[int]:
    """Return the error codes of a method."""
    errors = document["components"]["errors"]
    return {errors[each["$ref"].rpartition("/")[2]]["code"] for each in method(document, name)["errors"]}


REFUSALS: list[tuple[str, dict[str, Any], int]] = [
    ("task.create", {"text": "a", "dependsOn": ["t-99"]}, -32010),
    ("task.get", {"id": "t-99"}, -32010),
    ("task.list", {"limit": 0}, -32602),
    ("task.assign", {"taskId": "t-2", "instanceId": "nobody"}, -32010),
    ("task.assign", {"taskId": "t-2", "instanceId": "w"}, -32013),
    ("task.assign", {"taskId": "t-1", "instanceId": "w"}, -32011),
    ("task.unassign", {"id": "t-2"}, -32011),
    ("task.claim", {"instanceId": "nobody"}, -32010),
    ("task.renew", {"id": "t-1", "instanceId": "w", "epoch": 9}, -32012),
    ("task.complete", {"id": "t-2"}, -32011),
    ("task.complete", {"id": "t-1", "instanceId": "other"}, -32012),
    ("task.fail", {"id": "t-1", "epoch": 9}, -32012),
    ("task.release", {"id": "t-1", "epoch": 9}, -32012),
    ("task.update", {"id": "t-1", "updates": {"status": "completed"}, "epoch": 9}, -32012),
    ("task.update", {"id": "t-99", "updates": {"priority": 1}}, -32010),
    ("task.retry", {"id": "t-3"}, -32002),
    ("task.retry", {"id": "t-2"}, -32011),
    ("task.delete", {"id": "t-1"}, -32011),
    ("task.delete", {"id": "t-99"}, -32010),
]


@pytest.mark.parametrize(("name", "params", "code"), REFUSALS, ids=[f"{each[0]} {each[2]}" for each in REFUSALS])
async def test_returned_error_is_documented(
    client: RawClient, document: dict[str, Any], name: str, params: dict[str, Any], code: int
) -> None:
    """A method lists every error code that its command returns."""
    await client.call("system.register", instanceId="w", roles=[], capacity=1)
    await client.call("task.create", text="held", priority=90)
    await client.call("task.create", text="free", priority=10)
    await client.call("task.create", text="dead", maxAttempts=1, priority=100)
    await client.call("task.claim", instanceId="w")
    await client.call("task.fail", id="t-3", retryable=True)
    await client.call("task.claim", instanceId="w")
    with pytest.raises(ClaudeBenchError) as caught:
        await client.call(name, **params)

    assert caught.value.code == code
    assert code in codes(document, name)


async def test_every_command_has_an_example(document: dict[str, Any]) -> None:
    """Every command has an example, except those that return the document itself or describe the disk."""
    shown = {each["name"] for each in document["methods"] if each["examples"]}

    assert shown == {command.name for command in COMMANDS} - WITHOUT_EXAMPLE
    assert COMMAND_DOCS.keys() <= {command.name for command in COMMANDS}


@for_each_row(("name", "example"), EXAMPLES)
async def test_example_matches_the_schemas(document: dict[str, Any], name: str, example: Example) -> None:
    """The parameters and the result of each example match the schemas of its method."""
    found = method(document, name)
    (shown,) = (each for each in found["examples"] if each["name"] == example.name)
    schemas = {each["name"]: each["schema"] for each in found["params"]}

    assert {each["name"]: each["value"] for each in shown["params"]} == example.params
    for each in shown["params"]:
        validator(document, schemas[each["name"]]).validate(each["value"])
    assert {each["name"] for each in found["params"] if each["required"]} <= example.params.keys()
    validator(document, found["result"]["schema"]).validate(shown["result"]["value"])


def needs_operator_token(document: dict[str, Any], name: str) -> bool:
    """Whether a command needs the operator token."""
    return method(document, name)["x-claudebench"]["right"] not in {"read", "work"}


@for_each_row(
    ("name", "example", "transport"), [(*each, transport) for each, transport in zip(EXAMPLES, cycle(["rpc", "http"]))]
)
async def test_example_matches_the_reply(
    server: Server, document: dict[str, Any], name: str, example: Example, transport: str
) -> None:
    """The server returns the result of each example over JSON-RPC or HTTP, except for values that vary."""
    restart_numbers(server)
    async with server.client(workspace=uuid4().hex) as client:
        result = await run_example(server, client, document, name, example, transport)
    async with server.client(token=server.operator_token) as operator:  # later events would name the machine
        for member in (await operator.call("member.list"))["members"]:
            await operator.call("member.remove", name=member["name"])
    if name == "system.health":
        result.pop("backlog", None)  # of the workspaces of other tests, once their tasks have waited for minutes

    assert normalise(result) == normalise(example.result)
    validator(document, method(document, name)["result"]["schema"]).validate(result)


async def is_recorded(client: RawClient) -> bool:
    """Whether the SQL record has the last change of a client. `task.list` is not audited, so it changes no result."""
    try:
        await client.call("task.list", archived=True, after=client.position)
    except TimedOut:
        return False
    return True


async def run_example(  # noqa: PLR0917 - what an example needs
    server: Server, client: RawClient, document: dict[str, Any], name: str, example: Example, transport: str
) -> Any:
    """Return the result of an example in the empty workspace of a client."""
    for given, params in example.given:
        client.token = server.operator_token if needs_operator_token(document, given) else ""
        await client.call(given, {"traceparent": example.traceparent}, **params)
    if name.startswith("audit.") or "timeoutMs" in example.params:
        await eventually(lambda: is_recorded(client))
    if name.startswith("audit."):  # the head is saved after the rows
        head = prefix(client.path.split("/")[2]) + KEYS["audit"].tail
        async with store_of(server) as connection:
            await eventually(lambda: connection.command("EXISTS", head))
    if name == "event.group.drop":  # no command creates a group
        async with store_of(server) as connection:
            await Cursors(connection).register(client.path.split("/")[2], example.params["group"])
    client.token = server.operator_token if needs_operator_token(document, name) else ""
    if transport == "rpc":
        result = await client.call(name, {"instanceId": example.instance}, **example.params)
    else:
        path = client.path.removesuffix("/rpc") + method(document, name)["x-claudebench"]["http"]
        headers = {"Claudebench-Instance": example.instance} if example.instance else {}
        result = (await client.post(path, json.dumps(example.params).encode(), headers)).json
    if name == "delivery.pause":  # which affects all workspaces
        await client.call("delivery.resume")
    if name in {"budget.set", "budget.raise"}:
        await client.call("budget.set", task="none")
    if name in {"agent.halt", "agent.list_halts"}:
        client.token = server.operator_token
        await client.call("agent.resume")
    return result


async def test_rpc_discover_returns_the_document(client: RawClient, document: dict[str, Any]) -> None:
    """In every workspace, rpc.discover returns the document and has no parameters."""
    (described,) = (each for each in document["methods"] if each["name"] == "rpc.discover")

    assert await client.call("rpc.discover") == document
    assert (await client.get(client.path.removesuffix("rpc") + "openrpc.json")).json == document
    assert described["params"] == []
    validator(document, described["result"]["schema"]).validate(document)


async def test_matching_etag_returns_304(client: RawClient) -> None:
    """A request with the current ETag returns 304 without a body."""
    first = await client.get("/openrpc.json")
    tag = first.headers["etag"]

    assert (first.status, first.headers["content-type"]) == (200, "application/json")
    assert first.headers["cache-control"] == "no-cache"
    for given in (tag, f"W/{tag}", f'"other", {tag}', "*"):
        again = await client.get("/openrpc.json", {"If-None-Match": given})
        assert (again.status, again.body, again.headers["etag"]) == (304, b"", tag)
        assert "content-length" not in again.headers
    for given in ('"other"', tag.strip('"'), ""):
        assert (await client.get("/openrpc.json", {"If-None-Match": given})).json == first.json


async def test_document_needs_the_token(tmp_path: Path) -> None:
    """A server with a token returns its document only with that token, and the document contains no token."""
    async with serve(tmp_path / "data", env={"CLAUDEBENCH_TOKEN": TOKEN}) as running:
        async with running.client() as anonymous:
            assert (await anonymous.get("/openrpc.json")).status == 401
        async with running.client(token=TOKEN) as authorised:
            answer = await authorised.get("/openrpc.json")

    assert answer.status == 200
    assert not [text for text in (TOKEN, running.operator_token) if text in answer.body.decode()]
