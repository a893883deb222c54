"""Policies as decorators of async functions."""

from __future__ import annotations

import asyncio
import inspect
import subprocess
import sys
from functools import wraps
from itertools import permutations
from threading import Thread
from time import sleep
from typing import TYPE_CHECKING, Any, assert_type

import pytest

from claudebench import (
    Breaker,
    Cache,
    Policy,
    RateLimit,
    RateLimited,
    Retry,
    TimedOut,
    Unavailable,
    cached,
    circuit_breaker,
    measured,
    rate_limited,
    resilience_of,
    resilient,
    timeout,
)
from claudebench.core.resilience import decorators
from claudebench.core.resilience.policy import UNLIMITED
from claudebench.testing import ManualClock, trip_circuit

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator


@pytest.fixture(autouse=True)
def clock() -> Iterator[ManualClock]:
    """A clock that only the test moves."""
    with ManualClock() as manual:
        yield manual


async def test_a_call_above_the_rate_is_refused_until_its_time(clock: ManualClock) -> None:
    """The error states when the next call can run, and then it does."""

    @rate_limited(2, per_s=60)
    async def fetch() -> str:
        return "done"

    await fetch()
    await fetch()
    with pytest.raises(RateLimited) as refused:
        await fetch()
    assert refused.value.data["retryAfterMs"] == 30_000
    clock.advance(30)
    assert await fetch() == "done"


async def test_a_circuit_opens_and_closes(clock: ManualClock) -> None:
    """After repeated failures no call runs for a while; successful probes close the circuit."""
    results: list[str | OSError] = [OSError("down"), OSError("down"), "up"]

    @circuit_breaker(failures=2, open_s=30, probes=1)
    async def fetch() -> str:
        result = results.pop(0)
        if isinstance(result, OSError):
            raise result
        return result

    for _ in range(2):
        with pytest.raises(OSError, match="down"):
            await fetch()
    with pytest.raises(Unavailable):
        await fetch()
    assert resilience_of(fetch).circuit() == "open"
    clock.advance(33)  # up to 10 % longer than `open_s`
    assert resilience_of(fetch).circuit() == "half_open"
    assert await fetch() == "up"
    assert resilience_of(fetch).circuit() == "closed"


async def test_a_call_that_takes_too_long_is_cancelled(clock: ManualClock) -> None:
    """The function receives the cancellation, and the caller an error that states an unknown outcome."""
    ends: list[str] = []

    @timeout(5)
    async def fetch() -> None:
        asyncio.get_running_loop().call_soon(clock.advance, 5)
        try:
            await asyncio.Event().wait()
        except asyncio.CancelledError:
            ends.append("cancelled")
            raise

    with pytest.raises(TimedOut, match=r"fetch was cancelled after 5 s") as error:
        await fetch()
    assert ends == ["cancelled"]
    assert error.value.outcome == "unknown"


async def test_equal_calls_share_a_result(clock: ManualClock) -> None:
    """A cached function runs once for equal arguments, until the time is over."""
    calls: list[str] = []

    @cached(ttl_s=60)
    async def find(city: str, *, unit: str = "C") -> str:
        calls.append(f"{city} {unit}")
        return f"{len(calls)}"

    results = await asyncio.gather(find("Rome"), find("Rome"), find("Rome", unit="F"))
    assert list(results) == ["1", "1", "2"]
    assert await find("Rome") == "1"
    clock.advance(60)
    assert await find("Rome") == "3"


async def test_an_old_result_can_replace_a_refused_call(clock: ManualClock) -> None:
    """While the circuit is open, a cached function returns its last result for a limited time."""

    @cached(ttl_s=60, stale_s=100)
    @circuit_breaker(open_s=1_000)
    async def find() -> str:
        return "found"

    await find()
    trip_circuit(find)
    clock.advance(100)
    assert await find() == "found"
    clock.advance(1)
    with pytest.raises(Unavailable):
        await find()


async def test_a_failed_call_is_repeated_without_waiting() -> None:
    """Under a manual clock, the delays before retries pass at once."""
    failures = [OSError(), OSError()]

    @resilient(Policy(retry=Retry(attempts=3, first_s=500)))
    async def fetch() -> str:
        if failures:
            raise failures.pop()
        return "done"

    assert await fetch() == "done"


