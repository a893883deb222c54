"""Tests of the rate limits in the store, with a clock that the test sets."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tests.scripts.script_ledger import HOUR, MINUTE, SECOND

from claudebench.core.resilience.hybrid import LEASE
from claudebench.core.store.keys import KEYS, prefix

if TYPE_CHECKING:
    from tests.scripts.script_ledger import Ledger


async def lease(ledger: Ledger, wanted: int, later: int = 0, name: str = "a", *, burst: int = 10) -> tuple[int, int]:
    """Take calls of a limit of ten calls per second."""
    arguments = (name, 100, burst, wanted, later)
    calls, wait_ms = await ledger.connection.run(LEASE, ledger.workspace, str(ledger.now_ms), *arguments)
    return calls, wait_ms


async def test_a_lease_never_exceeds_the_limit(ledger: Ledger) -> None:
    """A quota grants its burst, then its rate, and reports when the next call is allowed."""
    assert await lease(ledger, 7) == (7, 0)
    assert await lease(ledger, 7) == (3, 0)
    assert await lease(ledger, 7) == (0, 100)
    ledger.now_ms += 250
    assert await lease(ledger, 7) == (2, 0)
    assert await lease(ledger, 7) == (0, 50)
    ledger.now_ms += HOUR
    assert await lease(ledger, 20) == (10, 0)


async def test_servers_take_turns_when_a_limit_is_used_up(ledger: Ledger) -> None:
    """Each refused server gets the next calls, unless they would come after the time in which a limit refills."""
    await lease(ledger, 10)

    assert [await lease(ledger, 9, 4) for _ in range(3)] == [(4, 400), (4, 800), (0, 900)]
    ledger.now_ms += 900
    assert await lease(ledger, 9, 4) == (1, 0)


async def test_a_clock_that_was_set_back_blocks_no_limit(ledger: Ledger) -> None:
    """After the clock was set back, a used-up quota has its next call after the usual time."""
    await lease(ledger, 10)
    ledger.now_ms -= HOUR

    assert await lease(ledger, 1) == (0, 100)
    ledger.now_ms += 100
    assert await lease(ledger, 1) == (1, 0)


async def test_unused_limits_are_deleted(ledger: Ledger) -> None:
    """Quotas that nobody uses any more take no memory."""
    for number in range(20):
        await lease(ledger, 1, name=str(number))
        ledger.now_ms += SECOND

    key = prefix(ledger.workspace) + KEYS["limits"].tail
    assert await ledger.connection.command("ZCARD", key) == 1
    assert 0 < await ledger.connection.command("PTTL", key) <= MINUTE + SECOND


async def test_a_limit_for_a_month_is_kept_for_a_month(ledger: Ledger) -> None:
    """A used-up quota stays used up until its next call is allowed, however long that takes."""
    month = 30 * 24 * HOUR
    assert await ledger.connection.run(LEASE, ledger.workspace, str(ledger.now_ms), "a", month, 1, 1, 0) == [1, 0]
    assert await lease(ledger, 1, name="b") == (1, 0)

    assert await ledger.connection.command("PTTL", prefix(ledger.workspace) + KEYS["limits"].tail) >= month
