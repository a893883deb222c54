"""The HTTP headers that carry the metadata of a request, and those that describe an agent session."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING
from urllib.parse import unquote

import msgspec
from msgspec.structs import replace

from claudebench.agents.protocol.adapter import SessionClues
from claudebench.base.trace_context import TRACEPARENT
from claudebench.core.rpc import envelope
from claudebench.core.rpc.context import Caller
from claudebench.errors import InvalidRequest

if TYPE_CHECKING:
    from collections.abc import Awaitable, Mapping

    from claudebench.core.rpc.context import BatchTurn
    from claudebench.server.transports.access_policy import CallerAccess

SESSION_COMMANDS = "session."
NAMING_COMMANDS = frozenset({"task.comment"})  # they store the name of the session if one sends them, but need none
PIDS_MAX = 8
TEXT_MAX = 4_096  # characters
_PID = re.compile(r"[1-9]\d{0,9}\Z", re.ASCII)
_TASK = re.compile(r"t-[1-9]\d{0,13}\Z", re.ASCII)
_WAIT_S = re.compile(r"\d{1,4}\Z", re.ASCII)
_SOCKET = re.compile(r"/([1-9]\d{0,9})\.sock\Z", re.ASCII)  # Claude Code names its socket after its process

IDEMPOTENCY_KEY = b"idempotency-key"
HEADERS = {
    IDEMPOTENCY_KEY: "idempotencyKey",
    b"claudebench-instance": "instanceId",
    b"claudebench-session": "sessionId",
    b"traceparent": "traceparent",
}
HEADER_NAMES = frozenset(HEADERS)
HEADER_LABELS = {field: f"the header {header.decode().title()}" for header, field in HEADERS.items()}


def read_clues(headers: Mapping[bytes, bytes]) -> SessionClues:
    """Return what the headers of a request reveal about its session. Invalid values are ignored."""

    def text(name: bytes) -> str:
        return unquote(headers[name][:TEXT_MAX].decode("latin-1")) if name in headers else ""

    pids = [pid for pid in text(b"claudebench-pids").split()[:PIDS_MAX] if _PID.match(pid)]
    if socket := _SOCKET.search(text(b"claudebench-socket")):
        pids = [socket[1]]
    return SessionClues(
        agent=text(b"claudebench-agent"),
        session_id=text(b"claudebench-session"),
        pids=tuple(map(int, pids)),
        cwd=text(b"claudebench-cwd"),
        workspace=text(b"claudebench-workspace"),
    )


def read_worker_task(headers: Mapping[bytes, bytes]) -> str | None:
    """Return the id of the task for which `claudebench worker` runs the agent."""
    task = headers.get(b"claudebench-task", b"").decode("latin-1")
    return task if _TASK.match(task) else None


def read_wait_s(headers: Mapping[bytes, bytes]) -> int:
    """Return how many seconds the sender of a hook event waits for the reply, or 0 if it does not state that."""
    wait_s = headers.get(b"claudebench-wait", b"").decode("latin-1")
    return int(wait_s) if _WAIT_S.match(wait_s) else 0


def dispatch_call(
    access: CallerAccess,
    request: envelope.JsonRpcRequest,
    transport: str,
    headers: Mapping[bytes, bytes],
    turn: BatchTurn | None = None,
    *,
    is_staged: bool = False,
) -> Awaitable[envelope.CommandResult]:
    """Run a command. Only the commands of agent sessions first look for the session that the headers describe."""
    command = request.method
    params = request.params
    metadata = request.metadata
    caller = Caller(
        access.workspace, access.identity, metadata, transport, access.address, access.connection, turn, is_staged
    )
    needs_session = command in NAMING_COMMANDS or command.startswith(SESSION_COMMANDS)
    if needs_session and not metadata.instance_id and not caller.identity.task:
        return _dispatch_for_session(caller, command, params, access, headers)
    return access.dispatcher.dispatch(command, params, caller)


async def _dispatch_for_session(
    caller: Caller, command: str, params: msgspec.Raw, access: CallerAccess, headers: Mapping[bytes, bytes]
) -> envelope.CommandResult:
    """Run a command for the caller's agent session.

    A `session.*` command runs in the session's workspace, under the session's name. A command that only stores its
    author's name stays in the requested workspace, and gets the name only if the session is in that workspace too.
    """
    session = await access.find_session(read_clues(headers))
    if command not in NAMING_COMMANDS or session.workspace == caller.workspace:
        session_id = session.session_id or caller.metadata.session_id
        metadata = replace(caller.metadata, instance_id=session.instance_id, session_id=session_id)
        caller = replace(caller, workspace=session.workspace, metadata=metadata)
    return await access.dispatcher.dispatch(command, params, caller)


def read_metadata(
    headers: Mapping[bytes, bytes], in_body: envelope.Metadata = envelope.NO_METADATA
) -> envelope.Metadata:
    """Return the metadata of a request; a field of `in_body` is used instead of its header.

    An invalid `traceparent` is ignored.

    Raises:
        InvalidRequest: a header is invalid.
    """
    if HEADER_NAMES.isdisjoint(headers):
        return in_body
    try:
        in_headers = {name: headers[header].decode() for header, name in HEADERS.items() if header in headers}
    except UnicodeDecodeError:
        raise InvalidRequest("a header is not valid UTF-8") from None
    if "traceparent" in in_headers and not TRACEPARENT.match(in_headers["traceparent"]):
        del in_headers["traceparent"]
    return envelope.read_metadata(in_headers | msgspec.to_builtins(in_body), HEADER_LABELS)
