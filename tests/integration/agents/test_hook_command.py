"""`hook_command.py` sends the events of agents without http hooks, and denies calls while the server is away."""

from __future__ import annotations

import asyncio
import json
import os
import sys
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

import pytest
from tests.support.stream_server import stream_server

from claudebench.agents.programs import hook_command
from claudebench.agents.programs.light_http import post, workspace_header
from claudebench.base.machine.workspace import join_workspace

if TYPE_CHECKING:
    from claudebench.testing import Server

pytestmark = pytest.mark.asyncio(loop_scope="module")
AWAY = "http://127.0.0.1:9"


class Finished(NamedTuple):
    """What a program returned."""

    status: int
    output: str
    errors: str


async def run(event: dict[str, Any] | bytes, url: str, *options: str, agent: str = "gemini") -> Finished:
    """Run the hook command as an agent does."""
    program = [sys.executable, "-I", "-S", str(Path(hook_command.__file__)), "--agent", agent, "--url", url, *options]
    pipe = asyncio.subprocess.PIPE
    process = await asyncio.create_subprocess_exec(*program, stdin=pipe, stdout=pipe, stderr=pipe)
    output, errors = await process.communicate(event if isinstance(event, bytes) else json.dumps(event).encode())
    assert process.returncode is not None
    return Finished(process.returncode, output.decode(), errors.decode())


def before(tool: str, **tool_input: str) -> dict[str, Any]:
    """Return the event before a tool call in Gemini."""
    return {"hook_event_name": "BeforeTool", "session_id": "g-1", "tool_name": tool, "tool_input": tool_input}


async def test_the_reply_of_the_server_is_printed(shared: Server) -> None:
    """The program prints the server's reply and nothing else."""
    denied = await run(before("run_shell_command", command="rm -rf ~"), shared.url)
    allowed = await run(before("run_shell_command", command="ls"), shared.url)

    assert (denied.status, json.loads(denied.output)["decision"]) == (0, "deny")
    assert allowed == (0, "{}", "")


@pytest.mark.parametrize("event", [before("run_shell_command", command="ls"), before("a_new_tool"), b"{", b"[]", b""])
async def test_calls_are_denied_while_the_server_is_away(event: dict[str, Any] | bytes) -> None:
    """Without a server, a call is denied with the command that starts one."""
    finished = await run(event, AWAY)

    assert finished.status == hook_command.BLOCKED
    assert "claudebench up --detach" in finished.errors


@pytest.mark.parametrize(
    "event",
    [before("read_file", file_path="x"), {"hook_event_name": "SessionStart"}],
)
async def test_reading_is_allowed_while_the_server_is_away(event: dict[str, Any]) -> None:
    """Without a server, tools that only read can run, and the session continues."""
    assert await run(event, AWAY) == (0, "{}", "")


async def test_an_unexpected_reply_is_no_permission(shared: Server) -> None:
    """A call is denied if the server does not know the path."""
    finished = await run(before("run_shell_command", command="ls"), f"{shared.url}/nothing")

    assert finished.status == hook_command.BLOCKED


@pytest.mark.parametrize(
    "reply",
    [
        b"Content-Length:0\r\n\r\n",
        b"SSH-2.0-server\r\n\r\n",
        b"HTTP/1.1 200 OK\r\nContent-Length: 6\r\n\r\n<html>",
        b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n[]",
        b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n",
        b'HTTP/1.1 200 OK\r\nContent-Length: 11\r\n\r\n{"ok":true}',
        b"HTTP/1.1 200 OK\r\nContent-Length: 99999999999\r\n\r\n{}",
        b"HTTP/1.1 200 OK\r\nX: " + b"x" * 1_000_000,
    ],
)
async def test_another_program_on_the_port_allows_nothing(reply: bytes) -> None:
    """A call is denied if the reply comes from a program that is no ClaudeBench server."""

    async def send(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"\r\n\r\n")
        writer.write(reply)
        writer.close()

    async with stream_server(send) as port:
        url = f"http://127.0.0.1:{port}"
        finished = await run(before("run_shell_command", command="ls"), url)

    assert (finished.status, finished.output) == (hook_command.BLOCKED, "")
    assert "claudebench up --detach" in finished.errors


async def test_a_reply_has_a_time_limit() -> None:
    """A server that sends its reply byte by byte does not delay the program for ever."""

    async def drip(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"\r\n\r\n")
        writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 1000000\r\n\r\n")
        with suppress(ConnectionError):
            while not writer.is_closing():
                writer.write(b" ")
                await writer.drain()
                await asyncio.sleep(0.01)

    async with stream_server(drip) as port:
        url = f"http://127.0.0.1:{port}"
        with pytest.raises(TimeoutError):
            await asyncio.to_thread(post, url, b"{}", {}, 0.2)


@pytest.mark.parametrize(("name", "status"), [("BeforeTool", hook_command.BLOCKED), ("AfterTool", 0)])
async def test_large_events(shared: Server, name: str, status: int) -> None:
    """A call that is too large for the server is denied; the large result of a call is passed on to the model."""
    event = {"hook_event_name": name, "tool_name": "run_shell_command", "tool_response": "x" * 2_000_000}
    finished = await run(event, shared.url)

    assert (finished.status, finished.output) == (status, "" if status else "{}")


async def test_the_request_identifies_the_session(tmp_path: Path) -> None:
    """The server receives the ids of the program's parents, and the token from a file."""
    received: asyncio.Queue[bytes] = asyncio.Queue()

    async def reply(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        for _ in range(2):  # the response to the first request shows whose server this is
            received.put_nowait(await reader.readuntil(b"\r\n\r\n"))
            writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}")
        writer.close()

    token = tmp_path / "token"
    token.write_text("secret\n")
    async with stream_server(reply) as port:
        finished = await run(before("ls"), f"http://127.0.0.1:{port}", "--token-file", str(token))
    first = (await received.get()).decode()
    head = (await received.get()).decode()

    assert finished == (0, "{}", "")
    assert "secret" not in first
    assert "\r\nAuthorization: Bearer secret\r\n" in head
    assert f"\r\nclaudebench-pids: {os.getpid()}" in head


async def test_a_server_elsewhere_receives_the_workspace(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A server that cannot read the repository receives its workspace."""
    (tmp_path / ".git").mkdir()
    (tmp_path / ".git" / "HEAD").touch()
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))
    join_workspace(tmp_path, "shop")

    assert workspace_header("https://bench.example", "") == {"claudebench-workspace": "shop"}
    assert workspace_header("http://127.0.0.1:7420", "") == {}
