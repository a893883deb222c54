"""A Hypothesis state machine that runs each step on the real delivery and on its model, and compares them."""

from __future__ import annotations

import asyncio
import itertools
from collections import Counter, defaultdict
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, ClassVar, NamedTuple, TypeVar

from hypothesis import HealthCheck, settings
from hypothesis.stateful import RuleBasedStateMachine, initialize, rule, run_state_machine_as_test
from tests.model.delivery_model import ENDING, LIVE, STEPS, WHOLE, DeliveryModel, StepName
from tests.model.delivery_steps import GROUPS, KEYED, PROCESSES, DeliveryStep, delivery_steps
from tests.scripts import invariants

from claudebench.core.delivery.dead_letters import DeadLetter, DeadLetters
from claudebench.core.log.cursors import Cursor, CursorLag, Cursors, PartitionLease, partition_of
from claudebench.core.log.event import Event
from claudebench.core.log.position import parse_position
from claudebench.core.log.stream import EventLog
from claudebench.core.patterns.state import (
    BEGIN,
    COMPLETE,
    GIVE_UP,
    SWITCH,
    UNDO,
    ComponentSnapshot,
    ComponentStore,
    DesiredState,
    ParticipantState,
    ParticipantStatus,
    leader_role,
)
from claudebench.core.store.address import StoreAddress
from claudebench.core.store.connection import Connection
from claudebench.core.store.keys import KEYS, prefix
from claudebench.core.store.lease import RoleLease, RoleLeases
from claudebench.core.store.origin import Origin
from claudebench.core.store.script import LuaScript, LuaSource
from claudebench.errors import Conflict, NotFound, Stale
from claudebench.server.app import CATALOGUE, SCRIPTS

if TYPE_CHECKING:
    from collections.abc import Awaitable

    from claudebench.core.delivery.dead_letters import DeadLetterCounts, DeadLetterPage, PendingRetry

T = TypeVar("T")
BEGINNING_MS = 1_800_000_000_000
LEASE_MS = 1_000
PARTICIPANT_MS = 1_500
LEAD_MS = 2_000
COMPONENT = "events"
SCRIPT_OF: dict[StepName, LuaScript] = {
    "begin": BEGIN,
    "switch": SWITCH,
    "complete": COMPLETE,
    "give_up": GIVE_UP,
    "undo": UNDO,
}
_numbers = itertools.count(1)
EFFECT = LuaScript.from_source(
    "test",
    LuaSource(
        "effect",
        "-- effect: an event has its effect, once.\n-- uses  processed\n-- KEYS  own\n"
        "-- ARGV  group partition holder fence position\n-- Returns 1 if it had it now, else 0.\n"
        "local refusal = not_holding(group, partition, holder, fence)\nif refusal then return refusal end\n"
        "if is_processed(group, partition, position) then return 0 end\n"
        "mark_processed(group, partition, position)\n"
        "redis.call('ZINCRBY', k_own('effects'), 1, group .. ' ' .. position)\nreturn 1\n",
        KEYS,
    ),
)


def nth_last(found: list[T], ago: int) -> T:
    """Return the nth element from the end, or the first."""
    return found[-min(ago, len(found))]


def assert_equal(found: object, expected: object, what: str) -> None:
    assert found == expected, f"{what}: found {found}, expected {expected}"


class TakenCursor(NamedTuple):
    """A cursor as its holder received it, and the epoch under which it was taken."""

    group: str
    holder: str
    cursor: Cursor
    epoch: int

    def lease(self, position: str) -> PartitionLease:
        """Return the lease for a position."""
        return PartitionLease(self.group, self.cursor.partition, self.holder, self.cursor.fence, position)


@dataclass(slots=True)
class ModelProcess:
    """The local view of a process: the desired state that it read, its own status, and how long both are valid."""

    name: str
    desired: DesiredState | None = None
    status: ParticipantStatus = field(default_factory=ParticipantStatus)
    until_ms: int = 0
    known_states: list[DesiredState] = field(default_factory=list)
    reported: list[ParticipantStatus] = field(default_factory=list)

    def advance(self, state: ParticipantState, now_ms: int) -> ParticipantStatus:
        """Move towards the desired state, up to `state`, as a reconciler does."""
        if self.desired is None or now_ms >= self.until_ms:
            self.status = ParticipantStatus(self.status.epoch)
        elif not self.desired.should_run:
            self.status = ParticipantStatus(self.desired.epoch) if state is ParticipantState.STOPPED else self.status
        elif self.status != ParticipantStatus(self.desired.epoch, ParticipantState.RUNNING):
            self.status = ParticipantStatus(self.desired.epoch, state, "no" if state is ParticipantState.FAILED else "")
        self.reported.append(self.status)
        return self.status

    def read(self, desired: DesiredState, until_ms: int) -> None:
        """Store the desired state, which is valid until `until_ms`."""
        self.desired = desired
        self.until_ms = until_ms
        if desired.should_run and desired.epoch not in {known.epoch for known in self.known_states}:
            self.known_states.append(desired)

    def runs(self, now_ms: int) -> bool:
        """Return whether a strategy runs in this process."""
        return self.status.state is ParticipantState.RUNNING and now_ms < self.until_ms


