"""The scripts of changes, and what they do to tasks."""

from __future__ import annotations

from itertools import permutations
from typing import TYPE_CHECKING, Any

import msgspec
import pytest

from claudebench.client.records.change import OUTCOMES_MAX, ChangeRecord, change_id_of
from claudebench.core.domains.tasks.model import NewTask, TaskAnswerRequest
from claudebench.core.store.keys import KEYS, prefix
from claudebench.errors import Conflict, LimitReached, NotFound, Stale
from claudebench.work.domains.changes import model
from claudebench.work.domains.changes.store import ChangeStore

if TYPE_CHECKING:
    from tests.scripts.script_ledger import Ledger

SERIES = "main"
WORKER = "w"


class ChangeLedger:
    """The change scripts of a ledger. Changes are named by their task's number."""

    def __init__(self, ledger: Ledger) -> None:
        self.ledger = ledger
        self.store = ChangeStore(ledger.connection)

    async def start(self, n: int) -> None:
        """Let the worker hold a task."""
        await self.ledger.update(n, worker=WORKER, status="in_progress")

    async def update(self, n: int, state: str, **fields: Any) -> ChangeRecord:
        """Update a change in its task's current epoch."""
        task = await self.ledger.get(n)
        params = {"taskId": task.id, "epoch": task.epoch, "series": SERIES, "state": state} | fields
        request = msgspec.convert(params, model.ChangeUpdateRequest)
        return (await self.store.update(self.ledger.origin(), request)).result

    async def queued(self, *depends_on: int) -> int:
        """Create a held task whose first revision is queued."""
        n = await self.ledger.create(depends_on=depends_on)
        await self.start(n)
        await self.update(n, "queued", revision=1)
        return n

    async def landed(self, *depends_on: int) -> int:
        """Create a completed task whose first revision has landed."""
        n = await self.queued(*depends_on)
        await self.report(n, "landed")
        await self.ledger.complete(n, WORKER)
        return n

    async def split(self, n: int) -> list[int]:
        """Land a held task's change, split the task, and claim its two parts."""
        await self.report(n, "landed")
        parts = [NewTask(text="a"), NewTask(text="b")]
        await self.ledger.tasks.split(self.ledger.origin(WORKER), n, (WORKER, ""), parts)
        return await self.claim_all()

    async def outcome(self, n: int, state: str, **fields: Any) -> dict[str, Any]:
        """Return an outcome, by default of the first revision."""
        task = await self.ledger.get(n)
        return {"id": change_id_of(task.id, task.created_at), "taskId": task.id, "state": state, "revision": 1} | fields

    async def begin(self, series: str = SERIES) -> int:
        """Begin a rebuild, and return its term."""
        return (await self.store.begin_rebuild(self.ledger.origin(), series)).result.term

    async def record(self, *outcomes: dict[str, Any], term: int = 0) -> None:
        """Record outcomes, by default in a new term."""
        params = {"series": SERIES, "term": term or await self.begin(), "outcomes": outcomes}
        await self.store.record(self.ledger.origin(), msgspec.convert(params, model.ChangeRecordRequest))

    async def report(self, n: int, state: str, **fields: Any) -> ChangeRecord:
        """Record one outcome, and return the change."""
        await self.record(await self.outcome(n, state, **fields))
        return await self.get(n)

    async def confirm(self, *revisions: dict[str, Any], term: int = 0, base: str = "") -> list[str]:
        """Return the ids of the refused changes."""
        params = {"series": SERIES, "term": term or await self.begin(), "revisions": revisions, "base": base}
        request = msgspec.convert(params, model.ChangeConfirmRequest)
        return (await self.store.confirm(self.ledger.origin(), request)).result.refused

    async def reject(self, n: int) -> ChangeRecord:
        """Reject a change as the operator."""
        request = model.ChangeRejectRequest(id=f"t-{n}", reason="Rename it")
        return (await self.store.reject(self.ledger.origin(), request, "operator")).result

    async def drop(self, n: int, **fields: Any) -> ChangeRecord:
        """Drop a change."""
        request = msgspec.convert({"id": f"t-{n}", **fields}, model.ChangeDropRequest)
        return (await self.store.drop(self.ledger.origin(), request)).result

    async def ask(self, n: int, kind: str = "question") -> None:
        """Let the worker suspend a task with a question."""
        await self.start(n)
        await self.ledger.suspensions.ask(self.ledger.origin(WORKER), n, (WORKER, ""), "Which name?", kind)

    async def answer(self, n: int, **fields: Any) -> None:
        """Answer a task's question."""
        await self.ledger.suspensions.answer(self.ledger.origin(), TaskAnswerRequest(id=f"t-{n}", **fields), "operator")

    async def get(self, n: int, *, diff: bool = False) -> ChangeRecord:
        """Return a change."""
        return await self.store.get(self.ledger.workspace, model.ChangeGetRequest(id=f"t-{n}", diff=diff))

    async def page(self, **fields: Any) -> model.ChangePage:
        """Return a page of changes."""
        return await self.store.list(self.ledger.workspace, model.ChangeListRequest(**fields))

    async def claim_all(self) -> list[int]:
        """Claim the ready tasks, and return their numbers."""
        return [int(task.id[2:]) for task in await self.ledger.claim(WORKER, 10)]


