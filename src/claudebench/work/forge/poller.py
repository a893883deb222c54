"""Decides when a worker compares its forge with the server's records, and which worker does.

A *duty* is one label's issues, or the pull requests, of one user. Among the workers that have a duty, the holder of its
lock polls, and the others stand by. That only saves requests. Correctness comes from the repository's *pass lock*,
which a worker holds for one pass. A worker that starts, or runs out of tasks, does a *full pass* with all its duties.
"""

from __future__ import annotations

import asyncio
from contextlib import aclosing, asynccontextmanager, suppress
from dataclasses import dataclass
from math import inf
from time import monotonic
from typing import TYPE_CHECKING

from claudebench.errors import TEMPORARY_ERRORS, ClaudeBenchError, Stale
from claudebench.work.forge.api.model import ForgeError
from claudebench.work.forge.issues.records import find_issue
from claudebench.work.forge.links import forge_lock_name
from claudebench.work.leased_lock import LeasedLock
from claudebench.work.merge_queue.pull_branch.records import PullRequestRecords
from claudebench.work.progress import Emit, ProgressEvent, ProgressKind

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Sequence

    from claudebench.client.async_client import AsyncClient
    from claudebench.work.forge.api.model import ForgeRepository

LEASE_S = 10.0  # how long a killed worker keeps its locks
PASS_GAP_S = 1.0  # events within this time share one pass
RETRY_S = 10.0  # after a full pass has failed
RECONNECT_S = 2.0
OUTAGE_MAX_S = 900.0  # how long the end of a run waits for the forge
EVENT_TYPES = ("task.completed", "task.asked", "task.cancelled")
TEMPORARY_PROBLEMS = frozenset({"outage", "rate limit"})


@dataclass(slots=True)
class ForgeDuty:
    """A part of a pass. `is_held` while this worker has the duty's lock."""

    lock_name: str
    run_pass: Callable[[], Awaitable[None]]
    is_held: bool = False


