"""Finds ready tasks that nobody takes.

Other problems are handled by the script that owns their state, which detects them without another call to the store:
dead instances, overdue votes and batches without a processor (`instances/scripts/sweep.lua`), consumers that stand
still (`cursor_take.lua`), circuits that flap (`circuit_report.lua`), and a server that cannot write the record
(`projector.py`). `docs/how-to/fleet.md` lists all of them.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from time import monotonic
from typing import TYPE_CHECKING, Literal

from msgspec import UNSET, UnsetType

from claudebench.core.log.event import EventPayload, EventType
from claudebench.core.store.origin import Origin
from claudebench.core.store.script import LuaScript

if TYPE_CHECKING:
    from collections.abc import Callable

    from claudebench.core.store.connection import Connection

STALLED_QUEUES = LuaScript(__package__, "stalled_queues")
SCRIPTS = (STALLED_QUEUES,)
STALLED_MS = 60_000
CHECK_EVERY_S = 30.0


class QueueStalled(EventPayload):
    """Ready tasks with the same type, roles and member. The event is about the first one, which waits for `waitingMs`.

    The cause is `no_worker` if no live worker has the type and the roles, and `ignored` if one has, but
    takes none, although it has nothing to do.
    """

    requires: list[str]
    tasks: int
    waiting_ms: int
    cause: Literal["no_worker", "ignored"]
    type: str | UnsetType = UNSET
    member: str | UnsetType = UNSET
    agent: str | UnsetType = UNSET


EVENTS = (EventType("queue.stalled", "nobody has taken the next task of a queue for a minute", QueueStalled),)


@dataclass(frozen=True, slots=True)
class StalledQueues:
    """Reports each stalled queue once an hour, from whichever server notices it first."""

    connection: Connection
    given_ms: Callable[[], str] = str  # replaces the store's clock in tests; returns '' in production
    _last_checks: dict[str, tuple[float, int]] = field(default_factory=dict)  # workspace -> time, stalled tasks

    async def check(self, workspace: str, waiting_ms: int) -> int:
        """Return the number of tasks in stalled queues. The oldest ready task has waited for `waiting_ms`.

        It calls the store only if a task has waited for a minute, and then at most every 30 seconds.
        """
        if waiting_ms < STALLED_MS:
            self._last_checks.pop(workspace, None)
            return 0
        checked_s, stalled = self._last_checks.get(workspace, (-CHECK_EVERY_S, 0))
        if monotonic() >= checked_s + CHECK_EVERY_S:
            stalled = await self.find(workspace)
            self._last_checks[workspace] = monotonic(), stalled
        return stalled

    async def find(self, workspace: str) -> int:
        """Return the number of stalled tasks. Emit `queue.stalled` for queues that have been stalled for a minute."""
        origin = Origin(workspace, given_ms=self.given_ms())
        stalled, events = await self.connection.run(STALLED_QUEUES, workspace, *origin.script_arguments)
        if events:
            self.connection.on_change(workspace)  # mark the workspace as changed; `connection.run` does not
        return int(stalled)
