"""`claudebench schedule`: tasks that the server creates at given times."""

from __future__ import annotations

import os
import re
from copy import copy
from datetime import datetime
from typing import TYPE_CHECKING, Any

from claudebench.base.machine.repository import read_start
from claudebench.cli import output
from claudebench.cli.parsing.groups import create_group
from claudebench.cli.parsing.request_options import RequestCommand, add_commands
from claudebench.cli.parsing.result_types import results

if TYPE_CHECKING:
    from claudebench.client.generated.types import Schedule, ScheduleDetails, SchedulePage, ScheduleRun

MODEL = "claudebench.core.domains.schedules.model"


def print_schedules(answer: SchedulePage) -> None:
    columns = ("name", "state", "times", "next run (local time)", "last task", "text")
    output.print_table(columns, map(_schedule_row, answer.schedules))
    for schedule in answer.schedules:
        _print_problem(schedule)


def _schedule_row(schedule: Schedule) -> tuple[Any, ...]:
    times = f"{schedule.cron} {schedule.tz}" if schedule.cron else f"every {schedule.every}"
    last_task = " ".join(filter(None, (schedule.last_task, schedule.last_task_status)))
    return schedule.name, schedule.state, times, _local_time(schedule.next_run), last_task, schedule.text


def _local_time(time: str | None) -> str:
    """Return an ISO time in the time zone of this terminal."""
    return datetime.fromisoformat(time).astimezone().strftime("%a %Y-%m-%d %H:%M:%S") if time else ""


def _print_problem(schedule: Schedule) -> None:
    if schedule.problem:
        output.print_note(f"the schedule {schedule.name} cannot run: {schedule.problem}")


def print_schedule(answer: ScheduleDetails) -> None:
    shown = copy(answer)
    shown.upcoming = []
    shown.history = []
    output.print_fields(output.list_fields(shown))
    if answer.upcoming:
        output.print_text("\nNext runs (local time)")
        output.print_rows((_local_time(time),) for time in answer.upcoming)
    if answer.history:
        output.print_text("\nHistory")
        output.print_table(("scheduled for (local time)", "outcome", "task", "details"), map(_run_row, answer.history))


def _run_row(run: ScheduleRun) -> tuple[Any, ...]:
    details = f"until {_local_time(run.until)}" if run.until else run.reason
    return _local_time(run.scheduled_for or run.at), run.outcome, run.task_id, details


def find_local_zone() -> str:
    """Return the IANA name of the user's time zone, or UTC if the machine does not reveal it."""
    from claudebench.core.domains.schedules.timing import load_zone

    configured = os.environ.get("TZ", "/etc/localtime").removeprefix(":")
    candidates = [configured]
    if configured.startswith("/"):
        # The file is either a link into /usr/share/zoneinfo, or a copy whose zone is named in /etc/timezone.
        candidates += [os.path.realpath(configured), read_start("/etc/timezone").strip()]
    for candidate in candidates:
        name = re.sub(r".*/zoneinfo[^/]*/(posix/)?", "", candidate)
        if load_zone(name):
            return name
    return "UTC"


app = create_group("schedule", 'claudebench schedule add nightly --cron "0 2 * * *" -- Update the dependencies')

add_commands(
    app,
    RequestCommand(
        name="add",
        command="schedule.create",
        request_type=f"{MODEL}:ScheduleCreateRequest",
        help="Create a task regularly, by a cron expression or an interval.",
        example='claudebench schedule add nightly --cron "0 2 * * *" --tz Europe/Berlin -- Update the dependencies',
        arguments=("name", "task.text"),
        hidden=("task.dependsOn", "task.parentId", "task.runAt", "task.delayMs"),
        joins_words=True,
        descriptions={"tz": "Time zone of the cron expression, such as Europe/Berlin [default: yours]"},
        defaults=lambda: {"tz": find_local_zone()},
    ),
    RequestCommand(
        name="list",
        command="schedule.list",
        request_type=f"{MODEL}:ListSchedules",
        result_type=lambda: results.SchedulePage,
        help="List schedules with their next run and last task.",
        example="claudebench schedule list",
        changes=False,
        show=print_schedules,
    ),
    RequestCommand(
        name="show",
        command="schedule.get",
        request_type=f"{MODEL}:ScheduleNameRequest",
        result_type=lambda: results.ScheduleDetails,
        help="Show a schedule with its next five runs and its history.",
        example="claudebench schedule show nightly",
        arguments=("name",),
        changes=False,
        show=print_schedule,
    ),
    RequestCommand(
        name="pause",
        command="schedule.pause",
        request_type=f"{MODEL}:ScheduleNameRequest",
        help="Pause a schedule. Runs that fall within the pause are skipped.",
        example="claudebench schedule pause nightly",
        arguments=("name",),
    ),
    RequestCommand(
        name="resume",
        command="schedule.resume",
        request_type=f"{MODEL}:ScheduleNameRequest",
        help="Resume a paused schedule with its next run.",
        example="claudebench schedule resume nightly",
        arguments=("name",),
    ),
    RequestCommand(
        name="run",
        command="schedule.trigger",
        request_type=f"{MODEL}:ScheduleNameRequest",
        help="Create a schedule's task now. Its next run stays the same.",
        example="claudebench schedule run nightly",
        arguments=("name",),
    ),
    RequestCommand(
        name="remove",
        command="schedule.delete",
        request_type=f"{MODEL}:ScheduleNameRequest",
        help="Delete a schedule and its history. Its tasks remain.",
        example="claudebench schedule remove nightly",
        arguments=("name",),
    ),
)
