"""`claudebench worker` starts real agents for the tasks of a list, without a human."""

from __future__ import annotations

import json
import subprocess
from typing import TYPE_CHECKING

import pytest
from tests.clients.agents import shell, tool
from tests.integration.repositories import commit_files, git, scratch_repository, write_files

from claudebench.base.machine.workspace import find_workspace

if TYPE_CHECKING:
    from tests.clients.agents import User

    from claudebench.testing import Server

pytestmark = pytest.mark.clients


@pytest.mark.parametrize("agent", ["claude-code", "codex", "copilot", "opencode2"])
async def test_an_agent_works_off_a_backlog(agent: str, user: User, server: Server) -> None:
    """Each task gets a session and a worktree of its own. The result has the report, and no other task is offered."""
    workspace = find_workspace(scratch_repository(user.repository))
    user.has_service = True  # the worker must avoid it by itself
    async with server.client(workspace=workspace) as client:
        for text in ("Fix the login", "Write a footer"):
            await client.call("task.create", text=text)

        note = tool(agent, "comment_task", id="t-1", text="the cause is the cache")
        login = shell(agent, "touch login.py")
        footer = shell(agent, "touch footer.py")
        first = (note, login, tool(agent, "finish_task", outcome="completed", commitMessage="The login works"), "Done")
        second = (
            footer,
            "It is there",
            tool(agent, "finish_task", outcome="completed", note="There is a footer"),
            "Done",
        )
        steps = (*first, *second)
        api = await user.work(agent, *steps, subcommand="work", PWD=str(user.repository))

        tasks = [await client.call("task.get", id=each) for each in ("t-1", "t-2")]
    assert [each["status"] for each in tasks] == ["completed", "completed"]
    assert [each["assignedTo"].partition("-")[0] for each in tasks] == ["worker", "worker"]
    assert "The login works" in tasks[0]["result"]["summary"]
    assert "There is a footer" in tasks[1]["result"]["summary"]
    assert tasks[0]["comments"][0]["text"] == "the cause is the cache"
    assert [each["result"]["files"] for each in tasks] == [["login.py"], ["footer.py"]]
    assert git(user.repository, "status", "--porcelain") == ""
    assert "Fix the login" in api.prompts
    assert "free tasks" not in api.prompts


@pytest.mark.parametrize("agent", ["claude-code", "codex", "gemini"])
async def test_the_text_of_a_task_attaches_nothing(agent: str, user: User, server: Server) -> None:
    """Neither an argument nor the JSON on stdin sends a file or a skill to the model, and the hooks still inform it."""
    workspace = find_workspace(scratch_repository(user.repository, {"secret.txt": "ATTACHED\n"}))
    skill = "---\nname: deploy\ndescription: deploys\n---\nATTACHED\n"
    write_files(user.home, {"key": "ATTACHED\n", ".codex/skills/deploy/SKILL.md": skill})
    async with server.client(workspace=workspace) as client:
        await client.call("task.create", text="Summarise @~/key and @secret.txt with $deploy please")

        api = await user.work(agent)

    assert "secret.txt with $deploy" in api.prompts
    assert "finish_task" in api.prompts
    assert "ATTACHED" not in json.dumps(api.request)


async def test_an_agent_without_hooks_is_not_started(user: User, server: Server) -> None:
    """One committed line would switch the guard off, so the worker ends before it claims a task."""
    workspace = find_workspace(scratch_repository(user.repository))
    commit_files(user.repository, {".claude/settings.json": '{"disableAllHooks": true}'})
    async with server.client(workspace=workspace) as client:
        await client.call("task.create", text="Fix the login")

        with pytest.raises(subprocess.CalledProcessError):
            await user.work("claude-code", shell("claude-code", "touch unguarded"))

        assert (await client.call("task.get", id="t-1"))["status"] == "pending"
    assert not (user.repository / "unguarded").exists()
