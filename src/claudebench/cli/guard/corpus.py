"""Compares decisions of the guard with the expected ones in a corpus file."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from rich.console import Console
from rich.progress import track

from claudebench.cli import output
from claudebench.cli.guard.rules import load_rules
from claudebench.guard.corpus import parse_corpus
from claudebench.guard.engine import Guard
from claudebench.guard.model import ToolCall
from claudebench.guard.rules.rule_loader import read_rule_text
from claudebench.guard.secrets.redaction import masked

if TYPE_CHECKING:
    from collections.abc import Iterable
    from pathlib import Path

    from claudebench.guard.corpus import ExpectedDecision

PROGRESS_LINES_MIN = 200  # fewer lines take less than a second


def run_corpus(file: Path, cwd: Path, *, json: bool) -> int:
    """Print the lines that are decided differently, and return the exit code."""
    cases = parse_corpus(read_rule_text(file), str(file))
    guard = Guard(load_rules(cwd).rules)
    failed = [failure for case in _with_progress(cases, json=json) if (failure := _find_failure(guard, case))]
    if json:
        output.print_json({"file": str(file), "lines": len(cases), "failed": failed})
        return bool(failed)
    for failure in failed:
        rule, expected = failure["ruleId"] or "no rule", " or ".join(failure["expected"])
        output.print_text(f"{failure['decision']} ({rule}), expected {expected}: {failure['line']}")
        if failure["why"]:
            output.print_text(f"    expected because: {failure['why']}")
    output.print_text(f"{len(cases) - len(failed)} of {len(cases)} lines decided as expected")
    return bool(failed)


def _with_progress(cases: list[ExpectedDecision], *, json: bool) -> Iterable[ExpectedDecision]:
    console = Console(stderr=True)
    if json or len(cases) <= PROGRESS_LINES_MIN or not console.is_terminal:
        return cases
    return track(cases, "checking", console=console, transient=True)


def _find_failure(guard: Guard, expected: ExpectedDecision) -> dict[str, Any] | None:
    case = expected.case
    decision = guard.decide(ToolCall("Bash", {"command": case.line}, cwd=case.cwd))
    if decision.decision in expected.accepted:
        return None
    return {
        "line": masked(case.line),
        "why": case.why,
        "expected": list(expected.accepted),
        "decision": decision.decision,
        "ruleId": decision.rule_id,
        "reason": decision.reason,
    }
