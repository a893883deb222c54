"""System commands: health, state, metrics and discovery, and the position of every change."""

from __future__ import annotations

import asyncio
import json
import re
from typing import TYPE_CHECKING, Any
from uuid import uuid4

import pytest
import pytest_asyncio
from jsonschema import Draft202012Validator  # type: ignore[import-untyped]
from prometheus_client.parser import text_string_to_metric_families

import claudebench
from claudebench.errors import ClaudeBenchError
from claudebench.server.app import COMMANDS, SCRIPTS
from claudebench.testing import RawClient, Server, eventually, serve

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

pytestmark = pytest.mark.asyncio(loop_scope="module")

CREATES = 7
REFUSED = 3


@pytest_asyncio.fixture(loop_scope="module", scope="module")
async def server(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Server]:
    """One server for this module."""
    async with serve(tmp_path_factory.mktemp("system") / "data") as running:
        yield running


@pytest_asyncio.fixture(loop_scope="module")
async def client(server: Server) -> AsyncIterator[RawClient]:
    """A client in its own workspace, whose first task is t-1."""
    async with server.client(workspace=uuid4().hex) as connected:
        yield connected


async def test_health_of_a_healthy_server(client: RawClient) -> None:
    """HTTP and JSON-RPC return the same health, which lists only the services in use."""
    answer = await client.get("/health")
    health = await client.call("system.health")

    assert (answer.status, answer.json) == (200, health)
    assert (health["status"], health["version"]) == ("healthy", claudebench.__version__)
    assert health["services"]["redis"] is True
    assert not {"postgres", "mcp"} & set(health["services"])
    assert health["durability"].startswith("everysec")


async def test_liveness_checks_only_the_process(client: RawClient) -> None:
    """`/health?live` reports only that the process responds."""
    answer = await client.get("/health?live")

    assert (answer.status, answer.json) == (200, {"status": "alive"})


async def test_state_of_an_empty_workspace_is_empty(client: RawClient) -> None:
    """The state of an unused workspace is empty."""
    assert await client.call("system.get_state") == {"tasks": [], "instances": [], "recentEvents": []}


async def test_state_shows_the_newest(client: RawClient) -> None:
    """The state has the newest ten tasks and events, and each instance with its number of held tasks."""
    await client.call("system.register", instanceId="w", roles=["worker"])
    for at in range(12):
        await client.call("task.create", text=f"n{at}")
    await client.call("task.claim", instanceId="w")

    state = await client.call("system.get_state")

    assert [task["id"] for task in state["tasks"]] == [f"t-{n}" for n in range(12, 2, -1)]
    assert [event["type"] for event in state["recentEvents"]] == ["task.claimed"] + ["task.created"] * 9
    assert state["recentEvents"][0]["subject"] == "t-1"
    assert [(each["instanceId"], each["state"], each["held"]) for each in state["instances"]] == [("w", "ACTIVE", 1)]


async def test_metrics_are_exact(server: Server, client: RawClient) -> None:
    """The metrics count tasks, events, calls and errors exactly."""
    before = metrics_of(await client.call("system.metrics"), "task.create")
    await client.call("system.register", instanceId="w", roles=[])
    for _ in range(CREATES):
        await client.call("task.create", text="a")
    for _ in range(REFUSED):
        await client.rpc({"jsonrpc": "2.0", "id": 1, "method": "task.create", "params": {}})
    await client.call("task.claim", instanceId="w")
    await client.call("task.complete", id="t-1", instanceId="w", epoch=1)

    found = await client.call("system.metrics")
    after = metrics_of(found, "task.create")

    assert found["tasks"] == {
        "pending": 6,
        "inProgress": 0,
        "completed": 1,
        "failed": 0,
        "cancelled": 0,
        "deadLetters": 0,
    }
    assert (found["tasksCompleted"], found["eventsProcessed"]) == (1, 1 + CREATES + 2)
    assert after["calls"] - before["calls"] == CREATES + REFUSED
    assert after["errors"]["-32602"] - before["errors"].get("-32602", 0) == REFUSED
    assert 0 < after["p50Ms"] <= after["p99Ms"]
    assert after["pattern"] == "centralized"
    assert found["averageLatency"] > 0
    assert found["memoryUsage"] == pytest.approx(server.resident_mb, rel=0.2)


