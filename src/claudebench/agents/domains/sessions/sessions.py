"""Commands of agent sessions: what they do now, which calls were denied, and their end."""

from __future__ import annotations

import asyncio
import re
from typing import Any, Literal

import msgspec
from msgspec import UNSET

from claudebench.agents.domains.sessions import model
from claudebench.agents.domains.sessions.directory import SessionDirectory
from claudebench.agents.domains.sessions.store import SILENT_CALL_MS, SILENT_MS, SessionStore
from claudebench.agents.repository.checkouts import FileLocation
from claudebench.base.identity import OWNER, member_of
from claudebench.base.known_agents import KNOWN_AGENTS
from claudebench.client.records import old_sentences
from claudebench.core.cluster.members import Members
from claudebench.core.patterns.label import Consistency
from claudebench.core.resilience.policy import COSTLY, UNLIMITED
from claudebench.core.rpc.command import HOOK_TRANSPORTS, handler
from claudebench.core.rpc.command_docs import CommandDocs, Example
from claudebench.core.rpc.context import Context
from claudebench.core.store.workspaces import Workspaces
from claudebench.errors import NotFound

DENIED_WORKSPACES_MAX = 10
_NUMBERS = re.compile(r"(\d+)")


class _Details(msgspec.Struct):
    agent: str = ""
    kind: str = ""
    directory: str = ""
    machine: str = ""


class _DeniedEntry(msgspec.Struct):
    at: int
    text: str


class _MemoryEntry(msgspec.Struct, rename="camel"):
    text: str
    kind: Literal["file", "denied", "written", "received", "task"] = "written"
    at: int = 0
    by: str = ""
    is_instruction: bool = False


_decode_details = msgspec.json.Decoder(_Details).decode
_decode_denied = msgspec.json.Decoder(_DeniedEntry).decode
_decode_memory = msgspec.json.Decoder(_MemoryEntry).decode


@handler("session.list", right="read", consistency=Consistency.LINEARIZABLE, changes=False, policy=COSTLY)
async def list_(
    request: model.ListSessions, context: Context, store: SessionStore, workspaces: Workspaces, members: Members
) -> model.SessionList:
    """List agent sessions with their activity and task, including those that ended in the last ten minutes."""
    names = await workspaces.select(context.identity, context.workspace, all_workspaces=request.all_workspaces)
    replies = await asyncio.gather(*(store.read_latest(name, request.limit) for name in names))
    sessions = [
        describe_session(workspace, now_ms, row, members.own_machine)
        for workspace, (now_ms, *rows) in zip(names, replies, strict=True)
        for row in rows
    ]
    latest = sorted(sessions, key=lambda session: session.active_ms)[: request.limit]
    return model.SessionList(sorted(latest, key=_sort_key))


@handler("session.get", right="read", consistency=Consistency.LINEARIZABLE, changes=False)
async def get(
    request: model.GetSession, context: Context, store: SessionStore, members: Members
) -> model.SessionDetails:
    """Return one agent session with its subagents, and the files, denied calls and texts that it remembers."""
    now_ms, session_id, started_ms, rows, memory, undelivered = await store.read_one(context.workspace, request.id)
    session, *subagents = (describe_session(context.workspace, now_ms, row, members.own_machine) for row in rows)
    waiting = [_memory_item(now_ms, _decode_memory(entry), is_delivered=False) for entry in undelivered]
    return model.SessionDetails(
        session=session,
        session_id=session_id.decode(),
        subagents=subagents,
        memory=waiting + [_memory_item(now_ms, _decode_memory(entry)) for entry in memory],
        started_ms=_age_ms(now_ms, started_ms) if started_ms else UNSET,
    )


@handler("session.list_denied", right="read", consistency=Consistency.LINEARIZABLE, changes=False)
async def list_denied(
    request: model.ListDenied, context: Context, store: SessionStore, workspaces: Workspaces
) -> model.DeniedCalls:
    """List denied calls of the last seven days, newest first, from the ten workspaces that changed last.

    Of each workspace, the 20 sessions that were active last are included.
    """
    names = await workspaces.recently_changed(context.identity, DENIED_WORKSPACES_MAX)
    replies = await asyncio.gather(*(store.read_denied(name, request.limit) for name in names))
    calls: list[model.DeniedCall] = []
    for name, (now_ms, *fields) in zip(names, replies, strict=True):
        for instance, entry in zip(fields[::2], map(_decode_denied, fields[1::2]), strict=True):
            calls.append(model.DeniedCall(name, instance.decode(), entry.text, max(now_ms - entry.at, 0)))
    return model.DeniedCalls(sorted(calls, key=lambda call: call.ago_ms)[: request.limit])


@handler(
    "hook.session_end", right="work", consistency=Consistency.LINEARIZABLE, transports=HOOK_TRANSPORTS, policy=UNLIMITED
)
async def session_end(request: model.SessionEnd, context: Context, sessions: SessionDirectory) -> model.EndedSession:
    """End an agent session with its subagents, and release their tasks. A session that has ended is ignored."""
    instance = request.instance_id or context.metadata.instance_id
    return await _end(instance, context, sessions, request.reason or "session ended")


