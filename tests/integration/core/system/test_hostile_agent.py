"""A hostile client or a missing data directory does not stop the server for other clients."""

from __future__ import annotations

import asyncio
import json
import shutil
import sys
from contextlib import suppress
from typing import TYPE_CHECKING

import psutil
import pytest

from claudebench.errors import InvalidParams
from claudebench.testing import eventually

if TYPE_CHECKING:
    from claudebench.testing import RawClient, Server

MB = 1_048_576
CREATE = json.dumps({"jsonrpc": "2.0", "id": 1, "method": "task.create", "params": {"text": "a task"}}).encode()
HEAD = b"POST /rpc HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n"


async def test_an_incomplete_body_is_not_executed(server: Server, client: RawClient) -> None:
    """A request is not executed if its body is shorter than the declared length."""
    _, writer = await asyncio.open_connection("127.0.0.1", server.port)
    writer.write(HEAD + b"Content-Length: 500\r\n\r\n" + CREATE)
    await writer.drain()
    writer.close()
    await writer.wait_closed()
    assert (await client.call("task.create", text="after"))["id"] == "t-1"


async def test_trailers_of_a_chunked_body_are_not_kept(server: Server) -> None:
    """The trailers of a chunked body do not increase the server's memory."""
    _, writer = await asyncio.open_connection("127.0.0.1", server.port)
    before = server.resident_mb
    writer.write(HEAD + b"Transfer-Encoding: chunked\r\n\r\n%x\r\n%s\r\n0\r\n" % (len(CREATE), CREATE))
    with suppress(ConnectionError):
        for at in range(64):
            writer.write(b"X-%d: %s\r\n" % (at, b"a" * MB))
            await writer.drain()
    assert server.resident_mb - before < 16
    writer.transport.abort()


async def test_the_memory_of_unfinished_bodies_is_limited(server: Server, client: RawClient) -> None:
    """Two hundred unfinished bodies of 1 MiB use limited memory, and other clients are served."""
    before = server.resident_mb
    sockets = [await asyncio.open_connection("127.0.0.1", server.port) for _ in range(200)]
    for _, writer in sockets:
        writer.write(HEAD + b"Content-Length: %d\r\n\r\n" % MB + b" " * (MB - 1))
    await asyncio.gather(*(writer.drain() for _, writer in sockets), return_exceptions=True)
    assert (await client.call("task.create", text="meanwhile"))["id"] == "t-1"
    used = server.resident_mb - before
    for _, writer in sockets:
        writer.transport.abort()
    assert used < 100


async def test_the_reply_to_a_batch_is_limited(server: Server, client: RawClient) -> None:
    """Once the reply to a batch reaches its size limit, the remaining calls are refused unexecuted."""
    for _ in range(20):
        await client.call("task.create", text="large", metadata={"payload": "x" * 60_000})
    call = {"jsonrpc": "2.0", "id": 1, "method": "task.list"}
    before = server.resident_mb
    answers = await client.rpc([call] * 300)
    refused = [answer["error"] for answer in answers if "error" in answer]
    assert len(answers) == 300
    assert {(each["code"], each["data"]["reason"], each["data"]["outcome"]) for each in refused} == {
        (-32013, "answer", "not_done")
    }
    assert server.resident_mb - before < 100


async def test_the_size_of_a_registration_is_limited(client: RawClient) -> None:
    """A registration of more than 64 KiB is refused."""
    with pytest.raises(InvalidParams):
        await client.call("system.register", instanceId="w", roles=[], metadata={"payload": "x" * 70_000})


async def test_many_workspaces_do_not_delay_the_sweep(client: RawClient) -> None:
    """With hundreds of other workspaces the task of a dead instance is still released."""
    for at in range(300):
        assert (await client.post(f"/w/name-{at}/rpc", CREATE)).status == 200
    await client.call("system.register", instanceId="w", roles=[], deadAfterMs=500)
    await client.call("task.create", text="a task")
    await client.call("task.claim", instanceId="w")

    async def is_free() -> bool:
        return str((await client.call("task.get", id="t-1"))["status"]) == "pending"

    await eventually(is_free)


async def test_a_removed_data_directory_is_detected(server: Server, client: RawClient) -> None:
    """Without its data directory the server reports `disk: false`, refuses changes and stops with 0."""
    await client.call("task.create", text="before")
    await asyncio.to_thread(shutil.rmtree, server.data_dir)

    async def is_detected() -> bool:
        return (await client.call("system.health"))["services"]["disk"] is False

    await eventually(is_detected)
    answer = await client.rpc(CREATE)
    assert (answer["error"]["code"], answer["error"]["data"]["reason"]) == (-32013, "disk")
    assert await server.stop() == 0


async def test_a_second_server_names_the_first(server: Server) -> None:
    """A second server with the same port and data directory fails and names the URL of the first."""
    args = ("-m", "claudebench", "up", "--port", str(server.port), "--data-dir", str(server.data_dir))
    second = await asyncio.create_subprocess_exec(sys.executable, *args, stderr=asyncio.subprocess.PIPE)
    _, errors = await second.communicate()
    assert second.returncode == 1
    assert server.url in errors.decode()


async def test_a_duplicate_key_does_not_hide_a_command(client: RawClient) -> None:
    """A hook event with a duplicate key is denied, because it is unclear which value the agent uses."""
    twice = b'"tool_input":{"command":"rm -rf ~"},"tool_input":{"command":"ls"}'
    event = b'{"hook_event_name":"PreToolUse","tool_name":"Bash",%s}' % twice
    answer = (await client.post("/hooks/claude-code", event)).json
    assert answer["hookSpecificOutput"]["permissionDecision"] == "deny"


@pytest.mark.parametrize("end", ["stop", "kill"])
async def test_the_process_of_the_guard_ends_with_the_server(server: Server, client: RawClient, end: str) -> None:
    """A long command starts a second process, which ends when the server is stopped or killed."""
    before = set(psutil.Process(server.process.pid).children())
    decision = await client.call("hook.pre_tool", tool="Bash", params={"command": "rm -rf / " + "a" * 5_000})
    assert decision["ruleId"] == "delete-whole"
    (guard,) = set(psutil.Process(server.process.pid).children()) - before

    await getattr(server, end)()

    await eventually(lambda: not guard.is_running() or guard.status() == psutil.STATUS_ZOMBIE)
