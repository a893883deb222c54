"""Detection of dead instances when workers are killed or restarted and stores are paused."""

from __future__ import annotations

import asyncio
import signal
import sys
from contextlib import asynccontextmanager
from time import monotonic
from typing import TYPE_CHECKING, Any, Self

import pytest
from tests.scripts.server_load import snapshot

from claudebench.errors import ClaudeBenchError, Stale
from claudebench.testing import eventually

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from claudebench.testing import RawClient, Server

WORKER = """
import asyncio, sys
from claudebench.testing import RawClient

async def main(url, name, dead_after_ms):
    client = RawClient(url)
    await client.call("system.register", instanceId=name, roles=[], deadAfterMs=dead_after_ms, bootId=f"b{id(client)}")
    task = (await client.call("task.claim", instanceId=name))["task"]
    print(task["id"], task["epoch"], flush=True)
    while True:
        await client.call("system.heartbeat", instanceId=name)
        await asyncio.sleep(dead_after_ms / 5000)

asyncio.run(main(sys.argv[1], sys.argv[2], int(sys.argv[3])))
"""


@asynccontextmanager
async def worker(
    server: Server, name: str, dead_after_ms: int
) -> AsyncIterator[tuple[asyncio.subprocess.Process, str, int]]:
    """Run a worker process that claims one task and then only sends heartbeats."""
    process = await asyncio.create_subprocess_exec(
        sys.executable, "-c", WORKER, server.url, name, str(dead_after_ms), stdout=asyncio.subprocess.PIPE
    )
    assert process.stdout
    try:
        task, epoch = (await process.stdout.readline()).decode().split()
        yield process, task, int(epoch)
    finally:
        if process.returncode is None:
            process.kill()
        await process.wait()


class Beating:
    """Instances that register, claim one task each and send heartbeats at evenly spread times."""

    def __init__(self, server: Server, names: list[str], dead_after_ms: int, *, beats: float = 5) -> None:
        """`beats` is the number of heartbeats in each `deadAfterMs`."""
        self.every_s = dead_after_ms / 1000 / beats
        self.server = server
        self.names = names
        self.dead_after_ms = dead_after_ms
        self.beats = dict.fromkeys(names, 0)
        self.held: dict[str, list[dict[str, Any]]] = {}
        self._running: list[asyncio.Task[None]] = []

    async def __aenter__(self) -> Self:
        """Register the instances, claim their tasks and start the heartbeats."""
        async with self.server.client() as client:
            for name in self.names:
                await client.call(
                    "system.register", instanceId=name, roles=[], deadAfterMs=self.dead_after_ms, bootId="b"
                )
                await client.call("task.create", text=f"for {name}")
                await client.call("task.claim", instanceId=name)
        lag_s = self.every_s / len(self.names)
        self._running = [asyncio.create_task(self._beat(name, at * lag_s)) for at, name in enumerate(self.names)]
        await self.beaten(1)
        return self

    async def __aexit__(self, *_: object) -> None:
        """Stop the heartbeats."""
        for each in self._running:
            each.cancel()
        await asyncio.gather(*self._running, return_exceptions=True)

    async def beaten(self, times: int) -> None:
        """Wait until each instance has sent this many more heartbeats successfully."""
        wanted = {name: beats + times for name, beats in self.beats.items()}
        await eventually(lambda: all(self.beats[name] >= wanted[name] for name in self.names))

    async def _beat(self, name: str, lag_s: float) -> None:
        await asyncio.sleep(lag_s)
        async with self.server.client() as client:
            while True:
                try:
                    self.held[name] = (await client.call("system.heartbeat", instanceId=name))["held"]
                    self.beats[name] += 1
                except (OSError, EOFError, ClaudeBenchError):
                    client.abort()
                await asyncio.sleep(self.every_s)


async def elapsed(seconds: float) -> None:
    """Wait for the duration of a fault."""
    until = monotonic() + seconds
    await eventually(lambda: monotonic() >= until, timeout_s=seconds + 10)


async def claim(client: RawClient, name: str) -> dict[str, Any] | None:
    """Claim one task; return None if there is none."""
    task: dict[str, Any] | None = (await client.call("task.claim", instanceId=name)).get("task")
    return task


async def register(client: RawClient, name: str, *, dead_after_ms: int = 60_000, boot: str = "b") -> dict[str, Any]:
    """Register an instance without roles."""
    answer: dict[str, Any] = await client.call(
        "system.register", instanceId=name, roles=[], deadAfterMs=dead_after_ms, bootId=boot
    )
    return answer


async def test_a_killed_workers_task_goes_to_another(server: Server, client: RawClient) -> None:
    """The task of a killed worker that sent heartbeats can be claimed by another; a late `complete` is stale."""
    await client.call("task.create", text="a task")
    await register(client, "living")
    async with worker(server, "w", 5000) as (process, task, epoch):
        assert await claim(client, "living") is None
        process.kill()
        await process.wait()

        taken = await eventually(lambda: claim(client, "living"))

    assert (taken["id"], taken["epoch"]) == (task, epoch + 2)
    before = await client.call("task.get", id=task)
    for fence in ({"instanceId": "w", "epoch": epoch}, {"epoch": epoch}, {"instanceId": "w"}, {}):
        with pytest.raises(Stale):
            await client.call("task.complete", id=task, result="too late", **fence)
    assert await client.call("task.get", id=task) == before
    found = await snapshot(server)
    assert found.of_type("instance.offline")[0].payload == {"instanceId": "w", "released": [task]}


