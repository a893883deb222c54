"""The distributed strategy: the first script of a command also checks its rate limits and circuit in the store.

So the check needs no round trip of its own. Some commands run no script, run several at once, or begin with another
command. They are checked before they run, by a separate store call. The first call of each command is checked in this
way, and shows whether the next ones need it.

While the store replies, all servers together stay within each limit. While it is silent (disconnected or too slow),
each server counts calls in its own memory, so together they can exceed a limit.

Each server also has a copy of the circuits (`SharedCircuits`), and refuses the calls of open ones without the store.
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from typing import TYPE_CHECKING, ClassVar, TypeVar

from claudebench.core.patterns.label import Pattern
from claudebench.core.resilience.circuit import CallResult
from claudebench.core.resilience.shared_circuits import SharedCircuits
from claudebench.core.resilience.store_decision import (
    ADMIT,
    StoreDecision,
    encode_demand,
    raise_refusal,
)
from claudebench.core.resilience.strategy import Demand
from claudebench.core.store.script_check import SCRIPT_CHECK, ScriptCheck
from claudebench.errors import ClaudeBenchError

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from claudebench.core.resilience.circuit import Circuits, Permit
    from claudebench.core.resilience.scope import ResilienceDependencies, ResilienceScope

T = TypeVar("T")
NOTHING = encode_demand(Demand(quotas=(), circuit="", breaker=None))  # a demand that the store always admits


class DistributedStrategy:
    """The strategy `distributed` of one workspace."""

    pattern: ClassVar[Pattern] = Pattern.DISTRIBUTED

    def __init__(self, dependencies: ResilienceDependencies, scope: ResilienceScope) -> None:
        self.dependencies = dependencies
        self.scope = scope
        # By command: whether its calls begin with a script. A command is absent until one of its calls has succeeded.
        self.begins_with_script: dict[str, bool] = {}
        self._circuits = SharedCircuits(dependencies, scope)
        self.store = StoreDecision(dependencies, scope.workspace, scope.local)

    async def start(self) -> None:
        """Load the state of the circuits."""
        self.dependencies.connection.has_checks = True  # script calls now look for a `ScriptCheck` to run first
        await self._circuits.start()

    async def verify(self) -> None:
        """Run the script `admit` once."""
        await self.dependencies.connection.run(ADMIT, self.scope.workspace, *self.store.arguments(NOTHING))

    async def drain(self) -> None:
        """Return at once: all state is in the store."""

    async def stop(self) -> None:
        """Stop following the circuits."""
        self._circuits.stop()

    @property
    def circuits(self) -> Circuits:
        """The circuits as this process knows them."""
        return self._circuits.copy

    async def admit(self, demand: Demand) -> Permit:
        """Admit a call, or leave the decision to the first script of the command; see `ResilienceStrategy`."""
        if self.dependencies.connection.is_silent(self.dependencies.timeouts.admission_s):
            self.scope.local.limiter.take(demand.quotas, self.scope.local.clock())
            return await self._circuits.admit(demand)
        permit = await self._circuits.admit(demand)
        if not demand.quotas and SCRIPT_CHECK.get():
            # This call is nested in another command and has no rate limit. Its script may be the outer command's first
            # one, which must carry the outer command's check. A check for this call would replace that one.
            return permit
        begins_with_script = self.begins_with_script.get(demand.command, False)
        encoded = encode_demand(demand, is_probe=permit.probe > 0)
        if not begins_with_script:  # decide now, in a separate store call
            is_first_call = demand.command not in self.begins_with_script
            try:
                await self.store.decide(demand, encoded)
            except BaseException:
                self._circuits.report(permit, CallResult.IGNORED)
                raise
            # A demand names its command only if a script may decide. A call whose result is shared names none.
            must_decide_before_running = not demand.command
            if must_decide_before_running or not is_first_call:
                return permit
            # The command's first call is admitted. An empty check finds out whether it begins with a script.
            encoded = NOTHING
        return permit._replace(pending=ScriptDecision(self, demand, encoded))

    def report(self, permit: Permit, result: CallResult) -> None:
        """Report how the call ended; see `ResilienceStrategy`."""
        self._circuits.report(permit, result)


@dataclass(slots=True, eq=False)
class ScriptDecision:
    """A decision that the first script of a command makes; see `PendingDecision`."""

    strategy: DistributedStrategy
    demand: Demand
    encoded: bytes

    async def run(self, function: Callable[[], Awaitable[T]]) -> T:
        """Run the function of the call, and raise the refusal if the call is refused."""
        strategy = self.strategy
        command = self.demand.command
        arguments = strategy.store.arguments(self.encoded)
        check = ScriptCheck(ADMIT, strategy.scope.workspace, arguments, asyncio.current_task())
        token = SCRIPT_CHECK.set(check)
        try:
            result = await function()
        except Exception:
            await self._complete(check)
            raise
        finally:
            SCRIPT_CHECK.reset(token)
        if check.reply and not check.reply.done():
            await asyncio.wait((check.reply,), timeout=self.strategy.dependencies.timeouts.admission_s)
        await self._complete(check)
        # Once a call has not begun with a script, all later calls of the command are checked before they run.
        has_begun_with_script = check.reply is not None and check.is_sequential
        strategy.begins_with_script[command] = has_begun_with_script and strategy.begins_with_script.get(command, True)
        return result

    async def _complete(self, check: ScriptCheck) -> None:
        """Raise the refusal if the script refused the call. If the call ran no script, decide in the store now."""
        try:
            if check.reply is None and self.encoded is not NOTHING:
                await self.strategy.store.decide(self.demand, self.encoded)
            raise_refusal(self.demand, check.refusal)
        except ClaudeBenchError as refusal:
            if check.reply is None or not check.is_sequential:
                refusal.outcome = "unknown"  # the function has run, at least in part
            raise
