"""Schedule requests, results and the stored form of a schedule."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import UTC, datetime
from functools import cached_property
from typing import TYPE_CHECKING, Annotated, Literal

import msgspec
from msgspec import UNSET, Meta, Raw, UnsetType

from claudebench.core.domains.schedules.timing import Timing, find_zone, load_zone, parse_cron, parse_interval
from claudebench.core.domains.tasks.model import Status, TaskCreateRequest

if TYPE_CHECKING:
    from zoneinfo import ZoneInfo

TASK_MAX = 64_000  # bytes of JSON; each run adds its time to the metadata, which have at most 65,536
UPCOMING = 5
Name = Annotated[
    str,
    Meta(
        pattern=r"^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$(?!\n)",
        description="Name of the schedule, such as nightly",
        extra={"form": "up to 64 letters, digits, dots, hyphens and underscores"},
    ),
]
Interval = Annotated[
    str, Meta(pattern=r"^[1-9][0-9]{0,7}[smhd]$(?!\n)", extra={"form": "<number> with s, m, h or d, such as 15m"})
]
Missed = Literal["skip", "latest", "all"]
Overlap = Literal["allow", "skip"]
Outcome = Literal["triggered", "skipped", "missed", "blocked"]


class ScheduleRequest(msgspec.Struct, rename="camel", forbid_unknown_fields=True, kw_only=True): ...


class ScheduleCreateRequest(ScheduleRequest, kw_only=True):
    name: Name
    cron: Annotated[
        Annotated[str, Meta(min_length=1, max_length=100)] | None,
        Meta(description='Cron expression, such as "0 9 * * 1-5" for weekdays at 9:00'),
    ] = None
    every: Annotated[
        Interval | None, Meta(description="Interval instead of a cron expression, 10s to 366d, such as 15m")
    ] = None
    tz: Annotated[str, Meta(max_length=64, description="Time zone of the cron expression, such as Europe/Berlin")] = (
        "UTC"
    )
    missed: Annotated[
        Missed, Meta(description="Which missed runs to make up for: none, the latest one, or all (at most 100)")
    ] = "latest"
    overlap: Annotated[
        Overlap, Meta(description="Whether to create a task while the last one has not finished, or to skip that run")
    ] = "allow"
    replace: Annotated[bool, Meta(description="Replace a schedule with the same name; its history remains")] = False
    task: TaskCreateRequest

    def __post_init__(self) -> None:
        if (self.cron is None) == (self.every is None):
            raise ValueError('Send either `cron`, such as "0 9 * * 1-5", or `every`, such as 15m')
        if self.task.depends_on or self.task.parent_id or self.task.run_at:
            raise ValueError("The task of a schedule cannot have `dependsOn`, `parentId` or `runAt`")


class ListSchedules(ScheduleRequest): ...


class ScheduleNameRequest(ScheduleRequest):
    name: Name


class ScheduleSpec(msgspec.Struct, omit_defaults=True):
    """The settings of a schedule. Exactly one of `cron` and `every` is set. `text` is the text of its tasks."""

    text: str
    cron: str = ""
    every: str = ""
    tz: str = "UTC"
    missed: Missed = "latest"
    overlap: Overlap = "allow"
    member: str = ""

    def parse_timing(self, start_ms: int) -> Timing:
        """Return the times of the schedule, which was created at `start_ms`.

        Raises:
            InvalidParams: the cron expression, the interval or the time zone is invalid.
        """
        zone = find_zone(self.tz)
        return parse_cron(self.cron, zone, start_ms) if self.cron else parse_interval(self.every, start_ms)


class ScheduledRun(msgspec.Struct, rename="camel", omit_defaults=True):
    """An entry of the history as it is stored. `until_ms` is the last of several missed runs."""

    at_ms: int
    outcome: Outcome
    scheduled_ms: int = 0
    until_ms: int = 0
    task_id: str = ""
    reason: str = ""


@dataclass(frozen=True)
class StoredSchedule:
    """A schedule as the store keeps it. `next_ms` is None while it is paused.

    `last` is the number of the last task that it created, or 0. `last_status` is '' if that task has been deleted.
    """

    name: str
    next_ms: int | None
    last_status: str
    spec: ScheduleSpec
    version: str  # the log position of its creation or replacement; scripts refuse an outdated one
    created_ms: int
    created_by: str
    last: int
    problem: str  # why the run that is due cannot start, or ''

    @cached_property
    def timing(self) -> Timing:
        """The times of its runs.

        Raises:
            InvalidParams: `zone` is None.
        """
        return self.spec.parse_timing(self.created_ms)

    @property
    def zone(self) -> ZoneInfo | None:
        """Its time zone, or None if this machine does not know it. Versions of the time zone database differ."""
        return load_zone(self.spec.tz)

    def format_time(self, ms: int) -> str:
        """Return a time as ISO 8601 with the offset of the schedule's time zone."""
        return datetime.fromtimestamp(ms // 1000, self.zone or UTC).isoformat()


class Schedule(msgspec.Struct, rename="camel", kw_only=True):
    """A schedule. `nextRun` is a time with the offset of its time zone; absent while it is paused."""

    name: str
    state: Literal["active", "paused"]
    cron: str | UnsetType = UNSET
    every: str | UnsetType = UNSET
    tz: str
    missed: Missed
    overlap: Overlap
    text: Annotated[str, Meta(description="Text of its tasks")]
    next_run: str | UnsetType = UNSET
    last_task: Annotated[str, Meta(description="Id of the last task that it created")] | UnsetType = UNSET
    last_task_status: Annotated[Status, Meta(description="Absent if the task is deleted")] | UnsetType = UNSET
    problem: Annotated[str, Meta(description="Why the run that is due cannot start")] | UnsetType = UNSET
    created_at: str
    created_by: Annotated[str, Meta(description="Id of the instance that created it")] | UnsetType = UNSET
    member: Annotated[str, Meta(description="The member who created it; absent for the owner")] | UnsetType = UNSET


class SchedulePage(msgspec.Struct):
    schedules: list[Schedule]


class ScheduleRun(msgspec.Struct, rename="camel", kw_only=True):
    """An entry of the history: a run that created a task, or why a run did not.

    A `skipped` run found the task `taskId` unfinished. A `blocked` one waits until `reason` is resolved. A `missed`
    entry stands for all runs from `scheduledFor` to `until`. Runs that were requested have no `scheduledFor`.
    """

    at: str
    outcome: Outcome
    scheduled_for: str | UnsetType = UNSET
    until: str | UnsetType = UNSET
    task_id: str | UnsetType = UNSET
    reason: str | UnsetType = UNSET


class ScheduleDetails(Schedule, kw_only=True):
    """A schedule with the parameters of its tasks, its next five runs, and its last 100 runs, newest first."""

    task: Raw
    upcoming: list[str]
    history: list[ScheduleRun]


class ScheduleDeleteResult(msgspec.Struct):
    name: str
    deleted: bool


class ScheduleTriggerResult(msgspec.Struct, rename="camel"):
    name: str
    task_id: str
