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
from contextlib import asynccontextmanager
from pathlib import Path
from typing import TYPE_CHECKING

from tests.integration.agent_sessions import AgentSession
from tests.support import call_counts
from tests.support.record_counts import count_recorded_tasks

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
COMMAND = "scripts/test tests/integration/system/test_counts.py --counts"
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
        self._store = store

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

    async def _server_calls(self) -> Counter[str]:
        assert self._server.process.stdout
        os.kill(self._server.pid, signal.SIGUSR1)
        return Counter(json.loads(await self._server.process.stdout.readline()))

    async def _store_commands(self) -> Counter[str]:
        statistics = (await self._store.command("INFO", "commandstats")).decode()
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


async def hold_vote(client: RawClient, decision: str) -> None:
    """Cast the ballot that opens a vote, one that is only counted, and the one that decides it."""
    for voter, value in BALLOTS.items():
        await client.call("system.quorum.vote", decision=decision, electorate=[*BALLOTS], instanceId=voter, value=value)


async def count_operations(folder: Path) -> dict[str, Counter[str]]:
    """Return the calls by function, and the store commands by name, of each operation."""
    async with (
        serve(folder / "data", "--database-url", "none", env=call_counts.ENVIRONMENT) as server,
        server.client() as client,
    ):
        store = Connection(StoreAddress(socket=json.loads((server.data_dir / "lock").read_text())["store"]["socket"]))
        await store.open()
        try:
            await store.command("HSET", prefix("default") + KEYS["meta"].tail, "test", 1)  # accepts an injected time
            meter = Meter(server, store)
            async with busy_worker(server) as next_task:
                await meter.measure("worker task", next_task, with_client=True)
            meter.counts |= await count_recorded_tasks(store, folder)
            await meter.measure("task.create", lambda n: client.call("task.create", text=f"Fix test {n}"))
            await meter.measure("batch of 16 task.create", lambda n: client.rpc(enqueue_batch(n)))
            agent = await AgentSession(client).join()
            line = "git diff --stat -- src/cart{}.py | head -20"
            await meter.measure("tool call", lambda n: agent.run(line.format(n), tool_use_id=f"call-{n}"))
            await meter.measure("fleet.report", lambda _: client.call("fleet.report", observer="ada", views=VIEWS))
            await meter.measure("vote of three", lambda n: hold_vote(client, f"release-{n}"))
        finally:
            await store.close()
    return meter.counts


async def test_counts_do_not_grow(
    tmp_path: Path, pytestconfig: pytest.Config, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """No count of `task.create`, a batch, a report, a vote, a tool call or a worker's task is 5 % above the recorded one."""
    # What other tests of this process may have left, and what would give the worker more to do.
    monkeypatch.delitem(sys.modules, "opentelemetry.trace", raising=False)
    monkeypatch.setattr(logging.getLogger("claudebench.worker"), "disabled", True)
    counts = await count_operations(tmp_path)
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
