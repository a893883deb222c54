"""The script `list` finds agent sessions that have become silent."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tests.scripts.script_ledger import MINUTE

from claudebench.agents.domains.sessions.sessions import describe_session
from claudebench.agents.domains.sessions.store import Activity, Presence, Session, SessionSpec, SessionStore

if TYPE_CHECKING:
    from tests.scripts.script_ledger import Ledger


async def test_a_working_session_without_hooks_is_silent(ledger: Ledger) -> None:
    """A session is silent after five minutes without a hook, unless it runs a tool, is idle or has a worker."""
    store = SessionStore(ledger.connection, lambda: str(ledger.now_ms))
    working = Activity("working", "", [])
    idle = Activity("idle", "", [])
    sessions = (("thinks", False, working), ("tests", True, working), ("waits", False, idle), ("task", False, working))
    for id_, is_calling, activity in sessions:
        instance = await store.open(SessionSpec(ledger.workspace, "claude", id_))
        session = Session(ledger.workspace, instance, id_, "claude")
        await store.observe(session, activity, Presence(is_calling, ("shop", "host:/shop")))
    await store.find_worker_task(ledger.workspace, "claude-4", named="t-1")

    async def silent() -> list[str]:
        now_ms, *rows = await store.read_latest(ledger.workspace, 10)
        return [each.instance_id for row in rows if (each := describe_session("", now_ms, row)).silent]

    await ledger.advance(4 * MINUTE)
    assert await silent() == []
    await ledger.advance(2 * MINUTE)
    assert await silent() == ["claude-1"]
