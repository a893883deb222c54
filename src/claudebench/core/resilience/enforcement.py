"""Applies a policy to the calls of one command or function.

Each call takes the same steps, from the outside to the inside. A step that the policy does not have is skipped.

    concurrency     refuses a call if too many are running in this process
    rate limits     refuse a caller that is too fast       } one decision of the strategy,
    circuit         refuses calls of what is broken        } which keeps the state of both
    cache           returns a known result, or the result of an equal call which is running
    timeout         cancels a call that takes too long
    retries         repeat the function after a temporary error
    function
"""

from __future__ import annotations

import asyncio
import re
import secrets
from collections import Counter
from dataclasses import dataclass, field
from functools import lru_cache, partial
from hashlib import blake2b
from time import monotonic
from typing import TYPE_CHECKING, TypeVar

from claudebench.base.retry import ExponentialBackoff
from claudebench.core.resilience.cache import ResultCache
from claudebench.core.resilience.circuit import CallResult, circuit_open
from claudebench.core.resilience.deadline import CallDeadline
from claudebench.core.resilience.strategy import Demand, Quota
from claudebench.errors import ClaudeBenchError, RateLimited, TimedOut, Unavailable

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from claudebench.core.resilience.cache import OwnChanges
    from claudebench.core.resilience.policy import Policy, PolicyCall, RateLimit, Retry
    from claudebench.core.resilience.strategy import ResilienceStrategy

KEY_MAX = 200  # characters of a key
HASH_BYTES = 16  # at the end of a longer one
SERVER = secrets.token_hex(4)  # separates the rate limits of servers

T = TypeVar("T")
RETRY_MAX_S = 5.0
CALLER_ERRORS = (
    ArithmeticError, AssertionError, AttributeError, LookupError, NameError, TypeError, ValueError, RecursionError,
    re.error, FileExistsError, FileNotFoundError, IsADirectoryError, NotADirectoryError,
)  # fmt: skip
"""Unexpected exceptions that depend on the arguments of a call, so that one caller cannot open a circuit for all."""

CALLERS_MAX = 100  # refused callers that are counted for one command
DEMANDS_MAX = 500  # cached demands of one command
REASONS = frozenset({"concurrency", "rate", "loop", "circuit", "timeout"})  # errors that count as refusals

RETRY_SOON_MS = 100
STORE = "store"  # the circuit that stands for the connection to the store
# Aliases for the hot path, because looking up a value of an enum takes time.
SUCCESS = CallResult.SUCCESS
IGNORED = CallResult.IGNORED


class CallDemands:
    """Computes and caches the quotas and the circuit that the calls of one command need.

    `overrides` replaces the rate limits of the policy in some workspaces. With `decides_first`, a strategy must admit
    or refuse a call before the command runs.
    """

    def __init__(self, name: str, policy: Policy, *, decides_first: bool) -> None:
        self.overrides: dict[str, tuple[RateLimit, ...]] = {}
        self._name = name
        self._rates = policy.rates
        self._breaker = policy.breaker
        self._command = "" if decides_first else name
        self._known: dict[str, tuple[tuple[RateLimit, ...], Demand]] = {}  # by caller, with the limits of that time

    def find(self, call: PolicyCall) -> Demand:
        """Return the quotas and the circuit of a call."""
        rates = self.overrides.get(call.workspace, self._rates) if call.is_limited else ()
        # A caller's demand is cached until the rate limits change, unless a key depends on the call's arguments.
        cached = self._known.get(call.caller)
        if cached:
            cached_rates, demand = cached
            if cached_rates is rates:
                return demand
        quotas = tuple([self._make_quota(rate, call) for rate in rates])
        breaker = self._breaker
        circuit = ""
        if breaker:
            key = breaker.key(*call.arguments) if callable(breaker.key) else breaker.key
            circuit = key or self._name
        demand = Demand(quotas, _shorten(circuit), breaker, self._command)
        depends_on_arguments = any(part and callable(part.key) for part in (*rates, breaker))
        if not depends_on_arguments:
            if len(self._known) >= DEMANDS_MAX:
                self._known.clear()
            self._known[call.caller] = rates, demand
        return demand

    def add_limit(self, call: PolicyCall, error: ClaudeBenchError) -> None:
        """Add the burst and the interval of the rate limit to the error of a call that exceeded it."""
        if error.data.get("reason") == "rate":
            for quota in self.find(call).quotas:
                if quota.name == error.data.get("limit"):
                    interval_ms = quota.interval_s * 1000
                    rounded_ms = round(interval_ms) or round(interval_ms, 6)  # a short interval must not become 0
                    error.data |= {"burst": quota.burst, "intervalMs": rounded_ms}

    def _make_quota(self, rate: RateLimit, call: PolicyCall) -> Quota:
        # Only equal limits share their calls, so the name includes the limit. Refused callers can read it, too.
        return Quota(_shorten(f"{self._find_key(rate, call)} ({_describe(rate)})"), rate.interval_s, rate.burst)

    def _find_key(self, rate: RateLimit, call: PolicyCall) -> str:
        """Return the name under which a rate limit counts a call. Calls with the same name are counted together."""
        if callable(rate.key):
            return f"{self._name} for {rate.key(*call.arguments)}"
        match rate.key:
            case "caller" if call.caller:
                return f"{self._name} by {call.caller}"
            case "caller" | "command":
                return self._name
            case "server":
                return f"{self._name} on {SERVER}"
        return rate.key


