"""A consumer in a group: holds a share of the partitions and handles their events in order.

One loop renews and takes partitions every third of a lease and releases those beyond the fair share. One loop reads the
log page by page for all held partitions. Each partition has a task that handles one event at a time, and retries it, so
that later events wait. One loop commits the positions.

No event is started under a lease that may have expired by the clock of this process. If another process took over the
partition meanwhile, the commit is rejected. So an event is delivered at least once.

Subclasses change where events come from (`_read_page`) and when the next event may start (`_is_turn`).
"""

from __future__ import annotations

import asyncio
from collections import deque
from contextlib import suppress
from dataclasses import dataclass, field
from time import monotonic
from typing import TYPE_CHECKING

from claudebench.base.retry import ExponentialBackoff
from claudebench.core.delivery.dead_letters import DEAD_RETRIED
from claudebench.core.log.cursors import OLDEST, PARTITIONS, Cursor, PartitionLease, partition_of
from claudebench.core.log.position import parse_position
from claudebench.core.telemetry.throttled_log import ThrottledLog
from claudebench.errors import ClaudeBenchError, NotFound, Stale, TimedOut, Unavailable

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterator

    from claudebench.core.delivery.dead_letters import DeadLetters
    from claudebench.core.log.cursors import Cursors, PartitionAssignment
    from claudebench.core.log.event import Event
    from claudebench.core.log.stream import EventLog, EventPage

    Handler = Callable[[Event, PartitionLease], Awaitable[object]]

LEASE_MS = 5_000
PAGE = 200  # events in one read of the log
QUEUE_MAX = 1_000  # reading pauses while a partition has this many waiting events
POLL_S = 0.1
COMMIT_EVERY_S = 0.02
RETRY_FIRST_S = 0.1
RETRY_MAX_S = 5.0
_log_failure = ThrottledLog.to_log("error")


class PartitionReleased(Exception):
    """The event was not handled. The next holder of the partition delivers it again."""


@dataclass(slots=True, eq=False)
class HeldPartition:
    """A partition that this process holds.

    Positions: `seen` is the last one read from the log, `handled` the last one handled, `committed` the last one that
    the store confirmed. If `is_live`, events are received instead of read from the log.
    """

    cursor: Cursor
    until_s: float  # the end of the partition lease, by this process's clock
    seen: str
    committed: str
    handled: str = ""
    waiting: deque[Event] = field(default_factory=deque)
    busy_with: str = ""  # the position of the event that is being handled
    is_revoked: bool = False  # the partition is being released, so no further event starts
    is_live: bool = False
    may_have_retries: bool = False  # the store may have dead letters that the operator wants delivered again
    work: asyncio.Event = field(default_factory=asyncio.Event)  # wakes an idle worker
    turn: asyncio.Event = field(default_factory=asyncio.Event)  # wakes a worker that waits for other partitions
    renewed: asyncio.Event = field(default_factory=asyncio.Event)
    worker: asyncio.Task[None] | None = None

    @property
    def oldest(self) -> str:
        """The position of the first unhandled event, or ''."""
        if self.busy_with:
            return self.busy_with
        return self.waiting[0].id if self.waiting else ""

    @property
    def is_busy(self) -> bool:
        return bool(self.busy_with)

    @property
    def is_idle(self) -> bool:
        return not self.waiting and not self.is_busy

    def schedule_retries(self) -> None:
        """Make the worker check the store for dead letters to retry."""
        self.may_have_retries = True
        self.work.set()

    def renew(self, until_s: float) -> None:
        """Extend the partition lease, and wake the worker if it waits for that."""
        self.until_s = until_s
        self.renewed.set()
        self.renewed.clear()


