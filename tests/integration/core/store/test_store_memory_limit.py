"""A store that runs out of memory: health is degraded first, then creates are refused."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import pytest

from claudebench.errors import LimitReached
from claudebench.testing import RawClient, eventually, serve

if TYPE_CHECKING:
    from pathlib import Path

HEAVY = {"filler": "x" * 60_000}


async def health(client: RawClient) -> dict[str, Any]:
    """Return the health of the server."""
    answer: dict[str, Any] = (await client.get("/health")).json
    return answer


async def test_full_store_refuses_only_creates(tmp_path: Path) -> None:
    """A full store refuses new tasks but still accepts reads and changes that finish work."""
    async with serve(tmp_path / "data", "--max-memory", "16mb", "--limits", "off") as server, server.client() as client:
        assert (await health(client))["services"]["memory"]
        await client.call("system.register", instanceId="w", roles=[], deadAfterMs=600_000)
        for _ in range(3):
            await client.call("task.create", text="early")
        held = [(await client.call("task.claim", instanceId="w"))["task"]["id"] for _ in range(3)]
        refusal = await fill(client)

        assert (refusal.data["reason"], refusal.outcome) == ("memory", "not_done")
        assert "completing tasks still work. Raise max_memory" in (await health(client))["reasons"]["memory"]
        await client.call("task.renew", id=held[0], instanceId="w")
        await client.call("task.complete", id=held[0], instanceId="w")
        await client.call("task.release", id=held[1], instanceId="w")
        await client.call("task.fail", id=held[2], instanceId="w", error="no")
        assert (await client.call("task.list", limit=1))["tasks"]


async def test_a_restarted_worker_drains_a_full_store(tmp_path: Path) -> None:
    """A full store accepts everything that a new worker process needs to complete tasks."""
    async with serve(tmp_path / "data", "--max-memory", "16mb", "--limits", "off") as server, server.client() as client:
        await client.call("task.create", text="early", priority=100)
        await fill(client)

        for boot_id in ("first", "second"):
            await client.call("system.register", instanceId="w", roles=[], bootId=boot_id)
            task = (await client.call("task.claim", instanceId="w"))["task"]
            assert (await client.call("system.heartbeat", instanceId="w"))["held"]

        done = await client.call("task.complete", id=task["id"], instanceId="w", epoch=task["epoch"])
        assert (task["id"], done["status"]) == ("t-1", "completed")


async def test_an_agent_finishes_its_tasks_in_a_full_store(tmp_path: Path) -> None:
    """In a full store an agent takes, gives back and finishes tasks. It can only add none."""
    async with serve(tmp_path / "data", "--max-memory", "16mb", "--limits", "off") as server, server.client() as client:
        agent = {"instanceId": "claude-1"}
        await client.call("system.register", instanceId="claude-1", roles=[], deadAfterMs=600_000)
        await client.call("session.add_tasks", agent, tasks=[{"text": "a"}, {"text": "b"}])
        await fill(client)

        finished = []
        for outcome in ("given_back", "completed"):
            await client.call("session.next_task", agent, keepGoing=True)
            finished.append((await client.call("session.finish_task", agent, outcome=outcome, summary="ok"))["id"])
        with pytest.raises(LimitReached):
            await add_tasks_without_end(client, agent)

        assert finished == ["t-1", "t-2"]


async def add_tasks_without_end(client: RawClient, agent: dict[str, str]) -> None:
    """Add small tasks: a store that has refused a large one still has space for some."""
    while True:
        await client.call("session.add_tasks", agent, tasks=[{"text": "c" * 500}] * 50)


async def fill(client: RawClient) -> LimitReached:
    """Create tasks until the store refuses one and health reports low memory; return the refusal.

    The first refusal can come earlier: a large reply counts as memory of the store until its reader has received it.
    """

    async def refusal_of_full_store() -> LimitReached | None:
        try:
            await client.call("task.create", text="heavy", metadata=HEAVY)
        except LimitReached as refusal:
            return refusal if await is_memory_low(client) else None
        return None

    refusal: LimitReached = await eventually(refusal_of_full_store)
    return refusal


async def is_memory_low(client: RawClient) -> bool:
    """Whether health is degraded because of memory."""
    found = await health(client)
    return found["status"] == "degraded" and not found["services"]["memory"]
