"""A model of cursors, dead letters and strategy switchovers in plain Python."""

from __future__ import annotations

from bisect import bisect_right
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Final, Literal

from tests.model.cursors_model import CursorsModel

from claudebench.core.log.position import parse_position
from claudebench.core.patterns.state import (
    PARTICIPANT_MAX_MS,
    DesiredState,
    Participant,
    ParticipantState,
    ParticipantStatus,
    SwitchoverPhase,
)

if TYPE_CHECKING:
    from claudebench.core.log.cursors import PartitionLease

ErrorName = Literal["unknown", "stale", "conflict"]
StepName = Literal["begin", "switch", "complete", "give_up", "undo"]
EventKey = tuple[str, str]
LIVE: Final = "distributed"
WHOLE: Final = "centralized"
ENDING = (SwitchoverPhase.DRAINING, SwitchoverPhase.ROLLING_BACK)
INITIAL = DesiredState("hybrid", 0, SwitchoverPhase.STEADY, "", "", "", 0)


@dataclass(slots=True)
class LeaderLease:
    """The lease of the coordinator of a switchover."""

    owner: str = ""
    term: int = 0
    until_ms: int = 0
    lease_ms: int = 0


@dataclass(slots=True)
class DeadLetterModel:
    """The partition and the time of a dead letter."""

    partition: int
    at_ms: int


@dataclass(slots=True)
class DeliveryModel(CursorsModel):
    """The delivery state of one workspace. `expected_events` are the events that the log has yet to show."""

    expected_events: list[EventKey] = field(default_factory=list)
    dead_letters: dict[str, dict[str, DeadLetterModel]] = field(default_factory=dict)
    retries: dict[tuple[str, int], list[str]] = field(default_factory=dict)
    seqs: dict[str, int] = field(default_factory=dict)
    counted: dict[str, int] = field(default_factory=dict)
    desired: DesiredState = INITIAL
    participants: dict[str, int] = field(default_factory=dict)
    statuses: dict[str, ParticipantStatus] = field(default_factory=dict)
    lead: LeaderLease = field(default_factory=LeaderLease)

    # -- cursors

    def is_outdated(self, epoch: int | None) -> bool:
        """Return whether an epoch has ended; while its strategy drains, the epoch before is still valid."""
        return epoch is not None and epoch < self.desired.epoch - (self.desired.phase in ENDING)

    def process(self, lease: PartitionLease) -> bool:
        """Mark an event or a retry as processed and return whether it is new."""
        if "!" not in lease.position:
            return CursorsModel.process(self, lease)
        queue = self.retries.get((lease.group, lease.partition), [])
        is_new = lease.position in queue
        if is_new:
            queue.remove(lease.position)
        return is_new

    def effect(self, lease: PartitionLease) -> ErrorName | int:
        """Apply the effect of an event; return 1, or 0 if it was applied before."""
        if not self.find_held(lease.group, lease.partition, lease.holder, lease.fence):
            return "stale"
        if not self.process(lease):
            return 0
        of = f"{lease.group} {lease.position}"
        self.counted[of] = self.counted.get(of, 0) + 1
        return 1

    # -- dead letters

    def dead_letter(self, lease: PartitionLease, event: str) -> ErrorName | bool:
        """Dead-letter an event; return False if it was processed before."""
        if not self.find_held(lease.group, lease.partition, lease.holder, lease.fence):
            return "stale"
        if not self.process(lease):
            return False
        self.dead_letters.setdefault(lease.group, {})[event] = DeadLetterModel(lease.partition, self.now_ms)
        self.expected_events.append(("event.dead", lease.group))
        return True

    def dead_letter_rows(self, group: str) -> list[tuple[int, int, str]]:
        """Return time, partition and event of the dead letters of a group, oldest first."""
        found = self.dead_letters.get(group, {})
        return sorted(((each.at_ms, each.partition, event) for event, each in found.items()), key=lambda row: row[::2])

    def retry(self, group: str, event: str) -> ErrorName | tuple[int, int]:
        """Queue dead letters as retries; return how many, and how many dead letters are left."""
        selected = self._selected(group, event)
        if selected is None:
            return "unknown"
        for each in selected:
            self.seqs[group] = self.seqs.get(group, 0) + 1
            queue = self.retries.setdefault((group, self.dead_letters[group][each].partition), [])
            queue.append(f"{each}!{self.seqs[group]}")
        return self._remove(group, selected, "event.dead_retried")

    def drop_dead_letters(self, group: str, event: str) -> ErrorName | tuple[int, int]:
        """Drop dead letters; return how many, and how many are left."""
        selected = self._selected(group, event)
        return "unknown" if selected is None else self._remove(group, selected, "event.dead_dropped")

    def _selected(self, group: str, event: str) -> list[str] | None:
        """Return the dead letter with an id, or without one all that exist at this moment."""
        if event:
            return [event] if event in self.dead_letters.get(group, {}) else None
        return [each for at_ms, _, each in self.dead_letter_rows(group) if at_ms <= self.now_ms]

    def _remove(self, group: str, selected: list[str], event_type: str) -> tuple[int, int]:
        for each in selected:
            del self.dead_letters[group][each]
        self.expected_events += [(event_type, group)] * bool(selected)
        return len(selected), sum(at_ms <= self.now_ms for at_ms, _, _ in self.dead_letter_rows(group))

    def next(self, group: str, partition: int) -> str | None:
        """Return the first retry of a partition."""
        return next(iter(self.retries.get((group, partition), [])), None)

    def waiting(self, group: str) -> int:
        """Return the number of queued retries of a group."""
        return sum(len(queue) for (name, _), queue in self.retries.items() if name == group)

    # -- the strategy switchover

    def follow(self, process: str, lease_ms: int, status: ParticipantStatus) -> DesiredState:
        """Renew a lease with its status and return the desired state."""
        self.expire()
        self.participants[process] = self.now_ms + lease_ms
        self.statuses[process] = status
        return self.desired

    def expire(self) -> None:
        """Remove expired participants."""
        longest_ms = self.now_ms + PARTICIPANT_MAX_MS
        self.participants = {
            who: min(until, longest_ms) for who, until in self.participants.items() if until > self.now_ms
        }
        self.statuses = {who: found for who, found in self.statuses.items() if who in self.participants}

    def leave_switchover(self, process: str) -> None:
        """End a lease."""
        self.participants.pop(process, None)
        self.statuses.pop(process, None)

    def live_participants(self) -> list[Participant]:
        """Return the participants with a valid lease, in the order of its end."""
        rows = sorted((until, who) for who, until in self.participants.items() if until > self.now_ms)
        return [Participant(who, until, self.statuses[who]) for until, who in rows]

    def acquire_leadership(self, owner: str, lease_ms: int) -> int | None:
        """Acquire the coordinator role and return its term, or None while another process has it."""
        lead = self.lead
        lead.until_ms = min(lead.until_ms, self.now_ms + lead.lease_ms)
        if lead.owner not in {"", owner} and lead.until_ms > self.now_ms:
            return None
        lead.term += lead.owner != owner
        lead.owner, lead.until_ms, lead.lease_ms = owner, self.now_ms + lease_ms, lease_ms
        return lead.term

    def is_leader(self, owner: str, term: int) -> bool:
        """Return whether `owner` is the coordinator at this term."""
        return (self.lead.owner, self.lead.term) == (owner, term)

    def release_lead(self, owner: str, term: int) -> None:
        """Release the coordinator role."""
        if self.is_leader(owner, term):
            self.lead.owner = ""
            self.lead.until_ms = 0

    def step(self, name: StepName, owner: str, term: int, epoch: int, argument: str = "") -> ErrorName | int:
        """Take a step of a switchover and return the new epoch."""
        desired = self.desired
        if not self.is_leader(owner, term):
            return "stale"
        if epoch != desired.epoch or (name, desired.phase) not in STEPS:
            return "conflict"
        state, event_type, phase, epoch_rise = STEPS[name, desired.phase]
        if argument == desired.strategy or (state and not self._all_participants_are(state)):
            return "conflict"
        self.expire()
        self.expected_events.append((f"pattern.switch.{event_type}", "events"))
        changed = replace(desired, epoch=desired.epoch + epoch_rise, phase=phase, since_ms=self.now_ms)
        self.desired = _changed(name, changed, argument)
        return self.desired.epoch

    def _all_participants_are(self, state: ParticipantState) -> bool:
        return all(
            (each.status.epoch, each.status.state) == (self.desired.epoch, state) for each in self.live_participants()
        )

    # -- what can be read

    def lag(self, group: str) -> list[tuple[object, ...]]:
        """Return the lag of each partition of a group."""
        return [self._lag(group, p) for p in range(self.groups[group])]

    def _lag(self, group: str, partition: int) -> tuple[object, ...]:
        found = self.cursors[group, partition]
        ahead = self.log[bisect_right(self.log, parse_position(found.position), key=parse_position) :]
        behind_ms = max(0, self.now_ms - parse_position(ahead[0])[0]) if ahead else 0
        left_ms = max(0, found.until_ms - self.now_ms) if found.holder else 0
        return (group, partition, found.position, found.holder, found.fence, left_ms, len(ahead), behind_ms, "", True)


