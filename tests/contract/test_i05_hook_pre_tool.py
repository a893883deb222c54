"""Contract rows I.5: `hook.pre_tool`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import pytest
from tests.contract.contract_client import INVALID
from tests.contract.reference_rows import cases, row

if TYPE_CHECKING:
    from tests.contract.contract_client import ContractClient, Json

pytestmark = pytest.mark.asyncio(loop_scope="module")

HARMLESS: Json = {"tool": "bash", "params": {"command": "ls -la"}}


@row("I.5.1")
async def test_input_matches_the_contract(api: ContractClient) -> None:
    """`tool` (a string) and `params` (any JSON value) are required."""
    schema = (await api.schemas("hook.pre_tool")).params_schema

    assert (schema["properties"]["tool"]["type"], schema["properties"]["params"]) == ("string", {})
    assert schema["required"] == ["tool", "params"]


@cases(
    "tool, params",
    {
        "I.5.2": ("bash", {"command": "ls"}),
        "I.5.3": ("file.write", {"path": "notes.txt", "content": "hello"}),
        "I.5.4": ("custom", "hello world"),
        "I.5.5": ("custom", ["a", "b", "c"]),
        "I.5.6": ("custom", None),
    },
)
async def test_params_are_any_json(api: ContractClient, tool: str, params: Any) -> None:
    """A harmless call is allowed, whatever the type of its params."""
    assert (await api.call("hook.pre_tool", tool=tool, params=params))["allow"] is True


@cases(
    "wrong",
    {
        "I.5.7": [{"tool": "bash"}, {"params": {}}, {}],
        "I.5.14": [{"toolName": "bash", "params": {}}],
        "I.5.15": [{"tool": "bash", "toolParams": {}}],
    },
)
async def test_other_input_is_refused(api: ContractClient, wrong: list[Json]) -> None:
    """A call with a missing or misnamed parameter is refused."""
    assert [await api.error_code("hook.pre_tool", **params) for params in wrong] == [INVALID] * len(wrong)


@row("I.5.8")
async def test_output_matches_the_contract(api: ContractClient) -> None:
    """`allow` is a required boolean, `reason` an optional string and `modified` any optional value."""
    schema = (await api.schemas("hook.pre_tool")).result_schema
    named = {name: schema["properties"][name] for name in ("allow", "reason", "modified")}

    assert named == {"allow": {"type": "boolean"}, "reason": {"type": "string"}, "modified": {}}
    assert {"reason", "modified"}.isdisjoint(schema["required"])
    assert "allow" in schema["required"]


@row("I.5.9")
async def test_a_denial_has_a_reason(api: ContractClient) -> None:
    """A denied call has a reason."""
    answer = await api.call("hook.pre_tool", tool="bash", params={"command": "rm -rf /"})
    assert (answer["allow"], bool(answer["reason"])) == (False, True)


@row("I.5.10")
async def test_an_allow_needs_no_reason(api: ContractClient) -> None:
    """An allowed call has neither a reason nor modified params."""
    answer = await api.call("hook.pre_tool", **HARMLESS)

    assert answer["allow"] is True
    assert {"reason", "modified"}.isdisjoint(answer)


@cases(
    "given, modified",
    {
        "I.5.11": ({"command": "sudo ls -l", "timeout": 5}, {"command": "ls -l", "timeout": 5}),
        "I.5.12": ("sudo ls -l", "ls -l"),
        "I.5.17": ({"command": "sudo ls -l"}, {"command": "ls -l"}),
    },
)
async def test_a_rewrite_has_the_form_of_the_params(api: ContractClient, given: Any, modified: Any) -> None:
    """Rewritten params are returned as a whole in `modified`, with the type of the original."""
    published = await api.schemas("hook.pre_tool")
    answer = await api.call("hook.pre_tool", tool="bash", params=given)

    assert (answer["allow"], answer["modified"], "modifiedParams" in answer) == (True, modified, False)
    assert all(published.is_valid_result(answer | {"modified": any_json}) for any_json in ("text", 42, [1, 2], None))


@cases("change", {"I.5.13": {}, "I.5.16": {"allowed": True}})
async def test_allow_is_required(api: ContractClient, change: Json) -> None:
    """The published schema requires `allow`."""
    published = await api.schemas("hook.pre_tool")
    answer = await api.call("hook.pre_tool", **HARMLESS)
    without = {name: value for name, value in answer.items() if name != "allow"}

    assert published.is_valid_result(answer)
    others: list[Json] = [without | change, {"reason": "a", **change}, {"modified": 1, **change}, change]
    assert [published.is_valid_result(each) for each in others] == [False] * 4


@row("I.5.18")
async def test_the_handler_is_registered(api: ContractClient) -> None:
    """The server lists the command."""
    assert (await api.schemas("hook.pre_tool")).name == "hook.pre_tool"
