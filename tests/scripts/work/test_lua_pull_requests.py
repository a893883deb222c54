"""The scripts of pull requests, and what they do to changes and tasks."""

from __future__ import annotations

import random
from contextlib import suppress
from typing import TYPE_CHECKING

import msgspec
import pytest
from tests.scripts.pull_ledger import HEAD, URL, WORKER, PullLedger

from claudebench.core.store.keys import KEYS, prefix
from claudebench.core.store.origin import Origin
from claudebench.errors import Conflict, LimitReached, NotFound, Stale
from claudebench.work.domains.changes.pull_requests import PullRequestDeliverRequest

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from tests.scripts.script_ledger import Ledger


@pytest.fixture
async def pulls(ledger: Ledger) -> PullLedger:
    await ledger.register(WORKER, capacity=100, dead_after_ms=60_000)
    return PullLedger(ledger)


async def test_dependents_wait_for_the_merge(ledger: Ledger, pulls: PullLedger) -> None:
    """Parts share their task's series. Outside it, early and late dependents of either wait, even after retention."""
    root = await ledger.create()
    early = await ledger.create(depends_on=[root])
    await pulls.start(root)
    part, empty_part = await pulls.split(root)
    of_part = await ledger.create(depends_on=[part])
    await pulls.work(part)
    await pulls.work(empty_part, lands=False)
    assert [record.is_ready for record in await pulls.page()] == [False]
    await pulls.work(root, lands=False)
    assert (await pulls.get(part)).is_ready
    await ledger.retire(finished_max=0)
    late = await ledger.create(depends_on=[root])
    await pulls.record(root, "open")
    assert await pulls.states(early, of_part, late) == ["waiting"] * 3
    with pytest.raises(Conflict, match="pull request"):
        await ledger.delete(root)

    await pulls.merge(root)
    assert await pulls.states(early, of_part, late) == ["ready"] * 3
    assert (await pulls.change(part)).state == "merged"
    await ledger.retire(finished_max=0)
    assert await ledger.total() == 3


async def test_part_never_waits_for_its_own_pull_request(ledger: Ledger, pulls: PullLedger) -> None:
    """A new part can depend on a part that has already landed on the same branch."""
    root = await ledger.create()
    await pulls.start(root)
    first, second = await pulls.split(root)
    await pulls.work(first)
    await pulls.start(second)

    assert await pulls.states(*await pulls.split(second, f"t-{first}")) == ["ready"] * 2


async def test_unfinished_part_outlasts_an_early_merge(ledger: Ledger, pulls: PullLedger) -> None:
    """A part that has not landed continues in a new pull request, and its parent waits for it even after a review."""
    root = await ledger.create()
    await pulls.start(root)
    first, second = await pulls.split(root)
    await pulls.work(first)
    merged = await pulls.record(root, "open")
    await pulls.deliver(root)
    await pulls.merge(root)

    assert await pulls.states(root, first, second) == ["waiting", "completed", "ready"]
    assert (await pulls.get(second)).previous == merged.series


async def test_task_without_work_needs_no_pull_request(ledger: Ledger, pulls: PullLedger) -> None:
    """A task that ends with no change frees its dependents, and a cancelled one takes its record along."""
    n = await ledger.create()
    dependent = await ledger.create(depends_on=[n])
    await pulls.start(n)
    await pulls.ask(n, "no change")
    await pulls.answer(n, accept=True)

    await pulls.start(dependent)
    await ledger.cancel(dependent)
    await ledger.retire(finished_max=0)
    assert (await pulls.page(), await ledger.total()) == ([], 0)


async def test_task_stays_with_the_work_that_it_needs(ledger: Ledger, pulls: PullLedger) -> None:
    """A task whose dependency waits on the landing branch gets no pull request, which would lack that work."""
    n = await ledger.create()
    await ledger.update(n, worker=WORKER, status="in_progress")
    await pulls.update(n, "queued", series="main", revision=1)
    await pulls.report(n, "landed")
    await ledger.complete(n, WORKER)

    await pulls.start(await ledger.create(depends_on=[n]))
    assert await pulls.page() == []


async def test_close_drops_and_a_retry_gets_a_new_branch(ledger: Ledger, pulls: PullLedger) -> None:
    """A close stops the agent, and leaves the dependents to the user. The old series takes no more work."""
    n = await pulls.opened()
    dependent = await ledger.create(depends_on=[n])
    await pulls.deliver(n)
    await pulls.start(n)
    closed = await pulls.record(n, "closed")
    assert await pulls.states(n, dependent) == ["cancelled", "asking"]
    assert (await pulls.change(n)).state == "dropped"

    await ledger.retry(n)
    await pulls.start(n)
    assert (await pulls.get(n)).branch == f"{closed.branch}-2"
    for series in (closed.series, "main"):
        with pytest.raises(Conflict):
            await pulls.update(n, "queued", series)


