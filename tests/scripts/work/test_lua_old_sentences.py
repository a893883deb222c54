"""Records in which builds before 0.9.0 stored a state only as a sentence."""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec
import pytest
from tests.scripts.pull_ledger import WORKER, PullLedger

from claudebench.client.records import old_sentences
from claudebench.client.records.change import ChangeAuthor, CheckResult, CodeChange
from claudebench.client.records.pull_request import OpeningStep
from claudebench.core.domains.tasks.stored_task import _read_comments
from claudebench.core.store.keys import KEYS, prefix

if TYPE_CHECKING:
    from tests.scripts.script_ledger import Ledger


@pytest.fixture
async def pulls(ledger: Ledger) -> PullLedger:
    await ledger.register(WORKER, capacity=100, dead_after_ms=60_000)
    return PullLedger(ledger)


async def test_an_old_reason_gives_the_opening_step(ledger: Ledger, pulls: PullLedger) -> None:
    """A pull request that an old worker was creating may still exist, but a new record's reason decides nothing."""
    n = await ledger.create()
    await pulls.work(n)
    record = await pulls.record(n, "unopened", number=0, url="", reason="it is being opened")
    assert record.step is OpeningStep.NONE

    key = prefix(ledger.workspace) + KEYS["pullrequests"].tail
    stored = msgspec.msgpack.decode(await ledger.connection.command("HGET", key, record.series))
    del stored["step"]
    await ledger.connection.command("HSET", key, record.series, msgspec.msgpack.encode(stored))

    assert (await pulls.get(n)).step is OpeningStep.CREATING


async def test_a_private_question_stays_private_after_a_drop(ledger: Ledger, pulls: PullLedger) -> None:
    """The question about a dropped dependency quotes the open one, so it must not reach a forge either."""
    base = await ledger.create()
    await ledger.update(base, worker=WORKER, status="in_progress")
    await pulls.update(base, "queued", series="clone/a", revision=1)
    await pulls.report(base, "landed")
    await ledger.complete(base, WORKER)
    dependent = await ledger.create(depends_on=[base])
    await ledger.claimed(WORKER)
    await ledger.suspensions.ask(ledger.origin(), dependent, (WORKER, ""), "See a.env", "question", is_private=True)

    await pulls.drop(base)

    question = (await ledger.get(dependent)).question
    assert question
    assert question.text != "See a.env"
    assert question.is_private is True


@pytest.mark.parametrize(
    ("stored", "author"),
    [
        ("the user", ChangeAuthor("", is_user=True)),
        ("the user, after claude:haiku", ChangeAuthor("claude:haiku", is_user=True)),
        ("codex", ChangeAuthor("codex")),
    ],
)
def test_an_old_agent_field_gives_the_author(stored: str, author: ChangeAuthor) -> None:
    """Old details name the user inside the agent's name."""
    assert msgspec.convert({"agent": stored}, CodeChange).author == author


def test_an_old_title_marks_a_hook() -> None:
    """An old result of a commit hook has no flag."""
    assert msgspec.convert({"state": "failed", "command": "pre-commit hook (husky)"}, CheckResult).is_hook
    assert not msgspec.convert({"state": "failed", "command": "make test"}, CheckResult).is_hook


@pytest.mark.parametrize(
    ("stored", "cause"),
    [
        ({"text": "The change was rejected in review: Rename it"}, "rejection"),
        ({"text": f"The change was rejected in review: {old_sentences.NEW_REMARKS}"}, "remarks"),
        ({"text": "In other words", "cause": "remarks"}, "remarks"),
        ({"text": "Rename it"}, msgspec.UNSET),
    ],
)
def test_an_old_instruction_gives_its_cause(stored: dict[str, str], cause: object) -> None:
    """An old rejection has no field for that, and a new one needs no particular words."""
    (comment,) = _read_comments([msgspec.json.encode({"at": 0, "number": 1, "by": "ada", **stored})])
    assert comment.cause == cause
