"""Checks the rate limits and the circuit of a call in the store, by a separate call of the script `admit`.

Each server uses this script until the strategy of a workspace is ready: on first use, after a pause and during a
switchover. All strategies count calls in the same token buckets, so a limit applies without a gap.

A demand lists the rate limits and the circuit that a call must pass. A permit represents an admitted call.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

import msgspec

from claudebench.core.resilience.circuit import circuit_open
from claudebench.core.resilience.deadline import CallDeadline
from claudebench.core.resilience.local import rate_limited
from claudebench.core.store.script import LuaScript
from claudebench.errors import ClaudeBenchError, RateLimited

if TYPE_CHECKING:
    from claudebench.core.resilience.circuit import CallResult, Circuits, Permit
    from claudebench.core.resilience.local import LocalStrategy
    from claudebench.core.resilience.scope import ResilienceDependencies
    from claudebench.core.resilience.strategy import Demand

ADMIT = LuaScript(__package__, "admit")
SCRIPTS = (ADMIT,)
_encode = msgspec.msgpack.Encoder().encode


class StoreDecision:
    """Decides about the calls of one workspace; see `ResilienceStrategy`. Failures are counted in this process."""

    def __init__(self, dependencies: ResilienceDependencies, workspace: str, local: LocalStrategy) -> None:
        self._dependencies = dependencies
        self._workspace = workspace
        self._local = local
        self._deadline = CallDeadline(
            dependencies.timeouts.admission_s, TimeoutError, dependencies.connection.running_clock.now_s
        )

    @property
    def circuits(self) -> Circuits:
        """The circuits as this process knows them."""
        return self._local.circuits

    async def admit(self, demand: Demand) -> Permit:
        """Admit a call; see `ResilienceStrategy`."""
        if demand.quotas or demand.circuit:
            await self.decide(demand, encode_demand(demand))
            demand = demand._replace(quotas=())
        return self._local.decide(demand)

    def report(self, permit: Permit, result: CallResult) -> None:
        """Report how a call ended; see `ResilienceStrategy`."""
        self._local.report(permit, result)

    async def decide(self, demand: Demand, encoded: bytes) -> None:
        """Decide in the store. If it does not reply, the rate limits in the memory of this process apply.

        Raises:
            RateLimited: a quota is used up.
            Unavailable: the circuit is open.
        """
        if self._dependencies.connection.is_silent(self._dependencies.timeouts.admission_s):
            self._local.limiter.take(demand.quotas, self._local.clock())
            return
        run = partial(self._dependencies.connection.run, ADMIT, self._workspace, *self.arguments(encoded))
        try:
            await self._deadline.run(run)
        except (ClaudeBenchError, TimeoutError) as error:
            raise_refusal(demand, error)
            self._local.limiter.take(demand.quotas, self._local.clock())

    def arguments(self, encoded: bytes) -> tuple[str, bytes]:
        """Return the arguments of the script `admit`."""
        return self._dependencies.given_ms(), encoded


def encode_demand(demand: Demand, *, is_probe: bool = False) -> bytes:
    """Return the argument `demand` of the script `admit`, without the circuit if the store has admitted a probe."""
    quotas = [(name, interval_s * 1000, burst) for name, interval_s, burst in demand.quotas]
    depends_on = demand.breaker.depends_on if demand.breaker else ()
    return _encode((quotas, "" if is_probe else demand.circuit, depends_on))


def raise_refusal(demand: Demand, error: BaseException | None) -> None:
    """If `error` is a refusal by the script `admit`, raise it as a rate limit or open circuit. Ignore other errors."""
    if isinstance(error, ClaudeBenchError) and "refused" in error.data:
        name = str(error.data["refused"])
        wait_s = int(str(error.data["retryAfterMs"])) / 1000
        if isinstance(error, RateLimited):
            raise rate_limited(name, wait_s) from None
        raise circuit_open(demand.circuit, wait_s, name) from None
