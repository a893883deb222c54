"""Rate limits and circuits in the memory of this process.

A rate limit is a token bucket for each key, stored as the time at which it is full again (GCRA).

A demand lists the rate limits and the circuit that a call must pass. A permit represents an admitted call.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from math import ceil
from time import monotonic
from typing import TYPE_CHECKING

from claudebench.base.retry import format_wait
from claudebench.core.resilience.circuit import CallResult, Circuits, Permit
from claudebench.errors import RateLimited

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from claudebench.core.resilience.strategy import Demand, Quota

KEYS_MAX = 100_000
TOLERANCE_S = 1e-9  # for floating-point rounding


@dataclass(slots=True)
class RateLimiter:
    """Counts calls by quota. Above `KEYS_MAX` keys, those that used their quota least are forgotten."""

    full_at_s: dict[str, float] = field(default_factory=dict)

    def take(self, quotas: Sequence[Quota], now_s: float) -> None:
        """Use one call of each quota.

        Raises:
            RateLimited: a quota is used up. Nothing was taken.
        """
        # Each call delays the time at which a bucket is full again by one interval. A call is refused if that time
        # would be more than `burst` intervals away. All quotas are checked before any is changed.
        new_full_at_s: list[float] = []
        for name, interval_s, burst in quotas:
            full_at_s = max(self.full_at_s.get(name, now_s), now_s) + interval_s
            wait_s = full_at_s - now_s - burst * interval_s
            if wait_s > TOLERANCE_S:
                raise rate_limited(name, wait_s)
            new_full_at_s.append(full_at_s)
        for quota, full_at_s in zip(quotas, new_full_at_s, strict=True):
            self.full_at_s[quota.name] = full_at_s
        if len(self.full_at_s) > KEYS_MAX:
            self._forget(now_s)

    def _forget(self, now_s: float) -> None:
        """Forget the full buckets, and keep at most half of `KEYS_MAX`: those that take longest to refill."""
        used = sorted(((at_s, name) for name, at_s in self.full_at_s.items() if at_s > now_s), reverse=True)
        self.full_at_s = {name: at_s for at_s, name in used[: KEYS_MAX // 2]}


def rate_limited(name: str, wait_s: float) -> RateLimited:
    """Return the error for a used-up quota."""
    after_ms = max(1, ceil(round(wait_s * 1000, 3)))
    message = f"too many calls of {name}; retry after {format_wait(after_ms / 1000)}"
    return RateLimited(message, retryAfterMs=after_ms, reason="rate", limit=name)


@dataclass(slots=True)
class LocalStrategy:
    """The strategy that keeps limits and circuits in this process only. `clock` returns seconds; tests replace it."""

    clock: Callable[[], float] = monotonic
    limiter: RateLimiter = field(default_factory=RateLimiter)
    circuits: Circuits = field(default_factory=Circuits)

    async def admit(self, demand: Demand) -> Permit:
        """Admit a call; see `ResilienceStrategy`."""
        return self.decide(demand)

    def decide(self, demand: Demand) -> Permit:
        """Admit a call without waiting; the same as `admit`."""
        now_s = self.clock()
        if demand.quotas:
            self.limiter.take(demand.quotas, now_s)
        return self.circuits.admit(demand.circuit, demand.breaker, now_s) if demand.breaker else NO_CIRCUIT

    def report(self, permit: Permit, result: CallResult) -> None:
        """Report how a call ended; see `ResilienceStrategy`."""
        if permit.breaker:
            self.circuits.report(permit, result, self.clock())


NO_CIRCUIT = Permit(circuit="", breaker=None)
