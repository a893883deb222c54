"""Tests of data with a limited lifetime while the clock of the store jumps."""

from __future__ import annotations

from time import time
from typing import TYPE_CHECKING

import pytest
from msgspec.structs import replace
from sqlalchemy import create_engine
from tests.scripts.script_ledger import HOUR, MINUTE, SECOND

from claudebench.core.cluster.servers import ANNOUNCE, LEASE_MS, LEAVE
from claudebench.core.domains.tasks.model import TaskCreateRequest
from claudebench.core.domains.tasks.projection import TaskProjection
from claudebench.core.domains.tasks.store import CREATE
from claudebench.core.domains.tasks.stored_task import task_to_create
from claudebench.core.domains.tasks.tables import TASKS
from claudebench.core.log.retention import TRIM
from claudebench.core.record.log_reader import EXPIRABLE
from claudebench.core.record.rows import parse_entry
from claudebench.core.record.tables import METADATA
from claudebench.core.store.keys import prefix

if TYPE_CHECKING:
    from tests.scripts.script_ledger import Ledger

DAY = 24 * HOUR


async def create_with_key(ledger: Ledger) -> bytes:
    """Create a task with an idempotency key; return the position of its event."""
    origin = replace(ledger.origin(), idempotency=("key", b"fingerprint"))
    arguments = ledger.tasks.creation_arguments(task_to_create(TaskCreateRequest(text="a")))
    position: bytes = (await ledger.connection.change(CREATE, origin, *arguments))[0]
    return position


async def trim(ledger: Ledger) -> int:
    """Trim old events and return their number. Their ids have the real time, which is weeks before that of the test."""
    age_ms = ledger.now_ms - round(time() * 1000)
    gone, _ = await ledger.connection.change(TRIM, ledger.origin(), max(age_ms, 0) % (30 * DAY) + 7 * DAY, 500_000)
    return int(gone)


@pytest.mark.parametrize("jump_ms", [30 * DAY, -30 * DAY])
async def test_a_clock_jump_deletes_nothing(ledger: Ledger, jump_ms: int) -> None:
    """After a jump of a month, finished tasks, events, idempotency keys and offline instances are kept for a day."""
    first = await create_with_key(ledger)
    await ledger.update(1, status="completed")
    await ledger.register("w")
    await ledger.advance(10 * SECOND)
    assert (await ledger.state("w"), await ledger.retire(), await trim(ledger)) == ("OFFLINE", 0, 0)

    ledger.now_ms += jump_ms
    assert await create_with_key(ledger) == first
    for _ in range(3):
        ledger.now_ms += HOUR
        assert (await ledger.retire(), await trim(ledger)) == (0, 0)
    await ledger.sweep()
    assert await ledger.state("w") == "OFFLINE"

    ledger.now_ms -= jump_ms  # somebody corrects the clock
    assert await create_with_key(ledger) == first
    assert (await ledger.retire(), await trim(ledger)) == (0, 0)


async def test_deletion_continues_a_day_after_a_clock_jump(ledger: Ledger) -> None:
    """If the clock is not corrected within a day, old data is deleted as usual."""
    await ledger.create()
    await ledger.update(1, status="completed")
    await ledger.retire()
    ledger.now_ms += 30 * DAY
    assert await ledger.retire() == 0

    ledger.now_ms += DAY - MINUTE
    assert await ledger.retire() == 0
    ledger.now_ms += MINUTE
    assert await ledger.retire() == 1


async def test_the_record_keeps_its_rows_for_a_day_after_a_clock_jump(ledger: Ledger) -> None:
    """Rows of trimmed events may leave the record, except during the day after a jump of the clock."""
    position = await create_with_key(ledger)
    origin = ledger.origin()
    await ledger.connection.change(TRIM, origin, 7 * DAY, 0)
    for step_ms, expected in ((0, position), (200 * DAY, b""), (DAY, position)):
        ledger.now_ms += step_ms
        assert await ledger.connection.run(EXPIRABLE, origin.workspace, str(ledger.now_ms)) == expected


async def test_the_record_matches_a_store_whose_clock_was_set_back(ledger: Ledger) -> None:
    """A clock that is set back moves waiting tasks in their queues, which is no difference between store and record."""
    await ledger.sweep()
    await ledger.create()
    ledger.now_ms -= 10 * MINUTE
    await ledger.sweep()

    projection = TaskProjection(ledger.connection)
    log = await ledger.connection.command("XRANGE", f"{prefix(ledger.workspace)}ev", "-", "+")
    chunk = await projection.read_chunk(ledger.workspace, "")
    with create_engine("sqlite://").begin() as record:
        METADATA.create_all(record, [TASKS])
        projection.apply(record, ledger.workspace, [parse_entry(*each) for each in log])
        assert projection.compare(record, ledger.workspace, chunk) == ([], False)


async def test_a_dead_server_is_forgotten_after_the_clock_was_set_back(ledger: Ledger) -> None:
    """Its entry ends after one lease, not when the clock has reached the former time again."""

    async def announce(server: str) -> set[bytes]:
        arguments = (str(ledger.now_ms), server, server, LEASE_MS)
        return set(await ledger.connection.run(ANNOUNCE, ledger.workspace, *arguments))

    await announce("dead")
    ledger.now_ms -= HOUR
    assert await announce("other") == {b"dead", b"other"}
    ledger.now_ms += LEASE_MS
    assert await announce("third") == {b"third"}
    await ledger.connection.run(LEAVE, ledger.workspace, "third")
