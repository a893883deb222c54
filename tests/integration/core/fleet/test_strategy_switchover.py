"""Strategy switchovers between processes: never two strategies at once, and never a partial switchover."""

from __future__ import annotations

import asyncio
import itertools
import os
import random
import signal
from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from typing import TYPE_CHECKING, NamedTuple

import psutil
import pytest
from tests.integration import switchover_worker
from tests.integration.switchover_worker import (
    ALL_SCRIPTS,
    BOUNDS,
    BRIEF_MS,
    COMPONENT,
    LONG_MS,
    NAMES,
    create_reconciler,
    key_of,
)
from tests.support.process_forks import FORKS

from claudebench.core.log.stream import EventLog
from claudebench.core.patterns.state import (
    BEGIN,
    COMPLETE,
    GIVE_UP,
    SWITCH,
    UNDO,
    ComponentStore,
    MemberState,
    MemberStatus,
    SwitchoverPhase,
)
from claudebench.core.patterns.switchover import Switchover
from claudebench.core.store.address import StoreAddress
from claudebench.core.store.connection import Connection
from claudebench.core.store.lease import RoleLeases
from claudebench.core.store.origin import Origin
from claudebench.errors import Conflict, LimitReached, NotFound, Stale, TimedOut
from claudebench.server.app import CATALOGUE
from claudebench.testing import eventually

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterator
    from multiprocessing.context import ForkServerProcess

    from claudebench.core.patterns.reconciler import Reconciler
    from claudebench.core.patterns.state import ComponentSnapshot, DesiredState, SwitchoverStepResult
    from claudebench.core.patterns.switchover import SwitchoverOutcome
    from claudebench.core.store.lease import RoleLease
    from claudebench.core.store.resp import Argument
    from claudebench.core.store.script import LuaScript

A, B, C = NAMES
TIMEOUT_S = 60
_numbers = itertools.count(1)


class HistoryEntry(NamedTuple):
    """One action of a member."""

    what: str
    strategy: str
    epoch: int
    process: str


