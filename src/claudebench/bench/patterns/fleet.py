"""The processes of `claudebench bench patterns`: a store, servers, agents and workers."""

from __future__ import annotations

import asyncio
import json
import sys
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from dataclasses import dataclass
from time import monotonic, monotonic_ns
from typing import TYPE_CHECKING, Any, NamedTuple

import psutil

from claudebench.bench.patterns import load, subscribers
from claudebench.bench.run import BenchFailed
from claudebench.core.store.address import StoreAddress
from claudebench.core.store.connection import Connection
from claudebench.testing.conditions import eventually
from claudebench.testing.server import Server
from claudebench.testing.store import Store

if TYPE_CHECKING:
    from asyncio.subprocess import Process
    from collections.abc import AsyncIterator
    from pathlib import Path

    from claudebench.core.patterns.label import Pattern

# The rate limit for one caller's events. One caller in `load.Agents` exceeds it on purpose.
LIMIT_PER_S = 25
LIMIT_BURST = 50
WITHIN_S = 60.0


@dataclass(frozen=True)
class LoadProcess:
    """A running process of `load`. `began_ns` is the time at which it began, on the monotonic clock."""

    process: Process
    began_ns: int
    result_file: Path

    async def finish(self) -> Any:
        """Wait for agents to end and return their `AgentResults`, or stop workers and return their `WorkerResults`."""
        await self.process.communicate(b"")  # closes its standard input
        if self.process.returncode:
            raise BenchFailed("the load failed; its error is above")
        return json.loads(self.result_file.read_bytes())


class Usage(NamedTuple):
    """What each role has used until `time_s`: CPU time in total, and memory at that time."""

    time_s: float
    cpu_s: dict[str, float]
    memory_mb: dict[str, float]
    store_bytes: int
    store_calls: int


