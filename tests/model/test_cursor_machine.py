"""A Hypothesis state machine that runs each step on the real cursors and on their model, and compares them."""

from __future__ import annotations

import asyncio
import itertools
import os
from typing import TYPE_CHECKING, Any, ClassVar, TypeVar

import pytest
from hypothesis import HealthCheck, Phase, settings
from hypothesis import strategies as st
from hypothesis.errors import Flaky
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, rule, run_state_machine_as_test
from tests.model.cursors_model import CursorsModel
from tests.model.planted_bugs import PlantedBug
from tests.model.store_machine import BUG_SEARCH
from tests.scripts import invariants

from claudebench.core.log.cursors import Cursor, Cursors, PartitionLease
from claudebench.core.log.retention import TRIM
from claudebench.core.log.stream import EventLog
from claudebench.core.store.address import StoreAddress
from claudebench.core.store.connection import Connection
from claudebench.core.store.keys import KEYS, prefix
from claudebench.core.store.origin import Origin
from claudebench.errors import Conflict, NotFound, Stale
from claudebench.server.app import CATALOGUE, SCRIPTS

if TYPE_CHECKING:
    from collections.abc import Awaitable

T = TypeVar("T")
BEGINNING_MS = 1_800_000_000_000
LEASE_MS = 1_000
GROUPS = {"readers": 4, "single": 1}
FOREVER_MS = 10**13
HOLDERS = ("a", "b", "c")
AGO = st.one_of(st.integers(1, 40), st.integers(1, 6))
_numbers = itertools.count(1)

# The script of each bug, the text that it replaces, and the new text.
BUGS = {
    "a fence is kept": ("cursor_take", "= cursor.fence + 1", "= cursor.fence"),
    "a held partition is taken": (
        "cursor_take",
        "tonumber(lease_end_ms) <= now_ms",
        "tonumber(lease_end_ms) <= now_ms + 1000",
    ),
    "more than its share": ("cursor_take", "if #mine >= share then break end", "if #mine > share then break end"),
    "the dead share": ("cursor_take", "'-inf', now_ms)", "'-inf', 0)"),
    "a stale commit counts": ("cursor_commit", "tonumber(current_fence) == tonumber(fence)", "true"),
    "another's commit counts": ("cursor_commit", "current_holder == holder and", "current_holder and"),
    "a position moves back": ("cursor_commit", "if is_processed(group, partition, position) then return end", ""),
    "positions are text": ("trim", "tonumber(a_n) < tonumber(b_n)", "a_n < b_n"),
    "what is unread is trimmed": ("trim", "not (lowest and is_before(lowest, id))", "true"),
    "a gap is not reported": ("trim", "if partitions > 0 and is_before(position, trimmed)", "if false"),
    "what is served ends": ("group_drop_if_idle", "if holder then return", "if false then return"),
    "a resolved gap is kept": ("cursor_resolve_gaps", "if redis.call('HDEL',", "if redis.call('HEXISTS',"),
    "a late report counts": ("cursor_report", "if current > tonumber(term)", "if false"),
}


def nth_last(found: list[T], ago: int) -> T:
    """Return the nth element from the end, or the first."""
    return found[-min(ago, len(found))]


