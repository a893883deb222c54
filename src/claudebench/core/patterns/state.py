"""The state of a component in the store: desired state, participants and the steps of a switchover.

A component, such as event delivery, has interchangeable implementations: its strategies. A switchover replaces one
with another. Participants are the processes that run the component. The epoch is a counter that switchovers increase,
so that the store can reject a participant that missed one.
"""

from __future__ import annotations

import re
from dataclasses import dataclass, field
from enum import StrEnum
from time import monotonic
from typing import TYPE_CHECKING, NamedTuple, Protocol

from claudebench.core.patterns.label import Pattern
from claudebench.core.store.script import LuaScript
from claudebench.errors import NotFound, nearest

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    from claudebench.core.store.connection import Connection
    from claudebench.core.store.lease import RoleLease
    from claudebench.core.store.origin import Origin
    from claudebench.core.store.resp import Argument

BEGIN = LuaScript(__package__, "component_begin")
SWITCH = LuaScript(__package__, "component_switch")
COMPLETE = LuaScript(__package__, "component_complete")
GIVE_UP = LuaScript(__package__, "component_give_up")
UNDO = LuaScript(__package__, "component_undo")
FOLLOW = LuaScript(__package__, "component_follow")
LEAVE = LuaScript(__package__, "component_leave")
SHOW = LuaScript(__package__, "component_show")
SCRIPTS = (BEGIN, SWITCH, COMPLETE, GIVE_UP, UNDO, FOLLOW, LEAVE, SHOW)

COMPONENTS: Mapping[str, Pattern] = {
    "events": Pattern.HYBRID,
    "resilience": Pattern.HYBRID,
    "scheduler": Pattern.DISTRIBUTED,
}
"""The components, each with its initial strategy."""
ERROR_MAX = 500  # characters of a stored error message
PARTICIPANT_MAX_MS = 60_000  # the longest lease
_PROCESS_NAME = re.compile(r"[A-Za-z0-9._-]{1,64}\Z")

PARTICIPANTS_EVERY_S = 1.0


class Strategy(Protocol):
    """A strategy of a component, created for one epoch. It is started once and not reused after `stop`."""

    async def start(self) -> None: ...

    async def verify(self) -> None:
        """Raise an exception if the strategy does not work."""

    async def drain(self) -> None:
        """Start no new work, finish running work and release leases. The caller limits the time by cancellation."""

    async def stop(self) -> None:
        """Stop now and release leases. It can be called during any other method, and again after it failed."""


class SwitchoverPhase(StrEnum):
    STEADY = "steady"
    DRAINING = "draining"
    VERIFYING = "verifying"
    ROLLING_BACK = "rolling_back"


class ParticipantState(StrEnum):
    STOPPED = "stopped"
    RUNNING = "running"
    FAILED = "failed"


@dataclass(frozen=True, slots=True)
class DesiredState:
    """The desired state of a component. `reason` explains why the last switchover was rolled back."""

    strategy: str
    epoch: int
    phase: SwitchoverPhase
    target: str
    former: str
    reason: str
    since_ms: int

    @property
    def should_run(self) -> bool:
        """Whether participants run the strategy in this phase; otherwise they stop it."""
        return self.phase in {SwitchoverPhase.STEADY, SwitchoverPhase.VERIFYING}


@dataclass(frozen=True, slots=True)
class ParticipantStatus:
    """The state of a participant's strategy in an epoch, as the participant reports it."""

    epoch: int = 0
    state: ParticipantState = ParticipantState.STOPPED
    error: str = ""


class Participant(NamedTuple):
    """A process that runs a component. Its lease expires at `until_ms`, in the time of the store."""

    process: str
    until_ms: int
    status: ParticipantStatus


@dataclass(frozen=True, slots=True)
class ComponentSnapshot:
    """A component at the store's time `now_ms`. `leader` is the current or last coordinator."""

    now_ms: int
    leader: str
    term: int
    leader_left_ms: int
    desired: DesiredState
    participants: list[Participant]

    def participants_not_in(self, state: ParticipantState) -> list[Participant]:
        """Return the participants that do not report this state for the current epoch."""
        epoch = self.desired.epoch
        return [
            participant
            for participant in self.participants
            if (participant.status.epoch, participant.status.state) != (epoch, state)
        ]

    @property
    def failed(self) -> list[Participant]:
        """The participants whose strategy failed in the current epoch."""
        failed = (self.desired.epoch, ParticipantState.FAILED)
        return [
            participant
            for participant in self.participants
            if (participant.status.epoch, participant.status.state) == failed
        ]