@dataclass(frozen=True, slots=True)
class ConsumerConfig:
    """The configuration of a consumer.

    Attributes:
        accepts: returns whether the consumer handles an event type.
        dead_letters: the retries that the consumer handles too.
        grace_s: how long running handlers may continue after a stop; None for no limit.
        epoch: the epoch of the component `events`; None if the delivery strategy cannot be switched.
        commits_at_once: commit soon after each event, not only when the partition lease is renewed.
        registers: create the group if it does not exist.
        read_recent: returns a page of events that this process has in memory, or None.
        on_stop: called when the consumer stops, before it waits for running handlers.
        read_pause: returns a true value if the store has paused deliveries.
    """

    workspace: str
    name: str
    handler: Handler
    partitions: int = PARTITIONS
    start: str = OLDEST
    lease_ms: int = LEASE_MS
    accepts: Callable[[str], bool] = bool
    dead_letters: DeadLetters | None = None
    poll_s: float = POLL_S
    grace_s: float | None = 0.0
    epoch: int | None = None
    commits_at_once: bool = True
    registers: bool = True
    read_recent: Callable[[str, int], EventPage | None] = lambda _after, _limit: None
    on_stop: Callable[[], None] = lambda: None
    read_pause: Callable[[], Awaitable[object]] | None = None


