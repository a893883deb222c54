"""Circuit breakers in memory. `scripts/circuit_*.lua` do the same in the store.

An open circuit becomes half-open after its waiting period. Changes are numbered, so that the report of a call is
ignored if the circuit has changed its state since the call was admitted. A probe (a trial call while half-open) that
takes too long no longer counts as running.
"""

from __future__ import annotations

import random
from dataclasses import dataclass, field
from enum import StrEnum
from math import ceil
from typing import TYPE_CHECKING, NamedTuple, Protocol, TypeVar

from claudebench.base.retry import doubled_s, format_wait
from claudebench.errors import Unavailable

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from claudebench.core.resilience.policy import Breaker

T = TypeVar("T")
LONGEST_OPEN = 10  # times `open_s`
STABLE_S = 60.0  # a circuit that opens again earlier stays open for longer each time
JITTER = 0.1  # a circuit stays open for up to 10 % longer, so that not all circuits probe at once
PROBING_RETRY_S = 1.0  # the wait of a call that is refused because all probes are running
CIRCUITS_MAX = 1_000


class Permit(NamedTuple):
    """An admitted call.

    `generation` is the number of the newest change of any circuit at that time. If the circuit has changed its state
    since, the report of the call is ignored. `probe` is the number of a probe of a half-open circuit, else 0.
    `is_local` is set if the memory of this process decided, not the store. `pending` is set if the first script of the
    command makes the rest of the decision. `follows_failure` is set if the store has counted failures, which this
    call's success must reset.
    """

    circuit: str
    breaker: Breaker | None
    generation: int = 0
    probe: int = 0
    is_local: bool = False
    pending: PendingDecision | None = None
    follows_failure: bool = False


class PendingDecision(Protocol):
    """A decision that is made while the call runs."""

    async def run(self, function: Callable[[], Awaitable[T]]) -> T:
        """Run the function of the call, and raise the refusal if the call is refused."""


class CallResult(StrEnum):
    """How a call counts for its circuit.

    An error that the caller caused is a success. `IGNORED` is for a call that was cancelled, or that failed because of
    another circuit or the store.
    """

    SUCCESS = "success"
    FAILURE = "failure"
    IGNORED = "ignored"


class CircuitState(StrEnum):
    CLOSED = "closed"
    OPEN = "open"
    HALF_OPEN = "half_open"


@dataclass(slots=True)
class Circuit:
    """The state of one circuit.

    Attributes:
        since: the number of its last change of state.
        openings: how often it has opened without staying closed for `STABLE_S` in between.
        until_s: the time at which an open circuit becomes half-open.
        stable_at_s: the time at which it will have been closed for `STABLE_S`.
        granted: the number of probes that it has admitted since it became half-open.
    """

    state: CircuitState = CircuitState.CLOSED
    since: int = 0
    failures: int = 0
    openings: int = 0
    until_s: float = 0.0
    stable_at_s: float = 0.0
    successes: int = 0
    granted: int = 0
    probes: dict[int, float] = field(default_factory=dict)  # number -> deadline

    def left_s(self, now_s: float) -> float:
        """Return the time for which the circuit stays open."""
        return max(0.0, self.until_s - now_s) if self.state is CircuitState.OPEN else 0.0


