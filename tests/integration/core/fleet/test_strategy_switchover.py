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
    ParticipantState,
    ParticipantStatus,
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
    """One action of a participant."""

    what: str
    strategy: str
    epoch: int
    process: str


class Participants:
    """The participants of a component in one workspace, as separate processes or as tasks of this process."""

    def __init__(self, connection: Connection, workspace: str) -> None:
        self.connection = connection
        self.workspace = workspace
        self.components = ComponentStore(connection)
        self.switchover = Switchover(self.components, RoleLeases(connection), "test", replace(BOUNDS, lease_ms=LONG_MS))
        self.processes: dict[str, ForkServerProcess] = {}
        self.reconcilers: dict[str, Reconciler] = {}
        self.tasks: dict[str, asyncio.Task[None]] = {}

    def start_processes(self, *names: str, lease_ms: int = LONG_MS) -> None:
        """Start participants as separate processes."""
        for name in names:
            arguments = (self.connection.address.socket, self.workspace, name, lease_ms)
            self.processes[name] = FORKS.Process(target=switchover_worker.run_participant, args=arguments, daemon=True)
            self.processes[name].start()

    def start_coordinator(self, target: str, halts: str) -> None:
        """Start a process that runs a switchover and halts at a step."""
        arguments = (self.connection.address.socket, self.workspace, target, halts)
        self.processes["leader"] = FORKS.Process(target=switchover_worker.run_coordinator, args=arguments, daemon=True)
        self.processes["leader"].start()

    def run_here(self, *names: str, lease_ms: int = LONG_MS) -> None:
        """Run participants as tasks of this process."""
        for name in names:
            self.reconcilers[name] = create_reconciler(self.connection, self.workspace, name, lease_ms)
            self.tasks[name] = asyncio.create_task(self.reconcilers[name].run())

    async def stop_all(self) -> None:
        """Stop every participant and process."""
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
        """Record that a participant is no longer alive."""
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
        """Whether the component is steady and exactly these participants run the strategy."""
        view = await self.view()
        running = sorted(each.process for each in view.participants) == sorted(names)
        is_steady = view.desired.phase is SwitchoverPhase.STEADY and view.desired.strategy == strategy
        return running and is_steady and not view.participants_not_in(ParticipantState.RUNNING)

    async def all_run_current(self, *names: str) -> bool:
        """Whether exactly these participants run the current strategy."""
        return await self.all_run((await self.desired_state()).strategy, *names)

    async def wait_until_running(self, strategy: str, *names: str) -> None:
        """Wait until exactly these participants run the strategy."""
        await eventually(lambda: self.all_run(strategy, *names), timeout_s=TIMEOUT_S)

    async def lines(self, what: str) -> list[str]:
        """Return a list that the participants write."""
        return [line.decode() for line in await self.connection.command("LRANGE", key_of(self.workspace, what), 0, -1)]

    async def history(self) -> list[HistoryEntry]:
        """Return the actions of all participants in order."""
        rows = (line.split() for line in await self.lines("all"))
        return [HistoryEntry(what, strategy, int(epoch), process) for what, strategy, epoch, process in rows]

    async def started(self, process: str) -> list[str]:
        """Return the strategies that a participant has started, in order."""
        return [each.strategy for each in await self.history() if each.process == process and each.what == "start"]

    async def steps(self) -> list[tuple[str, str, str]]:
        """Return the switchover events as type, former strategy and target strategy."""
        page = await EventLog(self.connection, CATALOGUE).page(self.workspace, "", 1000, ["pattern.switch.*"])
        return [(each.type.removeprefix("pattern.switch."), each.data["from"], each.data["to"]) for each in page.events]

    async def check(self) -> None:
        """Check that live participants never ran different strategies at once; a resumed one counts as live again."""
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
async def open_participants(store_socket: str) -> AsyncIterator[Participants]:
    """Participants in their own workspace, stopped after the block."""
    connection = Connection(StoreAddress(socket=store_socket), ALL_SCRIPTS)
    await connection.open()
    participants = Participants(connection, f"component{next(_numbers)}")
    try:
        yield participants
        await participants.check()
    finally:
        await participants.stop_all()
        await connection.close()