class Members:
    """The members of a component in one workspace, as separate processes or as tasks of this process."""

    def __init__(self, connection: Connection, workspace: str) -> None:
        self.connection = connection
        self.workspace = workspace
        self.components = ComponentStore(connection)
        self.switchover = Switchover(self.components, RoleLeases(connection), "test", replace(BOUNDS, lease_ms=LONG_MS))
        self.processes: dict[str, ForkServerProcess] = {}
        self.reconcilers: dict[str, Reconciler] = {}
        self.tasks: dict[str, asyncio.Task[None]] = {}

    def start_processes(self, *names: str, lease_ms: int = LONG_MS) -> None:
        """Start members as separate processes."""
        for name in names:
            arguments = (self.connection.address.socket, self.workspace, name, lease_ms)
            self.processes[name] = FORKS.Process(target=switchover_worker.run_member, args=arguments, daemon=True)
            self.processes[name].start()

    def start_coordinator(self, target: str, halts: str) -> None:
        """Start a process that runs a switchover and halts at a step."""
        arguments = (self.connection.address.socket, self.workspace, target, halts)
        self.processes["leader"] = FORKS.Process(target=switchover_worker.run_coordinator, args=arguments, daemon=True)
        self.processes["leader"].start()

    def run_here(self, *names: str, lease_ms: int = LONG_MS) -> None:
        """Run members as tasks of this process."""
        for name in names:
            self.reconcilers[name] = create_reconciler(self.connection, self.workspace, name, lease_ms)
            self.tasks[name] = asyncio.create_task(self.reconcilers[name].run())

    async def stop_all(self) -> None:
        """Stop every member and process."""
        for task in self.tasks.values():
            task.cancel()
        if self.tasks:
            await asyncio.wait(self.tasks.values())
        for process in self.processes.values():
            process.kill()
            await asyncio.to_thread(process.join)

    async def kill(self, name: str) -> None:
        """Kill a process and record that it is gone."""
        process = self.processes.pop(name)
        process.kill()
        await asyncio.to_thread(process.join)
        await self.record_gone(name)

    async def kill_coordinator(self) -> None:
        """Kill the coordinator and expire its lease."""
        await self.kill("leader")
        await self.connection.command("HSET", f"cb:{{{self.workspace}}}:role:switch:{COMPONENT}", "untilMs", 0)

    async def suspend(self, name: str) -> None:
        """Suspend a process and record it as gone, so that its later work counts as late."""
        pid = self.pid(name)
        os.kill(pid, signal.SIGSTOP)
        await eventually(lambda: psutil.Process(pid).status() == psutil.STATUS_STOPPED)
        await self.connection.command("PING")
        await self.record_gone(name)

    def resume(self, name: str) -> None:
        """Resume a suspended process."""
        os.kill(self.pid(name), signal.SIGCONT)

    def pid(self, name: str) -> int:
        """Return the id of a process."""
        pid = self.processes[name].pid
        assert pid
        return pid

    async def record_gone(self, name: str) -> None:
        """Record that a member is no longer alive."""
        await self.connection.command("RPUSH", key_of(self.workspace, "all"), f"gone - 0 {name}")

    async def inject(self, *faults: str) -> None:
        """Inject faults."""
        await self.connection.command("SADD", key_of(self.workspace, "faults"), *faults)

    async def clear_faults(self) -> None:
        """Remove all injected faults."""
        await self.connection.command("DEL", key_of(self.workspace, "faults"))

    async def switch(self, target: str, timeout_s: float = TIMEOUT_S) -> SwitchoverOutcome:
        """Run a switchover from this process."""
        return await self.switchover.switch(Origin(self.workspace), COMPONENT, target, timeout_s)

    async def view(self) -> ComponentSnapshot:
        """Return the state of the component."""
        return await self.components.show(self.workspace, COMPONENT)

    async def desired_state(self) -> DesiredState:
        """Return the desired state."""
        return (await self.view()).desired

    async def is_in(self, phase: SwitchoverPhase) -> bool:
        """Whether the component is in a phase."""
        return (await self.desired_state()).phase is phase

    async def all_run(self, strategy: str, *names: str) -> bool:
        """Whether the component is steady and exactly these members run the strategy."""
        view = await self.view()
        running = sorted(each.process for each in view.members) == sorted(names)
        is_steady = view.desired.phase is SwitchoverPhase.STEADY and view.desired.strategy == strategy
        return running and is_steady and not view.members_not_in(MemberState.RUNNING)

    async def all_run_current(self, *names: str) -> bool:
        """Whether exactly these members run the current strategy."""
        return await self.all_run((await self.desired_state()).strategy, *names)

    async def wait_until_running(self, strategy: str, *names: str) -> None:
        """Wait until exactly these members run the strategy."""
        await eventually(lambda: self.all_run(strategy, *names), timeout_s=TIMEOUT_S)

    async def lines(self, what: str) -> list[str]:
        """Return a list that the members write."""
        return [line.decode() for line in await self.connection.command("LRANGE", key_of(self.workspace, what), 0, -1)]

    async def history(self) -> list[HistoryEntry]:
        """Return the actions of all members in order."""
        rows = (line.split() for line in await self.lines("all"))
        return [HistoryEntry(what, strategy, int(epoch), process) for what, strategy, epoch, process in rows]

    async def started(self, process: str) -> list[str]:
        """Return the strategies that a member has started, in order."""
        return [each.strategy for each in await self.history() if each.process == process and each.what == "start"]

    async def steps(self) -> list[tuple[str, str, str]]:
        """Return the switchover events as type, former strategy and target strategy."""
        page = await EventLog(self.connection, CATALOGUE).page(self.workspace, "", 1000, ["pattern.switch.*"])
        return [(each.type.removeprefix("pattern.switch."), each.data["from"], each.data["to"]) for each in page.events]

    async def check(self) -> None:
        """Check that live members never ran different strategies at once; a resumed member counts as live again."""
        running: dict[str, tuple[str, int]] = {}
        last: dict[str, tuple[str, int]] = {}
        for entry in await self.history():
            current = (entry.strategy, entry.epoch)
            if entry.what == "start":
                assert entry.process not in running, f"{entry} while it runs {running}"
                running[entry.process] = last[entry.process] = current
            elif entry.what == "work":
                assert last.get(entry.process) == current, f"{entry} is late"
                running[entry.process] = current
            elif running.pop(entry.process, None) and entry.what == "stop":
                del last[entry.process]
            assert len({strategy for strategy, _ in running.values()}) <= 1, f"{entry} while others run {running}"


