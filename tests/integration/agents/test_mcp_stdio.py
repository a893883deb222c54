"""The stdio MCP server that agents start, with a ClaudeBench server that comes and goes."""

from __future__ import annotations

import asyncio
import json
import os
import signal
import socket
import subprocess
import sys
from contextlib import asynccontextmanager, contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest
import pytest_asyncio
from tests.support import other_user

from claudebench.agents.adapters.codex import settings
from claudebench.agents.adapters.codex.settings import HOOK_INPUTS
from claudebench.agents.programs import mcp_stdio, server_start
from claudebench.agents.programs.light_http import post
from claudebench.testing import Server, eventually, serve

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Iterator

pytestmark = pytest.mark.asyncio(loop_scope="module")

FIXTURES = Path(__file__).parents[2] / "fixtures"
AWAY = "http://127.0.0.1:9"  # nothing listens on this port
MILK = {"errands": [{"text": "milk"}]}
HANDSHAKE = {"protocolVersion": "2025-06-18", "capabilities": {}}
UNCACHED = {"experimental": {"codex/tool-catalog-cache": {"cacheable": False}}}
NEWER = {"io.modelcontextprotocol/protocolVersion": "2026-07-28", "io.modelcontextprotocol/clientCapabilities": {}}


class StdioClient:
    """An MCP client that has started the program."""

    def __init__(self, process: asyncio.subprocess.Process) -> None:
        self.process = process
        self._replies: dict[Any, dict[str, Any]] = {}

    async def write(self, line: bytes) -> None:
        """Send one line."""
        assert self.process.stdin
        self.process.stdin.write(line + b"\n")
        await self.process.stdin.drain()

    async def send(self, request_id: int, method: str, params: object = None) -> None:
        """Send a request without waiting for the reply."""
        message = {"jsonrpc": "2.0", "id": request_id, "method": method, "params": params or {}}
        await self.write(json.dumps(message).encode())

    async def reply(self, request_id: int | None) -> dict[str, Any]:
        """Wait for the reply to a request."""
        assert self.process.stdout
        async with asyncio.timeout(60):
            while request_id not in self._replies:
                reply = json.loads(await self.process.stdout.readline())
                self._replies[reply["id"]] = reply
        return self._replies.pop(request_id)

    async def request(self, method: str, params: object = None) -> dict[str, Any]:
        """Send a request and return its result."""
        await self.send(1, method, params)
        result: dict[str, Any] = (await self.reply(1))["result"]
        return result

    async def call(self, tool: str, arguments: object, **meta: str) -> dict[str, Any]:
        """Call a tool and return its result."""
        return await self.request("tools/call", {"name": tool, "arguments": arguments, "_meta": meta})

    async def hook(self, tool: str, tool_input: object, **meta: str) -> dict[str, Any]:
        """Let the guard decide on a tool call, as Codex does; return the native reply."""
        event = {"hook_event_name": "PreToolUse", "session_id": "s-1", "tool_name": tool, "tool_input": tool_input}
        reply: dict[str, Any] = json.loads((await self.call("hook_event", event, **meta))["content"][0]["text"])
        return reply


@asynccontextmanager
async def start(folder: Path, url: str, agent: str = "codex", **variables: str) -> AsyncIterator[StdioClient]:
    """Start the program as an agent does; its cache is in `folder`."""
    program = [sys.executable, "-I", "-S", str(Path(mcp_stdio.__file__)), "--agent", agent, "--url", url]
    environment = {"HOME": str(folder), "XDG_CONFIG_HOME": str(folder), "XDG_DATA_HOME": str(folder)} | variables
    pipe = asyncio.subprocess.PIPE
    process = await asyncio.create_subprocess_exec(*program, stdin=pipe, stdout=pipe, env=environment, limit=2**24)
    try:
        yield StdioClient(process)
    finally:
        assert process.stdin
        process.stdin.close()
        assert await process.wait() == 0


