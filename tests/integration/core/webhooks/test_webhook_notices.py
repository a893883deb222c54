"""Webhooks with a format: notices for ntfy and Slack about the questions of all workspaces."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import pytest
import pytest_asyncio
from tests.integration.command_line import run_command
from tests.integration.webhook_receiver import receiver
from tests.support.team import open_team

from claudebench.core.store.address import StoreAddress
from claudebench.core.store.connection import Connection
from claudebench.core.store.keys import KEYS, prefix
from claudebench.errors import InvalidParams, NotFound
from claudebench.testing import RawClient, Server, eventually, serve

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

pytestmark = pytest.mark.asyncio(loop_scope="module")
LINK = "https://bench.example"


@pytest_asyncio.fixture(loop_scope="module", scope="module")
async def server(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Server]:
    """A server with a public URL, which may send webhooks to this machine."""
    options = "--webhook-allowed-hosts", "127.0.0.1", "--advertise", LINK
    async with serve(tmp_path_factory.mktemp("notices") / "data", *options) as running:
        yield running


async def ask(client: RawClient, command: str) -> str:
    """Ask about a command, and return the id of the question."""
    return str(
        (await client.call("approval.request", tool="Bash", params={"command": command}, reason="private"))["id"]
    )


async def make_due(server: Server, workspace: str, questions: list[str], task: int) -> None:
    """Move the open ones of these questions and that of a task into the past, all at once."""
    store = Connection(StoreAddress(socket=str(server.data_dir / "store.sock")))
    await store.open()
    task_key = prefix(workspace) + KEYS["task"].tail.format(n=task)
    result = json.dumps(json.loads(await store.command("HGET", task_key, "result")) | {"at": 1000})
    script = """redis.call('HSET', KEYS[1], 'result', ARGV[1])
        for at = 2, #ARGV do redis.call('ZADD', KEYS[2], 'XX', 1000 + at, ARGV[at]) end"""
    await store.command("EVAL", script, 2, task_key, prefix(workspace) + KEYS["questions"].tail, result, *questions)
    await store.close()


async def test_one_notice_names_the_waiting_questions(server: Server) -> None:
    """A webhook gets one notice about the open questions of its user in another workspace, without their texts."""
    async with open_team(server) as team, receiver() as ntfy, receiver() as slack:
        alice = await team.add("alice")
        operator = team.client(server.operator_token, "elsewhere")
        await team.agents.call("system.register", id="w1", roles=[])
        await team.agents.call("task.create", text="private")
        claimed = (await team.agents.call("task.claim", instanceId="w1"))["task"]
        await team.agents.call("task.ask", id="t-1", instanceId="w1", epoch=claimed["epoch"], question="private")
        answered = await ask(alice.agents, "private 1")
        hers = await ask(alice.agents, "private 2")
        others = [await ask(team.agents, f"private {number}") for number in range(5)]
        await alice.person.call("approval.answer", id=answered, decision="deny")
        await make_due(server, team.workspace, [answered, hers, *others], 1)

        await operator.call("webhook.add", url=ntfy.url, format="ntfy")
        await operator.call("webhook.add", url=slack.url, format="slack", member=alice.name)
        await eventually(lambda: ntfy.requests and slack.requests)

        waits = f"in {team.workspace} waits for your answer"
        lines = [f"w1 {waits} (t-1).", *(f"A program {waits} ({id_})." for id_ in (hers, *others[:3])), "And 2 more."]
        (request,) = ntfy.requests
        assert request.body.decode().splitlines() == lines
        assert (request.headers["click"], request.headers["content-type"]) == (LINK, "text/plain; charset=utf-8")
        assert [each.json["text"] for each in slack.requests] == [f"{lines[1]}\n<{LINK}|Open ClaudeBench>"]
        assert team.workspace not in str(await operator.call("event.list", types=["webhook.*"]))
        for id_ in ("wh-1", "wh-2"):
            await operator.call("webhook.remove", id=id_)


async def test_a_sample_notice(server: Server, tmp_path: Path) -> None:
    """`webhook test` sends a notice in the format of the webhook, and `event webhook list` shows that format."""
    async with receiver() as ntfy:
        where = "--url", server.url, "--workspace", "sample"
        await run_command(
            tmp_path, "event", "webhook", "add", ntfy.url, "--format", "ntfy", "--member", "owner", *where
        )
        results = [
            await run_command(tmp_path, "event", "webhook", *each, *where)
            for each in (["test", "wh-1"], ["list"], ["remove", "wh-1"])
        ]

    assert [each.code for each in results] == [0, 0, 0]
    assert "ntfy notifications for owner" in results[1].out
    assert any(each.body.startswith(b"This is a test.") and each.headers["click"] == LINK for each in ntfy.requests)


async def test_a_webhook_that_would_send_nothing_is_refused(server: Server) -> None:
    """A format excludes event types, and a member needs a format and must exist."""
    async with server.client(token=server.operator_token) as operator:
        for params in ({}, {"format": "ntfy", "events": ["*"]}, {"member": "owner", "events": ["*"]}):
            with pytest.raises(InvalidParams, match="pass either"):
                await operator.call("webhook.add", url="http://127.0.0.1:9999/", **params)
        with pytest.raises(NotFound, match="no member alcie"):
            await operator.call("webhook.add", url="http://127.0.0.1:9999/", format="slack", member="alcie")


async def test_the_end_of_a_run_is_sent_to_its_user(server: Server) -> None:
    """A member's webhook gets the notice about that member's run, with the command to type."""
    async with open_team(server) as team, receiver() as ntfy:
        bob = await team.add("bob")
        await team.agents.call("change.end_run", summary={"waiting": 1})
        await bob.agents.call("change.end_run", summary={"waiting": 7})
        store = Connection(StoreAddress(socket=str(server.data_dir / "store.sock")))
        await store.open()
        make_older = """for _, name in ipairs(redis.call('HKEYS', KEYS[1])) do
            local notice = cmsgpack.unpack(redis.call('HGET', KEYS[1], name))
            notice.at_ms = notice.at_ms - 60000
            redis.call('HSET', KEYS[1], name, cmsgpack.pack(notice)) end"""
        await store.command("EVAL", make_older, 1, prefix(team.workspace) + KEYS["runnotices"].tail)

        await team.client(server.operator_token, "runs").call(
            "webhook.add", url=ntfy.url, format="ntfy", member=bob.name
        )
        await eventually(lambda: ntfy.requests)
        await store.command("DEL", prefix(team.workspace) + KEYS["runnotices"].tail)
        await store.close()

    text = f"The run in {team.workspace} has ended: 7 changes wait for review; type: claudebench review --web"
    assert [request.body.decode() for request in ntfy.requests] == [text]
