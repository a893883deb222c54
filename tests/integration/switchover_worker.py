"""Processes that switch strategies, for tests that pause, kill and resume them.

The strategies record their actions in one history, whose order is that of the store. As in the server, an action with
an outdated epoch is refused.
"""

from __future__ import annotations

import asyncio
import signal
from contextlib import suppress
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING

from claudebench.core.patterns.reconciler import Reconciler, ReconcilerTiming
from claudebench.core.patterns.state import ComponentStore
from claudebench.core.patterns.switchover import Switchover, SwitchoverLimits
from claudebench.core.store.address import StoreAddress
from claudebench.core.store.connection import Connection
from claudebench.core.store.keys import KEYS, Key, prefix
from claudebench.core.store.lease import RoleLeases
from claudebench.core.store.origin import Origin
from claudebench.core.store.script import LuaScript, LuaSource
from claudebench.errors import ClaudeBenchError
from claudebench.server.app import SCRIPTS
from claudebench.testing import eventually

if TYPE_CHECKING:
    from collections.abc import Callable

    from claudebench.core.patterns.state import DesiredState, SwitchoverStepResult
    from claudebench.core.store.lease import RoleLease
    from claudebench.core.store.resp import Argument

COMPONENT = "events"
NAMES = ("centralized", "distributed", "hybrid")
WORK_S = 0.05
SECRET = "hunter22"
BRIEF_MS, LONG_MS = 1_000, 30_000  # a lease that expires during a test, and one that does not
TIMING = ReconcilerTiming(switching_poll_s=0.05, steady_poll_s=0.1, drain_s=1.0, verify_s=60.0, stop_s=0.3)
BOUNDS = SwitchoverLimits(lease_ms=BRIEF_MS, tick_s=0.03)
HISTORY = Key("history", "x:test:history:{what}", "list", "what was done")
TEXT = """-- enter: record an action of a strategy in the history, unless a later epoch has begun.
-- uses  refuse
-- KEYS  history
-- ARGV  what strategy epoch process
-- Returns 1; refuses with STALE if a later epoch has begun.
if what ~= 'stop' and tonumber(epoch) < tonumber(redis.call('GET', k_history('epoch')) or 0) then
  redis.call('RPUSH', k_history('refused'), process)
  return refuse(STALE, 'another epoch has begun')
end
if what == 'start' then redis.call('SET', k_history('epoch'), epoch) end
redis.call('RPUSH', k_history('all'), what .. ' ' .. strategy .. ' ' .. epoch .. ' ' .. process)
return 1
"""
ENTER = LuaScript.from_source("test", LuaSource("enter", TEXT, {**KEYS, "history": HISTORY}))
ALL_SCRIPTS = (*SCRIPTS, ENTER)


def key_of(workspace: str, what: str) -> str:
    """Return the key of a list that the processes write to, or of the injected faults."""
    return prefix(workspace) + HISTORY.tail.format(what=what)


@dataclass(frozen=True)
class InjectedFaults:
    """Faults set in the store: `b start distributed` fails, `b hang drain` hangs until it is removed."""

    connection: Connection
    workspace: str

    async def has(self, fault: str) -> bool:
        """Whether this fault is set."""
        return bool(await self.connection.command("SISMEMBER", key_of(self.workspace, "faults"), fault))

    async def apply(self, process: str, what: str, strategy: str) -> None:
        """Fail or hang, if such a fault is set."""
        if await self.has(f"{process} {what} {strategy}"):
            raise RuntimeError(f"cannot {what} with {SECRET}")

        async def is_over() -> bool:
            return not await self.has(f"{process} hang {what}")

        await eventually(is_over, timeout_s=120)


