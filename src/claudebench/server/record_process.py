"""Under load, a second process writes the batches of the record and the audit, so that they use another core.

The projector stays in the server. It holds the role, reads the log and waits for each batch, so there is one writer at
a time. If the process does not confirm a batch, it is killed and the server writes that batch. If the process had
committed it after all, the batch no longer starts at the recorded position and is refused.

The process neither connects to the store nor listens on a port. It reads pickled requests from its standard input; the
first request contains the secrets. The process ends when its input is closed, even within a transaction, so it does not
outlive a killed server.
"""

from __future__ import annotations

import asyncio
import gc
import os
import pickle
import sys
from contextlib import suppress
from time import monotonic
from typing import TYPE_CHECKING, Any

import msgspec
import structlog

from claudebench.base.machine.build import was_replaced
from claudebench.base.secrets.redaction import OWN_TOKENS
from claudebench.core.domains.audit.writer import append_rows
from claudebench.core.offload_process import OffloadProcess, read_request, write_reply
from claudebench.core.record.batch import EventBatch, write_batch
from claudebench.core.record.database import Database
from claudebench.core.record.rows import parse_entry

if TYPE_CHECKING:
    from claudebench.core.background import Sleep
    from claudebench.core.domains.audit.hash_chain import AuditChainState
    from claudebench.core.domains.audit.writer import AuditWriter
    from claudebench.core.record.projector import Projector

log = structlog.get_logger("claudebench")
CHECK_EVERY_S = 1.0
# The process starts after LOAD_CHECKS consecutive checks with at least LOAD_PER_S events a second.
LOAD_PER_S = 1_000
LOAD_CHECKS = 2
# It ends after QUIET_CHECKS consecutive checks with fewer than QUIET_PER_S events a second.
QUIET_PER_S = 200
QUIET_CHECKS = 10
RESTART_AFTER_S = 30.0
REPLY_WITHIN_S = 10.0
# structlog would import rich, which takes 80 ms.
PROGRAM = f"import asyncio, sys; sys.modules['rich'] = None; from {__name__} import serve; asyncio.run(serve())"


async def offload(projector: Projector, audit: AuditWriter) -> None:
    """Start and end the process as the load changes. Return if there is one core, or the package was updated."""
    busy_checks = 0
    idle = projector.leases.connection.idle
    while _count_cores() > 1:
        events_per_s = await _measure_load(projector, idle.sleep)
        busy_checks = busy_checks + 1 if events_per_s >= LOAD_PER_S else 0
        if busy_checks >= LOAD_CHECKS:
            if was_replaced():
                return
            await _run_until_quiet(projector, audit)
            busy_checks = 0


def _count_cores() -> int:
    if sys.platform == "linux":
        return len(os.sched_getaffinity(0))
    return os.cpu_count() or 1


async def _measure_load(projector: Projector, sleep: Sleep) -> float:
    """Wait for one check interval, and return the events per second that the projector wrote during it."""
    events = projector.stats.events
    began_s = monotonic()
    await sleep(CHECK_EVERY_S)
    return (projector.stats.events - events) / (monotonic() - began_s)


async def _run_until_quiet(projector: Projector, audit: AuditWriter) -> None:
    """Start the second process, and let it write the batches until the load falls or the process fails."""
    quiet_checks = 0
    process = OffloadProcess("-c", PROGRAM)
    await process.start()

    async def write(workspace: str, start: str, raw_entries: list[Any]) -> bool:
        """Send the log entries after position `start` to the process, and return whether it has stored them."""
        packed = msgspec.msgpack.encode(raw_entries)  # several times as fast as a pickle
        if heads := await _request(process, (workspace, start, packed, audit.known_chain(workspace), OWN_TOKENS)):
            audit.add_written(workspace, *heads)
        return bool(heads)

    try:
        setup = (projector.database.address, audit.keys, [type(projection) for projection in projector.projections])
        if await _request(process, setup) and not was_replaced():  # an update may have come during its imports
            projector.write_elsewhere = write
        while quiet_checks < QUIET_CHECKS and process.pid:
            events_per_s = await _measure_load(projector, asyncio.sleep)
            quiet_checks = quiet_checks + 1 if events_per_s < QUIET_PER_S else 0
    finally:
        projector.write_elsewhere = None
        await process.kill()
    if quiet_checks < QUIET_CHECKS:
        log.warning("the process that wrote the record has ended; the server writes it again")
        await asyncio.sleep(RESTART_AFTER_S)


async def _request(process: OffloadProcess, request: object) -> Any:
    """Send a request to the process and return its reply. Without a reply in time, kill the process and return None."""
    with suppress(OSError, EOFError):  # a timeout is an OSError
        process.send(pickle.dumps(request))
        async with asyncio.timeout(REPLY_WITHIN_S):
            return pickle.loads(await process.receive())  # noqa: S301 - our own
    await process.kill()
    return None


async def serve() -> None:
    """In the second process, write batches until the input ends or a write fails, whose error the server will log."""

    async def write(workspace: str, start: str, packed: bytes, chain: AuditChainState, tokens: set[str]) -> None:
        """Write a batch to the record and the audit log in one transaction. `tokens` are secrets to mask."""
        OWN_TOKENS.update(tokens)
        batch = EventBatch(workspace, start, [parse_entry(*raw_entry) for raw_entry in msgspec.msgpack.decode(packed)])

        def work(sql: Any) -> object:
            write_batch(sql, batch, projections)
            return append_rows(sql, keys, workspace, batch.entries, chain)

        write_reply(pickle.dumps(await database.write(work)))

    try:
        address, keys, projections = await asyncio.to_thread(_read_pickle)
        database = Database(address)
        gc.freeze()  # the imports, which each batch would otherwise make the collector visit
        gc.set_threshold(20_000, 50, 100)
        write_reply(pickle.dumps("ready"))
        async with asyncio.TaskGroup() as writes:
            while True:  # also during a write, to notice the end of the server
                request = await asyncio.to_thread(_read_pickle)
                writes.create_task(write(*request))
    finally:
        os._exit(0)  # without waiting for the threads


def _read_pickle() -> Any:
    return pickle.loads(read_request())  # noqa: S301 - from the server
