"""Starts and cancels a worker's jobs. At most one attempt at a task has a slot."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from functools import partial
from math import inf
from time import monotonic
from typing import TYPE_CHECKING, Any

from claudebench.client.worker.job import ReleaseTask
from claudebench.client.worker.outcome import log
from claudebench.client.worker.threads import format_stack

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from claudebench.client.worker.job import CancelReason, Job, TaskKey
    from claudebench.client.worker.reporting import JobReporting

ABANDON_S = 12.0  # longer than the 10 s after which a process gets SIGKILL and the server releases a timed-out task
STUCK_DELAY_S = 15.0  # the release delay for a task whose previous attempt still runs here


@dataclass(slots=True, eq=False)
class RunningJob:
    """A job that has started, with the asyncio task that executes it.

    `timer` fires at the job's timeout or, once it is cancelled, when it is to be abandoned. `borrower` is the id of the
    task that last ran in this job's slot while the job waited for it.
    """

    job: Job
    execution: asyncio.Future[Any]
    began_s: float  # on the monotonic clock
    timer: asyncio.TimerHandle | None = None
    borrower: str = ""
    is_wait_logged: bool = False


class RunningJobs:
    """The jobs of a worker. `by_id` has those with a slot, and `reporting` gets their outcomes.

    `on_free_slot` is called when a job has left its slot. `on_abandoned` receives the number of cancelled functions
    that still run without a slot, whenever it grows.
    """

    def __init__(
        self,
        execute: Callable[[Job], Awaitable[Any]],
        reporting: JobReporting,
        on_free_slot: Callable[[], None],
        on_abandoned: Callable[[int], None],
    ) -> None:
        self.by_id: dict[str, RunningJob] = {}
        self._execute = execute
        self._reporting = reporting
        self._on_free_slot = on_free_slot
        self._on_abandoned = on_abandoned
        self._next_attempts: dict[str, Job] = {}  # claimed while the previous attempt had not ended here
        self._abandoned: dict[str, RunningJob] = {}
        self._stopped_at = inf

    def list_known(self) -> set[TaskKey]:
        """Return the tasks that are running, have an unsent outcome, or wait for their previous attempt to end."""
        running = {running.job.key for running in self.by_id.values()}
        waiting = {job.key for job in self._next_attempts.values()}
        return running | self._reporting.unsent.keys() | waiting

    def start(self, job: Job) -> None:
        """Start a job. If its task's previous attempt still has a slot, start it after that one.

        If an abandoned attempt at the task still runs in this process, the new job only releases the task.
        """
        task = job.task
        if task.id in self.by_id:
            self._next_attempts[task.id] = job
            return
        execute = _release_stuck if task.id in self._abandoned else self._execute
        running = RunningJob(job, asyncio.ensure_future(execute(job)), monotonic())
        if task.timeout_ms:
            timeout_s = task.timeout_ms / 1000
            running.timer = asyncio.get_running_loop().call_later(timeout_s, self.cancel, running, "timeout")
        self.by_id[task.id] = running
        running.execution.add_done_callback(partial(self._end, running))

    def _end(self, running: RunningJob, execution: asyncio.Future[Any]) -> None:
        """Queue a finished job's outcome for sending, and free its slot."""
        id_ = running.job.task.id
        if running.timer:
            running.timer.cancel()
        # Only jobs that were running at the stop can have failed because of its signal. Releasing a later one would
        # loop, because the function that waits for it would start it again.
        ran_during_stop = running.began_s <= self._stopped_at < inf
        is_abandoned = self.by_id.get(id_) is not running
        duration_s = monotonic() - running.began_s
        self._reporting.add(running.job, execution, duration_s, is_stopping=ran_during_stop, is_abandoned=is_abandoned)
        if is_abandoned:
            self._abandoned.pop(id_, None)
            return
        del self.by_id[id_]
        self._pass_slot_on(id_)

    def _pass_slot_on(self, id_: str) -> None:
        if next_attempt := self._next_attempts.pop(id_, None):
            self.start(next_attempt)
        self._on_free_slot()

    def stop(self, within_s: float) -> None:
        """Cancel the jobs that have not ended within this time, and abandon them 12 seconds after that."""
        self._stopped_at = monotonic()
        event_loop = asyncio.get_running_loop()
        event_loop.call_later(within_s, self.cancel_all, "stopped")
        event_loop.call_later(within_s + ABANDON_S, self._abandon_all)

    def cancel(self, running: RunningJob, reason: CancelReason) -> None:
        """Cancel a job once, and abandon it later if it does not end."""
        if not running.job.cancel_reason:
            running.job.mark_cancelled(reason)
            running.execution.cancel()
            if running.timer:
                running.timer.cancel()
            running.timer = asyncio.get_running_loop().call_later(ABANDON_S, self._abandon, running)

    def cancel_all(self, reason: CancelReason) -> None:
        """Cancel each job that has a slot."""
        for running in self.by_id.values():
            self.cancel(running, reason)

    def lose_all(self) -> None:
        """Give up all tasks without reporting them."""
        self._next_attempts.clear()
        self._reporting.discard_unsent()
        self.cancel_all("lost")

    def _abandon_all(self) -> None:
        """Stop waiting for functions that cannot be interrupted, and for the server. Unregistering frees the tasks."""
        self._next_attempts.clear()
        for running in list(self.by_id.values()):
            self._abandon(running)
        for id_, _ in self._reporting.unsent:
            log.warning("%s did not end in time; its task is released", id_)
        self._reporting.discard_unsent()
        self._on_free_slot()

    def _abandon(self, running: RunningJob) -> None:
        """Free the slot of a cancelled function that is still running."""
        id_ = running.job.id
        if self.by_id.get(id_) is not running:
            return
        if self._stopped_at < inf:  # the user wants to leave, and no slot is needed any more
            log.warning("%s has not stopped yet; its task is released", id_)
        else:
            stack = format_stack(running.execution)
            log.warning("%s cannot be interrupted and loses its slot; it is at:\n%s", id_, stack)
        self._abandoned[id_] = self.by_id.pop(id_)
        self._on_abandoned(len(self._abandoned))
        self._pass_slot_on(id_)


async def _release_stuck(job: Job) -> None:
    log.warning("%s is left to other workers, because its former attempt still runs here", job.id)
    raise ReleaseTask(STUCK_DELAY_S)
