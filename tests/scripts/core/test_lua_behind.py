"""Tests of `behind`: which readers of the event log have not passed a position."""

from __future__ import annotations

from typing import TYPE_CHECKING

from claudebench.core.domains.events.wait import BEHIND
from claudebench.core.log.cursors import Cursors

if TYPE_CHECKING:
    from tests.scripts.script_ledger import Ledger


async def find_behind(ledger: Ledger, *, has_record: bool) -> list[bytes]:
    """Return the names of the readers that do not have the newest event."""
    reply: list[bytes] = await ledger.connection.run(BEHIND, ledger.workspace, "", int(has_record))
    return reply[2::2]


async def test_a_record_that_has_not_reported_yet_is_behind(ledger: Ledger) -> None:
    """The record and the audit of a new workspace are behind until they report its newest event."""
    assert await find_behind(ledger, has_record=True) == []
    await ledger.create()
    assert await find_behind(ledger, has_record=True) == [b"record", b"audit"]
    assert await find_behind(ledger, has_record=False) == []


async def test_a_consumer_group_is_behind_until_all_its_partitions_are_at_the_end(ledger: Ledger) -> None:
    """One partition that has not passed the event is enough."""
    cursors = Cursors(ledger.connection)
    await ledger.create()
    await cursors.register(ledger.workspace, "notify")
    assert await find_behind(ledger, has_record=False) == [b"notify"]
    await cursors.skip_to_end(ledger.workspace, "notify")
    assert await find_behind(ledger, has_record=False) == []
