"""How `claudebench work` chooses, confirms and saves the setup and the check."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import pytest
from tests.integration.repositories import commit_files, git

from claudebench.base.machine.project import Project, load, remember
from claudebench.errors import SettingsError
from claudebench.work.runner.project.folder_lock import hold_project_folder

if TYPE_CHECKING:
    from tests.integration.work.backlog import Backlog
    from tests.integration.work.runner.project.scripted_user import ScriptedUser

pytestmark = pytest.mark.asyncio(loop_scope="session")
PASSING = "test:\n\t@echo run >> ~/checks; echo 3 passed\n"
FAILING = "test:\n\t@echo run >> ~/checks; cat generated\n"
ENTER = ""


def team_file(**fields: str) -> dict[str, str]:
    lines = [f"{name} = {json.dumps(value)}" for name, value in fields.items()]
    return {"claudebench.toml": "\n".join(["[work]", *lines])}


async def test_a_passing_guess_runs_once(user: ScriptedUser, backlog: Backlog) -> None:
    """It is saved without a terminal, and its trial is the merge queue's first check."""
    commit_files(backlog.shop, {"Makefile": PASSING})
    await user.work()

    assert (user.saved_check, (backlog.home / "checks").read_text()) == ("make test", "run\n")
    assert user.screen.count("claudebench.toml") == 1
    assert "Warning" not in user.screen


async def test_tests_count_anywhere_in_a_long_output(user: ScriptedUser) -> None:
    """If a build follows them, there is no warning, and Enter uses the commands."""
    commit_files(user.backlog.shop, {"Makefile": "test:\n\t@seq 9999; echo 3 passed; seq 99999\n"})
    await user.start(ENTER)

    assert user.saved_check == "make test"
    assert "Warning" not in user.screen


async def test_a_failing_guess_is_saved_only_after_a_repair(user: ScriptedUser, backlog: Backlog) -> None:
    """Until then it runs once for each start, and the failure names the step and the options."""
    commit_files(backlog.shop, {"Makefile": FAILING})
    with pytest.raises(SettingsError, match=r"only a guess.*--check"):
        await user.start()
    assert "The check failed.\n  | cat: generated" in user.screen
    with pytest.raises(SettingsError):
        await user.start(setup="false")
    assert "The setup failed." in user.screen
    assert (load(backlog.shop), (backlog.home / "checks").read_text()) == (None, "run\n")

    await backlog.add("touch generated")
    await user.work(repair="t-1")
    assert (user.saved_check, backlog.landed) == ("make test", ["t-1"])


async def test_a_passing_guess_stays_available(user: ScriptedUser) -> None:
    """The user can go back to it after other commands have failed."""
    commit_files(user.backlog.shop, {"Makefile": PASSING})
    await user.start("e", ENTER, "false", "b", ENTER)

    assert user.saved_check == "make test"


async def test_a_failed_trial_can_be_read_and_repeated(user: ScriptedUser) -> None:
    """Its whole output is in a file, and Enter keeps a command that the user does not want to change."""
    commit_files(user.backlog.shop, {"Makefile": "test:\n\t@echo first; seq 9999; ! mkdir ~/ran\n"})
    choice = await user.start("r", "e", "true", ENTER, "y")

    log = user.backlog.shop / ".git/claudebench-trial.log"
    assert user.screen.count(str(log)) == 1
    assert log.read_text().startswith("first\n")
    assert (choice.project.setup, user.saved_check) == ("true", "make test")


async def test_having_no_check_must_be_chosen(user: ScriptedUser, backlog: Backlog) -> None:
    """A table that only lacks a check is no such choice."""
    remember(backlog.shop, Project(target="main"))
    with pytest.raises(SettingsError, match="--check ''"):
        await user.start()

    await user.work(check="")
    assert (await user.start()).project.check == ""


async def test_good_commands_outlast_mistakes(user: ScriptedUser, capsys: pytest.CaptureFixture[str]) -> None:
    """Neither a typo nor an interrupted dialogue replaces them."""
    await user.work(check="true")
    assert "no sign of tests" in user.screen
    saved = load(user.backlog.shop)

    await user.work(check="ture")
    await user.work(setup="ture")
    with pytest.raises(SettingsError, match="setup failed"):
        await user.work(setup="ture", check="")
    with pytest.raises(EOFError):
        await user.start("e", ENTER, "echo 1 passed", check="ask")

    assert load(user.backlog.shop) == saved
    assert "The setup `ture` fails" in capsys.readouterr().out


async def test_team_commands_need_one_answer_for_each_version(user: ScriptedUser, backlog: Backlog) -> None:
    """They are read from the target, and never run unconfirmed."""
    commit_files(backlog.shop, team_file(check="true"))
    await user.work("y")
    git(backlog.shop, "switch", "-c", "other")
    commit_files(backlog.shop, team_file(check="touch ~/ran"))
    assert (await user.start()).project.check == "true"

    git(backlog.shop, "branch", "-f", "main")
    with pytest.raises(SettingsError, match="--setup '' --check 'touch ~/ran'"):
        await user.start()
    await user.work("n")
    assert (await user.start()).project.check == "true"
    assert not (backlog.home / "ran").exists()

    commit_files(backlog.shop, {"api/file": "", **team_file(check="echo", directory="./api/")})
    git(backlog.shop, "branch", "-f", "main")
    await user.work(check="echo")
    assert (await user.start()).project.directory == "api"


async def test_a_deceptive_team_file_is_refused(user: ScriptedUser, backlog: Backlog) -> None:
    """A command that the screen would hide, or a folder that is none of the repository's, is never offered."""
    files = [team_file(check=check) for check in ("a\rb", "a\u202eb", "a\u3164", "a" + " " * 900)]
    files += [team_file(check="true", directory=directory) for directory in ("../other", "list")]
    for file in files:
        commit_files(backlog.shop, file)
        with pytest.raises(SettingsError, match="cannot be used"):
            await user.start("y")


async def test_a_clone_has_one_project_at_a_time(user: ScriptedUser, backlog: Backlog) -> None:
    """Another folder gets its own commands, once the first has neither unmerged work nor a worker."""
    commit_files(backlog.shop, {"backend/Makefile": PASSING, "frontend/Makefile": FAILING})
    await backlog.add("touch new")
    await user.work(folder="backend", check="true")
    with pytest.raises(SettingsError, match=r"unmerged work for backend/ \(t-1\)"):
        await user.start(folder="frontend", check="false")

    git(backlog.shop, "merge", "claudebench/landed")
    running_worker = hold_project_folder(backlog.shop / ".git/claudebench-landing", "backend")
    with running_worker, pytest.raises(SettingsError, match="another folder"):
        await user.start(folder="frontend")
    with pytest.raises(SettingsError, match="only a guess"):
        await user.start(folder="frontend")
    assert (await user.start(folder="backend")).project.check == "true"


async def test_a_setup_without_a_check_may_rewrite_tracked_files(user: ScriptedUser, backlog: Backlog) -> None:
    """Its trial refuses only what a task's worktree would refuse, and the setup's edits do not land."""
    with pytest.raises(SettingsError, match="the setup failed"):
        await user.start(setup="false", check="")
    await backlog.add("touch new")

    await user.work(setup="echo rewritten > list", check="")

    assert (backlog.files, backlog.read("list")) == (["list", "new"], "start")
