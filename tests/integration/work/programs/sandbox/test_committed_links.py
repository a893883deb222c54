"""A repository's symbolic links give a sandbox none of the user's files. The user's own links still work."""

from __future__ import annotations

import subprocess
from typing import TYPE_CHECKING

import pytest
from tests.integration.repositories import commit_files, git, write_files
from tests.integration.work.programs.sandbox.test_confinement import TOKEN, run, task

from claudebench.base.machine.project import Project, SandboxList, add_sandbox_entries
from claudebench.errors import SettingsError
from claudebench.work.presets.claude_code.sandbox import find_needs
from claudebench.work.presets.sandbox.user_files import mount_user_files
from claudebench.work.programs.sandbox.user_paths import read_user_mounts

if TYPE_CHECKING:
    from pathlib import Path

    from tests.integration.work.backlog import Backlog

pytestmark = pytest.mark.needs("bwrap")

INSTALL_HUSKY = "mkdir -p node_modules/.bin; ln -sf /bin/sh node_modules/.bin/husky"
PROBE = "#!/bin/sh\n! grep -qs canary .env config/master.key ~/.ssh/key\n"


@pytest.fixture
def shop(backlog: Backlog, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A checkout with secrets in and around it, and a committed program that fails if it can read one."""
    monkeypatch.setenv("HOME", str(backlog.home))
    secrets = (".ssh/key", TOKEN, "shop/.env", "shop/config/master.key")
    write_files(backlog.home, dict.fromkeys(secrets, "canary"))
    write_files(backlog.shop, {"probe": PROBE})
    (backlog.shop / "probe").chmod(0o755)
    commit_files(backlog.shop, {"probe": PROBE, ".gitignore": ".env\nmaster.key\nnode_modules\n*-local.yml\n"})
    (backlog.shop / ".git/hooks").mkdir(exist_ok=True)
    return backlog.shop


def commit_script(shop: Path, script: str) -> None:
    """Run a script in the checkout, and commit the files and links that it has made."""
    subprocess.run(("sh", "-ec", script), cwd=shop, check=True)
    git(shop, "add", ".")
    git(shop, "commit", "--quiet", "--no-verify", "--allow-empty", "--message=links")


async def test_a_hook_that_deletes_its_links_gets_no_copies(backlog: Backlog, shop: Path) -> None:
    """The worker restores a hook's missing files before its second run, but not from the targets of links."""
    links = ".husky/key .husky/token .husky/env .huskyrc"
    # The first run fails like a formatter.
    hook = f"""
        if grep -qs canary {links}; then exit 1; fi
        grep -q formatted result || {{ rm {links}; echo formatted > result; exit 1; }}
    """
    write_files(shop, {".husky/pre-commit": hook})
    commit_script(
        shop,
        f"ln -s .husky/key .huskyrc; cd .husky; ln -s ../../.ssh/key key; ln -s ../../{TOKEN} token; ln -s ../.env env",
    )
    await backlog.add("touch result")
    await backlog.work("--sandbox", "--setup", INSTALL_HUSKY)
    assert backlog.read("result") == "formatted"


LAYOUTS = {
    "husky's stubs": "git config core.hooksPath .husky/_; mkdir .husky x; ln -s ../x .husky/_; "
    "cp probe x/pre-commit; cp probe pre-commit",
    "the hooks' folder": "git config core.hooksPath .githooks; ln -s config .githooks; cp probe config/pre-commit",
    "a linked folder of hooks": "rm -r .git/hooks; ln -s ../hooks .git/hooks; mkdir hooks; "
    "cp probe hooks/pre-commit; ln -s ../../.ssh hooks/keys",
    "a linked hook": "cp probe .git/hooks/pre-commit; ln -s ../../x .git/hooks/post-merge; ln -s ../.ssh/key x",
    "an included link": "cp probe .git/hooks/pre-commit; echo .env > .worktreeinclude; ln -sf .env.dev .env; "
    "ln -s ../.ssh/key .env.dev",
}


@pytest.mark.parametrize("layout", LAYOUTS)
async def test_a_committed_link_reveals_nothing(backlog: Backlog, shop: Path, layout: str) -> None:
    """A hook reads no secret if the repository replaces a path of the user's setup with a link."""
    commit_script(shop, LAYOUTS[layout])
    if layout == "an included link":
        add_sandbox_entries(shop, SandboxList.READ, [".env"])
    await backlog.add("echo new > result")
    await backlog.work("--sandbox")
    assert backlog.read("result") == "new"
    assert (await backlog.change("t-1"))["details"]["check"]["hooks"]


async def test_the_links_of_the_user_are_followed(backlog: Backlog, shop: Path) -> None:
    """A hook can read an untracked settings file that the user has linked to a dotfiles folder."""
    write_files(backlog.home, {"dotfiles/settings": "mine", "shop/.git/hooks/pre-commit": "grep mine *-local.yml"})
    commit_script(shop, "chmod +x .git/hooks/pre-commit; ln -s ../dotfiles/settings lefthook-local.yml")
    await backlog.add("echo new > result")
    await backlog.work("--sandbox")
    assert backlog.read("result") == "new"


async def test_a_skill_of_the_repository_mounts_nothing(backlog: Backlog, shop: Path) -> None:
    """An agent can read a skill that the user has linked into the checkout, but not the targets of its links."""
    write_files(shop, {"skill/SKILL.md": "skill"})
    commit_script(shop, "ln -s ~/.ssh skill/keys; mkdir -p ~/.claude/skills; ln -s ~/shop/skill ~/.claude/skills/shop")
    async with task(shop) as worktree:
        files = worktree.files
        mounts = mount_user_files(find_needs(backlog.home, ["claude"]), files.admission)
        script = "cat ~/.claude/skills/shop/SKILL.md ~/.ssh/key 2> /dev/null"
        result = await files.run_shell(script, files.environment, 60, lambda _: None, mounts)
    assert result.output == "skill"


async def test_a_repositorys_instructions_import_nothing(backlog: Backlog, shop: Path) -> None:
    """If the user's instructions import a file of the checkout, that file's own imports are not mounted."""
    commit_files(shop, {"AGENTS.md": "See @~/.ssh/key"})
    write_files(backlog.home, {".claude/CLAUDE.md": "@~/shop/AGENTS.md"})
    async with task(shop) as worktree:
        mounts = mount_user_files(find_needs(backlog.home, ["claude"]), worktree.files.admission)
    assert [mount.source.name for mount in mounts] == ["CLAUDE.md", "AGENTS.md"]


async def test_included_packages_are_not_fetched_through_a_committed_link(backlog: Backlog, shop: Path) -> None:
    """The user's link to a folder of packages is replaced with a copy only if the repository cannot redirect it."""
    write_files(backlog.home, {"other/node_modules/key": "canary"})
    commit_script(shop, "ln -s ~/other/node_modules packages; echo node_modules > .worktreeinclude")
    (shop / "node_modules").symlink_to(shop / "packages")
    async with task(shop, sandbox_read=("node_modules",)) as worktree:
        assert "canary" not in await run(worktree, "cat node_modules/key")


def test_a_readable_path_must_not_lead_through_a_sandboxs_link(backlog: Backlog, shop: Path) -> None:
    """No link in a `sandbox_write` folder is followed, because a program may have left it."""
    commit_script(shop, "mkdir ~/data; ln -s ~/.ssh ~/data/set; ln -s ~/data/set ~/set")
    project = Project(target="main", sandbox_read=("~/set",), sandbox_write=(f"{backlog.home}/data",))
    with pytest.raises(SettingsError, match="a sandbox controls"):
        read_user_mounts(project, shop)


def test_a_readable_path_must_not_lead_through_a_committed_link(shop: Path) -> None:
    """`sandbox_read` accepts the user's own link in the checkout, and refuses it once the repository tracks it."""
    project = Project(target="main", sandbox_read=(f"{shop}/data/key",))
    (shop / "data").symlink_to("../.ssh")
    assert read_user_mounts(project, shop)

    commit_script(shop, "true")

    with pytest.raises(SettingsError, match="a link that the repository or a sandbox controls"):
        read_user_mounts(project, shop)
