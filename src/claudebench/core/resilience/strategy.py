"""The interface of the strategies that apply rate limits and circuit breakers.

One strategy is active in each workspace:

    hybrid        `hybrid.py`       each server counts calls against a quota that it leases from the store
    distributed   `distributed.py`  the store counts each call, in the first script that the command runs
    centralized   `centralized.py`  one server counts the calls of all servers, in memory

`local.py` uses only the memory of this process. It serves the decorators, and every server that cannot reach the store.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple, Protocol

if TYPE_CHECKING:
    from claudebench.core.resilience.circuit import CallResult, Circuits, Permit
    from claudebench.core.resilience.policy import Breaker


class Quota(NamedTuple):
    """A rate limit for one key, such as one caller. `name` identifies it in the workspace."""

    name: str
    interval_s: float
    burst: int


class Demand(NamedTuple):
    """What a call needs to be admitted: one call of each quota, and a circuit that is not open ('' for none).

    `command` is the name of the command if its first script may make the decision. It is empty if the decision must be
    made before the command runs, for example because several calls share one result.
    """

    quotas: tuple[Quota, ...]
    circuit: str
    breaker: Breaker | None
    command: str = ""


class ResilienceStrategy(Protocol):
    """Applies the rate limits and circuits of one workspace."""

    @property
    def circuits(self) -> Circuits:
        """The circuits as this process knows them."""

    async def admit(self, demand: Demand) -> Permit:
        """Admit a call.

        Raises:
            RateLimited: a quota is used up; `retryAfterMs` is the time until the next call.
            Unavailable: the circuit or one that it depends on is open (`reason` is `circuit`).
        """

    def report(self, permit: Permit, result: CallResult) -> None:
        """Report how the call ended. This never waits and never fails."""