@pytest.fixture(scope="module", autouse=True)
def _preload() -> Iterator[None]:
    """Start the fork server once before the tests."""
    first = FORKS.Process(target=print)
    first.start()
    yield
    first.join()


@asynccontextmanager
async def open_members(store_socket: str) -> AsyncIterator[Members]:
    """Members in their own workspace, stopped after the block."""
    connection = Connection(StoreAddress(socket=store_socket), ALL_SCRIPTS)
    await connection.open()
    members = Members(connection, f"component{next(_numbers)}")
    try:
        yield members
        await members.check()
    finally:
        await members.stop_all()
        await connection.close()


@pytest.fixture
async def members(store_socket: str) -> AsyncIterator[Members]:
    """The members of a test; their history is checked at the end."""
    async with open_members(store_socket) as members:
        yield members


async def test_switchover_between_all_strategies(members: Members) -> None:
    """In a switchover between any two strategies, all members stop before any starts, and each step has an event."""
    members.start_processes("a", "b", "c")
    await members.wait_until_running(C, "a", "b", "c")
    rounds = [(C, A), (A, B), (B, C), (C, B), (B, A), (A, C)]
    for former, target in rounds:
        outcome = await members.switch(target)
        assert (outcome.former, outcome.target, outcome.is_completed, outcome.reason) == (former, target, True, "")
        assert await members.all_run(target, "a", "b", "c")

    steps = ("started", "switched", "completed")
    assert await members.steps() == [(step, *each) for each in rounds for step in steps]
    desired = await members.desired_state()
    assert (desired.epoch, desired.target, desired.former) == (len(rounds) * 2, "", "")
    for name in "abc":
        assert await members.started(name) == [C, *(target for _, target in rounds)]


FORWARD = (BEGIN, SWITCH, COMPLETE)
BACKWARD = (GIVE_UP, UNDO)


async def test_killed_coordinator_is_replaced(members: Members) -> None:
    """When the coordinator is killed before or after any step, another process completes the switchover."""
    members.start_processes("a", "b", "c")
    await members.wait_until_running(C, "a", "b", "c")
    former = C
    others = itertools.cycle((A, B, C))
    for when, script in itertools.product(("before", "after"), (*FORWARD, *BACKWARD)):
        target = next(each for each in others if each != former)
        if script in BACKWARD:
            await members.inject(f"b verify {target}")
        members.start_coordinator(target, f"{when} {script.name}")
        await eventually(lambda: members.lines("halted"), timeout_s=TIMEOUT_S)
        await members.kill_coordinator()
        await members.connection.command("DEL", key_of(members.workspace, "halted"))
        is_completed = script in FORWARD and (when, script) != ("before", BEGIN)
        former = target if is_completed else former
        await members.wait_until_running(former, "a", "b", "c")
        await members.clear_faults()
        await members.check()

    kinds = [what for what, _, _ in await members.steps()]
    assert kinds.count("started") == kinds.count("completed") + kinds.count("rolled_back")
    assert (kinds.count("completed"), kinds.count("rolled_back")) == (5, 4)


@pytest.mark.parametrize(
    ("action", "error"), [("start", "cannot start with ***"), ("verify", "cannot verify with ***")]
)
async def test_failed_strategy_is_rolled_back(members: Members, action: str, error: str) -> None:
    """A strategy that fails to start or verify on one member is rolled back on all members."""
    members.run_here("a", "b", "c")
    await members.wait_until_running(C, "a", "b", "c")
    await members.inject(f"b {action} {A}")

    outcome = await members.switch(A)

    assert (outcome.is_completed, outcome.reason) == (False, f"b failed: RuntimeError: {error}")
    await members.wait_until_running(C, "a", "b", "c")
    assert [each for each, _, _ in await members.steps()] == ["started", "switched", "rolling_back", "rolled_back"]
    assert (await members.desired_state()).reason == outcome.reason


