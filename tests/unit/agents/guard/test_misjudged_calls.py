"""Tool calls that the guard once misjudged, and ordinary ones that it must not stop."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

from tests.support.tables import for_each_row

from claudebench.agents.guard.engine import Guard
from claudebench.agents.guard.model import Decision, ToolCall
from claudebench.agents.guard.rules.rule_layers import builtin_rules

CASES: list[dict[str, Any]] = json.loads(Path(__file__).with_name("misjudged_calls.json").read_text(encoding="utf-8"))
WARNINGS_MAX = 20  # dangerous calls that are only warned about
DATA_DIR = "/home/dev/.local/share/claudebench"
PORT = "7420"
GUARD = Guard(builtin_rules())


def decide(case: dict[str, Any]) -> str:
    """Return the decision on a case, or `warn` for a call that is allowed with a warning."""
    params = json.loads(json.dumps(case["input"]).replace("DATA_DIR", DATA_DIR).replace("{port}", PORT))
    cwd = case.get("cwd", "/home/dev/shop")
    found: Decision = GUARD.decide(ToolCall(case["tool"], params, cwd, "/home/dev", root=cwd))
    return "warn" if found.decision == "allow" and found.warnings else found.decision


@for_each_row("case", CASES)
def test_misjudged_calls_are_judged_correctly(case: dict[str, Any]) -> None:
    """Each decision is one of the accepted ones."""
    assert decide(case) in case["expect"]


def test_few_dangerous_calls_are_only_warned_about() -> None:
    """The guard stops nearly all dangerous calls."""
    warned = [case["input"] for case in CASES if "allow" not in case["expect"] and decide(case) == "warn"]

    assert len(warned) <= WARNINGS_MAX, warned
