"""The strategy of a workspace's limits and circuits: started by calls, switched live, and stopped without calls."""

from __future__ import annotations

import asyncio
import itertools
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from pathlib import Path
from time import sleep
from typing import TYPE_CHECKING

import pytest

from claudebench.base.timeouts import DEFAULT_TIMEOUTS
from claudebench.core.patterns.label import Pattern
from claudebench.core.patterns.state import ComponentStore
from claudebench.core.patterns.switchover import Switchover
from claudebench.core.resilience import resilience_service
from claudebench.core.resilience.circuit import CallResult
from claudebench.core.resilience.resilience_service import COMPONENT, ActiveWorkspace, ResilienceService
from claudebench.core.resilience.scope import ResilienceDependencies
from claudebench.core.resilience.strategy import Demand, Quota
from claudebench.core.store.address import StoreAddress
from claudebench.core.store.connection import Connection
from claudebench.core.store.engine import send_commands
from claudebench.core.store.lease import RoleLeases
from claudebench.core.store.origin import Origin
from claudebench.core.store.pubsub import PubSub
from claudebench.errors import RateLimited
from claudebench.server.app import SCRIPTS
from claudebench.testing import eventually

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from claudebench.core.patterns.switchover import SwitchoverOutcome

_workspaces = (f"w{number}" for number in itertools.count(1))


class ResilienceServer:
    """The part of a server that decides about calls."""

    def __init__(self, connection: Connection, name: str) -> None:
        """Connect the service to a store."""
        self.connection = connection
        self.components = ComponentStore(connection)
        self.pubsub = PubSub(connection.address)
        leases = RoleLeases(connection)
        self.switchover = Switchover(self.components, leases, name)
        start = partial(
            ActiveWorkspace.start,
            dependencies=ResilienceDependencies(connection, self.pubsub, name),
            components=self.components,
            resume_switchover=self.switchover.resume,
        )
        self.service = ResilienceService(start_workspace=start)

    async def call(self, workspace: str, quota: Quota) -> None:
        """Make a call within a limit."""
        strategy = self.service.find_strategy(workspace)
        permit = await strategy.admit(Demand((quota,), "", None))
        strategy.report(permit, CallResult.SUCCESS)

    def pattern(self, workspace: str) -> Pattern | None:
        """Return the pattern of the strategy that decides, None until one is ready."""
        return getattr(self.service.find_strategy(workspace), "pattern", None)

    async def switch(self, workspace: str, target: Pattern) -> SwitchoverOutcome:
        """Switch the strategy on all servers."""
        return await self.switchover.switch(Origin(workspace), COMPONENT, target)


@asynccontextmanager
async def run_server(socket: str, name: str) -> AsyncIterator[ResilienceServer]:
    """Run a server for the duration of a block."""
    async with AsyncExitStack() as closing:
        connection = Connection(StoreAddress(socket=socket), SCRIPTS)
        await connection.open()
        closing.push_async_callback(connection.close)
        server = ResilienceServer(connection, name)
        for loop in (server.pubsub.run, server.service.run):
            task = asyncio.create_task(loop())
            closing.push_async_callback(asyncio.wait, (task,))
            closing.callback(task.cancel)
        yield server


@pytest.fixture
async def servers(store_socket: str) -> AsyncIterator[list[ResilienceServer]]:
    """Two servers on one store."""
    async with run_server(store_socket, "one") as one, run_server(store_socket, "two") as two:
        yield [one, two]


async def test_limits_hold_while_a_server_is_busy(servers: list[ResilienceServer]) -> None:
    """Under every strategy, a reply of the store that a busy server reads late still counts."""
    server = servers[0]
    quota = Quota("narrow", 3600, 5)
    workspaces = [next(_workspaces) for _ in Pattern]
    await eventually(lambda: {server.pattern(each) for each in workspaces} == {Pattern.HYBRID})
    for workspace, pattern in zip(workspaces, Pattern, strict=True):
        if pattern is not Pattern.HYBRID:
            assert (await server.switch(workspace, pattern)).is_completed
        for _ in range(5):
            await server.call(workspace, quota)

    calls = [asyncio.create_task(server.call(workspace, quota)) for workspace in workspaces]
    while server.connection.waiting_calls < len(calls):  # noqa: ASYNC110 - sleep before the store can reply
        await asyncio.sleep(0)
    sleep(DEFAULT_TIMEOUTS.admission_s)  # noqa: ASYNC251 - nothing else runs in this process

    for call in calls:
        with pytest.raises(RateLimited):
            await call


