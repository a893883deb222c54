"""Keeps a repository's pull requests in step with their tasks.

Each pass compares the forge, git and the server's records. Memory only saves requests, so any worker can continue.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING

from claudebench.client.records.pull_request import OpeningStep
from claudebench.errors import Conflict, InvalidParams, LimitReached, NotFound, Stale, Unauthorized
from claudebench.work.forge.api.model import ForgeError
from claudebench.work.forge.issues.records import find_issue
from claudebench.work.forge.pulls.following import follow_pull_request
from claudebench.work.forge.pulls.opening import close_duplicates, may_exist, open_when_ready, takes_slot
from claudebench.work.forge.pulls.rechecks import BranchRecheck
from claudebench.work.forge.pulls.tracked import TrackedPull
from claudebench.work.git.command import GitError
from claudebench.work.merge_queue.pull_branch.records import PullRequestRecords
from claudebench.work.merge_queue.refs import MergeQueuePaused, SeriesEnded

if TYPE_CHECKING:
    from collections.abc import Callable

    from claudebench.client.async_client import AsyncClient
    from claudebench.client.records.pull_request import PullRequestRecord
    from claudebench.work.forge.api.model import Forge
    from claudebench.work.forge.pulls.branches import PullRequestBranches
    from claudebench.work.progress import Emit

PROBLEMS = (
    ForgeError,
    GitError,
    OSError,
    MergeQueuePaused,
    Conflict,
    InvalidParams,
    LimitReached,
    NotFound,
    Unauthorized,
)
"""The errors that can concern a single pull request."""


class PullRequestSync:
    """The pull requests of one repository. `client` needs the user's personal token.

    `on_ready` is called when a check in the background has ended, and its verdict needs a pass.
    """

    def __init__(
        self,
        client: AsyncClient,
        forge: Forge,
        branches: PullRequestBranches,
        emit: Emit,
        open_max: int,
        *,
        on_ready: Callable[[], None] = lambda: None,
    ) -> None:
        self._on_ready = on_ready
        self._client = client
        self._forge = forge
        self._branches = branches
        self._emit = emit
        self._open_max = open_max
        self._records = PullRequestRecords(client)
        self._tracked: dict[str, TrackedPull] = {}  # by series
        self._unique_numbers: set[int] = set()  # of the pull requests that are known to have no duplicate
        self._check_turn = asyncio.Lock()

    @property
    def is_busy(self) -> bool:
        """Whether a check runs in the background."""
        return any(tracked.recheck.is_busy for tracked in self._tracked.values())

    async def run_pass(self) -> None:
        """Look after each pull request once. The caller must hold the poller's pass lock.

        Raises:
            ForgeError: the forge is down, or has limited our requests.
        """
        records = await self._records.list_active(self._forge.repository.key, writable=True)
        await self._forget_all_except({record.series for record in records})
        # Existing pull requests come first, so that a merge frees its slot in the same pass.
        records.sort(key=lambda record: (not may_exist(record), not takes_slot(record)))
        slots_taken = 0
        for record in records:
            tracked = await self._track(record)
            await self._look_after(tracked, has_slot=slots_taken < self._open_max)
            if takes_slot(tracked.record):
                slots_taken += 1
        numbers = {record.number for record in records if record.number}
        if numbers - self._unique_numbers:
            with suppress(ForgeError):  # the next pass tries again
                await close_duplicates(self._forge, numbers)
                self._unique_numbers = numbers

    async def aclose(self) -> None:
        """Stop the checks in the background."""
        await self._forget_all_except(set())

    async def _look_after(self, tracked: TrackedPull, *, has_slot: bool) -> None:
        try:
            if tracked.record.number:
                await follow_pull_request(tracked)
            else:
                await open_when_ready(tracked, has_slot=has_slot)
        except (Stale, SeriesEnded):
            return  # a revision has landed meanwhile, or another worker was faster
        except PROBLEMS as error:
            if isinstance(error, ForgeError) and error.is_temporary:
                await self._forge.check_access()  # raises in an outage, but not if only this pull request fails
                if tracked.record.step is OpeningStep.CREATING:  # the record must keep showing that it may exist
                    tracked.show_problem(str(error))
                    return
            await tracked.report_problem(str(error))

    async def _track(self, record: PullRequestRecord) -> TrackedPull:
        tracked = self._tracked.get(record.series)
        if not tracked or tracked.record.target != record.target:
            repository, series = await self._branches.open_series(record)
            tracked = TrackedPull(
                record=record,
                issue=await find_issue(self._client, record.task_id),
                server=self._client,
                forge=self._forge,
                branches=self._branches,
                repository=repository,
                series=series,
                recheck=BranchRecheck(self._branches, self._check_turn, self._on_ready),
                emit=self._emit,
            )
            self._tracked[record.series] = tracked
        tracked.record = record
        return tracked

    async def _forget_all_except(self, active_series: set[str]) -> None:
        for series in self._tracked.keys() - active_series:
            await self._tracked.pop(series).recheck.stop()