@pytest.fixture
async def participants(store_socket: str) -> AsyncIterator[Participants]:
    """The participants of a test; their history is checked at the end."""
    async with open_participants(store_socket) as participants:
        yield participants


async def test_switchover_between_all_strategies(participants: Participants) -> None:
    """Between any two strategies, all participants stop before any starts, and each step has an event."""
    participants.start_processes("a", "b", "c")
    await participants.wait_until_running(C, "a", "b", "c")
    rounds = [(C, A), (A, B), (B, C), (C, B), (B, A), (A, C)]
    for former, target in rounds:
        outcome = await participants.switch(target)
        assert (outcome.former, outcome.target, outcome.is_completed, outcome.reason) == (former, target, True, "")
        assert await participants.all_run(target, "a", "b", "c")

    steps = ("started", "switched", "completed")
    assert await participants.steps() == [(step, *each) for each in rounds for step in steps]
    desired = await participants.desired_state()
    assert (desired.epoch, desired.target, desired.former) == (len(rounds) * 2, "", "")
    for name in "abc":
        assert await participants.started(name) == [C, *(target for _, target in rounds)]


FORWARD = (BEGIN, SWITCH, COMPLETE)
BACKWARD = (GIVE_UP, UNDO)


async def test_killed_coordinator_is_replaced(participants: Participants) -> None:
    """When the coordinator is killed before or after any step, another process completes the switchover."""
    participants.start_processes("a", "b", "c")
    await participants.wait_until_running(C, "a", "b", "c")
    former = C
    others = itertools.cycle((A, B, C))
    for when, script in itertools.product(("before", "after"), (*FORWARD, *BACKWARD)):
        target = next(each for each in others if each != former)
        if script in BACKWARD:
            await participants.inject(f"b verify {target}")
        participants.start_coordinator(target, f"{when} {script.name}")
        await eventually(lambda: participants.lines("halted"), timeout_s=TIMEOUT_S)
        await participants.kill_coordinator()
        await participants.connection.command("DEL", key_of(participants.workspace, "halted"))
        is_completed = script in FORWARD and (when, script) != ("before", BEGIN)
        former = target if is_completed else former
        await participants.wait_until_running(former, "a", "b", "c")
        await participants.clear_faults()
        await participants.check()

    kinds = [what for what, _, _ in await participants.steps()]
    assert kinds.count("started") == kinds.count("completed") + kinds.count("rolled_back")
    assert (kinds.count("completed"), kinds.count("rolled_back")) == (5, 4)


@pytest.mark.parametrize(
    ("action", "error"), [("start", "cannot start with ***"), ("verify", "cannot verify with ***")]
)
async def test_failed_strategy_is_rolled_back(participants: Participants, action: str, error: str) -> None:
    """A strategy that fails to start or verify on one participant is rolled back on all participants."""
    participants.run_here("a", "b", "c")
    await participants.wait_until_running(C, "a", "b", "c")
    await participants.inject(f"b {action} {A}")

    outcome = await participants.switch(A)

    assert (outcome.is_completed, outcome.reason) == (False, f"b failed: RuntimeError: {error}")
    await participants.wait_until_running(C, "a", "b", "c")
    assert [each for each, _, _ in await participants.steps()] == ["started", "switched", "rolling_back", "rolled_back"]
    assert (await participants.desired_state()).reason == outcome.reason


async def test_hanging_verification_fails(participants: Participants, monkeypatch: pytest.MonkeyPatch) -> None:
    """A verification that exceeds its time limit fails."""
    participants.run_here("a")
    monkeypatch.setattr(switchover_worker, "TIMING", replace(switchover_worker.TIMING, verify_s=2.0))
    participants.run_here("b")
    await participants.wait_until_running(C, "a", "b")
    await participants.inject("b hang verify")

    outcome = await participants.switch(A)
    await participants.clear_faults()

    assert outcome.reason == "b failed: TimeoutError: it took more than 2 s"
    await participants.wait_until_running(C, "a", "b")


