"""Limits of open sockets: clients that connect and send nothing, too little or too slowly do not lock out others."""

from __future__ import annotations

import asyncio
import os
import select
import socket
import sys
from contextlib import AsyncExitStack, ExitStack, suppress
from typing import TYPE_CHECKING, Any

import pytest
from tests.support import other_user
from tests.support.timeouts import timeouts_env

from claudebench.errors import Unavailable
from claudebench.testing import RawClient, Server, eventually, serve

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

RESERVE = 64
PROCESSES = int(os.environ.get("CLAUDEBENCH_PROCESSES") or 1)
HOOK = b'{"hook_event_name":"PreToolUse","tool_name":"Bash","tool_input":{"command":"ls"}}'
UPGRADE = b"Host: localhost\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n"
HEAD = b"POST /rpc HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n"


class Connections(ExitStack):
    """Raw connections, which are closed at the end of the test."""

    def open(self, server: Server, sent: bytes = b"") -> socket.socket:
        """Open a connection and send some bytes."""
        connection = self.enter_context(socket.create_connection(("127.0.0.1", server.port), timeout=20))
        connection.sendall(sent)
        return connection


@pytest.fixture
def connections() -> Iterator[Connections]:
    """The raw connections of a test."""
    with Connections() as opened:
        yield opened


def read_to_end(connection: socket.socket) -> bytes:
    """Return what the server sends until it closes the connection."""
    with suppress(ConnectionResetError), connection.makefile("rb") as file:
        return file.read()
    return b""


@pytest.mark.parametrize(
    "sent",
    [b"", HEAD, HEAD + b"Content-Length: 100\r\n\r\n", HEAD + b"Content-Length: 9\r\n\r\n{"],
    ids=["nothing", "headers without an end", "no body", "part of a body"],
)
async def test_clients_that_wait_do_not_lock_out_others(tmp_path: Path, connections: Connections, sent: bytes) -> None:
    """When the limit is reached, the connection that has been idle the longest is closed for a new client."""
    async with serve(tmp_path / "data", env={"CLAUDEBENCH_MAX_CONNECTIONS": "3"}) as server:
        processes = PROCESSES if sent else 1  # each process has this limit, and receives commands in turn
        waiting = [connections.open(server, sent) for _ in range(processes * (3 + RESERVE))]

        async with server.client() as client:
            assert (await client.call("task.create", text="a"))["id"] == "t-1"
        assert read_to_end(waiting[0]) == b""
        waiting[-1].setblocking(False)
        with pytest.raises(BlockingIOError):
            waiting[-1].recv(1)
        connections.close()  # the server would wait for the requests before it stops


async def test_hooks_are_answered_while_all_connections_are_busy(tmp_path: Path) -> None:
    """When as many requests are handled as connections are allowed, hooks get a decision and others get 503."""
    async with (
        serve(tmp_path / "data", env={"CLAUDEBENCH_MAX_CONNECTIONS": "1"}) as server,
        server.client() as waiting,
        server.client() as client,
        server.client() as agent,
    ):
        await waiting.call("task.list")  # beside a sandbox, a first request is delayed, and probes would overtake it
        server.pause_store()
        busy = asyncio.create_task(waiting.call("task.create", text="a"))

        async def is_full() -> bool:
            """A call and a probe that arrive together are both refused. So only a second probe is proof."""
            nonlocal busy
            if busy.done() and isinstance(busy.exception(), Unavailable):
                busy = asyncio.create_task(waiting.call("task.create", text="a"))
            return await has_no_room(client) and await has_no_room(client)

        await eventually(is_full)
        with pytest.raises(Unavailable, match="try again"):
            await client.call("task.create", text="b")
        assert (await agent.post("/hooks/claude-code", HOOK)).status == 200
        server.resume_store()
        assert (await busy)["id"] == "t-1"