@pytest.fixture
async def changes(ledger: Ledger) -> ChangeLedger:
    await ledger.register(WORKER, capacity=100, dead_after_ms=60_000)
    return ChangeLedger(ledger)


async def test_each_transition_appends_one_event(ledger: Ledger, changes: ChangeLedger) -> None:
    """A change passes through its states with one event each, even if every call is repeated."""
    n = await ledger.create('Add "µ" \\\nand test it')
    await changes.start(n)
    progress = ["working", "conflict", "check_failed", "queued", "checking"]
    for state in progress:
        for _ in range(2):
            await changes.update(n, state, revision=1)
    for state in ("landed", "landed", "merged", "merged"):
        record = await changes.report(n, state)

    types = [event.type for event in (await ledger.read()).events if event.type.startswith("change.")]
    assert types == [f"change.{state}" for state in (*progress, "landed", "merged")]
    assert (record.title, record.state) == ('Add "µ" \\', "merged")
    assert not (await changes.page()).changes


async def test_update_keeps_omitted_fields(changes: ChangeLedger) -> None:
    """An update keeps omitted fields and the highest revision, and a diff is only returned on request."""
    n = await changes.queued()
    await changes.update(n, "conflict", revision=3, repairs=2, reason="a.py", details={"diff": "+a"})
    record = await changes.update(n, "working", revision=2)

    assert (record.revision, record.repairs, record.reason) == (3, 2, "")
    copies = [await changes.get(n, diff=True), await changes.get(n), *(await changes.page(details=True)).changes]
    assert [copy.details and copy.details.diff for copy in copies] == ["+a", "", ""]


async def test_former_holder_is_fenced(ledger: Ledger, changes: ChangeLedger) -> None:
    """A worker that has lost its task can neither update nor publish the change, which has left the queue."""
    n = await changes.queued()
    change_id = (await changes.get(n)).id
    revision = {"id": change_id, "revision": 1, "epoch": 1}
    assert await changes.confirm(revision) == []
    await ledger.unassign(n)

    with pytest.raises(Stale):
        await changes.update(n, "checking", epoch=1)
    with pytest.raises(Conflict):
        await changes.update(n, "checking")
    assert await changes.confirm(revision) == [change_id]
    assert (await changes.get(n)).state == "working"
    assert (await changes.store.measure(ledger.workspace)).queued == 0


async def test_late_landing_of_an_earlier_revision(changes: ChangeLedger) -> None:
    """The change reads as landed, whatever its holder reports about a later revision."""
    n = await changes.queued()
    await changes.update(n, "queued", revision=2)

    assert (await changes.report(n, "landed", revision=1)).state == "landed"
    assert (await changes.update(n, "working")).state == "landed"


