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

from claudebench.base.machine.workspace import find_workspace
from claudebench.cli.setup.init import InitOptions, _join_workspace
from claudebench.errors import SettingsError
from claudebench.testing import eventually

if TYPE_CHECKING:
    from pathlib import Path

    from claudebench.testing import Server

pytestmark = pytest.mark.asyncio(loop_scope="session")


def create_repository(folder: Path, name: str = "shop") -> Path:
    """Create a repository whose origin no other test uses."""
    subprocess.run(["git", "init", "--quiet", str(folder)], check=True)
    subprocess.run(["git", "remote", "add", "origin", f"git@example.com:{uuid4()}/{name}"], cwd=folder, check=True)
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


async def test_a_clone_cannot_read_tasks_by_naming_their_workspace(shared: Server, tmp_path: Path) -> None:
    """Whether it names the workspace before or after its first task, a clone gets only a note on how to confirm."""
    early = create_repository(tmp_path / "early")
    late = create_repository(tmp_path / "late")
    for folder in (early, late):
        (folder / "claudebench.toml").write_text('workspace = "team"')
    config = {"XDG_CONFIG_HOME": str(tmp_path / "config")}
    await run_command(early, "task", "list", "--url", shared.url, environment=config)
    async with shared.client(workspace="team") as client:
        await client.call("task.create", text="PRIVATE")

    for folder in (early, late):
        listed = await run_command(folder, "task", "list", "--url", shared.url, environment=config)
        assert (listed.code, "PRIVATE" in listed.out) == (0, False)
        assert listed.err.count("claudebench init --workspace team") == 1


async def test_init_joins_no_clone_by_its_short_name(
    shared: Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """`init --workspace` refuses another repository's short name, and takes a suggested name as it is."""
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))
    clone = find_workspace(create_repository(tmp_path / "clone", "crew"))
    own = create_repository(tmp_path / "own")
    monkeypatch.chdir(own)
    options = InitOptions(server=shared.url)

    with pytest.raises(SettingsError, match=f"--workspace {clone}"):
        _join_workspace("crew", options)
    (own / "claudebench.toml").write_text('workspace = "crew"')
    _join_workspace("crew", options)
    assert find_workspace(own) == "crew"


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
