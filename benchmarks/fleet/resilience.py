"""What a full resilience policy costs: the same command bare and with it, under each strategy.

    python -m benchmarks.fleet.resilience [--rounds 7] [--callers 1000] [--json]

Two servers on one store. Each round measures, under each strategy, a change, a query and a command that needs no store,
bare and with the policy directly after each other, so that `ratio` compares neighbouring measurements. The figures are
medians. CPU is that of both servers and of the store for each call. Store calls are scripts and PUBLISH, bytes those
that the store received and sent. What idle servers use in the same time is subtracted.

With few `--callers`, each comes near its limit of 100 calls per second, where the hybrid strategy needs a quota from
the store.
"""

from __future__ import annotations

import argparse
import asyncio
import itertools
import json
import sys
import tempfile
from contextlib import AsyncExitStack
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from statistics import median
from time import clock_gettime, perf_counter, perf_counter_ns
from typing import TYPE_CHECKING, Any
from urllib.parse import urlsplit

import psutil
import uvloop

from claudebench.bench.load import HttpLoadConnection, summarise_samples
from claudebench.bench.machine import describe_machine
from claudebench.bench.scenarios import LoadStats, Scenario, WrongAnswer
from claudebench.core.patterns.label import Pattern
from claudebench.core.store.address import StoreAddress
from claudebench.core.store.connection import Connection
from claudebench.core.store.datadir import DataDir
from claudebench.core.store.server import EmbeddedStore
from claudebench.testing import Server, eventually, serve

if TYPE_CHECKING:
    from collections.abc import Iterator

HERE = Path(__file__).parent
SERVERS = 2
CONNECTIONS = 16
WARMUP_S = 0.3
IDLE_S = 2.0
NO_STORE = "no store"
COMMANDS = {"change": "order.add", "query": "order.count", NO_STORE: "order.price"}
FIGURES = {
    "server_us": "server CPU us",
    "store_us": "store CPU us",
    "store_calls": "store calls",
    "store_bytes": "store bytes",
    "p50_ms": "p50 ms",
    "p99_ms": "p99 ms",
}
GOAL_CPU, CLAIMED_CPU, CLAIMED_NETWORK = "5 %", "15-20 %", "10-20 %"  # of the assessment of 2025


# -- the load, in a process of its own


async def run_load(options: dict[str, Any]) -> dict[str, Any]:
    """Send calls over all connections for some seconds, and return their number and latency."""
    stats = LoadStats(options["workspace"], options["seconds"], WARMUP_S)
    numbers = itertools.count()
    loop = asyncio.get_running_loop()
    calls = []
    for number in range(CONNECTIONS):
        address = urlsplit(options["urls"][number % len(options["urls"])])
        scenario = send_calls(stats, address.netloc, options, numbers)
        _, connection = await loop.create_connection(
            partial(HttpLoadConnection, scenario), address.hostname, address.port
        )
        calls.append(connection.done)
    await asyncio.gather(*calls)
    return summarise_samples(stats.samples, options["seconds"]) | {"requests": stats.requests}


def send_calls(stats: LoadStats, host: str, options: dict[str, Any], numbers: Iterator[int]) -> Scenario[None]:
    """Send one call after the other, each for the next caller."""
    head = f"POST /w/{stats.workspace}/rpc HTTP/1.1\r\nHost: {host}\r\nContent-Type: application/json\r\n".encode()
    call = {"jsonrpc": "2.0", "id": 1, "method": options["command"], "params": {}}
    while stats.is_running():
        body = json.dumps(call | {"metadata": {"sessionId": f"caller-{next(numbers) % options['callers']}"}}).encode()
        started = perf_counter_ns()
        stats.requests += 1
        reply = yield b"%bContent-Length: %d\r\n\r\n%b" % (head, len(body), body)
        stats.add_sample(started)
        if b'"result"' not in reply:
            raise WrongAnswer(f"{options['command']}: {reply[:300]!r}")


