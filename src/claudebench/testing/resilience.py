"""Control the time, the circuits and the rate limits of decorated functions in tests.

These helpers apply to functions of this process, not to the commands of a server under test.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any, Self

from claudebench.core.resilience import decorators
from claudebench.core.resilience.decorators import ProcessState, resilience_of

if TYPE_CHECKING:
    from claudebench.core.resilience.decorators import AsyncFunction
    from claudebench.core.resilience.strategy import Demand


class ManualClock:
    """Controls the time of all decorated functions inside `with ManualClock() as clock:`.

    The functions start without failures, used-up limits and cached results. Time passes only when the test calls
    `advance`, and a retry does not wait. At the end, the functions continue from their former state.
    """

    def __init__(self) -> None:
        """Create a clock at 0 seconds."""
        self.now_s = 0.0
        self._state = ProcessState(lambda: self.now_s, self._skip)
        self._previous_state: ProcessState | None = None

    def __enter__(self) -> Self:
        self._previous_state = decorators.process_state
        decorators.process_state = self._state
        return self

    def __exit__(self, *_: object) -> None:
        assert self._previous_state
        decorators.process_state = self._previous_state

    def advance(self, seconds: float) -> None:
        """Let time pass. Running calls whose time is over are cancelled.

        A circuit that opens after failures stays open for up to 10 % longer than `open_s`.
        """
        self.now_s += seconds
        self._state.expire_calls()

    @staticmethod
    async def _skip(_: float) -> None:
        await asyncio.sleep(0)


def trip_circuit(function: AsyncFunction, *args: Any, **kwargs: Any) -> None:
    """Open the circuit of a decorated function for `open_s` seconds.

    If the key of the circuit is a function, pass the arguments of a call.

    Raises:
        ValueError: the function has no circuit breaker.
    """
    demand = _find_circuit(function, args, kwargs)
    assert demand.breaker
    decorators.process_state.strategy.circuits.open(
        demand.circuit, demand.breaker.open_s, decorators.process_state.clock()
    )


def reset_circuit(function: AsyncFunction, *args: Any, **kwargs: Any) -> None:
    """Close the circuit of a decorated function. The arguments are the same as for `trip_circuit`.

    Raises:
        ValueError: the function has no circuit breaker.
    """
    decorators.process_state.strategy.circuits.close(_find_circuit(function, args, kwargs).circuit)


def exhaust_limit(function: AsyncFunction, *args: Any, **kwargs: Any) -> None:
    """Use up the rate limits of a decorated function, so that the next call is refused.

    If the key of a limit is a function, pass the arguments of a call.

    Raises:
        ValueError: the function has no rate limit.
    """
    quotas = resilience_of(function).demand(*args, **kwargs).quotas
    if not quotas:
        raise ValueError(f"{resilience_of(function).name} has no rate limit")
    for name, interval_s, burst in quotas:
        decorators.process_state.strategy.limiter.full_at_s[name] = (
            decorators.process_state.clock() + interval_s * burst
        )


def _find_circuit(function: AsyncFunction, args: tuple[Any, ...], kwargs: dict[str, Any]) -> Demand:
    demand = resilience_of(function).demand(*args, **kwargs)
    if demand.breaker is None:
        raise ValueError(f"{resilience_of(function).name} has no circuit breaker")
    return demand
