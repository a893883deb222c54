"""Tests that circuits in memory and in the store match a model, with clock jumps, late reports and hung probes."""

from __future__ import annotations

import asyncio
import os
from typing import TYPE_CHECKING, Any, ClassVar

import pytest
from hypothesis import Phase
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, rule
from tests.model.circuit_model import CircuitModel, ModelCall
from tests.model.planted_bugs import PlantedBug
from tests.model.store_machine import BUG_SEARCH, run_machine

from claudebench.core.resilience import circuit as circuit_module
from claudebench.core.resilience.circuit import CallResult, Circuits, CircuitState, Permit
from claudebench.core.resilience.circuit_store import Admission, CircuitStore
from claudebench.core.resilience.policy import Breaker
from claudebench.core.store.address import StoreAddress
from claudebench.core.store.connection import Connection
from claudebench.core.store.keys import KEYS, prefix
from claudebench.core.store.origin import Origin
from claudebench.errors import Unavailable
from claudebench.server.app import SCRIPTS

if TYPE_CHECKING:
    from collections.abc import Callable

WORKSPACE = "w"
BREAKERS = {
    "a": Breaker(failures=2, open_s=10, probes=2),
    "b": Breaker(failures=1, open_s=100, probes=1, depends_on=("a",)),
}
NAMES = st.sampled_from(list(BREAKERS))
RESULTS = st.sampled_from([CallResult.SUCCESS, CallResult.FAILURE, CallResult.FAILURE, CallResult.IGNORED])
CALLS_KEPT = 8
Decision = Permit | tuple[str, int]
"""A permit, or the circuit that refuses the call and the milliseconds to wait."""


class MemoryTarget:
    """Circuits in memory."""

    def __init__(self) -> None:
        self.circuits = Circuits()

    def admit(self, name: str, now_s: int) -> Decision:
        """Admit a call."""
        try:
            return self.circuits.admit(name, BREAKERS[name], now_s)
        except Unavailable as error:
            return str(error.data["circuit"]), int(str(error.data["retryAfterMs"]))

    def report(self, permit: Permit, result: CallResult, now_s: int) -> None:
        """End a call."""
        self.circuits.report(permit, result, now_s)

    def change(self, name: str, open_s: int, now_s: int) -> None:
        """Open a circuit, or close it."""
        if open_s:
            self.circuits.open(name, open_s, now_s)
        else:
            self.circuits.close(name)

    def show(self, now_s: int) -> dict[str, tuple[object, ...]]:
        """Return all circuits that are not closed or have failures."""
        return {
            name: (each.state, each.failures, each.openings, round(each.left_s(now_s) * 1000), each.successes)
            for name, each in self.circuits.known.items()
            if each.state is not CircuitState.CLOSED or each.failures
        }


class StoreTarget:
    """Circuits in a store, whose clock can be set back."""

    def __init__(self, connection: Connection, loop: asyncio.AbstractEventLoop) -> None:
        self.loop = loop
        self.connection = connection
        self.behind_s = 0
        self.now_s = 0
        self.store = CircuitStore(connection, self.given_ms)
        self._run(connection.command("FLUSHDB"))
        self._run(connection.command("HSET", prefix(WORKSPACE) + KEYS["meta"].tail, "test", 1))

    def given_ms(self) -> str:
        """Return the time of the store."""
        return str(1_800_000_000_000 + (self.now_s - self.behind_s) * 1000)

    def _run(self, reply: Any) -> Any:
        return self.loop.run_until_complete(asyncio.wait_for(reply, 10))

    def admit(self, name: str, now_s: int) -> Decision:
        """Admit a call."""
        self.now_s = now_s
        admission = Admission(*self._run(self.store.admit(WORKSPACE, name, BREAKERS[name])))
        if admission.wait_ms:
            return admission.cause.decode(), admission.wait_ms
        return Permit(name, BREAKERS[name], admission.change, admission.probe)

    def report(self, permit: Permit, result: CallResult, now_s: int) -> None:
        """End a call."""
        self.now_s = now_s
        self._run(self.store.report(WORKSPACE, permit, BREAKERS[permit.circuit], result))

    def change(self, name: str, open_s: int, now_s: int) -> None:
        """Open a circuit, or close it."""
        self.now_s = now_s
        state = CircuitState.OPEN if open_s else CircuitState.CLOSED
        origin = Origin(WORKSPACE, given_ms=self.given_ms())
        self._run(self.store.change(origin, name, state, open_s))

    def show(self, now_s: int) -> dict[str, tuple[object, ...]]:
        """Return all circuits that are not closed or have failures."""
        self.now_s = now_s
        return {each.name: each[1:6] for each in self._run(self.store.list(WORKSPACE)).circuits}


