"""The Grafana dashboard. `claudebench server metrics grafana` prints it as JSON, which Grafana's import page accepts.

The descriptions of the panels come from the catalogue of metrics. Every server of a store reports the same tasks and
agents, so queries take the maximum of the servers, and add up only what each server counts for itself.
"""

from __future__ import annotations

import json
import re
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Literal

from claudebench.server.metrics.catalogue import CATALOGUE

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

Json = dict[str, Any]
DATASOURCE = {"type": "prometheus", "uid": "${datasource}"}
GRID_COLUMNS = 24
HEIGHTS = {"stat": 4, "state-timeline": 6, "timeseries": 8}
OPTIONS: dict[str, Json] = {
    "stat": {"colorMode": "background", "reduceOptions": {"calcs": ["lastNotNull"]}},
    "state-timeline": {"showValue": "never", "mergeValues": True},
    "timeseries": {
        "legend": {"displayMode": "list", "placement": "bottom"},
        "tooltip": {"mode": "multi", "sort": "desc"},
    },
}
HELP_TEXTS = {metric.name: metric.help for metric in CATALOGUE}
_METRIC = re.compile(r"\b(claudebench_\w+|ALERTS)\b(\{?)")


@dataclass(frozen=True, slots=True)
class Panel:
    """One panel of the Grafana dashboard.

    `queries` maps each legend to its PromQL query. `unit` is one of Grafana's units. `yellow` and `red` are the
    thresholds from which a value has that colour.
    """

    title: str
    unit: str
    queries: Mapping[str, str]
    kind: Literal["stat", "state-timeline", "timeseries"] = "timeseries"
    yellow: float | None = None
    red: float | None = None


def _stat(title: str, unit: str, query: str, yellow: float | None = None, red: float | None = None) -> Panel:
    return Panel(title, unit, {title: query}, "stat", yellow, red)


def _slowest(metric: str, label: str, quantile: float = 0.95) -> str:
    """Return a query for the five values of `label` with the highest quantile of a histogram."""
    rates = f"sum by (le, {label}) (rate({metric}_bucket[$__rate_interval]))"
    return f"topk(5, histogram_quantile({quantile}, {rates}) > 0)"  # without calls, a quantile is NaN


