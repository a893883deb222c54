"""A Redis Cluster: routes each call to the `Connection` of the primary that has its workspace.

All keys of a workspace share one hash tag, and so one slot. The topology is read again after `MOVED` or `CLUSTERDOWN`,
while a primary is silent, and every 5 s. Any node may supply the topology, because a stale topology only causes another
such read.

`ASK` is never followed. A script declares only the prefix of its keys, so the target of a slot migration would run it
on a half-moved workspace. Such a call fails with `not_done` until the migration has ended.
See https://redis.io/docs/latest/operate/oss_and_stack/reference/cluster-spec/.
"""

from __future__ import annotations

import asyncio
import errno
import random
from binascii import crc_hqx
from contextlib import suppress
from functools import partial
from itertools import count
from typing import TYPE_CHECKING, Any, Final

from claudebench.core.store.connection import CONNECT_ERRORS, Connection
from claudebench.core.store.resp import SILENCE_S
from claudebench.core.store.schema_version import NO_WORKSPACE
from claudebench.errors import ClaudeBenchError, SettingsError, Unavailable

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from claudebench.core.store.address import StoreAddress
    from claudebench.core.store.origin import Origin
    from claudebench.core.store.resp import Argument, RespProtocol
    from claudebench.core.store.script import LuaScript

    Send = Callable[[Connection], asyncio.Future[Any]]

SLOTS: Final = 16_384
CHECK_EVERY_S: Final = 0.25
READ_EVERY_CHECKS: Final = 20
READ_PAUSE_S: Final = 0.05
READ_WITHIN_S: Final = 2.0


class Shard(Connection):
    """The connection to one node. With `workspace`, it is to whichever node has that workspace."""

    def __init__(self, router: ShardRouter, address: StoreAddress, workspace: str = "", **options: Any) -> None:
        """Create a connection to one node. `options` are the keyword arguments of `Connection`."""
        super().__init__(address, router.scripts, **options)
        self._router = router
        self._workspace = workspace
        self.running_clock = router.running_clock
        self.idle = router.idle
        self.has_checks = True
        self.on_change = lambda name: router.on_change(name)  # noqa: PLW0108 - it is set later
        self.on_routine_change = self.on_change  # only an embedded store treats them differently
        self.is_cluster = True
        self._has_connected = True  # so it retries after any error

    async def open(self, timeout_s: float = 10.0) -> None:
        """Keep connected until `close`, and wait for the first connection for up to `timeout_s` seconds."""
        self._reconnect_task = asyncio.create_task(self._keep_connected(), name="shard")
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                await self._connected.wait()

    async def problem(self) -> str:
        problem = await super().problem()
        with suppress(ClaudeBenchError):
            if not problem and b"cluster_state:ok" not in await self.command("CLUSTER", "INFO"):
                problem = "it reports that the Cluster is down"
        return f"shard {self.address.host}:{self.address.port}: {problem}" if problem else ""

    async def _connect(self) -> RespProtocol:
        """Connect to this shard's node, or to the node that has its workspace now."""
        if self._workspace:
            self.address = self._router.at(self._workspace).address
        protocol = await super()._connect()
        if not self._workspace:
            self._router.generation += 1  # a reconnect to any primary counts as a reconnect of the whole Cluster
        return protocol

    def _on_error_reply(self, text: str) -> None:
        """Make the router read the topology after a Cluster error. If this shard's workspace has moved, reconnect."""
        super()._on_error_reply(text)
        if text.startswith(("MOVED", "CLUSTERDOWN")):
            self._router.is_stale.set()
        if text.startswith("MOVED"):
            self._router.ask_first = self.address  # it knows of the move before the others
            if self._workspace and self._protocol:
                asyncio.get_running_loop().call_soon(self._protocol.abort)


