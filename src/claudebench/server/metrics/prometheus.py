"""`GET /metrics`: the values of all metrics in the catalogue, in the text format 0.0.4 of Prometheus."""

from __future__ import annotations

import asyncio
import resource
import shutil
from collections import Counter
from contextlib import suppress
from itertools import islice
from typing import TYPE_CHECKING

import msgspec
import psutil

from claudebench.agents.domains.hooks.chain import HookChain
from claudebench.agents.domains.usage.store import UsageStore
from claudebench.base.known_agents import KNOWN_AGENTS
from claudebench.core.cluster.halts import Halts
from claudebench.core.cluster.leadership import Leadership
from claudebench.core.cluster.servers import Servers
from claudebench.core.delivery.bus import COMPONENT
from claudebench.core.domains.system.metrics import MetricsCollector
from claudebench.core.domains.tasks.waiting_claims import WaitingClaims
from claudebench.core.domains.webhooks.delivery import WebhookSubscriptions
from claudebench.core.log.spool import Spool
from claudebench.core.resilience.circuit import CircuitState
from claudebench.core.resilience.enforcement import REASONS
from claudebench.core.resilience.resilience_service import ResilienceService
from claudebench.errors import ClaudeBenchError, Internal, TimedOut, Unavailable
from claudebench.server.health.derived_views import measure_views
from claudebench.server.metrics import catalogue
from claudebench.server.metrics.catalogue import CATALOGUE
from claudebench.server.transports.http import HttpResponse

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from claudebench.core.delivery.subscriber_service import SubscriberService
    from claudebench.core.telemetry.histogram import Histogram
    from claudebench.server.app import App
    from claudebench.server.metrics.catalogue import Metric
    from claudebench.server.transports.connections import HttpConnections, StreamConnections

    ConnectionsByKind = Mapping[str, HttpConnections | StreamConnections]

CONTENT_TYPE = b"text/plain; version=0.0.4; charset=utf-8"
BUCKETS_US = tuple(2**power for power in (9, 10, 11, 12, 14, 16, 18, 20, 22, 24))  # half a millisecond to 17 seconds
_BUCKET_LABELS = [f'le="{edge_us / 1e6}"}}' for edge_us in BUCKETS_US]

CIRCUITS_SHOWN = 20  # an app can have a circuit for each host that it calls
# Counters that begin at 0, because Prometheus cannot calculate a rate from the first value of a series.
SERVER_ERRORS = {error.code: 0 for error in (Internal, Unavailable, TimedOut)}
NO_REFUSALS = dict.fromkeys(sorted(REASONS), 0)
STARTED_S = psutil.Process().create_time()  # later calls follow changes of the clock
TOPIC = "samples"
PROCESSES_WITHIN_S = 1.0
USAGE_WITHIN_S = 1.0
# COMBINE merges the values of a server's processes. Counters, histograms and ADDED_GAUGES are summed. Other gauges take
# the maximum, except that health flags and the start time take the minimum.
ADDED_GAUGES = {catalogue.WAITING_CLAIMS, catalogue.SPOOL_WAITING, catalogue.STORE_CALLS_WAITING, catalogue.MEMORY}
ADDED_GAUGES |= {catalogue.WORKSPACES_LED}
COMBINE = {metric: sum if metric.kind != "gauge" or metric in ADDED_GAUGES else max for metric in CATALOGUE}
COMBINE |= dict.fromkeys((catalogue.STORE_UP, catalogue.RECORD_UP, catalogue.SERVICE_UP, catalogue.STARTED), min)


