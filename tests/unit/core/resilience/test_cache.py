"""Shared results of queries."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any, cast

import pytest

from claudebench.core.resilience import cache as cache_module
from claudebench.core.resilience.cache import OwnChanges, ResultCache
from claudebench.core.resilience.enforcement import PolicyEnforcer
from claudebench.core.resilience.local import LocalStrategy
from claudebench.core.resilience.policy import Breaker, Cache, Policy, PolicyCall
from claudebench.errors import ClaudeBenchError, TimedOut, Unavailable
from claudebench.testing import eventually

if TYPE_CHECKING:
    from claudebench.core.resilience.event_versions import EventVersions


class Query:
    """A cached query that counts its executions. `gate` holds them back while it is not set."""

    def __init__(self, cache: Cache, **policy: Any) -> None:
        self.now_s = 0.0
        self.executions = self.cancelled = 0
        self.error: Exception | None = None
        self.gate = asyncio.Event()
        self.gate.set()
        self.own_changes = OwnChanges()
        self.results = ResultCache(cache, lambda: self.now_s, own_changes=self.own_changes)
        local = LocalStrategy(lambda: self.now_s)
        self.enforcer = PolicyEnforcer(
            "a.b", Policy(cache=cache, **policy), lambda _: local, changes=False, cache=self.results
        )

    async def ask(self, request: str = "", workspace: str = "w", caller: str = "c", role: str = "agent") -> int:
        """Return the number of the execution whose result the caller receives."""
        call = PolicyCall(workspace, caller, role, (), cache_key=request)
        number = await self.enforcer.run(call, self._execute)
        self.age_ms = call.age_ms
        return number

    async def _execute(self) -> int:
        self.executions += 1
        number = self.executions
        try:
            await self.gate.wait()
        except asyncio.CancelledError:
            self.cancelled += 1
            raise
        if self.error:
            raise self.error
        return number


class Events:
    """Events that the test sends by changing the version."""

    version = 1

    async def follow(self, _: str) -> int:
        """Return the version before a query."""
        return self.version

    def find(self, _: str) -> int:
        """Return the version now."""
        return self.version

    def keep(self, workspaces: object) -> None:
        """Do nothing."""


async def test_a_result_is_reused_until_its_time_is_over() -> None:
    """An equal call executes nothing before `ttl_s` has passed."""
    query = Query(Cache(ttl_s=10))
    assert [await query.ask(), await query.ask()] == [1, 1]
    query.now_s = 10.0
    assert await query.ask() == 2


@pytest.mark.parametrize("other", [{"request": "x"}, {"workspace": "x"}, {"role": "operator"}])
async def test_a_result_is_for_equal_calls_only(other: dict[str, str]) -> None:
    """Request, workspace and role each separate results."""
    query = Query(Cache(ttl_s=10))
    assert [await query.ask(), await query.ask(**other)] == [1, 2]


async def test_calls_at_the_same_time_share_one_execution() -> None:
    """The query runs once, and all callers receive its result."""
    query = Query(Cache(ttl_s=10))
    query.gate.clear()
    calls = [asyncio.create_task(query.ask()) for _ in range(5)]
    await eventually(lambda: query.executions)
    query.gate.set()
    assert await asyncio.gather(*calls) == [1] * 5


async def test_the_query_runs_again_if_its_caller_is_cancelled() -> None:
    """Another caller runs it, and the others receive that result."""
    query = Query(Cache(ttl_s=10))
    query.gate.clear()
    calls = [asyncio.create_task(query.ask()) for _ in range(5)]
    await eventually(lambda: query.executions)
    calls[0].cancel()
    calls[1].cancel()
    await asyncio.wait(calls[:2])
    await eventually(lambda: query.executions == 2)
    query.gate.set()
    assert await asyncio.gather(*calls[2:]) == [2] * 3
    assert query.cancelled == 1


async def test_a_shared_execution_has_one_time_limit() -> None:
    """All its callers get the timeout, which counts once for the circuit."""
    query = Query(Cache(ttl_s=10), timeout_s=0.01, breaker=Breaker(failures=2))
    query.gate.clear()
    errors = await asyncio.gather(*(query.ask() for _ in range(5)), return_exceptions=True)
    assert {type(error) for error in errors} == {TimedOut}
    query.gate.set()
    assert await query.ask() == 2


async def test_errors_are_not_reused() -> None:
    """The next call runs the query again."""
    query = Query(Cache(ttl_s=10))
    query.error = ClaudeBenchError("no")
    with pytest.raises(ClaudeBenchError):
        await query.ask()
    query.error = None
    assert await query.ask() == 2


async def test_a_caller_never_receives_a_result_from_before_its_own_change() -> None:
    """Neither a stored result nor one that is being computed; other callers still share the stored one."""
    query = Query(Cache(ttl_s=10))
    await query.ask()
    query.own_changes.record("writer")
    assert await query.ask(caller="reader") == 1
    assert await query.ask(caller="writer") == 2
    query.gate.clear()
    early = asyncio.create_task(query.ask("x", caller="reader"))
    await eventually(lambda: query.executions == 3)
    query.own_changes.record("writer")
    late = asyncio.create_task(query.ask("x", caller="writer"))
    await eventually(lambda: query.executions == 4)
    query.gate.set()
    assert [await early, await late, await query.ask("x", caller="writer")] == [3, 4, 4]


async def test_a_call_after_an_event_does_not_receive_a_result_from_before_it() -> None:
    """Not even from an execution that is still running, since that may have read the state before the event."""
    query = Query(Cache(ttl_s=10))
    events = Events()
    query.enforcer.cache = ResultCache(query.results.policy, lambda: query.now_s, events=cast("EventVersions", events))
    query.gate.clear()
    early = asyncio.create_task(query.ask())
    await eventually(lambda: query.executions == 1)
    events.version += 1
    late = asyncio.create_task(query.ask())
    await eventually(lambda: query.executions == 2)
    query.gate.set()
    assert [await early, await late, await query.ask()] == [1, 2, 2]


@pytest.mark.parametrize("reason", ["circuit", "store"])
async def test_the_last_result_is_returned_as_degraded_while_there_is_no_current_one(reason: str) -> None:
    """For at most `stale_s`, with its age, if the circuit of the query is open or the store is down."""
    query = Query(Cache(ttl_s=1, stale_s=20), breaker=Breaker(failures=1, open_s=60))
    assert await query.ask() == 1
    query.now_s = 5.0
    query.error = OSError("broken") if reason == "circuit" else Unavailable("down", reason="store")
    if reason == "circuit":
        with pytest.raises(OSError, match="broken"):
            await query.ask()
    assert (await query.ask(), query.age_ms) == (1, 5_000)
    with pytest.raises(Unavailable):
        await query.ask("never answered")
    query.now_s = 20.5
    with pytest.raises(Unavailable):
        await query.ask()


async def test_a_cache_is_bounded_in_results_and_bytes(monkeypatch: pytest.MonkeyPatch) -> None:
    """The oldest results are removed first."""
    monkeypatch.setattr(cache_module, "RESULTS_MAX", 2)
    query = Query(Cache(ttl_s=10))
    for request in "abc":
        await query.ask(request)
    assert [await query.ask("c"), await query.ask("b"), await query.ask("a")] == [3, 2, 4]
    monkeypatch.setattr(cache_module, "BYTES_MAX", 0)
    assert await query.ask("d") < await query.ask("d")


async def test_long_requests_count_as_memory_of_the_cache(monkeypatch: pytest.MonkeyPatch) -> None:
    """Their results are removed when requests and results together are too large."""
    monkeypatch.setattr(cache_module, "BYTES_MAX", 10_000)
    query = Query(Cache(ttl_s=10))
    assert [await query.ask("a" * 8_000), await query.ask("b" * 8_000), await query.ask("a" * 8_000)] == [1, 2, 3]


async def test_a_result_that_is_too_large_removes_no_other() -> None:
    """It is returned, but not kept."""
    query = Query(Cache(ttl_s=10))
    assert await query.ask("small") == 1
    assert [await query.ask("x" * cache_module.BYTES_MAX) for _ in range(2)] == [2, 3]
    assert await query.ask("small") == 1