# For each step and phase: the status of all live participants, the event, the next phase, the rise of the epoch.
STEPS: Final[dict[tuple[StepName, SwitchoverPhase], tuple[ParticipantState | None, str, SwitchoverPhase, int]]] = {
    ("begin", SwitchoverPhase.STEADY): (None, "started", SwitchoverPhase.DRAINING, 1),
    ("switch", SwitchoverPhase.DRAINING): (ParticipantState.STOPPED, "switched", SwitchoverPhase.VERIFYING, 1),
    ("complete", SwitchoverPhase.VERIFYING): (ParticipantState.RUNNING, "completed", SwitchoverPhase.STEADY, 0),
    ("give_up", SwitchoverPhase.DRAINING): (None, "rolled_back", SwitchoverPhase.STEADY, 1),
    ("give_up", SwitchoverPhase.VERIFYING): (None, "rolling_back", SwitchoverPhase.ROLLING_BACK, 1),
    ("undo", SwitchoverPhase.ROLLING_BACK): (ParticipantState.STOPPED, "rolled_back", SwitchoverPhase.STEADY, 1),
}


def _changed(name: StepName, desired: DesiredState, argument: str) -> DesiredState:
    match name:
        case "begin":
            return replace(desired, target=argument, former=desired.strategy, reason="")
        case "switch":
            return replace(desired, strategy=desired.target)
        case "give_up":
            desired = replace(desired, reason=argument)
        case "undo":
            desired = replace(desired, strategy=desired.former)
    return replace(desired, target="", former="") if desired.phase is SwitchoverPhase.STEADY else desired
