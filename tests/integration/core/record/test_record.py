"""The SQL record of a running server matches the store row by row."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any

import pytest
from tests.integration.core.tasks.test_retention import backdate, finished, is_gone
from tests.integration.record_checks import check_record, differences, is_caught_up, rows, run_steps
from tests.scripts.server_load import ServerLoad, store_of

from claudebench.errors import InvalidParams, NotFound, TimedOut, Unauthorized, Unavailable
from claudebench.testing import RawClient, Server, eventually, serve

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.postgres import Postgres


DETAILS = {
    "type": "resize", "description": "é\nmore", "arguments": {"width": 1}, "delayMs": 600_000, "retryDelayMs": 1_000,
    "timeoutMs": 5_000,
}  # fmt: skip


async def run_all_changes(client: RawClient) -> None:
    """Make every kind of change to tasks, instances and tool calls."""
    for name in ("one", "two"):
        await client.call("system.register", instanceId=name, roles=["python"], bootId="a")
    ids = [(await client.call("task.create", text=f"task {at}", metadata={"at": at}))["id"] for at in range(8)]
    dependents = [await client.call("task.create", text="waits", dependsOn=ids[at : at + 2]) for at in range(6)]
    held = (await client.call("task.claim", instanceId="one", maxTasks=8))["tasks"]
    for task in held[:2]:
        await client.call("task.complete", id=task["id"], instanceId="one", result={"by": "one", "none": None})
    await client.call("task.complete", id=held[2]["id"], instanceId="one")
    await client.call("task.complete", id=held[3]["id"], instanceId="one", result=None)
    await client.call("task.fail", id=held[4]["id"], instanceId="one", error="no", retryable=True)
    await client.call("task.fail", id=held[5]["id"], instanceId="one", error={"why": "broken"})
    await client.call("task.renew", id=held[6]["id"], instanceId="one", leaseMs=60_000)
    await client.call("task.release", id=held[7]["id"], instanceId="one")
    for status in ("completed", "failed"):
        id_ = (await client.call("task.create", text=status))["id"]
        await client.call("task.update", id=id_, updates={"status": status, "text": "é\u2028", "metadata": {"a": [1]}})
        await client.call("task.update", id=id_, updates={"priority": 7, "metadata": {"b": None}})
    await client.call("task.retry", id=held[5]["id"])
    for labels in ([], ["a"]):
        detailed = await client.call(
            "task.create", text="has all fields", parentId=ids[0], labels=["a", "b"], **DETAILS
        )
        await client.call("task.update", id=detailed["id"], updates={"labels": labels, "description": "new"})
    await client.call("task.cancel", id=detailed["id"])
    await client.call("task.assign", taskId=held[7]["id"], instanceId="two")
    await client.call("task.delete", id=dependents[-1]["id"])
    await client.call("task.create", text="dies with its owner", priority=100, maxAttempts=1)
    await client.call("task.claim", instanceId="one")
    await client.call("system.register", instanceId="one", roles=[], bootId="b")
    await client.call("instance.unregister", instanceId="two")
    for command in ("ls", "rm -rf /"):
        await client.call("hook.pre_tool", tool="Bash", params={"command": command}, sessionId="s", instanceId="one")


async def wait_for_record(server: Server, client: RawClient) -> None:
    """Wait until the record has been created, so that it learns later changes from events."""
    await client.call("task.create", text="the first", priority=0)
    await eventually(lambda: is_caught_up(server))


async def test_record_matches_the_store(server: Server, client: RawClient) -> None:
    """The record matches the store after every kind of change and contains each step once."""
    await wait_for_record(server, client)
    await run_all_changes(client)
    await check_record(server)
    assert {state for (state,) in await rows(server, "SELECT state FROM instances")} == {"ACTIVE", "LEFT"}
    assert await rows(server, "SELECT decision, instance_id FROM hook_decisions ORDER BY ms, seq") == [
        ("allow", "one"),
        ("deny", "one"),
    ]


async def test_record_on_postgresql(tmp_path: Path, postgresql: Postgres) -> None:
    """The record in PostgreSQL matches the store."""
    url = await postgresql.create_database()
    async with serve(tmp_path / "data", "--database-url", url) as server, server.client() as client:
        await wait_for_record(server, client)
        await run_all_changes(client)
        await check_record(server, postgresql)


async def test_every_workspace_is_recorded(server: Server) -> None:
    """Every workspace is recorded, even one that contains only tool calls."""
    async with server.client(workspace="other") as client:
        await client.call("hook.pre_tool", tool="Bash", params={"command": "ls"})
    async with server.client(workspace="third") as client:
        await client.call("task.create", text="a task")

    async def both_are_recorded() -> bool:
        return await rows(server, "SELECT workspace, type FROM events ORDER BY workspace") == [
            ("other", "hook.decided"),
            ("third", "task.created"),
        ]

    await eventually(both_are_recorded)
    assert await differences(server, "third") == []


async def test_archived_tasks_have_all_fields_and_filters(asking: RawClient) -> None:
    """The record returns the same task as the store, and the same tasks for each filter."""
    parent = await asking.call("task.create", text="a part of nothing", labels=["ab"])
    part = await asking.call("task.create", text="a part", parentId=parent["id"], labels=["a", "b c"], **DETAILS)
    await asking.call("task.cancel", id=part["id"])

    await asking.call("task.create", text="next", dependsOn=[parent["id"]])
    await asking.call("system.register", instanceId="builder", roles=[])
    await asking.call("task.assign", taskId=parent["id"], instanceId="builder")
    archived = {"archived": True, "after": asking.position}
    assert await asking.call("task.get", id=part["id"], **archived) == await asking.call("task.get", id=part["id"])
    words = ({"text": "PART a"}, {"text": part["id"]})
    for filters in (
        *words,
        {"status": "reserved"},
        {"label": "a"},
        {"label": "b c"},
        {"type": "resize"},
        {"parentId": parent["id"]},
    ):
        live, recorded = [await asking.call("task.list", **filters, **more) for more in ({}, archived)]
        assert live["tasks"] == recorded["tasks"] != []
    (blocked,) = (await asking.call("task.list", status="blocked", **archived))["tasks"]
    assert blocked["text"] == "next"


@pytest.mark.parametrize("statement", [
    "UPDATE tasks SET status = 'completed' WHERE n = 1",
    "UPDATE tasks SET result = '1' WHERE n = 1",
    "DELETE FROM tasks WHERE n = 2",
    ("INSERT INTO tasks SELECT workspace, 99, status, priority, assigned_to, epoch, attempts, max_attempts, lease_ms, "
    "created_ms, updated_ms, finished_ms, dead_letter, waits_for, blocked, lost, releases, text, doc, metadata, "
    "result, error, deleted, ms, seq, run_at_ms, type, parent, labels, description, arguments, agent "
    "FROM tasks WHERE n = 1"),
    "UPDATE events SET payload = '{}' WHERE subject = 't-1'",
    "DELETE FROM events WHERE subject = 't-2'",
    ("INSERT INTO events SELECT workspace, ms, seq + 1000, type, subject, actor, at_ms, payload, meta, lost "
    "FROM events WHERE subject = 't-1'"),
    "UPDATE instances SET incarnation = 7",
    "DELETE FROM instances",
])  # fmt: skip
async def test_altered_row_is_found_and_rebuilt(server: Server, client: RawClient, statement: str) -> None:
    """A row that was changed, deleted or inserted is found, and a rebuild restores it."""
    for at in range(3):
        await client.call("task.create", text=f"task {at}")
    await client.call("system.register", instanceId="w", roles=[])
    await client.call("task.create", text="the last")
    await eventually(lambda: is_caught_up(server))
    await rows(server, statement)
    assert len(await differences(server)) == 1

    async with server.client(token=server.operator_token) as operator:
        await run_steps(operator, "record.rebuild")
    await check_record(server)


async def test_verify_under_load(server: Server) -> None:
    """A verification under load finds no differences."""
    async with ServerLoad(server, creators=2, workers=4) as load:
        await load.wait_for_progress()
        assert await differences(server) == []


async def test_verify_and_rebuild_need_the_operator_token(asking: RawClient) -> None:
    """The record can be verified and rebuilt only with the operator token; its status is public."""
    await asking.call("record.status")
    for command in ("record.verify", "record.rebuild"):
        with pytest.raises(Unauthorized):
            await asking.call(command)


@pytest.mark.parametrize("cursor", ["nothing:", "tasks:x", "events:1", "tasks:-1"])
async def test_invalid_cursor_is_refused(shared: Server, cursor: str) -> None:
    """An invalid cursor for a verification is refused."""
    async with shared.client(token=shared.operator_token) as operator:
        with pytest.raises(InvalidParams):
            await operator.call("record.verify", cursor=cursor)


async def test_retired_tasks_stay_in_the_record(tmp_path: Path) -> None:
    """A task that has left the store can be read and listed with `archived` and is no difference."""
    async with serve(tmp_path / "data", "--retain-days", "2") as server, server.client() as client:
        id_ = await finished(client, priority=90, metadata={"a": 1})
        open_ = (await client.call("task.create", text="stays"))["id"]
        before = await client.call("task.get", id=id_)
        await backdate(server, [id_], 3)
        await eventually(lambda: is_gone(client, id_))

        assert await client.call("task.get", id=id_, archived=True, after=client.position) == before
        listed = await client.call("task.list", archived=True, orderBy="priority", order="desc")
        assert [task["id"] for task in listed["tasks"]] == [id_, open_]
        assert await differences(server) == []
        await check_record(server)


async def test_archive_is_ordered_filtered_and_paged(asking: RawClient) -> None:
    """An archived list is ordered, filtered and paged like a list of the store and has each task once."""
    for at in range(25):
        await asking.call("task.create", text=f"{'ab'[at % 2]} {at}", priority=at % 5 * 10)
    position = asking.position
    for filters in (
        {},
        {"order": "asc"},
        {"orderBy": "priority"},
        {"orderBy": "priority", "order": "asc", "priorityMin": 20},
        {"orderBy": "updatedAt", "textPrefix": "a "},
        {"status": "pending", "priority": 10},
    ):
        expected = await asking.call("task.list", **filters)
        found: list[Any] = []
        cursor: dict[str, Any] = {}
        while True:
            page = await asking.call("task.list", archived=True, after=position, limit=7, **filters, **cursor)
            found += page["tasks"]
            if not page["hasMore"]:
                break
            cursor = {"cursor": page["nextCursor"]}
        if filters.get("orderBy") == "updatedAt":
            assert sorted(task["id"] for task in found) == sorted(task["id"] for task in expected["tasks"])
        else:
            assert found == expected["tasks"]
        assert page["totalCount"] == len(expected["tasks"])


async def test_an_archived_search_finds_a_slash_that_is_escaped(shared: Server, asking: RawClient) -> None:
    """A search of the record finds a name with a slash also if the payload escapes it, as cjson does."""
    async with shared.client(token=shared.operator_token) as operator:  # who can name the instance of a member
        operator.path = asking.path
        await operator.call("lock.acquire", name="deploy", instanceId="team/ada", leaseMs=1_000)
    await asking.call("lock.acquire", name="deploy", instanceId="bo", timeoutMs=20_000)
    await asking.call("task.list", archived=True, after=asking.position)

    found = await asking.call("event.search", text=["team/ada"], actor="bo", archived=True)
    assert [event["payload"]["previousHolder"] for event in found["events"]] == ["team/ada"]


async def test_deleted_task_is_not_archived(asking: RawClient) -> None:
    """A task that was deleted or never existed is not found in the archive."""
    id_ = (await asking.call("task.create", text="short"))["id"]
    await asking.call("task.delete", id=id_)
    position = asking.position
    for missing, reason in ((id_, "gone"), ("t-77", "unknown")):
        with pytest.raises(NotFound) as refused:
            await asking.call("task.get", id=missing, archived=True, after=position)
        assert refused.value.data["reason"] == reason
    assert (await asking.call("task.list", archived=True))["tasks"] == []


@pytest.mark.parametrize("archived", [True, False])
async def test_read_waits_for_a_position(asking: RawClient, *, archived: bool) -> None:
    """A read with `after` sees the change at that position; a future position times out."""
    for at in range(20):
        id_ = (await asking.call("task.create", text=f"task {at}"))["id"]
        assert (await asking.call("task.get", id=id_, archived=archived, after=asking.position))["text"]
    for command, params in (("task.get", {"id": "t-1"}), ("task.list", {})):
        with pytest.raises(TimedOut) as caught:
            await asking.call(command, **params, archived=archived, after="99999999999999-0", timeoutMs=50)
        assert caught.value.data["position"]


async def test_server_without_a_record(tmp_path: Path) -> None:
    """A server without a record works, refuses record commands with the missing option, and creates no file."""
    async with serve(tmp_path / "data", "--database-url", "none") as server, server.client() as client:
        await client.call("task.create", text="a task")
        for command in ("record.status", "task.list"):
            with pytest.raises(Unavailable, match="--database-url") as refused:
                await client.call(command, **({"archived": True} if command == "task.list" else {}))
            assert refused.value.data["reason"] == "record"
        assert "record" not in json.loads((await client.get("/health")).body)["services"]
        assert not (server.data_dir / "record.db").exists()


async def test_record_is_created_later(tmp_path: Path) -> None:
    """A record that is enabled later starts with all tasks of the store, even if the log was trimmed."""
    async with serve(tmp_path / "data", "--database-url", "none") as server, server.client() as client:
        for at in range(5):
            await client.call("task.create", text=f"task {at}")
        async with store_of(server) as store:
            await store.command("XTRIM", "cb:{default}:ev", "MAXLEN", "2")
    async with serve(tmp_path / "data") as server:
        await eventually(lambda: is_caught_up(server))
        assert await differences(server) == []
        assert await rows(server, "SELECT n, text FROM tasks ORDER BY n") == [(at + 1, f"task {at}") for at in range(5)]


async def test_log_keeps_the_position_of_the_record(server: Server, client: RawClient) -> None:
    """The log stores the position of the record, and drops it when the server runs without one."""
    await client.call("task.create", text="a task")
    position = client.position

    async def positions() -> list[tuple[str, str]]:
        groups = (await client.call("event.lag"))["groups"]
        return [(each["group"], each["partitions"][0]["position"]) for each in groups]

    async def is_stored() -> bool:
        return await positions() == [("record", position)]

    await eventually(is_stored)
    await server.stop()
    server.options = ("--database-url", "none")
    await server.start()
    client.abort()
    assert await positions() == []
