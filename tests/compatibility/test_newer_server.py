"""Clients work with a newer server: a real one, behind a proxy that adds what a minor version may add."""

from __future__ import annotations

import asyncio
import json
import re
import sys
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Any

import pytest
from msgspec import inspect as types
from tests.integration.command_line import run_command
from tests.support.stream_server import stream_server
from tests.support.tables import for_each_row

from claudebench import AsyncClient, ClaudeBenchError, Job, Worker
from claudebench.agents.programs import hook_command, mcp_stdio
from claudebench.client.events import EventStream
from claudebench.server.app import COMMANDS
from claudebench.testing import RawClient, Server, eventually

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

RESULTS = {each.name: each.output for each in COMMANDS}
NEW_FIELD = {"novel": {"since": ["1.1"]}}
NEW_ERROR = {"code": -32099, "message": "a novel error", "data": {"outcome": "not_done", **NEW_FIELD}}
REFUSED = "task.delete"


def _extend(value: Any, kind: Any) -> Any:
    """Return a result with a further field in each struct, and a new value for each enumeration and event type."""
    match kind:
        case types.StructType() if isinstance(value, dict):
            fields = {each.encode_name: each.type for each in kind.fields}
            event = {"type": "novel.happened", "payload": NEW_FIELD} if kind.cls.__name__ == "Event" else {}
            return {name: _extend(each, fields.get(name)) for name, each in value.items()} | NEW_FIELD | event
        case types.CollectionType() if isinstance(value, list):
            return [_extend(each, kind.item_type) for each in value]
        case types.DictType() if isinstance(value, dict):
            return {name: _extend(each, kind.value_type) for name, each in value.items()}
        case types.UnionType() | types.Metadata():
            for each in kind.types if isinstance(kind, types.UnionType) else [kind.type]:
                value = _extend(value, each)
        case types.LiteralType() | types.EnumType() if isinstance(value, str):
            return "novel"
    return value


def _extend_reply(call: Any, reply: Any) -> Any:
    if isinstance(reply, list):
        return list(map(_extend_reply, call, reply))
    if call.get("method") == REFUSED:
        return {"jsonrpc": "2.0", "id": call["id"], "error": NEW_ERROR | NEW_FIELD}
    if "result" in reply and call.get("method") in RESULTS:
        reply["result"] = _extend(reply["result"], types.type_info(RESULTS[call["method"]]))
    return reply | NEW_FIELD if reply else reply


@asynccontextmanager
async def _newer(server: Server) -> AsyncIterator[str]:
    """Yield the URL of the proxy."""

    async def relay(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        upstream = RawClient(server.url, timeout_s=240)
        try:
            while head := (await reader.readuntil(b"\r\n\r\n")).decode():
                (method, path, _), headers = head.split(" ", 2), dict(re.findall(r"\n([^:]+): ([^\r]*)", head))
                size = next((int(each) for name, each in headers.items() if name.lower() == "content-length"), 0)
                body = await reader.readexactly(size)
                response = await upstream.request(method, path, body, headers)
                reply = json.dumps(_extend_reply(json.loads(body or "{}"), response.json)).encode()
                start = b"HTTP/1.1 %d OK\r\ncontent-type: application/json\r\n" % response.status
                writer.write(b"%bcontent-length: %d\r\n\r\n%b" % (start, len(reply), reply))
                if response.headers.get("connection") == "close":
                    break
        finally:
            upstream.abort()

    async with stream_server(relay) as port:
        yield f"http://127.0.0.1:{port}"


@pytest.fixture
async def url(shared: Server) -> AsyncIterator[str]:
    """The URL of a newer server."""
    async with _newer(shared) as found:
        yield found


async def test_the_client_and_a_worker(url: str, asking: RawClient) -> None:
    """Typed results have the new values, a new error code is a `ClaudeBenchError`, and a worker does its task."""
    workspace = asking.path.split("/")[2]
    worker = Worker(url=url, workspace=workspace)

    @worker.task
    async def double(_job: Job, number: int) -> int:
        return 2 * number

    async def has_result() -> bool:
        return bool((await asking.call("task.get", id="t-1")).get("result") == 42)

    async with AsyncClient(url, workspace=workspace) as client:
        task = await client.task.create("double", type="double", arguments={"number": 21})
        events = (await client.event.list()).events
        with pytest.raises(ClaudeBenchError, match="a novel error") as caught:
            await client.task.delete("t-9")
    running = asyncio.create_task(worker.run_async())
    try:
        await eventually(has_result)
    finally:
        running.cancel()
        await asyncio.wait([running])

    assert (task.status, events[0].type, caught.value.outcome) == ("novel", "novel.happened", "not_done")


async def test_the_command_line(url: str, asking: RawClient, tmp_path: Path) -> None:
    """Commands print what they do not know, and a new error is one line with the exit code 1."""
    await asking.call("task.create", text="write the docs")
    await asking.call("system.register", instanceId="w1", roles=[])
    await asking.call("system.quorum.vote", instanceId="w1", decision="ship", value="yes", electorate=["w1"])

    @for_each_row("line", ["task list", "task get t-1", "task history t-1", "event list", "coordinate vote show ship"])
    async def check(line: str) -> None:
        done = await run_command(tmp_path, *line.split(), **server)
        assert (done.code, "novel" in done.out) == (0, True), done

    server: Any = {"CLAUDEBENCH_URL": url, "CLAUDEBENCH_WORKSPACE": asking.path.split("/")[2]}
    await check()
    refused = await run_command(tmp_path, "task", "delete", "t-1", **server)

    assert (refused.code, refused.err) == (1, "claudebench: a novel error\n")


async def _ask_program(program: Any, url: str, message: object, home: Path) -> Any:
    words = (sys.executable, "-I", "-S", program.__file__, "--agent", "claude-code", "--url", url)
    pipe = asyncio.subprocess.PIPE
    process = await asyncio.create_subprocess_exec(*words, stdin=pipe, stdout=pipe, env={"HOME": str(home)})
    assert process.stdin
    assert process.stdout
    process.stdin.write(json.dumps(message).encode() + b"\n")
    if program is hook_command:
        process.stdin.close()
    reply = await process.stdout.readline()
    process.stdin.close()
    await process.communicate()
    return json.loads(reply)


async def test_the_programs_of_agents(url: str, tmp_path: Path) -> None:
    """The hook program and the MCP program pass on a reply with new fields."""
    event = {"hook_event_name": "PreToolUse", "session_id": "s", "cwd": str(tmp_path), "tool_name": "Bash"}
    event |= {"tool_input": {"command": "rm -rf /"}}  # type: ignore[dict-item]

    denied = await _ask_program(hook_command, url, event, tmp_path)
    tools = await _ask_program(mcp_stdio, url, {"jsonrpc": "2.0", "id": 1, "method": "tools/list"}, tmp_path)

    assert denied["hookSpecificOutput"]["permissionDecision"] == "deny"
    assert denied["novel"] == tools["novel"]
    assert tools["result"]["tools"]


def test_a_stream_of_events() -> None:
    """An event of a new type, with new fields, is read like any other."""
    event = {"id": "1-0", "type": "novel.happened", "subject": "", "payload": {}, "time": "", **NEW_FIELD}

    (read,) = EventStream((), "", None).read(f"id: 1-0\nevent: novel.happened\ndata: {json.dumps(event)}\n\n".encode())

    assert read.type == "novel.happened"