async def test_drop_ends_the_whole_pull_request(ledger: Ledger, pulls: PullLedger) -> None:
    """A part cannot be dropped alone. A retry need not wait until the dropped pull request is closed."""
    root = await ledger.create()
    await pulls.start(root)
    parts = await pulls.split(root)
    await pulls.work(parts[0])
    with pytest.raises(Conflict, match="review drop t-1"):
        await pulls.drop(parts[0])
    await pulls.drop(root)
    assert await pulls.states(root, *parts) == ["cancelled"] * 3

    await ledger.retry(root)
    await pulls.work(root)
    dropped, retried = await pulls.page()
    assert (dropped.task_status, dropped.is_ready) == ("cancelled", False)
    await pulls.record(dropped.series, "closed")
    assert await pulls.page() == [retried]


async def test_merge_stops_a_revision(ledger: Ledger, pulls: PullLedger) -> None:
    """No work is repeated after a merge: the agent loses its task, and the dead branch changes nothing."""
    n = await pulls.opened()
    dependent = await ledger.create(depends_on=[n])
    await pulls.deliver(n)
    await pulls.start(n)
    await pulls.merge(n)

    await pulls.report(n, "landed")
    assert await pulls.deliver(n) == "refused"
    assert await pulls.states(n, dependent) == ["completed", "ready"]
    change = await pulls.change(n)
    assert (change.state, change.is_done) == ("merged", True)


@pytest.mark.parametrize("state", ["evicted", "working"])
async def test_missed_correction_gets_a_new_pull_request(ledger: Ledger, pulls: PullLedger, state: str) -> None:
    """A landed or queued revision that the merged head lacks is not merged, and the dependents wait for it."""
    n = await pulls.opened()
    first = await pulls.get(n)
    dependent = await ledger.create(depends_on=[n])
    await pulls.deliver(n)
    await pulls.start(n)
    await (pulls.land(n) if state == "evicted" else pulls.update(n, "queued", revision=2))
    await pulls.merge(n, revision_max=1)

    change = await pulls.change(n)
    assert (change.state, change.merged_revision, change.series) == (state, 1, f"{first.series}-2")
    await pulls.work(n)
    assert await pulls.states(dependent) == ["waiting"]
    await pulls.merge(n)
    assert await pulls.states(dependent) == ["ready"]


async def test_late_writers_are_refused(pulls: PullLedger) -> None:
    """An old version, epoch or head changes nothing, and neither does a repeated call."""
    n = await pulls.opened()
    assert (await pulls.record(n, "open", version=0)).version == 1
    with pytest.raises(Stale):
        await pulls.record(n, "closed", version=0)
    with pytest.raises(Stale):
        await pulls.assign(n, epoch=0)
    assert await pulls.deliver(n, "ci", head="b" * 40) == "refused"
    assert await pulls.deliver(n, keys=["k"]) == "delivered"
    await pulls.work(n)

    assert await pulls.deliver(n, keys=["k"]) == "known"
    assert await pulls.deliver(n, "ci") == "refused"
    await pulls.merge(n)
    with pytest.raises(Stale):
        await pulls.record(n, "open")


async def test_fourth_round_asks(pulls: PullLedger) -> None:
    """CI, conflicts, evictions and reviews count alike. Feedback joins a running round, and an answer resets them."""
    n = await pulls.opened()
    for kind in ("ci", "conflict", "evicted"):
        await (pulls.report(n, kind) if kind == "evicted" else pulls.deliver(n, kind))
        await pulls.deliver(n)
        await pulls.work(n)
        await pulls.record(n, "open")

    assert await pulls.deliver(n) == "asked"
    assert URL in str((await pulls.ledger.get(n)).question)
    await pulls.answer(n)
    await pulls.work(n)
    assert await pulls.deliver(n) == "delivered"


