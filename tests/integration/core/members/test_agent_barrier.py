"""An agent does not act as a human: no token is picked up for it, and one that it has read gives it no rights."""

from __future__ import annotations

import asyncio
import json
import sys
from contextlib import asynccontextmanager, closing, suppress
from typing import TYPE_CHECKING, Any

import pytest
from tests.integration.agent_sessions import AgentSession
from tests.integration.command_line import run_command
from tests.support.stream_server import stream_server
from tests.support.terminal import run_on_terminal

from claudebench.testing.conditions import eventually

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable
    from pathlib import Path

    from tests.support.team import Team

AGENT = """
import subprocess, sys
for line in sys.stdin:
    print(subprocess.run(["sh", "-c", '"$@"; :', "sh", *eval(line)], stdout=subprocess.PIPE).stdout.strip(), flush=True)
"""
"""Runs each command that it reads in a shell, and prints its output on one line."""
SEND = """
import socket, sys
with socket.create_connection(("127.0.0.1", int(sys.argv[1]))) as connection:
    connection.sendall(sys.argv[2].encode())
    print(connection.makefile().read() if sys.argv[3] == "wait" else "")
"""
OVER_WEBSOCKET = """
import sys
from websockets.sync.client import connect
with connect(sys.argv[1], additional_headers={"Authorization": f"Bearer {sys.argv[2]}"}) as socket:
    socket.recv()
    socket.send('{"jsonrpc": "2.0", "id": 1, "method": "audit.tail"}')
    print(socket.recv())
"""
REFUSAL = "use the dashboard, or another terminal"


@asynccontextmanager
async def _start_agent(team: Team) -> AsyncIterator[tuple[str, Callable[..., Awaitable[str]]]]:
    """Yield the name of a session, and a function that runs Python code below its process."""
    pipe = asyncio.subprocess.PIPE
    process = await asyncio.create_subprocess_exec(sys.executable, "-S", "-c", AGENT, stdin=pipe, stdout=pipe)

    async def run(code: str, *arguments: object) -> str:
        assert process.stdin
        assert process.stdout
        process.stdin.write(f"{[sys.executable, '-c', code, *map(str, arguments)]}\n".encode())
        return (await process.stdout.readline()).decode()

    session = await AgentSession(team.agents, pid=process.pid).join()
    try:
        await session.instance()  # its process is stored by now
        yield session.name, run
    finally:
        await process.communicate(b"")


def _request(team: Team, path: str, token: str, body: object = None) -> tuple[int, str]:
    text = json.dumps(body or {})
    head = f"Host: localhost\r\nAuthorization: Bearer {token}\r\nContent-Type: application/json\r\nConnection: close"
    return team.server.port, f"POST {path} HTTP/1.1\r\n{head}\r\nContent-Length: {len(text)}\r\n\r\n{text}"


def _call(team: Team, token: str, method: str, **params: object) -> tuple[int, str]:
    return _request(
        team, f"/w/{team.workspace}/rpc", token, {"jsonrpc": "2.0", "id": 1, "method": method, "params": params}
    )


async def test_the_token_of_a_person_gives_an_agent_no_rights(team: Team) -> None:
    """Commands, WebSockets and signing in are refused below a live session, and only there. Its own work continues."""
    token = team.server.operator_token
    of_member = (await team.operator.call("member.add", name="barred", role="operator"))["token"]
    async with _start_agent(team) as (name, run):
        refused = [
            await run(SEND, *_call(team, token, "audit.tail"), "wait"),
            await run(SEND, *_call(team, of_member, "audit.tail"), "wait"),
            await run(SEND, *_request(team, "/session", token), "wait"),
            await run(OVER_WEBSOCKET, f"ws://127.0.0.1:{team.server.port}/ws", token),
        ]
        created = await run(SEND, *_call(team, token, "task.create", text="x"), "wait")
        outside = await team.client(token).call("member.get_own")
        await team.operator.call("instance.unregister", instanceId=name)
        after_its_end = await run(SEND, *_call(team, token, "member.get_own"), "wait")
    await team.operator.call("member.remove", name="barred")

    assert [each for each in refused if f"started by {name}; {REFUSAL}" not in each] == []
    assert '"t-1"' in created
    assert outside["role"] == "operator"
    assert '"role":"operator"' in after_its_end


async def test_a_client_that_closes_at_once_is_refused(team: Team) -> None:
    """Its process may be gone before the server finds it."""

    async def list_refusals() -> list[Any]:
        return list((await team.agents.call("event.list", types=["security.access_denied"]))["events"])

    async with _start_agent(team) as (_, run):
        await run(SEND, *_call(team, team.server.operator_token, "agent.resume"), "close")
        (refusal,) = await eventually(list_refusals)

    assert REFUSAL in refusal["payload"]["message"]


@pytest.mark.parametrize("words", ["command call agent.resume", "coordinate batch run agent.resume -"])
async def test_generic_commands_do_not_find_the_operator_token(team: Team, tmp_path: Path, words: str) -> None:
    """The refusal names the option with which a user passes it."""
    line = (*words.split(), "--url", team.server.url, "--workspace", team.workspace)

    refused = await run_command(tmp_path, *line, given=b"{}")
    passed = await run_command(tmp_path, *line, "--token-file", team.server.data_dir / "token", given=b"{}")

    assert (refused.code, passed.code) == (1, 0)
    assert "--token-file" in refused.err


async def test_an_operator_confirms_a_command_that_agents_may_run(team: Team, tmp_path: Path) -> None:
    """Without a terminal, the retry of a dead letter is refused."""
    await team.agents.call("system.register", instanceId="w", roles=[], deadAfterMs=600_000)
    await team.agents.call("task.create", text="x", maxAttempts=1)
    await team.agents.call("task.claim", instanceId="w")
    await team.agents.call("task.fail", id="t-1", instanceId="w", retryable=True)
    line = ("task", "retry", "t-1", "--url", team.server.url, "--workspace", team.workspace)

    refused = await run_command(tmp_path, *line)
    async with run_on_terminal(*line) as terminal:
        await terminal.shows("Do it as the operator?")
        terminal.type("y\r")
        code = await terminal.process.wait()

    assert (refused.code, code) == (1, 0)
    assert (await team.agents.call("task.get", id="t-1"))["status"] == "pending"


async def test_the_settings_of_agents_get_no_token_of_a_person(team: Team, tmp_path: Path) -> None:
    """`init` refuses the operator token, also without its checks."""
    options = ("--server", team.server.url, "--token-file", team.server.data_dir / "token", "--no-check")

    refused = await run_command(tmp_path, "init", "--agent", "claude-code", *options, HOME=str(tmp_path))

    assert "has a user's token" in refused.err
    assert not (tmp_path / ".claude").exists()


async def test_a_server_that_only_names_the_data_directory_gets_no_token(team: Team, tmp_path: Path) -> None:
    """A tunnel or a program of the same user is not believed, also if it passes on the replies of the real server."""
    received = bytearray()

    async def forward(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer), suppress(ConnectionError):
            while data := await reader.read(65_536):
                received.extend(data)
                writer.write(data)

    async def relay(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        replies, requests = await asyncio.open_connection("127.0.0.1", team.server.port)
        await asyncio.gather(forward(reader, requests), forward(replies, writer))

    async with stream_server(relay) as port:
        url = f"http://127.0.0.1:{port}"
        refused = await run_command(tmp_path, "data", "audit", "tail", "--url", url)

    assert b"claudebench-data-dir" in received
    assert team.server.operator_token.encode() not in received
    assert "--token-file" in refused.err
