"""The order in which calls that wait for a lock try to take it.

If all of them tried after each release, a lock with a hundred waiting calls would need a hundred calls to the store,
and the fastest one would win instead of the first. So on each server, only the first call tries. When it ends, because
it got the lock, waited long enough or lost its client, the next one tries at once, so no release is missed. The first
calls of several servers compete.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from time import monotonic
from typing import TYPE_CHECKING

from claudebench.errors import LimitReached

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from claudebench.core.rpc.context import Context

INSTANCES_MAX = 1_000  # that wait for one lock
PLACE_KEPT_S = 5.0  # a client waits with several calls, one after the other


@dataclass(slots=True)
class _Place:
    """The place of an instance in the line of a lock: its waiting calls, usually one, and the timer that ends it."""

    calls: set[asyncio.Future[None]] = field(default_factory=set)
    end: asyncio.TimerHandle | None = None


class LockQueues:
    """The calls on this server that wait for a lock."""

    def __init__(self) -> None:
        # by workspace and lock: instance -> its place, also for a short time without a call
        self._queues: defaultdict[tuple[str, str], dict[str, _Place]] = defaultdict(dict)

    def is_empty(self, workspace: str, lock: str) -> bool:
        """Whether no call waits for the lock."""
        return not any(place.calls for place in self._queues.get((workspace, lock), {}).values())

    @asynccontextmanager
    async def wait(self, context: Context, lock: str, instance: str, end_s: float) -> AsyncIterator[bool]:
        """Wait until the instance is the first one. Yield False if the time or the connection of the call ended before.

        Raises:
            LimitReached: 1,000 instances wait for the lock.
        """
        key = (context.workspace, lock)
        queue = self._queues[key]
        if len(queue) >= INSTANCES_MAX and instance not in queue:
            raise LimitReached(
                "too many calls wait for this lock; try again later", reason="waiting", limit=INSTANCES_MAX
            )
        loop = asyncio.get_running_loop()
        turn: asyncio.Future[None] = loop.create_future()
        place = queue.setdefault(instance, _Place())
        place.calls.add(turn)
        _begin_first_turn(queue)
        try:
            with context.begin_wait(f"lock {lock}"):
                await context.wait(turn, end_s - monotonic())
            yield turn.done() and not context.is_closed
        finally:
            place.calls.remove(turn)
            if place.end:
                place.end.cancel()
            place.end = loop.call_later(PLACE_KEPT_S if monotonic() >= end_s else 0, self._leave, key, instance)
            _begin_first_turn(queue)

    def _leave(self, key: tuple[str, str], instance: str) -> None:
        queue = self._queues[key]
        if not queue[instance].calls:
            del queue[instance]
        if not queue:
            del self._queues[key]


def _begin_first_turn(queue: dict[str, _Place]) -> None:
    """Let the first instance try, with all its calls: each of them returns when the instance has the lock."""
    first = next((place.calls for place in queue.values() if place.calls), ())
    for turn in first:
        if not turn.done():
            turn.set_result(None)