async def test_hanging_drain_is_stopped(participants: Participants) -> None:
    """A strategy that does not drain in time is stopped, and the switchover continues."""
    participants.run_here("a", "b")
    await participants.wait_until_running(C, "a", "b")
    await participants.inject("b hang drain")

    outcome = await participants.switch(A)

    assert outcome.is_completed
    assert await participants.all_run(A, "a", "b")


async def test_slow_stop_is_rolled_back(participants: Participants) -> None:
    """A switchover whose participants do not stop in time is rolled back before any participant starts the target."""
    participants.run_here("a", "b")
    await participants.wait_until_running(C, "a", "b")
    await participants.inject("b hang stop")

    outcome = await participants.switch(A, timeout_s=4)

    assert (outcome.is_completed, outcome.reason) == (False, "hybrid did not stop in time on b")
    await participants.clear_faults()
    await participants.wait_until_running(C, "a", "b")
    assert [each for each, _, _ in await participants.steps()] == ["started", "rolled_back"]
    assert A not in await participants.started("a")


async def test_suspended_participant_resumes_with_the_current_strategy(participants: Participants) -> None:
    """A participant suspended past its lease delays no switchover and resumes with the current strategy."""
    participants.start_processes("a", "c")
    participants.start_processes("b", lease_ms=BRIEF_MS)
    await participants.wait_until_running(C, "a", "b", "c")
    for target in (A, B):
        await participants.suspend("b")
        outcome = await participants.switch(target)
        assert outcome.is_completed
        assert await participants.all_run(target, "a", "c")
        participants.resume("b")
        await participants.wait_until_running(target, "a", "b", "c")

    assert [strategy for strategy, _ in itertools.groupby(await participants.started("b"))] == [C, A, B]


async def test_killed_participant_delays_until_its_lease_ends(participants: Participants) -> None:
    """A switchover waits for a killed participant only until its lease expires."""
    participants.start_processes("a")
    participants.start_processes("b", lease_ms=BRIEF_MS)
    await participants.wait_until_running(C, "a", "b")
    await participants.kill("b")

    assert (await participants.switch(A)).is_completed
    assert await participants.all_run(A, "a")


@pytest.mark.soak
async def test_random_faults(participants: Participants) -> None:
    """The participants agree on one strategy after random kills, suspensions and failures."""
    rng = random.Random(7)
    steps = [f"{when} {script.name}" for when in ("before", "after") for script in (*FORWARD, *BACKWARD)]
    participants.start_processes("m0", "m1", "m2", lease_ms=BRIEF_MS)
    for turn in range(8):
        names = sorted(participants.processes)
        target = rng.choice(NAMES)
        if rng.random() < 0.4:
            await participants.inject(f"{rng.choice(names)} {rng.choice(('start', 'verify', 'drain'))} {target}")
        participants.start_coordinator(target, rng.choice(steps))
        paused = rng.choice(names)
        await asyncio.sleep(rng.random() * 0.3)
        await participants.suspend(paused)
        killed = rng.choice(names)
        await participants.kill(killed)
        await asyncio.sleep(rng.random() * 0.8)
        participants.start_processes(f"m{turn + 3}", lease_ms=BRIEF_MS)
        await participants.kill_coordinator()
        if paused != killed:
            participants.resume(paused)
        await participants.clear_faults()
        await eventually(lambda: participants.all_run_current(*participants.processes), timeout_s=TIMEOUT_S)
        await participants.check()


async def test_concurrent_switchover_is_refused(participants: Participants) -> None:
    """Of two concurrent switchovers, one completes and the other is refused without any change."""
    participants.run_here("a", "b")
    await participants.wait_until_running(C, "a", "b")

    results = await asyncio.gather(participants.switch(A), participants.switch(B), return_exceptions=True)

    (refused,) = (each for each in results if isinstance(each, BaseException))
    assert isinstance(refused, Conflict)
    assert [each for each, _, _ in await participants.steps()] == ["started", "switched", "completed"]