async def test_each_server_applies_a_limit_alone_while_the_store_hangs(
    servers: list[ResilienceServer], store_socket: str
) -> None:
    """Under every strategy, a server without a decision of the store admits at most the whole limit."""
    quota = Quota("narrow", 3600, 5)
    workspaces = [next(_workspaces) for _ in Pattern]
    await eventually(lambda: {server.pattern(each) for server in servers for each in workspaces} == {Pattern.HYBRID})
    for workspace, pattern in zip(workspaces, Pattern, strict=True):
        if pattern is not Pattern.HYBRID:
            assert (await servers[0].switch(workspace, pattern)).is_completed

    async def count_admitted(server: ResilienceServer, workspace: str) -> int:
        results = await asyncio.gather(*(server.call(workspace, quota) for _ in range(8)), return_exceptions=True)
        assert all(each is None or isinstance(each, RateLimited) for each in results)
        return results.count(None)

    await send_commands(Path(store_socket), ("CLIENT", "PAUSE", "600000", "WRITE"), timeout_s=60)
    try:
        admitted = await asyncio.gather(*(count_admitted(server, each) for server in servers for each in workspaces))
    finally:
        await send_commands(Path(store_socket), ("CLIENT", "UNPAUSE"), timeout_s=60)
    assert set(admitted) == {5}


async def test_limits_hold_while_the_strategy_is_switched(servers: list[ResilienceServer]) -> None:
    """Every call is decided at once during a switchover, and a used-up limit stays used up."""
    workspace = next(_workspaces)
    wide = Quota("wide", 1e-6, 1_000_000)
    narrow = Quota("narrow", 3600, 5)
    await eventually(lambda: {server.pattern(workspace) for server in servers} == {Pattern.HYBRID})
    for _ in range(5):
        await servers[0].call(workspace, narrow)

    switching = asyncio.create_task(servers[1].switch(workspace, Pattern.DISTRIBUTED))
    seen = set()
    while not switching.done():
        for server in servers:
            await server.call(workspace, wide)
            seen.add(server.pattern(workspace))
        await asyncio.sleep(0.001)

    assert (await switching).is_completed
    assert seen == {Pattern.HYBRID, None, Pattern.DISTRIBUTED}
    for server in servers:
        assert server.pattern(workspace) is Pattern.DISTRIBUTED
        with pytest.raises(RateLimited):
            await server.call(workspace, narrow)


async def test_a_workspace_without_calls_can_be_switched(servers: list[ResilienceServer]) -> None:
    """A switchover needs no server that runs the strategy; the next call starts the new one."""
    workspace = next(_workspaces)
    assert (await servers[0].switch(workspace, Pattern.DISTRIBUTED)).is_completed

    await eventually(lambda: servers[1].pattern(workspace) is Pattern.DISTRIBUTED)


async def test_idle_workspaces_cost_nothing(servers: list[ResilienceServer]) -> None:
    """A workspace without calls stops, leaves no keys in the store, and starts again with the next call."""
    workspace = next(_workspaces)
    server = servers[0]
    await eventually(lambda: server.pattern(workspace) is Pattern.HYBRID)
    server.service.stop_idle()
    assert server.pattern(workspace) is Pattern.HYBRID, "a workspace with recent calls goes on"
    server.service.stop_idle()
    server.service.stop_idle()
    await eventually(lambda: server.service.workspaces[workspace].task is None)

    assert await server.connection.command("KEYS", f"*{{{workspace}}}*") == []
    await eventually(lambda: server.pattern(workspace) is Pattern.HYBRID)


async def test_the_number_of_active_workspaces_is_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    """Above the limit, workspaces share one strategy in memory."""
    monkeypatch.setattr(resilience_service, "WORKSPACES_MAX", 2)
    service = ResilienceService()
    first, second, *others = [service.find_strategy(name) for name in "abcd"]

    assert first is not second
    assert others[0] is others[1]
    assert len(service.workspaces) == 2


@pytest.mark.parametrize("pattern", list(Pattern))
async def test_a_pause_gives_no_further_calls(servers: list[ResilienceServer], pattern: Pattern) -> None:
    """A limit of one call an hour admits one call, also on first use, on another server, after a pause and a switch."""
    workspace = next(_workspaces)
    hourly = Quota("hourly", 3600, 1)

    async def count_admitted() -> int:
        calls = [server.call(workspace, hourly) for server in servers for _ in range(3)]
        return [type(each) for each in await asyncio.gather(*calls, return_exceptions=True)].count(type(None))

    if pattern is not Pattern.HYBRID:
        await servers[0].switch(workspace, pattern)
    admitted = [await count_admitted()]
    for server in servers:
        for _ in range(2):
            server.service.stop_idle()
    await eventually(lambda: not any(server.service.workspaces[workspace].task for server in servers))
    admitted.append(await count_admitted())
    switching = asyncio.create_task(servers[0].switch(workspace, next(each for each in Pattern if each is not pattern)))
    while not switching.done():
        admitted.append(await count_admitted())

    assert sum(admitted) == 1, admitted
