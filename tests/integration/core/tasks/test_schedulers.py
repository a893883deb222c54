"""The schedulers of running servers, while workers do tasks."""

from __future__ import annotations

import asyncio
from collections import Counter
from typing import TYPE_CHECKING, Any
from uuid import uuid4

import pytest

from claudebench.core.patterns.label import Pattern
from claudebench.testing import eventually, serve

if TYPE_CHECKING:
    from pathlib import Path

    from claudebench.testing import Server


class Crowd:
    """Workers of one workspace that do tasks until they are stopped."""

    def __init__(self, server: Server, workspace: str) -> None:
        self.server = server
        self.workspace = workspace
        self.done = Counter[str]()
        self.created = 0
        self.workers: list[asyncio.Task[None]] = []

    def start(self, count: int) -> None:
        """Start the workers."""
        self.workers = [asyncio.create_task(self._work(f"w{number}")) for number in range(count)]

    async def create(self, count: int) -> None:
        """Create tasks."""
        async with self.server.client(workspace=self.workspace) as client:
            for _ in range(count):
                await client.call("task.create", text=uuid4().hex)
        self.created += count

    async def wait_until_done(self) -> None:
        """Wait until all tasks are done, each once."""
        await eventually(lambda: self.done.total() >= self.created)
        assert set(self.done.values()) == {1}

    async def stop(self) -> None:
        """Stop the workers."""
        for worker in self.workers:
            worker.cancel()
        await asyncio.wait(self.workers)

    async def _work(self, name: str) -> None:
        async with self.server.client(workspace=self.workspace) as client:
            await client.call("system.register", instanceId=name, roles=[], capacity=2, deadAfterMs=60_000)
            while True:
                claim: Any = await client.call("task.claim", instanceId=name, waitMs=10_000)
                for task in claim["tasks"]:
                    await client.call("task.complete", id=task["id"], instanceId=name, epoch=task["epoch"])
                    self.done[task["id"]] += 1


async def switch(server: Server, workspace: str, target: Pattern) -> None:
    """Switch the scheduler of a workspace."""
    async with server.client(workspace=workspace, token=server.operator_token) as operator:
        result = await operator.call("pattern.switch", component="scheduler", to=target)
    assert result["outcome"] == "completed"


async def test_the_scheduler_is_switched_under_load(shared: Server) -> None:
    """Workers do each task once while the scheduler is switched from one strategy to the next."""
    crowd = Crowd(shared, "switched")
    crowd.start(3)
    for target in (Pattern.CENTRALIZED, Pattern.HYBRID, Pattern.DISTRIBUTED):
        await crowd.create(5)
        await asyncio.gather(switch(shared, "switched", target), crowd.create(10))
        await crowd.wait_until_done()
    await crowd.stop()

    async with shared.client(workspace="switched") as client:
        log = await client.call("event.list", types=["task.assigned"])
    assert log["events"], "the leader has assigned tasks"


@pytest.mark.soak
@pytest.mark.parametrize("pattern", [Pattern.CENTRALIZED, Pattern.HYBRID])
async def test_a_leader_is_killed(tmp_path: Path, store_socket: str, pattern: Pattern) -> None:
    """Another server assigns the tasks after the one that leads was killed."""
    options = ("--redis-url", f"unix://{store_socket}")
    async with serve(tmp_path / "one", *options) as one, serve(tmp_path / "two", *options) as two:
        await switch(one, pattern.value, pattern)
        for survivor, victim in ((one, two), (two, one)):
            crowd = Crowd(survivor, pattern.value)
            crowd.start(4)
            await crowd.create(20)
            await victim.kill()
            await crowd.create(20)
            await crowd.wait_until_done()
            await crowd.stop()
            await victim.start()
