"""Drives the pull request scripts as a worker does, without git or a forge."""

from __future__ import annotations

from itertools import count
from typing import TYPE_CHECKING, Any

import msgspec

from claudebench.core.domains.tasks.model import NewTask, TaskAnswerRequest
from claudebench.work.domains.changes import model, pull_requests
from claudebench.work.domains.changes.store import ChangeStore
from claudebench.work.domains.changes.takeovers import ChangeTakeOverRequest, TakeoverStore

if TYPE_CHECKING:
    from tests.scripts.script_ledger import Ledger

    from claudebench.client.records.change import ChangeRecord
    from claudebench.client.records.pull_request import PullRequestRecord
    from claudebench.core.store.origin import Origin

WORKER = "w"
URL = "https://forge.example/acme/shop/pull/40"
HEAD = "a" * 40


class PullLedger:
    """The pull requests of a ledger. Each is named by its task's number."""

    def __init__(self, ledger: Ledger) -> None:
        self.ledger = ledger
        self.changes = ChangeStore(ledger.connection)
        self.store = pull_requests.PullRequestStore(ledger.connection)
        self._keys = count()

    @property
    def origin(self) -> Origin:
        """The origin of a call at this moment."""
        return self.ledger.origin()

    async def assign(self, n: int, **fields: Any) -> PullRequestRecord | None:
        """Give a held task its series."""
        params = {"taskId": f"t-{n}", "epoch": (await self.ledger.get(n)).epoch, "repository": "r", "target": "main"}
        request = msgspec.convert(params | fields, pull_requests.PullRequestAssignRequest)
        return (await self.store.assign(self.origin, request)).result.pull_request

    async def start(self, n: int) -> None:
        """Begin an attempt at a task."""
        await self.ledger.update(n, worker=WORKER, status="in_progress")
        if await self.assign(n):
            await self.update(n, "working")

    async def update(self, n: int, state: str, series: str = "", **fields: Any) -> ChangeRecord:
        """Record the progress of a held task's change."""
        holder = {"taskId": f"t-{n}", "epoch": (await self.ledger.get(n)).epoch}
        params = holder | {"series": series or (await self.get(n)).series, "state": state} | fields
        return (await self.changes.update(self.origin, msgspec.convert(params, model.ChangeUpdateRequest))).result

    async def report(self, n: int, state: str, series: str = "") -> None:
        """Record an outcome of the latest revision."""
        change = await self.change(n)
        rebuilt = (await self.changes.begin_rebuild(self.origin, series or change.series)).result
        outcome = {"id": change.id, "taskId": change.task_id, "state": state, "revision": change.revision}
        params = {"series": rebuilt.name, "term": rebuilt.term, "outcomes": [outcome]}
        await self.changes.record(self.origin, msgspec.convert(params, model.ChangeRecordRequest))

    async def land(self, n: int) -> None:
        """Land a held task's next revision."""
        await self.update(n, "queued", revision=(await self.change(n)).revision + 1)
        await self.report(n, "landed")

    async def work(self, n: int, *, lands: bool = True) -> None:
        """Run a task to its completion."""
        await self.start(n)
        if lands:
            await self.land(n)
        await self.ledger.complete(n, WORKER)

    async def opened(self) -> int:
        """Create a completed task whose pull request is open."""
        n = await self.ledger.create()
        await self.work(n)
        await self.record(n, "open")
        return n

    async def split(self, n: int, *after: str) -> tuple[int, int]:
        """Split a held task into two parts."""
        parts = [NewTask(text=text, after=list(after)) for text in ("a", "b")]
        await self.ledger.tasks.split(self.origin, n, (WORKER, ""), parts)
        last = int((await self.ledger.read()).meta["seq"])
        return last - 1, last

    async def record(self, name: int | str, state: str, **fields: Any) -> PullRequestRecord:
        """Record what the forge shows for a task or a series."""
        known = await self.get(name)
        seen = {"state": state, "number": 40, "url": URL, "head": HEAD}
        params = {"series": known.series, "version": known.version} | seen | fields
        request = msgspec.convert(params, pull_requests.PullRequestRecordRequest)
        return (await self.store.record(self.origin, request)).result

    async def merge(self, name: int | str, revision_max: int = 99) -> None:
        """Record the merge of a head that has the landed revisions up to a number."""
        changes = (await self.ledger.read()).changes
        revisions = {id_: min(change["landed_revision"], revision_max) for id_, change in changes.items()}
        await self.record(name, "merged", mergedRevisions=revisions)

    async def deliver(self, n: int, kind: str = "review", **fields: Any) -> str:
        """Deliver feedback, by default with a new key."""
        feedback = {"kind": kind, "keys": [str(next(self._keys))], "head": HEAD, "reason": "Rename it"} | fields
        request = msgspec.convert({"series": f"t-{n}", "feedback": feedback}, pull_requests.PullRequestDeliverRequest)
        return (await self.store.deliver(self.origin, request)).result.result

    async def ask(self, n: int, kind: str = "question") -> None:
        """End an attempt with a question."""
        await self.ledger.suspensions.ask(self.origin, n, (WORKER, ""), "The name is right.", kind)

    async def answer(self, n: int, *, accept: bool = False) -> None:
        """Answer a task's question."""
        await self.ledger.suspensions.answer(
            self.origin, TaskAnswerRequest(id=f"t-{n}", text="Yes", accept=accept), "ada"
        )

    async def take_over(self, n: int) -> None:
        """Hold a task for the user."""
        await TakeoverStore(self.ledger.connection).take_over(self.origin, ChangeTakeOverRequest(id=f"t-{n}"), "ada")

    async def drop(self, n: int) -> None:
        """Drop a change in review."""
        await self.changes.drop(self.origin, model.ChangeDropRequest(id=f"t-{n}"))

    async def change(self, n: int) -> ChangeRecord:
        """Return a task's change."""
        return await self.changes.get(self.ledger.workspace, model.ChangeGetRequest(id=f"t-{n}"))

    async def page(self, **fields: Any) -> list[PullRequestRecord]:
        """Return a page of records."""
        request = pull_requests.PullRequestListRequest(**fields)
        return (await self.store.list(self.ledger.workspace, request, None)).pull_requests

    async def get(self, name: int | str) -> PullRequestRecord:
        """Return the record of a task or a series."""
        return (await self.page(ids=[name if isinstance(name, str) else f"t-{name}"]))[0]

    async def states(self, *numbers: int) -> list[str]:
        """Return each task's status. A pending one is `asking`, `waiting` or `ready`."""
        rows = (await self.ledger.read()).tasks
        states: list[str] = []
        for row in (rows[n] for n in numbers):
            if row.status != "pending":
                states.append(row.status)
            elif row.options.is_asking:
                states.append("asking")
            else:
                states.append("waiting" if row.waiting else "ready")
        return states
