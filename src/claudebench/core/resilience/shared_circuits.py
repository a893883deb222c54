"""The circuits of one workspace, shared by all servers.

The store has the circuits. Each server keeps a copy, so that a call needs the store only while its circuit is
half-open. While the store is unavailable, each server decides in its own memory, beginning with the last known state.

The store numbers and publishes each change of a circuit. If a change is missing, all circuits are loaded again.

A demand lists the rate limits and the circuit that a call must pass. A permit represents an admitted call.
"""

from __future__ import annotations

import asyncio
from collections import deque
from contextlib import suppress
from functools import partial
from time import monotonic
from typing import TYPE_CHECKING, Any, NamedTuple

import msgspec

from claudebench.base.retry import ExponentialBackoff
from claudebench.core.resilience.circuit import CIRCUITS_MAX, CallResult, Circuits, CircuitState, Permit, circuit_open
from claudebench.core.resilience.circuit_store import Admission, CircuitStore
from claudebench.core.resilience.local import NO_CIRCUIT
from claudebench.core.store.keys import KEYS, prefix
from claudebench.errors import ClaudeBenchError

if TYPE_CHECKING:
    from collections.abc import Callable

    from claudebench.core.resilience.policy import Breaker
    from claudebench.core.resilience.scope import ResilienceDependencies, ResilienceScope
    from claudebench.core.resilience.strategy import Demand
    from claudebench.core.store.pubsub import PubSub

PUBLISH_WITHIN_S = 0.2
LOAD_FIRST_S = 0.05
LOAD_MAX_S = 1.0
WAITING_MAX = 1_000  # changes that arrive while the circuits are being loaded

SUCCESS = CallResult.SUCCESS  # looking up a value of an enum takes time


class CircuitChange(NamedTuple):
    """The message that the store publishes when a circuit changes. `number` increases by one with each change."""

    number: int
    name: str
    state: CircuitState
    failures: int
    left_ms: int


_decode_change = msgspec.msgpack.Decoder(CircuitChange).decode


