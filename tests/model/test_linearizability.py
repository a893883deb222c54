"""Calls to two servers at once have the results of a sequential object, also when connections and servers fail."""

from __future__ import annotations

import asyncio
import random
from collections import defaultdict
from itertools import count
from math import inf
from time import monotonic
from typing import TYPE_CHECKING, Any

import pytest
from tests.model.linearizability import UNKNOWN, HistoryCall, SequentialModel, is_linearizable

from claudebench.errors import ClaudeBenchError, Stale
from claudebench.testing import eventually, serve
from claudebench.testing.client import CALL_WITHIN_S

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from claudebench.testing import Server

CLIENTS = 4
ROUNDS = 20
CUT_SHARE = 0.1
CUT_AFTER_S = (0.001, 0.005)


def step_value(state: tuple[int, int], action: tuple[Any, ...], result: Any) -> tuple[int, int] | None:
    """`state.get`, and `state.sync` of a value with the expected version. The state is (version, value)."""
    match action:
        case ("read",):
            return state if result in (state, UNKNOWN) else None
        case ("write", expected, value) if expected == state[0]:
            return (expected + 1, value) if result in (expected + 1, UNKNOWN) else None
    return state if result in ("refused", UNKNOWN) else None


def step_lock(state: tuple[str, int], action: tuple[Any, ...], result: Any) -> tuple[str, int] | None:
    """`lock.acquire` and `release`. The state is (holder, term)."""
    (holder, term), (name, who) = state, action
    if name == "acquire":
        after = state if holder else (who, term + 1)
        return after if result in (after, UNKNOWN) else None
    if holder == who:
        return ("", term) if result in (False, UNKNOWN) else None
    return state if result in ("refused", UNKNOWN) else None


def step_queue(claimed: int, _: tuple[Any, ...], result: Any) -> int | None:
    """`task.claim` returns each task once, the oldest first. The state is the number of claimed tasks."""
    return claimed + 1 if result in (f"t-{claimed + 1}", UNKNOWN) else None


def step_leader(state: tuple[str, int], _: tuple[Any, ...], result: Any) -> tuple[str, int] | None:
    """`fleet.get_leader`: another leader can follow at any time, with a higher term. A lease can end and continue."""
    current: tuple[str, int] = state if result is UNKNOWN else (result[0] or state[0], result[1])
    return current if current == state or current[1] > state[1] else None


MODELS: dict[str, SequentialModel[Any]] = {
    "value": SequentialModel((0, 0), step_value),
    "lock": SequentialModel(("", 0), step_lock),
    "queue": SequentialModel(0, step_queue),
    "leader": SequentialModel(("", 0), step_leader),
}


def calls(*rows: tuple[tuple[Any, ...], Any, float, float]) -> list[HistoryCall]:
    return [HistoryCall(*row) for row in rows]


@pytest.mark.parametrize(
    ("history", "expected"),
    [
        (calls((("write", 0, 5), 1, 0, 3), (("read",), (0, 0), 1, 2)), True),
        (calls((("write", 0, 5), 1, 0, 3), (("read",), (1, 5), 1, 2), (("read",), (0, 0), 2.5, 4)), False),
        (calls((("write", 0, 5), 1, 0, 1), (("read",), (0, 0), 2, 3)), False),
        (calls((("write", 0, 5), 1, 0, 1), (("write", 0, 6), 1, 0, 1)), False),
        (calls((("write", 0, 5), UNKNOWN, 0, 9e9), (("read",), (0, 0), 2, 3), (("read",), (1, 5), 4, 5)), True),
        (calls((("write", 0, 5), UNKNOWN, 3, 9e9), (("read",), (1, 5), 1, 2)), False),
    ],
    ids=["concurrent", "new, then old", "stale", "two writers", "late effect", "effect before the call"],
)
def test_small_histories(history: list[HistoryCall], expected: bool) -> None:  # noqa: FBT001 - a case
    """The search accepts exactly the histories that a sequential object explains."""
    assert is_linearizable(history, MODELS["value"]) is expected


