"""The app of `claudebench bench patterns`: subscribers that write down each event.

Each server appends to a file of its own, with one write for each event, so that a killed server loses no line. A line
has the group, the id of the event, when it was sent, and when it arrived.
"""

from __future__ import annotations

import os
from functools import cache
from time import monotonic_ns
from typing import TYPE_CHECKING

from claudebench import Event, on
from claudebench.bench.patterns.load import EVENT_TYPE

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

GROUPS = ("bench-1", "bench-2", "bench-3")
FILE_VARIABLE = "BENCH_DELIVERIES"


@cache
def _open_file() -> int:
    return os.open(os.environ[FILE_VARIABLE], os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600)


def _create_subscriber(group: str) -> Callable[[Event], Awaitable[None]]:
    """Return a subscriber in the consumer group `group` that appends each event to this server's delivery file."""

    @on(EVENT_TYPE, group=group)
    async def write_down(event: Event) -> None:
        os.write(_open_file(), f"{group} {event.id} {event.data['sentNs']} {monotonic_ns()}\n".encode())

    return write_down


# The server finds subscribers among the module's attributes, so each needs a name.
first, second, third = map(_create_subscriber, GROUPS)
