"""Requests, replies and events of todo lists."""

from __future__ import annotations

from typing import Annotated, Literal

import msgspec
from msgspec import UNSET, Meta, UnsetType

from claudebench.core.log.event import EventPayload, EventType
from claudebench.domains.hooks.model import HookRequest

TODOS_MAX = 1_000
TodoStatus = Literal["pending", "in_progress", "completed"]
TodoText = Annotated[str, Meta(min_length=1)]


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
