"""The resilience policy of a command: rate limit, concurrency, circuit breaker, timeout, cache and retries.

A policy is data. `enforcement.py` applies it, always in the same order. A policy can refuse a call or return a known
result, but it never makes up a result.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable
from dataclasses import dataclass
from types import NoneType
from typing import Any

TIMEOUT_MAX_S = 600.0
RATES_MAX = 8
INTEGER = (int,)
NUMBER = (int, float)
UNITS_S = {"h": 3600, "m": 60, "s": 1}
CallKey = Callable[..., str]
"""A function that receives the arguments of a call and returns its key. For a command, they are request and context."""


def _check_types(part: object, **types: tuple[type, ...]) -> None:
    """Refuse a field of another type when a policy is declared, not at the first call.

    `types` maps each field name of `part` to its allowed types.
    """
    for name, expected in types.items():
        value = getattr(part, name)
        if not isinstance(value, expected):
            names = " or ".join(allowed.__name__ for allowed in expected)
            raise TypeError(f"{name} of a {type(part).__name__} must be {names}, not {value!r}")


@dataclass(frozen=True, slots=True)
class RateLimit:
    """At most `calls` per `per_s` seconds on average, and at most `burst` at once.

    Args:
        calls: the number of calls.
        per_s: the period in seconds.
        burst: how many calls can come at once after a pause. Default: `calls`.
        key: which calls are counted together. `caller`: calls by one caller of the command. `command`: calls by all its
            callers. `server`: calls by all its callers on one server. Any other text, such as `workspace`: calls to all
            commands that have an equal limit with this text. A function receives the arguments of the call, and calls
            of the command for which it returns the same text are counted together.
    """

    calls: int = 100
    per_s: float = 1.0
    burst: int = 0
    key: str | CallKey = "caller"

    def __post_init__(self) -> None:
        _check_types(self, calls=INTEGER, per_s=NUMBER, burst=INTEGER)
        if self.calls < 1 or self.per_s <= 0 or self.burst < 0:
            raise ValueError(f"calls and per_s of a rate limit must be positive, and burst 0 or more: {self}")
        object.__setattr__(self, "burst", self.burst or self.calls)

    @property
    def rate(self) -> str:
        """The rate as a text, such as `100/m` or `5/10s`."""
        whole_units = (unit for unit, unit_s in UNITS_S.items() if self.per_s % unit_s == 0)
        unit = next(whole_units, "s")  # the largest one
        count = self.per_s / UNITS_S[unit]
        period = unit if count == 1 else f"{count:g}{unit}"
        return f"{self.calls}/{period}"

    @property
    def interval_s(self) -> float:
        """The time after which one more call is allowed."""
        return self.per_s / self.calls


@dataclass(frozen=True, slots=True)
class Breaker:
    """A circuit breaker. It opens after `failures` consecutive failures and then refuses all calls.

    After `open_s` seconds it is half-open: it admits `probes` calls, closes if they succeed, and opens again for a
    longer time if one fails. Only timeouts and infrastructure errors are failures.

    Args:
        failures: consecutive failures that open the circuit.
        open_s: how long it stays open the first time, in seconds. The time doubles up to ten times `open_s`.
        probes: successful calls that close the circuit.
        key: the name of the circuit, which several commands can share. Default: the name of the command. A function
            returns the name for each call.
        depends_on: names of other circuits. While one of them is open, calls are refused. For commands of a server,
            `store` is the connection to the store, which is open after half a second without a reply.
        probe_s: if a probe has not ended after this time, another call can take its place. For commands of a server,
            it is at most a second more than the timeout.
    """

    failures: int = 10
    open_s: float = 30.0
    probes: int = 3
    key: str | CallKey = ""
    depends_on: tuple[str, ...] = ()
    probe_s: float = 60.0

    def __post_init__(self) -> None:
        _check_types(self, failures=INTEGER, open_s=NUMBER, probes=INTEGER, depends_on=(tuple,), probe_s=NUMBER)
        if self.failures < 1 or self.open_s <= 0 or self.probes < 1 or self.probe_s <= 0:
            raise ValueError(f"failures, open_s, probes and probe_s of a breaker must be positive: {self}")


@dataclass(frozen=True, slots=True)
class Cache:
    """Reuse the result of a query. Equal calls that run at the same time share one result. Errors are not reused.

    Args:
        ttl_s: how long a result can be reused, in seconds.
        events: types of events that make results outdated, such as `task.*`.
        stale_s: while the circuit is open, a result up to this age is returned, marked as degraded; 0 for never.
        per_caller: False if the result does not depend on the caller. Workspace and role always separate results.
    """

    ttl_s: float
    events: tuple[str, ...] = ()
    stale_s: float = 0.0
    per_caller: bool = True

    def __post_init__(self) -> None:
        _check_types(self, ttl_s=NUMBER, stale_s=NUMBER, events=(tuple,))
        if not 0 < self.ttl_s <= TIMEOUT_MAX_S or self.stale_s < 0:
            raise ValueError(f"ttl_s must be above 0 and at most {TIMEOUT_MAX_S:g}, and stale_s 0 or more: {self}")


@dataclass(frozen=True, slots=True)
class Retry:
    """Repeat a call after an infrastructure error, at most `attempts` times in all, within the timeout.

    The delays are random, up to `first_s` seconds after the first failure, doubled with each further one.
    """

    attempts: int = 3
    first_s: float = 0.05

    def __post_init__(self) -> None:
        _check_types(self, attempts=INTEGER, first_s=NUMBER)
        if self.attempts < 1 or self.first_s <= 0:
            raise ValueError(f"attempts and first_s must be positive: {self}")


DEFAULT_RATE = RateLimit(20_000, per_s=1.0, burst=100_000)  # about what one store can do
COSTLY_RATE = RateLimit(100, per_s=1.0, burst=1_000)


@dataclass(frozen=True, slots=True)
class Policy:
    """The limits that apply to each call of a command. None removes a limit.

    Args:
        rate: one rate limit, or up to 8.
        concurrency: how many calls can run at the same time on each server.
        breaker: the circuit breaker.
        timeout_s: after this time the call is cancelled; at most 600 seconds.
        cache: reuse of results, for queries only.
        retry: repetition of failed calls, for queries and idempotent commands only.
    """

    rate: RateLimit | tuple[RateLimit, ...] | None = DEFAULT_RATE
    concurrency: int | None = None
    breaker: Breaker | None = Breaker()
    timeout_s: float | None = 5.0
    cache: Cache | None = None
    retry: Retry | None = None

    def __post_init__(self) -> None:
        _check_types(
            self,
            rate=(RateLimit, tuple, NoneType),
            concurrency=(int, NoneType),
            breaker=(Breaker, NoneType),
            timeout_s=(*NUMBER, NoneType),
            cache=(Cache, NoneType),
            retry=(Retry, NoneType),
        )
        if self.timeout_s is not None and not 0 < self.timeout_s <= TIMEOUT_MAX_S:
            raise ValueError(f"timeout_s must be above 0 and at most {TIMEOUT_MAX_S:g}: {self}")
        if len(self.rates) > RATES_MAX:
            raise ValueError(f"a policy has at most {RATES_MAX} rate limits: {self}")
        if self.concurrency is not None and self.concurrency < 1:
            raise ValueError(f"concurrency must be positive: {self}")

    @property
    def rates(self) -> tuple[RateLimit, ...]:
        """All rate limits."""
        if isinstance(self.rate, tuple):
            return self.rate
        return (self.rate,) if self.rate else ()


UNLIMITED = Policy(rate=None, breaker=None, timeout_s=None)
"""For commands whose refusal would do harm: a refused hook stops an agent, a refused renewal loses its task, and an
operator who resets a circuit must not need one."""
WAITING = Policy(timeout_s=70.0)
"""For queries that can wait up to a minute for something to happen."""
COSTLY = Policy(rate=COSTLY_RATE)
"""For commands that can cost as much as hundreds of others, such as searches and long lists."""
COSTLY_WAITING = Policy(rate=COSTLY_RATE, timeout_s=WAITING.timeout_s)
LONG = Policy(rate=COSTLY_RATE, timeout_s=TIMEOUT_MAX_S)
"""For commands that read or write much data."""


class PolicyCall:
    """One call of a command or function.

    `is_limited` is False for calls inside the server, which no rate limit counts. Calls with equal `cache_key` can
    share a result; a call without one does not use the cache.
    """

    __slots__ = ("age_ms", "arguments", "cache_key", "caller", "is_limited", "is_reused", "role", "workspace")

    def __init__(
        self,
        workspace: str,
        caller: str,
        role: str,
        arguments: tuple[Any, ...],
        *,
        is_limited: bool = True,
        cache_key: Hashable = None,
    ) -> None:
        self.workspace = workspace
        self.caller = caller
        self.role = role
        self.arguments = arguments
        self.is_limited = is_limited
        self.cache_key = cache_key
        self.is_reused = False  # whether the result is shared with another call
        self.age_ms = 0  # the age of a degraded result, else 0
