"""A consumer process for tests that pause, kill and resume it.

    python -m tests.integration.consumer_worker SOCKET WORKSPACE NAME LEASE_MS

The script that records a handled event in the history also marks it as processed.
"""

from __future__ import annotations

import asyncio
import signal
import sys
from typing import TYPE_CHECKING

from claudebench.core.delivery.consumer import Consumer, ConsumerConfig
from claudebench.core.log.cursors import Cursors
from claudebench.core.log.stream import EventLog
from claudebench.core.store.address import StoreAddress
from claudebench.core.store.connection import Connection
from claudebench.core.store.keys import KEYS, Key, prefix
from claudebench.core.store.script import LuaScript, LuaSource
from claudebench.errors import Stale
from claudebench.server.app import CATALOGUE, SCRIPTS
from claudebench.testing import eventually

if TYPE_CHECKING:
    from claudebench.core.log.cursors import PartitionLease
    from claudebench.core.log.event import Event

GROUP = "workers"
WORK_S = 0.004
SLOW = "x.test.slow"  # an event whose handler waits for the test
HISTORY = Key("history", "x:test:history:{what}", "list", "what was done")
TEXT = """-- enter: record an event in the history of its partition once, if the caller holds the partition.
-- uses  processed
-- KEYS  history
-- ARGV  group partition holder fence position subject
-- Returns 1 if the event was recorded now, else 0; refuses with STALE if the partition lease was lost.
local refusal = not_holding(group, partition, holder, fence)
if refusal then
  redis.call('RPUSH', k_history('refused'), holder)
  return refusal
end
if is_processed(group, partition, position) then return 0 end
mark_processed(group, partition, position)
redis.call('RPUSH', k_history('all'), partition .. ' ' .. position .. ' ' .. subject .. ' ' .. holder .. ' ' .. fence)
return 1
"""
ENTER = LuaScript.from_source("test", LuaSource("enter", TEXT, {**KEYS, "history": HISTORY}))


def history_of(workspace: str, what: str) -> str:
    """Return the key of a list that the processes write to."""
    return prefix(workspace) + HISTORY.tail.format(what=what)


async def work(socket: str, workspace: str, name: str, lease_ms: int) -> None:
    """Consume events until SIGTERM."""
    connection = Connection(StoreAddress(socket=socket), (*SCRIPTS, ENTER))
    await connection.open()

    slow_tasks: list[asyncio.Task[None]] = []

    async def may_finish(event: Event) -> bool:
        return bool(await connection.command("SISMEMBER", history_of(workspace, "may finish"), event.id))

    async def enter(event: Event, lease: PartitionLease) -> None:
        if event.type == SLOW:
            await connection.command("RPUSH", history_of(workspace, "begun"), f"{name} {event.id}")
            await eventually(lambda: may_finish(event), timeout_s=120)
        await asyncio.sleep(WORK_S)
        await connection.run(ENTER, workspace, *lease.arguments, event.subject)

    async def handle(event: Event, lease: PartitionLease) -> None:
        """Record an event; a slow event is recorded even after its time-out, as by a process that was paused."""
        if event.type != SLOW:
            return await enter(event, lease)
        slow_tasks.append(asyncio.create_task(enter(event, lease)))
        return await asyncio.shield(slow_tasks[-1])

    config = ConsumerConfig(workspace, GROUP, handle, lease_ms=lease_ms)
    consumer = Consumer(EventLog(connection, CATALOGUE), Cursors(connection), name, config)
    running = asyncio.create_task(consumer.run())
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, running.cancel)
    try:
        await running
    except (asyncio.CancelledError, Stale):
        await connection.close()


if __name__ == "__main__":
    asyncio.run(work(sys.argv[1], sys.argv[2], sys.argv[3], int(sys.argv[4])))
