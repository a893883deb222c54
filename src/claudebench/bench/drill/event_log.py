"""A drill's event log, with the lookups that the checks and measurements need."""

from __future__ import annotations

from collections import defaultdict
from dataclasses import dataclass
from functools import cached_property
from typing import TYPE_CHECKING, Any, NamedTuple

from claudebench.core.telemetry.timestamps import unix_ms

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable

    from claudebench.bench.drill.fleet import InjectedFault
    from claudebench.client.generated.types import Event


class LoggedEvent(NamedTuple):
    """An event from the log. `time_s` is a Unix time on the store's clock."""

    time_s: float
    type: str
    subject: str
    payload: dict[str, Any]
    actor: str = ""

    @classmethod
    def from_event(cls, event: Event) -> LoggedEvent:
        time_s = unix_ms(event.time) / 1000
        return cls(time_s, event.type, event.subject, event.payload, event.actor)

    @property
    def worker(self) -> str:
        """The name of the worker that an event of a task or an instance is about."""
        instance: str = self.payload.get("assignedTo") or self.payload.get("from") or self.payload.get("instanceId", "")
        return instance.partition("-")[0]  # a worker appends `-` and a suffix to its name


@dataclass(frozen=True)
class DrillLog:
    """What happened in a drill.

    `acknowledged` are the tasks whose creation was confirmed. `written` has the version and the value of the counter
    after each confirmed addition, `heartbeats` the times at which each heartbeat of `LISTENER` was sent and confirmed.
    `terms` has the term of each lock that was granted, and `attempts` the task and epoch of each finished attempt.
    """

    events: list[LoggedEvent]
    acknowledged: Collection[str]
    faults: list[InjectedFault]
    written: Collection[tuple[int, int]] = ()
    heartbeats: Collection[tuple[float, float]] = ()
    terms: Collection[int] = ()
    attempts: Collection[tuple[str, int]] = ()

    @cached_property
    def by_task(self) -> dict[str, list[LoggedEvent]]:
        """The events of each task."""
        events_by_task = defaultdict(list)
        for event in self.events:
            if event.type.startswith("task."):
                events_by_task[event.subject].append(event)
        return events_by_task

    def of_type(self, *types: str) -> Iterable[LoggedEvent]:
        return (event for event in self.events if event.type in types)
