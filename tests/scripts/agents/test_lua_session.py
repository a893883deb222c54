"""The scripts of agent sessions keep every index of the ledger right."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from claudebench.agents.domains.sessions.task_store import Handover, NoFreeTask, SessionTaskStore
from claudebench.core.domains.tasks.model import NewTask
from claudebench.errors import Conflict, LimitReached, Stale

if TYPE_CHECKING:
    from tests.scripts.script_ledger import Ledger

    from claudebench.agents.domains.sessions.tool_model import Outcome

DAY = 86_400_000


async def take(ledger: Ledger, session: str, n: int | None = None) -> str:
    """Take a task and return its id, or '' if none is free."""
    found = (await SessionTaskStore(ledger.connection).take(ledger.origin(session), n, keep_going=None)).result
    return found.task.id if isinstance(found, Handover) else ""


async def finish(ledger: Ledger, session: str, outcome: Outcome, n: int | None = None) -> int:
    """End a task and return its number."""
    store = SessionTaskStore(ledger.connection)
    return (await store.finish(ledger.origin(session), n, outcome, 'a "summary"')).result


async def add(ledger: Ledger, *tasks: tuple[str, ...]) -> None:
    """Add a task for each list of references."""
    store = SessionTaskStore(ledger.connection)
    await store.add(ledger.origin("claude-1"), [NewTask("do it", list(after)) for after in tasks])


async def test_tasks_of_two_sessions(ledger: Ledger) -> None:
    """Taking, giving back, failing and finishing tasks with dependencies leaves a consistent ledger."""
    for session in ("claude-1", "codex-1"):
        await ledger.register(session, dead_after_ms=DAY)
    await add(ledger, (), ("#1",), ("#1", "#2"), ())

    assert (await take(ledger, "claude-1"), await take(ledger, "codex-1")) == ("t-1", "t-4")
    assert await finish(ledger, "claude-1", "given_back") == 1
    assert await finish(ledger, "codex-1", "failed") == 4
    assert (await take(ledger, "claude-1"), await take(ledger, "codex-1")) == ("", "t-1")
    assert await finish(ledger, "codex-1", "completed") == 1
    assert await take(ledger, "claude-1") == "t-2"
    found = await SessionTaskStore(ledger.connection).take(ledger.origin("codex-1"), None, keep_going=None)
    assert found.result == NoFreeTask(pending=1, in_progress=1)


async def test_a_silent_session_cannot_finish_what_another_one_has(ledger: Ledger) -> None:
    """A session that was silent for too long loses its task, and its late result is refused."""
    await ledger.register("claude-1", dead_after_ms=5_000)
    await ledger.register("codex-1", dead_after_ms=DAY)
    await add(ledger, ())
    await take(ledger, "claude-1")
    await ledger.advance(20_000, living=["codex-1"])
    assert await take(ledger, "codex-1") == "t-1"

    with pytest.raises(Stale, match="t-1 went to codex-1"):
        await finish(ledger, "claude-1", "completed")
    with pytest.raises(Conflict, match="t-1 belongs to codex-1"):
        await take(ledger, "claude-1", 1)


async def test_a_full_queue_takes_all_tasks_or_none(ledger: Ledger, monkeypatch: pytest.MonkeyPatch) -> None:
    """If the tasks of a call do not all fit into the queue, none is added."""
    monkeypatch.setattr("claudebench.agents.domains.sessions.task_store.QUEUE_MAX", 3)
    await ledger.register("claude-1")
    await add(ledger, (), ())

    with pytest.raises(LimitReached):
        await add(ledger, (), ())

    await add(ledger, ())
    assert (await ledger.tasks.counts(ledger.workspace)).pending == 3
