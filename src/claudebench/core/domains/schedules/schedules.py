"""`schedule.*`: create, read, pause and trigger schedules. Times in events are Unix milliseconds."""

from __future__ import annotations

from dataclasses import dataclass, replace
from itertools import islice
from math import inf
from typing import TYPE_CHECKING, Any, NamedTuple, cast

import msgspec
from msgspec import UNSET, Raw, UnsetType

from claudebench.core.delivery.pause import DeliveryPause
from claudebench.core.domains.instances.model import TaskRetryPolicy
from claudebench.core.domains.schedules import model
from claudebench.core.domains.schedules.model import ScheduledRun, ScheduleSpec, StoredSchedule
from claudebench.core.domains.schedules.timing import load_zone
from claudebench.core.domains.tasks.model import QUEUE_MAX, TaskCreateRequest
from claudebench.core.domains.tasks.stored_task import task_to_create
from claudebench.core.log.event import EventPayload, EventType
from claudebench.core.patterns.label import Consistency
from claudebench.core.rpc.command import handler
from claudebench.core.rpc.command_docs import CommandDocs, Example
from claudebench.core.rpc.context import Change, Context
from claudebench.core.rpc.validation import check_size
from claudebench.core.store.script import LuaScript
from claudebench.core.telemetry.timestamps import iso
from claudebench.errors import Conflict, LimitReached, NotFound

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from claudebench.core.domains.tasks.model import Status
    from claudebench.core.store.connection import Connection
    from claudebench.core.store.lease import RoleLease
    from claudebench.core.store.origin import Origin
    from claudebench.core.store.resp import Argument

CREATE = LuaScript(__package__, "create")
DELETE = LuaScript(__package__, "delete")
PAUSE = LuaScript(__package__, "pause")
TRIGGER = LuaScript(__package__, "trigger")
RUN = LuaScript(__package__, "run")
REPLAN = LuaScript(__package__, "replan")
DUE = LuaScript(__package__, "due")
GET = LuaScript(__package__, "get")
LIST = LuaScript(__package__, "list")
SCRIPTS = (CREATE, DELETE, PAUSE, TRIGGER, RUN, REPLAN, DUE, GET, LIST)
PAUSED = "inf"  # the time of the next run of a paused schedule
LINEARIZABLE = Consistency.LINEARIZABLE
_encode = msgspec.json.Encoder().encode
_pack = msgspec.msgpack.Encoder().encode
_decode_spec = msgspec.json.Decoder(ScheduleSpec).decode
_decode_run = msgspec.json.Decoder(ScheduledRun).decode
_decode_policy = msgspec.json.Decoder(TaskRetryPolicy).decode
_decode_task = msgspec.json.Decoder(TaskCreateRequest).decode


class ScheduleCreated(EventPayload, kw_only=True):
    """The times of the schedule, and its first run."""

    name: str
    cron: str | UnsetType = UNSET
    tz: str | UnsetType = UNSET
    every: str | UnsetType = UNSET
    next_ms: int


class ScheduleChanged(EventPayload):
    """The name of the schedule."""

    name: str


class ScheduleResumed(EventPayload):
    """The next run of the schedule."""

    name: str
    next_ms: int


class ScheduleTriggered(EventPayload):
    """The task that was created. `scheduledMs` is absent if the run was requested."""

    name: str
    task_id: str
    scheduled_ms: int | UnsetType = UNSET


class ScheduleSkipped(EventPayload):
    """The run that was skipped, and the unfinished task of an earlier one."""

    name: str
    scheduled_ms: int
    task_id: str


class ScheduleMissed(EventPayload):
    """The first and the last of the missed runs."""

    name: str
    scheduled_ms: int
    until_ms: int


class ScheduleBlocked(EventPayload):
    """The run that waits, and why."""

    name: str
    scheduled_ms: int
    reason: str


EVENTS = (
    EventType("schedule.created", "a schedule was created", ScheduleCreated),
    EventType("schedule.deleted", "a schedule was deleted; its tasks remain", ScheduleChanged),
    EventType("schedule.paused", "a schedule was paused", ScheduleChanged),
    EventType("schedule.resumed", "a paused schedule was resumed", ScheduleResumed),
    EventType("schedule.triggered", "a schedule created a task", ScheduleTriggered),
    EventType("schedule.skipped", "a run was skipped, because the last task had not finished", ScheduleSkipped),
    EventType("schedule.missed", "runs were missed, and are not made up for", ScheduleMissed),
    EventType("schedule.blocked", "a run waits, because its task cannot be created", ScheduleBlocked),
)


