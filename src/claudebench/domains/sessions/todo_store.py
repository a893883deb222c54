"""Calls the Lua scripts of todo lists."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

import msgspec

from claudebench.core.rpc.context import Change
from claudebench.core.store.script import LuaScript
from claudebench.domains.sessions.todo_model import SessionTodos, Todo

if TYPE_CHECKING:
    from claudebench.core.store.connection import Connection
    from claudebench.core.store.origin import Origin

WRITE = LuaScript(__package__, "write")
LISTS = LuaScript(__package__, "lists")
SCRIPTS = (WRITE, LISTS)
LISTS_MAX = 50
_FIELDS = ("content", "status", "activeForm")
_encode = msgspec.json.Encoder().encode
_pack = msgspec.msgpack.Encoder().encode
_unpack = msgspec.msgpack.Decoder(list[str]).decode


@dataclass(frozen=True, slots=True)
class TodoStore:
    """The todo lists of all workspaces."""

    connection: Connection

    async def write(
        self, origin: Origin, subject: str, todos: list[dict[str, Any]], *, is_change: bool
    ) -> Change[None]:
        """Replace the list of the actor, or change single todos. A list that stays the same appends no event.

        `todos` has each `Todo` or `TodoChange` as JSON, `subject` is that of the event.
        """
        items = [
            (each.get("id", ""), each.get("removed", False), *(each.get(name, "") for name in _FIELDS))
            for each in todos
        ]
        (position,) = await self.connection.change(
            WRITE, origin, subject, _pack(items), int(is_change), _encode({"todos": todos})
        )
        return Change(position.decode(), None)

    async def lists(self, workspace: str) -> list[SessionTodos]:
        """Return the lists that changed last, at most `LISTS_MAX`."""
        reply = await self.connection.run(LISTS, workspace, LISTS_MAX)
        return [_read_list(instance, fields) for instance, fields in zip(reply[::2], reply[1::2], strict=True)]


def _read_list(instance: bytes, fields: list[bytes]) -> SessionTodos:
    items = dict(zip(fields[::2], map(_unpack, fields[1::2]), strict=True))
    ordered = (items[key] for key in sorted(items, key=_order))
    todos = [{name: text for name, text in zip(_FIELDS, each, strict=True) if text} for each in ordered]
    return SessionTodos(instance.decode(), msgspec.convert(todos, list[Todo]))


def _order(key: bytes) -> tuple[int, bytes]:
    """Sort `10` after `9`."""
    return len(key), key
