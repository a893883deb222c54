"""The delay of the event loop."""

from __future__ import annotations

import asyncio
from contextlib import suppress

from claudebench.core.telemetry.pauses import STALL_NS, TICK_NS, EventLoopMonitor, Stall


async def test_a_blocked_event_loop_is_noticed_while_it_is_blocked() -> None:
    """A timer that is more than 50 ms late shows a stall, before and after it runs."""
    now_ns = 0
    monitor = EventLoopMonitor(lambda: now_ns)
    running = asyncio.create_task(monitor.run())
    await asyncio.sleep(0)
    assert monitor.find_stalls(0, TICK_NS) == []

    now_ns = end_ns = TICK_NS + STALL_NS + 1
    blocked = Stall(TICK_NS, end_ns)
    assert monitor.find_stalls(0, end_ns) == [blocked]
    monitor.record_tick()
    running.cancel()
    with suppress(asyncio.CancelledError):
        await running

    assert monitor.find_stalls(0, end_ns) == [blocked]
    assert monitor.lag.count == 1