class DueSchedules(NamedTuple):
    """The names of the schedules that are due, each with its problem or ''.

    `planned_ms` is the newest time from which a run was planned. `next_ms` is the time of the next run of any schedule,
    or None.
    """

    now_ms: int
    planned_ms: int
    next_ms: int | None
    problems: dict[str, str]


class ScheduleRecord(NamedTuple):
    """A schedule at the time `now_ms`, with the template of its tasks and its last runs, newest first.

    `retry_policy` is what the function of its tasks has declared.
    """

    now_ms: int
    schedule: StoredSchedule
    task: bytes
    history: list[ScheduledRun]
    retry_policy: TaskRetryPolicy


class RunPlan(NamedTuple):
    """One step that advances a schedule from its due time `due_ms` to `next_ms`.

    `run_ms` is the occurrence to run, if any. The occurrences from `due_ms` to `missed_ms` are recorded as missed.
    """

    due_ms: int
    run_ms: int | None
    next_ms: int
    missed_ms: int | None


@dataclass(frozen=True, slots=True)
class ScheduleStore:
    """The schedules of all workspaces."""

    connection: Connection
    queue_max: int = QUEUE_MAX
    priority_aging: int = 0

    async def read_time(self, workspace: str, given_ms: str) -> int:
        """Return the time of the store in milliseconds."""
        return (await self.due(workspace, given_ms)).now_ms

    async def create(
        self, origin: Origin, name: str, spec: ScheduleSpec, task: bytes, read_ms: int, *, replace: bool = False
    ) -> Change[None]:
        """Add or replace a schedule. It begins with the first run after `read_ms`.

        Raises:
            InvalidParams: the cron expression, the interval or the time zone is invalid.
            Conflict: the name is in use, and `replace` is false.
            LimitReached: the workspace has 1,000 schedules.
        """
        next_ms = spec.parse_timing(read_ms).next_after(read_ms)
        payload = _encode({"name": name, **_times(spec), "nextMs": next_ms})
        arguments = (name, _encode(spec), task, payload, next_ms, read_ms, int(replace))
        (position,) = await self.connection.change(CREATE, origin, *arguments)
        return Change(position.decode(), result=None)

    async def delete(self, origin: Origin, name: str) -> Change[None]:
        (position,) = await self.connection.change(DELETE, origin, name)
        return Change(position.decode(), result=None)

    async def pause(self, origin: Origin, schedule: StoredSchedule, read_ms: int) -> Change[None]:
        (position,) = await self.connection.change(PAUSE, origin, schedule.name, schedule.version, PAUSED, read_ms)
        return Change(position.decode(), result=None)

    async def resume(self, origin: Origin, schedule: StoredSchedule, read_ms: int) -> Change[None]:
        """Continue with the first run after `read_ms`."""
        next_ms = schedule.timing.next_after(read_ms)
        (position,) = await self.connection.change(PAUSE, origin, schedule.name, schedule.version, next_ms, read_ms)
        return Change(position.decode(), result=None)

    async def trigger(self, origin: Origin, record: ScheduleRecord) -> Change[str]:
        """Create a task now and return its id."""
        schedule = record.schedule
        task = self._task_arguments(record, occurrence={})
        position, task_number = await self.connection.change(
            TRIGGER, origin, schedule.name, schedule.version, schedule.spec.overlap, *task
        )
        # So that the id is not reused after a data loss.
        await self.connection.witness.reserve(origin.workspace, task_number)
        return Change(position.decode(), f"t-{task_number}")

    async def run(self, origin: Origin, lease: RoleLease, record: ScheduleRecord, plan: RunPlan) -> bool:
        """Apply a plan. Return False if the queue is full; the schedule is still due then.

        Raises:
            Stale: another server is the leader or has handled the occurrence, or the schedule was changed.
        """
        schedule = record.schedule
        occurrence = {} if plan.run_ms is None else {"scheduledFor": schedule.format_time(plan.run_ms)}
        run = (schedule.name, schedule.version, _pack(plan._asdict()), schedule.spec.overlap)
        task = self._task_arguments(record, occurrence)
        _, is_handled = await self.connection.change(RUN, origin, lease.owner, lease.term, *run, *task)
        # So that the new task's id is not reused after a data loss.
        await self.connection.witness.reserve(origin.workspace)
        return bool(is_handled)

    async def replan(self, workspace: str, schedules: Iterable[StoredSchedule], due: DueSchedules) -> int:
        """Set each active schedule to its first run after `due.now_ms`, and return how many this changed."""
        changes: list[Argument] = []
        for schedule in schedules:
            if schedule.next_ms is not None and schedule.zone:  # it is not paused, and its time zone is known
                changes += (schedule.name, schedule.next_ms, schedule.timing.next_after(due.now_ms))
        return int(await self.connection.run(REPLAN, workspace, due.planned_ms, due.now_ms, *changes))

    async def due(self, workspace: str, given_ms: str) -> DueSchedules:
        """Return the store's time, the schedules that are due, and the time of the next run."""
        now_ms, planned_ms, next_ms, *rows = await self.connection.run(DUE, workspace, given_ms)
        texts = [value.decode() for value in rows]
        problems = dict(zip(texts[::2], texts[1::2], strict=True))
        return DueSchedules(now_ms, planned_ms, None if next_ms < 0 else next_ms, problems)

    async def get(self, workspace: str, name: str, given_ms: str) -> ScheduleRecord:
        now_ms, task, row, history, policy = await self.connection.run(GET, workspace, given_ms, name)
        runs = [_decode_run(run) for run in history]
        return ScheduleRecord(now_ms, _parse_schedule(row), task, runs, _decode_policy(policy))

    async def list(self, workspace: str, given_ms: str) -> list[StoredSchedule]:
        """Return all schedules, the next one to run first."""
        _, *rows = await self.connection.run(LIST, workspace, given_ms)
        return [_parse_schedule(row) for row in rows]

    def _task_arguments(self, record: ScheduleRecord, occurrence: dict[str, str]) -> tuple[Argument, ...]:
        """Return the script arguments `task queue_max aging_setting`. The task's metadata names its schedule."""
        request = _decode_task(record.task)
        for name, declared in msgspec.structs.asdict(record.retry_policy).items():
            if getattr(request, name) is None:
                setattr(request, name, declared)
        request.metadata |= {"schedule": record.schedule.name, **occurrence}
        return _pack(task_to_create(request, member=record.schedule.spec.member)), self.queue_max, self.priority_aging


