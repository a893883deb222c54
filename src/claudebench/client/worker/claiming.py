"""Claims tasks for a worker's free slots, and starts each attempt exactly once.

A heartbeat returns the tasks that this instance holds:

- A running task that is not in the reply was cancelled or belongs to another worker: its function is cancelled.
- A task that is held but does not run was in a reply that got lost: it is started.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from functools import cached_property, partial
from time import monotonic
from typing import TYPE_CHECKING, Any

from claudebench.client.typed_calls import prepare
from claudebench.client.worker.job import Job
from claudebench.client.worker.outcome import log
from claudebench.client.worker.registration import HEARTBEAT_TIMEOUT_S
from claudebench.errors import ClaudeBenchError

if TYPE_CHECKING:
    from collections.abc import Callable

    from claudebench.client.async_client import AsyncClient
    from claudebench.client.generated.types import TaskClaimResult
    from claudebench.client.typed_calls import PreparedCall
    from claudebench.client.worker.job import TaskKey
    from claudebench.client.worker.running_jobs import RunningJob, RunningJobs

LOG_WAIT_AFTER_S = 60.0
RECOVERED_S = 60.0  # how long a recovered task is remembered; longer than any claim takes
CLAIMS_MAX = 100  # tasks in a claim


class TaskClaims:
    """The claims of one instance.

    Attributes:
        concurrency: how many jobs may run at once.
        only_task: while this is a task's id, no other task is claimed.
        is_queue_empty: the last claim got fewer tasks than it requested, so the next one should be a long poll.
        is_drained: a claim has found no task after the last job had ended.
    """

    def __init__(
        self,
        client: AsyncClient,
        instance_id: str,
        jobs: RunningJobs,
        stopping: asyncio.Event,
        *,
        concurrency: int,
        only_task: str,
    ) -> None:
        self.concurrency = concurrency
        self.only_task = only_task
        self.is_queue_empty = False
        self.is_drained = False
        self._client = client
        self._instance_id = instance_id
        self._jobs = jobs
        self._stopping = stopping
        self._held_not_running: set[TaskKey] = set()  # held according to the last heartbeat
        self._recovered: set[TaskKey] = set()  # started by a heartbeat; the reply of their claim may still arrive
        self._waits_changed = asyncio.Event()  # set when a job starts or stops waiting for another task's result

    @cached_property
    def _on_wait(self) -> Callable[[], object]:
        """What jobs call, possibly from other threads, when they start or stop waiting for other tasks."""
        return partial(asyncio.get_running_loop().call_soon_threadsafe, self._waits_changed.set)

    def set_concurrency(self, concurrency: int) -> None:
        """Change how many jobs may run at once."""
        self.concurrency = concurrency

    def restrict_to(self, task_id: str) -> None:
        """Claim only this task, or with '' any task."""
        self.only_task = task_id

    def forget_drained(self) -> None:
        """Require another claim before the queue counts as drained."""
        self.is_drained = False

    def prepare_claim(self, free_slots: int, wait_ms: int | None = None) -> PreparedCall[TaskClaimResult]:
        """Return the call that claims tasks for the free slots."""
        awaited = [self.only_task] if self.only_task else None
        count = None if awaited else min(free_slots, CLAIMS_MAX)
        return prepare(
            lambda server: server.task.claim(self._instance_id, awaited=awaited, max_tasks=count, wait_ms=wait_ms)
        )

    async def claim_waiting(self, free_slots: int, wait_ms: int, *, was_idle: bool) -> None:
        """Claim with a long poll: the server holds the request until a task is ready or `wait_ms` has passed."""
        claim = self.prepare_claim(free_slots, wait_ms)
        reply = await self._client.call(claim.method, idempotency_key="", **claim.params)
        self.accept(claim, reply, free_slots, was_idle=was_idle)

    def accept(self, claim: PreparedCall[TaskClaimResult], reply: Any, free_slots: int, *, was_idle: bool) -> None:
        """Start the tasks in a claim's reply. `was_idle` means that no job ran when the claim was sent."""
        tasks = reply["tasks"]  # as JSON, which each job keeps
        self.is_queue_empty = len(tasks) < min(free_slots, CLAIMS_MAX)
        self.is_drained = was_idle and not tasks and not claim.read(reply).awaits_leader
        for task_json in tasks:
            self.start(task_json)

    def start(self, task_json: dict[str, Any]) -> Job:
        """Return the job for a claimed task, and start it unless a heartbeat has already started that attempt."""
        job = Job(task_json, self._on_wait)
        if job.key not in self._recovered:
            self._held_not_running.discard(job.key)
            self._jobs.start(job)
        return job

    def lose_all(self) -> None:
        """Give up all tasks without reporting them. A server with a new store may reuse their ids and epochs."""
        self._recovered.clear()
        self._jobs.lose_all()

    async def lend_slots(self, poll_s: float) -> None:
        """Keep running awaited tasks in the slots of the functions that wait for them, when no other slot is free.

        Without this, a worker whose functions all wait for subtasks would deadlock.
        """
        while True:
            with suppress(TimeoutError):  # a task can also become ready later
                async with asyncio.timeout(poll_s):
                    await self._waits_changed.wait()
            self._waits_changed.clear()
            jobs = self._jobs.by_id.values()
            for running in [running for running in jobs if running.job.awaited and not running.job.cancelled]:
                await self._lend_slot(running)

    async def _lend_slot(self, running: RunningJob) -> None:
        if not running.is_wait_logged and monotonic() > running.began_s + LOG_WAIT_AFTER_S:
            running.is_wait_logged = True  # tasks that wait for each other can be on different workers
            log.info("%s still waits for the result of %s", running.job.id, ", ".join(running.job.awaited[:10]))
        is_full = len(self._jobs.by_id) >= self.concurrency or self._stopping.is_set()
        is_slot_lent = running.borrower in self._jobs.by_id
        awaited = running.job.awaited[:CLAIMS_MAX]
        if not is_full or is_slot_lent or not awaited:
            return
        claim = prepare(lambda server: server.task.claim(self._instance_id, awaited=awaited, max_tasks=1))
        with suppress(ClaudeBenchError):
            reply = await self._client.call(claim.method, **claim.params)
            for task_json in reply["tasks"]:
                running.borrower = self.start(task_json).id

    async def send_heartbeat(self) -> None:
        """Send a heartbeat, cancel the jobs whose task is no longer held, and start held tasks that do not run."""
        known = self._jobs.list_known()  # before the request, since later tasks may be missing in the reply
        reply = await self._client.system.heartbeat(self._instance_id, timeout_s=HEARTBEAT_TIMEOUT_S)
        held = {(task.id, task.epoch) for task in reply.held}
        for running in list(self._jobs.by_id.values()):
            if running.job.key in known and running.job.key not in held:
                self._jobs.cancel(running, "lost")
        not_running = held - known - self._jobs.list_known()
        # Wait until two heartbeats in a row report a task, because the claim's reply may still be on its way.
        for key in not_running & self._held_not_running:
            await self._recover(key)
        self._held_not_running = not_running

    async def _recover(self, key: TaskKey) -> None:
        """Start a task that was claimed by a request whose reply got lost."""
        id_, epoch = key
        get_task = prepare(lambda server: server.task.get(id_, timeout_s=HEARTBEAT_TIMEOUT_S))
        job = Job(await self._client.call(get_task.method, **get_task.params), self._on_wait)
        is_held = job.task.status == "in_progress" and job.epoch == epoch

        def may_start() -> bool:
            """Return whether the task is still ours and unstarted, and a slot is free. Waiting jobs use no slot."""
            working = sum(not running.job.awaited for running in self._jobs.by_id.values())
            has_slot = working < self.concurrency and not self._stopping.is_set()
            return is_held and key in self._held_not_running and has_slot

        if may_start():
            # A failover could undo a claim that no replica has yet. Only writes wait for the replicas, so make one.
            await self._client.task.report(
                id_, instance_id=self._instance_id, epoch=epoch, progress=0, timeout_s=HEARTBEAT_TIMEOUT_S
            )
        if may_start():  # again, because the state may have changed during the call
            log.info("%s was claimed by a request whose reply got lost", id_)
            self._recovered.add(key)
            asyncio.get_running_loop().call_later(RECOVERED_S, self._recovered.discard, key)
            self._held_not_running.discard(key)
            self._jobs.start(job)
