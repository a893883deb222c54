"""Records concurrent calls to locks, votes and shared state, and checks each key against a sequential model.

A call that fails with `not_done` is left out, so the check also fails if such a call had an effect. One that fails with
`unknown` can have taken effect at any later time, or never. Terms and versions can jump forward.
"""

from __future__ import annotations

import asyncio
import random
from collections import Counter, defaultdict
from contextlib import asynccontextmanager
from itertools import count
from math import inf
from time import monotonic
from typing import TYPE_CHECKING, Any, NamedTuple

from tests.model.linearizability import UNKNOWN, HistoryCall, SequentialModel, is_linearizable

from claudebench.errors import ClaudeBenchError, Conflict, NotFound, Stale
from claudebench.testing import eventually

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Sequence

    from claudebench.testing import Server

WRITERS = ("a", "b", "c", "d")
READERS = ("x", "y")
VOTERS = WRITERS
MAJORITY = 3
LEASE_MS = 3_600_000  # no lease and no vote ends during a test
PAUSE_MAX_S = 0.02
READS = {"value": "state.get", "lock": "lock.list", "vote": "vote.get"}


class Register(NamedTuple):
    """A value with its version, or a holder with its term. After an unknown change, `number` is only a lower bound."""

    content: Any = None
    number: int = 0
    is_exact: bool = True

    def seen_with(self, number: int) -> Register | None:
        """Return the register after a call has seen this number, or None if it cannot have it."""
        fits = number == self.number if self.is_exact else number >= self.number
        return Register(self.content, number) if fits else None

    def next(self, content: Any) -> Register:
        """Return the register with new content, and any higher number."""
        return Register(content, self.number + 1, is_exact=False)


def step_value(state: Register, action: tuple[Any, ...], result: Any) -> Register | None:
    match action, result:
        case ("read",), (value, version):
            return state.seen_with(version) if value == state.content else None
        case ("write", expected, _), ("refused", version):
            return state.seen_with(version) if version != expected else None
        case ("write", expected, value), _ if current := state.seen_with(expected):
            return current.next(value) if result is UNKNOWN else current.next(value).seen_with(result)
    return None


def step_lock(state: Register, action: tuple[Any, ...], result: Any) -> Register | None:
    match action, result:
        case ("read",), (None, _):
            return None if state.content else state
        case ("acquire", who), _ if result is UNKNOWN or result[0] == who:
            # After a failover, the holder can get a new term.
            held = {None: state.next(who), who: state._replace(is_exact=False)}.get(state.content)
            return held if result is UNKNOWN else held and held.seen_with(result[1])
        case ("release", who, term), _:
            held = state.seen_with(term) if state.content == who else None
            if result == "refused":
                return None if held and state.is_exact else state
            return held and Register(None, term)
        case _, (holder, term):
            return state.seen_with(term) if holder == state.content else None
    return None


def step_vote(votes: frozenset[tuple[str, str]], action: tuple[Any, ...], result: Any) -> Any:
    if action == ("read",):
        missing = [each for each in VOTERS if each not in dict(votes)]
        return votes if result == ((*_tally(votes), missing) if votes else "refused") else None
    _, voter, value = action
    if dict(votes).get(voter, value) != value:
        return votes if result == "refused" else None
    after = votes | {(voter, value)} if _tally(votes)[0] == "open" else votes
    return after if result in (UNKNOWN, (*_tally(after), voter in dict(after))) else None


def _tally(votes: frozenset[tuple[str, str]]) -> tuple[str, str | None, int]:
    value, most = max(Counter(value for _, value in votes).items(), key=lambda each: each[1], default=(None, 0))
    if most >= MAJORITY:
        return "decided", value, len(votes)
    return "open" if most + len(VOTERS) - len(votes) >= MAJORITY else "tied", None, len(votes)


MODELS: dict[str, SequentialModel[Any]] = {
    "value": SequentialModel(Register(), step_value),
    "lock": SequentialModel(Register(), step_lock),
    "vote": SequentialModel(frozenset(), step_vote),
}