async def test_terms_fence_rebuilds(ledger: Ledger, changes: ChangeLedger) -> None:
    """A term is refused after a later one and after a data loss, and new terms start above all lost ones."""
    first = await changes.begin()
    second = await changes.begin()
    with pytest.raises(Stale):
        await changes.record(term=first)
    for field, floor in (("floor", 10**13), ("roleFloor", 9 * 10**13)):
        await ledger.connection.command("HSET", prefix(ledger.workspace) + KEYS["meta"].tail, field, floor)
        with pytest.raises(Stale):
            await changes.confirm(term=second)
        assert [await changes.begin(), await changes.begin()] == [floor, floor + 1]
        assert await changes.confirm(term=floor + 1) == []


async def test_series_keeps_its_last_bases(changes: ChangeLedger) -> None:
    """A series keeps its last 20 distinct bases, newest first."""
    for base in (*range(25), 24):
        await changes.confirm(base=str(base))
    series = (await changes.page(series=SERIES)).series
    assert series
    assert series.bases == [str(base) for base in range(24, 4, -1)]


async def test_rejection_holds_back_dependents(ledger: Ledger, changes: ChangeLedger) -> None:
    """After a rejection, the ready, running, reserved and retried dependents wait until the revision is completed."""
    n = await changes.landed()
    running = await changes.queued(n)
    ready = await ledger.create(depends_on=[n])
    reserved = await ledger.create(depends_on=[n])
    await ledger.assign(reserved, WORKER)
    retried = await changes.landed(n)

    await changes.reject(n)
    record = await changes.reject(n)
    await ledger.retry(retried)

    await ledger.check()
    assert record.rejections == 1
    assert await changes.confirm({"id": record.id, "revision": 1}) == [record.id]
    assert (await changes.report(n, "landed")).state == "rejected"
    assert (await ledger.get(running)).attempts == 0
    assert await changes.claim_all() == [n]
    assert (await changes.report(n, "landed", revision=2)).state == "landed"
    await ledger.complete(n, WORKER)
    assert await changes.claim_all() == [running, ready, reserved, retried]


async def test_rejection_reopens_any_task(ledger: Ledger, changes: ChangeLedger) -> None:
    """A rejection makes a held, asking, failed or dropped task claimable, with a comment and without an attempt."""
    held, asking, failed, dropped = tasks = [await changes.queued() for _ in range(4)]
    await changes.ask(asking)
    await ledger.fail(failed, WORKER)
    await changes.drop(dropped)
    for n in tasks:
        await changes.reject(n)

    task = await ledger.get(held)
    assert (task.epoch, task.attempts) == (2, 0)
    assert [comment.text for comment in task.comments or []] == ["The change was rejected in review: Rename it"]
    assert await changes.claim_all() == tasks


async def test_rejection_keeps_a_question_about_lost_work(ledger: Ledger, changes: ChangeLedger) -> None:
    """Only an answer lets a task continue without a dropped change."""
    base = await changes.landed()
    dependent = await changes.queued(base)
    await changes.drop(base)
    await changes.reject(dependent)

    assert (await ledger.get(dependent)).question
    assert await changes.claim_all() == []


async def test_evictions_in_any_order(ledger: Ledger, changes: ChangeLedger) -> None:
    """Evicted tasks run again in the order of their dependencies, and a repeated eviction reopens nothing."""
    for order in permutations(range(3)):
        chain = [await changes.landed()]
        for _ in range(2):
            chain.append(await changes.landed(chain[-1]))
        outcomes = [await changes.outcome(chain[index], "evicted") for index in order]
        for n in chain:
            await changes.record(*outcomes)
            assert await changes.claim_all() == [n]
            await ledger.complete(n, WORKER)


