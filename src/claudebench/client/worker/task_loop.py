"""Claims tasks, runs them and reports their outcome.

Under load, one request reports the finished tasks and claims the next ones. If the queue is empty, a claim waits on a
connection of its own. Once a second, a heartbeat keeps the tasks.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from claudebench.base.retry import ExponentialBackoff
from claudebench.client.worker.claiming import TaskClaims
from claudebench.client.worker.open_tasks import find_missing_agents, read_open_tasks
from claudebench.client.worker.outcome import log
from claudebench.client.worker.registration import WorkerProfile, WorkerRegistration
from claudebench.client.worker.reporting import REFUSALS, JobReporting
from claudebench.client.worker.running_jobs import RunningJobs
from claudebench.client.worker.stop_policy import StopPolicy
from claudebench.client.worker.watchdog import Watchdog
from claudebench.errors import (
    ClaudeBenchError,
    InvalidRequest,
    NotFound,
    ParseError,
    RateLimited,
    TimedOut,
    Unauthorized,
    Unavailable,
)

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Mapping, Sequence

    from claudebench.client.async_client import AsyncClient
    from claudebench.client.generated.types import TaskRetryPolicy
    from claudebench.client.worker.job import Job
    from claudebench.client.worker.outcome import Outcome

HEARTBEAT_S = 1.0
REPORT_S = 1.0
DEAD_AFTER_MS = 5_000
WAIT_MS = 25_000  # how long a claim waits for a task
WAIT_UNTIL_EMPTY_MS = 1_000  # the same with `until_empty`
REPORT_ROUNDS_MAX = 20  # in a second; a report has output of one kind, and an agent alternates between two


class TaskLoop:
    """A worker's main loop: claims tasks, runs `execute(job)` for each, and reports the outcome.

    The result of `execute` must be JSON and completes the task. `ReleaseTask` releases it, `FailTask` fails it for
    good, and any other exception is a failed attempt. When the result is no longer wanted, `execute` is cancelled, and
    `job.cancel_reason` has the reason.
    """

    def __init__(
        self,
        client: AsyncClient,
        instance_id: str,
        execute: Callable[[Job], Awaitable[Any]],
        *,
        concurrency: int = 1,
        roles: Sequence[str] = (),
        types: Sequence[str] = (),
        retry_policies: Mapping[str, TaskRetryPolicy] = {},
        from_members: Sequence[str] = (),
        agents: Sequence[str] = (),
        only_task: str = "",
        is_patient: bool = False,
        is_source_busy: Callable[[], bool] = lambda: False,
        stop_within_s: float = 30.0,
    ) -> None:
        """Create a loop that runs up to `concurrency` (1 to 1000) jobs at once.

        No other process may use `instance_id`: it would take over the tasks. `retry_policies` has the defaults for
        scheduled tasks, by type. `stop_within_s` is the grace period when the loop stops itself.

        With `is_patient`, a run with `until_empty` also waits for tasks that will probably be ready soon, and for as
        long as `is_source_busy` returns that something in this process may create one.
        """
        profile = WorkerProfile(
            instance_id=instance_id,
            capacity=concurrency,
            dead_after_ms=DEAD_AFTER_MS,
            roles=roles,
            types=types,
            retry_policies=retry_policies,
            from_members=from_members,
            agents=agents,
        )
        self.instance_id = instance_id
        self.watchdog = Watchdog(client, instance_id)
        self._client = client
        self._stopping = asyncio.Event()
        self._wake_main_loop = asyncio.Event()
        self._registration = WorkerRegistration(client, profile)
        self._reporting = JobReporting(client, instance_id)
        self._jobs = RunningJobs(execute, self._reporting, self._wake_main_loop.set, self._limit_abandoned)
        self._claims = TaskClaims(
            client, instance_id, self._jobs, self._stopping, concurrency=concurrency, only_task=only_task
        )
        self._stop_policy = StopPolicy(
            client, self._registration, self._claims, is_patient=is_patient, is_source_busy=is_source_busy
        )
        self._stop_within_s = stop_within_s
        self._throttle_limit = concurrency
        self._waiting_claim: asyncio.Task[None] | None = None  # the long poll for tasks, while one is open
        self._backoff = ExponentialBackoff(0.1, 5.0)
        self._last_error = ""  # why the last claim failed
        self._fatal_error: Unauthorized | RuntimeError | None = None  # why the loop has stopped itself

    @property
    def is_stopping(self) -> bool:
        """Whether `stop` was called."""
        return self._stopping.is_set()

    @property
    def concurrency(self) -> int:
        """How many jobs may run at once."""
        return self._claims.concurrency

    @property
    def running(self) -> int:
        """How many jobs run now."""
        return len(self._jobs.by_id)

    @property
    def is_idle(self) -> bool:
        """Whether no job runs, and the server has all outcomes."""
        return not self._jobs.by_id and not self._reporting.unsent

    def set_concurrency(self, concurrency: int) -> None:
        """Lower the concurrency, or raise it again up to the value of the constructor."""
        self._claims.set_concurrency(concurrency)
        self._wake_main_loop.set()

    def restrict_to(self, task_id: str) -> None:
        """Claim only this task, or with '' any task."""
        self._claims.restrict_to(task_id)

    def become_patient(self) -> None:
        """From now on, behave as with `is_patient`."""
        self._stop_policy.become_patient()

    def throttle(self, jobs_max: int | None, *, is_awaited: bool = True, skipped_agents: Sequence[str] = ()) -> None:
        """Claim only while fewer than `jobs_max` jobs run. 0 pauses the loop, and None removes the limit.

        A paused loop that runs with `until_empty` waits for the pause to end as long as a task is left. If `is_awaited`
        is false, it ends instead. It never waits for a task that names one of `skipped_agents`.
        """
        limit = self._registration.profile.capacity if jobs_max is None else jobs_max
        if limit < self._throttle_limit:
            self._cancel_waiting_claim()
        if limit != self._throttle_limit:
            self._stop_policy.start_over()
        if limit != self._throttle_limit or not limit:
            self._wake_main_loop.set()
        self._throttle_limit = limit
        self._stop_policy.set_pause(is_awaited=is_awaited, skipped_agents=skipped_agents)

    async def expects_task(self) -> bool:
        """Return whether this loop may soon get a task."""
        return await self._stop_policy.expects_task()

    async def count_unfinished(self) -> int:
        """Return the number of pending and running tasks for which this loop has the type and the roles."""
        return sum(self._registration.profile.can_do(task) for task in await read_open_tasks(self._client))

    async def find_missing_agents(self) -> dict[str, list[str]]:
        """Return the agents that pending tasks name and that no live worker has, each with its tasks' ids."""
        return await find_missing_agents(self._client, self._registration.profile)

    async def run(self, *, until_empty: bool = False) -> None:
        """Run tasks until `stop` was called and all jobs have ended.

        With `until_empty`, it also ends when no job runs and no task can be claimed. A patient loop first waits for the
        tasks that `expects_task` describes.

        Raises:
            ClaudeBenchError: the server refused the registration, or no longer accepts the token.
            RuntimeError: too many functions could not be interrupted.
        """
        await self.register()
        if self.is_stopping:
            return
        lending = self._claims.lend_slots(poll_s=HEARTBEAT_S)
        loops = self._send_heartbeats(), self._send_progress(), lending, self.watchdog.run()
        background = [*map(asyncio.create_task, loops)]
        try:
            await self._registration.warn_of_unserved_members()
            while True:
                is_idle = self.is_idle
                if is_idle and self.is_stopping:
                    break
                if is_idle and until_empty and await self._is_out_of_work():
                    break
                # Send the finished jobs' outcomes and claim tasks, or wait until a job ends or a task arrives.
                await self._exchange(WAIT_UNTIL_EMPTY_MS if until_empty else WAIT_MS)
        finally:
            self._reporting.log.summarise()
            for task in background:
                task.cancel()
            self._cancel_waiting_claim()
            self._jobs.cancel_all("stopped")
            await self._registration.end()
        if self._fatal_error:
            raise self._fatal_error

    async def run_one(self, claim: Callable[[str], dict[str, Any] | None]) -> None:
        """Register, and run only the task that `claim` then starts for its instance id, if it returns its JSON."""
        self.throttle(jobs_max=0, is_awaited=False)
        await self.register()
        if task_json := claim(self.instance_id):
            self._claims.start(task_json)
        await self.run(until_empty=True)

    async def _is_out_of_work(self) -> bool:
        is_paused = self._throttle_limit == 0
        is_out = await self._stop_policy.is_out_of_work(is_paused=is_paused, is_claiming=bool(self._waiting_claim))
        return is_out and self.is_idle  # a job may have started meanwhile

    def stop(self, within_s: float) -> None:
        """Claim no more tasks. Jobs that have not ended within this time are cancelled, and their tasks released.

        A function that does not end within 12 seconds after that is abandoned.
        """
        self._stopping.set()
        self._cancel_waiting_claim()
        self._wake_main_loop.set()
        self._jobs.stop(within_s)

    def _limit_abandoned(self, count: int) -> None:
        """Stop if more functions cannot be interrupted than there are slots. Only a restart frees their threads."""
        if count > self._registration.profile.capacity and not self.is_stopping:
            cause = f"{count} functions cannot be interrupted; the worker ends so that it can be restarted"
            self._fatal_error = RuntimeError(f"{cause}. Give their calls a timeout, or use process=True")
            log.error("%s", self._fatal_error)
            self.stop(self._stop_within_s)

    async def register(self) -> None:
        """Register this worker with the server. Retry while that is unavailable or busy, until the loop is stopped."""
        while not self.is_stopping:
            try:
                await self._registration.begin()
            except (RateLimited, TimedOut, Unavailable) as error:
                await self._back_off(error)
            else:
                return

    async def _exchange(self, wait_ms: int) -> None:
        """Send the outcomes and claim tasks. If there is nothing to send, wait until a job ends or a task arrives."""
        may_claim = not self.is_stopping and not self._waiting_claim
        jobs_max = min(self._claims.concurrency, self._throttle_limit) if may_claim else 0
        free_slots = jobs_max - len(self._jobs.by_id)
        if not self._reporting.unsent and (free_slots <= 0 or self._claims.is_queue_empty):
            if free_slots > 0:
                self._waiting_claim = asyncio.create_task(self._claim_waiting(free_slots, wait_ms))
                self._waiting_claim.add_done_callback(self._end_waiting_claim)  # also if it is cancelled unstarted
            await self._wake_main_loop.wait()
            self._wake_main_loop.clear()
            return
        outcomes = self._reporting.next_outcomes()
        try:
            while await self._reporting.send_reports([outcome.job for outcome in outcomes]):
                pass  # first, because the server refuses reports about a task that has ended
            await self._send_outcomes(outcomes, free_slots)
        except (InvalidRequest, ParseError) as error:
            self._reporting.halve_batch(outcomes, error)
        except ClaudeBenchError as error:
            await self._handle_error(error)

    async def _send_outcomes(self, outcomes: list[Outcome], free_slots: int) -> None:
        """Send outcomes, and a claim for the free slots, in one request. Raise any error that is worth a retry."""
        claim = self._claims.prepare_claim(free_slots) if free_slots > 0 else None
        was_idle = not self._jobs.by_id and len(outcomes) == len(self._reporting.unsent)
        replies = await self._reporting.send_outcomes(outcomes, (claim.method, claim.params) if claim else None)
        if claim:
            if isinstance(replies[-1], ClaudeBenchError):
                raise replies[-1]
            self._last_error = ""
            self._claims.accept(claim, replies[-1], free_slots, was_idle=was_idle)
        for reply in replies:
            if isinstance(reply, ClaudeBenchError) and not isinstance(reply, REFUSALS):
                raise reply
        self._backoff.reset()

    async def _claim_waiting(self, free_slots: int, wait_ms: int) -> None:
        try:
            await self._claims.claim_waiting(free_slots, wait_ms, was_idle=self.is_idle)
            self._last_error = ""
            if self._claims.only_task:  # the server answers such a claim at once
                await asyncio.sleep(HEARTBEAT_S)
            if self._claims.is_drained:
                await self._registration.warn_of_unserved_members()
        except ClaudeBenchError as error:
            await self._handle_error(error)

    def _cancel_waiting_claim(self) -> None:
        if self._waiting_claim:
            self._waiting_claim.cancel()

    def _end_waiting_claim(self, _: asyncio.Task[None]) -> None:
        self._waiting_claim = None
        self._wake_main_loop.set()

    async def _handle_error(self, error: ClaudeBenchError) -> None:
        """Register again if the server does not know this instance. After other errors wait for a moment.

        In the first case, and after the token was revoked, the running jobs are cancelled: their tasks are no longer
        held.
        """
        if isinstance(self._fatal_error, Unauthorized):
            self._claims.lose_all()
            return
        if isinstance(error, NotFound):
            log.warning("the server no longer knows this worker; registering again")
            self._claims.lose_all()
            try:
                await self._registration.send()
            except ClaudeBenchError as refusal:
                error = refusal
            else:
                return
        await self._back_off(error)

    async def _back_off(self, error: ClaudeBenchError) -> None:
        """Log an error unless it repeats the last one, and back off. Stopping the loop ends the wait."""
        if str(error) != self._last_error:  # an outage or a halt can last for hours
            log.warning("%s; trying again", error)
        self._last_error = str(error)
        with suppress(TimeoutError):
            await asyncio.wait_for(self._stopping.wait(), self._backoff.next_s())

    async def _send_heartbeats(self) -> None:
        """Send a heartbeat every second. If the server refuses the token, cancel all jobs and stop the loop."""
        while True:
            try:
                await self._claims.send_heartbeat()
            except Unauthorized as error:  # another worker gets the tasks, so their programs must end here
                self._fatal_error = error
                self._claims.lose_all()
                self.stop(within_s=0)
                return
            except ClaudeBenchError as error:
                log.debug("heartbeat: %s", error)
            await asyncio.sleep(HEARTBEAT_S)

    async def _send_progress(self) -> None:
        """Once a second, send the running jobs' progress and output, and log the summary of quick completions."""
        while True:
            await asyncio.sleep(REPORT_S)
            self._reporting.log.summarise()
            with suppress(ClaudeBenchError):  # they are sent later
                for _ in range(REPORT_ROUNDS_MAX):
                    if not await self._reporting.send_reports([running.job for running in self._jobs.by_id.values()]):
                        break
