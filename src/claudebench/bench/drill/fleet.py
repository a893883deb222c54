"""The processes of a drill: a store, servers and workers, connected by links that can fail."""

from __future__ import annotations

import asyncio
import multiprocessing
import secrets
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from dataclasses import dataclass, field
from time import time
from typing import TYPE_CHECKING, Any, Generic, Self, TypeVar, cast

from claudebench.bench.drill.plan import EFFECTS
from claudebench.bench.drill.worker_process import run_worker
from claudebench.bench.left_behind import end_with_this_process
from claudebench.client.async_client import AsyncClient
from claudebench.client.generated.async_commands import AsyncCommands
from claudebench.core.patterns.label import Pattern
from claudebench.errors import LimitReached, TimedOut, Unavailable
from claudebench.testing import faults
from claudebench.testing.conditions import eventually
from claudebench.testing.engines import ClusterStore, EtcdCluster, ReplicatedStore, SentinelStore
from claudebench.testing.server import Server
from claudebench.testing.store import Store

if TYPE_CHECKING:
    import random
    from collections.abc import AsyncIterator, Callable
    from pathlib import Path

    from claudebench.bench.drill.plan import Fault, Plan, Target

CALL_TIMEOUT_S = 2.0
CALL_TIMEOUT_MAX_S = 30.0
PATIENCE_S = 300.0  # far longer than the slowest machine needs for any single step
STARTS_MAX = 20
STOP_WITHIN_S = 60.0
DELAY_S = 0.2
RETRY_S = 0.05
APP = "claudebench.bench.drill.unreliable_app"
OUTAGES = (Unavailable, TimedOut, LimitReached)
STORE_TYPES: dict[str, Any] = {"single": Store, "sentinel": SentinelStore, "cluster": ClusterStore}
SHARDS = ("default", "_")  # the workspace of the drill, and the keys of all workspaces
PROCESS_FAULTS = {"pause": faults.pause, "full-disk": faults.fill_disk}
P_co = TypeVar("P_co", covariant=True)
_forks = multiprocessing.get_context("forkserver")


class FleetServer(Server):
    """A server of the drill, which may take long to start."""

    ready_within_s = PATIENCE_S


class WorkerProcess:
    """A worker. Each time it starts, it has another `instance` name."""

    def __init__(self, url: str, name: str, folder: Path) -> None:
        self._url = url
        self._name = name
        self._folder = folder
        self._starts = 0  # how often the worker was started
        self._process: Any = None

    @property
    def instance(self) -> str:
        return f"{self._name.replace(' ', '.')}.{self._starts}"

    @property
    def pid(self) -> int:
        return int(self._process.pid)

    async def start(self) -> None:
        self._starts += 1
        self._process = _forks.Process(target=run_worker, args=(self._url, self.instance, self._folder), daemon=True)
        self._process.start()

    async def kill(self) -> None:
        self._process.kill()
        await asyncio.to_thread(self._process.join)

    async def stop(self) -> None:
        """Let the worker report its last results and end."""
        self._process.terminate()
        await asyncio.to_thread(self._process.join, STOP_WITHIN_S)


@dataclass(frozen=True, eq=False)
class DrillProcess(Generic[P_co]):
    """A process of the fleet, with the network links that the drill can cut.

    A worker has one link, to its `server`. A server has two: to the store, and from the other servers.
    """

    name: str
    process: P_co
    links: tuple[faults.Link, ...] = ()
    server: DrillProcess[Server] | None = None

    @property
    def link_from_peers(self) -> faults.Link:
        """The link through which the other servers reach this server."""
        _to_store, from_peers = self.links
        return from_peers


AnyProcess = DrillProcess[Server | WorkerProcess | Store | ReplicatedStore | EtcdCluster]


@dataclass(frozen=True)
class InjectedFault:
    """A fault that happened. `workers` are the instances that it could disturb. Times are Unix times."""

    planned: Fault
    victim: str
    workers: frozenset[str]
    began_s: float
    ended_s: float