async def test_indirect_dependency_is_awaited(ledger: Ledger, changes: ChangeLedger) -> None:
    """A task also waits for an evicted change that only its own change names as a dependency."""
    first = await changes.landed()
    second = await changes.queued()
    await changes.update(second, "queued", dependsOn=[f"t-{first}", f"t-{second}"])
    await changes.report(first, "evicted")

    assert (await ledger.get(second)).open_dependencies == [f"t-{first}"]


async def test_split_task_precedes_its_evicted_parts(ledger: Ledger, changes: ChangeLedger) -> None:
    """In any order of evictions, the outer task runs first and is completed last."""
    for order in permutations(range(3)):
        parent = await changes.queued()
        part, sibling = await changes.split(parent)
        inner, inner_sibling = await changes.split(part)
        await changes.report(inner, "landed")
        for n in (inner, inner_sibling, sibling, part, parent):
            await changes.claim_all()
            await ledger.complete(n, WORKER)

        for index in order:
            await changes.report((parent, part, inner)[index], "evicted")
        for n in (parent, part, inner, part, parent):
            assert await changes.claim_all() == [n]
            await ledger.complete(n, WORKER)
        await ledger.check()


@pytest.mark.parametrize("ending", ["retry", "accept"])
async def test_running_parts_wait_for_a_rejected_parent(ledger: Ledger, changes: ChangeLedger, ending: str) -> None:
    """They continue when a failed revision has been retried, or when the user accepts the change as it is."""
    parent = await changes.queued()
    parts = await changes.split(parent)
    await changes.reject(parent)
    assert await changes.claim_all() == [parent]

    if ending == "retry":
        await ledger.fail(parent, WORKER)
        await ledger.retry(parent)
        assert await changes.claim_all() == [parent]
        await ledger.complete(parent, WORKER)
    else:
        await changes.ask(parent)
        await changes.answer(parent, accept=True)

    await ledger.check()
    assert await changes.claim_all() == parts
    task = await ledger.get(parent)
    assert (task.is_split, task.waits_for) == (True, 2)


@pytest.mark.parametrize("is_rejected", [False, True])
async def test_drop_suspends_the_parts(ledger: Ledger, changes: ChangeLedger, *, is_rejected: bool) -> None:
    """The unfinished parts of a dropped task wait for an answer, and for nothing else."""
    parent = await changes.queued()
    part, _ = await changes.split(parent)
    if is_rejected:
        await changes.reject(parent)
    await changes.drop(parent)
    await changes.answer(part, text="Continue")

    await ledger.check()
    assert await changes.claim_all() == [part]


async def test_drop_lets_the_user_decide(ledger: Ledger, changes: ChangeLedger) -> None:
    """After a drop, each unfinished or later evicted dependent waits for the user's answer, and only once."""
    n = await changes.landed()
    running = await changes.queued(n)
    evicted = await changes.landed(n)
    evicted_before = await changes.landed(n)
    evicted_after_deletion = await changes.landed(n)
    unwanted = await ledger.create(depends_on=[n])
    await changes.report(evicted_before, "evicted")

    await changes.drop(n)
    assert (await changes.drop(n)).rejections == 1
    assert (await ledger.get(n)).status == "cancelled"
    await changes.report(evicted, "evicted")
    await ledger.delete(n)
    await changes.report(evicted_after_deletion, "evicted")

    await ledger.check()
    assert await changes.claim_all() == []
    await ledger.cancel(unwanted)
    for dependent in (running, evicted, evicted_before, evicted_after_deletion):
        await changes.answer(dependent, text="Continue")
        await changes.report(dependent, "evicted", revision=2)
        assert await changes.claim_all() == [dependent]


async def test_drop_keeps_an_earlier_question(ledger: Ledger, changes: ChangeLedger) -> None:
    """A dependent that already waits and has a question shows both questions, and one answer frees it."""
    n = await changes.landed()
    dependent = await changes.queued(n)
    await changes.ask(dependent)
    await changes.reject(n)
    await changes.drop(n)

    question = (await ledger.get(dependent)).question
    assert question
    assert question.text.endswith("or cancel it.\n\nWhich name?")
    await changes.answer(dependent, text="Any")
    assert await changes.claim_all() == [dependent]


