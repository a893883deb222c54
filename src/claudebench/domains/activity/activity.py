"""`event.activity` and `session.timeline`. A server keeps the last hour of recently requested workspaces."""

from __future__ import annotations

import asyncio
from collections import Counter
from functools import partial
from time import monotonic, time
from typing import TYPE_CHECKING

from claudebench.core.log.kinds import KINDS
from claudebench.core.patterns.label import Consistency
from claudebench.core.resilience.policy import COSTLY
from claudebench.core.rpc.command import handler
from claudebench.core.rpc.command_docs import CommandDocs, Example
from claudebench.core.rpc.context import Context
from claudebench.core.store.workspaces import Workspaces
from claudebench.core.telemetry.timestamps import iso
from claudebench.domains.activity import model
from claudebench.domains.activity.workspace_activity import SERIES, SLOT_MS, WINDOW_MS, WorkspaceActivity, find_p99

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from claudebench.domains.activity.log_summary import LogSummaries

WORKSPACES_MAX = 100
FORGET_AFTER_S = 600.0
WAIT_S = 0.5
LANES_MAX = 500


class ActivityReader:
    """Reads a log only on request, and then only the events since the last request."""

    def __init__(self, log: LogSummaries) -> None:
        self._log = log
        self._activities: dict[str, WorkspaceActivity] = {}  # the one that was read last is the last
        self._tasks: dict[str, asyncio.Task[None]] = {}
        self._began_s: dict[str, float] = {}  # when the tasks began
        self._turn = asyncio.Lock()  # reading many workspaces at once would delay commands

    async def read(self, workspaces: Iterable[str]) -> dict[str, WorkspaceActivity]:
        """Return the activity of workspaces, with all events until now.

        If the log has more than can be read in half a second, reading continues in the background, and what is missing
        is unknown.

        Raises:
            Unavailable: the store does not answer.
        """
        found = {name: self._open(name) for name in workspaces}
        now_ms, changed = await self._log.find_changed({name: each.position for name, each in found.items()})
        tasks = []
        for name, each in found.items():
            if name in changed or not each.is_complete:
                tasks.append(self._begin(name, each))
            else:
                each.now_ms = max(each.now_ms, now_ms)
        if tasks:
            done, _ = await asyncio.wait(tasks, timeout=WAIT_S)
            for task in done:
                task.result()
        return found

    @property
    def lag_s(self) -> float:
        """The longest time for which the reader has not reached the end of a log."""
        return monotonic() - min(self._began_s.values()) if self._began_s else 0.0

    def _open(self, workspace: str) -> WorkspaceActivity:
        activity = self._activities.pop(workspace, None)
        if not activity or activity.used_s < monotonic() - FORGET_AFTER_S:
            activity = WorkspaceActivity()
        activity.used_s = monotonic()
        self._activities[workspace] = activity
        if len(self._activities) > WORKSPACES_MAX:
            del self._activities[next(iter(self._activities))]
        return activity

    def _begin(self, workspace: str, activity: WorkspaceActivity) -> asyncio.Task[None]:
        activity.is_wanted = True
        task = self._tasks.get(workspace)
        if not task or task.done():
            task = self._tasks[workspace] = asyncio.create_task(self._read_new(workspace, activity))
            task.add_done_callback(partial(self._end, workspace))
            self._began_s[workspace] = monotonic()
        return task

    async def _read_new(self, workspace: str, activity: WorkspaceActivity) -> None:
        while activity.is_wanted:
            async with self._turn:
                activity.is_wanted = False  # a call that begins while the store answers needs another answer
                began_s = monotonic()
                summary = await self._log.read(workspace, activity.position, WINDOW_MS)
                activity.add(summary)
                if summary.has_more:
                    activity.is_wanted = True
                    await asyncio.sleep(monotonic() - began_s)  # leaves half of the time to commands

    def _end(self, workspace: str, task: asyncio.Task[None]) -> None:
        if self._tasks.get(workspace) is task:
            del self._tasks[workspace], self._began_s[workspace]
        if not task.cancelled():
            task.exception()  # a call that still waits raises it


@handler("event.activity", right="read", consistency=Consistency.DERIVED, changes=False, policy=COSTLY)
async def activity(
    request: model.ActivityRequest, context: Context, reader: ActivityReader, workspaces: Workspaces
) -> model.RecentActivity:
    """Count the events, tasks and tool calls of the last hour in intervals of two minutes."""
    names = await workspaces.select(context.identity, context.workspace, all_workspaces=request.all_workspaces)
    found = list((await reader.read(names)).values())
    now_ms = _now_ms(found)
    rows = []
    for each in found:
        rows.append(each.series(now_ms))
        await asyncio.sleep(0)  # hooks need not wait for all workspaces
    series = {name: _add_up([each[name] for each in rows]) for name in (*SERIES, "events", "pending", *KINDS)}
    decisions = [each.counts.durations(now_ms) for each in found]
    durations = [_merge(each[at] for each in decisions) for at in range(model.INTERVALS)]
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
        guard_p99_us=[find_p99(each) for each in durations],
        hour_guard_p99_us=find_p99(_merge(durations)),
        kinds={kind: None if None in series[kind] else sum(filter(None, series[kind])) for kind in KINDS},
    )


@handler("session.timeline", right="read", consistency=Consistency.DERIVED, changes=False, policy=COSTLY)
async def timeline(
    request: model.TimelineRequest, context: Context, reader: ActivityReader, workspaces: Workspaces
) -> model.SessionTimeline:
    """Return what agent sessions did in the last 30 minutes, as spans of time."""
    names = await workspaces.select(context.identity, context.workspace, all_workspaces=request.all_workspaces)
    found = await reader.read(names)
    now_ms = _now_ms(found.values())
    lanes: list[model.TimelineLane] = []
    for name, each in found.items():
        lanes += _lanes(name, each, request.instance_id, now_ms)
        await asyncio.sleep(0)
    return model.SessionTimeline(iso(now_ms - model.TIMELINE_MS), iso(now_ms), lanes[:LANES_MAX])


def _now_ms(found: Iterable[WorkspaceActivity]) -> int:
    return max((each.now_ms for each in found), default=int(time() * 1000))


def _add_up(rows: Sequence[model.Series]) -> model.Series:
    """Add the series of several workspaces. A sum with an unknown value is unknown."""
    columns = [[row[at] for row in rows] for at in range(model.INTERVALS)]
    return [None if None in column else sum(filter(None, column)) for column in columns]


def _merge(counters: Iterable[Counter[int]]) -> Counter[int]:
    total: Counter[int] = Counter()
    for each in filter(None, counters):
        total.update(each)
    return total


def _lanes(workspace: str, activity: WorkspaceActivity, instance: str, now_ms: int) -> list[model.TimelineLane]:
    """Return the sessions that did something, or only one with its subagents."""
    lanes = []
    for name, each in activity.sessions.items():
        if instance and name != instance and not name.startswith(f"{instance}."):
            continue
        if spans := each.spans(now_ms):
            parts = each.parts(now_ms) if instance else []
            lanes.append(model.TimelineLane(workspace, name, spans, each.calls(now_ms), parts))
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
