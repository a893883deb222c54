"""The todo lists of agents: the private plan of one session, which its own tool writes.

A todo is not a task. No other agent gets it, it has no holder and no attempts, it is in no queue and no count, and it
ends with its session. The server keeps a copy, so that people see how far an agent is.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Annotated, Any, Literal

import msgspec
from msgspec import UNSET, Meta, UnsetType

from claudebench.agents.domains.hooks.model import HookProcessed, HookRequest
from claudebench.base.secrets.redaction import mask_json
from claudebench.core.log.event import EventPayload, EventType
from claudebench.core.patterns.label import Consistency, Pattern
from claudebench.core.resilience.policy import UNLIMITED
from claudebench.core.rpc.command import HOOK_TRANSPORTS, handler
from claudebench.core.rpc.command_docs import CommandDocs, Example
from claudebench.core.rpc.context import Change, Context
from claudebench.core.rpc.validation import check_size
from claudebench.core.store.script import LuaScript

if TYPE_CHECKING:
    from claudebench.core.store.connection import Connection
    from claudebench.core.store.origin import Origin

WRITE = LuaScript(__package__, "write")
LISTS = LuaScript(__package__, "lists")
SCRIPTS = (WRITE, LISTS)
TODOS_MAX = 1_000
TodoStatus = Literal["pending", "in_progress", "completed"]
TodoText = Annotated[str, Meta(min_length=1)]
LISTS_MAX = 50
_FIELDS = ("content", "status", "activeForm")
TODOS_BYTES_MAX = 262_144
REASON = "the agent owns its list, and the server keeps a copy"

_encode = msgspec.json.Encoder().encode
_pack = msgspec.msgpack.Encoder().encode
_unpack = msgspec.msgpack.Decoder(list[str]).decode


class Todo(msgspec.Struct, rename="camel"):
    """An item of an agent's todo list."""

    content: TodoText
    status: TodoStatus
    active_form: TodoText | UnsetType = UNSET


class TodoChange(msgspec.Struct, rename="camel", omit_defaults=True):
    """A change of one todo. Omitted fields keep their values."""

    id: Annotated[str, Meta(min_length=1, max_length=100, description="What the agent calls the todo")]
    content: TodoText | UnsetType = UNSET
    status: TodoStatus | UnsetType = UNSET
    active_form: TodoText | UnsetType = UNSET
    removed: Annotated[bool, Meta(description="Whether the todo was deleted")] = False


class TodoWrite(HookRequest):
    todos: Annotated[list[Todo], Meta(max_length=TODOS_MAX, description="The whole list")]


class TodoChanges(HookRequest):
    todos: Annotated[list[TodoChange], Meta(max_length=TODOS_MAX, description="The changed todos")]


class TodoListRequest(msgspec.Struct, forbid_unknown_fields=True): ...


class SessionTodos(msgspec.Struct, rename="camel"):
    """The todo list of one session."""

    instance_id: str
    todos: list[Todo]


class TodoLists(msgspec.Struct, rename="camel"):
    """The todo lists of registered sessions, the latest change first."""

    todo_lists: list[SessionTodos]


class TodosWritten(EventPayload):
    """The todo list of an agent."""

    todos: list[Todo]


class TodosChanged(EventPayload):
    """The todos that an agent changed, and their new values."""

    todos: list[TodoChange]


EVENTS = (
    EventType("hook.todos_written", "an agent wrote its todo list", TodosWritten),
    EventType("hook.todos_changed", "an agent changed single todos of its list", TodosChanged),
)