async def test_hanging_verification_fails(members: Members, monkeypatch: pytest.MonkeyPatch) -> None:
    """A verification that exceeds its time limit fails."""
    members.run_here("a")
    monkeypatch.setattr(switchover_worker, "TIMING", replace(switchover_worker.TIMING, verify_s=2.0))
    members.run_here("b")
    await members.wait_until_running(C, "a", "b")
    await members.inject("b hang verify")

    outcome = await members.switch(A)
    await members.clear_faults()

    assert outcome.reason == "b failed: TimeoutError: it took more than 2 s"
    await members.wait_until_running(C, "a", "b")


async def test_hanging_drain_is_stopped(members: Members) -> None:
    """A strategy that does not drain in time is stopped, and the switchover continues."""
    members.run_here("a", "b")
    await members.wait_until_running(C, "a", "b")
    await members.inject("b hang drain")

    outcome = await members.switch(A)

    assert outcome.is_completed
    assert await members.all_run(A, "a", "b")


async def test_slow_stop_is_rolled_back(members: Members) -> None:
    """A switchover whose members do not stop in time is rolled back before any member starts the target."""
    members.run_here("a", "b")
    await members.wait_until_running(C, "a", "b")
    await members.inject("b hang stop")

    outcome = await members.switch(A, timeout_s=4)

    assert (outcome.is_completed, outcome.reason) == (False, "hybrid did not stop in time on b")
    await members.clear_faults()
    await members.wait_until_running(C, "a", "b")
    assert [each for each, _, _ in await members.steps()] == ["started", "rolled_back"]
    assert A not in await members.started("a")


async def test_suspended_member_resumes_with_the_current_strategy(members: Members) -> None:
    """A member suspended past its lease delays no switchover and resumes with the current strategy."""
    members.start_processes("a", "c")
    members.start_processes("b", lease_ms=BRIEF_MS)
    await members.wait_until_running(C, "a", "b", "c")
    for target in (A, B):
        await members.suspend("b")
        outcome = await members.switch(target)
        assert outcome.is_completed
        assert await members.all_run(target, "a", "c")
        members.resume("b")
        await members.wait_until_running(target, "a", "b", "c")

    assert [strategy for strategy, _ in itertools.groupby(await members.started("b"))] == [C, A, B]


async def test_killed_member_delays_until_its_lease_ends(members: Members) -> None:
    """A switchover waits for a killed member only until its lease expires."""
    members.start_processes("a")
    members.start_processes("b", lease_ms=BRIEF_MS)
    await members.wait_until_running(C, "a", "b")
    await members.kill("b")

    assert (await members.switch(A)).is_completed
    assert await members.all_run(A, "a")


@pytest.mark.soak
async def test_random_faults(members: Members) -> None:
    """The members agree on one strategy after random kills, suspensions and failures."""
    rng = random.Random(7)
    steps = [f"{when} {script.name}" for when in ("before", "after") for script in (*FORWARD, *BACKWARD)]
    members.start_processes("m0", "m1", "m2", lease_ms=BRIEF_MS)
    for turn in range(8):
        names = sorted(members.processes)
        target = rng.choice(NAMES)
        if rng.random() < 0.4:
            await members.inject(f"{rng.choice(names)} {rng.choice(('start', 'verify', 'drain'))} {target}")
        members.start_coordinator(target, rng.choice(steps))
        paused = rng.choice(names)
        await asyncio.sleep(rng.random() * 0.3)
        await members.suspend(paused)
        killed = rng.choice(names)
        await members.kill(killed)
        await asyncio.sleep(rng.random() * 0.8)
        members.start_processes(f"m{turn + 3}", lease_ms=BRIEF_MS)
        await members.kill_coordinator()
        if paused != killed:
            members.resume(paused)
        await members.clear_faults()
        await eventually(lambda: members.all_run_current(*members.processes), timeout_s=TIMEOUT_S)
        await members.check()


