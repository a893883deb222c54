"""A repository's commit hooks: which ones run, what they can change, and who must repair a failure."""

from __future__ import annotations

import asyncio
import subprocess
from contextlib import asynccontextmanager, suppress
from typing import TYPE_CHECKING

import pytest
from tests.integration.repositories import commit_files, git, scratch_repository, write_files
from tests.support.sample_tasks import make_task

from claudebench.base.machine.project import Project
from claudebench.work.commit_message import mark_follow_up
from claudebench.work.model import LANDED, Revision
from claudebench.work.worktrees.checkout import open_checkout
from claudebench.work.worktrees.hooks import commit_hooks
from claudebench.work.worktrees.hooks.commit_hooks import CommitHooks
from claudebench.work.worktrees.hooks.staged_commit import CommitHookBroken, CommitRefused
from claudebench.work.worktrees.worktrees import Worktrees

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from tests.integration.work.backlog import Backlog

    from claudebench.work.worktrees.worktrees import Worktree

TASK = make_task(id="t-1", createdAt="2026-03-01T09:00:00Z")
TRAILER = "Task: t-1 (9f2c41d07be3.1)"
MESSAGE = f"Add the tax\n\n{TRAILER}"
PRE_COMMIT = ".git/hooks/pre-commit"
COMMIT_MSG = ".git/hooks/commit-msg"
REFUSE_BAD = "! git grep --cached bad -- a"


@pytest.fixture
def shop(tmp_path: Path) -> Path:
    return scratch_repository(tmp_path / "shop", {"a": "old\n", "b": "old\n", ".gitignore": "*.log\n"})


def install(shop: Path, name: str, script: str) -> None:
    """Write an executable shell script."""
    write_files(shop, {name: f"#!/bin/sh -e\n{script}\n"})
    (shop / name).chmod(0o755)


def shell(directory: Path, script: str) -> None:
    """Run a shell script."""
    subprocess.run(("sh", "-ec", script), cwd=directory, check=True)


@asynccontextmanager
async def task(shop: Path, agent: str = "echo new > a", setup: str = "") -> AsyncIterator[Worktree]:
    """Yield a worktree in which an agent's script has run."""
    worktrees = Worktrees(await open_checkout(shop), Project(target="main", setup=setup))
    async with worktrees.check_out(TASK, git(shop, "rev-parse", "HEAD")) as worktree:
        shell(worktree.path, agent)
        yield worktree


async def run_hooks(worktree: Worktree, follow_up_message: str = "") -> Revision:
    """Return the worktree's revision after the hooks, of which there must be one."""
    hooks = CommitHooks(worktree.files.checkout, Project(target="main"), lambda *_: None)
    revision = Revision(1, await worktree.snapshot(), MESSAGE, follow_up_message)
    found = await hooks.find(worktree.path)
    assert found
    return (await hooks.run(found, worktree.files, revision, lambda _: None)).revision


async def read_change(worktree: Worktree) -> dict[str, str]:
    """Return the content of each file that would land."""
    base, commit = await worktree.snapshot()
    paths = git(worktree.path, "diff", "--name-only", base, commit).split()
    return {path: git(worktree.path, "show", f"{commit}:{path}") for path in paths}


@pytest.mark.parametrize("last_command", ["git stash", "git commit -nm x"])
async def test_git_commands_of_a_hook_stay_private(shop: Path, last_command: str) -> None:
    """A hook sees the staged change, and its git commands harm neither the user's repository nor the work."""
    script = """
        unset GIT_DIR GIT_INDEX_FILE; cd "$(dirname "$0")/../.."
        [ "$(git diff --cached --name-only main | xargs) $(git branch --show-current)" = "a c claudebench/t-1" ]
        git config user.name hook; git tag hook
    """
    install(shop, PRE_COMMIT, script + last_command)
    async with task(shop, "echo new | tee a > c; git commit -qnam own") as worktree:
        await worktree.snapshot()
        refs = git(shop, "for-each-ref")
        await run_hooks(worktree)
        assert git(shop, "for-each-ref") == refs
        assert git(shop, "config", "user.name") == "dev"
        assert await read_change(worktree) == {"a": "new", "c": "new"}


