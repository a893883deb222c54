"""Confines the calls of a task token to its own task. The token's holder is hostile, and can be in a sandbox.

The dispatcher applies this to every call from a client. Calls that a handler makes for the client are not confined
again, so a command must be read with that in mind before it is added to the lists in `identity.py`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Literal

from msgspec.structs import replace

from claudebench.base.identity import TASK_COMMANDS, TASK_HOOKS, TASK_TOOLS
from claudebench.core.rpc.context import Caller, Context
from claudebench.errors import NotFound, Unauthorized

if TYPE_CHECKING:
    from claudebench.base.identity import Identity
    from claudebench.core.rpc.context import CommandRunner

AttemptState = Literal["running", "taken over", "ended"]
# On these transports the server finds the caller's session. On the others, the caller could name any.
SESSION_TRANSPORTS = {"hooks": TASK_HOOKS, "mcp": TASK_TOOLS}
BETWEEN_AGENTS = {"to": "to", "hand_over": "handOver"}
"""The request fields that a task token cannot use, with their names in JSON."""


async def read_attempt(runner: CommandRunner, who: Identity) -> AttemptState:
    """Return the state of the attempt for which a task token was issued. A takeover has an epoch of its own."""
    try:
        task = await Context(runner, Caller(who.workspaces[0])).commands.task.get(who.task)
    except NotFound:
        return "ended"
    if task.epoch != who.epoch:
        return "ended"
    if task.status == "pending" and task.question and task.question.kind == "taken over":
        return "taken over"
    return "running" if task.status == "in_progress" else "ended"


async def require_attempt(runner: CommandRunner, who: Identity) -> AttemptState:
    """Return the state of a task token's attempt, or raise Unauthorized if it has ended."""
    state = await read_attempt(runner, who)
    if state == "ended":
        raise Unauthorized(f"this token was for an attempt of {who.task} that has ended", about="token")
    return state


def check_command(command: str, caller: Caller) -> None:
    """Raise Unauthorized unless a task token may run a command over the caller's transport."""
    if command not in SESSION_TRANSPORTS.get(caller.transport, TASK_COMMANDS):
        raise Unauthorized(
            f"this token is for the task {caller.identity.task} only, so it cannot run {command}", about="token"
        )


def confine_caller(caller: Caller) -> Caller:
    """Return a caller that uses nobody else's instance, session, rate limit or idempotency key."""
    attempt = caller.identity.attempt
    metadata = caller.metadata
    if caller.transport not in SESSION_TRANSPORTS or not metadata.session_id:
        metadata = replace(metadata, instance_id="", session_id=attempt)
    if metadata.idempotency_key:
        metadata = replace(metadata, idempotency_key=f"{attempt}:{metadata.idempotency_key}")
    return replace(caller, metadata=metadata)


def confine_request(request: Any, caller: Caller) -> Any:
    """Return a request whose task, attempt and sender come from the token.

    Raises:
        Unauthorized: the request names another task or another agent.
    """
    who = caller.identity
    if any(getattr(request, field, None) not in (None, who.task) for field in ("id", "task_id", "worker_task")):
        raise Unauthorized(f"this token is for the task {who.task} only", about="token")
    for field, name in BETWEEN_AGENTS.items():
        if getattr(request, field, None):
            raise Unauthorized(f"you cannot write to other agents; leave out `{name}` to comment on {who.task}")
    fixed = {"id": who.task, "epoch": who.epoch, "instance_id": None, "session_id": caller.metadata.session_id}
    return replace(request, **{field: value for field, value in fixed.items() if hasattr(request, field)})