async def test_concurrent_switchover_is_refused(members: Members) -> None:
    """Of two concurrent switchovers, one completes and the other is refused without any change."""
    members.run_here("a", "b")
    await members.wait_until_running(C, "a", "b")

    results = await asyncio.gather(members.switch(A), members.switch(B), return_exceptions=True)

    (refused,) = (each for each in results if isinstance(each, BaseException))
    assert isinstance(refused, Conflict)
    assert [each for each, _, _ in await members.steps()] == ["started", "switched", "completed"]


async def test_switchover_to_the_current_strategy_is_refused(members: Members) -> None:
    """A switchover to the current strategy is refused and does not block the next one."""
    with pytest.raises(Conflict, match="in force"):
        await members.switch(C)
    assert (await members.switch(A)).is_completed
    with pytest.raises(Conflict, match="in force"):
        await members.switch(A)
    assert (await members.desired_state()).epoch == 2


async def test_component_without_members_switches_at_once(members: Members) -> None:
    """A component without live members switches at once, and later members run the new strategy."""
    await members.components.follow(members.workspace, COMPONENT, "gone", 1, MemberStatus())

    async def has_expired() -> bool:
        return not (await members.view()).members

    await eventually(has_expired)
    assert (await members.switch(B)).is_completed
    members.run_here("a")
    await members.wait_until_running(B, "a")
    assert await members.started("a") == [B]


@pytest.mark.parametrize("phase", [SwitchoverPhase.DRAINING, SwitchoverPhase.VERIFYING, SwitchoverPhase.ROLLING_BACK])
async def test_member_joins_during_a_switchover(members: Members, phase: SwitchoverPhase) -> None:
    """A member that joins during a switchover follows its current phase, and the switchover waits for it."""
    members.run_here("a", "b")
    await members.wait_until_running(C, "a", "b")
    await members.inject("b hang verify" if phase is SwitchoverPhase.VERIFYING else "b hang stop")
    if phase is SwitchoverPhase.ROLLING_BACK:
        await members.clear_faults()
        await members.inject(f"a verify {A}")
        switching = asyncio.create_task(members.switch(A))
        await eventually(lambda: members.is_in(SwitchoverPhase.VERIFYING))
        await members.inject("b hang stop")
    else:
        switching = asyncio.create_task(members.switch(A))
    await eventually(lambda: members.is_in(phase))
    members.run_here("d")
    state = MemberState.RUNNING if phase is SwitchoverPhase.VERIFYING else MemberState.STOPPED

    async def has_joined() -> bool:
        view = await members.view()
        status = MemberStatus(view.desired.epoch, state)
        return view.desired.phase is phase and ("d", status) in [(each.process, each.status) for each in view.members]

    await eventually(has_joined)
    assert await members.started("d") == ([A] if phase is SwitchoverPhase.VERIFYING else [])
    await members.clear_faults()

    outcome = await switching

    assert outcome.is_completed == (phase is not SwitchoverPhase.ROLLING_BACK)
    await members.wait_until_running(outcome.target if outcome.is_completed else C, "a", "b", "d")


async def test_strategy_stops_when_the_lease_expires(members: Members) -> None:
    """During a store outage a strategy runs until its lease expires, and starts again when the store is back."""
    members.run_here("a", lease_ms=BRIEF_MS)
    await members.wait_until_running(C, "a")
    reconciler = members.reconcilers["a"]
    await members.connection.command("CLIENT", "PAUSE", 2500, "ALL")
    assert reconciler.strategy == C
    await eventually(lambda: not reconciler.is_lease_valid)
    await eventually(lambda: not reconciler.strategy)

    async def has_restarted() -> bool:
        return len(await members.started("a")) > 1

    await eventually(has_restarted)
    await members.wait_until_running(C, "a")


async def test_failed_start_is_retried(members: Members) -> None:
    """A strategy that fails to start is reported as failed and retried until it works."""
    await members.inject(f"a start {C}")
    members.run_here("a")

    async def has_failed() -> bool:
        return [each.process for each in (await members.view()).failed] == ["a"]

    await eventually(has_failed)
    await members.clear_faults()
    await members.wait_until_running(C, "a")