def metrics_of(metrics: Any, command: str) -> dict[str, Any]:
    """Return the metrics of one command, or empty ones if it was never called."""
    found = [each for each in metrics["commands"] if each["command"] == command]
    return found[0] if found else {"calls": 0, "errors": {}}


async def test_a_metric_without_samples_is_absent(tmp_path: Path) -> None:
    """A metric without samples is absent instead of 0."""
    async with serve(tmp_path / "data") as fresh, fresh.client() as client:
        families = prometheus((await client.get("/metrics")).body)
        found = await client.call("system.metrics")

    assert not [name for name, samples in families.items() if "command" in name and samples]
    assert {each["command"] for each in found["commands"]} == {"task.count"}
    never = [each for each in found["scripts"] if not each["calls"]]
    assert [each["script"] for each in never if "p50Ms" in each or "p99Ms" in each] == []
    assert {"tasks.create", "tasks.claim", "log.append"} <= {each["script"] for each in never}


def prometheus(text: bytes) -> dict[str, list[Any]]:
    """Return the samples of each metric family."""
    return {family.name: family.samples for family in text_string_to_metric_families(text.decode())}


async def test_metrics_page_is_prometheus_text(client: RawClient) -> None:
    """`/metrics` is valid Prometheus text with the same counts as system.metrics. Counters of failures begin at 0."""
    await client.call("task.create", text="a")
    await client.rpc({"jsonrpc": "2.0", "id": 1, "method": "task.create", "params": {}})
    answer = await client.get("/metrics")
    found = metrics_of(await client.call("system.metrics"), "task.create")

    families = prometheus(answer.body)
    labels = {"command": "task.create", "pattern": "centralized"}
    seconds = {each.name: each.value for each in families["claudebench_command_seconds"] if each.labels == labels}
    counted = [each for each in families["claudebench_command_errors"] if each.labels["command"] == "task.create"]
    errors = {each.labels["code"]: each.value for each in counted}
    assert answer.status == 200
    assert answer.headers["content-type"].startswith("text/plain; version=")
    assert seconds["claudebench_command_seconds_count"] == found["calls"]
    assert seconds["claudebench_command_seconds_sum"] > 0
    assert errors["-32602"] == found["errors"]["-32602"] >= 1
    assert errors["-32603"] == 0, "Prometheus would miss the first failure, as it needs a value before it"
    assert families["claudebench_store_up"][0].value == 1


async def test_metrics_show_the_backlog(tmp_path: Path) -> None:
    """`/metrics` has the tasks and instances by state, the queues, and the memory of the store."""
    async with serve(tmp_path / "data") as server, server.client() as client:
        await client.call("system.register", instanceId="w", roles=["docs"], deadAfterMs=600_000)
        await client.call("task.create", text="a", requires=["gpu"])

        async def measured() -> dict[str, list[Any]] | None:
            families = prometheus((await client.get("/metrics")).body)
            return families if families["claudebench_queue_tasks"] else None

        families = await eventually(measured)

    tasks = {each.labels["status"]: each.value for each in families["claudebench_tasks"]}
    assert tasks == {"pending": 1, "in_progress": 0, "completed": 0, "failed": 0, "cancelled": 0}
    assert {each.labels["state"]: each.value for each in families["claudebench_instances"]} == {"live": 1, "offline": 0}
    assert families["claudebench_store_memory_bytes"][0].value > 0
    (queue,) = families["claudebench_queue_tasks"]
    assert (queue.labels, queue.value) == ({"roles": "gpu"}, 1)
    assert families["claudebench_workspace_waiting_seconds"][0].value > 0
    services = {each.labels["service"]: each.value for each in families["claudebench_service_up"]}
    assert services == dict.fromkeys(services, 1)
    assert {"redis", "record", "views"} <= services.keys()


