"""The distributed strategy: the first script of a command also checks its limits, for all servers of one store."""

from __future__ import annotations

import asyncio
import itertools
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from typing import TYPE_CHECKING, Any

import pytest

from claudebench.base.timeouts import Timeouts
from claudebench.core.domains.tasks import model
from claudebench.core.domains.tasks.store import COUNTS, TaskStore
from claudebench.core.domains.tasks.stored_task import task_to_create
from claudebench.core.resilience.circuit import CircuitState
from claudebench.core.resilience.circuit_store import CircuitStore
from claudebench.core.resilience.distributed import DistributedStrategy
from claudebench.core.resilience.enforcement import PolicyEnforcer
from claudebench.core.resilience.local import LocalStrategy
from claudebench.core.resilience.policy import Breaker, Cache, Policy, PolicyCall, RateLimit
from claudebench.core.resilience.scope import ResilienceDependencies, ResilienceScope
from claudebench.core.resilience.store_decision import ADMIT
from claudebench.core.store.address import StoreAddress
from claudebench.core.store.connection import Connection
from claudebench.core.store.keys import KEYS, prefix
from claudebench.core.store.origin import Origin
from claudebench.core.store.pubsub import PubSub
from claudebench.errors import ClaudeBenchError, LimitReached, NotFound, RateLimited, Unavailable
from claudebench.server.app import SCRIPTS

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable

    from claudebench.core.store.resp import RespProtocol

HOUR = 3600.0
_numbers = itertools.count(1)


class ServerProcess:
    """A server with one workspace: a connection, a strategy, and the number of its calls to the store."""

    def __init__(self, connection: Connection, strategy: DistributedStrategy) -> None:
        self.connection = connection
        self.strategy = strategy
        self.workspace = strategy.scope.workspace
        self.round_trips = 0
        usable_protocol = connection._usable_protocol

        def count() -> RespProtocol:
            self.round_trips += 1
            return usable_protocol()

        connection._usable_protocol = count  # type: ignore[method-assign]

    def command(
        self, policy: Policy, function: Callable[[], Awaitable[Any]], name: str = "probe"
    ) -> Callable[..., Awaitable[Any]]:
        """Return a command with a policy; its argument is the caller."""
        enforcer = PolicyEnforcer(name, policy, lambda _: self.strategy, changes=False)
        return lambda caller="a", **options: enforcer.run(
            PolicyCall(self.workspace, caller, "", (), **options), function
        )

    def count_tasks(self) -> asyncio.Future[Any]:
        """Run a small script."""
        return self.connection.run(COUNTS, self.workspace)


@asynccontextmanager
async def server_process(socket: str, workspace: str) -> AsyncIterator[ServerProcess]:
    """Connect another server."""
    address = StoreAddress(socket=socket)
    connection = Connection(address, SCRIPTS)
    pubsub = PubSub(address)
    await connection.open()
    running = asyncio.create_task(pubsub.run())
    dependencies = ResilienceDependencies(connection, pubsub, "process", timeouts=Timeouts(admission_s=60))
    strategy = DistributedStrategy(dependencies, ResilienceScope(workspace, LocalStrategy()))
    await strategy.start()
    await strategy.verify()
    yield ServerProcess(connection, strategy)
    await strategy.stop()
    running.cancel()
    await connection.close()


@pytest.fixture
async def servers(store_socket: str) -> AsyncIterator[list[ServerProcess]]:
    """Three servers of one workspace. A busy machine can delay the store, and they wait for it."""
    workspace = f"admission{next(_numbers)}"
    async with AsyncExitStack() as stack:
        yield [await stack.enter_async_context(server_process(store_socket, workspace)) for _ in range(3)]


@pytest.fixture
def server(servers: list[ServerProcess]) -> ServerProcess:
    """One server."""
    return servers[0]


def limit(calls: int, **options: Any) -> Policy:
    """Return a policy with a limit that does not recover during a test."""
    return Policy(rate=RateLimit(calls, per_s=HOUR, **options), breaker=Breaker(failures=3, open_s=HOUR))


