"""Measures the unfinished work of all workspaces, for `/metrics` and `/health`."""

from __future__ import annotations

import asyncio
from collections import Counter
from dataclasses import dataclass, field
from functools import partial, reduce
from heapq import nlargest
from operator import attrgetter, itemgetter
from time import monotonic
from typing import TYPE_CHECKING, NamedTuple

from claudebench.core.background import housekeep
from claudebench.errors import count_noun
from claudebench.work.domains.changes.store import ChangeStore, MergeQueueFigures

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

    from claudebench.agents.domains.sessions.store import SessionCounts, SessionStore
    from claudebench.base.identity import Identity
    from claudebench.core.domains.tasks.model import TaskBacklog
    from claudebench.core.domains.tasks.stalled_queues import StalledQueues
    from claudebench.core.domains.tasks.store import TaskQueue, TaskStore
    from claudebench.core.log.cursors import Cursors, GroupState
    from claudebench.core.store.workspaces import Workspaces

UNSERVED_MAX_MS = 300_000  # a task that lacks a suitable instance for longer is reported as a problem
AGES_EVERY_S = 10.0  # tasks and events in an idle workspace become older without a change
QUEUES_SHOWN = 20
WORKSPACES_SHOWN = 20
OTHER_QUEUES = "(other)"  # no role has such a name
TASK_COUNTS = (
    "pending",
    "in_progress",
    "completed",
    "failed",
    "cancelled",
    "dead_letters",
    "blocked",
    "live_instances",
    "offline_instances",
)


class WorkspaceBacklog(NamedTuple):
    """The unfinished work of a workspace: tasks, agents and questions, and the groups with events to handle.

    `stuck_tasks` wait for a failed or cancelled task, for a missing worker, or for one that ignores them.
    """

    tasks: TaskBacklog
    queues: Sequence[TaskQueue]
    sessions: SessionCounts
    groups: list[GroupState]
    stuck_tasks: int = 0
    merge_queue: MergeQueueFigures = MergeQueueFigures()

    @property
    def dead_events(self) -> int:
        return sum(group.dead_letters for group in self.groups)

    @property
    def is_empty(self) -> bool:
        has_tasks = any(getattr(self.tasks, name) for name in TASK_COUNTS)
        return not (has_tasks or any(self.sessions) or self.groups or any(self.merge_queue))


@dataclass(slots=True)
class BacklogMonitor:
    """The last measurement of each workspace that is not empty.

    `is_complete` is False until every workspace was measured. `read_at_s` is when the last complete round began: all
    earlier changes are measured.
    """

    tasks: TaskStore
    sessions: SessionStore
    cursors: Cursors
    workspaces: Workspaces
    stalled_queues: StalledQueues
    changes: ChangeStore
    given_ms: Callable[[], str] = str  # returns a time that replaces the store's clock in tests, or ''
    measured: dict[str, WorkspaceBacklog] = field(default_factory=dict)
    is_complete: bool = False
    read_at_s: float = field(default_factory=monotonic)
    _next_full_round_s: float = 0.0
    _unmeasured: set[str] = field(default_factory=set)  # in this round

    async def run(self) -> None:
        sleep = partial(self.workspaces.connection.idle.sleep, idle_s=AGES_EVERY_S)
        await housekeep(self._next_round, self._measure, sleep)

    def _next_round(self) -> Iterator[str]:
        """Yield the workspaces that have changed. Now and then, yield all with unfinished work, because it ages.

        The caller must finish `_measure` for each workspace before it resumes this generator. The code after the last
        `yield` records the round as complete if none of these measurements has failed.
        """
        began_s = monotonic()
        wanted = self.workspaces.active_since(self.read_at_s)
        is_full_round = self.workspaces.is_loaded and began_s >= self._next_full_round_s
        if is_full_round:
            wanted += self.measured if self.is_complete else self.workspaces.known()
        self._unmeasured = set(wanted)
        yield from dict.fromkeys(wanted)
        if self._unmeasured:  # a measurement has failed, so the round is not complete
            return
        self.read_at_s = began_s
        if is_full_round:
            self.is_complete = True
            self._next_full_round_s = began_s + AGES_EVERY_S

    async def _measure(self, workspace: str) -> None:
        """Read a workspace's unfinished work into `measured`, and mark the workspace as done for this round."""
        (tasks, queues), sessions, groups, merge_queue = await asyncio.gather(
            self.tasks.measure(workspace, self.given_ms()),
            self.sessions.count(workspace),
            self.cursors.states(workspace),
            self.changes.measure(workspace),
        )
        late_groups = [group for group in groups if group.behind_ms or group.dead_letters or group.has_gap]
        stuck_tasks = tasks.blocked + await self.stalled_queues.check(workspace, tasks.waiting_ms)
        backlog = WorkspaceBacklog(tasks, queues, sessions, late_groups, stuck_tasks, merge_queue)
        self._unmeasured.discard(workspace)
        if backlog.is_empty:
            self.measured.pop(workspace, None)
        else:
            self.measured[workspace] = backlog

    def totals(self) -> Counter[str]:
        """Return the sums of the tasks and instances of all workspaces."""
        totals: Counter[str] = Counter()
        for backlog in self.measured.values():
            for name in TASK_COUNTS:
                totals[name] += getattr(backlog.tasks, name)
        return totals

    def largest_queues(self) -> list[TaskQueue]:
        """Return the 20 largest queues, added up over all workspaces, and the sum of the others as `OTHER_QUEUES`."""
        queues: dict[str, TaskQueue] = {}
        for backlog in self.measured.values():
            for queue in backlog.queues:
                queues[queue.signature] = _merge_queues(queues.get(queue.signature), queue)
        largest = nlargest(QUEUES_SHOWN, queues.values(), key=attrgetter("tasks"))
        others = [queue._replace(signature=OTHER_QUEUES) for queue in queues.values() if queue not in largest]
        if others:
            largest.append(reduce(_merge_queues, others))
        return largest

    def largest(self, measure: Callable[[WorkspaceBacklog], int]) -> list[tuple[str, int]]:
        """Return the 20 workspaces with the largest numbers, without those that have 0."""
        numbers = ((name, measure(backlog)) for name, backlog in self.measured.items())
        nonzero = ((name, number) for name, number in numbers if number)
        return nlargest(WORKSPACES_SHOWN, nonzero, key=itemgetter(1))

    def problem(self, who: Identity) -> str:
        """Return the workspace whose tasks have waited longest without a suitable instance, and what to do; or ''."""
        visible = filter(who.may_use, self.measured)
        waiting = [(queue.waiting_ms, name, queue) for name in visible for queue in self.measured[name].tasks.unserved]
        waiting_ms, workspace, queue = max(waiting, default=(0, "", None), key=itemgetter(0))
        if queue is None or waiting_ms < UNSERVED_MAX_MS:
            return ""
        verb = "has" if queue.tasks == 1 else "have"
        return (
            f"{count_noun(queue.tasks, 'task')} in workspace {workspace} {verb} waited for {waiting_ms // 60_000} min, "
            f"because no live instance has {queue.needs}; start a worker for them"
        )


def _merge_queues(first: TaskQueue | None, second: TaskQueue) -> TaskQueue:
    if first is None:
        return second
    waiting_ms = max(first.waiting_ms, second.waiting_ms)
    return first._replace(tasks=first.tasks + second.tasks, waiting_ms=waiting_ms)