async def test_suspended_worker_loses_its_task(server: Server, client: RawClient) -> None:
    """A worker that is suspended past its deadline loses its task and resumes as a new incarnation."""
    await client.call("task.create", text="a task")
    await register(client, "living")
    async with worker(server, "w", 500) as (process, task, _):
        process.send_signal(signal.SIGSTOP)
        assert (await eventually(lambda: claim(client, "living")))["id"] == task
        process.send_signal(signal.SIGCONT)

        async def online() -> bool:
            return "w" in (await snapshot(server)).subjects("instance.online")

        await eventually(online)
        beat = await client.call("system.heartbeat", instanceId="w")

    assert (beat["alive"], beat["incarnation"], beat["held"]) == (True, 2, [])


async def test_paused_store_ends_no_instance(server: Server) -> None:
    """A store pause longer than `deadAfterMs` does not mark live instances as dead."""
    async with Beating(server, [f"w{at}" for at in range(10)], 2500, beats=1.5) as instances:
        held = dict(instances.held)
        server.pause_store()
        await elapsed(3)
        server.resume_store()
        await instances.beaten(2)

        assert instances.held == held
    found = await snapshot(server)
    assert found.of_type("instance.offline") == []
    assert {row.epoch for row in found.tasks.values()} == {1}


async def test_server_outage_ends_no_live_instance(server: Server) -> None:
    """After a server outage, only instances without heartbeats are marked as dead."""
    async with Beating(server, [f"w{at}" for at in range(3)], 1000) as instances:
        async with server.client() as client:
            await register(client, "dead", dead_after_ms=1000)
        await server.kill()
        await elapsed(2.5)
        await server.start()
        await instances.beaten(10)

        async def is_detected() -> bool:
            return (await snapshot(server)).subjects("instance.offline") == ["dead"]

        await eventually(is_detected)
        assert all(len(held) == 1 for held in instances.held.values())


async def test_restarted_worker_releases_its_tasks(server: Server, client: RawClient) -> None:
    """A restarted worker holds no tasks, learns which were released, and its old process is stale."""
    for _ in range(3):
        await client.call("task.create", text="a task")
    await register(client, "w", boot="first")
    tasks = (await client.call("task.claim", instanceId="w", maxTasks=3))["tasks"]

    again = await register(client, "w", boot="second")

    assert (again["incarnation"], sorted(again["released"])) == (2, sorted(task["id"] for task in tasks))
    assert (await client.call("system.heartbeat", instanceId="w"))["held"] == []
    for task in tasks:
        with pytest.raises(Stale):
            await client.call("task.complete", id=task["id"], instanceId="w", epoch=task["epoch"])
    assert {row.owner for row in (await snapshot(server)).tasks.values()} == {""}


async def test_expired_lease_releases_a_task(server: Server, client: RawClient) -> None:
    """A task whose lease expires is released, while the same worker keeps a renewed task."""
    for name in ("w", "other"):
        await register(client, name)
    for _ in range(2):
        await client.call("task.create", text="a task")
    kept, lost = (await client.call("task.claim", instanceId="w", maxTasks=2, leaseMs=1000))["tasks"]

    async def taken() -> dict[str, Any] | None:
        fence = {"instanceId": "w", "epoch": kept["epoch"]}
        assert (await client.call("task.renew", id=kept["id"], leaseMs=1000, **fence))["status"] == "in_progress"
        return await claim(client, "other")

    task = await eventually(taken)

    assert task["id"] == lost["id"]
    with pytest.raises(Stale):
        await client.call("task.renew", id=lost["id"], instanceId="w", epoch=lost["epoch"])
    assert (await client.call("task.get", id=kept["id"]))["epoch"] == kept["epoch"]


async def test_dead_instance_affects_only_its_workspace(server: Server, client: RawClient) -> None:
    """A dead instance is detected in its own workspace without any command there, and in no other."""
    async with server.client(workspace="quiet") as quiet:
        await quiet.call("task.create", text="a task")
        await register(quiet, "w", dead_after_ms=500)
        await claim(quiet, "w")
        await register(client, "w")

        async def offline() -> list[str]:
            return (await snapshot(server, "quiet")).subjects("instance.offline")

        assert await eventually(offline) == ["w"]
    assert (await snapshot(server)).of_type("instance.offline") == []


async def test_restarted_server_checks_every_workspace(server: Server) -> None:
    """A restarted server detects dead instances in workspaces that have received no command since."""
    async with server.client(workspace="quiet") as quiet:
        await quiet.call("task.create", text="a task")
        await register(quiet, "w", dead_after_ms=500)
        await claim(quiet, "w")
    await server.kill()
    await server.start()

    async def offline() -> list[str]:
        return (await snapshot(server, "quiet")).subjects("instance.offline")

    assert await eventually(offline) == ["w"]
