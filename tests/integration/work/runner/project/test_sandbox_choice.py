"""How `claudebench work` applies the sandbox's settings, and explains commands that fail only inside it."""

from __future__ import annotations

import asyncio
import re
import sys
from typing import TYPE_CHECKING

import pytest
from tests.integration.repositories import commit_files, git

from claudebench.base.machine.project import (
    Project,
    load,
    projects_file,
    remember,
    remember_sandbox,
)
from claudebench.errors import SettingsError
from claudebench.work.programs.sandbox.remedies import advise_on_namespaces
from claudebench.work.runner.project.sandbox_choice import is_work_sandboxed

if TYPE_CHECKING:
    from pathlib import Path

    from tests.integration.work.backlog import Backlog
    from tests.integration.work.runner.project.scripted_user import ScriptedUser

pytestmark = pytest.mark.asyncio(loop_scope="session")
NEEDS_PRICES = "touch ~/.ran; cat ~/prices"  # only a run outside the sandbox leaves the first file


def set_line(line: str) -> None:
    """Append a line to `projects.toml`."""
    file = projects_file()
    file.write_text(f"{file.read_text()}{line}\n")


@pytest.mark.usefixtures("user")
async def test_saving_commands_keeps_the_sandbox_settings(backlog: Backlog) -> None:
    """A worker that started earlier undoes neither the switch nor a list."""
    remember_sandbox(backlog.shop, is_on=True)
    set_line('sandbox_read = ["~/new"]')
    remember_sandbox(backlog.shop, is_on=True)
    remember(backlog.shop, Project(target="main", sandbox=False, sandbox_read=("~/old",)))
    assert load(backlog.shop) == Project(target="main", sandbox=True, sandbox_read=("~/new",))


@pytest.mark.parametrize(
    ("file", "content", "remedy"),
    [
        (".dockerenv", "", "this container must"),
        ("proc/sys/user/max_user_namespaces", "0\n", "sysctl user.max_user_namespaces="),
        ("proc/sys/kernel/apparmor_restrict_unprivileged_userns", "1\n", "profile bwrap /opt/bwrap"),
    ],
)
async def test_the_remedy_fits_the_machine(tmp_path: Path, file: str, content: str, remedy: str) -> None:
    """Each restriction of namespaces has its own."""
    (tmp_path / file).parent.mkdir(parents=True, exist_ok=True)
    (tmp_path / file).write_text(content)
    assert remedy in advise_on_namespaces("/opt/bwrap", tmp_path)


async def test_a_repository_cannot_set_the_sandbox(user: ScriptedUser) -> None:
    """The error says who can. With --check, the file is not needed, so it is a warning."""
    commit_files(user.backlog.shop, {"claudebench.toml": "[work]\ncheck = 'true'\nsandbox_read = ['~']"})
    with pytest.raises(SettingsError, match=r"cannot set the sandbox.*projects\.toml"):
        await user.start()
    await user.start(check="true")
    assert "claudebench.toml is ignored: a repository cannot set the sandbox" in user.screen


@pytest.mark.needs("bwrap")
async def test_what_is_withheld_is_named(user: ScriptedUser, backlog: Backlog, monkeypatch: pytest.MonkeyPatch) -> None:
    """No key shares a path or a variable, but the named entries make the guess pass. Keys get no entry."""
    monkeypatch.setenv("SHOP_TOKEN", "swordfish")
    (backlog.home / "prices").touch()
    (backlog.home / ".ssh").mkdir()
    commit_files(backlog.shop, {"Makefile": "test:\n\t: ~/.ssh/id /bin/sh; cat ~/prices && test $$SHOP_TOKEN\n"})
    remember_sandbox(backlog.shop, is_on=True)
    with pytest.raises(SettingsError, match="the check fails only in the sandbox"):
        await user.start("y")

    assert ".ssh, because it gives access to your keys" in user.screen
    entries = re.findall(r'add (".*?") to (\w+)', user.screen)
    assert entries == [('"~/prices"', "sandbox_read"), ('"SHOP_TOKEN"', "sandbox_variables")]
    for entry, setting in entries:
        set_line(f"{setting} = [{entry}]")
    await user.start()
    assert user.saved_check == "make test"


@pytest.mark.needs("bwrap")
async def test_nothing_runs_outside_without_consent(user: ScriptedUser, backlog: Backlog) -> None:
    """The user learns how to compare, and no repair task is created."""
    (backlog.home / "prices").touch()
    remember_sandbox(backlog.shop, is_on=True)
    with pytest.raises(SettingsError, match="the setup failed"):
        await user.start("n", setup=NEEDS_PRICES, check="")
    with pytest.raises(SettingsError, match="no repair was started"):
        await user.work(check=NEEDS_PRICES, repair="")

    assert "To compare, run it in your own checkout" in user.screen
    assert "CI=true" in user.screen
    assert "only if it happens twice" in user.screen
    assert not (backlog.home / ".ran").exists()
    assert not (await backlog.client.call("task.list"))["tasks"]