class MetricSamples:
    """The values of declared metrics. Series without a value are left out."""

    def __init__(self) -> None:
        self.values: dict[str, dict[str, float]] = {metric.name: {} for metric in CATALOGUE}  # by series

    def add(self, metric: Metric, value: float, *labels: str) -> None:
        """Add the value of a metric; `labels` are the values of its labels in their order."""
        self.values[metric.name][f"{metric.name}{_labels(metric, labels)}"] = value

    def add_histogram(self, metric: Metric, histogram: Histogram, *labels: str) -> None:
        """Add a histogram, unless it is empty."""
        if not histogram.count:
            return
        values = self.values[metric.name]
        label_text = _labels(metric, labels)
        # A bucket's series has one more label, `le`, so the braces stay open.
        open_labels = f"{label_text[:-1]}," if label_text else "{"
        bucket = f"{metric.name}_bucket{open_labels}"
        counts = zip(_BUCKET_LABELS, histogram.counts_below(BUCKETS_US), strict=True)
        values |= {f"{bucket}{edge}": count for edge, count in counts}
        values[f'{bucket}le="+Inf"}}'] = histogram.count
        values[f"{metric.name}_count{label_text}"] = histogram.count
        values[f"{metric.name}_sum{label_text}"] = histogram.total_us / 1e6

    def merge(self, other: Mapping[str, Mapping[str, float]], *, with_gauges: bool = True) -> None:
        """Add the `values` of another process."""
        for metric in CATALOGUE:
            if metric.kind == "gauge" and not with_gauges:
                continue
            values = self.values[metric.name]
            for series, value in other[metric.name].items():
                values[series] = COMBINE[metric]((values[series], value)) if series in values else value

    def text(self) -> str:
        """Return all metrics with their descriptions."""
        return "".join(
            f"# HELP {metric.name} {metric.help}\n# TYPE {metric.name} {metric.kind}\n"
            + "".join(f"{series} {value}\n" for series, value in self.values[metric.name].items())
            for metric in CATALOGUE
        )


class ProcessSamples:
    """The latest metric values of the child processes.

    The counters of a child that replies late or has ended are kept, so that no sum ever decreases.
    """

    def __init__(self, app: App) -> None:
        self._app = app
        self._servers = app.services[Servers]
        self._reading = asyncio.Lock()
        self._packed_by_child = dict[str, bytes]()  # each running child's latest values, as MessagePack
        self._ended_children_totals = MetricSamples()
        self._servers.handle(TOPIC, self._answer)

    async def add_to(self, samples: MetricSamples) -> None:
        """Request the children's current values, and merge them into `samples`."""
        async with self._reading:  # an earlier reply must not replace a later one
            with suppress(ClaudeBenchError, TimeoutError):
                request = self._servers.request(
                    TOPIC, data=b"", timeout_s=PROCESSES_WITHIN_S, server=self._servers.name
                )
                self._packed_by_child |= (await asyncio.wait_for(request, 2 * PROCESSES_WITHIN_S)).received
            for name in self._packed_by_child.keys() - self._servers.children:
                self._ended_children_totals.merge(
                    msgspec.msgpack.decode(self._packed_by_child.pop(name)), with_gauges=False
                )
        samples.merge(self._ended_children_totals.values)
        for packed_values in self._packed_by_child.values():
            samples.merge(msgspec.msgpack.decode(packed_values))

    async def _answer(self, _: bytes) -> bytes:
        """Reply to the request of `add_to`. The main process sends no values, because it has counted its own."""
        samples = _measure(self._app, connections={}) if self._app.child else MetricSamples()
        return msgspec.msgpack.encode(samples.values)


def _labels(metric: Metric, values: Sequence[str]) -> str:
    """Return the label part of a series, such as `{status="failed"}`, or '' for a metric without labels."""
    if len(metric.labels) != len(values):
        raise ValueError(f"{metric.name} has the labels {metric.labels}, but the values are {values}")
    pairs = [f'{name}="{_escape(value)}"' for name, value in zip(metric.labels, values, strict=True)]
    return f"{{{','.join(pairs)}}}" if pairs else ""


def _escape(value: str) -> str:
    return value.replace("\\", r"\\").replace('"', r"\"").replace("\n", r"\n")


async def answer(app: App, connections: ConnectionsByKind) -> HttpResponse:
    """Return the metrics. Those that describe the store are left out until they are known, and while it is down."""
    samples = _measure(app, connections)
    with suppress(ClaudeBenchError, TimeoutError):
        await asyncio.wait_for(_add_usage(samples, app.services[UsageStore]), USAGE_WITHIN_S)
    if app.settings.processes > 1:
        await app.services[ProcessSamples].add_to(samples)
    return HttpResponse(200, samples.text().encode(), ((b"content-type", CONTENT_TYPE),))


def _measure(app: App, connections: ConnectionsByKind) -> MetricSamples:
    """Return this process's metrics from memory. Values about the store are left out while they are unknown."""
    samples = MetricSamples()
    if app.services.connection.is_up and app.backlog.is_complete:
        _add_tasks(samples, app)
        _add_merge_queues(samples, app)
        _add_agents(samples, app)
        _add_groups(samples, app)
        _add_circuits(samples, app.services[ResilienceService])
        _add_store(samples, app)
    _add_commands(samples, app)
    _add_subscribers(samples, app.subscriber_service)
    _add_webhooks(samples, app)
    _add_connections(samples, app, connections)
    _add_views(samples, app)
    _add_store_connection(samples, app)
    _add_server(samples, app)
    _add_process(samples, app)
    return samples


