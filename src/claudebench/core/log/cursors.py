"""Cursors: the positions of consumer groups in the event log.

A consumer group has 16 partitions, or 1. The partition key of an event, or else its subject, selects the partition.
Each partition has a cursor {position, holder, fence}. One process at a time holds it, under a lease:

    register     creates the cursors; events that they have not passed are not trimmed
    take         renews the held partitions and takes free or expired ones, up to a fair share; each gets a new fence
    commit       moves positions forward and renews the leases
    release      frees one partition; `leave` frees all partitions of a holder

A consumer that ends no attempt for 15 minutes, although events wait, is suspended: the others take its partitions.

A process that lost its lease has an old fence, and its commits are rejected. Every event is delivered at least once. An
effect happens exactly once if its script also marks the event as processed (`lib/processed.lua`, `PartitionLease`).

The log is trimmed up to the lowest position of all groups. Past its size limit it is trimmed further: a group that had
not read those events has a *gap*, which is reported by the event `cursor.gap` and by `/health` until it is resolved.
"""

from __future__ import annotations

import re
from binascii import crc_hqx
from dataclasses import dataclass
from typing import TYPE_CHECKING, NamedTuple

from claudebench.core.store.origin import Origin
from claudebench.core.store.script import LuaScript
from claudebench.errors import Stale

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    from claudebench.core.store.connection import Connection
    from claudebench.core.store.resp import Argument

REGISTER = LuaScript(__package__, "cursor_register")
TAKE = LuaScript(__package__, "cursor_take")
COMMIT = LuaScript(__package__, "cursor_commit")
RELEASE = LuaScript(__package__, "cursor_release")
LEAVE = LuaScript(__package__, "cursor_leave")
REPORT = LuaScript(__package__, "cursor_report")
GAP = LuaScript(__package__, "cursor_gap")
RESOLVE_GAPS = LuaScript(__package__, "cursor_resolve_gaps")
DROP = LuaScript(__package__, "group_drop")
DROP_IF_IDLE = LuaScript(__package__, "group_drop_if_idle")
LAG = LuaScript(__package__, "cursor_lag")
GROUP_LAGS = LuaScript(__package__, "group_lags")
GROUPS = LuaScript(__package__, "groups")
SKIP = LuaScript(__package__, "group_skip")
SCRIPTS = (
    REGISTER,
    TAKE,
    COMMIT,
    RELEASE,
    LEAVE,
    REPORT,
    GAP,
    RESOLVE_GAPS,
    DROP,
    DROP_IF_IDLE,
    LAG,
    GROUP_LAGS,
    GROUPS,
    SKIP,
)

PARTITIONS = 16
LEASE_MAX_MS = 60_000
AUDIT = "@audit"
OLDEST = ""
NEXT = "$"
GROUP_NAME = re.compile(r"[a-z0-9._-]{1,64}\Z")


def partition_of(key: str, partitions: int) -> int:
    return crc_hqx(key.encode(), 0) % partitions


class Cursor(NamedTuple):
    """A held partition. Reading continues after `position`."""

    partition: int
    position: str
    fence: int


class PartitionAssignment(NamedTuple):
    """The held partitions. The holder must release those beyond its fair share, each between two events."""

    share: int
    cursors: list[Cursor]


@dataclass(frozen=True, slots=True)
class PartitionLease:
    """Proof that a process holds a partition, with the position of the event that it handles.

    A script with an exactly-once effect takes `arguments` before its own arguments.
    """

    group: str
    partition: int
    holder: str
    fence: int
    position: str

    @property
    def arguments(self) -> tuple[Argument, ...]:
        """The script arguments `group partition holder fence position`."""
        return (self.group, self.partition, self.holder, self.fence, self.position)


class CursorLag(NamedTuple):
    """The lag of a consumer group in one partition.

    `behind` counts the events of all partitions after the position; it is a lower bound unless `is_exact`. `behind_ms`
    is the age of the first of them. `gap` is `from to`, or ''.
    """

    group: str
    partition: int
    position: str
    holder: str
    fence: int
    lease_ms: int
    behind: int
    behind_ms: int
    gap: str
    is_exact: bool


