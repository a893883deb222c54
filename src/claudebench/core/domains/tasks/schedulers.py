"""Schedulers: three strategies that decide which worker gets a task.

    distributed   workers pull the most urgent task that they can do
    centralized   the leader reserves tasks for the workers with the least load
    hybrid        the leader reserves tasks likewise, and workers without a reserved task pull

The store is authoritative: the scripts `claim` and `place` read the current strategy, so no server can follow an
outdated one. Agent sessions pull under all three, since they work when their user wants it.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from contextvars import Context
from dataclasses import dataclass, field
from functools import partial
from time import monotonic
from typing import TYPE_CHECKING, ClassVar

from claudebench.core.cluster.leadership import RENEW_EVERY_S
from claudebench.core.domains.tasks.waiting_claims import IDLE, INSTANCE
from claudebench.core.patterns.label import Pattern
from claudebench.core.patterns.reconciler import Reconciler
from claudebench.core.store.origin import Origin
from claudebench.core.store.script import LuaScript
from claudebench.core.telemetry.throttled_log import ThrottledLog
from claudebench.errors import ClaudeBenchError

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterable

    from claudebench.core.cluster.leadership import Leadership
    from claudebench.core.domains.tasks.waiting_claims import WaitingClaims
    from claudebench.core.patterns.state import ComponentStore, Strategy
    from claudebench.core.store.connection import Connection

PLACE = LuaScript(__package__, "place")
WITHDRAW = LuaScript(__package__, "withdraw")
SCRIPTS = (PLACE, WITHDRAW)
ASKING_MAX = 100  # idle workers that one round considers by name
COMPONENT = "scheduler"
_log_failure = ThrottledLog.to_log("error")


@dataclass(frozen=True, slots=True)
class Reservations:
    """The tasks that the leader reserved for workers, in all workspaces."""

    connection: Connection
    leadership: Leadership
    waiting: WaitingClaims
    given_ms: Callable[[], str] = str  # replaces the store's clock in tests; returns '' in production

    def listen(self, workspace: str, listener: Callable[[str], object] | None) -> None:
        """Call `listener` with each message about ready tasks and idle workers, until this is called with None."""
        self.waiting.listen(workspace, listener)

    async def place(self, workspace: str, asking: Iterable[str]) -> bool:
        """Reserve all tasks for which a worker has room. Return False if another server leads the workspace.

        The workers in `asking` found no task, and also get those that other workers ignore.

        Raises:
            Stale: another server has become the leader.
            ClaudeBenchError: the store did not reply.
        """
        names = " ".join(asking)
        while lease := await self.leadership.lead(workspace):
            arguments = (*self._origin(workspace), lease.owner, lease.term, names)
            has_more = await self.connection.run(PLACE, workspace, *arguments)
            if not has_more:
                return True
        return False

    async def withdraw(self, workspace: str) -> None:
        """Return all reserved tasks to their queues, if the strategy in force has no leader."""
        while await self.connection.run(WITHDRAW, workspace, *self._origin(workspace)):
            pass

    def _origin(self, workspace: str) -> tuple[str | bytes, ...]:
        return Origin(workspace, given_ms=self.given_ms()).script_arguments


class DistributedScheduler:
    """Workers pull tasks with `task.claim`. No server decides, so none can fail."""

    pattern: ClassVar[Pattern] = Pattern.DISTRIBUTED

    def __init__(self, reservations: Reservations, workspace: str) -> None:
        self._reservations = reservations
        self._workspace = workspace

    async def start(self) -> None:
        """Return tasks to their queues that another strategy left reserved, because all its servers have ended."""
        await self._reservations.withdraw(self._workspace)

    async def verify(self) -> None:
        pass

    async def drain(self) -> None:
        pass

    async def stop(self) -> None:
        pass


class CentralizedScheduler:
    """A scheduler in which the leader assigns all tasks of a workspace. Workers get only tasks reserved for them.

    Every server of the workspace runs this loop, but only the leader reserves tasks: when a task becomes ready, when a
    worker finds none, and at least every `RENEW_EVERY_S` seconds. Reservations move to workers that join; the sweep
    releases a dead worker's reservations. If the leader dies, no worker gets a new task until the next one is elected.
    """

    pattern: ClassVar[Pattern] = Pattern.CENTRALIZED

    def __init__(self, reservations: Reservations, workspace: str) -> None:
        self._reservations = reservations
        self._workspace = workspace
        self._asking: set[str] = set()  # workers that have found no task since the last round
        self._woken = asyncio.Event()
        self._task: asyncio.Task[None] | None = None

    async def start(self) -> None:
        self._reservations.listen(self._workspace, self._handle_message)
        self._task = asyncio.create_task(self._run(), name=f"scheduler of {self._workspace}")

    async def verify(self) -> None:
        """Try to lead the workspace and to reserve tasks."""
        await self._reservations.place(self._workspace, asking=())

    async def drain(self) -> None:
        """Return the reserved tasks to their queues. Workers pull them from then on."""
        await self.stop()
        await self._reservations.withdraw(self._workspace)

    async def stop(self) -> None:
        self._reservations.listen(self._workspace, listener=None)
        if self._task:
            self._task.cancel()
            await asyncio.wait((self._task,))

    def _handle_message(self, message: str) -> None:
        """Wake the loop when a task becomes ready or a worker is idle. Ignore messages about reservations."""
        if message.startswith(INSTANCE):
            return
        if message.startswith(IDLE) and len(self._asking) < ASKING_MAX:
            self._asking.add(message.removeprefix(IDLE))
        self._woken.set()

    async def _run(self) -> None:
        """Reserve tasks in rounds until cancelled. A message wakes the leader early; other servers retry on a timer."""
        while True:
            self._woken.clear()
            asking = self._asking
            self._asking = set()
            is_leader = False
            began_s = monotonic()
            with suppress(ClaudeBenchError):
                is_leader = await self._reservations.place(self._workspace, asking)
            # With 1,000 workers a call occupies the store for over 10 ms, so others get at least half of its time.
            await asyncio.sleep(min(monotonic() - began_s, RENEW_EVERY_S))
            if is_leader:
                with suppress(TimeoutError):
                    async with asyncio.timeout(RENEW_EVERY_S):
                        await self._woken.wait()
            else:
                await asyncio.sleep(RENEW_EVERY_S)


class HybridScheduler(CentralizedScheduler):
    """Reserves tasks like the centralized one. Only the rules for claims differ.

    A claim gets the tasks that are reserved for the worker, and at most one other: the most urgent task that is not
    reserved, or else one that another worker has ignored for a second. The script `claim` has these rules.
    """

    pattern: ClassVar[Pattern] = Pattern.HYBRID


STRATEGIES = (CentralizedScheduler, DistributedScheduler, HybridScheduler)


@dataclass(slots=True)
class Schedulers:
    """Runs this server's schedulers, one for each workspace that needs one. `process` is the server's name.

    The default strategy, `distributed`, needs no scheduler. The sweep visits all workspaces with instances anyway, and
    reports the ones that use another strategy.
    `resume_switchover` receives a workspace and a component, and finishes a switchover whose coordinator is gone.
    """

    reservations: Reservations
    components: ComponentStore
    process: str
    resume_switchover: Callable[[str, str], Awaitable[object]] | None = None
    running: dict[str, asyncio.Task[None]] = field(default_factory=dict)  # by workspace
    _is_stopping: bool = False

    def update(self, workspace: str, *, is_needed: bool) -> None:
        """Start or cancel this server's scheduler for a workspace. None is started while the server stops."""
        task = self.running.get(workspace)
        if task and not is_needed and not task.cancelling():
            task.cancel()
        elif not task and is_needed and not self._is_stopping:
            # It outlives the request that starts it, so it does not run in its context.
            reconciling = self._reconcile(workspace)
            task = asyncio.create_task(reconciling, name="scheduler", context=Context())
            self.running[workspace] = task
            task.add_done_callback(partial(self._remove, workspace))

    async def run(self) -> None:
        """Wait until cancelled, then leave all workspaces."""
        self._is_stopping = False
        try:
            await asyncio.Event().wait()
        finally:
            self._is_stopping = True
            tasks = list(self.running.values())
            for task in tasks:
                task.cancel()
            if tasks:
                await asyncio.wait(tasks)

    async def _reconcile(self, workspace: str) -> None:
        """Run whichever strategy the store names for the workspace, until cancelled."""
        factories = {strategy.pattern.value: partial(self._make, strategy, workspace) for strategy in STRATEGIES}
        await Reconciler(
            self.components, workspace, COMPONENT, self.process, factories, resume_switchover=self.resume_switchover
        ).run()

    def _make(self, strategy: Callable[[Reservations, str], Strategy], workspace: str, _epoch: int) -> Strategy:
        """Create a workspace's strategy by calling `strategy` with the reservations and the workspace's name."""
        return strategy(self.reservations, workspace)

    def _remove(self, workspace: str, task: asyncio.Task[None]) -> None:
        """Forget an ended scheduler, and log its error. The next `update` starts a new one if it is still needed."""
        del self.running[workspace]
        if task.cancelled():
            return
        if error := task.exception():
            _log_failure("the scheduler of a workspace failed, and restarts", workspace=workspace, exc_info=error)
