"""`POST /mcp`: the Model Context Protocol, over which agents call the commands that are declared as tools.

Clients of a revision up to 2025-11-25 send `initialize` first. From 2026-07-28 on, each request carries its revision in
`params._meta` and repeats its method in headers. The server keeps nothing between the requests of either kind, so no
client notices a server restart.
"""

from __future__ import annotations

import inspect
from typing import TYPE_CHECKING, Any

import msgspec

from claudebench import __version__
from claudebench.agents.domains.sessions.worker_tools import shorten_tool, without_worker_fields
from claudebench.base.identity import TASK_TOOLS
from claudebench.core.rpc import envelope
from claudebench.core.rpc.context import Caller
from claudebench.core.rpc.task_scope import require_attempt
from claudebench.core.rpc.tool_schema import input_schema
from claudebench.core.rpc.validation import find_issues, format_issue
from claudebench.core.telemetry.tracing import record_error
from claudebench.errors import ClaudeBenchError, InvalidParams, Unauthorized, UnknownCommand
from claudebench.server.transports.headers import read_clues, read_metadata, read_worker_task
from claudebench.server.transports.http import HttpResponse, encode_json

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from claudebench.agents.domains.sessions.store import Session
    from claudebench.agents.protocol.adapter import SessionClues
    from claudebench.core.rpc.command import CommandSpec
    from claudebench.server.transports.access_policy import CallerAccess, GrantAccess

Json = dict[str, Any]
RESULT_UNKNOWN = "It is not known whether this took effect. Check before you repeat it."

REVISION = "2026-07-28"
HANDSHAKE_REVISIONS = ("2025-11-25", "2025-06-18", "2025-03-26")  # the first one is offered to unknown clients
META = "io.modelcontextprotocol/"
VERSION_KEY = f"{META}protocolVersion"
CAPABILITIES_KEY = f"{META}clientCapabilities"
SERVER_INFO = {"name": "claudebench", "title": "ClaudeBench", "version": __version__}
CAPABILITIES: Json = {"tools": {}}
CACHED_MS = 60_000
ACCEPTED = HttpResponse(202, body=b"", headers=())
TEXT_MAX = 256
INSTRUCTIONS = (
    "Several agents share the tasks of this repository. Before work of more than one step, take one with next_task, "
    "or add it with add_tasks and take it; if the user wants other agents to do the work, add it and take nothing. "
    "As soon as the work is done and checked, end the task with finish_task; "
    "a question or a quick single change needs no task."
)


def describe_tool(command: CommandSpec) -> Json:
    """Return the entry of a command in `tools/list`."""
    paragraphs = (inspect.getdoc(command.function) or "").split("\n\n")
    return {
        "name": command.tool_name,
        "title": command.title or command.tool_name.replace("_", " ").capitalize(),
        "description": "\n\n".join(" ".join(paragraph.split()) for paragraph in paragraphs),
        "inputSchema": input_schema(command.input),
        "annotations": {
            "readOnlyHint": not command.changes,
            "destructiveHint": False,
            "idempotentHint": command.idempotent or not command.changes,
            "openWorldHint": False,
        },
        "_meta": {"anthropic/alwaysLoad": True},  # a deferred tool is invisible until the model searches for it
    }


def tool_result(result: Any, age_ms: int = 0) -> Json:
    """Return the reply to a tool call. The text is `str(result)` if the type of the result defines it, else JSON.

    `age_ms` is the age of a degraded result, else 0.
    """
    content = msgspec.to_builtins(result)
    has_text = getattr(type(result), "__str__", None) is not object.__str__
    reply: Json = {
        "content": _text(str(result) if has_text else msgspec.json.encode(content).decode()),
        "structuredContent": content if isinstance(content, dict) else {"result": content},
    }
    if age_ms:
        reply["content"] += _text(f"This result is {age_ms / 1000:.0f} s old, because there is no current one.")
        reply["_meta"] = {"claudebench/degraded": True, "claudebench/ageMs": age_ms}
    return reply


def tool_error(error: ClaudeBenchError) -> Json:
    """Return a failed call as a result, which clients show to the model; many hide protocol errors from it."""
    return {"content": _text(" ".join(_error_sentences(error))), "isError": True}


def _text(text: str) -> list[Json]:
    return [{"type": "text", "text": text}]


def _error_sentences(error: ClaudeBenchError) -> Iterator[str]:
    """Yield the sentences from which a model learns what went wrong, and whether to call the tool again."""
    issues: Any = error.data.get("errors") if isinstance(error, InvalidParams) else None
    if issues:
        yield "The arguments are not valid:"
        yield "; ".join(map(_describe_issue, issues)) + "."
        yield "Correct them and call the tool again."
    else:
        yield f"{error.message[:1].upper()}{error.message[1:].rstrip('.')}."
    delay_ms = error.data.get("retryAfterMs")
    states_delay = error.data.get("reason") in ("rate", "circuit")  # their messages include it
    if isinstance(delay_ms, int | float) and not states_delay:
        yield f"Try again in {delay_ms / 1000:.1f} s."
    reference = str(error.data.get("reference", ""))
    if reference not in error.message:
        yield f"The server log explains it at {reference}."
    if error.outcome == "unknown":
        yield RESULT_UNKNOWN