async def test_drop_of_work_in_the_target(ledger: Ledger, changes: ChangeLedger) -> None:
    """A merged change can neither land again nor be dropped, and a probably merged one is only closed."""
    merged = await changes.landed()
    await changes.report(merged, "merged")
    assert (await changes.report(merged, "landed")).state == "merged"
    with pytest.raises(Conflict):
        await changes.drop(merged)

    n = await changes.landed()
    dependent = await ledger.create(depends_on=[n])
    await changes.report(n, "probably_merged")
    assert (await changes.drop(n)).state == "merged"
    assert (await ledger.get(n)).status == "completed"
    assert await changes.claim_all() == [dependent]


@pytest.mark.parametrize("state", ["merged", "probably_merged"])
async def test_a_retry_restores_a_merged_change(ledger: Ledger, changes: ChangeLedger, state: str) -> None:
    """Its task needs work again, also if the merge is reported once more, and its dependents wait for it."""
    n = await changes.landed()
    await ledger.create(depends_on=[n])
    await changes.report(n, state)
    await ledger.retry(n)
    change = await changes.report(n, "merged")
    assert (change.is_being_restored, change.is_done, change.state) == (True, False, "evicted")
    assert await changes.claim_all() == [n]


async def test_a_task_waits_for_an_evicted_part_of_its_dependency(ledger: Ledger, changes: ChangeLedger) -> None:
    """The update that names the part releases the task, although the dependency itself is completed."""
    part = await changes.landed()
    await changes.report(part, "evicted")
    n = await changes.queued()
    await changes.update(n, "working", dependsOn=[f"t-{part}"])
    assert await changes.claim_all() == [part]


@pytest.mark.parametrize("command", ["cancel", "delete"])
async def test_a_cancelled_part_does_not_block_its_parent(ledger: Ledger, changes: ChangeLedger, command: str) -> None:
    """The parent asks, and after the answer waits only for its other part."""
    parent = await changes.queued()
    first, second = await changes.split(parent)
    await ledger.release(first, WORKER)
    await getattr(ledger, command)(first)
    question = (await ledger.get(parent)).question
    assert question
    assert question.text.startswith(f"Its subtask t-{first} was cancelled.")
    await changes.answer(parent, text="Go on")
    await ledger.complete(second, WORKER)
    assert await changes.claim_all() == [parent]


async def test_a_retried_part_is_awaited_again(ledger: Ledger, changes: ChangeLedger) -> None:
    """Its parent does not finish before it, even after the answer."""
    parent = await changes.queued()
    first, second = await changes.split(parent)
    await ledger.cancel(first)
    await ledger.retry(first)
    await changes.answer(parent, text="Go on")
    await ledger.complete(second, WORKER)
    assert await changes.claim_all() == [first]


async def test_a_cancelled_restoration_leaves_the_change_merged(ledger: Ledger, changes: ChangeLedger) -> None:
    """The change does not stay open for a task that will never land it."""
    n = await changes.landed()
    await changes.report(n, "merged")
    await ledger.retry(n)
    await ledger.cancel(n)
    assert (await changes.get(n)).state == "merged"


async def test_unaccepted_merge_is_reported(ledger: Ledger, changes: ChangeLedger) -> None:
    """Rejected or dropped work on the target keeps its state, and a dropped change is listed until a second drop."""
    rejected = await changes.landed()
    dropped = await changes.landed()
    await changes.reject(rejected)
    await changes.drop(dropped)
    for n in (rejected, dropped):
        await changes.report(n, "merged")
    assert [record.state for record in (await changes.page()).changes] == ["rejected", "dropped"]

    await changes.drop(dropped)
    await changes.report(dropped, "merged")
    assert [record.state for record in (await changes.page()).changes] == ["rejected"]
    assert [event.payload["unaccepted"] for event in (await ledger.read()).of_type("change.merged")] == [True, True]


