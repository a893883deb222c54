"""Requests and replies of `event.activity` and `session.timeline`."""

from __future__ import annotations

from typing import Annotated, Literal

import msgspec
from msgspec import Meta

from claudebench.core.rpc.envelope import OptionalInstanceId
from claudebench.core.store.workspaces import AllWorkspaces

INTERVALS = 30
INTERVAL_MS = 120_000
TIMELINE_MS = 1_800_000

Series = Annotated[list[int | None], Meta(description="One value for each interval, the newest last; null is unknown")]


class ActivityRequest(msgspec.Struct, rename="camel", forbid_unknown_fields=True):
    all_workspaces: AllWorkspaces = False


class RecentActivity(msgspec.Struct, rename="camel"):
    """What happened in the last hour, in intervals of `intervalMs`. The first starts at `begin`, the last is now.

    `created`, `completed` and `failed` count tasks. `calls` counts the tool calls that the
    guard decided, `denied` the denied ones. `pending` is the number of pending tasks at the end of an interval.
    `guardP99Us` is the 99th percentile of the time for a decision, in microseconds; it needs 100 calls.
    `hourGuardP99Us` is measured over the whole hour. `kinds` counts the events of the hour by kind: `tasks`, `calls`,
    `denied`, `agents`, `deliveries` and `operator`.
    """

    begin: str
    interval_ms: int
    events: Series
    created: Series
    completed: Series
    failed: Series
    calls: Series
    denied: Series
    pending: Series
    guard_p99_us: Series
    hour_guard_p99_us: int | None
    kinds: dict[str, int | None]


class TimelineRequest(msgspec.Struct, rename="camel", forbid_unknown_fields=True):
    instance_id: Annotated[OptionalInstanceId, Meta(description="Only this session, with its subagents and parts")] = ""
    all_workspaces: AllWorkspaces = False


class ActivitySpan(msgspec.Struct, rename="camel"):
    """A time in which a session worked, waited for an answer, was denied a call or was silent.

    `fromMs` and `toMs` are Unix times in milliseconds, in steps of ten seconds.
    """

    state: Literal["working", "asking", "denied", "silent"]
    from_ms: int
    to_ms: int


class TimelinePart(msgspec.Struct, rename="camel"):
    """The edits, commands or questions of a session, and their number."""

    name: Literal["edits", "commands", "questions"]
    spans: list[ActivitySpan]
    count: int


class TimelineLane(msgspec.Struct, rename="camel"):
    """What a session or a subagent did, with the number of its tool calls. `parts` is empty without `instanceId`."""

    workspace: str
    instance_id: str
    spans: list[ActivitySpan]
    calls: int
    parts: list[TimelinePart]


class SessionTimeline(msgspec.Struct, rename="camel"):
    """What sessions did from `begin` until `end`, which is now; at most 500 lanes.

    A session without a lane did nothing. Of each workspace, the 200 sessions that were active last are included.
    """

    begin: str
    end: str
    lanes: list[TimelineLane]
