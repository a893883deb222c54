"""Measures one pattern: its throughput, its latency at a fixed rate, and its recovery from a killed server."""

from __future__ import annotations

import asyncio
from collections import Counter
from dataclasses import dataclass
from itertools import chain
from statistics import quantiles
from time import monotonic, monotonic_ns
from typing import TYPE_CHECKING, Any, NamedTuple

from claudebench.bench.patterns.fleet import LIMIT_BURST, LIMIT_PER_S, WITHIN_S, start_fleet
from claudebench.bench.patterns.results import PatternRun, Percentiles, RoleUsage
from claudebench.bench.patterns.subscribers import GROUPS
from claudebench.core.patterns.label import Pattern
from claudebench.server.dashboard.pattern_figures import StrategyFigures

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence
    from pathlib import Path

    from claudebench.bench.patterns.fleet import PatternFleet, Usage
    from claudebench.bench.patterns.load import AgentResults, Operation, WorkerResults

WORKERS = 8
WARMUP_S = 1.0  # operations that begin in this time are left out of the latencies
LOST_AFTER_S = 3.0  # with distributed delivery, missing events count as lost after this long without progress
DELAYED_S = 1.0  # killing a server can delay operations that began up to this long before
RECOVERED = 0.8  # the share of the earlier rate at which the fleet counts as recovered
STEP_S = 0.1


class LoadPlan(NamedTuple):
    """The load of a measurement.

    First, `callers` send requests without a pause for `saturated_s`. Then `rate` tool calls, as many tasks and as many
    events begin each second: for `steady_s`, and for `failure_s` after a server was killed. Each row of single calls
    runs for `calls_s`.
    """

    rate: int = 50
    steady_s: int = 12
    failure_s: int = 10
    saturated_s: int = 8
    callers: int = 64
    calls_s: int = 5


QUICK = LoadPlan(steady_s=3, failure_s=0, saturated_s=2, calls_s=2)


class FleetCost(NamedTuple):
    """The cost of a load: the CPU time of servers and store per 1,000 operations, and the store calls per operation."""

    cpu_ms: float
    store_calls: float