class ShardRouter(Connection):
    """A connection to a Cluster, which forwards each call to the `Shard` that has its workspace.

    It has no socket of its own, and counts as silent while any primary is. `generation` also changes with the topology.
    """

    def __init__(self, address: StoreAddress, scripts: Sequence[LuaScript] = (), **options: Any) -> None:
        """Create a router without connecting. `options` are the keyword arguments of `Connection`."""
        super().__init__(address, scripts, **options)
        self.is_cluster = True
        self._options = options
        self._nodes = {seed: address.node(*seed) for seed in address.seeds}
        self._shards: dict[StoreAddress, Shard] = {}  # also former primaries, until their calls are answered
        self._ranges: list[tuple[int, int, StoreAddress]] = []
        self._primaries: list[Connection] = []
        self._slots: list[Connection] = [Shard(self, address)] * SLOTS  # never connected: the slot has no node
        self._numbers = count()
        self._last_calls: dict[int, tuple[int, Connection]] = {}  # slot -> number and shard of its latest call
        self._resends: list[Callable[[], None]] = []
        self.is_stale = asyncio.Event()  # set when the topology must be read again
        self.ask_first: StoreAddress | None = None  # the preferred node for the next read of the topology

    @property
    def primaries(self) -> list[Connection]:
        return self._primaries

    def at(self, workspace: str) -> Connection:
        return self._slots[_slot(workspace)]

    def for_blocking(self, workspace: str) -> Connection:
        return Shard(self, self.at(workspace).address, workspace)

    @property
    def waiting_calls(self) -> int:
        return sum(primary.waiting_calls for primary in self._primaries)

    @property
    def is_up(self) -> bool:
        return all(primary.is_up for primary in self._primaries)

    def is_silent(self, after_s: float) -> bool:
        return any(primary.is_silent(after_s) for primary in self._primaries)

    @property
    def is_away(self) -> bool:
        return any(primary.is_away for primary in self._primaries)

    def was_silent(self, within_s: float) -> bool:
        return any(primary.was_silent(within_s) for primary in self._primaries)

    async def open(self, timeout_s: float = 10.0) -> None:
        """Connect to all primaries; see `Connection.open`."""
        try:
            async with asyncio.timeout(timeout_s):
                while not await self._read_topology():  # noqa: ASYNC110
                    await asyncio.sleep(CHECK_EVERY_S)
                self._reconnect_task = asyncio.create_task(self._follow_topology(), name="topology")
                while not self.is_up:  # noqa: ASYNC110
                    await asyncio.sleep(READ_PAUSE_S)
        except BaseException as error:
            problems = [await primary.problem() for primary in self._primaries if not primary.is_up]
            reason = "; ".join(problems) or self._last_error
            await self.close()
            if not isinstance(error, TimeoutError):
                raise
            message = f"cannot connect to the Cluster at {self.address}: {reason}"
            raise Unavailable(message, reason="store") from None
        self.version = min(shard.version for shard in self._primaries)
        self.generation = 1

    async def close(self) -> None:
        await super().close()
        await asyncio.gather(*(shard.close() for shard in self._shards.values()))
        self._resend_all()

    def run(self, script: LuaScript, workspace: str, *arguments: Argument, **options: Any) -> asyncio.Future[Any]:
        """Run a script on the workspace's shard. `options` are the keyword arguments of `Connection.run`."""
        return self._route(workspace, lambda shard: shard.run(script, workspace, *arguments, **options))

    def change(self, script: LuaScript, origin: Origin, *arguments: Argument) -> asyncio.Future[Any]:
        return self._route(origin.workspace, lambda shard: shard.change(script, origin, *arguments))

    def command(self, *command: Argument) -> asyncio.Future[Any]:
        """Send a command to the primary of its first key or channel; one without any to a primary that is up.

        `PUBLISH` returns at least 1, because a node does not count the receivers on other nodes.
        """
        names = (word.decode("latin-1") if isinstance(word, bytes) else str(word) for word in command)
        key = next((name for name in names if name.startswith("cb:{")), "")
        workspace, _, _ = key[4:].partition("}")  # a key starts with `cb:{WORKSPACE}`
        if key and command[0] != "PUBLISH":
            return self._route(workspace, lambda shard: shard.command(*command))
        # The same node for each message of a channel, so that they keep their order.
        preferred = self.at(workspace or NO_WORKSPACE)
        target = next((shard for shard in (preferred, *self._primaries) if shard.is_up), preferred)
        reply = target.command(*command)
        return asyncio.ensure_future(_at_least_one(reply)) if key else reply

    def _route(self, workspace: str, send: Send) -> asyncio.Future[Any]:
        """Call `send` with the shard that has a workspace. The returned future also covers a resend after `MOVED`."""
        result = asyncio.get_running_loop().create_future()
        self._attempt(result, send, _slot(workspace), next(self._numbers))
        return result

    def _attempt(self, result: asyncio.Future[Any], send: Send, slot: int, number: int) -> None:
        """Send a call to the shard that has `slot`, and put its reply into `result`. `number` orders the calls.

        After `MOVED`, the call is sent again once the topology has been read. It fails instead if the slot's shard is
        still the same, or if a later call has already gone to the new shard.
        """
        shard = self._slots[slot]

        def on_reply(reply: asyncio.Future[Any]) -> None:
            """Pass the reply to the caller. If the slot has moved, request the new topology and queue a resend."""
            error = reply.exception()
            if result.done():
                return
            if isinstance(error, Unavailable) and error.data.get("reason") == "moved":
                self._resends.append(partial(resend, error))
                self.is_stale.set()
            elif error:
                result.set_exception(error)
            else:
                result.set_result(reply.result())

        def resend(moved: Unavailable) -> None:
            """Send the call to the slot's new shard. Fail it if there is none, or if a later call overtook it."""
            last_number, last_shard = self._last_calls[slot]
            is_overtaken = last_number > number and last_shard is not shard  # a workspace keeps the order of its calls
            if result.done():
                return
            try:
                if is_overtaken or self._slots[slot] is shard:
                    raise moved
                self._attempt(result, send, slot, number)
            except ClaudeBenchError as error:
                result.set_exception(error)

        send(shard).add_done_callback(on_reply)
        self._last_calls[slot] = number, shard

    def _resend_all(self) -> None:
        """Resend or fail the calls that received `MOVED` and have waited for a new topology."""
        resends = self._resends
        self._resends = []
        for resend in resends:
            resend()

    async def _follow_topology(self) -> None:
        """Keep the topology current, and close the connections to former primaries, until cancelled."""
        for check in count(1):
            with suppress(TimeoutError):
                async with asyncio.timeout(CHECK_EVERY_S):  # `wait_for` can swallow a cancellation in Python 3.11
                    await self.is_stale.wait()
            is_read_due = check % READ_EVERY_CHECKS == 0
            if self.is_stale.is_set() or is_read_due or self.is_silent(SILENCE_S):
                self.is_stale.clear()
                await self._read_topology()
                self._resend_all()
                await asyncio.sleep(READ_PAUSE_S)
            for address, shard in list(self._shards.items()):
                if shard not in self._primaries and (not shard.waiting_calls or shard.is_silent(SILENCE_S)):
                    await self._shards.pop(address).close()
                    address.close_sockets()
                    self.address.close_sockets()  # subscriptions: the node may be about to leave the Cluster

    async def _read_topology(self) -> bool:
        """Read and apply the slot assignment of the first node that replies; return False if none does."""
        silent = [primary.address for primary in self._primaries if primary.is_silent(SILENCE_S)]
        preferred = self.ask_first
        self.ask_first = None
        # The preferred node comes first, silent nodes last, and the others in random order.
        nodes = sorted(self._nodes.values(), key=lambda node: (node in silent, node != preferred, random.random()))  # noqa: S311
        for node in nodes:
            protocol = self._new_protocol()
            try:
                async with asyncio.timeout(READ_WITHIN_S):
                    await self._open_socket(protocol, node)
                    reply = await protocol.send(("CLUSTER", "SLOTS"))
                    if not reply:  # the node is new, or was removed
                        raise ConnectionError(errno.ENODATA, f"{node} knows of no slots")
            except CONNECT_ERRORS as error:
                if isinstance(error, SettingsError) and not self._primaries:
                    raise
                self._last_error = self.address.explain(error)
            else:
                await self._apply(reply, node.host)
                return True
            finally:
                protocol.abort()
        return False

    async def _apply(self, reply: list[Any], default_host: str) -> None:
        """Update the known nodes and the routing table from a reply to `CLUSTER SLOTS`; connect to new primaries."""

        def address(host: bytes | None, port: int, *_: object) -> StoreAddress:
            node = (host.decode() if host else default_host, port)
            return self._nodes.setdefault(node, self.address.node(*node))

        ranges = []
        listed = []
        for first, last, *node_entries in reply:
            primary, *replicas = (address(*entry) for entry in node_entries)
            ranges.append((first, last, primary))
            listed += [(node.host, node.port) for node in (primary, *replicas)]
        self._nodes = {node: self._nodes[node] for node in (*self.address.seeds, *listed)}
        ranges.sort()
        if ranges == self._ranges:
            return
        primaries = dict.fromkeys(node for *_, node in ranges)
        added = {node: Shard(self, node, **self._options) for node in primaries if node not in self._shards}
        self._shards |= added
        await asyncio.gather(*(shard.open(SILENCE_S) for shard in added.values()))  # else calls to them would fail
        for first, last, node in ranges:
            self._slots[first : last + 1] = [self._shards[node]] * (last + 1 - first)
        self._ranges = ranges
        self._primaries = [self._shards[node] for node in primaries]
        for shard in self._primaries:
            shard.witness = self.witness
        self.address.nodes[:] = [(node.host, node.port) for node in primaries]
        self.generation += 1


def _slot(workspace: str) -> int:
    return crc_hqx(workspace.encode(), 0) % SLOTS


async def _at_least_one(receivers: asyncio.Future[int]) -> int:
    return max(await receivers, 1)
