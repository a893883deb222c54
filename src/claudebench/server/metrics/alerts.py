"""The alert rules for Prometheus. `claudebench server metrics alerts` prints them as a rule file.

The servers of one store are one scrape job, called `claudebench` or `claudebench-...`. All of them report the same
tasks and questions, so the rules take the maximum, and add up only what each server counts for itself.
"""

from __future__ import annotations

import json
from dataclasses import dataclass
from typing import Literal


@dataclass(frozen=True, slots=True)
class Alert:
    """An alert fires when `condition` has returned series without a break for `pending_for`.

    A `critical` alert means that agents or workers cannot work, or that data is at risk. Texts can use the templates of
    Prometheus.
    """

    name: str
    severity: Literal["critical", "warning"]
    condition: str
    pending_for: str
    summary: str
    action: str


ALERTS = (
    Alert(
        "ClaudeBenchDown",
        "critical",
        'sum by (job) (up{job=~"claudebench.*"}) == 0 or absent(up{job=~"claudebench.*"})',
        "2m",
        "No server answers Prometheus",
        "Start a server with `claudebench up`. If one runs, the page Targets of Prometheus shows the error. The name "
        "of the scrape job must begin with `claudebench`.",
    ),
    Alert(
        "ClaudeBenchStoreDown",
        "critical",
        "claudebench_store_up == 0",
        "2m",
        "{{ $labels.instance }} does not reach the store, so no command works there",
        "Check that Valkey or Redis runs, and the network to it. `claudebench doctor` on that machine shows the error.",
    ),
    Alert(
        "ClaudeBenchStoreFull",
        "critical",
        'min by (job) (claudebench_service_up{service="disk"}) == 0\n'
        "or min by (job) (claudebench_store_aof_ok) == 0\n"
        "or max by (job) (claudebench_store_memory_bytes)"
        " > 0.95 * max by (job) (claudebench_store_memory_max_bytes > 0)",
        "2m",
        "The store cannot save new data, because its memory or disk is full or fails",
        "Free disk space, raise `max_memory`, or delete old tasks. `/health` and the log of the store have details.",
    ),
    Alert(
        "ClaudeBenchServerDown",
        "warning",
        'up{job=~"claudebench.*"} == 0 and on (job) sum by (job) (up) > 0',
        "5m",
        "{{ $labels.instance }} does not answer; other servers do",
        "Start it again, or remove it from the scrape job. Its agents and workers need the URL of another server.",
    ),
    Alert(
        "ClaudeBenchRestarting",
        "warning",
        "changes(claudebench_start_time_seconds[1h]) > 3",
        "0m",
        "{{ $labels.instance }} has restarted {{ $value }} times in an hour",
        "Read the end of the log before each start. The usual cause is too little memory.",
    ),
    Alert(
        "ClaudeBenchDegraded",
        "warning",
        'min by (job, service) (claudebench_service_up{service!~"redis|disk|views"}) == 0',
        "5m",
        "The service {{ $labels.service }} has a problem",
        "`/health` of the servers describes the problem and what to do.",
    ),
    Alert(
        "ClaudeBenchTasksStuck",
        "warning",
        "max by (job, workspace) (claudebench_tasks_stuck) > 0",
        "10m",
        "Tasks in workspace {{ $labels.workspace }} that nobody takes: {{ $value }}",
        "`claudebench task backlog --workspace {{ $labels.workspace }}` shows which roles no worker has. "
        "`claudebench task why ID --workspace {{ $labels.workspace }}` explains one task.",
    ),
    Alert(
        "ClaudeBenchTasksFailed",
        "warning",
        "max by (job, workspace) (claudebench_task_dead_letters) > 0",
        "1m",
        "Tasks in workspace {{ $labels.workspace }} that failed too often and are not tried again: {{ $value }}",
        "`claudebench task list --status failed --workspace {{ $labels.workspace }}` shows them. Retry or delete them.",
    ),
    Alert(
        "ClaudeBenchEventsUndelivered",
        "warning",
        "max by (job, workspace) (claudebench_event_dead_letters) > 0",
        "1m",
        "Events in workspace {{ $labels.workspace }} that subscribers or webhooks did not accept: {{ $value }}",
        "`claudebench event dead list --workspace {{ $labels.workspace }}` shows the errors. Retry or drop the events.",
    ),
    Alert(
        "ClaudeBenchViewBehind",
        "warning",
        'claudebench_view_lag_seconds{view!~"record|audit"} > claudebench_view_bound_seconds\n'
        "and on (job, instance) claudebench_store_up == 1",
        "5m",
        "{{ $labels.instance }} works with data that is {{ $value | humanizeDuration }} old: {{ $labels.view }}",
        "`/health` of this server describes the cause and what to do.",
    ),
    Alert(
        "ClaudeBenchDecisionsLost",
        "warning",
        "sum by (job) (increase(claudebench_spool_dropped_total[15m])) > 0",
        "0m",
        "The audit lacks decisions of the guard, because the store did not accept them in time",
        "The decisions were enforced. Check why the store was slow or unreachable.",
    ),
    Alert(
        "ClaudeBenchHookFailing",
        "warning",
        "sum by (job, hook) (increase(claudebench_hook_failures_total[5m])) > 0",
        "10m",
        "The hook {{ $labels.hook }} fails, so its fail mode decides about tool calls",
        "Read the error in the log of the server, and correct the hook.",
    ),
    Alert(
        "ClaudeBenchCircuitOpen",
        "warning",
        "max by (job, workspace, circuit) (claudebench_circuits_not_closed) > 0",
        "5m",
        "The circuit {{ $labels.circuit }} refuses calls in workspace {{ $labels.workspace }}",
        "`claudebench server circuit list --workspace {{ $labels.workspace }}` shows the cause. "
        "The circuit closes by itself "
        "when calls succeed again.",
    ),
    Alert(
        "ClaudeBenchCallsFailing",
        "warning",
        'sum by (job) (rate(claudebench_command_errors_total{code=~"-32603|-32001|-32004"}[5m]))\n'
        "/ sum by (job) (rate(claudebench_command_seconds_count[5m])) > 0.05",
        "10m",
        "{{ $value | humanizePercentage }} of all calls fail because of the server, not of the caller",
        "The log of the servers has the errors. `claudebench server trace` shows the failed calls.",
    ),
    Alert(
        "ClaudeBenchSlow",
        "warning",
        "histogram_quantile(0.95, sum by (job, le) (rate(claudebench_script_seconds_bucket[5m]))) > 0.2",
        "10m",
        "Calls to the store take up to {{ $value | humanizeDuration }}, and agents wait for them",
        "The dashboard shows whether the store, its network or a server's event loop is slow. "
        "`claudebench server trace` "
        "shows what slow calls waited for.",
    ),
    Alert(
        "ClaudeBenchQuestionWaiting",
        "warning",
        "max by (job) (claudebench_approval_waiting_seconds) > 600",
        "0m",
        "An agent has waited for a user's answer for {{ $value | humanizeDuration }}",
        "Answer it with `claudebench approval watch`.",
    ),
    Alert(
        "ClaudeBenchPaused",
        "warning",
        "max by (job) (claudebench_halts) > 0 or max by (job) (claudebench_delivery_paused) > 0",
        "1h",
        "A user stopped agents or deliveries over an hour ago",
        "If the reason is gone, type `claudebench resume` or `claudebench event delivery resume`.",
    ),
    Alert(
        "ClaudeBenchConnectionsExhausted",
        "warning",
        "max by (job, instance) (claudebench_connections_used_ratio) > 0.9\n"
        "or max by (job, instance) (claudebench_open_files / claudebench_open_files_max) > 0.9",
        "5m",
        "{{ $labels.instance }} will soon refuse connections",
        "Add a server, or raise `max_connections`, `max_streams` and the limit of open files (`ulimit -n`).",
    ),
)


def rule_file() -> str:
    """Return the rules in the YAML format of Prometheus."""
    return "\n".join((HEADER, *map(_rule, ALERTS)))


HEADER = """\
# Alert rules for Prometheus, generated by `claudebench server metrics alerts`.
groups:
  - name: claudebench
    rules:"""


def _rule(alert: Alert) -> str:
    """Return an alert as an entry of a Prometheus rules file, in indented YAML."""
    condition = alert.condition.replace("\n", "\n" + " " * 10)
    return f"""\
      - alert: {alert.name}
        expr: |
          {condition}
        for: {alert.pending_for}
        labels:
          severity: {alert.severity}
        annotations:
          summary: {json.dumps(alert.summary)}
          description: {json.dumps(alert.action)}
"""
