"""`claudebench work --repair`: one task fixes a target that fails the check, and the other tasks wait for it."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from claudebench.base.identity import SANDBOX_ROLE
from claudebench.client.worker.job import FailTask, ReleaseTask
from claudebench.errors import Conflict
from claudebench.work.merge_queue.pull_branch.records import PullRequestRecords
from claudebench.work.progress import Emit, ProgressEvent, ProgressKind

if TYPE_CHECKING:
    from claudebench.client.generated.async_commands import AsyncCommands
    from claudebench.client.generated.types import Task
    from claudebench.client.worker.job import Job
    from claudebench.client.worker.task_loop import TaskLoop
    from claudebench.work.merge_queue.plan import TargetFails
    from claudebench.work.model import TaskResult
    from claudebench.work.runner.runner import MergeQueueRunner

LABEL = "repair-target"
DESCRIPTION = """\
`{command}` fails without any new change, so no other work can land. Find the cause, and fix only that. If the cause \
is outside the repository, ask instead of changing it. The end of the output:

{output}"""


async def choose_repair_task(
    server: AsyncCommands, task_id: str, target_name: str, failure: TargetFails, *, is_sandboxed: bool
) -> str:
    """Return the task that is to fix the target: the given one, the unfinished one of an earlier run, or a new one.

    Raises:
        Conflict: the task cannot run now.
    """
    roles = [SANDBOX_ROLE] if is_sandboxed else []  # a sandboxed check writes a part of the description
    task: Task | None
    if task_id:
        task = await server.task.get(task_id)
        if await _waits_for_merge(server, task_id):
            return task_id
    else:
        page = await server.task.list(label=LABEL, limit=1)  # the newest
        task = page.tasks[0] if page.tasks else None
        if task and await _waits_for_merge(server, task.id):
            return task.id
        if task is None or task.status not in {"pending", "in_progress"} or task.requires not in ([], roles):
            description = DESCRIPTION.format(command=failure.check.command, output=failure.check.output)
            text = f"Make the check pass on {target_name}"
            task = await server.task.create(text, description=description, labels=[LABEL], requires=roles)
    is_waiting = task.question or task.open_dependencies
    needs_other_worker = task.type or task.requires not in ([], roles)
    if task.status not in {"pending", "in_progress"} or is_waiting or needs_other_worker:
        raise Conflict(f"{task.id} cannot start the repair; to see why, type: claudebench task why {task.id}")
    return task.id


async def _waits_for_merge(server: AsyncCommands, task_id: str) -> bool:
    pull_request = await PullRequestRecords(server).find(task_id)
    return bool(pull_request and pull_request.is_active and pull_request.is_ready)


class TargetRepair:
    """Runs a worker's tasks. After `begin`, only the repair task runs, and the merge queue pauses if that fails.

    With pull requests, the restriction lasts until the target passes, because reviews can return the repair.
    """

    def __init__(self, runner: MergeQueueRunner, loop: TaskLoop, emit: Emit) -> None:
        self._emit = emit
        self._runner = runner
        self._loop = loop
        self._failure: TargetFails | None = None  # the target's, until its repair has ended
        self._watching: asyncio.Task[None] | None = None

    def begin(self, task_id: str, failure: TargetFails) -> None:
        """Restrict the loop to the repair task."""
        self._failure = failure
        self._loop.restrict_to(task_id)
        self._runner.repository.checker.begin_target_repair()
        if self._runner.queues.mode:
            self._watching = asyncio.create_task(self._end_after_merge())

    async def _end_after_merge(self) -> None:
        await self._runner.wait_for_repair()
        self._end()
        self._emit(ProgressEvent(ProgressKind.RESUMED, "the check passes again, so the other tasks start"))

    async def aclose(self) -> None:
        """Stop waiting for the repair's merge."""
        if self._watching:
            self._watching.cancel()
            await asyncio.wait([self._watching])

    async def run(self, job: Job) -> TaskResult:
        """Run a task as `MergeQueueRunner.run` does, and lift the restriction when the repair has ended."""
        failure = self._failure
        if not failure:
            return await self._runner.run(job)
        try:
            result = await self._runner.run(job)
        except ReleaseTask:  # for example at a usage limit; the task comes back
            raise
        except (Exception, asyncio.CancelledError) as error:
            is_retried = isinstance(error, FailTask) and error.retryable and job.attempt < job.task.max_attempts
            if not is_retried and not self._watching:
                self._runner.pause(failure)
                self._end()
            raise
        if not self._watching:
            self._end()
        return result

    def _end(self) -> None:
        self._failure = None
        self._loop.restrict_to("")
        self._runner.repository.checker.end_target_repair()
