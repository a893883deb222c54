"""`up --processes N` is one server: one port, one store, one set of metrics and limits."""

from __future__ import annotations

import asyncio
import os
import signal
from contextlib import AsyncExitStack, suppress
from functools import partial
from typing import TYPE_CHECKING, Any

import psutil
import pytest
import pytest_asyncio
from tests.integration.command_line import run_command
from tests.integration.stream_clients import is_made_to_wait

from claudebench.errors import Unavailable
from claudebench.testing import Server, eventually, serve

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

pytestmark = pytest.mark.asyncio(loop_scope="session")
APP = """
import os

import msgspec

from claudebench import Decision, handler, hook


class Nothing(msgspec.Struct):
    pass


class Found(msgspec.Struct):
    pid: int


@handler("process.get", changes=False)
async def get(request: Nothing) -> Found:
    'Return the process that runs this command.'
    return Found(os.getpid())


@hook("pre_tool")
async def name_process(call):
    return Decision("deny", f"process {os.getpid()}")
"""
HOOK = b'{"hook_event_name":"PreToolUse","tool_name":"Bash","tool_input":{"command":"ls"}}'
CONNECTIONS_MAX = 4


@pytest_asyncio.fixture(loop_scope="session", scope="module")
async def server(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Server]:
    """A server with two processes. The last test of this file kills it."""
    folder = tmp_path_factory.mktemp("processes")
    (app := folder / "pids.py").write_text(APP)
    limit = {"CLAUDEBENCH_MAX_CONNECTIONS": str(CONNECTIONS_MAX)}
    async with serve(folder / "data", "--processes", "2", "--app", str(app), env=limit) as running:
        yield running


async def call_once(server: Server, command: str, **params: Any) -> Any:
    """Run a command on a new connection."""
    async with server.client() as client:
        return await client.call(command, **params)


async def find_children(server: Server) -> set[int]:
    """Return the other processes than the main one that two new connections reach."""
    return {(await call_once(server, "process.get"))["pid"] for _ in range(2)} - {server.pid}


async def read_metric(server: Server, series: str) -> float:
    async with server.client() as client:
        lines = (await client.get("/metrics")).body.decode().splitlines()
    (line,) = (each for each in lines if each.startswith(series))
    return float(line.rpartition(" ")[2])


async def test_commands_are_spread_and_hooks_are_not(server: Server) -> None:
    """Connections with commands go to the processes in turn and stay there, until they send a hook."""
    async with server.client() as first, server.client() as second:
        pids = [(await client.call("process.get"))["pid"] for client in (first, second, first, second)]
        assert pids[0] == pids[2] != pids[1] == pids[3]

        for client in (first, second):
            assert f"process {server.pid}".encode() in (await client.post("/hooks/claude-code", HOOK)).body
        large = b'{"jsonrpc":"2.0","id":1,"method":"process.get"}'.ljust(2**20)  # more than one read of a socket
        assert {(await client.rpc(large))["result"]["pid"] for client in (first, second)} == set(pids)


async def test_the_processes_are_one_server(server: Server) -> None:
    """Each process reports one healthy server, and the calls of all processes."""
    for _ in range(2):
        health = await call_once(server, "system.health")
        assert (health["status"], health["services"]["processes"]) == ("healthy", True)
    for _ in range(2):
        assert [each["id"] for each in (await call_once(server, "fleet.get"))["servers"]] == [
            server.ready_info["server"]
        ]
    for _ in range(2):
        metrics = await call_once(server, "system.metrics", scope="fleet")
        (own,) = metrics["fleet"]["servers"]
        assert own["calls"] == sum(each["calls"] for each in metrics["commands"])
    assert await read_metric(server, "claudebench_servers") == 1
    assert await read_metric(server, 'claudebench_command_seconds_count{command="fleet.get"') == 2


async def test_the_limit_of_waiting_calls_is_that_of_the_server(server: Server) -> None:
    """The calls that wait in all processes count towards one limit."""

    async def claim(name: str) -> None:
        await call_once(server, "task.claim", instanceId=name, waitMs=30_000)

    names = [f"idle-{number}" for number in range(CONNECTIONS_MAX + 1)]
    for name in names:
        await call_once(server, "system.register", instanceId=name, roles=[])
    async with AsyncExitStack() as waiting:
        for count, name in enumerate(names[1:], 1):
            waiting.callback(asyncio.create_task(claim(name)).cancel)
            await eventually(partial(has_waiting_claims, server, count))

        with pytest.raises(Unavailable, match=f"{CONNECTIONS_MAX} calls wait"):
            await claim(names[0])


async def has_waiting_claims(server: Server, count: int) -> bool:
    return await read_metric(server, "claudebench_waiting_claims") == count


async def test_a_moved_connection_has_back_pressure(server: Server) -> None:
    """In each process, a body is not read while the request before it waits."""
    await call_once(server, "system.register", instanceId="flood", roles=[])
    head = (
        b"POST /task/claim HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\ncontent-length: %d\r\n\r\n"
    )
    claim = b'{"instanceId":"flood","waitMs":30000}'
    await eventually(partial(has_waiting_claims, server, 0))
    for _ in range(2):
        _, writer = await asyncio.open_connection("127.0.0.1", server.port)
        writer.write(head % len(claim) + claim + head % 2**30)
        assert is_made_to_wait(writer.transport, bytes(2**17))


async def test_status_shows_the_processes(server: Server, tmp_path: Path) -> None:
    """`status` names the main process and the number of all."""
    result = await run_command(tmp_path, "status", "--data-dir", server.data_dir)

    assert f"process {server.pid}, the main one of 2" in result.out


async def test_a_killed_child_is_replaced(server: Server) -> None:
    """Another process takes the place of a killed one, and the counters of the server do not fall."""
    series = 'claudebench_command_seconds_count{command="process.get"'
    (child,) = await find_children(server)
    before = await read_metric(server, series)

    os.kill(child, signal.SIGKILL)

    await eventually(lambda: not psutil.pid_exists(child))
    assert await read_metric(server, series) == before
    assert child not in await eventually(partial(find_children, server))
    assert await read_metric(server, series) > before
    log = server.log_path.read_text()
    assert f"process {child} of the server has ended with the code -9" in log
    assert "Traceback" not in log


async def test_children_end_with_a_killed_server(server: Server) -> None:
    """After `kill -9` the children end, and the next server has what they acknowledged, and reports no loss."""
    (child,) = map(psutil.Process, await find_children(server))
    ids = [(await call_once(server, "task.create", text="kept"))["id"] for _ in range(2)]

    await server.kill()

    await eventually(partial(has_ended, child))
    server.options = ("--processes", "1")
    await server.start()
    assert [(await call_once(server, "task.get", id=each))["text"] for each in ids] == ["kept", "kept"]
    assert (await call_once(server, "system.health"))["status"] == "healthy"


def has_ended(process: psutil.Process) -> bool:
    with suppress(psutil.NoSuchProcess):
        return bool(process.status() == psutil.STATUS_ZOMBIE)
    return True
