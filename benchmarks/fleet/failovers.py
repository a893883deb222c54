"""What a failover of a store with Sentinel loses, whether the loss is reported, and for how long the fleet pauses.

    python -m benchmarks.fleet.failovers [--rows killed,planned] [--runs 3] [--program /usr/bin/redis-server]

Two servers create and claim up to 60 tasks a second, and grant a lock 20 times a second. A call that fails is not
repeated. Each row is a fault in a setup, and each run has a fleet of its own. The result is a Markdown table:

- A change is a new task, a claim or a lock. It is lost if it was acknowledged, and is not in the event log at the end.
- A lost change is reported if it came after the `from` of a `store.rolled_back`, and `/health` of both servers has the
  loss. If a loss is reported although no acknowledged change is lost, the cell says so.
- The numbers are task ids, pairs of task id and epoch, and terms of the lock.
- The time without service is the longest one without an acknowledged new task.

The exit code is 1 if a number was issued twice, a loss was silent, or something was lost although all replicas confirm.
"""

from __future__ import annotations

import argparse
import asyncio
import re
import secrets
import sys
import tempfile
from asyncio.subprocess import PIPE
from collections import Counter
from contextlib import AsyncExitStack, suppress
from dataclasses import dataclass, field
from itertools import pairwise
from pathlib import Path
from time import monotonic
from typing import TYPE_CHECKING, Any, NamedTuple

from tests.support.postgres import postgres

from claudebench.core.store.engine import find_engine
from claudebench.errors import ClaudeBenchError, NotFound
from claudebench.testing import RawClient, Server, eventually, faults, serve
from claudebench.testing.engines import SentinelStore

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

TURN_S = 0.1
CREATORS, CLAIMERS = 3, 3  # on each server
BACKLOG = 100  # so that claims are lost whose task is not, and an epoch could be issued twice
STEADY_TASKS = 120  # before and after the fault
CUT_S = 1.0
PATIENCE_S = 120.0
CALL_ERRORS = (ClaudeBenchError, OSError, EOFError)
HEADER = (
    *("Failover", "Changes acknowledged", "Lost", "Reported as lost"),
    *("Issued twice: ids / epochs / terms", "Longest time without service, s"),
)


async def kill(store: SentinelStore) -> None:
    """Kill the primary, and start it again when a replica has taken over."""
    await store.restart(await store.kill_primary())


async def freeze(store: SentinelStore) -> None:
    """Suspend the primary until a replica has taken over."""
    old = await store.primary()

    async def is_replaced() -> bool:
        return await store.primary() is not old

    async with faults.pause(old.pid):
        await eventually(is_replaced)


async def cut_and_kill(store: SentinelStore) -> None:
    """Let the replicas miss the last second of the primary."""
    await store.cut_replication()
    await asyncio.sleep(CUT_S)
    await kill(store)


async def coordinated(store: SentinelStore) -> None:
    """Let the primary hand over, which needs Valkey 9."""
    await store.fail_over(coordinated=True)


@dataclass(frozen=True)
class FailoverRow:
    """A fault in a setup. With `is_direct`, servers have a plain address, whose new connections reach the primary."""

    title: str
    fault: Callable[[SentinelStore], Awaitable[None]] = SentinelStore.fail_over
    replicas: int = 1
    confirm: int = 0
    config: str = ""
    is_direct: bool = False
    has_record: bool = False


ROWS = {
    "killed": FailoverRow("primary killed, replica up to date", kill),
    "frozen": FailoverRow("primary frozen, and continued later", freeze),
    "cut": FailoverRow("link cut for 1 s, then primary killed", cut_and_kill),
    "cut-record": FailoverRow("the same with a SQL record", cut_and_kill, has_record=True),
    "planned": FailoverRow("planned: `SENTINEL FAILOVER`"),
    "direct": FailoverRow("planned, servers connected to the primary itself", is_direct=True),
    "min-replicas": FailoverRow("planned, with `min-replicas-to-write 1`", config="min-replicas-to-write 1"),
    "coordinated": FailoverRow("planned, with `COORDINATED` (Valkey 9)", coordinated),
    "confirm-1-cut": FailoverRow("`--confirm-replicas 1`, two replicas, link cut", cut_and_kill, 2, confirm=1),
    "confirm-1-planned": FailoverRow("`--confirm-replicas 1`, two replicas, planned", replicas=2, confirm=1),
    "confirm-2-cut": FailoverRow("`--confirm-replicas 2`, two replicas, link cut", cut_and_kill, 2, confirm=2),
    "confirm-2-planned": FailoverRow("`--confirm-replicas 2`, two replicas, planned", replicas=2, confirm=2),
}


