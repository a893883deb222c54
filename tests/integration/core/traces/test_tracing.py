"""Traces of requests to a running server, over each transport."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any
from uuid import uuid4

import pytest
import pytest_asyncio
from tests.integration.stream_clients import open_websocket

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from claudebench.testing import RawClient, Server

pytestmark = pytest.mark.asyncio(loop_scope="session")
READ = {"jsonrpc": "2.0", "id": 1, "method": "task.count"}


@pytest_asyncio.fixture(loop_scope="session")
async def client(shared: Server) -> AsyncIterator[RawClient]:
    """A client in a workspace of its own."""
    async with shared.client(workspace=uuid4().hex) as connected:
        yield connected


def new_traceparent() -> str:
    """Return the trace context of a client."""
    return f"00-{uuid4().hex}-00f067aa0ba902b7-01"


async def send_over_http(client: RawClient, server: Server, traceparent: str) -> None:
    """Name the trace in a header."""
    await client.post(client.path, json.dumps(READ).encode(), {"traceparent": traceparent})


async def send_in_metadata(client: RawClient, server: Server, traceparent: str) -> None:
    """Name the trace in the message."""
    await client.rpc(READ | {"metadata": {"traceparent": traceparent}})


async def send_over_websocket(client: RawClient, server: Server, traceparent: str) -> None:
    """Name the trace in a message on a WebSocket."""
    async with open_websocket(server, client.path.split("/")[2]) as opened:
        await opened.request(**READ, metadata={"traceparent": traceparent})


async def send_over_mcp(client: RawClient, server: Server, traceparent: str) -> None:
    """Name the trace in `_meta` of a tool call."""
    params = {"name": "next_task", "arguments": {}, "_meta": {"traceparent": traceparent}}
    message = {"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": params}
    await client.post(client.path.replace("/rpc", "/mcp"), json.dumps(message).encode())


@pytest.mark.parametrize("send", [send_over_http, send_in_metadata, send_over_websocket, send_over_mcp])
async def test_a_request_continues_the_trace_of_its_client(client: RawClient, shared: Server, send: Any) -> None:
    """The request is below the span of the client, and its command below the request."""
    traceparent = new_traceparent()
    await send(client, shared, traceparent)

    trace = await client.call("trace.get", id=traceparent[3:35])
    request, *others = trace["spans"]
    command = next(span for span in others if span["kind"] == "command")
    assert request["parent"] == traceparent[36:52]
    assert command["parent"] == request["id"]


async def test_a_call_that_waits_says_for_what(client: RawClient) -> None:
    """The wait is a span between the command and what the command repeats meanwhile."""
    traceparent = new_traceparent()
    task = await client.call("task.create", text="write")
    await client.call("task.wait", {"traceparent": traceparent}, id=task["id"], timeoutMs=1)

    spans = {span["id"]: span for span in (await client.call("trace.get", id=traceparent[3:35]))["spans"]}
    (wait,) = (span for span in spans.values() if span["kind"] == "wait")
    assert wait["name"] == f"task {task['id']}"
    assert spans[wait["parent"]]["name"] == "task.wait"
    assert "tasks.get" in [span["name"] for span in spans.values() if span["parent"] == wait["id"]]
