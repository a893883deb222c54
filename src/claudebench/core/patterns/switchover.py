"""The coordinator of a switchover from one strategy to another.

The coordinator reads the state before each step, because a step whose reply was lost may have been applied. Each step
names the epoch that it starts from, so it cannot be applied twice, and the term of the coordinator, so a coordinator
that was paused is rejected after another has taken over. If a participant fails or is too slow, the switchover is
rolled back.

A component, such as event delivery, has interchangeable implementations: its strategies. A switchover replaces one
with another. Participants are the processes that run the component. The epoch is a counter that switchovers increase,
so that the store can reject a participant that missed one.
"""

from __future__ import annotations

import asyncio
import secrets
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field
from time import monotonic
from typing import TYPE_CHECKING, NamedTuple

from msgspec.structs import replace

from claudebench.core.patterns.state import (
    BEGIN,
    COMPLETE,
    ERROR_MAX,
    GIVE_UP,
    SWITCH,
    UNDO,
    ParticipantState,
    SwitchoverPhase,
    leader_role,
)
from claudebench.core.store.origin import Origin
from claudebench.errors import ClaudeBenchError, Conflict, Stale, TimedOut, Unavailable

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Sequence

    from claudebench.core.patterns.state import ComponentSnapshot, ComponentStore, DesiredState, Participant
    from claudebench.core.store.lease import RoleLease, RoleLeases
    from claudebench.core.store.script import LuaScript

NAMED_MAX = 5  # participants that an error message lists
NEXT_STEP = {SwitchoverPhase.DRAINING: SWITCH, SwitchoverPhase.VERIFYING: COMPLETE, SwitchoverPhase.ROLLING_BACK: UNDO}


@dataclass(frozen=True, slots=True)
class SwitchoverLimits:
    """The lease and the polling interval of the coordinator, and the time limits of the phases.

    `away_max_s` limits how long the store may be unavailable, `take_max_s` the wait for the role of the coordinator.
    """

    lease_ms: int = 5_000
    tick_s: float = 0.1
    drain_max_s: float = 30.0
    verify_max_s: float = 20.0
    undo_max_s: float = 30.0
    away_max_s: float = 15.0
    take_max_s: float = 2.0


class SwitchoverOutcome(NamedTuple):
    """The result of a switchover, which was either completed or rolled back.

    `reason` explains a rollback. `position` is the position of the last event, or '' if it is not known.
    """

    component: str
    former: str
    target: str
    is_completed: bool
    reason: str
    epoch: int
    position: str


@dataclass(slots=True)
class ActiveSwitchover:
    """A switchover that this process coordinates. It is rolled back after `until_s`."""

    lease: RoleLease
    origin: Origin
    component: str
    former: str = ""
    target: str = ""
    position: str = ""
    until_s: float = float("inf")
    renewed_s: float = field(default_factory=monotonic)


