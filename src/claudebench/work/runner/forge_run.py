"""The forge's part of a worker's run: connects the issues, the pull requests and the poller."""

from __future__ import annotations

import asyncio
from contextlib import aclosing, asynccontextmanager
from dataclasses import replace
from typing import TYPE_CHECKING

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
    from collections.abc import AsyncIterator, Callable

    from claudebench.client.worker.task_loop import TaskLoop
    from claudebench.work.merge_queue.repository import Repository
    from claudebench.work.runner.forge_plan import ForgePlan
    from claudebench.work.runner.queues import SeriesQueues

BUSY_POLL_S = 0.2


class ForgeRun:
    """Keeps a run from ending before the forge has its results."""

    def __init__(
        self, plan: ForgePlan, poller: ForgePoller, pulls: PullRequestSync, records: PullRequestRecords
    ) -> None:
        self.poller = poller
        self._plan = plan
        self._pulls = pulls
        self._records = records
        self._has_worked = False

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


@asynccontextmanager
async def open_forge_run(
    plan: ForgePlan,
    clone: Repository,
    queues: SeriesQueues,
    client: AsyncClient,
    *,
    report: Callable[[str, str, str], None],
    announce: Callable[[str, str], None],
) -> AsyncIterator[ForgeRun]:
    """Connect the merge queues to the forge."""
    await remember_repository(clone.git, plan.repository, plan.repository_id, client.workspace)
    plan = replace(plan, repository=await with_former_key(clone.git, plan.repository))
    options = plan.options
    repository = plan.repository.key
    user_client = AsyncClient(**client.options() | {"token": plan.user_token})
    async with user_client, open_forge(clone.git, plan.remote) as forge:
        member = (await user_client.member.get_own()).member
        queues.branches.forge = forge
        issues = IssueSync(forge, user_client, label=options.label, mask=clone.screener.mask, report=report)
        pulls = PullRequestSync(user_client, forge, queues.branches, report, options.open_max)
        label = (options.label or "").casefold()
        duties = [ForgeDuty(forge_lock_name("issues", repository, member, label), issues.run_pass)]
        if options.opens_pull_requests:
            queues.mode = PullRequestMode(repository, user_client)
            duties.append(ForgeDuty(forge_lock_name("pulls", repository, member), pulls.run_pass))
        poller = ForgePoller(client, plan.repository, duties, poll_s=plan.poll_s, announce=announce)
        pulls.on_ready = poller.request_full_pass
        async with aclosing(pulls):
            yield ForgeRun(plan, poller, pulls, PullRequestRecords(user_client))