async def test_waiting_calls_do_not_keep_out_others(tmp_path: Path) -> None:
    """Idle workers that wait for tasks leave room for other requests. As many can wait as connections are allowed."""
    async with (
        serve(tmp_path / "data", env={"CLAUDEBENCH_MAX_CONNECTIONS": "2"}) as server,
        server.client() as client,
        AsyncExitStack() as opened,
    ):
        workers = {name: await opened.enter_async_context(server.client()) for name in "abc"}
        for name in workers:
            await client.call("system.register", instanceId=name, roles=[])
        calls = [asyncio.create_task(claim_when_admitted(worker, name)) for name, worker in workers.items()]
        (refused,), waiting = await asyncio.wait(calls, return_when=asyncio.FIRST_COMPLETED)
        with pytest.raises(Unavailable, match="2 calls wait for tasks"):
            await refused
        for _ in waiting:
            await client.call("task.create", text="a")
        assert {(await call)["taskId"] for call in waiting} == {"t-1", "t-2"}


async def claim_when_admitted(worker: RawClient, name: str) -> Any:
    """Wait for a task. A claim counts as a request until it begins to wait, so a third one can come too early."""
    while True:
        try:
            return await worker.call("task.claim", instanceId=name, waitMs=30_000)
        except Unavailable as error:
            if "is handling" not in error.message:
                raise


async def has_no_room(client: RawClient) -> bool:
    """Return whether a request that needs no store is refused."""
    return (await client.get("/health?live")).status == 503


@pytest.mark.parametrize("sent", [b"", b"G", HEAD], ids=["nothing", "one byte", "headers without an end"])
async def test_late_headers_end_the_connection(tmp_path: Path, connections: Connections, sent: bytes) -> None:
    """A client that does not complete its headers in time is disconnected."""
    async with serve(tmp_path / "data", env=timeouts_env(request_headers_s=0.05)) as server:
        assert read_to_end(connections.open(server, sent)) == b""


async def test_late_headers_of_a_further_request_end_the_connection(tmp_path: Path, connections: Connections) -> None:
    """The time for headers applies to every request of a connection."""
    async with serve(tmp_path / "data", env=timeouts_env(request_headers_s=0.05)) as server:
        connection = connections.open(server, b"GET /health?live HTTP/1.1\r\nHost: localhost\r\n\r\n")
        assert connection.recv(1000).startswith(b"HTTP/1.1 200")
        connection.sendall(HEAD)

        assert read_to_end(connection) == b""


@pytest.mark.parametrize("sent", [b"", b"{"], ids=["nothing", "one byte"])
async def test_a_late_body_is_refused(tmp_path: Path, connections: Connections, sent: bytes) -> None:
    """A client that does not send its body in time gets 408 and is disconnected."""
    async with serve(tmp_path / "data", env=timeouts_env(request_body_s=0.05)) as server:
        answer = read_to_end(connections.open(server, HEAD + b"Content-Length: 100\r\n\r\n" + sent))

    assert answer.startswith(b"HTTP/1.1 408")
    assert b"send it again" in answer


async def test_streams_do_not_use_up_the_connections(tmp_path: Path, connections: Connections) -> None:
    """An event stream counts towards `max_streams` only, and is not closed for a new connection."""
    async with serve(tmp_path / "data", env={"CLAUDEBENCH_MAX_CONNECTIONS": "1"}) as server:
        stream = connections.open(server, b"GET /events HTTP/1.1\r\nHost: localhost\r\n\r\n").makefile("rb")
        assert b"200" in stream.readline()
        waiting = [connections.open(server) for _ in range(2 + RESERVE)]
        assert read_to_end(waiting[0]) == b""

        async with server.client() as client:
            await client.call("task.create", text="a")
        assert next(line for line in stream if b"task.created" in line)


@pytest.mark.parametrize(
    "sent",
    [
        b"POST /ws HTTP/1.1\r\nContent-Length: 1\r\n" + UPGRADE + b"\r\na",
        b"GET /ws HTTP/1.1\r\n" + UPGRADE + b"a: b\r\n" * 200 + b"\r\n",
    ],
    ids=["body", "many headers"],
)
async def test_an_invalid_upgrade_ends_the_connection(shared: Server, connections: Connections, sent: bytes) -> None:
    """A connection that fails to become a WebSocket is closed, since no limit applies to it."""
    assert b" 101 " not in read_to_end(connections.open(shared, sent))


