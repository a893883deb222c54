"""A cache for the results of a query.

The first of several equal calls runs the query, and the others wait for its result. If the first one is cancelled,
another one runs the query again.

A result is not reused after an event that makes it outdated, nor for a caller that has changed something since (read
your writes). An event that arrives during the execution also makes the result outdated, because the query may have read
the state before that event. Outdated results are kept for up to `stale_s`, and returned as degraded while the circuit
is open.
"""

from __future__ import annotations

import asyncio
from functools import partial
from math import ceil
from sys import getsizeof
from time import monotonic, perf_counter_ns
from typing import TYPE_CHECKING, Any, NamedTuple

from claudebench.core.telemetry.waits import record_wait

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Hashable

    from claudebench.core.resilience.deadline import CallDeadline
    from claudebench.core.resilience.event_versions import EventVersions
    from claudebench.core.resilience.policy import Cache, PolicyCall
    from claudebench.errors import ClaudeBenchError

RESULTS_MAX = 1_000  # of one command
BYTES_MAX = 8 * 1_048_576  # of the results of one command
CALLERS_MAX = 10_000
TIDY_EVERY_S = 1.0


class OwnChanges:
    """Numbers the changes of all callers, so that a caller never receives a result from before its last change."""

    def __init__(self) -> None:
        self.count = 0
        self._last_by_caller: dict[str, int] = {}
        self._last_of_forgotten = 0  # assumed for callers that are not in `_last_by_caller`

    def record(self, caller: str) -> None:
        """Record that a caller may have changed something."""
        self.count += 1
        self._last_by_caller[caller] = self.count
        if len(self._last_by_caller) > CALLERS_MAX:
            self._last_by_caller.clear()
            self._last_of_forgotten = self.count

    def last(self, caller: str) -> int:
        """Return the number of a caller's last change, or the number of a later change if it has been forgotten."""
        return self._last_by_caller.get(caller, self._last_of_forgotten)


class _StoredResult(NamedTuple):
    """A cached result, with the data that decides whether it is still current."""

    workspace: str
    value: Any
    size: int
    begin_s: float
    change: int  # the number of the last change before the execution
    version: int | None  # the version of the workspace, see `EventVersions`


class _Execution:
    """An execution that equal calls can wait for. If it is cancelled, so is `ended`."""

    __slots__ = ("change", "ended", "version")

    def __init__(self, change: int) -> None:
        self.change = change
        self.version: int | None = None  # None until the query begins
        self.ended: asyncio.Future[Any] = asyncio.get_running_loop().create_future()


