"""Unit tests of the backlog of all workspaces."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any

from claudebench.agents.domains.sessions.store import SessionCounts
from claudebench.base.identity import OWN_AGENT
from claudebench.core.domains.tasks.model import TaskBacklog, UnservedTasks
from claudebench.core.domains.tasks.store import TaskQueue
from claudebench.core.store.idle import IdleState
from claudebench.server.health.backlog import (
    OTHER_QUEUES,
    QUEUES_SHOWN,
    UNSERVED_MAX_MS,
    BacklogMonitor,
    WorkspaceBacklog,
)
from claudebench.testing import eventually
from claudebench.work.domains.changes.store import MergeQueueFigures

if TYPE_CHECKING:
    import pytest

NO_SESSIONS = SessionCounts(0, 0, 0, 0, 0, 0, 0)


def monitor(**measured: WorkspaceBacklog) -> BacklogMonitor:
    """Return a monitor that has measured these workspaces."""
    unused: Any = None
    return BacklogMonitor(unused, unused, unused, unused, unused, unused, measured=measured)


def backlog(waiting_ms: int, *queues: TaskQueue) -> WorkspaceBacklog:
    """Return a workspace with two tasks that need a GPU."""
    tasks = TaskBacklog(2, 0, 0, 0, 0, 0, 1, 0, 0, waiting_ms, 0, [UnservedTasks(["gpu"], 2, waiting_ms)])
    return WorkspaceBacklog(tasks, list(queues), NO_SESSIONS, [])


class StandInStores:
    """The stores of two idle workspaces. `read` has each read workspace, and whether the numbers were complete then."""

    is_loaded = True

    def __init__(self) -> None:
        """Create the monitor of the workspaces."""
        stores: Any = self
        self.connection = SimpleNamespace(idle=IdleState())
        changes: Any = SimpleNamespace(measure=self.measure_merge_queue)
        self.monitor = BacklogMonitor(stores, stores, stores, stores, stores, changes)
        self.read: list[tuple[str, bool]] = []

    def known(self) -> list[str]:
        """Return the names of all workspaces."""
        return ["one", "two"]

    def active_since(self, _: float) -> list[str]:
        """Return a workspace that was active for a moment after the first round."""
        return ["brief"] if self.monitor.is_complete else []

    async def measure(self, workspace: str, _: str) -> tuple[TaskBacklog, list[TaskQueue]]:
        """Return a backlog of two tasks."""
        self.read.append((workspace, self.monitor.is_complete))
        return backlog(0).tasks, []

    async def measure_merge_queue(self, _: str) -> MergeQueueFigures:
        """Return an empty merge queue."""
        return MergeQueueFigures()

    async def count(self, _: str) -> SessionCounts:
        """Return no sessions."""
        return NO_SESSIONS

    async def states(self, _: str) -> list[Any]:
        """Return no consumer groups."""
        return []

    async def check(self, *_: object) -> int:
        """Find no stalled queue."""
        return 0


async def test_numbers_are_complete_when_all_workspaces_were_read(monkeypatch: pytest.MonkeyPatch) -> None:
    """The first round reads all workspaces. Later ones read those that changed, and now and then all with a backlog."""
    stores = StandInStores()
    running = asyncio.create_task(stores.monitor.run())
    await eventually(lambda: stores.monitor.is_complete)
    assert stores.read == [("one", False), ("two", False)]
    assert stores.monitor.totals()["pending"] == 4

    await eventually(lambda: stores.read[2:] == [("brief", True)])
    monkeypatch.setattr(stores.monitor, "_next_full_round_s", 0.0)
    await eventually(lambda: stores.read[-3:] == [("brief", True), ("one", True), ("two", True)])
    running.cancel()


def test_health_reports_tasks_that_waited_too_long_for_an_instance() -> None:
    """Tasks that no live instance can take are a problem after five minutes, and the longest wait is reported."""
    assert monitor(new=backlog(UNSERVED_MAX_MS - 1)).problem(OWN_AGENT) == ""

    found = monitor(new=backlog(UNSERVED_MAX_MS - 1), old=backlog(2 * UNSERVED_MAX_MS), other=backlog(UNSERVED_MAX_MS))
    assert "2 tasks in workspace old have waited for 10 min" in found.problem(OWN_AGENT)
    assert "roles gpu" in found.problem(OWN_AGENT)
    assert found.largest(lambda each: each.tasks.waiting_ms)[0] == ("old", 2 * UNSERVED_MAX_MS)


def test_queues_beyond_the_largest_are_added_up() -> None:
    """Queues with the same roles are added up over the workspaces, and those beyond the 20 largest become one."""
    many = [TaskQueue(f"role{n}", 1, n, is_served=True) for n in range(QUEUES_SHOWN + 2)]
    found = monitor(
        one=backlog(0, TaskQueue("gpu", 3, 7, is_served=True), *many),
        two=backlog(0, TaskQueue("gpu", 4, 5, is_served=False)),
    ).largest_queues()

    assert found[0][:3] == ("gpu", 7, 7)
    assert len(found) == QUEUES_SHOWN + 1
    assert found[-1][:3] == (OTHER_QUEUES, 3, QUEUES_SHOWN + 1)
