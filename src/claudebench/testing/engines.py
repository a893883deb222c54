"""Real Sentinel, Cluster and etcd processes on this machine, for tests of failovers.

async with SentinelStore(tmp_path) as store:  # start servers with `--redis-url` and `store.url`
    killed = await store.kill_primary()
    await store.restart(killed)
    await store.settle()

A method that injects a fault, such as `kill_primary`, returns when the engine has a new primary. A node counts as down
after `DOWN_AFTER_MS`.
"""

from __future__ import annotations

import asyncio
import json
import os
import secrets
import signal
from abc import ABC, abstractmethod
from contextlib import AsyncExitStack, asynccontextmanager, closing, suppress
from http.client import HTTPConnection
from typing import TYPE_CHECKING, Any, NamedTuple, Self

from claudebench.core.store.connection import parse_info
from claudebench.core.store.engine import find_engine, find_program
from claudebench.testing.conditions import eventually
from claudebench.testing.faults import FaultUnavailable
from claudebench.testing.store import LocalProcess, Store, free_port

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Sequence
    from pathlib import Path

DOWN_AFTER_MS = 2_000
SLOTS = 16_384
SERVICE = "claudebench"
NO_ETCD = "etcd is not installed; run `apt-get install etcd-server` or `brew install etcd`"
REPLICATION = """\
user replica on >{password} +psync +replconf +ping
masteruser replica
masterauth {password}
repl-diskless-sync-delay 0
"""
SENTINEL = f"""\
sentinel monitor {SERVICE} 127.0.0.1 {{port}} 2
sentinel auth-pass {SERVICE} {{password}}
sentinel down-after-milliseconds {SERVICE} {DOWN_AFTER_MS}
sentinel failover-timeout {SERVICE} {2 * DOWN_AFTER_MS}
"""
CLUSTER = f"""\
cluster-enabled yes
cluster-port {{port}}
cluster-node-timeout {DOWN_AFTER_MS}
cluster-replica-validity-factor 0
cluster-require-full-coverage no
cluster-allow-replica-migration no
"""


class _ProcessGroup(AsyncExitStack, ABC):
    """Processes that `async with` starts and stops together. A failed start stops those that already run."""

    async def __aenter__(self) -> Self:
        try:
            await self._start()
        except BaseException:
            await self.aclose()
            raise
        return self

    @abstractmethod
    async def _start(self) -> None: ...


class ReplicatedStore(_ProcessGroup):
    """The base class of Sentinel and Cluster stores. `workspace` selects the shard; Sentinel ignores it."""

    url: str

    def __init__(self, folder: Path, count: int, config: str, program: str) -> None:
        """Configure `count` nodes. `config` has further lines for each, and `program` replaces the bundled engine."""
        super().__init__()
        self.password = secrets.token_hex(16)
        self._program = program or str(find_engine().path)
        self._config = REPLICATION.format(password=self.password) + config + "\n"
        self.nodes = [Store(folder / f"node-{n}", config=self._config, program=self._program) for n in range(count)]
        for node in self.nodes:
            node.password = self.password

    async def primary(self, workspace: str = "default") -> Store:
        """Return the running primary; wait if there is none."""
        node: Store = await eventually(lambda: self._find_primary(workspace))
        return node

    async def kill_primary(self, workspace: str = "default") -> Store:
        """Kill the primary, wait until a replica has taken over, and return the killed node."""
        node = await self.primary(workspace)
        await node.kill()
        await self.primary(workspace)
        return node

    async def restart(self, node: Store) -> None:
        """Start a killed node again."""
        await node.start()

    async def cut_replication(self, workspace: str = "default") -> None:
        """Let the replicas of the present primary receive nothing more."""
        node = await self.primary(workspace)
        await node.command("ACL", "SETUSER", "replica", "off")
        await node.command("CLIENT", "KILL", "TYPE", "replica")

    async def restore_replication(self) -> None:
        """Let all replicas connect again."""
        for node in self._running:
            await node.command("ACL", "SETUSER", "replica", "on")

    async def settle(self) -> None:
        """Wait until all running nodes agree on their roles, and the replicas have what was written before."""
        await eventually(self._nodes_agree)
        offsets = {str(node.port): await _replication(node) for node in self._running}

        async def are_in_sync() -> bool:
            """Return whether every replica is connected and has reached its primary's offset in `offsets`."""
            for replica in [await _replication(node) for node in self._running]:
                if replica["role"] == "slave" and (
                    replica["master_link_status"] != "up"
                    or int(replica["slave_repl_offset"]) < int(offsets[replica["master_port"]]["master_repl_offset"])
                ):
                    return False
            return True

        await eventually(are_in_sync)

    @property
    def _running(self) -> list[Store]:
        return [node for node in self.nodes if node.is_running]

    @abstractmethod
    async def fail_over(self, workspace: str = "default") -> None:
        """Start a planned failover, and wait until a replica is the primary."""

    @abstractmethod
    async def _find_primary(self, workspace: str) -> Store | None: ...

    @abstractmethod
    async def _nodes_agree(self) -> bool: ...