@pytest.mark.parametrize("ending", ["true", "git add -A", "false"])
async def test_only_fixes_of_the_change_land(shop: Path, ending: str) -> None:
    """A formatter's fixes join the commit; its other edits and its litter neither land nor keep the worktree."""
    install(shop, PRE_COMMIT, f"git grep --cached fixed a && exit; echo fixed | tee a b built x x.log; {ending}")
    async with task(shop, setup="touch built") as worktree:
        revision = await run_hooks(worktree)
        assert revision.snapshot == await worktree.snapshot()
        assert await read_change(worktree) == {"a": "fixed"}
        assert await worktree.remove() == []


@pytest.mark.parametrize(
    "script",
    [
        "grep -q old a && exit; echo again >> a; false",
        "grep -q new a || exit 0; echo half > a; kill -9 $$",
        "cmp a b && exit; cp a b; false",
        "echo Linting; git diff --cached --name-only | grep -q .; echo 'a is wrong'; false",
        "grep -q old a || new",
    ],
)
async def test_a_refusal_leaves_the_work_as_it_was(shop: Path, script: str) -> None:
    """A hook that fails because of the change refuses it, and none of its edits stay."""
    install(shop, PRE_COMMIT, script)
    async with task(shop) as worktree:
        with pytest.raises(CommitRefused):
            await run_hooks(worktree)
        assert await read_change(worktree) == {"a": "new"}