PARTS = (
    timeout(5),
    rate_limited(10, per_s=60),
    circuit_breaker(failures=3),
    cached(ttl_s=60),
    measured,
    resilient(Policy(rate=None, breaker=None, timeout_s=None, concurrency=4)),
)


def test_the_order_of_decorators_does_not_matter() -> None:
    """Decorators on the same function are one policy, whatever their order."""

    async def fetch() -> None:
        """Do nothing."""

    policies = set()
    for order in permutations(PARTS):
        decorated: Callable[..., Any] = fetch
        for decorate in order:
            decorated = decorate(decorated)
        policies.add(resilience_of(decorated).policy)
        assert vars(decorated)["__wrapped__"] is fetch

    rate = (RateLimit(10, per_s=60, key="command"),)
    assert policies == {Policy(rate, concurrency=4, breaker=Breaker(failures=3), timeout_s=5, cache=Cache(60))}


def test_a_part_cannot_be_declared_twice() -> None:
    """Two time limits are an error when the function is defined."""
    with pytest.raises(TypeError, match="has two decorators that set timeout_s; remove one"):

        @timeout(5)
        @resilient(Policy())
        async def fetch() -> None: ...


async def test_a_decorator_in_between_is_kept() -> None:
    """The decorators of other libraries stay in force between two policies."""

    def double(function: Callable[[], Any]) -> Callable[[], Any]:
        @wraps(function)
        async def call() -> int:
            return int(await function()) * 2

        return call

    @timeout(5)
    @double
    @timeout(10)
    async def number() -> int:
        return 21

    assert await number() == 42


def test_a_plain_function_is_refused() -> None:
    """The error names what to do with blocking code."""
    with pytest.raises(TypeError, match=r"is not an async function; .*asyncio\.to_thread"):
        timeout(5)(lambda: None)  # type: ignore[type-var]


def test_a_missing_policy_is_an_error() -> None:
    """`@resilient` without parentheses fails when the function is defined, not when it is called."""
    with pytest.raises(TypeError, match=r"write @resilient\(Policy\(\)\)"):
        resilient(fetch_nothing)  # type: ignore[arg-type]


@pytest.mark.parametrize(
    ("declare", "message"),
    [
        (lambda: timeout(fetch_nothing), "timeout_s of a Policy must be int or float or NoneType, not <function"),  # type: ignore[arg-type]
        (lambda: Policy(rate=100), "rate of a Policy must be RateLimit or"),  # type: ignore[arg-type]
        (lambda: Policy(retry=3), "retry of a Policy must be Retry or"),  # type: ignore[arg-type]
        (lambda: RateLimit("100"), "calls of a RateLimit must be int, not '100'"),  # type: ignore[arg-type]
    ],
)
def test_a_part_of_another_type_is_refused_at_once(declare: Callable[[], object], message: str) -> None:
    """The error names the field when the policy is declared, not when the function is first called."""
    with pytest.raises(TypeError, match=message):
        declare()


async def fetch_nothing() -> None:
    """Do nothing."""


class Api:
    """A client with protected methods."""

    def __init__(self, name: str) -> None:
        """Create a client."""
        self.name = name

    @rate_limited(1, per_s=60, key=lambda self, path, **_: f"{self.name} {path}")
    async def get(self, path: str, *, page: int = 1) -> str:
        """Get a page."""
        return f"{self.name}{path}?{page}"

    @classmethod
    @timeout(5)
    async def connect(cls, name: str) -> Api:
        """Connect."""
        return cls(name)


async def test_methods_keep_their_signature() -> None:
    """A decorated method has the name, documentation and types of the original, for readers and for mypy."""
    api = await Api.connect("a")
    assert_type(api, Api)
    assert_type(await api.get("/x", page=2), str)

    assert (api.get.__name__, api.get.__doc__) == ("get", "Get a page.")
    assert str(inspect.signature(api.get)) == "(path: 'str', *, page: 'int' = 1) -> 'str'"
    assert inspect.iscoroutinefunction(api.get)


