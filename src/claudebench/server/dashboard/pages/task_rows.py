"""Tasks as the dashboard shows them."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from claudebench.core.telemetry.timestamps import unix_ms
from claudebench.server.dashboard.formats import describe_json

if TYPE_CHECKING:
    from claudebench.domains.tasks.model import Task

STATES = {
    "failed": "Failed",
    "in_progress": "In progress",
    "pending": "Pending",
    "completed": "Completed",
    "blocked": "Blocked",
    "reserved": "Reserved",
    "cancelled": "Cancelled",
}
"""The name of each state. Blocked and reserved tasks are pending, cancelled ones have failed."""


class TaskRow(NamedTuple):
    workspace: str
    task: Task

    @property
    def state(self) -> str:
        """The key of its state in `STATES`."""
        if self.task.status == "pending":
            return "reserved" if self.task.assigned_to else "blocked" if self.task.waits_for else "pending"
        return "cancelled" if self.task.cancelled else self.task.status

    @property
    def state_name(self) -> str:
        return STATES[self.state]

    @property
    def since_ms(self) -> int:
        """When it ended, its attempt began, or it was created."""
        return unix_ms(self.task.completed_at or self.task.started_at or self.task.created_at)

    @property
    def error(self) -> str:
        return describe_json(self.task.error) if self.task.error else ""