class CursorMachine(RuleBasedStateMachine):
    """Three holders, two groups and one external position, on a short log."""

    connection: ClassVar[Connection]
    loop: ClassVar[asyncio.AbstractEventLoop]

    def __init__(self) -> None:
        super().__init__()
        self.workspace = f"c{next(_numbers)}"
        self.model = CursorsModel(BEGINNING_MS, cap=2_000_000)
        self.cursors = Cursors(self.connection, lambda: str(self.model.now_ms))
        self.log = EventLog(self.connection, CATALOGUE)
        self.taken_cursors: list[tuple[str, str, Cursor]] = []
        self.written: list[str] = ["0-0"]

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
                return "served"

        return self.loop.run_until_complete(answer())

    @initialize(cap=st.sampled_from([12, 2_000_000]))
    def begin(self, cap: int) -> None:
        """Set up the workspace with a test clock, a cap and the groups."""
        start = prefix(self.workspace)
        self.wait(self.connection.command("HSET", start + KEYS["meta"].tail, "test", 1))
        self.wait(self.connection.command("HSET", start + KEYS["evmeta"].tail, "max", cap))
        self.model.cap = cap
        for group in GROUPS:
            self.register(group, "")

    @rule(count=st.integers(1, 30))
    def append(self, count: int) -> None:
        """Write several events concurrently, so that some have the same millisecond."""
        origin = Origin(self.workspace, given_ms=str(self.model.now_ms))
        for (position,) in self.wait(self._all([("x.test.said", "s")] * count, origin)):
            self.written.append(position.decode())
            self.model.append(self.written[-1])

    async def _all(self, events: list[tuple[str, str]], origin: Origin) -> list[Any]:
        return await asyncio.gather(*(self.log.append(origin, *event, b"{}") for event in events))

    @rule(group=st.sampled_from(list(GROUPS)), holder=st.sampled_from(HOLDERS))
    def take(self, group: str, holder: str) -> None:
        """Take partitions."""
        taken = self.wait(self.cursors.take(self.workspace, group, holder, LEASE_MS))
        expected = self.model.take(group, holder, LEASE_MS)
        if isinstance(taken, str):
            assert taken == expected
            return
        assert (taken.share, [tuple(each) for each in taken.cursors]) == expected
        self.taken_cursors += [(group, holder, each) for each in taken.cursors]

    @rule(who=AGO, what=AGO)
    def commit(self, who: int, what: int) -> None:
        """Commit any written position with a lease from any time."""
        if not self.taken_cursors:
            return
        group, holder, cursor = nth_last(self.taken_cursors, who)
        position = nth_last(self.written, what)
        lease = PartitionLease(group, cursor.partition, holder, cursor.fence, position)
        answer = self.wait(self.cursors.commit(self.workspace, lease, LEASE_MS))
        assert answer == self.model.commit(lease, LEASE_MS)

    @rule(who=AGO)
    def release(self, who: int) -> None:
        """Release a partition with a lease from any time."""
        if self.taken_cursors:
            group, holder, cursor = nth_last(self.taken_cursors, who)
            lease = PartitionLease(group, cursor.partition, holder, cursor.fence, "")
            self.wait(self.cursors.release(self.workspace, lease))
            self.model.release(lease)

    @rule(group=st.sampled_from(list(GROUPS)), holder=st.sampled_from(HOLDERS))
    def leave(self, group: str, holder: str) -> None:
        """Leave a group."""
        self.wait(self.cursors.leave(self.workspace, group, holder))
        self.model.leave(group, holder)

    @rule(ms=st.sampled_from([1, 400, 600, 999, 1_000, 5_000, 100_000, -3_000, -1_000_000]))
    def pass_time(self, ms: int) -> None:
        """Move the clock forwards or back."""
        self.model.now_ms += ms

    @rule(events_max=st.sampled_from([0, 1, 5, 20]))
    def trim(self, events_max: int) -> None:
        """Run one trimming step."""
        reported = len(self.model.reported_gaps)
        overtaken = self.model.behind_trimmed()
        to = self.model.trimmed
        arguments = (str(self.model.now_ms), "", "", FOREVER_MS, events_max)
        gone, gaps = self.wait(self.connection.run(TRIM, self.workspace, *arguments))
        for group, partition, position in overtaken:
            self.model.record_gap(group, partition, position, to)
        for position in self._new_gap_events(len(self.model.reported_gaps) - reported):
            self.written.append(position)
            self.model.append(position)
        assert gone == self.model.trim(events_max)
        assert gaps == len(self.model.gaps)

    @rule(term=st.integers(1, 3), what=AGO)
    def report_position(self, term: int, what: int) -> None:
        """Report a position that is stored elsewhere."""
        position = nth_last(self.written, what)
        answer = self.wait(self.cursors.report_position(self.workspace, "record", f"h{term}", term, position))
        assert answer == self.model.report_position("record", f"h{term}", term, position)

    @rule(group=st.sampled_from([*GROUPS, "record"]))
    def resolve_gaps(self, group: str) -> None:
        """Resolve the gaps of a group."""
        answer = self.wait(self.cursors.resolve_gaps(self._origin(), group))
        if not isinstance(answer, str) and answer.gaps:
            self._record_written(answer.position)
        assert (answer if isinstance(answer, str) else answer.gaps) == self.model.resolve_gaps(group)

    @rule(group=st.sampled_from([*GROUPS, "record"]))
    def drop_if_idle(self, group: str) -> None:
        """Drop a group, unless it has a consumer."""
        answer = self.wait(self.cursors.drop_if_idle(self._origin(), group))
        expected = self.model.drop_if_idle(group)
        assert (answer if isinstance(answer, str) else answer.partitions) == expected
        if isinstance(expected, int):
            self._record_written(answer.position)

    def _origin(self) -> Origin:
        return Origin(self.workspace, given_ms=str(self.model.now_ms))

    def _record_written(self, position: str) -> None:
        self.written.append(position)
        self.model.append(position)

    @rule(group=st.sampled_from([*GROUPS, "record"]))
    def drop(self, group: str) -> None:
        """Drop a group."""
        assert self.wait(self.cursors.drop(self.workspace, group)) == self.model.drop(group)

    @rule(group=st.sampled_from(list(GROUPS)), start=st.sampled_from(["", "$"]))
    def register(self, group: str, start: str) -> None:
        """Register a group, which may exist."""
        self.wait(self.cursors.register(self.workspace, group, GROUPS[group], start))
        self.model.register(group, GROUPS[group], start)

    def _new_gap_events(self, count: int) -> list[str]:
        """Check the new `cursor.gap` events and return their positions."""
        found = self.wait(invariants.read(self.connection, self.workspace, self.written[-1]))
        assert [event.type for event in found.events] == ["cursor.gap"] * count
        found_gaps = [
            tuple(event.payload[name] for name in ("group", "partition", "from", "to")) for event in found.events
        ]
        assert sorted(found_gaps) == sorted(self.model.reported_gaps[-count:] if count else [])
        return [event.position for event in found.events]

    def teardown(self) -> None:
        """Empty the store."""
        self.wait(self.connection.command("FLUSHDB"))

    @invariant()
    def check(self) -> None:
        """Compare everything that is stored with the model."""
        found = self.wait(invariants.read(self.connection, self.workspace))
        wrong = invariants.problems_now(found, set())
        assert not wrong, wrong
        model = self.model
        hashes = found.hashes
        assert [event.position for event in found.events] == model.log
        assert found.trimmed == model.trimmed
        assert {name: int(count) for name, count in hashes.get("groups", {}).items()} == model.groups
        for (group, partition), cursor in model.cursors.items():
            stored = hashes[f"group:{group}:{partition}"]
            until_ms = int(stored.get("untilMs", 0))
            assert (stored["pos"], stored["holder"], int(stored["fence"]), until_ms) == (
                *(cursor.position, cursor.holder, cursor.fence, cursor.until_ms),
            )
        gaps = {f"{group}:{p}": f"{after} {to}" for (group, p), (after, to) in model.gaps.items()}
        assert hashes.get("gaps", {}) == gaps
        for group in GROUPS:
            assert found.indexes.get(f"holders:{group}", {}) == model.holders.get(group, {})


