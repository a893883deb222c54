"""Runs the subscribers of one server process, with one event bus per workspace.

A workspace is served once it has a subscription. A process serves at most `GROUPS_MAX` consumer groups; it logs the
workspaces that do not fit.
"""

from __future__ import annotations

import asyncio
from contextvars import Context
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING, Final

from claudebench.core.delivery.bus import COMPONENT, BusScope
from claudebench.core.delivery.centralized import CentralizedEventBus
from claudebench.core.delivery.distributed import DistributedEventBus
from claudebench.core.delivery.hybrid import HybridEventBus
from claudebench.core.patterns.reconciler import Reconciler, ReconcilerTiming
from claudebench.core.patterns.state import ComponentParticipants
from claudebench.core.telemetry.throttled_log import ThrottledLog
from claudebench.errors import ClaudeBenchError

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Mapping, Sequence

    from claudebench.core.delivery.bus import BusDependencies, EventBus
    from claudebench.core.delivery.consumer import Consumer
    from claudebench.core.delivery.subscription import Subscription
    from claudebench.core.patterns.state import ComponentStore

BUSES: Final = (CentralizedEventBus, DistributedEventBus, HybridEventBus)
GROUPS_MAX = 512
SYNC_EVERY_S = 0.25
_log_limit = ThrottledLog.to_log("error")
_log_failure = ThrottledLog.to_log("error")


class ServedWorkspace:
    """A workspace that this process serves: its reconciler and the most recent event bus."""

    def __init__(self, service: SubscriberService, workspace: str) -> None:
        self.subscriptions: Sequence[Subscription] = ()
        self.bus: EventBus | None = None
        self._dependencies = service.dependencies
        self._workspace = workspace
        self._participants = ComponentParticipants(service.components, workspace, COMPONENT)
        self.reconciler = Reconciler(
            service.components,
            workspace,
            COMPONENT,
            service.dependencies.process,
            {bus.pattern.value: partial(self._make_bus, bus) for bus in BUSES},
            resume_switchover=service.resume_switchover,
            mask=service.dependencies.mask,
            timing=service.timing,
        )
        # The task outlives the request that starts it, so it must not inherit that request's context variables.
        self.task = asyncio.create_task(self.reconciler.run(), name=f"reconciler of {workspace}", context=Context())

    @property
    def consumers(self) -> Mapping[str, Consumer]:
        return self.bus.consumers if self.bus else {}

    def _make_bus(self, bus: Callable[[BusDependencies, BusScope], EventBus], epoch: int) -> EventBus:
        """Create the event bus that the reconciler wants to start for an epoch, and keep it as `self.bus`."""
        scope = BusScope(self._workspace, epoch, lambda: self.subscriptions, self._participants)
        self.bus = bus(self._dependencies, scope)
        return self.bus


@dataclass(slots=True)
class SubscriberService:
    """The service that runs this process's subscribers in each workspace that has subscriptions.

    `subscriptions` apply to every workspace; `workspace_subscriptions` returns further ones for one workspace.

    `workspaces_to_check` returns the workspaces that may need subscribers. It is called for each round, and must
    return every workspace sooner or later.
    `resume_switchover` receives a workspace and a component, and finishes a switchover whose coordinator is gone.
    """

    subscriptions: Sequence[Subscription]
    dependencies: BusDependencies
    components: ComponentStore
    workspaces_to_check: Callable[[], list[str]]
    resume_switchover: Callable[[str, str], Awaitable[object]] | None = None
    workspace_subscriptions: Callable[[str], Awaitable[Sequence[Subscription]]] | None = None
    is_paused: Callable[[], Awaitable[bool]] | None = None
    timing: ReconcilerTiming | None = None
    workspaces: dict[str, ServedWorkspace] = field(default_factory=dict)

    async def run(self) -> None:
        """Serve all workspaces until cancelled, then wait for them to stop."""
        if not self.subscriptions and not self.workspace_subscriptions:
            return
        try:
            while True:
                for workspace in dict.fromkeys((*self.workspaces, *self.workspaces_to_check())):
                    await self._try_to_serve(workspace)
                await self.components.connection.idle.sleep(SYNC_EVERY_S)
        finally:
            tasks = [served.task for served in self.workspaces.values()]
            for task in tasks:
                task.cancel()
            if tasks:
                await asyncio.wait(tasks)

    async def subscriptions_of(self, workspace: str) -> list[Subscription]:
        """Return the subscriptions of a workspace, paused or not.

        Raises:
            ClaudeBenchError: the store is unavailable.
        """
        more = await self.workspace_subscriptions(workspace) if self.workspace_subscriptions else ()
        return [*self.subscriptions, *more]

    async def _try_to_serve(self, workspace: str) -> None:
        try:
            await self._serve(workspace)
        except ClaudeBenchError:  # the store is unavailable: the next round tries again
            return
        except Exception as error:  # noqa: BLE001 - one broken workspace must not affect the others
            _log_failure("the subscribers of a workspace could not be started", workspace=workspace, exc_info=error)

    async def _serve(self, workspace: str) -> None:
        """Update a workspace's subscriptions, and start serving it if necessary. During a pause it has none."""
        served = self.workspaces.get(workspace)
        is_paused = self.is_paused is not None and await self.is_paused()
        subscriptions = [] if is_paused else await self.subscriptions_of(workspace)
        if not served and not subscriptions:
            return
        other_groups = sum(len(other.subscriptions) for name, other in self.workspaces.items() if name != workspace)
        if other_groups + len(subscriptions) > GROUPS_MAX:
            _log_limit(
                f"a server runs at most {GROUPS_MAX} subscribers: one workspace's subscribers were not started",
                workspace=workspace,
            )
            return
        if not served:
            served = self.workspaces[workspace] = ServedWorkspace(self, workspace)
            served.task.add_done_callback(partial(_log_if_failed, workspace))
        served.subscriptions = subscriptions


def _log_if_failed(workspace: str, task: asyncio.Task[None]) -> None:
    if task.cancelled():
        return
    if error := task.exception():
        _log_failure("the subscribers of a workspace stopped after an error", workspace=workspace, exc_info=error)
