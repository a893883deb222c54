"""The program of a worker gets a token for its own task only."""

from __future__ import annotations

import asyncio
import sys
from typing import TYPE_CHECKING

import pytest

from claudebench.errors import Stale, Unauthorized
from claudebench.testing.server import isolated_environment

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.team import Team, TeamMember

    from claudebench.testing.client import RawClient


async def _claim(team: Team, member: TeamMember) -> RawClient:
    """Create t-1 and t-2, and return a client with the token of the first."""
    await member.agents.call("system.register", id="w", roles=[])
    for text in "ab":
        await member.agents.call("task.create", text=text)
    task, _ = (await member.agents.call("task.claim", instanceId="w", maxTasks=2))["tasks"]
    return team.client((await member.agents.call("task.create_token", id="t-1", epoch=task["epoch"]))["token"])


async def test_the_token_reaches_nothing_but_its_task(team: Team) -> None:
    """Other tasks, other commands, other workspaces, streams, pages and sign-ins are refused."""
    program = await _claim(team, await team.add("ada"))

    for client, method, params in (
        (program, "task.get", {"id": "t-2"}),
        (program, "task.report", {"taskId": "t-2", "progress": 0.5}),
        (program, "task.complete", {"id": "t-1"}),
        (program, "task.list", {}),
        (program, "task.create", {"text": "c"}),
        (program, "task.create_token", {"id": "t-2", "epoch": 1}),
        (team.client(program.token, "bank"), "task.get", {"id": "t-1"}),
        (team.client(program.token[:-1] + "x"), "task.get", {"id": "t-1"}),
    ):
        with pytest.raises(Unauthorized):
            await client.call(method, **params)
    for path in ("/events", "/metrics", "/tasks/t-2", "/"):
        assert (await program.get(path)).status == 401
    assert (await program.post("/session", b"{}")).status == 401
    await program.call("task.report", id="t-1", progress=0.5)
    assert (await program.call("task.get", id="t-1"))["progress"]["share"] == 0.5


async def test_the_token_ends_with_its_attempt_and_its_member(team: Team) -> None:
    """It cannot take part in the next attempt, even if it names the epoch of that."""
    ada = await team.add("ada")
    program = await _claim(team, ada)
    await ada.agents.call("task.release", id="t-1", instanceId="w")
    epoch = (await ada.agents.call("task.claim", instanceId="w"))["task"]["epoch"]

    with pytest.raises(Stale):
        await program.call("task.report", id="t-1", progress=0.5, epoch=epoch)
    with pytest.raises(Unauthorized, match="has ended"):
        await program.call("task.get", id="t-1")
    await team.operator.call("member.remove", name=ada.name)
    with pytest.raises(Unauthorized, match="not valid"):
        await program.call("task.report", id="t-1", progress=0.5)


async def test_a_worker_keeps_its_own_token(team: Team, tmp_path: Path) -> None:
    """The environment of the program has another token, with which the command line can comment on the task."""
    ada = await team.add("ada")
    command = (sys.executable, "-m", "claudebench")
    await ada.agents.call("task.create", text="a")
    (tmp_path / "token").write_text(ada.agents.token)
    env = isolated_environment(tmp_path) | {"HOME": str(tmp_path), "CLAUDEBENCH_URL": team.server.url}
    env |= {"CLAUDEBENCH_TOKEN": ada.agents.token, "CLAUDEBENCH_TOKEN_FILE": str(tmp_path / "token")}
    script = f'env > seen; {" ".join(command)} task comment "$CLAUDEBENCH_TASK" hello'

    worker = await asyncio.create_subprocess_exec(
        *command,
        "worker",
        "--workspace",
        team.workspace,
        "--until-empty",
        "--",
        "sh",
        "-c",
        script,
        env=env,
        cwd=tmp_path,
    )

    assert await worker.wait() == 0
    seen = (tmp_path / "seen").read_text()
    assert ada.agents.token not in seen
    assert "CLAUDEBENCH_TOKEN_FILE" not in seen
    (comment,) = (await ada.person.call("task.get", id="t-1"))["comments"]
    assert (comment["text"], comment["by"]) == ("hello", f"{ada.name}/worker")