async def outcomes(calls: list[Awaitable[Any]]) -> tuple[int, int]:
    """Return how many calls succeeded and how many were refused by a rate limit."""
    results = await asyncio.gather(*calls, return_exceptions=True)
    refused = sum(isinstance(each, RateLimited) for each in results)
    succeeded = sum(not isinstance(each, BaseException) for each in results)
    assert succeeded + refused == len(results), results
    return succeeded, refused


async def test_every_script_can_be_checked(server: ServerProcess) -> None:
    """The store accepts each script with the check before it."""
    texts = [text.after(ADMIT) for script in SCRIPTS for text in script.texts]

    # One at a time, because a command's timeout includes its wait behind the others.
    hashes = [await server.connection.command("SCRIPT", "LOAD", script.text) for script in texts]

    assert [each.decode() for each in hashes] == [each.sha for each in texts]


async def test_a_check_needs_no_round_trip(server: ServerProcess) -> None:
    """After the first call of a command, a call needs one round trip."""
    call = server.command(limit(10), server.count_tasks)
    await call()
    before = server.round_trips

    await call()

    assert server.round_trips == before + 1


async def test_500_callers_never_exceed_a_limit(servers: list[ServerProcess]) -> None:
    """500 concurrent calls over three servers get exactly the limit, shared equally by two callers."""
    calls = [each.command(limit(40), each.count_tasks) for each in servers]

    results = [
        await asyncio.gather(*(outcomes([calls[n % 3](caller) for n in range(125)]) for caller in ("a", "b")))
        for _ in range(2)  # first while the servers learn the command, then by its script
    ]

    assert results == [[(40, 85), (40, 85)], [(0, 125), (0, 125)]]


async def test_scripts_never_exceed_a_limit(servers: list[ServerProcess]) -> None:
    """500 concurrent calls that their scripts check get exactly what the limit has left."""
    calls = [each.command(limit(43, key="command"), each.count_tasks) for each in servers]
    for call in calls:
        await call()

    assert await outcomes([calls[n % 3]() for n in range(500)]) == (40, 460)


async def test_a_refused_script_does_not_run(server: ServerProcess) -> None:
    """A refused change is not made, and a repetition of an earlier call still gets its stored reply."""
    tasks = TaskStore(server.connection, 100)

    def create(key: str) -> Callable[..., Awaitable[Any]]:
        origin = Origin(server.workspace, idempotency=(key, b""))
        task = model.TaskCreateRequest(text="t")
        return server.command(limit(2), lambda: tasks.create(origin, task_to_create(task)))

    first = await create("1")()
    await create("2")()
    with pytest.raises(RateLimited) as refusal:
        await create("3")()

    assert (await server.count_tasks())[0] == 2
    assert (refusal.value.data["reason"], refusal.value.data["limit"]) == ("rate", "probe by a (2/h)")
    assert await create("1")() == first
    await server.connection.command("DEL", prefix(server.workspace) + KEYS["limits"].tail)
    assert (await create("3")()).result.id == "t-3"


async def test_reads_work_in_a_full_store(server: ServerProcess) -> None:
    """While the memory of the store is full, queries work and changes get the usual error."""
    tasks = TaskStore(server.connection, 100)
    task = task_to_create(model.TaskCreateRequest(text="t"))
    read = server.command(limit(10), server.count_tasks, "read")
    create = server.command(limit(10), lambda: tasks.create(Origin(server.workspace), task), "create")
    await create()
    await server.connection.command("CONFIG", "SET", "maxmemory", "1")
    try:
        assert [(await read())[0] for _ in range(2)] == [1, 1]
        with pytest.raises(LimitReached):
            await create()
    finally:
        await server.connection.command("CONFIG", "SET", "maxmemory", "0")


async def test_an_ignored_refusal_reaches_the_caller(server: ServerProcess) -> None:
    """A refused call fails even if its function ignores errors, or does not wait for its script."""
    tasks = TaskStore(server.connection, 100)
    task = task_to_create(model.TaskCreateRequest(text="t"))

    async def ignore_errors() -> str:
        for _ in range(2):
            with suppress(ClaudeBenchError):
                await tasks.create(Origin(server.workspace), task)
        return "fine"

    async def do_not_wait() -> str:
        server.count_tasks()
        return "fine"

    for name, function in (("ignore", ignore_errors), ("wait", do_not_wait)):
        call = server.command(limit(2), function, name)
        assert [await call(), await call()] == ["fine", "fine"]
        with pytest.raises(RateLimited) as refusal:
            await call()
        assert refusal.value.outcome == "not_done"
    assert (await server.count_tasks())[0] == 4


