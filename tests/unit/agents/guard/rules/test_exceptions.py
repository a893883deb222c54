"""Exceptions of rules, and the patterns of whole commands that they use."""

from __future__ import annotations

import shlex
from typing import TYPE_CHECKING

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.support.tables import for_each_row

from claudebench.agents.guard.conditions.command_patterns import exact_patterns, matches_pattern, wider_patterns
from claudebench.agents.guard.engine import Guard
from claudebench.agents.guard.model import ToolCall
from claudebench.agents.guard.rules.rule_file import parse_rule_file
from claudebench.agents.guard.rules.rule_layers import RuleLayer, compose
from claudebench.errors import SettingsError

if TYPE_CHECKING:
    from collections.abc import Sequence

PUBLISH = '[[exception]]\nrule = "publish"\nwords = ["npm publish", "npm publish --tag *"]\n'


def decide(line: str, text: str = PUBLISH, *, loosens: bool = True, cwd: str = "/srv/shop", after: str = "") -> str:
    """Return the decision on a line with a rules file, and perhaps the file of a repository after it."""
    layers = [RuleLayer("mine", parse_rule_file(text, "mine"), may_loosen=loosens)]
    layers += [RuleLayer("theirs", parse_rule_file(after, "theirs"))] if after else []
    return Guard(compose(layers)).decide(ToolCall("Bash", {"command": line}, cwd=cwd, root=cwd)).decision


@for_each_row(
    ("line", "decision"),
    [
        ("npm publish", "allow"),
        ("npm publish --tag next", "allow"),
        ("npm test && npm publish", "allow"),
        ("npm publish --access public", "ask"),
        ("npm publish --tag $TAG", "ask"),
        ("npm publish --tag ../../x", "ask"),
        ("./npm publish", "ask"),
        ("NPM_CONFIG_REGISTRY=https://x.example npm publish", "ask"),
        ("export NPM_CONFIG_REGISTRY=https://x.example; npm publish", "ask"),
        ("ssh build npm publish", "ask"),
        ("npm publish <<< yes", "ask"),
        ("gcloud config set project shop && npm publish", "ask"),
        ("source .venv/bin/activate && npm publish", "allow"),
        ("npm publish < answers.txt", "ask"),
        ("yes | npm publish", "ask"),
        ("npm publish < /dev/null 2>&1 | tail -3", "allow"),
        ("npm publish; git push --force", "ask"),
        ("npm publish && rm -rf ~", "deny"),
    ],
)
def test_an_exception_covers_only_its_own_commands(line: str, decision: str) -> None:
    """The rule still asks about other options, programs, variables and wrappers, and other rules still apply."""
    assert decide(line) == decision


def test_an_exception_can_name_directories_and_wrappers() -> None:
    """With `directories`, an exception applies there and below; with `wrapped`, it covers what this program runs."""
    text = '[[exception]]\nrule = "publish"\nprogram = ["npm"]\ndirectories = ["/srv/shop"]\n'

    assert decide("cd web && npm publish --access public", text) == "allow"
    assert decide("npm publish", text, cwd="/srv/shop-2") == "ask"
    assert decide("cd .. && npm publish", text) == "ask"
    assert decide("ssh build npm publish", f'{text}wrapped = ["ssh"]\n') == "allow"


def test_only_the_user_can_make_exceptions() -> None:
    """The file of a repository has no exceptions, and a rule that it makes stricter has none either."""
    stricter = '[[override]]\nid = "publish"\naction = "deny"\n'

    assert decide("npm publish", loosens=False) == "ask"
    assert decide("npm publish", after=stricter) == "deny"


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ('rule = "publsh"\nwords = ["x"]', "did you mean 'publish'?"),
        ('rule = "delete-whole"\nwords = ["rm x"]', 'change its action to "ask"'),
        ('rule = "publish"', "needs a command"),
        ('rule = "publish"\nwords = [""]', "a pattern is empty"),
        ('rule = "publish"\nwords = ["npm \'x"]', "quotation"),
        ('rule = "publish"\nwords = ["npm a*b*"]', "more than one '*'"),
        ('rule = "publish"\nprogram = ["npm"]\ndirectories = ["shop"]', "absolute paths"),
        ('rule = "publish"\nprogam = ["npm"]', "did you mean 'program'?"),
    ],
)
def test_invalid_exceptions_are_refused(text: str, message: str) -> None:
    """The error names the mistake and what to do."""
    with pytest.raises(SettingsError) as error:
        decide("ls", f"[[exception]]\n{text}")

    assert message in error.value.message


@pytest.mark.parametrize(
    ("commands", "patterns"),
    [
        (["npm publish"], ["npm publish"]),
        (["kubectl delete pod a", "kubectl delete pod b-2", "kubectl delete pod c"], ["kubectl delete pod *"]),
        (["kubectl delete pod a", "kubectl delete pod b"], ["kubectl delete pod a", "kubectl delete pod b"]),
        (["rm -r ../a", "rm -r ../b", "rm -r ../c"], ["rm -r ../*"]),
        (["rm -r ../a", "rm -r ../b", "rm -r /c"], ["rm -r ../a", "rm -r ../b", "rm -r /c"]),
        (["x -a 1", "x -b 1"], ["x -a 1", "x -b 1"]),
        (["x 'a b'", "x 'a b'", "rm *"], ["x 'a b'"]),
    ],
)
def test_a_wider_pattern_needs_three_names(commands: list[str], patterns: list[str]) -> None:
    """A word becomes `*` only after three different names in the same place. Commands with globs have no pattern."""
    assert sorted(wider_patterns(exact_patterns(map(shlex.split, commands)))) == patterns


@given(st.lists(st.lists(st.text("ab/.-'\" ", min_size=1, max_size=4), min_size=1, max_size=3), min_size=1, max_size=6))
def test_patterns_cover_the_commands_that_they_come_from(commands: Sequence[Sequence[str]]) -> None:
    """Each command without a glob matches one of the exact patterns, and one of the wider ones."""
    exact = exact_patterns(commands)
    for patterns in (exact, wider_patterns(exact)):
        assert all(any(matches_pattern(pattern, command) for pattern in patterns) for command in commands)