async def test_a_killed_worker_loses_nothing(shop: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """If the worker never cleans up after a hook, the next snapshot has the agent's work and nothing else."""
    install(shop, PRE_COMMIT, "git stash -q; echo half | tee a b a.tmp; kill -9 $$")
    monkeypatch.setattr(commit_hooks, "restore_checkpoint", lambda _: asyncio.sleep(0))
    async with task(shop, "echo new | tee a c > notes.log") as worktree:
        with pytest.raises(CommitHookBroken):
            await run_hooks(worktree)
        assert await read_change(worktree) == {"a": "new", "c": "new"}
        assert await worktree.remove() == ["notes.log"]


@pytest.mark.parametrize(
    ("script", "installation"),
    [
        ("tools/lint", f"mkdir -p .git/hooks; ln -s ../../tools/lint {PRE_COMMIT}"),
        ("tools/pre-commit", "git config core.hooksPath tools"),
        ("tools/pre-commit", "git config core.hooksPath $PWD/tools"),
        (".husky/pre-commit", "mkdir .husky/_; cp .husky/pre-commit .husky/_; git config core.hooksPath .husky/_"),
    ],
)
async def test_a_change_cannot_switch_off_its_hook(shop: Path, script: str, installation: str) -> None:
    """A hook runs as it was before the change, and an edit to it can still land."""
    install(shop, script, REFUSE_BAD)
    shell(shop, f"git add .; git commit -qm hook; {installation}")
    async with task(shop, f"echo bad > a; echo true > {script}") as worktree:
        with pytest.raises(CommitRefused):
            await run_hooks(worktree)
        shell(worktree.path, "echo good > a")
        await run_hooks(worktree)
        assert await read_change(worktree) == {"a": "good", script: "true"}


async def test_a_fresh_clone_needs_only_the_tool(shop: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A hook that is only configured runs if its tool exists and it is not switched off; a lack is named once."""
    commit_files(shop, {".husky/commit-msg": "false"})
    texts: list[str] = []
    hooks = CommitHooks(await open_checkout(shop), Project(target="main"), lambda event: texts.append(event.text))
    await hooks.announce_start(shop)
    assert not await hooks.find(shop)
    assert ["install husky" in text for text in texts] == [True]
    install(shop, "node_modules/.bin/husky", "")
    assert [hook.title for hook in await hooks.find(shop)] == ["commit-msg hook (husky)"]
    monkeypatch.setenv("HUSKY", "0")
    assert not await hooks.find(shop)


async def test_message_edits_are_kept(shop: Path) -> None:
    """A hook can add a trailer but not remove ours, and a refused follow-up message becomes the plain one."""
    install(shop, COMMIT_MSG, r'grep follow-up $1 && exit 1; printf "%s\n\nChange-Id: I1\n" "$(head -1 $1)" > $1')
    async with task(shop) as worktree:
        revision = await run_hooks(worktree, mark_follow_up(MESSAGE))
    assert revision.message == revision.follow_up_message == f"Add the tax\n\nChange-Id: I1\n{TRAILER}"


@pytest.mark.parametrize(
    ("hook", "script", "problem"),
    [
        (PRE_COMMIT, "git diff --cached --quiet || no-such-linter", "needs `no-such-linter`"),
        (PRE_COMMIT, "git branch --show-current | grep ^feature/", "even without a change"),
        (COMMIT_MSG, "echo 'Could not resolve host: example.com'; false", "network"),
        (COMMIT_MSG, "false", "last commit message"),
    ],
)
async def test_a_broken_hook_is_not_blamed_on_the_change(shop: Path, hook: str, script: str, problem: str) -> None:
    """A failure that no agent can repair names its cause and a way out."""
    install(shop, hook, script)
    async with task(shop) as worktree:
        worktree.state.failures = 1
        with pytest.raises(CommitHookBroken, match=f"{problem}.*SKIP="):
            await run_hooks(worktree)


async def test_message_rules_of_the_target_apply(shop: Path) -> None:
    """A message must pass a rule that is only for the target, unless that rule forbids every commit."""
    install(shop, COMMIT_MSG, '[ "$(git branch --show-current)" != main ] || grep ^fix: $1')
    async with task(shop) as worktree:
        with pytest.raises(CommitRefused):
            await run_hooks(worktree)
        install(shop, COMMIT_MSG, '[ "$(git branch --show-current)" != main ]')
        assert (await run_hooks(worktree)).message == MESSAGE


async def test_hooks_work_in_a_shallow_sha256_clone(tmp_path: Path) -> None:
    """The private repository has the user's object format and history limit."""
    commit = "git -C origin -c user.name=a -c user.email=a@example.com commit -q --allow-empty -m x"
    shell(tmp_path, f"git init -qb main --object-format=sha256 origin; {commit}; {commit}")
    git(tmp_path, "clone", "--no-local", "--depth=1", "origin", "shop")
    install(tmp_path / "shop", PRE_COMMIT, "git log origin/HEAD; echo fixed > a; git add a")
    async with task(tmp_path / "shop") as worktree:
        await run_hooks(worktree)
        assert await read_change(worktree) == {"a": "fixed"}


async def test_a_setup_installs_no_hooks(shop: Path) -> None:
    """A setup changes neither the user's settings nor their hooks, and loses none of their refs."""
    setup = 'touch "$(git rev-parse --git-common-dir)/hooks/pre-commit" && git config core.hooksPath x && git gc -q'
    config = (shop / ".git/config").read_text()
    async with task(shop, setup=setup):
        assert (shop / ".git/config").read_text() == config
        assert not (shop / PRE_COMMIT).exists()
        assert git(shop, "show", "main:a") == "old"


async def test_git_works_in_a_setup_and_deletes_no_stash(shop: Path) -> None:
    """A setup can clone its worktree and read included settings. Its garbage collection spares the user's reflogs."""
    shell(shop, "for n in 1 2; do echo $n > a; git stash -q; done")
    shell(shop, "git config include.path ../.gitconfig; git config -f .gitconfig team.name shop")
    async with task(shop, setup="git gc -q --prune=now && git config team.name && git clone -q . ../copy"):
        assert git(shop, "show", "stash@{1}:a") == "1"


async def test_hooks_find_the_private_tools(shop: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A hook runs if the setup has installed its tool into a folder that replaces a shared one."""
    monkeypatch.setenv("GOBIN", "/for-all")
    commit_files(shop, {"lefthook.yml": "pre-commit:"})
    async with task(shop, setup="mkdir -p $GOBIN; cd $GOBIN; echo true > lefthook; chmod +x lefthook") as worktree:
        await run_hooks(worktree)


async def test_the_setup_is_repeated_for_a_broken_hook(shop: Path) -> None:
    """If an agent has deleted a hook's program, the next attempt has it again."""
    install(shop, PRE_COMMIT, "./linter")
    setup = "echo true > linter; chmod +x linter"
    async with task(shop, "echo new > a; rm linter", setup) as worktree:
        with pytest.raises(CommitHookBroken):
            await run_hooks(worktree)
    async with task(shop, setup=setup) as worktree:
        await run_hooks(worktree)


async def test_nothing_is_skipped_silently(backlog: Backlog) -> None:
    """A hook still runs after the agent has deleted its tool, and a file that stays out of the commit is named."""
    commit_files(backlog.shop, {".husky/pre-commit": "echo fixed > a"})
    await backlog.add("touch a report.xml; rm -r node_modules")
    setup = "mkdir -p node_modules/.bin; ln -s /bin/sh node_modules/.bin/husky"
    await backlog.work("--setup", setup, check="touch report.xml")
    assert backlog.read("a") == "fixed"
    assert "report.xml" in backlog.texts("left out")[0]
    assert (await backlog.change("t-1"))["details"]["check"]["hooks"] == ["pre-commit hook (husky)"]


async def test_refusals_go_to_the_agent_and_a_broken_hook_pauses(backlog: Backlog) -> None:
    """A broken hook costs no agent run; a refused message is rewritten; review shows a change that stays refused."""
    install(backlog.shop, PRE_COMMIT, "no-such-linter")
    install(backlog.shop, COMMIT_MSG, "grep -Eq '^(feat|fix): ' $1")
    await backlog.add("echo new > a; if again; then echo 'feat: add the tax'; fi")
    await backlog.add("echo bad > a")
    await backlog.work()
    assert "no-such-linter" in backlog.texts("paused")[0]
    assert backlog.runs == ["t-1"]

    install(backlog.shop, PRE_COMMIT, REFUSE_BAD)
    await backlog.work()
    assert "pre-commit" in backlog.texts("hooks")[0]
    assert backlog.runs.count("t-1") == 2
    assert "    Change the shop" in backlog.received("t-1")["feedback"]["text"]
    assert git(backlog.shop, "log", "--format=%s", f"main..{LANDED}") == "feat: add the tax"
    review = (await backlog.review()).out
    assert "pre-commit hook" in review
    assert "a:bad" in review


@pytest.mark.parametrize("is_killed", [False, True])
@pytest.mark.parametrize(
    ("script", "edits"),
    [
        (REFUSE_BAD, {}),
        ("true", {}),
        ("git stash -q; false", {}),
        ("echo late > b; grep -q fixed a || echo fixed > a", {"a": "fixed", "b": "late"}),
    ],
)
async def test_the_users_work_survives_the_hooks(
    shop: Path, monkeypatch: pytest.MonkeyPatch, script: str, edits: dict[str, str], *, is_killed: bool
) -> None:
    """A taken-over worktree keeps its files, its edits to a hook, and whatever was edited while the hook ran."""
    install(shop, "tools/pre-commit", f"{script}\nexit")
    write_files(shop, {"tools/notes": "old\n", "gone": ""})
    shell(shop, "git add .; git commit -qm hook; git config core.hooksPath tools")
    if is_killed:
        monkeypatch.setattr(commit_hooks, "restore_checkpoint", lambda _: asyncio.sleep(0))
    async with task(shop, "echo bad > a; echo new | tee c > tools/notes; mv gone moved") as worktree:
        worktree.state.is_open_to_user = True
        with suppress(CommitRefused):
            await run_hooks(worktree)
        base, commit = await worktree.snapshot()
        assert git(shop, "diff", "--name-only", "--no-renames", "--diff-filter=D", base, commit) == "gone"
        expected = {"a": "bad", "b": "old", "c": "new", "tools/notes": "new"} | edits
        assert {path: git(shop, "show", f"{commit}:{path}") for path in expected} == expected


async def test_a_file_that_the_user_deletes_after_a_kill_stays_deleted(
    shop: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Without a stash, the next attempt does not take the deletion for the hook's."""
    install(shop, PRE_COMMIT, "true")
    monkeypatch.setattr(commit_hooks, "restore_checkpoint", lambda _: asyncio.sleep(0))
    async with task(shop, "touch private wanted") as worktree:
        worktree.state.is_open_to_user = True
        await run_hooks(worktree)
        (worktree.path / "private").unlink()

        assert git(shop, "diff", "--name-only", *await worktree.snapshot()) == "wanted"