async def test_a_late_refusal_has_an_unknown_outcome(server: ServerProcess) -> None:
    """A command that runs no script for once is checked at its end, so the outcome of a refusal is unknown."""
    arguments = [True, True, False]

    async def sometimes() -> None:
        if arguments.pop(0):
            await server.count_tasks()

    call = server.command(limit(2), sometimes)
    await call()
    await call()

    with pytest.raises(RateLimited) as refusal:
        await call()
    assert (refusal.value.outcome, arguments) == ("unknown", [])


async def test_each_call_is_counted_once(server: ServerProcess) -> None:
    """A command counts once, whether it runs no script, several, some in other tasks, or other commands."""
    inner = server.command(Policy(rate=None), server.count_tasks, "inner")

    async def nothing() -> None:
        pass

    async def in_turn() -> None:
        await server.count_tasks()
        await server.count_tasks()

    async def at_once() -> None:
        await asyncio.gather(server.count_tasks(), server.count_tasks())

    async def in_tasks() -> None:
        await asyncio.gather(in_turn(), in_turn())

    async def nested() -> None:
        await inner(is_limited=False)

    async def nested_at_once() -> None:
        await asyncio.gather(nested(), nested())

    async def failing() -> None:
        raise NotFound

    for function in (nothing, in_turn, at_once, in_tasks, nested, nested_at_once, failing):
        call = server.command(limit(4), function, function.__name__)
        results = [await asyncio.gather(call(), return_exceptions=True) for _ in range(6)]
        assert [isinstance(each, RateLimited) for (each,) in results] == [False] * 4 + [True] * 2, function


async def test_a_refused_call_runs_no_script_at_once(server: ServerProcess) -> None:
    """A command that sends several scripts at once is checked before it runs."""
    ran: list[None] = []

    async def at_once() -> None:
        ran.append(None)
        await asyncio.gather(server.count_tasks(), server.count_tasks())

    call = server.command(limit(2), at_once)

    assert await outcomes([call()]) == await outcomes([call()]) == (1, 0)
    assert await outcomes([call()]) == (0, 1)
    assert len(ran) == 2


async def test_shared_results_do_not_share_refusals(server: ServerProcess) -> None:
    """Each caller of a cached query is checked by itself."""
    policy = Policy(rate=RateLimit(1, per_s=HOUR), cache=Cache(60, per_caller=False))
    call = server.command(policy, server.count_tasks)

    for _ in range(2):
        await asyncio.gather(*(call(caller) for caller in "abc"), return_exceptions=True)

    assert await outcomes([call(caller) for caller in "abcdef"]) == (3, 3)


async def test_an_open_circuit_stops_the_script(servers: list[ServerProcess]) -> None:
    """If a server has not received the change to an open circuit, the script refuses the call."""
    first, second = servers[:2]
    call = second.command(limit(10), second.count_tasks)
    await call()
    second.strategy.dependencies.pubsub.unsubscribe(prefix(second.workspace) + KEYS["circuitchanges"].tail)
    await CircuitStore(first.connection).change(Origin(first.workspace), "probe", CircuitState.OPEN, 60)

    with pytest.raises(Unavailable) as refusal:
        await call()

    assert (refusal.value.data["reason"], refusal.value.data["circuit"]) == ("circuit", "probe")
    assert "its circuit is open" in refusal.value.message


async def test_limits_apply_without_a_store(server: ServerProcess) -> None:
    """While the connection is down, the rate limits in the memory of this process apply at once."""
    call = server.command(limit(2), nothing_at_all)
    await server.connection.close()

    assert await outcomes([call() for _ in range(5)]) == (2, 3)


async def nothing_at_all() -> None:
    """Do nothing."""