@dataclass(frozen=True, slots=True)
class Switchover:
    """The coordinator that starts or resumes switchovers in this process. `owner` is the name of the process."""

    components: ComponentStore
    leases: RoleLeases
    owner: str
    limits: SwitchoverLimits = field(default_factory=SwitchoverLimits)

    async def switch(self, origin: Origin, component: str, target: str, timeout_s: float = 60.0) -> SwitchoverOutcome:
        """Switch a component to another strategy; roll back if that takes more than `timeout_s` seconds.

        Raises:
            Conflict: another switchover is running, the target is already in force, or the idempotency key was used.
            Stale: another process has taken over this switchover and continues it.
            TimedOut: the rollback takes too long; another process continues it.
            Unavailable: the store is unavailable; `outcome` states whether the switchover may have started.
        """
        until_s = monotonic() + timeout_s
        lease = await self._acquire_lead(origin.workspace, component)
        async with self._coordinating(lease, origin, component) as active:
            active.until_s = until_s
            desired = (await self._read_state(active)).desired
            active.former = desired.strategy
            active.target = target
            await self._begin(active, desired)
            return await self._run_to_end(active)

    async def resume(self, workspace: str, component: str) -> SwitchoverOutcome | None:
        """Finish a switchover whose coordinator is gone; return None if there is none.

        Raises:
            Stale: another process has taken over the switchover.
            Unavailable: the store is unavailable.
        """
        snapshot = await self.components.show(workspace, component)
        if snapshot.desired.phase is SwitchoverPhase.STEADY or snapshot.leader_left_ms:
            return None
        lease = await self._try_to_lead(workspace, component)
        if lease is None:
            return None
        origin = Origin(workspace, given_ms=self.components.given_ms())
        async with self._coordinating(lease, origin, component) as active:
            is_over = (await self._read_state(active)).desired.phase is SwitchoverPhase.STEADY
            return None if is_over else await self._run_to_end(active)

    async def _acquire_lead(self, workspace: str, component: str) -> RoleLease:
        """Become the coordinator, or raise Conflict if a switchover is running.

        `resume` in another process holds the role for a moment even if there is nothing to resume: wait for that.
        """
        until_s = monotonic() + self.limits.take_max_s
        while (lease := await self._try_to_lead(workspace, component)) is None:
            desired = (await self.components.show(workspace, component)).desired
            if desired.phase is not SwitchoverPhase.STEADY or monotonic() > until_s:
                running = f"a switchover to {desired.target}" if desired.target else "another switchover"
                raise Conflict(
                    f"{running} is running: try again when it has ended", reason="leader", phase=desired.phase
                )
            await asyncio.sleep(self.limits.tick_s)
        return lease

    async def _try_to_lead(self, workspace: str, component: str) -> RoleLease | None:
        """Take the coordinator's role and return its lease, or None if the role is taken."""
        owner = f"{self.owner}-{secrets.token_hex(4)}"  # unique, so that two calls of one process exclude each other
        return await self.leases.acquire(workspace, leader_role(component), owner, self.limits.lease_ms)

    @asynccontextmanager
    async def _coordinating(self, lease: RoleLease, origin: Origin, component: str) -> AsyncIterator[ActiveSwitchover]:
        """Yield a switchover's state, and release the coordinator's role afterwards. Report `Stale` as a takeover."""
        try:
            yield ActiveSwitchover(lease, origin, component)
        except Stale as error:
            message = "another process has taken over this switchover and continues it"
            raise Stale(message, outcome="unknown", current=error.data.get("current")) from error
        finally:
            with suppress(ClaudeBenchError):
                await self.leases.release(lease)

    async def _begin(self, active: ActiveSwitchover, desired: DesiredState) -> None:
        """Take the first step. If its reply is lost, read the state to find out whether it was applied."""
        # Only the first step carries the idempotency key of the call.
        origin = active.origin
        active.origin = replace(active.origin, idempotency=None)
        try:
            step = await self.components.step(BEGIN, origin, active.lease, desired, active.target)
        except (Unavailable, TimedOut) as error:
            if error.outcome != "unknown":
                raise
            snapshot = await self._read_state(active)
            if snapshot.desired.epoch == desired.epoch:  # the step was not applied
                raise
            return
        if step.epoch != desired.epoch + 1:
            message = f"this idempotency key has already started a switchover: see the event {step.position}"
            raise Conflict(message, outcome="done", reason="key", position=step.position)
        active.position = step.position

    async def _run_to_end(self, active: ActiveSwitchover) -> SwitchoverOutcome:
        """Take steps until the component is steady again, and return the outcome."""
        while True:
            snapshot = await self._read_state(active)
            desired = snapshot.desired
            if desired.phase is SwitchoverPhase.STEADY:
                return SwitchoverOutcome(
                    active.component,
                    active.former,
                    active.target,
                    is_completed=desired.strategy == active.target,
                    reason=desired.reason,
                    epoch=desired.epoch,
                    position=active.position,
                )
            active.former = desired.former
            active.target = desired.target
            step = self._next_step(active, snapshot)
            if step is None or not await self._try_step(active, desired, *step):
                await asyncio.sleep(self.limits.tick_s)
            await self._renew_lease(active)

    async def _read_state(self, active: ActiveSwitchover) -> ComponentSnapshot:
        """Read the component's state, waiting up to `away_max_s` for the store. Raise `Stale` after a takeover."""
        until_s = monotonic() + self.limits.away_max_s
        while True:
            try:
                snapshot = await self.components.show(active.origin.workspace, active.component)
            except (Unavailable, TimedOut) as error:
                if monotonic() > until_s:
                    error.outcome = "unknown"
                    raise
                await asyncio.sleep(self.limits.tick_s)
            else:
                if (snapshot.leader, snapshot.term) != (active.lease.owner, active.lease.term):
                    raise Stale("another process is the coordinator now", current=snapshot.term)
                return snapshot

    def _next_step(
        self, active: ActiveSwitchover, snapshot: ComponentSnapshot
    ) -> tuple[LuaScript, str] | tuple[LuaScript] | None:
        """Return the script of the next step and its argument, or None to wait for the participants."""
        desired = snapshot.desired
        phase = snapshot.desired.phase
        if phase is SwitchoverPhase.VERIFYING and snapshot.failed:
            participant = snapshot.failed[0]
            return GIVE_UP, f"{participant.process} failed: {participant.status.error}"[:ERROR_MAX]
        wanted = ParticipantState.RUNNING if phase is SwitchoverPhase.VERIFYING else ParticipantState.STOPPED
        pending = snapshot.participants_not_in(wanted)
        if not pending:
            return (NEXT_STEP[phase],)
        # Some participants are not ready. Give up if this phase or the whole switchover has taken too long.
        phase_s = (snapshot.now_ms - desired.since_ms) / 1000
        is_late = monotonic() > active.until_s
        if phase is SwitchoverPhase.VERIFYING:
            if is_late or phase_s > self.limits.verify_max_s:
                return GIVE_UP, f"{desired.target} did not start in time on {_names(pending)}"
        elif phase is SwitchoverPhase.DRAINING:
            if is_late or phase_s > self.limits.drain_max_s:
                return GIVE_UP, f"{desired.former} did not stop in time on {_names(pending)}"
        elif monotonic() > active.until_s + self.limits.undo_max_s:
            message = f"the rollback continues: {desired.target} has not stopped yet on {_names(pending)}"
            raise TimedOut(message, outcome="unknown", reason=desired.reason)
        return None

    async def _try_step(
        self, active: ActiveSwitchover, desired: DesiredState, script: LuaScript, *arguments: str
    ) -> bool:
        """Take a step; return False if participants have changed meanwhile or the outcome is unknown."""
        try:
            step = await self.components.step(script, active.origin, active.lease, desired, *arguments)
        except (Conflict, Unavailable, TimedOut):
            return False
        active.position = step.position
        return True

    async def _renew_lease(self, active: ActiveSwitchover) -> None:
        """Renew the coordinator's lease once a third of it has passed. Raise `Stale` if it was lost."""
        if monotonic() < active.renewed_s + self.limits.lease_ms / 3000:
            return
        requested_s = monotonic()
        with suppress(Unavailable, TimedOut):
            if not await self.leases.renew(active.lease):
                raise Stale("another process is the coordinator now")
            active.renewed_s = requested_s


def _names(participants: Sequence[Participant]) -> str:
    more = len(participants) - NAMED_MAX
    names = ", ".join(participant.process for participant in participants[:NAMED_MAX])
    return f"{names} and {more} more" if more > 0 else names
