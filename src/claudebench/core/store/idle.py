"""Detects that the background loops of a server have no work, so that they can pause.

The server polls the store's own count of writes. That count includes the writes of other servers and of any other
client, so no notification can get lost. The server is idle when the count has not changed for so long that every loop
has seen the last write. A write, an error reply, a restart or an outage of the store, or a jump of its clock ends the
idle state, and all loops run at their normal pace again.

The writes of an agent's tool call are *routine*: only the projector and the sweep need to follow them. They leave the
server idle if it is the store's only client, because it then knows that the count hides no write of another client.

A loop may use `IdleState.sleep` only if it writes nothing while it has no work, and limits the pause to its next
deadline.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from math import inf
from time import monotonic
from typing import TYPE_CHECKING

from claudebench.base.timeouts import DEFAULT_TIMEOUTS

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

IDLE_AFTER_S = 3.0  # longer than the normal pause of any loop that uses `sleep`
ROUTINE_S = 3.5  # within this time after a routine change, the projector and the sweep have made their own writes
GRID_MAX_S = 1.0
TIMER_ERROR_S = 0.005  # a timer can fire slightly early
CLOCK_JUMP_S = 1.0
WRITE_COUNT = "rdb_changes_since_last_save"  # a snapshot resets it, and so does a restart


class IdleState:
    """A tracker of whether this server is idle. `rotation_s` is the time that a loop needs to visit all workspaces."""

    def __init__(self) -> None:
        self.is_idle = False
        self.rotation_s = 0.0
        self.pause_s = DEFAULT_TIMEOUTS.idle_pause_s
        self.own_clients = 0  # this process's connections to an embedded store; 0 for another store
        self.is_only_client = False  # whether no other client was connected between the last two polls
        self.has_routine_changes = False  # whether this process has sent a routine change since the last poll
        self.has_other_changes = False  # whether it has sent another change since the last write was seen
        self._routine_until_s = -inf
        self._clients: tuple[str | None, ...] = ()  # the store's open connections, and all that it has accepted
        self._write_counts: list[str | None] = []
        self._woken = asyncio.Event()
        self._woken_s = monotonic()
        self._busy_until_s = self._woken_s
        self._unchanged_s = (0.0, 0.0)  # the start and end of the latest period with no writes but routine ones
        self._version: tuple[str | None, ...] = ()  # the `INFO` values that a snapshot, error or restart changes
        self._clock_offset_s = 0.0

    @property
    def has_routine_writes(self) -> bool:
        """Whether this process has made a routine change in the last few seconds."""
        return self.has_routine_changes or monotonic() < self._routine_until_s

    def wake(self) -> None:
        """End the pauses of all loops, and stay awake until each of them has visited all workspaces."""
        self._woken_s = monotonic()
        self._busy_until_s = max(self._busy_until_s, self._woken_s + IDLE_AFTER_S + self.rotation_s)
        if self.is_idle:
            self.is_idle = False
            self._woken.set()
            self._woken = asyncio.Event()

    def observe(self, infos: Sequence[Mapping[str, str]], requested_s: float) -> None:
        """Update the idle state from each primary's `INFO`, which was requested at the time `requested_s`.

        If the store hides its count of writes, the server is never idle.
        """
        names = ("rdb_last_save_time", "run_id", "total_error_replies")
        info = infos[0]
        version = tuple(primary_info.get(name) for primary_info in infos for name in names)
        offset_s = int(info.get("server_time_usec", 0)) / 1e6 - monotonic()
        self._observe_clients(info)
        has_changed = self._observe_writes(infos) or version != self._version or WRITE_COUNT not in info
        if has_changed or abs(offset_s - self._clock_offset_s) > CLOCK_JUMP_S:
            self._version = version
            self._clock_offset_s = offset_s
            self.wake()
        elif requested_s >= self._busy_until_s:
            self.is_idle = True
            self._unchanged_s = (self._woken_s, requested_s)

    def _observe_clients(self, info: Mapping[str, str]) -> None:
        connected = info.get("connected_clients")
        clients = (connected, info.get("total_connections_received"))
        self.is_only_client = connected == str(self.own_clients) and clients == self._clients
        self._clients = clients

    def _observe_writes(self, infos: Sequence[Mapping[str, str]]) -> bool:
        """Return whether the store has had writes since the last poll, unless they are known to be routine."""
        counts = [info.get(WRITE_COUNT) for info in infos]
        has_writes = counts != self._write_counts
        self._write_counts = counts
        if self.has_routine_changes:
            self.has_routine_changes = False
            self._routine_until_s = monotonic() + ROUTINE_S
        is_routine = self.is_only_client and self.has_routine_writes and not self.has_other_changes
        if has_writes:  # otherwise the change may have been sent after this poll
            self.has_other_changes = False
        return has_writes and not is_routine

    async def sleep(self, seconds: float, idle_s: float | None = None) -> None:
        """Sleep for up to `seconds`, or for up to `idle_s` [default: `pause_s`] as long as the server stays idle."""
        if idle_s is None:
            idle_s = self.pause_s
        if self.is_idle and idle_s > seconds:
            with suppress(TimeoutError):
                async with asyncio.timeout(align_pause(idle_s)):
                    await self._woken.wait()
        else:
            await asyncio.sleep(align_pause(seconds))

    def lag_s(self, read_at_s: float) -> float:
        """Return the age of the oldest write that a read of the store at this time may have missed."""
        from_s, until_s = self._unchanged_s
        if from_s <= read_at_s <= until_s:
            return monotonic() - until_s  # nothing was written between the read and `until_s`
        return monotonic() - read_at_s


def align_pause(pause_s: float) -> float:
    """Shorten a pause so that it ends at a multiple of its length, or at a whole second.

    The loops keep their periods, but run together. They then share one wake-up and their round trips to the store,
    which cost more than their work.
    """
    grid_s = min(pause_s, GRID_MAX_S)
    end_s = asyncio.get_running_loop().time() + pause_s + TIMER_ERROR_S
    return pause_s + TIMER_ERROR_S - end_s % grid_s
