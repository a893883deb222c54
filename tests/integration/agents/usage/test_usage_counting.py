"""Each request of an agent to its model counts once, for its session, subagent, task and day."""

from __future__ import annotations

import json
import os
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING, Any
from unittest.mock import Mock
from uuid import uuid4

import pytest
import pytest_asyncio

from claudebench.agents.domains.usage.counter import UsageCounter
from claudebench.agents.protocol.adapter import HookCall
from claudebench.core.rpc.context import Caller
from claudebench.core.rpc.envelope import Metadata
from claudebench.errors import Unavailable
from claudebench.testing import Server, eventually, serve

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from claudebench.testing import RawClient


class CountedAgent:
    """A session of Claude Code, whose requests have 10 tokens of input, 200 of cache reads and 30 of cache writes."""

    def __init__(self, client: RawClient, workspace: str, folder: Path) -> None:
        self.client = client
        self.workspace = workspace
        self.id = str(uuid4())
        self.transcript = folder / f"{self.id}.jsonl"

    def line(self, name: str, output: Any = 5, days_ago: int = 0, **fields: str) -> str:
        """Return the line for one block of a reply."""
        usage = {"input_tokens": 10, "cache_read_input_tokens": 200, "cache_creation_input_tokens": 30}
        message = {"id": f"{self.workspace}-{name}", "model": "m", "usage": {**usage, "output_tokens": output}}
        timestamp = (datetime.now(UTC) - timedelta(days=days_ago)).isoformat()
        return json.dumps({"type": "assistant", "timestamp": timestamp, "message": message, **fields}) + "\n"

    def write(self, *texts: str, path: Path | None = None) -> None:
        """Append to a transcript."""
        (path or self.transcript).parent.mkdir(parents=True, exist_ok=True)
        with (path or self.transcript).open("a") as file:
            file.writelines(texts)

    async def hook(self, name: str = "PreToolUse", **fields: Any) -> Any:
        """Send a hook event, and return the reply."""
        event = {"hook_event_name": name, "session_id": self.id, "transcript_path": str(self.transcript)}
        call = {"tool_name": "Read", "tool_input": {"file_path": "/srv/a.py"}}
        body = json.dumps(event | call | fields).encode()
        return (await self.client.post(f"/w/{self.workspace}/hooks/claude-code", body)).json

    async def find_session(self) -> str:
        """Return the name of the session. Its first hook does not wait for a slow store."""
        await self.hook()
        return str((await self.client.call("session.list"))["sessions"][0]["instanceId"])

    async def rows(self, *by: str, total: int | None = None, **params: Any) -> list[Any]:
        """Return the rows when there are some, or when they add up to `total` tokens."""

        async def listed() -> Any:
            found = await self.client.call("usage.list", by=by, **{"days": 2} | params)
            return total in (None, found["total"]["total"]) and found["rows"]

        return list(await eventually(listed))


@pytest_asyncio.fixture(loop_scope="session", scope="module")
async def counting_server(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Server]:
    """The server of this file."""
    async with serve(tmp_path_factory.mktemp("usage") / "data", env={"CLAUDEBENCH_PRICES": "m=1/1"}) as running:
        yield running


@pytest.fixture
async def agent(counting_server: Server, tmp_path: Path) -> AsyncIterator[CountedAgent]:
    """A session in a workspace of its own."""
    workspace = uuid4().hex
    async with counting_server.client(workspace=workspace) as client:
        yield CountedAgent(client, workspace, tmp_path)


async def test_a_request_counts_once(agent: CountedAgent, tmp_path: Path) -> None:
    """Repeated lines and a fork add only what has grown. Half a line waits, and a request of last month is ignored."""
    late = agent.line("b")
    agent.write(agent.line("old", days_ago=30), agent.line("a", 1), agent.line("a", 2), late[:50])
    await agent.hook()
    await agent.rows(total=242)
    agent.write(late[50:], agent.line("a", 5))
    await agent.hook()
    await agent.rows(total=490)
    fork = CountedAgent(agent.client, agent.workspace, tmp_path)
    fork.write(agent.transcript.read_text(), fork.line("c"))
    await fork.hook()

    rows = await agent.rows("session", total=735)

    counts = [[row[name] for name in ("requests", "input", "cacheRead", "cacheWrite", "output")] for row in rows]
    assert sorted(counts) == [[1, 10, 200, 30, 5], [2, 20, 400, 60, 10]]


