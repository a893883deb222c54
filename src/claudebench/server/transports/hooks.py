"""`POST /hooks/{agent}`: receives the native hook events of an agent and returns its native responses.

Agents treat every status except 2xx as permission to continue. If an event that needs a decision causes an error, the
response is therefore a 200 with a native denial.
"""

from __future__ import annotations

import asyncio
from functools import partial
from importlib import import_module
from typing import TYPE_CHECKING, Any

import msgspec

from claudebench.agents.adapters.claude_code import adapter as claude_code
from claudebench.agents.domains.sessions.activity import is_own_tool
from claudebench.agents.domains.sessions.processes import is_headless
from claudebench.agents.domains.usage.counter import EVENT_FIELD, CountedSession
from claudebench.agents.programs.transcript_watch import USAGE_EVENT
from claudebench.agents.protocol.adapter import HookSender
from claudebench.base.known_agents import KNOWN_AGENTS
from claudebench.core.rpc import envelope
from claudebench.core.rpc.context import Caller
from claudebench.core.rpc.task_scope import require_attempt
from claudebench.core.telemetry.throttled_log import ThrottledLog
from claudebench.errors import ClaudeBenchError, InvalidParams, NotFound, ParseError, nearest
from claudebench.server.transports.headers import read_clues, read_wait_s, read_worker_task
from claudebench.server.transports.http import CLOSE_HEADER, JSON_HEADER, HttpResponse, Refused, encode_json

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Mapping

    from claudebench.agents.protocol.adapter import Adapter, HookCall, Json, SessionClues
    from claudebench.server.transports.access_policy import CallerAccess, GrantAccess
    from claudebench.server.transports.file_watches import FileWatches

_warn = ThrottledLog.to_log("warning")
ADAPTERS: dict[str, Adapter] = {name: import_module(f"{agent.package}.adapter") for name, agent in KNOWN_AGENTS.items()}
BEGINNINGS = frozenset({"hook.session_start", "hook.user_prompt", "hook.pre_tool"})
"""Commands that only a running session sends. All others can arrive after its end."""
WITH_WORKER_TASK = frozenset(
    {"hook.session_start", "hook.pre_tool", "hook.permission_request", "hook.todo_write", "hook.todo_change"}
)
# The sender repeats its token counts until a reply confirms them in this field. A reply waits CONFIRM_S for that.
CONFIRM_FIELD = "claudebench_confirm"
CONFIRM_S = 0.25
SHOW_MESSAGES = ("claude-code", "codex", "gemini")  # these agents show a reply's `systemMessage` to their user
_decode = msgspec.json.Decoder().decode


def find_adapter(agent: str) -> Adapter:
    """Return the adapter of an agent.

    Raises:
        NotFound: there is none.
    """
    if agent not in ADAPTERS:
        raise NotFound(f"unknown agent {agent[:40]!r}", nearest=nearest(agent[:40], ADAPTERS))
    return ADAPTERS[agent]


def read_sender(headers: Mapping[bytes, bytes], query: bytes) -> HookSender:
    """Return what the headers and the query of the URL state about the sender of a hook event."""
    host = headers[b"host"].decode("latin-1").lower()
    return HookSender(
        # The host is needed to check that Claude Code's changed settings still send hooks to this server.
        # The query is `can-ask=yes` if Gemini or Copilot has a terminal in which it can ask the user.
        host_and_query=f"{host}?{query.decode('latin-1')}" if query else host,
        entrypoint=headers.get(b"claudebench-entrypoint", b"").decode("latin-1"),
        is_nested=headers.get(b"claudebench-nested") == b"1",
        wait_s=read_wait_s(headers),
    )


async def answer(
    adapter: Adapter,
    sender: HookSender,
    headers: Mapping[bytes, bytes],
    body: Awaitable[bytes],
    grant_access: GrantAccess,
    *,
    watches: FileWatches,
) -> HttpResponse:
    """Handle one hook event. If an error occurs, an event that needs a decision is denied."""
    event: Any = None
    try:
        text = await body
        event = _parse_event(text)
        envelope.check_text(text)
        access = grant_access()
        reply = await _decide(adapter, event, sender, headers, access)
        if adapter is claude_code and access.is_local and watches.concerns(event):
            update = asyncio.get_running_loop().run_in_executor(None, watches.add_watched_files, event, reply)
            if event["hook_event_name"] != "PostToolUse":  # an edit only extends the list, and need not wait for that
                reply = await update
        return HttpResponse(200, encode_json(reply))
    except ClaudeBenchError as error:
        answer_headers = (JSON_HEADER, CLOSE_HEADER) if isinstance(error, Refused) else (JSON_HEADER,)
        return HttpResponse(200, encode_json(_error_answer(adapter, event, error)), answer_headers)


def _error_answer(adapter: Adapter, event: Any, error: ClaudeBenchError) -> Json:
    """Log an error, and return the reply: a denial if the agent waits for a decision, otherwise an empty one."""
    _warn("hook event failed", error=error.message, code=error.code)
    if adapter.awaits_decision(event):
        return adapter.refusal(event, f"ClaudeBench could not check this: {error.message}")
    return {}


def _parse_event(body: bytes) -> Json:
    """Decode a hook event. Raise ParseError unless it is a JSON object within the limits on nesting and values."""
    envelope.check_body(body)
    try:
        event = _decode(body)
    except (msgspec.DecodeError, RecursionError) as error:
        raise ParseError(str(error)) from None
    if not isinstance(event, dict):
        raise ParseError("a hook event must be a JSON object")
    return event


