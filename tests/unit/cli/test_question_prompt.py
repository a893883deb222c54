"""A key answers the question that the user has read, and no other one."""

from __future__ import annotations

from typing import Any

import pytest
from rich.console import Console

from claudebench.cli.client import TerminalClient
from claudebench.cli.screen import question_prompt
from claudebench.cli.screen.live import TOO_LONG, lines_above
from claudebench.cli.screen.pages import ScreenPage
from claudebench.cli.screen.question_prompt import ANSWER_AFTER_S, QuestionPrompt
from claudebench.errors import Conflict, Unavailable

COVERS = {"session": "exactly this", "always": "exactly this, by every agent"}


class FakeServer(TerminalClient):
    """A client whose server has the given open questions."""

    def __init__(self, *ids: str) -> None:
        """Open questions with these ids."""
        self.questions = [self.question(each) for each in ids]
        self.answers: list[tuple[str, str, str, str]] = []
        self.workspace = ""
        self.is_away = False

    @staticmethod
    def question(id_: str, **fields: Any) -> dict[str, Any]:
        """Return a question about a call with the name of its id."""
        known = {"workspace": "shop", "repository": "shop", "instanceId": "claude-1", "covers": COVERS}
        known |= {"agent": "claude-code", "cwd": "/shop", "tool": "Bash"}
        return {"id": id_, "call": f"run {id_}", "reason": "", "ageMs": 0, **known, **fields}

    def select_workspace(self, name: str) -> None:
        """Remember the workspace of the next answer."""
        self.workspace = name

    def call(self, method: str, _metadata: object = None, /, **params: Any) -> dict[str, Any]:
        """Answer the two commands of a prompt."""
        if self.is_away:
            raise Unavailable("no reply")
        if method == "approval.list":
            return {"questions": list(self.questions)}
        if method == "member.get_own":
            return {"member": "", "role": "operator", "machine": "", "workspaces": []}
        question = next((each for each in self.questions if each["id"] == params["id"]), None)
        if not question:
            raise Conflict("it is already allowed")
        self.questions.remove(question)
        self.answers.append((params["id"], params["decision"], params["scope"], params["reason"]))
        remembered = {"id": "a-1", "covers": COVERS[params["scope"]]} if params["scope"] != "once" else None
        return {"id": params["id"], "state": "allowed", "reason": "", "remembered": remembered}


class User:
    """A user who looks at a prompt, and presses a key after having read the question."""

    def __init__(self, server: FakeServer, patch: pytest.MonkeyPatch) -> None:
        """Show the prompt."""
        self.now_s = 100.0
        patch.setattr(question_prompt, "monotonic", lambda: self.now_s)
        self.prompt = QuestionPrompt(server)
        self.look()

    def look(self) -> None:
        """Wait until the screen shows the current state."""
        self.prompt.refresh()
        self.prompt.mark_shown()

    def press(self, *keys: str, after_s: float = ANSWER_AFTER_S) -> None:
        """Press keys, each some time after the screen has changed."""
        for each in keys:
            self.now_s += after_s
            self.prompt.press(each)
            self.look()


def test_keys_answer_the_first_question(monkeypatch: pytest.MonkeyPatch) -> None:
    """One key allows or denies; others first extend the answer, add a reason, or show the next question."""
    server = FakeServer("q-1", "q-2", "q-3", "q-4")
    user = User(server, monkeypatch)

    user.press("y", "l", "m", "y")
    assert "claudebench guard rules revoke a-1" in user.prompt.result
    user.press("n", "r", *"use stagingg", "\x7f", "\r")

    assert server.answers == [
        ("q-1", "allow", "once", ""),
        ("q-3", "allow", "session", ""),
        ("q-4", "deny", "once", ""),
        ("q-2", "deny", "once", "use staging"),
    ]


def test_a_key_for_one_question_does_not_answer_the_next(monkeypatch: pytest.MonkeyPatch) -> None:
    """Keys pressed twice, pasted text, and the scope of another answer have no effect on a question that is new."""
    server = FakeServer("q-1", "q-2")
    user = User(server, monkeypatch)

    user.press("m", "y")
    user.press("y", after_s=ANSWER_AFTER_S / 2)
    user.press("yes, go on")
    assert [each[0] for each in server.answers] == ["q-1"]

    user.press("yy")  # the user was impatient
    assert server.answers[1:] == [("q-2", "allow", "once", "")]


