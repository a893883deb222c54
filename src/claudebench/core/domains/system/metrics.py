"""What a server has measured since its start: commands, scripts, sockets and memory.

The measurements of several servers can be merged. A server that does not reply in time is reported as missing.
"""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field
from operator import attrgetter
from time import monotonic
from typing import TYPE_CHECKING

import msgspec
import structlog
from msgspec import UNSET

from claudebench.core.cluster.servers import server_of
from claudebench.core.domains.system import model
from claudebench.core.store.requirements import (
    NO_EVICTION,
    DurabilityFlaw,
    describe_loss,
    find_durability_flaw,
    find_eviction,
    read_infos,
)
from claudebench.core.telemetry.histogram import Histogram, HistogramCounts
from claudebench.errors import ClaudeBenchError

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence

    from claudebench.base.identity import Identity
    from claudebench.base.settings import Settings
    from claudebench.core.cluster.servers import Servers
    from claudebench.core.feed.fanout import FeedStats
    from claudebench.core.rpc.command import CommandSpec
    from claudebench.core.rpc.context import Context
    from claudebench.core.rpc.registry import BoundCommand, HandlerRegistry
    from claudebench.core.store.connection import Connection
    from claudebench.core.store.script import LuaScript

log = structlog.get_logger("claudebench")
MEMORY_LOW_SHARE = 0.8
METRICS_TOPIC = "metrics"
INSTANCES_MAX = 1_000


class CommandMeasurements(msgspec.Struct):
    """The calls of one command: durations, errors by code, and refusals by reason."""

    command: str
    pattern: str
    latency: HistogramCounts
    errors: dict[int, int]
    refused: dict[str, int]


class ScriptMeasurements(msgspec.Struct):
    """The calls of one Lua script. Servers of different versions can have different scripts under one name."""

    script: str
    sha: str
    summary: str
    replaces: str
    latency: HistogramCounts


class ServerMeasurements(msgspec.Struct):
    """Everything that `system.metrics` returns about a server. `memory_mb` is its resident memory."""

    memory_mb: float
    sockets: model.SocketMetrics
    commands: list[CommandMeasurements]
    scripts: list[ScriptMeasurements]


def summarise(servers: Sequence[ServerMeasurements], events: int, tasks: dict[str, int]) -> model.Metrics:
    """Return the metrics of one or more servers: sums, and percentiles of the merged histograms.

    `events` and `tasks` are the counts of the workspace, which all servers share.
    """
    commands: dict[str, list[CommandMeasurements]] = {}
    scripts: dict[tuple[str, str], list[ScriptMeasurements]] = {}
    for server in servers:
        for command in server.commands:
            commands.setdefault(command.command, []).append(command)
        for script in server.scripts:
            scripts.setdefault((script.script, script.sha), []).append(script)
    metrics = model.Metrics(
        events_processed=events,
        tasks_completed=tasks["completed"],
        memory_usage=round(sum(server.memory_mb for server in servers), 2),
        tasks=tasks,
        commands=[_command_metrics(commands[name]) for name in sorted(commands)],
        scripts=[_script_metrics(scripts[key]) for key in sorted(scripts)],
        sockets=_add_sockets([server.sockets for server in servers]),
    )
    mean_ms = _merge(command.latency for server in servers for command in server.commands).mean_ms()
    if mean_ms is not None:
        metrics.average_latency = mean_ms
    return metrics


def _merge(counts: Iterable[HistogramCounts]) -> Histogram:
    merged = Histogram()
    for histogram in counts:
        merged.add(histogram)
    return merged


def _command_metrics(servers: list[CommandMeasurements]) -> model.CommandMetrics:
    """Combine the measurements of one command from several servers."""
    latency = _merge(server.latency for server in servers)
    errors = Counter[int]()
    refused = Counter[str]()
    for server in servers:
        errors.update(server.errors)
        refused.update(server.refused)
    return model.CommandMetrics(
        command=servers[0].command,
        pattern=servers[0].pattern,
        calls=latency.count,
        p50_ms=latency.quantile_ms(0.5) or 0.0,
        p99_ms=latency.quantile_ms(0.99) or 0.0,
        errors={str(code): count for code, count in errors.items()},
        refused=dict(refused),
    )


def _script_metrics(servers: list[ScriptMeasurements]) -> model.ScriptMetrics:
    """Combine the measurements of one Lua script from several servers."""
    script = servers[0]
    latency = _merge(server.latency for server in servers)
    return model.ScriptMetrics(
        script.script,
        script.sha,
        script.summary,
        latency.count,
        replaces=script.replaces or UNSET,
        p50_ms=latency.quantile_ms(0.5) or UNSET,
        p99_ms=latency.quantile_ms(0.99) or UNSET,
    )