def _times(spec: ScheduleSpec) -> dict[str, str]:
    return {"cron": spec.cron, "tz": spec.tz} if spec.cron else {"every": spec.every}


def _parse_schedule(row: list[Any]) -> StoredSchedule:
    """Decode a schedule from a script's reply. A time zone that this machine lacks becomes its `problem`."""
    name, next_ms, last_status, spec, version, created_ms, created_by, last, problem = (value.decode() for value in row)
    spec = _decode_spec(spec)
    if not problem and not load_zone(spec.tz):
        problem = f"this server has no time zone {spec.tz}; install tzdata"
    return StoredSchedule(
        name=name,
        next_ms=None if float(next_ms) == inf else int(next_ms),
        last_status=last_status,
        spec=spec,
        version=version,
        created_ms=int(created_ms),
        created_by=created_by,
        last=int(last or 0),
        problem=problem,
    )


@handler("schedule.create", right="work", consistency=LINEARIZABLE)
async def create(request: model.ScheduleCreateRequest, context: Context, schedules: ScheduleStore) -> model.Schedule:
    """Create tasks at the times of a cron expression, or at an interval."""
    spec = model.ScheduleSpec(
        text=request.task.text,
        cron=request.cron or "",
        every=request.every or "",
        tz=request.tz,
        missed=request.missed,
        overlap=request.overlap,
        member=context.identity.member,
    )
    task = check_size("task", _encode(_non_default_fields(request.task)), model.TASK_MAX)
    now_ms = await schedules.read_time(context.workspace, context.given_ms)
    context.record_change(
        await schedules.create(context.origin(), request.name, spec, task, now_ms, replace=request.replace)
    )
    return await _read(request.name, context, schedules)


def _non_default_fields(task: TaskCreateRequest) -> dict[str, Any]:
    """Return the fields of a request that differ from their defaults."""
    default = TaskCreateRequest(text="")
    values = {}
    for field in _TASK_FIELDS:
        value = getattr(task, field.name)
        if value != getattr(default, field.name):
            values[field.encode_name] = value
    return values


