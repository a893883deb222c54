"""`claudebench fleet drill` with a small fleet, and with the one of the acceptance test."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import msgspec
import pytest

from claudebench.bench.drill.plan import Plan, random_faults
from claudebench.bench.drill.recovery import p50_and_p99
from claudebench.bench.drill.run import Drill
from claudebench.bench.recovery import measure_recovery
from claudebench.cli.commands import drill
from claudebench.errors import SettingsError

if TYPE_CHECKING:
    from pathlib import Path

PLAN = """
servers = 1
workers = 3
tasks = 20
faults = [
  { at_s = 0.5, kind = "kill", target = "store" },
  { at_s = 1.0, kind = "pause", target = "worker", for_s = 2 },
  { at_s = 1.5, kind = "cut", target = "worker", for_s = 1, direction = "replies" },
]
"""


def test_a_drill_injects_its_faults_and_passes(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each task is done once while a worker is paused, another one cut off and the store killed."""
    plan = tmp_path / "plan.toml"
    report = tmp_path / "report.html"
    plan.write_text(PLAN)
    monkeypatch.setattr(drill, "clean_up_when_terminated", lambda: None)  # the signals belong to pytest

    code = drill.drill.main(["--plan", str(plan), "--report", str(report), "--json"], standalone_mode=False)

    printed = capsys.readouterr()
    result = json.loads(printed.out)
    assert (code, result["failures"], result["doneOnce"], result["faults"]) == (0, [], 20, 3)
    assert "store: killed" in printed.err
    assert "20 of 20" in report.read_text()


def test_a_fault_without_its_engine_is_refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The error names the missing option, before anything is started."""
    plan = tmp_path / "plan.toml"
    plan.write_text('faults = [{ at_s = 1, kind = "move", target = "store" }]')
    monkeypatch.setattr(drill, "clean_up_when_terminated", lambda: None)

    with pytest.raises(SettingsError, match="it needs --store cluster"):
        drill.drill.main(["--plan", str(plan), "--store", "sentinel"], standalone_mode=False)


@pytest.mark.soak
async def test_forty_workers_lose_and_repeat_no_task(capsys: pytest.CaptureFixture[str]) -> None:
    """Each of 5,000 tasks is done once by three servers and 40 workers, of which one fails every two seconds."""
    plan = Plan(servers=3, workers=40, tasks=5_000)
    plan = msgspec.structs.replace(plan, faults=random_faults(plan, seed=1))

    result = await Drill(plan, seed=1).run()

    with capsys.disabled():
        print(f"\n{len(result.log.faults)} faults, taken over after p50, p99: {p50_and_p99(result.takeovers_s)} s")  # noqa: T201
    assert result.failures == []


@pytest.mark.soak
async def test_nothing_is_lost_while_one_process_fails_at_a_time() -> None:
    """`claudebench bench recovery` measures each failure of the assessment, and no task, call or payment is lost."""
    report = await measure_recovery(lambda _: None, lambda *_: None)

    assert report.failures == []
    assert [row.title for row in report.rows if row.lost] == []
    assert "-" not in [measured for _, _, measured, _ in report.compare()]