def _add_sockets(servers: list[model.SocketMetrics]) -> model.SocketMetrics:
    """Add up each socket counter over the servers."""
    return model.SocketMetrics(*(sum(map(attrgetter(name), servers)) for name in model.SocketMetrics.__struct_fields__))


@dataclass(slots=True)
class MetricsCollector:
    """Collects the measurements of this server. `registry` is set after all commands have been bound.

    Each of the `health_checks` returns the problem of a service with its solution, or ''. `memory_max_bytes` is 0 if
    the memory of the store has no limit. `has_aof` is whether the store writes an append-only file, and `is_aof_ok`
    whether it could do so the last time.
    """

    connection: Connection
    settings: Settings
    durability: str  # describes which changes a crash of the store can lose
    version: str
    feed_stats: FeedStats  # counters of the events sent to WebSockets and event streams
    sockets_open: Callable[[], Counter[str]] = Counter
    registry: HandlerRegistry | None = None
    durability_flaw: DurabilityFlaw | None = None
    memory_bytes: int = 0  # the store's memory, not the server's
    memory_max_bytes: int = 0
    has_aof: bool = False
    is_aof_ok: bool = True
    eviction_problem: str = ""  # set if the store is configured to evict keys
    health_checks: dict[str, Callable[[], str]] = field(default_factory=dict)
    backlog_problem: Callable[[Identity], str] = lambda _: ""  # describes tasks that no instance can take
    workspaces_with_too_many_keys: set[str] = field(default_factory=set)  # idempotency keys
    _command_infos: list[model.CommandInfo] = field(default_factory=list)

    async def poll_store(self) -> None:
        """Read each primary's INFO, and update the server's idle state and the memory and durability fields.

        The memory figures come from the fullest primary. A warning is logged when memory becomes low or normal.

        Raises:
            ClaudeBenchError: the store does not answer.
        """
        requested_s = monotonic()
        try:
            infos = await read_infos(self.connection)
        except ClaudeBenchError:
            self.connection.idle.wake()
            raise
        self.connection.idle.observe(infos, requested_s)
        self.durability = describe_loss(self.settings, infos)
        self.durability_flaw = find_durability_flaw(self.settings, infos)
        self.eviction_problem = find_eviction(infos)
        fullest = max(infos, key=_used_share)
        was_low = self.is_memory_low
        self.memory_bytes = int(fullest["used_memory"])
        self.memory_max_bytes = int(fullest.get("maxmemory", 0))
        # The AOF is the append-only file in which the store persists its writes.
        self.has_aof = all(info.get("aof_enabled") == "1" for info in infos)
        self.is_aof_ok = all(
            info.get(f"aof_last_{kind}_status") != "err" for info in infos for kind in ("write", "bgrewrite")
        )
        if self.is_memory_low != was_low:
            message = "the store is almost full: raise max_memory or delete data"
            log.warning(message if self.is_memory_low else "the store has space again", used_share=self.memory_share)

    @property
    def memory_share(self) -> float:
        return self.memory_bytes / self.memory_max_bytes if self.memory_max_bytes else 0.0

    def memory_problem(self) -> str:
        """Return a warning with a remedy if the store may evict keys or is almost full, otherwise ''."""
        if self.eviction_problem:
            return f"{self.eviction_problem.capitalize()}. {NO_EVICTION.capitalize()}."
        if not self.is_memory_low:
            return ""
        return (
            f"The store uses {self.memory_share:.0%} of its {self.memory_max_bytes / 2**20:,.0f} MB. When it is full, "
            "new tasks are refused; reading, claiming and completing tasks still work. Raise max_memory, or delete "
            "tasks that are no longer needed."
        )

    def idempotency_problem(self) -> str:
        """Return a warning if any workspace has so many idempotency keys that they are deleted early, otherwise ''."""
        count = len(self.workspaces_with_too_many_keys)
        if not count:
            return ""
        return (
            f"{count} workspaces have received over a million idempotency keys in a day. Commands still work, but the "
            "oldest keys are deleted early, so a call that is repeated late can run twice. Use keys for changes only, "
            "and one key for each change."
        )

    def problems(self) -> dict[str, str]:
        """Return the problem of each service except the connection to the store, with its solution, or ''."""
        problems = {"memory": self.memory_problem(), "idempotency": self.idempotency_problem()}
        return problems | {name: check() for name, check in self.health_checks.items()}

    @property
    def is_memory_low(self) -> bool:
        """Whether the store will soon reject commands that create data."""
        return self.memory_share >= MEMORY_LOW_SHARE

    def bound_commands(self) -> list[BoundCommand]:
        return self.registry.all() if self.registry else []

    def measurements(self) -> ServerMeasurements:
        """Return what this server has measured. Commands that were never called are left out."""
        commands = [_measure_command(bound) for bound in self.bound_commands() if bound.instrument.latency.count]
        return ServerMeasurements(
            resident_mb(), self.sockets(), commands, list(map(_measure_script, self.connection.scripts))
        )

    async def answer(self, request: bytes) -> bytes:  # noqa: ARG002 - it has no parameters
        """Return the measurements to another server, as MessagePack."""
        return msgspec.msgpack.encode(self.measurements())

    def sockets(self) -> model.SocketMetrics:
        """Return the numbers of open WebSocket and SSE connections, and the event feed's counters."""
        connections = self.sockets_open()
        feed = self.feed_stats
        return model.SocketMetrics(
            connections["websocket"], connections["sse"], feed.deliveries, feed.lagged, feed.gaps, feed.pages
        )

    def command_infos(self) -> list[model.CommandInfo]:
        if not self._command_infos and self.registry:
            self._command_infos = [_command_info(bound.command) for bound in self.registry.all()]
        return self._command_infos


