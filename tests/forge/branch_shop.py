"""A worker in this process whose tasks get branches on a bare remote. The test plays the poller and the reviewer."""

from __future__ import annotations

import asyncio
import shlex
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Any
from uuid import uuid4

from msgspec.structs import replace
from tests.integration.repositories import commit_files, git
from tests.integration.work.backlog import CHECK, Backlog
from tests.integration.work.scripted_work import ConversingProgram

from claudebench.base.machine.project import Project
from claudebench.client.async_client import AsyncClient
from claudebench.client.records.pull_request import PullRequestFeedback, PullRequestRecord, PullRequestState
from claudebench.client.worker.job import AskUser, Job, ReleaseTask, SplitTask
from claudebench.work.merge_queue.pull_branch.records import PullRequestRecords
from claudebench.work.merge_queue.repository import open_repository
from claudebench.work.programs.pool import ProgramPool
from claudebench.work.programs.runner import ProgramRunner
from claudebench.work.progress import ignore_progress
from claudebench.work.runner.queues import PullRequestMode
from claudebench.work.runner.runner import MergeQueueRunner
from claudebench.work.runner.slots import AgentSlots
from claudebench.work.worktrees.checkout import open_checkout
from claudebench.work.worktrees.worktrees import Worktrees

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Mapping
    from pathlib import Path

    from claudebench.testing import RawClient, Server
    from claudebench.work.forge.api.model import Forge
    from claudebench.work.forge.pulls.branches import BranchVerdict

# It counts its runs, and runs the script ~/during-check once. It fails while ~/database-down exists.
COUNTED_CHECK = (
    "echo >> ~/checks; if mv ~/during-check ~/once 2> /dev/null; then sh -e ~/once; fi; "
    f"[ ! -e ~/database-down ] || exit 1; {CHECK}"
)


