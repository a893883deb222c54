"""Runs the previews that the user requests in the dashboard. They end with the process that runs them."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING

import msgspec

from claudebench.base.machine.project import load
from claudebench.base.secrets.redaction import mask_text
from claudebench.client.records.preview import (
    LOG_BYTES_MAX,
    PAGES_MAX,
    TEXT_MAX,
    PreviewReport,
    PreviewState,
    PreviewStatus,
)
from claudebench.client.typed_calls import with_timeout
from claudebench.client.worker.job import to_utf8
from claudebench.errors import ClaudeBenchError, Conflict, SettingsError
from claudebench.work.git.command import GitError
from claudebench.work.git.failures import explain_failure
from claudebench.work.merge_queue.refs import MergeQueuePaused
from claudebench.work.model import fit, keep_last_words
from claudebench.work.progress import ProgressEvent, ProgressKind
from claudebench.work.review.preview.program import PreviewProgram, PreviewRun
from claudebench.work.review.preview.source import PreviewSource, build_merge
from claudebench.work.review.preview.worktree import SavedEdits, delete_abandoned, open_worktree
from claudebench.work.review.repository import read_reviewed_series
from claudebench.work.worktrees.check import SetupFailed
from claudebench.work.worktrees.plain_output import PlainOutput

if TYPE_CHECKING:
    from claudebench.client.async_client import AsyncClient
    from claudebench.client.records.preview import PreviewWish
    from claudebench.work.merge_queue.landing import LandingSeries
    from claudebench.work.merge_queue.repository import Repository
    from claudebench.work.progress import Emit

REPORT_EVERY_S = 1.0
REPORT_WITHIN_S = 3.0
NO_RUN_COMMAND = "no run command is saved. To choose one, type in the repository: claudebench review try"
OWNER_ENDED = "the process that ran it was stopped"


class HostedPreview:
    """The preview for one request. It starts at once, and `task` is done when nothing is left of it."""

    def __init__(self, repository: Repository, landing: LandingSeries, change_id: str) -> None:
        self._repository = repository
        self._landing = landing
        self._status = PreviewStatus(state=PreviewState.PREPARING)
        self._output = PlainOutput(2 * LOG_BYTES_MAX)  # a secret that is cut first is not recognised
        self._is_stopping = False
        self._change_id = change_id
        self._tree = ""
        self.task = asyncio.create_task(self._run_or_explain())

    @property
    def status(self) -> PreviewStatus:
        """Its progress and its log, without secrets."""
        mask = self._repository.screener.mask
        log = mask_text(mask(self._output.tail.decode(errors="replace")))
        return msgspec.structs.replace(
            self._status,
            state=PreviewState.ENDED if self.task.done() else self._status.state,
            urls=[] if self.task.done() else self._status.urls[:PAGES_MAX],
            log=keep_last_words(log, LOG_BYTES_MAX),
            problem=fit(to_utf8(mask(self._status.problem)), TEXT_MAX),
        )

    async def compare_with_merge(self) -> None:
        """Record whether a merge would now give other files, as after a commit on the target or a revised base."""
        if not self._tree or self._is_stopping:
            return
        try:
            source = await self._build_source()
            self._status.is_outdated = await self._repository.replayer.tree_of(source.commit) != self._tree
        except (Conflict, MergeQueuePaused, GitError, OSError):
            self._status.is_outdated = True

    def stop(self, problem: str = "") -> None:
        """Begin to end it. Further calls do nothing, because they would interrupt the saving of its edits."""
        if not self._is_stopping and not self.task.done():
            self._is_stopping = True
            self._status.problem = problem
            self.task.cancel()

    async def _run_or_explain(self) -> None:
        try:
            await self._run()
        except ClaudeBenchError as error:
            self._status.problem = error.message
        except SetupFailed as error:
            self._status.problem = str(error)
        except Exception as error:  # noqa: BLE001 - the page must show why it has ended
            self._status.problem = explain_failure(error)
        finally:
            self._output.finish()

    async def _run(self) -> None:
        program = self._read_run_command()
        await self._repository.screener.load_values()
        source = await self._build_source()
        self._tree = await self._repository.replayer.tree_of(source.commit)
        self._status.subject = fit(to_utf8(source.subject), TEXT_MAX)
        self._status.command = fit(program.name, TEXT_MAX)
        worktrees = self._repository.worktrees
        async with open_worktree(worktrees, source.commit, self._add_output, self._note_edits) as worktree:
            self._status.state = PreviewState.RUNNING
            code = await PreviewRun(worktree, source.task_id, self._add_output, self._status.urls.append).run(program)
            self._is_stopping = True
            self._status.problem = f"`{program.name}` exited with {code}"

    async def _build_source(self) -> PreviewSource:
        return await build_merge(await read_reviewed_series(self._repository, self._landing), [self._change_id])

    def _read_run_command(self) -> PreviewProgram:
        """Read it again, because the user can have chosen or edited it since this process started."""
        saved = load(self._repository.checkout.main)
        if not saved or not saved.run:
            raise SettingsError(NO_RUN_COMMAND)
        project = msgspec.structs.replace(self._repository.project, run=saved.run, unconfirmed=saved.unconfirmed)
        return PreviewProgram.for_run_command(project)

    def _add_output(self, output: bytes) -> None:
        self._output.add(output)

    def _note_edits(self, edits: SavedEdits) -> None:
        self._status.edits = fit(to_utf8(str(edits)), TEXT_MAX)


class PreviewHost:
    """Makes an executor's previews match its user's requests."""

    def __init__(
        self, repository: Repository, landing: LandingSeries, client: AsyncClient, emit: Emit, executor_id: str
    ) -> None:
        self._repository = repository
        self._landing = landing
        self._server = with_timeout(client, REPORT_WITHIN_S)
        self._emit = emit
        self._executor_id = executor_id
        self._previews: dict[PreviewWish, HostedPreview] = {}
        self._takes_more = False
        self._is_due = asyncio.Event()

    def wake(self, *, takes_more: bool) -> None:
        """Look for new requests and outdated previews. Only the clone that would merge a change `takes_more`."""
        self._takes_more = takes_more
        self._is_due.set()

    async def run(self) -> None:
        """Start, report and stop previews until this is cancelled. Then end them all."""
        with suppress(ClaudeBenchError, GitError, OSError):  # the next start tries again
            await delete_abandoned(self._repository.worktrees, self._report_edits)
        try:
            while True:
                if not self._previews:
                    await self._is_due.wait()
                has_news = self._is_due.is_set()
                self._is_due.clear()
                try:
                    if has_news:
                        for preview in self._previews.values():
                            await preview.compare_with_merge()
                    await self._synchronise()
                except ClaudeBenchError:
                    self._is_due.set()
                await asyncio.sleep(REPORT_EVERY_S)
        finally:
            await self._stop_all()

    async def _synchronise(self) -> None:
        reports = [PreviewReport(wish, preview.status) for wish, preview in self._previews.items()]
        reply = await self._server.change.report_previews(
            series=self._landing.name, executor=self._executor_id, reports=reports, takes_more=self._takes_more
        )
        for report in reports:
            if report.status.state is PreviewState.ENDED:
                del self._previews[report.wish]
            elif report.wish not in reply.wishes:
                self._previews[report.wish].stop()
        for wish in reply.wishes:
            if wish not in self._previews and self._takes_more:
                self._previews[wish] = HostedPreview(self._repository, self._landing, wish.id)

    async def _stop_all(self) -> None:
        if not self._previews:
            return
        self._takes_more = False
        for preview in self._previews.values():
            preview.stop(OWNER_ENDED)
        await asyncio.wait([preview.task for preview in self._previews.values()])
        with suppress(ClaudeBenchError):  # without reports, they count as ended anyway
            await self._synchronise()

    def _report_edits(self, edits: SavedEdits) -> None:
        self._emit(ProgressEvent(ProgressKind.REVIEW, str(edits)))
