"""Makes the strategy that runs in this process match the desired state in the store.

Three loops: one polls the desired state and reports the status of this participant, one watches the lease, and
one starts, drains and stops strategies.

The desired state is valid as long as this process's lease lasts, by the process's own clock. If the store is
unavailable for longer than the lease, the strategy stops, because the other participants may have switched meanwhile. A
strategy that fails is started again with exponential backoff; during a switchover, its failure rolls the switchover
back. No strategy starts before the previous one has stopped.

A component, such as event delivery, has interchangeable implementations: its strategies. A switchover replaces one
with another. Participants are the processes that run the component. The epoch is a counter that switchovers increase,
so that the store can reject a participant that missed one.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from dataclasses import dataclass
from time import monotonic
from typing import TYPE_CHECKING

from claudebench.base.retry import ExponentialBackoff
from claudebench.core.patterns.state import ERROR_MAX, ParticipantState, ParticipantStatus, SwitchoverPhase
from claudebench.core.telemetry.throttled_log import ThrottledLog
from claudebench.errors import ClaudeBenchError

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Coroutine, Mapping

    from claudebench.core.patterns.state import ComponentStore, DesiredState, Strategy

RETRY_FIRST_S = 0.2
RETRY_MAX_S = 5.0
STOP_AGAIN_S = 0.1
CANCEL_WITHIN_S = 1.0
_log_failed = ThrottledLog.to_log("error")
_log_undrained = ThrottledLog.to_log("error")
_log_unstopped = ThrottledLog.to_log("error")
_log_unreadable = ThrottledLog.to_log("warning")
_log_not_resumed = ThrottledLog.to_log("warning")


@dataclass(frozen=True, slots=True)
class ReconcilerTiming:
    """The length of the lease, the polling intervals, and the time limits of a strategy's methods."""

    lease_ms: int = 5_000
    switching_poll_s: float = 0.25
    steady_poll_s: float = 1.0
    drain_s: float = 20.0
    verify_s: float = 10.0
    stop_s: float = 5.0


@dataclass(slots=True)
class RunningStrategy:
    """A strategy that this process has created for an epoch and has not stopped yet.

    `is_ready` is True between a successful `verify` and the first attempt to stop the strategy.
    """

    name: str
    epoch: int
    strategy: Strategy
    is_ready: bool = False


class DesiredStateChanged(Exception):
    """The desired state changed during an operation, which is therefore obsolete."""


