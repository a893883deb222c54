"""`.worktreeinclude` gives a sandbox only the files that the user has confirmed."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.integration.repositories import commit_files, write_files
from tests.integration.work.programs.sandbox.test_confinement import run, task

from claudebench.base.machine.project import load_sandbox_settings
from claudebench.work.worktrees.worktrees import Worktrees

if TYPE_CHECKING:
    from pathlib import Path

    from tests.integration.work.backlog import Backlog
    from tests.integration.work.runner.project.scripted_user import ScriptedUser

pytestmark = [pytest.mark.asyncio(loop_scope="session"), pytest.mark.needs("bwrap")]
FIND_SECRETS = "grep -rl canary . | sort"


@pytest.fixture
def shop(backlog: Backlog) -> Path:
    """A checkout that includes `.env`, and has two other files that Git does not track."""
    commit_files(backlog.shop, {".gitignore": ".env*\npackages\n", ".worktreeinclude": ".env\n*.pem\n"})
    write_files(backlog.shop, dict.fromkeys((".env", ".env.production", "key.pem"), "canary"))
    return backlog.shop


async def list_readable(user: ScriptedUser, *answers: str, is_sandboxed: bool = True) -> list[str]:
    """Start with these answers, and return the secret files that the check can read."""
    choice = await user.start(*answers, check=FIND_SECRETS, is_sandboxed=is_sandboxed)
    result = await Worktrees(choice.checkout, choice.project).run_check("main")
    return result.output.replace("./", "").split()


@pytest.mark.usefixtures("shop")
async def test_without_a_terminal_nothing_is_copied(user: ScriptedUser) -> None:
    """One line names the withheld file and the remedy. Without the sandbox, the file needs no confirmation."""
    assert await list_readable(user) == []
    assert '".env". To allow them, start once in a terminal, or add them to sandbox_read' in user.screen
    assert await list_readable(user, is_sandboxed=False) == [".env"]


async def test_a_confirmation_covers_files_and_not_patterns(user: ScriptedUser, shop: Path) -> None:
    """A yes is saved, and changes to `.worktreeinclude` and `.gitignore` need another, also in a running worker."""
    assert await list_readable(user, "y") == [".env"]
    running = await user.start(check=FIND_SECRETS, is_sandboxed=True)
    assert ".worktreeinclude" not in user.screen

    commit_files(shop, {".gitignore": ".env*\n*.pem\n", ".worktreeinclude": ".env*\n*.pem\n"})

    assert (await Worktrees(running.checkout, running.project).run_check("main")).output == "./.env"
    assert await list_readable(user, "n") == [".env"]
    assert '\n  ".env.production"\n  "key.pem"\n' in user.screen


@pytest.mark.usefixtures("shop")
async def test_a_no_is_not_asked_again(user: ScriptedUser) -> None:
    """The next start in a terminal only names the file."""
    await list_readable(user, "n")
    with pytest.raises(AssertionError):  # the answer is left over
        await list_readable(user, "y")
    assert '".env". To allow them, add them to sandbox_read' in user.screen


async def test_a_folder_is_confirmed_only_if_all_its_files_are_included(user: ScriptedUser, shop: Path) -> None:
    """Many files become one entry, which covers no file that the user has not included."""
    commit_files(shop, {".worktreeinclude": "packages/public\n"})
    write_files(shop, {f"packages/public/{number}/file": "" for number in range(20)} | {"packages/key": "canary"})
    await user.start("y", check="true", is_sandboxed=True)
    assert load_sandbox_settings(shop).sandbox_read == ("packages/public/",)


async def test_an_earlier_copy_is_deleted(shop: Path) -> None:
    """A task's worktree loses its copy once the user has removed the file from `sandbox_read`."""
    async with task(shop, sandbox_read=(".env",)) as worktree:
        assert await run(worktree, f"touch work; {FIND_SECRETS}") == "./.env"
    async with task(shop, sandbox_read=(str(shop.parent),)) as worktree:
        assert await run(worktree, FIND_SECRETS) == ""
