"""Contract rows I.1: `task.create`."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

import pytest
from tests.contract.contract_client import INVALID, UNKNOWN
from tests.contract.reference_rows import row

if TYPE_CHECKING:
    from tests.contract.contract_client import ContractClient, Json

pytestmark = pytest.mark.asyncio(loop_scope="module")

STATUSES = ["pending", "in_progress", "completed", "failed"]
WRONG: list[Json] = [{"text": ""}, {"text": "x" * 501}, {"text": "a", "priority": -1}, {"text": "a", "priority": 101}]


@row("I.1.1")
async def test_valid_input_is_accepted(api: ContractClient) -> None:
    """A text of 1 to 500 characters and a priority of 0 to 100 are valid, and everything else is refused."""
    given: list[Json] = [
        {"text": "Test task", "priority": 50}, {"text": "x" * 500}, {"text": "a", "priority": 0},
        {"text": "a", "priority": 100},
    ]  # fmt: skip
    for params in given:
        await api.call("task.create", **params)
    assert [await api.error_code("task.create", **params) for params in WRONG] == [INVALID] * 4


@row("I.1.2")
async def test_output_matches_the_contract(api: ContractClient) -> None:
    """The published schema requires the fields of the contract, and a real result fits it."""
    published = await api.schemas("task.create")

    assert {"id", "text", "status", "priority", "createdAt"} <= set(published.result_schema["required"])
    assert published.is_valid_result(await api.call("task.create", text="Test task", priority=50))


@row("I.1.3")
async def test_status_is_one_of_four(api: ContractClient) -> None:
    """A new task has one of the four statuses. The schema of all tasks allows these, and `cancelled`."""
    published = await api.schemas("task.create")
    task = await api.call("task.create", text="a")

    assert set(published.result_schema["properties"]["status"]["enum"]) == {*STATUSES, "cancelled"}
    assert task["status"] in STATUSES
    assert [published.is_valid_result(task | {"status": status}) for status in [*STATUSES, "done"]] == [True] * 4 + [
        False
    ]


@row("I.1.4")
async def test_ids_have_a_form(api: ContractClient) -> None:
    """An id is `t-` and a positive number; every other id is invalid."""
    named = {UNKNOWN: ["t-123", "t-1234567890"], INVALID: ["t-0", "task-123", "123", "t_123", "t-abc"]}

    assert re.fullmatch(r"t-\d+", (await api.call("task.create", text="a"))["id"])
    for code, ids in named.items():
        assert [await api.error_code("task.get", id=each) for each in ids] == [code] * len(ids)


@row("I.1.5")
async def test_a_task_is_created(api: ContractClient) -> None:
    """The result has id, text, status, priority and time, and `task.get` returns the same."""
    task = await api.call("task.create", text="Contract task", priority=75)

    assert re.fullmatch(r"t-\d+", task["id"])
    assert (task["text"], task["status"], task["priority"]) == ("Contract task", "pending", 75)
    assert re.fullmatch(r"\d{4}-\d\d-\d\dT[\d:.]+Z", task["createdAt"])
    stored = await api.call("task.get", id=task["id"])
    assert stored == {**task, "traceparent": stored["traceparent"]}


@row("I.1.6")
async def test_violations_are_refused(api: ContractClient) -> None:
    """Invalid input creates no task, and the default priority is 50."""
    assert [await api.error_code("task.create", **params) for params in [*WRONG, {}]] == [INVALID] * 5
    assert (await api.call("task.list"))["totalCount"] == 0
    assert (await api.call("task.create", text="Test"))["priority"] == 50


@row("I.1.7")
async def test_an_event_is_written(api: ContractClient) -> None:
    """The event has the task's id and priority, and its text in `doc`."""
    task = await api.call("task.create", text="Event task", priority=60)
    event = await api.newest("task.created")

    assert (event["subject"], event["payload"]["id"]) == (task["id"], task["id"])
    assert (event["payload"]["doc"]["text"], event["payload"]["priority"]) == ("Event task", 60)


@row("I.1.8")
async def test_a_string_id_is_returned(api: ContractClient) -> None:
    """A request with a string id gets its reply under that id."""
    reply = await api.request("task.create", {"text": "Test task", "priority": 50}, id="req-123")
    assert reply["id"] == "req-123"


@row("I.1.9")
async def test_a_response_matches_json_rpc(api: ContractClient) -> None:
    """The reply is JSON-RPC 2.0, and its result fits the published schema."""
    reply = await api.request("task.create", {"text": "Test task"})

    assert (reply["jsonrpc"], reply["id"]) == ("2.0", 1)
    assert (await api.schemas("task.create")).is_valid_result(reply["result"])
