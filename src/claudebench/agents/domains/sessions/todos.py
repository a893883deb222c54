"""The todo lists of agents: the plan of one session, which its own tool writes.

The server keeps a copy, so that people see how far an agent is. By default a todo is private, and ends with its
session. With the setting `todo_tasks`, the script that stores the list also makes a task of each todo, as the
assessment's `TodoWriteHandler` does. The task is assigned to the session, and follows the todo. It requires the role of
the session's checkout, so if the session dies, only another session in that checkout can take it.
"""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass
from hashlib import sha256
from typing import TYPE_CHECKING, Annotated, Literal, cast

import msgspec
from msgspec import UNSET, Meta, UnsetType

from claudebench.agents.domains.hooks.model import HookProcessed, HookRequest
from claudebench.base.identity import member_of
from claudebench.base.secrets.redaction import mask_json
from claudebench.core.domains.tasks.model import DESCRIPTION_MAX, QUEUE_MAX, TEXT_MAX, TaskCreateRequest, TaskId
from claudebench.core.domains.tasks.stored_task import TaskToCreate, task_to_create
from claudebench.core.log.event import EventPayload, EventType
from claudebench.core.patterns.label import Consistency, Pattern
from claudebench.core.resilience.policy import UNLIMITED
from claudebench.core.rpc.command import HOOK_TRANSPORTS, handler
from claudebench.core.rpc.command_docs import CommandDocs, Example
from claudebench.core.rpc.context import Change, Context
from claudebench.core.rpc.validation import check_size
from claudebench.core.store.script import LuaScript
from claudebench.core.telemetry.throttled_log import ThrottledLog

if TYPE_CHECKING:
    from collections.abc import Iterator

    from claudebench.agents.protocol.adapter import Json
    from claudebench.agents.repository.checkouts import CheckoutFinder
    from claudebench.base.settings import Settings
    from claudebench.core.store.connection import Connection
    from claudebench.core.store.origin import Origin

WRITE = LuaScript(__package__, "write")
LISTS = LuaScript(__package__, "lists")
SCRIPTS = (WRITE, LISTS)
TODOS_MAX = 1_000
TodoStatus = Literal["pending", "in_progress", "completed"]
TodoText = Annotated[str, Meta(min_length=1)]
TodoId = Annotated[str, Meta(min_length=1, max_length=100, description="What the agent calls the todo")]
TodoDescription = Annotated[str, Meta(description="Details, for the todo's task")]
LISTS_MAX = 50
TODOS_BYTES_MAX = 262_144
REASON = "the agent owns its list, and the server keeps its copy and its tasks in step"

_encode = msgspec.json.Encoder().encode
_warn = ThrottledLog.to_log("warning")
_pack = msgspec.msgpack.Encoder().encode


class Todo(msgspec.Struct, rename="camel"):
    """An item of an agent's todo list. Without an id, it is the same todo as long as its content stays the same."""

    content: TodoText
    status: TodoStatus
    active_form: TodoText | UnsetType = UNSET
    id: TodoId | int | UnsetType = UNSET
    description: TodoDescription | UnsetType = UNSET


class TodoChange(msgspec.Struct, rename="camel", omit_defaults=True):
    """A change of one todo. Omitted fields keep their values."""

    id: TodoId
    content: TodoText | UnsetType = UNSET
    status: TodoStatus | UnsetType = UNSET
    active_form: TodoText | UnsetType = UNSET
    description: TodoDescription | UnsetType = UNSET
    removed: Annotated[bool, Meta(description="Whether the todo was deleted")] = False


class TodoRequest(HookRequest, kw_only=True):
    worker_task: Annotated[
        TaskId | None, Meta(description="Id of the task for which a worker runs the agent; its todos stay private")
    ] = None


class TodoWrite(TodoRequest):
    todos: Annotated[list[Todo], Meta(max_length=TODOS_MAX, description="The whole list")]


class TodoChanges(TodoRequest):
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


class TodoItem(msgspec.Struct, omit_defaults=True):
    """A written todo as the argument of write.lua. Empty fields keep their stored values.

    The script creates `task` if the todo has none yet. Otherwise it updates the todo's task with `task_text` and
    `task_description`, which are JSON.
    """

    id: str
    is_removed: bool = False
    content: str = ""
    status: str = ""
    active_form: str = ""
    task: TaskToCreate | None = None
    task_text: str = ""
    task_description: str = ""