class ForgePoller:
    """Runs a pass every `poll_s` seconds, and at once when a task has finished or has a question.

    `on_recovery` is called when a pass succeeds after a failed one.
    """

    def __init__(
        self,
        client: AsyncClient,
        repository: ForgeRepository,
        duties: Sequence[ForgeDuty],
        *,
        poll_s: float,
        emit: Emit,
        on_recovery: Callable[[], None] = lambda: None,
    ) -> None:
        self._on_recovery = on_recovery
        self._client = client
        self._repository = repository
        self._duties = duties
        self._poll_s = poll_s
        self._emit = emit
        self._is_due = asyncio.Event()
        self._has_polled = asyncio.Event()
        # With counts, a request that arrives during a pass gets another one.
        self._full_passes_requested = 1
        self._full_passes_done = 0
        self._problems: dict[str, str] = {}  # the last pass's sentences, by kind
        self._failing_since_s = inf

    @property
    def owes_full_pass(self) -> bool:
        """Whether a requested full pass has yet to end."""
        return self._full_passes_done < self._full_passes_requested

    @property
    def has_problem(self) -> bool:
        """Whether the last pass has failed."""
        return bool(self._problems)

    def request_full_pass(self) -> None:
        """Run all duties soon, including those for which another worker polls."""
        self._full_passes_requested += 1
        self._is_due.set()

    @asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        """Poll during the block. It begins after the first pass, so that no agent starts on a closed issue."""
        loops = [*map(self._stand_by, self._duties), self._follow_events(), self._run_passes()]
        tasks = [asyncio.create_task(loop) for loop in loops]
        try:
            await self._has_polled.wait()
            yield
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)

    async def _stand_by(self, duty: ForgeDuty) -> None:
        """Take over a duty whenever its lock is free."""
        lock = LeasedLock(self._client, duty.lock_name, LEASE_S)
        while True:
            with suppress(ClaudeBenchError):
                await _run_locked(lock, lambda: self._hold(duty))
            await asyncio.sleep(RECONNECT_S)

    async def _hold(self, duty: ForgeDuty) -> None:
        duty.is_held = True
        if self._has_polled.is_set():  # the former holder may have left work undone
            self._is_due.set()
        try:
            await asyncio.Future()
        finally:
            duty.is_held = False

    async def _follow_events(self) -> None:
        while True:
            with suppress(ClaudeBenchError):  # the next regular pass makes up for missed events
                async with aclosing(self._client.events(*EVENT_TYPES)) as events:
                    async for event in events:
                        if await self._concerns_forge(event.payload["id"]):
                            self._is_due.set()
            await asyncio.sleep(RECONNECT_S)

    async def _concerns_forge(self, task_id: str) -> bool:
        return bool(await PullRequestRecords(self._client).find(task_id) or await find_issue(self._client, task_id))

    async def _run_passes(self) -> None:
        lock = LeasedLock(self._client, forge_lock_name("pass", self._repository.key), LEASE_S)
        while True:
            self._is_due.clear()
            try:
                if self._select_duties():
                    await _run_locked(lock, self._run_pass)
            except TEMPORARY_ERRORS:  # the lock is lost, or our server is down, which the task loop reports
                self._is_due.set()
            except ClaudeBenchError as error:
                self._report(_describe_problem(error))
                self._full_passes_done = self._full_passes_requested
            self._has_polled.set()
            delay_s = min(self._poll_s, RETRY_S) if self.owes_full_pass else self._poll_s
            with suppress(TimeoutError):
                async with asyncio.timeout(delay_s):
                    await asyncio.sleep(PASS_GAP_S)
                    await self._is_due.wait()

    def _select_duties(self) -> list[ForgeDuty]:
        return [duty for duty in self._duties if duty.is_held or self.owes_full_pass]

    async def _run_pass(self) -> None:
        requested = self._full_passes_requested
        problems: dict[str, str] = {}
        for duty in self._select_duties():
            try:
                await duty.run_pass()
            except TEMPORARY_ERRORS:
                raise
            except Exception as error:  # noqa: BLE001 - the other duty and later passes must still run
                problems |= _describe_problem(error)
        self._report(problems)
        is_temporary = not TEMPORARY_PROBLEMS.isdisjoint(problems)
        if not is_temporary or monotonic() > self._failing_since_s + OUTAGE_MAX_S:
            self._full_passes_done = requested

    def _report(self, problems: dict[str, str]) -> None:
        """Announce the problems that are new, or that all have ended."""
        for kind, sentence in problems.items():
            if kind not in self._problems:
                self._emit(
                    ProgressEvent(
                        ProgressKind.FORGE_PROBLEM,
                        f"{sentence.rstrip('.')} · running agents continue, and nothing is lost",
                    )
                )
        if problems and not self._problems:
            self._failing_since_s = monotonic()
        elif self._problems and not problems:
            self._emit(ProgressEvent(ProgressKind.FORGE_RECOVERED, f"{self._repository.full_name} is available again"))
            self._on_recovery()
        self._problems = problems


def _describe_problem(error: Exception) -> dict[str, str]:
    """Return an error's sentence under its kind. An outage is one problem, although its symptoms vary."""
    if isinstance(error, ForgeError) and error.is_temporary:
        return {"rate limit" if error.retry_at else "outage": str(error)}
    sentence = str(error) if isinstance(error, ForgeError) else f"The forge could not be polled: {error!r}"
    return {sentence: sentence}


async def _run_locked(lock: LeasedLock, function: Callable[[], Coroutine[None, None, None]]) -> None:
    """Wait for a lock, and run a function with it. If the lock is lost, cancel the function and raise `Stale`."""
    await lock.acquire(wait_s=inf)
    work = asyncio.create_task(function())
    renewals = asyncio.create_task(lock.keep())
    try:
        await asyncio.wait([work, renewals], return_when=asyncio.FIRST_COMPLETED)
        if not work.done():
            raise Stale(f"the lock {lock.name} was lost")
        work.result()
    finally:
        work.cancel()
        renewals.cancel()
        await asyncio.gather(work, renewals, return_exceptions=True)
        with suppress(ClaudeBenchError):
            await lock.release()