class Histories:
    """The calls to each key. `ended` counts changing calls by outcome; `changed` the successful ones, by kind."""

    def __init__(self, servers: Sequence[Server]) -> None:
        self.servers = servers
        self.is_over = False
        self.values = count(1)
        self.calls: defaultdict[tuple[str, str], list[HistoryCall]] = defaultdict(list)
        self.ended = Counter[str]()
        self.changed = Counter[str]()
        self.vote = 0  # the one that the clients take part in

    def __str__(self) -> str:
        counts = Counter(kind for (kind, _), calls in self.calls.items() for _ in calls)
        return f"{counts.total()} calls {dict(counts)} to {len(self.calls)} keys; changing calls: {dict(self.ended)}"

    @asynccontextmanager
    async def recording(self) -> AsyncIterator[None]:
        """Let the clients call before, during and after the block. Then read each key once more."""
        async with asyncio.TaskGroup() as group:
            for name in (*WRITERS, *READERS):
                group.create_task(RecordingClient(name, self).run())
            await self.progress()
            yield
            await self.progress()
            self.is_over = True
        reader = RecordingClient(READERS[0], self)
        for kind, key in list(self.calls):
            await eventually(lambda: reader.read(kind, key))  # noqa: B023 - it is awaited here
        reader.close()

    async def progress(self, changes: int = 15) -> None:
        """Wait until each kind has had so many further changes."""
        before = self.changed.copy()
        await eventually(lambda: all(self.changed[kind] >= before[kind] + changes for kind in MODELS))

    async def change_new_keys(self) -> None:
        """Try to change a lock, a value and a vote for the only time, so that no later call hides their loss."""
        clients = [RecordingClient(name, self) for name in WRITERS[:3]]
        key = f"once-{next(self.values)}"
        await asyncio.gather(clients[0].acquire(key), clients[1].write(key, 0), clients[2].cast(key))
        for each in clients:
            each.close()

    def has_replaced_a_version_twice(self) -> bool:
        """Return whether two writes with the same expected version have succeeded."""
        writes = Counter(
            (key, call.action[1]) for key, calls in self.calls.items() for call in calls if isinstance(call.result, int)
        )
        return max(writes.values(), default=0) > 1

    def violations(self) -> set[str]:
        """Return the kinds with a key whose history is not linearizable."""
        return {kind for (kind, _), calls in self.calls.items() if not is_linearizable(calls, MODELS[kind])}


class RecordingClient:
    """Sends each call to one of the servers. A reader continues while the changes of the others wait for replicas."""

    def __init__(self, name: str, histories: Histories) -> None:
        self.name = name
        self.histories = histories
        self.random = random.Random(name)
        self.clients = [server.client() for server in histories.servers]

    async def run(self) -> None:
        """Call until the recording is over."""
        try:
            while not self.histories.is_over:
                await asyncio.sleep(self.random.uniform(0, PAUSE_MAX_S))
                kind = self.random.choice(list(MODELS))
                key = str(self.histories.vote) if kind == "vote" else self.random.choice("kl")
                if self.name in READERS:
                    await self.read(kind, key)
                elif kind == "vote":
                    await self.cast(key)
                elif kind == "value" and (found := await self.read(kind, key)):
                    await self.write(key, found[1])
                elif kind == "lock" and (found := await self.acquire(key)):
                    await self._call(kind, key, ("release", self.name, found[1]), "lock.release", term=found[1])
        finally:
            self.close()

    async def read(self, kind: str, key: str) -> Any:
        """Return the result, or None if there is none."""
        return await self._call(kind, key, ("read",), READS[kind])

    async def write(self, key: str, version: int) -> None:
        """Write a value that no other call writes."""
        value = next(self.histories.values)
        await self._call("value", key, ("write", version, value), "state.sync", data=value, expectedVersion=version)

    async def acquire(self, key: str) -> Any:
        """Return the holder and its term, or None."""
        return await self._call("lock", key, ("acquire", self.name), "lock.acquire", leaseMs=LEASE_MS)

    async def cast(self, key: str) -> None:
        """Vote for any value. After the end of the vote, all clients move to the next one."""
        value = self.random.choice(("yes", "yes", "no"))
        params = {"value": value, "electorate": VOTERS, "deadlineMs": LEASE_MS}
        result = await self._call("vote", key, ("cast", self.name, value), "system.quorum.vote", **params)
        if result and result[0] in {"decided", "tied"} and key == str(self.histories.vote):
            self.histories.vote += 1

    def close(self) -> None:
        """Close all connections."""
        for client in self.clients:
            client.abort()

    async def _call(self, kind: str, key: str, action: tuple[Any, ...], method: str, /, **params: Any) -> Any:
        is_read = action == ("read",)
        histories = self.histories
        params |= {} if method == "lock.list" else {{"value": "key", "lock": "name", "vote": "decision"}[kind]: key}
        params |= {} if is_read or kind == "value" else {"instanceId": self.name}
        result: Any
        began_s = monotonic()
        outcome = "answered"
        try:
            reply = await self.random.choice(self.clients).call(method, **params)
            result = _result(method, key, reply)
            histories.changed[kind] += not is_read and method != "lock.acquire"
        except (Stale, Conflict, NotFound) as error:
            result = ("refused", error.data["current"]) if kind == "value" else "refused"
        except (ClaudeBenchError, OSError, EOFError) as error:
            result, outcome = UNKNOWN, getattr(error, "outcome", "unknown")
        if not is_read:
            histories.ended[outcome] += 1
        if result is not UNKNOWN or not (is_read or outcome == "not_done"):
            histories.calls[kind, key].append(
                HistoryCall(action, result, began_s, inf if result is UNKNOWN else monotonic())
            )
        return None if result is UNKNOWN else result


def _result(method: str, key: str, reply: Any) -> Any:
    match method:
        case "state.get":
            return reply.get("data"), reply["version"]
        case "lock.list":
            return next(((each["holder"], each["term"]) for each in reply["locks"] if each["name"] == key), (None, 0))
        case "lock.acquire":
            return reply["holder"], reply["term"]
        case "vote.get" | "system.quorum.vote":
            return (
                reply["state"],
                reply.get("finalDecision"),
                reply["voteCount"],
                reply.get("missing", reply.get("voted")),
            )
    return reply.get("version", "released")