@dataclass
class RecordingStrategy:
    """A strategy that records its actions."""

    connection: Connection
    workspace: str
    process: str
    name: str
    epoch: int
    faults: InjectedFaults
    working: asyncio.Task[None] | None = None

    async def start(self) -> None:
        """Start to record."""
        await self.record("start")
        self.working = asyncio.create_task(self.work())
        await self.faults.apply(self.process, "start", self.name)

    async def verify(self) -> None:
        """Verify the strategy, unless a fault is set."""
        await self.faults.apply(self.process, "verify", self.name)

    async def drain(self) -> None:
        """Finish the current work, unless a fault is set."""
        await self.faults.apply(self.process, "drain", self.name)

    async def stop(self) -> None:
        """Stop at once."""
        await self.faults.apply(self.process, "stop", self.name)
        if self.working:
            self.working.cancel()
            with suppress(asyncio.CancelledError):
                await self.working
        await self.record("stop")

    async def work(self) -> None:
        """Record regularly that the strategy runs."""
        while True:
            with suppress(ClaudeBenchError):
                await self.record("work")
            await asyncio.sleep(WORK_S)

    async def record(self, what: str) -> None:
        """Record an action."""
        await self.connection.run(ENTER, self.workspace, what, self.name, self.epoch, self.process)


@dataclass(frozen=True)
class HaltingComponents(ComponentStore):
    """Halts a coordinator before or after a step, such as `after component_switch`, until it is killed."""

    halts_at: str = ""
    note: Callable[[], object] = field(default=lambda: None)

    async def step(
        self, script: LuaScript, origin: Origin, lease: RoleLease, desired: DesiredState, *arguments: Argument
    ) -> SwitchoverStepResult:
        """Run a step, or halt."""
        if self.halts_at == f"before {script.name}":
            await self.halt(origin.workspace)
        step = await super().step(script, origin, lease, desired, *arguments)
        if self.halts_at == f"after {script.name}":
            await self.halt(origin.workspace)
        return step

    async def halt(self, workspace: str) -> None:
        """Record the halt and wait."""
        await self.connection.command("RPUSH", key_of(workspace, "halted"), self.halts_at)
        signal.pause()


def strategy_factories(
    connection: Connection, workspace: str, process: str
) -> dict[str, Callable[[int], RecordingStrategy]]:
    """Return a factory for each strategy."""
    faults = InjectedFaults(connection, workspace)

    def factory(name: str) -> Callable[[int], RecordingStrategy]:
        return lambda epoch: RecordingStrategy(connection, workspace, process, name, epoch, faults)

    return {name: factory(name) for name in NAMES}


def create_reconciler(connection: Connection, workspace: str, process: str, lease_ms: int = LONG_MS) -> Reconciler:
    """Return a reconciler that resumes an abandoned switchover."""
    components = ComponentStore(connection)
    timing = replace(TIMING, lease_ms=lease_ms)
    resume = Switchover(components, RoleLeases(connection), process, BOUNDS).resume
    return Reconciler(
        components,
        workspace,
        COMPONENT,
        process,
        strategy_factories(connection, workspace, process),
        resume_switchover=resume,
        mask=masked,
        timing=timing,
    )


def masked(text: str) -> str:
    """Mask the secret."""
    return text.replace(SECRET, "***")


def run_participant(socket: str, workspace: str, process: str, lease_ms: int) -> None:
    """Run a reconciler until SIGTERM."""
    asyncio.run(_run_participant(socket, workspace, process, lease_ms))


async def _run_participant(socket: str, workspace: str, process: str, lease_ms: int) -> None:
    connection = Connection(StoreAddress(socket=socket), ALL_SCRIPTS)
    await connection.open()
    running = asyncio.create_task(create_reconciler(connection, workspace, process, lease_ms).run())
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, running.cancel)
    with suppress(asyncio.CancelledError):
        await running
    await connection.close()


def run_coordinator(socket: str, workspace: str, target: str, halts: str, lease_ms: int = LONG_MS) -> None:
    """Coordinate a switchover until it halts."""
    asyncio.run(_run_coordinator(socket, workspace, target, halts, lease_ms))


async def _run_coordinator(socket: str, workspace: str, target: str, halts: str, lease_ms: int) -> None:
    connection = Connection(StoreAddress(socket=socket), ALL_SCRIPTS)
    await connection.open()
    switchover = Switchover(
        HaltingComponents(connection, halts_at=halts),
        RoleLeases(connection),
        "leader",
        replace(BOUNDS, lease_ms=lease_ms),
    )
    await switchover.switch(Origin(workspace), COMPONENT, target)
