"""Agents that start, end, crash and resume at random never share a task, and lose none."""

from __future__ import annotations

import asyncio
import json
import os
from random import Random
from typing import TYPE_CHECKING
from uuid import uuid4

import pytest
from tests.model.session_crowd import Crowd, CrowdAgent

from claudebench.testing import eventually, serve

if TYPE_CHECKING:
    from pathlib import Path

    from claudebench.testing import RawClient, Server


async def run(one: Server, folder: Path, seed: int, agents: int, steps: int, *, kills: bool = False) -> None:
    """Let agents work with a server, and with another one on the same store."""
    socket = json.loads((one.data_dir / "lock").read_text())["store"]["socket"]
    async with serve(folder / "two", "--redis-url", f"unix://{socket}") as two:
        crowd = Crowd([one, two], Random(seed), uuid4().hex, kills)
        async with one.client(workspace=crowd.workspace) as client:
            for at in range(agents * steps // 4):
                await client.call("task.create", text=f"task {at}")
        working = asyncio.gather(*(CrowdAgent(crowd).run(steps) for _ in range(agents)))
        while kills and not working.done():
            await asyncio.sleep(2 * crowd.random.random())
            server = crowd.random.choice(crowd.servers)
            await server.kill()
            await server.start()
        await working
        async with one.client(workspace=crowd.workspace) as client:
            await eventually(lambda: is_free(client))
            assert (await client.call("task.count"))["completed"] == len(crowd.finished)


async def is_free(client: RawClient) -> bool:
    """Return whether no task is in progress."""
    return bool((await client.call("task.count"))["inProgress"] == 0)


async def test_a_random_crowd_shares_the_list(shared: Server, tmp_path: Path) -> None:
    """Each session is one instance, each task has one session, and ended sessions change nothing."""
    await run(shared, tmp_path, 1, agents=4, steps=12)


@pytest.mark.soak
@pytest.mark.parametrize("seed", range(int(os.environ.get("SOAK_RUNS", "10"))))
async def test_a_random_crowd_survives_killed_servers(server: Server, tmp_path: Path, seed: int) -> None:
    """The same is true while servers are killed and started again."""
    await run(server, tmp_path, 100 + seed, agents=8, steps=60, kills=True)