class _SentinelNode(Store):
    def _prepare(self) -> list[str | Path]:
        path = self._folder / "sentinel.conf"
        listeners = f'port {self.port}\nbind 127.0.0.1\nunixsocket "{self.socket_path}"'
        path.write_text(f'{listeners}\ndir "{self._folder}"\n{self.config}')
        return [self._program, path, "--sentinel"]


class SentinelStore(ReplicatedStore):
    """A primary, its replicas and three `sentinels`."""

    def __init__(self, folder: Path, replicas: int = 1, *, config: str = "", program: str = "") -> None:
        """Configure the processes; `async with` starts them."""
        super().__init__(folder, 1 + replicas, config, program)
        config = SENTINEL.format(port=self.nodes[0].port, password=self.password)
        self.sentinels = [
            _SentinelNode(folder / f"sentinel-{n}", config=config, program=self._program) for n in range(3)
        ]
        for sentinel in self.sentinels:
            sentinel.password = ""
        self.url = f"redis+sentinel://:{self.password}@{_addresses(self.sentinels)}/{SERVICE}"

    async def fail_over(self, workspace: str = "default", *, coordinated: bool = False) -> None:
        """Run `SENTINEL FAILOVER`. Unless `coordinated` (Valkey 9), the old primary accepts writes for 10 s more."""
        old = await self.primary(workspace)
        mode = ["COORDINATED"] if coordinated else []
        await eventually(lambda: self.sentinels[0].command("SENTINEL", "FAILOVER", SERVICE, *mode))
        await eventually(lambda: _is_new_primary(self._find_primary(workspace), old))

    async def restart(self, node: Store) -> None:
        """Start a killed node again, as a replica if another one has taken over."""
        primary = await self._find_primary(workspace="")
        node.config = self._config + (f"replicaof 127.0.0.1 {primary.port}\n" if primary else "")
        await node.start()

    async def _start(self) -> None:
        """Start the first node as the primary, the others as its replicas, and then the Sentinels."""
        for node in self.nodes[1:]:
            node.config += f"replicaof 127.0.0.1 {self.nodes[0].port}\n"
        for node in self.nodes:
            await self.enter_async_context(node)
        await eventually(lambda: self._has_replicas(self.nodes[0]))  # a Sentinel looks for more only every 10 s
        for sentinel in self.sentinels:
            await self.enter_async_context(sentinel)
        await self.settle()

    async def _find_primary(self, workspace: str) -> Store | None:  # noqa: ARG002 - there is one for all
        """Return the node that the Sentinels name as the primary, or None if it is not running."""
        epochs_and_ports = []
        for sentinel in (node for node in self.sentinels if node.is_running):
            epoch = _fields(await sentinel.command("SENTINEL", "MASTER", SERVICE))["config-epoch"]
            _, port = await sentinel.command("SENTINEL", "GET-MASTER-ADDR-BY-NAME", SERVICE)
            epochs_and_ports.append((int(epoch), int(port)))
        # Sentinels can disagree during a failover. The highest epoch has the newest configuration.
        return next((node for node in self._running if node.port == max(epochs_and_ports)[1]), None)

    async def _has_replicas(self, primary: Store) -> bool:
        """Return whether all other running nodes are online replicas of this primary."""
        replication = await _replication(primary)
        online = [line for line in replication.values() if "state=online" in line]
        return len(online) == len(self._running) - 1

    async def _nodes_agree(self) -> bool:
        """Return whether each running Sentinel sees the same healthy primary, all replicas and both other Sentinels."""
        primary = await self.primary()
        for sentinel in (node for node in self.sentinels if node.is_running):
            view = _fields(await sentinel.command("SENTINEL", "MASTER", SERVICE))
            replicas = map(_fields, await sentinel.command("SENTINEL", "REPLICAS", SERVICE))
            ready = [replica["flags"] for replica in replicas].count("slave")
            seen = (view["port"], view["flags"], view["num-other-sentinels"], ready)
            if seen != (str(primary.port), "master", "2", len(self._running) - 1):
                return False
        return await self._has_replicas(primary)


