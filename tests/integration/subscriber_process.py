"""The subscribers of a server process without its transports: connections, tailer and reconcilers."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING

from claudebench.core.cluster.leadership import Leadership, StoreElection
from claudebench.core.delivery.bus import BusDependencies
from claudebench.core.delivery.dead_letters import DeadLetters
from claudebench.core.delivery.subscriber_service import SubscriberService
from claudebench.core.feed.tailer import Tailer
from claudebench.core.log import stream
from claudebench.core.log.cursors import Cursors
from claudebench.core.log.stream import EventLog
from claudebench.core.patterns.state import ComponentStore
from claudebench.core.patterns.switchover import Switchover
from claudebench.core.store.address import StoreAddress
from claudebench.core.store.connection import Connection
from claudebench.core.store.lease import RoleLeases
from claudebench.core.store.origin import Origin
from claudebench.core.store.pubsub import PubSub
from claudebench.server.app import CATALOGUE, SCRIPTS
from claudebench.testing import eventually

if TYPE_CHECKING:
    from collections.abc import Sequence

    from claudebench.core.delivery.consumer import Consumer
    from claudebench.core.delivery.subscription import Subscription
    from claudebench.core.patterns.switchover import SwitchoverOutcome
    from claudebench.core.store.script import LuaScript


class SubscriberProcess:
    """Runs subscriptions as a server process does; `known` has the workspaces that it serves."""

    def __init__(
        self, socket: str, name: str, subscriptions: Sequence[Subscription], scripts: Sequence[LuaScript] = ()
    ) -> None:
        """Set the socket of the store, the name of the process and its subscriptions."""
        self.name = name
        self.connection = Connection(StoreAddress(socket=socket), (*SCRIPTS, *scripts))
        self.feed_connection = Connection(StoreAddress(socket=socket), stream.SCRIPTS)
        self.pubsub = PubSub(StoreAddress(socket=socket))
        self.log, self.cursors = EventLog(self.connection, CATALOGUE), Cursors(self.connection)
        self.dead_letters, self.leases = DeadLetters(self.connection), RoleLeases(self.connection)
        self.tailer, self.components = Tailer(self.log, self.feed_connection), ComponentStore(self.connection)
        self.switchover = Switchover(self.components, self.leases, name)
        self.known: list[str] = []
        self.is_over = False
        dependencies = BusDependencies(
            self.log,
            self.cursors,
            self.dead_letters,
            Leadership(StoreElection(self.connection), name),
            self.tailer,
            self.pubsub,
            name,
            lambda text: text[:80],
        )
        self.subscriber_service = SubscriberService(
            subscriptions, dependencies, self.components, lambda: self.known, self.switchover.resume
        )
        self._tasks: list[asyncio.Task[None]] = []

    async def start(self) -> None:
        """Connect to the store and start the subscribers."""
        await self.connection.open()
        await self.feed_connection.open()
        runs = (self.pubsub.run(), self.tailer.run(), self.subscriber_service.run())
        self._tasks = [asyncio.create_task(each) for each in runs]

    async def stop_subscribers(self) -> None:
        """Stop the subscribers and keep the connections."""
        self.is_over = True
        await _cancel_and_wait(self._tasks[-1])

    async def stop(self) -> None:
        """Stop in the order of a server: the subscribers first."""
        for task in reversed(self._tasks):
            await _cancel_and_wait(task)
        await self.feed_connection.close()
        await self.connection.close()

    def consumer(self, workspace: str, name: str) -> Consumer:
        """Return a running consumer."""
        return self.subscriber_service.workspaces[workspace].consumers[name]

    async def emit(self, workspace: str, subject: str, type_: str = "x.test.said") -> str:
        """Write an event; return its position."""
        position: bytes = (await self.log.append(Origin(workspace), type_, subject, b"{}"))[0]
        return position.decode()

    async def switch(self, workspace: str, to: str) -> SwitchoverOutcome:
        """Switch to another delivery strategy."""
        return await self.switchover.switch(Origin(workspace), "events", to)

    async def wait_for_strategy(self, workspace: str, strategy: str = "hybrid") -> None:
        """Wait until this process runs a delivery strategy."""

        def is_running() -> bool:
            running = self.subscriber_service.workspaces.get(workspace)
            return running is not None and running.reconciler.strategy == strategy

        await eventually(is_running)


async def _cancel_and_wait(task: asyncio.Task[None]) -> None:
    task.cancel()
    with suppress(asyncio.CancelledError):
        await task