class CircuitCopy:
    """This process's copy of a workspace's circuits, updated by the changes that the store publishes.

    It also updates the circuits in `scope.local`, so that decisions without the store begin with the last known state.
    """

    def __init__(
        self, pubsub: PubSub, store: CircuitStore, scope: ResilienceScope, on_change: Callable[[], None]
    ) -> None:
        self.circuits = Circuits()
        self.is_store_available = True
        self._pubsub = pubsub
        self._store = store
        self._on_change = on_change
        self._workspace = scope.workspace
        self._local = scope.local
        self._channel = prefix(scope.workspace) + KEYS["circuitchanges"].tail
        self._expected = 0  # the newest change that replies of the store have shown
        self._expiry: asyncio.TimerHandle | None = None  # when the expected change should have arrived
        self._loading: asyncio.Task[None] | None = None
        self._waiting: deque[CircuitChange] | None = None  # to be applied after loading; None at other times
        self._is_outdated = False
        self._is_stopped = False

    async def start(self) -> None:
        """Subscribe to changes and load the circuits.

        Raises:
            Unavailable: the store is unavailable.
        """
        await self._pubsub.subscribe(self._channel, self._receive, self._reload)
        self._reload()
        if self._loading:
            await self._loading

    def stop(self) -> None:
        self._is_stopped = True
        self.circuits.outdated_since_s = 0.0
        self._pubsub.unsubscribe(self._channel)
        if self._loading:
            self._loading.cancel()
        if self._expiry:
            self._expiry.cancel()

    def expect(self, number: int) -> None:
        """Load the circuits if this change does not arrive soon, for example because the store user may not publish."""
        self._expected = max(self._expected, number)
        if self._expected > self.circuits.changes and self._expiry is None and not self._is_stopped:
            self._expiry = asyncio.get_running_loop().call_later(PUBLISH_WITHIN_S, self._check_expected)

    def set_store_unavailable(self) -> None:
        """Set `is_store_available` to false until the circuits are loaded again."""
        self.is_store_available = False
        self._on_change()
        self._reload()

    def _check_expected(self) -> None:
        """Reload the circuits if the change that `expect` waits for has still not been published."""
        self._expiry = None
        if self._expected > self.circuits.changes:
            self._reload()

    def _receive(self, message: bytes) -> None:
        """Apply a published change, or queue it while the circuits are being loaded."""
        change = _decode_change(message)
        if self._waiting is None:
            self._apply(change)
        else:
            self._waiting.append(change)

    def _apply(self, change: CircuitChange) -> None:
        """Apply the next change in sequence. Ignore an old one, and reload all circuits if a change was missed."""
        if change.number == self.circuits.changes + 1:
            self._set(change)
            self._on_change()
        elif change.number > self.circuits.changes:
            self._reload()

    def _set(self, change: CircuitChange) -> None:
        """Write a circuit's new state to this copy, and to the local circuits that decide during a store outage."""
        until_s = self._local.clock() + change.left_ms / 1000
        for circuits in (self.circuits, self._local.circuits):
            circuits.replace(change.number, change.name, change.state, change.failures, until_s)

    def _reload(self) -> None:
        """Mark the copy as outdated, and start loading the circuits in the background."""
        self._is_outdated = True
        self.circuits.outdated_since_s = self.circuits.outdated_since_s or monotonic()
        if (self._loading is None or self._loading.done()) and not self._is_stopped:
            self._loading = asyncio.create_task(self._load_until_current(), name="load circuits")

    async def _load_until_current(self) -> None:
        """Load the circuits, with backoff, until the copy is current. Wait for the subscription, to miss no change."""
        backoff = ExponentialBackoff(LOAD_FIRST_S, LOAD_MAX_S)
        while True:
            if self._pubsub.is_subscribed(self._channel):
                await self._load()
            if not self._is_outdated:
                return
            await backoff.wait()

    async def _load(self) -> None:
        """Replace the copy with the store's circuits, then apply the changes that arrived meanwhile."""
        self._is_outdated = False
        self._waiting = deque(maxlen=WAITING_MAX)
        try:
            number, circuits = await self._store.list(self._workspace)
            self.circuits = Circuits(changes=number)
            self._local.circuits = Circuits(changes=number)
            for circuit in circuits:
                self._set(CircuitChange(number, circuit.name, circuit.state, circuit.failures, circuit.left_ms))
            self._expected = number
            self.is_store_available = True
            self._on_change()
            for change in self._waiting:
                self._apply(change)
        except ClaudeBenchError:
            self._is_outdated = True
        finally:
            self._waiting = None


