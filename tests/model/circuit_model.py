"""A simple model of circuit breakers: it remembers all calls, and decides by looking at them."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Mapping

    from claudebench.core.resilience.policy import Breaker

PROBE_MAX_S = 60
LONGEST_OPEN = 10
RETRY_S = 1
STABLE_S = 60


@dataclass(slots=True, eq=False)
class ModelCall:
    """An admitted call. Its `period` began with the last change of state of its circuit."""

    circuit: str
    period: int
    admitted_s: int
    result: str = ""


@dataclass(slots=True)
class ModelCircuit:
    """One circuit."""

    state: str = "closed"
    period: int = 0
    until_s: int = 0
    failures: int = 0
    openings: int = 0
    stable_s: int = 0
    probes: list[ModelCall] = field(default_factory=list)

    def enter(self, state: str) -> None:
        """Begin a new period."""
        self.state, self.period, self.failures, self.probes = state, self.period + 1, 0, []


class CircuitModel:
    """All circuits, with the breaker of each."""

    def __init__(self, breakers: Mapping[str, Breaker]) -> None:
        self.breakers = breakers
        self.circuits = {name: ModelCircuit() for name in breakers}
        self.now_s = 0

    def left_s(self, name: str) -> int:
        """Return the time for which a circuit stays open."""
        circuit = self.circuits[name]
        return max(0, circuit.until_s - self.now_s) if circuit.state == "open" else 0

    def running(self, name: str) -> list[ModelCall]:
        """Return the probes that have neither ended nor taken too long."""
        return [each for each in self.circuits[name].probes if not each.result and not self._is_late(each)]

    def successes(self, name: str) -> int:
        """Return the number of successful probes."""
        return sum(each.result == "success" for each in self.circuits[name].probes)

    def admit(self, name: str) -> ModelCall | tuple[str, int]:
        """Admit a call, or return the circuit that refuses it and the time to wait."""
        circuit = self.circuits[name]
        breaker = self.breakers[name]
        for each in (*breaker.depends_on, name):
            if left_s := self.left_s(each):
                return each, left_s
        if circuit.state == "open":
            circuit.enter("half_open")
        call = ModelCall(name, circuit.period, self.now_s)
        if circuit.state == "half_open":
            running = self.running(name)
            if self.successes(name) + len(running) >= breaker.probes:
                return name, min(RETRY_S, *(each.admitted_s + PROBE_MAX_S - self.now_s for each in running))
            circuit.probes.append(call)
        return call

    def report(self, call: ModelCall, result: str) -> None:
        """End a call."""
        circuit = self.circuits[call.circuit]
        breaker = self.breakers[call.circuit]
        if call.period != circuit.period or (call in circuit.probes and self._is_late(call)):
            return
        call.result = result
        if circuit.state == "closed":
            circuit.failures = {"success": 0, "failure": circuit.failures + 1}.get(result, circuit.failures)
        if circuit.failures >= breaker.failures or (circuit.state == "half_open" and result == "failure"):
            if circuit.state == "closed" and self.now_s >= circuit.stable_s:
                circuit.openings = 0
            circuit.openings += 1
            self.open(call.circuit, int(breaker.open_s) * min(2 ** (circuit.openings - 1), LONGEST_OPEN))
        elif self.successes(call.circuit) >= breaker.probes:
            circuit.stable_s = self.now_s + STABLE_S
            circuit.enter("closed")

    def open(self, name: str, open_s: int) -> None:
        """Open a circuit."""
        self.circuits[name].until_s = self.now_s + open_s
        self.circuits[name].enter("open")

    def close(self, name: str) -> None:
        """Close a circuit for an operator, unless it is closed and has no failures."""
        circuit = self.circuits[name]
        if circuit.state != "closed" or circuit.failures:
            circuit.openings = circuit.stable_s = 0
            circuit.enter("closed")

    def _is_late(self, call: ModelCall) -> bool:
        return self.now_s >= call.admitted_s + PROBE_MAX_S
