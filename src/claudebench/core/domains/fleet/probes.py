"""The probes of a server: which other servers does it reach over the network?

Every 200 ms a server requests `/ping` from three others, in turn. When a server is late or its state changes, all
servers probe it at once, so that they soon agree.

A server that was never reached is unknown, not lost: its advertised URL may be wrong, or a firewall may block it. It is
also unknown while another server answers at its URL, which may be a load balancer's URL.
"""

from __future__ import annotations

import asyncio
import random
from contextlib import suppress
from dataclasses import dataclass, field
from time import monotonic
from typing import TYPE_CHECKING

from claudebench.core.cluster.ping import PingConnection
from claudebench.core.domains.fleet.gossip import NO_PARTITION, SUBJECTS_MAX, GossipStore, Partition, SubjectView
from claudebench.core.store.idle import align_pause
from claudebench.core.store.origin import Origin
from claudebench.core.telemetry.timestamps import iso
from claudebench.errors import ClaudeBenchError

if TYPE_CHECKING:
    from collections.abc import Callable

    from claudebench.core.cluster.servers import Servers

TOPIC = "probe"
PROBE_EVERY_S = 0.2
PROBES = 3  # servers that are probed in each period
REPORT_EVERY_S = 1.0
REPORT_LOST_EVERY_S = 0.25
STEP_S = 0.15  # of waiting for a reply
LATE_AFTER_STEPS = 2
LOST_AFTER_STEPS = 5
REQUEST_EVERY_S = 1.0


@dataclass(slots=True)
class ProbedServer:
    """Another server's probe state. `is_reached` is None if it was never reached, or a third one answers at its URL."""

    name: str
    connection: PingConnection
    is_reached: bool | None = None
    is_probing: bool = False
    requested_s: float = float("-inf")  # when all servers were last requested to probe it


@dataclass(slots=True)
class ServerProbes:
    """Probes the other servers, and reports the results to the store."""

    servers: Servers
    store: GossipStore
    given_ms: Callable[[], str] = str  # replaces the store's clock in tests; returns '' in production
    others: dict[str, ProbedServer] = field(default_factory=dict)  # by server name
    partition: Partition = NO_PARTITION
    read_at_s: float = field(default_factory=monotonic)  # when the last successful `_report` began
    _left_in_round: list[str] = field(default_factory=list)  # names of the servers still to be probed
    _report_at_s: float = 0.0  # the monotonic time at which the next report is due

    async def run(self) -> None:
        """Probe the other servers until cancelled. A server that is alone does nothing."""
        self.servers.handle(TOPIC, self._on_request)
        await self._report()  # a partition of an earlier run may have to end
        try:
            async with asyncio.TaskGroup() as probes:
                while True:
                    self._update_others()
                    for server in self._next_servers():
                        probes.create_task(self._probe(server))
                    # `sides` is empty unless a network partition is detected.
                    if (self.others or self.partition.sides) and monotonic() >= self._report_at_s:
                        await self._report()
                    await asyncio.sleep(PROBE_EVERY_S if self.others else align_pause(REPORT_EVERY_S))
        finally:
            for server in self.others.values():
                server.connection.close()

    def problem(self) -> str:
        """Describe a network partition between servers, or return ''.

        Only servers count, so that an instance cannot cause this warning with a false report.
        """
        urls = {name: server.url for name, server in self.servers.known.items()}
        sides = [[urls[name] for name in side if name in urls] for side in self.partition.sides]
        texts = [" and ".join(side) for side in sides if side]
        if len(texts) <= 1:
            return ""
        return (
            f"Since {iso(self.partition.since_ms)}, these servers do not reach each other: {'; '.join(texts)}. They "
            "still use the store, so no task is lost. Check the network between them."
        )

    def _update_others(self) -> None:
        """Start tracking the servers that have joined, and forget those that have left."""
        running = {
            name: info.url for name, info in self.servers.known.items() if info.url and name != self.servers.name
        }
        for name in self.others.keys() - running.keys():
            self.others.pop(name).connection.close()
        for name in running.keys() - self.others.keys():
            self.others[name] = ProbedServer(name, PingConnection(running[name]))

    def _next_servers(self) -> list[ProbedServer]:
        """Return the next servers to probe. Each round visits all of them in random order."""
        if not self._left_in_round:
            self._left_in_round = random.sample(sorted(self.others), len(self.others))
        names = self._left_in_round[:PROBES]
        self._left_in_round = self._left_in_round[PROBES:]
        return [self.others[name] for name in names if name in self.others]

    async def _probe(self, server: ProbedServer) -> None:
        """Ping a server and record the result. If it has changed, report it soon and let all servers probe it."""
        if server.is_probing:
            return
        server.is_probing = True
        try:
            name = await self._request_name(server)
        finally:
            server.is_probing = False
            if server.name not in self.others:
                server.connection.close()
        is_reached = name == server.name
        if name and not is_reached:  # its URL leads to another server, for example through a load balancer
            server.is_reached = None
        elif server.is_reached is None:
            if is_reached:  # a server that was never reached stays unknown
                server.is_reached = True
        elif server.is_reached != is_reached:
            server.is_reached = is_reached
            self._report_at_s = 0.0
            await self._request_probes(server)

    async def _request_name(self, server: ProbedServer) -> str:
        """Return the name of the server that answers at the URL, or '' if none does in time."""
        reply = asyncio.create_task(server.connection.ping())
        try:
            # Count short waits instead of setting one deadline, so that a pause of this process is not a timeout.
            for step in range(1, LOST_AFTER_STEPS + 1):
                await asyncio.wait((reply,), timeout=STEP_S)
                if reply.done():
                    return reply.result()
                if step == LATE_AFTER_STEPS and server.is_reached:
                    await self._request_probes(server)
            return ""
        finally:
            reply.cancel()
            await asyncio.wait((reply,))

    async def _request_probes(self, server: ProbedServer) -> None:
        """Let all servers probe this one, unless they did so a moment ago."""
        if monotonic() - server.requested_s > REQUEST_EVERY_S:
            server.requested_s = monotonic()
            with suppress(ClaudeBenchError):
                await self.servers.notify(TOPIC, server.name.encode())

    async def _on_request(self, data: bytes) -> bytes:
        """Probe the server named in `data`, at another server's request."""
        if server := self.others.get(data.decode()):
            server.requested_s = monotonic()
            await self._probe(server)
        return b""

    async def _report(self) -> None:
        """Send the probe results to the store, update `partition`, and schedule the next report."""
        views = [
            SubjectView(server.name, server.is_reached)
            for server in self.others.values()
            if server.is_reached is not None
        ]
        reaches_all = all(view.is_reached for view in views)
        self._report_at_s = monotonic() + (REPORT_EVERY_S if reaches_all else REPORT_LOST_EVERY_S)
        origin = Origin(self.store.workspace, given_ms=self.given_ms())
        with suppress(ClaudeBenchError):
            began_s = monotonic()
            if self.others:
                self.partition = await self.store.report(origin, self.servers.name, views[:SUBJECTS_MAX])
            else:
                self.partition, _ = await self.store.read(origin)
            self.read_at_s = began_s