def _describe_issue(issue: dict[str, str]) -> str:
    suggestion = f" (did you mean {issue['nearest']}?)" if "nearest" in issue else ""
    return f"{issue['path']} {issue['message']}{suggestion}".strip()


class HeaderMismatch(ClaudeBenchError):
    """A header differs from the body."""

    code = -32020
    status = 400


class UnsupportedRevision(ClaudeBenchError):
    """This revision of the protocol is not supported."""

    code = -32022
    status = 400


class McpParams(msgspec.Struct):
    """The parameters of all implemented methods."""

    meta: dict[str, Any] = msgspec.field(name="_meta", default_factory=dict)
    name: str = ""
    arguments: msgspec.Raw = envelope.EMPTY_PARAMS
    protocol_version: str = msgspec.field(name="protocolVersion", default="")


_params = msgspec.json.Decoder(McpParams)


async def answer(body: bytes, grant_access: GrantAccess, headers: Mapping[bytes, bytes]) -> HttpResponse:
    """Handle one message. A notification gets a 202.

    Raises:
        ClaudeBenchError: the caller has no access.
    """
    access = grant_access()
    try:
        envelope.check_body(body)
        request = envelope.read_request(body)
        envelope.check_text(body)
    except ClaudeBenchError as error:
        return _error_response(error, envelope.read_id(body), error.status)
    if request.id is msgspec.UNSET:
        return ACCEPTED
    is_stateless = False
    try:
        params = _read_params(request.params)
        is_stateless = _is_stateless(request.method, params, headers)
        if is_stateless:
            _check_headers(request.method, params, headers)
            result = await _answer_stateless(request.method, params, access, headers)
        else:
            result = await _answer_with_handshake(request.method, params, access, headers)
    except ClaudeBenchError as error:
        # Older clients take a 404 for a lost session, and other statuses for a lost server.
        return _error_response(error, request.id, error.status if is_stateless else 200)
    return HttpResponse(200, encode_json({"jsonrpc": "2.0", "id": request.id, "result": result}))


def _error_response(error: ClaudeBenchError, request_id: envelope.RequestId, status: int) -> HttpResponse:
    record_error(error.code)
    return HttpResponse(status, encode_json(envelope.make_error_reply(error, request_id)))


def _read_params(params: msgspec.Raw) -> McpParams:
    try:
        return _params.decode(params)
    except msgspec.ValidationError:
        raise InvalidParams(format_issue(find_issues(params, McpParams)[0])) from None


def _is_stateless(method: str, params: McpParams, headers: Mapping[bytes, bytes]) -> bool:
    """Return whether a request uses a revision of MCP that has no `initialize` handshake."""
    revision = headers.get(b"mcp-protocol-version", b"").decode("latin-1")
    has_handshake = revision in ("", *HANDSHAKE_REVISIONS)
    return method == "server/discover" or VERSION_KEY in params.meta or not has_handshake


def _check_headers(method: str, params: McpParams, headers: Mapping[bytes, bytes]) -> None:
    """Check the fields that proxies route by.

    Raises:
        InvalidParams: a required field of `_meta` is missing.
        HeaderMismatch: a header is missing or differs from the body.
        UnsupportedRevision: the client uses another revision.
    """
    if missing := [key for key in (VERSION_KEY, CAPABILITIES_KEY) if key not in params.meta]:
        raise InvalidParams(f"params._meta has no {' and no '.join(missing)}; send it with each request")
    expected = {"MCP-Protocol-Version": params.meta[VERSION_KEY], "Mcp-Method": method}
    if method == "tools/call":
        expected["Mcp-Name"] = params.name
    for header, value in expected.items():
        if headers.get(header.lower().encode(), b"").decode("latin-1").strip() != value:
            raise HeaderMismatch(f"the header {header} must be {str(value)[:TEXT_MAX]!r}, as in the body")
    if (revision := params.meta[VERSION_KEY]) != REVISION:
        raise UnsupportedRevision(
            f"revision {revision[:TEXT_MAX]!r} is not supported; use {REVISION}, or begin with initialize",
            supported=[REVISION],
            requested=revision,
        )


async def _answer_stateless(
    method: str, params: McpParams, access: CallerAccess, headers: Mapping[bytes, bytes]
) -> Json:
    """Return a method's result for a client of `REVISION`, which has no handshake."""
    match method:
        case "server/discover":
            result = {
                "supportedVersions": [REVISION],
                "capabilities": CAPABILITIES,
                **_instructions(access, headers),
            }
        case "tools/list":
            result = await _list_tools(params, access, headers)
        case "tools/call":
            result = await _call_tool(params, access, headers)
        case _:
            raise _unknown_method(method)
    caching = {} if method == "tools/call" else {"ttlMs": CACHED_MS, "cacheScope": "private"}
    return {"resultType": "complete", **result, **caching, "_meta": {f"{META}serverInfo": SERVER_INFO}}