ROWS: dict[str, Sequence[Panel]] = {
    "Is work stuck? Is anything failing? Who waits for you?": (
        _stat("Oldest ready task waits", "s", "max(claudebench_task_waiting_seconds)"),
        _stat(
            "Tasks that nobody takes", "short", "sum(max by (workspace) (claudebench_tasks_stuck)) or vector(0)", 1, 10
        ),
        _stat(
            "Services with a problem",
            "short",
            "count(min by (service) (claudebench_service_up) == 0) or vector(0)",
            1,
            3,
        ),
        _stat(
            "Failed tasks and events",
            "short",
            "(sum(max by (workspace) (claudebench_task_dead_letters)) or vector(0))"
            " + (sum(max by (workspace) (claudebench_event_dead_letters)) or vector(0))",
            1,
            100,
        ),
        _stat("Approval requests", "short", "max(claudebench_approvals_waiting)", 1, 10),
        _stat("Oldest request waits", "s", "max(claudebench_approval_waiting_seconds)", 60, 600),
        Panel(
            "Alerts",
            "short",
            {"{{alertname}}": 'max by (alertname) (ALERTS{alertstate="firing"})'},
            "state-timeline",
            red=1,
        ),
    ),
    "Tasks": (
        Panel(
            "Unfinished tasks",
            "short",
            {"{{status}}": 'max by (status) (claudebench_tasks{status=~"pending|in_progress"})'},
        ),
        Panel(
            "Tasks per minute",
            "short",
            {
                "{{command}}": "60 * sum by (command) (rate(claudebench_command_seconds_count"
                '{command=~"task.(create|complete|fail)"}[$__rate_interval]))'
            },
        ),
        Panel("Waiting time by roles", "s", {"{{roles}}": "max by (roles) (claudebench_queue_waiting_seconds)"}),
        Panel(
            "Waiting time by workspace",
            "s",
            {"{{workspace}}": "max by (workspace) (claudebench_workspace_waiting_seconds)"},
        ),
    ),
    "Merge queue": (
        Panel("Changes in the queue", "short", {"{{state}}": "max by (state) (claudebench_merge_queue_changes)"}),
        Panel(
            "Mean check time and wait",
            "s",
            {
                name: f"max(rate(claudebench_merge_queue_{name}_seconds_total[$__rate_interval]))"
                f" / (max(rate(claudebench_merge_queue_{name}s_total[$__rate_interval])) > 0)"
                for name in ("check", "wait")
            },
        ),
    ),
    "Agents and workers": (
        Panel("Agent sessions", "short", {"{{state}}": "max by (state) (claudebench_agents)"}),
        Panel("Instances", "short", {"{{state}}": "max by (state) (claudebench_instances)"}),
        Panel("Open approval requests", "short", {"open": "max(claudebench_approvals_waiting)"}),
        Panel(
            "Decisions of the guard per minute",
            "short",
            {
                "{{decision}}": "60 * sum by (decision) (rate(claudebench_guard_decisions_total[$__rate_interval]))",
                "{{hook}} failed": "60 * sum by (hook) (rate(claudebench_hook_failures_total[$__rate_interval])) > 0",
            },
        ),
    ),
    "Calls": (
        Panel(
            "Calls per second",
            "reqps",
            {
                "{{command}}": "topk(5, sum by (command) (rate(claudebench_command_seconds_count[$__rate_interval])))",
            },
        ),
        Panel("Duration (95 % are faster)", "s", {"{{command}}": _slowest("claudebench_command_seconds", "command")}),
        Panel(
            "Errors per minute",
            "short",
            {
                "{{command}} {{code}}": "topk(5, 60 * sum by (command, code) "
                "(rate(claudebench_command_errors_total[$__rate_interval])) > 0)"
            },
        ),
        Panel(
            "Refused calls per minute",
            "short",
            {"{{reason}}": "60 * sum by (reason) (rate(claudebench_command_refused_total[$__rate_interval]))"},
        ),
    ),
    "Events": (
        Panel(
            "Lag of derived views, compared with its bound",
            "percentunit",
            {
                "{{view}}": "max by (view) (claudebench_view_lag_seconds)"
                " / max by (view) (claudebench_view_bound_seconds)"
            },
            red=1,
        ),
        Panel(
            "Deliveries per second",
            "ops",
            {
                "subscribers": "sum(rate(claudebench_subscriber_handled_total[$__rate_interval]))",
                "webhooks": "sum(rate(claudebench_webhook_handled_total[$__rate_interval]))",
            },
        ),
        Panel(
            "Failed deliveries per minute",
            "short",
            {
                "{{group}}": "60 * sum by (group) (rate(claudebench_subscriber_failed_total[$__rate_interval]))",
                "webhooks": "60 * sum(rate(claudebench_webhook_failed_total[$__rate_interval]))",
            },
        ),
        Panel("Open streams", "short", {"{{kind}}": "sum by (kind) (claudebench_connections_open)"}),
    ),
    "Store": (
        Panel(
            "Duration of scripts (95 % are faster)",
            "s",
            {"{{script}}": _slowest("claudebench_script_seconds", "script")},
        ),
        Panel(
            "Memory of the store",
            "bytes",
            {"used": "max(claudebench_store_memory_bytes)", "limit": "max(claudebench_store_memory_max_bytes) > 0"},
        ),
        Panel("Calls that wait for a reply", "short", {"{{instance}}": "claudebench_store_calls_waiting"}),
        Panel("Changes not on disk yet", "s", {"{{instance}}": "claudebench_store_sync_behind_seconds"}),
    ),
    "Servers": (
        Panel("CPU", "percentunit", {"{{instance}}": "rate(claudebench_cpu_seconds_total[$__rate_interval])"}),
        Panel("Memory", "bytes", {"{{instance}}": "claudebench_memory_bytes"}),
        Panel(
            "Delay of the event loop (99 % are shorter)",
            "s",
            {"{{instance}}": _slowest("claudebench_event_loop_lag_seconds", "instance", 0.99)},
        ),
        Panel(
            "Used share of limits",
            "percentunit",
            {
                "{{instance}} {{kind}}": "claudebench_connections_used_ratio",
                "{{instance}} files": "claudebench_open_files / claudebench_open_files_max",
            },
        ),
    ),
}


