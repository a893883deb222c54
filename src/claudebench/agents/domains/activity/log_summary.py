"""Reads an abridged event log: one line for each event, without most of its payload."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from typing import TYPE_CHECKING, NamedTuple

from claudebench.core.store.keys import KEYS, prefix
from claudebench.core.store.script import LuaScript

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from claudebench.core.store.connection import Connection

SUMMARISE = LuaScript(__package__, "summarise")
SCRIPTS = (SUMMARISE,)


class EventSummary(NamedTuple):
    """An abridged event. `actor` is the instance that caused it.

    `values` are the payload fields that `summarise.lua` extracts for its type. For `hook.decided`, they are the
    decision, its duration in microseconds, and the name of the field that describes the call.
    """

    at_ms: int
    type: str
    actor: str
    values: list[str]


class LogSummary(NamedTuple):
    """Events in log order, up to `position`. `trimmed` is the position of the last deleted event, or ''.

    `pending` is the number of pending tasks at the end of the log.
    """

    now_ms: int
    has_more: bool
    position: str
    trimmed: str
    pending: int
    events: list[EventSummary]


@dataclass(frozen=True, slots=True)
class LogSummaries:
    """Reads the logs of all workspaces. `given_ms` injects the time in tests and returns '' in production."""

    connection: Connection
    given_ms: Callable[[], str]

    async def read(self, workspace: str, after: str, window_ms: int) -> LogSummary:
        """Return about 250 events after a position; '' begins with the events of the last `window_ms`."""
        now_ms, has_more, position, trimmed, pending, lines = await self.connection.run(
            SUMMARISE, workspace, self.given_ms(), after, window_ms
        )
        return LogSummary(
            now_ms,
            bool(has_more),
            position.decode(),
            trimmed.decode(),
            pending,
            [_parse(line) for line in lines.decode().split("\n") if line],
        )

    async def find_changed(self, positions: Mapping[str, str]) -> tuple[int, set[str]]:
        """Return the time of the store, and the workspaces whose log has events after a position.

        This takes one round trip for all workspaces. '' as a position is ignored.
        """
        streams = {name: (prefix(name) + KEYS["ev"].tail, after) for name, after in positions.items() if after}
        reads = (self.connection.command("XREAD", "COUNT", 1, "STREAMS", key, after) for key, after in streams.values())
        time, *new_events = await asyncio.gather(self.connection.command("TIME"), *reads)
        changed = {name for name, events in zip(streams, new_events, strict=True) if events}
        return _milliseconds(time), changed


def _milliseconds(time: list[bytes]) -> int:
    """Convert the reply of the Redis command TIME to Unix milliseconds."""
    seconds, microseconds = map(int, time)
    return seconds * 1000 + microseconds // 1000


def _parse(line: str) -> EventSummary:
    at_ms, type_, actor, *values = line.split(" ")
    return EventSummary(int(at_ms), type_, actor, values)
