"""Idempotency keys: a repeated change is applied once, even if its first reply was lost."""

from __future__ import annotations

import asyncio
import json
from contextlib import suppress
from typing import TYPE_CHECKING, Any
from uuid import uuid4

import pytest

from claudebench.errors import ClaudeBenchError, Conflict
from claudebench.testing import RawClient, Server, eventually
from claudebench.testing.server import wait_until_healthy

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable

TIMES = 100


@pytest.fixture
async def client(shared: Server) -> AsyncIterator[RawClient]:
    """A client in its own workspace."""
    async with shared.client(workspace=uuid4().hex) as connected:
        yield connected


async def send_and_abort(server: Server, method: str, key: str, **params: Any) -> None:
    """Send a command with an idempotency key and close the socket before the reply."""
    body = {"jsonrpc": "2.0", "id": 1, "method": method, "params": params, "metadata": {"idempotencyKey": key}}
    raw = json.dumps(body).encode()
    host, port = server.url.removeprefix("http://").split(":")
    _, writer = await asyncio.open_connection(host, int(port))
    head = f"POST /rpc HTTP/1.1\r\nHost: {host}\r\nContent-Type: application/json\r\nContent-Length: {len(raw)}\r\n\r\n"
    writer.write(head.encode() + raw)
    with suppress(OSError):
        await writer.drain()
    writer.transport.abort()


async def test_repeated_command_is_applied_once(server: Server) -> None:
    """A command repeated after lost replies is applied once, and every repetition returns the same reply."""
    await asyncio.gather(*(send_and_abort(server, "task.create", "k", text="once") for _ in range(TIMES)))

    async def repeat() -> Any:
        async with server.client() as client:
            return await client.call("task.create", {"idempotencyKey": "k"}, text="once"), client.position

    replies = await asyncio.gather(*(repeat() for _ in range(TIMES)))
    assert all(reply == replies[0] for reply in replies)
    async with server.client() as client:
        assert (await client.call("task.list"))["totalCount"] == 1


CHANGES: list[tuple[str, dict[str, Any]]] = [
    ("system.register", {"instanceId": "w", "roles": []}),
    ("task.create", {"text": "a"}),
    ("task.update", {"id": "t-1", "updates": {"priority": 7}}),
    ("task.assign", {"taskId": "t-1", "instanceId": "w"}),
    ("task.unassign", {"id": "t-1"}),
    ("task.claim", {"instanceId": "w", "maxTasks": 2}),
    ("task.renew", {"id": "t-1", "instanceId": "w"}),
    ("task.release", {"id": "t-1", "instanceId": "w"}),
    ("task.claim", {"instanceId": "w"}),
    ("task.fail", {"id": "t-1", "instanceId": "w", "retryable": True}),
    ("task.update", {"id": "t-1", "updates": {"status": "completed"}}),
    ("task.retry", {"id": "t-1"}),
    ("hook.post_tool", {"tool": "Bash", "result": {}}),
    ("hook.user_prompt", {"prompt": "p", "context": {}}),
    ("hook.todo_write", {"todos": []}),
    ("task.delete", {"id": "t-1"}),
    ("instance.unregister", {"instanceId": "w"}),
]


async def test_every_changing_command_accepts_a_key(client: RawClient) -> None:
    """A command repeated under its key returns the same reply and position and writes no second event."""
    for number, (method, params) in enumerate(CHANGES):
        key = {"idempotencyKey": f"k{number}"}
        first = await client.call(method, key, **params)
        position = client.position
        before = await newest_position(client)
        assert await client.call(method, key, **params) == first, method
        assert client.position == position, method
        assert await newest_position(client) == before, method


async def newest_position(client: RawClient) -> str:
    """Return the position of the newest event."""
    position: str = (await client.call("system.get_state"))["recentEvents"][0]["id"]
    return position


@pytest.mark.parametrize(
    ("method", "params", "metadata"),
    [
        ("task.create", {"text": "b"}, {}),
        ("task.create", {"text": "a", "priority": 1}, {}),
        ("task.create", {"text": "a"}, {"instanceId": "another"}),
        ("hook.user_prompt", {"prompt": "a", "context": {}}, {}),
    ],
    ids=["other text", "other priority", "other caller", "other command"],
)
async def test_a_key_belongs_to_one_call(
    client: RawClient, method: str, params: dict[str, Any], metadata: dict[str, Any]
) -> None:
    """A key that is reused for another command, caller or parameter is refused as a conflict."""
    await client.call("task.create", {"idempotencyKey": "k"}, text="a")
    before = await newest_position(client)
    with pytest.raises(Conflict) as refused:
        await client.call(method, {"idempotencyKey": "k", **metadata}, **params)

    assert refused.value.outcome == "not_done"
    assert await newest_position(client) == before


async def test_parameter_order_does_not_matter(client: RawClient) -> None:
    """Field order and white space do not change the identity of a call."""
    bodies = (b'{"text":"a","priority":5}', b'{ "priority" : 5, "text" : "a" }')
    replies = [
        await client.rpc(
            b'{"jsonrpc":"2.0","id":1,"method":"task.create","metadata":{"idempotencyKey":"k"},"params":' + each + b"}"
        )
        for each in bodies
    ]

    assert replies[0]["result"] == replies[1]["result"]


async def test_keys_are_per_workspace(shared: Server) -> None:
    """The same key in two workspaces makes two changes."""
    created = []
    workspaces = [uuid4().hex, uuid4().hex]
    for workspace in workspaces:
        async with shared.client(workspace=workspace) as client:
            created.append(await client.call("task.create", {"idempotencyKey": "k"}, text=workspace))

    assert [task["text"] for task in created] == workspaces


async def test_a_refused_call_may_be_repeated(client: RawClient) -> None:
    """A refusal is not stored: the same key can succeed later."""
    with pytest.raises(ClaudeBenchError):
        await client.call("task.claim", {"idempotencyKey": "k"}, instanceId="w")
    await client.call("task.create", text="a")
    await client.call("system.register", instanceId="w", roles=[])

    assert (await client.call("task.claim", {"idempotencyKey": "k"}, instanceId="w"))["claimed"]


@pytest.mark.parametrize("fault", [Server.kill_store, None], ids=["the store", "the server"])
async def test_a_key_survives_a_kill(server: Server, fault: Callable[[Server], None] | None) -> None:
    """An acknowledged change is not applied again after the store or the server was killed."""
    async with server.client() as client:
        first = await client.call("task.create", {"idempotencyKey": "k"}, text="a")
        if fault:
            fault(server)
            await eventually(lambda: try_create(client))
        else:
            await server.kill()
            await server.start()
        await wait_until_healthy(server)
    async with server.client() as client:
        assert await client.call("task.create", {"idempotencyKey": "k"}, text="a") == first
        assert (await client.call("task.list"))["totalCount"] == 1


async def try_create(client: RawClient) -> Any:
    """Create the task, or return None while the store is unavailable."""
    with suppress(ClaudeBenchError):
        return await client.call("task.create", {"idempotencyKey": "k"}, text="a")
    return None
