"""What a server costs while nobody uses it: scripts, wake-ups and writes to disk. Linux only.

    python -m benchmarks.server.idle --seconds 300

Each of five workspaces has completed and pending tasks, and an agent session that made some tool calls and is still
open. A wake-up is a voluntary context switch of a thread. An idle server marks its workspaces every five minutes, so a
shorter measurement can miss these writes or overstate them.
"""

from __future__ import annotations

import argparse
import asyncio
import re
import tempfile
from collections import Counter
from pathlib import Path

import psutil

from claudebench.testing import Server, serve

WORKSPACES = 5
SETTLE_S = 75.0  # the strategy for rate limits stops after 20 s, and pending tasks count as stalled after a minute
DAY_S = 86_400
SCRIPT_CALLS = re.compile(r'^claudebench_script_seconds_count\{script="(.+)"\} (\d+)', re.MULTILINE)
SWITCHES = re.compile(r"^voluntary_ctxt_switches:\s+(\d+)", re.MULTILINE)


async def use(server: Server, workspace: str) -> None:
    """Leave tasks and tool calls in a workspace."""
    async with server.client(workspace=workspace) as client:
        for number in range(6):
            await client.call("task.create", text=f"task {number}")
        await client.call("system.register", instanceId="worker", roles=[])
        for _ in range(3):
            (task,) = (await client.call("task.claim", instanceId="worker"))["tasks"]
            await client.call("task.complete", id=task["id"], instanceId="worker", epoch=task["epoch"])
        await client.call("instance.unregister", instanceId="worker")
        for command in ("ls", "git status", "rm -rf /", f"echo {'long ' * 2_000}"):  # the last starts the guard process
            call = {"tool": "Bash", "params": {"command": command}, "cwd": "/work/project"}
            await client.call("hook.pre_tool", sessionId=f"session-{workspace}", **call)


async def count_scripts(server: Server) -> Counter[str]:
    """Return the calls of each script. `/metrics` is no command, so it leaves the server idle."""
    async with server.client() as client:
        text = (await client.get("/metrics")).body.decode()
    return Counter({name: int(calls) for name, calls in SCRIPT_CALLS.findall(text)})


def find_processes(server: Server) -> dict[str, psutil.Process]:
    """Return the server, its store and its guard process, if that runs."""
    own = psutil.Process(server.pid)
    return {"server": own} | {"store" if each.pid == server.store_pid else "guard": each for each in own.children()}


def count_wakeups(server: Server) -> Counter[str]:
    """Return the voluntary context switches of all threads of each process."""
    wakeups: Counter[str] = Counter()
    for name, process in find_processes(server).items():
        for status in Path(f"/proc/{process.pid}/task").glob("*/status"):
            wakeups[name] += int(SWITCHES.findall(status.read_text())[0])
    return wakeups


def count_bytes(server: Server) -> Counter[str]:
    """Return the size of the append-only files, and the bytes of the pages that all processes have sent to disk."""
    return Counter(
        file=sum(path.stat().st_size for path in server.data_dir.rglob("*.incr.aof")),
        disk=sum(process.io_counters().write_bytes for process in find_processes(server).values()),
    )


def report(title: str, counts: Counter[str], factor: float, goal: int) -> None:
    """Print a total beside its goal, and then its parts."""
    total = counts.total() * factor
    print(f"{title:<36}{total:9.2f}   goal: under {goal}, {'met' if total < goal else 'MISSED'}")
    for name, count in counts.most_common() if len(counts) > 1 else ():
        print(f"  {name:<34}{count * factor:9.2f}")


async def main() -> None:
    """Run the benchmark and print a table."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seconds", type=float, default=300.0)
    seconds = parser.parse_args().seconds
    with tempfile.TemporaryDirectory(dir="/var/tmp") as folder:  # /tmp is often in memory
        async with serve(Path(folder) / "data") as server:
            for number in range(WORKSPACES):
                await use(server, f"w-{number}")
            await asyncio.sleep(SETTLE_S)
            scripts = await count_scripts(server)
            wakeups = count_wakeups(server)
            written = count_bytes(server)
            await asyncio.sleep(seconds)
            wakeups_after = count_wakeups(server)
            written = count_bytes(server) - written
            wakeups_after.subtract(wakeups)  # keeps a process without any
            report("scripts a second", await count_scripts(server) - scripts, 1 / seconds, goal=5)
            report("wake-ups a second", wakeups_after, 1 / seconds, goal=20)
            for name, title in (("file", "MB a day, append-only file"), ("disk", "MB a day, pages sent to disk")):
                report(title, Counter({name: written[name]}), DAY_S / seconds / 1e6, goal=20)


if __name__ == "__main__":
    asyncio.run(main())
