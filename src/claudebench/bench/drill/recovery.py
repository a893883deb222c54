"""Measures in the event log how long the fleet took to detect each fault of a drill, and to recover from it."""

from __future__ import annotations

from dataclasses import dataclass
from statistics import median, quantiles
from typing import TYPE_CHECKING

from claudebench.bench.drill.invariants import FREED_BY

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from claudebench.bench.drill.event_log import DrillLog, LoggedEvent
    from claudebench.bench.drill.fleet import InjectedFault

TITLES = {
    ("kill", "worker"): "Worker killed",
    ("pause", "worker"): "Worker paused beyond its lease",
    ("cut", "worker"): "Worker cut off from its server",
    ("delay", "worker"): "Worker on a slow network",
    ("kill", "server"): "Server killed",
    ("pause", "server"): "Server paused",
    ("cut", "server"): "Server cut off from the store",
    ("partition", "server"): "Server not reached by the others",
    ("delay", "server"): "Server on a slow network",
    ("kill", "leader"): "Leader killed",
    ("pause", "leader"): "Leader paused",
    ("cut", "leader"): "Leader cut off from the store",
    ("partition", "leader"): "Leader not reached by the others",
    ("delay", "leader"): "Leader on a slow network",
    ("kill", "store"): "Store killed",
    ("pause", "store"): "Store paused",
    ("full-disk", "store"): "Disk of the store full",
    ("failover", "store"): "Planned failover of the store",
    ("move", "store"): "Slot moved to another shard",
    ("kill", "etcd"): "Leader of etcd killed",
    ("pause", "etcd"): "Leader of etcd paused",
}
NOTICED_WITHIN_S = 8.0
SHOWN_IN_MS_S = 0.5  # shorter times are printed in milliseconds


@dataclass(frozen=True)
class Recovery:
    """The effect of one fault in seconds after it began.

    `disturbed` is the number of tasks that the affected workers were doing, and `lost` how many of them were not
    completed exactly once. `noticed_s` is the time until the fleet declared a worker dead, detected a partition or
    elected another leader, `reassigned_s` the times until other workers took over tasks, and `recovered_s` the time
    until the last disturbed task was completed. None: it did not happen.

    A partition has recovered when the fleet reports that it is healed, in seconds after the network worked again.
    """

    fault: InjectedFault
    disturbed: int
    lost: int
    noticed_s: float | None
    reassigned_s: list[float]
    recovered_s: float | None


@dataclass(frozen=True)
class RecoveryRow:
    """The recoveries from one kind of fault: median and maximum in seconds."""

    title: str
    faults: int
    disturbed: int
    lost: int
    noticed: tuple[float, float] | None
    reassigned: tuple[float, float] | None
    recovered: tuple[float, float] | None


def measure(log: DrillLog, fault: InjectedFault) -> Recovery:
    """Measure the recovery from one fault.

    A task that the fault disturbed counts as lost unless it was then completed exactly once.
    """
    disturbed = 0
    lost = 0
    reassigned_s = []
    completed_s = []
    for task_events in log.by_task.values():
        events = _events_after(task_events, fault)
        if not events:
            continue
        disturbed += 1
        claims = [event for event in events if event.type == "task.claimed"]
        if claims:
            reassigned_s.append(claims[0].time_s - fault.began_s)
        completions = [event for event in events if event.type == "task.completed"]
        if len(completions) != 1:
            lost += 1
        completed_s += [event.time_s - fault.began_s for event in completions]

    detections = (event for event in log.events if _is_detection(event, fault))
    noticed_s = _seconds_until_first(detections, since_s=fault.began_s)
    if fault.planned.kind == "partition":
        recovered_s = _seconds_until_first(log.of_type("partition.healed"), since_s=fault.ended_s)
    else:
        recovered_s = max(completed_s, default=None)
    return Recovery(fault, disturbed, lost, noticed_s, reassigned_s, recovered_s)


def _seconds_until_first(events: Iterable[LoggedEvent], since_s: float) -> float | None:
    """Return the time from `since_s` to the next of these events, or None if none follows."""
    for event in events:
        if event.time_s >= since_s:
            return event.time_s - since_s
    return None


def _events_after(events: list[LoggedEvent], fault: InjectedFault) -> list[LoggedEvent]:
    """Return the events of a task after a fault if an affected worker was doing it then, else an empty list."""
    holder = ""
    for number, event in enumerate(events):
        if event.time_s > fault.began_s:
            return events[number:] if holder in fault.workers else []
        if event.type == "task.claimed":
            holder = event.worker
        elif event.type in FREED_BY:
            holder = ""
    return []


def _is_detection(event: LoggedEvent, fault: InjectedFault) -> bool:
    """Return whether an event after the fault's start shows that the fleet has detected the fault."""
    if fault.planned.target == "leader":
        return event.type == "leader.elected"
    if fault.planned.target in ("store", "etcd"):
        return False
    if event.time_s > max(fault.ended_s, fault.began_s + NOTICED_WITHIN_S):
        return False  # another fault has caused it
    if fault.planned.kind == "partition":
        return event.type == "partition.detected"
    return event.type == "instance.offline" and event.worker in fault.workers


def summarize(recoveries: Iterable[Recovery]) -> list[RecoveryRow]:
    """Return a row for each kind of fault that happened."""
    groups: dict[str, list[Recovery]] = {title: [] for title in TITLES.values()}
    for recovery in recoveries:
        groups[TITLES[recovery.fault.planned.kind, recovery.fault.planned.target]].append(recovery)
    return [
        RecoveryRow(
            title,
            len(group),
            sum(recovery.disturbed for recovery in group),
            sum(recovery.lost for recovery in group),
            _median_and_max([recovery.noticed_s for recovery in group]),
            _median_and_max([seconds for recovery in group for seconds in recovery.reassigned_s]),
            _median_and_max([recovery.recovered_s for recovery in group]),
        )
        for title, group in groups.items()
        if group
    ]


def _median_and_max(values: Sequence[float | None]) -> tuple[float, float] | None:
    known = [value for value in values if value is not None]
    return (round(median(known), 3), round(max(known), 3)) if known else None


def format_times(times: tuple[float, float] | None) -> str:
    """Return a median and a maximum as text."""
    if not times:
        return "-"
    median_s, longest_s = times
    if longest_s < SHOWN_IN_MS_S:
        return f"{1000 * longest_s:.0f} ms"
    shown = f"{median_s:.1f}"
    longest = f"{longest_s:.1f}"
    return f"{shown} s" if shown == longest else f"{shown} s (max {longest})"


def p50_and_p99(values: Sequence[float]) -> tuple[float, float] | None:
    """Return the two percentiles, or None for fewer than two values."""
    if len(values) < 2:  # noqa: PLR2004 - quantiles need two
        return None
    percentiles = dict(enumerate(quantiles(values, n=100, method="inclusive"), start=1))
    return round(percentiles[50], 2), round(percentiles[99], 2)