class ClusterStore(ReplicatedStore):
    """A Cluster. With fewer than three shards, it cannot replace a killed primary."""

    def __init__(
        self, folder: Path, shards: int = 3, replicas: int = 1, *, config: str = "", program: str = ""
    ) -> None:
        """Configure the processes; `async with` starts them. Each shard has `replicas` replicas."""
        super().__init__(folder, shards * (1 + replicas), config, program)
        self._shards = shards
        self._bus_ports = [free_port() for _ in self.nodes]
        for node, port in zip(self.nodes, self._bus_ports, strict=True):
            node.config += CLUSTER.format(port=port)
        self.url = f"redis+cluster://:{self.password}@{_addresses(self.nodes)}"

    async def fail_over(self, workspace: str = "default") -> None:
        """Run `CLUSTER FAILOVER` on a replica, and wait until it is the primary."""
        old = await self.primary(workspace)
        replicas = [node for node in self._running if (await _replication(node)).get("master_port") == str(old.port)]
        await replicas[0].command("CLUSTER", "FAILOVER")
        await eventually(lambda: _is_new_primary(self._find_primary(workspace), old))

    async def move(self, workspace: str) -> None:
        """Move the slot of a workspace to another shard, key by key as `redis-cli --cluster reshard` does."""
        async with self.moving(workspace):
            pass

    @asynccontextmanager
    async def moving(self, workspace: str) -> AsyncIterator[None]:
        """Move a workspace's Cluster slot to another primary: one key before the block, and the rest after it."""
        source = await self.primary(workspace)
        slot = await source.command("CLUSTER", "KEYSLOT", workspace)
        others = [
            node for node in self._running if node is not source and (await _replication(node))["role"] == "master"
        ]
        target = others[slot % len(others)]
        source_id = await source.command("CLUSTER", "MYID")
        target_id = await target.command("CLUSTER", "MYID")

        async def migrate(count: int) -> bool:
            """Move up to `count` of the slot's keys to the target, and return whether there were any."""
            if keys := await source.command("CLUSTER", "GETKEYSINSLOT", slot, count):
                await source.command(
                    "MIGRATE", "127.0.0.1", target.port, "", 0, 9000, "AUTH", self.password, "KEYS", *keys
                )
            return bool(keys)

        await target.command("CLUSTER", "SETSLOT", slot, "IMPORTING", source_id)
        await source.command("CLUSTER", "SETSLOT", slot, "MIGRATING", target_id)
        await migrate(count=1)
        yield
        while await migrate(10):
            pass
        for node in dict.fromkeys((target, source, *others)):
            await node.command("CLUSTER", "SETSLOT", slot, "NODE", target_id)

    async def _start(self) -> None:
        """Start and connect the nodes. The first ones share the slots evenly, and the rest become their replicas."""
        for n, node in enumerate(self.nodes):
            await self.enter_async_context(node)
            await node.command("CLUSTER", "SET-CONFIG-EPOCH", n + 1)
            if n < self._shards:
                first_slot = SLOTS * n // self._shards
                last_slot = SLOTS * (n + 1) // self._shards - 1
                await node.command("CLUSTER", "ADDSLOTSRANGE", first_slot, last_slot)
            for other, bus_port in zip(self.nodes[:n], self._bus_ports, strict=False):
                await node.command("CLUSTER", "MEET", "127.0.0.1", other.port, bus_port)
        for n, node in list(enumerate(self.nodes))[self._shards :]:
            primary_id = await self.nodes[n % self._shards].command("CLUSTER", "MYID")
            await eventually(lambda: node.command("CLUSTER", "REPLICATE", primary_id))  # noqa: B023 - it is awaited here
        await self.settle()

    async def _find_primary(self, workspace: str) -> Store | None:
        """Return the running node that owns a workspace's slot. If several claim it, the highest epoch wins."""
        slot = await self._running[0].command("CLUSTER", "KEYSLOT", workspace)
        owners = {}
        for node in self._running:
            myself = next(row for row in await _cluster_nodes(node) if "myself" in row.flags)
            ranges = [slots.split("-") for slots in myself.slots if not slots.startswith("[")]
            if any(int(bounds[0]) <= slot <= int(bounds[-1]) for bounds in ranges):
                owners[myself.epoch] = node
        return owners[max(owners)] if owners else None

    async def _nodes_agree(self) -> bool:
        """Return whether all running nodes report a healthy Cluster with the same nodes, roles and slots."""
        views = set()
        for node in self._running:
            rows = [row for row in await _cluster_nodes(node) if row.flags.isdisjoint({"fail", "fail?"})]
            if len(rows) != len(self._running) or "cluster_state:ok" not in await node.command("CLUSTER", "INFO"):
                return False
            views.add(frozenset((row.id, row.primary_id, *row.slots) for row in rows))
        return len(views) == 1