_TASK_FIELDS = msgspec.structs.fields(TaskCreateRequest)


async def _read(name: str, context: Context, schedules: ScheduleStore) -> model.Schedule:
    record = await schedules.get(context.workspace, name, context.given_ms)
    return _public_schedule(record.schedule)


def _public_schedule(stored: model.StoredSchedule) -> model.Schedule:
    spec = stored.spec
    return model.Schedule(
        name=stored.name,
        state="paused" if stored.next_ms is None else "active",
        cron=spec.cron or UNSET,
        every=spec.every or UNSET,
        tz=spec.tz,
        missed=spec.missed,
        overlap=spec.overlap,
        text=spec.text,
        next_run=UNSET if stored.next_ms is None else stored.format_time(stored.next_ms),
        last_task=f"t-{stored.last}" if stored.last else UNSET,
        last_task_status=cast("Status", stored.last_status) if stored.last_status else UNSET,
        problem=stored.problem or UNSET,
        created_at=iso(stored.created_ms),
        created_by=stored.created_by or UNSET,
        member=spec.member or UNSET,
    )


@handler("schedule.list", right="read", consistency=LINEARIZABLE, changes=False)
async def list_(request: model.ListSchedules, context: Context, schedules: ScheduleStore) -> model.SchedulePage:  # noqa: ARG001
    """Return the schedules of the workspace, the next one to run first."""
    stored = await schedules.list(context.workspace, context.given_ms)
    return model.SchedulePage([_public_schedule(schedule) for schedule in stored])


@handler("schedule.get", right="read", consistency=LINEARIZABLE, changes=False)
async def get(
    request: model.ScheduleNameRequest, context: Context, schedules: ScheduleStore, pause: DeliveryPause
) -> model.ScheduleDetails:
    """Return a schedule with its next five runs and its history."""
    _, stored, task, history, _ = await schedules.get(context.workspace, request.name, context.given_ms)
    if not stored.problem and await pause.is_paused():
        stored = replace(
            stored, problem=f"deliveries are paused ({pause.state.reason}); run claudebench event delivery resume"
        )
    upcoming = islice(_runs_from(stored), model.UPCOMING if stored.zone else 0)
    return model.ScheduleDetails(
        **msgspec.structs.asdict(_public_schedule(stored)),
        task=Raw(task),
        upcoming=[stored.format_time(run_ms) for run_ms in upcoming],
        history=[_show_run(run, stored) for run in history],
    )


def _runs_from(stored: model.StoredSchedule) -> Iterator[int]:
    """Yield the times of a schedule's next runs without end, or nothing if it is paused."""
    run_ms = stored.next_ms
    while run_ms is not None:
        yield run_ms
        run_ms = stored.timing.next_after(run_ms)


def _show_run(run: model.ScheduledRun, stored: model.StoredSchedule) -> model.ScheduleRun:
    """Convert a stored history entry for a reply. Scheduled times are shown in the schedule's time zone."""
    return model.ScheduleRun(
        at=iso(run.at_ms),
        outcome=run.outcome,
        scheduled_for=stored.format_time(run.scheduled_ms) if run.scheduled_ms else UNSET,
        until=stored.format_time(run.until_ms) if run.until_ms else UNSET,
        task_id=run.task_id or UNSET,
        reason=run.reason or UNSET,
    )


@handler("schedule.delete", right="work", consistency=LINEARIZABLE)
async def delete(
    request: model.ScheduleNameRequest, context: Context, schedules: ScheduleStore
) -> model.ScheduleDeleteResult:
    """Delete a schedule with its history. The tasks that it created remain."""
    context.record_change(await schedules.delete(context.origin(), request.name))
    return model.ScheduleDeleteResult(request.name, deleted=True)


@handler("schedule.pause", right="work", consistency=LINEARIZABLE)
async def pause(request: model.ScheduleNameRequest, context: Context, schedules: ScheduleStore) -> model.Schedule:
    """Pause a schedule. Its runs until `schedule.resume` do not count as missed."""
    record = await schedules.get(context.workspace, request.name, context.given_ms)
    context.record_change(await schedules.pause(context.origin(), record.schedule, record.now_ms))
    return await _read(request.name, context, schedules)


