"""The Python calls and store commands of the most frequent operations must not grow.

Each operation runs alone 25 times. Timers and background loops add to some runs, so the third-lowest count of each
function and command is used; a rare short run does not set it either. The time of the scripts stands still, so that no
sweep is due, which costs each script one HEXISTS. The server has no SQL record, whose work follows later and in
batches; one batch is counted separately. `CONTRIBUTING.md` describes the option `--counts`.
"""

from __future__ import annotations

import asyncio
import json
import logging
import os
import re
import signal
import sys
from collections import Counter, defaultdict
from contextlib import asynccontextmanager, closing
from pathlib import Path
from typing import TYPE_CHECKING

from tests.integration.agent_sessions import AgentSession
from tests.support import call_counts
from tests.support.counted_calls import PRICES, CountedCall
from tests.support.record_counts import count_recorded_tasks
from tests.support.timeouts import PATIENT_SNAPSHOTS
from tests.support.undo import create_shop
from tests.support.undo_requests import LocalSnapshots

from claudebench import Job, Worker
from claudebench.core.store.address import StoreAddress
from claudebench.core.store.connection import Connection
from claudebench.core.store.keys import KEYS, prefix
from claudebench.testing import RawClient, Server, serve

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable

    import pytest

    Operation = Callable[[int], Awaitable[object]]

RECORDED = Path(__file__).with_name("counts.json")
COMMAND = "scripts/test tests/integration/core/system/test_counts.py --counts"
SCRIPT_COMMANDS = ("eval", "evalsha", "evalsha_ro", "fcall")
RUNS = 25
GROWTH_MAX = 0.05
FALL_MAX = 0.10
BALLOTS = {"ada": "yes", "bob": "no", "eve": "yes"}
VIEWS = [{"subject": peer, "status": "reachable"} for peer in ("bob", "eve")]


def usual_counts(runs: list[Counter[str]]) -> Counter[str]:
    """Return the third-lowest count of each name."""
    return +Counter({name: sorted(run[name] for run in runs)[2] for name in set[str]().union(*runs)})


class Meter:
    """Counts what operations cost a server, its store and this process."""

    def __init__(self, server: Server, store: Connection) -> None:
        self.counts: dict[str, Counter[str]] = {}
        self._server = server
        self.store = store

    async def measure(self, name: str, operation: Operation, *, with_client: bool = False) -> None:
        """Add the counts of an operation, which receives a new number with three digits each time."""
        runs: defaultdict[str, list[Counter[str]]] = defaultdict(list)
        client = call_counts.CallCounter()
        await self._server_calls()
        for number in range(100, 100 + RUNS):
            commands = await self._store_commands()
            client.start()
            try:
                await operation(number)
            finally:
                calls = client.stop()
            runs["calls in the server"].append(await self._server_calls())
            runs["store commands"].append(await self._store_commands() - commands)
            if with_client:
                runs["calls in client and worker"].append(calls)
        self.counts |= {f"{name}: {kind}": usual_counts(each) for kind, each in runs.items()}

    async def measure_tool(self, agent: AgentSession, tool: str, checkout: Path) -> None:
        """Add the counts of a whole tool call: both hooks, and all the work that follows them."""
        runs: defaultdict[str, list[Counter[str]]] = defaultdict(list)
        for number in range(100, 100 + RUNS):
            call = CountedCall(tool, number, checkout)
            call.write_model_reply()
            before = await self._store_commands()
            assert await agent.hook("PreToolUse", **call.hook_fields) == {}
            calls = await self._server_calls()
            call.run()
            assert await agent.hook("PostToolUse", **call.hook_fields, tool_response="") == {}
            calls += await self._server_calls()
            commands = await self._store_commands() - before
            runs["calls in the server"].append(calls)
            runs["store commands"].append(commands)
            runs["scripts"].append(Counter(scripts=sum(commands[name] for name in SCRIPT_COMMANDS)))
            runs["events for the record"].append(Counter(xadd=commands["xadd"]))
        self.counts |= {f"whole {tool} call: {kind}": usual_counts(each) for kind, each in runs.items()}

    async def _server_calls(self) -> Counter[str]:
        assert self._server.process.stdout
        os.kill(self._server.pid, signal.SIGUSR1)
        return Counter(json.loads(await self._server.process.stdout.readline()))

    async def _store_commands(self) -> Counter[str]:
        statistics = (await self.store.command("INFO", "commandstats")).decode()
        found = re.findall(r"cmdstat_([^:]+):calls=(\d+)", statistics)
        return Counter({name: int(calls) for name, calls in found if name != "info"})


@asynccontextmanager
async def busy_worker(server: Server) -> AsyncIterator[Operation]:
    """Yield an operation that enqueues a task, lets the worker finish its previous one, and waits for the start."""
    worker = Worker(url=server.url, workspace="default")
    started = asyncio.Semaphore(0)
    finished = asyncio.Semaphore(0)

    @worker.task("resize")
    async def resize(_job: Job, width: int) -> dict[str, int]:
        started.release()
        await finished.acquire()
        return {"width": width}

    async def next_task(number: int) -> None:
        await resize.enqueue_async(width=number)
        finished.release()
        await started.acquire()

    await resize.enqueue_async(width=1)
    running = asyncio.create_task(worker.run_async(stop_within_s=0))
    try:
        await started.acquire()
        yield next_task
    finally:
        running.cancel()
        await asyncio.wait((running,))


def enqueue_batch(number: int) -> list[object]:
    """Return the request of a client that enqueues 16 tasks at the same time."""
    call = {"jsonrpc": "2.0", "method": "task.create", "params": {"text": "resize", "type": "resize"}}
    return [{**call, "id": each, "metadata": {"idempotencyKey": f"{number}-{each}"}} for each in range(16)]