class Consumer:
    """One process's consumer in a group. `held` has its partitions by number."""

    def __init__(self, log: EventLog, cursors: Cursors, holder: str, config: ConsumerConfig) -> None:
        self.held: dict[int, HeldPartition] = {}
        self.assigned = asyncio.Event()  # set once the store has answered a request for partitions
        self.grace_s = config.grace_s
        self._log = log
        self._cursors = cursors
        self._holder = holder
        self._config = config
        self._lease_s = config.lease_ms / 1000
        self._woken = asyncio.Event()
        self._was_woken = False  # the current read follows a call of `wake`, and is not a routine poll
        self._commit_wanted = asyncio.Event()  # set when there is a new position to commit
        self._releases: set[asyncio.Task[None]] = set()
        self._cancelled_workers: dict[int, asyncio.Task[None]] = {}  # by partition

    def wake(self) -> None:
        """Read the log now."""
        self._woken.set()

    async def run(self) -> None:
        """Consume until cancelled, then release all partitions. An unavailable store is retried.

        Raises:
            ExceptionGroup: the group exists with another number of partitions, or there are too many groups.
        """
        try:
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(self._hold_loop(), name=f"hold {self._config.name}")
                tasks.create_task(self._read_loop(), name=f"read {self._config.name}")
                tasks.create_task(self._commit_loop(), name=f"commit {self._config.name}")
        finally:
            try:
                await self._finish()
            finally:
                await self._leave()

    async def _finish(self) -> None:
        """Start no new event, and wait up to `grace_s` for running handlers."""
        self._config.on_stop()
        for partition in self.held.values():
            self._revoke(partition)
        workers = [partition.worker for partition in self.held.values() if partition.worker and partition.is_busy]
        if workers and self.grace_s != 0:
            await asyncio.wait(workers, timeout=self.grace_s)

    async def _leave(self) -> None:
        await self._release_all()
        with suppress(ClaudeBenchError):
            await self._cursors.leave(self._config.workspace, self._config.name, self._holder)

    async def _release_all(self) -> None:
        """Cancel the workers, and release their partitions."""
        for partition in list(self.held.values()):
            self._lose(partition)
            await self._release_when_idle(partition)

    def _revoke(self, partition: HeldPartition) -> None:
        """Drop a partition's waiting events, and make its worker end after the current event."""
        partition.is_revoked = True
        partition.waiting.clear()
        partition.work.set()
        partition.turn.set()

    # -- holding partitions

    async def _hold_loop(self) -> None:
        """Renew the held partitions and take free ones, three times per lease."""
        await self._register()
        while True:
            try:
                requested_s = monotonic()
                fences = {number: partition.cursor.fence for number, partition in self.held.items()}
                assignment = await self._take(fences)
                # Only a consumer that holds no partition yet checks for a pause here.
                is_paused = not fences and await self._must_not_begin(assignment)
                if not is_paused:
                    self._apply_assignment(assignment, fences, requested_s + self._lease_s)
                self.assigned.set()
                await self._commit_idle()
            except NotFound:  # the group was deleted, but it still has a subscriber
                await self._register()
            except ClaudeBenchError:
                pass
            await asyncio.sleep(self._lease_s / 3)

    async def _must_not_begin(self, assignment: PartitionAssignment) -> bool:
        """Return whether deliveries are paused, so that newly assigned partitions must not start.

        `delivery.pause` writes the pause and then reads the leases. So it sees our lease, or we see its pause.
        """
        if not assignment.cursors or not self._config.read_pause:
            return False
        return bool(await self._config.read_pause())

    async def _take(self, fences: dict[int, int]) -> PartitionAssignment:
        """Renew the partitions in `fences` (partition -> fencing token), and take free ones up to a fair share."""
        config = self._config
        arguments = (config.workspace, config.name, self._holder, config.lease_ms, config.epoch)
        return await self._cursors.take(*arguments, fences=fences)

    async def _register(self) -> None:
        """Create the consumer group if this consumer is responsible for that. Retry while the store is unavailable."""
        config = self._config
        if not config.registers:
            return
        while True:
            try:
                await self._cursors.register(config.workspace, config.name, config.partitions, config.start)
            except (Unavailable, TimedOut):
                await asyncio.sleep(POLL_S)
            else:
                return

    def _apply_assignment(self, assignment: PartitionAssignment, sent_fences: dict[int, int], until_s: float) -> None:
        """Start and stop workers so that they match the assigned partitions.

        A fence is the number that the store issues each time a partition is taken. `sent_fences` has the fence of each
        partition that this process held when it requested `assignment`. The leases now last until `until_s`.

        If this process dropped a partition while it waited for the reply, the reply can still list it with the sent
        fence. Such a partition is not started again now. The next request omits it, and takes it with a new fence.
        """
        cursors = {
            cursor.partition: cursor
            for cursor in assignment.cursors
            if cursor.partition in self.held or sent_fences.get(cursor.partition) != cursor.fence
        }
        for number, partition in list(self.held.items()):
            if number not in cursors or cursors[number].fence != partition.cursor.fence:
                self._lose(partition)
        for number, cursor in cursors.items():
            if number not in self.held:
                self._start_partition(cursor, until_s)
            self.held[number].renew(until_s)
        active = [partition for partition in self.held.values() if not partition.is_revoked]
        for partition in active[assignment.share :]:  # more than the fair share
            self._schedule_release(partition)

    def _start_partition(self, cursor: Cursor, until_s: float) -> None:
        """Add a newly assigned partition to `held`, and start its worker. Its lease ends at `until_s`."""
        partition = HeldPartition(cursor, until_s, seen=cursor.position, committed=cursor.position)
        previous_worker = self._cancelled_workers.pop(cursor.partition, None)
        partition.worker = asyncio.create_task(
            self._run_partition(partition, previous_worker), name=f"partition {cursor.partition}"
        )
        self.held[cursor.partition] = partition
        self.wake()
        if self._config.dead_letters:
            partition.schedule_retries()

    def _lose(self, partition: HeldPartition) -> None:
        """Stop the worker of a partition that this process no longer holds."""
        if self.held.get(partition.cursor.partition) is partition:
            del self.held[partition.cursor.partition]
        if partition.worker and partition.worker is not asyncio.current_task():
            partition.worker.cancel()
            self._cancelled_workers[partition.cursor.partition] = partition.worker

    def _schedule_release(self, partition: HeldPartition) -> None:
        """Give up a partition: start no further event, and release it in the background after the current one."""

        async def release() -> None:
            await self._release_when_idle(partition)
            self._lose(partition)

        self._revoke(partition)
        task = asyncio.create_task(release(), name="release partition")
        self._releases.add(task)
        task.add_done_callback(self._releases.discard)

    async def _release_when_idle(self, partition: HeldPartition) -> None:
        if partition.worker:
            await asyncio.wait((partition.worker,))
        with suppress(ClaudeBenchError):
            await self._release(partition)

    async def _release(self, partition: HeldPartition) -> None:
        """Free a partition in the store, with the position after which its next holder continues."""
        lease = self._lease_at(partition, self._release_position(partition))
        await self._cursors.release(self._config.workspace, lease)

    def _release_position(self, partition: HeldPartition) -> str:
        """Return the position after which the next holder continues; '' for the committed one."""
        return partition.handled

    # -- reading

    async def _read_loop(self) -> None:
        """Read pages of the log into the partitions' queues. With nothing to read, wait for `wake` or the next poll."""
        while True:
            self._was_woken = self._woken.is_set()
            self._woken.clear()
            page = None
            with suppress(ClaudeBenchError):
                page = await self._read_page()
            if not (page and page.has_more):
                with suppress(TimeoutError):
                    async with asyncio.timeout(self._config.poll_s):  # 3.11's wait_for may swallow a cancellation
                        await self._woken.wait()

    async def _read_page(self) -> EventPage | None:
        """Read the next page for all partitions; return None if a queue is full or no partition needs the log."""
        reading = [partition for partition in self.held.values() if self._reads_log(partition)]
        if not reading or self._has_full_queue:
            return None
        after = min((partition.seen for partition in reading), key=parse_position)
        page = self._config.read_recent(after, PAGE) if self._was_woken else None
        if not page:
            page = await self._log.page(self._config.workspace, after, PAGE)
        for partition in list(self._partitions_after(after)):
            if parse_position(partition.seen) < parse_position(page.trimmed):
                await self._record_gap(partition, page.trimmed)
        self._enqueue_page(page, after)
        return page

    @property
    def _has_full_queue(self) -> bool:
        return any(
            len(partition.waiting) >= QUEUE_MAX for partition in self.held.values() if self._reads_log(partition)
        )

    def _reads_log(self, partition: HeldPartition) -> bool:
        return not partition.is_revoked and not partition.is_live

    def _partitions_after(self, after: str) -> Iterator[HeldPartition]:
        """Yield the partitions that have read the log up to `after`, and so can use a page that starts there.

        A partition that was taken while the page was being read can have an earlier position.
        """
        return (
            partition
            for partition in self.held.values()
            if parse_position(partition.seen) >= parse_position(after) and self._reads_log(partition)
        )

    async def _record_gap(self, partition: HeldPartition, to: str) -> None:
        """Record that the log was trimmed up to `to` before this partition had read that far."""
        config = self._config
        number = partition.cursor.partition
        await self._cursors.record_gap(config.workspace, config.name, number, partition.seen, to)

    def _enqueue_page(self, page: EventPage, after: str) -> None:
        """Add each event of a page to the queue of its partition, and advance the partitions' read positions."""
        reading = {partition.cursor.partition: partition for partition in self._partitions_after(after)}
        for event in page.events:
            if event.type == DEAD_RETRIED and event.subject == self._config.name:
                self._schedule_retries()
            if not self._config.accepts(event.type):
                continue
            partition = reading.get(partition_of(event.ordering_key, self._config.partitions))
            if partition and parse_position(event.id) > parse_position(partition.seen):
                partition.waiting.append(event)
                partition.work.set()
        for partition in reading.values():
            partition.seen = max(partition.seen, page.trimmed, page.next, key=parse_position)

    def _schedule_retries(self) -> None:
        for partition in self.held.values():
            partition.schedule_retries()

    # -- handling

    async def _run_partition(self, partition: HeldPartition, previous_worker: asyncio.Task[None] | None) -> None:
        """Handle a partition's events until it is revoked or lost."""
        if previous_worker:  # two workers of one partition must not overlap
            await asyncio.wait((previous_worker,))
        try:
            while not partition.is_revoked:
                await self._handle_waiting(partition)
                self.wake()
                partition.work.clear()
                if not partition.is_revoked:
                    await partition.work.wait()
        except Stale:
            self._lose(partition)
        except PartitionReleased:
            partition.busy_with = ""

    async def _handle_waiting(self, partition: HeldPartition) -> None:
        """Handle waiting events and retries of dead letters in turn."""
        while not partition.is_revoked and (partition.waiting or partition.may_have_retries):
            await self._wait_for_lease(partition)
            if partition.may_have_retries:
                await self._handle_retry(partition)
            if not partition.waiting:
                continue
            # A subclass can hold the next event back, and sets `turn` when it may start.
            if not self._is_turn(partition):
                partition.turn.clear()
                await partition.turn.wait()
                continue
            event = partition.waiting.popleft()
            await self._handle(event, partition, self._lease_at(partition, event.id))
            partition.handled = event.id
            if self._config.commits_at_once:
                self._commit_wanted.set()

    def _is_turn(self, partition: HeldPartition) -> bool:  # noqa: ARG002 - used by subclasses
        """Return whether the first waiting event may start. A subclass that returns False must set `turn` later."""
        return True

    async def _wait_for_lease(self, partition: HeldPartition) -> None:
        """If the partition's lease has expired by this process's clock, wait until it is renewed."""
        while monotonic() >= partition.until_s:
            await partition.renewed.wait()

    async def _handle_retry(self, partition: HeldPartition) -> None:
        """Handle the next retry of a dead letter."""
        config = self._config
        assert config.dead_letters, "a group without dead letters has no retries"
        partition.may_have_retries = False
        try:
            retry = await config.dead_letters.next_retry(config.workspace, config.name, partition.cursor.partition)
        except ClaudeBenchError:
            partition.may_have_retries = True
            await asyncio.sleep(POLL_S)
            return
        if retry is None:
            return
        partition.may_have_retries = True
        lease = self._lease_at(partition, retry.position)
        await self._handle(retry.event, partition, lease)
        await self._commit_retry(lease)

    async def _commit_retry(self, lease: PartitionLease) -> None:
        """Mark the retry of a dead letter as handled. Wait for an unavailable store, but raise `Stale`."""
        while True:
            try:
                await self._cursors.commit(self._config.workspace, lease, self._config.lease_ms)
            except Stale:
                raise
            except ClaudeBenchError:
                await asyncio.sleep(POLL_S)
            else:
                return

    async def _handle(self, event: Event, partition: HeldPartition, lease: PartitionLease) -> None:
        """Call the handler until it succeeds. Raise `Stale` if the partition is revoked between two attempts."""
        backoff = ExponentialBackoff(RETRY_FIRST_S, RETRY_MAX_S)
        partition.busy_with = event.id
        while True:
            try:
                await self._config.handler(event, lease)
            except (Stale, PartitionReleased):
                raise
            except Exception as error:  # noqa: BLE001 - after any error, later events must wait for this one
                _log_failure("an event handler failed and is retried", group=self._config.name, exc_info=error)
            else:
                partition.busy_with = ""
                return
            await backoff.wait()
            if partition.is_revoked:
                raise Stale("the partition is being released")
            await self._wait_for_lease(partition)

    # -- committing

    async def _commit_loop(self) -> None:
        """Commit the positions of newly handled events in batches, at most once every `COMMIT_EVERY_S`."""
        while True:
            await self._commit_wanted.wait()
            self._commit_wanted.clear()
            uncommitted = {
                partition: partition.handled
                for partition in self.held.values()
                if parse_position(partition.handled) > parse_position(partition.committed)
            }
            await self._commit(uncommitted)
            await asyncio.sleep(COMMIT_EVERY_S)

    async def _commit(self, positions: dict[HeldPartition, str]) -> None:
        """Commit the positions and renew their leases in one call. Stop the partitions that another process has taken.

        If the store is unavailable, the next commit includes the positions.
        """
        if not positions:
            return
        requested_s = monotonic()
        config = self._config
        leases = [self._lease_at(partition, position) for partition, position in positions.items()]
        try:
            lost = await self._cursors.commit_all(config.workspace, leases, config.lease_ms)
        except ClaudeBenchError:
            return
        for partition, position in positions.items():
            if partition.cursor.partition in lost:
                self._lose(partition)
            else:
                partition.committed = position
                partition.renew(requested_s + self._lease_s)

    async def _commit_idle(self) -> None:
        """Move partitions without matching events forward too, so that the log can be trimmed."""
        positions = {partition: self._commit_position(partition) for partition in self.held.values()}
        await self._commit({partition: position for partition, position in positions.items() if position})

    def _commit_position(self, partition: HeldPartition) -> str:
        """Return the position to commit, or '' if it is committed already or the partition is being released.

        A partition that gets no events, because the queue of another one is full, is committed again. So it does not
        appear to have stopped.
        """
        position = partition.seen if partition.is_idle else partition.handled
        is_new = position != partition.committed or (partition.is_idle and self._has_full_queue)
        return position if is_new and not partition.is_revoked else ""

    def _lease_at(self, partition: HeldPartition, position: str) -> PartitionLease:
        cursor = partition.cursor
        return PartitionLease(self._config.name, cursor.partition, self._holder, cursor.fence, position)
