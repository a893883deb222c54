"""A name means one thing: short names of workspaces, and the names of agents and questions."""

from __future__ import annotations

import json
import subprocess
from typing import TYPE_CHECKING
from uuid import uuid4

import pytest
from tests.integration.agent_sessions import AgentSession
from tests.integration.command_line import CommandResult, run_command

from claudebench import AsyncClient
from claudebench.cli.caller import current_user_name
from claudebench.cli.output.errors import CONFLICT, NOT_FOUND
from claudebench.testing import serve
from claudebench.testing.store import Store

if TYPE_CHECKING:
    from pathlib import Path

    from claudebench.testing import Server

pytestmark = pytest.mark.asyncio(loop_scope="session")


class Person:
    """A user of a server, with a repository whose name no other test uses."""

    def __init__(self, server: Server, home: Path) -> None:
        self.server = server
        self.home = home
        self.short = f"shop{uuid4().hex[:8]}"
        self.repository = home / self.short
        subprocess.run(["git", "init", "--quiet", str(self.repository)], check=True)

    async def run(self, *args: str, cwd: Path | None = None, **variables: str) -> CommandResult:
        """Run a command, by default outside the repository."""
        variables |= {"CLAUDEBENCH_URL": self.server.url, "XDG_CONFIG_HOME": str(self.home / "config")}
        return await run_command(cwd or self.home, *args, environment=variables)

    async def add_task(self, workspace: str) -> None:
        """Create a task whose text is the name in the URL."""
        async with self.server.client(workspace=workspace) as client:
            await client.call("task.create", text=f"for {workspace}")


@pytest.fixture
def ada(shared: Server, tmp_path: Path) -> Person:
    return Person(shared, tmp_path)


async def test_a_short_name_is_accepted_while_it_is_unique(ada: Person) -> None:
    """All clients reach the same workspace. A second one makes the name ambiguous, except for a running program."""
    first = f"{ada.short}-aaaaaa"
    second = f"{ada.short}-bbbbbb"
    await ada.add_task(first)
    await ada.add_task(ada.short)
    await ada.run("task", "create", "by variable", CLAUDEBENCH_WORKSPACE=ada.short)
    async with AsyncClient(ada.server.url, workspace=ada.short) as program:
        await program.task.create("before")
        await ada.add_task(second)
        await program.task.create("after")

        assert (program.workspace, len((await program.task.list()).tasks)) == (first, 5)
    refused = await ada.run("task", "create", "where?", "--workspace", ada.short)
    assert refused.code == CONFLICT
    assert f"use one of these: {first}, {second}" in refused.err


async def test_reading_needs_a_workspace_that_exists(ada: Person) -> None:
    """A typing error is refused and creates nothing. The own repository has an empty list, and gets the first task."""
    for command in (("task", "list"), ("agent", "list"), ("halt",), ("task", "list")):
        refused = await ada.run(*command, "--workspace", f"{ada.short}x")
        assert (refused.code, "there is no workspace" in refused.err) == (NOT_FOUND, True), command

    assert (await ada.run("task", "list", cwd=ada.repository)).code == 0
    assert (await ada.run("task", "list", "--workspace", ada.short)).code == 0
    await ada.run("task", "create", "Fix login", "--workspace", ada.short)
    assert "Fix login" in (await ada.run("task", "list", cwd=ada.repository)).out


async def test_an_exact_name_wins(ada: Person) -> None:
    """A workspace without a hash keeps its name when a repository with this name appears, and a note names that."""
    await ada.add_task(ada.short)
    await ada.add_task(f"{ada.short}-aaaaaa")

    listed = await ada.run("task", "list", "--workspace", ada.short, "--json")

    assert [each["text"] for each in json.loads(listed.out)["tasks"]] == [f"for {ada.short}"]
    assert f"use --workspace {ada.short}-aaaaaa" in listed.err


async def test_a_project_file_cannot_use_a_short_name(ada: Person) -> None:
    """A cloned repository does not reach the tasks of another one by its short name."""
    await ada.add_task("victim-aaaaaa")
    (ada.repository / "claudebench.toml").write_text('workspace = "victim"')

    listed = await ada.run("task", "list", "--json", cwd=ada.repository)

    assert json.loads(listed.out)["tasks"] == []


async def test_hints_work_in_any_folder(tmp_path: Path) -> None:
    """Agents and questions of two workspaces have different names, so that commands need no `--workspace`."""
    async with serve(tmp_path / "data") as own, own.client(workspace="one") as one, own.client(workspace="two") as two:
        ada = Person(own, tmp_path)
        agents = [await AgentSession(client).join() for client in (one, two, one, two)]
        asked = [
            await each.call("approval.request", tool="Bash", params={"command": "x"}, reason="r") for each in (one, two)
        ]
        assert len({each.name for each in agents}) == len(agents)

        for agent in agents[:2]:
            await ada.run("agent", "message", agent.name, f"for {agent.name}")
            assert f"for {agent.name}" in await agent.end_call()
        allowed = [await ada.run("approval", "allow", each["id"], "--always") for each in asked]
        for each in allowed:
            hint = each.out.rpartition("To undo this: claudebench")[2]
            assert (await ada.run(*hint.split())).code == 0


async def test_another_server_knows_a_short_name(tmp_path: Path) -> None:
    """A short name creates no second workspace on a server that has not yet seen the first one."""
    async with (
        Store(tmp_path / "store") as store,
        serve(tmp_path / "one", "--redis-url", store.url()) as one,
        serve(tmp_path / "two", "--redis-url", store.url()) as two,
        one.client(workspace="shop-aaaaaa") as full,
        two.client(workspace="shop") as short,
    ):
        await full.call("task.create", text="first")

        assert (await short.call("task.create", text="second"))["id"] == "t-2"


async def test_a_person_has_one_name(ada: Person) -> None:
    """Whoever takes a task and comments on it has the same name for both, also under the short name."""
    await ada.run("task", "create", "Fix login", cwd=ada.repository)
    await ada.run("task", "next", "--workspace", ada.short)
    await ada.run("task", "comment", "t-1", "mine", cwd=ada.repository)

    task = json.loads((await ada.run("task", "get", "t-1", "--json", cwd=ada.repository)).out)
    missing = await ada.run("task", "get", "t-2", "--workspace", ada.short)

    assert task["assignedTo"] == task["comments"][0]["by"] == current_user_name()
    assert (await ada.run("task", "finish", "completed", "done", cwd=ada.repository)).code == 0
    assert missing.err.endswith(f"its own tasks; list them with: claudebench task list --workspace {ada.short}\n")


async def test_a_schedule_has_the_zone_of_its_author(ada: Person) -> None:
    """Without `--tz`, the zone is that of `TZ`: a name, or a link like `/etc/localtime` of Linux and macOS."""
    (link := ada.home / "localtime").symlink_to("/var/db/timezone/zoneinfo/Asia/Tokyo")
    add = ("schedule", "add", "--replace", "daily", "--cron", "0 9 * * *", "Report", "--json")

    for given, zone in (("America/New_York", "America/New_York"), (f":{link}", "Asia/Tokyo"), ("", "UTC")):
        assert json.loads((await ada.run(*add, cwd=ada.repository, TZ=given)).out)["tz"] == zone