def _add_tasks(samples: MetricSamples, app: App) -> None:
    """Add the numbers of tasks and instances, and the backlog of the queues and workspaces where it is largest."""
    totals = app.backlog.totals()
    for status in ("pending", "in_progress", "completed", "failed", "cancelled"):
        samples.add(catalogue.TASKS, totals[status], status)
    for state in ("live", "offline"):
        samples.add(catalogue.INSTANCES, totals[f"{state}_instances"], state)
    for workspace, tasks in app.backlog.largest(lambda backlog: backlog.stuck_tasks):
        samples.add(catalogue.TASKS_STUCK, tasks, workspace)
    for workspace, tasks in app.backlog.largest(lambda backlog: backlog.tasks.dead_letters):
        samples.add(catalogue.TASK_DEAD_LETTERS, tasks, workspace)
    for queue in app.backlog.largest_queues():
        roles = queue.signature or "(none)"  # Prometheus omits empty labels
        samples.add(catalogue.QUEUE_TASKS, queue.tasks, roles)
        samples.add(catalogue.QUEUE_WAITING, queue.waiting_ms / 1e3, roles)
    longest = app.backlog.largest(lambda backlog: backlog.tasks.waiting_ms)
    for workspace, waiting_ms in longest:
        samples.add(catalogue.WORKSPACE_WAITING, waiting_ms / 1e3, workspace)
    samples.add(catalogue.TASK_WAITING, max((waiting_ms / 1e3 for _, waiting_ms in longest), default=0))


def _add_merge_queues(samples: MetricSamples, app: App) -> None:
    """Add the length of the merge queues, and the totals of their checks and waits, across all workspaces."""
    queues = [backlog.merge_queue for backlog in app.backlog.measured.values()]
    samples.add(catalogue.MERGE_QUEUE_CHANGES, sum(queue.queued for queue in queues), "queued")
    samples.add(catalogue.MERGE_QUEUE_CHANGES, sum(queue.checking for queue in queues), "checking")
    samples.add(catalogue.MERGE_QUEUE_CHECKS, sum(queue.checks for queue in queues))
    samples.add(catalogue.MERGE_QUEUE_CHECK_TIME, sum(queue.check_ms for queue in queues) / 1e3)
    samples.add(catalogue.MERGE_QUEUE_WAITS, sum(queue.waits for queue in queues))
    samples.add(catalogue.MERGE_QUEUE_WAIT_TIME, sum(queue.wait_ms for queue in queues) / 1e3)


def _add_agents(samples: MetricSamples, app: App) -> None:
    """Add the metrics of agent sessions, approvals, file leases and halts, across all workspaces."""
    counts = [backlog.sessions for backlog in app.backlog.measured.values()]
    for state in ("working", "idle", "silent", "waiting"):
        samples.add(catalogue.AGENTS, sum(getattr(count, state) for count in counts), state)
    samples.add(catalogue.APPROVALS_WAITING, sum(count.questions for count in counts))
    samples.add(catalogue.APPROVAL_WAITING_TIME, max((count.question_age_ms for count in counts), default=0) / 1e3)
    samples.add(catalogue.FILE_LEASES, sum(count.leased_files for count in counts))
    samples.add(catalogue.HALTS, len(app.services[Halts].all))


async def _add_usage(samples: MetricSamples, store: UsageStore) -> None:
    """Add today's tokens and cost for each agent program."""
    if not store.connection.is_up:
        return
    rows, _ = await store.read([store.today()])
    tokens = Counter[str]()
    microdollars = Counter[str]()
    for key, counts in rows:
        agent = key.agent if key.agent in KNOWN_AGENTS else "(other)"  # a caller can send any name
        _requests, *token_counts, cost = counts[:6]
        tokens[agent] += sum(token_counts)
        microdollars[agent] += cost
    for agent in +tokens:  # `+` drops the zeros: unknown usage has no series
        samples.add(catalogue.TOKENS, tokens[agent], agent)
    for agent in +microdollars:
        samples.add(catalogue.DOLLARS, microdollars[agent] / 1e6, agent)


