"""Rules that are proposed from a user's answers."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from claudebench.agents.guard.learned_rules import AnsweredLine, Proposal, propose_rules
from claudebench.agents.guard.rules.rule_layers import builtin_rules

if TYPE_CHECKING:
    from pathlib import Path


@pytest.fixture
def repositories(tmp_path: Path) -> list[str]:
    """Two repositories."""
    for name in ("api", "shop"):
        (tmp_path / name / ".git").mkdir(parents=True)
        (tmp_path / name / ".git" / "HEAD").touch()
    return [str(tmp_path / "api"), str(tmp_path / "shop")]


def propose(lines: list[str], cwds: list[str], denied: tuple[int, ...] = (), rule: str = "publish") -> list[Proposal]:
    """Return the proposals after one answer to each line. `denied` has the numbers of the denied ones."""
    answers = [
        AnsweredLine(rule, "Bash", line, cwds[at % len(cwds)], at not in denied) for at, line in enumerate(lines)
    ]
    return propose_rules(answers, builtin_rules())


def test_three_equal_answers_make_a_proposal(repositories: list[str]) -> None:
    """A proposal has the command, the number of answers, and the repositories in which they were given."""
    (proposal,) = propose(["npm publish", "npm test && npm publish", "npm publish"], repositories)

    assert (proposal.command, proposal.is_allowed, proposal.times) == ("npm publish", True, 3)
    assert proposal.covered == ((("npm publish",), tuple(repositories)),)


def test_a_proposal_covers_no_command_of_another_repository(repositories: list[str]) -> None:
    """What was allowed in one repository stays forbidden in the other."""
    (proposal,) = propose(["npm publish --force", "npm publish", "npm publish --force"], repositories)

    assert proposal.covered == (
        (("npm publish --force",), (repositories[0],)),
        (("npm publish",), (repositories[1],)),
    )


@pytest.mark.parametrize(
    ("lines", "denied"),
    [
        (["npm publish"] * 2, ()),
        (["npm publish"] * 4, (2,)),
        (["npm publish", "npm publish", "docker push a"], ()),
        (["TOKEN=*** npm publish"] * 3, ()),
        (["npm publish; rm -rf ~"] * 3, ()),
        (["ls"] * 3, ()),
        (["ssh staging npm publish"] * 3, ()),
        (["docker exec staging npm publish"] * 3, ()),
        (["echo --tag next | xargs npm publish"] * 3, ()),
        (["npm publish < answers.txt"] * 3, ()),
        (["gcloud config set project shop && npm publish"] * 3, ()),
    ],
)
def test_other_answers_make_none(repositories: list[str], lines: list[str], denied: tuple[int, ...]) -> None:
    """Too few answers, different ones, masked secrets, other hosts, and lines now decided otherwise make none."""
    assert propose(lines, repositories, denied) == []


def test_calls_outside_of_repositories_make_none() -> None:
    """A proposal needs a repository, because it would otherwise cover the whole home directory."""
    assert propose(["npm publish"] * 3, ["/"]) == []


def test_wrapped_commands_are_a_kind_of_their_own(repositories: list[str]) -> None:
    """An answer to a command that `timeout` runs does not count for the command itself."""
    lines = ["npm publish", "npm publish", *["timeout 60 npm publish"] * 3]
    (proposal,) = propose(lines, repositories[:1])

    assert (proposal.times, proposal.wrapped) == (3, ("timeout",))