def test_text_is_never_an_answer_to_another_question(monkeypatch: pytest.MonkeyPatch) -> None:
    """If a question is answered elsewhere while the user types a reason, the text remains text."""
    server = FakeServer("q-1", "q-2")
    user = User(server, monkeypatch)

    user.press("r", *"no")
    server.questions.pop(0)
    user.press(*"t yet", "\r")

    assert not server.answers
    assert user.prompt.questions[0].id == "q-2"
    assert "No longer waits" in user.prompt.result


def test_new_questions_do_not_move_the_first(monkeypatch: pytest.MonkeyPatch) -> None:
    """The question that the user reads stays in its place until it is answered."""
    server = FakeServer("q-2")
    user = User(server, monkeypatch)
    server.questions.insert(0, server.question("q-1", ageMs=5000))
    user.prompt.refresh()

    assert [each.id for each in user.prompt.questions] == ["q-2", "q-1"]


def test_nothing_can_be_answered_without_the_server(monkeypatch: pytest.MonkeyPatch) -> None:
    """While the server is away, no question is shown, since its state is unknown. A reason cannot be sent."""
    server = FakeServer("q-1")
    user = User(server, monkeypatch)
    user.press("r")
    server.is_away = True
    with pytest.raises(Unavailable):
        user.prompt.refresh()
    user.prompt.press("\r")
    assert "no reply" in user.prompt.result

    with pytest.raises(Unavailable):
        user.prompt.refresh()
    assert not user.prompt.press("y")


def test_a_call_must_be_completely_visible(monkeypatch: pytest.MonkeyPatch) -> None:
    """A call that is longer than the screen cannot be answered there, because its end could do harm."""
    server = FakeServer()
    server.questions = [server.question("q-1", call="true\n" * 15 + "rm -rf ~")]
    user = User(server, monkeypatch)

    small = lines_above(ScreenPage((), []), user.prompt, Console(width=80, height=20))
    user.press("y")
    assert (small[0][0], server.answers) == (TOO_LONG[0], [])

    large = lines_above(ScreenPage((), []), user.prompt, Console(width=80, height=40))
    user.press("y")
    assert "  rm -rf ~" in [text for text, _ in large]
    assert len(server.answers) == 1


def test_a_long_call_does_not_hide_the_other_questions(monkeypatch: pytest.MonkeyPatch) -> None:
    """The user can move to the next question if the call of the first one does not fit on the screen."""
    server = FakeServer("q-1", "q-2")
    server.questions[0]["call"] = "true\n" * 30
    user = User(server, monkeypatch)
    lines_above(ScreenPage((), []), user.prompt, Console(width=80, height=20))

    user.press("l")
    lines_above(ScreenPage((), []), user.prompt, Console(width=80, height=20))
    user.press("y")

    assert [each[:2] for each in server.answers] == [("q-2", "allow")]


def test_the_bell_rings_once_for_a_question_that_waits(monkeypatch: pytest.MonkeyPatch) -> None:
    """With the setting `notify`, each question that has waited for 20 s rings the bell of the terminal once."""
    monkeypatch.setenv("CLAUDEBENCH_NOTIFY", "on")
    server = FakeServer("q-1")
    user = User(server, monkeypatch)
    rings = []
    for age_ms in (19_000, 21_000, 22_000):
        server.questions[0] = server.question("q-1", ageMs=age_ms)
        user.prompt.refresh()
        rings.append(user.prompt.must_ring)

    assert rings == [False, True, False]


def test_a_question_cannot_be_answered_before_it_is_shown(monkeypatch: pytest.MonkeyPatch) -> None:
    """If the server is slow, a question can be known for seconds before the screen shows it."""
    server = FakeServer("q-1")
    user = User(server, monkeypatch)
    server.questions = [server.question("q-2")]
    user.prompt.refresh()

    user.press("y")

    assert not server.answers
