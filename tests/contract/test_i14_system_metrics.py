"""Contract rows I.14: `system.metrics`."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.contract.contract_client import INVALID
from tests.contract.reference_rows import row

if TYPE_CHECKING:
    from tests.contract.contract_client import ContractClient, Json

pytestmark = pytest.mark.asyncio(loop_scope="module")

NAMES = ("eventsProcessed", "tasksCompleted", "averageLatency", "memoryUsage")
COUNTED = {"eventsProcessed", "tasksCompleted", "memoryUsage"}


async def work(api: ContractClient, tasks: int, completed: int) -> None:
    """Register an instance, create tasks and complete some: one event each, and two for each completed task."""
    await api.call("system.register", instanceId="w", roles=[])
    for _ in range(tasks):
        await api.call("task.create", text="a")
    for _ in range(completed):
        task = (await api.call("task.claim", instanceId="w"))["task"]
        await api.call("task.complete", id=task["id"], instanceId="w", epoch=task["epoch"])


@row("I.14.1")
async def test_no_params_are_required(api: ContractClient) -> None:
    """An empty object is valid, and no parameter is required."""
    assert (await api.schemas("system.metrics")).params_schema["required"] == []
    await api.call("system.metrics")


@row("I.14.2")
async def test_output_is_four_numbers(api: ContractClient) -> None:
    """The four fields are numbers; counts are always present, and means only with samples."""
    told = (await api.schemas("system.metrics")).result_schema

    assert {told["properties"][name]["type"] for name in NAMES} == {"integer", "number"}
    assert set(NAMES) & set(told["required"]) == COUNTED


@row("I.14.3")
async def test_no_count_is_left_out(api: ContractClient) -> None:
    """The published schema requires the counts, but not the means."""
    published = await api.schemas("system.metrics")
    answer = await api.call("system.metrics")
    without = {name: {key: value for key, value in answer.items() if key != name} for name in NAMES}

    assert {name for name in NAMES if not published.is_valid_result(without[name])} == COUNTED
    assert not published.is_valid_result({})


@row("I.14.4")
async def test_invalid_results_do_not_fit(api: ContractClient) -> None:
    """The published schema allows only numbers."""
    published = await api.schemas("system.metrics")
    answer = await api.call("system.metrics")
    wrong = [answer | {name: value} for name in NAMES for value in ("100", None, "fast", True)]
    assert [published.is_valid_result(each) for each in wrong] == [False] * 16


@row("I.14.5")
async def test_a_missing_mean_is_left_out(api: ContractClient) -> None:
    """A mean without samples is left out, not null or 0."""
    published = await api.schemas("system.metrics")
    answer = await api.call("system.metrics")
    del answer["averageLatency"]

    assert published.is_valid_result(answer)
    assert not published.is_valid_result(answer | {"averageLatency": None})


@row("I.14.6")
async def test_metrics_are_numbers(api: ContractClient) -> None:
    """The result fits the published schema, and its fields are numbers."""
    answer = await api.call("system.metrics")

    assert (await api.schemas("system.metrics")).is_valid_result(answer)
    assert {type(answer[name]) for name in NAMES if name in answer} <= {int, float}


@row("I.14.7")
async def test_memory_is_measured(api: ContractClient) -> None:
    """The server uses some memory, and less than ten gigabytes."""
    assert 0 < (await api.call("system.metrics"))["memoryUsage"] < 10_000


@row("I.14.8")
async def test_metrics_are_counted(api: ContractClient) -> None:
    """Events and completions are counted for the workspace, and the mean is measured."""
    await work(api, tasks=4, completed=3)
    answer = await api.call("system.metrics")

    assert (answer["eventsProcessed"], answer["tasksCompleted"]) == (1 + 4 + 2 * 3, 3)
    assert answer["averageLatency"] > 0


@row("I.14.9", "I.14.10")
async def test_a_count_of_zero_is_returned(api: ContractClient) -> None:
    """Both counts are 0 in a new workspace, not missing."""
    answer = await api.call("system.metrics")

    assert (answer["eventsProcessed"], answer["tasksCompleted"]) == (0, 0)
    assert answer["memoryUsage"] > 0


@row("I.14.11")
async def test_a_string_id_is_returned(api: ContractClient) -> None:
    """A request with a string id gets its reply under that id."""
    assert "result" in await api.request("system.metrics", {}, id="metrics-1")


@row("I.14.12")
async def test_a_response_matches_json_rpc(api: ContractClient) -> None:
    """The reply is JSON-RPC 2.0, and its result fits the published schema."""
    reply = await api.request("system.metrics")

    assert reply["jsonrpc"] == "2.0"
    assert (await api.schemas("system.metrics")).is_valid_result(reply["result"])


@row("I.14.13")
async def test_a_notification_is_not_answered(api: ContractClient) -> None:
    """A request without an id gets no reply."""
    assert await api.notify("system.metrics", {}) == (204, b"")


@row("I.14.14")
async def test_an_error_matches_json_rpc(api: ContractClient) -> None:
    """An error reply has a code and a message, and no result."""
    wrong: Json = {"window": 5}
    reply = await api.request("system.metrics", wrong)

    assert (reply["error"]["code"], "result" in reply) == (INVALID, False)
    assert reply["error"]["message"]