async def test_a_subagent_and_the_last_request_count_for_the_task(agent: CountedAgent) -> None:
    """Subagents count for the task of their session, also without a hook, and so does a line after the last hook."""
    agent.write(agent.line("before"))
    await agent.hook()
    session = (await agent.rows("session", total=245))[0]["group"]["session"]
    await agent.client.call("task.create", text="count")
    await agent.client.call("task.claim", instanceId=session)
    agent.write(agent.line("sub", agentId="a1"), path=agent.transcript.with_suffix("") / "subagents/agent-a1.jsonl")
    await agent.hook(agent_id="a1")
    await agent.rows(total=490)
    agent.write(agent.line("lost", agentId="a1"), path=agent.transcript.with_suffix("") / "subagents/agent-a2.jsonl")
    await agent.hook("Stop")
    agent.write(agent.line("last", 6))

    rows = await agent.rows("task", "subagent", total=736, tasks=["t-1"])

    assert [(*row["group"].values(), row["total"]) for row in rows] == [("t-1", "", 246), ("t-1", f"{session}.1", 490)]


async def test_an_event_can_carry_requests(agent: CountedAgent) -> None:
    """The dollars and limits of an event are kept. Invalid counts deny no call."""
    now_ms = int(datetime.now(UTC).timestamp() * 1000)
    request = {"id": agent.id, "atMs": now_ms, "model": "m", "output": 7, "microdollars": 1234}
    limit = {"minutes": 300, "percent": 62.0, "resetsAtMs": now_ms + 3_600_000}
    absurd = limit | {"minutes": 60, "resetsAtMs": now_ms * 1000}  # a date that the dashboard cannot show

    assert await agent.hook(claudebench_usage={"requests": [request | {"output": -1}]}) == {}
    assert await agent.hook("Usage", claudebench_usage={"requests": [request], "limits": [limit, absurd]}) == {}

    assert [row["microdollars"] for row in await agent.rows(total=7)] == [1234]
    assert (await agent.client.call("usage.list"))["limits"] == [limit | {"agent": "claude-code", "member": ""}]


@pytest.mark.parametrize("reason", ["not a regular file", "unknown form", "not found"])
async def test_usage_that_cannot_be_read_is_unknown(agent: CountedAgent, reason: str) -> None:
    """A pipe, a count that is no number and a missing transcript are listed with their reason."""
    if reason == "not a regular file":
        os.mkfifo(agent.transcript)
    elif reason == "unknown form":
        agent.write('{"usage": [\n', agent.line("a", "many"))

    await agent.hook()
    await agent.hook("Stop")

    (row,) = await agent.rows()
    assert row["requests"] == 0
    assert reason in row["unknown"][0]


async def test_a_budget_stops_while_counting_is_slow(counting_server: Server, agent: CountedAgent) -> None:
    """What is stored already stops an agent whose transcript takes too long to read."""
    await agent.client.call("task.create", text="count")
    await agent.client.call("task.claim", instanceId=await eventually(agent.find_session))
    agent.write(agent.line("a", 5_000))
    await agent.hook()
    await agent.rows(total=5_240)
    async with counting_server.client(token=counting_server.operator_token) as person:
        await person.call("budget.set", task="1k")
        os.truncate(agent.transcript, 2**40)  # a sparse file
        try:
            assert (await eventually(agent.hook))["continue"] is False
        finally:
            agent.transcript.unlink()
            await person.call("budget.set", task="none")


async def test_counts_that_the_store_did_not_take_are_sent_again(agent: CountedAgent) -> None:
    """A report that has failed is repeated, although its lines are not read again."""
    sent: list[bytes] = []

    async def dispatch(_name: str, params: bytes, _caller: Caller) -> None:
        sent.append(params)
        if len(sent) == 1:
            raise Unavailable("the store is away")

    counter = UsageCounter(lambda: Mock(dispatch=dispatch), uncounted=Mock())
    call = HookCall("hook.pre_tool", {"agent": "claude-code"})
    agent.write(agent.line("a"))
    counter.note({"transcript_path": str(agent.transcript)}, call, Caller(metadata=Metadata(session_id=agent.id)))
    await counter.wait(agent.id)

    await eventually(lambda: len(sent) == 2)
    assert sent[0] == sent[1]


@pytest.mark.parametrize("tool", ["mcp__claudebench__next_task", "Bash"])
async def test_quick_calls_before_a_claim_are_not_charged_to_the_task(agent: CountedAgent, tool: str) -> None:
    """Requests whose counting was put off belong to no task, even if the agent claims one at once."""
    await agent.client.call("task.create", text="count")
    agent.write(agent.line("first"))
    await agent.hook()
    session = (await agent.rows("session", total=245))[0]["group"]["session"]
    agent.write(agent.line("put off"))
    await agent.hook()
    await agent.hook(tool_name=tool, tool_input={"command": "claudebench task claim"})
    await agent.client.call("task.claim", instanceId=session)

    assert [row["group"]["task"] for row in await agent.rows("task", total=490)] == [""]