async def test_switchover_to_the_current_strategy_is_refused(participants: Participants) -> None:
    """A switchover to the current strategy is refused and does not block the next one."""
    with pytest.raises(Conflict, match="in force"):
        await participants.switch(C)
    assert (await participants.switch(A)).is_completed
    with pytest.raises(Conflict, match="in force"):
        await participants.switch(A)
    assert (await participants.desired_state()).epoch == 2


async def test_component_without_participants_switches_at_once(participants: Participants) -> None:
    """A component without live participants switches at once, and later participants run the new strategy."""
    await participants.components.follow(participants.workspace, COMPONENT, "gone", 1, ParticipantStatus())

    async def has_expired() -> bool:
        return not (await participants.view()).participants

    await eventually(has_expired)
    assert (await participants.switch(B)).is_completed
    participants.run_here("a")
    await participants.wait_until_running(B, "a")
    assert await participants.started("a") == [B]


@pytest.mark.parametrize("phase", [SwitchoverPhase.DRAINING, SwitchoverPhase.VERIFYING, SwitchoverPhase.ROLLING_BACK])
async def test_participant_joins_during_a_switchover(participants: Participants, phase: SwitchoverPhase) -> None:
    """A participant that joins during a switchover follows its current phase, and the switchover waits for it."""
    participants.run_here("a", "b")
    await participants.wait_until_running(C, "a", "b")
    await participants.inject("b hang verify" if phase is SwitchoverPhase.VERIFYING else "b hang stop")
    if phase is SwitchoverPhase.ROLLING_BACK:
        await participants.clear_faults()
        await participants.inject(f"a verify {A}")
        switching = asyncio.create_task(participants.switch(A))
        await eventually(lambda: participants.is_in(SwitchoverPhase.VERIFYING))
        await participants.inject("b hang stop")
    else:
        switching = asyncio.create_task(participants.switch(A))
    await eventually(lambda: participants.is_in(phase))
    participants.run_here("d")
    state = ParticipantState.RUNNING if phase is SwitchoverPhase.VERIFYING else ParticipantState.STOPPED

    async def has_joined() -> bool:
        view = await participants.view()
        status = ParticipantStatus(view.desired.epoch, state)
        return view.desired.phase is phase and ("d", status) in [
            (each.process, each.status) for each in view.participants
        ]

    await eventually(has_joined)
    assert await participants.started("d") == ([A] if phase is SwitchoverPhase.VERIFYING else [])
    await participants.clear_faults()

    outcome = await switching

    assert outcome.is_completed == (phase is not SwitchoverPhase.ROLLING_BACK)
    await participants.wait_until_running(outcome.target if outcome.is_completed else C, "a", "b", "d")


async def test_strategy_stops_when_the_lease_expires(participants: Participants) -> None:
    """During a store outage a strategy runs until its lease expires, and starts again when the store is back."""
    participants.run_here("a", lease_ms=BRIEF_MS)
    await participants.wait_until_running(C, "a")
    reconciler = participants.reconcilers["a"]
    await participants.connection.command("CLIENT", "PAUSE", 2500, "ALL")
    assert reconciler.strategy == C
    await eventually(lambda: not reconciler.is_lease_valid)
    await eventually(lambda: not reconciler.strategy)

    async def has_restarted() -> bool:
        return len(await participants.started("a")) > 1

    await eventually(has_restarted)
    await participants.wait_until_running(C, "a")


async def test_failed_start_is_retried(participants: Participants) -> None:
    """A strategy that fails to start is reported as failed and retried until it works."""
    await participants.inject(f"a start {C}")
    participants.run_here("a")

    async def has_failed() -> bool:
        return [each.process for each in (await participants.view()).failed] == ["a"]

    await eventually(has_failed)
    await participants.clear_faults()
    await participants.wait_until_running(C, "a")


