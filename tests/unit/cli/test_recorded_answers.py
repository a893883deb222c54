"""The answers that `claudebench guard learn` reads from the event log."""

from __future__ import annotations

import tomllib
from typing import TYPE_CHECKING, Any, cast

import pytest

from claudebench.agents.guard.learned_rules import CoveredCommands, Proposal
from claudebench.cli.guard.replay import learn, recorded_questions, to_toml
from claudebench.client.generated.commands import BlockingCommands
from claudebench.errors import Unavailable

if TYPE_CHECKING:
    from pathlib import Path

    from claudebench.cli.client import TerminalClient

Json = dict[str, Any]


class EventLogClient(BlockingCommands):
    """A client of a server without a record, whose event log has questions about `npm publish` and their answers."""

    def __init__(self, cwd: Path, answers: list[Json], rule_id: str = "publish", end: str = "answered") -> None:
        """Create a log with one question for each answer, which is the payload of the event `approval.END`."""
        call = {"ruleId": rule_id, "tool": "Bash", "call": "npm publish", "cwd": str(cwd)}
        answered = [{"state": "allowed", "reason": "", **answer} for answer in answers]
        self._events = [
            {"id": "1-0", "time": "", **event}
            for number, answer in enumerate(answered)
            for event in (
                {"type": "approval.requested", "subject": f"q-{number}", "payload": {"question": call}},
                {"type": f"approval.{end}", "subject": f"q-{number}", "payload": answer},
            )
        ]

    def select_workspace(self, name: str) -> None:
        """Accept any workspace."""

    def call(self, command: str, /, **_: object) -> Json:
        """Return the names of the workspaces, or all events as one page."""
        if command == "workspace.list":
            return {"workspaces": ["shop"]}
        if command == "record.status":
            raise Unavailable("this server keeps no record")
        return {"events": self._events, "nextAfter": "", "hasMore": False}


@pytest.fixture
def repository(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A repository of a user without rules."""
    monkeypatch.setenv("CLAUDEBENCH_RULES_FILE", str(tmp_path / "rules.toml"))
    (tmp_path / ".git").mkdir()
    (tmp_path / ".git" / "HEAD").touch()
    return tmp_path


@pytest.mark.parametrize(
    ("answers", "rule_id", "exceptions"),
    [
        ([{}] * 3, "publish", 1),
        ([{}, {}, {"remembered": {"id": "a-1"}}], "publish", 1),
        ([{"remembered": {"id": "a-1"}}] * 3, "publish", 0),
        ([{}] * 3, "", 0),
    ],
)
def test_each_decision_of_a_person_counts_once(
    repository: Path, capsys: pytest.CaptureFixture[str], answers: list[Json], rule_id: str, exceptions: int
) -> None:
    """An answer that the server remembered counts once, and questions without a rule do not count."""
    learn(cast("TerminalClient", EventLogClient(repository, answers, rule_id)), None, "1d", apply=False, json=False)

    assert capsys.readouterr().out.count("[[exception]]") == exceptions


def test_an_answer_in_a_dialog_is_recognised_in_new_and_old_events(repository: Path) -> None:
    """A question that was closed with `inDialog`, or with the sentence of older versions, counts as denied."""
    ends: list[Json] = [
        {"reason": "any words", "inDialog": True},
        {"reason": "it was answered in the dialog of the agent"},
        {"reason": "the call was stopped"},
    ]
    client = cast("TerminalClient", EventLogClient(repository, ends, end="closed"))

    assert [question.state == "denied" for question in recorded_questions(client, None, "0-0")] == [True, True, False]


def test_a_wider_pattern_is_only_a_comment() -> None:
    """A proposal lists the commands that a user answered, and shows how to cover other names too."""
    words = tuple(f"kubectl delete pod web-{number}" for number in range(3))
    covered = (CoveredCommands(words, ("/srv/shop",)),)
    text = to_toml(Proposal("cluster-delete", "kubectl delete", False, 3, covered, ("ssh",), "scale it down"), set())
    (rule,) = tomllib.loads(text)["rule"]

    assert (rule["action"], rule["reason"]) == ("deny", "the user always denies this: scale it down")
    assert rule["command"] == [
        {"program": ["kubectl"], "words": [*words], "directories": ["/srv/shop"], "wrapped": ["ssh"]}
    ]
    assert '# for other names too: words = ["kubectl delete pod *"]' in text