async def test_takeover(ledger: Ledger, changes: ChangeLedger) -> None:
    """An unrecorded change can be dropped, and another server's change does not affect the task with its number."""
    n = await ledger.create()
    await changes.record(await changes.outcome(n, "evicted", id="f" * 12))
    (foreign,) = (await changes.page()).changes
    assert (foreign.task_id, foreign.state) == ("", "set_aside")
    with pytest.raises(NotFound):
        await changes.drop(n)

    record = await changes.drop(n, series=SERIES, landed=await changes.outcome(n, "landed", revision=2))
    assert (record.task_id, record.dropped_revision) == (f"t-{n}", 2)


@pytest.mark.parametrize(("state", "kind"), [("landed", "question"), ("merged", "no change")])
async def test_accept_withdraws_a_rejection(changes: ChangeLedger, state: str, kind: str) -> None:
    """Accepting a rejected task as it is returns its change to the state before the rejection."""
    n = await changes.landed()
    await changes.report(n, state)
    await changes.reject(n)
    await changes.ask(n, kind)
    await changes.answer(n, accept=True)

    record = await changes.get(n)
    assert (record.state, record.accepts(1)) == (state, True)


async def test_retention_spares_unmerged_changes(ledger: Ledger, changes: ChangeLedger) -> None:
    """A task stays until its change is merged, and a change that never landed is deleted with its task."""
    n = await changes.landed()
    await ledger.cancel(await changes.queued())
    with pytest.raises(Conflict, match=f"claudebench review drop t-{n}"):
        await ledger.delete(n)

    await ledger.retire(finished_max=0)
    found = await ledger.check()
    assert (list(found.tasks), len(found.changes)) == ([n], 1)
    assert await ledger.retire(finished_max=0) == 0

    record = await changes.report(n, "merged")
    await ledger.retire(finished_max=0)
    assert await ledger.total() == 0
    assert (await changes.page(ids=[record.id])).changes == [record]


async def test_batch_check_is_measured_once(ledger: Ledger, changes: ChangeLedger) -> None:
    """Each change's wait is measured, and the check of a batch only once."""
    failed, *batch = [await changes.queued() for _ in range(3)]
    ledger.now_ms += 500
    await changes.update(failed, "checking")
    assert await changes.store.measure(ledger.workspace) == (2, 1, 0, 0, 0, 0)

    for _ in range(2):
        await changes.update(failed, "check_failed", details={"check": {"state": "failed", "seconds": 1}})
        for n in batch:
            check = {"state": "passed", "seconds": 40, "batch": ["t-2", "t-3"]}
            await changes.report(n, "landed", details={"check": check})
    assert await changes.store.measure(ledger.workspace) == (0, 0, 2, 41_000, 3, 1_500)


@pytest.mark.one_store
async def test_everything_is_bounded(ledger: Ledger, changes: ChangeLedger) -> None:
    """Open changes, pages, closed records, their details and series all have limits."""
    ids = [f"{number:012x}" for number in range(10_001)]

    async def report_all(state: str) -> None:
        outcomes = [{"id": change_id, "state": state, "revision": 1, "details": {}} for change_id in ids]
        for start in range(0, len(ids), OUTCOMES_MAX):
            await changes.record(*outcomes[start : start + OUTCOMES_MAX])

    with pytest.raises(LimitReached):
        await report_all("landed")
    second_page = await changes.page(cursor=(await changes.page()).next_cursor)
    assert [record.id for record in second_page.changes] == ids[1_000:2_000]
    ledger.now_ms += 1
    for number in range(1_001):
        await changes.begin(f"series {number}")
    series = (await changes.page(series=SERIES)).series
    assert series
    assert series.term, "a series with open changes was deleted"

    await report_all("merged")
    found = await ledger.read()
    assert sorted(found.changes) == ids[1:]
    assert sum(key.startswith("change_details:") for key in found.hashes) == 200
    assert len(found.hashes["series"]) == 1_000