class GroupState(NamedTuple):
    """A summary of how far a consumer group is behind.

    `behind_ms` is the age of the oldest event that the group has not handled.

    With `has_gap`, it has missed events, which the log no longer has. The audit is reported as the group `AUDIT`.
    """

    group: str
    behind_ms: int
    dead_letters: int
    has_gap: bool


class GroupDropResult(NamedTuple):
    """The position of the event `event.group_dropped`, and what was deleted with the group."""

    position: str
    partitions: int
    dead: int
    retrying: int


class GapsResolveResult(NamedTuple):
    """The position of the event `event.gaps_resolved`, or the newest position if there was no gap."""

    position: str
    gaps: int


@dataclass(frozen=True, slots=True)
class Cursors:
    """The cursors of every workspace. `given_ms` injects the time in tests and returns '' in production."""

    connection: Connection
    given_ms: Callable[[], str] = str

    async def register(self, workspace: str, group: str, partitions: int = PARTITIONS, start: str = OLDEST) -> bool:
        """Create a consumer group that starts at `OLDEST`, `NEXT` or a position; return False if it exists.

        Raises:
            Conflict: the group exists with another number of partitions.
            LimitReached: the workspace has 32 groups.
            ValueError: the name is not valid.
        """
        if not GROUP_NAME.match(group):
            raise ValueError(
                f"group name {group[:80]!r} is not valid: use 1 to 64 characters of a-z, 0-9, '.', '_', '-'"
            )
        return bool(await self.connection.run(REGISTER, workspace, group, partitions, start))

    async def take(
        self,
        workspace: str,
        group: str,
        holder: str,
        lease_ms: int,
        epoch: int | None = None,
        *,
        fences: Mapping[int, int] | None = None,
        live: bool = False,
        whole: bool = False,
    ) -> PartitionAssignment:
        """Renew the partitions of a holder, and take free ones up to its fair share.

        Args:
            workspace: the workspace of the group.
            group: the consumer group.
            holder: the process that takes the partitions.
            lease_ms: the length of the lease, at most 60,000 ms.
            epoch: the epoch of the component `events`. Partitions that were taken under an older epoch are free.
            fences: the fence of each partition that the caller knows it holds. Its other partitions become free, for
                example after a failed release. None renews all partitions of the holder.
            whole: take all partitions, or none while another process holds one. Only the leader of the workspace can
                do this if it serves the group.
            live: deliver at most once. If the holder ends without a release, the next one starts at the end of the log.

        Raises:
            NotFound: the group does not exist.
            Stale: the epoch is outdated, because the delivery strategy was switched.
        """
        if not 0 < lease_ms <= LEASE_MAX_MS:
            raise ValueError(f"the lease of a partition must be from 1 to {LEASE_MAX_MS} ms, not {lease_ms}")
        epoch_argument = "" if epoch is None else epoch
        renews_all = fences is None
        options = (epoch_argument, int(live), int(whole), int(renews_all))
        known: list[int] = []
        if fences:
            for partition, fence in fences.items():
                known += (partition, fence)
        origin = Origin(workspace, given_ms=self.given_ms())
        arguments = (*origin.script_arguments, group, holder, lease_ms, *options, *known)
        share, *values = await self.connection.run(TAKE, workspace, *arguments)
        rows = zip(values[::3], values[1::3], values[2::3], strict=True)
        return PartitionAssignment(
            share, [Cursor(partition, position.decode(), fence) for partition, position, fence in rows]
        )

    async def commit(self, workspace: str, lease: PartitionLease, lease_ms: int) -> None:
        """Move a cursor to the position of the lease, and renew the lease.

        Raises:
            Stale: another process holds the partition now.
        """
        lost_partitions = await self.commit_all(workspace, [lease], lease_ms)
        if lost_partitions:
            raise Stale("another process holds the partition now")

    async def commit_all(self, workspace: str, leases: Sequence[PartitionLease], lease_ms: int) -> set[int]:
        """Commit leases of one group and holder in one step; return the partitions that another process holds now."""
        group = leases[0].group
        holder = leases[0].holder
        values = [value for lease in leases for value in (lease.partition, lease.fence, lease.position)]
        return set(await self.connection.run(COMMIT, workspace, self.given_ms(), group, holder, lease_ms, *values))

    async def release(self, workspace: str, lease: PartitionLease) -> None:
        """Free a partition and move its cursor to the position of the lease; '' leaves the cursor where it is."""
        await self.connection.run(RELEASE, workspace, *lease.arguments)

    async def leave(self, workspace: str, group: str, holder: str) -> None:
        """Remove a process from a consumer group, and free all its partitions."""
        await self.connection.run(LEAVE, workspace, group, holder)

    async def report_position(self, workspace: str, group: str, holder: str, term: int, position: str) -> None:
        """Report the position of a consumer that stores it elsewhere, such as in the database that it writes.

        Raises:
            Stale: another process reported under a higher term.
        """
        await self.connection.run(REPORT, workspace, group, holder, term, position)

    async def record_gap(self, workspace: str, group: str, partition: int, after: str, to: str) -> None:
        """Record that events after `after`, up to `to`, were trimmed before the group had read them."""
        origin = Origin(workspace, given_ms=self.given_ms())
        await self.connection.change(GAP, origin, group, partition, after, to)

    async def resolve_gaps(self, origin: Origin, group: str) -> GapsResolveResult:
        """Mark the gaps of a group as resolved.

        Raises:
            NotFound: the group does not exist.
        """
        position, gaps = await self.connection.change(RESOLVE_GAPS, origin, group)
        return GapsResolveResult(position.decode(), gaps)

    async def drop(self, workspace: str, group: str) -> bool:
        """Delete a group without an event, even while a process holds it; return False if it does not exist."""
        return bool(await self.connection.run(DROP, workspace, group))

    async def drop_if_idle(self, origin: Origin, group: str) -> GroupDropResult:
        """Delete a group that no process serves.

        Raises:
            NotFound: the group does not exist.
            Conflict: a live process serves the group; the error data names it as `holder`.
        """
        position, *counts = await self.connection.change(DROP_IF_IDLE, origin, group)
        return GroupDropResult(position.decode(), *counts)

    async def skip_to_end(self, workspace: str, group: str, partitions: int = PARTITIONS) -> None:
        """Move a group, which may be new, past all events of the log, and delete its pending retries."""
        if not await self.register(workspace, group, partitions, NEXT):
            await self.connection.run(SKIP, workspace, group)

    async def groups(self, workspace: str) -> dict[str, int]:
        """Return the number of partitions of each group; 0 if it stores its position elsewhere."""
        values = await self.connection.run(GROUPS, workspace)
        return {name.decode(): int(count) for name, count in zip(values[::2], values[1::2], strict=True)}

    async def states(self, workspace: str) -> list[GroupState]:
        """Return how far each consumer group is behind, which is cheaper than `lag`."""
        values = await self.connection.run(GROUP_LAGS, workspace, self.given_ms())
        rows = zip(values[::4], values[1::4], values[2::4], values[3::4], strict=True)
        return [GroupState(name.decode(), behind_ms, dead, bool(has_gap)) for name, behind_ms, dead, has_gap in rows]

    async def lag(self, workspace: str, group: str) -> list[CursorLag]:
        """Return the lag in each partition. At most 1,000 events are counted."""
        is_exact, *values = await self.connection.run(LAG, workspace, self.given_ms(), group)
        # The reply is flat, with eight values for each partition: the fields of `CursorLag` from `partition` to `gap`.
        rows = ([_text(value) for value in values[at : at + 8]] for at in range(0, len(values), 8))
        return [CursorLag._make((group, *row, bool(is_exact))) for row in rows]


def _text(value: bytes | int) -> str | int:
    return value.decode() if isinstance(value, bytes) else value
