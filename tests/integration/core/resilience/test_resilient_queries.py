"""Shared results and time limits of commands, over HTTP."""

from __future__ import annotations

import asyncio
import json
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Any
from uuid import uuid4

import pytest
import pytest_asyncio

from claudebench.client.async_client import AsyncClient
from claudebench.errors import TimedOut, Unavailable
from claudebench.testing import eventually, serve

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from claudebench.testing import RawClient, Server

pytestmark = pytest.mark.asyncio(loop_scope="module")
APP = Path(__file__).parents[3] / "fixtures" / "apps" / "resilient.py"
READER = {"instanceId": "reader"}


@pytest_asyncio.fixture(loop_scope="module", scope="module")
async def running(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Server]:
    """A server with the app."""
    async with serve(tmp_path_factory.mktemp("resilient") / "data", "--app", str(APP)) as server:
        yield server


@pytest_asyncio.fixture(loop_scope="module")
async def api(running: Server) -> AsyncIterator[RawClient]:
    """A client in a workspace of its own."""
    async with running.client(workspace=uuid4().hex) as client:
        yield client


async def count(api: RawClient, **metadata: str) -> Any:
    """Return the result of the cached query."""
    return await api.call("resilient.count", metadata)


async def test_a_result_is_reused_until_an_event_changes_the_answer(api: RawClient) -> None:
    """The caller of the change receives a new result at once, all others as soon as the event has arrived."""
    first = await count(api)
    assert await count(api, **READER) == first
    await api.call("task.create", text="change the answer")
    assert (await count(api))["tasks"] == 1

    async def reads_one() -> bool:
        return bool((await count(api, **READER))["tasks"] == 1)

    await eventually(reads_one)
    assert await count(api, **READER) == await count(api, **READER)


async def test_a_query_sees_the_changes_before_it_in_a_batch(api: RawClient) -> None:
    """A result from before the batch is not reused, although the change has not ended when the query begins."""
    await count(api)
    create = {"jsonrpc": "2.0", "id": 1, "method": "task.create", "params": {"text": "one more"}}
    replies = await api.rpc([create, {"jsonrpc": "2.0", "id": 2, "method": "resilient.count"}])
    assert replies[1]["result"]["tasks"] == 1


async def test_a_result_is_for_one_caller_even_if_another_one_uses_its_name(api: RawClient) -> None:
    """An instance and a session can have the same id."""
    asked = [{"instanceId": "one"}, {"sessionId": "one"}, {"instanceId": "one", "sessionId": "two"}]
    assert [await api.call("resilient.caller", metadata) for metadata in asked] == [
        ["one", ""],
        ["", "one"],
        ["one", "two"],
    ]


async def test_a_change_that_timed_out_can_be_repeated_with_its_idempotency_key(api: RawClient) -> None:
    """It is reported as unknown, and the repeated call returns the task that the first one created."""
    key = {"idempotencyKey": "once"}
    with pytest.raises(TimedOut) as caught:
        await api.call("resilient.add", key, text="a task")
    assert (caught.value.outcome, caught.value.data["reason"]) == ("unknown", "timeout")
    assert await api.call("resilient.add", key, text="a task") == "t-1"
    assert (await api.call("task.count"))["pending"] == 1


async def test_with_the_store_down_the_last_result_is_marked_as_degraded(running: Server, api: RawClient) -> None:
    """JSON-RPC, plain HTTP, the Python client and the command line all report its age. Metrics have no such result."""
    known = await count(api)
    path = api.path.removesuffix("rpc") + "resilient/count"
    ages: list[int] = []
    workspace = api.path.split("/")[2]
    await api.call("system.metrics", scope="fleet")
    running.pause_store()
    try:
        with pytest.raises((Unavailable, TimedOut)):
            await api.call("task.list")
        with pytest.raises(Unavailable):
            await api.call("system.metrics", scope="fleet")
        reply = await api.rpc({"jsonrpc": "2.0", "id": 1, "method": "resilient.count"})
        plain = await api.post(path, b"{}")
        async with AsyncClient(running.url, workspace=workspace, on_degraded=ages.append) as client:
            result = await client.call("resilient.count")
            assert await client.batch([("command.list", {}), ("resilient.count", {})])
        command = ("command", "call", "resilient.count", "--url", running.url, "--workspace", workspace, "--json")
        process = await asyncio.create_subprocess_exec(
            sys.executable,
            "-m",
            "claudebench",
            *command,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.PIPE,
        )
        out, err = await process.communicate()
    finally:
        running.resume_store()
    assert reply["result"] == result == plain.json == json.loads(out) == known
    assert reply["metadata"]["degraded"]
    assert reply["metadata"]["ageMs"] > 0
    assert plain.headers["claudebench-degraded"] == "true"
    assert int(plain.headers["age"]) >= 0
    assert len(ages) == 2, "a call and a batch"
    assert b"the server has no current result; this one is" in err
