"""`circuit.*`: list, open and close circuit breakers."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from msgspec import UNSET

from claudebench.core.domains.resilience import model
from claudebench.core.patterns.label import Consistency
from claudebench.core.resilience.circuit import CircuitState
from claudebench.core.resilience.circuit_store import CircuitStore
from claudebench.core.resilience.enforcement import STORE
from claudebench.core.resilience.policy import UNLIMITED
from claudebench.core.resilience.resilience_service import ResilienceService
from claudebench.core.rpc.command import handler
from claudebench.core.rpc.command_docs import CommandDocs, Example
from claudebench.core.rpc.context import Context
from claudebench.errors import Conflict, NotFound, TimedOut, Unavailable, nearest

if TYPE_CHECKING:
    from claudebench.core.resilience.circuit_store import CircuitStatus

STORE_WITHIN_S = 1.0


@handler("circuit.list", right="read", consistency=Consistency.LINEARIZABLE, changes=False, policy=UNLIMITED)
async def list_circuits(
    request: model.CircuitList,  # noqa: ARG001 - no parameters
    context: Context,
    circuits: CircuitStore,
) -> model.CircuitPage:
    """Return the circuits that are not closed or have failures, and the state of the connection to the store."""
    try:
        async with asyncio.timeout(STORE_WITHIN_S):
            _, shared = await circuits.list(context.workspace)
    except (Unavailable, TimedOut, TimeoutError):
        return model.CircuitPage([model.CircuitInfo(STORE, CircuitState.OPEN, cause=model.CIRCUIT_CAUSES[STORE])])
    return model.CircuitPage([*map(_circuit_info, shared), model.CircuitInfo(STORE, CircuitState.CLOSED)])


def _circuit_info(status: CircuitStatus) -> model.CircuitInfo:
    """Convert a stored circuit for a reply. An open one includes the time until it admits a trial call."""
    is_open = status.state is CircuitState.OPEN
    return model.CircuitInfo(
        circuit=status.name,
        state=status.state,
        failures=status.failures,
        probe_in_ms=status.left_ms if is_open else UNSET,
        cause=model.CIRCUIT_CAUSES.get(status.reason, "") if status.state is not CircuitState.CLOSED else "",
    )


@handler("circuit.trip", consistency=Consistency.LINEARIZABLE, right="operator", policy=UNLIMITED)
async def trip(
    request: model.CircuitTrip, context: Context, service: ResilienceService, circuits: CircuitStore
) -> model.CircuitInfo:
    """Open a circuit, so that all servers refuse its calls for a time."""
    name = await _check_circuit(request.circuit, context, service, circuits)
    context.position = await circuits.change(context.origin(), name, CircuitState.OPEN, request.for_ms / 1000)
    return model.CircuitInfo(
        name, CircuitState.OPEN, probe_in_ms=request.for_ms, cause=model.CIRCUIT_CAUSES["operator"]
    )


@handler("circuit.reset", consistency=Consistency.LINEARIZABLE, right="operator", policy=UNLIMITED)
async def reset(
    request: model.CircuitReset, context: Context, service: ResilienceService, circuits: CircuitStore
) -> model.CircuitInfo:
    """Close a circuit, so that all servers admit its calls at once."""
    name = await _check_circuit(request.circuit, context, service, circuits)
    context.position = await circuits.change(context.origin(), name, CircuitState.CLOSED)
    return model.CircuitInfo(name, CircuitState.CLOSED)


async def _check_circuit(name: str, context: Context, service: ResilienceService, circuits: CircuitStore) -> str:
    """Return `name` if it is a circuit that the operator can open or close. Otherwise raise NotFound or Conflict."""
    if name == STORE:
        raise Conflict("the circuit 'store' is the connection to the store; it closes as soon as the store replies")
    breakers = {command: enforcer.policy.breaker for command, enforcer in service.enforcers.items()}
    # A circuit is named after its command, unless its breaker has a key, which several commands can share.
    names = {breaker.key or command for command, breaker in breakers.items() if breaker}
    if name in names:
        return name
    if name in breakers and breakers[name] is None:
        raise NotFound(f"{name} has no circuit, because refusing its calls would do harm")
    # If the key of a breaker is a function, its circuits are only known while they have failures.
    listed = [circuit.name for circuit in (await circuits.list(context.workspace)).circuits]
    if name not in listed:
        known = [*listed, *(key for key in names if isinstance(key, str))]
        raise NotFound(f"there is no circuit {name!r}", nearest=nearest(name, known), about="circuit")
    return name


COMMANDS = (list_circuits, trip, reset)

_TRIP = {"circuit": "task.create", "forMs": 600_000}
_OPEN = {
    "circuit": "task.create",
    "state": "open",
    "probeInMs": 600_000,
    "cause": "the operator opened it",
}
_CLOSED = {"circuit": "store", "state": "closed"}
EXAMPLES = {
    "circuit.list": CommandDocs((Example("all circuits are closed", {}, {"circuits": [_CLOSED]}),)),
    "circuit.trip": CommandDocs(
        (Example("refuse new tasks for ten minutes", _TRIP, _OPEN),), errors=(NotFound, Conflict)
    ),
    "circuit.reset": CommandDocs(
        (
            Example(
                "admit new tasks again",
                {"circuit": "task.create"},
                {"circuit": "task.create", "state": "closed"},
                given=(("circuit.trip", _TRIP),),
            ),
        ),
        errors=(NotFound, Conflict),
    ),
}