@pytest_asyncio.fixture(loop_scope="module", scope="module")
async def server(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Server]:
    """A server with an app whose commands are tools."""
    data = tmp_path_factory.mktemp("stdio") / "data"
    async with serve(data, "--app", str(FIXTURES / "apps/errands.py")) as running:
        yield running


async def test_codex_may_not_cache_the_tools(server: Server, tmp_path: Path) -> None:
    """The handshake makes Codex connect each subagent, whether or not a server runs."""
    for url in (server.url, AWAY):
        async with start(tmp_path, url) as client:
            capabilities = (await client.request("initialize", HANDSHAKE))["capabilities"]

        assert "tools" in capabilities
        assert capabilities["experimental"] == UNCACHED["experimental"]


async def test_a_session_outlives_the_server(tmp_path: Path) -> None:
    """While the server is away, tools are listed and a call returns the command to type; then calls work again."""
    async with serve(tmp_path / "data", "--app", str(FIXTURES / "apps/errands.py")) as server:
        async with start(tmp_path, server.url) as client:
            seen = [await client.request("initialize", HANDSHAKE), await client.request("tools/list")]
            await server.stop()
        async with start(tmp_path, server.url) as client:
            assert [await client.request("initialize", HANDSHAKE), await client.request("tools/list")] == seen
            newer = await client.request("tools/list", {"_meta": NEWER})
            refused = await client.call("run_errands", MILK)
            await server.start()
            fetched = await client.call("run_errands", MILK)

    assert (refused["isError"], "claudebench up" in refused["content"][0]["text"]) == (True, True)
    assert fetched["content"][0]["text"] == "Fetched milk."
    assert newer == {**seen[1], "resultType": "complete", "ttlMs": 0, "cacheScope": "private"}
    assert {file.stat().st_mode & 0o777 for file in (tmp_path / ".cache/claudebench").iterdir()} == {0o600}


async def test_a_call_is_denied_if_the_server_hangs(monkeypatch: pytest.MonkeyPatch) -> None:
    """If the server accepts connections and does not reply, the call is denied before Codex stops waiting."""
    assert mcp_stdio.HOOK_WITHIN_S + server_start.START_WITHIN_S < settings.TIMEOUT_S
    monkeypatch.setattr(mcp_stdio, "HOOK_WITHIN_S", 0.1)
    event = {"hook_event_name": "PreToolUse", "tool_name": "Bash", "tool_input": {"command": "ls"}}
    call = {"id": 1, "method": "tools/call", "params": {"name": "hook_event", "arguments": event}}
    with socket.create_server(("127.0.0.1", 0)) as silent:
        program = mcp_stdio.StdioServer("codex", f"http://127.0.0.1:{silent.getsockname()[1]}", "")
        reply = await asyncio.to_thread(program.answer, json.dumps(call).encode())

    assert b"deny" in reply
    assert b"ClaudeBench does not answer" in reply


async def test_a_large_result_is_no_error(tmp_path: Path, server: Server) -> None:
    """The event after a call gets an empty reply, even if the result is larger than the server accepts."""
    event = {"hook_event_name": "PostToolUse", "session_id": "s-1", "tool_name": "Bash", "tool_response": "x" * 2**21}
    async with start(tmp_path, server.url) as client:
        assert (await client.call("hook_event", event))["content"][0]["text"] == "{}"


@pytest.mark.parametrize(("tool", "reply"), [("Bash", "claudebench up --detach"), ("read_file", '"text": "{}"')])
async def test_only_reading_is_allowed_without_a_server(tool: str, reply: str) -> None:
    """Tools that only read pass, and others are denied with the command to type, even a harmless one."""
    event = {"hook_event_name": "PreToolUse", "tool_name": tool, "tool_input": {"command": "ls"}}
    call = {"id": 1, "method": "tools/call", "params": {"name": "hook_event", "arguments": event}}
    program = mcp_stdio.StdioServer("codex", AWAY, "")

    assert reply in (await asyncio.to_thread(program.answer, json.dumps(call).encode())).decode()


