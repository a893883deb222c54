"""Decorators that apply the policies of commands to async functions in any program.

Rate limits and circuits are in the memory of this process. All its threads and event loops share them, and a forked
process continues with a copy. Cached results, timeouts and `concurrency` belong to one event loop.
"""

from __future__ import annotations

import asyncio
import inspect
import os
from collections import Counter
from collections.abc import Callable, Coroutine
from dataclasses import dataclass, field, fields, replace
from functools import partial, wraps
from threading import Lock
from time import monotonic, perf_counter_ns
from typing import TYPE_CHECKING, Any, Protocol, TypeVar, cast
from weakref import WeakKeyDictionary

from claudebench.core.resilience.circuit import CircuitState
from claudebench.core.resilience.enforcement import PolicyEnforcer
from claudebench.core.resilience.local import LocalStrategy
from claudebench.core.resilience.policy import UNLIMITED, Breaker, Cache, CallKey, Policy, PolicyCall, RateLimit
from claudebench.core.telemetry.histogram import Histogram

if TYPE_CHECKING:
    from collections.abc import Awaitable

    from claudebench.core.resilience.circuit import CallResult, Permit
    from claudebench.core.resilience.strategy import Demand

AsyncFunction = Callable[..., Coroutine[Any, Any, Any]]
F = TypeVar("F", bound=AsyncFunction)

_lock = Lock()
os.register_at_fork(before=_lock.acquire, after_in_parent=_lock.release, after_in_child=_lock.release)


class ThreadSafeStrategy(LocalStrategy):
    """Rate limits and circuits that all threads of this process share."""

    def decide(self, demand: Demand) -> Permit:
        with _lock:
            return super().decide(demand)

    def report(self, permit: Permit, result: CallResult) -> None:
        with _lock:
            super().report(permit, result)


class ProcessState:
    """What the functions of this process share. `claudebench.testing` replaces it."""

    def __init__(
        self, clock: Callable[[], float] = monotonic, sleep: Callable[[float], Awaitable[None]] = asyncio.sleep
    ) -> None:
        self.clock = clock
        self.sleep = sleep
        self.strategy = ThreadSafeStrategy(clock)
        self.loops: dict[asyncio.AbstractEventLoop, WeakKeyDictionary[FunctionResilience, PolicyEnforcer]] = {}

    def find_enforcer(self, function: FunctionResilience) -> PolicyEnforcer:
        """Return a function's enforcer for the running event loop. Create it on first use, and forget closed loops."""
        loop = asyncio.get_running_loop()
        enforcers = self.loops.get(loop)
        if enforcers is None:
            enforcers = WeakKeyDictionary()
            with _lock:
                open_loops = {
                    other_loop: other_enforcers
                    for other_loop, other_enforcers in self.loops.items()
                    if not other_loop.is_closed()
                }
                self.loops = {**open_loops, loop: enforcers}
        enforcer = enforcers.get(function)
        if enforcer is None:
            enforcer = enforcers[function] = function.make_enforcer(self)
        return enforcer

    def expire_calls(self) -> None:
        """Cancel the calls whose time is over, after a test has changed the time."""
        for enforcers in self.loops.values():
            for enforcer in enforcers.values():
                if enforcer.deadline:
                    enforcer.deadline.expire()


process_state = ProcessState()


@dataclass(slots=True)
class Measurements:
    """The calls of one function in this process.

    `durations` includes refused calls and the delays between retries. `errors` counts exceptions by class name.
    """

    durations: Histogram = field(default_factory=Histogram)
    errors: Counter[str] = field(default_factory=Counter)


