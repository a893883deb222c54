"""The prompt that shows agents' open approval questions, and answers the first one with a key press.

`claudebench` shows it above its pages, and `claudebench approval watch` below the questions that were answered.
"""

from __future__ import annotations

from functools import partial
from math import inf
from time import monotonic
from typing import TYPE_CHECKING, Any, Literal, TypeVar, get_args

from claudebench.base.identity import OPERATOR
from claudebench.base.settings import NOTIFY_AFTER_MS, load
from claudebench.cli.output.errors import format_error
from claudebench.cli.screen.pages import read_identity
from claudebench.cli.screen.terminal_keys import TextInput
from claudebench.core.telemetry.timestamps import format_duration
from claudebench.errors import ClaudeBenchError

if TYPE_CHECKING:
    from collections.abc import Callable

    from claudebench.cli.client import TerminalClient
    from claudebench.client.generated.types import Question

T = TypeVar("T")
AnswerDecision = Literal["allow", "deny"]
AnswerScope = Literal["once", "session", "always"]
SCOPES: tuple[AnswerScope, ...] = get_args(AnswerScope)
ANSWER_AFTER_S = 0.5
"""How long a new question ignores keys, so that a key meant for the previous question does not answer it."""
RESULT_SHOWN_S = 10.0
LATER = "l"
CALL_SHOWN = 60  # characters of an answered call


