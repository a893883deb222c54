"""The executor carries out the drops, new messages, merges and previews that the dashboard records.

The server runs no git. The executor remembers nothing. Each pass compares the server's records with git, so the next
executor continues after a kill. Executors take the series' turn before they read a request for the last time, so only
one of them merges it.
"""

from __future__ import annotations

import asyncio
import secrets
from contextlib import AsyncExitStack, aclosing, asynccontextmanager, suppress
from typing import TYPE_CHECKING

from claudebench.client.generated.types import ChangeRevision
from claudebench.client.records.change import ChangeRecord, ChangeState, ExecutorLease
from claudebench.client.typed_calls import with_timeout
from claudebench.client.worker.job import to_utf8
from claudebench.errors import TEMPORARY_ERRORS, ClaudeBenchError, Conflict, Stale
from claudebench.work.git.command import GitError
from claudebench.work.git.failures import explain_failure
from claudebench.work.merge_queue.refs import MergeQueuePaused
from claudebench.work.merge_queue.target import TargetMerger
from claudebench.work.model import REASON_BYTES_MAX, SHORT_BYTES_MAX, excerpt_output, fit, list_names, quote_output
from claudebench.work.progress import Emit, ProgressEvent, ProgressKind
from claudebench.work.review.preview.host import PreviewHost
from claudebench.work.review.repository import digest_from_git, read_reviewed_series
from claudebench.work.review.rewording import ChangeRewording

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterable

    from claudebench.client.async_client import AsyncClient
    from claudebench.client.records.change import NewMessage
    from claudebench.work.merge_queue.landing import LandingSeries
    from claudebench.work.merge_queue.repository import Repository
    from claudebench.work.merge_queue.view import SeriesView
    from claudebench.work.review.repository import ReviewedSeries

HEARTBEAT_S = 2.5
LEASE_MS = 8_000  # how long the dashboard still counts on a killed executor
LEAVE_WITHIN_S = 1.0
PREVIEW_EVENT_TYPES = ("change.preview_requested", "change.rejected", "change.evicted")
EVENT_TYPES = ("change.merge_requested", "change.reword_requested", "change.dropped", "change.landed")
FAILURES = (ClaudeBenchError, GitError, MergeQueuePaused, OSError)


@asynccontextmanager
async def executing_decisions(
    repository: Repository, landing: LandingSeries, client: AsyncClient, emit: Emit
) -> AsyncIterator[DecisionExecutor]:
    """Carry out the user's waiting and new decisions during the block. Its normal end waits for a running merge."""
    executor = DecisionExecutor(repository, landing, client, emit)
    await executor.renew_lease()
    functions = (executor.run_passes, executor.follow_events, executor.keep_alive, executor.previews.run)
    loops = [asyncio.create_task(function()) for function in functions]
    try:
        yield executor
        await executor.wait_until_idle()
    finally:
        for loop in loops:
            loop.cancel()
        await asyncio.wait(loops)  # until the processes of checks and previews have ended
        with suppress(ClaudeBenchError):
            await executor.renew_lease(lease_ms=0, timeout_s=LEAVE_WITHIN_S)


