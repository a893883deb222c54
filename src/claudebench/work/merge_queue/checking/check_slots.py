"""Decides when a check may start, and measures what else has run at the same time."""

from __future__ import annotations

import asyncio
import os
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from itertools import count, islice
from typing import TYPE_CHECKING, Any

from claudebench.base.machine.file_locks import try_to_lock, unlock

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable
    from pathlib import Path
    from typing import IO

GATE_POLL_S = 0.1


@dataclass(slots=True, eq=False)
class SlotRequest:
    """A request for check worktrees. `numbers` is empty until it is granted."""

    count: int
    is_alone: bool
    may_wait: bool
    numbers: list[int] = field(default_factory=list)
    granted: asyncio.Event = field(default_factory=asyncio.Event)


class CheckSlots:
    """Hands out the numbers of the check worktrees in one process, lowest first.

    Processes that use the same number wait for that worktree's lock, so the limit holds for the whole clone.
    """

    def __init__(self, read_limit: Callable[[], int]) -> None:
        self._read_limit = read_limit
        self._requests: list[SlotRequest] = []  # in order of arrival
        self._busy_s = 0.0
        self._counted_until_s = 0.0
        self.granted_count = 0

    @property
    def in_use(self) -> set[int]:
        """The numbers of the running checks."""
        return {number for request in self._requests for number in request.numbers}

    @asynccontextmanager
    async def take(self, count: int = 1, *, is_alone: bool = False, may_wait: bool = False) -> AsyncIterator[list[int]]:
        """Wait for free worktrees, and yield their numbers.

        With `is_alone`, no other check runs during the block. With `may_wait`, later requests without it go first.
        """
        request = SlotRequest(count, is_alone, may_wait)
        self._requests.append(request)
        try:
            self._grant()
            await request.granted.wait()
            yield request.numbers
        finally:
            self.read_busy_s()
            self._requests.remove(request)
            self._grant()

    def read_busy_s(self) -> float:
        """Return the time for which slots have been in use so far, summed over all slots."""
        now_s = asyncio.get_running_loop().time()
        self._busy_s += len(self.in_use) * (now_s - self._counted_until_s)
        self._counted_until_s = now_s
        return self._busy_s

    def _grant(self) -> None:
        self.read_busy_s()
        waiting = [request for request in self._requests if not request.numbers]
        for request in sorted(waiting, key=lambda request: request.may_wait):
            in_use = self.in_use
            limit = 1 if request.is_alone else self._read_limit()
            is_reserved = any(other.is_alone and other.numbers for other in self._requests)
            if in_use and (is_reserved or len(in_use) + request.count > limit):
                return
            free = (number for number in count(1) if number not in in_use)
            request.numbers = list(islice(free, request.count))
            request.granted.set()
            self.granted_count += request.count


class AgentGate:
    """Lets a check run while no agent of the clone runs, in any process. A kill releases its locks.

    Running agents share the lock of one file, and checks that keep agents out share the lock of another.
    """

    def __init__(self, state_dir: Path) -> None:
        self._agents_file = state_dir / "agents.lock"
        self._gate_file = state_dir / "agent-gate.lock"

    @asynccontextmanager
    async def admit(self, on_wait: Callable[[], None]) -> AsyncIterator[None]:
        """Count an agent as running during the block, which starts once the gate is open."""
        with self._agents_file.open("a") as agents:
            with self._gate_file.open("a") as gate:
                await _wait_for_lock(gate, on_wait)
                await _wait_for_lock(agents, shared=True)
                self._agents_file.write_bytes(os.urandom(8))
                unlock(gate)
            try:
                yield
            finally:
                unlock(agents)

    @asynccontextmanager
    async def close(self, on_wait: Callable[[], None]) -> AsyncIterator[None]:
        """Keep new agents from starting, and wait until the running ones have ended.

        `on_wait` is called repeatedly during that wait. It can end the wait by raising an error.
        """
        with self._gate_file.open("a") as gate:
            await _wait_for_lock(gate, shared=True)
            try:
                while self.read_idle_mark() is None:
                    on_wait()
                    await asyncio.sleep(GATE_POLL_S)
                yield
            finally:
                unlock(gate)

    def read_idle_mark(self) -> bytes | None:
        """Return None while an agent runs. Otherwise return a value that changes whenever one starts."""
        with self._agents_file.open("a") as agents:
            if not try_to_lock(agents):
                return None
            mark = self._agents_file.read_bytes()
            unlock(agents)
            return mark


async def _wait_for_lock(file: IO[Any], on_wait: Callable[[], None] = lambda: None, *, shared: bool = False) -> None:
    if try_to_lock(file, shared=shared):
        return
    on_wait()
    while not try_to_lock(file, shared=shared):  # noqa: ASYNC110 - a blocking flock cannot be cancelled
        await asyncio.sleep(GATE_POLL_S)
