"""Contract rows I.12: `system.heartbeat`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import pytest
from tests.contract.contract_client import INVALID
from tests.contract.reference_rows import row

from claudebench.testing import eventually

if TYPE_CHECKING:
    from tests.contract.contract_client import ContractClient, Json

pytestmark = pytest.mark.asyncio(loop_scope="module")


async def heartbeat(api: ContractClient, instance: str = "worker-123") -> Any:
    return await api.call("system.heartbeat", instanceId=instance)


@row("I.12.1")
async def test_valid_input_is_accepted(api: ContractClient) -> None:
    """The id of an instance is required, and must be a non-empty string."""
    wrong: list[Json] = [{}, {"instanceId": ""}, {"instanceId": 123}]
    await heartbeat(api)

    assert (await api.schemas("system.heartbeat")).params_schema["required"] == ["instanceId"]
    assert [await api.error_code("system.heartbeat", **params) for params in wrong] == [INVALID] * 3


@row("I.12.2")
async def test_output_matches_the_contract(api: ContractClient) -> None:
    """`alive` is a required boolean, and unknown fields are allowed."""
    published = await api.schemas("system.heartbeat")
    answer = await heartbeat(api)
    given = (True, False, "true", 1)

    assert [published.is_valid_result(answer | {"alive": each}) for each in given] == [True, True, False, False]
    assert not published.is_valid_result({})
    assert published.is_valid_result(answer | {"other": 1})


@row("I.12.3")
async def test_the_result_has_more_fields(api: ContractClient) -> None:
    """The result also has the held tasks with their epochs, and the incarnation."""
    await api.call("system.register", instanceId="worker-123", roles=[])
    await api.call("task.create", text="a")
    await api.call("task.claim", instanceId="worker-123")

    assert await heartbeat(api) == {"alive": True, "held": [{"id": "t-1", "epoch": 1}], "incarnation": 1}


@row("I.12.4")
async def test_an_unknown_instance_is_not_alive(api: ContractClient) -> None:
    """The heartbeat of an unknown instance returns `alive: false` and does not register it."""
    assert await heartbeat(api) == {"alive": False, "held": []}
    assert (await api.call("instance.list"))["instances"] == []


@row("I.12.5")
async def test_a_registered_instance_is_alive(api: ContractClient) -> None:
    """A heartbeat of a silent instance makes it ACTIVE again."""
    await api.call("system.register", instanceId="worker-123", roles=[], deadAfterMs=500)
    await eventually(lambda: _silent(api))

    assert (await heartbeat(api))["alive"] is True
    assert (await api.instance("worker-123"))["state"] == "ACTIVE"


async def _silent(api: ContractClient) -> bool:
    state: str = (await api.instance("worker-123"))["state"]
    return state != "ACTIVE"


@row("I.12.6")
async def test_every_heartbeat_counts(api: ContractClient) -> None:
    """Each of three successive heartbeats is recorded, and none is answered from a cache."""
    await api.call("system.register", instanceId="worker-123", roles=[], deadAfterMs=1000)
    for _ in range(3):
        await eventually(lambda: _silent(api))
        assert (await heartbeat(api))["alive"] is True
        assert not await _silent(api)


@row("I.12.7")
async def test_a_string_id_is_returned(api: ContractClient) -> None:
    """A request with a string id gets its reply under that id."""
    assert "result" in await api.request("system.heartbeat", {"instanceId": "worker-123"}, id="beat-1")


@row("I.12.8")
async def test_a_response_matches_json_rpc(api: ContractClient) -> None:
    """The reply is JSON-RPC 2.0 with a boolean `alive`, also for an unknown instance."""
    reply = await api.request("system.heartbeat", {"instanceId": "unregistered"})

    assert (reply["jsonrpc"], reply["result"]["alive"]) == ("2.0", False)
    assert (await api.schemas("system.heartbeat")).is_valid_result(reply["result"])


@row("I.12.9")
async def test_a_notification_is_not_answered(api: ContractClient) -> None:
    """A request without an id gets no reply."""
    assert await api.notify("system.heartbeat", {"instanceId": "worker-123"}) == (204, b"")