async def test_a_key_can_depend_on_the_arguments() -> None:
    """The function for the key receives the arguments of the call, and each key has a limit of its own."""
    first = Api("a")
    second = Api("b")
    assert [await first.get("/x"), await first.get("/y"), await second.get("/x")] == ["a/x?1", "a/y?1", "b/x?1"]
    with pytest.raises(RateLimited):
        await first.get("/x", page=2)


async def test_functions_with_the_same_key_share_a_limit_and_a_circuit() -> None:
    """One policy can protect all functions that call the same API."""
    api = resilient(Policy(RateLimit(2, per_s=60, key="api"), breaker=Breaker(failures=2, key="api")))

    @api
    async def read() -> None:
        raise OSError

    @api
    async def write() -> None:
        raise OSError

    for function in (read, write):
        with pytest.raises(OSError):  # noqa: PT011 - it has no message
            await function()
    assert resilience_of(read).circuit() == "open"
    with pytest.raises(RateLimited):
        await write()


def test_a_circuit_outlives_the_event_loop() -> None:
    """Each `asyncio.run` continues with the circuit of the last one, and with timeouts of its own."""

    @resilient(Policy(breaker=Breaker(failures=2), timeout_s=0.001))
    async def fetch() -> None:
        await asyncio.Event().wait()

    with ManualClock() as clock:

        async def run() -> None:
            asyncio.get_running_loop().call_soon(clock.advance, 1)
            await fetch()

        for error in (TimedOut, TimedOut, Unavailable):
            with pytest.raises(error):
                asyncio.run(run())


def test_a_closed_event_loop_is_not_kept() -> None:
    """A program can call `asyncio.run` any number of times."""

    @timeout(5)
    async def fetch() -> None: ...

    for _ in range(3):
        asyncio.run(fetch())
    assert len(decorators.process_state.loops) == 1


class SharedTimes(dict[str, float]):
    """Lets another thread run between reading and writing."""

    def get(self, key: str, default: Any = None) -> Any:
        """Return a value, late."""
        value = super().get(key, default)
        sleep(0)
        return value


def test_threads_share_a_limit() -> None:
    """Event loops in several threads together stay within the limit."""
    done: list[int] = []

    @rate_limited(20, per_s=60)
    async def count(number: int) -> None:
        done.append(number)

    async def run() -> None:
        await asyncio.gather(*(count(number) for number in range(20)), return_exceptions=True)

    decorators.process_state.strategy.limiter.full_at_s = SharedTimes()
    threads = [Thread(target=asyncio.run, args=(run(),)) for _ in range(4)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert len(done) == 20


FORK = """
import asyncio, os, signal, threading, time
from claudebench import RateLimited, rate_limited
from claudebench.core.resilience import decorators

def clock():
    time.sleep(0)  # lets the other thread run, and fork, during the decision
    return 0.0

@rate_limited(1)
async def fetch(): ...

async def repeat():
    while True:
        await asyncio.gather(fetch(), return_exceptions=True)

decorators.process_state = decorators.ProcessState(clock)
asyncio.run(fetch())
threading.Thread(target=asyncio.run, args=(repeat(),), daemon=True).start()
for _ in range(10):
    child = os.fork()
    if not child:
        signal.alarm(10)
        try:
            asyncio.run(fetch())
        except RateLimited:
            os._exit(0)
        os._exit(1)
    assert os.waitpid(child, 0)[1] == 0
os._exit(0)
"""


def test_a_forked_process_continues_with_a_copy() -> None:
    """Limits stay used up in a forked process, also if a thread made a call during the fork."""
    subprocess.run([sys.executable, "-W", "ignore", "-c", FORK], check=True)


async def test_calls_and_errors_are_counted() -> None:
    """The measurements have the number of calls, their durations and their errors."""

    @measured
    async def divide(number: int) -> float:
        return 1 / number

    assert resilience_of(divide).policy == UNLIMITED
    await divide(1)
    with pytest.raises(ZeroDivisionError):
        await divide(0)
    found = resilience_of(divide).measurements
    assert (found.durations.count, dict(found.errors)) == (2, {"ZeroDivisionError": 1})
    assert found.durations.quantile_ms(0.99)
