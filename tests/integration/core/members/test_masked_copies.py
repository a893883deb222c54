"""Secrets are masked in every copy for reading, and those who work on a task receive the real values."""

from __future__ import annotations

import json
import sys
from typing import TYPE_CHECKING, Any

import pytest
from tests.integration.command_line import run_command
from tests.integration.stream_clients import open_sse, open_websocket
from tests.integration.webhook_receiver import receiver

from claudebench.testing import eventually, serve

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.team import Team

    from claudebench.testing import RawClient, Server

SHARED_TOKEN = "canary-shared-0123456789"
GITHUB_TOKEN = "ghp_" + "canary" + "7Xk2Lm9Pw4Rt8Vb3Nc6Hd1Jf5Gs0Ay"
TEXT = (
    f"marker {GITHUB_TOKEN} {SHARED_TOKEN} cba_ada_{'ca' * 24} whsec_ab+/canary0123456789 DB_PASSWORD=canary1 "
    "postgres://app:canary2@db/shop; mysql -pcanary3; Zq7Xk2Lm9Pw4Rt8Vb3Nc6Hd1"
)
DATA = {"note": TEXT, "password": "canary4", "credentials": {"user": ["canary5"]}}
TRACES_OF_SECRETS = ("canary", "cacaca", "Zq7Xk2", "Jf5Gs0")
HOLDER = {"id": "t-1", "instanceId": "w1"}
SOURCES: list[tuple[str, dict[str, Any]]] = [
    ("system.register", {"instanceId": "w1", "roles": ["python"], "metadata": DATA}),
    ("task.create", {"text": TEXT, "description": TEXT, "metadata": DATA, "arguments": DATA}),
    ("task.update", {"id": "t-1", "updates": {"metadata": {"more": DATA}}}),
    ("task.comment", {"id": "t-1", "text": TEXT}),
    ("task.claim", {"instanceId": "w1"}),
    ("task.report", {**HOLDER, "message": TEXT, "output": f"{TEXT}\n{GITHUB_TOKEN[:4]}"}),
    ("task.report", {**HOLDER, "output": f"{GITHUB_TOKEN[4:]}\n"}),
    ("task.complete", {**HOLDER, "result": DATA}),
    ("task.create", {"text": "fails"}),
    ("task.claim", {"instanceId": "w1"}),
    ("task.fail", {**HOLDER, "id": "t-2", "error": f"Traceback\n{TEXT}"}),
    ("task.create", {"text": "asks"}),
    ("task.claim", {"instanceId": "w1"}),
    ("task.ask", {**HOLDER, "id": "t-3", "question": TEXT}),
    ("schedule.create", {"name": "daily", "every": "24h", "task": {"text": TEXT, "metadata": DATA}}),
    ("system.batch.process", {"batchId": "b", "method": "task.create", "items": [{"text": TEXT}, {TEXT: 1}]}),
    ("state.sync", {"key": "settings", "data": DATA, "expectedVersion": 0}),
    ("agent.halt", {"reason": TEXT}),
    ("event.emit", {"type": "x.last", "subject": "all", "payload": {**DATA, "outcome": TEXT}}),
]
QUERIES: list[tuple[str, dict[str, Any]]] = [
    *((name, {}) for name in ("event.list", "event.search", "event.activity", "task.list", "system.get_state")),
    *((name, {}) for name in ("problem.list", "schedule.list", "instance.list", "agent.list_halts", "trace.list")),
    *((name, {"id": id_}) for name in ("task.history", "task.output", "task.why") for id_ in ("t-1", "t-2", "t-3")),
    ("event.search", {"archived": True}),
    ("task.list", {"archived": True}),
    ("schedule.get", {"name": "daily"}),
    ("batch.get", {"batchId": "b"}),
    ("audit.tail", {"limit": 100}),
]
PAGES = (
    *("", "tasks", "tasks/default/t-1", "tasks/default/t-2", "tasks/default/t-3", "review", "agents", "events"),
    *("schedules", "rules", "webhooks"),
)


async def _read_until_last(next_event: Any) -> list[dict[str, Any]]:
    events = [await next_event()]
    while events[-1]["type"] != "x.last":
        events.append(await next_event())
    return events


async def _write_and_follow(server: Server, operator: RawClient) -> dict[str, str]:
    """Put the secrets into every source, and return what the streams and a webhook have received."""
    bearer = f"Bearer {server.operator_token}"
    async with (
        receiver() as hook,
        open_sse(server, authorization=bearer) as sse,
        open_websocket(server, additional_headers={"authorization": bearer}) as socket,
    ):
        await socket.request(type="subscribe", patterns=["*"])
        await operator.call("webhook.add", url=hook.url, events=["x.*", "task.completed", "task.output"])
        await operator.call("event.emit", type="x.own", subject="all", payload={"said": server.operator_token})
        for name, params in SOURCES:
            await operator.call(name, **params)
        await eventually(lambda: len(hook.requests) >= 5)

        async def next_of_socket() -> dict[str, Any]:
            return (await socket.events(1))[0]

        return {
            "SSE": str(await _read_until_last(sse.next_event)),
            "WebSocket": str(await _read_until_last(next_of_socket)),
            "webhook": str([each.body for each in hook.requests]),
        }


