"""Tests of what `claudebench task` prints."""

from __future__ import annotations

from msgspec import convert

from claudebench.cli.commands.task import describe_created
from claudebench.client.generated.types import Task
from claudebench.core.domains.tasks.examples import example_task


def _task(id_: str, **fields: str) -> Task:
    return convert(example_task(id=id_, **fields), Task)


def test_a_new_task_names_who_does_it() -> None:
    """Agents are not offered tasks with a type, so the line does not send the user to one."""
    assert describe_created(_task("t-1"), "shop") == (
        'Created t-1 in shop. To have it done, type `claudebench work`, or write to an agent: "take the next task"'
    )
    assert describe_created(_task("t-2", type="resize"), "") == (
        "Created t-2. A worker with the function resize takes it."
    )