@dataclass
class DrillFleet(AsyncCommands):
    """All processes of a drill, whose files are in `folder`. `chance` decides which ones fail.

    `create_worker` receives a server's URL, a worker's name and `folder`, and returns the worker's process.
    The typed commands, such as `task.create`, run on any server that replies.
    """

    plan: Plan
    folder: Path
    chance: random.Random
    create_worker: Callable[[str, str, Path], WorkerProcess] = WorkerProcess
    servers: list[DrillProcess[Server]] = field(default_factory=list)
    workers: list[DrillProcess[WorkerProcess]] = field(default_factory=list)
    injected: list[InjectedFault] = field(default_factory=list)
    _failing: set[AnyProcess] = field(default_factory=set)  # processes with a fault in progress
    _clients: list[AsyncClient] = field(default_factory=list)  # one per server; `call` uses the first

    async def __aenter__(self) -> Self:
        self._stack = AsyncExitStack()
        try:
            await self._start()
        except BaseException:
            await self._stack.aclose()
            raise
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._stack.aclose()

    async def _start(self) -> None:
        """Start the store, servers and workers, and wait until all workers are registered. `_stack` ends them later."""
        _forks.set_forkserver_preload([run_worker.__module__])
        end_with_this_process(self.folder)
        store = STORE_TYPES[self.plan.store](self.folder / "store")
        self.store: DrillProcess[Store | ReplicatedStore] = DrillProcess(
            "store", await self._stack.enter_async_context(store)
        )
        if self.plan.consensus == "etcd":
            self.etcd = DrillProcess("etcd", await self._stack.enter_async_context(EtcdCluster(self.folder)))
        for number in range(1, self.plan.servers + 1):
            self.servers.append(await self._create_server(f"server {number}"))
        async with asyncio.TaskGroup() as group:
            for server in self.servers:
                group.create_task(self._start_server(server))
        operator = self.servers[0].process
        async with operator.client(token=operator.operator_token, timeout_s=PATIENCE_S) as connected:
            await connected.commands.pattern.switch(component="events", to="centralized")  # it needs a leader
            if self.plan.scheduler != Pattern.DISTRIBUTED:  # the default
                await connected.commands.pattern.switch(component="scheduler", to=cast("Any", self.plan.scheduler))
        for number in range(1, self.plan.workers + 1):
            server = self.servers[number % len(self.servers)]
            link = await self._stack.enter_async_context(faults.Link(server.process.port))
            name = f"worker {number}"
            worker = DrillProcess(name, self.create_worker(link.url, name, self.folder), (link,), server)
            await worker.process.start()
            self._stack.push_async_callback(worker.process.kill)
            self.workers.append(worker)
        await eventually(self._all_workers_registered, PATIENCE_S)

    async def _start_server(self, server: DrillProcess[Server]) -> None:
        """Start a server, point the other servers' link at its port, and add a client for `call`."""
        await server.process.start()
        self._stack.push_async_callback(server.process.kill)
        server.link_from_peers.target = server.process.port
        client = await self._stack.enter_async_context(AsyncClient(server.process.url, workspace="", retries=False))
        self._clients.append(client)

    async def _all_workers_registered(self) -> bool:
        instances = (await self.instance.list()).instances
        return len(instances) >= self.plan.workers

    async def _create_server(self, name: str) -> DrillProcess[Server]:
        """Configure a server without starting it. Its links are proxies that the drill can cut or delay."""
        to_store = await self._stack.enter_async_context(faults.Link())
        store = self.store.process
        from_peers = await self._stack.enter_async_context(faults.Link())
        # Use variables instead of options, because the store's URL contains its password.
        environment = {"CLAUDEBENCH_ADVERTISE": from_peers.url}
        if isinstance(store, Store):
            to_store.target = store.port
            environment["CLAUDEBENCH_REDIS_URL"] = store.url(to_store.port)
        else:
            environment |= {"CLAUDEBENCH_REDIS_URL": store.url, "CLAUDEBENCH_CONFIRM_REPLICAS": "1"}
        if self.plan.consensus == "etcd":
            environment["CLAUDEBENCH_CONSENSUS"] = self.etcd.process.url
        process = FleetServer(self.folder / name.replace(" ", "-"), "--limits", "off", "--app", APP, env=environment)
        return DrillProcess(name, process, (to_store, from_peers))

    async def call(self, method: str, /, *, idempotency_key: str | None = None, **params: Any) -> Any:
        """Run a command with `params` on any server that replies. With the same key, a change is applied once.

        Raises:
            ClaudeBenchError: the command was refused.
            TimeoutError: no server could run it within five minutes.
        """
        key = idempotency_key or secrets.token_hex(8)
        timeout_s = CALL_TIMEOUT_S
        async with asyncio.timeout(PATIENCE_S):
            while True:
                client = self._clients[0]
                try:
                    return await client.call(method, timeout_s=timeout_s, idempotency_key=key, **params)
                except OUTAGES:
                    timeout_s = min(1.5 * timeout_s, CALL_TIMEOUT_MAX_S)  # for a machine on which every call is slow
                    if client is self._clients[0]:  # rotate to the next server, unless another call has done so
                        self._clients.append(self._clients.pop(0))
                    await asyncio.sleep(RETRY_S)

    async def inject(self, fault: Fault, report: Callable[[str], None]) -> None:
        """Make a process fail for the duration of the fault, report which one, and add the fault to `injected`.

        `report` receives a line for the user that names the process and what happens to it.

        Raises:
            AssertionError: no suitable process was healthy within five minutes.
        """
        victim: AnyProcess = await eventually(lambda: self._choose(fault.target), PATIENCE_S)
        duration = f" for {fault.for_s:g} s" if fault.for_s else ""
        report(f"{victim.name}: {EFFECTS[fault.kind]}{duration}")
        self._failing.add(victim)
        affected = [worker for worker in self.workers if victim in (worker, worker.server, self.store)]
        workers = frozenset(worker.process.instance for worker in affected)
        began_s = time()
        if isinstance(victim.process, ReplicatedStore):
            failure = _fail_replicated_store(victim.process, fault, self.chance.choice(SHARDS))
        else:
            failure = _fail_process(victim, fault)
        try:
            async with failure:
                await asyncio.sleep(fault.for_s)
        finally:
            self._failing.discard(victim)
        self.injected.append(InjectedFault(fault, victim.name, workers, began_s, time()))

    async def _choose(self, target: Target) -> AnyProcess | None:
        """Return a random healthy process, or None. One server stays healthy, so that the fleet can continue."""
        candidates: list[AnyProcess]
        match target:
            case "worker":
                candidates = [*self.workers]
            case "store":
                candidates = [self.store]
            case "etcd":
                candidates = [self.etcd]
            case _:
                candidates = await self._choose_servers(is_leader=target == "leader")
        healthy = [candidate for candidate in candidates if candidate not in self._failing]
        return self.chance.choice(healthy) if healthy else None

    async def _choose_servers(self, *, is_leader: bool) -> list[AnyProcess]:
        """Return all servers, or only the leader. Return none if just one of several servers is still healthy."""
        healthy = set(self.servers) - self._failing
        if len(self.servers) > 1 and len(healthy) == 1:
            return []
        if not is_leader:
            return [*self.servers]
        leader = (await self.fleet.get_leader()).leader
        return [server for server in self.servers if server.process.ready_info["server"] == leader]

    async def stop_workers(self) -> None:
        """Let all workers report their last results, also those that come too late, and end."""
        await asyncio.gather(*(worker.process.stop() for worker in self.workers))


