"""Tests of the participants in a strategy switchover, with a clock that the test sets."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tests.scripts.script_ledger import SECOND

from claudebench.core.patterns.state import (
    BEGIN,
    SWITCH,
    ComponentStore,
    ParticipantState,
    ParticipantStatus,
    leader_role,
)
from claudebench.core.store.lease import RoleLeases

if TYPE_CHECKING:
    from tests.scripts.script_ledger import Ledger

COMPONENT = "events"


async def test_an_expired_participant_stays_out_when_the_clock_runs_back(ledger: Ledger) -> None:
    """A participant whose lease ended before a switchover is not a participant again when the clock runs backwards."""

    def now() -> str:
        return str(ledger.now_ms)

    components = ComponentStore(ledger.connection, now)
    leases = RoleLeases(ledger.connection, now)
    workspace = ledger.workspace
    state = await components.follow(
        workspace, COMPONENT, "lost", SECOND, ParticipantStatus(0, ParticipantState.RUNNING)
    )
    lease = await leases.acquire(workspace, leader_role(COMPONENT), "leader", 60 * SECOND)
    assert lease
    await components.step(BEGIN, ledger.origin(), lease, state, "distributed")
    state = await components.follow(
        workspace, COMPONENT, "here", 10 * SECOND, ParticipantStatus(1, ParticipantState.STOPPED)
    )

    ledger.now_ms += SECOND
    await components.step(SWITCH, ledger.origin(), lease, state)
    ledger.now_ms -= SECOND // 2

    assert [each.process for each in (await components.show(workspace, COMPONENT)).participants] == ["here"]


async def test_a_released_lead_stays_free_when_the_clock_runs_back(ledger: Ledger) -> None:
    """No time is left of a lease that its coordinator has released, so another process resumes the switchover."""
    leases = RoleLeases(ledger.connection, lambda: str(ledger.now_ms))
    lease = await leases.acquire(ledger.workspace, leader_role(COMPONENT), "leader", 60 * SECOND)
    assert lease
    await leases.release(lease)
    ledger.now_ms -= SECOND

    components = ComponentStore(ledger.connection, lambda: str(ledger.now_ms))
    assert (await components.show(ledger.workspace, COMPONENT)).leader_left_ms == 0
