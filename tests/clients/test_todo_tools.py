"""The todo tools of the real agents create tasks, with the setting `todo_tasks`."""

from __future__ import annotations

import asyncio
import json
from typing import TYPE_CHECKING

import psutil
import pytest
from tests.clients.agents import AGENTS, shell, tool

from claudebench.testing import eventually, serve

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from tests.clients.agents import User
    from tests.clients.scripted_apis import Call

    from claudebench.testing import Server

pytestmark = pytest.mark.clients
STEPS = ["model", "migration", "page", "tests", "docs"]
LOAD_CLAUDE_TOOLS = ("ToolSearch", {"query": "select:TaskCreate,TaskUpdate"})


@pytest.fixture
async def server(tmp_path: Path) -> AsyncIterator[Server]:
    async with serve(tmp_path / "data", env={"CLAUDEBENCH_TODO_TASKS": "on"}) as running:
        yield running


@pytest.fixture(autouse=True)
def _enable_todo_tools(user: User) -> None:
    """Switch on the tools that Claude Code, Codex and OpenCode 2 do not offer by default."""
    user.variables["CLAUDE_CODE_ENABLE_TODO_TOOLS"] = "1"
    with (user.home / ".codex/config.toml").open("a") as codex_settings:
        codex_settings.write("\n[tools.update_plan]\nenabled = true\n")
    user.variables["OPENCODE_CONFIG_CONTENT"] = json.dumps({"experimental": {"todo": True}})


def write_plan(agent: str, *, completed: int) -> list[Call]:
    """Return the calls with which an agent writes `STEPS` as todos, and then completes the first ones."""
    if agent == "claude-code":
        creations = [("TaskCreate", {"subject": step, "description": f"Write the {step}"}) for step in STEPS]
        updates = [("TaskUpdate", {"taskId": str(number + 1), "status": "completed"}) for number in range(completed)]
        return [LOAD_CLAUDE_TOOLS, *creations, *updates]
    if agent == "copilot":
        rows = ", ".join(f"('{step}', '{step}')" for step in STEPS)
        queries = (
            f"INSERT INTO todos (id, title) VALUES {rows}",
            f"UPDATE todos SET status = 'done' WHERE rowid <= {completed}",
        )
        return [("sql", {"description": "plan", "query": query}) for query in queries]
    return [write_list(agent, completed=0), write_list(agent, completed=completed)]


def write_list(agent: str, *, completed: int) -> Call:
    statuses = {step: "completed" if number < completed else "pending" for number, step in enumerate(STEPS)}
    if agent == "codex":
        return "update_plan", {"plan": [{"step": step, "status": status} for step, status in statuses.items()]}
    if agent == "gemini":
        return "write_todos", {"todos": [{"description": step, "status": status} for step, status in statuses.items()]}
    todos = [{"content": step, "status": status, "priority": "high"} for step, status in statuses.items()]
    return "todowrite", {"todos": todos}


async def read_tasks(user: User, server: Server) -> list[tuple[str, str, str]]:
    """Return the text, status and holder of each task."""
    async with server.client(workspace=user.workspace) as client:
        tasks = (await client.call("task.list", order="asc"))["tasks"]
    return [(task["text"], task["status"], task.get("assignedTo", "")) for task in tasks]


@pytest.mark.both_releases
@pytest.mark.parametrize("agent", AGENTS)
async def test_a_normal_end_cancels_the_open_todos(agent: str, user: User, server: Server) -> None:
    """Each todo is a task that follows it, and the open ones are cancelled when the agent exits."""

    async def has_ended() -> bool:
        return all(status != "pending" for _, status, _ in await read_tasks(user, server))

    await user.run(agent, *write_plan(agent, completed=2))
    await eventually(has_ended)

    statuses = {text: status for text, status, _ in await read_tasks(user, server)}
    assert statuses == dict(zip(STEPS, ["completed"] * 2 + ["cancelled"] * 3, strict=True))


@pytest.mark.parametrize("agent", AGENTS)
async def test_another_agent_does_the_open_todos_of_a_killed_one(agent: str, user: User, server: Server) -> None:
    """An agent writes five todos, finishes two and is killed. Claude Code then does the other three, each once."""
    has_planned = asyncio.Event()

    async def think() -> None:
        has_planned.set()
        await asyncio.Event().wait()

    async def are_free() -> bool:
        return [holder for _, _, holder in await read_tasks(user, server)].count("") == 3

    async with user.start(agent, *write_plan(agent, completed=2), think) as first:
        await has_planned.wait()
        # The session of OpenCode 2 runs in a child, which would end it in an orderly way.
        children = psutil.Process(first.process.pid).children(recursive=True) if agent == "opencode2" else []
        for process in (*children, first.process):
            process.kill()
    await eventually(are_free)
    take = tool("claude-code", "next_task")
    finish = tool("claude-code", "finish_task", outcome="completed", summary="done")
    second = await user.run("claude-code", *[take, finish] * 3, take)

    replies = second.results[::2]
    assert [f"- {step} (your task)" in reply for step, reply in zip(STEPS[2:], replies, strict=False)] == [True] * 3
    assert "- migration (completed)" in replies[0]
    assert "The list is empty" in replies[3]
    assert [status for _, status, _ in await read_tasks(user, server)] == ["completed"] * 5


async def test_a_subagent_completes_a_todo_of_its_session(user: User, server: Server) -> None:
    """Claude Code shares the list with its subagents, so their changes reach the session's tasks."""
    steps = (*write_plan("claude-code", completed=0), AGENTS["claude-code"].subagent)
    completion = ("TaskUpdate", {"taskId": "1", "status": "completed"})
    await user.run("claude-code", *steps, subagent_calls=[LOAD_CLAUDE_TOOLS, completion])

    assert (await read_tasks(user, server))[0] == ("model", "completed", "claude-1")


@pytest.mark.parametrize("agent", ["claude-code", "gemini"])
async def test_the_todos_of_an_unattended_agent_stay_private(agent: str, user: User, server: Server) -> None:
    """The agent of a worker plans with todos, and its own task remains the only one."""
    await user.claudebench("task", "create", "Fix the login")
    await user.work(agent, *write_plan(agent, completed=2), shell(agent, "true"))

    async with server.client(workspace=user.workspace) as client:
        assert (await client.call("event.list", types=["hook.todos_written", "hook.todos_changed"]))["events"]
    assert [text for text, _, _ in await read_tasks(user, server)] == ["Fix the login"]