async def test_stopped_member_leaves_at_once(members: Members) -> None:
    """A member that ends stops its strategy and no longer delays a switchover."""
    members.run_here("a", "b")
    await members.wait_until_running(C, "a", "b")
    members.tasks["b"].cancel()
    with suppress(asyncio.CancelledError):
        await members.tasks["b"]

    assert await members.all_run(C, "a")
    assert (await members.history())[-1].what in {"stop", "work"}
    assert (await members.switch(A)).is_completed


async def test_member_that_cannot_stop_stays(members: Members) -> None:
    """A member that ends but cannot stop its strategy remains a member until its lease expires."""
    members.run_here("a")
    await members.wait_until_running(C, "a")
    await members.inject("a hang stop")
    members.tasks["a"].cancel()
    with suppress(asyncio.CancelledError):
        await members.tasks["a"]

    assert [each.process for each in (await members.view()).members] == ["a"]
    await members.clear_faults()

    async def has_stopped() -> bool:
        return (await members.history())[-1].what == "stop"

    await eventually(has_stopped)


async def test_first_member_sets_the_default(members: Members) -> None:
    """The first member sets the strategy for all; after the last one has left, the next sets it again."""
    other = ComponentStore(members.connection, defaults={COMPONENT: A})
    first = await members.components.follow(members.workspace, COMPONENT, "a", 5000, MemberStatus())
    second = await other.follow(members.workspace, COMPONENT, "b", 5000, MemberStatus())
    assert (first.strategy, second.strategy) == (C, C)

    await members.components.leave(members.workspace, COMPONENT, "a")
    await members.components.leave(members.workspace, COMPONENT, "b")

    assert (await other.follow(members.workspace, COMPONENT, "b", 5000, MemberStatus())).strategy == A


async def test_slow_member_times_out(members: Members) -> None:
    """A switchover with a slow member is rolled back, and the call times out if the rollback is slow too."""
    quick = replace(BOUNDS, lease_ms=LONG_MS, verify_max_s=1, undo_max_s=0.3)
    switchover = Switchover(members.components, RoleLeases(members.connection), "test", quick)
    members.run_here("a")
    await members.wait_until_running(C, "a")

    async def follow(phase: SwitchoverPhase, status: MemberStatus) -> DesiredState:
        desired = await members.components.follow(members.workspace, COMPONENT, "slow", 60_000, status)
        assert desired.phase is phase
        return desired

    switching = asyncio.create_task(switchover.switch(Origin(members.workspace), COMPONENT, A, 3))
    draining = await eventually(lambda: follow(SwitchoverPhase.DRAINING, MemberStatus()))
    rolling_back = await eventually(lambda: follow(SwitchoverPhase.ROLLING_BACK, MemberStatus(draining.epoch)))
    with pytest.raises(TimedOut, match="has not stopped yet on slow") as caught:
        await switching
    assert caught.value.outcome == "unknown"
    assert str(caught.value.data["reason"]).startswith("centralized did not start in time on ")
    assert await members.is_in(SwitchoverPhase.ROLLING_BACK)

    await members.components.follow(members.workspace, COMPONENT, "slow", 60_000, MemberStatus(rolling_back.epoch))
    await eventually(lambda: members.is_in(SwitchoverPhase.STEADY))
    await members.components.leave(members.workspace, COMPONENT, "slow")
    await members.wait_until_running(C, "a")


async def test_coordinator_renews_its_lease(members: Members) -> None:
    """The coordinator keeps its role in a switchover that lasts longer than its lease."""
    members.run_here("a", "b")
    await members.wait_until_running(C, "a", "b")
    await members.inject("a hang stop")
    bounds = replace(BOUNDS, lease_ms=BRIEF_MS * 2)
    switchover = Switchover(members.components, RoleLeases(members.connection), "test", bounds)
    switching = asyncio.create_task(switchover.switch(Origin(members.workspace), COMPONENT, A))
    await eventually(lambda: members.is_in(SwitchoverPhase.DRAINING))
    term = (await members.view()).term
    duration_ms = bounds.lease_ms * 1.3

    async def exceeds_the_lease() -> bool:
        view = await members.view()
        return view.now_ms - view.desired.since_ms > duration_ms

    await eventually(exceeds_the_lease)
    assert (await members.view()).term == term
    await members.clear_faults()
    assert (await switching).is_completed