class DecisionExecutor:
    """Decides when a pass is due, and reports to the server that this process is alive."""

    def __init__(self, repository: Repository, landing: LandingSeries, client: AsyncClient, emit: Emit) -> None:
        self._repository = repository
        self._landing = landing
        self._client = client
        self._emit = emit
        self._id = secrets.token_hex(8)
        self._lease = ExecutorLease(user="", merge_clone="", position="")
        self._is_due = asyncio.Event()
        self._is_idle = asyncio.Event()
        self._needs_retry = False
        self.previews = PreviewHost(repository, landing, client, emit, self._id)

    @property
    def position(self) -> str:
        """The end of the event log at the last heartbeat."""
        return self._lease.position

    async def renew_lease(self, lease_ms: int = LEASE_MS, timeout_s: float | None = None) -> None:
        """Send a heartbeat. A pass is due after the first one, and when another clone's executor comes or goes."""
        server = with_timeout(self._client, timeout_s or self._client.timeout_s)
        lease = await server.change.heartbeat(
            series=self._landing.name,
            executor=self._id,
            clone=self._landing.refs.local_series,
            target=to_utf8(self._repository.project.target),
            lease_ms=lease_ms,
        )
        has_changed = lease.merge_clone != self._lease.merge_clone
        self._lease = lease
        if has_changed:
            self._wake()

    async def wait_until_idle(self) -> None:
        """Wait until no pass runs or is due."""
        await self._is_idle.wait()

    async def keep_alive(self) -> None:
        """Renew the lease for ever. A pass is also due when the user merges or pushes by hand."""
        last_move = self._landing.refs.read_target_times()
        while True:
            await asyncio.sleep(HEARTBEAT_S)
            with suppress(ClaudeBenchError):
                await self.renew_lease()
                move = self._landing.refs.read_target_times()
                if self._needs_retry or move != last_move:
                    self._wake()
                last_move = move

    async def follow_events(self) -> None:
        """Make a pass due after each decision."""
        while True:
            stream = self._client.events(*EVENT_TYPES, *PREVIEW_EVENT_TYPES, after=self._lease.position)
            with suppress(ClaudeBenchError):
                async with aclosing(stream):
                    async for event in stream:
                        self._wake_previews()
                        if event.type in EVENT_TYPES and await self._needs_pass(event.type, event.payload["id"]):
                            self._wake()
            await asyncio.sleep(HEARTBEAT_S)
            self._needs_retry = True  # the next stream starts after any events that this one has missed

    async def run_passes(self) -> None:
        """Run a pass whenever one is due."""
        while True:
            await self._is_due.wait()
            self._is_due.clear()
            self._needs_retry = False
            try:
                await DecisionPass(self._repository, self._landing, self._lease, self._emit).run()
            except TEMPORARY_ERRORS:
                self._needs_retry = True
            except Exception as error:  # noqa: BLE001 - later decisions still need an executor
                text = f"the changes under review could not be updated: {explain_failure(error)}"
                self._emit(ProgressEvent(ProgressKind.REVIEW, text))
            if not self._is_due.is_set():
                self._is_idle.set()

    async def _needs_pass(self, event_type: str, change_id: str) -> bool:
        if event_type != "change.landed":
            return True
        # A landing has no digest if the user has accepted a rejected change as it is.
        records = await self._landing.records.find([change_id])
        return any(_lacks_digest(record) or record.waiting_message for record in records.values())

    def _wake(self) -> None:
        self._is_idle.clear()
        self._is_due.set()
        self._wake_previews()

    def _wake_previews(self) -> None:
        self.previews.wake(takes_more=self._lease.merge_clone == self._landing.refs.local_series)