async def test_stopped_participant_leaves_at_once(participants: Participants) -> None:
    """A participant that ends stops its strategy and no longer delays a switchover."""
    participants.run_here("a", "b")
    await participants.wait_until_running(C, "a", "b")
    participants.tasks["b"].cancel()
    with suppress(asyncio.CancelledError):
        await participants.tasks["b"]

    assert await participants.all_run(C, "a")
    assert (await participants.history())[-1].what in {"stop", "work"}
    assert (await participants.switch(A)).is_completed


async def test_participant_that_cannot_stop_stays(participants: Participants) -> None:
    """A participant that ends but cannot stop its strategy remains a participant until its lease expires."""
    participants.run_here("a")
    await participants.wait_until_running(C, "a")
    await participants.inject("a hang stop")
    participants.tasks["a"].cancel()
    with suppress(asyncio.CancelledError):
        await participants.tasks["a"]

    assert [each.process for each in (await participants.view()).participants] == ["a"]
    await participants.clear_faults()

    async def has_stopped() -> bool:
        return (await participants.history())[-1].what == "stop"

    await eventually(has_stopped)


async def test_first_participant_sets_the_default(participants: Participants) -> None:
    """The first participant sets the strategy for all; after the last one has left, the next sets it again."""
    other = ComponentStore(participants.connection, defaults={COMPONENT: A})
    first = await participants.components.follow(participants.workspace, COMPONENT, "a", 5000, ParticipantStatus())
    second = await other.follow(participants.workspace, COMPONENT, "b", 5000, ParticipantStatus())
    assert (first.strategy, second.strategy) == (C, C)

    await participants.components.leave(participants.workspace, COMPONENT, "a")
    await participants.components.leave(participants.workspace, COMPONENT, "b")

    assert (await other.follow(participants.workspace, COMPONENT, "b", 5000, ParticipantStatus())).strategy == A


async def test_slow_participant_times_out(participants: Participants) -> None:
    """A switchover with a slow participant is rolled back, and the call times out if the rollback is slow too."""
    quick = replace(BOUNDS, lease_ms=LONG_MS, verify_max_s=1, undo_max_s=0.3)
    switchover = Switchover(participants.components, RoleLeases(participants.connection), "test", quick)
    participants.run_here("a")
    await participants.wait_until_running(C, "a")

    async def follow(phase: SwitchoverPhase, status: ParticipantStatus) -> DesiredState:
        desired = await participants.components.follow(participants.workspace, COMPONENT, "slow", 60_000, status)
        assert desired.phase is phase
        return desired

    switching = asyncio.create_task(switchover.switch(Origin(participants.workspace), COMPONENT, A, 3))
    draining = await eventually(lambda: follow(SwitchoverPhase.DRAINING, ParticipantStatus()))
    rolling_back = await eventually(lambda: follow(SwitchoverPhase.ROLLING_BACK, ParticipantStatus(draining.epoch)))
    with pytest.raises(TimedOut, match="has not stopped yet on slow") as caught:
        await switching
    assert caught.value.outcome == "unknown"
    assert str(caught.value.data["reason"]).startswith("centralized did not start in time on ")
    assert await participants.is_in(SwitchoverPhase.ROLLING_BACK)

    await participants.components.follow(
        participants.workspace, COMPONENT, "slow", 60_000, ParticipantStatus(rolling_back.epoch)
    )
    await eventually(lambda: participants.is_in(SwitchoverPhase.STEADY))
    await participants.components.leave(participants.workspace, COMPONENT, "slow")
    await participants.wait_until_running(C, "a")


async def test_coordinator_renews_its_lease(participants: Participants) -> None:
    """The coordinator keeps its role in a switchover that lasts longer than its lease."""
    participants.run_here("a", "b")
    await participants.wait_until_running(C, "a", "b")
    await participants.inject("a hang stop")
    bounds = replace(BOUNDS, lease_ms=BRIEF_MS * 2)
    switchover = Switchover(participants.components, RoleLeases(participants.connection), "test", bounds)
    switching = asyncio.create_task(switchover.switch(Origin(participants.workspace), COMPONENT, A))
    await eventually(lambda: participants.is_in(SwitchoverPhase.DRAINING))
    term = (await participants.view()).term
    duration_ms = bounds.lease_ms * 1.3

    async def exceeds_the_lease() -> bool:
        view = await participants.view()
        return view.now_ms - view.desired.since_ms > duration_ms

    await eventually(exceeds_the_lease)
    assert (await participants.view()).term == term
    await participants.clear_faults()
    assert (await switching).is_completed


