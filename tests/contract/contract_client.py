"""A client that checks every reply against the contract of 2025."""

from __future__ import annotations

import json
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any

from jsonschema import Draft7Validator, Draft202012Validator  # type: ignore[import-untyped]

if TYPE_CHECKING:
    from claudebench.testing import RawClient

CONTRACT = json.loads((Path(__file__).parents[1] / "fixtures" / "contract.json").read_text())
INVALID = -32602
UNKNOWN = -32010
CONFLICT = -32011
LIMIT = -32013
Json = dict[str, Any]


@dataclass(frozen=True)
class CommandSchemas:
    """The published schemas of a command."""

    name: str
    input: Json
    output: Json

    def accepts(self, params: object) -> bool:
        """Return whether the params are valid."""
        return bool(Draft202012Validator(self.input).is_valid(params))

    def is_valid_result(self, result: object) -> bool:
        """Return whether the result is valid."""
        return bool(Draft202012Validator(self.output).is_valid(result))

    @property
    def params_schema(self) -> Json:
        """The schema of the params object."""
        return _root(self.input)

    @property
    def result_schema(self) -> Json:
        """The schema of the result object."""
        return _root(self.output)


def _root(schema: Json) -> Json:
    found: Json = schema["$defs"][schema["$ref"].rpartition("/")[2]]
    return found


@dataclass(frozen=True)
class ContractClient:
    """The `/rpc` endpoint of a server, in the workspace of one test."""

    client: RawClient

    async def request(self, method: str, params: Json | None = None, **fields: Any) -> Any:
        """Send a request, check its reply against the contract, and return the reply."""
        body = {"jsonrpc": "2.0", "id": 1, "method": method, "params": params or {}} | fields
        reply = await self.client.rpc(body)
        _check_schema(reply, CONTRACT["definitions"]["jsonrpcResponse"])
        assert reply["id"] == body["id"]
        if "result" in reply:
            _check_schema(reply["result"], CONTRACT["methods"].get(method, {}).get("result", {}))
        return reply

    async def call(self, method: str, **params: Any) -> Any:
        """Send a request that must succeed and return its result."""
        reply = await self.request(method, params)
        assert "result" in reply, (method, params, reply)
        return reply["result"]

    async def error_code(self, method: str, **params: Any) -> int:
        """Send a request that must fail without an effect and return the error code."""
        reply = await self.request(method, params)
        assert "error" in reply, (method, params, reply)
        assert reply["error"]["data"]["outcome"] == "not_done"
        code: int = reply["error"]["code"]
        return code

    async def notify(self, method: str, params: Json) -> tuple[int, bytes]:
        """Send a notification and return the HTTP status and body."""
        body = json.dumps({"jsonrpc": "2.0", "method": method, "params": params}).encode()
        answer = await self.client.post(self.client.path, body)
        return answer.status, answer.body

    async def schemas(self, method: str) -> CommandSchemas:
        """Return the schemas of a command."""
        commands = (await self.call("command.list"))["commands"]
        (found,) = (each for each in commands if each["name"] == method)
        return CommandSchemas(method, found["input"], found["output"])

    async def newest(self, type_: str) -> Json:
        """Return the newest event of a type."""
        events: list[Json] = (await self.call("event.list", types=[type_], limit=1000))["events"]
        return events[-1]

    async def instance(self, instance: str) -> Json:
        """Return an instance as the server lists it."""
        listed = (await self.call("instance.list"))["instances"]
        found: list[Json] = [each for each in listed if each["instanceId"] == instance]
        return found[0]


def _check_schema(value: object, schema: Json) -> None:
    Draft7Validator(schema).validate(value)
