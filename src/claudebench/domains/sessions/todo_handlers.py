"""Commands for the todo lists of agents."""

from __future__ import annotations

import msgspec

from claudebench.core.patterns.label import Consistency, Pattern
from claudebench.core.resilience.policy import UNLIMITED
from claudebench.core.rpc.command import HOOK_TRANSPORTS, handler
from claudebench.core.rpc.context import Context
from claudebench.core.rpc.validation import check_size
from claudebench.domains.hooks.model import HookProcessed
from claudebench.domains.sessions import todo_model
from claudebench.domains.sessions.todo_store import TodoStore
from claudebench.guard.redaction import mask_json

TODOS_BYTES_MAX = 262_144
REASON = "the agent owns its list, and the server keeps a copy"
_encode = msgspec.json.Encoder().encode


@handler(
    "hook.todo_write",
    consistency=Consistency.ORDERED,
    transports=HOOK_TRANSPORTS,
    pattern=Pattern.HYBRID,
    pattern_reason=REASON,
    policy=UNLIMITED,
)
async def todo_write(request: todo_model.TodoWrite, context: Context, store: TodoStore) -> HookProcessed:
    """Copy the todo list of an agent. Other agents do not get its todos; `todo.list` shows them."""
    return await _write(request, context, store, is_change=False)


@handler(
    "hook.todo_change",
    consistency=Consistency.ORDERED,
    transports=HOOK_TRANSPORTS,
    pattern=Pattern.HYBRID,
    pattern_reason=REASON,
    policy=UNLIMITED,
)
async def todo_change(request: todo_model.TodoChanges, context: Context, store: TodoStore) -> HookProcessed:
    """Copy the changes that an agent made to single todos of its list."""
    return await _write(request, context, store, is_change=True)


async def _write(
    request: todo_model.TodoWrite | todo_model.TodoChanges, context: Context, store: TodoStore, *, is_change: bool
) -> HookProcessed:
    check_size("todos", _encode(request.todos), TODOS_BYTES_MAX)
    todos = mask_json(msgspec.to_builtins(request.todos))
    origin, subject = context.origin(request.instance_id or ""), request.session_id or request.instance_id or "-"
    context.record_change(await store.write(origin, subject, todos, is_change=is_change))
    return HookProcessed(processed=True)


@handler("todo.list", changes=False)
async def list_(request: todo_model.TodoListRequest, context: Context, store: TodoStore) -> todo_model.TodoLists:  # noqa: ARG001
    """Return the todo lists of agent sessions. They are private plans, not shared tasks."""
    return todo_model.TodoLists(await store.lists(context.workspace))


COMMANDS = (todo_write, todo_change, list_)
