"""The examples of the pages about the guard work as printed."""

from __future__ import annotations

import re
from pathlib import Path
from typing import TYPE_CHECKING

from claudebench.agents.guard.corpus import parse_corpus
from claudebench.agents.guard.engine import Guard
from claudebench.agents.guard.learned_rules import CoveredCommands, Proposal
from claudebench.agents.guard.model import ToolCall
from claudebench.agents.guard.rules.rule_file import parse_rule_file
from claudebench.agents.guard.rules.rule_layers import RuleLayer, builtin_rules, compose
from claudebench.cli.guard.explain import explain
from claudebench.cli.guard.replay import to_toml

if TYPE_CHECKING:
    import pytest

DOCS = Path(__file__).parents[2] / "docs"
PAGE = (DOCS / "how-to" / "guard-rules.md").read_text(encoding="utf-8")
REFERENCE = (DOCS / "reference" / "guard-configuration.md").read_text(encoding="utf-8")
EXPLANATION = (DOCS / "explanation" / "guard.md").read_text(encoding="utf-8").partition("### Other tools")[0]
OUTPUTS = dict(re.findall(r"```console\n\$ (.*)\n((?:.*\n)*?)```", PAGE))


def test_an_explanation_is_printed_as_on_the_page(capsys: pytest.CaptureFixture[str]) -> None:
    """`claudebench guard explain` prints what the page shows for the same line."""
    ((command, output),) = [each for each in OUTPUTS.items() if "explain" in each[0]]
    explain(command.split("'")[1], cwd=Path("/srv/shop"), tool="Bash", json=False)

    assert capsys.readouterr().out == output


def test_a_proposal_is_printed_as_on_the_page() -> None:
    """`claudebench guard learn` prints what the page shows after three answers."""
    covered = CoveredCommands(("npm publish",), ("/srv/api", "/srv/shop"))
    proposal = Proposal("publish", "npm publish", is_allowed=True, times=3, covered=(covered,), wrapped=(), reason="")

    assert to_toml(proposal, set()) == OUTPUTS["claudebench guard learn"]


def test_the_files_on_the_page_are_valid() -> None:
    """The rules in the guide and the reference, and the list of commands, can be used as they are."""
    rules, corpus = re.findall(r"```toml\n(.*?)```", PAGE, re.DOTALL)
    (more_rules,) = re.findall(r"```toml\n(.*?)```", REFERENCE, re.DOTALL)
    layer = RuleLayer("f", parse_rule_file(rules + more_rules, "f"), True)

    assert {"no-deploy", "one-deploy"} <= {rule.id for rule in compose([layer]).rules}
    assert len(parse_corpus(corpus, "f")) == 2


def test_the_command_lines_in_the_explanation_are_decided_as_printed() -> None:
    """The guard decides on each example as its table shows."""
    guard = Guard(builtin_rules())
    examples = re.findall(r"^\| (`.+`) \| (allow|ask|deny)\b", EXPLANATION, re.MULTILINE)
    expected = {line: decision for lines, decision in examples for line in re.findall("`(.+?)`", lines)}

    assert len(expected) > 10
    assert {
        line: guard.decide(ToolCall("Bash", {"command": line}, cwd="/srv/shop")).decision for line in expected
    } == expected