@dataclass(slots=True)
class Circuits:
    """The circuits that are not closed or have had failures. All others are closed.

    `changes` is the number of the last change. Times are seconds of one clock. For a copy of the store's circuits,
    `outdated_since_s` is the time at which it became outdated, or 0 while it is current.
    """

    known: dict[str, Circuit] = field(default_factory=dict)
    changes: int = 0
    outdated_since_s: float = 0.0

    def admit(self, name: str, breaker: Breaker, now_s: float) -> Permit:
        """Admit a call.

        Raises:
            Unavailable: the circuit or one that it depends on is open, or all probes of a half-open one are running.
        """
        circuit = None
        if self.known:
            self.refuse_open(name, breaker, now_s)
            circuit = self.known.get(name)
        if circuit is None or circuit.state is CircuitState.CLOSED:
            return Permit(name, breaker, self.changes, is_local=True)
        if circuit.state is CircuitState.OPEN:
            self._enter(circuit, CircuitState.HALF_OPEN)
        # The circuit is half-open. Forget expired probes, and admit this call as a probe if another one is needed.
        circuit.probes = {number: until_s for number, until_s in circuit.probes.items() if until_s > now_s}
        if circuit.successes + len(circuit.probes) >= breaker.probes:
            probe_waits_s = [until_s - now_s for until_s in circuit.probes.values()]
            raise circuit_open(name, min([PROBING_RETRY_S, *probe_waits_s]))
        circuit.granted += 1
        circuit.probes[circuit.granted] = now_s + breaker.probe_s
        return Permit(name, breaker, self.changes, circuit.granted, is_local=True)

    def refuse_open(self, name: str, breaker: Breaker, now_s: float) -> None:
        """Raise Unavailable if the circuit or one that it depends on is open."""
        for required in (*breaker.depends_on, name):
            circuit = self.known.get(required)
            wait_s = circuit.left_s(now_s) if circuit else 0.0
            if wait_s:
                raise circuit_open(name, wait_s, required)

    def report(self, permit: Permit, result: CallResult, now_s: float) -> None:
        """Record how a call ended. Enough failures open its circuit, and enough successful probes close it."""
        breaker = permit.breaker
        circuit = self.known.get(permit.circuit)
        if breaker is None or (circuit is None and result is not CallResult.FAILURE):
            return
        if circuit is None:
            circuit = self._add(permit.circuit)
        if permit.generation < circuit.since or circuit.state is CircuitState.OPEN:
            return  # the circuit has changed its state since the call was admitted
        if circuit.state is CircuitState.HALF_OPEN:
            self._report_probe(circuit, permit, breaker, result, now_s)
        elif result is CallResult.SUCCESS:
            circuit.failures = 0
        elif result is CallResult.FAILURE:
            circuit.failures += 1
            if circuit.failures >= breaker.failures:
                if now_s >= circuit.stable_at_s:
                    circuit.openings = 0
                circuit.openings += 1
                self.open(permit.circuit, next_open_s(breaker, circuit.openings), now_s)

    def _report_probe(
        self, circuit: Circuit, permit: Permit, breaker: Breaker, result: CallResult, now_s: float
    ) -> None:
        """Record how a probe of a half-open circuit ended. An expired probe is ignored."""
        deadline_s = circuit.probes.pop(permit.probe, 0.0)
        if deadline_s <= now_s:
            return
        if result is CallResult.FAILURE:
            circuit.openings += 1
            self.open(permit.circuit, next_open_s(breaker, circuit.openings), now_s)
        elif result is CallResult.SUCCESS:
            circuit.failures = 0
            circuit.successes += 1
            if circuit.successes >= breaker.probes:
                circuit.stable_at_s = now_s + STABLE_S
                self._enter(circuit, CircuitState.CLOSED)

    def open(self, name: str, open_s: float, now_s: float) -> None:
        """Open a circuit for a time."""
        circuit = self.known.get(name) or self._add(name)
        circuit.until_s = now_s + open_s
        self._enter(circuit, CircuitState.OPEN)

    def close(self, name: str) -> None:
        """Close a circuit for an operator, who has removed the cause."""
        circuit = self.known.get(name)
        if circuit and (circuit.state is not CircuitState.CLOSED or circuit.failures):
            circuit.openings = 0
            circuit.stable_at_s = 0.0
            self._enter(circuit, CircuitState.CLOSED)

    def replace(self, change: int, name: str, state: CircuitState, failures: int, until_s: float) -> None:
        """Set a circuit to its state in the store after the change with this number."""
        self.changes = max(self.changes, change)
        self.known.pop(name, None)
        if state is not CircuitState.CLOSED or failures:
            self.known[name] = Circuit(state, self.changes, failures, until_s=until_s)

    def _enter(self, circuit: Circuit, state: CircuitState) -> None:
        """Move a circuit to a new state, number that change, and reset its failures, successes and probes."""
        self.changes += 1
        circuit.state = state
        circuit.since = self.changes
        circuit.failures = 0
        circuit.successes = 0
        circuit.granted = 0
        circuit.probes.clear()

    def _add(self, name: str) -> Circuit:
        """Start tracking a circuit, which begins closed."""
        if len(self.known) >= CIRCUITS_MAX:  # names can come from callers: forget half of them, closed ones first
            closed_first = sorted(self.known, key=lambda name: self.known[name].state is not CircuitState.CLOSED)
            self.known = {key: self.known[key] for key in closed_first[CIRCUITS_MAX // 2 :]}
        circuit = self.known[name] = Circuit()
        return circuit


def jittered_open_s(breaker: Breaker) -> float:
    """Return `open_s` of a breaker with jitter."""
    return breaker.open_s * (1 + random.random() * JITTER)  # noqa: S311 - not for security


def next_open_s(breaker: Breaker, openings: int) -> float:
    """Return how long a circuit stays open after the last of this many openings."""
    first_s = jittered_open_s(breaker)
    return doubled_s(first_s, LONGEST_OPEN * first_s, openings)


def circuit_open(name: str, wait_s: float, cause: str = "") -> Unavailable:
    """Return the error for a refused call. `cause` is the open circuit, if it is not the one of the call."""
    after_ms = max(1, ceil(wait_s * 1000))
    circuit = "its circuit" if cause in {"", name} else f"the circuit {cause}"
    message = f"{name} is not available, because {circuit} is open; retry after {format_wait(wait_s)}"
    return Unavailable(message, retryAfterMs=after_ms, reason="circuit", circuit=cause or name)
