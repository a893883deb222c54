"""A model of the event log and its cursors in plain Python."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Literal

from claudebench.core.log.cursors import LEASE_MAX_MS, PartitionLease
from claudebench.core.log.position import parse_position

Refusal = Literal["unknown", "stale", "served"]
CAP_SLICE = 2_000
STEP = 200


def is_before(one: str, other: str) -> bool:
    """Return whether a position is before another; '' is before all."""
    return (one != "", parse_position(one)) < (other != "", parse_position(other))


@dataclass(slots=True)
class CursorState:
    """A cursor as it is stored."""

    position: str
    holder: str = ""
    fence: int = 0
    until_ms: int = 0
    epoch: int | None = None
    is_live: bool = False


@dataclass(slots=True)
class CursorsModel:
    """The log and the cursors of one workspace. `reported_gaps` has every reported gap, oldest first."""

    now_ms: int
    cap: int
    log: list[str] = field(default_factory=list)
    trimmed: str = ""
    groups: dict[str, int] = field(default_factory=dict)
    cursors: dict[tuple[str, int], CursorState] = field(default_factory=dict)
    holders: dict[str, dict[str, int]] = field(default_factory=dict)
    gaps: dict[tuple[str, int], tuple[str, str]] = field(default_factory=dict)
    reported_gaps: list[tuple[str, int, str, str]] = field(default_factory=list)

    def append(self, position: str) -> None:
        """Add a written position; every tenth event of a millisecond checks the hard cap."""
        self.log.append(position)
        if position.endswith("0") and len(self.log) > self.cap:
            self.remove_oldest(len(self.log) - self.cap + self.cap // CAP_SLICE)

    def remove_oldest(self, count: int) -> None:
        """Remove the oldest events."""
        self.trimmed = self.log[count - 1]
        del self.log[:count]

    def register(self, group: str, partitions: int, start: str) -> None:
        """Register a group, unless it exists."""
        if group in self.groups:
            return
        begin = {"": self.trimmed or "0-0", "$": self.log[-1] if self.log else "0-0"}.get(start, start)
        self.groups[group] = partitions
        self.cursors |= {(group, p): CursorState(begin) for p in range(partitions)}

    def is_outdated(self, epoch: int | None) -> bool:  # noqa: ARG002 - overridden
        """Return whether leases of an epoch have ended. Models with a strategy switchover override it."""
        return False

    def take(
        self,
        group: str,
        holder: str,
        lease_ms: int,
        epoch: int | None = None,
        *,
        live: bool = False,
        whole: bool = False,
    ) -> Refusal | tuple[int, list[tuple[int, str, int]]]:
        """Give a holder its share of the partitions."""
        partitions = self.groups.get(group, 0)
        if not partitions:
            return "unknown"
        if self.is_outdated(epoch):
            return "stale"
        longest_ms = self.now_ms + LEASE_MAX_MS
        living = {h: until for h, until in self.holders.get(group, {}).items() if self.now_ms < until <= longest_ms}
        self.holders[group] = {**living, holder: self.now_ms + lease_ms}
        share = -(-partitions // len(self.holders[group]))
        all_ = {p: self.cursors[group, p] for p in range(partitions)}
        own = [p for p, cursor in all_.items() if cursor.holder == holder and not self.is_outdated(cursor.epoch)]
        if whole:
            share = partitions
            if not all(p in own or self.is_free(cursor) for p, cursor in all_.items()):
                own = []
                share = 0
        for p, cursor in all_.items():
            if p in own:
                continue
            if self.is_free(cursor):
                if len(own) < share:
                    cursor.fence += 1
                    cursor.position = self.log[-1] if cursor.is_live and self.log else cursor.position
                    own.append(p)
            else:
                cursor.until_ms = min(cursor.until_ms, longest_ms)
        share = partitions if whole else share
        for p in own:
            all_[p].holder, all_[p].until_ms = holder, self.now_ms + lease_ms
            all_[p].epoch = epoch
            all_[p].is_live = live
        return share, [(p, all_[p].position, all_[p].fence) for p in own]

    def is_free(self, cursor: CursorState) -> bool:
        """Return whether any holder may take a cursor."""
        return not cursor.holder or self.is_outdated(cursor.epoch) or cursor.until_ms <= self.now_ms

    def find_held(self, group: str, partition: int, holder: str, fence: int) -> CursorState | None:
        """Return the cursor if `holder` has it with this fence."""
        cursor = self.cursors.get((group, partition))
        if cursor is None or self.is_outdated(cursor.epoch):
            return None
        return cursor if (cursor.holder, cursor.fence) == (holder, fence) else None

    def commit(self, lease: PartitionLease, lease_ms: int) -> Refusal | None:
        """Commit a position and renew the lease."""
        cursor = self.find_held(lease.group, lease.partition, lease.holder, lease.fence)
        if cursor is None:
            return "stale"
        self.process(lease)
        cursor.until_ms = self.now_ms + lease_ms
        return None

    def process(self, lease: PartitionLease) -> bool:
        """Mark a position as processed and return whether it is new."""
        cursor = self.cursors[lease.group, lease.partition]
        is_new = is_before(cursor.position, lease.position)
        cursor.position = lease.position if is_new else cursor.position
        return is_new

    def release(self, lease: PartitionLease) -> None:
        """Release a partition."""
        if cursor := self.find_held(lease.group, lease.partition, lease.holder, lease.fence):
            if lease.position:
                self.process(lease)
            cursor.holder = ""
            cursor.until_ms = 0
            cursor.is_live = False

    def leave(self, group: str, holder: str) -> None:
        """Release all partitions of a holder."""
        self.holders.get(group, {}).pop(holder, None)
        for (name, _), cursor in self.cursors.items():
            if name == group and self.groups[group] and cursor.holder == holder:
                cursor.holder = ""
                cursor.until_ms = 0

    def report_position(self, group: str, holder: str, term: int, position: str) -> Refusal | None:
        """Set the position of a group that stores it elsewhere."""
        cursor = self.cursors.get((group, 0))
        if cursor and cursor.fence > term:
            return "stale"
        self.groups.setdefault(group, 0)
        self.cursors[group, 0] = CursorState(position, holder, term)
        return None

    def record_gap(self, group: str, partition: int, after: str, to: str) -> None:
        """Record a gap; only a new one is reported."""
        known = self.gaps.get((group, partition))
        self.gaps[group, partition] = (known[0] if known else after, to)
        if not known:
            self.reported_gaps.append((group, partition, after, to))

    def resolve_gaps(self, group: str) -> Refusal | int:
        """Resolve the gaps of a group and move its cursors past them."""
        if group not in self.groups:
            return "unknown"
        gone = [key for key in self.gaps if key[0] == group]
        for key in gone:
            del self.gaps[key]
            cursor = self.cursors[key]
            cursor.position = max(cursor.position, self.trimmed, key=parse_position)
        return len(gone)

    def drop_if_idle(self, group: str) -> Refusal | int:
        """Drop a group without consumers and return its number of partitions."""
        if group not in self.groups:
            return "unknown"
        held = [cursor.until_ms for (name, _), cursor in self.cursors.items() if name == group and cursor.holder]
        if any(self.now_ms < each <= self.now_ms + LEASE_MAX_MS for each in (*held, *self._share_ends(group))):
            return "served"
        partitions = self.groups[group]
        self.drop(group)
        return partitions

    def _share_ends(self, group: str) -> list[int]:
        return list(self.holders.get(group, {}).values())

    def drop(self, group: str) -> bool:
        """Drop a group."""
        self.cursors = {key: cursor for key, cursor in self.cursors.items() if key[0] != group}
        self.gaps = {key: span for key, span in self.gaps.items() if key[0] != group}
        self.holders.pop(group, None)
        return self.groups.pop(group, None) is not None

    def behind_trimmed(self) -> list[tuple[str, int, str]]:
        """Return the cursors that are before the trimmed position, with their positions."""
        return [
            (group, p, self.cursors[group, p].position)
            for group, partitions in self.groups.items()
            for p in range(partitions)
            if is_before(self.cursors[group, p].position, self.trimmed)
        ]

    def trim(self, events_max: int) -> int:
        """Remove surplus events that every group has handled."""
        lowest = min((cursor.position for cursor in self.cursors.values()), key=parse_position, default=None)
        removable = [
            each for each in self.log[: max(0, len(self.log) - events_max)] if not lowest or not is_before(lowest, each)
        ]
        gone = min(STEP, len(removable))
        if gone:
            self.remove_oldest(gone)
        return gone