@asynccontextmanager
async def _fail_process(victim: AnyProcess, fault: Fault) -> AsyncIterator[None]:
    """Apply a fault to a process for the duration of the block."""
    async with AsyncExitStack() as stack:
        process: Any = victim.process
        if isinstance(process, EtcdCluster):
            process = process.nodes[await process.leader()]
        match fault.kind:
            case "kill":
                await process.kill()
                stack.push_async_callback(_start_again, process)
            case "pause" | "full-disk":
                await stack.enter_async_context(PROCESS_FAULTS[fault.kind](process.pid))
            case "cut":
                for link in victim.links:
                    await stack.enter_async_context(link.cut(fault.direction))
            case "partition":
                await stack.enter_async_context(victim.link_from_peers.cut())
            case "delay":
                for link in victim.links:
                    await stack.enter_async_context(link.delay(DELAY_S))
        yield


@asynccontextmanager
async def _fail_replicated_store(store: Any, fault: Fault, shard: str) -> AsyncIterator[None]:
    """Apply a fault to a shard's primary for the duration of the block, then wait until the store has settled."""
    async with AsyncExitStack() as stack:
        stack.push_async_callback(store.settle)  # one replica covers one fault at a time
        match fault.kind:
            case "failover":
                await store.fail_over(shard)
            case "move":
                await stack.enter_async_context(store.moving(shard))
            case "kill":
                killed = await store.kill_primary(shard)
                stack.push_async_callback(store.restart, killed)
            case _:
                primary = await store.primary(shard)
                await stack.enter_async_context(PROCESS_FAULTS[fault.kind](primary.pid))
        yield


async def _start_again(process: faults.RunningProcess) -> None:
    """Restart a process, with retries as under systemd. A server exits if the store is unreachable for ten seconds."""
    for _ in range(STARTS_MAX - 1):
        with suppress(RuntimeError):
            return await process.start()
    return await process.start()