class LateReportsCount(MemoryTarget):
    """A planted bug."""

    def report(self, permit: Permit, result: CallResult, now_s: int) -> None:
        """End a call as if it had been admitted just now."""
        super().report(permit._replace(generation=self.circuits.changes), result, now_s)


class ProbesHaveNoLimit(MemoryTarget):
    """A planted bug."""

    def admit(self, name: str, now_s: int) -> Decision:
        """Admit a call, after all probes have been forgotten."""
        for circuit in self.circuits.known.values():
            circuit.successes = 0
            circuit.probes.clear()
        return super().admit(name, now_s)


class HungProbesKeepTheirPlace(MemoryTarget):
    """A planted bug."""

    def admit(self, name: str, now_s: int) -> Decision:
        """Admit a call, after all probes got more time."""
        for circuit in self.circuits.known.values():
            circuit.probes = dict.fromkeys(circuit.probes, now_s + 1.0)
        return super().admit(name, now_s)


class OpenTimeIsIgnored(MemoryTarget):
    """A planted bug."""

    def admit(self, name: str, now_s: int) -> Decision:
        """Admit a call, after all open circuits got more time."""
        for circuit in self.circuits.known.values():
            circuit.until_s = max(circuit.until_s, now_s + 1.0)
        return super().admit(name, now_s)


FAULTY = [LateReportsCount, ProbesHaveNoLimit, HungProbesKeepTheirPlace, OpenTimeIsIgnored]

# The script of each bug ("" for all that have the text), the text that it replaces, and the new text.
BUGS = {
    "late reports count": ("", "tonumber(generation) < circuit.since", "false"),
    "probes have no limit": ("", "circuit.successes + running >= tonumber(probes)", "false"),
    "hung probes keep their place": ("", "if until_ms <= time_ms then", "if false then"),
    "open time is ignored": ("", "if circuit.state == 'open' then", "if false then"),
    "the clock goes back": ("", "if set_back_ms > 0 then", "if false then"),
    "a success does not reset failures": ("", "  circuit.failures = 0\n  announce", "  announce"),
}