async def test_the_number_of_pipelined_requests_is_limited(shared: Server, connections: Connections) -> None:
    """Few requests may wait for the response to an earlier one; more end the connection."""
    request = b"GET /health?live HTTP/1.1\r\nHost: localhost\r\n\r\n"
    last = request.replace(b"\r\n\r\n", b"\r\nConnection: close\r\n\r\n")

    assert read_to_end(connections.open(shared, request * 15 + last)).count(b" 200 ") == 16
    assert read_to_end(connections.open(shared, request * 1000)) == b""


async def test_the_number_of_headers_is_limited(shared: Server, connections: Connections) -> None:
    """A request with more than 128 headers is refused before its last header has arrived."""
    request = b"GET /health?live HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n"

    assert b" 200 " in read_to_end(connections.open(shared, request + b"a: b\r\n" * 126 + b"\r\n"))
    assert b" 400 " in read_to_end(connections.open(shared, request + b"a: b\r\n" * 200))


async def test_invalid_requests_do_not_fill_the_log(tmp_path: Path, connections: Connections) -> None:
    """The log gets at most one line a second about requests that are not HTTP."""
    async with serve(tmp_path / "data") as server:
        for _ in range(50):
            assert b" 400 " in read_to_end(connections.open(server, b"\0\r\n\r\n"))

        assert 0 < server.log_path.read_text().count("invalid HTTP request") < 50


async def test_a_refused_websocket_is_no_error_of_the_server(tmp_path: Path, connections: Connections) -> None:
    """A WebSocket of another site is refused without a line in the log."""
    key = b"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n"
    request = b"GET /ws HTTP/1.1\r\nOrigin: http://other.example\r\n" + UPGRADE + key + b"\r\n"
    async with serve(tmp_path / "data") as server:
        assert b" 403 " in read_to_end(connections.open(server, request))

    assert "error" not in server.log_path.read_text()


@other_user.needs_root
async def test_other_users_do_not_disconnect_yours(tmp_path: Path) -> None:
    """Connections of other users are closed first, so an idle connection of the own user stays open."""
    async with serve(tmp_path / "data", env={"CLAUDEBENCH_MAX_CONNECTIONS": "1"}) as server, server.client() as client:
        await client.call("task.create", text="a")
        with ExitStack() as opened:
            others = [opened.enter_context(other_user.connect(server.port)) for _ in range(3 + RESERVE)]
            assert others[0].sock.recv(1) == b""

            assert (await client.call("task.get", id="t-1"))["text"] == "a"


@other_user.needs_root
async def test_bodies_without_access_do_not_use_up_the_limit(tmp_path: Path) -> None:
    """Unfinished bodies of callers without access do not prevent others from sending theirs."""
    size = 2**20
    async with serve(tmp_path / "data") as server, server.client() as client:
        with ExitStack() as opened:
            others = [opened.enter_context(other_user.connect(server.port)) for _ in range(33 * PROCESSES)]
            for connection in others:
                connection.putrequest("POST", "/rpc")
                connection.putheader("Content-Type", "application/json")
                connection.putheader("Content-Length", str(size))
                connection.endheaders(b" " * (size - 1))
            assert select.select([each.sock for each in others], [], [], 20)[0], "one exceeds the common limit"
            body = b'{"jsonrpc":"2.0","id":1,"method":"system.health"}'.ljust(size)

            assert "result" in (await client.post("/rpc", body)).json


async def test_fewer_connections_are_allowed_if_few_files_may_be_open(tmp_path: Path) -> None:
    """A low hard limit of open files lowers `max_connections`, and the log reports how to raise it."""
    command = f"ulimit -n 1000; exec {sys.executable} -m claudebench up --json --port 0 --data-dir {tmp_path / 'data'}"
    process = await asyncio.create_subprocess_exec(
        "sh", "-c", command, stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.PIPE
    )
    assert process.stdout
    assert process.stderr
    assert b"ready" in await process.stdout.readline()
    process.terminate()

    log = (await process.communicate())[1].decode()
    assert "ulimit -n 3320" in log
    assert '"max_connections": 226' in log