async def _answer_with_handshake(
    method: str, params: McpParams, access: CallerAccess, headers: Mapping[bytes, bytes]
) -> Json:
    """Return a method's result for a client of an older revision, which begins with `initialize`."""
    match method:
        case "initialize":
            wanted = params.protocol_version
            return {
                "protocolVersion": wanted if wanted in HANDSHAKE_REVISIONS else HANDSHAKE_REVISIONS[0],
                "capabilities": CAPABILITIES,
                "serverInfo": SERVER_INFO,
                **_instructions(access, headers),
            }
        case "ping":
            return {}
        case "tools/list":
            return await _list_tools(params, access, headers)
        case "tools/call":
            return await _call_tool(params, access, headers)
        case _:
            raise _unknown_method(method)


def _own_task(access: CallerAccess, headers: Mapping[bytes, bytes]) -> str | None:
    """Return the task for which the calling agent was started, with or without a sandbox."""
    return access.identity.task or read_worker_task(headers)


def _instructions(access: CallerAccess, headers: Mapping[bytes, bytes]) -> Json:
    # A worker's agent gets its rules when its session starts, because not every client shows these instructions.
    return {} if _own_task(access, headers) else {"instructions": INSTRUCTIONS}


def _unknown_method(method: str) -> UnknownCommand:
    return UnknownCommand(f"this server has tools only, and no method {method[:TEXT_MAX]!r}")


async def _list_tools(params: McpParams, access: CallerAccess, headers: Mapping[bytes, bytes]) -> Json:
    # Registers a session that sends no hooks, so that `session.list` shows that it is not guarded.
    clues = _find_clues(params.meta, headers)
    # OpenCode's process can serve many repositories, and only our plugin adds these tools.
    # Codex sends no hook before the first prompt, and its daemon outlives the terminal, so a connection proves nothing.
    if clues.agent not in {"opencode", "codex"}:
        await _find_session(access, clues)
    commands = access.dispatcher.registry.tools.values()
    if not _own_task(access, headers):
        return {"tools": [without_worker_fields(command.name, describe_tool(command)) for command in commands]}
    is_confined = bool(access.identity.task)
    tools = [
        shorten_tool(command.name, describe_tool(command), is_confined=is_confined)
        for command in commands
        if command.name in TASK_TOOLS
    ]
    return {"tools": tools}


async def _find_session(access: CallerAccess, clues: SessionClues) -> Session:
    """Return the calling session. Raise Unauthorized for a task token whose attempt has ended."""
    if access.identity.task:
        await require_attempt(access.dispatcher, access.identity)
    return await access.find_session(clues)


async def _call_tool(params: McpParams, access: CallerAccess, headers: Mapping[bytes, bytes]) -> Json:
    """Run a tool's command as the calling agent session. A failed command becomes a result that the model can read."""
    command = access.dispatcher.registry.find_tool(params.name)
    metadata = read_metadata(headers)
    traceparent = params.meta.get("traceparent")
    if isinstance(traceparent, str):
        metadata = msgspec.structs.replace(metadata, traceparent=traceparent[:TEXT_MAX])
    try:
        task = _own_task(access, headers)
        if task and command.name not in TASK_TOOLS:
            raise Unauthorized(f"this session is for the task {task} only, so it cannot run {command.tool_name}")
        session = await _find_session(access, _find_clues(params.meta, headers))
        if session.instance_id or access.identity.task:  # a task token cannot name its instance in a header
            metadata = msgspec.structs.replace(metadata, instance_id=session.instance_id, session_id=session.session_id)
        access.usage.uncounted.note_mcp_call(session.workspace, session.instance_id, session.agent)
        caller = Caller(session.workspace, access.identity, metadata, "mcp", access.address)
        arguments = envelope.EMPTY_PARAMS if bytes(params.arguments) == b"null" else params.arguments
        result, _, age_ms = await access.dispatcher.dispatch(command.name, arguments, caller)
    except ClaudeBenchError as error:
        return tool_error(error)
    return tool_result(result, age_ms)


def _find_clues(meta: Json, headers: Mapping[bytes, bytes]) -> SessionClues:
    """Return what a request reveals about its session: headers of our stdio server, and fields that clients add."""

    def text(key: str) -> str:
        value = meta.get(key)
        return value if isinstance(value, str) and len(value) <= TEXT_MAX else ""

    # Codex and Copilot send these two fields. A subagent is a thread.
    session_id = text("sessionId")
    thread_id = text("threadId")
    clues = read_clues(headers)
    meta_clues = {
        "agent": "codex" if session_id and clues.agent != "copilot" else "",
        "session_id": session_id,
        "subagent_id": thread_id if thread_id != session_id else "",
        "tool_use_id": text("claudecode/toolUseId") or text("callId") or text("ai.opencode/sessionID"),
    }
    return msgspec.structs.replace(clues, **{name: value for name, value in meta_clues.items() if value})