async def test_hooks_of_codex_reach_the_server(tmp_path: Path, server: Server) -> None:
    """The server decides on a hook event, and a subagent, which Codex names in `_meta`, has an instance of its own."""
    async with start(tmp_path, server.url) as client, server.client() as observer:
        denied = await client.hook("Bash", {"command": "rm -rf ~"}, threadId="s-1")
        await client.hook("Bash", {"command": "ls"}, threadId="s-2")
        listed = await client.request("tools/list")

        async def has_two_instances() -> bool:
            return len((await observer.call("instance.list"))["instances"]) == 2

        await eventually(has_two_instances)

    assert denied["hookSpecificOutput"]["permissionDecision"] == "deny"
    assert "hook_event" not in {tool["name"] for tool in listed["tools"]}


async def test_a_hook_continues_the_trace_of_its_call(tmp_path: Path, server: Server) -> None:
    """Codex can name the span of a call in `_meta`. Otherwise, it is the one that started the session."""
    of_session, of_call = (f"00-{character * 32}-b7ad6b7169203331-01" for character in "ab")
    async with start(tmp_path, server.url, TRACEPARENT=of_session) as client, server.client() as observer:
        for meta in ({}, {"traceparent": of_call}):
            await client.hook("Bash", {"command": "rm -rf /home/nobody"}, **meta)

        async def are_in_both_traces() -> bool:
            events = (await observer.call("event.list", types=["hook.decided"], limit=1000))["events"]
            return {event["traceparent"][3:35] for event in events} >= {"a" * 32, "b" * 32}

        await eventually(are_in_both_traces)


async def test_a_slow_call_delays_no_hook(tmp_path: Path, server: Server) -> None:
    """Other calls are answered while one waits."""
    async with start(tmp_path, server.url) as client:
        await client.send(7, "tools/call", {"name": "wait_for_shop"})
        assert await client.hook("Bash", {"command": "ls"}) == {}
        await client.call("open_shop", {})
        assert (await client.reply(7))["result"]["content"][0]["text"] == "open"


async def test_a_cancelled_call_ends_on_the_server(tmp_path: Path, server: Server) -> None:
    """If the user of Codex presses Esc, nobody needs to answer the question about the call."""
    push = {"tool_name": "Bash", "tool_input": {"command": "git push --force"}, "wait_s": "300"}
    async with start(tmp_path, server.url) as client, server.client() as person:

        async def questions() -> list[Any]:
            found: list[Any] = (await person.call("approval.list"))["questions"]
            return found

        event = {"hook_event_name": "PreToolUse", "session_id": "s-3", **push}
        await client.send(7, "tools/call", {"name": "hook_event", "arguments": event})
        await eventually(questions)
        await client.write(b'{"method": "notifications/cancelled", "params": {"requestId": 7}}')

        await eventually(lambda: _is_empty(questions()))


@pytest.mark.parametrize(
    "line", [b"{", b"\xff", b"[" * 100_000, b'"' + b"x" * 5_000_000 + b'"'], ids=["syntax", "bytes", "depth", "length"]
)
async def test_malformed_input(tmp_path: Path, server: Server, line: bytes) -> None:
    """A malformed line gets an error, and the next message is answered."""
    async with start(tmp_path, server.url) as client:
        await client.write(line)
        assert (await client.reply(None))["error"]["code"] == -32700
        for ignored in (b"5", b"[]", b'{"id":1}', b'{"id":1,"method":5}', b'{"method":"notifications/initialized"}'):
            await client.write(ignored)
        assert await client.request("ping") == {}


async def test_ctrl_c_is_for_the_agent(tmp_path: Path, server: Server) -> None:
    """The program survives an interrupt, which a terminal sends to the agent and to all that it has started."""
    async with start(tmp_path, server.url) as client:
        await client.request("ping")
        client.process.send_signal(signal.SIGINT)
        assert await client.request("ping") == {}


