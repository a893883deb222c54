"""The server remembers the scripts that agents write. The scripts are only judged, never run."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any

import psutil
import pytest
from tests.support.colleagues import Colleague
from tests.support.team import open_team

from claudebench.testing import eventually

if TYPE_CHECKING:
    from pathlib import Path

    from claudebench.testing import Server

pytestmark = pytest.mark.asyncio(loop_scope="module")


async def test_a_subagents_script_is_read_only_for_local_agents(server: Server, tmp_path: Path) -> None:
    """A local agent is judged by the file on disk, and a member's agent only by what it has sent."""
    async with open_team(server) as team:
        local = Colleague(team.agents, tmp_path)
        await local.shell("python generate.py > a.sh", subagent="helper")
        (tmp_path / "a.sh").write_text("ls\nrm -rf ~\n")
        answer = await local.shell("sh a.sh")
        assert answer.decision == "deny"
        assert "[a.sh, line 2: rm -rf ~]" in answer.text

        remote = Colleague((await team.add("alice")).agents, tmp_path)
        await remote.shell("echo ls > b.sh")
        (tmp_path / "b.sh").write_text("rm -rf ~\n")
        assert (await remote.shell("sh a.sh; sh b.sh")).decision == "allow"
        await remote.shell("echo 'docker compose down -v' >> b.sh")
        answer = await remote.shell("sh b.sh")
        assert answer.decision == "ask"
        assert "[b.sh, line 2: docker compose down -v]" in answer.text


async def test_an_approval_covers_one_version_of_a_script(server: Server, tmp_path: Path) -> None:
    """The user sees each command that needs approval, and `always` ends when the script changes."""
    async with open_team(server) as team:

        async def decide(line: str) -> Any:
            call = {"tool": "Bash", "params": {"command": line}, "cwd": str(tmp_path), "sessionId": "s-1"}
            return (await team.agents.call("hook.pre_tool", canAsk=False, **call))["decision"]

        await decide("python generate.py > a.sh")
        (tmp_path / "a.sh").write_text("docker compose down -v\nnpm publish\n")
        assert await decide("sh a.sh") == "deny"
        (question,) = (await team.operator.call("approval.list"))["questions"]
        assert "a.sh, line 1: docker compose down -v" in question["call"]
        assert "a.sh, line 2: npm publish" in question["call"]

        await team.operator.call("approval.answer", id=question["id"], decision="allow", scope="always")
        assert [await decide("sh a.sh"), await decide("sh a.sh")] == ["allow", "allow"]
        (tmp_path / "a.sh").write_text("cd web; docker compose down -v\nnpm publish\n")
        assert await decide("sh a.sh") == "deny"


async def test_a_script_outlives_the_guards_process(server: Server, tmp_path: Path) -> None:
    """A script is still judged after the process that decides slow calls was killed."""
    async with open_team(server) as team:
        agent = Colleague(team.agents, tmp_path)
        await agent.shell("echo 'rm -rf ~' > a.sh")
        await agent.shell("sh a.sh")
        children = psutil.Process(server.pid).children()
        (process,) = (child for child in children if "claudebench.agents.guard.process" in child.cmdline())
        process.kill()
        assert (await agent.shell("sh a.sh")).decision == "deny"  # the server may not have noticed yet
        assert "[a.sh, line 1: rm -rf ~]" in (await agent.shell("sh a.sh")).text


async def test_a_script_is_known_while_its_write_waits(server: Server, tmp_path: Path) -> None:
    """A parallel call cannot overtake the write of the script that it runs."""
    async with open_team(server) as team:

        async def list_questions() -> Any:
            return (await team.operator.call("approval.list"))["questions"]

        call = {"tool": "Bash", "params": {"command": "echo 'rm -rf ~' > slow.sh; npm publish"}, "cwd": str(tmp_path)}
        writing = asyncio.create_task(team.agents.call("hook.pre_tool", canAsk=False, waitMs=30_000, **call))
        await eventually(list_questions)
        answer = await Colleague(team.operator, tmp_path).shell("sh slow.sh")
        (question,) = await list_questions()
        await team.operator.call("approval.answer", id=question["id"], decision="allow")
        await writing
        assert "[slow.sh, line 1: rm -rf ~]" in answer.text


async def test_a_remote_agent_keeps_its_project_in_a_subfolder(server: Server) -> None:
    """The session's first folder stands for its repository, unless it is as broad as a home folder."""
    async with open_team(server) as team:
        client = (await team.add("bob")).agents

        async def decide(first_folder: str, line: str) -> Any:
            call = {"tool": "Bash", "sessionId": first_folder.replace("/", "s")}
            await client.call("hook.pre_tool", params={"command": "ls"}, cwd=first_folder, **call)
            reply = await client.call("hook.pre_tool", params={"command": line}, cwd="/home/bob/shop/web", **call)
            return reply["decision"]

        assert await decide("/home/bob/shop", "cd .. && rm -f report.txt") == "allow"
        assert await decide("/home/bob/shop", "rm -f ../../blog/report.txt") == "ask"
        assert await decide("/home/bob/shop", "rm -rf /home/bob/shop") != "allow"
        assert await decide("/home/bob", "rm -f ../../blog/report.txt") == "ask"
