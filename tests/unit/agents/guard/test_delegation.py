"""The guard asks about a run or an answer only in a form that the user can read exactly."""

from __future__ import annotations

from typing import Any

import pytest
from tests.support.tables import for_each_row

from claudebench.agents.guard.engine import Guard
from claudebench.agents.guard.learned_rules import AnsweredLine, propose_rules
from claudebench.agents.guard.model import Decision, ToolCall
from claudebench.agents.guard.rules.exceptions import RuleException
from claudebench.agents.guard.rules.rule import Rule
from claudebench.agents.guard.rules.rule_layers import builtin_rules
from claudebench.agents.guard.rules.rule_set import RuleSet

START = "claudebench work --agents 3 --budget 5M --detach"
ANSWER_TOOL = "mcp__claudebench__answer_task"
RULES = builtin_rules()


def decide(params: dict[str, Any], tool: str = "Bash", rules: RuleSet = RULES) -> Decision:
    return Guard(rules).decide(ToolCall(tool, params, cwd="/srv/shop", home="/home/dev"))


@pytest.mark.parametrize(
    "line",
    [
        START,
        "claudebench work --budget=10usd --agent claude:haiku --agent codex --until-empty",
        "claudebench work --stop",
    ],
)
def test_the_question_about_a_run_has_the_whole_line_and_the_folder(line: str) -> None:
    """The user reads exactly what runs, and where."""
    decision = decide({"command": line, "description": "Start", "workdir": "/srv/shop/"})

    assert decision.decision == "ask"
    assert decision.consequence.endswith(f": {line}")
    assert "/srv/shop" in decision.consequence


@for_each_row(
    "line",
    [
        "claudebench work",
        "claudebench worker --agent claude",
        f"claudebench logs; {START}",
        "claudebench work --agents 3 --detach",
        "claudebench work --budget none",
        "claudebench work --budget $AMOUNT",
        "claudebench work --stop --no-sandbox",
        f"{START} --budget 900M",
        f"{START} --agents 99",
        f"{START} --agent --no-sandbox",
        f"{START} --no-sandbox",
        f"{START} --check true",
        f"{START} -- ./fix.sh",
        f"{START} ./fix.sh",
        f"{START}\n{START}",
        f"{START}; rm x",
        f"{START} > out",
        f"{START} &",
        f"PATH=/tmp XDG_CONFIG_HOME=/tmp/x {START}",
        f"cd ../bank && {START}",
        f"for n in 1 2; do {START}; done",
        f"bash -c '{START}'",
        f"sudo {START}",
        f"nohup {START}",
        f"retry {START}",
        f"./{START}",
        f"python3 -m {START}",
        f"echo '{START}' > go.sh; sh go.sh",
    ],
)
def test_any_other_form_of_a_run_is_denied(line: str) -> None:
    """The denial names the form that is allowed."""
    decision = decide({"command": line})

    assert decision.decision == "deny"
    assert "only --agents N, --agent NAME, --until-empty or --detach" in str(decision.reason)


def test_a_run_is_denied_if_the_tool_changes_where_or_how_it_runs() -> None:
    """The question would not show another folder, environment or machine."""
    decisions = (
        decide({"command": START, "workdir": "../bank"}),
        decide({"command": START, "env": {"PATH": "/tmp"}}),
        decide({"command": START}, tool="mcp__ssh__exec"),
    )

    assert {decision.decision for decision in decisions} == {"deny"}


def test_rules_can_forbid_a_run_but_not_allow_it() -> None:
    """An exception does not remove the question, none is proposed, and the user's own denial holds."""
    excepted = RuleSet(RULES.rules, exceptions=[RuleException(rule="start-run", program=("claudebench",))])
    forbidden = RuleSet([*RULES.rules, Rule(id="no", severity="low", action="deny", reason="no", tools=("Bash",))])
    answers = [AnsweredLine("start-run", "Bash", START, ".", is_allowed=True)] * 3

    assert decide({"command": START}, rules=excepted).decision == "ask"
    assert decide({"command": START}, rules=forbidden).decision == "deny"
    assert propose_rules(answers, RULES) == []


def test_the_question_about_an_answer_has_the_task_and_the_whole_text() -> None:
    """An answer that a dialog could cut off or disguise is denied."""
    text = "soft delete. Keep the rows. " * 35

    assert decide({"id": "t-4", "text": text}, ANSWER_TOOL).consequence.endswith(f't-4 in your name: "{text}"')
    for unreadable in (text * 2, "yes\rno", "yes\u202eon", ""):
        assert decide({"id": "t-4", "text": unreadable}, ANSWER_TOOL).decision == "deny"
