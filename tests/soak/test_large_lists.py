"""Test of lists with 100,000 tasks, in every order and with every filter, while other tasks change."""

from __future__ import annotations

import asyncio
import json
from contextlib import asynccontextmanager
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any

import pytest
from tests.scripts.core.test_lua_list import FILTERS, ORDERS

from claudebench.bench.seed import (
    StorePipeline,
    fill_store,
    instance_register_command,
    task_create_command,
    task_status_command,
)
from claudebench.testing import serve

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from claudebench.bench.seed import StoreCommand
    from claudebench.testing import RawClient, Server

pytestmark = pytest.mark.soak
TASKS = 100_000
MOVES_EVERY = 10
MOVERS = 4
PAGE = 1000


@pytest.fixture
async def server(tmp_path: Path) -> AsyncIterator[Server]:
    """A server without rate limits, which would refuse the constant changes."""
    async with serve(tmp_path / "data", "--limits", "off") as running:
        yield running


def fill_ledger(server: Server) -> None:
    """Create the tasks: of every ten, three are pending, four completed, one failed and two in progress."""
    ends = {
        3: "completed",
        4: "completed",
        5: "completed",
        6: "completed",
        7: "failed",
        8: "in_progress",
        9: "in_progress",
    }
    with StorePipeline(json.loads((server.data_dir / "lock").read_text())["store"]["socket"]) as direct:
        numbers = fill_store(direct, (create_command(n) for n in range(TASKS)))
        for worker in ("w1", "w2"):
            direct.call(*instance_register_command("default", worker, TASKS))
        moves = ((n, ends.get(n // 10 % 10), f"w{1 + n % 2}") for n in numbers)
        list(direct.run(status_command(n, status, worker) for n, status, worker in moves if status))


def status_command(n: int, status: str, worker: str) -> StoreCommand:
    """Return the command that changes the status of a task."""
    return task_status_command("default", n, status, worker if status == "in_progress" else "")


def create_command(n: int) -> StoreCommand:
    """Return the command that creates a task, with one of two text prefixes."""
    text = f"even {n}" if n % 2 == 0 else f'odd "q" {n}'
    return task_create_command("default", n, (0, 10, 50, 70, 100)[n % 5], text=text)


@asynccontextmanager
async def changing_tasks(server: Server) -> AsyncIterator[list[int]]:
    """Change priority, text and status of every tenth task continuously."""
    changes = [0]

    async def move(start: int) -> None:
        async with server.client() as client:
            while True:
                for n in range(start, TASKS, MOVES_EVERY * MOVERS):
                    changes[0] += 1
                    updates: dict[str, Any] = {"priority": changes[0] % 101, "text": f"even moved {changes[0]}"}
                    task = await client.call("task.update", id=f"t-{n}", updates=updates)
                    if task["status"] in {"completed", "failed"}:
                        await client.call("task.retry", id=f"t-{n}")

    movers = [asyncio.create_task(move(MOVES_EVERY * (at + 1))) for at in range(MOVERS)]
    yield changes
    for mover in movers:
        assert not mover.done(), mover.exception()
        mover.cancel()
    await asyncio.gather(*movers, return_exceptions=True)


async def all_tasks(client: RawClient, **params: Any) -> list[dict[str, Any]]:
    """Return the tasks of all pages."""
    found: list[dict[str, Any]] = []
    cursor: dict[str, Any] = {}
    while True:
        page = await client.call("task.list", limit=PAGE, **cursor, **params)
        found += page["tasks"]
        if not page["hasMore"]:
            return found
        cursor = {"cursor": page["nextCursor"]}


def is_unchanged(id_: str) -> bool:
    """Return whether no update changes a task."""
    return int(id_[2:]) % MOVES_EVERY != 0


async def test_unchanged_tasks_are_listed_once(server: Server, client: RawClient) -> None:
    """While a tenth of 100,000 tasks change, every list has each other matching task once and in order."""
    async with asyncio.timeout(600):
        await asyncio.to_thread(fill_ledger, server)
        unchanged = {task["id"]: task for task in await all_tasks(client) if is_unchanged(task["id"])}
    assert len(unchanged) == TASKS - TASKS // MOVES_EVERY
    async with changing_tasks(server) as changes:
        for name, (params, matches) in FILTERS.items():
            expected = {id_ for id_, task in unchanged.items() if matches(as_model(task))}
            for by, order in ORDERS:
                before = changes[0]
                found = [
                    task
                    for task in await all_tasks(client, orderBy=by, order=order, **params)
                    if is_unchanged(task["id"])
                ]
                assert len(found) == len(expected), (name, by, order)
                assert {task["id"] for task in found} == expected, (name, by, order)
                keys = [task[by] for task in found]
                assert keys == sorted(keys, reverse=order == "desc"), (name, by, order)
                assert changes[0] > before, "nothing moved meanwhile"


def as_model(task: dict[str, Any]) -> Any:
    """Return a task from a reply with the attribute names that `FILTERS` uses."""
    return SimpleNamespace(**task, assigned_to=task.get("assignedTo"), waits_for=task.get("waitsFor"))