@dataclass(frozen=True)
class LoadResult:
    """The operations of one load, their effects, and the resources that they used.

    The steady phase lasts from `began_ns` to `steady_until_ns`. If `was_disturbed`, a server was killed at its end.
    """

    began_ns: int
    steady_until_ns: int
    tool_calls: list[Operation]
    tasks: list[Operation]
    events: list[Operation]
    refused: list[Operation]
    """Events above the limit of their sender."""
    started: dict[str, list[Operation]]
    """Tasks by worker."""
    completed: list[str]
    delivered: list[tuple[str, Operation]]
    """Events with the group of the subscriber."""
    before: Usage
    after: Usage
    bytes_per_s: dict[str, float]
    """Network traffic by role."""
    was_disturbed: bool

    @property
    def requests(self) -> list[Operation]:
        return [*self.tool_calls, *self.tasks, *self.events]

    @property
    def starts(self) -> list[Operation]:
        return [*chain.from_iterable(self.started.values())]

    @property
    def deliveries(self) -> list[Operation]:
        return [operation for _, operation in self.delivered]

    @property
    def roles(self) -> dict[str, RoleUsage]:
        """The CPU, memory and network use of each role, such as `servers`, during the steady phase."""
        seconds = self.after.time_s - self.before.time_s
        return {
            role: RoleUsage(
                cpu_percent=round((self.after.cpu_s[role] - self.before.cpu_s[role]) / seconds * 100, 1),
                memory_mb=round(self.after.memory_mb[role], 1),
                network_kb_per_s=round(bytes_per_s / 1000, 1),
            )
            for role, bytes_per_s in self.bytes_per_s.items()
        }

    @property
    def cost(self) -> FleetCost:
        """The cost of the operations in the steady phase."""
        count = sum(ended_ns <= self.steady_until_ns for *_, ended_ns in self.requests)
        cpu_s = sum(self.after.cpu_s[role] - self.before.cpu_s[role] for role in ("servers", "store"))
        calls = self.after.store_calls - self.before.store_calls
        return FleetCost(cpu_ms=round(cpu_s / count * 1e6), store_calls=round(calls / count, 2))

    @property
    def throughput(self) -> float:
        """Operations per second, from the first request to the last effect."""
        last_ns = max(ended_ns for _, _, ended_ns in chain(self.tool_calls, self.starts, self.deliveries))
        return len(self.requests) / (last_ns - self.began_ns) * 1e9

    def latency_ms(self, *kinds: Iterable[Operation]) -> Percentiles:
        """Return the percentiles of all operations that a killed server could not delay."""
        from_ns = self.began_ns + int(WARMUP_S * 1e9)
        until_ns = self.steady_until_ns
        if self.was_disturbed:
            until_ns -= int(DELAYED_S * 1e9)
        took_ms = [
            (ended_ns - began_ns) / 1e6
            for _, began_ns, ended_ns in chain.from_iterable(kinds)
            if from_ns <= began_ns < until_ns
        ]
        percentiles = dict(enumerate(quantiles(took_ms, n=100, method="inclusive"), start=1))
        return round(percentiles[50], 2), round(percentiles[95], 2), round(percentiles[99], 2)

    def per_second(self, operations: Iterable[Operation], seconds: int) -> list[float]:
        """Return how many operations ended in each second of the load."""
        counts = Counter((ended_ns - self.began_ns) // 10**9 for _, _, ended_ns in operations)
        return [float(counts[second]) for second in range(seconds)]


def find_recovery_s(ended_s: Sequence[float], killed_s: float, seconds: float) -> float:
    """Return how long after a server was killed the rate returned to 80 % of its earlier value, and stayed there.

    All times are seconds since the load began. `ended_s` has each operation's end, and `seconds` is the load's end.
    """
    earlier_rate = sum(WARMUP_S <= end_s < killed_s for end_s in ended_s) / (killed_s - WARMUP_S)
    # Slide a one-second window backwards from the end, to find the last one that was too slow.
    from_s = seconds - 1
    while from_s > killed_s:
        window_rate = sum(from_s <= end_s < from_s + 1 for end_s in ended_s)
        if window_rate < RECOVERED * earlier_rate:
            return round(from_s + 1 - killed_s, 1)
        from_s -= STEP_S
    return 0.0


async def measure_pattern(pattern: Pattern, servers: int, plan: LoadPlan, folder: Path) -> PatternRun:
    """Start a fleet whose components all use a pattern, and measure it. One of several servers is killed."""
    failure_s = plan.failure_s if servers > 1 else 0
    async with start_fleet(folder, servers, pattern) as fleet:
        saturated = await _run_load(fleet, steady_s=plan.saturated_s, failure_s=0, callers=plan.callers)
        steady = await _run_load(fleet, plan.steady_s, failure_s, rate=plan.rate)
    return PatternRun(
        pattern=pattern.value,
        servers=servers,
        latency_ms=steady.latency_ms(steady.tool_calls, steady.starts, steady.deliveries),
        operations_per_s=round(saturated.throughput, 1),
        roles=steady.roles,
        cpu_ms=saturated.cost.cpu_ms,
        components=_describe_components(steady, saturated.cost, plan.steady_s + failure_s),
    )


async def _run_load(fleet: PatternFleet, steady_s: int, failure_s: int, **options: Any) -> LoadResult:
    """Run agents and workers. With `failure_s`, kill a server after `steady_s` and continue for that time.

    `options` are the settings of the agents' load, such as `rate` or `callers`.
    """
    seconds = steady_s + failure_s
    async with fleet.start_load("workers", workers=WORKERS) as workers:
        await fleet.wait_until_switched()
        async with fleet.start_load("agents", seconds=seconds, **options) as agents:
            clients = {"workers": workers.process.pid, "agents": agents.process.pid}
            before = await fleet.read_usage(**clients)
            await asyncio.sleep(steady_s - (monotonic_ns() - agents.began_ns) / 1e9)
            after = await fleet.read_usage(**clients)
            if failure_s:
                await fleet.kill_leader()
            steady_until_ns = monotonic_ns()
            requested: AgentResults = await agents.finish()
        await wait_for_effects(fleet, requested["events"])
        worked: WorkerResults = await workers.finish()
    bytes_per_s = {
        "store": (after.store_bytes - before.store_bytes) / (after.time_s - before.time_s),
        "workers": worked["transferred"] / seconds,
        "agents": requested["transferred"] / seconds,
    }
    bytes_per_s["servers"] = sum(bytes_per_s.values())  # all traffic has a server at one end
    return LoadResult(
        began_ns=agents.began_ns,
        steady_until_ns=steady_until_ns,
        tool_calls=requested["toolCalls"],
        tasks=requested["tasks"],
        events=requested["events"],
        refused=requested["refused"],
        started=worked["started"],
        completed=worked["completed"],
        delivered=_find_deliveries(fleet, requested["events"]),
        before=before,
        after=after,
        bytes_per_s=bytes_per_s,
        was_disturbed=failure_s > 0,
    )


async def wait_for_effects(fleet: PatternFleet, events: list[Operation]) -> None:
    """Wait until all tasks are completed, and all events have arrived or are lost.

    What is still missing counts as lost after a period without progress. The period is short for distributed delivery,
    which is allowed to lose events.
    """
    quiet_s = LOST_AFTER_S if fleet.pattern == Pattern.DISTRIBUTED else WITHIN_S
    missing = -1
    since_s = monotonic()
    while monotonic() < since_s + quiet_s:
        now_missing = await fleet.count_unfinished()
        received = _find_received(_find_deliveries(fleet, events))
        now_missing += len(events) * len(GROUPS) - len(received)
        if not now_missing:
            return
        if now_missing != missing:
            missing = now_missing
            since_s = monotonic()
        await asyncio.sleep(STEP_S)


def _find_deliveries(fleet: PatternFleet, events: list[Operation]) -> list[tuple[str, Operation]]:
    """Return the deliveries of these events, each with its subscriber's group."""
    sent_ids = {id_ for id_, *_ in events}
    deliveries = []
    for group, delivery in fleet.read_deliveries():
        event_id, _, _ = delivery
        if event_id in sent_ids:
            deliveries.append((group, delivery))
    return deliveries


def _find_received(deliveries: Iterable[tuple[str, Operation]]) -> set[tuple[str, str]]:
    """Return the group and id of each event that arrived, even if it did so twice."""
    return {(group, id_) for group, (id_, *_) in deliveries}


def _describe_components(result: LoadResult, cost: FleetCost, seconds: int) -> dict[str, StrategyFigures]:
    """Return the figures of each component. All of them show the whole fleet's `cost`."""

    def describe(operations: list[Operation], **figures: Any) -> StrategyFigures:
        """Summarise the operations' latency, rate and recovery. `figures` are further `StrategyFigures` fields."""
        if result.was_disturbed:
            ended_s = [(ended_ns - result.began_ns) / 1e9 for *_, ended_ns in operations]
            killed_s = (result.steady_until_ns - result.began_ns) / 1e9
            figures["recovery_s"] = find_recovery_s(ended_s, killed_s, seconds)
        per_second = result.per_second(operations, seconds)
        return StrategyFigures(
            latency_ms=result.latency_ms(operations),
            per_second=per_second,
            cpu_ms=cost.cpu_ms,
            store_calls=cost.store_calls,
            **figures,
        )

    received = _find_received(result.delivered)
    started = {id_ for id_, *_ in result.starts}
    tasks_per_worker = [len(tasks) for tasks in result.started.values()]
    sending_s = (max(ended_ns for *_, ended_ns in result.events) - result.began_ns) / 1e9
    allowed = LIMIT_BURST + LIMIT_PER_S * sending_s
    return {
        "events": describe(
            result.deliveries,
            lost=len(result.events) * len(GROUPS) - len(received),
            repeated=len(result.delivered) - len(received),
        ),
        "scheduler": describe(
            result.starts,
            lost=sum(id_ not in started for id_, *_ in result.tasks),
            repeated=len(result.completed) - len(set(result.completed)),
            imbalance=round(max(tasks_per_worker) / max(min(tasks_per_worker), 1), 2),
        ),
        "resilience": describe(
            result.events + result.refused, excess=round(max(len(result.events) / allowed - 1, 0), 3)
        ),
    }