class AcknowledgedChange(NamedTuple):
    """A change by the type of its event, the number that it issued, and the position of the event."""

    type: str
    number: str
    position: str
    time_s: float


class FailoverResult(NamedTuple):
    """One run. `twice` counts the numbers that were issued again, by the type of event."""

    acknowledged: int
    lost: int
    reported: int
    has_report: bool
    twice: Counter[str]
    paused_s: float

    def keeps_promise(self, row: FailoverRow) -> bool:
        """Return whether no number was issued twice, no loss was silent, and none happened that the row rules out."""
        return not self.twice and self.reported == self.lost and not (self.lost and row.confirm == row.replicas)


@dataclass
class SteadyLoad:
    """Callers that keep what was acknowledged to them."""

    changes: list[AcknowledgedChange] = field(default_factory=list)
    is_over: bool = False

    @property
    def created_s(self) -> list[float]:
        """The times at which new tasks were acknowledged."""
        return [each.time_s for each in self.changes if each.type == "task.created"]

    async def repeat(self, step: Callable[[RawClient, str], Awaitable[None]], server: Server) -> None:
        """Take a step in each turn, until `is_over`."""
        name = f"caller-{secrets.token_hex(4)}"
        async with server.client() as client:
            while not self.is_over:
                next_s = monotonic() + TURN_S
                with suppress(*CALL_ERRORS):
                    await step(client, name)
                await asyncio.sleep(next_s - monotonic())

    async def wait_for_tasks(self) -> None:
        """Wait until the fleet has created `STEADY_TASKS` more."""
        wanted = len(self.created_s) + STEADY_TASKS
        await eventually(lambda: len(self.created_s) >= wanted, PATIENCE_S)

    async def create(self, client: RawClient, name: str) -> None:
        """Create a task."""
        self._keep(client, "task.created", (await client.call("task.create", text=name))["id"])

    async def claim(self, client: RawClient, name: str) -> None:
        """Claim and complete a task."""
        try:
            reply = await client.call("task.claim", instanceId=name, leaseMs=2_000)
        except NotFound:
            await client.call("system.register", instanceId=name, roles=[])
            return
        for task in reply["tasks"]:
            self._keep(client, "task.claimed", f"{task['id']} {task['epoch']}")
            await client.call("task.complete", id=task["id"], instanceId=name, epoch=task["epoch"])

    async def lock(self, client: RawClient, _: str) -> None:
        """Take and release the lock. The name is new each time, because a holder would get its term again."""
        name = secrets.token_hex(8)
        lock = await client.call("lock.acquire", name="press", instanceId=name, leaseMs=500, timeoutMs=100)
        if lock["held"]:
            self._keep(client, "lock.acquired", str(lock["term"]))
            await client.call("lock.release", name="press", instanceId=name, term=lock["term"])

    def _keep(self, client: RawClient, event_type: str, number: str) -> None:
        self.changes.append(AcknowledgedChange(event_type, number, client.position, monotonic()))


async def run_row(row: FailoverRow, folder: Path, program: str = "") -> FailoverResult:
    """Start a fleet in `folder`, and let its store fail over once under load."""
    load = SteadyLoad()
    async with AsyncExitStack() as stack:
        store = await stack.enter_async_context(SentinelStore(folder, row.replicas, config=row.config, program=program))
        link = await stack.enter_async_context(faults.Link(store.nodes[0].port))
        url = store.nodes[0].url(link.port) if row.is_direct else store.url
        options = ["--limits", "off", "--redis-url", url, "--confirm-replicas", str(row.confirm)]
        if row.has_record:
            options += ["--database-url", await stack.enter_context(postgres()).create_database()]
        environment = {"CLAUDEBENCH_AUDIT_KEY_FILE": str(folder / "audit.key")} if row.has_record else {}
        servers = [await stack.enter_async_context(serve(folder / name, *options, env=environment)) for name in "ab"]
        async with servers[0].client() as client:
            for _ in range(BACKLOG):
                await client.call("task.create", text="backlog")
        async with asyncio.TaskGroup() as group:
            for server in servers:
                for step in (*[load.create] * CREATORS, *[load.claim] * CLAIMERS, load.lock):
                    group.create_task(load.repeat(step, server))
            if row.is_direct:
                group.create_task(_follow_primary(link, store, load))
            await load.wait_for_tasks()
            await row.fault(store)
            await store.settle()
            await load.wait_for_tasks()
            load.is_over = True
        return _compare(load, await _read_events(servers[0]), is_shown=all([await _shows_loss(s) for s in servers]))


