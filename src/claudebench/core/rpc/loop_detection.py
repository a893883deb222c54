"""Detects agents in a loop: callers that create the same task again and again or never stop creating tasks.

No rate limit stops them, because they make only a few calls per second. Each server counts the calls that it receives.
"""

from __future__ import annotations

from contextlib import contextmanager
from dataclasses import dataclass, field
from time import monotonic
from typing import TYPE_CHECKING, Final

import msgspec

from claudebench.errors import ClaudeBenchError, RateLimited

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

    from claudebench.core.rpc.context import Caller

_encode = msgspec.json.Encoder().encode
REPEATS_MAX = 30
REPEATS_WITHIN_S = 60.0
AGENT_TASKS_MAX = 500
AGENT_TASKS_WITHIN_S = 3600.0
KEYS_MAX = 5_000
TASK_REPEATED = (
    f"this task was created {REPEATS_MAX} times within a minute, so an agent seems to be in a loop; stop creating it. "
    "If you do need that many equal tasks, give each its own text, label or metadata"
)
TOO_MANY_TASKS = (
    f"an agent session can create {AGENT_TASKS_MAX} tasks within an hour, so this one seems to be in a loop; stop "
    "creating tasks. If you do need that many, write them to a file for `claudebench task import`"
)
TimedCall = tuple[float, str]  # the time and the idempotency key; a NamedTuple would cost each request a call
_TIME: Final = 0
_KEY: Final = 1


@dataclass(slots=True)
class RecentCalls:
    """A sliding window that admits `limit` calls for each key within `within_s` seconds.

    Above `KEYS_MAX` keys, the least recently used one is forgotten.
    """

    limit: int
    within_s: float
    refusal_message: str
    _calls: dict[int, list[TimedCall]] = field(default_factory=dict)

    def add(self, key: int, call: TimedCall) -> None:
        """Count a call, unless it repeats one with the same idempotency key.

        Raises:
            RateLimited: the limit is reached. The error has no `retryAfterMs`, because clients would repeat the call.
        """
        calls = self._calls.pop(key, None)
        if calls is None:
            self._calls[key] = [call]
            if len(self._calls) > KEYS_MAX:
                del self._calls[next(iter(self._calls))]
            return
        now_s, idempotency_key = call
        window_start_s = now_s - self.within_s
        calls = [earlier for earlier in calls if earlier[_TIME] > window_start_s]
        self._calls[key] = calls  # stored last, because the first key is forgotten when there are too many
        # A call that creates several tasks is added several times, which is not a repeat.
        if idempotency_key and any(earlier[_KEY] == idempotency_key and earlier is not call for earlier in calls):
            return  # the store returns the reply of the first call
        if len(calls) >= self.limit:
            raise RateLimited(self.refusal_message, reason="loop")
        calls.append(call)

    def remove(self, key: int, call: TimedCall) -> None:
        """Stop counting a call, because it turned out to change nothing."""
        if key in self._calls:
            self._calls[key] = [other for other in self._calls[key] if other is not call]


class LoopDetector:
    """Counts the equal tasks of each caller, and all tasks of each agent session. `clock` returns seconds."""

    def __init__(self, *, is_enabled: bool = True, clock: Callable[[], float] = monotonic) -> None:
        self._is_enabled = is_enabled
        self._clock = clock
        self._equal_tasks = RecentCalls(REPEATS_MAX, REPEATS_WITHIN_S, TASK_REPEATED)
        self._session_tasks = RecentCalls(AGENT_TASKS_MAX, AGENT_TASKS_WITHIN_S, TOO_MANY_TASKS)

    @contextmanager
    def watch(self, caller: Caller, tasks: Sequence[object]) -> Iterator[None]:
        """Count tasks while the block creates them. Tasks are the same if all fields of their requests are equal.

        Calls inside the server do not count, nor do repetitions of a call, nor calls that changed nothing. Items of
        `system.batch.process` do not count either: whoever writes a file with equal tasks wants them.

        Raises:
            RateLimited: the caller has created one of the tasks 30 times within a minute, or it is an agent session
                that has created 500 tasks within an hour.
        """
        call = (self._clock(), caller.metadata.idempotency_key)
        counted: list[tuple[RecentCalls, int]] = []
        # Calls inside the server (no `transport`) and items of a stored batch (`batch_creator`) are not counted.
        if tasks and self._is_enabled and caller.transport and caller.batch_creator is None:
            creator = (caller.workspace, caller.limit_key)
            counted = [(self._equal_tasks, hash((creator, _encode(task)))) for task in tasks]
            if caller.transport == "mcp" or caller.metadata.session_id:
                counted += [(self._session_tasks, hash(creator))] * len(tasks)
        try:
            for calls, key in counted:
                calls.add(key, call)
            yield
        except ClaudeBenchError as error:
            if error.outcome == "not_done":
                for calls, key in counted:
                    calls.remove(key, call)
            raise