async def test_metrics_list_every_script(client: RawClient) -> None:
    """The metrics list each Lua script with its hash, summary, calls and the script that it replaces."""
    await client.call("task.create", text="a")
    scripts = {each["script"]: each for each in (await client.call("system.metrics"))["scripts"]}

    assert set(scripts) == {script.title for script in SCRIPTS}
    assert all(re.fullmatch("[0-9a-f]{40}", each["sha"]) and each["summary"] for each in scripts.values())
    assert scripts["tasks.create"]["calls"] >= 1
    assert 0 < scripts["tasks.create"]["p50Ms"] <= scripts["tasks.create"]["p99Ms"]
    assert scripts["tasks.assign"]["replaces"] == "ASSIGN_TASK_WITH_LOAD_BALANCING"


async def test_discover_lists_every_command_with_valid_schemas(client: RawClient) -> None:
    """Each command is listed with a summary, labels, transports and valid JSON schemas."""
    found = (await client.call("command.list"))["commands"]

    assert [each["name"] for each in found] == sorted(command.name for command in COMMANDS)
    for each in found:
        Draft202012Validator.check_schema(each["input"])
        Draft202012Validator.check_schema(each["output"])
        assert each["summary"].endswith("."), each["name"]
        assert each["pattern"] in {"centralized", "distributed", "hybrid"}
        assert each["consistency"] in {"linearizable", "ordered", "derived", "agreed"}
        assert "jsonrpc" in each["transports"]


@pytest.mark.parametrize(
    ("params", "is_valid"),
    [
        ({"text": "a"}, True),
        ({"text": "a", "priority": 0, "requires": ["x"], "metadata": {"a": []}}, True),
        ({}, False),
        ({"text": ""}, False),
        ({"text": "x" * 501}, False),
        ({"text": "a", "priority": 101}, False),
        ({"text": "a", "priority": "5"}, False),
        ({"text": "a", "colour": 1}, False),
    ],
)
async def test_discovered_schema_matches_the_validation(
    client: RawClient, params: dict[str, Any], *, is_valid: bool
) -> None:
    """The published schema of task.create accepts exactly what the server accepts."""
    (schema,) = [
        each["input"] for each in (await client.call("command.list"))["commands"] if each["name"] == "task.create"
    ]

    reply = await client.rpc({"jsonrpc": "2.0", "id": 1, "method": "task.create", "params": params})

    assert (Draft202012Validator(schema).is_valid(params), "result" in reply) == (is_valid, is_valid)


async def test_commands_have_their_patterns(client: RawClient) -> None:
    """task.claim is distributed, hook.todo_write is hybrid, and the other task commands are centralised."""
    labels = {each["name"]: each["pattern"] for each in (await client.call("command.list"))["commands"]}

    assert labels["task.claim"] == "distributed"
    assert labels["hook.todo_write"] == "hybrid"
    tasks = {name: label for name, label in labels.items() if name.startswith("task.") and name != "task.claim"}
    assert set(tasks.values()) == {"centralized"}