# -- the measurement


@dataclass
class Fleet:
    """Two servers on one store, with a workspace for each strategy."""

    servers: list[Server]
    store: Connection
    store_pid: int
    options: argparse.Namespace
    idle: dict[str, float] = field(default_factory=dict)
    rows: dict[tuple[str, str, str], list[dict[str, float]]] = field(default_factory=dict)

    async def measure_idle(self) -> None:
        """Measure what the servers use in a second without calls."""
        before = await self.read_counters()
        started = perf_counter()
        await asyncio.sleep(IDLE_S)
        after = await self.read_counters()
        seconds = perf_counter() - started
        self.idle = {name: (after[name] - before[name]) / seconds for name in before}

    async def measure(self, pattern: Pattern, kind: str, policy: str) -> None:
        """Measure a command under one strategy."""
        before = await self.read_counters()
        started = perf_counter()
        load = await asyncio.create_subprocess_exec(
            sys.executable,
            __file__,
            "--load",
            json.dumps(
                {
                    "urls": [each.url for each in self.servers],
                    "workspace": pattern.value,
                    "command": f"{COMMANDS[kind]}_{policy}",
                    "callers": self.options.callers,
                    "seconds": self.options.seconds,
                }
            ),
            stdout=asyncio.subprocess.PIPE,
        )
        output, _ = await load.communicate()
        result = json.loads(output)
        after = await self.read_counters()
        seconds = perf_counter() - started
        row = {name: (after[name] - before[name] - self.idle[name] * seconds) / result["requests"] for name in before}
        row |= {"p50_ms": result["p50Ms"], "p99_ms": result["p99Ms"], "calls_s": result["rate"]}
        self.rows.setdefault((pattern.value, kind, policy), []).append(row)

    async def read_counters(self) -> dict[str, float]:
        """Return the CPU time of all processes, and the calls and bytes of the store."""
        stats = parse_info(await self.store.command("INFO", "stats"))
        commands = parse_info(await self.store.command("INFO", "commandstats"))
        calls = [commands.get(f"cmdstat_{name}", "calls=0,") for name in ("evalsha", "fcall", "publish")]
        return {
            "server_us": sum(cpu_us(each.process.pid) for each in self.servers),
            "store_us": cpu_us(self.store_pid),
            "store_calls": sum(int(each.partition("calls=")[2].partition(",")[0]) for each in calls),
            "store_bytes": int(stats["total_net_input_bytes"]) + int(stats["total_net_output_bytes"]),
        }


def parse_info(reply: bytes) -> dict[str, str]:
    """Return the fields of an INFO reply."""
    return dict(line.split(":", 1) for line in reply.decode().splitlines() if ":" in line)


def cpu_us(pid: int) -> float:
    """Return the CPU time of a process in microseconds."""
    if sys.platform == "linux":  # psutil counts in steps of 10 ms; this is the clock of clock_getcpuclockid(3)
        return clock_gettime(~pid << 3 | 2) * 1e6
    return float(sum(psutil.Process(pid).cpu_times()[:2])) * 1e6


async def start_fleet(stack: AsyncExitStack, options: argparse.Namespace, count: int = SERVERS) -> Fleet:
    """Start a store and servers, and put a strategy into force in each workspace."""
    folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="resilience-")))
    store = EmbeddedStore(stack.enter_context(DataDir(folder / "store")), durability="everysec", max_memory="4gb")
    await store.start()
    stack.push_async_callback(store.stop)
    connection = Connection(StoreAddress(socket=str(store.socket_path)))
    await connection.open()
    stack.push_async_callback(connection.close)
    pid = int(parse_info(await connection.command("INFO", "server"))["process_id"])
    arguments = ("--redis-url", f"unix://{store.socket_path}", "--app", str(HERE / "resilience_app"))
    servers = [await stack.enter_async_context(serve(folder / f"server{n}", *arguments)) for n in range(count)]
    await asyncio.gather(*(switch(servers, pattern) for pattern in options.patterns))
    return Fleet(servers, connection, pid, options)


