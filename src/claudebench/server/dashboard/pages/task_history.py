"""What happened to one task: its attempts, its path through the states, and a line for each event."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, NamedTuple

from claudebench.core.telemetry.timestamps import unix_ms
from claudebench.server.dashboard.formats import describe_value

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

    from claudebench.core.log.event import Event

REASONS = {
    "released": "gave it back",
    "owner left": "left",
    "session ended": "ended its session",
    "owner died": "was silent for too long",
    "owner restarted": "was restarted",
    "lease over": "did not renew its lease",
    "time limit": "exceeded the time limit",
    "unassigned": "had to give it back",
    "scheduler switched": "lost its reservation, since the scheduler changed",
    "failed": "failed",
}
"""What the former holder did, by the `reason` of `task.released`."""
OUTCOMES = {"task.completed": "Completed", "task.failed": "Failed", "task.released": "Released"}
ICONS = {
    "task.created": ("pending", "quiet"),
    "task.claimed": ("in_progress", ""),
    "task.assigned": ("reserved", ""),
    "task.completed": ("completed", ""),
    "task.failed": ("failed", "is-danger"),
    "task.released": ("pending", "quiet"),
    "task.reopened": ("pending", "quiet"),
    "task.blocked": ("blocked", "is-danger"),
}


@dataclass(slots=True)
class Attempt:
    """A time in which an agent worked on the task, or somebody without an id: ''. `end_ms` is 0 while it lasts."""

    agent: str
    begin_ms: int
    end_ms: int = 0
    outcome: str = ""
    reason: str = ""


class TaskPath(NamedTuple):
    """How often each change of state happened since the task was created or reopened."""

    claimed: int
    released: int
    reserved: int


class HistoryLine(NamedTuple):
    """An event in words: `agent` did `text`. `note` is what it wrote."""

    id: str
    at_ms: int
    icon: tuple[str, str]
    agent: str
    text: str
    note: str


def read_attempts(events: Sequence[Event]) -> list[Attempt]:
    """Return all attempts, oldest first."""
    attempts: list[Attempt] = []
    for event in events:
        if event.type == "task.claimed":
            attempts.append(Attempt(event.data["assignedTo"], unix_ms(event.time)))
        elif event.type in {"task.completed", "task.failed", "task.released"} and attempts and not attempts[-1].end_ms:
            last, data = attempts[-1], event.data
            last.end_ms = unix_ms(event.time)
            has_failed = event.type == "task.failed" or "error" in data
            last.outcome = OUTCOMES[event.type]
            if has_failed:
                last.outcome = "Cancelled" if data.get("reason") == "cancelled" else "Failed"
            last.reason = describe_value(data["error"]) if has_failed else REASONS.get(data.get("reason", ""), "")
    return attempts


def read_path(events: Sequence[Event]) -> TaskPath:
    """Return the path of a task through its states."""
    types = [event.type for event in events]
    last_start = max((at for at, type_ in enumerate(types) if type_ in {"task.created", "task.reopened"}), default=0)
    types = types[last_start:]
    return TaskPath(types.count("task.claimed"), types.count("task.released"), types.count("task.assigned"))


def describe_events(events: Sequence[Event]) -> Iterator[HistoryLine]:
    """Yield a line for each event, newest first."""
    for event in reversed(events):
        data = event.data
        agent, text, note = DESCRIBE.get(event.type, _describe_other)(event, data)
        icon = ICONS.get(event.type, ("events", "quiet"))
        yield HistoryLine(event.id, unix_ms(event.time), icon, agent, text, note)


def _actor(event: Event) -> str:
    return event.actor or ("The operator" if event.role == "operator" else "Somebody")


def _describe_end(event: Event, data: dict[str, Any]) -> tuple[str, str, str]:
    agent = data.get("from") or data.get("assignedTo") or _actor(event)
    error = describe_value(data["error"]) if "error" in data else ""
    if data.get("reason") == "cancelled":
        return _actor(event), "cancelled the task", error
    if event.type == "task.completed":
        return agent, "completed the task", describe_value(data["result"]) if data.get("result") else ""
    reason = REASONS.get(data.get("reason", ""), "failed" if error else "gave it back")
    return agent, reason + ("; the task is free again" if event.type == "task.released" else ""), error


def _describe_dependency(_: Event, data: dict[str, Any]) -> tuple[str, str, str]:
    status = data["dependencyStatus"].replace("_", " ")
    return data["dependencyId"], f"is {'deleted' if status == 'gone' else status}; this task waits for it", ""


def _describe_other(event: Event, _: dict[str, Any]) -> tuple[str, str, str]:
    return _actor(event), event.type.removeprefix("task.").replace("_", " "), ""


DESCRIBE: dict[str, Callable[[Event, dict[str, Any]], tuple[str, str, str]]] = {
    "task.created": lambda event, _: (_actor(event), "created the task", ""),
    "task.claimed": lambda event, data: (data["assignedTo"] or _actor(event), "claimed the task", ""),
    "task.assigned": lambda _, data: (data["assignedTo"], "got a reservation", ""),
    "task.completed": _describe_end,
    "task.failed": _describe_end,
    "task.released": _describe_end,
    "task.reopened": lambda event, _: (_actor(event), "reopened the task", ""),
    "task.updated": lambda event, data: (_actor(event), f"changed {', '.join(data.get('changed', ['the task']))}", ""),
    "task.commented": lambda _, data: (data["by"], "left a note", data["text"]),
    "task.blocked": _describe_dependency,
    "task.dependency_updated": _describe_dependency,
    "task.unblocked": lambda _, data: (data["dependencyId"], "is completed; this task can start", ""),
    "task.delay_ended": lambda *_: ("Its delay", "ended", ""),
}
