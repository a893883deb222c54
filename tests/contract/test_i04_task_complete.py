"""Contract rows I.4: `task.complete`."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any

import pytest
import pytest_asyncio
from tests.contract.contract_client import CONFLICT, INVALID, UNKNOWN
from tests.contract.reference_rows import row

if TYPE_CHECKING:
    from tests.contract.contract_client import ContractClient, Json

pytestmark = pytest.mark.asyncio(loop_scope="module")

WORKER = "worker-a"


@pytest_asyncio.fixture(loop_scope="module", autouse=True)
async def worker(api: ContractClient) -> str:
    """A registered instance."""
    await api.call("system.register", instanceId=WORKER, roles=["worker"])
    return WORKER


async def assigned(api: ContractClient) -> str:
    """Create a task, assign it and return its id."""
    task: Json = await api.call("task.create", text="To be completed")
    await api.call("task.assign", taskId=task["id"], instanceId=WORKER)
    return str(task["id"])


@row("I.4.1")
async def test_valid_input_is_accepted(api: ContractClient) -> None:
    """Only the id is required, and a result can be any JSON value."""
    await api.call("task.complete", id=await assigned(api))
    for result in ({"ok": True}, "text", 42, None):
        n = await assigned(api)
        await api.call("task.complete", id=n, result=result)
        assert (await api.call("task.get", id=n))["result"] == result


@row("I.4.2")
async def test_invalid_input_is_refused(api: ContractClient) -> None:
    """A missing or empty id is refused."""
    wrong: list[Json] = [{}, {"id": ""}, {"result": {"ok": True}}]
    assert [await api.error_code("task.complete", **params) for params in wrong] == [INVALID] * 3


@row("I.4.3")
async def test_a_task_is_completed(api: ContractClient) -> None:
    """The result has id, status and time, and the task keeps its result."""
    n = await assigned(api)
    result = {"output": "done", "files": ["a", "b"]}
    answer = await api.call("task.complete", id=n, result=result)
    task = await api.call("task.get", id=n)

    assert (answer["id"], answer["status"]) == (n, "completed")
    assert datetime.fromisoformat(answer["completedAt"]) <= datetime.now(UTC)
    kept = (task["status"], task["completedAt"], task["result"])
    assert kept == ("completed", answer["completedAt"], result)


@row("I.4.4")
async def test_a_task_without_result_is_completed(api: ContractClient) -> None:
    """A task completes with an empty result or none; only `task.fail` fails it."""
    given: list[Json] = [{}, {"result": None}, {"result": 0}, {"result": False}, {"result": ""}]
    answers = [await api.call("task.complete", id=await assigned(api), **each) for each in given]
    failed = await api.call("task.fail", id=await assigned(api), error="it broke")

    assert [each["status"] for each in answers] == ["completed"] * 5
    assert failed["status"] == "failed"


@row("I.4.5")
async def test_an_unassigned_task_is_refused(api: ContractClient) -> None:
    """A task without an owner cannot be completed."""
    n = (await api.call("task.create", text="a"))["id"]

    assert await api.error_code("task.complete", id=n) == CONFLICT
    assert (await api.call("task.get", id=n))["status"] == "pending"


@row("I.4.6")
async def test_an_unknown_task_is_refused(api: ContractClient) -> None:
    """A malformed id is invalid, and an unknown one is not found."""
    assert await api.error_code("task.complete", id="t-nonexistent") == INVALID
    assert await api.error_code("task.complete", id="t-999") == UNKNOWN


@row("I.4.7")
async def test_no_second_completion(api: ContractClient) -> None:
    """A completed task cannot be completed again, but its owner can repeat the call and gets the same result."""
    n = await assigned(api)
    holder: dict[str, Any] = {"id": n, "instanceId": WORKER, "epoch": 1}
    first = await api.call("task.complete", **holder)

    assert await api.error_code("task.complete", id=n) == CONFLICT
    assert await api.call("task.complete", **holder) == first
    events = (await api.call("event.list", types=["task.completed"]))["events"]
    assert [each["subject"] for each in events] == [n]


@row("I.4.8")
async def test_completions_are_counted(api: ContractClient) -> None:
    """A list counts the completed tasks of an instance, and the metrics those of all."""
    for _ in range(3):
        await api.call("task.complete", id=await assigned(api))
    listed = await api.call("task.list", assignedTo=WORKER, status="completed")

    assert len(listed["tasks"]) == 3
    assert (await api.call("system.metrics"))["tasksCompleted"] == 3


@row("I.4.9")
async def test_the_duration_follows_from_two_times(api: ContractClient) -> None:
    """The duration of a task is the difference of two times, which the task and its event have."""
    n = await assigned(api)
    await api.call("task.complete", id=n)
    task = await api.call("task.get", id=n)
    payload = (await api.newest("task.completed"))["payload"]

    started, ended = (datetime.fromisoformat(task[name]) for name in ("createdAt", "completedAt"))
    assert payload["completedMs"] - payload["createdMs"] == round((ended - started).total_seconds() * 1000) >= 0
    assert "duration" not in task


@row("I.4.10")
async def test_an_event_is_written(api: ContractClient) -> None:
    """The event has the task's id, status and result."""
    n = await assigned(api)
    await api.call("task.complete", id=n, result={"ok": True})
    payload = (await api.newest("task.completed"))["payload"]

    assert (payload["id"], payload["status"], payload["result"]) == (n, "completed", {"ok": True})


@row("I.4.11")
async def test_a_string_id_is_returned(api: ContractClient) -> None:
    """A request with a string id gets its reply under that id."""
    params = {"id": await assigned(api), "result": {"success": True}}
    assert (await api.request("task.complete", params, id="req-126"))["result"]["status"] == "completed"


@row("I.4.12")
async def test_a_response_matches_json_rpc(api: ContractClient) -> None:
    """The reply is JSON-RPC 2.0, and its result fits the published schema."""
    reply = await api.request("task.complete", {"id": await assigned(api), "result": 1})

    assert reply["jsonrpc"] == "2.0"
    assert (await api.schemas("task.complete")).is_valid_result(reply["result"])