def run(socket: str, examples: int, length: int, **more: Any) -> None:
    """Run the state machine on the store at a socket, which it empties after each example."""
    with asyncio.Runner() as runner:
        opened = Connection(StoreAddress(socket=socket), SCRIPTS)
        runner.run(opened.open())
        machine = type("Machine", (CursorMachine,), {"connection": opened, "loop": runner.get_loop()})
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


def test_cursors_match_their_model(store_socket: str) -> None:
    """Cursors return and store what their model does, after any sequence of steps."""
    run(store_socket, 8, 60, phases=[Phase.generate])


@pytest.mark.soak
def test_cursors_match_their_model_for_long(store_socket: str) -> None:
    """Cursors match their model in many long random sequences."""
    run(store_socket, int(os.environ.get("SOAK_RUNS", "200")), 200)


@pytest.mark.soak
@pytest.mark.parametrize("bug", BUGS)
def test_a_planted_bug_is_found(store_socket: str, monkeypatch: pytest.MonkeyPatch, bug: str) -> None:
    """The state machine finds each planted bug."""
    PlantedBug(*BUGS[bug]).plant(monkeypatch)
    with pytest.raises((AssertionError, Flaky)):  # when a bug shows depends on the ids that the store assigns
        run(store_socket, 500, 120, **BUG_SEARCH)