class FunctionResilience:
    """The policy of one function, its measurements and the state of its circuit."""

    def __init__(self, function: AsyncFunction, policy: Policy) -> None:
        self.name = f"{function.__module__}.{function.__qualname__}"
        self.function = function
        self.policy = policy
        self.measurements = Measurements()
        self.wrapper: object = None  # the function that the decorator returned

    def circuit(self, *args: Any, **kwargs: Any) -> CircuitState:
        """Return the state of the circuit. Pass the arguments of a call if the key of the circuit is a function."""
        circuits = process_state.strategy.circuits
        now_s = process_state.clock()
        circuit = circuits.known.get(self.demand(*args, **kwargs).circuit)
        if circuit is None:
            return CircuitState.CLOSED
        is_over = circuit.state is CircuitState.OPEN and not circuit.left_s(now_s)
        return CircuitState.HALF_OPEN if is_over else circuit.state

    def demand(self, *args: Any, **kwargs: Any) -> Demand:
        """Return the rate limits and the circuit that a call with these arguments needs."""
        return self.make_enforcer(process_state).demands.find(self._describe(args, kwargs))

    def make_enforcer(self, state: ProcessState) -> PolicyEnforcer:
        """Prepare the policy for one event loop."""
        return PolicyEnforcer(
            self.name,
            _with_call_keys(self.policy),
            lambda _: state.strategy,
            changes=self.policy.cache is None,
            clock=state.clock,
            sleep=state.sleep,
        )

    async def run(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> Any:
        """Call the function under its policy."""
        started_ns = perf_counter_ns()
        try:
            call = self._describe(args, kwargs)
            return await process_state.find_enforcer(self).run(call, partial(self.function, *args, **kwargs))
        except BaseException as error:
            with _lock:
                self.measurements.errors[type(error).__name__] += 1
            raise
        finally:
            with _lock:
                self.measurements.durations.record((perf_counter_ns() - started_ns) // 1000)

    def _describe(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> PolicyCall:
        """Wrap a call's arguments for the enforcer. A plain function has no workspace, caller or role."""
        cache_key = (args, *sorted(kwargs.items())) if self.policy.cache else None
        return PolicyCall("", "", "", (args, kwargs), cache_key=cache_key)


class Decorator(Protocol):
    """Adds a policy to an async function, and keeps its signature."""

    def __call__(self, function: F, /) -> F:
        """Decorate a function."""


def resilient(policy: Policy) -> Decorator:
    """Apply a policy to an async function, as a server does for its commands.

    Decorators directly above each other are one policy, whose order is always the same: concurrency, rate limits,
    circuit breaker, cache, timeout, retries, function. Each part can be declared once; rate limits add up.

    The keys `caller` and `command` of a rate limit both mean that all calls of the function are counted together. If a
    key is a function, it receives the arguments of the call. `resilience_of` returns the state of the circuit, and
    measurements.

    A call can raise these errors, besides the function's own:
        RateLimited: a rate limit is used up, or too many calls are running; retry after `data["retryAfterMs"]`.
        Unavailable: the circuit is open; retry after `data["retryAfterMs"]`.
        TimedOut: the function took too long and was cancelled.

    Raises:
        TypeError: the function is not async, or a part of the policy is declared twice.
    """
    if not isinstance(policy, Policy):
        raise TypeError("resilient needs a policy; write @resilient(Policy())")

    def decorate(function: F) -> F:
        """Wrap a function so that its calls obey the policy. Stacked decorators merge into one wrapper."""
        if not inspect.iscoroutinefunction(function):
            raise TypeError(
                f"{function!r} is not an async function; put the decorator directly above `async def`, and run "
                "blocking code in it with `asyncio.to_thread`"
            )
        resilience = _extend(function, policy)

        @wraps(resilience.function)
        async def call(*args: Any, **kwargs: Any) -> Any:
            return await resilience.run(args, kwargs)

        resilience.wrapper = call
        call.resilience = resilience  # type: ignore[attr-defined]
        return cast("F", call)

    return decorate


def rate_limited(calls: int, *, per_s: float = 1.0, burst: int = 0, key: str | CallKey = "command") -> Decorator:
    """Refuse calls above a rate; see `RateLimit` and `resilient`."""
    return resilient(replace(UNLIMITED, rate=RateLimit(calls, per_s=per_s, burst=burst, key=key)))


def circuit_breaker(
    *,
    failures: int = 10,
    open_s: float = 30.0,
    probes: int = 3,
    key: str | CallKey = "",
    depends_on: tuple[str, ...] = (),
) -> Decorator:
    """Refuse calls for a while after repeated failures; see `Breaker` and `resilient`."""
    breaker = Breaker(failures=failures, open_s=open_s, probes=probes, key=key, depends_on=depends_on)
    return resilient(replace(UNLIMITED, breaker=breaker))


def timeout(timeout_s: float) -> Decorator:
    """Cancel calls that take longer, at most 600 seconds; see `resilient`."""
    return resilient(replace(UNLIMITED, timeout_s=timeout_s))


def cached(*, ttl_s: float, stale_s: float = 0.0) -> Decorator:
    """Reuse results for calls with equal arguments, which must be hashable; see `Cache` and `resilient`.

    All callers receive the same object, so do not change it. While the circuit is open, the last result is returned
    for up to `stale_s` seconds.
    """
    return resilient(replace(UNLIMITED, cache=Cache(ttl_s, stale_s=stale_s)))


def measured(function: F) -> F:
    """Measure the calls of a function without limiting them. All other decorators of this module measure, too."""
    return resilient(UNLIMITED)(function)


def resilience_of(function: AsyncFunction) -> FunctionResilience:
    """Return the policy, the measurements and the circuit of a decorated function.

    Raises:
        TypeError: the function has no decorator of this module.
    """
    resilience = getattr(function, "resilience", None)
    if not isinstance(resilience, FunctionResilience):
        raise TypeError(f"{function!r} has no policy; decorate it, for example with @measured")
    return resilience


def _extend(function: AsyncFunction, policy: Policy) -> FunctionResilience:
    """Merge the policy with the policy of the decorator directly below, if there is one."""
    inner = getattr(function, "resilience", None)
    if not isinstance(inner, FunctionResilience) or inner.wrapper is not function:
        return FunctionResilience(function, policy)
    rates = inner.policy.rates + policy.rates
    parts: dict[str, Any] = {"rate": rates or None}
    for name in {policy_field.name for policy_field in fields(Policy)} - {"rate"}:
        declared = [part for part in (getattr(inner.policy, name), getattr(policy, name)) if part is not None]
        if len(declared) > 1:
            raise TypeError(f"{inner.name} has two decorators that set {name}; remove one of them")
        parts[name] = declared[0] if declared else None
    return FunctionResilience(inner.function, Policy(**parts))


def _with_call_keys(policy: Policy) -> Policy:
    """Return the policy with keys that receive the arguments of a call as a tuple and a dictionary."""

    def adapt(key: str | CallKey) -> str | CallKey:
        return key if isinstance(key, str) else lambda args, kwargs: key(*args, **kwargs)

    rates = tuple(replace(rate, key=adapt(rate.key)) for rate in policy.rates)
    breaker = replace(policy.breaker, key=adapt(policy.breaker.key)) if policy.breaker else None
    return replace(policy, rate=rates, breaker=breaker)