@dataclass(frozen=True)
class PatternFleet:
    """The running servers of one measurement, and their store."""

    servers: list[Server]
    store: Store
    connection: Connection
    folder: Path  # for the processes' data, result files and delivery logs
    pattern: Pattern

    async def switch_components(self) -> None:
        """Set the rate limit of `event.emit`, and switch all components to the pattern."""
        server = self.servers[0]
        async with server.client(token=server.operator_token) as operator:
            await operator.commands.limit.set(command="event.emit", rate=f"{LIMIT_PER_S}/s", burst=LIMIT_BURST)
            for view in (await operator.commands.pattern.get()).components:
                if view.strategy == self.pattern:
                    continue
                outcome = await operator.commands.pattern.switch(component=view.component, to=self.pattern.value)
                if outcome.outcome != "completed":
                    raise BenchFailed(f"{view.component} could not be switched: {outcome.reason}")

    async def wait_until_switched(self) -> None:
        """Wait until every server runs the strategies. The scheduler starts with the first worker."""
        async with self.servers[0].client() as client:

            async def are_running() -> bool:
                """Return whether every component's strategy is running on all servers."""
                for view in (await client.commands.pattern.get()).components:
                    if view.component == "scheduler" and view.strategy == "distributed":
                        continue  # this strategy runs nothing on the servers
                    states = [participant.state for participant in view.participants]
                    if states != ["running"] * len(self.servers):
                        return False
                return True

            await eventually(are_running, WITHIN_S)

    @asynccontextmanager
    async def start_load(self, role: str, **options: Any) -> AsyncIterator[LoadProcess]:
        """Run agents or workers; see `load`. They are killed at the end of the block, if they still run.

        `options` are the load's settings, such as `seconds`, `rate` or `workers`. Its process receives them as JSON.
        """
        result_file = self.folder / f"{role}-{monotonic_ns()}.json"
        arguments = json.dumps({"urls": [server.url for server in self.servers], "result": str(result_file), **options})
        process = await asyncio.create_subprocess_exec(
            sys.executable, "-P", "-m", load.__name__, role, arguments,
            stdin=asyncio.subprocess.PIPE, stdout=asyncio.subprocess.PIPE,
        )  # fmt: skip
        assert process.stdout
        try:
            began = await process.stdout.readline()
            if not began:
                raise BenchFailed("the load failed; its error is above")
            yield LoadProcess(process, int(began), result_file)
        finally:
            with suppress(ProcessLookupError):
                process.kill()
            await process.wait()

    async def kill_leader(self) -> None:
        """Kill the server that leads the workspace, or any if none does."""
        async with self.servers[0].client() as client:
            leader = (await client.commands.fleet.get_leader()).leader
        server = next((server for server in self.servers if server.ready_info["server"] == leader), self.servers[-1])
        self.servers.remove(server)
        await server.kill()

    async def count_unfinished(self) -> int:
        """Return the number of tasks that are not completed."""
        async with self.servers[0].client() as client:
            counts = await client.commands.task.count()
        return counts.pending + counts.in_progress + counts.failed

    async def read_usage(self, **clients: int) -> Usage:
        """Return the resource usage by role. `clients` gives the process ids of roles besides servers and store."""
        pids = {"servers": [server.pid for server in self.servers], "store": [self.store.pid]}
        pids |= {role: [pid] for role, pid in clients.items()}
        stats = await self._read_store_info("stats")
        store_bytes = int(stats["total_net_input_bytes"]) + int(stats["total_net_output_bytes"])
        store_calls = await self._count_store_calls()
        time_s = monotonic()
        cpu_s = dict.fromkeys(pids, 0.0)
        memory_mb = dict.fromkeys(pids, 0.0)
        for role, role_pids in pids.items():
            for process in map(psutil.Process, role_pids):
                times = process.cpu_times()
                cpu_s[role] += times.user + times.system
                memory_mb[role] += process.memory_info().rss / 2**20
        return Usage(time_s, cpu_s, memory_mb, store_bytes, store_calls)

    async def _count_store_calls(self) -> int:
        """Return how many scripts and PUBLISH commands the store has run."""
        command_stats = await self._read_store_info("commandstats")
        total = 0
        for command in ("evalsha", "fcall", "publish"):
            if line := command_stats.get(f"cmdstat_{command}"):  # such as "calls=12,usec=340"
                fields = dict(field.split("=") for field in line.split(","))
                total += int(fields["calls"])
        return total

    async def _read_store_info(self, section: str) -> dict[str, str]:
        reply = await self.connection.command("INFO", section)
        _heading, *lines = reply.decode().splitlines()
        return dict(line.split(":", 1) for line in lines)

    def read_deliveries(self) -> list[tuple[str, load.Operation]]:
        """Return the group and the event of each delivery."""
        lines = [line.split() for path in self.folder.glob("deliveries-*") for line in path.read_text().splitlines()]
        return [(group, (id_, int(sent_ns), int(arrived_ns))) for group, id_, sent_ns, arrived_ns in lines]


@asynccontextmanager
async def start_fleet(folder: Path, count: int, pattern: Pattern) -> AsyncIterator[PatternFleet]:
    """Run a store, and servers with the subscribers, whose components all use a pattern."""
    async with AsyncExitStack() as stack:
        store = await stack.enter_async_context(Store(folder / "store"))
        connection = Connection(StoreAddress(socket=str(store.socket_path), password=store.password))
        await connection.open()
        stack.push_async_callback(connection.close)
        servers = []
        for number in range(count):
            environment = {
                "CLAUDEBENCH_REDIS_URL": store.url(),  # not an option, since it has the password
                subscribers.FILE_VARIABLE: str(folder / f"deliveries-{number}"),
            }
            options = ("--app", subscribers.__name__)
            servers.append(Server(folder / f"server-{number}", *options, env=environment))
        async with asyncio.TaskGroup() as group:
            for server in servers:
                group.create_task(_start_server(server, stack))
        fleet = PatternFleet(servers, store, connection, folder, pattern)
        await fleet.switch_components()
        yield fleet


async def _start_server(server: Server, stack: AsyncExitStack) -> None:
    await server.start()
    stack.push_async_callback(server.kill)