class CircuitMachine(RuleBasedStateMachine):
    """Takes random steps on each target and on the model, and compares them."""

    make_targets: ClassVar[Callable[[], list[MemoryTarget | StoreTarget]]]

    @initialize()
    def begin(self) -> None:
        """Start with closed circuits."""
        self.model = CircuitModel(BREAKERS)
        self.targets = type(self).make_targets()
        self.calls: list[tuple[ModelCall, list[Permit]]] = []

    @rule(name=NAMES)
    def admit(self, name: str) -> None:
        """Ask for a call."""
        expected = self.model.admit(name)
        decisions = [target.admit(name, self.model.now_s) for target in self.targets]
        if isinstance(expected, ModelCall):
            permits = [each for each in decisions if isinstance(each, Permit)]
            assert len(permits) == len(decisions), f"refused: {decisions}"
            self.calls = [*self.calls, (expected, permits)][-CALLS_KEPT:]
        else:
            cause, wait_s = expected
            assert decisions == [(cause, wait_s * 1000)] * len(decisions)

    @rule(index=st.integers(0, CALLS_KEPT - 1), result=RESULTS)
    def report(self, index: int, result: CallResult) -> None:
        """End one of the last calls, which can be from an earlier period."""
        if index < len(self.calls):
            call, permits = self.calls.pop(-1 - index)
            self.model.report(call, result)
            for target, permit in zip(self.targets, permits, strict=True):
                target.report(permit, result, self.model.now_s)

    @rule(seconds=st.sampled_from([1, 10, 59, 60, 60, 1_000]), back_s=st.sampled_from([0, 0, 1, 100_000]))
    def pass_time(self, seconds: int, back_s: int) -> None:
        """Let time pass, and set the clock of the store back, which changes nothing."""
        self.model.now_s += seconds
        self.compare()
        for target in self.targets:
            if back_s and isinstance(target, StoreTarget):
                target.behind_s += back_s
                target.show(self.model.now_s)

    @rule(name=NAMES, seconds=st.sampled_from([0, 0, 5, 1_000]))
    def change(self, name: str, seconds: int) -> None:
        """Open or close a circuit as an operator."""
        if seconds:
            self.model.open(name, seconds)
        else:
            self.model.close(name)
        for target in self.targets:
            target.change(name, seconds, self.model.now_s)

    def compare(self) -> None:
        """All circuits are in the same state."""
        model = self.model
        expected = {
            name: (each.state, each.failures, each.openings, model.left_s(name) * 1000, model.successes(name))
            for name, each in model.circuits.items()
            if each.state != "closed" or each.failures
        }
        for target in self.targets:
            assert target.show(model.now_s) == expected


def run(
    make_targets: Callable[[], list[MemoryTarget | StoreTarget]], examples: int, length: int = 50, **more: Any
) -> None:
    """Run the state machine."""
    machine = type("Machine", (CircuitMachine,), {"make_targets": staticmethod(make_targets)})
    run_machine(machine, examples, length, **more)


def run_both(socket: str, examples: int, length: int = 50, **more: Any) -> None:
    """Run the state machine on circuits in memory and in the store at a socket."""
    with asyncio.Runner() as runner:
        connection = Connection(StoreAddress(socket=socket), SCRIPTS)
        runner.run(connection.open())
        try:
            run(lambda: [MemoryTarget(), StoreTarget(connection, runner.get_loop())], examples, length, **more)
        finally:
            runner.run(connection.close())


@pytest.fixture(autouse=True)
def no_jitter(monkeypatch: pytest.MonkeyPatch) -> None:
    """Open circuits for exact times."""
    monkeypatch.setattr(circuit_module, "JITTER", 0)


def test_circuits_in_memory_and_in_the_store_match_their_model(store_socket: str) -> None:
    """Circuits decide like their model after any sequence of steps."""
    run_both(store_socket, 15, phases=[Phase.generate])


@pytest.mark.parametrize("faulty", FAULTY)
def test_the_state_machine_finds_a_planted_fault(faulty: type[MemoryTarget]) -> None:
    """The comparison with the model fails for each planted bug."""
    with pytest.raises(AssertionError):
        run(lambda: [faulty()], 500, **BUG_SEARCH)


@pytest.mark.soak
@pytest.mark.parametrize("fault", BUGS)
def test_the_state_machine_finds_a_planted_fault_in_a_script(
    store_socket: str, monkeypatch: pytest.MonkeyPatch, fault: str
) -> None:
    """The comparison with the model fails for each planted bug in a script."""
    PlantedBug(*BUGS[fault]).plant(monkeypatch)
    with pytest.raises(AssertionError):
        run_both(store_socket, 500, **BUG_SEARCH)


@pytest.mark.soak
def test_circuits_match_their_model_for_long(store_socket: str) -> None:
    """Circuits match their model in many long random sequences."""
    run_both(store_socket, int(os.environ.get("SOAK_RUNS", "500")), 150)