def dashboard() -> str:
    """Return the dashboard as JSON."""
    content = {
        "uid": "claudebench",
        "title": "ClaudeBench",
        "tags": ["claudebench"],
        "schemaVersion": 39,
        "refresh": "30s",
        "time": {"from": "now-3h", "to": "now"},
        "templating": {"list": [_datasource_choice(), _fleet_choice()]},
        "panels": [{"id": number, **panel} for number, panel in enumerate(_panels(), 1)],
    }
    return json.dumps(content, indent=1) + "\n"


def _datasource_choice() -> Json:
    return {"type": "datasource", "name": "datasource", "label": "Prometheus", "query": "prometheus"}


def _fleet_choice() -> Json:
    """Return the Grafana variable with which the viewer selects a fleet by its Prometheus `job` label."""
    query = "label_values(claudebench_store_up, job)"
    return {
        "type": "query",
        "name": "job",
        "label": "Fleet",
        "datasource": DATASOURCE,
        "query": {"query": query, "refId": "job"},
        "refresh": 2,  # whenever the time range changes
    }


def _panels() -> Iterator[Json]:
    """Yield the panels, row by row. A row wraps when its panels are wider than the grid."""
    y = 0
    for title, panels in ROWS.items():
        yield {
            "type": "row",
            "title": title,
            "collapsed": False,
            "gridPos": _grid_position(x=0, y=y, width=GRID_COLUMNS, height=1),
            "panels": [],
        }
        x = 0
        y = y + 1
        height = 0
        for panel in panels:
            width = {"stat": 4, "state-timeline": GRID_COLUMNS, "timeseries": 6}[panel.kind]
            if x + width > GRID_COLUMNS:
                x = 0
                y = y + height
            height = HEIGHTS[panel.kind]
            yield _panel(panel, _grid_position(x, y, width, height))
            x += width
        y += height


def _grid_position(x: int, y: int, width: int, height: int) -> Json:
    return {"x": x, "y": y, "w": width, "h": height}


def _panel(panel: Panel, place: Json) -> Json:
    """Return a panel in Grafana's JSON model. `place` is its position and size in the grid."""
    colours = (("green", None), ("yellow", panel.yellow), ("red", panel.red))
    steps = [{"color": colour, "value": value} for colour, value in colours if colour == "green" or value is not None]
    return {
        "type": panel.kind,
        "title": panel.title,
        "description": _describe(panel),
        "datasource": DATASOURCE,
        "gridPos": place,
        "fieldConfig": {
            "defaults": {
                "unit": panel.unit,
                "min": 0,
                "color": {"mode": "palette-classic" if panel.kind == "timeseries" else "thresholds"},
                "thresholds": {"mode": "absolute", "steps": steps},
            },
            "overrides": [],
        },
        "options": OPTIONS[panel.kind],
        "targets": [
            {
                "refId": chr(ord("A") + index),
                "datasource": DATASOURCE,
                "expr": _select_fleet(query),
                "legendFormat": legend,
            }
            for index, (legend, query) in enumerate(panel.queries.items())
        ],
    }


def _describe(panel: Panel) -> str:
    """Return the help texts of the metrics in a panel.

    A histogram's `_count` series gets none: the panel shows a rate, and the help text describes a duration.
    """
    names = (name.removesuffix("_bucket") for query in panel.queries.values() for name, _ in _METRIC.findall(query))
    return ". ".join(HELP_TEXTS[name] for name in dict.fromkeys(names) if name in HELP_TEXTS)


def _select_fleet(query: str) -> str:
    """Add the condition `job="$job"` to each metric of a query."""

    def add_condition(match: re.Match[str]) -> str:
        metric, opening_brace = match.groups()
        ending = "," if opening_brace else "}"  # after a brace, the metric's other conditions follow
        return f'{metric}{{job="$job"{ending}'

    return _METRIC.sub(add_condition, query)