async def run_tasks_together(client: RawClient, number: int) -> None:
    """Enqueue, claim and complete 16 tasks, with one request for each step, like a worker under load."""
    await client.rpc(enqueue_batch(-number))
    claimed = await client.call("task.claim", instanceId="busy", maxTasks=16)
    fences = [{"id": task["id"], "epoch": task["epoch"], "instanceId": "busy"} for task in claimed["tasks"]]
    await client.rpc([{"jsonrpc": "2.0", "id": 0, "method": "task.complete", "params": fence} for fence in fences])


async def hold_vote(client: RawClient, decision: str) -> None:
    """Cast the ballot that opens a vote, one that is only counted, and the one that decides it."""
    for voter, value in BALLOTS.items():
        await client.call("system.quorum.vote", decision=decision, electorate=[*BALLOTS], instanceId=voter, value=value)


@asynccontextmanager
async def metered_server(data: Path, variables: dict[str, str]) -> AsyncIterator[tuple[Server, Meter]]:
    """Run a server that counts its calls."""
    async with serve(data, "--database-url", "none", env=call_counts.ENVIRONMENT | variables) as server:
        store = Connection(StoreAddress(socket=json.loads((server.data_dir / "lock").read_text())["store"]["socket"]))
        await store.open()
        try:
            await store.command("HSET", prefix("default") + KEYS["meta"].tail, "test", 1)  # accepts an injected time
            yield server, Meter(server, store)
        finally:
            await store.close()


async def count_operations(folder: Path) -> dict[str, Counter[str]]:
    """Return the calls by function, and the store commands by name, of each operation."""
    async with metered_server(folder / "data", {}) as (server, meter), server.client() as client:
        async with busy_worker(server) as next_task:
            await meter.measure("worker task", next_task, with_client=True)
        meter.counts |= await count_recorded_tasks(meter.store, folder)
        await client.call("system.register", instanceId="busy", roles=[], types=["resize"], capacity=16)
        await meter.measure("batch of 16 worker tasks", lambda n: run_tasks_together(client, n))
        await client.call("instance.unregister", instanceId="busy")
        await meter.measure("task.create", lambda n: client.call("task.create", text=f"Fix test {n}"))
        await meter.measure("batch of 16 task.create", lambda n: client.rpc(enqueue_batch(n)))
        agent = await AgentSession(client).join()
        line = "git diff --stat -- src/cart{}.py | head -20"
        await meter.measure("tool call", lambda n: agent.run(line.format(n), tool_use_id=f"call-{n}"))
        await meter.measure("fleet.report", lambda _: client.call("fleet.report", observer="ada", views=VIEWS))
        await meter.measure("vote of three", lambda n: hold_vote(client, f"release-{n}"))
    return meter.counts


async def count_tool_calls(folder: Path) -> dict[str, Counter[str]]:
    """Return what the server, the store and the snapshot process do for each kind of tool call."""
    checkout = create_shop(folder / "shop")
    variables = {call_counts.AT_MODEL_PACE: "1", **PRICES, **PATIENT_SNAPSHOTS}
    async with metered_server(folder / "agents", variables) as (server, meter), server.client() as client:
        agent = await AgentSession(client).join()
        for tool in ("Bash", "Edit", "Read"):
            await meter.measure_tool(agent, tool, checkout)
    counts = meter.counts
    if sys.platform != "linux":  # without inotify, each scan walks the whole checkout
        return counts
    with closing(LocalSnapshots(folder / "snapshots")) as snapshots:
        for tool in ("Bash", "Edit"):
            runs = [CountedCall(tool, number, checkout).count_snapshots(snapshots) for number in range(RUNS)]
            counts |= {f"whole {tool} call: {kind}": usual_counts([run[kind] for run in runs]) for kind in runs[0]}
    return counts


async def test_counts_do_not_grow(
    tmp_path: Path, pytestconfig: pytest.Config, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """No count of a frequent operation is 5 % above the recorded one."""
    # What other tests of this process may have left, and what would give the worker more to do.
    monkeypatch.delitem(sys.modules, "opentelemetry.trace", raising=False)
    monkeypatch.setattr(logging.getLogger("claudebench.worker"), "disabled", True)
    # Otherwise the machine's speed decides whether undo reads a file again because it was just written.
    monkeypatch.setattr("claudebench.agents.undo.large.copying.TICK_NS", 0)
    counts = await count_operations(tmp_path) | await count_tool_calls(tmp_path)
    totals = {name: counts[name].total() for name in sorted(counts)}
    if (option := pytestconfig.getoption("counts")) == "write":
        RECORDED.write_text(json.dumps(totals, indent=2) + "\n")
    recorded = json.loads(RECORDED.read_text())
    rows = {name: f"{name}: {total}, recorded {recorded[name]}" for name, total in totals.items()}
    if option:
        details = [f"{name}: {part} {count}" for name in totals for part, count in sorted(counts[name].items())]
        with capsys.disabled():
            print("", *(details if option == "functions" else ()), *rows.values(), sep="\n")  # noqa: T201

    grown = [rows[name] for name in totals if totals[name] >= recorded[name] * (1 + GROWTH_MAX)]
    assert not grown, (
        f"{'; '.join(grown)}. To see what has grown, compare the output of `{COMMAND}=functions` with that on main. "
        f"If the cost is necessary, run `{COMMAND}=write`, and give the reason in the commit."
    )
    fallen = [rows[name] for name in totals if totals[name] < recorded[name] * (1 - FALL_MAX)]
    assert not fallen, f"{'; '.join(fallen)}. To keep this gain, run `{COMMAND}=write`."
