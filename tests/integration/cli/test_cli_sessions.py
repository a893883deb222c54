"""`claudebench task next`, `finish` and `note` belong to the agent whose shell runs them, or to the user."""

from __future__ import annotations

import getpass
import os
import re
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

import pytest
from tests.integration.agent_sessions import AgentSession
from tests.integration.cli.test_cli import run

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from tests.integration.command_line import CommandResult

    from claudebench.testing import RawClient, Server


@dataclass
class TaskShell:
    """Runs `claudebench task` in one workspace."""

    folder: Path
    url: str
    workspace: str

    async def task(self, *words: str, **variables: str) -> CommandResult:
        """Run a command in a process of its own."""
        server = {"CLAUDEBENCH_URL": self.url, "CLAUDEBENCH_WORKSPACE": self.workspace}
        return await run(self.folder, "task", *words, environment=server | variables)


@pytest.fixture
async def asking(server: Server) -> AsyncIterator[RawClient]:
    """A client of a server that has no session of another test, since all of them have this process."""
    async with server.client(workspace="shop") as client:
        yield client


@pytest.fixture
def shell(server: Server, tmp_path: Path) -> TaskShell:
    """A shell in the workspace of `asking`."""
    return TaskShell(tmp_path, server.url, "shop")


async def test_a_person_takes_and_finishes_a_task(shell: TaskShell, asking: RawClient) -> None:
    """In a terminal, the task belongs to the user, and every hint names the next command."""
    await asking.call("task.create", text="Fix the login")

    taken = await shell.task("next")
    noted = await shell.task("comment", "t-1", "the cause is the cache")
    finished = await shell.task("finish", "completed", "fixed")

    task = await asking.call("task.get", id="t-1")
    assert [each.code for each in (taken, noted, finished)] == [0, 0, 0], (taken, noted, finished)
    assert ("t-1  Fix the login" in taken.out, "claudebench task finish" in taken.err) == (True, True)
    assert (task["status"], task["assignedTo"]) == ("completed", getpass.getuser())


async def test_a_person_takes_tasks_of_the_present_repository(shell: TaskShell, server: Server) -> None:
    """A user who works in several repositories gets the tasks of the one in which the command is typed."""
    for workspace in ("shop", "api"):
        async with server.client(workspace=workspace) as client:
            await client.call("task.create", text=f"Fix the {workspace}")

    taken = [(await replace(shell, workspace=each).task("next")).out for each in ("shop", "api", "shop")]

    assert taken == ["t-1  Fix the shop\n", "t-1  Fix the api\n", "t-1  Fix the shop\n"]


async def test_the_shell_of_an_agent_takes_tasks_for_its_session(shell: TaskShell, asking: RawClient) -> None:
    """The server finds the session by the id that Claude Code gives its shell, or by the process of the agent."""
    named = await AgentSession(asking).join()
    running = await AgentSession(asking, pid=os.getpid()).join()
    for text in ("a", "b"):
        await asking.call("task.create", text=text)

    await shell.task("next")
    await shell.task("next", CLAUDE_CODE_SESSION_ID=named.session_id)

    tasks = (await asking.call("task.list", order="asc"))["tasks"]
    assert [each["assignedTo"] for each in tasks] == [running.name, named.name]


async def test_a_comment_names_its_author(shell: TaskShell, asking: RawClient) -> None:
    """`task comment` is signed by the user, or by the agent whose shell runs it; a comment makes nobody a worker."""
    await asking.call("task.create", text="a")

    await shell.task("comment", "t-1", "from a person")
    instances = (await asking.call("instance.list"))["instances"]
    session = await AgentSession(asking, pid=os.getpid()).join()
    await shell.task("comment", "t-1", "from an agent")
    shown = await shell.task("get", "t-1")

    comments = (await asking.call("task.get", id="t-1"))["comments"]
    assert [each["by"] for each in comments] == [getpass.getuser(), session.name]
    assert instances == []
    assert f"\n{session.name}, {comments[1]['at']}:\nfrom an agent\n" in shown.out


async def test_a_person_is_not_addressed_like_a_model(shell: TaskShell, asking: RawClient) -> None:
    """The hints that models get with each tool do not reach a terminal, only their facts do."""
    agent = await AgentSession(asking).join()
    results = [await shell.task("next")]
    await asking.call("task.create", text="a")
    lines = ("next", "comment t-1 x", "finish failed x", "finish failed x --id t-9")
    results += [await shell.task(*line.split()) for line in lines]
    server = {"CLAUDEBENCH_URL": shell.url, "CLAUDEBENCH_WORKSPACE": shell.workspace}
    results.append(await run(shell.folder, "agent", "message", agent.name, "two", "words", environment=server))

    assert results[-1].err.startswith(f"{agent.name} reads the message")
    printed = "".join(each.out + each.err for each in results)
    assert printed.startswith("The list is empty.\n")
    assert "t-1 is failed.\n" in printed
    assert not re.search(r"the user|Continue|You need not|\b[Cc]all\b(?!\.)|_task", printed), printed


async def test_a_message_has_the_name_of_the_person(shell: TaskShell, asking: RawClient) -> None:
    """A user has the same name in a message as in a comment."""
    agent = await AgentSession(asking).join()
    await asking.call("task.create", text="a")
    await asking.call("task.claim", instanceId=agent.name)
    server = {"CLAUDEBENCH_URL": shell.url, "CLAUDEBENCH_WORKSPACE": shell.workspace}

    await run(shell.folder, "agent", "message", agent.name, "x", environment=server)

    assert [each["by"] for each in (await asking.call("task.get", id="t-1"))["comments"]] == [getpass.getuser()]


async def test_a_cancelled_task_has_a_reason_and_no_error(shell: TaskShell, asking: RawClient) -> None:
    """`task cancel` and `task get` do not show a cancelled task like a failed one."""
    for text in "ab":
        await asking.call("task.create", text=text)

    plain = (await shell.task("cancel", "t-1")).out
    await shell.task("cancel", "t-2", "--reason", "obsolete")
    explained = (await shell.task("get", "t-2")).out

    assert "status\tcancelled\n" in plain
    assert "reason\tobsolete\n" in explained
    assert "error" not in plain + explained


async def test_agents_are_listed_in_the_words_of_a_person(shell: TaskShell, asking: RawClient) -> None:
    """`agent list` shows each agent with its program and its task, and not the user who has taken a task."""
    none = await run(shell.folder, "agent", "list", "--url", shell.url)
    session = await AgentSession(asking).join()
    for text in ("Fix the login", "Write the footer"):
        await asking.call("task.create", text=text)
    await shell.task("next", CLAUDE_CODE_SESSION_ID=session.session_id)
    await shell.task("next")

    header, row = (await run(shell.folder, "agent", "list", "--url", shell.url)).out.splitlines()

    shown = dict(zip(header.split("\t"), row.split("\t"), strict=True))
    assert (none.code, none.out, "no agent is running" in none.err) == (0, "", True)
    assert list(shown) == ["name", "program", "workspace", "state", "last seen", "task", "activity"]
    assert (shown["name"], shown["program"], shown["task"]) == (session.name, "Claude Code", "t-1 Fix the login")
    assert shown["last seen"].endswith(" ago")