@dataclass(frozen=True, slots=True)
class TodoStore:
    """The todo lists of all workspaces."""

    connection: Connection

    async def write(
        self, origin: Origin, subject: str, todos: list[dict[str, Any]], *, is_change: bool
    ) -> Change[None]:
        """Replace the list of the actor, or change single todos. A list that stays the same appends no event.

        `todos` has each `Todo` or `TodoChange` as JSON, `subject` is the event's subject.
        """
        items = [
            (todo.get("id", ""), todo.get("removed", False), *(todo.get(name, "") for name in _FIELDS))
            for todo in todos
        ]
        (position,) = await self.connection.change(
            WRITE, origin, subject, _pack(items), int(is_change), _encode({"todos": todos})
        )
        return Change(position.decode(), result=None)

    async def lists(self, workspace: str) -> list[SessionTodos]:
        """Return the lists that changed last, at most `LISTS_MAX`."""
        reply = await self.connection.run(LISTS, workspace, LISTS_MAX)
        return [_read_list(instance, fields) for instance, fields in zip(reply[::2], reply[1::2], strict=True)]


def _read_list(instance: bytes, fields: list[bytes]) -> SessionTodos:
    """Decode a session's todos from a flat hash reply, in which ids alternate with the packed values of `_FIELDS`."""
    items = dict(zip(fields[::2], map(_unpack, fields[1::2]), strict=True))
    ordered = (items[key] for key in sorted(items, key=_order))
    todos = [{name: text for name, text in zip(_FIELDS, values, strict=True) if text} for values in ordered]
    return SessionTodos(instance.decode(), msgspec.convert(todos, list[Todo]))


def _order(key: bytes) -> tuple[int, bytes]:
    """Sort `10` after `9`."""
    return len(key), key


@handler(
    "hook.todo_write",
    right="work",
    consistency=Consistency.ORDERED,
    transports=HOOK_TRANSPORTS,
    pattern=Pattern.HYBRID,
    pattern_reason=REASON,
    policy=UNLIMITED,
)
async def todo_write(request: TodoWrite, context: Context, store: TodoStore) -> HookProcessed:
    """Copy the todo list of an agent. Other agents do not get its todos; `todo.list` shows them."""
    return await _write(request, context, store, is_change=False)


@handler(
    "hook.todo_change",
    right="work",
    consistency=Consistency.ORDERED,
    transports=HOOK_TRANSPORTS,
    pattern=Pattern.HYBRID,
    pattern_reason=REASON,
    policy=UNLIMITED,
)
async def todo_change(request: TodoChanges, context: Context, store: TodoStore) -> HookProcessed:
    """Copy the changes that an agent made to single todos of its list."""
    return await _write(request, context, store, is_change=True)


async def _write(
    request: TodoWrite | TodoChanges, context: Context, store: TodoStore, *, is_change: bool
) -> HookProcessed:
    """Mask the secrets in the todos and store them: as single changes if `is_change`, else as the whole list."""
    check_size("todos", _encode(request.todos), TODOS_BYTES_MAX)
    todos = mask_json(msgspec.to_builtins(request.todos))
    origin = context.origin(request.instance_id or "")
    subject = request.session_id or request.instance_id or "-"
    context.record_change(await store.write(origin, subject, todos, is_change=is_change))
    return HookProcessed(processed=True)


@handler("todo.list", right="read", changes=False)
async def list_(request: TodoListRequest, context: Context, store: TodoStore) -> TodoLists:  # noqa: ARG001
    """Return the todo lists of agent sessions. They are private plans, not shared tasks."""
    return TodoLists(await store.lists(context.workspace))


COMMANDS = (todo_write, todo_change, list_)

_TODO = {"content": "Read the changes", "status": "in_progress"}
EXAMPLES = {
    "hook.todo_write": CommandDocs((Example("a list with one item", {"todos": [_TODO]}, {"processed": True}),)),
    "hook.todo_change": CommandDocs(
        (Example("a completed todo", {"todos": [{"id": "1", "status": "completed"}]}, {"processed": True}),)
    ),
    "todo.list": CommandDocs(
        (
            Example(
                "the list of one session",
                {},
                {"todoLists": [{"instanceId": "claude-1", "todos": [_TODO]}]},
                given=(
                    ("system.register", {"instanceId": "claude-1", "roles": []}),
                    ("hook.todo_write", {"instanceId": "claude-1", "todos": [_TODO]}),
                ),
            ),
        )
    ),
}
