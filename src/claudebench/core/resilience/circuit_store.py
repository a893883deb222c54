"""The circuits in the store, which all servers share."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, NamedTuple

from claudebench.core.log.event import EventPayload, EventType
from claudebench.core.resilience.circuit import CircuitState, jittered_open_s
from claudebench.core.store.origin import Origin
from claudebench.core.store.script import LuaScript

if TYPE_CHECKING:
    from asyncio import Future
    from collections.abc import Callable

    from claudebench.core.resilience.circuit import CallResult, Permit
    from claudebench.core.resilience.policy import Breaker
    from claudebench.core.store.connection import Connection

ADMIT = LuaScript(__package__, "circuit_admit", is_confirmed=False)
REPORT = LuaScript(__package__, "circuit_report", is_confirmed=False)
CHANGE = LuaScript(__package__, "circuit_change")
LIST = LuaScript(__package__, "circuit_list")
SCRIPTS = (ADMIT, REPORT, CHANGE, LIST)
STATUS_FIELDS = 7  # values for each circuit in the reply of `circuit_list`


class CircuitOpened(EventPayload):
    """Calls are refused for `openMs`, until `untilMs`.

    `reason` is `failures`, `probe` if one failed, `operator`, or `flapping` if it had closed less than a minute ago.
    """

    name: str
    reason: str
    open_ms: int
    until_ms: int


class CircuitHalfOpened(EventPayload):
    """A few calls are admitted as probes."""

    name: str


class CircuitClosed(EventPayload):
    """A circuit admits all calls again.

    `reason` is `probes` if all probes succeeded, `operator`, or `unused` if the circuit was deleted to make room.
    """

    name: str
    reason: str


EVENTS = (
    EventType("circuit.opened", "a circuit was opened; its calls are refused", CircuitOpened),
    EventType("circuit.half_opened", "an open circuit admits a few calls as probes", CircuitHalfOpened),
    EventType("circuit.closed", "a circuit was closed; all calls are admitted", CircuitClosed),
)


class CircuitStatus(NamedTuple):
    """A circuit that is open, half-open or has failures.

    `left_ms` is the time for which it stays open. `reason` comes from its last `circuit.opened` event.
    """

    name: str
    state: CircuitState
    failures: int
    openings: int
    left_ms: int
    successes: int
    reason: str


class StoredCircuits(NamedTuple):
    """All circuits except closed ones without failures, after the change with the number `change`."""

    change: int
    circuits: list[CircuitStatus]


class Admission(NamedTuple):
    """The decision about a call. If it is refused, `wait_ms` is above 0 and `cause` is the open circuit, in UTF-8.

    `change` is the number of the last change. `probe` is the probe's number, or 0 if the call is no probe.
    """

    change: int
    probe: int
    wait_ms: int
    cause: bytes


@dataclass(frozen=True, slots=True)
class CircuitStore:
    """The circuits of all workspaces. Tests set the time of the store with `given_ms`."""

    connection: Connection
    given_ms: Callable[[], str] = str

    def admit(self, workspace: str, name: str, breaker: Breaker) -> Future[list[Any]]:
        """Admit or refuse a call. The future returns the fields of `Admission`."""
        limits = (breaker.probes, round(breaker.probe_s * 1000))
        return self.connection.change(ADMIT, self._origin(workspace), name, *limits, *breaker.depends_on)

    def report(self, workspace: str, permit: Permit, breaker: Breaker, result: CallResult) -> Future[int]:
        """Record how a call ended. The future returns the number of the last change."""
        limits = (breaker.failures, round(jittered_open_s(breaker) * 1000), breaker.probes)
        call = (permit.circuit, permit.generation, permit.probe, result)
        return self.connection.change(REPORT, self._origin(workspace), *call, *limits)

    async def change(self, origin: Origin, name: str, state: CircuitState, open_s: float = 0.0) -> str:
        """Open a circuit for `open_s` seconds, or close it, for an operator. Return the position of the event."""
        (position,) = await self.connection.change(CHANGE, origin, name, state, round(open_s * 1000))
        return str(position.decode())

    async def list(self, workspace: str) -> StoredCircuits:
        """Return all circuits that are not closed or have failures."""
        change, *fields = await self.connection.run(LIST, workspace, self.given_ms())
        rows = (fields[start : start + STATUS_FIELDS] for start in range(0, len(fields), STATUS_FIELDS))
        return StoredCircuits(change, [_decode_status(*row) for row in rows])

    def _origin(self, workspace: str) -> Origin:
        return Origin(workspace, given_ms=self.given_ms())


def _decode_status(name: bytes, state: bytes, *rest: Any) -> CircuitStatus:
    failures, openings, left_ms, successes, reason = rest
    state_name = CircuitState(state.decode())
    return CircuitStatus(name.decode(), state_name, failures, openings, left_ms, successes, reason.decode())
