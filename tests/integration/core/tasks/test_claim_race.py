"""Fifty clients claim a thousand tasks over HTTP at the same time, and each task is claimed once."""

from __future__ import annotations

import asyncio
from collections import Counter
from contextlib import AsyncExitStack
from typing import TYPE_CHECKING, Any

import pytest
from tests.scripts.server_load import snapshot, store_of

from claudebench.core.store.keys import prefix
from claudebench.errors import Conflict

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from claudebench.core.store.connection import Connection
    from claudebench.testing import RawClient, Server

CLAIMERS = 50
TASKS = 1000


def claimed_twice(claimed_ids: list[str]) -> list[str]:
    """Return the tasks that were claimed more than once."""
    return [task for task, times in Counter(claimed_ids).items() if times > 1]


async def create_tasks(client: RawClient, count: int) -> dict[str, int]:
    """Create tasks with mixed priorities in one batch; return the priorities by id."""
    priorities = [(at * 37) % 101 for at in range(count)]
    batch = [
        {"jsonrpc": "2.0", "id": at, "method": "task.create", "params": {"text": f"task {at}", "priority": priority}}
        for at, priority in enumerate(priorities)
    ]
    return {reply["result"]["id"]: reply["result"]["priority"] for reply in await client.rpc(batch)}


async def race(claimers: int, claim: Callable[[int], Awaitable[str]]) -> list[str]:
    """Claim concurrently until no task is left or too many were claimed; return the claimed ids."""
    claimed_ids: list[str] = []

    async def claim_all(at: int) -> None:
        while len(claimed_ids) < 2 * TASKS and (task := await claim(at)):
            claimed_ids.append(task)

    await asyncio.gather(*map(claim_all, range(claimers)))
    return claimed_ids


async def test_each_task_goes_to_exactly_one_claimer(server: Server, client: RawClient) -> None:
    """Fifty clients claim a thousand tasks, each once, ordered by priority and then by age."""
    priorities = await create_tasks(client, TASKS)
    async with AsyncExitStack() as stack:
        clients = [await stack.enter_async_context(server.client()) for _ in range(CLAIMERS)]
        for at, each in enumerate(clients):
            await each.call("system.register", instanceId=f"w{at}", roles=[], capacity=TASKS, deadAfterMs=60_000)

        async def claim(at: int) -> str:
            claimed = await clients[at].call("task.claim", instanceId=f"w{at}")
            return str(claimed.get("taskId", ""))

        claimed_ids = await race(CLAIMERS, claim)

    assert claimed_twice(claimed_ids) == []
    assert sorted(claimed_ids) == sorted(priorities)
    found = await snapshot(server)
    order = sorted(priorities, key=lambda task: (-priorities[task], int(task[2:])))
    assert found.subjects("task.claimed") == order
    owners = {event.subject: event.payload["assignedTo"] for event in found.of_type("task.claimed")}
    assert owners == {f"t-{n}": row.owner for n, row in found.tasks.items()}


async def test_batch_claims_complete_each_task_once(server: Server, client: RawClient) -> None:
    """Clients that claim up to ten tasks at a time complete each task once."""
    priorities = await create_tasks(client, 300)
    async with AsyncExitStack() as stack:
        clients = [await stack.enter_async_context(server.client()) for _ in range(20)]

        async def work(at: int) -> list[str]:
            name = f"w{at}"
            done = []
            await clients[at].call("system.register", instanceId=name, roles=[], capacity=10, deadAfterMs=60_000)
            while tasks := (await clients[at].call("task.claim", instanceId=name, maxTasks=1 + at % 10))["tasks"]:
                for task in tasks:
                    await clients[at].call("task.complete", id=task["id"], instanceId=name, epoch=task["epoch"])
                    done.append(task["id"])
            return done

        done = [task for each in await asyncio.gather(*map(work, range(20))) for task in each]

    assert sorted(done) == sorted(priorities)
    assert sorted((await snapshot(server)).subjects("task.completed")) == sorted(priorities)


async def test_one_of_fifty_assignments_succeeds(server: Server, client: RawClient) -> None:
    """Of fifty concurrent assignments of one task exactly one succeeds; the others get -32011."""
    task = (await client.call("task.create", text="a task"))["id"]
    for at in range(CLAIMERS):
        await client.call("system.register", instanceId=f"w{at}", roles=[], deadAfterMs=60_000)

    async def assign(at: int) -> dict[str, Any] | None:
        async with server.client() as each:
            try:
                answer: dict[str, Any] = await each.call("task.assign", taskId=task, instanceId=f"w{at}")
            except Conflict:
                return None
            return answer

    winners = [answer for answer in await asyncio.gather(*map(assign, range(CLAIMERS))) if answer]

    assert len(winners) == 1
    assert (await snapshot(server)).tasks[1].owner == winners[0]["instanceId"]


async def test_only_the_current_owner_can_complete_a_task(server: Server, client: RawClient) -> None:
    """If a former and the current owner complete a task at the same time, only the current one succeeds."""
    for name in ("old", "new"):
        await client.call("system.register", instanceId=name, roles=[], capacity=100, deadAfterMs=60_000)
    await create_tasks(client, 20)
    late = [(await client.call("task.claim", instanceId="old"))["task"] for _ in range(20)]
    for task in late:
        await client.call("task.unassign", id=task["id"])
    tasks = [(await client.call("task.claim", instanceId="new"))["task"] for _ in range(20)]

    async def complete(name: str, task: dict[str, Any]) -> str:
        async with server.client() as each:
            reply = await each.rpc(
                {
                    "jsonrpc": "2.0",
                    "id": 1,
                    "method": "task.complete",
                    "params": {"id": task["id"], "instanceId": name, "epoch": task["epoch"], "result": name},
                }
            )
        return "done" if "result" in reply else str(reply["error"]["code"])

    requests = [complete("old", task) for task in late] + [complete("new", task) for task in tasks]
    answers = await asyncio.gather(*requests)

    assert answers == ["-32012"] * 20 + ["done"] * 20
    results = {event.payload["result"] for event in (await snapshot(server)).of_type("task.completed")}
    assert results == {"new"}


# A faulty claim: it reads the queue and removes the task in two steps, so two clients can claim the same task.
READ_FIRST = "return redis.call('ZRANGE', ARGV[1] .. 'ready:', 0, 0)"
TAKE = """
redis.call('ZREM', ARGV[1] .. 'ready:', ARGV[2])
return redis.call('HSET', ARGV[1] .. 'task:' .. ARGV[2], 'owner', ARGV[3])
"""


async def claim_in_two_steps(store: Connection, claimer: str) -> str:
    """Claim a task in two commands, which is not atomic."""
    key_prefix = prefix("default")
    head = await store.command("EVAL", READ_FIRST, 0, key_prefix)
    if not head:
        return ""
    await store.command("EVAL", TAKE, 0, key_prefix, head[0], claimer)
    return f"t-{head[0].decode()}"


async def test_the_check_detects_a_faulty_claim(server: Server, client: RawClient) -> None:
    """A claim that is not atomic hands out tasks twice, and the check detects it."""
    await create_tasks(client, 200)
    async with store_of(server) as store:
        claimed_ids = await race(CLAIMERS, lambda at: claim_in_two_steps(store, f"w{at}"))

    assert claimed_twice(claimed_ids) != []
    with pytest.raises(AssertionError, match="ready:"):
        await snapshot(server)
