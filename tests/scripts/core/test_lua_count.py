"""Tests of the scripts that measure a workspace for the metrics."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tests.scripts.agents.test_lua_questions import Questions
from tests.scripts.core.test_lua_cursor import ConsumerGroup
from tests.scripts.script_ledger import HOUR, MINUTE, SECOND

from claudebench.agents.domains.sessions.store import (
    Activity,
    Presence,
    Session,
    SessionCounts,
    SessionSpec,
    SessionStore,
)
from claudebench.core.log.cursors import GroupState
from claudebench.core.log.position import parse_position

if TYPE_CHECKING:
    from tests.scripts.script_ledger import Ledger


async def open_session(ledger: Ledger, store: SessionStore, state: str, *, is_calling: bool = False) -> str:
    """Start an agent session that does something, and return its instance."""
    id_ = f"{state} {is_calling}"
    instance = await store.open(SessionSpec(ledger.workspace, "claude-code", id_))
    session = Session(ledger.workspace, instance, id_, "claude-code")
    await store.observe(session, Activity(state, "", []), Presence(is_calling, ("repository", "checkout")))  # type: ignore[arg-type]
    return instance


async def test_sessions_are_counted_by_state(ledger: Ledger) -> None:
    """A session is idle, working, silent after five minutes without a hook, or waiting for an answer.

    A long tool call is not silence.
    """
    store = SessionStore(ledger.connection, lambda: str(ledger.now_ms))
    for state, is_calling in (("idle", False), ("working", False), ("working", True)):
        await open_session(ledger, store, state, is_calling=is_calling)
    asking = await store.open(SessionSpec(ledger.workspace, "codex", "asking"))
    await store.observe(Session(ledger.workspace, asking, "asking", "codex"), Activity("working", "", []))
    await Questions(ledger).ask(asking)

    assert await store.count(ledger.workspace) == SessionCounts(2, 1, 0, 1, 1, 0, 0)
    ledger.now_ms += 6 * MINUTE
    assert await store.count(ledger.workspace) == SessionCounts(1, 1, 1, 1, 1, 6 * MINUTE, 0)
    ledger.now_ms += 24 * HOUR
    assert (await store.count(ledger.workspace))[:4] == (0, 0, 0, 0)


async def test_a_group_is_as_late_as_its_oldest_unhandled_event(ledger: Ledger) -> None:
    """The lag of a consumer group is the age of the first event after its lowest position; 0 at the end of the log."""
    group = ConsumerGroup(ledger)
    assert await group.cursors.states(ledger.workspace) == []

    await group.cursors.register(ledger.workspace, "g", 2)
    first, last = await group.append(2)
    ahead, behind = await group.take("a")
    await group.commit("a", ahead, last)
    ledger.now_ms = parse_position(last)[0] + 5 * SECOND

    assert (await group.cursors.states(ledger.workspace))[0].behind_ms >= 5 * SECOND
    await group.commit("a", behind, first)
    assert await group.cursors.states(ledger.workspace) == [GroupState("g", 5 * SECOND, 0, has_gap=False)]
    await group.commit("a", behind, last)
    assert await group.cursors.states(ledger.workspace) == [GroupState("g", 0, 0, has_gap=False)]