async def _decide(
    adapter: Adapter, event: Json, sender: HookSender, headers: Mapping[bytes, bytes], access: CallerAccess
) -> Json:
    """Translate a hook event into a command, run it for the agent's session, and return the agent's native reply.

    The event also updates what the session is shown to be doing, and starts the counting of the session's tokens.
    """
    if adapter.awaits_decision(event) and not isinstance(event.get("hook_event_name"), str):
        raise InvalidParams("the event has no hook_event_name")
    call = adapter.read(event, sender)
    if call is None:
        return {}
    await _add_worker_task(call, headers, access)
    clues = _merge(adapter.identify(event), read_clues(headers))
    if call.command == "hook.permission_request" and access.is_local and "isHeadless" not in call.params:
        call.params["isHeadless"] = is_headless(clues.pids)
    params = encode_json({name: value for name, value in call.params.items() if value is not None})
    if call.command == "hook.pre_tool" and is_own_tool(call.params.get("tool")):
        # The agent is about to call one of our tools, and that call must find this session.
        session = await access.find_caller(clues)
    else:
        session = await access.find_session(clues, is_late=call.command not in BEGINNINGS)
    if access.identity.task and call.command == "hook.session_end" and not session.instance_id:
        return {}  # an expired token must not report usage for invented sessions
    metadata = envelope.Metadata(instance_id=session.instance_id, session_id=session.session_id)
    caller = Caller(session.workspace, access.identity, metadata, "hooks", access.address, access.connection)
    counted = access.usage.note(event, call, caller)  # the session whose tokens need counting, or None
    if call.params.get("event") == USAGE_EVENT:
        return await _answer_usage(event, counted, access) if counted else {}
    result = await _run_and_count(call, params, caller, counted, access)
    outcome = msgspec.to_builtins(result)
    access.session_directory.observe(session, call, outcome, caller.host)
    if not counted:
        return adapter.answer(event, outcome)
    take_notice = partial(access.usage.uncounted.take_notice, session.workspace, session.instance_id)
    reply = _answer_with_budget_notice(adapter, event, call, outcome, take_notice)
    if CONFIRM_FIELD in event:
        return reply | await _confirm_counts(event, session.session_id, access)
    return reply


async def _run_and_count(
    call: HookCall, params: bytes, caller: Caller, counted: CountedSession | None, access: CallerAccess
) -> object:
    """Return the result of a hook's command, and have the session's tokens counted after the reply."""
    is_ordinary = counted is not None and _is_ordinary_call(call)
    if counted and not is_ordinary:
        await access.usage.count_deferred(counted, CONFIRM_S)
    try:
        result, *_ = await access.dispatcher.dispatch(call.command, params, caller)
        return result
    finally:
        if counted and is_ordinary:
            access.usage.start_or_defer(counted)
        elif counted:
            access.usage.start(counted)


def _is_ordinary_call(call: HookCall) -> bool:
    """Return whether a hook belongs to a tool call that does not use ClaudeBench, and so cannot claim a task."""
    if call.command not in ("hook.pre_tool", "hook.post_tool") or is_own_tool(call.params.get("tool")):
        return False
    params = call.params.get("params")
    return not isinstance(params, dict) or "claudebench" not in str(params.get("command"))


async def _answer_usage(event: Json, counted: CountedSession, access: CallerAccess) -> Json:
    """Return the reply to a usage event, which runs no hook command."""
    access.usage.start(counted)
    await access.usage.check_polling(counted)
    return await _confirm_counts(event, counted.caller.metadata.session_id, access) if CONFIRM_FIELD in event else {}


async def _confirm_counts(event: Json, session_id: str, access: CallerAccess) -> Json:
    """Return the reply's field that states whether the event's counts are stored."""
    has_counts = bool(event.get(EVENT_FIELD))
    return {CONFIRM_FIELD: not has_counts or await access.usage.wait(session_id, CONFIRM_S)}


def _answer_with_budget_notice(
    adapter: Adapter, event: Json, call: HookCall, outcome: Json, take_notice: Callable[[], str]
) -> Json:
    """Return the agent's native reply. If a budget cannot stop the session, one reply also carries that notice."""
    is_allowed_call = call.command == "hook.pre_tool" and outcome["decision"] == "allow"
    shows_messages = call.params["agent"] in SHOW_MESSAGES
    has_room = is_allowed_call or (shows_messages and call.command in ("hook.user_prompt", "hook.stop"))
    notice = take_notice() if has_room else ""
    if not notice:
        return adapter.answer(event, outcome)
    if shows_messages:
        return adapter.answer(event, outcome) | {"systemMessage": notice}
    return adapter.answer(event, outcome | {"warnings": [*outcome["warnings"], f"Tell the user: {notice}."]})


async def _add_worker_task(call: HookCall, headers: Mapping[bytes, bytes], access: CallerAccess) -> None:
    """Add the task for which a worker runs the agent. Raise Unauthorized for a task token whose attempt has ended."""
    who = access.identity
    # The agent of a cancelled task still reports its end and its last tokens.
    if who.task and call.command != "hook.session_end":
        state = await require_attempt(access.dispatcher, who)
        if call.command in WITH_WORKER_TASK and state == "running":  # in a takeover, the agent has its user
            call.params["workerTask"] = who.task
    elif call.command in WITH_WORKER_TASK:
        call.params["workerTask"] = read_worker_task(headers)


def _merge(clues: SessionClues, header_clues: SessionClues) -> SessionClues:
    """Add the headers' process ids and workspace to an event's clues (the details that identify its session)."""
    if not header_clues.pids and not header_clues.workspace:
        return clues
    return msgspec.structs.replace(clues, pids=header_clues.pids, workspace=header_clues.workspace)