async def test_feedback_is_kept_in_any_state(ledger: Ledger, pulls: PullLedger) -> None:
    """Feedback adds up while the task runs, has failed, asks or is taken over. It ends no question or takeover."""
    n = await pulls.opened()

    async def review(text: str) -> list[str]:
        await pulls.deliver(n, comments=[{"path": "a.py", "line": 1, "text": text}])
        return await pulls.states(n)

    await pulls.deliver(n, "ci", failures=[{"job": "test", "output": "1 failed"}])
    await pulls.start(n)
    assert await review("runs") == ["ready"]
    await pulls.start(n)
    await ledger.fail(n, WORKER)
    assert await review("failed") == ["ready"]
    await pulls.start(n)
    await pulls.ask(n)
    assert await review("asks") == ["asking"]
    await pulls.take_over(n)
    assert await review("taken over") == ["asking"]

    change = await pulls.change(n)
    assert [comment.text for comment in change.review_comments] == ["runs", "failed", "asks", "taken over"]
    assert [(failure.job, failure.output) for failure in change.review_failures] == [("test", "1 failed")]


@pytest.mark.parametrize("is_split", [False, True])
async def test_only_a_review_is_answered_without_a_change(ledger: Ledger, pulls: PullLedger, *, is_split: bool) -> None:
    """The agent's reply to a review completes the task. If CI has failed too, the user is asked."""
    n = await ledger.create()
    if is_split:
        await pulls.start(n)
        for part in await pulls.split(n):
            await pulls.work(part)
    await pulls.work(n, lands=not is_split)
    await pulls.record(n, "open")
    await pulls.deliver(n, keys=["k"])
    await pulls.start(n)
    for _ in range(2):
        await pulls.ask(n, "no change")
    record = await pulls.get(n)
    assert (record.reply, record.reply_key, record.is_ready) == ("The name is right.", "k", True)
    assert not (await pulls.change(n)).awaits_revision

    await pulls.deliver(n, "ci")
    await pulls.deliver(n)
    await pulls.start(n)
    await pulls.ask(n, "no change")
    assert await pulls.states(n) == ["asking"]


@pytest.mark.one_store
@pytest.mark.parametrize("seed", range(3))
async def test_random_steps_keep_the_invariants(ledger: Ledger, pulls: PullLedger, seed: int) -> None:
    """In any order of work, feedback, decisions and retention, the ledger stays consistent, and no task is stranded."""
    chance = random.Random(seed)
    progress: list[Callable[[int], Awaitable[object]]] = [
        pulls.start, pulls.work, pulls.land, pulls.split, pulls.deliver, pulls.answer, ledger.retry,
        lambda n: pulls.record(n, "open"), lambda n: ledger.complete(n, WORKER),
    ]  # fmt: skip
    disruptions: list[Callable[[int], Awaitable[object]]] = [
        pulls.merge, pulls.drop, pulls.take_over, ledger.cancel, ledger.delete, lambda n: pulls.merge(n, 1),
        lambda n: pulls.record(n, "closed"), lambda n: pulls.ask(n, "no change"), lambda n: ledger.fail(n, WORKER),
        lambda n: ledger.create(depends_on=[n]), lambda _: ledger.create(), lambda _: ledger.retire(finished_max=2),
    ]  # fmt: skip
    for _ in range(15):
        found = await ledger.check()
        numbers = sorted(found.tasks)[-5:] or [await ledger.create()]
        for step in chance.choices(progress * 4 + disruptions, k=20):
            with suppress(Conflict, Stale, NotFound, LimitReached, IndexError):  # the last: it has no record
                await step(chance.choice(numbers))
    for record in await pulls.page():
        await pulls.record(record.series, "closed")

    found = await ledger.check()
    assert not [n for n in found.done if f"waits:{n}" in found.sets]


async def test_a_colleagues_worker_delivers_failures_as_text(ledger: Ledger, pulls: PullLedger) -> None:
    """A failed job has no command, and a failed command has no job. Both reach the task's comment."""
    n = await pulls.opened()
    key = prefix(ledger.workspace) + KEYS["pullrequests"].tail
    series, packed = await ledger.connection.command("HRANDFIELD", key, 1, "WITHVALUES")
    record = msgspec.msgpack.decode(packed) | {"member": "bob"}  # as if Bob's worker had opened it
    await ledger.connection.command("HSET", key, series, msgspec.msgpack.encode(record))
    feedback = {"kind": "ci", "keys": ["1"], "head": HEAD, "reason": "CI has failed"}
    failures = [{"job": "test", "output": "1 failed"}, {"command": "make"}]
    request = {"series": f"t-{n}", "feedback": feedback | {"failures": failures}}
    bob = Origin(ledger.workspace, "", b'{"member":"bob"}', str(ledger.now_ms))

    await pulls.store.deliver(bob, msgspec.convert(request, PullRequestDeliverRequest))

    comments = (await ledger.get(n)).comments or []
    assert any("Failed: test\n1 failed\n\nFailed: make" in comment.text for comment in comments)