class SwitchoverStepResult(NamedTuple):
    """The position of the event that records the step, and the epoch after it."""

    position: str
    epoch: int


@dataclass(frozen=True, slots=True)
class ComponentStore:
    """The components of every workspace. `given_ms` injects the time in tests and returns '' in production."""

    connection: Connection
    given_ms: Callable[[], str] = str
    defaults: Mapping[str, str] = field(default_factory=lambda: COMPONENTS)

    async def follow(
        self, workspace: str, component: str, process: str, lease_ms: int, status: ParticipantStatus
    ) -> DesiredState:
        """Renew a participant's lease, report its status and return the desired state.

        Raises:
            LimitReached: the component has 1,000 participants.
            ValueError: the process name or `lease_ms` is out of bounds.
        """
        if not _PROCESS_NAME.match(process) or not 0 < lease_ms <= PARTICIPANT_MAX_MS:
            raise ValueError(
                f"{process[:80]!r} cannot become a participant for {lease_ms} ms: a process name has 1 to 64 "
                f"characters of A-Z, a-z, 0-9, '.', '_', '-', and a lease lasts from 1 to {PARTICIPANT_MAX_MS} ms"
            )
        lease = (component, self._default(component), process, lease_ms)
        report = (status.epoch, status.state, status.error[:ERROR_MAX])
        reply = await self.connection.run(FOLLOW, workspace, self.given_ms(), *lease, *report)
        return _decode_desired_state(reply)

    async def leave(self, workspace: str, component: str, process: str) -> None:
        """Remove a participant."""
        await self.connection.run(LEAVE, workspace, component, process)

    async def show(self, workspace: str, component: str) -> ComponentSnapshot:
        """Return a component's desired state, coordinator and live participants."""
        reply = await self.connection.run(SHOW, workspace, self.given_ms(), component, self._default(component))
        now_ms, leader, term, left_ms = reply[:4]
        desired = _decode_desired_state(reply[4:11])
        fields = reply[11:]  # three for each participant
        participants = [
            Participant(process.decode(), until_ms, _decode_participant_status(status))
            for process, until_ms, status in zip(fields[::3], fields[1::3], fields[2::3], strict=True)
        ]
        return ComponentSnapshot(now_ms, leader.decode(), term, left_ms, desired, participants)

    async def step(
        self, script: LuaScript, origin: Origin, lease: RoleLease, desired: DesiredState, *arguments: Argument
    ) -> SwitchoverStepResult:
        """Take a step of a switchover from the given desired state.

        Raises:
            Stale: another process is the coordinator now.
            Conflict: the desired state has changed, a participant is not ready, or the target is already in force.
        """
        component = lease.role.removeprefix(leader_role(component=""))
        expected = (component, self._default(component), lease.owner, lease.term, desired.epoch)
        position, epoch = await self.connection.change(script, origin, *expected, *arguments)
        return SwitchoverStepResult(position.decode(), epoch)

    def _default(self, component: str) -> str:
        """Return a component's initial strategy. Raise `NotFound` for an unknown component."""
        if component not in self.defaults:
            raise NotFound(f"there is no component {component!r}", nearest=nearest(component, self.defaults))
        return self.defaults[component]


def leader_role(component: str) -> str:
    """Return the role that the coordinator of a switchover holds."""
    return f"switch:{component}"


def _decode_desired_state(values: list[bytes | int]) -> DesiredState:
    strategy, epoch, phase, target, former, reason, since_ms = (
        value.decode() if isinstance(value, bytes) else value for value in values
    )
    return DesiredState(
        str(strategy), int(epoch), SwitchoverPhase(str(phase)), str(target), str(former), str(reason), int(since_ms)
    )


def _decode_participant_status(text: bytes) -> ParticipantStatus:
    epoch, state, error = text.decode().split(" ", 2)
    return ParticipantStatus(int(epoch), ParticipantState(state), error)


@dataclass(slots=True)
class ComponentParticipants:
    """A cached list of a component's participants, read at most once a second. One may have ended since."""

    components: ComponentStore
    workspace: str
    component: str
    processes: Sequence[str] = ()
    until_s: float = 0.0

    async def __call__(self) -> Sequence[str]:
        """Return the names of the component's participants, cached for `PARTICIPANTS_EVERY_S`."""
        if monotonic() >= self.until_s:
            snapshot = await self.components.show(self.workspace, self.component)
            self.processes = [participant.process for participant in snapshot.participants]
            self.until_s = monotonic() + PARTICIPANTS_EVERY_S
        return self.processes
