"""The time that undo adds to a tool call, and its disk and memory, in real checkouts.

    python -m benchmarks.agents.undo DIR... [--calls 200] [--seconds 3] [--save FILE]

A server with undo and one without get the hooks of Claude Code in turn. The time of a call is that of its two hooks;
the table has the differences of the percentiles. The server is then restarted without inotify, and has to scan.

The calls change copies of 20 files, in a new directory of the checkout that is removed again. The index of git is
replaced by an exact copy. The data of the servers is beside the checkout, since hard links need the same file system.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import os
import shutil
import signal
from dataclasses import dataclass
from itertools import islice
from pathlib import Path
from tempfile import TemporaryDirectory
from time import perf_counter
from typing import TYPE_CHECKING, Any
from uuid import uuid4

import psutil

from claudebench.agents.undo.model import WAIT_S
from claudebench.agents.undo.snapshots import REPLY_S
from claudebench.testing import RawClient, Server, serve

if TYPE_CHECKING:
    from collections.abc import Callable

CHANGED = 20
LATE_MAX = {"inotify": 300, "scan": 3}  # commands at the start. The scan of a large tree may never be in time.
SHELL = "Bash", {"command": "make"}


@dataclass
class Session:
    """A session of Claude Code in a checkout."""

    client: RawClient
    tree: Path
    name: str = "one"

    async def hook(self, event: str, **fields: Any) -> float:
        """Send a hook, and return the milliseconds until its reply."""
        body = json.dumps({"hook_event_name": event, "session_id": self.name, "cwd": str(self.tree), **fields}).encode()
        started = perf_counter()
        reply = await self.client.post("/hooks/claude-code", body)
        if b'"deny"' in reply.body or b'"error"' in reply.body:
            raise RuntimeError(f"the call was not allowed: {reply.body[:200]!r}")
        return (perf_counter() - started) * 1000

    async def call(self, tool: str, tool_input: dict[str, str], work: Callable[[], None] = lambda: None) -> float:
        """Do some work as a tool call, and return the milliseconds of its hooks."""
        fields = {"tool_name": tool, "tool_input": tool_input, "tool_use_id": uuid4().hex}
        before = await self.hook("PreToolUse", **fields)
        work()
        return before + await self.hook("PostToolUse", **fields, tool_response="")


class Copies:
    """Files of a checkout that the calls may change."""

    def __init__(self, tree: Path, folder: Path) -> None:
        usual = (each for each in tree.glob("[!.]*/**/*") if each.is_file() and 2_000 < each.stat().st_size < 50_000)
        self.files = [Path(shutil.copyfile(each, folder / f"{n}.txt")) for n, each in enumerate(islice(usual, CHANGED))]
        self.edit = "Edit", {"file_path": str(self.files[0]), "old_string": "a", "new_string": "b"}
        self._index = tree / ".git/index"

    def change(self, count: int = 1) -> None:
        """Append a line to some files."""
        for path in self.files[:count]:
            with path.open("a") as file:
                print(uuid4(), file=file)

    def replace_index(self) -> None:
        """Do what `git status` does after a file was touched."""
        lock = self._index.with_suffix(".lock")
        lock.touch(exist_ok=False)
        shutil.copy2(self._index, lock)
        lock.replace(self._index)


def find_percentiles(values: list[float]) -> tuple[float, float]:
    """Return the median and the 99th percentile, which is the maximum of up to 100 values."""
    return sorted(values)[len(values) // 2], sorted(values)[len(values) * 99 // 100]


def find_helper(server: Server) -> psutil.Process:
    """Return the process of the snapshots."""
    return next(
        each for each in psutil.Process(server.pid).children() if "claudebench.agents.undo.process" in each.cmdline()
    )


def read_cpu_s(server: Server) -> float:
    """Return the CPU time of the process of the snapshots."""
    return float(sum(find_helper(server).cpu_times()[:2]))


def read_usage(server: Server) -> dict[str, float]:
    """Return the memory of the process, and the size of the files that only the snapshots have."""
    files = [each.stat() for each in (server.data_dir / "undo").rglob("*")]
    return {
        "disk MB": sum(each.st_size for each in files if each.st_nlink == 1) / 2**20,
        "memory MB": find_helper(server).memory_info().rss / 2**20,
    }


async def measure_start(server: Server, tree: Path, copies: Copies, late_max: int) -> dict[str, float]:
    """Start a session. Send shell commands until one is saved in time, and edits from another session meanwhile."""

    async def run_commands(session: Session) -> int:
        late = 0
        while late < late_max and await session.call(*SHELL) > (WAIT_S - REPLY_S) * 1000:
            late += 1
        return late

    async with server.client() as one, server.client() as two:
        started = perf_counter()
        edits = []
        await Session(one, tree).hook("SessionStart", source="startup")
        commands = asyncio.create_task(run_commands(Session(two, tree, "two")))
        while not commands.done():
            edits.append(await Session(one, tree).call(*copies.edit, copies.change))
            await asyncio.wait([commands], timeout=0.25)
    p50, p99 = find_percentiles(edits)
    times = {"s": perf_counter() - started, "CPU s": read_cpu_s(server), "commands not saved": commands.result()}
    return {**times, "edit p50 ms": p50, "edit p99 ms": p99, **read_usage(server)}


async def measure_calls(on: Server, off: Server, tree: Path, copies: Copies, options: Any) -> dict[str, Any]:
    """Return the added milliseconds of each kind of call, and the CPU time of the process for it."""
    kinds: dict[str, tuple[Any, ...]] = {
        "read": ("Read", {"file_path": str(copies.files[0])}),
        "edit": (*copies.edit, copies.change),
        "command, nothing changed": SHELL,
        f"command, changes {CHANGED} files": (*SHELL, lambda: copies.change(CHANGED)),
        f"command after {CHANGED} changes": SHELL,
        "command after git status": SHELL,
    }
    before = {
        f"command after {CHANGED} changes": lambda: copies.change(CHANGED),
        "command after git status": copies.replace_index,
    }
    found = {}
    async with on.client(token=on.operator_token) as operator, on.client() as saving, off.client() as plain:
        for kind, (tool, tool_input, *work) in kinds.items():
            with_undo = list[float]()
            without = list[float]()
            cpu_s = read_cpu_s(on)
            until_s = perf_counter() + options.seconds
            while len(without) < options.calls and perf_counter() < until_s:
                before.get(kind, lambda: None)()
                with_undo.append(await Session(saving, tree).call(tool, tool_input, *work))
                await operator.call("undo.list", target="nobody")  # waits for the scan after the call, as a model does
                without.append(await Session(plain, tree).call(tool, tool_input))
            p50, p99 = (a - b for a, b in zip(find_percentiles(with_undo), find_percentiles(without), strict=True))
            cpu_ms = (read_cpu_s(on) - cpu_s) * 1000 / len(without)
            found[kind] = {"p50 ms": p50, "p99 ms": p99, "CPU ms": cpu_ms, "calls": len(without)}
    return found


async def measure_tree(tree: Path, options: argparse.Namespace) -> dict[str, Any]:
    """Measure one checkout with inotify, and then with the scan."""
    found = {}
    with TemporaryDirectory(dir=tree.parent) as outside, TemporaryDirectory(prefix=".undo-", dir=tree) as inside:
        folder = Path(outside)
        copies = Copies(tree, Path(inside))
        (folder / "inotify_simple.py").write_text("raise OSError")
        async with serve(folder / "off", env={"CLAUDEBENCH_UNDO": "off"}) as off:
            for way, start, env in (("inotify", "first snapshot", {}), ("scan", "restart", {"PYTHONPATH": outside})):
                async with serve(folder / "on", env=env) as on:
                    rows = {start: await measure_start(on, tree, copies, LATE_MAX[way])}
                    rows |= await measure_calls(on, off, tree, copies, options)
                    found[way] = rows | {"in the end": read_usage(on)}
                for name, row in found[way].items():
                    values = "  ".join(f"{round(value, 1):6g} {unit}" for unit, value in row.items())
                    print(f"  {way:8}{name:27}{values}", flush=True)
    return found


def main() -> None:
    """Measure, print a table and save the results if requested."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("trees", nargs="+", type=Path, metavar="DIR", help="the top directory of a clone")
    parser.add_argument("--calls", type=int, default=200, help="of each kind, at most")
    parser.add_argument("--seconds", type=float, default=3, help="for each kind, at most")
    parser.add_argument("--save", type=Path)
    options = parser.parse_args()
    results = {}
    signal.signal(signal.SIGTERM, lambda *_: signal.raise_signal(signal.SIGINT))  # so that the copies are removed
    for tree in map(Path.resolve, options.trees):
        files = [Path(top, name) for top, _, names in os.walk(tree) if "/.git/" not in f"{top}/" for name in names]
        size = {"files": len(files), "MB": sum(each.lstat().st_size for each in files) // 2**20}
        print(f"{tree.name}: {size['files']:,} files, {size['MB']:,} MB", flush=True)
        results[tree.name] = size | asyncio.run(measure_tree(tree, options))
    if options.save:
        options.save.write_text(json.dumps({"load": os.getloadavg(), **results}, indent=2) + "\n")


if __name__ == "__main__":
    main()
