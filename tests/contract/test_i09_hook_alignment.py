"""Contract rows I.9: the four hook commands together."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import pytest
from tests.contract.reference_rows import cases, row

if TYPE_CHECKING:
    from tests.contract.contract_client import ContractClient, Json

pytestmark = pytest.mark.asyncio(loop_scope="module")

BOOLEAN = {"type": "boolean"}
STRING = {"type": "string"}
TODO: Json = {"content": "a", "status": "pending", "activeForm": "b"}


def types(schema: Json, *names: str) -> list[str | None]:
    """Return the type of each field, None where any is allowed."""
    return [schema["properties"][name].get("type") for name in names]


@cases(
    "method, required, expected",
    {
        "I.9.1": ("hook.pre_tool", ["tool", "params"], ["string", None]),
        "I.9.4": ("hook.post_tool", ["tool", "result"], ["string", None]),
        "I.9.7": ("hook.user_prompt", ["prompt", "context"], ["string", "object"]),
        "I.9.10": ("hook.todo_write", ["todos"], ["array"]),
    },
)
async def test_params_match_the_contract(
    api: ContractClient, method: str, required: list[str], expected: list[str | None]
) -> None:
    """The published params have the names, types and required fields of the contract."""
    published = await api.schemas(method)
    assert (published.params_schema["required"], types(published.params_schema, *required)) == (required, expected)
    if method == "hook.todo_write":
        todo = published.input["$defs"]["Todo"]
        assert (todo["required"], types(todo, "content", "activeForm")) == (["content", "status"], ["string"] * 2)


@row("I.9.2")
async def test_the_pre_tool_result_matches_the_contract(api: ContractClient) -> None:
    """`allow` is a required boolean, `reason` an optional string and `modified` any optional value."""
    schema = (await api.schemas("hook.pre_tool")).result_schema

    assert [schema["properties"][name] for name in ("allow", "reason", "modified")] == [BOOLEAN, STRING, {}]
    assert {"allow", "reason", "modified"} & set(schema["required"]) == {"allow"}


@row("I.9.3")
async def test_pre_tool_fits_its_schemas(api: ContractClient) -> None:
    """A request and its result fit the published schemas."""
    published = await api.schemas("hook.pre_tool")
    params = {"tool": "bash", "params": {"command": "ls"}}

    assert published.accepts(params)
    assert published.is_valid_result(await api.call("hook.pre_tool", **params))


@row("I.9.5", "I.9.11")
async def test_processed_is_a_boolean_and_required(api: ContractClient) -> None:
    """Both recording hooks return one required boolean."""
    for method in ("hook.post_tool", "hook.todo_write"):
        schema = (await api.schemas(method)).result_schema
        assert (schema["properties"]["processed"], schema["required"]) == (BOOLEAN, ["processed"])


@cases(
    "values",
    {"I.9.6": [{"id": 1}, "text", 123, None], "I.9.13": ["text", 123, {"a": 1}, [1], None]},
)
async def test_post_tool_returns_only_a_boolean(api: ContractClient, values: list[Any]) -> None:
    """The published schema allows only a boolean, and requires it."""
    published = await api.schemas("hook.post_tool")

    assert published.is_valid_result(await api.call("hook.post_tool", tool="bash", result={"ok": True}))
    assert [published.is_valid_result({"processed": each}) for each in (True, False, *values)] == [True] * 2 + [
        False
    ] * len(values)
    assert not published.is_valid_result({})


@row("I.9.8")
async def test_the_user_prompt_result_does_not_change_the_prompt(api: ContractClient) -> None:
    """The published result has only an optional text that is added for the model."""
    schema = (await api.schemas("hook.user_prompt")).result_schema
    assert (list(schema["properties"]), schema["required"]) == (["context"], [])


@row("I.9.9")
async def test_user_prompt_fits_its_schemas(api: ContractClient) -> None:
    """A request and its empty result fit the published schemas."""
    published = await api.schemas("hook.user_prompt")
    params = {"prompt": "drop database", "context": {"a": 1}}
    answer = await api.call("hook.user_prompt", **params)

    assert published.accepts(params)
    assert published.is_valid_result(answer)
    assert answer == {}


@cases("wrong", {"I.9.12": ["true", 1, {"done": True}], "I.9.14": ["true", 1]})
async def test_todo_write_returns_only_a_boolean(api: ContractClient, wrong: list[Any]) -> None:
    """A request and its result fit the published schemas, which allow only a boolean."""
    published = await api.schemas("hook.todo_write")
    params = {"todos": [TODO]}

    assert published.accepts(params)
    assert published.is_valid_result(await api.call("hook.todo_write", **params))
    assert [published.is_valid_result({"processed": each}) for each in (True, False)] == [True, True]
    assert [published.is_valid_result({"processed": each}) for each in wrong] == [False] * len(wrong)