async def _follow_primary(link: faults.Link, store: SentinelStore, load: SteadyLoad) -> None:
    while not load.is_over:
        link.target = (await store.primary()).port
        await asyncio.sleep(TURN_S)


async def _read_events(server: Server) -> list[dict[str, Any]]:
    events: list[dict[str, Any]] = []
    page: dict[str, Any] = {"hasMore": True, "nextAfter": ""}
    async with server.client() as client:
        while page["hasMore"]:
            page = await client.call("event.list", after=page["nextAfter"], limit=1000)
            events += page["events"]
    return events


async def _shows_loss(server: Server) -> bool:
    async with server.client(token=server.operator_token) as client:
        return "loss" in (await client.get("/health")).json.get("reasons", {})


def _compare(load: SteadyLoad, events: list[dict[str, Any]], *, is_shown: bool) -> FailoverResult:
    logged = {event["id"] for event in events}
    lost = [each for each in load.changes if each.position not in logged]
    holes = [_order(each["payload"]["from"]) for each in events if each["type"] == "store.rolled_back" and is_shown]
    reported = sum(any(hole < _order(each.position) for hole in holes) for each in lost)
    issued = Counter((each.type, each.number) for each in load.changes)
    twice = Counter(event_type for (event_type, _), times in issued.items() if times > 1)
    paused_s = max(later - earlier for earlier, later in pairwise(load.created_s))
    return FailoverResult(len(load.changes), len(lost), reported, bool(holes), twice, paused_s)


def _order(position: str) -> tuple[int, ...]:
    return tuple(int(part) for part in position.split("-") if part)


def format_row(row: FailoverRow, results: list[FailoverResult]) -> str:
    """Return a line of the table, with a figure for each run. The numbers that were issued twice are summed."""
    twice = sum((each.twice for each in results), Counter[str]())
    cells = (
        row.title,
        ", ".join(str(each.acknowledged) for each in results),
        ", ".join(str(each.lost) for each in results),
        ", ".join("possible loss" if each.has_report and not each.lost else str(each.reported) for each in results),
        " / ".join(str(twice[each]) for each in ("task.created", "task.claimed", "lock.acquired")),
        ", ".join(f"{each.paused_s:.1f}" for each in results),
    )
    return f"| {' | '.join(cells)} |"


async def _can_coordinate(program: str) -> bool:
    process = await asyncio.create_subprocess_exec(program or find_engine().path, "--version", stdout=PIPE)
    found = re.match(rb"Valkey server v=(\d+)", (await process.communicate())[0])
    return found is not None and int(found[1]) >= 9


async def main() -> int:
    """Print the table, a row at a time."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rows", default=",".join(ROWS), help=f"comma-separated, of: {', '.join(ROWS)}")
    parser.add_argument("--runs", type=int, default=3)
    parser.add_argument("--program", default="", help="a redis-server or valkey-server; default: the embedded engine")
    options = parser.parse_args()
    if unknown := set(options.rows.split(",")) - ROWS.keys():
        parser.error(f"there is no row {unknown.pop()}; use {', '.join(ROWS)}")
    print(f"| {' | '.join(HEADER)} |\n{'|---' * len(HEADER)}|", flush=True)
    is_kept = True
    for row in (ROWS[name] for name in options.rows.split(",")):
        if row.fault is coordinated and not await _can_coordinate(options.program):
            continue
        results = []
        for _ in range(options.runs):
            with tempfile.TemporaryDirectory() as folder:
                results.append(await run_row(row, Path(folder), options.program))
        print(format_row(row, results), flush=True)
        is_kept &= all(each.keeps_promise(row) for each in results)
    return 0 if is_kept else 1


if __name__ == "__main__":
    sys.exit(asyncio.run(main()))
