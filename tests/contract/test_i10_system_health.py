"""Contract rows I.10: `system.health`."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

import pytest
from tests.contract.contract_client import ContractClient
from tests.contract.reference_rows import row

from claudebench.testing import Server, eventually, serve

if TYPE_CHECKING:
    from pathlib import Path

    from tests.contract.contract_client import Json

pytestmark = pytest.mark.asyncio(loop_scope="module")

STATUSES = ["healthy", "degraded", "unhealthy"]
SERVICES = {
    "redis",
    "disk",
    "loss",
    "memory",
    "log",
    "idempotency",
    "record",
    "audit",
    "schedules",
    "partition",
    "views",
}


@row("I.10.1")
async def test_no_params_are_required(api: ContractClient) -> None:
    """An empty object is valid, and no parameter is required."""
    asked = (await api.schemas("system.health")).params_schema

    assert (asked["type"], asked["required"]) == ("object", [])
    await api.call("system.health")


@row("I.10.2")
async def test_output_matches_the_contract(api: ContractClient) -> None:
    """`status` and `services` are required, and each status is valid with any services."""
    published = await api.schemas("system.health")

    assert set(published.result_schema["required"]) == {"status", "services"}
    samples = [{"status": each, "services": {"redis": each != "unhealthy"}} for each in STATUSES]
    assert all(published.is_valid_result(each) for each in samples)


@row("I.10.3")
async def test_the_status_is_one_of_three(api: ContractClient) -> None:
    """The published schema allows exactly three statuses."""
    assert set((await api.schemas("system.health")).result_schema["properties"]["status"]["enum"]) == set(STATUSES)


@row("I.10.4")
async def test_services_are_booleans(api: ContractClient) -> None:
    """Each service is a boolean; the result lists only the services in use."""
    services = (await api.schemas("system.health")).result_schema["properties"]["services"]

    assert services == {"type": "object", "additionalProperties": {"type": "boolean"}}
    assert {"postgres", "mcp"}.isdisjoint((await api.call("system.health"))["services"])


@row("I.10.5")
async def test_invalid_results_do_not_fit(api: ContractClient) -> None:
    """The published schema requires a valid status and the services."""
    published = await api.schemas("system.health")
    wrong: list[Json] = [
        {}, {"status": "healthy"}, {"services": {}}, {"status": "unknown", "services": {}},
        {"status": "healthy", "services": {"redis": "yes"}},
    ]  # fmt: skip
    assert [published.is_valid_result(each) for each in wrong] == [False] * 5


@row("I.10.6")
async def test_every_service_is_reported(api: ContractClient) -> None:
    """The result has a valid status, and a boolean for each service in use."""
    answer = await api.call("system.health")

    assert answer["status"] in STATUSES
    services = {*SERVICES, "processes"} if os.environ.get("CLAUDEBENCH_PROCESSES", "1") != "1" else SERVICES
    assert {name: type(value) for name, value in answer["services"].items()} == dict.fromkeys(services, bool)


@row("I.10.7")
async def test_a_failing_service_is_reported(tmp_path: Path) -> None:
    """A lost store is reported in a valid result, and so is its recovery."""
    async with serve(tmp_path / "data") as server, server.client() as client:
        published = await ContractClient(client).schemas("system.health")
        server.kill_store()
        ill = await eventually(lambda: _ill(client_of(server)))
        await eventually(client.is_healthy)

    assert (ill["status"], ill["services"]["redis"]) == ("unhealthy", False)
    assert published.is_valid_result(ill)


def client_of(server: Server) -> ContractClient:
    """Return a client in the default workspace of a server."""
    return ContractClient(server.client())


async def _ill(api: ContractClient) -> Json | None:
    async with api.client:
        answer: Json = await api.call("system.health")
    return None if answer["status"] == "healthy" else answer


@row("I.10.8")
async def test_the_status_follows_the_services(api: ContractClient) -> None:
    """The server is healthy when all services are, even without registered instances."""
    answer = await api.call("system.health")

    assert (await api.call("instance.list"))["instances"] == []
    assert (answer["status"], set(answer["services"].values())) == ("healthy", {True})


@row("I.10.9")
async def test_a_string_id_is_returned(api: ContractClient) -> None:
    """A request with a string id gets its reply under that id."""
    assert "result" in await api.request("system.health", {}, id="health-1")


@row("I.10.10")
async def test_a_response_matches_json_rpc(api: ContractClient) -> None:
    """The reply is JSON-RPC 2.0, and its result fits the published schema."""
    reply = await api.request("system.health")

    assert (reply["jsonrpc"], {"status", "services"} <= reply["result"].keys()) == ("2.0", True)
    assert (await api.schemas("system.health")).is_valid_result(reply["result"])


@row("I.10.11")
async def test_a_notification_is_not_answered(api: ContractClient) -> None:
    """A request without an id gets no reply."""
    assert await api.notify("system.health", {}) == (204, b"")
