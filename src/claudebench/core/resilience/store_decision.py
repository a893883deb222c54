"""Checks the rate limits and the circuit of a call in the store, by a separate call of the script `admit`.

Each server uses this script until the strategy of a workspace is ready: on first use, after a pause and during a
switchover. All strategies count calls in the same token buckets, and failures in the same circuits, so both apply
without a gap. A command that is called only once a minute may never meet a ready strategy.

A demand lists the rate limits and the circuit that a call must pass. A permit represents an admitted call.
"""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

import msgspec

from claudebench.core.resilience.circuit import CallResult, Permit, circuit_open
from claudebench.core.resilience.circuit_store import Admission, CircuitStore
from claudebench.core.resilience.deadline import CallDeadline
from claudebench.core.resilience.local import rate_limited
from claudebench.core.store.script import LuaScript
from claudebench.errors import ClaudeBenchError, RateLimited, Unavailable

if TYPE_CHECKING:
    from claudebench.core.resilience.circuit import Circuits
    from claudebench.core.resilience.local import LocalStrategy
    from claudebench.core.resilience.scope import ResilienceDependencies
    from claudebench.core.resilience.strategy import Demand

ADMIT = LuaScript(__package__, "admit")
SCRIPTS = (ADMIT,)
_encode = msgspec.msgpack.Encoder().encode


class CircuitCounts(NamedTuple):
    """The number of the last change of any circuit, and the consecutive failures of an admitted call's circuit."""

    changes: int
    failures: int


class StoreDecision:
    """Decides about the calls of one workspace; see `ResilienceStrategy`."""

    def __init__(self, dependencies: ResilienceDependencies, workspace: str, local: LocalStrategy) -> None:
        self._dependencies = dependencies
        self._workspace = workspace
        self._local = local
        self._circuit_store = CircuitStore(dependencies.connection, dependencies.given_ms)
        self._deadline = CallDeadline(
            dependencies.timeouts.admission_s, TimeoutError, dependencies.connection.running_clock.now_s
        )

    @property
    def circuits(self) -> Circuits:
        """The circuits as this process knows them."""
        return self._local.circuits

    async def admit(self, demand: Demand) -> Permit:
        """Admit a call; see `ResilienceStrategy`."""
        try:
            counts = await self.decide(demand, encode_demand(demand))
        except Unavailable as refusal:
            return await self._admit_probe(demand, refusal)
        if counts is None:
            return self._local.decide(demand._replace(quotas=()))
        return Permit(demand.circuit, demand.breaker, counts.changes, follows_failure=counts.failures > 0)

    def report(self, permit: Permit, result: CallResult) -> None:
        """Report how a call ended; see `ResilienceStrategy`."""
        if permit.is_local:
            self._local.report(permit, result)
        elif permit.breaker and (result is CallResult.FAILURE or permit.probe or permit.follows_failure):
            with suppress(ClaudeBenchError):
                reply = self._circuit_store.report(self._workspace, permit, permit.breaker, result)
                reply.add_done_callback(lambda done: done.cancelled() or done.exception())  # nobody awaits it

    async def decide(self, demand: Demand, encoded: bytes) -> CircuitCounts | None:
        """Decide in the store. If it does not reply, apply the rate limits in this process's memory and return None.

        Raises:
            RateLimited: a quota is used up.
            Unavailable: the circuit is open.
        """
        if not self._dependencies.connection.is_silent(self._dependencies.timeouts.admission_s):
            run = partial(self._dependencies.connection.run, ADMIT, self._workspace, *self.arguments(encoded))
            try:
                return CircuitCounts(*await self._deadline.run(run))
            except (ClaudeBenchError, TimeoutError) as error:
                raise_refusal(demand, error)
        self._local.limiter.take(demand.quotas, self._local.clock())
        return None

    async def _admit_probe(self, demand: Demand, refusal: Unavailable) -> Permit:
        """Admit a call whose circuit is not closed as a probe. The script `admit` grants none, and refuses the call."""
        assert demand.breaker
        request = partial(self._circuit_store.admit, self._workspace, demand.circuit, demand.breaker)
        try:
            admission = Admission(*await self._deadline.run(request))
        except (ClaudeBenchError, TimeoutError):
            raise refusal from None
        if admission.wait_ms:
            raise refusal
        permit = Permit(demand.circuit, demand.breaker, admission.change, admission.probe)
        try:
            await self.decide(demand, encode_demand(demand, is_probe=True))
        except BaseException:
            self.report(permit, CallResult.IGNORED)
            raise
        return permit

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
