"""Pauses the deliveries of a store: webhooks, subscribers of apps and schedules.

A restored backup or a copy of a data directory holds the webhooks and the backlog of the original. The copy's
deliveries are paused until the operator resumes them, so that the copy does not send the same events again. Everything
else works.
"""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from time import monotonic, time
from typing import TYPE_CHECKING, NamedTuple

from claudebench.core.log.cursors import partition_of
from claudebench.core.log.position import parse_position
from claudebench.core.store.keys import KEYS, prefix
from claudebench.core.store.schema_version import NO_WORKSPACE
from claudebench.core.store.script import LuaScript

if TYPE_CHECKING:
    from collections.abc import Callable

    from claudebench.core.delivery.subscription import Subscription
    from claudebench.core.log.cursors import Cursors
    from claudebench.core.log.stream import EventLog
    from claudebench.core.store.connection import Connection

PAUSE = LuaScript(__package__, "pause")
SCRIPTS = (PAUSE,)
READ_EVERY_S = 0.5
PAGES_MAX = 20  # of the event log, to count the waiting events of one group
RESTORED = "the data was restored from a backup"
MACHINE_ID = Path("/etc/machine-id")


class PauseState(NamedTuple):
    """The state of a delivery pause. It is true while deliveries are paused.

    `reason` is '' while deliveries run. `skipped_ms` is the time of the last resume that skipped the backlog.
    """

    reason: str = ""
    since_ms: int = 0
    skipped_ms: int = 0

    def __bool__(self) -> bool:
        return bool(self.reason)


RUNNING = PauseState()


@dataclass(slots=True)
class DeliveryPause:
    """The pause of a store. `state` is the one that this process read last."""

    connection: Connection
    given_ms: Callable[[], str] = str
    state: PauseState = RUNNING
    _next_read_s: float = 0.0

    async def is_paused(self) -> bool:
        """Return whether this process must deliver nothing. The store is read at most twice a second.

        Raises:
            ClaudeBenchError: the store is unavailable.
        """
        if monotonic() >= self._next_read_s:
            await self.refresh()
        return bool(self.state)

    async def refresh(self) -> PauseState:
        """Read the state from the store."""
        await self._run("read")
        self._next_read_s = monotonic() + READ_EVERY_S
        return self.state

    async def start(self, data_dir: Path | None) -> None:
        """Pause if the data directory is a copy. Without one, a copy of the store is not recognised."""
        await self._run("start", _identify(data_dir) if data_dir else "")

    async def pause(self, reason: str) -> None:
        await self._run("pause", reason)

    async def resume(self, *, skip_backlog: bool = False) -> None:
        """End the pause. `skip_backlog` lets schedules leave out the runs that they missed until now."""
        await self._run("resume", "skip" if skip_backlog else "")

    async def _run(self, step: str, text: str = "") -> None:
        """Run a step of the script `pause`, and update `state` from the reply."""
        reason, *times = await self.connection.run(PAUSE, NO_WORKSPACE, self.given_ms(), step, text)
        self.state = PauseState(reason.decode(), *times)
        if step != "read":
            self.connection.idle.wake()  # the loops that start and stop deliveries


def _identify(data_dir: Path) -> str:
    """Return the machine id and the inode of a data directory. A copy differs in at least one of them."""
    machine_id = MACHINE_ID.read_text(encoding="ascii").strip() if MACHINE_ID.is_file() else ""
    return f"{machine_id}:{data_dir.stat().st_ino}"


async def pause_restored(connection: Connection) -> None:
    """Pause the deliveries of a restored store, before a server uses it."""
    key = prefix(NO_WORKSPACE) + KEYS["pause"].tail
    await connection.command("DEL", key)  # with the machine and inode of the original
    await connection.command("HSET", key, "reason", RESTORED, "sinceMs", int(time() * 1000))


class GroupBacklog(NamedTuple):
    """The number of events that a consumer group has not handled; a lower bound unless `is_exact`."""

    events: int
    is_exact: bool


async def count_backlog(log: EventLog, cursors: Cursors, workspace: str, subscription: Subscription) -> GroupBacklog:
    """Count the events that a subscription will receive when its deliveries start."""
    lags = await cursors.lag(workspace, subscription.group)
    positions = {lag.partition: parse_position(lag.position) for lag in lags}
    start = parse_position("")  # before the first event
    after = "{}-{}".format(*min(positions.values())) if positions else ""
    count = 0
    for _ in range(PAGES_MAX):
        page = await log.page(workspace, after, 1_000, subscription.patterns)
        for event in page.events:
            partition = partition_of(event.ordering_key, subscription.partitions)
            if parse_position(event.id) > positions.get(partition, start):
                count += 1
        if not page.has_more:
            return GroupBacklog(count, is_exact=True)
        after = page.next
    return GroupBacklog(count, is_exact=False)
