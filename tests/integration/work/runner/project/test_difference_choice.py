"""After a failure on the target, `claudebench work` offers what the checkout has and a worktree lacks."""

from __future__ import annotations

import socket
from contextlib import chdir
from typing import TYPE_CHECKING

import pytest
from tests.integration.repositories import commit_files, git, write_files
from tests.integration.work.programs.sandbox.test_confinement import run, task

from claudebench.base.machine.project import Project, load, load_sandbox_settings
from claudebench.errors import SettingsError
from claudebench.work.runner.project.differences import IgnoredEnvFile

if TYPE_CHECKING:
    from tests.integration.work.backlog import Backlog
    from tests.integration.work.runner.project.scripted_user import ScriptedUser

pytestmark = pytest.mark.asyncio(loop_scope="session")
with_and_without_sandbox = pytest.mark.parametrize(
    "is_sandboxed", [False, pytest.param(True, marks=pytest.mark.needs("bwrap"))]
)
PASSWORD = "kX93-mq7Lw-02zPa"
READS_SHARED = "cat ../shared/prices"


def add_env_files(backlog: Backlog, *, example: str = "", folder: str = "") -> None:
    """Give the checkout an ignored `.env` with a password, and commit an example if there is one."""
    committed = {".gitignore": ".env\n.env.production\n", f"{folder}settings": ""}
    if example:
        committed[f"{folder}.env.example"] = example
    commit_files(backlog.shop, committed)
    write_files(backlog.shop, {f"{folder}.env": f"MODE=own\nDB_PASSWORD={PASSWORD}\n", ".env.production": "MODE=live"})


async def work(user: ScriptedUser, *answers: str, check: str, is_sandboxed: bool = False) -> None:
    """Run all tasks with a typed check. Without the sandbox, its first run is the merge queue's."""
    if is_sandboxed:
        await user.work(*answers, check=check, is_sandboxed=True)
        return
    choice = await user.start(check=check, is_sandboxed=False)
    user.prepare(*answers)
    await user.run(choice)


@with_and_without_sandbox
async def test_the_example_is_offered_first(user: ScriptedUser, backlog: Backlog, *, is_sandboxed: bool) -> None:
    """Enter adds its copy to the saved setup, and the first task lands without seeing the user's secrets."""
    add_env_files(backlog, example="MODE=example\n", folder="backend/")
    await backlog.add("cp backend/.env seen")
    await work(user, "", check="grep MODE backend/.env", is_sandboxed=is_sandboxed)

    saved = load(backlog.shop)
    assert saved
    assert (saved.setup, saved.sandbox_read) == ("cp backend/.env.example backend/.env", ())
    assert backlog.read("seen") == "MODE=example"


@with_and_without_sandbox
async def test_the_own_file_is_the_last_offer(user: ScriptedUser, backlog: Backlog, *, is_sandboxed: bool) -> None:
    """It replaces the example that was not enough. Its copy does not land, and the checkout is left as it was."""
    add_env_files(backlog, example="MODE=example\n")
    await backlog.add("grep MODE .env > seen; git add -f .env")
    await work(user, "y", "y", check="grep MODE=own .env", is_sandboxed=is_sandboxed)

    assert "Agents can then read your secrets in it, and it may name your own database" in user.screen
    assert load_sandbox_settings(backlog.shop).sandbox_read == (".env",)
    assert backlog.read("seen") == "MODE=own"
    assert ".env" not in backlog.files
    assert not git(backlog.shop, "status", "--porcelain")


async def test_the_secrets_of_the_own_file_are_screened(user: ScriptedUser, backlog: Backlog) -> None:
    """A change that contains its password does not land."""
    add_env_files(backlog)
    await backlog.add("cp .env leak")
    await backlog.add("echo new > new")
    await work(user, "y", check="test -e .env")
    assert backlog.landed == ["t-2"]


async def test_a_guess_names_the_env_file(user: ScriptedUser, backlog: Backlog) -> None:
    """Without a terminal, the message has its full path and one command, and nothing is copied."""
    add_env_files(backlog, example="MODE=example\n")
    commit_files(backlog.shop, {"Makefile": "test:\n\tgrep MODE .env\n"})
    with pytest.raises(SettingsError):
        await user.start(is_sandboxed=False)

    assert f"lacks {backlog.shop}/.env, which Git ignores and .worktreeinclude does not name" in user.screen
    assert "claudebench work --setup 'cp .env.example .env' --check 'make test'" in user.screen
    assert "sandbox_read" not in user.screen


