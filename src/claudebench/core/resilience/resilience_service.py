"""The policies of all commands, and the strategy of each workspace on this server.

The strategy stops after some seconds without calls, because it calls the store every second. Its rate limit counts are
kept for a minute, so that a pause does not reset anybody's limit.
"""

from __future__ import annotations

import asyncio
from contextvars import Context
from dataclasses import dataclass, field, replace
from functools import partial
from typing import TYPE_CHECKING, Any, Protocol

from claudebench.base.timeouts import DEFAULT_TIMEOUTS, Timeouts
from claudebench.core.patterns.label import Pattern
from claudebench.core.patterns.reconciler import Reconciler
from claudebench.core.patterns.state import Strategy
from claudebench.core.resilience.cache import OwnChanges
from claudebench.core.resilience.centralized import CentralizedStrategy
from claudebench.core.resilience.distributed import DistributedStrategy
from claudebench.core.resilience.enforcement import STORE, PolicyEnforcer
from claudebench.core.resilience.hybrid import HybridStrategy
from claudebench.core.resilience.local import LocalStrategy
from claudebench.core.resilience.policy import TIMEOUT_MAX_S
from claudebench.core.resilience.scope import ResilienceDependencies, ResilienceScope
from claudebench.core.resilience.store_decision import StoreDecision
from claudebench.core.resilience.strategy import ResilienceStrategy
from claudebench.core.telemetry.throttled_log import ThrottledLog

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Mapping

    from claudebench.core.patterns.state import ComponentStore
    from claudebench.core.resilience.cache import ResultCache
    from claudebench.core.resilience.policy import CallKey, Policy

COMPONENT = "resilience"

WORKSPACES_MAX = 1_000
CHECKS_KEPT = 6  # idle checks (a minute) before a workspace is forgotten; its free shares have refilled by then
_log_limit = ThrottledLog.to_log("warning")
_log_failure = ThrottledLog.to_log("error")


class SwitchableStrategy(ResilienceStrategy, Strategy, Protocol):
    """A strategy that a switchover can start and stop."""


STRATEGIES: Mapping[Pattern, Callable[[ResilienceDependencies, ResilienceScope], SwitchableStrategy]] = {
    Pattern.CENTRALIZED: CentralizedStrategy,
    Pattern.HYBRID: HybridStrategy,
    Pattern.DISTRIBUTED: DistributedStrategy,
}


class ActiveWorkspace:
    """A workspace with recent calls, and the resilience strategy that this process runs for it.

    `strategy` is the one in use. It is a `StoreDecision` until the desired strategy is ready. `idle_checks` counts the
    consecutive checks that found no calls.
    """

    __slots__ = ("_interim", "_newest", "has_calls", "idle_checks", "name", "scope", "strategy", "task")

    def __init__(self, name: str) -> None:
        self.name = name
        self.scope = ResilienceScope(name, LocalStrategy())
        self.strategy: ResilienceStrategy = self.scope.local
        self._interim: ResilienceStrategy = self.scope.local  # used while `_newest` is not ready
        self.has_calls = True
        self.idle_checks = 0
        self.task: asyncio.Task[None] | None = None
        self._newest: ResilienceStrategy = self.scope.local  # the strategy that was created last

    def start(
        self,
        dependencies: ResilienceDependencies,
        components: ComponentStore,
        resume_switchover: Callable[[str, str], Awaitable[object]],
    ) -> None:
        """Run the strategy that the store names, until `task` is cancelled.

        `resume_switchover` receives a workspace and a component, and finishes a switchover whose coordinator is gone.
        """
        self.strategy = self._interim = StoreDecision(dependencies, self.name, self.scope.local)
        reconciler = Reconciler(
            components,
            self.name,
            COMPONENT,
            dependencies.process,
            {pattern.value: partial(self._make, dependencies, pattern) for pattern in STRATEGIES},
            on_ready=self._set_ready,
            resume_switchover=resume_switchover,
        )
        # The task outlives the request that starts it, so it must not inherit that request's context variables.
        self.task = asyncio.create_task(reconciler.run(), name=f"resilience of {self.name}", context=Context())

    def _make(self, dependencies: ResilienceDependencies, pattern: Pattern, _epoch: int) -> Strategy:
        """Create a strategy for the reconciler. Calls use it only after `_set_ready`."""
        strategy = STRATEGIES[pattern](dependencies, self.scope)
        self._newest = strategy
        return strategy

    def _set_ready(self, is_ready: bool) -> None:  # noqa: FBT001 - called by the reconciler
        """Route calls to the most recently created strategy while it is ready, and otherwise directly to the store."""
        self.strategy = self._newest if is_ready else self._interim


