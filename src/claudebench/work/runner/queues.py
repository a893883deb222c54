"""Chooses the series of a task: the landing branch, or its pull request's branch."""

from __future__ import annotations

from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass
from functools import cached_property
from typing import TYPE_CHECKING, NamedTuple

from claudebench.errors import ClaudeBenchError
from claudebench.work.merge_queue.batches import BatchLander
from claudebench.work.merge_queue.landing import LandingSeries
from claudebench.work.merge_queue.plan import CheckedSeries
from claudebench.work.merge_queue.pull_branch.records import PullRequestRecords
from claudebench.work.programs.runner import TaskInterrupted

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from claudebench.client.async_client import AsyncClient
    from claudebench.client.generated.async_commands import AsyncCommands
    from claudebench.client.generated.types import Task
    from claudebench.client.records.pull_request import PullRequestRecord
    from claudebench.work.forge.api.model import Forge
    from claudebench.work.forge.pulls.branches import PullRequestBranches
    from claudebench.work.merge_queue.checking.checks import CheckedCommit
    from claudebench.work.merge_queue.repository import Repository
    from claudebench.work.merge_queue.series import Series
    from claudebench.work.progress import Emit


ASSIGN_RETRY_S = 10


class PullRequestMode(NamedTuple):
    """Where new tasks get their pull requests, such as `github.com/acme/shop`. `user` has the user's token."""

    repository: str
    user: AsyncCommands


class LandingRoute(NamedTuple):
    """Where a task's work lands: the repository with the task's target, its series, and the series' lander."""

    repository: Repository
    series: Series
    lander: BatchLander


@dataclass(slots=True)
class SharedLander:
    """The lander of a pull request, which runs while a task or its parts use it."""

    route: LandingRoute
    running: AsyncExitStack
    users: int = 0


class SeriesQueues:
    """The series of one process. `landing` is the landing branch, and `lander` is its lander.

    With `mode`, new tasks get pull requests. A task that already has a series stays there in any case.
    `forge` is as for `PullRequestBranches`.
    """

    def __init__(
        self,
        repository: Repository,
        client: AsyncClient,
        emit: Emit,
        server: AsyncCommands,
        *,
        agents: int = 1,
        mode: PullRequestMode | None = None,
        forge: Forge | None = None,
    ) -> None:
        # Work that builds on the landing branch stays there, and is pushed with it.
        holds_ci_files = bool(mode and repository.project.remote)
        self.landing = LandingSeries(repository, client, emit, server, holds_ci_files=holds_ci_files)
        self.lander = BatchLander(repository, self.landing, agents)
        self.mode = mode
        self._forge = forge
        self._repository = repository
        self._client = client
        self._emit = emit
        self._server = server
        self._agents = agents
        self._landers: dict[str, SharedLander] = {}  # by series

    @cached_property
    def branches(self) -> PullRequestBranches:
        """The branches of the pull requests."""
        from claudebench.work.forge.pulls.branches import PullRequestBranches  # noqa: PLC0415 - only with a forge

        return PullRequestBranches(self._repository, self._client, self._emit, self._server, self._forge)

    async def verify(self, trial: CheckedCommit | None = None) -> CheckedSeries:
        """Make sure that new tasks can land, as `LandingSeries.verify` does."""
        if not self.mode:
            return await self.landing.verify(trial)
        await self._repository.screener.load_values()
        check = await self.branches.verify(trial)
        self._repository.checker.on_pass(check)
        return CheckedSeries([], check, [])

    async def find_pull_request(self, task: Task) -> PullRequestRecord | None:
        """Return the record of a task's latest pull request, which may have ended."""
        return await PullRequestRecords(self._server).find(task.id)

    async def assign(self, task: Task) -> PullRequestRecord | None:
        """Return `find_pull_request` for a task that this worker holds. With `mode`, give it a series first."""
        record = None
        if self.mode:
            records = PullRequestRecords(self.mode.user)
            target = self._repository.project.target
            try:
                record = await records.assign(task.id, task.epoch, self.mode.repository, target)
            except ClaudeBenchError as error:
                raise TaskInterrupted(error.message, ASSIGN_RETRY_S) from None
        is_new_task = task.epoch == 1 and not task.parent_id
        if record or is_new_task:  # a new task can have no earlier pull request
            return record
        return await self.find_pull_request(task)

    async def open_series(self, record: PullRequestRecord | None) -> tuple[Repository, Series]:
        """Return an active pull request's series, or else the landing branch, with the repository for its target."""
        if record and record.is_active:
            return await self.branches.open_series(record)
        return self._repository, self.landing

    @asynccontextmanager
    async def use_route(self, record: PullRequestRecord | None) -> AsyncIterator[LandingRoute]:
        """Yield what `open_series` chooses, with a running lander."""
        repository, series = await self.open_series(record)
        if series is self.landing:
            yield LandingRoute(repository, series, self.lander)
            return
        route = LandingRoute(repository, series, BatchLander(repository, series, self._agents))
        shared = self._landers.setdefault(series.name, SharedLander(route, AsyncExitStack()))
        shared.users += 1
        try:
            if shared.users == 1:
                await shared.running.enter_async_context(shared.route.lander.running())
            yield shared.route
        finally:
            shared.users -= 1
            if not shared.users:
                del self._landers[series.name]
                await shared.running.aclose()
