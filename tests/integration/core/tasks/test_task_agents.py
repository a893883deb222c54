"""A task that names an agent goes only to a worker that can run it."""

from __future__ import annotations

from typing import TYPE_CHECKING
from uuid import uuid4

import pytest
from tests.integration.core.tasks.test_schedulers import switch

from claudebench.core.patterns.label import Pattern
from claudebench.errors import Conflict, InvalidParams

if TYPE_CHECKING:
    from claudebench.testing import RawClient, Server


async def register(client: RawClient, name: str, *agents: str) -> None:
    await client.call("system.register", instanceId=name, roles=["gpu"], agents=agents)


async def claim(client: RawClient, name: str) -> str:
    return str((await client.call("task.claim", instanceId=name, waitMs=20_000))["taskId"])


async def test_real_model_names_are_accepted_and_hostile_ones_refused(asking: RawClient) -> None:
    """A model cannot look like an option, contain shell syntax, or forge a part of its queue's name."""
    for model in ("opus[1m]", "ollama/qwen3:8b", "claude-opus-4@20250514", "arn:aws:bedrock:eu:1:profile/a.b"):
        task = await asking.call("task.create", text=model, agent=f"claude-code:{model}")
        assert task["agent"] == f"claude:{model}"
    for model in ("", "--bare", "a --bare", "$(id)", "a;b", "a\n", "a,~bob", 'a"', "a'", "{text}", "a" * 201):
        with pytest.raises(InvalidParams, match="not a model's name"):
            await asking.call("task.create", text="hostile", agent=f"claude:{model}")
    with pytest.raises(InvalidParams, match="claude, codex, gemini, opencode, copilot"):
        await asking.call("task.update", id="t-1", updates={"agent": "haiku"})


@pytest.mark.parametrize("scheduler", [Pattern.DISTRIBUTED, Pattern.CENTRALIZED, Pattern.HYBRID])
async def test_each_scheduler_routes_by_agent(scheduler: Pattern, shared: Server) -> None:
    """Tasks pass those whose agent is missing or paused, which run after the pause or with another choice."""
    workspace = uuid4().hex
    async with shared.client(workspace=workspace) as client:
        await register(client, "one", "claude")
        if scheduler is not Pattern.DISTRIBUTED:
            await switch(shared, workspace, scheduler)
        await client.call("instance.set_pause", instanceId="one", reason="limit", claims=True, agents=["claude:opus"])
        for agent in ("codex", "gemini", "claude:opus", "claude:haiku@1", ""):
            await client.call("task.create", text=f"for {agent}", agent=agent, requires=["gpu"])

        assert [await claim(client, "one"), await claim(client, "one")] == ["t-4", "t-5"]
        assert (await client.call("task.why", id="t-3"))["reason"] == "agent_paused"
        await client.call("instance.set_pause", instanceId="one")
        assert await claim(client, "one") == "t-3"
        await client.call("task.update", id="t-2", updates={"agent": ""})
        assert await claim(client, "one") == "t-2"
        await register(client, "two", "codex")
        assert await claim(client, "two") == "t-1"


async def test_why_names_the_command_for_a_missing_agent(asking: RawClient) -> None:
    """`task.why` and the backlog name the agent that no worker has."""
    await register(asking, "one", "claude")
    await asking.call("task.create", text="Fix it", agent="codex:gpt-5.4")

    why = await asking.call("task.why", id="t-1")
    (unserved,) = (await asking.call("task.backlog"))["unserved"]

    assert (why["reason"], why["nextStep"]) == ("agent", "claudebench work --agent codex")
    assert (unserved["agent"], unserved["requires"]) == ("codex:gpt-5.4", [])


async def test_a_retry_changes_the_agent_and_parts_inherit_it(asking: RawClient) -> None:
    """A running task keeps its agent. The choice of a retry reaches the SQL record and the task's parts."""
    await register(asking, "one", "claude")
    await asking.call("task.create", text="Fix it", agent="claude:haiku")
    await claim(asking, "one")
    with pytest.raises(Conflict, match="cancel it"):
        await asking.call("task.update", id="t-1", updates={"agent": "codex"})
    await asking.call("task.fail", id="t-1", instanceId="one")

    await asking.call("task.retry", id="t-1", agent="claude:opus")
    await claim(asking, "one")
    await asking.call("task.split", id="t-1", instanceId="one", parts=[{"text": "a"}, {"text": "b"}])

    page = await asking.call("task.list", archived=True, after=asking.position)
    assert [task["agent"] for task in page["tasks"]] == ["claude:opus"] * 3


async def test_a_backlog_item_names_its_agent(asking: RawClient) -> None:
    """`(agent: ...)` is not part of the text, so editing it adds no task. Code that looks similar is left alone."""
    await asking.call("task.import", markdown="- Add tax (agent: claude:opus[1m])\n- Add `run(agent: str)`")
    await asking.call("task.import", markdown="- Add tax (agent: codex)")
    with pytest.raises(InvalidParams, match=r"line 2: .*did you mean codex"):
        await asking.call("task.import", markdown="- One\n- Two (agent: codx)")

    tasks = (await asking.call("task.list", order="asc"))["tasks"]
    assert {task["text"]: task.get("agent") for task in tasks} == {
        "Add tax": "claude:opus[1m]",
        "Add `run(agent: str)`": None,
    }
