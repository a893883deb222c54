"""Tests that all servers of a store share their circuits, and decide by themselves while it is unavailable."""

from __future__ import annotations

import asyncio
import itertools
from contextlib import AsyncExitStack, asynccontextmanager
from typing import TYPE_CHECKING

import pytest

from claudebench.core.resilience import shared_circuits
from claudebench.core.resilience.circuit import CallResult, CircuitState, Permit
from claudebench.core.resilience.circuit_store import CircuitStore
from claudebench.core.resilience.local import LocalStrategy
from claudebench.core.resilience.policy import Breaker
from claudebench.core.resilience.scope import ResilienceDependencies, ResilienceScope
from claudebench.core.resilience.shared_circuits import SharedCircuits
from claudebench.core.resilience.strategy import Demand
from claudebench.core.store.address import StoreAddress
from claudebench.core.store.connection import Connection
from claudebench.core.store.keys import KEYS, prefix
from claudebench.core.store.origin import Origin
from claudebench.core.store.pubsub import PubSub
from claudebench.errors import Unavailable
from claudebench.server.app import SCRIPTS
from claudebench.testing import eventually

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable

BREAKER = Breaker(failures=3, open_s=10, probes=2)
CALL = Demand((), "c", BREAKER)
SUCCESS = CallResult.SUCCESS
FAILURE = CallResult.FAILURE
_numbers = itertools.count(1)


class Server:
    """The circuits of one server, with connections of its own."""

    def __init__(self, socket: str, workspace: str, clock: Callable[[], float]) -> None:
        address = StoreAddress(socket=socket)
        self.workspace = workspace
        self.connection = Connection(address, SCRIPTS)
        self.pubsub = PubSub(address)
        self.store = CircuitStore(self.connection, lambda: str(1_800_000_000_000 + int(clock() * 1000)))
        self.local = LocalStrategy(clock)
        self.circuits = SharedCircuits(
            ResilienceDependencies(self.connection, self.pubsub, "server", self.store.given_ms),
            ResilienceScope(workspace, self.local),
        )

    @asynccontextmanager
    async def running(self) -> AsyncIterator[Server]:
        """Run for the length of a block."""
        await self.connection.open()
        await self.connection.command("HSET", prefix(self.workspace) + KEYS["meta"].tail, "test", 1)
        listening = asyncio.create_task(self.pubsub.run())
        await self.circuits.start()
        yield self
        self.circuits.stop()
        listening.cancel()
        await asyncio.wait((listening,))
        await self.connection.close()

    async def call(self, result: CallResult, demand: Demand = CALL) -> Permit:
        """Make one call that ends with a result."""
        permit = await self.circuits.admit(demand)
        self.circuits.report(permit, result)
        return permit

    async def refusal(self, demand: Demand = CALL) -> tuple[object, object]:
        """Return the cause and the time to wait of a refused call."""
        with pytest.raises(Unavailable) as refused:
            await self.circuits.admit(demand)
        return refused.value.data["circuit"], refused.value.data["retryAfterMs"]

    async def knows(self, state: CircuitState) -> None:
        """Wait until this server knows that the circuit has a state."""
        circuits = self.circuits
        await eventually(
            lambda: (circuits.copy.known["c"].state if "c" in circuits.copy.known else CircuitState.CLOSED) is state
        )


class Fleet:
    """Several servers with one clock."""

    def __init__(self, socket: str) -> None:
        self.now_s = 1_000.0
        workspace = f"circuits{next(_numbers)}"
        self.servers = [Server(socket, workspace, lambda: self.now_s) for _ in range(2)]

    async def open_circuit(self) -> None:
        """Open the circuit by failures of the first server."""
        for _ in range(BREAKER.failures):
            await self.servers[0].call(FAILURE)
        for server in self.servers:
            await server.knows(CircuitState.OPEN)


@pytest.fixture
async def fleet(store_socket: str, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Fleet]:
    """Two servers with one clock, and without jitter."""
    monkeypatch.setattr("claudebench.core.resilience.circuit.JITTER", 0)
    new = Fleet(store_socket)
    async with AsyncExitStack() as stack:
        for server in new.servers:
            await stack.enter_async_context(server.running())
        yield new


async def test_a_success_on_any_server_resets_the_failures_of_all(fleet: Fleet) -> None:
    """Only consecutive failures open a circuit, whichever servers see them."""
    one, two = fleet.servers
    for _ in range(BREAKER.failures):
        await one.call(FAILURE)
        await one.call(FAILURE)
        await eventually(lambda: "c" in two.circuits.copy.known)
        await two.call(SUCCESS)
        await eventually(lambda: "c" not in one.circuits.copy.known)
    assert (await one.store.list(one.workspace)).circuits == []


async def test_calls_of_closed_circuits_do_not_use_the_store(fleet: Fleet, monkeypatch: pytest.MonkeyPatch) -> None:
    """Successful calls send nothing to the store, even while another circuit is open."""
    await fleet.open_circuit()
    monkeypatch.setattr(Connection, "_usable_protocol", None)
    for _ in range(3):
        await fleet.servers[0].call(SUCCESS, Demand((), "d", Breaker(depends_on=("e",))))


