"""The sandbox is on unless the user has switched it off, or it cannot start."""

from __future__ import annotations

import asyncio
import os
import shutil
import sys
from subprocess import DEVNULL, PIPE
from typing import TYPE_CHECKING

import pytest
from tests.integration.command_line import CommandResult
from tests.integration.repositories import commit_files

from claudebench.base.machine.project import Project, load_sandbox_settings, remember, remember_sandbox
from claudebench.cli.commands.worker import _keep_confinable
from claudebench.errors import SettingsError
from claudebench.work.presets.unattended import AgentProgram
from claudebench.work.programs.program import CannotConfine
from claudebench.work.runner.project.sandbox_choice import choose_sandbox, describe_sandbox, is_work_sandboxed

if TYPE_CHECKING:
    from tests.integration.work.backlog import Backlog
    from tests.integration.work.runner.project.scripted_user import ScriptedUser

pytestmark = [pytest.mark.asyncio(loop_scope="session"), pytest.mark.usefixtures("user")]
on_linux = pytest.mark.skipif(sys.platform != "linux", reason="only Linux has a sandbox")
LEAVES_MARK = "touch ~/mark"  # only a run outside the sandbox leaves the file
NEEDS_PRICES = "cat ~/prices"


async def type_(backlog: Backlog, *words: str, program: tuple[str, ...] = (), path: str) -> CommandResult:
    """Run a command without a terminal, and with another PATH."""
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-m", "claudebench", *words, *backlog.address, *program),
        cwd=backlog.shop, env=os.environ | {"PATH": path}, stdin=DEVNULL, stdout=PIPE, stderr=PIPE,
    )  # fmt: skip
    out, err = await process.communicate()
    return CommandResult(await process.wait(), out.decode(), err.decode())


def hide_bubblewrap(backlog: Backlog) -> str:
    """Return a PATH with only git and a few basic programs."""
    folder = backlog.home / "bin"
    folder.mkdir()
    for name in ("git", "head", "sh", "touch"):
        (folder / name).symlink_to(shutil.which(name) or name)
    return str(folder)


@pytest.mark.needs("bwrap")
async def test_a_first_run_is_sandboxed_without_a_question(backlog: Backlog) -> None:
    """That needs no terminal, and also holds for the check of a later merge."""
    await backlog.add(f"{LEAVES_MARK}; echo new > new")
    assert await backlog.work(check=LEAVES_MARK) == 0
    assert backlog.events[0]["sandboxed"]
    commit_files(backlog.shop, {"mine": ""})
    merge = await backlog.review("merge", "--yes")

    assert "sandbox on" in merge.err
    assert (backlog.shop / "new").exists()
    assert not (backlog.home / "mark").exists()


@pytest.mark.needs("bwrap")
async def test_sandboxed_work_never_falls_back(backlog: Backlog) -> None:
    """After bubblewrap has gone, neither a worker nor a merge runs anything until the user says so."""
    await backlog.add("echo new > new")
    await backlog.work(check=LEAVES_MARK)
    commit_files(backlog.shop, {"mine": ""})
    path = hide_bubblewrap(backlog)
    work = await type_(backlog, "work", "--until-empty", program=("--", "touch", "new"), path=path)
    merge = await type_(backlog, "review", "merge", "--yes", path=path)

    for result in (work, merge):
        assert result.code
        assert "bubblewrap is not installed" in result.err
    assert "claudebench work --no-sandbox" in work.err
    assert "--no-sandbox" not in merge.err
    assert not (backlog.home / "mark").exists()


@on_linux
async def test_a_machine_without_bubblewrap_says_how_to_get_it(backlog: Backlog) -> None:
    """The run continues, and saves no answer."""
    options = ("--until-empty", "--check", LEAVES_MARK)
    work = await type_(backlog, "work", *options, program=("--", "touch", "new"), path=hide_bubblewrap(backlog))

    first_line = work.out.splitlines()[0]
    assert first_line.startswith("sandbox off")
    assert "bubblewrap is not installed; install" in first_line
    assert (backlog.home / "mark").exists()
    assert load_sandbox_settings(backlog.shop).sandbox is None


@on_linux
@pytest.mark.parametrize("yes", ["option", "saved", "issues"])
async def test_after_a_yes_nothing_is_offered(user: ScriptedUser, monkeypatch: pytest.MonkeyPatch, yes: str) -> None:
    """A sandbox that cannot start stops the run, also on a terminal."""
    monkeypatch.setenv("PATH", "")
    if yes == "saved":
        remember_sandbox(user.backlog.shop, is_on=True)
    user.prepare("y")
    with pytest.raises(SettingsError, match=r"(?s)not installed.*--no-sandbox"):
        choose_sandbox(user.backlog.shop, user, option=yes == "option" or None, takes_issues=yes == "issues")


async def test_a_saved_no_stays(user: ScriptedUser) -> None:
    """Neither the default nor `--issues` changes it."""
    choose_sandbox(user.backlog.shop, user, option=False)
    settings = choose_sandbox(user.backlog.shop, user, option=None, takes_issues=True)
    assert settings.sandbox is False
    assert describe_sandbox(settings).startswith("sandbox off")


@pytest.mark.needs("bwrap")
async def test_an_existing_project_gets_a_trial_and_an_offer(user: ScriptedUser, backlog: Backlog) -> None:
    """If its check fails only inside, the user can refuse, or continue without the sandbox in the same run."""
    (backlog.home / "prices").touch()
    remember(backlog.shop, Project(target="main", check=NEEDS_PRICES, verified=True))
    assert await is_work_sandboxed(backlog.shop)
    choose_sandbox(backlog.shop, user, option=None)
    await backlog.add("echo new > new")
    with pytest.raises(SettingsError, match="the sandbox stays on"):
        await user.work("y", "")
    assert not backlog.landed

    await user.work("y", "y")
    assert "sandbox off" in user.screen
    assert backlog.landed == ["t-1"]
    assert load_sandbox_settings(backlog.shop).sandbox is False


@pytest.mark.needs("bwrap")
async def test_the_option_turns_the_default_into_a_yes(user: ScriptedUser, backlog: Backlog) -> None:
    """A trial that fails only inside then stops the run."""
    (backlog.home / "prices").touch()
    choose_sandbox(backlog.shop, user, option=None)
    choose_sandbox(backlog.shop, user, option=True)
    with pytest.raises(SettingsError, match=r"fails only in the sandbox.*--no-sandbox"):
        await user.start("y", check=NEEDS_PRICES)


async def test_an_agent_without_a_login_inside_is_found_at_the_start(
    user: ScriptedUser, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It is left out if another agent is installed, unless the user has named it."""
    monkeypatch.delenv("COPILOT_GITHUB_TOKEN", raising=False)
    copilot = AgentProgram("copilot", "copilot", ["copilot"])
    assert _keep_confinable([copilot, user.program], are_named=False) == [user.program]
    for programs, are_named in (([copilot], False), ([copilot, user.program], True)):
        with pytest.raises(CannotConfine, match="set COPILOT_GITHUB_TOKEN"):
            _keep_confinable(programs, are_named=are_named)
