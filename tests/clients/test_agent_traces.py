"""One trace leads from a task over the calls of a real agent to a webhook."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

import pytest
from tests.clients.agents import DANGEROUS, shell
from tests.integration.webhook_receiver import receiver
from tests.support.collector import Collector
from tests.support.git import create_repository

from claudebench.base.machine.workspace import find_workspace
from claudebench.testing import eventually, serve

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterator
    from pathlib import Path

    from tests.clients.agents import User

    from claudebench.testing import Server

pytestmark = pytest.mark.clients


@pytest.fixture
def collector() -> Iterator[Collector]:
    """An OpenTelemetry collector for the server and for Claude Code."""
    with Collector() as running:
        yield running


@pytest.fixture
async def server(tmp_path: Path, collector: Collector) -> AsyncIterator[Server]:
    """A server that exports its traces and can send webhooks to this machine."""
    options = ("--webhook-allowed-hosts", "127.0.0.1")
    async with serve(tmp_path / "data", *options, env={"OTEL_EXPORTER_OTLP_ENDPOINT": collector.url}) as running:
        yield running


async def test_a_trace_leads_from_a_task_to_the_webhook_of_a_denied_call(
    user: User, server: Server, collector: Collector
) -> None:
    """`claudebench server trace` and the collector show the same tree. The collector also has Claude Code's spans."""
    workspace = find_workspace(create_repository(user.repository))
    async with receiver() as to, server.client(workspace=workspace, token=server.operator_token) as client:
        await client.call("webhook.add", url=to.url, events=["hook.decided"])
        await client.call("task.create", text="Clean up")
        telemetry = {
            "CLAUDE_CODE_ENABLE_TELEMETRY": "1",
            "CLAUDE_CODE_ENHANCED_TELEMETRY_BETA": "1",
            "OTEL_TRACES_EXPORTER": "otlp",
            "OTEL_EXPORTER_OTLP_PROTOCOL": "http/protobuf",
            "OTEL_EXPORTER_OTLP_ENDPOINT": collector.url,
        }
        await user.work("claude-code", shell("claude-code", DANGEROUS), **telemetry)
        host = f"127.0.0.1:{to.port}"
        await eventually(lambda: collector.find(host) and collector.find("task.complete"))
    tree = await user.claudebench("server", "trace", "t-1")

    steps = ["task.create", "POST /hooks/claude-code", "hook.pre_tool", "webhook.wh-1", host]
    assert [span.name for span in collector.path(host) if span.name in steps] == steps
    assert re.search(".*".join(map(re.escape, steps)), tree, re.DOTALL)
    call = collector.find("claude_code.tool")[0]  # the second is its report
    decision = collector.find("hook.pre_tool")[0]
    assert call.service == "claude-code"
    assert call.trace_id == decision.trace_id
    assert call.attributes["gen_ai.tool.call.id"] == decision.attributes["gen_ai.tool.call.id"]


@pytest.mark.parametrize("agent", ["codex", "opencode", "opencode2"])
async def test_the_hooks_of_other_agents_continue_the_trace_of_a_task(agent: str, user: User, server: Server) -> None:
    """So `claudebench server trace t-1` shows what the agent did for the task."""
    workspace = find_workspace(create_repository(user.repository))
    async with server.client(workspace=workspace) as client:
        await client.call("task.create", text="Clean up")
        await user.work(agent, shell(agent, DANGEROUS))

        task = await client.call("task.get", id="t-1")
        decided, _report = (await client.call("event.list", types=["hook.decided"]))["events"]
    assert decided["traceparent"].split("-")[1] == task["traceparent"].split("-")[1]
