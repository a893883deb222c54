"""The catalogue of all metrics of `GET /metrics`. Dashboards, alert rules and the reference page are made from it.

Labels have a limited number of values. Metrics are sums over all workspaces, because there can be thousands of them;
`claudebench_workspace_waiting_seconds` names those whose tasks wait longest.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Literal

MetricKind = Literal["counter", "gauge", "histogram"]
MetricScope = Literal["server", "store"]


@dataclass(frozen=True, slots=True)
class Metric:
    """A declared metric.

    `scope` is `server` if each server reports its own part, so that queries add the servers up. With `store`, every
    server of the store reports the same number, so queries take the maximum: `max without (instance) (...)`.
    """

    name: str
    kind: MetricKind
    help: str
    labels: tuple[str, ...] = ()
    scope: MetricScope = "server"

    @property
    def unit(self) -> str:
        """The unit, which is also the end of the name: `seconds`, `bytes`, or '' for a number of things."""
        last = self.name.removesuffix("_total").rpartition("_")[2]
        return last if last in {"seconds", "bytes"} else ""


def _counter(name: str, help_text: str, *labels: str) -> Metric:
    return Metric(name, "counter", help_text, labels)


def _gauge(name: str, help_text: str, *labels: str) -> Metric:
    return Metric(name, "gauge", help_text, labels)


def _histogram(name: str, help_text: str, *labels: str) -> Metric:
    return Metric(name, "histogram", help_text, labels)


def _store_gauge(name: str, help_text: str, *labels: str) -> Metric:
    return Metric(name, "gauge", help_text, labels, scope="store")


def _store_counter(name: str, help_text: str) -> Metric:
    return Metric(name, "counter", help_text, scope="store")


# Tasks
TASKS = _store_gauge(
    "claudebench_tasks", "Tasks by status: pending, in_progress, completed, failed or cancelled", "status"
)
TASKS_STUCK = _store_gauge(
    "claudebench_tasks_stuck",
    "Tasks that wait for a failed or cancelled task, a missing worker, or an idle one; at most 20 workspaces",
    "workspace",
)
TASK_WAITING = _store_gauge("claudebench_task_waiting_seconds", "Time since the oldest ready task became ready")
TASK_DEAD_LETTERS = _store_gauge(
    "claudebench_task_dead_letters", "Tasks that failed too often; at most 20 workspaces", "workspace"
)
QUEUE_TASKS = _store_gauge(
    "claudebench_queue_tasks",
    "Ready tasks by required roles, or (none); the largest 20 queues, and the rest as (other)",
    "roles",
)
QUEUE_WAITING = _store_gauge(
    "claudebench_queue_waiting_seconds", "Time since the oldest ready task of a queue became ready", "roles"
)
WORKSPACE_WAITING = _store_gauge(
    "claudebench_workspace_waiting_seconds",
    "Time since the oldest ready task of a workspace became ready; the 20 workspaces that wait longest",
    "workspace",
)
WAITING_CLAIMS = _gauge("claudebench_waiting_claims", "Claims that wait for a task")

# Merge queue
MERGE_QUEUE_CHANGES = _store_gauge(
    "claudebench_merge_queue_changes", "Changes in the merge queue by state: queued or checking", "state"
)
MERGE_QUEUE_CHECKS = _store_counter(
    "claudebench_merge_queue_checks_total",
    "Deciding checks: one for each batch that landed, and one for each revision that a failure sent back. "
    "Earlier tries, other bisection steps, and the checks of a worker's start, a rebuild or a merge are not counted",
)
MERGE_QUEUE_CHECK_TIME = _store_counter(
    "claudebench_merge_queue_check_seconds_total",
    "Duration of the checks that claudebench_merge_queue_checks_total counts",
)
MERGE_QUEUE_WAITS = _store_counter(
    "claudebench_merge_queue_waits_total", "Queued revisions that landed or went back to their agents"
)
MERGE_QUEUE_WAIT_TIME = _store_counter(
    "claudebench_merge_queue_wait_seconds_total", "Time from queuing a revision until it landed or went back"
)

# Agents and people
INSTANCES = _store_gauge("claudebench_instances", "Instances by state: live or offline", "state")
AGENTS = _store_gauge(
    "claudebench_agents", "Agent sessions by state: working, idle, silent, or waiting for a user", "state"
)
APPROVALS_WAITING = _store_gauge("claudebench_approvals_waiting", "Tool calls that wait for a user's answer")
APPROVAL_WAITING_TIME = _store_gauge(
    "claudebench_approval_waiting_seconds", "Time since the oldest open approval request was made"
)
HALTS = _store_gauge("claudebench_halts", "Halts of agents in force")
FILE_LEASES = _store_gauge("claudebench_file_leases", "Files that a session has leased")
TOKENS = _store_gauge("claudebench_tokens_today", "Tokens counted today, by agent program or (other)", "agent")
DOLLARS = _store_gauge("claudebench_dollars_today", "Estimated cost of today's requests that have a price", "agent")

# Commands
COMMAND_DURATION = _histogram(
    "claudebench_command_seconds",
    "Duration of commands, without the time for which a call such as task.claim waits",
    "command",
    "pattern",
)
COMMAND_ERRORS = _counter(
    "claudebench_command_errors_total", "Errors of commands by code", "command", "pattern", "code"
)
COMMANDS_REFUSED = _counter(
    "claudebench_command_refused_total",
    "Calls that the policy of a command refused or cancelled: rate, loop, concurrency, circuit or timeout",
    "command",
    "pattern",
    "reason",
)
CIRCUITS_NOT_CLOSED = _store_gauge(
    "claudebench_circuits_not_closed",
    "1 for each circuit that refuses calls: open, or half_open while it admits probes; at most 20 circuits",
    "circuit",
    "state",
    "workspace",
)
GUARD_DECISIONS = _counter(
    "claudebench_guard_decisions_total", "Decisions about tool calls: allow, deny, ask or rewrite", "decision"
)
HOOK_FAILURES = _counter(
    "claudebench_hook_failures_total",
    "Calls decided by the fail mode of a hook, because the hook failed",
    "hook",
    "cause",
)
SPOOL_WAITING = _gauge("claudebench_spool_waiting", "Guard decisions that wait to be written to the log")
SPOOL_DROPPED = _counter("claudebench_spool_dropped_total", "Guard decisions lost because the spool was full")

ACCESS_DENIED = _counter(
    "claudebench_access_denied_total",
    "Requests denied because of their host, origin, token, role, or by a hook",
    "cause",
)

# Events
SUBSCRIBER_BEHIND = _store_gauge(
    "claudebench_subscriber_behind_seconds", "Age of the oldest event that a subscriber has not handled", "group"
)
SUBSCRIBER_HANDLED = _counter("claudebench_subscriber_handled_total", "Events handled by a subscriber", "group")
SUBSCRIBER_FAILED = _counter("claudebench_subscriber_failed_total", "Failed attempts of a subscriber", "group")
SUBSCRIBER_TIMED_OUT = _counter(
    "claudebench_subscriber_timed_out_total", "Attempts of a subscriber that timed out", "group"
)
SUBSCRIBER_DEAD_LETTERS = _counter(
    "claudebench_subscriber_dead_letters_total", "Events that a subscriber gave up", "group"
)
EVENT_DEAD_LETTERS = _store_gauge(
    "claudebench_event_dead_letters",
    "Events that could not be delivered and wait for a decision; at most 20 workspaces",
    "workspace",
)
EVENT_GAPS = _store_gauge("claudebench_event_gaps", "Consumer groups that missed events, which the log no longer has")
DELIVERY_DURATION = _histogram("claudebench_delivery_seconds", "Duration of delivery attempts", "strategy")
DELIVERY_FAILED = _counter("claudebench_delivery_failed_total", "Failed delivery attempts", "strategy")
DELIVERY_LOST = _counter(
    "claudebench_delivery_lost_total",
    "Losses of distributed delivery: events dropped by full queues, and interrupted channels",
    "cause",
)
DELIVERY_PAUSED = _store_gauge("claudebench_delivery_paused", "1 while webhooks, subscribers and schedules are paused")
COMPONENT_WORKSPACES = _gauge(
    "claudebench_component_workspaces", "Workspaces by active strategy of a component", "component", "strategy"
)
WEBHOOK_HANDLED = _counter("claudebench_webhook_handled_total", "Events accepted by webhook receivers")
WEBHOOK_FAILED = _counter("claudebench_webhook_failed_total", "Failed attempts to send an event to a webhook")
WEBHOOK_DEAD_LETTERS = _counter("claudebench_webhook_dead_letters_total", "Events that were not sent to a webhook")
CONNECTIONS_OPEN = _gauge("claudebench_connections_open", "Open WebSockets (websocket) and event streams (sse)", "kind")
CONNECTIONS_USED = _gauge(
    "claudebench_connections_used_ratio",
    "Used share of a limit: busy http connections of max_connections, and open streams of max_streams",
    "kind",
)
FEED_EVENTS_SENT = _counter(
    "claudebench_feed_events_sent_total", "Events sent to WebSockets and event streams, counted once per connection"
)
FEED_CONNECTIONS_CUT = _counter(
    "claudebench_feed_connections_cut_total", "Connections closed because the client did not read fast enough"
)
FEED_GAPS = _counter("claudebench_feed_gaps_total", "Gaps reported to connections")

# The copy in SQL, and other views that are derived from the log
VIEW_LAG = _gauge("claudebench_view_lag_seconds", "Age of the oldest change that a derived view lacks", "view")
VIEW_BOUND = _gauge("claudebench_view_bound_seconds", "Lag that a derived view must not exceed", "view")
RECORD_UP = _gauge("claudebench_record_up", "1 if the last write to the SQL record succeeded")
RECORD_EVENTS = _counter("claudebench_record_events_total", "Events written to the SQL record by this server")
RECORD_EVENTS_REJECTED = _counter(
    "claudebench_record_events_rejected_total", "Events rejected by a table of the SQL record"
)

# Store
STORE_UP = _gauge("claudebench_store_up", "1 if this server reaches the store")
STORE_MEMORY = _store_gauge("claudebench_store_memory_bytes", "Memory that the store uses for its data")
STORE_MEMORY_MAX = _store_gauge(
    "claudebench_store_memory_max_bytes", "Limit of the store's memory, above which new tasks are refused; 0 if none"
)
STORE_DISK_FREE = _gauge("claudebench_store_disk_free_bytes", "Free space on the disk of an embedded store")
STORE_SYNC_BEHIND = _gauge(
    "claudebench_store_sync_behind_seconds", "Age of the oldest change that a power loss would destroy (embedded store)"
)
STORE_AOF_OK = _store_gauge(
    "claudebench_store_aof_ok", "1 if the store could write its append-only file; absent if it has none"
)
STORE_CALLS_WAITING = _gauge("claudebench_store_calls_waiting", "Calls that wait for a reply of the store")
STORE_RECONNECTS = _counter("claudebench_store_reconnects_total", "Lost connections to the store that were replaced")
SCRIPT_DURATION = _histogram(
    "claudebench_script_seconds", "Time from sending a call of a Lua script to its reply", "script"
)

# Server
SERVICE_UP = _gauge("claudebench_service_up", "1 if a service in `system.health` has no problem", "service")
SERVERS = _store_gauge("claudebench_servers", "Running servers of the store")
WORKSPACES_LED = _gauge("claudebench_workspaces_led", "Workspaces whose leader is this server")
EVENT_LOOP_LAG = _histogram("claudebench_event_loop_lag_seconds", "Delay of a timer in the event loop")
GC_DURATION = _histogram("claudebench_gc_seconds", "Duration of garbage collections")
MEMORY = _gauge("claudebench_memory_bytes", "Resident memory of the server")
CPU = _counter("claudebench_cpu_seconds_total", "CPU time of the server")
STARTED = _gauge("claudebench_start_time_seconds", "Start of the server, in seconds since 1970")
OPEN_FILES = _gauge("claudebench_open_files", "Open files and sockets of the server")
OPEN_FILES_MAX = _gauge("claudebench_open_files_max", "Limit of open files and sockets")
SPANS_EXPORTED = _counter(
    "claudebench_spans_exported_total",
    "Spans for an OpenTelemetry collector: sent, failed because it did not accept them, or dropped by a full queue",
    "outcome",
)
TRACE_SPANS_DROPPED = _counter("claudebench_trace_spans_dropped_total", "Spans left out of traces that were too long")

CATALOGUE = tuple(value for value in list(vars().values()) if isinstance(value, Metric))
