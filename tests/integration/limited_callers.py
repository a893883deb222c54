"""Processes with the centralized resilience strategy that make as many calls as a shared rate limit admits."""

from __future__ import annotations

import asyncio
from time import monotonic

from claudebench.core.resilience.centralized import SCRIPTS, CentralizedStrategy
from claudebench.core.resilience.circuit_store import SCRIPTS as CIRCUIT_SCRIPTS
from claudebench.core.resilience.local import LocalStrategy
from claudebench.core.resilience.scope import ResilienceDependencies, ResilienceScope
from claudebench.core.resilience.strategy import Demand, Quota
from claudebench.core.store.address import StoreAddress
from claudebench.core.store.connection import Connection
from claudebench.core.store.keys import KEYS, prefix
from claudebench.core.store.pubsub import PubSub
from claudebench.errors import RateLimited, Unavailable

PARTICIPANTS = ("one", "two", "three")
SHARED = Quota("shared", 0.005, 100)
SELDOM = Quota("seldom", 0.05, 1)
CALLERS = 20
RETRY_S = 0.01


class LimitedProcess:
    """One strategy with its own connections to a store."""

    def __init__(self, socket: str, workspace: str, name: str) -> None:
        address = StoreAddress(socket=socket)
        self.name = name
        self.workspace = workspace
        self.connection = Connection(address, (*SCRIPTS, *CIRCUIT_SCRIPTS))
        self.pubsub = PubSub(address)
        self.dependencies = ResilienceDependencies(self.connection, self.pubsub, name)
        self.strategy = CentralizedStrategy(self.dependencies, ResilienceScope(workspace, LocalStrategy()))

    async def start(self) -> None:
        """Connect, and wait until there is an owner."""
        await self.connection.open()
        self._receiving = asyncio.create_task(self.pubsub.run())
        await self.strategy.start()
        await self.strategy.verify()

    async def stop(self) -> None:
        """Stop the strategy and disconnect."""
        await self.strategy.stop()
        self._receiving.cancel()
        await asyncio.wait((self._receiving,))
        await self.connection.close()

    async def find_owner(self) -> str:
        """Return the name of the process that decides."""
        owner = await self.connection.command("GET", prefix(self.workspace) + KEYS["limitowner"].tail)
        return (owner or b"").decode().partition(" ")[0]

    async def admit(self, *quotas: Quota) -> bool:
        """Return whether a call is admitted."""
        try:
            await self.strategy.admit(Demand(quotas, "", None))
        except (RateLimited, Unavailable):
            await asyncio.sleep(RETRY_S)
            return False
        return True


def run_callers(socket: str, workspace: str, name: str) -> None:
    """Make calls until killed. The time of each admitted call is written to the list `WORKSPACE:NAME` of the store.

    Another caller stays below its limit. Its refused calls are written to the list `WORKSPACE:refused`.
    """
    asyncio.run(_make_calls(LimitedProcess(socket, workspace, name)))


async def _make_calls(process: LimitedProcess) -> None:
    await process.start()

    async def call() -> None:
        while True:
            if await process.admit(SHARED):
                process.connection.command("RPUSH", f"{process.workspace}:{process.name}", str(monotonic()))

    async def call_seldom() -> None:
        while True:
            if not await process.admit(SELDOM._replace(name=process.name)):
                process.connection.command("RPUSH", f"{process.workspace}:refused", str(monotonic()))
            await asyncio.sleep(SELDOM.interval_s * 1.1)

    await asyncio.gather(call_seldom(), *(call() for _ in range(CALLERS)))