async def test_a_half_open_circuit_admits_calls_that_depend_on_it(fleet: Fleet) -> None:
    """Otherwise, nobody might ever call it again."""
    await fleet.open_circuit()
    dependent = Demand((), "d", Breaker(depends_on=("c",)))
    assert await fleet.servers[1].refusal(dependent) == ("c", 10_000)
    fleet.now_s += 10
    await fleet.servers[1].call(SUCCESS, dependent)


async def test_a_flapping_circuit_stays_open_for_longer(fleet: Fleet) -> None:
    """The time doubles if a circuit opens again within a minute after it has closed, and not later."""
    one, two = fleet.servers
    for stable_s, open_ms, reason in ((0, 10_000, "failures"), (59, 20_000, "flapping"), (60, 10_000, "failures")):
        fleet.now_s += stable_s
        await fleet.open_circuit()
        (circuit,) = (await one.store.list(one.workspace)).circuits
        assert (circuit.left_ms, circuit.reason) == (open_ms, reason)
        fleet.now_s += open_ms / 1000
        for _ in range(BREAKER.probes):
            await two.call(SUCCESS)
        for server in fleet.servers:
            await server.knows(CircuitState.CLOSED)


async def test_a_change_is_published_to_every_server(fleet: Fleet, monkeypatch: pytest.MonkeyPatch) -> None:
    """All servers learn that a circuit has opened, although they would load a missing change only after an hour."""
    monkeypatch.setattr(shared_circuits, "PUBLISH_WITHIN_S", 3_600.0)
    await fleet.open_circuit()
    assert [(await server.refusal())[0] for server in fleet.servers] == ["c", "c"]


async def test_lost_changes_are_loaded(fleet: Fleet) -> None:
    """A server that receives no changes loads all circuits again, as soon as a reply shows that there was one."""
    one, two = fleet.servers
    await one.connection.command("CLIENT", "KILL", "TYPE", "pubsub")
    await fleet.open_circuit()
    for server in fleet.servers:
        server.pubsub._handlers = dict.fromkeys(server.pubsub._handlers, lambda _: None)
    await one.store.change(Origin(one.workspace, given_ms=one.store.given_ms()), "c", CircuitState.CLOSED)
    fleet.now_s += 10
    await two.call(SUCCESS)
    await two.knows(CircuitState.CLOSED)


async def test_a_missing_change_is_noticed_with_the_next_one(fleet: Fleet) -> None:
    """A server that missed one message loads all circuits when it receives the next one."""
    one, two = fleet.servers
    ((channel, receive),) = two.pubsub._handlers.items()
    missed = asyncio.Event()
    two.pubsub._handlers[channel] = lambda _: missed.set()
    await one.call(FAILURE)
    await missed.wait()
    two.pubsub._handlers[channel] = receive
    await one.call(FAILURE, Demand((), "d", BREAKER))
    await eventually(lambda: set(two.circuits.copy.known) == {"c", "d"})


async def test_a_server_decides_by_itself_while_the_store_is_unavailable(fleet: Fleet) -> None:
    """Open circuits stay open, others open after failures, and the store decides again when it is back."""
    one, two = fleet.servers
    await fleet.open_circuit()
    await one.connection.close()
    assert await one.refusal() == ("c", 10_000)
    other = Demand((), "other", BREAKER)
    for result in (FAILURE, FAILURE, SUCCESS, FAILURE, FAILURE, FAILURE):
        await one.call(result, other)
    assert await one.refusal(other) == ("other", 10_000)
    fleet.now_s += 10
    for _ in range(BREAKER.probes):
        await one.circuits.admit(CALL)
    assert await one.refusal() == ("c", 1_000)
    await one.connection.open()
    await eventually(lambda: one.circuits.find_permit(other))
    assert not (await two.circuits.admit(CALL)).is_local


async def test_a_call_that_was_cancelled_while_it_waited_returns_its_probe(fleet: Fleet) -> None:
    """A cancelled call does not use up a probe."""
    one, two = fleet.servers
    await fleet.open_circuit()
    fleet.now_s += 10
    for _ in range(BREAKER.probes + 1):
        waiting = asyncio.create_task(one.circuits.admit(CALL))
        await asyncio.sleep(0)
        assert waiting.cancel()
        await asyncio.wait((waiting,))
        assert waiting.cancelled()
    await one.store.list(one.workspace)  # all earlier calls have ended
    for _ in range(BREAKER.probes):
        await two.circuits.admit(CALL)


async def test_the_number_of_circuits_is_limited(fleet: Fleet) -> None:
    """Above 1,000 circuits, those that are closed are forgotten before open ones."""
    one = fleet.servers[0]
    await fleet.open_circuit()
    failed = Permit("", BREAKER)
    async with asyncio.timeout(60):
        await asyncio.gather(
            *(one.store.report(one.workspace, failed._replace(circuit=f"{n}"), BREAKER, FAILURE) for n in range(1_200))
        )
    circuits = (await one.store.list(one.workspace)).circuits
    assert len(circuits) == 1_000
    assert [each.name for each in circuits if each.state is CircuitState.OPEN] == ["c"]
    await eventually(lambda: len(one.circuits.copy.known) == 1_000)
