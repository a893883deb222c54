"""Circuits and rate limits over HTTP, with three servers on one store, under each of the three strategies.

The docstring of each test is a promise of `docs/explanation/resilience.md`.

The tests cover the circuit tests of the 2025 server (table I.17 of its reference), which read keys of Redis, while here
calls fail and are refused. Three cases differ on purpose: a refused call returns an error instead of a fallback (IC3,
IC14), and the time for which a circuit is open doubles instead of growing by half (IC11).
"""

from __future__ import annotations

import asyncio
import json
import logging
import re
from collections import Counter
from contextlib import AsyncExitStack, suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from time import monotonic
from typing import TYPE_CHECKING, Any
from uuid import uuid4

import pytest
import pytest_asyncio
from tests.fixtures.apps.backend import FAILURES, LIMIT, PROBES, RATE
from tests.integration.stream_clients import open_websocket
from tests.scripts.private_store import private_store
from tests.support.timeouts import PATIENT_LIMITS

from claudebench.core.patterns.label import Pattern
from claudebench.core.resilience.circuit import circuit_open
from claudebench.errors import ClaudeBenchError, Conflict, Internal, RateLimited, TimedOut
from claudebench.testing import eventually, serve

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterator

    from claudebench.testing import RawClient, Server

pytestmark = pytest.mark.asyncio(loop_scope="module")

log = logging.getLogger(__name__)
APP = Path(__file__).parents[3] / "fixtures" / "apps" / "backend.py"
SERVERS = 3
FREE_SHARE = 0.05  # of a limit that each server admits by itself under the hybrid strategy


@dataclass(frozen=True)
class Fleet:
    """Three servers on one store, a workspace whose strategy is `pattern`, and a new circuit."""

    servers: list[Server]
    pattern: Pattern
    circuit: str = field(default_factory=lambda: f"C-{uuid4()}")  # capital, like each sentence of MCP

    def client(self, number: int, **options: Any) -> RawClient:
        """Return a client of one of the servers."""
        return self.servers[number % SERVERS].client(workspace=self.pattern.value, **options)

    async def call(self, number: int, command: str = "backend.call", session: str = "", **params: Any) -> Any:
        """Run a command on one of the servers and return its result, or its error."""
        async with self.client(number) as client:
            try:
                return await client.call(command, {"sessionId": session or "tests"}, **params)
            except ClaudeBenchError as error:
                return error

    async def fail(self, command: str, failures: int) -> None:
        """Let calls fail, each on another server."""
        for number in range(failures):
            assert isinstance(await self.call(number, command, circuit=self.circuit, outcome="error"), Internal)

    async def open(self, command: str = "backend.call") -> None:
        """Let calls fail until the circuit is open, and wait until all servers know that."""
        await self.fail(command, FAILURES)
        await eventually(self.is_known_as_open)

    async def is_known_as_open(self) -> bool:
        """Return whether all servers know that the circuit is open."""
        sample = f'claudebench_circuits_not_closed{{circuit="{self.circuit}",state="open"'
        for number in range(SERVERS):
            async with self.client(number) as client:
                if sample not in (await client.get("/metrics")).body.decode():
                    return False
        return True

    async def events(self) -> list[dict[str, Any]]:
        """Return the events of the circuit."""
        page = await self.call(0, "event.list", types=["circuit.*"], subject=self.circuit)
        return list(page["events"])

    async def changes(self) -> list[str]:
        """Return the changes of state of the circuit."""
        return [each["type"].removeprefix("circuit.") for each in await self.events()]


