"""The OpenRPC document of the API, generated from the declared commands."""

from __future__ import annotations

import asyncio
import inspect
from functools import cached_property
from typing import TYPE_CHECKING, Any

import msgspec

from claudebench.core.patterns.label import Consistency
from claudebench.core.resilience.policy import LONG
from claudebench.core.rpc.command import handler
from claudebench.core.rpc.command_docs import CommandDocs
from claudebench.errors import (
    API_ERRORS,
    ClaudeBenchError,
    Conflict,
    Internal,
    InvalidParams,
    LimitReached,
    RateLimited,
    TimedOut,
    Unauthorized,
    Unavailable,
)

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping

    from claudebench.core.rpc.command import CommandSpec
    from claudebench.core.rpc.command_docs import Example
    from claudebench.core.rpc.registry import HandlerRegistry

OPENRPC = "1.3.2"
SCHEMAS = "#/components/schemas/{name}"
COMMON_ERRORS = (InvalidParams, Unauthorized, Unavailable, TimedOut, Internal)
CHANGE_ERRORS = (Conflict, LimitReached)
ABOUT = """\
Every command is a method of `POST /rpc` (JSON-RPC 2.0) with params by name. A request can have a field `metadata` with
`idempotencyKey`, `instanceId`, `sessionId`, `correlationId`, `causationId` and `traceparent`. The reply to a change has
`metadata.position`, the position of its event. Every error has `data.outcome`: `done`, `not_done` or `unknown`.

`x-claudebench.http` is the path of the same command over plain HTTP: POST the params; the reply is the result with
status 200, or problem+json. Metadata are sent in the headers `Idempotency-Key`, `ClaudeBench-Instance`,
`ClaudeBench-Session` and `traceparent`; the position is returned in the header `ClaudeBench-Position`. `POST /rpc`
accepts the same headers; a field of `metadata` replaces its header, and a batch must not have an `Idempotency-Key`.

Some queries return their last result while there is no current one. `metadata` then has `degraded: true` and the age
`ageMs`, and the response has the headers `ClaudeBench-Degraded: true` and `Age`.

Prefix either path with `/w/{workspace}` to use another workspace than the default one."""
Json = dict[str, Any]


class Nothing(msgspec.Struct, forbid_unknown_fields=True):
    """The request of `rpc.discover`, which has no parameters."""


class Document(msgspec.Struct):
    """An OpenRPC document."""

    openrpc: str
    info: Json
    servers: list[Json]
    methods: list[Json]
    components: Json


class ApiDescription:
    """Describes the commands of this server. Set `registry` before the first use."""

    registry: HandlerRegistry

    def __init__(self, version: str, docs: Mapping[str, CommandDocs]) -> None:
        self._version = version
        self._docs = docs

    @cached_property
    def document(self) -> Document:
        """Build the OpenRPC document that describes all registered commands."""
        commands = [bound.command for bound in self.registry.all()]
        types = [type_ for command in commands for type_ in (command.input, command.output)]
        refs, schemas = msgspec.json.schema_components(types, ref_template=SCHEMAS)
        methods = [
            _method(command, schemas[_schema_name(request)], result, self._docs.get(command.name, CommandDocs()))
            for command, request, result in zip(commands, refs[::2], refs[1::2], strict=True)
        ]
        info = {"title": "ClaudeBench", "version": self._version, "description": ABOUT, "license": {"name": "MIT"}}
        errors = {error.__name__: {"code": error.code, "message": inspect.getdoc(error)} for error in API_ERRORS}
        return Document(OPENRPC, info, _servers(), methods, {"schemas": schemas, "errors": errors})

    @cached_property
    def text(self) -> bytes:
        return msgspec.json.encode(self.document)


def _servers() -> list[Json]:
    variables = {"workspace": {"default": "default", "description": "[a-z0-9-]{1,40}"}}
    return [
        {"name": "the default workspace", "url": "/rpc"},
        {"name": "any workspace", "url": "/w/${workspace}/rpc", "variables": variables},
    ]


def _method(command: CommandSpec, request: Json, result: Json, docs: CommandDocs) -> Json:
    """Return a command's OpenRPC method object, given the JSON Schemas of its request and result."""
    return {
        "name": command.name,
        "summary": command.summary,
        "tags": [{"name": f"pattern:{command.pattern}"}, {"name": f"consistency:{command.consistency}"}],
        "paramStructure": "by-name",
        "params": list(_params(request)),
        "result": {"name": "result", "schema": result},
        "errors": [{"$ref": f"#/components/errors/{error.__name__}"} for error in _errors(command, docs.errors)],
        "examples": [_example(example) for example in docs.examples],
        "x-claudebench": {
            "pattern": command.pattern,
            "consistency": command.consistency,
            "changes": command.changes,
            "idempotent": command.idempotent or not command.changes,
            "right": command.right,
            "transports": sorted(command.transports),
            **({"http": command.path} if "http" in command.transports else {}),
        },
    }


def _params(schema: Json) -> Iterator[Json]:
    """Yield the fields of a request, required ones first."""
    required = schema.get("required", ())
    for name in sorted(schema["properties"], key=lambda name: name not in required):
        field = schema["properties"][name]
        about = {"description": field["description"]} if "description" in field else {}
        yield {"name": name, **about, "required": name in required, "schema": field}


def _errors(command: CommandSpec, own_errors: tuple[type[ClaudeBenchError], ...]) -> Iterable[type[ClaudeBenchError]]:
    """Return all errors that a command can return, in the order of `API_ERRORS`."""
    possible = {*COMMON_ERRORS, *own_errors}
    if command.changes:
        possible.update(CHANGE_ERRORS)
    if command.policy.rate:
        possible.add(RateLimited)
    return (error for error in API_ERRORS if error in possible)


def _example(example: Example) -> Json:
    return {
        "name": example.name,
        "params": [{"name": name, "value": value} for name, value in example.params.items()],
        "result": {"name": "result", "value": example.result},
    }


def _schema_name(ref: Json) -> str:
    return str(ref["$ref"]).rpartition("/")[2]


@handler("rpc.discover", right="read", consistency=Consistency.DERIVED, changes=False, policy=LONG)
async def discover(request: Nothing, api: ApiDescription) -> Document:  # noqa: ARG001 - it has no parameters
    """Return the OpenRPC document of the API, the same as `GET /openrpc.json`."""
    return await asyncio.to_thread(lambda: api.document)  # the first time takes 0.1 s of CPU


COMMANDS = (discover,)
