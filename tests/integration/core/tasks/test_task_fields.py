"""Each field of a task reaches every place. A failure names the place that a new field is still missing in."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING, Any

import msgspec
from msgspec.structs import fields

from claudebench.core.domains.tasks.events import TaskCreated
from claudebench.core.domains.tasks.model import FILTERS, Task, TaskCreateRequest, TaskListRequest, TaskUpdates
from claudebench.errors import ClaudeBenchError

if TYPE_CHECKING:
    from claudebench.testing import RawClient

TEXT = "sample"
SAMPLES: dict[str, Any] = {
    **dict.fromkeys(("priority", "priorityMin", "maxAttempts"), 77),
    **dict.fromkeys(("delayMs", "retryDelayMs", "retryDelayMaxMs", "timeoutMs"), 77_000),
    **dict.fromkeys(("requires", "labels"), (TEXT,)),
    "metadata": {TEXT: 1},
    "arguments": {TEXT: 1},
    "dependsOn": ["t-1"],
    "parentId": "t-1",
    "runAt": f"{datetime.now(UTC) + timedelta(days=2):%Y-%m-%d}T00:00:00.000Z",
    "status": "failed",
    "agent": "claude:haiku",
}
"""A valid value for each field that does not take `TEXT`. It differs from the default."""
SHOWN_AS = {"delayMs": "runAt"}
NEEDS = {"retryDelayMaxMs": {"retryDelayMs": 1_000}}
FILTERED_FIELD = {"label": "labels", "priorityMin": "priority", "textPrefix": "text"}
"""The field of `task.create` for each filter with another name."""
NOT_FILTERS = {"order_by", "order", "limit", "archived", "after", "timeout_ms", "cursor"}


def sample(name: str, request: type[msgspec.Struct], **required: Any) -> dict[str, Any]:
    """Return the parameters of a request that sets this field."""
    params = {**required, **NEEDS.get(name, {}), name: SAMPLES.get(name, TEXT)}
    try:
        msgspec.json.decode(msgspec.json.encode(params), type=request)
    except msgspec.ValidationError as error:
        raise AssertionError(f"add a value for {name} to SAMPLES of this test: {error}") from None
    return dict(msgspec.json.decode(msgspec.json.encode(params)))


async def read_copies(asking: RawClient, task_id: str) -> tuple[Any, Any]:
    """Return a task from the store and from the SQL record."""
    try:
        recorded = await asking.call("task.get", id=task_id, archived=True, after=asking.position)
    except ClaudeBenchError as error:
        status = await asking.call("record.status")
        raise AssertionError(f"tables.py, projection.py and the migration must agree: {status}") from error
    return await asking.call("task.get", id=task_id), recorded


async def test_each_field_of_a_new_task_reaches_every_place(asking: RawClient) -> None:
    """Each field of `task.create`, sent alone, is in the reply of `task.get`, in the SQL record and in the history."""
    await asking.call("task.create", text="the parent")
    for name in (each.encode_name for each in fields(TaskCreateRequest)):
        shown = SHOWN_AS.get(name, name)
        params = sample(name, TaskCreateRequest, text="a task")
        assert shown in Task.__struct_encode_fields__, f"add {name} to Task in tasks/model.py"
        task_id = (await asking.call("task.create", **params))["id"]

        stored, recorded = await read_copies(asking, task_id)
        created = (await asking.call("task.history", id=task_id))["events"][0]["payload"]
        is_kept = shown in stored if name in SHOWN_AS else stored.get(name) == params[name]
        assert is_kept, f"add {name} to TaskSpec, task_to_create and make_task in tasks/stored_task.py"
        assert recorded.get(shown) == stored[shown], f"add {name} to tables.py, projection.py and history.py of tasks"
        try:
            msgspec.convert(created, TaskCreated)
        except msgspec.ValidationError as error:
            raise AssertionError(f"add {name} to the payload of task.created in tasks/events.py: {error}") from None


async def test_each_update_reaches_the_store_and_the_record(asking: RawClient) -> None:
    """Each field of `task.update` changes the task in the store and in the SQL record."""
    for name in (each.encode_name for each in fields(TaskUpdates) if each.name != "status"):
        task_id = (await asking.call("task.create", text=name))["id"]
        updates = sample(name, TaskUpdates)
        await asking.call("task.update", id=task_id, updates=updates)

        stored, recorded = await read_copies(asking, task_id)
        assert stored.get(name) == updates[name], f"pass {name} from tasks/store.py to update.lua, and store it there"
        assert recorded.get(name) == updates[name], f"add the change of {name} to projection.py and tables.py of tasks"


async def test_each_filter_applies_to_the_store_and_the_record(asking: RawClient) -> None:
    """Each filter of `task.list` returns a task that matches and no other, and a cursor depends on it."""
    other = (await asking.call("task.create", text="matches no filter"))["id"]
    settable = {each.encode_name for each in fields(TaskCreateRequest)}
    for field in (each for each in fields(TaskListRequest) if each.name not in NOT_FILTERS):
        name = field.name
        set_by = FILTERED_FIELD.get(field.encode_name, field.encode_name)
        matching = set()
        if set_by in settable:
            matching = {(await asking.call("task.create", **sample(set_by, TaskCreateRequest, text="a task")))["id"]}
        params = sample(field.encode_name, TaskListRequest, after=asking.position)
        pages = [await asking.call("task.list", archived=each, **params) for each in (False, True)]
        stored, recorded = ({task["id"] for task in page["tasks"]} & {other, *matching} for page in pages)

        assert name in FILTERS, f"add {name} to FILTERS in tasks/model.py"
        assert stored == matching, f"pass {name} from tasks/store.py to list.lua, and filter by it there"
        assert recorded == matching, f"fill the column in tasks/projection.py, and filter by {name} in history.py"