class QuestionPrompt:
    """A queue of approval questions, of which the user answers the first with a key press."""

    def __init__(self, client: TerminalClient) -> None:
        """Create a prompt for the questions of all workspaces."""
        self.result = ""  # describes the last answer, or why it failed
        self.questions: list[Question] = []
        self.input: TextInput | None = None  # set while the user types
        self.is_visible = True  # whether the whole first question fits on the screen
        self.must_ring = False  # whether another question has become overdue since the last refresh
        self._is_bell_on = load().notify == "on"
        self._overdue_keys: set[tuple[str, str]] = set()
        self._json_by_key: dict[tuple[str, str], Any] = {}
        self._client = client
        self.identity = OPERATOR  # until the server has replied
        self._scope_index = 0  # into `SCOPES`: how long the next answer applies
        self._shown_at_s = inf  # when the first question appeared on the screen
        self._result_at_s = 0.0  # when `result` was set

    def refresh(self) -> None:
        """Reload the questions that the user may answer, and decide whether to ring the terminal's bell.

        Raises:
            ClaudeBenchError: the server cannot be reached.
        """
        try:
            reply = self._client.fetch(lambda server: server.approval.list(all_workspaces=True))
            if self.identity is OPERATOR:  # still the placeholder: `read_identity` always returns a new object
                self.identity = read_identity(self._client)
        except ClaudeBenchError:
            self.questions = self.questions[:1] if self.input else []  # nobody can answer them now
            raise
        listed = reply.items(lambda result: result.questions)
        self._json_by_key = {question_key(question.result): question.json for question in listed}
        answerable = [question for question in reply.result.questions if self._may_answer(question)]
        if monotonic() - self._result_at_s > RESULT_SHOWN_S:
            self.result = ""
        self._merge_questions(answerable)
        overdue_keys = {
            question_key(question)
            for question in answerable
            if question.age_ms >= NOTIFY_AFTER_MS and not self._is_from_other_member(question)
        }
        self.must_ring = self._is_bell_on and bool(overdue_keys - self._overdue_keys)
        self._overdue_keys = overdue_keys

    def to_json(self, question: Question) -> Any:
        """Return a question of the latest refresh as the server has sent it."""
        return self._json_by_key[question_key(question)]

    def _may_answer(self, question: Question) -> bool:
        return self.identity.has_right("answer") and self.identity.may_change(question.member or "")

    def _is_from_other_member(self, question: Question) -> bool:
        return (question.member or "") != self.identity.member

    def _merge_questions(self, open_questions: list[Question]) -> None:
        """Update the queue to the questions that are open now.

        The question on the screen stays first. The user's own questions follow, and then other members' questions.
        Within each of these two groups, known questions keep their order and new ones go to the end.
        """
        unplaced = {question_key(question): question for question in open_questions}
        current = None
        if self.questions:
            current = unplaced.pop(question_key(self.questions[0]), None)
            if not current and self.input:  # keep it, or the text being typed would answer the next question
                current = self.questions[0]
            if not current:
                self._report(f"No longer waits for an answer: {_shorten(self.questions[0])}")
        known_keys = [question_key(question) for question in self.questions[1:]]
        queue = [unplaced.pop(key) for key in known_keys if key in unplaced]
        queue += unplaced.values()
        queue.sort(key=self._is_from_other_member)
        if current:
            queue.insert(0, current)
        self._set_questions(queue)

    def mark_shown(self) -> None:
        """Record that the screen was drawn. A question can be answered `ANSWER_AFTER_S` after it first appears."""
        self._shown_at_s = min(self._shown_at_s, monotonic())

    def press(self, keys: str) -> bool:
        """Handle pressed keys, and return whether they belonged to the question.

        An open text input takes all keys. A question that does not fit on the screen can only be postponed. One that
        has just appeared swallows its keys, because they were probably meant for the previous question.
        """
        if self.input:
            if not self.input.press(keys):
                self.input = None
            return True
        key = "".join(set(keys.lower()))  # "yyy", typed while the server was slow, counts as one "y"
        if not self.questions or key not in KEYS:  # pasted text, or another key
            return False
        if not self.is_visible and key != LATER:
            return False
        if monotonic() - self._shown_at_s >= ANSWER_AFTER_S:
            _, action = KEYS[key]
            action(self)
        return True

    def describe_question(self, index: int = 0) -> list[str]:
        """Return the lines that describe a question: the waiting agent, its call, the call's effect, and the rule."""
        question = self.questions[index]
        count = f" ({index + 1} of {len(self.questions)})" if len(self.questions) > 1 else ""
        asks = f"{question.instance_id} in {question.repository} asks for your approval"
        call = [f"  {line}" for line in question.call.split("\n")]
        rule = ", because ".join(filter(None, (question.rule_id, question.because)))
        rule_line = f"Rule: {rule}" if rule else ""
        notes = (question.reason, rule_line, question.allow_also)
        return [f"{asks}, {format_duration(question.age_ms)}{count}:", *call, *filter(None, notes)]

    def describe_answer(self) -> list[str]:
        """Return the lines below the question: the answer's scope and the keys, or the text that is being typed."""
        if self.input:
            return [f"{self.input.label}: {self.input.text}_", "Enter sends it, Esc cancels"]
        if not self.questions:
            return []
        scope = SCOPES[self._scope_index]
        period = "For the rest of this session" if scope == "session" else "From now on"
        covers = f"{period}, your answer covers {describe_covered(self.questions[0], scope)}."
        covered = [] if scope == "once" else [covers]
        return [*covered, "  ".join(f"{key} {name}" for key, (name, _) in KEYS.items())]

    def allow(self) -> None:
        self._answer("allow")

    def deny(self) -> None:
        self._answer("deny")

    def begin_reason(self) -> None:
        """Open a text input. Enter then denies the first question, with the typed text as the reason."""
        self.input = TextInput("Reason for the agent", partial(self._answer, "deny"))

    def begin_halt(self) -> None:
        """Open a text input. Enter then halts the agents, with the typed text as the reason."""
        whose = "all" if self.identity.role == "operator" else "your"
        self.input = TextInput(f"Halt {whose} agents. What they read", self._halt)

    def _halt(self, reason: str) -> None:
        self._try(lambda: self._client.agent.halt(reason=reason))

    def change_scope(self) -> None:
        """Cycle through how long the answer applies: to this call, for the agent's session, or always."""
        if self.questions[0].covers.always:
            self._scope_index = (self._scope_index + 1) % len(SCOPES)

    def show_next(self) -> None:
        """Move the first question to the end of the queue."""
        self._set_questions([*self.questions[1:], self.questions[0]])

    def _answer(self, decision: AnswerDecision, reason: str = "") -> None:
        """Send the decision on the first question. If the server accepts it, show the next question."""
        question = self.questions[0]
        scope = SCOPES[self._scope_index]
        self._client.select_workspace(question.workspace)
        answer = self._try(lambda: self._client.approval.answer(question.id, decision, scope=scope, reason=reason))
        if answer is None:
            return
        self._report(f"{'Allowed' if decision == 'allow' else 'Denied'}: {_shorten(question)}")
        if rule := answer.remembered:
            self.result += f"\nThis covers {rule.covers}.\nTo undo this: claudebench guard rules revoke {rule.id}"
        self._set_questions(self.questions[1:])

    def _try(self, call: Callable[[], T]) -> T | None:
        """Return a call's result. After an error, put the message in `result` and return None."""
        try:
            return call()
        except ClaudeBenchError as error:
            self._report(format_error(error))
            return None

    def _report(self, result: str) -> None:
        """Set the message that the screen shows about the last action. `refresh` clears it after `RESULT_SHOWN_S`."""
        self.result = result
        self._result_at_s = monotonic()

    def _set_questions(self, questions: list[Question]) -> None:
        """Replace the queue. If the first question changes, reset the scope and the delay before it takes keys."""
        old_first = question_key(self.questions[0]) if self.questions else None
        new_first = question_key(questions[0]) if questions else None
        if new_first != old_first:
            self._scope_index = 0
            self._shown_at_s = inf
        self.questions = questions


# For each key: its label on the screen, and its action.
KEYS: dict[str, tuple[str, Callable[[QuestionPrompt], None]]] = {
    "y": ("allow", QuestionPrompt.allow),
    "n": ("deny", QuestionPrompt.deny),
    "r": ("deny with a reason", QuestionPrompt.begin_reason),
    "m": ("remember the answer", QuestionPrompt.change_scope),
    LATER: ("later", QuestionPrompt.show_next),
}


def describe_covered(question: Question, scope: AnswerScope) -> str:
    """Return the later calls that a remembered answer would cover."""
    return question.covers.always if scope == "always" else question.covers.session


def question_key(question: Question) -> tuple[str, str]:
    return question.workspace, question.id


def _shorten(question: Question) -> str:
    """Return the start of the first line of a question's call."""
    line, *more = question.call.splitlines() or [""]
    return f"{line[:CALL_SHOWN]}..." if more or len(line) > CALL_SHOWN else line
