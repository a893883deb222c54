"""Counts what a batch of events costs the SQL record and the audit."""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING

from tests.support.call_counts import CallCounter

from claudebench.core.domains.audit.keys import load_or_create_keys
from claudebench.core.domains.audit.writer import AuditWriter
from claudebench.core.record.batch import EventBatch, ensure_positions, write_batch
from claudebench.core.record.database import Database, DatabaseAddress
from claudebench.core.record.log_reader import LogReader
from claudebench.server.app import DOMAINS

if TYPE_CHECKING:
    from pathlib import Path

    from sqlalchemy import Connection as Sql

    from claudebench.core.record.projection import EventApplier
    from claudebench.core.store.connection import Connection

TASKS = 16


async def count_recorded_tasks(store: Connection, folder: Path) -> dict[str, Counter[str]]:
    """Record the events of the store's first 16 tasks as one batch. Return its SQL rows and its Python calls."""
    page = await LogReader(store).read_after("default", "", limit=1_000)
    ids = {f"t-{n + 1}" for n in range(TASKS)}
    entries = [entry for entry in page.entries if entry.subject in ids]
    database = Database(DatabaseAddress(file=folder / "counted.db"))
    appliers: list[EventApplier] = [domain.projection(store) for domain in DOMAINS if domain.projection]
    appliers.append(AuditWriter(database, store, load_or_create_keys(folder / "counted.key")))

    def count(sql: Sql) -> dict[str, Counter[str]]:
        ensure_positions(sql, ["warm-up", "default"])
        write_batch(sql, EventBatch("warm-up", "", entries), appliers)  # fills the caches
        rows_before = _written_rows(sql)
        counter = CallCounter()
        counter.start()
        write_batch(sql, EventBatch("default", "", entries), appliers)
        calls = counter.stop()
        return {
            "worker task: SQL rows": Counter(written=(_written_rows(sql) - rows_before) // TASKS),
            f"batch of {TASKS} worker tasks: calls in the record": calls,
        }

    try:
        await database.prepare()
        return await database.write(count)
    finally:
        await database.close()


def _written_rows(sql: Sql) -> int:
    return int(sql.exec_driver_sql("SELECT total_changes()").scalar_one())
