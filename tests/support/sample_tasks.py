"""Tasks and jobs for tests that need no server."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from claudebench.client.worker.job import Job, create_local_job

if TYPE_CHECKING:
    from claudebench.client.generated.types import Task


def make_job(**fields: Any) -> Job:
    """Return a job whose task has these fields, which are named as in JSON."""
    return Job(create_local_job().task_json | fields)


def make_task(**fields: Any) -> Task:
    """Return a task with these fields, which are named as in JSON."""
    return make_job(**fields).task