async def test_failed_stop_is_retried(participants: Participants) -> None:
    """A failed stop is retried, and the next strategy starts only after the old one has stopped."""
    participants.run_here("a")
    await participants.wait_until_running(C, "a")
    await participants.inject(f"a stop {C}")
    switching = asyncio.create_task(participants.switch(A))
    await eventually(lambda: participants.is_in(SwitchoverPhase.DRAINING))
    reconciler = participants.reconcilers["a"]
    await eventually(lambda: not reconciler.strategy)
    assert not switching.done()
    await participants.clear_faults()

    assert (await switching).is_completed
    assert await participants.started("a") == [C, A]


async def test_outdated_desired_state_is_skipped(participants: Participants) -> None:
    """A participant that stops slowly skips desired states that have been replaced in the meantime."""
    participants.run_here("a")
    await participants.wait_until_running(C, "a")
    await participants.inject("a hang drain", "a hang stop")
    reconciler = participants.reconcilers["a"]
    rolled_back = await participants.switch(A, timeout_s=0.2)
    await eventually(lambda: reconciler.desired and reconciler.desired.epoch == rolled_back.epoch)
    switching = asyncio.create_task(participants.switch(B))
    await eventually(lambda: reconciler.desired and reconciler.desired.phase is SwitchoverPhase.DRAINING)
    await participants.clear_faults()

    assert (await switching).is_completed
    assert await participants.started("a") == [C, B]


async def test_unknown_strategy_is_rolled_back(participants: Participants) -> None:
    """A participant that does not know the target strategy reports a failure, and the switchover is rolled back."""
    participants.run_here("a", "b")
    await participants.wait_until_running(C, "a", "b")
    del participants.reconcilers["b"]._make[A]  # type: ignore[attr-defined]

    outcome = await participants.switch(A)

    assert outcome.reason == "b failed: LookupError: this server has no strategy 'centralized'"
    await participants.wait_until_running(C, "a", "b")


class LostReplyComponents(ComponentStore):
    """Loses the reply of every step after applying it."""

    async def step(
        self, script: LuaScript, origin: Origin, lease: RoleLease, desired: DesiredState, *arguments: Argument
    ) -> SwitchoverStepResult:
        """Apply a step and time out."""
        await super().step(script, origin, lease, desired, *arguments)
        raise TimedOut("no answer", outcome="unknown")


async def test_step_with_a_lost_reply_is_not_repeated(participants: Participants) -> None:
    """A step whose reply was lost is not applied twice."""
    participants.run_here("a", "b")
    await participants.wait_until_running(C, "a", "b")
    switchover = Switchover(
        LostReplyComponents(participants.connection), RoleLeases(participants.connection), "test", BOUNDS
    )

    outcome = await switchover.switch(Origin(participants.workspace), COMPONENT, A)

    assert (outcome.is_completed, outcome.former, outcome.target) == (True, C, A)
    assert [each for each, _, _ in await participants.steps()] == ["started", "switched", "completed"]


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


async def test_former_coordinator_is_refused(participants: Participants) -> None:
    """A coordinator that has lost its role is refused, and its call reports an unknown outcome."""
    participants.run_here("a")
    await participants.wait_until_running(C, "a")
    switchover = Switchover(
        LostRoleComponents(participants.connection), RoleLeases(participants.connection), "test", BOUNDS
    )

    with pytest.raises(Stale, match="another process has taken over") as caught:
        await switchover.switch(Origin(participants.workspace), COMPONENT, A)

    assert caught.value.outcome == "unknown"