class HistoryClient:
    """Sends calls to two servers at random, and records them. It closes some connections before the reply."""

    def __init__(self, name: str, servers: list[Server], history: dict[str, list[HistoryCall]]) -> None:
        self.name = name
        self.history = history
        self.clients = [server.client() for server in servers]
        self.random = random.Random(name)
        self.version = 0

    async def run(self, values: Iterator[int]) -> None:
        """Send calls to each object."""
        lock = {"name": "l", "instanceId": self.name}
        for _ in range(ROUNDS // 2):
            write = {"key": "k", "expectedVersion": self.version, "data": (value := next(values))}
            await self.call("value", ("write", self.version, value), "state.sync", "version", **write)
            read = await self.call("value", ("read",), "state.get", "version", "data", key="k")
            self.version = self.version if read is UNKNOWN else read[0]
            await self.call("lock", ("acquire", self.name), "lock.acquire", "holder", "term", **lock)
            await self.call("leader", ("get",), "fleet.get_leader", "leader", "term")
            await self.call("lock", ("release", self.name), "lock.release", "held", **lock)
            await self.call("queue", ("claim",), "task.claim", "taskId", instanceId=self.name)

    async def call(self, name: str, action: tuple[Any, ...], method: str, /, *fields: str, **params: Any) -> Any:
        """Send a call, and return the fields of its result."""
        client = self.random.choice(self.clients)
        client.timeout_s = self.random.uniform(*CUT_AFTER_S) if self.random.random() < CUT_SHARE else CALL_WITHIN_S
        result = UNKNOWN
        began_s = monotonic()
        ended_s = inf
        try:
            reply = await client.call(method, **params)
            result = reply.get(fields[0]) if len(fields) == 1 else tuple(reply.get(field, 0) for field in fields)
        except Stale:
            result = "refused"
        except ConnectionRefusedError:  # the server has ended, and did not get the call
            self.clients.remove(client)
            return UNKNOWN
        except (ClaudeBenchError, OSError, EOFError):
            pass
        if result is not UNKNOWN:
            ended_s = monotonic()
        self.history[name].append(HistoryCall(action, result, began_s, ended_s))
        return result

    def close(self) -> None:
        """Close all connections."""
        for client in self.clients:
            client.abort()


async def elect(server: Server) -> None:
    """Make a server the leader, as long as there is no other."""
    async with server.client(token=server.operator_token) as client:
        await client.call("pattern.switch", component="events", to="centralized")  # it needs a leader

        async def leads() -> bool:
            return bool((await client.call("fleet.get_leader")).get("leader"))

        await eventually(leads)


async def record_history(leader: Server, other: Server) -> dict[str, list[HistoryCall]]:
    """Return the calls of several clients by object. The leader is stopped after half of them."""
    history: dict[str, list[HistoryCall]] = defaultdict(list)
    clients = [HistoryClient(f"c{number}", [leader, other], history) for number in range(CLIENTS)]
    values = count(1)
    async with leader.client() as client:
        for each in clients:
            await client.call("system.register", instanceId=each.name, roles=[], capacity=1_000)
        await client.rpc([
            {"jsonrpc": "2.0", "id": n, "method": "task.create", "params": {"text": f"task {n}"}}
            for n in range(CLIENTS * ROUNDS)
        ])  # fmt: skip
    await asyncio.gather(*(each.run(values) for each in clients))
    await asyncio.gather(leader.stop(), *(each.run(values) for each in clients))

    async def has_next_leader() -> bool:
        found = await clients[0].call("leader", ("get",), "fleet.get_leader", "leader", "term")
        return found is not UNKNOWN and found[1] > 1

    await eventually(has_next_leader)
    for each in clients:
        each.close()
    return history


async def test_two_servers_are_linearizable(tmp_path: Path, store_socket: str) -> None:
    """Claims, locks, shared state and the leader are linearizable, and a planted stale read of each is found."""
    options = ("--redis-url", f"unix://{store_socket}", "--app", "claudebench.bench.drill.unreliable_app")
    async with serve(tmp_path / "a", *options) as leader:
        await elect(leader)
        async with serve(tmp_path / "b", *options) as other:
            history = await record_history(leader, other)
    for name, model in MODELS.items():
        assert is_linearizable(history[name], model), name
        first = next(call for call in history[name] if call.result not in (UNKNOWN, "refused"))
        stale = HistoryCall(first.action, first.result, monotonic(), monotonic())
        assert not is_linearizable([*history[name], stale], model), f"a stale read of {name}"