CHANGES: list[tuple[str, dict[str, Any], str]] = [
    ("system.register", {"instanceId": "w", "roles": []}, "instance.registered"),
    ("task.create", {"text": "a"}, "task.created"),
    ("task.create", {"text": "b"}, "task.created"),
    ("task.comment", {"id": "t-1", "text": "c"}, "task.commented"),
    ("task.assign", {"taskId": "t-1", "instanceId": "w"}, "task.assigned"),
    ("task.unassign", {"id": "t-1"}, "task.released"),
    ("task.claim", {"instanceId": "w"}, "task.claimed"),
    ("task.release", {"id": "t-1", "instanceId": "w", "epoch": 3}, "task.released"),
    ("task.claim", {"instanceId": "w"}, "task.claimed"),
    ("task.report", {"id": "t-1", "instanceId": "w", "epoch": 5, "output": "o"}, "task.output"),
    ("change.update", {"taskId": "t-1", "epoch": 5, "series": "s", "state": "queued"}, "change.queued"),
    ("change.begin_rebuild", {"series": "s"}, "change.queued"),  # this and the next append no event
    ("change.confirm", {"series": "s", "term": 1, "revisions": []}, "change.queued"),
    (
        "change.record",
        {"series": "s", "term": 1, "outcomes": [{"id": "a" * 12, "state": "landed", "revision": 1}]},
        "change.landed",
    ),
    (
        "change.finish_merge",
        {"series": "s", "clone": "c", "problem": "It conflicts", "revisions": [{"id": "a" * 12, "revision": 1}]},
        "change.merge_failed",
    ),
    ("change.finish_drop", {"series": "s", "term": 1, "id": "a" * 12}, "change.merge_failed"),  # nothing is dropped
    ("change.finish_reword", {"id": "a" * 12, "message": "m"}, "change.merge_failed"),  # nothing is requested
    ("change.end_run", {"summary": {}}, "change.run_ended"),
    ("task.complete", {"id": "t-1", "instanceId": "w"}, "task.completed"),
    ("task.claim", {"instanceId": "w"}, "task.claimed"),
    ("task.fail", {"id": "t-2", "instanceId": "w", "error": "no"}, "task.failed"),
    ("task.retry", {"id": "t-2"}, "task.reopened"),
    ("task.update", {"id": "t-2", "updates": {"priority": 1}}, "task.updated"),
    ("task.update", {"id": "t-2", "updates": {"status": "failed"}}, "task.failed"),
    ("task.delete", {"id": "t-2"}, "task.deleted"),
    ("task.create", {"text": "c"}, "task.created"),
    ("task.cancel", {"id": "t-3"}, "task.cancelled"),
    ("task.create", {"text": "d"}, "task.created"),
    ("task.claim", {"instanceId": "w"}, "task.claimed"),
    ("task.split", {"id": "t-4", "instanceId": "w", "parts": [{"text": "e"}, {"text": "f"}]}, "task.released"),
    ("task.claim", {"instanceId": "w"}, "task.claimed"),
    ("task.ask", {"id": "t-5", "instanceId": "w", "question": "q"}, "task.asked"),
    ("task.import", {"markdown": "- d"}, "task.created"),
    ("system.quorum.vote", {"decision": "d", "value": "yes", "instanceId": "w"}, "vote.decided"),
    ("state.sync", {"key": "k", "data": 1, "expectedVersion": 0}, "state.changed"),
    ("state.delete", {"key": "k", "expectedVersion": 1}, "state.deleted"),
    ("schedule.create", {"name": "s", "every": "1h", "task": {"text": "d"}}, "schedule.created"),
    ("schedule.trigger", {"name": "s"}, "schedule.triggered"),
    ("schedule.pause", {"name": "s"}, "schedule.paused"),
    ("schedule.resume", {"name": "s"}, "schedule.resumed"),
    ("schedule.delete", {"name": "s"}, "schedule.deleted"),
    ("lock.acquire", {"name": "l", "instanceId": "w"}, "lock.acquired"),
    ("lock.release", {"name": "l", "instanceId": "w"}, "lock.released"),
    ("hook.post_tool", {"tool": "Bash", "result": {}}, "hook.tool_used"),
    ("hook.user_prompt", {"prompt": "p", "context": {}}, "hook.prompted"),
    ("hook.todo_write", {"todos": []}, "hook.todos_written"),
    ("hook.todo_change", {"todos": [{"id": "1", "status": "completed"}]}, "hook.todos_changed"),
    ("hook.event", {"event": "PreCompact"}, "hook.received"),
    ("event.emit", {"type": "x.build.done"}, "x.build.done"),
    ("system.batch.process", {"batchId": "a", "items": [1]}, "batch.completed"),
    ("system.batch.process", {"batchId": "b", "items": [1], "total": 2}, "batch.created"),
    ("batch.cancel", {"batchId": "b"}, "batch.cancelled"),
    ("instance.set_pause", {"instanceId": "w", "reason": "no quota"}, "instance.paused"),
    ("instance.unregister", {"instanceId": "w"}, "instance.unregistered"),
]