def _add_groups(samples: MetricSamples, app: App) -> None:
    """Add the dead letters, gaps and lag of the consumer groups, and whether delivery is paused."""
    groups = [group for backlog in app.backlog.measured.values() for group in backlog.groups]
    for workspace, events in app.backlog.largest(lambda backlog: backlog.dead_events):
        samples.add(catalogue.EVENT_DEAD_LETTERS, events, workspace)
    samples.add(catalogue.EVENT_GAPS, sum(state.has_gap for state in groups))
    for subscription in app.subscriber_service.subscriptions:
        behind_ms = max((state.behind_ms for state in groups if state.group == subscription.group), default=0)
        samples.add(catalogue.SUBSCRIBER_BEHIND, behind_ms / 1e3, subscription.group)
    samples.add(catalogue.DELIVERY_PAUSED, int(bool(app.paused_reason)))


def _add_store(samples: MetricSamples, app: App) -> None:
    """Add the store's memory use, the health of its append-only file, and the number of servers that share it."""
    collector = app.services[MetricsCollector]
    samples.add(catalogue.STORE_MEMORY, collector.memory_bytes)
    samples.add(catalogue.STORE_MEMORY_MAX, collector.memory_max_bytes)
    if collector.has_aof:
        samples.add(catalogue.STORE_AOF_OK, int(collector.is_aof_ok))
    samples.add(catalogue.SERVERS, len(app.services[Servers].known))


def _add_commands(samples: MetricSamples, app: App) -> None:
    """Add the metrics of calls: each used command's latency and errors, denials, hook results and waiting claims."""
    for bound in app.services[MetricsCollector].bound_commands():
        instrument = bound.instrument
        if not instrument.latency.count:
            continue
        samples.add_histogram(catalogue.COMMAND_DURATION, instrument.latency, instrument.name, instrument.pattern)
        # `SERVER_ERRORS` and `NO_REFUSALS` hold zeros, so that these series exist before their first increase.
        for code, count in (SERVER_ERRORS | instrument.errors).items():
            samples.add(catalogue.COMMAND_ERRORS, count, instrument.name, instrument.pattern, str(code))
        for reason, count in (NO_REFUSALS | bound.enforcer.refusals.reasons).items():
            samples.add(catalogue.COMMANDS_REFUSED, count, instrument.name, instrument.pattern, reason)
    if app.security_events:
        for cause, count in app.security_events.denied.items():
            samples.add(catalogue.ACCESS_DENIED, count, cause)
    chain = app.services[HookChain]
    for decision, count in chain.decisions.items():
        samples.add(catalogue.GUARD_DECISIONS, count, decision)
    for link in chain.links:
        for cause, count in link.failures.items():
            samples.add(catalogue.HOOK_FAILURES, count, link.name, cause)
    spool = app.services[Spool]
    samples.add(catalogue.SPOOL_WAITING, spool.waiting)
    samples.add(catalogue.SPOOL_DROPPED, spool.dropped)
    samples.add(catalogue.WAITING_CLAIMS, app.services[WaitingClaims].idle_count)


def _add_circuits(samples: MetricSamples, service: ResilienceService) -> None:
    """Add a sample for each circuit breaker that is not closed, up to `CIRCUITS_SHOWN`."""
    not_closed = (
        (name, circuit.state, workspace)
        for workspace, active in service.workspaces.items()
        for name, circuit in active.strategy.circuits.known.items()
        if circuit.state is not CircuitState.CLOSED
    )
    for labels in islice(not_closed, CIRCUITS_SHOWN):
        samples.add(catalogue.CIRCUITS_NOT_CLOSED, 1, *labels)


def _add_subscribers(samples: MetricSamples, service: SubscriberService) -> None:
    """Add the metrics of event delivery: each subscriber's outcomes, each strategy's use and latency, and losses."""
    for subscription in service.subscriptions:
        samples.add(catalogue.SUBSCRIBER_HANDLED, subscription.stats.handled, subscription.group)
        samples.add(catalogue.SUBSCRIBER_FAILED, subscription.stats.failed, subscription.group)
        samples.add(catalogue.SUBSCRIBER_TIMED_OUT, subscription.stats.timed_out, subscription.group)
        samples.add(catalogue.SUBSCRIBER_DEAD_LETTERS, subscription.stats.dead_letters, subscription.group)
    strategies = Counter(served.reconciler.strategy for served in service.workspaces.values())
    for strategy, count in strategies.items():
        if strategy:
            samples.add(catalogue.COMPONENT_WORKSPACES, count, COMPONENT, strategy)
    for strategy, instrument in service.dependencies.instruments.items():
        samples.add_histogram(catalogue.DELIVERY_DURATION, instrument.latency, strategy)
        samples.add(catalogue.DELIVERY_FAILED, instrument.errors.total(), strategy)
    losses = service.dependencies.losses
    samples.add(catalogue.DELIVERY_LOST, losses.dropped, "dropped")
    samples.add(catalogue.DELIVERY_LOST, losses.interruptions, "interrupted")


