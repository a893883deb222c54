"""Real agents work from one task list, after `claudebench init`."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

import pytest
from tests.clients.agents import AGENTS, shell, tool
from tests.support.git import create_repository

from claudebench.base.machine.workspace import find_workspace
from claudebench.testing import eventually

if TYPE_CHECKING:
    from pathlib import Path

    from tests.clients.agents import User

    from claudebench.testing import Server

pytestmark = pytest.mark.clients
DONE = {"outcome": "completed", "summary": "checked"}


@pytest.mark.parametrize("agent", ["claude-code", "codex", "gemini", "copilot", "opencode2"])
async def test_an_agent_works_through_the_list(agent: str, user: User) -> None:
    """When it stops, the agent is offered the next task, until the list is empty; then the session ends."""
    done = tool(agent, "finish_task", **DONE)
    add = tool(agent, "add_tasks", tasks=[{"text": "Fix login"}, {"text": "New footer"}])
    first = tool(agent, "next_task", keepGoing=True)
    second = tool(agent, "next_task")

    api = await user.run(agent, add, first, done, "that is all", second, done)

    assert 't-2 is free: "New footer"' in api.prompts
    assert ["t-1" in api.results[1], "t-2" in api.results[3]] == [True, True]


async def test_all_agents_share_one_list(user: User, server: Server) -> None:
    """Sessions that run at the same time get different tasks."""
    await user.run("claude-code", tool("claude-code", "add_tasks", tasks=[{"text": f"Page {n}"} for n in AGENTS]))
    together = asyncio.Barrier(len(AGENTS))

    sessions = await asyncio.gather(
        *(
            user.run(agent, tool(agent, "next_task"), together.wait, tool(agent, "finish_task", **DONE))
            for agent in AGENTS
        )
    )

    tasks = [f"t-{n + 1}" for n in range(len(AGENTS))]
    assert sorted(next(task for task in tasks if task in session.results[0]) for session in sessions) == tasks


@pytest.mark.parametrize(
    ("first", "second"),
    [
        ("claude-code", "codex"),
        ("codex", "claude-code"),
        ("gemini", "opencode"),
        ("opencode", "gemini"),
        ("opencode2", "codex"),
        ("copilot", "codex"),
    ],
)
async def test_the_work_of_a_session_is_not_lost(first: str, second: str, user: User) -> None:
    """An agent reads what it did when it comes back, and another one gets the notes when it takes the task over."""
    await user.run(
        first,
        tool(first, "add_tasks", tasks=[{"text": "Fix login"}]),
        tool(first, "next_task"),
        tool(first, "comment_task", text="look at auth.py"),
    )
    returned = await user.run(first, again=True)
    other = await user.run(second, tool(second, "next_task"))

    assert 'You worked on the shared task t-1: "Fix login"' in returned.prompts
    assert "- look at auth.py" in returned.prompts
    assert "look at auth.py" in other.results[0]


@pytest.mark.parametrize("agent", AGENTS)
async def test_a_working_agent_reads_comments(agent: str, user: User, server: Server) -> None:
    """The model reads a comment on its task with the result of the next tool call."""

    async def comment() -> None:
        async with server.client(workspace=user.workspace) as client:
            await client.call("task.comment", id="t-1", text="keep the old API", instanceId="ada")

    take = (tool(agent, "add_tasks", tasks=[{"text": "Fix login"}]), tool(agent, "next_task"))
    api = await user.run(agent, *take, comment, shell(agent, "true"))

    assert "- ada, on t-1: keep the old API" in api.prompts + "".join(api.results)


@pytest.mark.parametrize("agent", AGENTS)
async def test_a_killed_agent_frees_its_task(agent: str, user: User, server: Server) -> None:
    """The task of an agent that was killed is free again, without waiting for a time limit."""
    has_task = asyncio.Event()

    async def work() -> None:
        has_task.set()
        await asyncio.Event().wait()

    async def is_free() -> bool:
        (task,) = (await client.call("task.list"))["tasks"]
        return "assignedTo" not in task

    steps = (tool(agent, "add_tasks", tasks=[{"text": "Fix login"}]), tool(agent, "next_task"), work)
    async with user.start(agent, *steps) as session, server.client(workspace=user.workspace) as client:
        await has_task.wait()
        assert not await is_free()
        session.process.kill()
        await eventually(is_free, timeout_s=5)


@pytest.mark.parametrize("agent", AGENTS)
async def test_an_agent_is_asked_for_the_check(agent: str, user: User, server: Server, tmp_path: Path) -> None:
    """A failed check does not count, also behind a pipe. The command in the refusal does, if it succeeds."""
    create_repository(user.repository)
    (user.repository / "Makefile").write_text("test:\n\t@grep -q good a.txt\n")
    user.projects_file = tmp_path / "config/claudebench/projects.toml"  # where the server reads it
    user.save_project('target = "main"', 'check = "make test"')
    named = f"cd {user.repository} && make test && echo check passed"
    take = tool(agent, "next_task")
    done = tool(agent, "finish_task", **DONE)
    add = tool(agent, "add_tasks", tasks=[{"text": text} for text in "abc"])
    failing = [shell(agent, line) for line in ("echo bad > a.txt", named, "make test", "make test | tail -1")]
    mended = (shell(agent, "echo good > a.txt"), shell(agent, named))
    plain = (shell(agent, "echo very good > a.txt"), shell(agent, "make test"))

    api = await user.run(agent, add, take, *failing, done, done, take, *mended, done, take, *plain, done, done)

    async with server.client(workspace=find_workspace(user.repository)) as client:
        results = [(await client.call("task.get", id=f"t-{n}"))["result"] for n in (1, 2, 3)]
    assert named in api.results[6]
    assert [each["check"] for each in results] == ["unchecked", "passed", "unchecked" if agent == "codex" else "passed"]
    assert results[0]["files"] == ["a.txt"]