def _used_share(info: dict[str, str]) -> float:
    """Return how full a store node is, from its INFO. A node without a memory limit counts as almost empty."""
    limit_bytes = int(info.get("maxmemory", 0)) or 2**64
    return int(info["used_memory"]) / limit_bytes


def resident_mb() -> float:
    """Return the resident memory of this process in units of 2^20 bytes."""
    import psutil  # noqa: PLC0415 - importing it at start would take 15 ms

    return round(int(psutil.Process().memory_info().rss) / 2**20, 2)


def _measure_command(bound: BoundCommand) -> CommandMeasurements:
    instrument = bound.instrument
    refusals = bound.enforcer.refusals
    return CommandMeasurements(
        instrument.name, instrument.pattern, instrument.latency.counts(), instrument.errors, refusals.reasons
    )


def _measure_script(script: LuaScript) -> ScriptMeasurements:
    return ScriptMeasurements(script.title, script.sha, script.summary, script.replaces or "", script.latency.counts())


def _command_info(command: CommandSpec) -> model.CommandInfo:
    return model.CommandInfo(
        name=command.name,
        summary=command.summary,
        pattern=command.pattern.value,
        consistency=command.consistency.value,
        changes=command.changes,
        right=command.right,
        transports=sorted(command.transports),
        input=msgspec.json.schema(command.input),
        output=msgspec.json.schema(command.output),
    )


_decode = msgspec.msgpack.Decoder(ServerMeasurements).decode


async def measure_fleet(
    servers: Servers, local: ServerMeasurements, context: Context, timeout_s: float, server: str = ""
) -> tuple[list[ServerMeasurements], model.FleetMetrics]:
    """Collect measurements from the processes of all servers, or of `server`. Return them with a fleet summary.

    `local` has the measurements of this process.

    Raises:
        ClaudeBenchError: the store did not reply.
    """
    replies = await servers.request(METRICS_TOPIC, data=b"", timeout_s=timeout_s, server=server)
    measured = {servers.name: local}
    missing = set(replies.missing) - {servers.name}
    for name, data in replies.received.items():
        try:
            measured[name] = _decode(data)
        except msgspec.ValidationError:  # a server of another version
            missing.add(name)
    infos = servers.known
    names = dict.fromkeys(map(server_of, measured))
    rows = [_describe(name, infos[name].url if name in infos else "", measured) for name in names]
    missing = set(map(server_of, missing))
    fleet = model.FleetMetrics(rows, sorted(missing), await _read_backlog(context), await _read_balance(context))
    return list(measured.values()), fleet


def _describe(name: str, url: str, measured: dict[str, ServerMeasurements]) -> model.MeasuredServer:
    """Combine the processes of the server `name` into one row."""
    processes = [measurements for process, measurements in measured.items() if server_of(process) == name]
    latency = _merge(command.latency for process in processes for command in process.commands)
    row = model.MeasuredServer(name, url, latency.count, round(sum(process.memory_mb for process in processes), 2))
    if (mean_ms := latency.mean_ms()) is not None:
        row.average_latency = mean_ms
    return row


async def _read_backlog(context: Context) -> model.Backlog:
    backlog = await context.commands.task.backlog()
    unserved = sum(queue.tasks for queue in backlog.unserved)
    return model.Backlog(backlog.pending, backlog.in_progress, backlog.waiting_ms, backlog.blocked, unserved)


async def _read_balance(context: Context) -> model.LoadBalance:
    """Return how evenly the held tasks are spread over the workspace's live instances."""
    listed = await context.commands.instance.list(limit=INSTANCES_MAX)
    held = [instance.held for instance in listed.instances if instance.state != "OFFLINE"]
    count = max(len(held), 1)
    total = sum(held)
    average = total / count
    deviation = sum(abs(tasks - average) for tasks in held) / count
    return model.LoadBalance(len(held), total, max(held, default=0), round(deviation, 2))
