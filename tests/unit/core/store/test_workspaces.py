"""Unit tests of the workspaces that background loops visit."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any, cast

from claudebench.core.store import workspaces as module
from claudebench.core.store.idle import IdleState
from claudebench.core.store.workspaces import ADD, IDLE_PER_S, Rotation, Workspaces

if TYPE_CHECKING:
    import pytest

    from claudebench.core.store.connection import Connection
    from claudebench.core.store.script import LuaScript

STORED = {f"w{number}" for number in range(95)}


class StoredWorkspaces:
    """A connection to a store with 95 workspaces, of which no other server changes one."""

    def __init__(self) -> None:
        self.idle = IdleState()

    def run(self, script: LuaScript, _workspace: str, name: object) -> asyncio.Future[Any]:
        """Return the names, or the number of the newest change."""
        reply: asyncio.Future[Any] = asyncio.get_running_loop().create_future()
        reply.set_result([each.encode() for each in STORED] if script is ADD and name == "" else [0])
        return reply


async def test_a_round_has_all_active_workspaces_and_few_idle_ones(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each round has every active workspace and at most ten idle ones; in turn, each workspace is visited."""
    now_s = 1_000.0
    monkeypatch.setattr(module, "monotonic", lambda: now_s)
    workspaces = Workspaces(cast("Connection", StoredWorkspaces()))
    await workspaces.refresh()
    assert set(Rotation(workspaces)()) == STORED  # after the start, any workspace may have instances

    for name in STORED:
        workspaces.mark_idle(name)
    workspaces.add("changed")
    rotation = Rotation(workspaces, _last_round_s=now_s)
    visited: set[str] = set()
    for _ in range(10):
        now_s += 1
        names = rotation()
        assert "changed" in names
        assert len(names) <= 1 + IDLE_PER_S
        visited.update(names)
    assert visited == STORED | {"changed"}


async def test_a_change_between_two_distant_rounds_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    """A workspace that became idle again counts as active since the time before its change, but not since later."""
    now_s = 1_000.0
    monkeypatch.setattr(module, "monotonic", lambda: now_s)
    workspaces = Workspaces(cast("Connection", StoredWorkspaces()))
    workspaces.add("changed")
    now_s += 60
    workspaces.mark_idle("changed")

    assert workspaces.active() == []
    assert workspaces.active_since(1_000.0) == ["changed"]
    assert workspaces.active_since(now_s + 1) == []
