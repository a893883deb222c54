"""Tasks that wait for a user or for their parts. The fixture checks the invariants of the store afterwards."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tests.scripts import invariants
from tests.scripts.script_ledger import MINUTE

from claudebench.core.domains.tasks.model import NewTask, TaskAnswerRequest

if TYPE_CHECKING:
    from tests.scripts.script_ledger import Ledger


async def test_a_question_outlasts_its_worker_and_the_lease(ledger: Ledger) -> None:
    """No sweep makes the task ready, and every way of ending the question leaves the indexes in order."""
    await ledger.register("w")
    for _ in range(5):
        n = await ledger.create(timeout_ms=1_000)
        await ledger.claimed("w", lease_ms=1_000)
        await ledger.suspensions.ask(ledger.origin("w"), n, ("w", "1"), "Which one?", "no change")
    await ledger.advance(MINUTE)
    await ledger.register("other")

    assert await ledger.claim("other") == []
    await invariants.check(ledger.connection, ledger.workspace)
    await ledger.suspensions.answer(ledger.origin(), TaskAnswerRequest(id="t-1", text="This one"), "operator")
    await ledger.suspensions.answer(ledger.origin(), TaskAnswerRequest(id="t-2", accept=True), "operator")
    await ledger.tasks.cancel(ledger.origin(), 3, "no")
    await ledger.tasks.delete(ledger.origin(), 4)

    assert [each.id for each in await ledger.claim("other", 5)] == ["t-1"]
    assert (await ledger.tasks.backlog(ledger.workspace)).asking == 1


async def test_a_split_task_can_be_deleted_or_retried(ledger: Ledger) -> None:
    """A deleted task leaves nothing in the sets of its parts, and a retried one is work again."""
    await ledger.register("w")
    deleted = await ledger.create()
    retried = await ledger.create()
    await ledger.claim("w", 2)
    for n in (deleted, retried):
        await ledger.tasks.split(ledger.origin("w"), n, ("w", "1"), [NewTask("a"), NewTask("b", ["#1"])])

    await ledger.tasks.delete(ledger.origin(), deleted)
    while parts := await ledger.claim("w"):
        await ledger.complete(int(parts[0].id[2:]), "w")

    assert (await ledger.tasks.get(ledger.workspace, retried)).is_split
    assert not (await ledger.tasks.retry(ledger.origin(), retried, is_person=False)).result.is_split