class CompletedElsewhereComponents(ComponentStore):
    """Lets another process complete the switchover before the coordinator reads its state."""

    async def show(self, workspace: str, component: str) -> ComponentSnapshot:
        """Return the state after another process has completed the switchover."""
        if (await super().show(workspace, component)).desired.phase is not SwitchoverPhase.STEADY:
            other = Switchover(ComponentStore(self.connection), RoleLeases(self.connection), "another", BOUNDS)
            await eventually(lambda: other.resume(workspace, component))
        return await super().show(workspace, component)


async def test_switchover_completed_by_another_process(participants: Participants) -> None:
    """A coordinator whose switchover was completed by another process reports that it was replaced."""
    switchover = Switchover(
        CompletedElsewhereComponents(participants.connection), RoleLeases(participants.connection), "test", BOUNDS
    )

    with pytest.raises(Stale, match="another process has taken over"):
        await switchover.switch(Origin(participants.workspace), COMPONENT, A)

    assert [each for each, _, _ in await participants.steps()] == ["started", "switched", "completed"]


async def test_invalid_step_is_refused(participants: Participants) -> None:
    """A step for another phase, epoch or coordinator, or before all participants are ready, is refused."""
    leases = RoleLeases(participants.connection)
    origin = Origin(participants.workspace)
    lease = await leases.acquire(participants.workspace, "switch:events", "me", 60_000)
    assert lease
    steady = await participants.desired_state()
    for script, arguments in ((SWITCH, ()), (COMPLETE, ()), (GIVE_UP, ("why",)), (UNDO, ())):
        with pytest.raises(Conflict):
            await participants.components.step(script, origin, lease, steady, *arguments)
    await participants.components.step(BEGIN, origin, lease, steady, A)
    draining = await participants.desired_state()
    await participants.components.follow(
        participants.workspace, COMPONENT, "slow", 60_000, ParticipantStatus(steady.epoch)
    )
    later = replace(draining, epoch=draining.epoch + 1)
    refused = ((BEGIN, draining, (B,), "current"), (SWITCH, later, (), "current"), (SWITCH, draining, (), "process"))
    for script, desired, arguments, key in refused:
        with pytest.raises(Conflict) as caught:
            await participants.components.step(script, origin, lease, desired, *arguments)
        assert key in caught.value.data
    await leases.release(lease)
    with pytest.raises(Stale):
        await participants.components.step(GIVE_UP, origin, lease, draining, "why")

    assert await participants.desired_state() == draining


async def test_participant_limits(participants: Participants) -> None:
    """A component has at most 1,000 live participants, with valid names and leases."""
    participants_key, statuses_key = (
        f"cb:{{{participants.workspace}}}:{kind}:events" for kind in ("members", "places")
    )
    names = [f"m{number}" for number in range(1000)]

    async def set_expiry(ms: str) -> None:
        await participants.connection.command(
            "ZADD", participants_key, *itertools.chain.from_iterable((ms, name) for name in names)
        )

    await set_expiry("9e15")
    await participants.connection.command(
        "HSET", statuses_key, *itertools.chain.from_iterable((name, "0 stopped ") for name in names)
    )
    with pytest.raises(LimitReached):
        await participants.components.follow(participants.workspace, COMPONENT, "late", 5000, ParticipantStatus())
    view = await participants.view()
    assert (len(view.participants), max(each.until_ms for each in view.participants) <= view.now_ms + 60_000) == (
        1000,
        True,
    )
    await set_expiry("1")
    await participants.components.follow(participants.workspace, COMPONENT, "late", 5000, ParticipantStatus())
    assert [
        await participants.connection.command(*command)
        for command in (("ZCARD", participants_key), ("HLEN", statuses_key))
    ] == [1, 1]
    for process, lease_ms in (("", 5000), ("x" * 65, 5000), ("a b", 5000), ("a", 0), ("a", 60_001)):
        with pytest.raises(ValueError, match="cannot become a participant"):
            await participants.components.follow(
                participants.workspace, COMPONENT, process, lease_ms, ParticipantStatus()
            )
    with pytest.raises(NotFound):
        await participants.components.show(participants.workspace, "event")
