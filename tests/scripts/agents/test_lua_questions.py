"""The scripts of approvals: limits of the queue and of the answers that are remembered."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.scripts.script_ledger import HOUR

from claudebench.agents.domains.approvals.approvals import QuestionStore
from claudebench.agents.domains.approvals.coverage import Coverage
from claudebench.agents.domains.approvals.model import Answer, AnswerQuestion, AskedCall, Covers
from claudebench.errors import Conflict, LimitReached

if TYPE_CHECKING:
    from tests.scripts.script_ledger import Ledger

OPEN_MAX = 1000
COVERS = Covers("in the session", "always")
CALL = AskedCall(agent="codex", repository="shop", cwd="/shop", tool="Bash", call="ls", reason="", covers=COVERS)


class Questions:
    """The questions of agent sessions in a ledger."""

    def __init__(self, ledger: Ledger) -> None:
        self.ledger = ledger
        self.store = QuestionStore(ledger.connection)

    async def ask(self, session: str, call: int = 0) -> Answer:
        """Ask about a call. Calls with different numbers differ, and the same answers for always cover them."""
        hashes = Coverage(f"{call:x}", "a", "b", COVERS)
        return (await self.store.request(self.ledger.origin(session), CALL, hashes)).result

    async def answer(self, id_: str, scope: str) -> None:
        """Allow a call."""
        request = AnswerQuestion(id=id_, decision="allow", scope=scope)  # type: ignore[arg-type]
        await self.store.answer(self.ledger.origin(), request)

    async def open(self) -> list[str]:
        """Return the ids of the open questions."""
        return [each.id for each in await self.store.list(self.ledger.workspace, str(self.ledger.now_ms))]


@pytest.fixture
def questions(ledger: Ledger) -> Questions:
    """The questions of a new workspace."""
    return Questions(ledger)


async def test_the_queue_has_a_limit(questions: Questions) -> None:
    """A workspace has at most 1,000 open questions. One that nobody has answered for a day makes room."""
    for call in range(OPEN_MAX):
        await questions.ask("codex-1", call)

    with pytest.raises(LimitReached, match="approval list"):
        await questions.ask("codex-1", OPEN_MAX)
    questions.ledger.now_ms += 25 * HOUR
    assert (await questions.ask("codex-1", OPEN_MAX)).state == "open"
    assert "q-1" not in await questions.open()


async def test_an_answer_ends_all_questions_that_it_covers(questions: Questions) -> None:
    """An answer for a session ends its other questions, and one for always those of all sessions."""
    for session, call in (("codex-1", 1), ("codex-1", 2), ("codex-2", 3), ("codex-3", 4)):
        await questions.ask(session, call)

    await questions.answer("q-1", "session")
    assert await questions.open() == ["q-3", "q-4"]
    await questions.answer("q-3", "always")
    assert await questions.open() == []


async def test_a_call_without_a_session_has_no_answer_for_it(questions: Questions) -> None:
    """An answer for the session of an unknown agent would cover all agents, so it is refused."""
    await questions.ask("")

    with pytest.raises(Conflict, match="once or always"):
        await questions.answer("q-1", "session")