class BranchShop(Backlog):
    """The worker's clone `shop`, the remote `host`, and the reviewer's clone `web`."""

    runner: MergeQueueRunner

    def __init__(self, home: Path, server: Server, client: RawClient, user: AsyncClient) -> None:
        super().__init__(home, server, client)
        self.host = self.add_remote()
        self.web = self.clone("web")
        self.user = user
        self.records = PullRequestRecords(user)

    async def start_worker(
        self,
        clone: Path | None = None,
        *,
        has_option: bool = True,
        setup: str = "",
        forge: Forge | None = None,
        repository: str = "example.com/acme/shop",
    ) -> None:
        """Replace the worker by one that remembers nothing."""
        project = Project(target="main", check=COUNTED_CHECK, setup=setup)
        worktrees = Worktrees(await open_checkout(clone or self.shop), project)
        pool = ProgramPool([ConversingProgram([*self.program[1:3], ". ~/script"])], self.user, ignore_progress)
        programs = ProgramRunner(pool=pool, client=self.user)
        mode = PullRequestMode(repository, self.user) if has_option else None
        self.runner = MergeQueueRunner(
            programs, worktrees, open_repository(worktrees), ignore_progress, AgentSlots(2), mode=mode, forge=forge
        )

    async def run(self, script: str) -> list[str]:
        """Run the ready tasks with a script as their agent, and return how each attempt has ended."""
        (self.home / "script").write_text(script)
        await self.user.call("system.register", id="worker", roles=[])
        reply = await self.user.call("task.claim", instanceId="worker", maxTasks=5)
        return await asyncio.gather(*(self._attempt(Job(task)) for task in reply["tasks"]))

    async def _attempt(self, job: Job) -> str:
        holder: dict[str, Any] = {"id": job.id, "epoch": job.epoch, "instanceId": "worker"}
        try:
            await self.user.call("task.complete", result=await self.runner.run(job), **holder)
        except AskUser as question:
            await self.user.call(
                "task.ask", question=question.question, kind=question.kind, isPrivate=question.is_private, **holder
            )
            return "asked"
        except SplitTask as split:
            await self.user.call("task.split", parts=split.parts, **holder)
            return "split"
        except ReleaseTask:
            await self.user.call("task.release", counted=False, **holder)
            return "released"
        return "completed"

    async def open(self, script: str) -> str:
        """Land the task t-1, record its pull request as open, and return its branch."""
        await self.add("")
        assert await self.run(script) == ["completed"]
        return (await self.record_open()).branch

    async def record(self, task_id: str = "t-1") -> PullRequestRecord:
        """Return a task's latest pull request."""
        record = await self.records.find(task_id)
        assert record
        return record

    async def record_open(self) -> PullRequestRecord:
        """Record the pull request of t-1 as open."""
        record = await self.record()
        opened = replace(
            record, state=PullRequestState.OPEN, number=1, url="https://example.com/1", head=self.tip(record.branch)
        )
        return await self.records.record(opened)

    async def record_merge(self, head: str) -> None:
        """Record that the pull request of t-1 was merged at a commit, and clean up."""
        branches = self.runner.queues.branches
        revisions = await branches.read_merged_revisions(await self.record(), head)
        record = replace(await self.record(), state=PullRequestState.MERGED, head=head)
        await branches.clean_up(await self.records.record(record, merged_into=head, merged_revisions=revisions))

    async def revise(self, script: str) -> list[str]:
        """Send a review to t-1, and run it."""
        feedback = PullRequestFeedback(kind="review", keys=[uuid4().hex], reason="Improve it")
        assert await self.records.deliver((await self.record()).series, feedback) == "delivered"
        return await self.run(script)

    async def recheck(self, *, forge_sees_conflict: bool = False) -> BranchVerdict:
        """Check the branch of t-1 on top of the target."""
        return await self.runner.queues.branches.recheck(await self.record(), forge_sees_conflict=forge_sees_conflict)

    def check_out(self, branch: str) -> None:
        """Bring the reviewer's clone to a branch's tip."""
        git(self.web, "fetch", "origin", branch)
        git(self.web, "checkout", "--detach", "FETCH_HEAD")

    def push(self, branch: str) -> str:
        """Force-push the reviewer's HEAD, and return it."""
        git(self.web, "push", "origin", f"+HEAD:refs/heads/{branch}")
        return self.tip(branch)

    def commit(self, branch: str, files: Mapping[str, str | None]) -> str:
        """Push a commit of the reviewer, and return it."""
        self.check_out(branch)
        commit_files(self.web, files)
        return self.push(branch)

    def during_next_check(self, *git_arguments: str) -> None:
        """Run git in the reviewer's clone while the worker's next check runs."""
        (self.home / "during-check").write_text(shlex.join(["git", "-C", str(self.web), *git_arguments]))

    def tip(self, branch: str) -> str:
        """Return the tip of a branch on the remote."""
        return git(self.host, "rev-parse", branch)

    def show(self, branch: str, path: str) -> str:
        """Return a file on the remote."""
        return git(self.host, "show", f"{branch}:{path}")

    def commits(self, branch: str) -> list[str]:
        """Return the commits that a pull request lists, newest first."""
        return git(self.host, "rev-list", "--topo-order", f"main..{branch}").split()

    @property
    def remote_branches(self) -> set[str]:
        """The names of all refs on the remote."""
        return set(git(self.host, "for-each-ref", "--format=%(refname:short)").split())

    @property
    def check_count(self) -> int:
        """How often the check has run."""
        return len((self.home / "checks").read_text())


@asynccontextmanager
async def open_branch_shop(home: Path, server: Server, client: RawClient) -> AsyncIterator[BranchShop]:
    """Yield a shop with a worker. `home` must be this process's HOME."""
    async with AsyncClient(server.url, workspace=client.path.split("/")[2], token=server.operator_token) as user:
        shop = BranchShop(home, server, client, user)
        await shop.start_worker()
        yield shop