@lru_cache
def _describe(rate: RateLimit) -> str:
    return rate.rate if rate.burst == rate.calls else f"{rate.rate}, {rate.burst} at once"


def _shorten(key: str) -> str:
    """Limit the length of a key. Different keys stay different."""
    if len(key) <= KEY_MAX:
        return key
    digest = blake2b(key.encode(), digest_size=HASH_BYTES).hexdigest()
    return key[: KEY_MAX - 2 * HASH_BYTES] + digest


def classify(error: BaseException) -> CallResult:
    """Return how a failed call counts for its circuit."""
    if isinstance(error, asyncio.CancelledError | RateLimited):
        return CallResult.IGNORED
    if isinstance(error, TimedOut | Unavailable):
        return CallResult.FAILURE if error.data.get("reason") in {None, "timeout"} else CallResult.IGNORED
    return CallResult.FAILURE if _is_unexpected(error) else CallResult.SUCCESS


async def run_with_retries(
    retry: Retry, sleep: Callable[[float], Awaitable[None]], function: Callable[[], Awaitable[T]]
) -> T:
    """Run a function again after a temporary error, and return the result of the first attempt that succeeds."""
    backoff = ExponentialBackoff(retry.first_s, RETRY_MAX_S)
    may_be_applied = False
    while True:
        try:
            return await function()
        except Exception as error:
            if not isinstance(error, ClaudeBenchError) or error.outcome != "not_done":
                may_be_applied = True
            elif may_be_applied:  # by an earlier attempt
                error.outcome = "unknown"
            if backoff.failures + 1 >= retry.attempts or not _is_temporary(error):
                raise
            await sleep(backoff.next_s())


def _is_temporary(error: Exception) -> bool:
    if isinstance(error, TimedOut | Unavailable):  # an open circuit stays open for longer than the retries
        return error.data.get("reason") in {None, "store"}
    return _is_unexpected(error)


def _is_unexpected(error: BaseException) -> bool:
    """Return whether an error is neither a regular reply nor caused by the arguments of the call."""
    return isinstance(error, Exception) and not isinstance(error, (ClaudeBenchError, *CALLER_ERRORS))


