"""Detects that nothing is written to the store, so that the background loops of a server can pause.

The server polls the store's own count of writes. That count includes the writes of other servers and of any other
client, so no notification can get lost. The server is idle when the count has not changed for so long that every loop
has seen the last write. A write, an error reply, a restart or an outage of the store, or a jump of its clock ends the
idle state, and all loops run at their normal pace again.

A loop may use `IdleState.sleep` only if it writes nothing while it has no work, and limits the pause to its next
deadline.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from time import monotonic
from typing import TYPE_CHECKING

from claudebench.timeouts import DEFAULT_TIMEOUTS

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

IDLE_AFTER_S = 3.0  # longer than the normal pause of any loop that uses `sleep`
CLOCK_JUMP_S = 1.0
WRITE_COUNT = "rdb_changes_since_last_save"  # a snapshot resets it, and so does a restart


class IdleState:
    """A tracker of whether this server is idle. `rotation_s` is the time that a loop needs to visit all workspaces."""

    def __init__(self) -> None:
        self.is_idle = False
        self.rotation_s = 0.0
        self.pause_s = DEFAULT_TIMEOUTS.idle_pause_s
        self._woken = asyncio.Event()
        self._woken_s = monotonic()
        self._busy_until_s = self._woken_s
        self._unchanged_s = (0.0, 0.0)  # the start and end of the latest period that is known to have had no write
        self._version: tuple[str | None, ...] = ()  # the last `INFO` values that a write, error or restart changes
        self._clock_offset_s = 0.0

    def wake(self, for_s: float = 0.0) -> None:
        """End the pauses of all loops, and do not become idle for at least `for_s` seconds."""
        self._woken_s = monotonic()
        self._busy_until_s = max(self._busy_until_s, self._woken_s + max(for_s, IDLE_AFTER_S + self.rotation_s))
        if self.is_idle:
            self.is_idle = False
            self._woken.set()
            self._woken = asyncio.Event()

    def observe(self, infos: Sequence[Mapping[str, str]], requested_s: float) -> None:
        """Update the idle state from each primary's `INFO`, which was requested at the time `requested_s`.

        If the store hides its count of writes, the server is never idle.
        """
        names = (WRITE_COUNT, "rdb_last_save_time", "run_id", "total_error_replies")
        info = infos[0]
        version = tuple(primary_info.get(name) for primary_info in infos for name in names)
        offset_s = int(info.get("server_time_usec", 0)) / 1e6 - monotonic()
        has_changed = version != self._version or WRITE_COUNT not in info
        if has_changed or abs(offset_s - self._clock_offset_s) > CLOCK_JUMP_S:
            self._version = version
            self._clock_offset_s = offset_s
            self.wake()
        elif requested_s >= self._busy_until_s:
            self.is_idle = True
            self._unchanged_s = (self._woken_s, requested_s)

    async def sleep(self, seconds: float, idle_s: float | None = None) -> None:
        """Sleep for `seconds`, or for up to `idle_s` [default: `pause_s`] as long as the server stays idle."""
        if idle_s is None:
            idle_s = self.pause_s
        woken = self._woken if self.is_idle and idle_s > seconds else None
        await asyncio.sleep(seconds)
        if woken:
            with suppress(TimeoutError):
                async with asyncio.timeout(idle_s - seconds):
                    await woken.wait()

    def lag_s(self, read_at_s: float) -> float:
        """Return the age of the oldest write that a read of the store at this time may have missed."""
        from_s, until_s = self._unchanged_s
        if from_s <= read_at_s <= until_s:
            return monotonic() - until_s  # nothing was written between the read and `until_s`
        return monotonic() - read_at_s
