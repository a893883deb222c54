"""The usage of the real agents, beside the requests that their model has answered."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING, Any

import pytest
from tests.clients.agents import AGENTS, crash_server, shell

from claudebench.agents.setup.scripted_model import CACHED, INPUT, OUTPUT, _Handler
from claudebench.testing import eventually

if TYPE_CHECKING:
    from tests.clients.agents import User

    from claudebench.testing import Server

pytestmark = pytest.mark.clients


async def list_usage(user: User, server: Server, requests: int, by: str = "subagent") -> Any:
    """Return the usage in groups, once at least so many requests are counted."""

    async def read() -> Any:
        async with server.client(workspace=user.workspace) as client:
            usage = await client.call("usage.list", by=[by], days=2)
        return usage if usage["total"]["requests"] >= requests else None

    return await eventually(read)


@pytest.mark.parametrize("agent", [name for name in AGENTS if name != "claude-code"])
@pytest.mark.both_releases
async def test_each_request_counts_once(agent: str, user: User, server: Server) -> None:
    """The totals are those of the model, after a subagent, a killed server and a resume. Titles are not counted."""

    async def crash() -> None:
        await list_usage(user, server, 4)  # Codex does not wait for its subagent
        await crash_server(server)

    echo = shell(agent, "echo works")
    first = await user.run(agent, echo, AGENTS[agent].subagent, crash, echo, subagent_calls=[echo])
    second = await user.run(agent, echo, again=True)

    requests = sum("tools" in request for request in first.requests + second.requests)
    usage = await list_usage(user, server, requests)
    total = [usage["total"][name] for name in ("requests", "input", "cacheRead", "cacheWrite", "output", "unknown")]
    assert total == [requests, requests * INPUT, requests * CACHED, 0, requests * OUTPUT, []]
    of_subagents = [row["requests"] for row in usage["rows"] if row["group"]["subagent"]]
    assert of_subagents == ([] if agent == "gemini" else [2])  # no event of Gemini names a subagent


@pytest.mark.parametrize("agent", AGENTS)
@pytest.mark.both_releases
async def test_counted_requests_use_up_a_budget(agent: str, user: User, server: Server) -> None:
    """A session's tool call does not run once its own requests have reached the budget."""

    async def set_budget() -> None:
        await list_usage(user, server, 1)
        await user.claudebench("budget", "set", "--day", str(INPUT + CACHED + OUTPUT))

    await user.run(agent, shell(agent, "touch before"), set_budget, shell(agent, "touch after"))

    assert {path.name for path in user.repository.iterdir()} == {".git", "before"}


@pytest.mark.parametrize("agent", ["codex", "opencode", "opencode2"])
async def test_a_fork_counts_only_its_own_requests(
    agent: str, user: User, server: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The requests that a fork has copied from its origin are not counted again."""
    echo = shell(agent, "echo works")
    first = await user.run(agent, echo)
    fork = "--continue --fork"
    if agent == "codex":
        (transcript,) = user.home.glob(".codex/sessions/**/*.jsonl")
        fork = f"fork {transcript.stem[-36:]}"
    monkeypatch.setitem(AGENTS, agent, AGENTS[agent]._replace(again=fork))
    second = await user.run(agent, echo, again=True)

    requests = sum("tools" in request for request in first.requests + second.requests)
    usage = await list_usage(user, server, requests, by="session")
    assert [usage["total"][name] for name in ("requests", "output", "unknown")] == [requests, requests * OUTPUT, []]
    assert len(usage["rows"]) == 2


async def test_codex_reports_its_limit(user: User, server: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    """The share and the reset time that the provider sends to Codex are listed."""
    resets_at_s = int(time.time()) + 3600
    end_headers = _Handler.end_headers

    def add_limit(handler: _Handler) -> None:
        for name, value in {"used-percent": 62.5, "window-minutes": 300, "reset-at": resets_at_s}.items():
            handler.send_header(f"x-codex-primary-{name}", str(value))
        end_headers(handler)

    monkeypatch.setattr(_Handler, "end_headers", add_limit)
    await user.run("codex", shell("codex", "echo works"))

    (limit,) = (await list_usage(user, server, 2))["limits"]
    assert (limit["minutes"], limit["percent"], limit["resetsAtMs"]) == (300, 62.5, resets_at_s * 1000)
