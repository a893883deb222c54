"""Chooses the program for a run, and pauses a program that cannot work, so that no task is blamed for it.

Each program has a circuit breaker. An agent's failure opens it if no task is the cause, such as an outage or a usage
limit. So do five different tasks in a row that fail at once. When the pause is over, one run goes first, as a probe.
It closes the breaker as soon as its model answers. If it fails, the next pause is twice as long as the previous one.
A worker whose programs are all paused claims nothing.

A task can choose an agent and a model. Each model has its own circuit breaker, because it can have its own usage limit.
The server knows the paused choices, and keeps their tasks in the queue while other tasks run.

Pauses follow the wall clock, because the monotonic one stands still while a laptop sleeps.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from contextlib import asynccontextmanager, contextmanager, suppress
from dataclasses import dataclass
from time import localtime, strftime, time
from typing import TYPE_CHECKING, NamedTuple

from claudebench.base.agent_choice import is_same_agent, parse_agent, split_agent
from claudebench.base.retry import doubled_s
from claudebench.client.worker.job import Paused, to_utf8
from claudebench.client.worker.outcome import log
from claudebench.errors import ClaudeBenchError, join_names
from claudebench.work.programs.failure import OUTAGES, FailureKind
from claudebench.work.programs.program import last_line
from claudebench.work.progress import Emit, ProgressEvent, ProgressKind

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence

    from claudebench.client.async_client import AsyncClient
    from claudebench.client.worker.job import Job
    from claudebench.client.worker.task_loop import TaskLoop
    from claudebench.work.programs.program import Ending, Program

TICK_S = 0.25
PUBLISH_S = 1.0
REASON_MAX = 2_000  # characters
PAUSED_CHOICES_MAX = 100  # as many as `instance.set_pause` accepts
FAILURES_MAX = 5  # tasks in a row that fail at once pause the program
# A command of the user does not report whether it works, so these two durations stand in for a model's answer.
AT_ONCE_S = 10.0  # a failure within this time suggests a broken program rather than a hard task
PROBE_S = 60.0  # a probe that runs for this long has succeeded
FAILING_PAUSE_FIRST_S = 0.25
FAILING_PAUSE_MAX_S = 120.0
LIMIT_PAUSE_FIRST_S = 60.0  # after a usage limit whose reset time is unknown
LIMIT_PAUSE_MAX_S = 1800.0
OUTAGE_PAUSE_FIRST_S = 10.0
OUTAGE_PAUSE_MAX_S = 240.0
LOGIN_PAUSE_MAX_S = 60.0  # the user who has logged in again is waiting
AWAITED_OUTAGE_MAX_S = 12 * 3600.0  # `--until-empty` does not wait for a longer outage
OUTAGES_MAX = 5  # a task that has met this many separate outages may be their cause, so the user is asked
INTERRUPTED_TASKS_MAX = 1_000  # tasks whose outages are counted
SKIPPED_PROBES = 3  # the task of a failed probe can be delayed by this many pauses
AWAITED_PAUSE_MAX_S = 10.0  # `--until-empty` does not wait for a longer pause without a known end
# A reset time that lies further in the past or in the future counts as unknown.
RESET_PAST_MAX_S = 600.0
RESET_FUTURE_MAX_S = 8 * 86_400.0
RELEASE_DELAY_MIN_S = 30.0  # the least delay of a task that is released because its program keeps failing
DAY_S = 86_400
TRY_LATER = 75  # the exit code with which a program releases its task
_OUTAGE_REASONS = {
    FailureKind.UNREACHABLE: "{name} is paused until its vendor answers again: {error} · Tasks keep their attempts",
    FailureKind.LOGIN_REFUSED: "{name} is paused, because its login is refused: {error} · To log in, type: {login}",
    FailureKind.ALL_REFUSED: "{name} is paused, because even a test prompt fails: {error}",
    FailureKind.CANNOT_START: "{name} is paused, because it does not start: {error} · If it needs a login: {login}",
}


@dataclass(slots=True, eq=False)
class ProgramState:
    """The circuit breaker of one program.

    Args:
        is_on_demand: the worker was not started with this model, so only tasks that name it get it.
        runs: the number of runs in progress.
        failures: the number of tasks in a row that have failed at once.
        pauses: the number of pauses in a row, which determines the length of the next one.
        reason: why the program is paused; '' if it is not.
        until: the Unix time after which a paused program may run once, as a probe.
        delay_s: how long a task that is released during the pause stays unavailable.
        is_awaited: whether `--until-empty` waits for the end of the pause.
        probe_began: the Unix time at which the current probe began, or 0.
        outage: the kind of failure that has caused the current pause, if that is an outage.
        outage_began: the Unix time at which that outage began.
    """

    program: Program
    is_on_demand: bool = False
    runs: int = 0
    failures: int = 0
    pauses: int = 0
    reason: str = ""
    until: float = 0
    delay_s: float = 0
    is_awaited: bool = True
    probe_began: float = 0
    outage: FailureKind | None = None
    outage_began: float = 0

    @property
    def is_waiting(self) -> bool:
        """Whether the program is paused, and it is too early for a probe."""
        return bool(self.reason) and time() < self.until

    @property
    def is_usable(self) -> bool:
        """Whether a run can start now, possibly as a probe."""
        return not self.is_waiting and not self.probe_began


class PublishedPause(NamedTuple):
    """A worker's pause, as the fields of `instance.set_pause`."""

    reason: str = ""
    claims: bool = True
    agents: tuple[str, ...] = ()