async def switch(servers: list[Server], pattern: Pattern) -> None:
    """Put a strategy into force in the workspace of its name."""
    for server in servers:
        async with server.client(workspace=pattern.value) as client:
            await client.call("order.add_full")
    async with servers[0].client(workspace=pattern.value, token=servers[0].operator_token) as operator:
        if pattern is not Pattern.HYBRID:
            outcome = await operator.call("pattern.switch", component="resilience", to=pattern)
            assert outcome["outcome"] == "completed", outcome

        async def is_running() -> bool:
            (view,) = (await operator.call("pattern.get", component="resilience"))["components"]
            return [each["state"] for each in view["participants"]] == ["running"] * len(servers)

        await eventually(is_running)


async def measure_all(options: argparse.Namespace) -> dict[str, Any]:
    """Run all rounds and return the medians."""
    machine = describe_machine()
    async with AsyncExitStack() as stack:
        fleet = await start_fleet(stack, options)
        for number in range(options.rounds):
            await fleet.measure_idle()
            for pattern in options.patterns:
                for kind in COMMANDS:
                    for policy in ("bare", "full")[:: 1 if number % 2 else -1]:
                        await fleet.measure(pattern, kind, policy)
            print(f"round {number + 1} of {options.rounds}", file=sys.stderr)
        memory = [round(each.resident_mb, 1) for each in fleet.servers]
    return {"machine": str(machine), "server_mb": memory, "rows": list(summarise(fleet.rows))}


def summarise(rows: dict[tuple[str, str, str], list[dict[str, float]]]) -> Iterator[dict[str, Any]]:
    """Return the medians of each command, bare and with the policy, and of the ratios of all rounds."""
    for pattern, kind in dict.fromkeys(key[:2] for key in rows):
        bare = rows[pattern, kind, "bare"]
        full = rows[pattern, kind, "full"]
        for name in FIGURES:
            is_noise = kind == NO_STORE and name.startswith("store")  # both figures are nearly 0
            pairs = [(each[name], other[name]) for each, other in zip(bare, full, strict=True)]
            yield {
                "strategy": pattern,
                "command": kind,
                "figure": name,
                "bare": round(median(each for each, _ in pairs), 3),
                "full": round(median(each for _, each in pairs), 3),
                "ratio": None if is_noise else round(median(after / before for before, after in pairs), 3),
            }


def show(report: dict[str, Any]) -> None:
    """Print the report as a table."""
    print(report["machine"])
    print(f"memory of the servers: {report['server_mb']} MB")
    print(f"{'strategy':<12} {'command':<8} {'per call':<14} {'bare':>9} {'full':>9} {'ratio':>7}")
    for row in report["rows"]:
        print(
            f"{row['strategy']:<12} {row['command']:<8} {FIGURES[row['figure']]:<14} {row['bare']:>9.2f} "
            f"{row['full']:>9.2f} {row['ratio'] or '-':>7}"
        )
    print(f"goal of hybrid: no more store calls, CPU {GOAL_CPU}")
    print(f"the assessment claims {CLAIMED_CPU} of CPU and {CLAIMED_NETWORK} of network")


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--rounds", type=int, default=7)
    parser.add_argument("--seconds", type=float, default=2.0)
    parser.add_argument("--callers", type=int, default=1_000)
    parser.add_argument("--patterns", nargs="+", type=Pattern, default=list(Pattern))
    parser.add_argument("--json", action="store_true")
    parser.add_argument("--load", type=json.loads, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.load:
        print(json.dumps(uvloop.run(run_load(options.load))))
        return
    report = asyncio.run(measure_all(options))
    if options.json:
        print(json.dumps(report, indent=1))
    else:
        show(report)


if __name__ == "__main__":
    main()