@handler("schedule.resume", right="work", consistency=LINEARIZABLE)
async def resume(request: model.ScheduleNameRequest, context: Context, schedules: ScheduleStore) -> model.Schedule:
    """Resume a paused schedule with its next run."""
    record = await schedules.get(context.workspace, request.name, context.given_ms)
    context.record_change(await schedules.resume(context.origin(), record.schedule, record.now_ms))
    return await _read(request.name, context, schedules)


@handler("schedule.trigger", right="work", consistency=LINEARIZABLE)
async def trigger(
    request: model.ScheduleNameRequest, context: Context, schedules: ScheduleStore
) -> model.ScheduleTriggerResult:
    """Create a task of a schedule now, also while it is paused. Its next run stays the same."""
    record = await schedules.get(context.workspace, request.name, context.given_ms)
    task_id = context.record_change(await schedules.trigger(context.origin(), record))
    return model.ScheduleTriggerResult(request.name, task_id)


COMMANDS = (create, list_, get, delete, pause, resume, trigger)

_CREATED = "2026-03-01T09:00:00.000Z"
_NEXT = "2026-03-02T09:00:00+01:00"
_TASK = {"text": "Update the dependencies", "requires": ["python"]}
_PARAMS = {"name": "nightly", "cron": "0 9 * * 1-5", "tz": "Europe/Berlin", "task": _TASK}
_CREATE = ("schedule.create", _PARAMS)
_PAUSE = ("schedule.pause", {"name": "nightly"})
_NAME = {"name": "nightly"}


def _schedule(**changes: Any) -> dict[str, Any]:
    """Return a schedule for the API examples. `changes` add or replace fields, by their JSON names."""
    return {
        "name": "nightly",
        "state": "active",
        "cron": "0 9 * * 1-5",
        "tz": "Europe/Berlin",
        "missed": "latest",
        "overlap": "allow",
        "text": "Update the dependencies",
        "nextRun": _NEXT,
        "createdAt": _CREATED,
        **changes,
    }


_PAUSED = {name: value for name, value in _schedule(state="paused").items() if name != "nextRun"}
_UPCOMING = [_NEXT, *(f"2026-03-0{day}T09:00:00+01:00" for day in (3, 4, 5, 6))]
_STARTED = {"at": _CREATED, "outcome": "triggered", "taskId": "t-1"}

EXAMPLES = {
    "schedule.create": CommandDocs(
        (
            Example("a task on weekdays at 9:00 in Berlin", _PARAMS, _schedule()),
            Example(
                "a task every 15 minutes, unless the last one has not finished",
                {"name": "poll", "every": "15m", "overlap": "skip", "task": {"text": "Check the build"}},
                {
                    "name": "poll",
                    "state": "active",
                    "every": "15m",
                    "tz": "UTC",
                    "missed": "latest",
                    "overlap": "skip",
                    "text": "Check the build",
                    "nextRun": "2026-03-01T09:15:00+00:00",
                    "createdAt": _CREATED,
                },
            ),
        ),
        errors=(Conflict, LimitReached),
    ),
    "schedule.list": CommandDocs((Example("one schedule", {}, {"schedules": [_schedule()]}, given=(_CREATE,)),)),
    "schedule.get": CommandDocs(
        (
            Example(
                "a schedule that was triggered once",
                _NAME,
                _schedule(lastTask="t-1", lastTaskStatus="pending", task=_TASK, upcoming=_UPCOMING, history=[_STARTED]),
                given=(_CREATE, ("schedule.trigger", _NAME)),
            ),
        ),
        errors=(NotFound,),
    ),
    "schedule.delete": CommandDocs(
        (Example("delete a schedule", _NAME, {"name": "nightly", "deleted": True}, given=(_CREATE,)),),
        errors=(NotFound,),
    ),
    "schedule.pause": CommandDocs(
        (Example("pause a schedule", _NAME, _PAUSED, given=(_CREATE,)),), errors=(NotFound, Conflict)
    ),
    "schedule.resume": CommandDocs(
        (Example("resume a schedule", _NAME, _schedule(), given=(_CREATE, _PAUSE)),), errors=(NotFound, Conflict)
    ),
    "schedule.trigger": CommandDocs(
        (Example("create a task now", _NAME, {"name": "nightly", "taskId": "t-1"}, given=(_CREATE,)),),
        errors=(NotFound, Conflict, LimitReached),
    ),
}
