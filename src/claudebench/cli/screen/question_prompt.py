"""The open questions of all agents, and the one that the next key answers.

`claudebench` shows it above its pages, and `claudebench approval watch` below the questions that were answered.
"""

from __future__ import annotations

from functools import partial
from math import inf
from time import monotonic
from typing import TYPE_CHECKING, Any

from claudebench.cli.output.errors import format_error
from claudebench.cli.screen.pages import read_identity
from claudebench.cli.screen.terminal_keys import TextInput
from claudebench.core.telemetry.timestamps import format_duration
from claudebench.errors import ClaudeBenchError
from claudebench.identity import OPERATOR
from claudebench.settings import NOTIFY_AFTER_MS, load

if TYPE_CHECKING:
    from collections.abc import Callable

    from claudebench.cli.client import TerminalClient

SCOPES = ("once", "session", "always")
ANSWER_AFTER_S = 0.5
"""A key that was meant for the previous question must not answer this one. Browsers delay their dialogs in this way."""
RESULT_SHOWN_S = 10.0
LATER = "l"
CALL_SHOWN = 60  # characters of an answered call


class QuestionPrompt:
    """The questions in the order in which they are shown. `result` describes the last answer, or why it failed."""

    def __init__(self, client: TerminalClient) -> None:
        """Create a prompt for the questions of all workspaces."""
        self.result = ""
        self.questions: list[dict[str, Any]] = []
        self.input: TextInput | None = None  # while the user types
        self.is_visible = True  # the whole first question
        self.must_ring = False  # because another question has waited too long
        self._rings = load().notify == "on"
        self._due: set[tuple[str, str]] = set()
        self._client = client
        self.identity = OPERATOR  # until the server has replied
        self._scope = 0
        self._shown_s = inf
        self._result_s = 0.0

    def refresh(self) -> None:
        """Read the questions that the user may answer, their own first. The one that the user reads stays in place.

        Raises:
            ClaudeBenchError: the server cannot be reached.
        """
        try:
            listed = self._client.call("approval.list", allWorkspaces=True)["questions"]
            who = self.identity = read_identity(self._client) if self.identity is OPERATOR else self.identity
        except ClaudeBenchError:
            self.questions = self.questions[:1] if self.input else []  # nobody can answer them now
            raise
        listed = [each for each in listed if who.has_right("answer") and who.may_change(each.get("member", ""))]
        others = {question_key(each) for each in listed if each.get("member", "") != who.member}
        found = {question_key(each): each for each in listed}
        questions = [found.pop(question_key(each), None) for each in self.questions]
        if self.input and questions:  # its text must not become the answer to the next question
            questions[0] = questions[0] or self.questions[0]
        if monotonic() - self._result_s > RESULT_SHOWN_S:
            self.result = ""
        if questions and not questions[0]:
            self._report(f"No longer waits for an answer: {_shorten(self.questions[0])}")
        read = [each for each in questions[:1] if each]
        later = [each for each in (*questions[1:], *found.values()) if each]
        self._show(read + sorted(later, key=lambda each: question_key(each) in others))
        due = {question_key(each) for each in listed if each["ageMs"] >= NOTIFY_AFTER_MS} - others
        self.must_ring = self._rings and bool(due - self._due)
        self._due = due

    def mark_shown(self) -> None:
        """Call this whenever the terminal has been updated. The first question can be answered half a second later."""
        self._shown_s = min(self._shown_s, monotonic())

    def press(self, keys: str) -> bool:
        """Handle pressed keys, and return whether they belonged to the question."""
        if self.input:
            if not self.input.press(keys):
                self.input = None
            return True
        key = "".join(set(keys.lower()))  # a key that is pressed again while the server is slow is one key
        if not self.questions or key not in KEYS:  # pasted text, or another key
            return False
        if not self.is_visible and key != LATER:
            return False
        if monotonic() - self._shown_s >= ANSWER_AFTER_S:
            KEYS[key][1](self)
        return True

    def describe_question(self, index: int = 0) -> list[str]:
        """Return who waits, the call, what it would do, and the rule."""
        question = self.questions[index]
        count = f" ({index + 1} of {len(self.questions)})" if len(self.questions) > 1 else ""
        asks = f"{question['instanceId']} in {question['repository']} asks for your approval"
        call = [f"  {each}" for each in question["call"].split("\n")]
        rule = ", because ".join(filter(None, (question.get("ruleId"), question.get("because"))))
        notes = question["reason"], rule and f"Rule: {rule}", question.get("allowAlso")
        return [f"{asks}, {format_duration(question['ageMs'])}{count}:", *call, *filter(None, notes)]

    def describe_answer(self) -> list[str]:
        """Return what an answer will cover and the keys, or the text that the user types."""
        if self.input:
            return [f"{self.input.label}: {self.input.text}_", "Enter sends it, Esc cancels"]
        if not self.questions:
            return []
        scope = SCOPES[self._scope]
        period = "For the rest of this session" if scope == "session" else "From now on"
        covered = [] if scope == "once" else [f"{period}, your answer covers {self.questions[0]['covers'][scope]}."]
        return [*covered, "  ".join(f"{key} {name}" for key, (name, _) in KEYS.items())]

    def allow(self) -> None:
        self._answer("allow")

    def deny(self) -> None:
        self._answer("deny")

    def begin_reason(self) -> None:
        self.input = TextInput("Reason for the agent", partial(self._answer, "deny"))

    def change_scope(self) -> None:
        self._scope = (self._scope + 1) % len(SCOPES)

    def show_next(self) -> None:
        self._show([*self.questions[1:], self.questions[0]])

    def _answer(self, decision: str, reason: str = "") -> None:
        question = self.questions[0]
        scope = SCOPES[self._scope]
        self._client.select_workspace(question["workspace"])
        answer = self.run("approval.answer", id=question["id"], decision=decision, scope=scope, reason=reason)
        if answer is None:
            return
        self._report(f"{'Allowed' if decision == 'allow' else 'Denied'}: {_shorten(question)}")
        if kept := answer.get("remembered"):
            self.result += (
                f"\nThis covers {kept['covers']}.\nTo take it back: claudebench guard rules revoke {kept['id']}"
            )
        self._show(self.questions[1:])

    def run(self, method: str, **params: Any) -> dict[str, Any] | None:
        """Return the reply to a command, or None after an error, which is then the `result`."""
        try:
            reply: dict[str, Any] = self._client.call(method, **params)
        except ClaudeBenchError as error:
            self._report(format_error(error))
            return None
        return reply

    def _report(self, result: str) -> None:
        self.result, self._result_s = result, monotonic()

    def _show(self, questions: list[dict[str, Any]]) -> None:
        """Replace the questions. Another first question starts with the default answer."""
        if list(map(question_key, questions[:1])) != list(map(question_key, self.questions[:1])):
            self._scope = 0
            self._shown_s = inf
        self.questions = questions


KEYS: dict[str, tuple[str, Callable[[QuestionPrompt], None]]] = {
    "y": ("allow", QuestionPrompt.allow),
    "n": ("deny", QuestionPrompt.deny),
    "r": ("deny with a reason", QuestionPrompt.begin_reason),
    "m": ("remember the answer", QuestionPrompt.change_scope),
    LATER: ("later", QuestionPrompt.show_next),
}


def question_key(question: dict[str, Any]) -> tuple[str, str]:
    return question["workspace"], question["id"]


def _shorten(question: dict[str, Any]) -> str:
    line, *more = question["call"].splitlines() or [""]
    return f"{line[:CALL_SHOWN]}..." if more or len(line) > CALL_SHOWN else line