class Reconciler:
    """Runs the desired strategy of one component of one workspace in this process.

    `make` creates each strategy for an epoch. `on_ready` is called with True when the last one is ready, and with False
    before it drains or stops. `resume_switchover` takes over a switchover without a coordinator. `mask` removes secrets
    from error messages.
    """

    def __init__(
        self,
        components: ComponentStore,
        workspace: str,
        component: str,
        process: str,
        make: Mapping[str, Callable[[int], Strategy]],
        *,
        on_ready: Callable[[bool], object] = bool,
        resume_switchover: Callable[[str, str], Awaitable[object]] | None = None,
        mask: Callable[[str], str] = str,
        timing: ReconcilerTiming | None = None,
    ) -> None:
        self.desired: DesiredState | None = None
        self.status = ParticipantStatus()
        self._components = components
        self._workspace = workspace
        self._component = component
        self._process = process
        self._make = make
        self._on_ready = on_ready
        self._resume_switchover = resume_switchover
        self._mask = mask
        self._timing = timing or ReconcilerTiming()
        self._lease_until_s = float("-inf")
        self._running: RunningStrategy | None = None
        self._resuming: asyncio.Task[None] | None = None
        self._stopping: asyncio.Task[None] | None = None
        self._woken = asyncio.Event()  # makes `_poll` call the store now
        self._changed = asyncio.Event()  # the desired state or the lease's validity has changed
        self._renewed = asyncio.Event()  # the lease was renewed

    @property
    def strategy(self) -> str:
        """The name of the strategy that is ready, or ''."""
        return self._running.name if self._running and self._running.is_ready else ""

    @property
    def is_lease_valid(self) -> bool:
        """Whether this process is a participant by its own clock."""
        return monotonic() < self._lease_until_s

    def wake(self) -> None:
        """Poll the desired state now."""
        self._woken.set()

    async def run(self) -> None:
        """Reconcile until cancelled, then stop the strategy and leave.

        If the strategy does not stop, this process stays a participant until its lease expires.
        """
        try:
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(self._poll(), name=f"poll {self._component}")
                tasks.create_task(self._watch_lease(), name=f"lease of {self._component}")
                tasks.create_task(self._reconcile_loop(), name=f"reconcile {self._component}")
        finally:
            if self._resuming:
                self._resuming.cancel()
                await asyncio.wait((self._resuming,))
            if await self._try_to_stop():
                with suppress(ClaudeBenchError):
                    await self._components.leave(self._workspace, self._component, self._process)

    async def _poll(self) -> None:
        """Report this participant's status and read the desired state, at each polling interval and after `wake`."""
        while True:
            self._woken.clear()
            try:
                await self._sync()
            except ClaudeBenchError as error:
                _log_unreadable(
                    "the desired state of a component cannot be read", component=self._component, error=str(error)
                )
            with suppress(TimeoutError):
                async with asyncio.timeout(self._poll_delay_s()):
                    await self._woken.wait()

    def _poll_delay_s(self) -> float:
        is_steady = self._is_steady and self.is_lease_valid
        delay_s = self._timing.steady_poll_s if is_steady else self._timing.switching_poll_s
        return min(delay_s, self._timing.lease_ms / 3000)  # at least three renewals per lease

    @property
    def _is_steady(self) -> bool:
        return self.desired is not None and self.desired.phase is SwitchoverPhase.STEADY

    async def _sync(self) -> None:
        """Renew the lease and read the desired state. During a switchover, offer to take over as coordinator."""
        # Our lease counts from before the request, so that it never outlasts the one in the store.
        requested_s = monotonic()
        lease_ms = self._timing.lease_ms
        desired = await self._components.follow(self._workspace, self._component, self._process, lease_ms, self.status)
        previous = self.desired
        was_valid = self.is_lease_valid
        self.desired = desired
        self._lease_until_s = requested_s + lease_ms / 1000
        self._renewed.set()
        has_changed = previous is None or (previous.epoch, previous.phase) != (desired.epoch, desired.phase)
        if has_changed or not was_valid:
            self._changed.set()
        is_resuming = self._resuming is not None and not self._resuming.done()
        if not self._is_steady and self._resume_switchover and not is_resuming:
            self._resuming = asyncio.create_task(
                self._try_to_resume(self._resume_switchover), name=f"lead {self._component}"
            )

    async def _try_to_resume(self, resume: Callable[[str, str], Awaitable[object]]) -> None:
        """Call `resume` with the workspace and component to finish an abandoned switchover. Log a failure."""
        try:
            await resume(self._workspace, self._component)
        except ClaudeBenchError as error:
            _log_not_resumed("this process could not resume a switchover", component=self._component, error=str(error))

    async def _watch_lease(self) -> None:
        """Trigger a reconciliation when this process's lease expires."""
        while True:
            left_s = self._lease_until_s - monotonic()
            if left_s > 0:
                await asyncio.sleep(left_s)
                continue
            self._renewed.clear()
            self._changed.set()
            await self._renewed.wait()

    async def _reconcile_loop(self) -> None:
        """Reconcile after each change. Outside a switchover, also retry a failed strategy with backoff."""
        backoff = ExponentialBackoff(RETRY_FIRST_S, RETRY_MAX_S)
        while True:
            self._changed.clear()
            with suppress(DesiredStateChanged):
                await self._reconcile()
            is_failed = self.status.state is ParticipantState.FAILED
            if not is_failed:
                backoff.reset()
            retry_s = backoff.next_s() if is_failed and self._is_steady else None
            with suppress(TimeoutError):
                async with asyncio.timeout(retry_s):
                    await self._changed.wait()

    async def _reconcile(self) -> None:
        """Drain, stop or start the strategy, so that it matches the desired state."""
        desired = self.desired if self.is_lease_valid else None
        if desired is None:
            await self._stop()
            self._report_status(ParticipantStatus(self.status.epoch))
        elif not desired.should_run:
            if desired.phase is SwitchoverPhase.DRAINING:
                await self._drain()
            await self._stop()
            self._report_status(ParticipantStatus(desired.epoch))
        elif not (self._running and self._running.is_ready and self._running.epoch == desired.epoch):
            await self._stop()
            await self._start(desired)

    def _report_status(self, status: ParticipantStatus) -> None:
        """Set this participant's status. If it has changed, wake the polling loop, which sends it to the store."""
        if self.status != status:
            self.status = status
            self.wake()

    async def _start(self, desired: DesiredState) -> None:
        """Create, start and verify the desired strategy, and report whether it runs or has failed."""
        self._report_status(ParticipantStatus(desired.epoch))
        try:
            running = self._running = self._make_strategy(desired)
            await self._run_unless_changed(self._timing.verify_s, self._start_and_verify(running.strategy))
        except DesiredStateChanged:
            raise
        except Exception as error:  # noqa: BLE001 - any error means that the strategy does not work here
            _log_failed(
                "a strategy failed to start", component=self._component, strategy=desired.strategy, exc_info=error
            )
            await self._stop()
            message = self._mask(f"{type(error).__name__}: {error}")[:ERROR_MAX]
            message = message.encode(errors="replace").decode()  # make it valid as UTF-8
            self._report_status(ParticipantStatus(desired.epoch, ParticipantState.FAILED, message))
        else:
            running.is_ready = True
            self._on_ready(True)
            self._report_status(ParticipantStatus(desired.epoch, ParticipantState.RUNNING))

    async def _start_and_verify(self, strategy: Strategy) -> None:
        """Start and verify a strategy, unless it became obsolete while the previous one was stopping."""
        if self._changed.is_set() or not self.is_lease_valid:
            raise DesiredStateChanged
        await strategy.start()
        await strategy.verify()

    def _make_strategy(self, desired: DesiredState) -> RunningStrategy:
        if desired.strategy not in self._make:
            raise LookupError(f"this server has no strategy {desired.strategy!r}")
        return RunningStrategy(desired.strategy, desired.epoch, self._make[desired.strategy](desired.epoch))

    async def _drain(self) -> None:
        """Let a ready strategy finish its running work, for up to `drain_s`. A failure or timeout is only logged."""
        if not (self._running and self._running.is_ready):
            return
        self._on_ready(False)
        try:
            await self._run_unless_changed(self._timing.drain_s, self._running.strategy.drain())
        except DesiredStateChanged:
            raise
        except Exception as error:  # noqa: BLE001 - the strategy is stopped next
            _log_undrained("a strategy did not drain and is stopped", component=self._component, exc_info=error)

    async def _stop(self) -> None:
        """Stop the strategy, and repeat that until it has stopped."""
        if self.status.state is ParticipantState.RUNNING:
            self._report_status(ParticipantStatus(self.status.epoch))
        while True:
            if await self._try_to_stop():
                return
            await asyncio.sleep(STOP_AGAIN_S)

    async def _try_to_stop(self) -> bool:
        """Stop the strategy, and return whether it has stopped. After a timeout, the next call continues to wait."""
        if not self._running:
            return True
        self._running.is_ready = False
        self._on_ready(False)
        if self._stopping is None:
            self._stopping = asyncio.create_task(self._running.strategy.stop())
        stopping = self._stopping
        await asyncio.wait((stopping,), timeout=self._timing.stop_s)
        if not stopping.done():
            _log_unstopped("a strategy takes long to stop", component=self._component)
            return False
        self._stopping = None
        if error := _exception_of(stopping):
            _log_unstopped("a strategy could not be stopped", component=self._component, exc_info=error)
            return False
        self._running = None
        return True

    async def _run_unless_changed(self, timeout_s: float, work: Coroutine[object, object, None]) -> None:
        """Run `work`, but cancel it and raise DesiredStateChanged or TimeoutError when one of them applies."""
        task = asyncio.create_task(work)
        change = asyncio.create_task(self._changed.wait())
        task.add_done_callback(_exception_of)  # or asyncio logs an exception that nobody retrieved
        try:
            await asyncio.wait((task, change), timeout=timeout_s, return_when=asyncio.FIRST_COMPLETED)
            if not task.done():
                if change.done():
                    raise DesiredStateChanged
                raise TimeoutError(f"it took more than {timeout_s:g} s")
            if error := _exception_of(task):
                raise error
        finally:
            change.cancel()
            if not task.done():
                task.cancel()
                await asyncio.wait((task,), timeout=CANCEL_WITHIN_S)


def _exception_of(task: asyncio.Task[None]) -> BaseException | None:
    return RuntimeError("it cancelled itself") if task.cancelled() else task.exception()
