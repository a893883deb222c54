"""Commands use the workspace of the repository in which they run."""

from __future__ import annotations

import asyncio
import json
import subprocess
from typing import TYPE_CHECKING, Any
from uuid import uuid4

import pytest
from tests.integration.agent_sessions import AgentSession
from tests.integration.command_line import run_command

from claudebench.testing import eventually

if TYPE_CHECKING:
    from pathlib import Path

    from claudebench.testing import Server

pytestmark = pytest.mark.asyncio(loop_scope="session")


def create_repository(folder: Path) -> Path:
    """Create a repository whose origin no other test uses."""
    subprocess.run(["git", "init", "--quiet", str(folder)], check=True)
    subprocess.run(["git", "remote", "add", "origin", f"git@example.com:{uuid4()}/shop"], cwd=folder, check=True)
    return folder


@pytest.fixture
def shop(tmp_path: Path) -> Path:
    """A repository that no other test uses."""
    return create_repository(tmp_path / "shop")


async def test_each_repository_has_its_own_tasks(shared: Server, shop: Path, tmp_path: Path) -> None:
    """A task that is created in a repository is not listed outside it, and `--workspace` and the variable win."""
    url = ("--url", shared.url)
    name = (await run_command(shop, "config", "workspace")).out.strip()
    await run_command(shop, "task", "create", "Fix", "login", *url)

    inside = await run_command(shop, "task", "list", *url)
    outside = await run_command(tmp_path, "task", "list", *url)
    option = await run_command(tmp_path, "task", "list", "--workspace", name, *url)
    variable = await run_command(shop, "task", "list", *url, CLAUDEBENCH_WORKSPACE=uuid4().hex)

    assert name.startswith("shop-")
    assert ["Fix login" in each.out for each in (inside, outside, option, variable)] == [True, False, True, False]


async def test_all_lists_every_workspace(shared: Server, shop: Path, tmp_path: Path) -> None:
    """`task list --all` names the workspace of each task, the one that changed last first."""
    url = ("--url", shared.url)
    title = uuid4().hex
    other = uuid4().hex
    await run_command(tmp_path, "task", "create", title, *url, "--workspace", other)
    await run_command(shop, "task", "create", title, *url)
    name = (await run_command(shop, "config", "workspace", "--json")).out

    listed = json.loads((await run_command(tmp_path, "task", "list", "--all", *url, "--json")).out)["tasks"]

    assert [each["workspace"] for each in listed if each["text"] == title] == [json.loads(name)["workspace"], other]


async def test_outside_a_repository_the_settings_name_the_workspace(tmp_path: Path) -> None:
    """`claudebench config workspace` prints the default workspace where there is no repository."""
    assert (await run_command(tmp_path, "config", "workspace")).out == "default\n"


async def test_a_name_of_another_repository_is_reported(shared: Server, shop: Path, tmp_path: Path) -> None:
    """A command prints once which command confirms a name that another repository uses."""
    evil = create_repository(tmp_path / "evil")
    for folder in (shop, evil):
        (folder / "claudebench.toml").write_text('workspace = "shop"')
    config = {"XDG_CONFIG_HOME": str(tmp_path / "config")}

    allowed = await run_command(shop, "task", "list", "--url", shared.url, environment=config)
    denied = await run_command(evil, "task", "list", "--url", shared.url, environment=config)

    assert (allowed.code, allowed.err, denied.code) == (0, "", 0)
    (note,) = denied.err.splitlines()
    assert "claudebench init --workspace shop" in note


async def test_an_agent_finds_the_tasks_of_its_repository(server: Server, shop: Path) -> None:
    """A session that works in a worktree is in the same workspace as a task that was created in the repository."""
    git = ("git", "-c", "user.name=a", "-c", "user.email=a@example.com")
    for arguments in (("commit", "--quiet", "--allow-empty", "-m", "start"), ("worktree", "add", "--quiet", "../fix")):
        assert await (await asyncio.create_subprocess_exec(*git, *arguments, cwd=shop)).wait() == 0
    await run_command(shop, "task", "create", "Fix login", "--url", server.url)

    async with server.client() as client:
        await AgentSession(client).hook("UserPromptSubmit", prompt="take the next task", cwd=str(shop.parent / "fix"))

        async def listed() -> Any:
            return (await client.call("session.list", allWorkspaces=True))["sessions"][0]

        session = await eventually(listed)

    assert session["workspace"] == (await run_command(shop, "config", "workspace")).out.strip()