async def test_failed_stop_is_retried(members: Members) -> None:
    """A failed stop is retried, and the next strategy starts only after the old one has stopped."""
    members.run_here("a")
    await members.wait_until_running(C, "a")
    await members.inject(f"a stop {C}")
    switching = asyncio.create_task(members.switch(A))
    await eventually(lambda: members.is_in(SwitchoverPhase.DRAINING))
    reconciler = members.reconcilers["a"]
    await eventually(lambda: not reconciler.strategy)
    assert not switching.done()
    await members.clear_faults()

    assert (await switching).is_completed
    assert await members.started("a") == [C, A]


async def test_outdated_desired_state_is_skipped(members: Members) -> None:
    """A member that stops slowly skips desired states that have been replaced in the meantime."""
    members.run_here("a")
    await members.wait_until_running(C, "a")
    await members.inject("a hang drain", "a hang stop")
    reconciler = members.reconcilers["a"]
    rolled_back = await members.switch(A, timeout_s=0.2)
    await eventually(lambda: reconciler.desired and reconciler.desired.epoch == rolled_back.epoch)
    switching = asyncio.create_task(members.switch(B))
    await eventually(lambda: reconciler.desired and reconciler.desired.phase is SwitchoverPhase.DRAINING)
    await members.clear_faults()

    assert (await switching).is_completed
    assert await members.started("a") == [C, B]


async def test_unknown_strategy_is_rolled_back(members: Members) -> None:
    """A member that does not know the target strategy reports a failure, and the switchover is rolled back."""
    members.run_here("a", "b")
    await members.wait_until_running(C, "a", "b")
    del members.reconcilers["b"]._make[A]  # type: ignore[attr-defined]

    outcome = await members.switch(A)

    assert outcome.reason == "b failed: LookupError: this server has no strategy 'centralized'"
    await members.wait_until_running(C, "a", "b")


class LostReplyComponents(ComponentStore):
    """Loses the reply of every step after applying it."""

    async def step(
        self, script: LuaScript, origin: Origin, lease: RoleLease, desired: DesiredState, *arguments: Argument
    ) -> SwitchoverStepResult:
        """Apply a step and time out."""
        await super().step(script, origin, lease, desired, *arguments)
        raise TimedOut("no answer", outcome="unknown")


async def test_step_with_a_lost_reply_is_not_repeated(members: Members) -> None:
    """A step whose reply was lost is not applied twice."""
    members.run_here("a", "b")
    await members.wait_until_running(C, "a", "b")
    switchover = Switchover(LostReplyComponents(members.connection), RoleLeases(members.connection), "test", BOUNDS)

    outcome = await switchover.switch(Origin(members.workspace), COMPONENT, A)

    assert (outcome.is_completed, outcome.former, outcome.target) == (True, C, A)
    assert [each for each, _, _ in await members.steps()] == ["started", "switched", "completed"]


class LostRoleComponents(ComponentStore):
    """Delays a step until another process has become the coordinator."""

    async def step(
        self, script: LuaScript, origin: Origin, lease: RoleLease, desired: DesiredState, *arguments: Argument
    ) -> SwitchoverStepResult:
        """Apply a step after the role was lost."""
        if script is SWITCH:
            leases = RoleLeases(self.connection)
            await eventually(lambda: leases.acquire(lease.workspace, lease.role, "another", 5000))
        return await super().step(script, origin, lease, desired, *arguments)


async def test_former_coordinator_is_refused(members: Members) -> None:
    """A coordinator that has lost its role is refused, and its call reports an unknown outcome."""
    members.run_here("a")
    await members.wait_until_running(C, "a")
    switchover = Switchover(LostRoleComponents(members.connection), RoleLeases(members.connection), "test", BOUNDS)

    with pytest.raises(Stale, match="another process has taken over") as caught:
        await switchover.switch(Origin(members.workspace), COMPONENT, A)

    assert caught.value.outcome == "unknown"


