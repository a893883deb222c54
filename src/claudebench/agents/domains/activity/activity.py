"""`event.activity` and `session.timeline`. A server keeps the last hour of recently requested workspaces."""

from __future__ import annotations

import asyncio
from collections import Counter
from functools import partial
from time import monotonic, time
from typing import TYPE_CHECKING

from claudebench.agents.domains.activity import model
from claudebench.agents.domains.activity.workspace_activity import (
    SERIES,
    SLOT_MS,
    WINDOW_MS,
    WorkspaceActivity,
    find_p99,
)
from claudebench.core.log.kinds import KINDS
from claudebench.core.patterns.label import Consistency
from claudebench.core.resilience.policy import COSTLY
from claudebench.core.rpc.command import handler
from claudebench.core.rpc.command_docs import CommandDocs, Example
from claudebench.core.rpc.context import Context
from claudebench.core.store.workspaces import Workspaces
from claudebench.core.telemetry.timestamps import iso

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from claudebench.agents.domains.activity.log_summary import LogSummaries

WORKSPACES_MAX = 100
FORGET_AFTER_S = 600.0
WAIT_S = 0.5
LANES_MAX = 500


class ActivityReader:
    """A cache of recent activity per workspace. Each request updates it with the events since the last request."""

    def __init__(self, log: LogSummaries) -> None:
        self._log = log
        self._activities: dict[str, WorkspaceActivity] = {}  # least recently used first
        self._read_tasks: dict[str, asyncio.Task[None]] = {}  # by workspace
        self._began_s: dict[str, float] = {}  # by workspace: when its read task began
        self._read_lock = asyncio.Lock()  # reading many workspaces at once would delay commands

    async def read(self, workspaces: Iterable[str]) -> dict[str, WorkspaceActivity]:
        """Return the activity of workspaces, with all events until now.

        If the log has more than can be read in half a second, reading continues in the background, and what is missing
        is unknown.

        Raises:
            Unavailable: the store does not answer.
        """
        activities = {name: self._get_or_create(name) for name in workspaces}
        positions = {name: activity.position for name, activity in activities.items()}
        now_ms, changed = await self._log.find_changed(positions)
        tasks = []
        for name, activity in activities.items():
            if name in changed or not activity.is_complete:
                tasks.append(self._start_reading(name, activity))
            else:
                activity.now_ms = max(activity.now_ms, now_ms)
        if tasks:
            done, _ = await asyncio.wait(tasks, timeout=WAIT_S)
            for task in done:
                task.result()
        return activities

    @property
    def lag_s(self) -> float:
        """The age of the oldest read that has not yet reached the end of its log, or 0."""
        return monotonic() - min(self._began_s.values()) if self._began_s else 0.0

    def _get_or_create(self, workspace: str) -> WorkspaceActivity:
        """Return a workspace's cache entry. If the cache is full, evict the least recently used entry."""
        activity = self._activities.pop(workspace, None)
        if not activity or activity.used_s < monotonic() - FORGET_AFTER_S:
            activity = WorkspaceActivity()
        activity.used_s = monotonic()
        self._activities[workspace] = activity
        if len(self._activities) > WORKSPACES_MAX:
            del self._activities[next(iter(self._activities))]
        return activity

    def _start_reading(self, workspace: str, activity: WorkspaceActivity) -> asyncio.Task[None]:
        """Request a read of new events, and return the task that does it. A workspace has at most one such task."""
        activity.needs_read = True
        task = self._read_tasks.get(workspace)
        if not task or task.done():
            task = asyncio.create_task(self._read_new(workspace, activity))
            self._read_tasks[workspace] = task
            task.add_done_callback(partial(self._forget_task, workspace))
            self._began_s[workspace] = monotonic()
        return task

    async def _read_new(self, workspace: str, activity: WorkspaceActivity) -> None:
        """Add the log's new events to `activity`, page by page, until it has them all and no request wants more."""
        while activity.needs_read:
            async with self._read_lock:
                # Cleared before the read: a request that arrives during the read sets it again, and gets a newer one.
                activity.needs_read = False
                began_s = monotonic()
                summary = await self._log.read(workspace, activity.position, WINDOW_MS)
                activity.add(summary)
                if summary.has_more:
                    activity.needs_read = True
                    await asyncio.sleep(monotonic() - began_s)  # leaves half of the time to commands

    def _forget_task(self, workspace: str, task: asyncio.Task[None]) -> None:
        """Remove a finished read task, unless a newer one has already replaced it."""
        if self._read_tasks.get(workspace) is task:
            del self._read_tasks[workspace], self._began_s[workspace]
        if not task.cancelled():
            task.exception()  # stops asyncio from logging an error; a request that still waits raises it