@dataclass(slots=True)
class ResilienceService:
    """Makes the enforcer of each command, and starts a strategy for each workspace with calls.

    `has_limits` is False if the setting `limits` is off; circuits and timeouts stay in force. `was_store_silent`
    returns whether the store did not reply at some time in the last seconds. `start_workspace` starts the strategy of a
    workspace. Before `run`, and above `WORKSPACES_MAX` active workspaces, all decisions are made in the memory of this
    process.
    """

    was_store_silent: Callable[[float], bool] = lambda _: False
    has_limits: bool = True
    start_workspace: Callable[[ActiveWorkspace], object] = lambda _: None
    timeouts: Timeouts = DEFAULT_TIMEOUTS
    workspaces: dict[str, ActiveWorkspace] = field(default_factory=dict)
    enforcers: dict[str, PolicyEnforcer] = field(default_factory=dict)  # by command
    own_changes: OwnChanges = field(default_factory=OwnChanges)
    _overflow_workspace: ActiveWorkspace = field(default_factory=lambda: ActiveWorkspace(name=""))
    _is_running: bool = False

    def make_enforcer(
        self, name: str, policy: Policy, *, changes: bool, cache: ResultCache | None = None
    ) -> PolicyEnforcer:
        """Prepare the policy of a command."""
        if not self.has_limits:
            policy = replace(policy, rate=None)
        if breaker := policy.breaker:
            key = partial(self._name_circuit, name, breaker.key) if callable(breaker.key) else breaker.key
            probe_s = min(breaker.probe_s, (policy.timeout_s or TIMEOUT_MAX_S) + 1)
            policy = replace(policy, breaker=replace(breaker, key=key, probe_s=probe_s))
        self.enforcers[name] = PolicyEnforcer(
            name,
            policy,
            self.find_strategy,
            changes=changes,
            was_store_silent=self.was_store_silent,
            cache=cache,
            own_changes=self.own_changes,
        )
        return self.enforcers[name]

    def _name_circuit(self, command: str, find_key: CallKey, *arguments: Any) -> str:
        """Return the circuit name that `find_key` computes for a call, with a prefix if that name is reserved."""
        # A name can come from a caller, who must not open the circuit of another command with it.
        key = find_key(*arguments)
        return f"{command} {key}" if key in self.enforcers or key == STORE else key

    def find_strategy(self, workspace: str) -> ResilienceStrategy:
        """Return a workspace's current strategy. Mark the workspace as in use, which starts its strategy if needed."""
        active = self.workspaces.get(workspace) or self._add(workspace)
        if not active.has_calls:
            active.has_calls = True
            self._start(active)
        return active.strategy

    async def run(self) -> None:
        """Run the strategy of each workspace until it had no calls for ten to twenty seconds."""
        self._is_running = True
        try:
            for active in list(self.workspaces.values()):
                self._start(active)
            while True:
                await asyncio.sleep(self.timeouts.unused_strategy_s)
                self.stop_idle()
        finally:
            self._is_running = False
            tasks = [active.task for active in self.workspaces.values() if active.task]
            for task in tasks:
                task.cancel()
            if tasks:
                await asyncio.wait(tasks)

    def stop_idle(self) -> None:
        """Stop the strategy of each workspace without calls since the last time, and forget it after a minute."""
        for active in list(self.workspaces.values()):
            active.idle_checks = 0 if active.has_calls else active.idle_checks + 1
            active.has_calls = False
            if active.task is None and active.idle_checks > CHECKS_KEPT:
                del self.workspaces[active.name]
            elif active.task and active.idle_checks and not active.task.cancelling():
                active.task.cancel()

    def _add(self, workspace: str) -> ActiveWorkspace:
        """Track a workspace and start its strategy. Above `WORKSPACES_MAX`, return one shared stand-in instead."""
        if len(self.workspaces) >= WORKSPACES_MAX:
            _log_limit(
                f"more than {WORKSPACES_MAX} workspaces are active, so the others share their rate limits",
                workspace=workspace,
            )
            return self._overflow_workspace
        active = self.workspaces[workspace] = ActiveWorkspace(workspace)
        self._start(active)
        return active

    def _start(self, active: ActiveWorkspace) -> None:
        """Start the reconciler that runs a workspace's strategy, unless it has one or the service is not running."""
        # A new reconciler must not join before the former one has left: `_on_stopped` starts it then.
        if self._is_running and active.task is None:
            self.start_workspace(active)
            if active.task:
                active.task.add_done_callback(partial(self._on_stopped, active))

    def _on_stopped(self, active: ActiveWorkspace, task: asyncio.Task[None]) -> None:
        """Log the error of a reconciler that failed, or restart it if calls arrived while it was stopping."""
        active.task = None
        error = None if task.cancelled() else task.exception()
        if error:
            active.has_calls = False
            _log_failure(
                "the resilience strategy failed, and restarts with the next call", workspace=active.name, exc_info=error
            )
        elif active.has_calls:
            self._start(active)
