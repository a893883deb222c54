"""Batches on real servers: shared by two of them, continued after a crash, and from the command line."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any

import pytest
from tests.integration.command_line import run_command
from tests.integration.core.tasks.test_tasks import redis

from claudebench.core.store.address import StoreAddress
from claudebench.core.store.connection import Connection
from claudebench.core.store.keys import KEYS, prefix
from claudebench.errors import Conflict, InvalidParams, NotFound, Unauthorized, UnknownCommand
from claudebench.testing import RawClient, Server, eventually, serve

if TYPE_CHECKING:
    from pathlib import Path

    from tests.integration.command_line import CommandResult

ITEMS = 500


async def end_claims(url: str) -> None:
    """Let the leases of all processors of the batch `import` expire."""
    store = Connection(StoreAddress.from_url(url))
    await store.open()
    for name in ("batchclaims", "batchwork"):
        key = prefix("default") + KEYS[name].tail.format(id="import")
        for element in await store.command("ZRANGE", key, 0, -1):
            await store.command("ZADD", key, 1, element)
    await store.close()


@pytest.mark.needs("redis-server")
async def test_each_item_runs_once_when_a_server_is_killed(tmp_path: Path) -> None:
    """Two servers share a batch. One is killed, the caller leaves, and the other one still completes all items once."""
    items = [{"text": f"do {n}"} for n in range(ITEMS)]
    async with redis(tmp_path) as url, serve(tmp_path / "b", "--redis-url", url) as second, second.client() as client:
        async with serve(tmp_path / "a", "--redis-url", url) as first, first.client() as other:
            call = {"batchId": "import", "method": "task.create", "items": items, "timeoutMs": 0}
            await other.call("system.batch.process", instanceId="one", **call)

            async def has_begun() -> bool:
                return bool((await client.call("batch.get", batchId="import"))["itemsProcessed"])

            await eventually(has_begun)
            first.process.kill()
        await end_claims(url)

        async def has_ended() -> bool:
            return bool((await client.call("batch.get", batchId="import"))["processed"])

        await eventually(has_ended)
        tasks = (await client.call("task.list", limit=1000))["tasks"]
        events = (await client.call("event.list", types=["batch.*"]))["events"]

    assert sorted(each["text"] for each in tasks) == sorted(each["text"] for each in items)
    assert [each["type"] for each in events] == ["batch.created", "batch.resumed", "batch.completed"]
    assert events[-1]["payload"]["itemsProcessed"] == ITEMS


async def test_only_some_commands_can_run_as_a_batch(asking: RawClient) -> None:
    """The caller must be allowed to run the command, which must change something and not be a batch itself."""
    for method, error in (
        ("circuit.reset", Unauthorized),
        ("task.list", InvalidParams),
        ("system.batch.process", InvalidParams),
        ("x.y", UnknownCommand),
    ):
        with pytest.raises(error):
            await asking.call("system.batch.process", batchId="c", method=method, items=[{}])
    with pytest.raises(NotFound):
        await asking.call("system.batch.process", batchId="c")


async def test_a_caller_can_record_items_that_it_has_processed(asking: RawClient) -> None:
    """Without a method, the items count as processed by the caller. The same items do not count twice."""
    part: dict[str, Any] = {"batchId": "b", "instanceId": "one", "total": 3}
    first = await asking.call("system.batch.process", items=[1, 2], **part)
    await asking.call("system.batch.process", items=[1, 2], **part)
    last = await asking.call("system.batch.process", items=["x"], first=2, **part)

    assert (first["processed"], first["itemsProcessed"]) == (False, 2)
    assert (last["processed"], last["itemsProcessed"], last["processorId"]) == (True, 3, "one")
    with pytest.raises(Conflict, match="other items"):
        await asking.call("system.batch.process", batchId="b", items=[1, 3])


async def test_a_file_is_run_once_from_the_command_line(tmp_path: Path, shared: Server) -> None:
    """`batch run` runs each line once, however often it is called, and reports the lines that failed."""
    lines = [{"text": "a"}, {"text": "b", "priority": 101}, {"text": "c"}]
    (tmp_path / "my tasks.jsonl").write_text("\n\n".join(map(json.dumps, lines)))

    async def run(*arguments: str) -> CommandResult:
        return await run_command(
            tmp_path, "coordinate", "batch", *arguments, CLAUDEBENCH_URL=shared.url, CLAUDEBENCH_WORKSPACE="batch-run"
        )

    first, second = [await run("run", "task.create", "my tasks.jsonl") for _ in range(2)]

    assert (first.code, second.code) == (1, 1)
    assert first.out == second.out
    assert "3 of 3 items, 1 of them failed" in first.out
    assert "\n3\tpriority: " in first.out
    assert "in a new file" in first.err
    assert "run before" in second.err
    async with shared.client(workspace="batch-run") as client:
        assert (await client.call("task.count"))["pending"] == 2
    shown = await run("show", first.out.split()[0])
    assert shown.out.startswith(first.out.splitlines()[0])