@pytest_asyncio.fixture(loop_scope="module", scope="module")
async def servers(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[list[Server]]:
    """Three servers, and a workspace for each strategy."""
    folder = tmp_path_factory.mktemp("resilience")
    async with AsyncExitStack() as stack:
        options = ("--redis-url", f"unix://{stack.enter_context(private_store())}", "--app", str(APP))
        env = PATIENT_LIMITS
        each = [serve(folder / f"server{number}", *options, env=env) for number in range(SERVERS)]
        started = await asyncio.gather(*map(stack.enter_async_context, each))
        await asyncio.gather(*(switch(Fleet(started, pattern)) for pattern in Pattern))
        yield started


async def switch(fleet: Fleet) -> None:
    """Put the strategy of a fleet into force on all its servers."""
    for number in range(SERVERS):
        await fleet.call(number, "task.create", text="activate the workspace")
    async with fleet.client(0, token=fleet.servers[0].operator_token) as operator:
        if fleet.pattern is not Pattern.HYBRID:
            outcome = await operator.call("pattern.switch", component="resilience", to=fleet.pattern)
            assert outcome["outcome"] == "completed", outcome

        async def is_running() -> bool:
            (view,) = (await operator.call("pattern.get", component="resilience"))["components"]
            return [each["state"] for each in view["participants"]] == ["running"] * SERVERS

        await eventually(is_running)


@pytest.fixture(params=list(Pattern))
def fleet(servers: list[Server], request: pytest.FixtureRequest) -> Fleet:
    """The servers with one of the strategies."""
    return Fleet(servers, request.param)


@pytest.fixture
def gate(tmp_path: Path) -> Iterator[Path]:
    """A gate at which calls wait; it opens after the test."""
    yield tmp_path / "gate"
    open_gate(tmp_path / "gate")


def open_gate(gate: Path) -> None:
    """Let the calls at a gate continue."""
    gate.with_name("gate.open").touch()


def waiting_at(gate: Path) -> int:
    """Return how many calls have arrived at a gate."""
    return gate.stat().st_size if gate.exists() else 0


async def test_life_of_a_circuit(fleet: Fleet) -> None:  # IC2 IC4 IC6 IC7 IC9
    """Failures on all servers open a circuit; when its time is over it is half-open, and successful calls close it."""
    await fleet.open()

    async def is_closed() -> bool:
        for number in range(SERVERS):
            await fleet.call(number, circuit=fleet.circuit)
        return len(await fleet.changes()) > 2

    await eventually(is_closed)
    assert await fleet.changes() == ["opened", "half_opened", "closed"]
    assert [await fleet.call(number, circuit=fleet.circuit) for number in range(SERVERS)] == ["success"] * SERVERS


async def test_probes_of_a_half_open_circuit(fleet: Fleet, gate: Path) -> None:  # IC5
    """A half-open circuit admits exactly the allowed number of calls, over all servers, until they have ended."""
    calls = list[asyncio.Task[Any]]()
    await fleet.open()

    def send() -> int:
        params = {"circuit": fleet.circuit, "gate": str(gate)}
        calls.extend(asyncio.create_task(fleet.call(number, **params)) for number in range(SERVERS))
        return waiting_at(gate)

    await eventually(lambda: send() >= PROBES)
    send()
    await eventually(lambda: sum(each.done() for each in calls) == len(calls) - PROBES)
    assert waiting_at(gate) == PROBES
    open_gate(gate)

    results = [each for each in await asyncio.gather(*calls) if not isinstance(each, ClaudeBenchError)]
    assert results == ["success"] * PROBES
    await eventually(lambda: has_closed(fleet))


async def has_closed(fleet: Fleet) -> bool:
    """Return whether the last change of the circuit closed it."""
    return (await fleet.changes())[-1] == "closed"


async def test_a_failed_probe(fleet: Fleet) -> None:  # IC11
    """A failed probe opens the circuit again, for a longer time."""
    await fleet.open()

    async def has_reopened() -> bool:
        await fleet.call(0, circuit=fleet.circuit, outcome="error")
        return (await fleet.changes()).count("opened") > 1

    await eventually(has_reopened)
    first, half_opened, second = await fleet.events()
    assert half_opened["type"] == "circuit.half_opened"
    assert second["payload"]["openMs"] > 1.5 * first["payload"]["openMs"]


async def test_state_of_a_circuit(fleet: Fleet) -> None:  # IC1 IC8 IC12
    """All servers return the same state of a circuit, and the number of its failures."""

    async def has_state(state: str, failures: int) -> bool:
        pages = [await fleet.call(number, "circuit.list") for number in range(SERVERS)]
        found = [each for page in pages for each in page["circuits"] if each["circuit"] == fleet.circuit]
        return [(each["state"], each.get("failures", 0)) for each in found] == [(state, failures)] * SERVERS

    await fleet.fail("backend.call_long", 1)
    await eventually(lambda: has_state("closed", 1))
    await fleet.fail("backend.call_long", FAILURES - 1)
    await eventually(lambda: has_state("open", 0))
    await eventually(fleet.is_known_as_open)


async def test_errors_of_an_open_circuit(fleet: Fleet) -> None:  # IC3 IC14
    """While a circuit is open, a call returns the same error over every transport, on every server."""
    await fleet.open("backend.call_long")

    assert await refusals(fleet, "backend.call_long") == {refusal(fleet.circuit)}


async def test_errors_of_a_probing_circuit(fleet: Fleet, gate: Path) -> None:
    """While the probes of a circuit run, all other calls return the same error as while it is open."""
    calls = list[asyncio.Task[Any]]()
    await fleet.open()

    def send() -> int:
        calls.append(asyncio.create_task(fleet.call(len(calls), circuit=fleet.circuit, gate=str(gate))))
        return waiting_at(gate)

    await eventually(lambda: send() >= PROBES)
    assert await refusals(fleet, "backend.call") == {refusal(fleet.circuit)}
    open_gate(gate)
    await asyncio.gather(*calls)


def refusal(circuit: str, cause: str = "") -> str:
    """Return the error of a refused call as text."""
    return error_text(circuit_open(circuit, 1, cause))


def error_text(error: ClaudeBenchError) -> str:
    """Return an error as text, without its times."""
    return as_text(error.code, error.message, {"outcome": error.outcome} | error.data)


def as_text(code: int, message: str, data: dict[str, Any]) -> str:
    """Return an error as text, without its times."""
    fields = {name: value for name, value in data.items() if name != "retryAfterMs"}
    return json.dumps([code, re.sub(r"\d+ (ms|s|min)", "N ms", message), fields], sort_keys=True)


async def refusals(fleet: Fleet, command: str) -> set[str]:
    """Return the errors that a command returns over all transports on all servers."""
    errors = set[str]()
    params = {"circuit": fleet.circuit}
    message = {"jsonrpc": "2.0", "id": 1, "method": command, "params": params}
    tool = message | {"method": "tools/call", "params": {"name": command.partition(".")[2], "arguments": params}}
    for number, server in enumerate(fleet.servers):
        async with fleet.client(number) as client, open_websocket(server, fleet.pattern.value) as socket:
            root = client.path.removesuffix("/rpc")
            for reply in (await client.rpc(message), await socket.request(**message)):
                errors.add(as_text(**reply["error"]))
            http = await client.post(f"{root}/{command.replace('.', '/')}", json.dumps(params).encode())
            assert http.status == 503
            about = {name: http.json[name] for name in ("outcome", "reason", "circuit")}
            errors.add(as_text(http.json["code"], http.json["detail"], about))
            result = (await client.post(f"{root}/mcp", json.dumps(tool).encode())).json["result"]
            text = result["content"][0]["text"]
            assert result["isError"]
            errors.add(as_text(-32001, text.removesuffix("."), about))
    return errors


async def test_dependent_circuits(fleet: Fleet) -> None:  # IC10
    """While a circuit is open, calls that depend on it are refused, and the error names the cause."""
    assert await fleet.call(0, "backend.order", circuit=fleet.circuit) == "success"
    await replace(fleet, circuit="database").open("backend.call_long")

    errors = [await fleet.call(number, "backend.order", circuit=fleet.circuit) for number in range(SERVERS)]
    assert set(map(error_text, errors)) == {refusal(fleet.circuit, "database")}
    assert await fleet.changes() == []


async def test_what_counts_as_a_failure(fleet: Fleet) -> None:  # IC13
    """Consecutive timeouts and unexpected errors open a circuit; refused requests and single failures do not."""
    command = "backend.wait"
    for outcome, error in [("error", Internal)] * (FAILURES - 1) + [("conflict", Conflict)] * FAILURES:
        assert isinstance(await fleet.call(0, command, circuit=fleet.circuit, outcome=outcome), error)
    for _ in range(FAILURES - 1):
        assert isinstance(await fleet.call(0, command, circuit=fleet.circuit, outcome="timeout"), TimedOut)
    assert await fleet.changes() == []
    assert isinstance(await fleet.call(0, command, circuit=fleet.circuit, outcome="timeout"), TimedOut)

    await eventually(fleet.changes)


async def test_a_shared_limit(fleet: Fleet) -> None:
    """Concurrent callers on several servers never exceed a limit by more than the bound of the strategy."""
    calls = (fleet.call(number, "backend.count", f"caller {number}") for number in range(3 * LIMIT))
    admitted = count_admitted(await asyncio.gather(*calls))

    bound = 1 + FREE_SHARE * SERVERS if fleet.pattern is Pattern.HYBRID else 1
    assert LIMIT <= admitted <= LIMIT * bound


async def test_limits_of_two_callers(fleet: Fleet) -> None:
    """Each caller has its own limit: one that calls more often gets no more."""
    often = [fleet.call(number, "backend.count_mine", "often") for number in range(3 * LIMIT)]
    seldom = [fleet.call(number, "backend.count_mine", "seldom") for number in range(2 * LIMIT)]
    results = await asyncio.gather(*often, *seldom)

    shares = count_admitted(results[: len(often)]), count_admitted(results[len(often) :])
    assert abs(shares[0] - shares[1]) <= LIMIT * FREE_SHARE * SERVERS * (fleet.pattern is Pattern.HYBRID)


def count_admitted(results: list[Any]) -> int:
    """Return how many calls were admitted; all others were refused by their limit."""
    counts = Counter(each if isinstance(each, int) else type(each) for each in results)
    assert set(counts) == {1, RateLimited}, counts
    return counts[1]


@pytest.mark.soak
async def test_500_callers(fleet: Fleet) -> None:
    """500 callers that call without a pause for ten seconds stay within a limit that refills, in equal shares."""
    began_s = monotonic()
    until_s = began_s + 10
    sharing = (keep_calling(fleet, number, "backend.count_fast", f"{number}", until_s) for number in range(300))
    two = (keep_calling(fleet, number, "backend.count_mine_fast", f"{number % 2}", until_s) for number in range(200))
    admitted = await asyncio.gather(*sharing, *two)
    took_s = monotonic() - began_s

    allowed = RATE + RATE * took_s
    shared = sum(admitted[:300])
    first = sum(admitted[300::2])
    second = sum(admitted[301::2])
    bound = 1 + FREE_SHARE * SERVERS * (fleet.pattern is Pattern.HYBRID)
    log.info("%s: %.0f allowed, 300 callers got %d, two %d and %d", fleet.pattern, allowed, shared, first, second)
    assert max(shared, first, second) <= allowed * bound
    assert min(shared, first, second) > 2 * RATE  # a busy machine stalls, and a full bucket loses its refill
    assert abs(first - second) <= 0.1 * max(first, second)


async def keep_calling(fleet: Fleet, number: int, command: str, session: str, until_s: float) -> int:
    """Send one call after the other and return how many were admitted."""
    admitted = 0
    async with fleet.client(number) as client:
        while monotonic() < until_s:
            with suppress(RateLimited):
                admitted += await client.call(command, {"sessionId": session})
    return admitted
