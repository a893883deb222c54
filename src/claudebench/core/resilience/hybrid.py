"""The hybrid strategy: each server admits a small part of each quota by itself, and leases the rest from the store.

Most callers never need more than the server's own part, called the free share. For busier callers, the server leases
calls in advance. ADR 0053 proves by how much all servers together can exceed a limit. If a limit is small or refills
slowly, nothing is leased and the store counts each call.
"""

from __future__ import annotations

import asyncio
from functools import partial
from time import perf_counter_ns
from typing import TYPE_CHECKING, ClassVar

from claudebench.core.patterns.label import Pattern
from claudebench.core.resilience.deadline import CallDeadline
from claudebench.core.resilience.leased_quota import LeasedQuota, can_be_leased
from claudebench.core.resilience.local import rate_limited
from claudebench.core.resilience.shared_circuits import SharedCircuits
from claudebench.core.resilience.store_decision import StoreDecision, encode_demand
from claudebench.core.resilience.strategy import Demand
from claudebench.core.store.script import LuaScript
from claudebench.core.telemetry.waits import record_wait
from claudebench.errors import ClaudeBenchError

if TYPE_CHECKING:
    from claudebench.core.resilience.circuit import CallResult, Circuits, Permit
    from claudebench.core.resilience.scope import ResilienceDependencies, ResilienceScope
    from claudebench.core.resilience.strategy import Quota

LEASE = LuaScript(__package__, "limit_lease")
SCRIPTS = (LEASE,)
REPLY_WITHIN_S = 0.5  # if the store does not reply for so long, the memory of this process decides
QUOTAS_MIN = 2_000  # below this number, unused quotas are not forgotten
QUOTAS_MAX = 10_000


class HybridStrategy:
    """Decides about the calls of one workspace; see `ResilienceStrategy`."""

    pattern: ClassVar[Pattern] = Pattern.HYBRID

    def __init__(self, dependencies: ResilienceDependencies, scope: ResilienceScope) -> None:
        self._dependencies = dependencies
        self._connection = dependencies.connection
        self._scope = scope
        self._clock = scope.local.clock
        self._circuits = SharedCircuits(dependencies, scope)
        self._deadline = CallDeadline(REPLY_WITHIN_S, TimeoutError, self._connection.running_clock.now_s)
        self._store = StoreDecision(dependencies, scope.workspace, scope.local)
        self.quotas = scope.quotas
        self._forget_at_size = max(QUOTAS_MIN, 2 * len(self.quotas))

    @property
    def circuits(self) -> Circuits:
        """The circuits as this process knows them."""
        return self._circuits.copy

    async def start(self) -> None:
        """Load the circuits."""
        await self._circuits.start()

    async def verify(self) -> None:
        """Do nothing: `start` has used the store."""

    async def drain(self) -> None:
        """Do nothing: new calls use another strategy."""

    async def stop(self) -> None:
        """Stop following the circuits, and wait for requests to the store."""
        self._circuits.stop()
        if requests := [leased.request for leased in self.quotas.values() if leased.request]:
            await asyncio.wait(requests)

    async def admit(self, demand: Demand) -> Permit:
        """Admit a call; see `ResilienceStrategy`."""
        quotas = demand.quotas
        now_s = self._clock()
        single = self.quotas.get(quotas[0]) if len(quotas) == 1 else None
        is_counted = single is not None and (single.take_free(now_s) or single.take_spare())  # nearly all calls
        if quotas and not is_counted:
            if single or all(map(can_be_leased, quotas)):
                leased = [self.quotas.get(quota) or self._add(quota, now_s) for quota in quotas]
                if not self._take(leased, now_s):
                    await self._lease_and_take(leased)
            else:
                await self._store.decide(demand, encode_demand(Demand(quotas, circuit="", breaker=None)))
        return self._circuits.find_permit(demand) or await self._circuits.admit(demand)

    def report(self, permit: Permit, result: CallResult) -> None:
        """Report how a call ended; see `ResilienceStrategy`."""
        self._circuits.report(permit, result)

    def _take(self, quotas: list[LeasedQuota], now_s: float) -> bool:
        """Take one call of each quota. Take nothing and return False if one of them has no calls on this server."""
        for leased in quotas:
            if not leased.has_call(now_s):
                return False
        for leased in quotas:
            should_lease_more = leased.take(now_s)
            if should_lease_more and self._connection.is_up:
                self._request(leased)
        return True

    async def _lease_and_take(self, quotas: list[LeasedQuota]) -> None:
        """Take one call of each quota, leasing more as needed. If the store does not reply, count in memory.

        Raises:
            RateLimited: a quota is used up.
        """
        while True:
            now_s = self._clock()
            if self._take(quotas, now_s):
                return
            missing = next(leased for leased in quotas if not leased.has_call(now_s))
            if wait_s := missing.wait_s(now_s):
                raise rate_limited(missing.quota.name, wait_s)
            if not await self._wait_for_lease(missing):
                local = self._scope.local
                local.limiter.take([leased.quota for leased in quotas], local.clock())
                return

    async def _wait_for_lease(self, leased: LeasedQuota) -> bool:
        """Wait until further calls are leased or refused; return False if the store does not reply."""
        if self._connection.is_silent(REPLY_WITHIN_S):
            return False
        waiter: asyncio.Future[bool] = asyncio.get_running_loop().create_future()
        leased.waiters.append(waiter)
        if leased.request is None:
            self._request(leased)
        began_ns = perf_counter_ns()
        is_leased = await waiter
        record_wait("rate limit", began_ns)
        return is_leased

    def _request(self, leased: LeasedQuota) -> None:
        """Start leasing more calls of a quota from the store, in the background."""
        # The task starts after all calls of this turn of the event loop, so that it knows how many are waiting.
        leased.request = asyncio.create_task(self._lease(leased), name="lease calls")

    async def _lease(self, leased: LeasedQuota) -> None:
        """Lease calls from the store until no caller is waiting for this quota."""
        quota = leased.quota
        limit = (quota.name, f"{quota.interval_s * 1000:.6f}", quota.burst)
        try:
            while True:
                arguments = (self._dependencies.given_ms(), *limit, *leased.wanted())
                run = partial(self._connection.run, LEASE, self._scope.workspace, *arguments)
                calls, wait_ms = await self._deadline.run(run)
                leased.add(calls, wait_ms / 1000, self._clock())
                await asyncio.sleep(0)  # until the calls that were waiting have taken theirs
                if not leased.waiters:
                    return
        except (ClaudeBenchError, TimeoutError):
            return  # the store does not reply
        finally:
            leased.wake(len(leased.waiters), is_leased=False)
            leased.request = None

    def _add(self, quota: Quota, now_s: float) -> LeasedQuota:
        """Start tracking a quota. If there are many, first forget the unused ones."""
        if len(self.quotas) >= self._forget_at_size:
            self._forget(now_s)
        leased = self.quotas[quota] = LeasedQuota(quota)
        return leased

    def _forget(self, now_s: float) -> None:
        """Forget unused quotas, and keep at most half of `QUOTAS_MAX`: those that were used most."""
        used = [leased for leased in self.quotas.values() if leased.is_used(now_s)]
        used.sort(key=lambda leased: leased.full_at_s)
        self.quotas.clear()
        self.quotas.update({leased.quota: leased for leased in used[-QUOTAS_MAX // 2 :]})
        self._forget_at_size = max(QUOTAS_MIN, 2 * len(self.quotas))
