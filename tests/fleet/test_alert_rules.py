"""Each alert rule on made-up series of three servers: `promtool`, from Prometheus, evaluates the rules."""

from __future__ import annotations

import json
import subprocess
from typing import TYPE_CHECKING, Any, NamedTuple

import pytest

from claudebench.server.metrics.alerts import ALERTS, rule_file

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping
    from pathlib import Path

pytestmark = pytest.mark.fleet

SERVERS = ("one:7420", "two:7420", "three:7420")
FIRING = 'group by (alertname, job) (ALERTS{alertstate="firing"})'
BEGIN_MIN = 15
CLEARED_AFTER_MIN = 75
BUSY_FLEET: dict[str, float] = {
    "up": 1,
    "claudebench_store_up": 1,
    "claudebench_start_time_seconds": 0,
    'claudebench_service_up{service="disk"}': 1,
    'claudebench_service_up{service="partition"}': 1,
    "claudebench_store_aof_ok": 1,
    "claudebench_store_memory_bytes": 700,
    "claudebench_store_memory_max_bytes": 1000,
    'claudebench_view_lag_seconds{view="halts"}': 1,
    'claudebench_view_bound_seconds{view="halts"}': 5,
    "claudebench_spool_dropped_total": 0,
    'claudebench_hook_failures_total{hook="tickets",cause="timeout"}': 0,
    'claudebench_command_errors_total{command="task.get",pattern="B",code="-32603"}': 0,
    'claudebench_command_errors_total{command="task.get",pattern="B",code="-32010"}': 500,
    'claudebench_command_seconds_count{command="task.get",pattern="B"}': 1000,
    'claudebench_script_seconds_bucket{script="tasks.get",le="0.016384"}': 990,
    'claudebench_script_seconds_bucket{script="tasks.get",le="0.262144"}': 1000,
    'claudebench_script_seconds_bucket{script="tasks.get",le="+Inf"}': 1000,
    "claudebench_approval_waiting_seconds": 200,
    "claudebench_halts": 0,
    "claudebench_delivery_paused": 0,
    "claudebench_open_files": 300,
    "claudebench_open_files_max": 1024,
}
CUMULATIVE = ("_total", "_count", "_bucket", "start_time")
"""Parts of the names of series whose values are given as an increase in each minute."""


class Fault(NamedTuple):
    """Values that some servers report for `minutes`. An expected alert fires at the end of this time."""

    name: str
    minutes: int
    values: Mapping[str, float]
    servers: tuple[str, ...] = SERVERS


FAULTS = (
    Fault("ClaudeBenchDown", 3, {"up": 0}),
    Fault("ClaudeBenchServerDown", 7, {"up": 0}, SERVERS[:1]),
    Fault("ClaudeBenchStoreDown", 3, {"claudebench_store_up": 0}, SERVERS[1:2]),
    Fault("ClaudeBenchStoreFull", 4, {"claudebench_store_memory_bytes": 960}),
    Fault("ClaudeBenchStoreFull", 4, {'claudebench_service_up{service="disk"}': 0}, SERVERS[:1]),
    Fault("ClaudeBenchStoreFull", 4, {"claudebench_store_aof_ok": 0}),
    Fault("ClaudeBenchRestarting", 6, {"claudebench_start_time_seconds": 60}, SERVERS[:1]),
    Fault("ClaudeBenchDegraded", 7, {'claudebench_service_up{service="partition"}': 0}, SERVERS[2:]),
    Fault("ClaudeBenchTasksStuck", 12, {'claudebench_tasks_stuck{workspace="shop"}': 4}),
    Fault("ClaudeBenchTasksFailed", 3, {'claudebench_task_dead_letters{workspace="shop"}': 2}),
    Fault("ClaudeBenchEventsUndelivered", 3, {'claudebench_event_dead_letters{workspace="shop"}': 1}),
    Fault("ClaudeBenchViewBehind", 7, {'claudebench_view_lag_seconds{view="halts"}': 60}, SERVERS[:1]),
    Fault("ClaudeBenchDecisionsLost", 2, {"claudebench_spool_dropped_total": 5}, SERVERS[:1]),
    Fault("ClaudeBenchHookFailing", 14, {'claudebench_hook_failures_total{hook="tickets",cause="timeout"}': 1}),
    Fault(
        "ClaudeBenchCircuitOpen",
        7,
        {'claudebench_circuits_not_closed{workspace="shop",circuit="tickets",state="open"}': 1},
    ),
    Fault(
        "ClaudeBenchCallsFailing",
        16,
        {'claudebench_command_errors_total{command="task.get",pattern="B",code="-32603"}': 200},
    ),
    Fault("ClaudeBenchSlow", 16, {'claudebench_script_seconds_bucket{script="tasks.get",le="0.016384"}': 300}),
    Fault("ClaudeBenchQuestionWaiting", 2, {"claudebench_approval_waiting_seconds": 700}),
    Fault("ClaudeBenchPaused", 62, {"claudebench_halts": 1}),
    Fault("ClaudeBenchPaused", 62, {"claudebench_delivery_paused": 1}),
    Fault("ClaudeBenchConnectionsExhausted", 7, {'claudebench_connections_used_ratio{kind="stream"}': 0.95}),
    Fault("ClaudeBenchConnectionsExhausted", 7, {"claudebench_open_files": 1000}, SERVERS[:1]),
)
HARMLESS = (
    Fault("the store is away for less than a minute", 1, {"claudebench_store_up": 0}),
    Fault("a server is replaced", 2, {"up": 0, "claudebench_start_time_seconds": 60}, SERVERS[:1]),
    Fault("callers make mistakes", 30, {
        'claudebench_command_errors_total{command="task.get",pattern="B",code="-32010"}': 1000,
    }),
    Fault("the store has no memory limit", 30, {"claudebench_store_memory_max_bytes": 0}),
)  # fmt: skip