@dataclass(slots=True)
class RefusalCounter:
    """The refused calls of one command. `callers` counts those above a limit, by workspace and caller."""

    reasons: Counter[str] = field(default_factory=Counter)
    callers: Counter[tuple[str, str]] = field(default_factory=Counter)

    def count(self, workspace: str, caller: str, error: ClaudeBenchError) -> None:
        """Count a call if its error is a refusal."""
        reason = str(error.data.get("reason", ""))
        if reason in REASONS:
            self.reasons[reason] += 1
        if isinstance(error, RateLimited):
            self.callers[workspace, caller] += 1
            if len(self.callers) > CALLERS_MAX:
                self.callers = Counter(dict(self.callers.most_common(CALLERS_MAX // 2)))


class PolicyEnforcer:
    """Applies the policy of one command or function to its calls."""

    def __init__(
        self,
        name: str,
        policy: Policy,
        find_strategy: Callable[[str], ResilienceStrategy],
        *,
        changes: bool,
        was_store_silent: Callable[[float], bool] = lambda _: False,
        cache: ResultCache | None = None,
        own_changes: OwnChanges | None = None,
        clock: Callable[[], float] = monotonic,
        sleep: Callable[[float], Awaitable[None]] = asyncio.sleep,
    ) -> None:
        """Prepare a policy.

        `find_strategy` returns the strategy of a workspace. `was_store_silent` returns whether the store did not reply
        at some time in the last seconds: a timeout is then not a failure of the command. `cache` replaces the cache of
        the policy. If the command `changes` something, its calls are recorded in `own_changes`. `clock` and `sleep` are
        for tests.
        """
        self.name = name
        self.policy = policy
        self.running = 0  # the number of calls in progress
        self.refusals = RefusalCounter()
        self.cache = cache
        if cache is None and policy.cache:
            self.cache = ResultCache(policy.cache, clock)
        self.demands = CallDemands(name, policy, decides_first=self.cache is not None)  # equal calls share a result
        self.deadline = CallDeadline(policy.timeout_s, self._timeout_error, clock) if policy.timeout_s else None
        self._find_strategy = find_strategy
        self._changes_state = changes
        self._own_changes = own_changes if changes else None
        self._was_store_silent = was_store_silent
        self._needs_store = bool(policy.breaker and STORE in policy.breaker.depends_on)
        self._sleep = sleep

    async def run(self, call: PolicyCall, function: Callable[[], Awaitable[T]]) -> T:
        """Run a function under the policy.

        Raises:
            RateLimited: the caller has used up a rate limit, or too many calls are running.
            Unavailable: the circuit is open.
            TimedOut: the function took too long and was cancelled.
        """
        self.running += 1
        if self._own_changes:
            self._own_changes.record(call.caller)  # for the queries that follow in the same batch
        try:
            if self.policy.concurrency and self.running > self.policy.concurrency:
                raise self._concurrency_error(self.policy.concurrency)
            demand = self.demands.find(call)
            if not (demand.quotas or demand.breaker):
                return await self._run_admitted(call, function)
            if self._needs_store and self._was_store_silent(0):
                raise circuit_open(demand.circuit, RETRY_SOON_MS / 1000, STORE)
            strategy = self._find_strategy(call.workspace)
            permit = await strategy.admit(demand)
            result = SUCCESS
            try:
                if permit.pending:
                    return await permit.pending.run(partial(self._run_admitted, call, function))
                return await self._run_admitted(call, function)
            except BaseException as error:
                result = classify(error)
                raise
            finally:
                strategy.report(permit, IGNORED if call.is_reused else result)
        except ClaudeBenchError as error:
            self.refusals.count(call.workspace, call.caller, error)
            self.demands.add_limit(call, error)
            if self.cache is None:
                raise
            last: T = self.cache.last_result(call, error)
            return last
        finally:
            self.running -= 1
            if self._own_changes:
                self._own_changes.record(call.caller)

    def _run_admitted(self, call: PolicyCall, function: Callable[[], Awaitable[T]]) -> Awaitable[T]:
        """Apply the cache, the timeout and the retries."""
        if self.policy.retry:
            function = partial(run_with_retries, self.policy.retry, self._sleep, function)
        if self.cache and call.cache_key is not None:
            return self.cache.get(call, function, self.deadline)
        return self.deadline.run(function) if self.deadline else function()

    def _concurrency_error(self, limit: int) -> RateLimited:
        message = f"{limit} calls of {self.name} are running; retry when one has ended"
        return RateLimited(message, retryAfterMs=RETRY_SOON_MS, reason="concurrency", limit=limit)

    def _timeout_error(self) -> TimedOut:
        """Return the error for a timed-out call. If the store was silent, its reason is `store`: no circuit opens."""
        message = f"{self.name} was cancelled after {self.policy.timeout_s:g} s"
        reason = "timeout"
        if self._was_store_silent(self.policy.timeout_s or 0):
            message = f"{message}, because the store did not reply"
            reason = "store"
        return TimedOut(message, outcome="unknown" if self._changes_state else "not_done", reason=reason)