@handler("event.activity", right="read", consistency=Consistency.DERIVED, changes=False, policy=COSTLY)
async def activity(
    request: model.ActivityRequest, context: Context, reader: ActivityReader, workspaces: Workspaces
) -> model.RecentActivity:
    """Count the events, tasks and tool calls of the last hour in intervals of two minutes."""
    names = await workspaces.select(context.identity, context.workspace, all_workspaces=request.all_workspaces)
    activities = list((await reader.read(names)).values())
    now_ms = _now_ms(activities)
    series_per_workspace = []
    for workspace_activity in activities:
        series_per_workspace.append(workspace_activity.series(now_ms))
        await asyncio.sleep(0)  # lets hook calls run between workspaces
    series = {}
    for name in (*SERIES, "events", "pending", *KINDS):
        series[name] = _add_up([workspace_series[name] for workspace_series in series_per_workspace])

    # One histogram of the guard's decision times for each interval, over all workspaces.
    durations_per_workspace = [workspace_activity.counts.durations(now_ms) for workspace_activity in activities]
    durations = [
        _merge(histograms[interval] for histograms in durations_per_workspace) for interval in range(model.INTERVALS)
    ]
    return model.RecentActivity(
        begin=iso((now_ms // SLOT_MS + 1) * SLOT_MS - model.INTERVALS * model.INTERVAL_MS),
        interval_ms=model.INTERVAL_MS,
        events=series["events"],
        created=series["created"],
        completed=series["completed"],
        failed=series["failed"],
        calls=series["calls"],
        denied=series["denied"],
        pending=series["pending"],
        guard_p99_us=[find_p99(histogram) for histogram in durations],
        hour_guard_p99_us=find_p99(_merge(durations)),
        kinds={kind: _sum_if_known(series[kind]) for kind in KINDS},
    )


@handler("session.timeline", right="read", consistency=Consistency.DERIVED, changes=False, policy=COSTLY)
async def timeline(
    request: model.TimelineRequest, context: Context, reader: ActivityReader, workspaces: Workspaces
) -> model.SessionTimeline:
    """Return what agent sessions did in the last 30 minutes, as spans of time."""
    names = await workspaces.select(context.identity, context.workspace, all_workspaces=request.all_workspaces)
    activities = await reader.read(names)
    now_ms = _now_ms(activities.values())
    lanes: list[model.TimelineLane] = []
    for name, workspace_activity in activities.items():
        lanes += _lanes(name, workspace_activity, request.instance_id, now_ms)
        await asyncio.sleep(0)
    return model.SessionTimeline(iso(now_ms - model.TIMELINE_MS), iso(now_ms), lanes[:LANES_MAX])


def _now_ms(activities: Iterable[WorkspaceActivity]) -> int:
    """Return the latest time that the store has reported, or the local time if there is no workspace."""
    return max((workspace_activity.now_ms for workspace_activity in activities), default=int(time() * 1000))


def _add_up(rows: Sequence[model.Series]) -> model.Series:
    """Add the series of several workspaces. A sum with an unknown value is unknown."""
    columns = [[row[at] for row in rows] for at in range(model.INTERVALS)]
    return [_sum_if_known(column) for column in columns]


def _sum_if_known(values: model.Series) -> int | None:
    if None in values:
        return None
    return sum(filter(None, values))


def _merge(counters: Iterable[Counter[int]]) -> Counter[int]:
    """Add up histograms that map a duration to its number of occurrences."""
    total: Counter[int] = Counter()
    for counter in filter(None, counters):
        total.update(counter)
    return total


def _lanes(workspace: str, activity: WorkspaceActivity, instance: str, now_ms: int) -> list[model.TimelineLane]:
    """Return a timeline lane for each active session. With `instance`, only for that session and its subagents."""
    lanes = []
    for name, session in activity.sessions.items():
        if instance and name != instance and not name.startswith(f"{instance}."):
            continue
        if spans := session.spans(now_ms):
            parts = session.parts(now_ms) if instance else []
            lanes.append(model.TimelineLane(workspace, name, spans, session.calls(now_ms), parts))
    return sorted(lanes, key=lambda lane: lane.instance_id)


COMMANDS = (activity, timeline)

_BEGIN = "2026-03-01T08:00:00.000Z"
_END = "2026-03-01T09:00:00.000Z"
_NONE = [0] * 30
_UNKNOWN = [None] * 30

EXAMPLES = {
    "event.activity": CommandDocs(
        (
            Example(
                "a workspace without events",
                {},
                {
                    "begin": _BEGIN,
                    "intervalMs": 120_000,
                    **dict.fromkeys(("events", "created", "completed", "failed", "calls", "denied", "pending"), _NONE),
                    "guardP99Us": _UNKNOWN,
                    "hourGuardP99Us": None,
                    "kinds": dict.fromkeys(("tasks", "calls", "denied", "agents", "deliveries", "operator"), 0),
                },
            ),
        )
    ),
    "session.timeline": CommandDocs(
        (Example("a workspace without sessions", {}, {"begin": _BEGIN, "end": _END, "lanes": []}),)
    ),
}
