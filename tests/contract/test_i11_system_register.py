"""Contract rows I.11: `system.register`."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.contract.contract_client import INVALID
from tests.contract.reference_rows import row

from claudebench.testing import eventually

if TYPE_CHECKING:
    from tests.contract.contract_client import ContractClient, Json

pytestmark = pytest.mark.asyncio(loop_scope="module")


async def roles(api: ContractClient, instance: str = "w") -> list[str]:
    """Return the registered roles of an instance."""
    found: list[str] = (await api.instance(instance))["registration"]["roles"]
    return found


@row("I.11.1")
async def test_valid_input_is_accepted(api: ContractClient) -> None:
    """An instance registers with an id and any number of roles; the id may be called `instanceId`."""
    assert (await api.schemas("system.register")).params_schema["required"] == ["roles"]
    for given in (["worker"], ["worker", "monitor"], []):
        for name in ("id", "instanceId"):
            await api.call("system.register", **{name: "w"}, roles=given)


@row("I.11.2")
async def test_invalid_input_is_refused(api: ContractClient) -> None:
    """A missing id, missing roles or a value of another type registers no instance."""
    wrong: list[Json] = [
        {}, {"id": "w"}, {"roles": ["worker"]}, {"id": "", "roles": []}, {"id": 123, "roles": []},
        {"id": "w", "roles": "worker"}, {"id": "w", "roles": [123]},
    ]  # fmt: skip
    assert [await api.error_code("system.register", **params) for params in wrong] == [INVALID] * 7
    assert (await api.call("instance.list"))["instances"] == []


@row("I.11.3")
async def test_output_matches_the_contract(api: ContractClient) -> None:
    """`registered` is a required boolean."""
    published = await api.schemas("system.register")
    answer = await api.call("system.register", instanceId="w", roles=["worker"])

    assert "registered" in published.result_schema["required"]
    given = (True, False, "true", None)
    assert [published.is_valid_result(answer | {"registered": each}) for each in given] == [True, True, False, False]


@row("I.11.4")
async def test_the_result_has_more_fields(api: ContractClient) -> None:
    """The result also has the incarnation, the boot id, and the released and held tasks."""
    answer = await api.call("system.register", instanceId="w", roles=[])
    assert answer.keys() == {"registered", "incarnation", "bootId", "released", "held"}


@row("I.11.5")
async def test_roles_are_strings(api: ContractClient) -> None:
    """The published schema requires an array of strings."""
    field = (await api.schemas("system.register")).params_schema["properties"]["roles"]
    assert (field["type"], field["items"]["type"]) == ("array", "string")


@row("I.11.6")
async def test_a_new_instance_is_registered(api: ContractClient) -> None:
    """A new instance is listed with its roles, at its first incarnation and without released tasks."""
    answer = await api.call("system.register", instanceId="w", roles=["worker", "monitor"])

    assert answer == {"registered": True, "incarnation": 1, "bootId": answer["bootId"], "released": [], "held": []}
    assert set(await roles(api)) == {"worker", "monitor"}


@row("I.11.7")
async def test_an_instance_may_have_no_roles(api: ContractClient) -> None:
    """An instance can register without roles."""
    assert (await api.call("system.register", instanceId="w", roles=[]))["registered"] is True
    assert await roles(api) == []


@row("I.11.8")
async def test_registering_again_replaces_the_roles(api: ContractClient) -> None:
    """Registering again replaces the roles."""
    await api.call("system.register", instanceId="w", roles=["worker"])
    assert (await api.call("system.register", instanceId="w", roles=["worker", "coordinator"]))["registered"] is True
    assert set(await roles(api)) == {"worker", "coordinator"}


@row("I.11.9")
async def test_roles_decide_who_gets_a_task(api: ContractClient) -> None:
    """Each instance is listed with its roles, and gets only tasks whose required roles it has."""
    await api.call("system.register", instanceId="w", roles=["worker", "observer", "gpu"])
    await api.call("system.register", instanceId="other", roles=["worker"])
    await api.call("task.create", text="a", requires=["gpu", "worker"])

    assert set(await roles(api)) == {"worker", "observer", "gpu"}
    claims = [(await api.call("task.claim", instanceId=each))["claimed"] for each in ("other", "w")]
    assert claims == [False, True]


@row("I.11.10")
async def test_silence_ends_in_offline(api: ContractClient) -> None:
    """An instance that sends no heartbeat is listed as OFFLINE after its own deadline."""
    await api.call("system.register", instanceId="w", roles=["worker"], deadAfterMs=500)
    assert (await api.instance("w"))["registration"]["deadAfterMs"] == 500

    await eventually(lambda: _is(api, "OFFLINE"))
    assert await roles(api) == ["worker"]


async def _is(api: ContractClient, state: str) -> bool:
    found: str = (await api.instance("w"))["state"]
    return found == state


@row("I.11.11")
async def test_a_string_id_is_returned(api: ContractClient) -> None:
    """A request with a string id gets its reply under that id."""
    assert "result" in await api.request("system.register", {"instanceId": "w", "roles": ["worker"]}, id="register-1")


@row("I.11.12")
async def test_a_response_matches_json_rpc(api: ContractClient) -> None:
    """The reply is JSON-RPC 2.0, and its result fits the published schema."""
    reply = await api.request("system.register", {"instanceId": "w", "roles": ["worker"]})

    assert (reply["jsonrpc"], type(reply["result"]["registered"])) == ("2.0", bool)
    assert (await api.schemas("system.register")).is_valid_result(reply["result"])


@row("I.11.13")
async def test_a_notification_is_not_answered(api: ContractClient) -> None:
    """A request without an id runs, but gets no reply."""
    assert await api.notify("system.register", {"instanceId": "w", "roles": ["worker"]}) == (204, b"")
    assert await roles(api) == ["worker"]
