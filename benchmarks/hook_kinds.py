"""The latency of a guarded call by the way in which an agent asks: HTTP, the stdio MCP server, or a new process.

    .venv/bin/python benchmarks/hook_kinds.py [--calls 200] [--sessions 50] [--save FILE]

Each kind is measured on an idle server, and while other sessions send two guarded calls a second each. The limit of a
kind is the same request to `GET /health?live`, or for a process the start of an empty Python. Each reply is checked.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import os
import platform
import sys
import tempfile
from contextlib import asynccontextmanager
from pathlib import Path
from statistics import quantiles
from time import perf_counter
from typing import TYPE_CHECKING, Any

from claudebench.agents.programs import hook_command, mcp_stdio
from claudebench.testing import RawClient, Server, serve

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable

PYTHON = (sys.executable, "-I", "-S")
PAUSE_S = 0.5


def event(session: str, tool: str = "Bash") -> dict[str, Any]:
    """Return a guarded call that is allowed."""
    fields = {"session_id": session, "cwd": "/", "tool_use_id": f"call-{session}"}
    return {"hook_event_name": "PreToolUse", "tool_name": tool, "tool_input": {"command": "npm test"}, **fields}


async def run_program(arguments: tuple[str, ...], text: bytes = b"") -> bytes:
    """Run a program and return its output."""
    pipe = asyncio.subprocess.PIPE
    process = await asyncio.create_subprocess_exec(*PYTHON, *arguments, stdin=pipe, stdout=pipe)
    output, _ = await process.communicate(text)
    return output or b"{}"


async def measure(call: Callable[[], Awaitable[bytes]], count: int) -> dict[str, float]:
    """Return the median and the 99th percentile in milliseconds."""
    taken = []
    for _ in range(count):
        started = perf_counter()
        reply = await call()
        taken.append((perf_counter() - started) * 1000)
        if b"deny" in reply or b"error" in reply:
            raise RuntimeError(f"the call was not allowed: {reply[:200]!r}")
    cuts = quantiles(taken, n=100)
    return {"p50": round(cuts[49], 2), "p99": round(cuts[98], 2)}


@asynccontextmanager
async def stdio_server(url: str) -> AsyncIterator[Callable[[], Awaitable[bytes]]]:
    """Start the stdio server, and yield a function that sends it one hook event as Codex does."""
    pipe = asyncio.subprocess.PIPE
    program = (mcp_stdio.__file__, "--agent", "codex", "--url", url)
    process = await asyncio.create_subprocess_exec(*PYTHON, *program, stdin=pipe, stdout=pipe)
    assert process.stdin
    assert process.stdout
    params = {"name": mcp_stdio.HOOK_TOOL, "arguments": event("codex")}
    line = json.dumps({"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": params}).encode() + b"\n"

    async def call() -> bytes:
        process.stdin.write(line)  # type: ignore[union-attr]
        return await process.stdout.readline()  # type: ignore[union-attr]

    yield call
    process.stdin.close()
    await process.wait()


@asynccontextmanager
async def busy_sessions(server: Server, count: int) -> AsyncIterator[None]:
    """Let sessions send two guarded calls a second each, evenly spread."""

    async def work(number: int) -> None:
        body = json.dumps(event(f"busy-{number}")).encode()
        await asyncio.sleep(PAUSE_S * number / count)
        async with server.client() as client:
            while True:
                await client.post("/hooks/claude-code", body)
                await asyncio.sleep(PAUSE_S)

    tasks = [asyncio.create_task(work(number)) for number in range(count)]
    yield
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)


async def measure_kinds(server: Server, client: RawClient, calls: int) -> dict[str, dict[str, float]]:
    """Measure every kind of hook and the limits."""
    url = f"http://127.0.0.1:{server.port}"
    body = json.dumps(event("claude")).encode()
    command = (hook_command.__file__, "--agent", "gemini", "--url", url)
    gemini = json.dumps({**event("gemini", "run_shell_command"), "hook_event_name": "BeforeTool"}).encode()

    async def live() -> bytes:
        return (await client.get("/health?live")).body

    async def http() -> bytes:
        return (await client.post("/hooks/claude-code", body)).body

    found = {"GET /health?live": await measure(live, calls), "http (Claude Code)": await measure(http, calls)}
    async with stdio_server(url) as stdio:
        found["stdio MCP server (Codex)"] = await measure(stdio, calls)
    found["empty Python"] = await measure(lambda: run_program(("-c", "")), calls // 4)
    found["command (Gemini)"] = await measure(lambda: run_program(command, gemini), calls // 4)
    return found


async def main() -> None:
    """Measure, print a table and save the results if requested."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--calls", type=int, default=200)
    parser.add_argument("--sessions", type=int, default=50)
    parser.add_argument("--save", type=Path)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder:
        async with serve(Path(folder) / "data") as server, server.client() as client:
            await measure_kinds(server, client, 8)
            idle = await measure_kinds(server, client, options.calls)
            async with busy_sessions(server, options.sessions):
                busy = await measure_kinds(server, client, options.calls)
    print(f"{'ms':28}{'idle p50':>10}{'p99':>8}{f'{options.sessions} sessions p50':>18}{'p99':>8}")
    for kind in idle:
        print(f"{kind:28}{idle[kind]['p50']:10}{idle[kind]['p99']:8}{busy[kind]['p50']:18}{busy[kind]['p99']:8}")
    machine = {"python": sys.version, "machine": platform.platform(), "cores": os.cpu_count(), "load": os.getloadavg()}
    if options.save:
        options.save.write_text(json.dumps({**machine, "idle": idle, "busy": busy}, indent=2) + "\n")


if __name__ == "__main__":
    asyncio.run(main())