@handler(
    "hook.subagent_end",
    right="work",
    consistency=Consistency.LINEARIZABLE,
    transports=HOOK_TRANSPORTS,
    policy=UNLIMITED,
)
async def subagent_end(request: model.SubagentEnd, context: Context, sessions: SessionDirectory) -> model.EndedSession:
    """End a subagent and release its tasks. Its session continues."""
    instance = request.instance_id or context.metadata.instance_id
    # A subagent's id is like `claude-1.2`; one beyond the limit uses its session's id, which must not end.
    if "." not in instance:
        return model.EndedSession(released=[])
    ended = await _end(instance, context, sessions, "subagent ended")
    await context.commands.lease.report_turn("subagent_end")
    return ended


async def _end(instance: str, context: Context, sessions: SessionDirectory, reason: str) -> model.EndedSession:
    if not instance:
        return model.EndedSession(released=[])
    return model.EndedSession(context.record_change(await sessions.end(context.origin(instance), instance, reason)))


def _memory_item(now_ms: int, entry: _MemoryEntry, *, is_delivered: bool = True) -> model.MemoryItem:
    text = f"{entry.by}: {entry.text}" if entry.by else entry.text
    return model.MemoryItem(
        entry.kind, text, _age_ms(now_ms, entry.at), is_delivered if entry.is_instruction else UNSET
    )


def describe_session(workspace: str, now_ms: int, row: list[Any], own_machine: str = "") -> model.SessionInfo:
    """Return a session from a row of the scripts `list` and `get`. Only a shared server has an `own_machine`."""
    instance, details_json, process, state, activity, since_ms, seen_ms, calling, ended_ms, *work = row
    plan, awaited, n, text, deadlock, kind, subject, has_worker = work
    details = _decode_details(details_json or b"{}")
    name = instance.decode()
    shown: Literal["working", "idle", "ended"]
    if ended_ms:
        shown = "ended"
    elif state == b"working":
        shown = "working"
    else:
        shown = "idle"
    machine = ""
    if own_machine and (details.machine or process):  # only sessions on the server's machine have a process
        machine = details.machine or own_machine
    old_question = old_sentences.QUESTION_ACTIVITY.encode()
    if not kind and activity.startswith(old_question):
        kind = b"asking"
        subject = activity.removeprefix(old_question)
    silent_after_ms = SILENT_CALL_MS if calling == b"1" else SILENT_MS
    may_be_silent = shown == "working" and not has_worker  # a worker notices by itself if its agent stalls
    return model.SessionInfo(
        workspace=workspace,
        instance_id=name,
        agent=details.agent,
        state=shown,
        # Only hooks set `state`. A client that is no coding agent needs no guard.
        guarded=bool(state) or not (process or details.agent in KNOWN_AGENTS),
        activity=shown if ended_ms else activity.decode() or shown,
        activity_kind=UNSET if ended_ms else kind.decode() or UNSET,
        activity_subject=UNSET if ended_ms else subject.decode() or UNSET,
        active_ms=_age_ms(now_ms, ended_ms or since_ms or now_ms),
        directory=details.directory,
        silent=bool(may_be_silent and seen_ms and _age_ms(now_ms, seen_ms) >= silent_after_ms),
        seen_ms=_age_ms(now_ms, seen_ms) if seen_ms else UNSET,
        waits_for=awaited.decode() or UNSET,
        deadlock=[_needed_file(holder, key) for holder, key in deadlock] or UNSET,
        kind=details.kind or UNSET,
        parent=name.rpartition(".")[0] or UNSET,
        plan=plan.decode(errors="ignore") or UNSET,
        task=model.SessionTask(f"t-{n}", model.read_text_start(text)) if n else UNSET,
        person=(member_of(name) or OWNER) if own_machine else UNSET,
        machine=machine or UNSET,
    )


def _needed_file(holder: bytes, key: bytes) -> model.NeededFile:
    file = FileLocation.from_key(key)
    return model.NeededFile(holder.decode(), file.path, file.absolute.partition(":")[2])


def _age_ms(now_ms: int, at_ms: bytes | int) -> int:
    return max(now_ms - int(at_ms), 0)


def _sort_key(session: model.SessionInfo) -> tuple[Any, ...]:
    """Order sessions by workspace and number, because a screen would be hard to read if they moved."""
    parts = _NUMBERS.split(session.instance_id)  # text and numbers alternate
    numbered = [int(part) if at % 2 else part for at, part in enumerate(parts)]
    return session.state == "ended", session.workspace, numbered


COMMANDS = (list_, get, list_denied, session_end, subagent_end)

# Only hooks and tools register a session, so the examples have none.
EXAMPLES = {
    "session.list": CommandDocs((Example("a workspace without sessions", {"limit": 20}, {"sessions": []}),)),
    "session.get": CommandDocs(
        (
            Example(
                "a worker program, which sends no hooks",
                {"id": "worker-1"},
                {
                    "session": {
                        "workspace": "default",
                        "instanceId": "worker-1",
                        "agent": "",
                        "state": "idle",
                        "guarded": True,
                        "activity": "idle",
                        "activeMs": 0,
                        "directory": "",
                        "silent": False,
                    },
                    "sessionId": "",
                    "subagents": [],
                    "memory": [],
                },
                given=(("system.register", {"instanceId": "worker-1", "roles": []}),),
            ),
        ),
        errors=(NotFound,),
    ),
    "session.list_denied": CommandDocs((Example("no call was denied", {}, {"calls": []}),)),
    "hook.session_end": CommandDocs(
        (Example("a session that has ended already", {"instanceId": "claude-1", "reason": "logout"}, {"released": []}),)
    ),
    "hook.subagent_end": CommandDocs(
        (Example("a subagent that has ended already", {"instanceId": "claude-1.2"}, {"released": []}),)
    ),
}