async def test_change_returns_the_position_of_its_event(client: RawClient) -> None:
    """The reply and the header of each change contain the id of its event."""
    for method, params, type_ in CHANGES:
        body = {"jsonrpc": "2.0", "id": 1, "method": method, "params": params}
        answer = await client.post(client.path, json.dumps(body).encode())
        newest = (await client.call("system.get_state"))["recentEvents"][0]
        assert "result" in answer.json, answer.json
        assert newest["type"] == type_, (method, newest)
        assert answer.json["metadata"]["position"] == answer.headers["claudebench-position"] == newest["id"]


async def test_every_changing_command_is_tested(client: RawClient) -> None:
    """The list above has every changing command of an agent, except those that need a session or write no event."""
    declared = {command.name for command in COMMANDS if command.changes and not command.needs_person}
    of_sessions = {name for name in declared if name.startswith("session.")}
    of_sessions |= {
        "hook.session_end",
        "hook.subagent_end",
        "hook.stop",
        "hook.idle",
        "hook.take_instructions",
        "agent.track_instructions",
        "hook.file_changed",
        "hook.permission_request",
        "lease.take",
        "lease.hand_over",
        "lease.report_turn",
    }
    of_sessions |= {"approval.request", "approval.wait", "approval.close", "usage.report"}

    of_runs = {"agent.begin_run", "agent.set_report"}
    assert declared - {method for method, _, _ in CHANGES} == {"task.renew"} | of_runs | of_sessions


async def test_queries_and_empty_claims_have_no_position(client: RawClient) -> None:
    """A call that changes nothing returns no position."""
    await client.call("system.register", instanceId="w", roles=[])
    for method, params in (
        ("task.claim", {"instanceId": "w"}),
        ("task.list", {}),
        ("task.count", {}),
        ("system.health", {}),
        ("system.heartbeat", {"instanceId": "w"}),
    ):
        body = {"jsonrpc": "2.0", "id": 1, "method": method, "params": params}
        answer = await client.post(client.path, json.dumps(body).encode())
        assert "metadata" not in answer.json, method
        assert "claudebench-position" not in answer.headers, method


async def test_unresponsive_store_is_reported(tmp_path: Path) -> None:
    """While the store does not respond, health is 503, the outcome of a change is unknown, and no number is old."""
    async with serve(tmp_path / "data") as running, running.client() as client, running.client() as other:
        await client.call("task.create", text="kept")
        running.pause_store()
        health, change, state, circuits = await asyncio.gather(
            client.get("/health"),
            refusal(running, "task.create", text="late"),
            refusal(running, "system.get_state"),
            other.call("circuit.list"),
        )
        metrics = (await client.get("/metrics")).body.decode()
        running.resume_store()

        assert "claudebench_store_up 0\n" in metrics
        assert "claudebench_tasks{" not in metrics, "the last known numbers would keep an alert alive"
        assert (health.status, health.json["status"], health.json["services"]["redis"]) == (503, "unhealthy", False)
        assert [(each["circuit"], each["state"]) for each in circuits["circuits"]] == [("store", "open")]
        assert {change.code, state.code} <= {-32001, -32004}
        assert change.outcome == "unknown"
        assert change.data.get("retryAfterMs", 1) != 0
        await eventually(other.is_healthy)
        assert (await other.call("task.get", id="t-1"))["text"] == "kept"


async def refusal(server: Server, method: str, **params: Any) -> ClaudeBenchError:
    """Call a command that must fail and return its error."""
    async with server.client() as client:
        with pytest.raises(ClaudeBenchError) as caught:
            await client.call(method, **params)
    return caught.value


async def test_unknown_paths_return_404(client: RawClient) -> None:
    """An unknown path returns 404 with a problem document, for GET and POST."""
    for answer in (await client.get("/helth"), await client.post("/nothing", b"{}")):
        assert (answer.status, answer.headers["content-type"]) == (404, "application/problem+json")
        assert answer.json["outcome"] == "not_done"