class ResultCache:
    """The results of one command or function.

    Without `events`, results are only outdated after `ttl_s`. `size_of` returns the size of a result in bytes.
    """

    def __init__(
        self,
        policy: Cache,
        clock: Callable[[], float] = monotonic,
        *,
        events: EventVersions | None = None,
        own_changes: OwnChanges | None = None,
        size_of: Callable[[Any], int] = getsizeof,
    ) -> None:
        self.policy = policy
        self._clock = clock
        self._events = events
        self._own_changes = own_changes or OwnChanges()
        self._size_of = size_of
        self._results: dict[tuple[Hashable, ...], _StoredResult] = {}  # oldest first
        self._bytes = 0
        self._executions: dict[tuple[Hashable, ...], _Execution] = {}
        self._timer: asyncio.TimerHandle | None = None

    async def get(
        self, call: PolicyCall, function: Callable[[], Awaitable[Any]], deadline: CallDeadline | None = None
    ) -> Any:
        """Return a stored result, wait for the result of an equal call, or run the function."""
        key = self._key(call)
        # Callers must see their own writes, so a result from before the caller's last change is not reused.
        last_change = self._own_changes.last(call.caller)
        while True:
            stored = self._results.get(key)
            if stored and stored.change >= last_change and self._is_current(stored):
                call.is_reused = True
                return stored.value
            execution = self._executions.get(key)
            if execution is None or execution.change < last_change or self._is_outdated(execution, call.workspace):
                call.is_reused = False
                return await self._execute(key, call.workspace, function, deadline)
            call.is_reused = True
            began_ns = perf_counter_ns()
            await asyncio.wait((execution.ended,))
            record_wait("an equal call", began_ns)
            # If the equal call was cancelled, start over.
            if not execution.ended.cancelled():
                return execution.ended.result()

    def last_result(self, call: PolicyCall, error: ClaudeBenchError) -> Any:
        """Return the last result if a call has failed because a circuit is open or the store is down.

        Raises:
            ClaudeBenchError: the call has failed for another reason, or there is no result of the last `stale_s`.
        """
        stored = self._results.get(self._key(call)) if call.cache_key is not None else None
        if stored is None or error.data.get("reason") not in {"circuit", "store"}:
            raise error
        age_s = self._clock() - stored.begin_s
        if age_s > self.policy.stale_s:
            raise error
        call.is_reused = True
        call.age_ms = max(1, ceil(age_s * 1000))
        return stored.value

    def _key(self, call: PolicyCall) -> tuple[Hashable, ...]:
        return call.workspace, call.role, call.cache_key

    def _is_current(self, stored: _StoredResult) -> bool:
        """Return whether a result is younger than `ttl_s`, and no event has made it outdated."""
        if self._clock() - stored.begin_s >= self.policy.ttl_s:
            return False
        return self._events is None or self._events.find(stored.workspace) == stored.version

    def _is_outdated(self, execution: _Execution, workspace: str) -> bool:
        """Return whether a matching event may have arrived since a running query began."""
        return self._events is not None and execution.version not in {None, self._events.find(workspace)}

    async def _execute(
        self,
        key: tuple[Hashable, ...],
        workspace: str,
        function: Callable[[], Awaitable[Any]],
        deadline: CallDeadline | None,
    ) -> Any:
        """Run the function, pass its result or error to the equal calls that wait, and cache the result."""
        execution = self._executions[key] = _Execution(self._own_changes.count)
        begin_s = self._clock()
        if self._timer is None:
            self._start_timer()
        if self._events:
            function = partial(self._follow_events, self._events, execution, workspace, function)
        try:
            value = await (deadline.run(function) if deadline else function())
        except Exception as error:
            execution.ended.set_exception(error)
            execution.ended.exception()  # marks it as retrieved; otherwise asyncio logs it if no other call waits
            raise
        except BaseException:
            execution.ended.cancel()
            raise
        else:
            execution.ended.set_result(value)
            if self._executions.get(key) is execution:  # else a later one has a newer result
                _, _, cache_key = key
                size = self._size_of(value) + getsizeof(cache_key)
                self._store(key, _StoredResult(workspace, value, size, begin_s, execution.change, execution.version))
            return value
        finally:
            if self._executions.get(key) is execution:
                del self._executions[key]

    async def _follow_events(
        self, events: EventVersions, execution: _Execution, workspace: str, function: Callable[[], Awaitable[Any]]
    ) -> Any:
        """Record the workspace's event version in `execution`, then run the function."""
        execution.version = await events.follow(workspace)
        return await function()

    def _store(self, key: tuple[Hashable, ...], stored: _StoredResult) -> None:
        """Cache a result, and evict the oldest ones while the cache is too large."""
        self._remove(key)
        if stored.size > BYTES_MAX:
            return
        self._results[key] = stored
        self._bytes += stored.size
        while len(self._results) > RESULTS_MAX or self._bytes > BYTES_MAX:
            self._remove(next(iter(self._results)))

    def _remove(self, key: tuple[Hashable, ...]) -> None:
        if stored := self._results.pop(key, None):
            self._bytes -= stored.size

    def _start_timer(self) -> None:
        delay_s = max(self.policy.ttl_s, TIDY_EVERY_S)
        self._timer = asyncio.get_running_loop().call_later(delay_s, self.tidy)

    def tidy(self) -> None:
        """Remove old results, and stop following the events of workspaces without current ones.

        This runs on a timer, which it restarts as long as the cache is in use.
        """
        if self._timer:
            self._timer.cancel()
            self._timer = None
        oldest_s = self._clock() - max(self.policy.ttl_s, self.policy.stale_s)
        for key in [key for key, stored in self._results.items() if stored.begin_s <= oldest_s]:
            self._remove(key)
        if self._events:
            current = {stored.workspace for stored in self._results.values() if self._is_current(stored)}
            executing = {str(workspace) for workspace, _, _ in self._executions}
            self._events.keep(current | executing)
        if self._results or self._executions:
            self._start_timer()
