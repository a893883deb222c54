"""Claims tasks, runs them and reports their outcome.

Under load, one request reports the finished tasks and claims the next ones. If the queue is empty, a claim waits on a
connection of its own. Once a second, a heartbeat keeps the tasks and returns which of them this instance holds:

- A running task that is not in the reply was cancelled or belongs to another worker: its function is cancelled.
- A task that is held but does not run was in a reply that got lost: it is started.

An outcome is sent until the server accepts or refuses it. It carries the task's epoch, a number that increases
whenever the task's holder changes, so a late or repeated outcome is harmless.
"""

from __future__ import annotations

import asyncio
import secrets
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from itertools import compress
from time import monotonic
from typing import TYPE_CHECKING, Any

from claudebench.base.retry import ExponentialBackoff
from claudebench.client.worker.job import Job, ReleaseTask
from claudebench.client.worker.open_tasks import (
    can_do,
    expects_task,
    find_missing_agents,
    find_unserved_members,
    read_open_tasks,
)
from claudebench.client.worker.outcome import OutcomeLog, failed, find_outcome, log
from claudebench.client.worker.threads import format_stack
from claudebench.client.worker.watchdog import Watchdog
from claudebench.errors import (
    ClaudeBenchError,
    Conflict,
    InvalidParams,
    InvalidRequest,
    LimitReached,
    NotFound,
    ParseError,
    RateLimited,
    Stale,
    TimedOut,
    Unauthorized,
    Unavailable,
    UnknownCommand,
)

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence

    from claudebench.client.async_client import AsyncClient
    from claudebench.client.calls import BatchCall
    from claudebench.client.worker.job import CancelReason
    from claudebench.client.worker.outcome import Outcome

HEARTBEAT_S = 1.0
HEARTBEAT_TIMEOUT_S = 1.5
REPORT_S = 1.0
DEAD_AFTER_MS = 5_000
ABANDON_S = 12.0  # longer than the 10 s after which a process gets SIGKILL and the server releases a timed-out task
STUCK_DELAY_S = 15.0  # the release delay for a task whose previous attempt still runs here
LOG_WAIT_AFTER_S = 60.0
REQUEST_TIMEOUT_S = 10.0
WAIT_MS = 25_000  # how long a claim waits for a task
WAIT_UNTIL_EMPTY_MS = 1_000  # the same with `until_empty`
PAUSED_CHECK_S = 10.0  # how often a paused worker checks whether a task is left
RECOVERED_S = 60.0  # how long a recovered task is remembered; longer than any claim takes
CLAIMS_MAX = 100  # tasks in a claim
OUTCOMES_MAX = 100  # in a request
OUTCOME_BYTES_MAX = 524_288  # in a request
REPORT_ROUNDS_MAX = 20  # in a second; a report has output of one kind, and an agent alternates between two
REPORTS_MAX = 8  # in a request, each of up to 64 KiB
REFUSALS = (Conflict, InvalidParams, NotFound, Stale, UnknownCommand)
"""Errors that a repeated request would have again."""
REPORT_REFUSALS = (*REFUSALS, LimitReached)