async def test_a_no_is_remembered(user: ScriptedUser, backlog: Backlog) -> None:
    """Enter declines the user's own file, and the next start only names it."""
    add_env_files(backlog)
    await work(user, "", check="test -e .env")
    await work(user, "y", check="test -e .env")
    assert 'add ".env" to sandbox_read' in user.screen
    assert not load_sandbox_settings(backlog.shop).sandbox_read


@with_and_without_sandbox
async def test_a_neighbour_reaches_the_check_and_tasks(
    user: ScriptedUser, backlog: Backlog, *, is_sandboxed: bool
) -> None:
    """After a yes, `../shared` leads to the user's folder, which a sandbox cannot change."""
    write_files(backlog.shop.parent, {"shared/prices": "20"})
    await backlog.add(f"touch ../shared/written; {READS_SHARED} > seen")
    await work(user, "y", check=READS_SHARED, is_sandboxed=is_sandboxed)

    assert backlog.read("seen") == "20"
    assert (backlog.shop.parent / "shared/written").exists() is not is_sandboxed


@pytest.mark.needs("bwrap")
async def test_a_neighbour_works_below_a_readable_folder(backlog: Backlog, monkeypatch: pytest.MonkeyPatch) -> None:
    """That is the case for a checkout in `/opt` or `/usr/src`, where the sandbox covers the worktrees' folder."""
    write_files(backlog.shop.parent, {"shared/prices": "20", "elsewhere/file": ""})
    monkeypatch.setenv("HOME", str(backlog.shop.parent / "elsewhere"))
    async with task(backlog.shop, sandbox_read=(str(backlog.shop.parent), "../shared")) as worktree:
        assert await run(worktree, READS_SHARED) == "20"


async def test_without_a_terminal_the_neighbour_is_named(
    user: ScriptedUser, backlog: Backlog, capsys: pytest.CaptureFixture[str]
) -> None:
    """A manifest is enough to find it, and the target is not blamed."""
    write_files(backlog.shop.parent, {"shared/prices": "20"})
    commit_files(backlog.shop, {"api/pyproject.toml": 'shared = { path = "../../shared" }'})
    await work(user, check="false")

    assert f"Your checkout has it at {backlog.shop.parent}/shared" in user.screen
    assert 'add "../shared" to sandbox_read' in user.screen
    assert "fails on main" not in capsys.readouterr().out
    assert not (backlog.shop.parent / "shop.worktrees/shared").exists()


async def test_dangerous_neighbours_are_never_offered(user: ScriptedUser, backlog: Backlog) -> None:
    """These are keys, links to keys or to the home, the checkout, the worktrees, and the names of worktrees."""
    folders = [".ssh", "credentials", "check-2", "scratch", "t-1", "other-t-1-2", "other.worktrees"]
    write_files(backlog.shop.parent, {f"{name}/file": "" for name in folders})
    (backlog.shop.parent / "keys").symlink_to(".ssh")
    (backlog.shop.parent / "all").symlink_to(backlog.home)
    paths = " ".join(f"../{name}/file" for name in (*folders, "keys", "all", "shop", "shop.worktrees"))
    await work(user, "y", check=f"echo {paths}; false")
    assert "refers to" not in user.screen


@pytest.mark.needs("bwrap")
async def test_a_socket_needs_an_explicit_yes(user: ScriptedUser, backlog: Backlog) -> None:
    """The question states that it is the user's own service. A socket that is no database's is only named."""
    with socket.socket(socket.AF_UNIX) as first, socket.socket(socket.AF_UNIX) as second, chdir(backlog.home):
        first.bind("mail.sock")
        second.bind("mysql.sock")
    await user.start("y", check=": ~/mail.sock; test -S ~/mysql.sock", is_sandboxed=True)

    assert "can then use your own service, such as your database" in user.screen
    assert load_sandbox_settings(backlog.shop).sandbox_read == ("~/mysql.sock",)


@pytest.mark.parametrize(
    ("setup", "expected"),
    [
        ("uv sync", "cp ../.env.dist ../.env && uv sync"),
        ("uv sync\nmake", "cp ../.env.dist ../.env\nuv sync\nmake"),
    ],
)
async def test_the_copy_is_the_first_step_of_a_setup(setup: str, expected: str) -> None:
    """It is relative to the project's folder, and can be removed again."""
    file = IgnoredEnvFile(".env", ".env.dist")
    assert file.add_copy(Project(target="main", setup=setup, directory="api")) == expected
    assert file.remove_copy(Project(target="main", setup=expected, directory="api")) == setup
