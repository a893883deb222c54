"""Event commands on a running server: filters, custom events, consumer lag, trimming and gaps."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import pytest
from tests.scripts.script_ledger import HOUR
from tests.scripts.server_load import store_of

from claudebench.core.log.cursors import Cursors, PartitionLease
from claudebench.core.log.stream import EventLog
from claudebench.core.store.keys import KEYS, prefix
from claudebench.errors import Conflict, InvalidParams, NotFound, Unauthorized
from claudebench.server.app import CATALOGUE
from claudebench.testing import eventually

if TYPE_CHECKING:
    from claudebench.testing import RawClient, Server

EV = prefix("default") + KEYS["ev"].tail
OLD = ("type", "x.old.said", "subject", "s", "actor", "", "at", "1", "payload", "{}", "meta", "")


async def create_tasks(client: RawClient, count: int = 3) -> list[str]:
    """Create tasks and complete the first; return their ids."""
    ids = [(await client.call("task.create", text="a")).get("id") for _ in range(count)]
    await client.call("task.update", id=ids[0], updates={"status": "completed"})
    return ids


async def types(client: RawClient, **params: Any) -> list[str]:
    """Return the types of the events that match a request."""
    return [event["type"] for event in (await client.call("event.list", **params))["events"]]


async def test_events_are_filtered_by_type_and_subject(asking: RawClient) -> None:
    """`event.list` filters by type patterns and by subject; several patterns are combined."""
    first, *_ = await create_tasks(asking)
    await asking.call("system.register", instanceId="w", roles=[])

    assert await types(asking, types=["task.*"]) == ["task.created"] * 3 + ["task.completed"]
    assert await types(asking, types=["instance.*", "task.completed"]) == ["task.completed", "instance.registered"]
    assert len(await types(asking, types=["*"])) == 5
    assert await types(asking, subject=first) == ["task.created", "task.completed"]
    assert await types(asking, types=["task.created"], subject=first) == ["task.created"]
    assert await types(asking, types=["x.nobody.yet"]) == []


@pytest.mark.parametrize(
    ("pattern", "nearest"), [("task.complete", "task.completed"), ("tsk.*", "task.*"), ("zzz", None), ("task*", None)]
)
async def test_an_unknown_event_type_is_refused(asking: RawClient, pattern: str, nearest: str | None) -> None:
    """An unknown event type is refused with the nearest one, instead of returning an empty list."""
    with pytest.raises(InvalidParams) as caught:
        await asking.call("event.list", types=["task.created", pattern])

    errors: Any = caught.value.data["errors"]
    (issue,) = errors
    assert issue["path"] == "types[1]"
    assert issue.get("nearest") == nearest


async def test_a_custom_event_is_written_once(asking: RawClient) -> None:
    """`event.emit` writes an event as given; a repeat with its idempotency key does not write another."""
    params: dict[str, Any] = {"type": "x.build.done", "subject": "build-7", "payload": {"ok": True, "files": [1, None]}}
    metadata = {"idempotencyKey": "k", "instanceId": "ci"}
    first = await asking.call("event.emit", metadata, partitionKey="p", **params)
    again = await asking.call("event.emit", metadata, partitionKey="p", **params)
    with pytest.raises(Conflict):
        await asking.call("event.emit", metadata, **params)

    (event,) = (await asking.call("event.list", types=["x.*"]))["events"]
    assert first == again == {"id": event["id"]}
    assert {name: event[name] for name in params} == params
    assert (event["actor"], event["partitionKey"]) == ("ci", "p")


@pytest.mark.parametrize(
    "params",
    [
        {"type": "task.completed"},
        {"type": "x"},
        {"type": "x.A"},
        {"type": "x.a", "payload": [1]},
        {"type": "x.a", "payload": {"a": "x" * 65_536}},
        {"type": "x.a", "subject": ""},
        {"type": "x.a", "subject": "s" * 257},
    ],
)
async def test_an_invalid_custom_event_is_refused(asking: RawClient, params: dict[str, Any]) -> None:
    """A custom event needs a type that begins with `x.`, a subject and a payload of at most 64 KiB."""
    with pytest.raises(InvalidParams):
        await asking.call("event.emit", **params)

    assert await types(asking) == []


async def test_every_event_matches_its_declared_type(server: Server, client: RawClient) -> None:
    """The payload of each event that the commands write matches the declaration of its type."""
    await client.call("system.register", instanceId="w", roles=["docs"], capacity=3, capabilities={"a": 1})
    first, second, third = await create_tasks(client)
    await client.call("task.assign", taskId=second, instanceId="w")
    await client.call("task.claim", instanceId="w", maxTasks=2)
    await client.call("task.fail", id=second, instanceId="w", error={"why": "red"}, retryable=True)
    await client.call("task.fail", id=third, instanceId="w", error="red")
    await client.call("task.update", id=first, updates={"text": "b", "metadata": {"a": [1]}})
    await client.call("task.retry", id=first)
    await client.call("hook.pre_tool", tool="Bash", params={"command": "rm -rf /"})
    await client.call("hook.pre_tool", tool="Write", params={"file_path": "/tmp/a", "content": "a"}, sessionId="s")
    await client.call("hook.pre_tool", tool="Other", params={"a": 1})
    await client.call("hook.post_tool", tool="Bash", result={"ok": True}, toolUseId="t")
    await client.call("hook.user_prompt", prompt="hello", context={})
    await client.call("hook.todo_write", todos=[{"content": "a", "status": "pending", "activeForm": "doing"}])
    await client.call("instance.unregister", instanceId="w")

    async def log() -> list[dict[str, Any]]:
        return list((await client.call("event.list", limit=1000))["events"])

    await eventually(lambda: _has(log, "hook.decided", 3))
    async with store_of(server) as connection:
        page = await EventLog(connection, CATALOGUE).page("default", "", 1000)
    for event in page.events:
        CATALOGUE.check(event.type, bytes(event.payload))
    assert {event.type.partition(".")[0] for event in page.events} == {"task", "instance", "hook"}


async def _has(log: Any, type_: str, count: int) -> bool:
    return len([event for event in await log() if event["type"] == type_]) >= count


async def test_a_list_reports_trimmed_events(server: Server, client: RawClient) -> None:
    """Old events are trimmed by themselves, and `event.list` returns the trimmed position."""
    async with store_of(server) as connection:
        for n in range(1, 31):
            await connection.command("XADD", EV, f"{n}-0", *OLD)
        await client.call("task.create", text="a")

        async def is_trimmed() -> bool:
            return not await connection.command("XRANGE", EV, "-", "30-0")

        await eventually(is_trimmed)
    for after in ("", "7-0", "29-0"):
        page = await client.call("event.list", after=after)
        # The SQL record appends `record.gap` if the events were trimmed before it has read them.
        types = [event["type"] for event in page["events"] if event["type"] != "record.gap"]
        assert (types, page["trimmed"]) == (["task.created"], "30-0")
    assert "trimmed" not in await client.call("event.list", after="30-0")


async def test_consumer_groups_delay_trimming_and_report_lag(server: Server, client: RawClient) -> None:
    """Events that a consumer group has not handled are not trimmed, and `event.lag` reports them."""
    async with store_of(server) as connection:
        cursors = Cursors(connection)
        for n in range(1, 11):
            await connection.command("XADD", EV, f"{n}-0", *OLD)
        await cursors.register("default", "digest", 1)
        (cursor,) = (await cursors.take("default", "digest", "me", 60_000)).cursors
        await client.call("task.create", text="a")
        await cursors.commit("default", PartitionLease("digest", 0, "me", cursor.fence, "4-0"), 60_000)

        async def is_trimmed() -> bool:
            return bool(await connection.command("XLEN", EV) == 7)

        await eventually(is_trimmed)
        await cursors.report_position("default", "record", "them", 3, "5-0")
    lag = await client.call("event.lag")
    digest, record = lag["groups"]

    assert lag["trimmed"] == "4-0"
    assert (digest["group"], digest["behind"], digest["behindExact"]) == ("digest", 7, True)
    assert digest["behindMs"] > HOUR
    (partition,) = digest["partitions"]
    assert (partition["position"], partition["holder"], partition["fence"]) == ("4-0", "me", 1)
    assert (record["group"], record["behind"], record["partitions"][0]["fence"]) == ("record", 6, 3)
    (only,) = (await client.call("event.lag", group="record"))["groups"]
    assert only["partitions"][0]["position"] == "5-0"
    with pytest.raises(NotFound) as caught:
        await client.call("event.lag", group="records")
    assert caught.value.data["nearest"] == "record"


async def test_a_gap_degrades_health_until_it_is_resolved(server: Server, client: RawClient) -> None:
    """A consumer group that lost events degrades health until its gaps are resolved."""

    async def log_is_well() -> bool:
        return bool((await client.call("system.health"))["services"]["log"])

    assert await log_is_well()
    async with store_of(server) as connection:
        cursors = Cursors(connection)
        await cursors.register("default", "digest", 1)
        evmeta, meta = (prefix("default") + KEYS[name].tail for name in ("evmeta", "meta"))
        await connection.command("HSET", evmeta, "max", 10)
        await connection.command("HSET", meta, "test", 1)
        while not (await EventLog(connection, CATALOGUE).bounds("default")).trimmed:
            await client.call("task.create", text="a")

        async def has_event() -> bool:
            return bool(await types(client, types=["cursor.gap"]))

        await eventually(has_event)
        (event,) = (await client.call("event.list", types=["cursor.gap"]))["events"]
        assert (event["payload"]["group"], event["payload"]["from"]) == ("digest", "0-0")
        await eventually(lambda: _not(log_is_well))
        assert (await client.call("system.health"))["status"] == "degraded"

        await connection.command("HSET", evmeta, "max", 1_000)
        with pytest.raises(Unauthorized):
            await client.call("event.group.resolve_gaps", group="digest")
        client.token = server.operator_token
        with pytest.raises(Conflict, match="claudebench data record rebuild"):
            await client.call("event.group.resolve_gaps", group="record")
        with pytest.raises(NotFound) as caught:
            await client.call("event.group.resolve_gaps", group="digets")
        assert caught.value.data["nearest"] == "digest"
        assert not await log_is_well()
        assert await client.call("event.group.resolve_gaps", group="digest") == {"group": "digest", "gaps": 1}
        assert await client.call("event.group.resolve_gaps", group="digest") == {"group": "digest", "gaps": 0}
        assert await types(client, types=["event.gaps_resolved"]) == ["event.gaps_resolved"]
        await eventually(log_is_well)


async def _not(condition: Any) -> bool:
    return not await condition()