def _add_webhooks(samples: MetricSamples, app: App) -> None:
    stats = app.services[WebhookSubscriptions].stats
    samples.add(catalogue.WEBHOOK_HANDLED, stats.handled)
    samples.add(catalogue.WEBHOOK_FAILED, stats.failed)
    samples.add(catalogue.WEBHOOK_DEAD_LETTERS, stats.dead_letters)


def _add_connections(samples: MetricSamples, app: App, connections: ConnectionsByKind) -> None:
    """Add the used share of each connection limit, and the metrics of WebSocket and SSE event feeds."""
    for kind, open_connections in connections.items():
        samples.add(catalogue.CONNECTIONS_USED, round(open_connections.used_share, 3), kind)
    stats = app.services[MetricsCollector].sockets()
    samples.add(catalogue.CONNECTIONS_OPEN, stats.web_sockets, "websocket")
    samples.add(catalogue.CONNECTIONS_OPEN, stats.streams, "sse")
    samples.add(catalogue.FEED_EVENTS_SENT, stats.deliveries)
    samples.add(catalogue.FEED_CONNECTIONS_CUT, stats.lagged)
    samples.add(catalogue.FEED_GAPS, stats.gaps)


def _add_views(samples: MetricSamples, app: App) -> None:
    """Add each derived view's lag and allowed lag, and the progress of copying events to the SQL record."""
    for view, lag_s, _ in measure_views(app):
        samples.add(catalogue.VIEW_LAG, round(lag_s, 3), view.name)
        samples.add(catalogue.VIEW_BOUND, view.bound_s, view.name)
    if projector := app.record.projector:
        samples.add(catalogue.RECORD_UP, int(not projector.last_error))
        samples.add(catalogue.RECORD_EVENTS, projector.stats.events)
        samples.add(catalogue.RECORD_EVENTS_REJECTED, projector.stats.rejected)


def _add_store_connection(samples: MetricSamples, app: App) -> None:
    """Add the store connection's state and Lua script latencies, and the store's disk metrics if they are known."""
    connection = app.services.connection
    samples.add(catalogue.STORE_UP, int(connection.is_up))
    samples.add(catalogue.STORE_CALLS_WAITING, connection.waiting_calls)
    # `generation` counts the connections, including the first.
    samples.add(catalogue.STORE_RECONNECTS, max(connection.generation - 1, 0))
    for script in connection.scripts:
        samples.add_histogram(catalogue.SCRIPT_DURATION, script.latency, script.title)
    if app.store.unsynced_s is not None:
        samples.add(catalogue.STORE_SYNC_BEHIND, round(app.store.unsynced_s, 3))
        samples.add(catalogue.STORE_DISK_FREE, shutil.disk_usage(app.data_dir.path).free)


def _add_server(samples: MetricSamples, app: App) -> None:
    """Add each service's health, the number of workspaces that this server leads, and the counts of trace spans."""
    samples.add(catalogue.SERVICE_UP, int(app.services.connection.is_up), "redis")
    for name, problem in app.services[MetricsCollector].problems().items():
        samples.add(catalogue.SERVICE_UP, int(not problem), name)
    samples.add(catalogue.WORKSPACES_LED, len(app.services[Leadership].leases))
    samples.add(catalogue.TRACE_SPANS_DROPPED, app.tracer.dropped_spans)
    if export := app.span_export:
        samples.add(catalogue.SPANS_EXPORTED, export.sent, "sent")
        samples.add(catalogue.SPANS_EXPORTED, export.failed, "failed")
        samples.add(catalogue.SPANS_EXPORTED, export.dropped, "dropped")


def _add_process(samples: MetricSamples, app: App) -> None:
    samples.add_histogram(catalogue.EVENT_LOOP_LAG, app.event_loop.lag)
    samples.add_histogram(catalogue.GC_DURATION, app.garbage_collector.pauses)
    process = psutil.Process()
    cpu = process.cpu_times()
    samples.add(catalogue.CPU, cpu.user + cpu.system)
    samples.add(catalogue.MEMORY, process.memory_info().rss)
    samples.add(catalogue.STARTED, STARTED_S)
    samples.add(catalogue.OPEN_FILES, process.num_fds())
    soft_limit, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    samples.add(catalogue.OPEN_FILES_MAX, soft_limit)