class DecisionPass:
    """One pass over the series. It carries out all decisions that wait for this clone."""

    def __init__(self, repository: Repository, landing: LandingSeries, lease: ExecutorLease, emit: Emit) -> None:
        self._repository = repository
        self._landing = landing
        self._merger = TargetMerger(repository, landing)
        self._lease = lease
        self._emit = emit
        self._clone = landing.refs.local_series

    async def run(self) -> None:
        """Reword and merge what is requested, finish the drops, and correct the records that git contradicts."""
        _, records = await self._landing.records.list_open(self._landing.name)
        for record in records.values():
            if record.waiting_message and record.waiting_message.by == self._lease.user:
                await reword_or_explain(self._repository, self._landing, record.id, record.waiting_message)
        # A merge precedes the drops, because it also omits the dropped changes. That saves a check.
        if requests := self._select_requests(records.values()):
            await self._merge_or_explain(requests)
        try:
            series = await read_reviewed_series(self._repository, self._landing)
        except MergeQueuePaused:  # there is no target, which the command that runs this executor reports
            return
        await self._record_unpushed(series)
        if undigested := [change.id for change in series.unmerged.values() if _lacks_digest(change.record)]:
            async with self._landing.take_turn() as view:
                await self._landing.refresh_details(view, undigested)
        has_dropped = any(removal.state is ChangeState.DROPPED for removal in series.view.removals)
        if has_dropped or series.view.series.pending_drops:
            await self._landing.rebuild()

    def _select_requests(self, records: Iterable[ChangeRecord]) -> list[ChangeRecord]:
        """Return the changes that this executor's user wants merged into this clone."""
        return [
            record
            for record in records
            if record.merge_requested_by == self._lease.user
            and record.series == self._landing.name
            and (record.merge_clone or self._lease.merge_clone) == self._clone
        ]

    async def _merge_or_explain(self, requests: list[ChangeRecord]) -> None:
        """Merge all requested changes, or end their requests with the reason why that is impossible."""
        # A failure is recorded before the turn ends, or the next executor would try again.
        async with AsyncExitStack() as turn:
            try:
                view = await turn.enter_async_context(self._landing.take_turn())
                requests = self._select_requests(view.records.values())
                await self._merge(view, requests)
            except TEMPORARY_ERRORS:
                raise
            except FAILURES as error:
                problem = _describe_failure(self._repository, error)
                await self._landing.records.finish_merge(_to_claims(requests), problem)
                self._emit(ProgressEvent(ProgressKind.MERGE_FAILED, problem))

    async def _merge(self, view: SeriesView, requests: list[ChangeRecord]) -> None:
        start = await self._merger.read_start(view)
        if start.view.tips.landed != view.tips.landed:
            raise Stale("someone else has moved the landing branch")
        # The local target has these already, by hand or from an executor that was killed.
        unpushed = [record for record in requests if record.id in view.changes and record.id not in start.view.changes]
        await self._landing.records.finish_merge(_to_claims(unpushed))
        remaining = [record for record in requests if record not in unpushed]
        if not remaining:
            return
        await self._require_as_read(view, remaining)
        approvals = {record.id: record.digest for record in remaining}
        proposal = await self._merger.propose(start.view, approvals.keys())
        result = await self._merger.merge_in_turn(start, proposal, approvals)
        text = f"merged {list_names([change.name for change in result.changes])} into {self._repository.project.target}"
        if self._repository.project.remote:
            text += f" · {self._repository.project.target} is not pushed to {self._repository.project.remote} yet"
        self._emit(ProgressEvent(ProgressKind.MERGE, text))
        for note in filter(None, (result.setup_advice, result.problem)):
            self._emit(ProgressEvent(ProgressKind.REVIEW, note))

    async def _require_as_read(self, view: SeriesView, requests: list[ChangeRecord]) -> None:
        """Raise `Conflict` unless git has exactly the approved changes. Records that differ get git's diff."""
        if absent := [record for record in requests if record.id not in view.changes]:
            raise Conflict(f"Nothing was merged, because this clone's landing branch lacks {_name(absent)}.")
        altered = [
            record
            for record in requests
            if await digest_from_git(self._repository, view.changes[record.id]) != record.digest
        ]
        if altered:
            await self._landing.refresh_details(view, [record.id for record in altered])
            raise Conflict(
                f"Nothing was merged, because the diff or the message of {_name(altered)} has changed since you "
                "approved it. Read and approve it again."
            )

    async def _record_unpushed(self, series: ReviewedSeries) -> None:
        """Record which changes the user has merged into the local target by hand."""
        records = [change.record for change in series.view.changes.values()]
        merged = [record for record in records if series.is_unpushed(record.id) and not record.is_unpushed]
        await self._landing.records.finish_merge(_to_claims(merged))


async def reword_or_explain(repository: Repository, landing: LandingSeries, change_id: str, wanted: NewMessage) -> None:
    """Give a change its new message, or end the request with the reason why that is impossible."""
    try:
        await ChangeRewording(repository, landing, change_id, wanted).run()
    except TEMPORARY_ERRORS:
        raise
    except FAILURES as error:
        await landing.records.finish_reword(change_id, wanted.text, _describe_failure(repository, error))


def _describe_failure(repository: Repository, error: Exception) -> str:
    mask = repository.screener.mask
    reason = fit(
        mask(error.message if isinstance(error, ClaudeBenchError) else explain_failure(error)), REASON_BYTES_MAX
    )
    output = error.check.output if isinstance(error, MergeQueuePaused) and error.check else ""
    return quote_output(reason, fit(excerpt_output(mask(output)), SHORT_BYTES_MAX, keep_end=True))


def _lacks_digest(record: ChangeRecord) -> bool:
    return record.state is ChangeState.LANDED and not record.digest


def _to_claims(records: list[ChangeRecord]) -> list[ChangeRevision]:
    return [ChangeRevision(id=record.id, revision=record.landed_revision) for record in records]


def _name(records: list[ChangeRecord]) -> str:
    return list_names([record.task_id or record.id for record in records])
