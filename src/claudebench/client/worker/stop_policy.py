"""Decides when an idle worker that runs with `until_empty` ends."""

from __future__ import annotations

from time import monotonic
from typing import TYPE_CHECKING

from claudebench.client.worker.open_tasks import expects_task
from claudebench.errors import RateLimited, TimedOut, Unavailable

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from claudebench.client.async_client import AsyncClient
    from claudebench.client.worker.claiming import TaskClaims
    from claudebench.client.worker.registration import WorkerRegistration

PAUSED_CHECK_S = 10.0  # how often a paused worker checks whether a task is left


class StopPolicy:
    """A worker ends after a claim has found no task, or when it is paused.

    If it is set to wait in that case, it ends only once no suitable task is expected.
    """

    def __init__(
        self,
        client: AsyncClient,
        registration: WorkerRegistration,
        claims: TaskClaims,
        *,
        is_patient: bool,
        is_source_busy: Callable[[], bool],
    ) -> None:
        self._client = client
        self._registration = registration
        self._claims = claims
        self._is_patient = is_patient
        self._is_source_busy = is_source_busy
        self._waits_out_pause = True  # whether a paused worker waits instead of ending
        self._skipped_agents: Sequence[str] = ()  # tasks that name one of these are not waited for
        self._next_check_s = 0.0  # when the server may be queried again

    def become_patient(self) -> None:
        """From now on, also wait for tasks that will probably be ready soon."""
        self._is_patient = True

    def set_pause(self, *, is_awaited: bool, skipped_agents: Sequence[str]) -> None:
        """Set whether a pause of the worker is waited for, and which agents' tasks are not."""
        self._waits_out_pause = is_awaited
        self._skipped_agents = skipped_agents

    def start_over(self) -> None:
        """Forget what was found so far, because the worker may now run another number of jobs."""
        self._claims.forget_drained()
        self._next_check_s = 0.0

    async def expects_task(self) -> bool:
        """Return whether the worker may soon get a task."""
        if self._is_source_busy():
            return True
        profile = self._registration.profile
        return await expects_task(self._client, profile, self._skipped_agents, self._claims.only_task)

    async def is_out_of_work(self, *, is_paused: bool, is_claiming: bool) -> bool:
        """Return whether the idle worker should end. `is_claiming` means that a long poll is open."""
        if is_paused:
            if not self._waits_out_pause:
                return True
        elif not self._claims.is_drained:
            return False
        elif not self._is_patient:
            return True

        # The worker is willing to wait, so check whether there is a task to wait for.
        if monotonic() < self._next_check_s or is_claiming:
            return False
        self._next_check_s = monotonic() + PAUSED_CHECK_S if is_paused else 0.0
        try:
            return not await self.expects_task()
        except (RateLimited, TimedOut, Unavailable):
            return False