class CompletedElsewhereComponents(ComponentStore):
    """Lets another process complete the switchover before the coordinator reads its state."""

    async def show(self, workspace: str, component: str) -> ComponentSnapshot:
        """Return the state after another process has completed the switchover."""
        if (await super().show(workspace, component)).desired.phase is not SwitchoverPhase.STEADY:
            other = Switchover(ComponentStore(self.connection), RoleLeases(self.connection), "another", BOUNDS)
            await eventually(lambda: other.resume(workspace, component))
        return await super().show(workspace, component)


async def test_switchover_completed_by_another_process(members: Members) -> None:
    """A coordinator whose switchover was completed by another process reports that it was replaced."""
    switchover = Switchover(
        CompletedElsewhereComponents(members.connection), RoleLeases(members.connection), "test", BOUNDS
    )

    with pytest.raises(Stale, match="another process has taken over"):
        await switchover.switch(Origin(members.workspace), COMPONENT, A)

    assert [each for each, _, _ in await members.steps()] == ["started", "switched", "completed"]


async def test_invalid_step_is_refused(members: Members) -> None:
    """A step for another phase, epoch or coordinator, or before all members are ready, is refused."""
    leases = RoleLeases(members.connection)
    origin = Origin(members.workspace)
    lease = await leases.acquire(members.workspace, "switch:events", "me", 60_000)
    assert lease
    steady = await members.desired_state()
    for script, arguments in ((SWITCH, ()), (COMPLETE, ()), (GIVE_UP, ("why",)), (UNDO, ())):
        with pytest.raises(Conflict):
            await members.components.step(script, origin, lease, steady, *arguments)
    await members.components.step(BEGIN, origin, lease, steady, A)
    draining = await members.desired_state()
    await members.components.follow(members.workspace, COMPONENT, "slow", 60_000, MemberStatus(steady.epoch))
    later = replace(draining, epoch=draining.epoch + 1)
    refused = ((BEGIN, draining, (B,), "current"), (SWITCH, later, (), "current"), (SWITCH, draining, (), "process"))
    for script, desired, arguments, key in refused:
        with pytest.raises(Conflict) as caught:
            await members.components.step(script, origin, lease, desired, *arguments)
        assert key in caught.value.data
    await leases.release(lease)
    with pytest.raises(Stale):
        await members.components.step(GIVE_UP, origin, lease, draining, "why")

    assert await members.desired_state() == draining


async def test_member_limits(members: Members) -> None:
    """A component has at most 1,000 live members, with valid names and leases."""
    members_key, statuses_key = (f"cb:{{{members.workspace}}}:{kind}:events" for kind in ("members", "places"))
    names = [f"m{number}" for number in range(1000)]

    async def set_expiry(ms: str) -> None:
        await members.connection.command(
            "ZADD", members_key, *itertools.chain.from_iterable((ms, name) for name in names)
        )

    await set_expiry("9e15")
    await members.connection.command(
        "HSET", statuses_key, *itertools.chain.from_iterable((name, "0 stopped ") for name in names)
    )
    with pytest.raises(LimitReached):
        await members.components.follow(members.workspace, COMPONENT, "late", 5000, MemberStatus())
    view = await members.view()
    assert (len(view.members), max(each.until_ms for each in view.members) <= view.now_ms + 60_000) == (1000, True)
    await set_expiry("1")
    await members.components.follow(members.workspace, COMPONENT, "late", 5000, MemberStatus())
    assert [
        await members.connection.command(*command) for command in (("ZCARD", members_key), ("HLEN", statuses_key))
    ] == [1, 1]
    for process, lease_ms in (("", 5000), ("x" * 65, 5000), ("a b", 5000), ("a", 0), ("a", 60_001)):
        with pytest.raises(ValueError, match="cannot become a member"):
            await members.components.follow(members.workspace, COMPONENT, process, lease_ms, MemberStatus())
    with pytest.raises(NotFound):
        await members.components.show(members.workspace, "event")
