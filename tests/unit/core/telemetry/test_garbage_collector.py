"""Unit tests of the pauses for garbage collections."""

from __future__ import annotations

import asyncio
import gc

from claudebench.core.telemetry.pauses import GarbageCollectorMonitor


async def test_collections_are_measured_while_the_monitor_runs() -> None:
    """Each collection counts, until the monitor is stopped."""
    monitor = GarbageCollectorMonitor()
    running = asyncio.create_task(monitor.run())
    await asyncio.sleep(0)
    gc.collect()
    measured = monitor.pauses.count
    assert measured >= 1

    running.cancel()
    await asyncio.wait([running])
    gc.collect()
    assert monitor.pauses.count == measured
