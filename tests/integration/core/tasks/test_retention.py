"""Finished tasks are deleted from a running server after their retention time."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any

import pytest
from tests.scripts.server_load import snapshot, store_of

from claudebench.base.settings import load
from claudebench.bench.seed import (
    StorePipeline,
    fill_store,
    task_create_commands,
    task_status_command,
)
from claudebench.core.domains.tasks.store import RETIRE
from claudebench.errors import NotFound, SettingsError
from claudebench.testing import RawClient, Server, eventually, serve
from claudebench.testing.server import wait_until_healthy

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

DAY_MS = 86_400_000
MANY = 6_000


@pytest.fixture
async def server(tmp_path: Path) -> AsyncIterator[Server]:
    """A server that keeps finished tasks for two days."""
    async with serve(tmp_path / "data", "--retain-days", "2") as running:
        yield running


def connect(server: Server) -> StorePipeline:
    """Connect directly to the embedded store of a server."""
    return StorePipeline(json.loads((server.data_dir / "lock").read_text())["store"]["socket"])


async def backdate(server: Server, ids: list[str], days: int, workspace: str = "default") -> None:
    """Move the end of tasks back by some days."""
    async with store_of(server) as connection:
        for id_ in ids:
            await connection.command("ZINCRBY", f"cb:{{{workspace}}}:finished", -days * DAY_MS, id_[2:])


async def finished(client: RawClient, **params: Any) -> str:
    """Create and complete a task; return its id."""
    id_: str = (await client.call("task.create", text="a task", **params))["id"]
    await client.call("task.update", id=id_, updates={"status": "completed"})
    return id_


async def is_gone(client: RawClient, id_: str) -> bool:
    """Whether a task has been deleted from the store."""
    try:
        await client.call("task.get", id=id_)
    except NotFound as error:
        return bool(error.data["reason"] == "gone")
    return False


async def test_finished_task_is_deleted_after_its_time(server: Server, client: RawClient) -> None:
    """A finished task is deleted after `--retain-days` days and still counts as a completed dependency."""
    old = await finished(client)
    young = await finished(client)
    open_ = await client.call("task.create", text="open")
    await backdate(server, [old], 2)
    await backdate(server, [young], 1)

    await eventually(lambda: is_gone(client, old))

    assert (await client.call("task.get", id=young))["status"] == "completed"
    assert (await client.call("task.create", text="next", dependsOn=[old, open_["id"]]))["waitsFor"] == 1
    assert (await client.call("task.count"))["completed"] == 1


async def test_inactive_workspace_is_cleaned(server: Server) -> None:
    """Finished tasks are also deleted from a workspace without instances."""
    async with server.client(workspace="quiet") as quiet:
        id_ = await finished(quiet)
        await backdate(server, [id_], 2, "quiet")
        await eventually(lambda: is_gone(quiet, id_))


async def test_cleaning_resumes_after_a_store_kill(server: Server, client: RawClient) -> None:
    """A store killed while it deletes thousands of tasks keeps its indexes intact and deletes the rest later."""
    open_ = (await client.call("task.create", text="open"))["id"]
    with connect(server) as store:
        numbers = fill_store(store, task_create_commands("default", MANY))
        list(store.run(task_status_command("default", n, "completed") for n in numbers))
        list(store.run(("ZINCRBY", "cb:{default}:finished", -2 * DAY_MS, n) for n in numbers))
    await eventually(lambda: has_started(client))

    server.kill_store()

    await wait_until_healthy(server)
    await eventually(lambda: has_finished(client))
    found = await snapshot(server)
    assert {f"t-{n}" for n in found.tasks} == {open_}
    assert found.done == set(numbers)


async def has_started(client: RawClient) -> bool:
    """Whether the deletion has started."""
    completed: int = (await client.call("task.count"))["completed"]
    return completed < MANY


async def has_finished(client: RawClient) -> bool:
    """Whether every finished task has been deleted."""
    return bool((await client.call("task.count"))["completed"] == 0)


@pytest.mark.parametrize("days", [0, -1, 3651, "a week", 0.5])
def test_retention_time_limits(days: Any) -> None:
    """The retention time is 1 to 3,650 days."""
    with pytest.raises(SettingsError, match="--retain-days"):
        load(retain_days=days)
    assert load(retain_days=3650).retain_days == 3650
    assert RETIRE.grows is False
