"""The projector: writes the event log to SQL in batches, on one server of the fleet.

The server holds the role `projector` by a lease that it renews. The lease only avoids duplicate work: a batch is
written in a transaction that compares and moves the recorded position, so a server that was paused past its lease
cannot write a batch twice.

The projector reads a workspace with new events every 50 ms, and a workspace with instances at least once a second
(every 10 s while the server is idle). It reads other workspaces after a change (`notify_change`) and otherwise in
rotation. To fill its batches, it pauses for 200 ms under load and for 800 ms after a tool call, unless a query needs
the events (`hurry`, `flush`). It retries failed writes until they succeed. After ten seconds of failures it gives up
the role if another server runs, which may reach the database.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from time import monotonic, time
from typing import TYPE_CHECKING, Any

import structlog

from claudebench.base.retry import ExponentialBackoff
from claudebench.core.log.position import parse_position
from claudebench.core.record import batch
from claudebench.core.record.batch import EventBatch, PositionConflict
from claudebench.core.record.rows import format_position
from claudebench.core.store.idle import TIMER_ERROR_S
from claudebench.core.store.schema_version import NO_WORKSPACE
from claudebench.core.telemetry.timestamps import iso
from claudebench.errors import ClaudeBenchError, Stale, TimedOut

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterable, Sequence

    from claudebench.core.log.cursors import Cursors
    from claudebench.core.log.position import StreamId
    from claudebench.core.record.database import Database
    from claudebench.core.record.log_reader import LogReader, RawLogPage
    from claudebench.core.record.projection import AuditProjection, EventApplier, Projection
    from claudebench.core.record.recovery import RecordRecovery
    from claudebench.core.record.store_identity import StoreIdentity
    from claudebench.core.store.lease import RoleLease, RoleLeases

log = structlog.get_logger("claudebench")
PROJECTOR_ROLE = "projector"
PROJECTOR_GROUP = "record"  # the consumer group under which the recorded position is reported to the store
LEASE_MS = 5_000
LEASE_RENEW_S = 1.0
LEASE_RETRY_S = 0.5
BATCH_EVENTS_MAX = 1_000
POLL_MIN_S = 0.05
POLL_MAX_S = 1.0
LOAD_POLL_S = 0.2  # the pause under load, which makes the batches larger
LOAD_EVENTS = 25  # a batch of this size indicates load; the overhead of a batch equals this many events
GATHER_S = 0.8  # the pause after a routine change; the record's usual lag must stay below a second
GATHERED_LOAD_EVENTS = LOAD_EVENTS * GATHER_S / LOAD_POLL_S
FLUSH_WITHIN_MS = 250
ROUND_EVERY_S = 0.5
IDLE_POLL_S = 10.0  # so that an idle server reports a database that is down
RETRY_MIN_S = 0.2
RETRY_MAX_S = 2.0
WAIT_POLL_S = 0.02
HEALTHY_LAG_MAX_MS = 10_000
RELEASE_AFTER_S = 10.0
MONITORED_WORKSPACES_MAX = 50


@dataclass(slots=True)
class WorkspaceProgress:
    """The last recorded position of a workspace, as far as this server knows, and when to read its log again."""

    position: str
    next_read_s: float = 0.0
    pause_s: float = POLL_MIN_S
    awaited_until_s: float = 0.0  # until then, a read is assumed to wait for the record
    behind_since_s: float | None = None
    is_gathering: bool = False  # the next read is delayed, because only routine changes wait for it
    was_gathering: bool = False  # that delay was cut short, but the gathered events have not been read yet
    is_under_load: bool = False

    @property
    def behind_ms(self) -> int:
        """For how long there have been unrecorded events; 0 if there are none."""
        return 0 if self.behind_since_s is None else round((monotonic() - self.behind_since_s) * 1000)

    def set_behind(self, *, is_behind: bool) -> None:
        if not is_behind:
            self.behind_since_s = None
        elif self.behind_since_s is None:
            self.behind_since_s = monotonic()

    def plan_read(self, page: RawLogPage, *, is_changed: bool) -> None:
        """Set the time of the read after `page`. `is_changed` is whether a change was reported since its read began."""
        self.was_gathering = False
        self.is_under_load = len(page.raw_entries) >= (GATHERED_LOAD_EVENTS if self.is_gathering else LOAD_EVENTS)
        if self.is_gathering and page.is_last and not self.is_under_load:
            self.is_gathering = is_changed
            self.next_read_s = monotonic() + (GATHER_S if is_changed else POLL_MAX_S)
            return
        self.is_gathering = False
        self.pause_s = POLL_MIN_S if page.raw_entries else min(self.pause_s * 2, POLL_MAX_S)
        may_collect_more = self.is_under_load and self.awaited_until_s < monotonic()  # unless a read is waiting
        pause_s = LOAD_POLL_S if may_collect_more else self.pause_s
        self.next_read_s = monotonic() + (pause_s if page.is_last else 0.0)


@dataclass(slots=True)
class ProjectorStats:
    """Counters since the server started. `rejected` counts events that a projection could not apply."""

    events: int = 0
    rejected: int = 0


@dataclass(slots=True)
class Projector:
    """The projector of one server. It writes only while it holds the role.

    `has_successor` returns whether other servers run, and `on_release` is called when this one gives up the role.
    `hurry_holder` makes the holder of the role call `hurry`. `write_elsewhere` returns whether another process has
    committed the entries; see `server/record_process.py`.
    """

    log_reader: LogReader
    database: Database
    identity: StoreIdentity
    leases: RoleLeases
    owner: str  # this server's name in the role lease
    known_workspaces: Callable[[], Sequence[str]]
    workspaces_to_read: Callable[[], Iterable[str]]
    projections: Sequence[Projection]
    recovery: RecordRecovery
    cursors: Cursors
    hurry_holder: Callable[[str], Awaitable[object]]
    audit_writer: AuditProjection | None = None
    write_elsewhere: Callable[[str, str, list[Any]], Awaitable[bool]] | None = None
    has_successor: Callable[[], bool] = bool
    on_release: Callable[[], object] = bool
    last_error: str = ""
    failing_since_s: float = 0.0
    stats: ProjectorStats = field(default_factory=ProjectorStats)
    progress: dict[str, WorkspaceProgress] = field(default_factory=dict)
    gaps: dict[str, str] = field(default_factory=dict)  # by workspace: the last event that was trimmed unrecorded
    unread: set[str] = field(default_factory=set)  # workspaces that may have new events
    events_before_rebuild: int | None = None  # `stats.events` when a rebuild began; None unless one is running
    lease: RoleLease | None = None
    _gap_check_at_s: float = 0.0
    _idle_poll_at_s: float = 0.0
    _pause: asyncio.Timeout | None = None  # ends the pause between two rounds
    _backoff: ExponentialBackoff = field(default_factory=lambda: ExponentialBackoff(RETRY_MIN_S, RETRY_MAX_S))

    @property
    def behind_ms(self) -> int:
        """The lag of the workspace that is furthest behind, as far as this server knows."""
        return max((progress.behind_ms for progress in self.progress.values()), default=0)

    def problem(self) -> str:
        """Return why the record is incomplete or late, and what to do; or ''."""
        if self.events_before_rebuild is not None:
            copied = self.stats.events - self.events_before_rebuild
            return (
                f"The SQL copy was damaged and is being built again from the store: {copied:,} events copied, "
                f"{len(self.unread):,} workspaces left."
            )
        if self.gaps:
            name = min(self.gaps)
            until_ms, _ = parse_position(self.gaps[name])
            until = iso(until_ms)
            return (
                f"The SQL copy of workspace {name} lacks events up to {until}, which the log no longer has. Run "
                f"`claudebench data record rebuild --workspace {name}` to copy what the store has."
            )
        if self.last_error:
            return "The SQL copy cannot be written. Commands are not affected. The log of the server has the error."
        if self.behind_ms >= HEALTHY_LAG_MAX_MS:
            return f"The SQL copy is {self.behind_ms // 1000} s behind. Commands are not affected."
        return ""

    async def run(self) -> None:
        """Acquire the role whenever it is free and write while holding it, until cancelled."""
        try:
            while True:
                with suppress(ClaudeBenchError):
                    should_stand_by = self.last_error and self.has_successor()  # another server may be able to write
                    if not should_stand_by:
                        self.lease = await self.leases.acquire(NO_WORKSPACE, PROJECTOR_ROLE, self.owner, LEASE_MS)
                    if self.lease:
                        await self._run_as_holder(self.lease)
                    else:
                        await self._monitor(self._prepare)
                await asyncio.sleep(LEASE_RETRY_S)
        finally:
            if self.lease:
                with suppress(ClaudeBenchError):
                    await self.leases.release(self.lease)

    async def follow(self) -> None:
        """Measure the lag until cancelled. A process that shares another one's file calls this instead of `run`."""
        while True:
            await self._monitor(self.database.prepare)
            if self.last_error:
                await self.database.disconnect()  # the other process may have replaced a damaged file
            await self.leases.connection.idle.sleep(LEASE_RETRY_S, IDLE_POLL_S)

    async def wait_for(self, workspace: str, position: str, timeout_ms: int) -> None:
        """Wait until an event is recorded.

        Raises:
            TimedOut: the record did not reach it within `timeout_ms`. The data contain its position and lag.
            Unavailable: the database does not answer.
        """
        target = parse_position(position)
        target_ms, _ = target
        deadline = monotonic() + timeout_ms / 1000
        hurry_at_s = 0.0
        while (recorded := await self._recorded_position(workspace)) < target:
            if monotonic() >= deadline:
                raise TimedOut(
                    f"the record has not reached position {position}; repeat the request later",
                    position=format_position(recorded),
                    behindMs=max(0, round(time() * 1000) - target_ms),
                    reason="position",
                )
            if monotonic() >= hurry_at_s and workspace in self.known_workspaces():
                hurry_at_s = monotonic() + POLL_MAX_S / 2
                self.hurry(workspace)
                if not self.lease:
                    with suppress(ClaudeBenchError):  # the holder also polls
                        await self.hurry_holder(workspace)
            await asyncio.sleep(WAIT_POLL_S)

    async def flush(self, workspace: str) -> None:
        """Record the events that are being gathered, so that a query sees them. Gives up if that is slow or fails."""
        progress = self.progress.get(workspace)
        if progress and (progress.is_gathering or progress.was_gathering) and not self.last_error:
            with suppress(ClaudeBenchError, TimeoutError):
                async with asyncio.timeout(FLUSH_WITHIN_MS / 1000):
                    page = await self.log_reader.read_after(workspace, progress.position, limit=1)
                    await self.wait_for(workspace, format_position(page.newest), FLUSH_WITHIN_MS)

    async def _recorded_position(self, workspace: str) -> StreamId:
        """Return a workspace's last recorded position: from memory if this server writes it, otherwise from SQL."""
        if self.lease and workspace in self.progress:
            return parse_position(self.progress[workspace].position)
        positions = await self.database.read(partial(batch.read_positions, workspaces=[workspace]))
        return parse_position(positions.get(workspace, ""))

    def notify_change(self, workspace: str) -> None:
        """Read the log of an idle workspace soon, because something has changed there."""
        self.unread.add(workspace)
        progress = self.progress.get(workspace)
        if not progress:
            self._end_pause_by(monotonic() + POLL_MIN_S)
        elif progress.pause_s > POLL_MIN_S:
            progress.was_gathering = progress.is_gathering
            progress.is_gathering = False
            progress.pause_s = POLL_MIN_S
            progress.next_read_s = min(progress.next_read_s, monotonic() + POLL_MIN_S)
            self._end_pause_by(monotonic() + POLL_MIN_S)

    def notify_routine_change(self, workspace: str) -> None:
        """Read the log of a workspace within `GATHER_S`, so that several tool calls share one transaction."""
        if workspace in self.unread:
            return
        progress = self.progress.get(workspace)
        if not progress or progress.is_under_load or progress.awaited_until_s > monotonic():
            self.notify_change(workspace)
            return
        self.unread.add(workspace)
        progress.is_gathering = True
        progress.pause_s = POLL_MAX_S
        progress.next_read_s = monotonic() + GATHER_S
        self._end_pause_by(progress.next_read_s)

    def hurry(self, workspace: str) -> None:
        """Read the log of a workspace now, and for a second without the longer pauses, because a read waits for it."""
        self.notify_change(workspace)
        self.leases.connection.idle.wake()
        if progress := self.progress.get(workspace):
            if progress.awaited_until_s < monotonic():
                progress.next_read_s = 0.0
                self._end_pause_by(0.0)
            progress.awaited_until_s = monotonic() + POLL_MAX_S

    async def recover_store(self) -> None:
        """Find the workspaces that have lost recorded events. With the role, also repair the record.

        Raises:
            IncompatibleStore: the record belongs to another store.
            Unavailable: the database or the store does not answer.
        """
        await self._prepare()
        self.lease = await self.leases.acquire(NO_WORKSPACE, PROJECTOR_ROLE, self.owner, LEASE_MS)
        for workspace, position in (await self.database.read(batch.read_all_positions)).items():
            page = await self.log_reader.read_after(workspace, position, limit=1)
            if not page.is_rolled_back:
                continue
            if self.lease:
                await self.recovery.recover_from_rollback(workspace, page)
            else:
                await self.recovery.testify(workspace, page)

    async def _prepare(self) -> None:
        """Make the database usable: replace it if damaged, migrate it, and check that it belongs to this store."""
        if self.database.is_damaged:
            await self._replace_database()
        await self.database.prepare()
        await self.identity.check()

    async def _replace_database(self) -> None:
        """Set a damaged database file aside, and record everything again that the store still has."""
        path = await self.database.set_aside()
        log.error("the SQL copy is damaged; it is kept, and a new one is built from the store", damaged_file=str(path))
        self.identity.id = ""
        self.progress.clear()
        self.unread.update(self.known_workspaces())
        self.events_before_rebuild = self.stats.events

    def _finish_rebuild(self) -> None:
        """End the rebuild of a damaged database, if one is running and all workspaces have been read."""
        if self.events_before_rebuild is not None and not self.unread:
            log.info("the SQL copy was built again", events=self.stats.events - self.events_before_rebuild)
            self.events_before_rebuild = None

    async def _run_as_holder(self, lease: RoleLease) -> None:
        """Write batches until the projector lease is lost. If writes keep failing, give the role to another server."""
        self.progress.clear()
        self.unread.update(self.known_workspaces())
        renewal = asyncio.create_task(self._renew_lease(lease), name="projector lease")
        try:
            while not renewal.done():
                await self._run_round()
                keeps_failing = self.last_error and monotonic() > self.failing_since_s + RELEASE_AFTER_S
                if keeps_failing and self.has_successor():
                    await self.leases.release(lease)
                    self.on_release()
                    return
        finally:
            renewal.cancel()
            self.lease = None
            self.progress.clear()

    async def _monitor(self, prepare: Callable[[], Awaitable[None]]) -> None:
        """Measure the lag while another process holds the role."""
        try:
            await prepare()
            self.gaps = await self.database.read(batch.read_gaps)
            late = [name for name, progress in self.progress.items() if progress.behind_since_s is not None]
            names = self._reachable(dict.fromkeys((*late, *self.workspaces_to_read(), *self.known_workspaces())))
            del names[MONITORED_WORKSPACES_MAX:]
            positions = await self.database.read(partial(batch.read_positions, workspaces=names))
            for name in names:
                position = positions.get(name, "")
                progress = self.progress.setdefault(name, WorkspaceProgress(position))
                page = await self.log_reader.read_after(name, position, limit=1)
                if page.raw_entries and position != progress.position:
                    # Under load there are always new events. The record advances, so its lag is their time span.
                    newest_ms, _ = page.newest
                    first_unrecorded_ms, _ = parse_position(page.end)
                    progress.behind_since_s = monotonic() - (newest_ms - first_unrecorded_ms) / 1000
                progress.position = position
                progress.set_behind(is_behind=bool(page.raw_entries))
            if self.last_error and names:  # else servers that can only read would pass the role back and forth
                await self.database.write(partial(batch.check_write, workspace=names[0]))
            self._clear_error()
        except ClaudeBenchError as error:
            await self._handle_error(error)

    async def _renew_lease(self, lease: RoleLease) -> None:
        """Renew the projector lease until another server holds the role or the lease has expired."""
        expires_at_s = monotonic() + LEASE_MS / 1000
        while monotonic() < expires_at_s:
            with suppress(ClaudeBenchError):
                is_alone = not self.has_successor()
                if not await self.leases.renew(lease, is_alone=is_alone):
                    return
                expires_at_s = float("inf") if is_alone else monotonic() + LEASE_MS / 1000
            await self.leases.connection.idle.sleep(LEASE_RENEW_S)

    async def _run_round(self) -> None:
        """Write one batch for every workspace that is due, then sleep until the next round."""
        names: list[str] = []
        try:
            await self._prepare()
            polled = await self._begin_poll()
            names = self._reachable(dict.fromkeys((*self.unread, *polled)))
            await self._add_workspaces([name for name in names if name not in self.progress])
            for workspace in names:
                if self.progress[workspace].next_read_s <= monotonic() + TIMER_ERROR_S:
                    await self._advance(workspace, self.progress[workspace])
            self._finish_rebuild()
            self._clear_error()
        except (PositionConflict, Stale):
            # The cached positions can no longer be trusted, so the next round loads them again.
            self.progress.clear()
        except ClaudeBenchError as error:
            await self._handle_error(error)
        except Exception as error:
            log.exception("the projector failed with an unexpected error and will retry")
            await self._handle_error(error)
        await self._pause_after(names)

    async def _begin_poll(self) -> Iterable[str]:
        """Return the workspaces to read even without a reported change. An idle server rarely reads any."""
        if self.leases.connection.idle.is_idle and not self.last_error and monotonic() < self._idle_poll_at_s:
            return ()
        self._idle_poll_at_s = monotonic() + IDLE_POLL_S / 2
        await self._refresh_gaps()
        return self.workspaces_to_read()

    async def _pause_after(self, names: list[str]) -> None:
        """Sleep until the next poll, or until a changed workspace or one of the last round's `names` is due."""
        idle = self.leases.connection.idle
        soon_s = monotonic() + POLL_MIN_S
        due_s = [soon_s] if self.last_error else []
        for name in self._reachable((*self.unread, *names)):
            progress = self.progress.get(name)
            if not progress:
                due_s.append(soon_s)
            elif name in self.unread:
                due_s.append(progress.next_read_s)
            elif progress.pause_s < POLL_MAX_S or not idle.is_idle:
                due_s.append(max(progress.next_read_s, soon_s))  # so that the polls of many workspaces share a round
        try:
            with suppress(TimeoutError):
                async with asyncio.timeout(None) as self._pause:
                    if due_s:
                        self._end_pause_by(min(due_s))
                    await idle.sleep(ROUND_EVERY_S, IDLE_POLL_S)
        finally:
            self._pause = None

    def _end_pause_by(self, time_s: float) -> None:
        """Start the next round at this time at the latest. During a round, `_pause_after` does that later."""
        if self._pause and not self._pause.expired():
            end_s = asyncio.get_running_loop().time() + time_s - monotonic()  # the loop has a clock of its own
            planned_s = self._pause.when()
            if planned_s is None or end_s < planned_s:
                self._pause.reschedule(end_s)

    def _reachable(self, names: Iterable[str]) -> list[str]:
        """Leave out the workspaces of a shard that is down, whose errors would end each round."""
        connection = self.leases.connection
        return [name for name in names if not connection.is_cluster or connection.at(name).is_up]

    async def _add_workspaces(self, new: list[str]) -> None:
        """Start tracking workspaces at their recorded positions. Copy their state from the store if it is missing."""
        if new:
            positions = await self.database.write(partial(batch.ensure_positions, workspaces=new))
            for name, (position, gap) in positions.items():
                if gap == batch.NEEDS_FILL:
                    await self.recovery.fill_from_store(name)
                await self._save_position(name, position)
                self.progress[name] = WorkspaceProgress(position)

    async def _refresh_gaps(self) -> None:
        """Read from SQL which workspaces lack events, at most once every `LEASE_RENEW_S`."""
        # Another server may have rebuilt a workspace, which removes its gap.
        if monotonic() >= self._gap_check_at_s:
            self._gap_check_at_s = monotonic() + LEASE_RENEW_S
            self.gaps = await self.database.read(batch.read_gaps)

    async def _advance(self, workspace: str, progress: WorkspaceProgress) -> None:
        """Record a workspace's next page. The workspace stays in `unread` if that fails or more events are left."""
        self.unread.discard(workspace)  # before reading, so that a change during the call is not missed
        try:
            await self._record_page(workspace, progress)
        except BaseException:
            self.unread.add(workspace)
            raise
        if progress.behind_since_s is not None:
            self.unread.add(workspace)

    async def _record_page(self, workspace: str, progress: WorkspaceProgress) -> None:
        """Read the next page of the log, write it or recover from lost events, and set the time of the next read."""
        page = await self.log_reader.read_after(workspace, progress.position, BATCH_EVENTS_MAX)
        has_work = bool(page.raw_entries) or not page.is_position_known
        progress.set_behind(is_behind=has_work)
        if page.is_rolled_back:
            await self.identity.restore()
            progress.position = await self.recovery.recover_from_rollback(workspace, page)
        elif page.has_gap:
            progress.position = await self.recovery.recover_from_gap(workspace, page)
        elif page.raw_entries:
            await self._write_page(workspace, progress.position, page)
            progress.position = page.end
            self.stats.events += len(page.raw_entries)
        if has_work:
            await self._save_position(workspace, progress.position)
        progress.set_behind(is_behind=not page.is_last)
        progress.plan_read(page, is_changed=workspace in self.unread)
        if progress.is_under_load:
            self.leases.connection.idle.wake()  # the log needs trimming, even if all its events are routine

    async def _save_position(self, workspace: str, position: str) -> None:
        """Report the committed position to the store, which trims only recorded events, and save the audit head.

        Raises:
            Stale: another server holds the role.
        """
        if self.lease:
            await self.cursors.report_position(workspace, PROJECTOR_GROUP, self.owner, self.lease.term, position)
        if self.audit_writer:
            await self.audit_writer.save_head(workspace)

    async def _write_page(self, workspace: str, start: str, page: RawLogPage) -> None:
        """Write a page as one batch, in another process if possible. If it is rejected, write its events one by one."""
        # After an error, write in this process: only that shows whether its own connection works again.
        if self.write_elsewhere and not self.last_error:
            is_written = await self.write_elsewhere(workspace, start, page.raw_entries)
            if is_written:
                return
        appliers: list[EventApplier] = list(self.projections)
        if self.audit_writer:
            appliers.append(self.audit_writer)

        def create_batch() -> EventBatch:  # in the database thread, which keeps the parsing out of the event loop
            return EventBatch(workspace, start, page.entries)

        try:
            await self.database.write(lambda connection: batch.write_batch(connection, create_batch(), appliers))
        except batch.INVALID_EVENT_ERRORS:
            self.stats.rejected += await self.database.write(
                lambda connection: batch.write_one_by_one(connection, create_batch(), appliers)
            )

    async def _handle_error(self, error: Exception) -> None:
        """Keep an error for the health check, log it if it is the first in a row, and sleep before the retry."""
        if not self.last_error:
            log.warning("the record cannot be written and will be retried; commands are not affected", error=str(error))
            self.failing_since_s = monotonic()
            self._backoff.reset()
        self.last_error = str(error)
        await self._backoff.wait()

    def _clear_error(self) -> None:
        if self.last_error:
            log.info("the record can be written again")
        self.last_error = ""