@pytest.mark.needs("bwrap")
@pytest.mark.parametrize(("script", "has_clue"), [("false", False), ("cat ~/prices", True)])
async def test_only_a_clue_blames_the_sandbox_for_a_guess(
    user: ScriptedUser, backlog: Backlog, monkeypatch: pytest.MonkeyPatch, script: str, *, has_clue: bool
) -> None:
    """The agent's key is none, so Enter then starts the agent's search instead of the same commands."""
    monkeypatch.setenv("ANTHROPIC_API_KEY", "swordfish")
    (backlog.home / "prices").touch()
    commit_files(backlog.shop, {"Makefile": f"test:\n\t{script}\n"})
    remember_sandbox(backlog.shop, is_on=True)
    with pytest.raises(EOFError):
        await user.start("n", "")

    assert "ANTHROPIC_API_KEY" not in user.screen
    assert ("The sandbox may be the cause" in user.screen) is has_clue
    assert user.screen.count("To compare, run it once") == (2 if has_clue else 1)


@pytest.mark.needs("bwrap")
async def test_an_earlier_pass_allows_the_comparison(user: ScriptedUser, backlog: Backlog) -> None:
    """That holds only for the files that have passed without the sandbox."""
    (backlog.home / "prices").touch()
    await user.work(setup=NEEDS_PRICES, check="true")
    remember_sandbox(backlog.shop, is_on=True)
    with pytest.raises(SettingsError, match="the setup fails only in the sandbox"):
        await user.work()

    (backlog.home / ".ran").unlink()
    commit_files(backlog.shop, {"new": ""})
    await user.work()
    assert not (backlog.home / ".ran").exists()


@pytest.mark.needs("bwrap")
async def test_a_broken_target_is_not_blamed_on_the_sandbox(user: ScriptedUser, backlog: Backlog) -> None:
    """The check has passed inside before, and its output names nothing that is withheld."""
    remember_sandbox(backlog.shop, is_on=True)
    await user.work(check="test ! -e bad")
    commit_files(backlog.shop, {"bad": ""})
    await user.work()
    assert "sandbox" not in user.screen


@pytest.mark.usefixtures("user")
async def test_the_choice_covers_the_whole_clone(backlog: Backlog) -> None:
    """That includes its subfolders and linked worktrees, and nothing else."""
    git(backlog.shop, "worktree", "add", "../linked")
    folder = backlog.home / "linked/docs"
    folder.mkdir()
    assert not await is_work_sandboxed(folder)
    remember_sandbox(backlog.shop, is_on=True)
    assert await is_work_sandboxed(folder)
    assert not await is_work_sandboxed(backlog.home)


@pytest.mark.usefixtures("user")
async def test_a_plain_worker_warns_that_it_has_no_sandbox(backlog: Backlog) -> None:
    """The user has chosen one for this repository, and may expect it."""
    remember_sandbox(backlog.shop, is_on=True)
    command = [sys.executable, "-m", "claudebench", "worker", "--until-empty", *backlog.address, "true"]
    worker = await asyncio.create_subprocess_exec(*command, cwd=backlog.shop, stdout=asyncio.subprocess.PIPE)
    stdout, _ = await worker.communicate()
    assert stdout.startswith(b"sandbox off")


@pytest.mark.needs("bwrap")
async def test_a_broken_hook_names_what_is_hidden(
    user: ScriptedUser, backlog: Backlog, capsys: pytest.CaptureFixture[str]
) -> None:
    """With the proposed line, the finished work lands."""
    (backlog.home / "words").touch()
    hook = backlog.shop / ".git/hooks/pre-commit"
    hook.parent.mkdir(exist_ok=True)
    hook.write_text("#!/bin/sh\ncat ~/words\n")
    hook.chmod(0o755)
    remember_sandbox(backlog.shop, is_on=True)
    await backlog.add("echo new > new")
    await user.work(check="")

    assert 'add "~/words" to sandbox_read' in capsys.readouterr().out
    set_line('sandbox_read = ["~/words"]')
    await user.work()
    assert backlog.landed == ["t-1"]


@pytest.mark.needs("bwrap")
async def test_a_rebase_leaves_the_files_alone(user: ScriptedUser, backlog: Backlog) -> None:
    """It cannot finish in the sandbox, so it must not begin."""
    commit_files(backlog.shop, {"earlier": "work"})
    remember_sandbox(backlog.shop, is_on=True)
    await backlog.add("git rebase --force-rebase HEAD~; git rebase --apply --force-rebase HEAD~; echo new > new")
    await user.work(check="")
    assert {"earlier", "new"} <= set(backlog.files)


@pytest.mark.needs("bwrap")
async def test_a_conflict_is_resolved_inside(user: ScriptedUser, backlog: Backlog) -> None:
    """The agent cannot merge there, so editing the marked file is enough."""
    remember_sandbox(backlog.shop, is_on=True)
    await backlog.add("if again; then keep_both_sides list; git add list; else echo mine > list; fi")
    await user.work(check="")
    commit_files(backlog.shop, {"list": "theirs\n"})
    await user.work()
    assert backlog.read("list") == "mine\ntheirs"