@contextmanager
def start_and_ping(folder: Path, agent: str, group: int | None) -> Iterator[subprocess.Popen[bytes]]:
    """Start the program in a process group. Unlike asyncio, this does not collect its exit status early."""
    program = [sys.executable, "-I", "-S", mcp_stdio.__file__, "--agent", agent, "--url", AWAY]
    pipe = subprocess.PIPE
    with subprocess.Popen(program, 0, stdin=pipe, stdout=pipe, env={"HOME": folder}, process_group=group) as process:
        assert process.stdin
        assert process.stdout
        process.stdin.write(b'{"id": 1, "method": "ping"}\n')
        process.stdout.readline()
        yield process


async def test_codex_finds_the_group_empty(tmp_path: Path) -> None:
    """After SIGTERM, the process group is empty before the exit status is collected. Codex would wait 2 s for that."""
    with start_and_ping(tmp_path, "codex", group=0) as process:
        os.killpg(process.pid, signal.SIGTERM)
        assert process.stdout
        process.stdout.read()

        with pytest.raises(ProcessLookupError):
            os.killpg(process.pid, 0)


async def test_the_first_signal_of_claude_code_is_enough(tmp_path: Path) -> None:
    """SIGINT from Claude Code ends the program, which has left the process group that receives Ctrl-C."""
    with start_and_ping(tmp_path, "claude-code", group=None) as process:
        assert os.getpgid(process.pid) != os.getpgrp()
        process.send_signal(signal.SIGINT)

    assert process.returncode == -signal.SIGINT


async def test_a_newer_client(tmp_path: Path, server: Server) -> None:
    """A client of revision 2026-07-28 needs no handshake; the program adds the headers that it lacks over stdio."""
    async with start(tmp_path, server.url) as client:
        found = await client.request("server/discover", {"_meta": NEWER})
        fetched = await client.request("tools/call", {"name": "run_errands", "arguments": MILK, "_meta": NEWER})
        hook = await client.request("tools/call", {"name": "hook_event", "arguments": {}, "_meta": NEWER})

    assert found["supportedVersions"] == ["2026-07-28"]
    assert [each["resultType"] for each in (found, fetched, hook)] == ["complete"] * 3


async def test_a_first_session_without_a_server(tmp_path: Path) -> None:
    """A client that has never seen the server gets complete results; Codex blocks all calls if a field is missing."""
    async with start(tmp_path, AWAY) as client:
        found = await client.request("server/discover", {"_meta": NEWER})
        listed = await client.request("tools/list", {"_meta": NEWER})
        agreed = await client.request("initialize", HANDSHAKE)

    common = {"resultType": "complete", "ttlMs": 0, "cacheScope": "private"}
    assert found == {"supportedVersions": ["2026-07-28"], "capabilities": {"tools": {}, **UNCACHED}, **common}
    assert listed == {"tools": [], **common}
    assert agreed["protocolVersion"] == "2025-06-18"


@other_user.needs_root
@pytest.mark.parametrize("has_token", [True, False])
async def test_another_user_receives_nothing(tmp_path: Path, *, has_token: bool) -> None:
    """Neither token nor event is sent to a server of another user, who may have taken the port of a stopped one."""
    (tmp_path / "token").write_text("a-secret-of-sixteen\n")
    with other_user.run_server() as (port, process):
        with pytest.raises(PermissionError, match="belongs to another user"):
            post(f"http://127.0.0.1:{port}/mcp", b"a-secret\n", {}, 5, str(tmp_path / "token") if has_token else "")
        process.kill()
        assert "a-secret" not in process.communicate()[0]


async def test_hook_inputs_name_fields_that_codex_sends() -> None:
    """Codex skips a hook whose input names a field that the event lacks, so every recorded event has these fields."""
    recorded = json.loads((FIXTURES / "agent_events.json").read_text())["codex"].values()

    assert {event["hook_event_name"] for event in recorded} >= HOOK_INPUTS.keys()
    for event in recorded:
        assert set(settings.EVENT_FIELDS.get(event["hook_event_name"], ())) <= event.keys()


async def _is_empty(found: Awaitable[list[Any]]) -> bool:
    return not await found
