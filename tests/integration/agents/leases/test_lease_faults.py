"""Agents, the server and its store fail while agents change the same files."""

from __future__ import annotations

import asyncio
import os
from dataclasses import dataclass, field
from random import Random
from typing import TYPE_CHECKING, Any

import pytest
from msgspec import convert
from tests.integration.agent_sessions import agent_process
from tests.support.colleagues import VENDORS, Answer, Colleague
from tests.support.git import create_repository

from claudebench.agents.domains.leases.model import NOT_CHECKED
from claudebench.bench.drill.event_log import DrillLog, LoggedEvent
from claudebench.bench.drill.invariants import one_file_holder
from claudebench.client.generated.types import Event
from claudebench.testing import RawClient, eventually, faults
from claudebench.testing.server import wait_until_healthy

if TYPE_CHECKING:
    from pathlib import Path

    from claudebench.testing import Server

WORKSPACE = "shop"
AGENTS = [agent for agent in VENDORS if agent != "gemini"]  # which shows no warning before a call
FILES = ("cart.py", "menu.py", "src/login.py")
BEYOND_TIMEOUT_S = 1.5  # a call waits for its lease for a second


@dataclass
class EditorCrowd:
    """Agents that change random files until `is_over`. `holders` has who may change each file, as the agents see it."""

    server: Server
    checkout: Path
    random: Random
    holders: dict[str, Colleague] = field(default_factory=dict)
    edits: int = 0
    is_over: bool = False

    async def work(self) -> None:
        """Run one agent after the other. Each ends its session, or is killed."""
        while not self.is_over:
            async with agent_process() as process, self.server.client(workspace=WORKSPACE, timeout_s=5.0) as client:
                agent = Colleague(client, self.checkout, self.random.choice(AGENTS), pid=process.pid)
                for _ in range(self.random.randrange(1, 12)):
                    await self.change(agent, self.random.choice(FILES))
                self.holders = {file: holder for file, holder in self.holders.items() if holder is not agent}
                if self.random.random() < 0.5:
                    await attempt(agent.end())

    async def change(self, agent: Colleague, file: str) -> None:
        """Change a file, which nobody else may hold."""
        answer = await attempt(agent.edit(file))
        if answer and answer.decision == "allow" and NOT_CHECKED not in answer.text:
            assert self.holders.setdefault(file, agent) is agent
            self.edits += 1

    async def has_edited(self, times: int) -> None:
        """Wait until the agents have changed files again."""
        wanted = self.edits + times
        await eventually(lambda: self.edits >= wanted)


async def attempt(request: Any) -> Any:
    """Return the reply to a hook, or None if the server is away: agents do not run the call then."""
    try:
        return await request
    except (OSError, EOFError, TimeoutError):
        return None


async def read_events(client: RawClient) -> list[LoggedEvent]:
    """Return all events."""
    events: list[LoggedEvent] = []
    page: Any = {"hasMore": True, "nextAfter": ""}
    while page["hasMore"]:
        page = await client.call("event.list", after=page["nextAfter"], limit=1000)
        events += map(LoggedEvent.from_event, convert(page["events"], list[Event]))
    return events


async def check_faults(server: Server, folder: Path, seed: int, agents: int, rounds: int) -> None:
    """Let everything fail in turn while agents work, then check the leases and the event log."""
    crowd = EditorCrowd(server, create_repository(folder / "shop"), Random(seed))
    async with asyncio.TaskGroup() as group:
        for _ in range(agents):
            group.create_task(crowd.work())
        for _ in range(rounds):
            await crowd.has_edited(20)
            async with faults.kill(server):
                pass
            await crowd.has_edited(20)
            async with faults.pause(server.store_pid):
                await asyncio.sleep(BEYOND_TIMEOUT_S)
            await crowd.has_edited(20)
            server.kill_store()
            await crowd.has_edited(20)
        crowd.is_over = True
    await wait_until_healthy(server)

    async with server.client(workspace=WORKSPACE) as client:

        async def is_free() -> bool:
            return not (await client.call("lease.list"))["leases"]

        await eventually(is_free)
        last = Colleague(client, crowd.checkout)
        assert [await last.edit(file) for file in FILES] == [Answer("allow", "")] * len(FILES)
        checked = [*one_file_holder(DrillLog(await read_events(client), (), []))]
    assert len(checked) > 10 * rounds
    assert [violation for is_kept, violation in checked if not is_kept] == []


async def test_faults_give_no_file_to_two_agents(server: Server, tmp_path: Path) -> None:
    """All of them are killed, and the store paused: each file has one holder at most, and is free at the end."""
    await check_faults(server, tmp_path, seed=1, agents=4, rounds=1)


@pytest.mark.soak
@pytest.mark.parametrize("seed", range(int(os.environ.get("SOAK_RUNS", "5"))))
async def test_many_faults_give_no_file_to_two_agents(server: Server, tmp_path: Path, seed: int) -> None:
    """The same holds for more agents and more faults."""
    await check_faults(server, tmp_path, seed=100 + seed, agents=12, rounds=3)
