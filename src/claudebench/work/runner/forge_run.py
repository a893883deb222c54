"""The forge's part of a worker's run: connects the issues, the pull requests and the poller."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager
from dataclasses import replace
from typing import TYPE_CHECKING, NamedTuple

from claudebench.client.async_client import AsyncClient
from claudebench.work.forge.api.discovery import open_forge
from claudebench.work.forge.api.renames import remember_repository, with_former_key
from claudebench.work.forge.issues.sync import IssueSync
from claudebench.work.forge.links import forge_lock_name
from claudebench.work.forge.poller import ForgeDuty, ForgePoller
from claudebench.work.forge.pulls.sync import PullRequestSync
from claudebench.work.merge_queue.pull_branch.records import PullRequestRecords
from claudebench.work.runner.queues import PullRequestMode

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from claudebench.client.worker.task_loop import TaskLoop
    from claudebench.work.forge.api.model import Forge
    from claudebench.work.merge_queue.repository import Repository
    from claudebench.work.progress import Emit
    from claudebench.work.runner.forge_plan import ForgePlan
    from claudebench.work.runner.runner import MergeQueueRunner

BUSY_POLL_S = 0.2


class ForgeConnection(NamedTuple):
    """An open forge. `user` is a client of our server with the personal token of `member`."""

    plan: ForgePlan
    forge: Forge
    user: AsyncClient
    member: str

    @property
    def mode(self) -> PullRequestMode | None:
        """Where new tasks get their pull requests, if they do."""
        return PullRequestMode(self.plan.repository.key, self.user) if self.plan.options.opens_pull_requests else None


@asynccontextmanager
async def connect_forge(plan: ForgePlan, clone: Repository, client: AsyncClient) -> AsyncIterator[ForgeConnection]:
    """Keep the connections to the forge, and to our server as the user, open during the block."""
    await remember_repository(clone.git, plan.repository, plan.repository_id, client.workspace)
    plan = replace(plan, repository=await with_former_key(clone.git, plan.repository))
    user = AsyncClient(**client.options() | {"token": plan.user_token})
    async with user, open_forge(clone.git, plan.remote) as forge:
        yield ForgeConnection(plan, forge, user, (await user.member.get_own()).member)


class ForgeRun:
    """Polls the forge, and keeps a run from ending before the forge has its results."""

    def __init__(self, connection: ForgeConnection, runner: MergeQueueRunner, emit: Emit) -> None:
        plan, forge, user, member = connection
        options = plan.options
        self._plan = plan
        self._records = PullRequestRecords(user)
        self._has_worked = False
        self._pulls = PullRequestSync(
            user, forge, runner.queues.branches, emit, options.open_max, on_ready=self._request_pass
        )
        issues = IssueSync(forge, user, label=options.label, mask=runner.repository.screener.mask, emit=emit)
        label = (options.label or "").casefold()
        duties = [ForgeDuty(forge_lock_name("issues", plan.repository.key, member, label), issues.run_pass)]
        if options.opens_pull_requests:
            duties.append(ForgeDuty(forge_lock_name("pulls", plan.repository.key, member), self._pulls.run_pass))
        self.poller = ForgePoller(
            runner.programs.client, plan.repository, duties, poll_s=plan.poll_s, emit=emit, on_recovery=runner.retry_now
        )

    async def aclose(self) -> None:
        """Stop the checks of pull requests that run in the background."""
        await self._pulls.aclose()

    def _request_pass(self) -> None:
        self.poller.request_full_pass()

    def record_attempt(self) -> None:
        """Record that an attempt has ended, so that the forge may be behind."""
        self._has_worked = True

    def catch_up(self) -> bool:
        """Begin to publish an idle worker's results. Return True until that is done, as it can bring new tasks."""
        if self._has_worked:
            self._has_worked = False
            self.poller.request_full_pass()
        return self.poller.owes_full_pass or self._pulls.is_busy

    async def finish(self, loop: TaskLoop) -> bool:
        """Catch up, unless the user stops the worker. Return whether all that the limit allows is opened."""
        while not loop.is_stopping and self.catch_up():  # noqa: ASYNC110 - three conditions, of which two have no event
            await asyncio.sleep(BUSY_POLL_S)
        if self.poller.has_problem:
            return False
        if not self._plan.options.opens_pull_requests:
            return True
        records = await self._records.list_active(self._plan.repository.key, writable=True)
        is_at_limit = sum(bool(record.number) for record in records) >= self._plan.options.open_max
        return is_at_limit or all(record.number for record in records if record.is_ready)
