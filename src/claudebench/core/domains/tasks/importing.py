"""`task.import`: creates the tasks of a Markdown list. The store remembers each text, so no item is added twice."""

from __future__ import annotations

import asyncio
from hashlib import sha256
from typing import TYPE_CHECKING, Annotated

import msgspec
from msgspec import Meta

from claudebench.core.domains.tasks.markdown_items import line_error
from claudebench.core.domains.tasks.markdown_list import comparable, read_list
from claudebench.core.domains.tasks.model import TaskCreateRequest, TaskRequest
from claudebench.core.domains.tasks.store import TaskStore
from claudebench.core.domains.tasks.stored_task import task_to_create
from claudebench.core.patterns.label import Consistency
from claudebench.core.resilience.policy import COSTLY
from claudebench.core.rpc.command import handler
from claudebench.core.rpc.command_docs import CommandDocs, Example
from claudebench.core.rpc.context import Change, Context
from claudebench.core.store.script import LuaScript
from claudebench.errors import LimitReached, NotFound

if TYPE_CHECKING:
    from claudebench.core.domains.tasks.markdown_items import ListItem

IMPORT = LuaScript(__package__, "import")
SCRIPTS = (IMPORT,)
TEXT_MAX = 500


class TaskImportRequest(TaskRequest):
    markdown: Annotated[str, Meta(max_length=500_000, description="A list; `(after: 3)` in an item is a dependency")]


class ImportedItem(msgspec.Struct):
    """The task of an item. `state` is `new` or `waiting` for a new task, else its status or `gone`."""

    line: int
    id: str
    state: str


class ImportedList(msgspec.Struct):
    """The open items of a list, and the lines of items that were `skipped` because only the others have a checkbox."""

    items: list[ImportedItem]
    skipped: list[int]


@handler("task.import", right="work", consistency=Consistency.LINEARIZABLE, policy=COSTLY)
async def import_(request: TaskImportRequest, context: Context, tasks: TaskStore) -> ImportedList:
    """Create a task for each open item of a Markdown list, all or none. No text is ever imported twice."""
    items, skipped = await asyncio.to_thread(read_list, request.markdown)
    positions = {item: number for number, item in enumerate(items, 1)}
    rows = msgspec.msgpack.encode([_to_row(item, positions, context.identity.member) for item in items])
    try:
        arguments = rows, tasks.queue_max, tasks.priority_aging
        position, *outcomes = await tasks.connection.change(IMPORT, context.origin(), *arguments)
    except NotFound as error:
        problem = f"it waits for {error.data['id']}, which does not exist; remove the dependency"
        item_number = int(str(error.data["item"]))
        raise line_error(items[item_number - 1].line, problem) from None
    await tasks.connection.witness.reserve(context.workspace)  # so that no new id is reused after a data loss
    imported = [
        ImportedItem(item.line, f"t-{n}", state.decode()) for item, (n, state) in zip(items, outcomes, strict=True)
    ]
    return context.record_change(Change(position.decode(), ImportedList(imported, skipped)))


def _to_row(item: ListItem, positions: dict[ListItem, int], member: str) -> tuple[object, ...]:
    """Return an item as import.lua reads it: the hash of its text, its task, and its dependencies."""
    text = item.text
    description = item.description
    if len(text) > TEXT_MAX:
        description = f"{text}\n\n{description}".strip()
        text = f"{text[: TEXT_MAX - 1]}…"
    # A dependency is the id of an existing task, or another item of the list.
    after = [dependency[2:] if isinstance(dependency, str) else positions[dependency] for dependency in item.after]
    key = sha256(comparable(item.text).encode()).hexdigest()[:20]
    request = TaskCreateRequest(text=text, description=description, agent=item.agent)
    return key, task_to_create(request, member=member), after


COMMANDS = (import_,)
_ITEMS = [{"line": 1, "id": "t-1", "state": "new"}, {"line": 2, "id": "t-2", "state": "waiting"}]
_LIST = {"markdown": "1. Write the tests\n2. Publish (after: 1)"}
EXAMPLES = {
    "task.import": CommandDocs((Example("two tasks", _LIST, {"items": _ITEMS, "skipped": []}),), errors=(LimitReached,))
}