class StoreView(NamedTuple):
    """What can be read from the store after a step."""

    lags: dict[tuple[str, int], CursorLag]
    view: ComponentSnapshot
    marked: dict[str, int]


class DeliveryMachine(RuleBasedStateMachine):
    """Three processes, two consumer groups, two coordinators and one strategy switchover."""

    connection: ClassVar[Connection]
    loop: ClassVar[asyncio.AbstractEventLoop]

    def __init__(self) -> None:
        super().__init__()
        self.workspace = f"d{next(_numbers)}"
        self.model = DeliveryModel(BEGINNING_MS, cap=2_000_000)

        def now() -> str:
            return str(self.model.now_ms)

        self.cursors, self.dead_letters = Cursors(self.connection, now), DeadLetters(self.connection, now)
        self.components, self.leases = ComponentStore(self.connection, now), RoleLeases(self.connection, now)
        self.log = EventLog(self.connection, CATALOGUE)
        self.elapsed_ms = 0  # on the monotonic clock of the processes
        self.processes = {name: ModelProcess(name) for name in PROCESSES}
        self.taken_cursors: list[TakenCursor] = []
        self.retries: list[tuple[TakenCursor, str]] = []
        self.leader_leases: list[RoleLease] = []
        self.desired_states: list[DesiredState] = []
        self.written: list[str] = ["0-0"]
        self.events: list[tuple[str, str]] = []
        self.last_view: StoreView | None = None
        self.strategies: dict[int, str] = {}
        self.misreported: set[str] = set()  # processes whose last report was an old status
        self.unreleased: set[tuple[str, int]] = set()
        self.holders_of_fence: defaultdict[tuple[str, int, int], set[str]] = defaultdict(set)
        self.marked: Counter[tuple[str, str]] = Counter()

    def wait(self, done: Awaitable[Any]) -> Any:
        """Run a coroutine and return its result, or the name of its error."""

        async def answer() -> Any:
            try:
                return await done
            except Stale:
                return "stale"
            except NotFound:
                return "unknown"
            except Conflict:
                return "conflict"

        return self.loop.run_until_complete(answer())

    @property
    def origin(self) -> Origin:
        """The origin of a change at this moment."""
        return Origin(self.workspace, given_ms=str(self.model.now_ms))

    @initialize()
    def begin(self) -> None:
        """Set up the workspace with a test clock, the groups, some events and all processes."""
        self.wait(self.connection.command("HSET", prefix(self.workspace) + KEYS["meta"].tail, "test", 1))
        for group, partitions in GROUPS.items():
            self.wait(self.cursors.register(self.workspace, group, partitions))
            self.model.register(group, partitions, "")
        for key in KEYED:
            self.append(1, key)
        self.check()
        for who in PROCESSES:
            self.join(who)
        self.check()

    @rule(action=delivery_steps())
    def run_step(self, action: DeliveryStep) -> None:
        """Run one step on both sides, compare them, and check the guarantees."""
        getattr(self, action.name)(**action.args)
        self.check()

    # -- the log and its cursors

    def append(self, count: int, key: str) -> None:
        """Write events with one partition key."""
        for _ in range(count):
            (position,) = self.wait(self.log.append(self.origin, "x.test.said", "s", b"{}", key))
            self.written.append(position.decode())
            self.events.append((self.written[-1], key))
            self.model.append(self.written[-1])

    def take(self, who: str, group: str, ago: int, *, is_restarted: bool = False) -> None:
        """Take partitions under an epoch that the process has read, possibly without knowing the held ones."""
        known = nth_last(self.processes[who].known_states, ago)
        live = known.strategy == LIVE
        whole = known.strategy == WHOLE
        arguments = (group, who, LEASE_MS, known.epoch)
        fences: dict[int, int] | None = {} if is_restarted else None
        taken = self.wait(self.cursors.take(self.workspace, *arguments, fences=fences, live=live, whole=whole))
        if is_restarted and not isinstance(taken, str):
            self.model.leave(group, who)
        expected = self.model.take(*arguments, live=live, whole=whole)
        if isinstance(taken, str):
            assert_equal(taken, expected, f"{who} takes {group} under {known}")
            return
        assert_equal(
            (taken.share, [tuple(each) for each in taken.cursors]), expected, f"{who} takes {group} under {known}"
        )
        for cursor in taken.cursors:
            self.taken_cursors.append(TakenCursor(group, who, cursor, known.epoch))
            self.check_taken_position(group, cursor)
            (self.unreleased.add if live else self.unreleased.discard)((group, cursor.partition))

    def join(self, who: str) -> None:
        """Follow the desired state, and take partitions under its strategy."""
        self.poll(who, ParticipantState.RUNNING)
        self.poll(who, ParticipantState.RUNNING)
        for group in GROUPS:
            self.take(who, group, 1)

    def commit(self, ago: int, what: int, who: str) -> None:
        """Commit any written position with a lease from any time, possibly as another holder."""
        if self.taken_cursors:
            taken_cursor = nth_last(self.taken_cursors, ago)
            self.commit_as(taken_cursor._replace(holder=who or taken_cursor.holder), nth_last(self.written, what))

    def commit_as(self, taken_cursor: TakenCursor, position: str) -> None:
        """Commit an event or a retry."""
        lease = taken_cursor.lease(position)
        answer = self.wait(self.cursors.commit(self.workspace, lease, LEASE_MS))
        assert_equal(answer, self.model.commit(lease, LEASE_MS), f"the commit of {lease}")
        if answer is None:
            self.check_holder(taken_cursor)

    def commit_all(self, ago: int, what: int) -> None:
        """Commit all partitions that a holder took under one epoch, in one call."""
        if not self.taken_cursors:
            return
        one = nth_last(self.taken_cursors, ago)
        position = nth_last(self.written, what)
        alike = [each for each in self.taken_cursors if (each.group, each.holder) == (one.group, one.holder)]
        latest = list({each.cursor.partition: each for each in alike if each.epoch == one.epoch}.values())
        leases_to_commit = [each.lease(position) for each in latest]
        answer = self.wait(self.cursors.commit_all(self.workspace, leases_to_commit, LEASE_MS))
        lost = {lease.partition for lease in leases_to_commit if self.model.commit(lease, LEASE_MS) == "stale"}
        assert_equal(answer, lost, f"what is lost of {leases_to_commit}")
        for each in latest:
            if each.cursor.partition not in lost:
                self.check_holder(each)

    def release(self, ago: int, what: int | None) -> None:
        """Release a partition with a lease from any time, with or without a position."""
        if not self.taken_cursors:
            return
        taken_cursor = nth_last(self.taken_cursors, ago)
        lease = taken_cursor.lease(nth_last(self.written, what) if what else "")
        held = self.model.find_held(lease.group, lease.partition, lease.holder, lease.fence)
        self.wait(self.cursors.release(self.workspace, lease))
        self.model.release(lease)
        if held:
            self.unreleased.discard((lease.group, lease.partition))

    def leave(self, who: str, group: str) -> None:
        """Leave a group."""
        self.wait(self.cursors.leave(self.workspace, group, who))
        self.model.leave(group, who)

    def apply_effect(self, ago: int, what: int) -> None:
        """Apply the effect of an event and mark it as processed in one step."""
        if (found := self.event_of(ago, what)) is not None:
            self.effect_as(*found)

    def effect_as(self, taken_cursor: TakenCursor, position: str) -> None:
        """Apply the effect of an event or a retry."""
        lease = taken_cursor.lease(position)
        answer = self.wait(self.connection.run(EFFECT, self.workspace, *lease.arguments))
        assert_equal(answer, self.model.effect(lease), f"the effect of {lease}")
        if answer == 1:
            self.check_holder(taken_cursor)
            self.marked[lease.group, position] += 1

    def event_of(self, ago: int, what: int) -> tuple[TakenCursor, str] | None:
        """Return a taken cursor and an event of its partition."""
        if not self.taken_cursors:
            return None
        taken_cursor = nth_last(self.taken_cursors, ago)
        count = GROUPS[taken_cursor.group]
        mine = [at for at, key in self.events if partition_of(key, count) == taken_cursor.cursor.partition]
        return (taken_cursor, nth_last(mine, what)) if mine else None

    # -- dead letters

    def dead_letter(self, ago: int, what: int) -> None:
        """Dead-letter an event."""
        if (found := self.event_of(ago, what)) is not None:
            self.dead_letter_as(*found)

    def dead_letter_as(self, taken_cursor: TakenCursor, position: str) -> None:
        """Dead-letter an event or a retry of it."""
        lease = taken_cursor.lease(position)
        id_ = position.partition("!")[0]
        event = Event(id=id_, type="x.test.said", subject="s", payload=b"{}", time="now")  # type: ignore[arg-type]
        dead_letter = DeadLetter(event=event, error="no", tries=3)
        answer = self.wait(self.dead_letters.write(self.workspace, lease.group, lease, dead_letter, lease.partition))
        assert_equal(answer, self.model.dead_letter(lease, id_), f"the death of {lease}")
        if answer is True:
            self.check_holder(taken_cursor)
            self.marked[lease.group, position] += 1

    def retry_or_drop(self, group: str, what: int | None, drops: bool) -> None:  # noqa: FBT001 - drawn
        """Retry or drop one dead letter, or all of them."""
        dead_letter_rows = [event for _, _, event in self.model.dead_letter_rows(group)]
        event = nth_last(dead_letter_rows or [position for position, _ in self.events], what) if what else ""
        action = self.dead_letters.drop if drops else self.dead_letters.retry
        answer = self.wait(action(self.origin, group, event))
        expected = self.model.drop_dead_letters(group, event) if drops else self.model.retry(group, event)
        assert_equal(
            answer if isinstance(answer, str) else (answer.moved, answer.remaining),
            expected,
            f"the dead letters of {group}",
        )

    def take_retry(self, ago: int, outcomes: tuple[str, ...]) -> None:
        """Read the next retry of a partition and settle it once for each outcome."""
        asked = [each for each in self.taken_cursors if self.model.next(each.group, each.cursor.partition)]
        if not asked:
            return
        taken_cursor = nth_last(asked, ago)
        position = self.model.next(taken_cursor.group, taken_cursor.cursor.partition)
        assert position
        self.retries.append((taken_cursor, position))
        for outcome in outcomes:
            self.settle(1, outcome)

    def settle(self, ago: int, outcome: str) -> None:
        """Settle a retry that was read at any time."""
        if self.retries:
            {"commit": self.commit_as, "effect": self.effect_as, "dead_letter": self.dead_letter_as}[outcome](
                *nth_last(self.retries, ago)
            )

    # -- the strategy switchover

    def poll(self, who: str, state: ParticipantState) -> None:
        """Report the status of a process and read the desired state."""
        process = self.processes[who]
        desired = self.follow(who, process.advance(state, self.elapsed_ms))
        self.misreported.discard(who)
        process.read(desired, self.elapsed_ms + PARTICIPANT_MS)
        self.desired_states.append(desired)

    def poll_all(self, state: ParticipantState) -> None:
        """Let all processes reach the desired state."""
        for who in PROCESSES:
            self.poll(who, state)
            self.poll(who, state)

    def report_late(self, who: str, ago: int) -> None:
        """Report an old status again, as a delayed request does."""
        self.follow(who, nth_last(self.processes[who].reported, ago))
        self.misreported.add(who)

    def follow(self, who: str, status: ParticipantStatus) -> DesiredState:
        """Report a status on both sides and return the desired state."""
        desired: DesiredState = self.wait(
            self.components.follow(self.workspace, COMPONENT, who, PARTICIPANT_MS, status)
        )
        assert_equal(desired, self.model.follow(who, PARTICIPANT_MS, status), f"what {who} reads")
        return desired

    def stop(self, who: str) -> None:
        """Stop the strategy of a process and end its lease."""
        process = self.processes[who]
        process.status = ParticipantStatus(process.status.epoch)
        process.until_ms = 0
        self.wait(self.components.leave(self.workspace, COMPONENT, who))
        self.model.leave_switchover(who)

    def acquire_lead(self, owner: str) -> None:
        """Acquire the coordinator role."""
        held = self.wait(self.leases.acquire(self.workspace, leader_role(COMPONENT), owner, LEAD_MS))
        term = self.model.acquire_leadership(owner, LEAD_MS)
        assert_equal(held.term if held else None, term, f"the term of {owner}")
        if held:
            self.leader_leases.append(held)

    def release_lead(self, ago: int) -> None:
        """Release the coordinator role with a lease from any time."""
        if self.leader_leases:
            held = nth_last(self.leader_leases, ago)
            self.wait(self.leases.release(held))
            self.model.release_lead(held.owner, held.term)

    def take_due_step(self, to: str, *, forward: bool) -> None:
        """Let the coordinator take the next step, or give up."""
        if not self.leader_leases or not self.model.is_leader(
            self.leader_leases[-1].owner, self.leader_leases[-1].term
        ):
            self.acquire_lead("m")
        due = [name for name, phase in STEPS if phase is self.model.desired.phase]
        if self.leader_leases:
            self.step(due[0 if forward else -1], self.leader_leases[-1], self.model.desired, to)

    def switch(self, steps: int, to: str, *, forward: bool) -> None:
        """Run several steps of a switchover, and let all processes follow each of them."""
        for at in range(steps):
            self.take_due_step(to, forward=forward or at > 0)
            self.check()
            self.poll_all(ParticipantState.RUNNING)
            self.poll_all(ParticipantState.RUNNING if self.model.desired.should_run else ParticipantState.STOPPED)

    def take_any_step(self, name: StepName, ago: int, read: int, to: str) -> None:
        """Take any step with any lease and any desired state that was once read."""
        if self.leader_leases:
            self.step(name, nth_last(self.leader_leases, ago), nth_last(self.desired_states, read), to)

    def step(self, name: StepName, held: RoleLease, desired: DesiredState, to: str) -> None:
        """Take a step on both sides."""
        argument = {"begin": to, "give_up": f"too slow for {to}"}.get(name)
        arguments = (argument,) if argument else ()
        answer = self.wait(self.components.step(SCRIPT_OF[name], self.origin, held, desired, *arguments))
        expected = self.model.step(name, held.owner, held.term, desired.epoch, argument or "")
        assert_equal(answer if isinstance(answer, str) else answer.epoch, expected, f"{name} by {held} from {desired}")

    def pass_time(self, ms: int) -> None:
        """Move the store's clock forwards or back."""
        self.model.now_ms += ms
        self.elapsed_ms += max(0, ms)

    # -- guarantees, checked without the model

    def check_taken_position(self, group: str, cursor: Cursor) -> None:
        """A taken cursor keeps its position, or jumps to the end of the log if its last holder was live."""
        assert self.last_view
        if cursor.position != self.last_view.lags[group, cursor.partition].position:
            assert (group, cursor.partition) in self.unreleased, f"{cursor} jumped, and nobody was live"
            assert cursor.position == self.written[-1], f"{cursor} jumped elsewhere than to the end"

    def check_holder(self, taken_cursor: TakenCursor) -> None:
        """Each fence has one holder, and no holder commits under an ended epoch."""
        cursor = taken_cursor.cursor
        desired = self.model.desired
        who = self.holders_of_fence[taken_cursor.group, cursor.partition, cursor.fence]
        who.add(taken_cursor.holder)
        assert len(who) == 1, f"{who} passed under {cursor}"
        assert taken_cursor.epoch >= desired.epoch - (desired.phase in ENDING), f"{taken_cursor} committed at {desired}"

    def nothing_goes_back(self, now: StoreView) -> None:
        """Positions, fences and epochs never fall."""
        if self.last_view is None:
            return
        for key, lag in now.lags.items():
            former = self.last_view.lags[key]
            assert parse_position(lag.position) >= parse_position(former.position), f"{key} went back"
            assert lag.fence >= former.fence, f"the fence of {key} fell"
            assert lag.holder in {"", former.holder} or lag.fence > former.fence, f"{key} changed hands under one fence"
        assert now.view.desired.epoch >= self.last_view.view.desired.epoch, "the epoch fell"

    def nothing_happens_twice(self, now: StoreView) -> None:
        """Each group settles an event, and each retry of it, at most once."""
        twice = [each for each, count in self.marked.items() if count > 1]
        assert not twice, f"{twice} happened twice"
        assert set(now.marked.values()) <= {1}, f"an effect was had twice: {now.marked}"

    def one_strategy_runs(self, now: StoreView) -> None:
        """An epoch has one strategy, and all running participants run the same one."""
        desired = now.view.desired
        if desired.should_run:
            assert self.strategies.setdefault(desired.epoch, desired.strategy) == desired.strategy, (
                "an epoch has two strategies"
            )
        running = {each.name: each.status for each in self.processes.values() if each.runs(self.elapsed_ms)}
        assert running.keys() <= {each.process for each in now.view.participants}, (
            "a running process is not a participant"
        )
        reported = [each.status for each in now.view.participants if each.process not in self.misreported]
        statuses = [*running.values(), *(status for status in reported if status.state is ParticipantState.RUNNING)]
        strategies = {self.strategies[status.epoch] for status in statuses}
        assert len(strategies) <= 1, f"{strategies} run at once"

    # -- comparing

    def check(self) -> None:
        """Compare everything that can be read, and check the guarantees."""
        found, view, *groups = self.wait(self._all())
        self.compare_log(found)
        wrong = [*invariants._cursors(found), *invariants._dead_letters(found), *invariants._switchovers(found)]
        wrong += invariants._events(found)
        assert not wrong, wrong
        for group, shown in zip(GROUPS, groups, strict=True):
            self.compare_group(group, *shown)
            assert_equal(
                found.indexes.get(f"holders:{group}", {}), self.model.holders.get(group, {}), f"the holders of {group}"
            )
        self.compare_switchover(view)
        lags = {(lag.group, lag.partition): lag for lags, *_ in groups for lag in lags}
        now = StoreView(lags, view, found.indexes.get("own:effects", {}))
        assert_equal(now.marked, self.model.counted, "the effects")
        for promise in (self.nothing_goes_back, self.nothing_happens_twice, self.one_strategy_runs):
            promise(now)
        self.last_view = now

    async def _all(self) -> list[Any]:
        return await asyncio.gather(
            invariants.read(self.connection, self.workspace, self.written[-1]),
            self.components.show(self.workspace, COMPONENT),
            *(self._of(group) for group in GROUPS),
        )

    async def _of(self, group: str) -> Any:
        return await asyncio.gather(
            self.cursors.lag(self.workspace, group),
            self.dead_letters.page(self.workspace, group, (0, ""), 1_000),
            self.dead_letters.counts(self.workspace, group),
            *(self.dead_letters.next_retry(self.workspace, group, p) for p in range(GROUPS[group])),
        )

    def compare_log(self, found: invariants.Snapshot) -> None:
        """Compare the new events with those of the model."""
        assert_equal([(event.type, event.subject) for event in found.events], self.model.expected_events, "the events")
        self.model.expected_events = []
        for event in found.events:
            self.written.append(event.position)
            self.model.append(event.position)

    def compare_group(
        self,
        group: str,
        lags: list[CursorLag],
        page: DeadLetterPage,
        counts: DeadLetterCounts,
        *retries: PendingRetry | None,
    ) -> None:
        """Compare cursors, dead letters and retries with those of the model."""
        assert_equal([tuple(each) for each in lags], self.model.lag(group), f"the cursors of {group}")
        kept = [(each.at_ms, each.partition, each.letter.event.id) for each in page.dead_letters]
        assert_equal(kept, self.model.dead_letter_rows(group), f"the dead letters of {group}")
        assert_equal(counts, (len(kept), self.model.waiting(group), 0), f"the counts of {group}")
        nexts = [self.model.next(group, p) for p in range(GROUPS[group])]
        assert_equal([each.position if each else None for each in retries], nexts, f"the retries of {group}")

    def compare_switchover(self, view: ComponentSnapshot) -> None:
        """Compare the desired state, the participants and the coordinator with those of the model."""
        lead = self.model.lead
        now_ms = self.model.now_ms
        assert_equal(view.desired, self.model.desired, "the desired state")
        assert_equal(view.participants, self.model.live_participants(), "the participants")
        reported = (view.leader, view.term, view.leader_left_ms)
        assert_equal(reported, (lead.owner, lead.term, max(0, lead.until_ms - now_ms)), "the lead")

    def teardown(self) -> None:
        """Empty the store."""
        self.wait(self.connection.command("FLUSHDB"))


def run(socket: str, examples: int, length: int, **more: Any) -> None:
    """Run the state machine on the store at a socket, which it empties after each example."""
    with asyncio.Runner() as runner:
        opened = Connection(StoreAddress(socket=socket), SCRIPTS)
        runner.run(opened.open())
        machine = type("Machine", (DeliveryMachine,), {"connection": opened, "loop": runner.get_loop()})
        bounds = settings(
            max_examples=examples,
            stateful_step_count=length,
            database=None,
            report_multiple_bugs=False,
            suppress_health_check=list(HealthCheck),
            **more,
        )
        try:
            run_state_machine_as_test(machine, settings=bounds)
        finally:
            runner.run(opened.close())
