"""How long each fault of a drill was felt: measured in the event log, from the moment in which the process failed."""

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
SHOWN_IN_MS_S = 0.5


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
    """Measure the recovery from one fault."""
    later = [_events_after(events, fault) for events in log.by_task.values()]
    disturbed = [events for events in later if events]
    taken_over = [next((each for each in events if each.type == "task.claimed"), None) for events in disturbed]
    completed = [[each for each in events if each.type == "task.completed"] for events in disturbed]
    noticed = (each for each in log.events if each.time_s >= fault.began_s and _is_notice(each, fault))
    if fault.planned.kind == "partition":
        healed = (each for each in log.of_type("partition.healed") if each.time_s >= fault.ended_s)
        recovered_s = next((each.time_s - fault.ended_s for each in healed), None)
    else:
        recovered_s = max((each.time_s - fault.began_s for events in completed for each in events), default=None)
    return Recovery(
        fault,
        len(disturbed),
        sum(len(events) != 1 for events in completed),
        next((each.time_s - fault.began_s for each in noticed), None),
        [each.time_s - fault.began_s for each in taken_over if each],
        recovered_s,
    )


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


def _is_notice(event: LoggedEvent, fault: InjectedFault) -> bool:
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
    for each in recoveries:
        groups[TITLES[each.fault.planned.kind, each.fault.planned.target]].append(each)
    return [
        RecoveryRow(
            title,
            len(group),
            sum(each.disturbed for each in group),
            sum(each.lost for each in group),
            _median_and_max([each.noticed_s for each in group]),
            _median_and_max([seconds for each in group for seconds in each.reassigned_s]),
            _median_and_max([each.recovered_s for each in group]),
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
    cuts = quantiles(values, n=100, method="inclusive")
    return round(cuts[49], 2), round(cuts[98], 2)