class SharedCircuits:
    """A workspace's circuit breakers, shared through the store. Most calls are decided from this process's copy."""

    def __init__(self, dependencies: ResilienceDependencies, scope: ResilienceScope) -> None:
        self._store = CircuitStore(dependencies.connection, dependencies.given_ms)
        self._timeouts = dependencies.timeouts
        self._workspace = scope.workspace
        self._local = scope.local
        self._permits: dict[str, Permit] = {}  # by the names of closed circuits
        self._copy = CircuitCopy(dependencies.pubsub, self._store, scope, on_change=self._permits.clear)

    @property
    def copy(self) -> Circuits:
        """The circuits that are not closed or have failures, as this process knows them."""
        return self._copy.circuits

    async def start(self) -> None:
        """Load the circuits.

        Raises:
            Unavailable: the store is unavailable.
        """
        await self._copy.start()

    def stop(self) -> None:
        """Stop following the changes. Calls that are still running can be reported afterwards."""
        self._copy.stop()

    def find_permit(self, demand: Demand) -> Permit | None:
        """Return a permit without waiting, or None if the circuit of a call or one that it depends on is not closed."""
        permit = self._permits.get(demand.circuit)
        return permit if permit and permit.breaker is demand.breaker else self._make_permit(demand)

    async def admit(self, demand: Demand) -> Permit:
        """Admit a call. This calls the store only if a circuit is half-open, or open and its time is over.

        Raises:
            Unavailable: the circuit or one that it depends on is open, or all probes of a half-open one are running.
        """
        name = demand.circuit
        breaker = demand.breaker
        if permit := self.find_permit(demand):
            return permit
        if breaker is None:
            return NO_CIRCUIT
        if self._copy.is_store_available:
            self._copy.circuits.refuse_open(name, breaker, self._local.clock())
            if admission := await self._admit_in_store(name, breaker):
                if admission.wait_ms:  # the store has refused the call
                    raise circuit_open(name, admission.wait_ms / 1000, admission.cause.decode())
                return Permit(name, breaker, admission.change, admission.probe)
        return self._local.circuits.admit(name, breaker, self._local.clock())

    def report(self, permit: Permit, result: CallResult) -> None:
        """Report how a call ended. A success is sent only if the circuit has failures, or if the call was a probe."""
        if not self._copy.is_store_available:
            self._local.report(permit, result)
        elif result is SUCCESS and permit.circuit not in self._copy.circuits.known and not permit.probe:
            return  # the usual case
        elif permit.breaker and not permit.is_local and self._is_relevant(permit, result):
            self._send(permit, permit.breaker, result)

    def _is_relevant(self, permit: Permit, result: CallResult) -> bool:
        """Return whether the store needs a result: a probe, a failure, or the first success after failures."""
        if permit.probe or result is CallResult.FAILURE:
            return True
        circuit = self._copy.circuits.known.get(permit.circuit)
        if result is CallResult.IGNORED or not circuit or not circuit.failures or permit.generation < circuit.since:
            return False
        circuit.failures = 0  # so that further successes are not sent
        return True

    def _make_permit(self, demand: Demand) -> Permit | None:
        """Create and cache a permit. Return None if a required circuit is not closed or the store is unavailable."""
        if demand.breaker:
            known = self._copy.circuits.known
            names = (demand.circuit, *demand.breaker.depends_on)
            is_closed = all(name not in known or known[name].state is CircuitState.CLOSED for name in names)
            if not is_closed or not self._copy.is_store_available:
                return None
        if len(self._permits) >= CIRCUITS_MAX:
            self._permits.clear()
        permit = self._permits[demand.circuit] = Permit(demand.circuit, demand.breaker, self._copy.circuits.changes)
        return permit

    async def _admit_in_store(self, name: str, breaker: Breaker) -> Admission | None:
        """Return the decision of the store, or None if it does not reply in time."""
        with suppress(ClaudeBenchError):
            reply = self._store.admit(self._workspace, name, breaker)
            try:
                await asyncio.wait((reply,), timeout=self._timeouts.admission_s)
            finally:
                if not reply.done():  # the call was cancelled, or does not wait any longer
                    reply.add_done_callback(partial(self._return_probe, name, breaker))
            if reply.done():
                admission = Admission(*reply.result())
                self._copy.expect(admission.change)
                return admission
        self._copy.set_store_unavailable()
        return None

    def _return_probe(self, name: str, breaker: Breaker, reply: asyncio.Future[list[Any]]) -> None:
        """Release a probe that the store granted after the caller had stopped waiting."""
        if reply.cancelled() or reply.exception():
            return
        admission = Admission(*reply.result())
        if admission.probe:
            self._send(Permit(name, breaker, admission.change, admission.probe), breaker, CallResult.IGNORED)

    def _send(self, permit: Permit, breaker: Breaker, result: CallResult) -> None:
        """Send a call's result to the store without waiting. If it cannot be sent, count it in this process."""
        try:
            self._store.report(self._workspace, permit, breaker, result).add_done_callback(self._receive_reply)
        except ClaudeBenchError:
            self._copy.set_store_unavailable()
            self._local.report(permit, result)

    def _receive_reply(self, reply: asyncio.Future[int]) -> None:
        """Handle the reply to a report: expect its change to be published, or mark the store as unavailable."""
        if reply.cancelled() or reply.exception():
            self._copy.set_store_unavailable()
        else:
            self._copy.expect(reply.result())
