"""The cost of the charts of the dashboard: `event.activity` and `session.timeline`.

    .venv/bin/python -m benchmarks.recent_activity --events 500000 --workspaces 1

The logs are filled with the events of an hour of tool calls. The first call reads them, later calls only new ones.
Meanwhile one client sends hooks, to show what agents notice. CPU times are those of the server and its store together,
hooks included: compare them with the first line.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import tempfile
import time
from pathlib import Path
from typing import TYPE_CHECKING

import psutil
from tests.scripts.server_load import store_of

from claudebench.core.store.keys import KEYS, prefix
from claudebench.testing import RawClient, Server, serve

if TYPE_CHECKING:
    from collections.abc import Awaitable

HOUR_MS = 3_600_000
MARGIN_MS = 60_000
PIPELINED = 2_000
CALLS = 100
DECIDED = (
    '{"tool":"Bash","decision":"allow","ruleId":null,"severity":null,"reason":null,"rulesVersion":"0123456789ab",'
    '"agent":"claude-code","cwd":"/home/me/shop","sessionId":"01234567-89ab-cdef-0123-456789abcdef",'
    '"toolUseId":"toolu_0123456789abcdef01234567","tookUs":812,"command":"pytest tests/auth -q --maxfail=1"}'
)
USED = '{"tool":"Bash","toolUseId":"toolu_0123456789abcdef01234567","bytes":412}'


async def fill(server: Server, workspace: str, count: int) -> None:
    """Write the events of an hour: calls of ten sessions, each with its end."""
    key = f"{prefix(workspace)}{KEYS['ev'].tail}"
    begin_ms = int(time.time() * 1000) - HOUR_MS + MARGIN_MS
    async with store_of(server) as store:
        waiting: list[Awaitable[object]] = []
        for n in range(count):
            at = begin_ms + n * (HOUR_MS - 2 * MARGIN_MS) // count
            type_, payload = ("hook.tool_used", USED) if n % 2 else ("hook.decided", DECIDED)
            fields = ("type", type_, "subject", "s", "actor", f"claude-{n // 2 % 10}", "at", at, "payload", payload)
            waiting.append(store.command("XADD", key, f"{at}-{n}", *fields, "meta", "{}"))
            if len(waiting) == PIPELINED:
                await asyncio.gather(*waiting)
                waiting.clear()
        await asyncio.gather(*waiting)
        await store.command("ZADD", f"{prefix('_')}{KEYS['changes'].tail}", int(time.time() * 1000), workspace)


def cpu_s(server: Server) -> float:
    """Return the CPU time of the server and its store."""
    return float(sum(sum(psutil.Process(pid).cpu_times()[:2]) for pid in (server.pid, server.store_pid)))


async def send_hooks(client: RawClient, until: asyncio.Event) -> list[float]:
    """Send tool calls one after another; return how long each took."""
    call = {"hook_event_name": "PreToolUse", "tool_name": "Bash", "tool_input": {"command": "ls"}}
    body = json.dumps(call | {"session_id": "s", "cwd": "/tmp"}).encode()
    times = []
    while not until.is_set():
        began_s = time.perf_counter()
        await client.post(client.path.replace("/rpc", "/hooks/claude-code"), body)
        times.append(time.perf_counter() - began_s)
        await asyncio.sleep(0.002)
    return times


async def measure(server: Server, name: str, work: Awaitable[int]) -> None:
    """Print the CPU time of some calls, and how long hooks took meanwhile."""
    done = asyncio.Event()
    used_s = cpu_s(server)
    began_s = time.perf_counter()
    async with server.client(workspace="hooks") as client:
        hooks = asyncio.create_task(send_hooks(client, done))
        calls = await work
        done.set()
        times = sorted(await hooks)
    took_s = time.perf_counter() - began_s
    print(
        f"{name:32} {calls:4} calls in {took_s:6.2f} s, {(cpu_s(server) - used_s) / took_s:4.0%} of a CPU; "
        f"hooks p50 {times[len(times) // 2] * 1000:.1f} ms, p99 {times[int(len(times) * 0.99)] * 1000:.1f} ms"
    )


async def read_all(client: RawClient) -> int:
    """Call `event.activity` until the whole hour is known."""
    calls = 1
    while None in (await client.call("event.activity", allWorkspaces=True))["events"]:
        calls += 1
    return calls


async def repeat(client: RawClient, command: str) -> int:
    """Call a command, as a page does ten times a second."""
    for _ in range(CALLS):
        await client.call(command, allWorkspaces=True)
        await asyncio.sleep(0.1)
    return CALLS


async def idle() -> int:
    """Wait, to measure hooks alone."""
    await asyncio.sleep(3)
    return 1


async def main(events: int, workspaces: int) -> None:
    """Measure on a new server without an SQL record."""
    with tempfile.TemporaryDirectory(prefix="claudebench-activity-") as folder:
        async with serve(Path(folder) / "data", "--limits", "off", "--database-url", "none") as server:
            for number in range(workspaces):
                await fill(server, f"w{number}", events // workspaces)
            print(f"{events:,} events of one hour in {workspaces} workspaces; server {server.resident_mb:.0f} MB")
            async with server.client() as client:
                await measure(server, "no chart", idle())
                await measure(server, "first event.activity", read_all(client))
                await measure(server, "event.activity", repeat(client, "event.activity"))
                await measure(server, "session.timeline", repeat(client, "session.timeline"))
            print(f"server {server.resident_mb:.0f} MB")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description="the cost of the charts of the dashboard")
    parser.add_argument("--events", type=int, default=500_000)
    parser.add_argument("--workspaces", type=int, default=1)
    arguments = parser.parse_args()
    asyncio.run(main(arguments.events, arguments.workspaces))
