"""A load on a real server, which checks at the end that every acknowledged change was kept."""

from __future__ import annotations

import asyncio
from collections import Counter
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Any, Self

from tests.scripts import invariants

from claudebench.core.store.address import StoreAddress
from claudebench.core.store.connection import Connection
from claudebench.errors import ClaudeBenchError, Conflict, NotFound, Stale, Unavailable
from claudebench.testing import eventually

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from tests.scripts.invariants import Snapshot

    from claudebench.testing import RawClient, Server

DEAD_AFTER_MS = 600_000
PAUSE_S = 0.02  # of each client, because a load at full speed delays all tests that run at the same time
CONNECTION_ERRORS = (OSError, EOFError, ClaudeBenchError)


@asynccontextmanager
async def store_of(server: Server) -> AsyncIterator[Connection]:
    """Connect directly to the store of a server."""
    url = dict(zip(server.options, server.options[1:], strict=False)).get("--redis-url")
    connection = Connection(
        StoreAddress.from_url(url) if url else StoreAddress(socket=str(server.data_dir / "store.sock"))
    )
    await connection.open()
    try:
        yield connection
    finally:
        await connection.close()


async def engine_of(connection: Connection) -> str:
    """Return the name of the engine that a store reports."""
    return "valkey" if b"valkey_version" in await connection.command("INFO", "server") else "redis"


async def snapshot(server: Server, workspace: str = "default", since: str = "") -> Snapshot:
    """Read a server's workspace and check its invariants; events up to `since` are those of a former version."""
    async with store_of(server) as connection:
        return await invariants.check(connection, workspace, since)


class ServerLoad:
    """Creators and workers with a connection each, which retry after every fault."""

    def __init__(self, server: Server, *, creators: int = 4, workers: int = 8) -> None:
        self.server = server
        self.created: set[str] = set()
        self.completed: Counter[str] = Counter()
        self.claims: Counter[tuple[str, int]] = Counter()
        self.errors: list[BaseException] = []
        self._ending = False
        self._creator_count = creators
        self._names = [*(f"creator-{at}" for at in range(creators)), *(f"worker-{at}" for at in range(workers))]
        self._running: list[asyncio.Task[None]] = []

    async def __aenter__(self) -> Self:
        """Start the load."""
        self._running = [
            asyncio.create_task(self._create(name) if name.startswith("creator") else self._work(name))
            for name in self._names
        ]
        return self

    async def __aexit__(self, *_: object) -> None:
        """Stop the load."""
        for task in self._running:
            task.cancel()
        await asyncio.gather(*self._running, return_exceptions=True)

    async def change_server(self, server: Server) -> None:
        """Move the load to another server while it runs."""
        await self.__aexit__()
        self.server = server
        await self.__aenter__()

    async def wait_for_progress(self, completions: int = 50) -> None:
        """Wait until `completions` more tasks are acknowledged as completed."""
        wanted = len(self.completed) + completions
        await eventually(lambda: self._broken() or len(self.completed) >= wanted)

    async def finish(self) -> Snapshot:
        """Stop creating tasks, wait until all are completed, and check that no acknowledged change was lost."""
        self._ending = True
        # A creation that is still on its way would add a task after the queue was found empty.
        await asyncio.gather(*self._running[: self._creator_count])
        async with self.server.client() as client:
            await eventually(lambda: self._broken() or _is_worked_off(client))
        await self.__aexit__()
        found = await snapshot(self.server)
        self._check(found)
        return found

    def _broken(self) -> bool:
        for task in self._running:
            if task.done() and not task.cancelled():
                task.result()
        return False

    def _check(self, found: Snapshot) -> None:
        ends = Counter(found.subjects("task.completed"))
        assert self.created <= {f"t-{n}" for n in found.tasks}, "an acknowledged task is lost"
        assert {row.status for row in found.tasks.values()} == {"completed"}, "not every task was done"
        assert self.completed.keys() <= ends.keys(), "an acknowledged completion is lost"
        assert set(ends.values()) == {1}, "a task was done twice"
        assert set(self.claims.values()) == {1}, "a task was handed out twice at one epoch"

    async def _create(self, name: str) -> None:
        async with self.server.client() as client:
            while not self._ending:
                try:
                    self.created.add(
                        (await client.call("task.create", text=f"task {len(self.created)} of {name}"))["id"]
                    )
                    await asyncio.sleep(PAUSE_S)
                except CONNECTION_ERRORS as error:
                    await self._recover(client, error)

    async def _work(self, name: str) -> None:
        async with self.server.client() as client:
            await self._join(client, name)
            while True:
                try:
                    task = await self._next(client, name)
                except CONNECTION_ERRORS as error:
                    await self._recover(client, error)
                else:
                    await self._complete(client, name, task)

    async def _join(self, client: RawClient, name: str) -> None:
        await client.call(
            "system.register", instanceId=name, roles=[], capacity=1, deadAfterMs=DEAD_AFTER_MS, bootId="b"
        )

    async def _next(self, client: RawClient, name: str) -> dict[str, Any]:
        """Return the task that the worker holds, which it may not know after a fault, or claim one."""
        held = (await client.call("system.heartbeat", instanceId=name))["held"]
        while not held:
            held = (await client.call("task.claim", instanceId=name))["tasks"]
            self.claims.update((task["id"], task["epoch"]) for task in held)
            await asyncio.sleep(0 if held else PAUSE_S)
        task: dict[str, Any] = held[0]
        return task

    async def _complete(self, client: RawClient, name: str, task: dict[str, Any]) -> None:
        """Retry until the completion is acknowledged. Repeating it is safe."""
        while task["id"] not in self.completed:
            try:
                await client.call("task.complete", id=task["id"], instanceId=name, epoch=task["epoch"], result=name)
                self.completed[task["id"]] += 1
            except CONNECTION_ERRORS as error:
                await self._recover(client, error)

    async def _recover(self, client: RawClient, error: BaseException) -> None:
        if isinstance(error, (Conflict, Stale, NotFound)):
            raise error
        self.errors.append(error)
        await eventually(client.is_healthy)

    @property
    def unavailable_errors(self) -> list[Unavailable]:
        """The errors that the server returned while its store was away."""
        return [error for error in self.errors if isinstance(error, Unavailable)]


async def _is_worked_off(client: RawClient) -> bool:
    counts: dict[str, int] = await client.call("task.count")
    return counts["pending"] == counts["inProgress"] == 0