def _series(fault: Fault) -> Iterator[dict[str, str]]:
    """Yield the series of all servers, one value for each minute."""
    for name in (*BUSY_FLEET, *(fault.values.keys() - BUSY_FLEET.keys())):
        usual = BUSY_FLEET.get(name, 0)
        for server in SERVERS:
            faulty = fault.values.get(name, usual) if server in fault.servers else usual
            values = [usual] * BEGIN_MIN + [faulty] * fault.minutes + [usual] * CLEARED_AFTER_MIN
            if any(part in name for part in CUMULATIVE):
                values = [sum(values[: at + 1]) for at in range(len(values))]
            metric, _, labels = name.rstrip("}").partition("{")
            where = f'job="claudebench",instance="{server}"'
            yield {
                "series": f"{metric}{{{','.join(filter(None, (labels, where)))}}}",
                "values": " ".join(map(str, values)),
            }


def _expect(minute: int, *alerts: str) -> dict[str, Any]:
    samples = [{"labels": f'{{alertname="{name}",job="claudebench"}}', "value": 1} for name in alerts]
    return {"expr": FIRING, "eval_time": f"{minute}m", "exp_samples": samples}


def _promtool(folder: Path, fault: Fault, *expectations: dict[str, Any]) -> str:
    (folder / "rules.yml").write_text(rule_file())
    test = {"interval": "1m", "input_series": list(_series(fault)), "promql_expr_test": expectations}
    (folder / "test.yml").write_text(json.dumps({"rule_files": ["rules.yml"], "tests": [test]}))
    done = subprocess.run(
        ("promtool", "test", "rules", "test.yml"), cwd=folder, capture_output=True, text=True, check=False
    )
    return "" if done.returncode == 0 else done.stdout + done.stderr


@pytest.mark.parametrize("fault", FAULTS, ids=lambda fault: fault.name)
def test_an_alert_fires_and_clears(tmp_path: Path, fault: Fault) -> None:
    """A fault fires its own alert and no other one. Before and after the fault, nothing fires."""
    end = BEGIN_MIN + fault.minutes
    before = _expect(BEGIN_MIN - 1)
    during = _expect(end - 1, fault.name)
    after = _expect(end + CLEARED_AFTER_MIN - 1)
    assert not _promtool(tmp_path, fault, before, during, after)


@pytest.mark.parametrize("fault", HARMLESS, ids=lambda fault: fault.name)
def test_alerts_stay_quiet(tmp_path: Path, fault: Fault) -> None:
    """Normal events of a busy fleet fire no alert at any time."""
    minutes = range(BEGIN_MIN + fault.minutes + CLEARED_AFTER_MIN)
    assert not _promtool(tmp_path, fault, *(_expect(minute) for minute in minutes))


def test_each_alert_has_a_fault() -> None:
    """No alert is untested."""
    assert {fault.name for fault in FAULTS} == {alert.name for alert in ALERTS}
