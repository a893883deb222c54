"""`claudebench fleet drill` with Sentinel, a Cluster and etcd."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import pytest

from claudebench.cli.commands import drill

if TYPE_CHECKING:
    from pathlib import Path

pytestmark = pytest.mark.fleet


@pytest.mark.parametrize(
    ("options", "faults"),
    [
        pytest.param("--store sentinel", ["kill store"], id="sentinel"),
        pytest.param("--store cluster", ["move store", "failover store", "kill store"], id="cluster"),
        pytest.param("--consensus etcd", ["kill etcd", "kill leader"], id="etcd"),
    ],
)
def test_a_drill_with_failovers_passes(
    options: str, faults: list[str], tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each task is done once, nothing is lost and no number is issued twice, while an engine fails over."""
    plan = tmp_path / "plan.toml"
    report = tmp_path / "report.html"
    tables = [
        f'[[faults]]\nat_s = {at_s}\nkind = "{kind}"\ntarget = "{target}"'
        for at_s, (kind, target) in enumerate(map(str.split, faults), 1)
    ]
    plan.write_text("\n".join(["servers = 2", "workers = 3", "tasks = 30", *tables]))
    monkeypatch.setattr(drill, "clean_up_when_terminated", lambda: None)  # the signals belong to pytest

    arguments = [*options.split(), "--plan", str(plan), "--report", str(report), "--json"]
    code = drill.drill.main(arguments, standalone_mode=False)

    result = json.loads(capsys.readouterr().out)
    assert not result["failures"], "\n".join(result["failures"])
    assert (code, result["doneOnce"], result["faults"]) == (0, 30, len(faults))
    assert "No number is issued twice" in report.read_text()