async def test_no_copy_has_a_secret(tmp_path: Path) -> None:
    """Secrets of each kind in each source reach no stream, webhook, query, audit row, trace, page or log."""
    options = ("--webhook-allowed-hosts", "127.0.0.1")
    env = {"CLAUDEBENCH_TOKEN": SHARED_TOKEN}
    async with (
        serve(tmp_path / "data", *options, env=env) as server,
        server.client(token=server.operator_token) as operator,
    ):
        copies = await _write_and_follow(server, operator)

        async def is_audited() -> bool:
            return "x.last" in str(await operator.call("audit.tail", limit=100))

        await eventually(is_audited)
        (created, *_) = (await operator.call("event.list", subject="t-1"))["events"]
        for name, params in [*QUERIES, ("trace.get", {"id": created["traceparent"][3:35]})]:
            copies[f"{name} {params}"] = json.dumps(await operator.call(name, **params))
        for page in PAGES:
            response = await operator.get(f"/{page}", {"accept": "text/html"})
            assert response.status == 200, page
            copies[f"page /{page}"] = response.body.decode()
        copies["log"], secrets = server.log_path.read_text(), (*TRACES_OF_SECRETS, server.operator_token)

    assert {name: found for name, text in copies.items() if (found := [s for s in secrets if s in text])} == {}
    for name in ("SSE", "WebSocket", "webhook", "event.list {}", "task.list {}", "page /tasks/default/t-1"):
        assert "marker ***" in copies[name], name


async def test_real_values_are_for_those_who_work(team: Team) -> None:
    """The creator and the holder of a task get its secrets, and programs those of shared state. A viewer gets none."""
    viewer = (await team.add("vic", "viewer")).person
    await team.agents.call("system.register", instanceId="w1", roles=["python"])
    await team.agents.call("state.sync", key="settings", data=DATA, expectedVersion=0)
    id_ = (await team.agents.call("task.create", text="log in", arguments=DATA))["id"]

    assert "canary4" in str(await team.agents.call("task.claim", instanceId="w1"))
    await team.agents.call("task.complete", id=id_, instanceId="w1", result=DATA)
    for name, params in (("task.get", {"id": id_}), ("task.wait", {"id": id_}), ("state.get", {"key": "settings"})):
        real = await team.agents.call(name, **params)
        shown = await viewer.call(name, **params)
        assert real.get("result", real.get("data")) == DATA
        assert shown.get("result", shown.get("data"))["password"] == "***"


async def test_a_task_of_another_member_is_masked(team: Team) -> None:
    """Its member and the operator read its secrets. Other members and the owner's agents do not."""
    ada = await team.add("ada")
    bob = await team.add("bob")
    id_ = (await ada.agents.call("task.create", text="log in", arguments=DATA))["id"]

    readers = (ada.agents, ada.person, team.operator, bob.agents, bob.person, team.agents)
    passwords = [(await each.call("task.get", id=id_))["arguments"]["password"] for each in readers]

    assert passwords == ["canary4"] * 3 + ["***"] * 3


@pytest.mark.parametrize("archived", [False, True])
async def test_a_search_does_not_reveal_a_secret(team: Team, *, archived: bool) -> None:
    """A right guess has the same reply as a wrong one, and the other words of the text are found."""
    viewer = (await team.add("vic", "viewer")).person
    await team.agents.call("task.create", text="deploy with password=hunter2")

    async def search(text: str) -> tuple[Any, ...]:
        events = await viewer.call("event.search", text=[text], limit=1, archived=archived)
        lists = [await viewer.call("task.list", archived=archived, **{name: text}) for name in ("text", "textPrefix")]
        return events, *lists

    async def is_found() -> bool:
        events, *lists = await search("deploy")
        return bool(events["events"]) and all(each["totalCount"] == 1 for each in lists)

    await eventually(is_found)
    for right, wrong in (("=hun", "=hut"), ("deploy with password=h", "deploy with password=x")):
        (events, *lists), (other_events, *other_lists) = await search(right), await search(wrong)
        assert lists == other_lists
        assert (events["events"], events["hasMore"]) == (other_events["events"], other_events["hasMore"]) == ([], False)


async def test_a_worker_prints_no_secret(team: Team, tmp_path: Path) -> None:
    """The screen of a worker masks the text of a task and the output of its program."""
    await team.agents.call("task.create", text=f"use {GITHUB_TOKEN}")
    program = (sys.executable, "-c", f"print('said', {GITHUB_TOKEN!r})")
    variables = {"CLAUDEBENCH_URL": team.server.url, "CLAUDEBENCH_WORKSPACE": team.workspace}

    result = await run_command(tmp_path, "worker", "--until-empty", "--", *program, environment=variables)

    assert ("use ***" in result.out, "said ***" in result.out) == (True, True), result
    assert "canary" not in result.out + result.err