@dataclass(frozen=True, slots=True)
class TodoStore:
    """The todo lists of all workspaces."""

    connection: Connection
    checkouts: CheckoutFinder
    settings: Settings

    async def write(
        self, origin: Origin, subject: str, todos: list[Json], *, is_change: bool, role: str | None
    ) -> Change[None]:
        """Replace the list of the actor, or change single todos. A list that stays the same appends no event.

        `todos` has each `Todo` or `TodoChange` as JSON, `subject` is the event's subject. Unless `role` is None, each
        new todo becomes a task that requires it. An empty role means the role of the actor's checkout.
        """
        member = member_of(origin.actor)
        ids = [todo["id"] for todo in todos] if is_change else _list_ids(todos)
        items = [
            _to_item(todo_id, todo, member, has_task=role is not None) for todo_id, todo in zip(ids, todos, strict=True)
        ]
        position, newest_task, problem = await self.connection.change(
            WRITE,
            origin,
            subject,
            _pack(items),
            int(is_change),
            _encode({"todos": todos}),
            role or "",
            QUEUE_MAX,
            self.settings.priority_aging,
        )
        if problem:
            _warn("todos got no tasks", instance=origin.actor, reason=problem.decode())
        if newest_task:  # so that its number is not used again after a data loss
            await self.connection.witness.reserve(origin.workspace, newest_task)
        return Change(position.decode(), result=None)

    async def lists(self, workspace: str) -> list[SessionTodos]:
        """Return the lists that changed last, at most `LISTS_MAX`."""
        reply = await self.connection.run(LISTS, workspace, LISTS_MAX)
        return [
            SessionTodos(instance.decode(), [_read_todo(*row) for row in rows])
            for instance, rows in zip(reply[::2], reply[1::2], strict=True)
        ]


def _list_ids(todos: list[Json]) -> Iterator[str]:
    """Yield a different id for each todo of a list: its own, or a hash of its text. Repeated ones are numbered."""
    repeats: Counter[str] = Counter()
    for todo in todos:
        todo_id = str(todo["id"]) if "id" in todo else sha256(todo["content"].encode()).hexdigest()[:12]
        repeats[todo_id] += 1
        yield todo_id if repeats[todo_id] == 1 else f"{todo_id}#{repeats[todo_id]}"


def _to_item(todo_id: str, todo: Json, member: str, *, has_task: bool) -> TodoItem:
    content = todo.get("content", "")
    text = content[:TEXT_MAX]
    description = todo.get("description") or (content if content != text else "")
    description = description[:DESCRIPTION_MAX]
    item = TodoItem(
        id=todo_id,
        is_removed=todo.get("removed", False),
        content=content,
        status=todo.get("status", ""),
        active_form=todo.get("activeForm", ""),
        task_text=_encode(text).decode() if text else "",
        task_description=_encode(description).decode() if description else "",
    )
    if has_task and text:
        request = TaskCreateRequest(text=text, description=description, metadata={"todoId": todo_id})
        item.task = task_to_create(request, member=member)
    return item


def _read_todo(content: bytes, status: bytes, active_form: bytes) -> Todo:
    return Todo(content.decode(), cast("TodoStatus", status.decode()), active_form.decode() or UNSET)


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
    """Copy the todo list of an agent. With the setting `todo_tasks`, each todo also becomes a task of that agent."""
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
    role = None
    is_unattended = request.worker_task or context.identity.task
    if store.settings.todo_tasks == "on" and not is_unattended:
        # An agent can move to another worktree. Outside a repository, its directory does not reveal its checkout.
        role = await store.checkouts.find_role(request.cwd or "/", context.caller.host, needs_repository=True)
    context.record_change(await store.write(origin, subject, todos, role=role, is_change=is_change))
    return HookProcessed(processed=True)


@handler("todo.list", right="read", changes=False)
async def list_(request: TodoListRequest, context: Context, store: TodoStore) -> TodoLists:  # noqa: ARG001
    """Return the todo lists of agent sessions, as the agents wrote them."""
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