class _EtcdNode(LocalProcess):
    arguments: list[str | Path]

    def _prepare(self) -> list[str | Path]:
        return self.arguments

    def is_leader(self) -> bool:
        with closing(HTTPConnection("127.0.0.1", self.port, timeout=2)) as connection, suppress(OSError, KeyError):
            connection.request("POST", "/v3/maintenance/status", "{}")
            status = json.load(connection.getresponse())
            return bool(status["leader"] == status["header"]["member_id"])
        return False


class EtcdCluster(_ProcessGroup):
    """Nodes of etcd with its default timeouts. They are numbered from 0, and `url` is the value for `--consensus`."""

    def __init__(self, folder: Path, nodes: int = 3) -> None:
        """Configure the processes; `async with` starts them. Raises `FaultUnavailable` if etcd is not on PATH."""
        super().__init__()
        if not (program := find_program("etcd")):
            raise FaultUnavailable(NO_ETCD)
        self.nodes = [_EtcdNode(folder / f"etcd-{n}") for n in range(nodes)]
        self.url = f"etcd://{_addresses(self.nodes)}"
        self._frozen: set[int] = set()
        peers = [f"http://127.0.0.1:{free_port()}" for _ in self.nodes]
        for n, (node, peer) in enumerate(zip(self.nodes, peers, strict=True)):
            client = f"http://127.0.0.1:{node.port}"
            node.arguments = [
                program, f"--name={n}", f"--data-dir={folder}/etcd-{n}/data",
                f"--listen-client-urls={client}", f"--advertise-client-urls={client}",
                f"--listen-peer-urls={peer}", f"--initial-advertise-peer-urls={peer}",
                "--initial-cluster=" + ",".join(f"{name}={url}" for name, url in enumerate(peers)),
            ]  # fmt: skip

    async def kill(self, n: int) -> None:
        """Kill a node (SIGKILL)."""
        await self.nodes[n].kill()
        self._frozen.discard(n)

    async def restart(self, n: int) -> None:
        """Start a killed node again."""
        await self.nodes[n].start()

    def freeze(self, n: int) -> None:
        """Suspend a node, which is then cut off from the others and from its clients."""
        os.kill(self.nodes[n].pid, signal.SIGSTOP)
        self._frozen.add(n)

    def resume(self, n: int) -> None:
        """Let a suspended node continue."""
        os.kill(self.nodes[n].pid, signal.SIGCONT)
        self._frozen.discard(n)

    async def leader(self) -> int:
        """Return the number of the leader; wait if there is none."""

        def find() -> list[int]:
            return [n for n, node in enumerate(self.nodes) if n not in self._frozen and node.is_leader()]

        return int((await eventually(lambda: asyncio.to_thread(find)))[0])

    async def _start(self) -> None:
        for node in self.nodes:
            await self.enter_async_context(node)
        await self.leader()


def _addresses(processes: Sequence[LocalProcess]) -> str:
    return ",".join(f"127.0.0.1:{process.port}" for process in processes)


def _fields(reply: list[str]) -> dict[str, str]:
    return dict(zip(reply[::2], reply[1::2], strict=True))


async def _is_new_primary(lookup: Any, old: Store) -> bool:
    return await lookup not in (None, old)


async def _replication(node: Store) -> dict[str, str]:
    return parse_info((await node.command("INFO", "replication")).encode())


class _ClusterNodeRow(NamedTuple):
    """A line of CLUSTER NODES."""

    id: str
    flags: set[str]
    primary_id: str
    epoch: int
    slots: list[str]  # `7`, `0-5460`, or a slot that is being moved, in brackets


async def _cluster_nodes(node: Store) -> list[_ClusterNodeRow]:
    rows = []
    for line in (await node.command("CLUSTER", "NODES")).splitlines():
        node_id, _address, flags, primary_id, _ping, _pong, epoch, _link, *slots = line.split()
        rows.append(_ClusterNodeRow(node_id, set(flags.split(",")), primary_id, int(epoch), slots))
    return rows