TaskKey = tuple[str, int]
"""Id and epoch of a task, which differ between its attempts."""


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
        retry_policies: Mapping[str, Mapping[str, int]] = {},
        from_members: Sequence[str] = (),
        agents: Sequence[str] = (),
    ) -> None:
        """Create a loop that runs up to `concurrency` (1 to 1000) jobs at once.

        No other process may use `instance_id`: it would take over the tasks. `retry_policies` has the
        defaults for scheduled tasks, by type.
        """
        self._client = client
        self._instance_params = {"instanceId": instance_id}
        self._execute = execute
        self._concurrency = concurrency
        self._throttle_limit = concurrency  # a second limit, set by `throttle`
        self._waits_out_pause = True  # with `until_empty`: whether a paused loop waits instead of ending
        self._next_check_s = 0.0  # when `_is_out_of_work` may query the server again
        self.is_patient = False  # with `until_empty`: also wait for tasks that will probably be ready soon
        self.skipped_agents: Sequence[str] = ()  # with `until_empty`: do not wait for tasks that name one of these
        self.is_source_busy: Callable[[], bool] = lambda: False  # whether something here may soon create tasks
        self.only_task = ""  # while this is a task's id, no other task is claimed
        self.stop_within_s = 30.0  # the grace period when the loop stops itself
        self._registration: dict[str, Any] = {
            "roles": list(roles),
            "capacity": concurrency,
            "deadAfterMs": DEAD_AFTER_MS,
            "bootId": secrets.token_hex(16),
            **self._instance_params,
        }
        if types:
            self._registration["types"] = list(types)
        if retry_policies:
            self._registration["retryPolicies"] = retry_policies
        if agents:
            self._registration["agents"] = list(agents)
        if from_members:
            self._registration["fromMembers"] = list(from_members)
        self._is_shared = False  # the server has members
        self._reported_members: set[str] = set()  # members whose waiting tasks were already warned about
        self.watchdog = Watchdog(client, instance_id)
        self._jobs: dict[str, RunningJob] = {}  # the jobs that have a slot, by task id
        self._next_attempts: dict[str, dict[str, Any]] = {}  # claimed while the previous attempt had not ended here
        self._abandoned_jobs: dict[str, RunningJob] = {}  # cancelled and without a slot, but still running
        self._waits_changed = asyncio.Event()  # set when a job starts or stops waiting for another task's result
        self._on_wait: Callable[[], object] = self._waits_changed.set
        self._unsent_outcomes: dict[TaskKey, Outcome] = {}
        self._outcomes_max = OUTCOMES_MAX  # in the next request; lower after the server has refused one
        self._log = OutcomeLog()
        self._held_not_running: set[TaskKey] = set()  # held according to the last heartbeat
        self._recovered: set[TaskKey] = set()  # started by a heartbeat; the reply of their claim may still arrive
        self._waiting_claim: asyncio.Task[None] | None = None  # the long poll for tasks, while one is open
        self._queue_is_empty = False  # the last claim got fewer tasks than it requested, so use a long poll
        self._is_drained = False  # a claim found no task after the last job had ended
        self._wake_main_loop = asyncio.Event()
        self._reporting = asyncio.Lock()
        self._backoff = ExponentialBackoff(0.1, 5.0)
        self._last_error = ""  # why the last claim failed
        self._stopping = asyncio.Event()
        self._stopped_at = float("inf")
        # The errors for which the loop has stopped itself. `run` raises them at its end.
        self._revocation: Unauthorized | None = None
        self._failure: RuntimeError | None = None

    @property
    def instance_id(self) -> str:
        """The id under which the loop is registered."""
        return self._instance_params["instanceId"]

    @property
    def is_stopping(self) -> bool:
        """Whether `stop` was called."""
        return self._stopping.is_set()

    @property
    def concurrency(self) -> int:
        """How many jobs may run at once. It can be lowered, and raised again up to the value of the constructor."""
        return self._concurrency

    @concurrency.setter
    def concurrency(self, value: int) -> None:
        self._concurrency = value
        self._wake_main_loop.set()

    @property
    def running(self) -> int:
        """How many jobs run now."""
        return len(self._jobs)

    @property
    def is_idle(self) -> bool:
        """Whether no job runs, and the server has all outcomes."""
        return not self._jobs and not self._unsent_outcomes

    async def expects_task(self) -> bool:
        """Return whether this loop may soon get a task."""
        if self.is_source_busy():
            return True
        return await expects_task(self._client, self._registration, self.skipped_agents, self.only_task)

    def throttle(self, jobs_max: int | None, *, is_awaited: bool = True) -> None:
        """Claim only while fewer than `jobs_max` jobs run. 0 pauses the loop, and None removes the limit.

        A paused loop that runs with `until_empty` waits for the pause to end as long as a task is left. If `is_awaited`
        is false, it ends instead.
        """
        limit = self._registration["capacity"] if jobs_max is None else jobs_max
        if limit < self._throttle_limit:
            self._cancel_waiting_claim()
        if limit != self._throttle_limit:
            self._is_drained = False
            self._next_check_s = 0.0
        if limit != self._throttle_limit or not limit:
            self._wake_main_loop.set()
        self._throttle_limit = limit
        self._waits_out_pause = is_awaited

    async def count_unfinished(self) -> int:
        """Return the number of pending and running tasks for which this loop has the type and the roles."""
        return sum(can_do(self._registration, task) for task in await read_open_tasks(self._client))

    async def find_missing_agents(self) -> dict[str, list[str]]:
        """Return the agents that pending tasks name and that no live worker has, each with its tasks' ids."""
        return await find_missing_agents(self._client, self._registration)

    async def run(self, *, until_empty: bool = False) -> None:
        """Run tasks until `stop` was called and all jobs have ended.

        With `until_empty`, it also ends when no job runs and no task can be claimed. If `is_patient` is set, it
        first waits for the tasks that `expects_task` describes.

        Raises:
            ClaudeBenchError: the server refused the registration, or no longer accepts the token.
            RuntimeError: too many functions could not be interrupted.
        """
        await self._register()
        if self.is_stopping:
            return
        # Jobs call this, possibly from other threads, to tell `_lend_slots` that they are waiting for other tasks.
        self._on_wait = partial(asyncio.get_running_loop().call_soon_threadsafe, self._waits_changed.set)
        loops = self._send_heartbeats(), self._send_progress(), self._lend_slots(), self.watchdog.run()
        background = [*map(asyncio.create_task, loops)]
        try:
            if self._is_shared:
                await self._warn_of_unserved_members()
            while True:
                if self.is_idle and self.is_stopping:
                    break
                if self.is_idle and until_empty and await self._is_out_of_work():
                    break
                # Send the finished jobs' outcomes and claim tasks, or wait until a job ends or a task arrives.
                await self._exchange(WAIT_UNTIL_EMPTY_MS if until_empty else WAIT_MS)
        finally:
            self._log.summarise()
            for task in background:
                task.cancel()
            self._cancel_waiting_claim()
            self._cancel_all()
            with suppress(ClaudeBenchError):
                await self._client.call("instance.unregister", timeout_s=HEARTBEAT_TIMEOUT_S, **self._instance_params)
        if self._revocation:
            raise self._revocation
        if self._failure:
            raise self._failure

    async def run_one(self, claim: Callable[[], dict[str, Any] | None]) -> None:
        """Register, and run only the task that `claim` then starts for this instance, if it returns one."""
        self.throttle(jobs_max=0, is_awaited=False)
        await self._register()
        if task := claim():
            self._start(task)
        await self.run(until_empty=True)

    async def _is_out_of_work(self) -> bool:
        """Return whether an idle loop with `until_empty` should end.

        It ends after a claim has found no task, or when it is paused. If it is set to wait in that case, it ends only
        once no suitable task is expected.
        """
        is_paused = self._throttle_limit == 0
        if is_paused:
            if not self._waits_out_pause:
                return True
        elif not self._is_drained:
            return False
        elif not self.is_patient:
            return True

        # The loop is willing to wait, so check whether there is a task to wait for.
        if monotonic() < self._next_check_s or self._waiting_claim:
            return False
        self._next_check_s = monotonic() + PAUSED_CHECK_S if is_paused else 0.0
        try:
            is_task_expected = await self.expects_task()
        except (RateLimited, TimedOut, Unavailable):
            is_task_expected = True
        return not (is_task_expected or self._jobs or self._unsent_outcomes)  # a job may have started meanwhile

    def stop(self, within_s: float) -> None:
        """Claim no more tasks. Jobs that have not ended within this time are cancelled, and their tasks released.

        A function that does not end within 12 seconds after that is abandoned.
        """
        self._stopping.set()
        self._stopped_at = monotonic()
        self._cancel_waiting_claim()
        self._wake_main_loop.set()
        event_loop = asyncio.get_running_loop()
        event_loop.call_later(within_s, self._cancel_all)
        event_loop.call_later(within_s + ABANDON_S, self._abandon_all)

    def _cancel_waiting_claim(self) -> None:
        if self._waiting_claim:
            self._waiting_claim.cancel()

    def _cancel_all(self) -> None:
        for running in self._jobs.values():
            self._cancel(running, "stopped")

    def _abandon_all(self) -> None:
        """Stop waiting for functions that cannot be interrupted, and for the server. Unregistering frees the tasks."""
        self._next_attempts.clear()
        for running in list(self._jobs.values()):
            self._abandon(running)
        for id_, _ in self._unsent_outcomes:
            log.warning("%s did not end in time; its task is released", id_)
        self._unsent_outcomes.clear()
        self._wake_main_loop.set()

    def _cancel(self, running: RunningJob, reason: CancelReason) -> None:
        """Cancel a job once, and abandon it later if it does not end."""
        if not running.job.cancel_reason:
            running.job.cancel_reason = reason
            running.execution.cancel()
            if running.timer:
                running.timer.cancel()
            running.timer = asyncio.get_running_loop().call_later(ABANDON_S, self._abandon, running)

    def _abandon(self, running: RunningJob) -> None:
        """Free the slot of a cancelled function that is still running.

        Only a restart frees its thread, so the worker stops when it has more such functions than slots.
        """
        id_ = running.job.id
        if self._jobs.get(id_) is not running:
            return
        if self.is_stopping:  # the user wants to leave, and no slot is needed any more
            log.warning("%s has not stopped yet; its task is released", id_)
        else:
            stack = format_stack(running.execution)
            log.warning("%s cannot be interrupted and loses its slot; it is at:\n%s", id_, stack)
        self._abandoned_jobs[id_] = self._jobs.pop(id_)
        if len(self._abandoned_jobs) > self._registration["capacity"] and not self.is_stopping:
            count = len(self._abandoned_jobs)
            cause = f"{count} functions cannot be interrupted; the worker ends so that it can be restarted"
            self._failure = RuntimeError(f"{cause}. Give their calls a timeout, or use process=True")
            log.error("%s", self._failure)
            self.stop(self.stop_within_s)
        if task := self._next_attempts.pop(id_, None):
            self._start(task)
        self._wake_main_loop.set()

    async def _register(self) -> None:
        """Register this worker with the server. Retry while that is unavailable or busy, until the loop is stopped."""
        while not self.is_stopping:
            try:
                reply = await self._client.call("system.register", **self._registration)
            except (RateLimited, TimedOut, Unavailable) as error:
                await self._back_off(error)
            else:
                self._is_shared = "instanceId" in reply
                # A shared server qualifies the id with the member's name, and tasks use that form.
                self._registration["instanceId"] = reply.get("instanceId", self.instance_id)
                return

    async def _warn_of_unserved_members(self) -> None:
        """On a shared server, warn once about each member whose waiting tasks this worker could run with `--from`."""
        with suppress(ClaudeBenchError):
            members = await find_unserved_members(self._client, self._registration)
            for member in sorted(members - self._reported_members):
                log.warning("tasks of %s wait for their own worker; to run them here, pass --from %s", member, member)
                self._reported_members.add(member)

    async def _back_off(self, error: ClaudeBenchError) -> None:
        """Log an error unless it repeats the last one, and back off. Stopping the loop ends the wait."""
        if str(error) != self._last_error:  # an outage or a halt can last for hours
            log.warning("%s; trying again", error)
        self._last_error = str(error)
        with suppress(TimeoutError):
            await asyncio.wait_for(self._stopping.wait(), self._backoff.next_s())

    async def _exchange(self, wait_ms: int) -> None:
        """Send the outcomes and claim tasks. If there is nothing to send, wait until a job ends or a task arrives."""
        may_claim = not self.is_stopping and not self._waiting_claim
        jobs_max = min(self._concurrency, self._throttle_limit) if may_claim else 0
        free_slots = jobs_max - len(self._jobs)
        if not self._unsent_outcomes and (free_slots <= 0 or self._queue_is_empty):
            if free_slots > 0:
                self._waiting_claim = asyncio.create_task(self._claim_waiting(free_slots, wait_ms))
                self._waiting_claim.add_done_callback(self._end_waiting_claim)  # also if it is cancelled unstarted
            await self._wake_main_loop.wait()
            self._wake_main_loop.clear()
            return
        outcomes = self._next_outcomes()
        try:
            while await self._send_reports([outcome.job for outcome in outcomes]):
                pass  # first, because the server refuses reports about a task that has ended
            await self._send_outcomes(outcomes, free_slots)
        except (InvalidRequest, ParseError) as error:
            self._halve_batch(outcomes, error)
        except ClaudeBenchError as error:
            await self._handle_error(error)

    async def _send_outcomes(self, outcomes: list[Outcome], free_slots: int) -> None:
        """Send outcomes, and a claim for the free slots, in one request. Raise any error that is worth a retry."""
        calls: list[BatchCall] = [
            (outcome.method, outcome.params | self._instance_params, {"traceparent": outcome.job.traceparent})
            for outcome in outcomes
        ]
        if free_slots > 0:
            calls.append(("task.claim", self._claim_params(free_slots)))
        was_idle = not self._jobs and len(outcomes) == len(self._unsent_outcomes)
        replies = await self._client.batch(calls, timeout_s=REQUEST_TIMEOUT_S, has_keys=False)
        self._outcomes_max = min(2 * self._outcomes_max, OUTCOMES_MAX)  # grows back after `_halve_batch`
        for outcome, reply in zip(outcomes, replies, strict=False):
            if not isinstance(reply, ClaudeBenchError) or isinstance(reply, REFUSALS):
                self._settle(outcome, reply)
        if free_slots > 0:
            self._accept(replies[-1], free_slots, was_idle=was_idle)
        for reply in replies:
            if isinstance(reply, ClaudeBenchError) and not isinstance(reply, REFUSALS):
                raise reply
        self._backoff.reset()

    async def _claim_waiting(self, free_slots: int, wait_ms: int) -> None:
        """Claim with a long poll: the server holds the request until a task is ready or `wait_ms` has passed."""
        was_idle = not self._jobs and not self._unsent_outcomes
        try:
            reply = await self._client.call(
                "task.claim", idempotency_key="", waitMs=wait_ms, **self._claim_params(free_slots)
            )
            self._accept(reply, free_slots, was_idle=was_idle)
            if self.only_task:  # the server answers such a claim at once
                await asyncio.sleep(HEARTBEAT_S)
            if self._is_shared and self._is_drained:
                await self._warn_of_unserved_members()
        except ClaudeBenchError as error:
            await self._handle_error(error)

    def _end_waiting_claim(self, _: asyncio.Task[None]) -> None:
        self._waiting_claim = None
        self._wake_main_loop.set()

    async def _handle_error(self, error: ClaudeBenchError) -> None:
        """Register again if the server does not know this instance. After other errors wait for a moment.

        In the first case, and after the token was revoked, the running jobs are cancelled: their tasks are no longer
        held.
        """
        if self._revocation:
            self._lose_all()
            return
        if isinstance(error, NotFound):
            log.warning("the server no longer knows this worker; registering again")
            self._lose_all()
            try:
                await self._client.call("system.register", **self._registration)
            except ClaudeBenchError as refusal:
                error = refusal
            else:
                return
        await self._back_off(error)

    def _lose_all(self) -> None:
        """Give up all tasks without reporting them. A server with a new store may reuse their ids and epochs."""
        self._next_attempts.clear()
        self._unsent_outcomes.clear()
        self._recovered.clear()
        for running in self._jobs.values():
            self._cancel(running, "lost")

    def _claim_params(self, free_slots: int) -> dict[str, Any]:
        if self.only_task:
            return {"awaited": [self.only_task], **self._instance_params}
        return {"maxTasks": min(free_slots, CLAIMS_MAX), **self._instance_params}

    def _accept(self, reply: Any, free_slots: int, *, was_idle: bool) -> None:
        """Start the tasks in the reply of a claim, or raise its error.

        `was_idle` means that no job ran when the claim was sent.
        """
        if isinstance(reply, ClaudeBenchError):
            raise reply
        self._last_error = ""
        tasks = reply["tasks"]
        self._queue_is_empty = len(tasks) < min(free_slots, CLAIMS_MAX)
        self._is_drained = was_idle and not tasks and not reply.get("awaitsLeader")
        for task in tasks:
            if (task["id"], task["epoch"]) not in self._recovered:  # otherwise a heartbeat has already started it
                self._start(task)

    def _start(self, task: dict[str, Any]) -> None:
        """Start a job for a claimed task. If its previous attempt still has a slot, start it after that one.

        If an abandoned attempt at the task still runs in this process, the new job only releases the task.
        """
        job = Job(task, self._on_wait)
        id_ = task["id"]
        self._held_not_running.discard((id_, job.epoch))
        if id_ in self._jobs:
            self._next_attempts[id_] = task
            return
        execute = _release_stuck if id_ in self._abandoned_jobs else self._execute
        running = RunningJob(job, asyncio.ensure_future(execute(job)), monotonic())
        if timeout_ms := task.get("timeoutMs"):
            running.timer = asyncio.get_running_loop().call_later(timeout_ms / 1000, self._cancel, running, "timeout")
        self._jobs[id_] = running
        running.execution.add_done_callback(partial(self._end, running))

    def _end(self, running: RunningJob, execution: asyncio.Future[Any]) -> None:
        """Queue a finished job's outcome for sending, and free its slot."""
        job = running.job
        id_ = running.job.id
        if running.timer:
            running.timer.cancel()
        # Only jobs that were running at the stop can have failed because of its signal. Releasing a later one would
        # loop, because the function that waits for it would start it again.
        ran_during_stop = self.is_stopping and running.began_s <= self._stopped_at
        outcome = find_outcome(job, execution, is_stopping=ran_during_stop)
        self._log.add(job, outcome, monotonic() - running.began_s)
        if self._jobs.get(id_) is not running:  # it was abandoned
            self._abandoned_jobs.pop(id_, None)
            return
        del self._jobs[id_]
        if outcome:
            self._unsent_outcomes[id_, job.epoch] = outcome
        if task := self._next_attempts.pop(id_, None):
            self._start(task)
        self._wake_main_loop.set()

    def _next_outcomes(self) -> list[Outcome]:
        """Return the outcomes that fit into one request."""
        outcomes: list[Outcome] = []
        size = 0
        for outcome in self._unsent_outcomes.values():
            size += outcome.size
            if outcomes and (size > OUTCOME_BYTES_MAX or len(outcomes) >= self._outcomes_max):
                break
            outcomes.append(outcome)
        return outcomes

    def _settle(self, outcome: Outcome, reply: Any) -> None:
        """Forget an outcome that the server accepted or refused. Fail a task whose result is not valid."""
        job = outcome.job
        was_pending = self._unsent_outcomes.pop((job.id, job.epoch), None)
        if not was_pending or not isinstance(reply, ClaudeBenchError):
            return
        if isinstance(reply, Stale) and outcome.method == "task.release":  # it is released already, as by a takeover
            return
        log.warning("%s: the server refused the outcome: %s", job.id, reply)
        is_still_held = isinstance(reply, InvalidParams | LimitReached) or reply.data.get("reason") == "unlanded"
        if is_still_held and outcome.method != "task.fail":
            self._unsent_outcomes[job.id, job.epoch] = failed(job, f"the server does not accept the result: {reply}")

    def _halve_batch(self, outcomes: list[Outcome], error: ClaudeBenchError) -> None:
        """Send fewer outcomes at once if the server refused a request as a whole. Fail a task whose result it refuses.

        The server limits the number and the depth of the values in a request.
        """
        self._outcomes_max = max(len(outcomes) // 2, 1)
        if len(outcomes) == 1:
            job = outcomes[0].job
            self._unsent_outcomes[job.id, job.epoch] = failed(job, f"the server does not accept the result: {error}")

    async def _send_reports(self, jobs: Iterable[Job]) -> bool:
        """Send each job's progress and up to 64 KiB of its output. Return True if output was sent: more may be left.

        After a temporary error, the unsent reports are queued again and the error is raised.
        """
        async with self._reporting:  # a report that is still being sent must arrive before the outcome
            reports = []
            for job in jobs:
                report = job.take_report()
                if report:
                    reports.append((job, report))
            for start in range(0, len(reports), REPORTS_MAX):
                batch = reports[start : start + REPORTS_MAX]
                calls = [
                    ("task.report", {"id": job.id, "epoch": job.epoch, **self._instance_params, **report})
                    for job, report in batch
                ]
                try:
                    replies = await self._client.batch(calls, timeout_s=REQUEST_TIMEOUT_S, has_keys=False)
                except ClaudeBenchError as error:
                    replies = [error] * len(batch)
                needs_retry = [
                    isinstance(reply, ClaudeBenchError) and not isinstance(reply, REPORT_REFUSALS) for reply in replies
                ]
                if any(needs_retry):
                    unsent = [*compress(batch, needs_retry), *reports[start + REPORTS_MAX :]]
                    for job, report in unsent:
                        job.restore_report(report)
                    raise next(compress(replies, needs_retry))
            return any("output" in report for _, report in reports)

    async def _send_heartbeats(self) -> None:
        """Send a heartbeat every second, and match the jobs to the tasks that the server lists for this worker.

        If the server refuses the token, this cancels all jobs and stops the loop.
        """
        while True:
            known = self._known_tasks()
            try:
                reply = await self._client.call(
                    "system.heartbeat", timeout_s=HEARTBEAT_TIMEOUT_S, **self._instance_params
                )
                await self._reconcile({(task["id"], task["epoch"]) for task in reply["held"]}, known)
            except Unauthorized as error:  # another worker gets the tasks, so their programs must end here
                self._revocation = error
                self._lose_all()
                self.stop(within_s=0)
                return
            except ClaudeBenchError as error:
                log.debug("heartbeat: %s", error)
            await asyncio.sleep(HEARTBEAT_S)

    async def _send_progress(self) -> None:
        """Once a second, send the running jobs' progress and output, and log the summary of quick completions."""
        while True:
            await asyncio.sleep(REPORT_S)
            self._log.summarise()
            with suppress(ClaudeBenchError):  # they are sent later
                for _ in range(REPORT_ROUNDS_MAX):
                    if not await self._send_reports([running.job for running in self._jobs.values()]):
                        break

    async def _lend_slots(self) -> None:
        """Run awaited tasks in the slots of the functions that wait for them, when no other slot is free.

        Without this, a worker whose functions all wait for subtasks would deadlock.
        """
        while True:
            with suppress(TimeoutError):  # a task can also become ready later
                async with asyncio.timeout(HEARTBEAT_S):
                    await self._waits_changed.wait()
            self._waits_changed.clear()
            waiting = [running for running in self._jobs.values() if running.job.awaited and not running.job.cancelled]
            for running in waiting:
                if not running.is_wait_logged and monotonic() > running.began_s + LOG_WAIT_AFTER_S:
                    running.is_wait_logged = True  # tasks that wait for each other can be on different workers
                    log.info("%s still waits for the result of %s", running.job.id, ", ".join(running.job.awaited[:10]))
                is_full = len(self._jobs) >= self._concurrency or self.is_stopping
                is_slot_lent = running.borrower in self._jobs
                awaited = running.job.awaited[:CLAIMS_MAX]
                if not is_full or is_slot_lent or not awaited:
                    continue
                with suppress(ClaudeBenchError):
                    reply = await self._client.call("task.claim", awaited=awaited, **self._claim_params(1))
                    for task in reply["tasks"]:
                        running.borrower = task["id"]
                        if (task["id"], task["epoch"]) not in self._recovered:
                            self._start(task)

    def _known_tasks(self) -> set[TaskKey]:
        """Return the tasks that are running, have an unsent outcome, or wait for their previous attempt to end."""
        running = {(running.job.id, running.job.epoch) for running in self._jobs.values()}
        return (
            running | self._unsent_outcomes.keys() | {(id_, task["epoch"]) for id_, task in self._next_attempts.items()}
        )

    async def _reconcile(self, held: set[TaskKey], known: set[TaskKey]) -> None:
        """Cancel jobs whose task is no longer held, and start held tasks that do not run.

        `known` are the tasks at the time of the request, since later ones may be missing in the reply.
        """
        for running in list(self._jobs.values()):
            key = running.job.id, running.job.epoch
            if key in known and key not in held:
                self._cancel(running, "lost")
        not_running = held - known - self._known_tasks()
        # Wait until two heartbeats in a row report a task, because the claim's reply may still be on its way.
        for key in not_running & self._held_not_running:
            await self._recover(key)
        self._held_not_running = not_running

    async def _recover(self, key: TaskKey) -> None:
        """Start a task that was claimed by a request whose reply got lost."""
        id_, epoch = key
        task = await self._client.call("task.get", timeout_s=HEARTBEAT_TIMEOUT_S, id=id_)
        is_held = task["status"] == "in_progress" and task["epoch"] == epoch

        def may_start() -> bool:
            """Return whether the task is still ours and unstarted, and a slot is free. Waiting jobs use no slot."""
            working = sum(not running.job.awaited for running in self._jobs.values())
            return is_held and key in self._held_not_running and working < self._concurrency and not self.is_stopping

        if may_start():
            # A failover could undo a claim that no replica has yet. Only writes wait for the replicas, so make one.
            report: dict[str, Any] = {"id": id_, "epoch": epoch, "progress": 0, **self._instance_params}
            await self._client.call("task.report", timeout_s=HEARTBEAT_TIMEOUT_S, **report)
        if may_start():  # again, because the state may have changed during the call
            log.info("%s was claimed by a request whose reply got lost", id_)
            self._recovered.add(key)
            asyncio.get_running_loop().call_later(RECOVERED_S, self._recovered.discard, key)
            self._start(task)


async def _release_stuck(job: Job) -> None:
    log.warning("%s is left to other workers, because its former attempt still runs here", job.id)
    raise ReleaseTask(STUCK_DELAY_S)