class ProgramPool:
    """The programs of a worker."""

    def __init__(self, programs: Sequence[Program], client: AsyncClient, emit: Emit) -> None:
        self._states = {program: ProgramState(program) for program in programs}
        self._defaults = list(self._states.values())  # for tasks that choose no agent
        self._published: PublishedPause | None = PublishedPause()  # what the server has; None if unknown
        self._publishing = asyncio.Lock()
        self._client = client
        self._emit = emit
        self._task_loop: TaskLoop | None = None  # set by `control`
        self._has_ended = False  # whether `control` has ended
        self._queue_pause_reason = ""  # why no program may run, such as a used-up budget; '' if they may
        self._queue_pause_task: asyncio.Future[None] | None = None  # waits for the end of that pause
        self._on_resume: Callable[[], object] = lambda: None
        self._working_agents: set[str] = set()  # the agents for which some model has answered
        self._recoveries: Counter[str] = Counter()  # by agent: the pauses that an answer of its model has ended
        self._outages_by_task: dict[str, set[tuple[str, int]]] = {}  # each as an agent and its recoveries until then

    @property
    def reasons(self) -> list[str]:
        """A sentence for each pause in force."""
        reasons = [self._queue_pause_reason, *(state.reason for state in self._states.values())]
        return [reason for reason in reasons if reason]

    @property
    def expects_recovery(self) -> bool:
        """Whether all programs are paused, and one of them will probably continue."""
        is_paused = all(state.reason for state in self._defaults)
        return is_paused and any(state.is_awaited for state in self._defaults)

    @asynccontextmanager
    async def control(self, loop: TaskLoop) -> AsyncIterator[None]:
        """Limit the claims of a loop to what can run, and show the pauses on the server."""
        self._task_loop = loop
        self._update_claim_limit()
        clock = asyncio.create_task(self._follow_clock())
        publisher = asyncio.create_task(self._keep_published())
        try:
            yield
        finally:
            clock.cancel()
            publisher.cancel()
            self._has_ended = True
            if self._queue_pause_task:
                self._queue_pause_task.cancel()
                await asyncio.wait([self._queue_pause_task])  # `asyncio.run` hangs on a task that is starting a process

    @contextmanager
    def use(self, preferred: str = "", chosen: str = "") -> Iterator[Program]:
        """Yield a program for one run: the preferred one unless it is paused, or else the least busy one.

        `chosen` is the task's `AGENT[:MODEL]`, if it has one. No other agent or model replaces it.
        If the program's pause has just run out, this run is its probe, and no other run gets the program meanwhile.

        Raises:
            Paused: all suitable programs are paused, or the queue is.
        """
        if not self._defaults:  # a takeover lands work without any program
            raise Paused("it needs an agent")
        candidates = self._find_states(chosen) or [self._add_model(chosen)]
        usable = [state for state in candidates if state.is_usable]
        if self._queue_pause_reason or not usable:
            delay_s = 0 if self._queue_pause_reason else min(state.delay_s for state in candidates)
            if (delay_s or chosen) and self._task_loop:
                self._task_loop.become_patient()  # the worker has delayed the task, so it must not end without it
            reasons = [self._queue_pause_reason, *(state.reason for state in candidates)]
            raise Paused("; ".join(filter(None, reasons)), delay_s)
        matching = [state for state in usable if state.program.name == preferred]
        # Another model of the same agent can still resume the conversation.
        same_agent = [state for state in usable if is_same_agent(state.program.name, preferred)]
        state = min(matching or same_agent or usable, key=lambda candidate: candidate.runs)
        is_probe = bool(state.reason)
        if is_probe:
            state.probe_began = time()
        state.runs += 1
        try:
            yield state.program
        finally:
            state.runs -= 1
            if is_probe:
                state.probe_began = 0

    def _find_states(self, chosen: str) -> list[ProgramState]:
        """Return the programs that fit a task's choice. Without a model, those are the run's models of its agent."""
        if not chosen:
            return self._defaults
        choice = split_agent(chosen)
        if choice.model:
            return [state for state in self._states.values() if state.program.choice == choice]
        return [state for state in self._defaults if state.program.choice and state.program.choice.agent == chosen]

    def _add_model(self, chosen: str) -> ProgramState:
        """Add a program for a model that only a task has chosen."""
        choice = parse_agent(chosen)
        presets = self._find_states(choice.agent)
        if not presets:
            raise Paused(f"this worker does not have {choice.agent}")
        program = presets[0].program.with_model(choice.model)
        self._states[program] = ProgramState(program, is_on_demand=True)
        return self._states[program]

    def _list_choices(self, condition: Callable[[ProgramState], bool]) -> tuple[str, ...]:
        """Return the choices, with and without a model, whose programs all meet a condition."""
        choices = [program.choice for program in self._states if program.choice]
        names = {str(choice) for choice in choices} | {choice.agent for choice in choices}
        return tuple(name for name in sorted(names) if all(map(condition, self._find_states(name))))

    def is_probing(self, program: Program) -> bool:
        """Return whether a probe of a paused program is in progress."""
        return bool(self._states[program].probe_began)

    def record_answer(self, program: Program) -> None:
        """Record that a program's model has answered for the first time in a run. A probe has then succeeded."""
        self._working_agents.add(program.agent)
        state = self._states[program]
        if state.probe_began:
            self._recoveries[program.agent] += 1
            self._resume(state)

    def record(self, program: Program, job: Job, ending: Ending) -> bool:
        """Update a program's circuit breaker after a run. Return True if the run should not count against the task."""
        state = self._states[program]
        failure = ending.failure
        if failure and failure.kind is FailureKind.USAGE_LIMIT:
            self._pause_for_limit(state, failure.resets_at)
            return True
        if failure and failure.kind in OUTAGES:
            if not failure.has_passed:
                self._pause_for_outage(state, failure.kind, failure.describe(job.mask))
            return self._count_outage(program, job) < OUTAGES_MAX
        self._outages_by_task.pop(job.id, None)
        if failure and failure.kind is FailureKind.WRONG_MODEL:
            if state.is_on_demand:  # the task has named a wrong model
                return False
            self._pause_for_model(state, failure.describe(job.mask))
            return True
        if ending.failure_kind in {FailureKind.CONVERSATION_UNUSABLE, FailureKind.STALLED}:
            return False  # this shows neither that the program works, nor that it does not
        return self._record_exit(state, job, ending)

    def _count_outage(self, program: Program, job: Job) -> int:
        """Return how many separate outages a task has met. After `OUTAGES_MAX`, the count begins again."""
        outages = self._outages_by_task.pop(job.id, set())
        outages.add((program.agent, self._recoveries[program.agent]))
        if len(outages) < OUTAGES_MAX:
            self._outages_by_task[job.id] = outages
        if len(self._outages_by_task) > INTERRUPTED_TASKS_MAX:
            oldest = next(iter(self._outages_by_task))
            del self._outages_by_task[oldest]
        return len(outages)

    def _record_exit(self, state: ProgramState, job: Job, ending: Ending) -> bool:
        """Record a run that has succeeded, or whose failure has no known cause. Return as `record` does."""
        program = state.program
        has_worked = ending.activity.has_answered if program.reports_activity else ending.seconds >= AT_ONCE_S
        program_works = ending.code in {0, TRY_LATER} or has_worked or ending.report.outcome
        if program_works:
            state.failures = 0
            if not state.is_waiting:  # or else the run began before the pause
                self._resume(state)
            return False
        if state.reason:  # it was already paused, so the program is the likely cause
            self._pause_with_backoff(
                state, state.reason if state.is_waiting else _describe_failures(program, job, ending)
            )
            return True
        if job.attempt == 1:  # retries do not count: at the end of a queue, only the bad tasks are left
            state.failures += 1
        if state.failures >= FAILURES_MAX:
            self._pause_with_backoff(state, _describe_failures(program, job, ending))
        return False

    def pause(self, program: Program, reason: str) -> None:
        """Pause a program that cannot start or would not be guarded. It is tried again after a growing time."""
        self._pause_with_backoff(self._states[program], f"{program.name} is paused: {reason}")

    def pause_queue(
        self, reason: str, until: Callable[[], Awaitable[object]], on_resume: Callable[[], object] = lambda: None
    ) -> None:
        """Claim nothing until `until()` returns or the user ends the pause. Then call `on_resume`."""
        if self._has_ended:
            return
        if reason != self._queue_pause_reason:
            self._emit(ProgressEvent(ProgressKind.PAUSED, reason))
        self._queue_pause_reason = reason
        self._on_resume = on_resume
        if self._queue_pause_task:
            self._queue_pause_task.cancel()
        self._queue_pause_task = asyncio.create_task(self._wait_for_queue(until))
        self._update_claim_limit()

    async def _wait_for_queue(self, until: Callable[[], Awaitable[object]]) -> None:
        """Resume the paused queue once `until` returns. If it raises, the queue stays paused."""
        try:
            await until()
        except Exception:  # noqa: BLE001 - the user can still end the pause
            log.exception("the queue stays paused until: claudebench resume")
        else:
            self._resume_queue()

    def _resume_queue(self) -> None:
        """End the pause that `pause_queue` began, if there is one, and let the worker claim tasks again."""
        if self._queue_pause_task:
            self._queue_pause_task.cancel()
            self._queue_pause_reason = ""
            self._queue_pause_task = None
            self._on_resume()
            self._emit(ProgressEvent(ProgressKind.RESUMED, "the queue continues"))
            self._update_claim_limit()

    def _pause_for_limit(self, state: ProgramState, resets_at: float) -> None:
        """Pause a program until its usage limit resets. Without a plausible future reset time, use a backoff."""
        now = time()
        is_known = -RESET_PAST_MAX_S < resets_at - now < RESET_FUTURE_MAX_S
        is_in_future = is_known and resets_at > now
        extends_pause = is_in_future and resets_at > state.until
        if state.is_waiting and not extends_pause:
            return  # another run has reported the same limit
        if is_in_future:
            state.pauses = 0
            state.until = resets_at
        else:
            state.pauses += 1
            state.until = now + doubled_s(LIMIT_PAUSE_FIRST_S, LIMIT_PAUSE_MAX_S, state.pauses)
        state.delay_s = 0
        state.is_awaited = is_known
        end = strftime("%H:%M" if state.until < now + DAY_S else "%d %b %H:%M", localtime(state.until))
        self._set_paused(state, f"{state.program.name} has reached its usage limit, paused until {end}")

    def _pause_for_outage(self, state: ProgramState, kind: FailureKind, error: str) -> None:
        """Pause an agent that cannot reach its model, for twice as long as the last time."""
        if state.is_waiting:
            return  # another run has reported the same outage
        program = state.program
        is_unreachable = kind is FailureKind.UNREACHABLE
        has_probe_failed = state.outage is kind
        reason = state.reason  # the message can have a request's id, and a new reason would be printed again
        if not has_probe_failed:
            state.pauses = 0
            state.outage_began = time()
            reason = _OUTAGE_REASONS[kind].format(name=program.name, error=error, login=program.login_command)
        state.pauses += 1
        pause_max_s = OUTAGE_PAUSE_MAX_S if is_unreachable else LOGIN_PAUSE_MAX_S
        pause_s = doubled_s(OUTAGE_PAUSE_FIRST_S, pause_max_s, state.pauses)
        state.until = time() + pause_s
        # The task may be the cause. If a test prompt cannot show that, the next probes get other tasks.
        needs_other_task = kind is FailureKind.CANNOT_START or not program.reports_activity
        state.delay_s = SKIPPED_PROBES * pause_s if has_probe_failed and needs_other_task else 0
        # A login that has never worked is a mistake in the setup, such as a wrong key in CI. Waiting cannot help.
        can_recover = is_unreachable or program.agent in self._working_agents
        state.is_awaited = can_recover and time() < state.outage_began + AWAITED_OUTAGE_MAX_S
        self._set_paused(state, reason, outage=kind)

    def _pause_for_model(self, state: ProgramState, error: str) -> None:
        """Pause a program whose model is wrong. Every task would fail in the same way."""
        state.until = time() + LIMIT_PAUSE_MAX_S
        state.delay_s = 0
        state.is_awaited = False
        self._set_paused(state, f"{state.program.name} is paused; correct the model in --agent: {error}")

    def _pause_with_backoff(self, state: ProgramState, reason: str) -> None:
        """Pause a failing program, for twice as long as the last time. A pause that has not run out is unchanged."""
        if not state.is_waiting:
            state.pauses += 1
            pause_s = doubled_s(FAILING_PAUSE_FIRST_S, FAILING_PAUSE_MAX_S, state.pauses)
            state.until = time() + pause_s
            state.is_awaited = pause_s < AWAITED_PAUSE_MAX_S
            # The task may be at fault, so the next probes get other tasks.
            state.delay_s = RELEASE_DELAY_MIN_S + 4 * pause_s
            self._set_paused(state, reason)

    def _set_paused(self, state: ProgramState, reason: str, outage: FailureKind | None = None) -> None:
        """Mark a program as paused, report the reason if it is new, and adjust how many tasks the worker claims."""
        state.outage = outage
        if reason != state.reason:
            state.reason = reason
            message = reason
            if active := [other.program.name for other in self._defaults if not other.reason]:
                verb = "continues" if len(active) == 1 else "continue"
                message += f"; {join_names(active)} {verb}"
            self._emit(ProgressEvent(ProgressKind.PAUSED, message))
        self._update_claim_limit()

    def _resume(self, state: ProgramState) -> None:
        """End a program's pause, if it has one: reset its circuit breaker, report that, and allow claims again."""
        if state.reason:
            state.reason = ""
            state.outage = None
            state.failures = 0
            state.pauses = 0
            state.probe_began = 0
            self._emit(ProgressEvent(ProgressKind.RESUMED, f"{state.program.name} continues"))
            self._update_claim_limit()

    def _update_claim_limit(self) -> None:
        """Limit the loop's claims: none while the queue is paused, and only probes while all programs are paused."""
        if not self._task_loop:
            return
        skipped = self._list_choices(lambda state: state.is_waiting and not state.is_awaited)
        states = self._defaults
        if self._queue_pause_reason:
            self._task_loop.throttle(jobs_max=0, is_awaited=False, skipped_agents=skipped)
        elif all(state.reason for state in states):
            ready_for_probe = [state for state in states if not state.is_waiting]
            is_awaited = any(state.is_awaited for state in states)
            self._task_loop.throttle(len(ready_for_probe), is_awaited=is_awaited, skipped_agents=skipped)
        else:
            self._task_loop.throttle(jobs_max=None, skipped_agents=skipped)

    async def _follow_clock(self) -> None:
        """Periodically allow the probes that are due, and resume commands whose probe has run long enough."""
        while True:
            await asyncio.sleep(TICK_S)
            for state in list(self._states.values()):
                has_long_probe = state.probe_began and time() > state.probe_began + PROBE_S
                if has_long_probe and not state.program.reports_activity:
                    self._resume(state)
                if state.is_on_demand and not state.runs and time() > state.until + state.delay_s + PROBE_S:
                    del self._states[state.program]  # tasks can name any number of models
            self._update_claim_limit()

    async def _keep_published(self) -> None:
        while True:
            await asyncio.sleep(PUBLISH_S)
            await self.publish()

    async def publish(self) -> None:
        """Update the pauses on the server, and resume if the user has ended them there."""
        if self._task_loop:
            async with self._publishing:
                with suppress(ClaudeBenchError):  # the task loop reports an unreachable server
                    await self._exchange_pause(self._task_loop.instance_id)

    async def _exchange_pause(self, instance_id: str) -> None:
        pause = PublishedPause(
            reason=to_utf8("\n".join(self.reasons)[:REASON_MAX]),
            claims=not self._queue_pause_reason and not all(state.reason for state in self._defaults),
            agents=self._list_choices(lambda state: not state.is_usable)[:PAUSED_CHOICES_MAX],
        )
        if pause != self._published:
            self._published = None  # the call can take effect although it fails
            await self._client.instance.set_pause(
                instance_id, reason=pause.reason, claims=pause.claims, agents=pause.agents
            )
            self._published = pause
        elif pause.reason:
            reply = await self._client.system.heartbeat(instance_id)
            if not reply.paused:
                self._published = None
                if reply.alive:  # the server still knows this worker, so the user has ended the pause
                    self._resume_all()

    def _resume_all(self) -> None:
        self._resume_queue()
        for state in self._states.values():
            self._resume(state)


async def wait_forever() -> None:
    """Never return. Pass this to `pause_queue` for a pause that only the user can end."""
    await asyncio.Event().wait()


def _describe_failures(program: Program, job: Job, ending: Ending) -> str:
    line = last_line(job.mask(ending.answer or ending.output))[:200] or f"exit code {ending.code}"
    return f"{program.name} is paused, because it fails at once on task after task: {line}"
