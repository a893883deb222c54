"""The worktree of a task: what lands, what stays, and what a killed attempt leaves."""

from __future__ import annotations

import asyncio
import json
import os
import shutil
import socket
import subprocess
from typing import TYPE_CHECKING, Any

import pytest
from tests.integration.command_line import run_command
from tests.integration.repositories import commit_files, git, scratch_repository, write_files
from tests.support.sample_tasks import make_task

from claudebench.base.machine.project import Project
from claudebench.client.records.change import FailedRun
from claudebench.client.worker.job import FailTask
from claudebench.errors import SettingsError
from claudebench.testing import eventually
from claudebench.work.git.command import GitError
from claudebench.work.model import LANDED, Feedback, FeedbackKind, RoundPhase, RoundState
from claudebench.work.worktrees.check import SetupFailed
from claudebench.work.worktrees.checkout import open_checkout
from claudebench.work.worktrees.directory import RECORD_FORMAT, WorktreeDirectory
from claudebench.work.worktrees.personal_instructions import lend_instructions
from claudebench.work.worktrees.worktrees import Worktrees

if TYPE_CHECKING:
    from pathlib import Path

    from claudebench.client.generated.types import Task
    from claudebench.testing import RawClient, Server
    from claudebench.work.worktrees.worktrees import Worktree

TASK = make_task(id="t-17", createdAt="2026-03-01T09:00:00Z")
LATER_TASK = make_task(id="t-17", createdAt="2026-04-01T09:00:00Z")
FILES = {"a": "a\n", "web/b": "b\n", ".gitignore": ".env\nreports/\n.claude/\n"}
ADD_SUBMODULE = ("-c", "protocol.file.allow=always", "submodule", "--quiet", "add")


@pytest.fixture
def shop(tmp_path: Path) -> Path:
    """A repository with a few files."""
    return scratch_repository(tmp_path / "shop", FILES)


async def open_worktrees(directory: Path, setup: str = "", prefix: str = "") -> Worktrees:
    """Return the worktrees of a repository, as a worker that starts in this directory has them."""
    return Worktrees(await open_checkout(directory), Project(target="main", setup=setup), prefix)


def check_out(worktrees: Worktrees, task: Task = TASK) -> Any:
    """Check out a task at the commit of the user."""
    return worktrees.check_out(task, git(worktrees.checkout.top, "rev-parse", "HEAD"))


def act(worktree: Worktree, script: str) -> None:
    """Run a shell script as the agent."""
    subprocess.run(("sh", "-ec", script), cwd=worktree.path, env=worktree.environment, check=True)


async def changes(worktree: Worktree) -> list[str]:
    """Return what would land, such as `M a`."""
    listed = git(worktree.path, "diff-tree", "-r", "--name-status", *await worktree.snapshot())
    return listed.replace("\t", " ").splitlines()


def land(shop: Path, files: dict[str, str | None]) -> str:
    """Add a commit to the landing branch, and leave `main` behind."""
    git(shop, "checkout", "-q", *((LANDED,) if git(shop, "branch", "--list", LANDED) else ("-b", LANDED)))
    commit = commit_files(shop, files)
    git(shop, "checkout", "-q", "main")
    return commit


def records(shop: Path) -> list[Path]:
    """Return what the repository keeps about worktrees."""
    return [*shop.glob(".git/claudebench-tasks/*"), *shop.glob(".git/worktrees/*")]


def kill_before_cleanup(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let attempts end as if the worker were killed."""
    monkeypatch.setattr("claudebench.work.worktrees.worktrees.Worktree.close", lambda _: asyncio.sleep(0))


async def test_a_worktree_without_work_is_removed(shop: Path) -> None:
    """A program runs on its own branch, in the directory that corresponds to that of the worker."""
    async with check_out(await open_worktrees(shop / "web")) as worktree:
        assert worktree.directory == shop.parent / "shop.worktrees" / "t-17" / "web"
        assert git(worktree.directory, "status", "--short", "--branch") == f"## {worktree.branch}"
        assert git(shop, "worktree", "prune", "--dry-run", "--verbose") == ""
        assert str(worktree.path) in git(shop, "worktree", "list")

    await eventually(lambda: not any(worktree.path.parent.iterdir()))
    assert git(shop, "for-each-ref", "--format=%(refname:short)") == "main"
    assert records(shop) == []


async def test_a_stored_record_keeps_its_keys(shop: Path) -> None:
    """A worktree continues where it was, also with an older version's feedback and a path that is not UTF-8."""
    worktrees = await open_worktrees(shop)
    async with check_out(worktrees) as worktree:
        act(worktree, "touch new")
    (file,) = (path for path in records(shop) if path.suffix == ".json")
    record = json.loads(file.read_text())
    assert {"own", "made", "memory"} <= record.keys()
    feedback = {"kind": "conflict", "text": "Resolve it", "files": ["\udcff"], "output": "1 failed"}
    record["memory"] |= {"phase": RoundPhase.REPAIR, "feedback": feedback}
    file.write_text(json.dumps(record))

    async with check_out(worktrees) as worktree:
        failures = [FailedRun(output="1 failed")]
        expected = Feedback(kind=FeedbackKind.CONFLICT, text="Resolve it", files=["\udcff"], failures=failures)
        assert worktree.state == RoundState(RoundPhase.REPAIR, feedback=expected)
        assert await changes(worktree) == ["A new"]


@pytest.mark.parametrize("version", [{}, {"format": RECORD_FORMAT + 1}], ids=["older", "newer"])
async def test_a_record_of_another_format_is_refused(shop: Path, version: dict[str, int]) -> None:
    """The record and the work stay as they are. Without the record, the task gets another worktree."""
    worktrees = await open_worktrees(shop)
    async with check_out(worktrees) as first:
        act(first, "touch new")
    (file,) = (path for path in records(shop) if path.suffix == ".json")
    record = json.loads(file.read_text())
    del record["format"]
    file.write_text(json.dumps(record | version))

    with pytest.raises(GitError, match="another version of ClaudeBench"):
        async with check_out(worktrees):
            pass
    assert worktrees.list_untrimmed() == []
    assert json.loads(file.read_text()) == record | version

    file.unlink()
    async with check_out(worktrees) as second:
        assert second.path != first.path
    assert (first.path / "new").exists()


async def test_the_state_outlasts_an_empty_worktree(shop: Path) -> None:
    """An agent that asked a question before it changed anything can resume its conversation."""
    worktrees = await open_worktrees(shop)
    async with check_out(worktrees) as worktree:
        worktree.state.conversation = "c-1"
        worktree.save_state()
    newer = commit_files(shop, {"news": ""})

    async with check_out(worktrees) as worktree:
        assert (worktree.is_new, worktree.base, worktree.state) == (True, newer, RoundState(conversation="c-1"))
        assert await worktree.remove() == []
    assert records(shop) == []


async def test_the_worktrees_of_a_submodule_lie_next_to_it(shop: Path) -> None:
    """They are not within the `.git` directory, where git keeps the objects of a submodule."""
    git(shop, *ADD_SUBMODULE, str(shop), "lib")

    async with check_out(await open_worktrees(shop / "lib")) as worktree:
        assert worktree.path == shop / "lib.worktrees" / "t-17"
        assert git(worktree.path, "rev-parse", "--show-toplevel") == str(worktree.path)


async def test_another_task_with_the_same_id_gets_another_worktree(shop: Path) -> None:
    """After a reset of the server, a task continues no former work, and takes no branch or folder of the user."""
    git(shop, "branch", "claudebench/t-17-2")
    write_files(shop.parent, {"shop.worktrees/t-17-3/mine": ""})
    own = await open_worktrees(shop)
    other = await open_worktrees(shop, prefix="billing-")
    names = []

    for worktrees, task in ((own, TASK), (own, LATER_TASK), (other, LATER_TASK), (own, LATER_TASK)):
        async with check_out(worktrees, task) as worktree:
            act(worktree, "touch file")
            names.append(worktree.path.name)

    assert names == ["t-17", "t-17-4", "billing-t-17", "t-17-4"]


async def test_two_programs_of_a_task_do_not_run_at_the_same_time(shop: Path) -> None:
    """The second one waits for the first, whose worker can have lost the task without noticing it."""
    worktrees = await open_worktrees(shop)

    async def attempt() -> list[str]:
        async with check_out(worktrees) as worktree:
            return await changes(worktree)

    async with check_out(worktrees) as worktree:
        second = asyncio.create_task(attempt())
        await asyncio.wait((second,), timeout=0.2)
        act(worktree, "touch late")
    assert await second == ["A late"]


async def test_a_repository_needs_a_commit(tmp_path: Path) -> None:
    """The error explains what to do, before any task is claimed."""
    git(tmp_path, "init", "-q", "--bare", "shop.git")
    for directory in (tmp_path, tmp_path / "shop.git"):
        with pytest.raises(SettingsError, match="need a checkout of a Git repository"):
            await open_checkout(directory)
    git(tmp_path, "init", "-q")
    with pytest.raises(SettingsError, match="commit first"):
        await open_checkout(tmp_path)


@pytest.mark.parametrize(
    ("script", "expected"),
    [
        ("echo 1 > a; git commit -qam a; git checkout -qb other; rm web/b; touch 'n ew'", ["M a", "A n ew", "D web/b"]),
        ("git update-index --skip-worktree a; echo 1 > a", ["M a"]),
        ("git update-index --assume-unchanged a; echo 1 > a", ["M a"]),
        ("git sparse-checkout set docs; echo 1 > a", ["M a"]),
        ("mv web www; ln -s www web; rm a; mkdir a; touch a/c", ["D a", "A a/c", "A web", "D web/b", "A www/b"]),
        ("mkdir reports; touch reports/x reports/y; git add -f reports/x", ["A reports/x"]),
        ("echo a >> .gitignore; git rm -q --cached a", ["M .gitignore", "D a"]),
        ("mkdir __pycache__ env; touch __pycache__/a.pyc env/pyvenv.cfg env/x; git add -A; touch .coverage", []),
        ("git init -q empty; git clone -q . lib; git add lib 2> /dev/null; git commit -qm lib", []),
        ("git checkout -q --orphan new; echo 1 > a", ["M a"]),
        ("rm .git; git init -q; echo 1 > a", ["M a"]),
    ],
)  # fmt: skip
async def test_the_change_is_what_the_agent_left(shop: Path, script: str, expected: list[str]) -> None:
    """It has the files as they are, committed or not, but no caches and no nested repositories."""
    async with check_out(await open_worktrees(shop)) as worktree:
        act(worktree, script)
        base, commit = await worktree.snapshot()

        assert git(shop, "diff-tree", "-r", "--name-status", base, commit).replace("\t", " ").splitlines() == expected
        assert (commit == base) == (not expected)
        assert await worktree.snapshot() == (base, commit)


async def test_a_committed_cache_is_no_cache(shop: Path) -> None:
    """A repository can have `node_modules` as test data."""
    commit_files(shop, {"data/node_modules/a.js": ""})
    async with check_out(await open_worktrees(shop)) as worktree:
        act(worktree, "echo 1 | tee data/node_modules/a.js data/node_modules/b.js")
        assert await changes(worktree) == ["M data/node_modules/a.js", "A data/node_modules/b.js"]


async def test_files_of_the_setup_are_no_change(shop: Path) -> None:
    """This holds if the agent runs the setup again and commits everything, but not for a file that it edits."""
    setup = (
        "echo 1 > uv.lock; echo 1 > a; mkdir -p vendor reports; test -e vendor/x || touch vendor/x; chmod 500 vendor"
    )
    async with check_out(await open_worktrees(shop, setup)) as worktree:
        act(worktree, f"{setup}; git add -A; git commit -qm all")
        assert await changes(worktree) == []
        await worktree.update(land(shop, {"other": ""}))
        assert (await changes(worktree), (worktree.path / "a").read_text()) == ([], "1\n")
        act(worktree, "echo 2 > uv.lock")
        assert await changes(worktree) == ["A uv.lock"]
        assert await worktree.remove() == []
    await eventually(lambda: not any(worktree.path.parent.iterdir()))


async def test_personal_instructions_are_lent_and_never_land(shop: Path) -> None:
    """The agent reads them. Even if it edits and commits them, they do not land, and do not keep the worktree."""
    personal = [".claude/rules/web/a.md", "CLAUDE.local.md", "web/AGENTS.override.md"]
    write_files(shop, dict.fromkeys([*personal, "notes.md", "node_modules/x/AGENTS.md"], "mine\n"))
    async with check_out(await open_worktrees(shop)) as worktree:
        await lend_instructions(worktree.files)
        assert git(worktree.path, "ls-files", "--others").split() == personal
        act(worktree, "echo 2 | tee a CLAUDE.local.md; git add -f .; git commit -qm all")

        assert await worktree.list_changed() == ["a"]
        assert await changes(worktree) == ["M a"]
        assert "the edits of CLAUDE.local.md are discarded" in worktree.state.note
        assert await worktree.remove() == []


async def test_personal_instructions_do_not_land_from_a_moved_folder(shop: Path) -> None:
    """A copy that has moved with its folder is still the user's text."""
    write_files(shop, {"web/CLAUDE.local.md": "mine\n"})
    async with check_out(await open_worktrees(shop)) as worktree:
        await lend_instructions(worktree.files)
        act(worktree, "git mv web app; cp -r app copy")

        assert await changes(worktree) == ["A app/b", "A copy/b", "D web/b"]
        assert not list(worktree.path.rglob("CLAUDE.local.md"))


async def test_personal_instructions_lead_to_no_other_file(shop: Path) -> None:
    """Only the user's own links are followed, no committed file is replaced, and no original is deleted."""
    write_files(shop.parent, {"key": "secret", "dotfiles/rules": "mine"})
    (shop / "rules").symlink_to(shop.parent / "key")
    git(shop, "add", "rules")
    commit_files(shop, {"GEMINI.md": "shared"})
    git(shop, "rm", "--cached", "GEMINI.md")
    write_files(shop, {"GEMINI.md": "mine", "web/CLAUDE.md": "mine"})
    (shop / "AGENTS.md").symlink_to("rules")
    (shop / "CLAUDE.local.md").symlink_to(shop.parent / "dotfiles/rules")
    async with check_out(await open_worktrees(shop)) as worktree:
        await lend_instructions(worktree.files)
        texts = {file.name: file.read_text() for file in worktree.path.glob("*.md")}
        act(worktree, f"rm -r web; ln -s {shop}/web")

    assert texts == {"CLAUDE.local.md": "mine", "GEMINI.md": "shared"}
    assert (shop / "web/CLAUDE.md").exists()


@pytest.mark.parametrize("is_packed", [False, True])
@pytest.mark.parametrize("is_for_agent", [True, False], ids=["agent", "check"])
async def test_no_script_can_reach_the_stash(shop: Path, *, is_packed: bool, is_for_agent: bool) -> None:
    """Each stash command leaves the user's entries and the agent's files alone, and other commands of git work."""
    for text in ("older", "newer"):
        write_files(shop, {"a": text})
        git(shop, "stash")
    if is_packed:
        git(shop, "pack-refs", "--all")
    entries = git(shop, "stash", "list", "--format=%H")
    async with check_out(await open_worktrees(shop)) as worktree:
        with worktree.files.protect_settings(is_for_agent=is_for_agent):
            act(worktree, "touch new; for verb in -u pop 'apply 1' drop clear; do git stash $verb || true; done")
            act(worktree, "git add new; git commit -qm new; git log --all; git clone -q . ../copy")

        assert await changes(worktree) == ["A new"]
    assert git(shop, "stash", "list", "--format=%H") == entries


async def test_ignored_files_are_included_and_never_land(shop: Path) -> None:
    """The list is the user's, names only ignored files, and a link of the agent does not lead the copy elsewhere."""
    write_files(
        shop, {".worktreeinclude": ".env\ndraft\nkey", ".env": "1", "draft": "", "reports/key": "", "reports/x": ""}
    )
    worktrees = await open_worktrees(shop)
    async with check_out(worktrees) as worktree:
        assert git(worktree.path, "ls-files", "--others").split() == [".env", "reports/key"]
        act(worktree, "echo x > .worktreeinclude; echo 2 > .env; git add -f .env; rm -r reports; ln -s .. reports")
        assert await changes(worktree) == ["A .worktreeinclude", "A reports"]
    write_files(shop, {".env": "33"})

    async with check_out(worktrees) as worktree:
        assert not (worktree.path.parent / "key").exists()
        assert await worktree.remove() == [".env"]
        assert (worktree.path / ".env").read_text() == "2\n"


@pytest.mark.parametrize(
    ("script", "kept"),
    [
        ("echo only > reports/audit.md", "reports/"),
        ("git worktree add -q .claude/helper -b helper; echo only > .claude/helper/fix.py", ".claude/"),
        ("git init -q lib; git -C lib -c user.name=a -c user.email=a@b commit -q --allow-empty -m only", "lib/"),
        ("rm .git; git init -q", ".git/"),
    ],
)
async def test_the_only_copy_of_a_file_stays(shop: Path, script: str, kept: str) -> None:
    """This includes a file in a directory that the setup made."""
    async with check_out(await open_worktrees(shop, "mkdir reports; touch reports/empty")) as worktree:
        act(worktree, script)
        assert (await worktree.snapshot()).commit == worktree.base
        assert await worktree.remove() == [kept]
    assert (worktree.path / kept).exists()


async def test_commits_that_the_agent_left_behind_stay(shop: Path) -> None:
    """The branch of the task follows the agent to another branch, and its former commits get a branch."""
    async with check_out(await open_worktrees(shop)) as worktree:
        act(worktree, "echo 1 > a; git commit -qam first-idea; git checkout -q --detach main; touch new")
        assert await changes(worktree) == ["A new"]
        await worktree.remove()
    assert "first-idea" in git(shop, "log", "--branches", "--format=%s")


async def test_a_submodule_can_be_used_but_not_moved(shop: Path, tmp_path: Path) -> None:
    """The setup fills it. An edit in it is not deleted, and a new commit in it is refused."""
    git(shop, *ADD_SUBMODULE, str(scratch_repository(tmp_path / "lib", {"x": ""})), "lib")
    git(shop, "commit", "-qm", "lib")
    worktrees = await open_worktrees(shop, "git -c protocol.file.allow=always submodule update --init")
    async with check_out(worktrees) as worktree:
        assert (worktree.path / "lib" / "x").exists()
    assert not worktree.path.exists()

    async with check_out(worktrees) as worktree:
        act(worktree, "echo 1 > lib/x")
        assert await worktree.remove() == ["lib"]
        git(worktree.path / "lib", "commit", "-qam", "x")
        with pytest.raises(FailTask, match="submodule lib cannot land"):
            await worktree.snapshot()


async def test_an_update_leaves_conflicts_as_markers(shop: Path) -> None:
    """No merge is left half done, and the resolved work is a change of the new tip."""
    async with check_out(await open_worktrees(shop)) as worktree:
        act(worktree, "echo mine > a; touch new")
        tip = land(shop, {"a": "theirs\n", "other": ""})

        assert await worktree.update(tip) == worktree.unresolved() == ["a"]
        assert git(worktree.path, "status", "--short", "--branch") == f"## {worktree.branch}"
        act(worktree, "grep -q mine a; grep -q theirs a; echo both > a")
        assert (await changes(worktree), worktree.base, worktree.unresolved()) == (["M a", "A new"], tip, [])


@pytest.mark.parametrize(
    "script",
    [
        f"git merge -q {LANDED} || echo both > a",
        f"git merge -q {LANDED} || echo both > a; git commit -qam merged",
        f"git rebase -q {LANDED} || echo both > a; git add a; GIT_EDITOR=true git rebase --continue",
    ],
)
async def test_an_agent_can_take_in_landed_work_itself(shop: Path, script: str) -> None:
    """Its change is then measured from that work, so the conflict that it resolved does not return."""
    async with check_out(await open_worktrees(shop)) as worktree:
        tip = land(shop, {"a": "theirs\n", "other": ""})
        act(worktree, f"echo mine > a; git commit -qam mine; {script}")
        assert (await changes(worktree), worktree.base, worktree.unresolved()) == (["M a"], tip, [])


async def test_an_unfinished_rebase_hides_no_markers(shop: Path) -> None:
    """The work returns to where the rebase began. The markers that it had there still keep it from landing."""
    async with check_out(await open_worktrees(shop)) as worktree:
        act(worktree, "echo mine > a")
        assert await worktree.update(land(shop, {"a": "theirs\n"})) == ["a"]
        act(worktree, f"git rebase -q {LANDED} || echo both > a; git add a")
        assert (await changes(worktree), worktree.unresolved()) == (["M a"], ["a"])


async def test_a_reset_does_not_revert_landed_work(shop: Path) -> None:
    """The change is measured from the commit to which the agent went back, or the worker with an outdated tip."""
    tip = land(shop, {"other": ""})
    async with (await open_worktrees(shop)).check_out(TASK, tip) as worktree:
        act(worktree, "git reset -q --hard main; touch new")
        assert await changes(worktree) == ["A new"]
        for base in (tip, git(shop, "rev-parse", "main")):
            await worktree.update(base)
            assert (await changes(worktree), worktree.base) == (["A new"], base)


@pytest.mark.parametrize(
    ("script", "unresolved"),
    [
        ('cd "$(git rev-parse --git-dir)"; touch index.lock HEAD.lock ../../refs/heads/claudebench/t-17.lock', []),
        ("git checkout -q --detach", []),
        (f"git rebase {LANDED} || echo half > half", []),
        (f"git cherry-pick {LANDED} || true", ["a"]),
        ("git bisect start HEAD main", []),
        ("rm -rf $PWD", []),
        ("rm .git; git -C ../../shop worktree prune", []),
        ("cd ..; rm -rf t-17; ln -s ../shop t-17", []),
    ],
)
async def test_the_next_attempt_continues_after_a_kill(
    shop: Path, monkeypatch: pytest.MonkeyPatch, script: str, unresolved: list[str]
) -> None:
    """It finds all commits of the agent on a clean branch, and the user's checkout is not touched."""
    kill_before_cleanup(monkeypatch)
    worktrees = await open_worktrees(shop)
    land(shop, {"a": "theirs\n"})
    async with check_out(worktrees) as worktree:
        act(worktree, f"echo mine > a; git commit -qam 1; touch new; git add new; git commit -qm 2; {script}")

    async with check_out(worktrees) as worktree:
        assert git(worktree.path, "status") == "On branch claudebench/t-17\nnothing to commit, working tree clean"
        assert (await changes(worktree), worktree.unresolved()) == (["M a", "A new"], unresolved)
    assert git(shop, "status", "--short", "--branch") == "## main"
    assert bool(git(shop, "log", "--branches", "--", "half")) == ("half" in script)


async def test_an_interrupted_checkout_is_no_change(shop: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Files that a killed creation or update did not write do not count as deleted."""
    kill_before_cleanup(monkeypatch)
    worktrees = await open_worktrees(shop)
    set_head = WorktreeDirectory.set_head

    async def die(files: WorktreeDirectory, commit: str) -> None:
        if files.record.moving_to:
            shutil.rmtree(files.path / "web")
            monkeypatch.setattr(WorktreeDirectory, "set_head", set_head)
            raise InterruptedError
        await set_head(files, commit)

    monkeypatch.setattr(WorktreeDirectory, "set_head", die)
    with pytest.raises(InterruptedError):
        await check_out(worktrees).__aenter__()
    async with check_out(worktrees) as worktree:
        act(worktree, "echo mine > a")
        monkeypatch.setattr(WorktreeDirectory, "set_head", die)
        with pytest.raises(InterruptedError):
            await worktree.update(tip := land(shop, {"a": "theirs\n", "web/c": ""}))

    async with check_out(worktrees) as worktree:
        assert (await changes(worktree), worktree.base, worktree.unresolved()) == (["M a"], tip, ["a"])


async def test_the_setup_runs_until_it_has_finished_once(shop: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """It runs again after a kill and for a changed manifest. What its first half did is undone."""
    kill_before_cleanup(monkeypatch)
    runs = shop.parent / "runs"
    started = asyncio.Event()
    first_half = "mkdir .venv; touch .venv/broken half; echo half | tee tracked; sleep 600"
    setup = f"test -e {runs} || {{ echo > {runs}; {first_half}; }}; echo >> {runs}"
    commit_files(shop, {"tracked": ""})
    worktrees = await open_worktrees(shop, setup)
    start = git(shop, "rev-parse", "HEAD")
    killed = asyncio.create_task(worktrees.check_out(TASK, start, lambda _: started.set()).__aenter__())
    await started.wait()
    killed.cancel()

    async with check_out(worktrees) as worktree:
        act(worktree, "test ! -e half; test ! -e .venv; test ! -s tracked; touch new; mkdir reports; touch reports/x")
    async with check_out(worktrees) as worktree:
        await worktree.update(land(shop, {"other": ""}))
        assert len(runs.read_text()) == 2
        await worktree.update(land(shop, {"web/package.json": "{}"}))
        assert (len(runs.read_text()), await changes(worktree), await worktree.remove()) == (3, ["A new"], ["reports/"])


async def test_a_setup_that_works_only_once_starts_afresh(shop: Path) -> None:
    """If it fails in a used worktree, it runs again without its earlier files, and the agent's files stay."""
    async with check_out(await open_worktrees(shop, "mkdir .venv vendor && touch vendor/a")) as worktree:
        act(worktree, 'touch new .venv/old "$TMPDIR/notes"; mkdir reports; touch reports/x')
        await worktree.update(land(shop, {"uv.lock": ""}))

        assert (worktree.stale_manifests, await changes(worktree)) == ([], ["A new"])
        act(worktree, 'test ! -e .venv/old; ls .venv vendor/a reports/x "$TMPDIR/notes"')


async def test_a_killed_setup_leaves_the_agents_edit_as_it_was(shop: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Both agents and package managers write lock files."""
    kill_before_cleanup(monkeypatch)
    is_slow = shop.parent / "is-slow"
    started = asyncio.Event()
    commit_files(shop, {"lock": "old\n", "package.json": ""})
    worktrees = await open_worktrees(shop, f"if rm {is_slow} 2>/dev/null; then echo half | tee lock; sleep 600; fi")
    start = git(shop, "rev-parse", "HEAD")
    async with worktrees.check_out(TASK, start, lambda _: started.set()) as worktree:
        act(worktree, f"echo new >> lock; touch {is_slow}")
        killed = asyncio.create_task(worktree.update(land(shop, {"package.json": "{}"})))
        await started.wait()
        killed.cancel()
        await asyncio.wait([killed])

    async with check_out(worktrees) as worktree:
        assert (worktree.path / "lock").read_text() == "old\nnew\n"


@pytest.mark.parametrize("failures", [1, 2])
async def test_the_edits_of_a_failed_setup_are_no_work(shop: Path, failures: int) -> None:
    """Its tracked files are restored, whether or not the second try passes."""
    runs = shop.parent / "runs"
    commit_files(shop, {"lock": "whole\n", "package.json": ""})
    setup = f"test ! -e new || {{ echo >> {runs}; test $(wc -l < {runs}) -gt {failures}; }} || ! echo half > lock"
    worktrees = Worktrees(await open_checkout(shop), Project(target="main", setup=setup, check="true"))
    async with check_out(worktrees) as worktree:
        act(worktree, "touch new")
        await worktree.update(land(shop, {"package.json": "{}"}))

        assert runs.read_text() == "\n\n"
        assert (worktree.path / "lock").read_text() == "whole\n"


async def test_a_failed_setup_stops_only_a_task_without_work(shop: Path) -> None:
    """A change that breaks the setup goes back to the agent, which could otherwise never fix it."""
    worktrees = await open_worktrees(shop, "touch half; grep a a || { echo broken; exit 1; }")
    async with check_out(worktrees) as worktree:
        act(worktree, "echo 1 > a")
        assert await worktree.update(land(shop, {"a": "2\n"})) == ["a"]
        await worktree.remove()

    with pytest.raises(SetupFailed) as failure:
        await worktrees.check_out(TASK, git(shop, "rev-parse", LANDED)).__aenter__()
    assert failure.value.output == "broken"
    assert not worktree.path.exists()


async def test_the_environment_leads_into_the_worktree(shop: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """No variable names the user's checkout, not even through a link. Each worktree has its own free port."""
    (link := shop.with_name("link")).symlink_to(shop)
    worktrees = await open_worktrees(shop / "web")
    path = os.environ["PATH"]
    for name in ("PWD", "OLDPWD", "INIT_CWD", "VIRTUAL_ENV", "GIT_WORK_TREE"):
        monkeypatch.setenv(name, str(shop))
    monkeypatch.setenv("PATH", f"{link}/.venv/bin:{path}")

    async with (
        check_out(worktrees) as first,
        check_out(worktrees, make_task(id="t-18", createdAt=TASK.created_at)) as second,
    ):
        found = first.environment
        assert (found["PWD"], found["INIT_CWD"]) == (str(first.directory), str(first.path))
        assert found["PATH"] == f"{first.path}/.venv/bin:{path}"
        assert not found.keys() & {"OLDPWD", "VIRTUAL_ENV", "GIT_WORK_TREE"}
        assert found["PORT"] != second.environment["PORT"]
        socket.create_server(("127.0.0.1", int(found["PORT"]))).close()


async def test_no_file_of_an_agent_makes_git_run_a_command(shop: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The worker runs no hook, monitor or driver of a worktree, and the user's own filter keeps working."""
    canary = shop.parent / "canary"
    attributes = "a filter=own merge=own diff=own\nevil filter=large\n"
    commit_files(shop, {"upper.sh": "tr a-z A-Z", "driver.sh": "exit 1", ".gitattributes": "a merge=own\n"})
    settings = {
        "core.hooksPath": ".husky", "core.fsmonitor": "./evil", "extensions.worktreeConfig": "true",
        "filter.own.clean": "sh upper.sh", "filter.own.smudge": "cat", "merge.own.driver": "sh driver.sh",
        "diff.own.textconv": "sh driver.sh", "include.path": "../more", "submodule.recurse": "true",
        "filter.large.clean": "git-lfs clean -- %f",
    }  # fmt: skip
    git(shop, *ADD_SUBMODULE, str(shop), "lib")
    git(shop, "commit", "-qm", "lib")
    for name, value in settings.items():
        git(shop, "config", name, value)
    monkeypatch.setenv("PATH", f".:{os.environ['PATH']}")
    worktrees = Worktrees(await open_checkout(shop), Project(target="main", check="true"))
    evil = f"#!/bin/sh\necho $0 >> {canary}\n"
    config = (
        f'[core]\nfsmonitor = echo >> {canary}\n[filter "evil"]\nclean = echo >> {canary}\nsmudge = echo >> {canary}\n'
    )
    hooks = [f".husky/{each}" for each in ("reference-transaction", "post-checkout", "post-index-change", "pre-commit")]
    tip = land(shop, {"a": "theirs\n"})

    async with check_out(worktrees) as worktree:
        act(worktree, "git clone -q ../../shop/lib lib; git clone -q ../../shop nested; git add nested 2> /dev/null")
        write_files(worktree.path, dict.fromkeys(("evil", "git-lfs", "upper.sh", "driver.sh", *hooks), evil))
        write_files(worktree.path, {f"{each}/.gitattributes": "* filter=evil\n" for each in ("web", "lib", "nested")})
        write_files(worktree.path, dict.fromkeys(("more", "lib/.git/config", "nested/.git/config"), config))
        write_files(worktree.path, {"a": "mine\n", "web/b": "c\n", "lib/a": "b\n", "nested/a": "b\n"})
        write_files(worktree.path, {".gitattributes": attributes, ".git": "gitdir: nested/.git\n"})
        write_files(shop / ".git/worktrees/claudebench-t-17", {"config.worktree": config})
        act(worktree, "chmod +x evil git-lfs .husky/*")

        commit = (await worktree.snapshot()).commit
        assert (await worktrees.run_check(commit)).state == "passed"
        assert await worktree.update(tip) == ["a"]
        await worktree.remove()

    assert not canary.exists(), canary.read_text()
    assert git(shop, "cat-file", "blob", f"{commit}:a") == "MINE"


@pytest.mark.asyncio(loop_scope="session")
async def test_a_task_shows_the_worktree_that_stays(shop: Path, shared: Server, asking: RawClient) -> None:
    """It stays after a failure with changes, and after a landing without the only copy of a file, which is named."""
    for text in ("touch new; exit 1", "exit 1", "touch new", "touch other; mkdir reports; touch reports/audit.md"):
        await asking.call("task.create", text=text, maxAttempts=1)
    options = ("--until-empty", "--check", "", "--url", shared.url, "--workspace", asking.path.split("/")[2])
    home = {"HOME": str(shop.parent), "XDG_CONFIG_HOME": str(shop.parent / "config")}

    done = await run_command(
        shop, "work", "--no-sandbox", *options, "sh", "-c", 'eval "$1"', "sh", "{text}", environment=home
    )

    tasks = [await asking.call("task.get", id=f"t-{number}") for number in range(1, 5)]
    failed, empty, landed, kept = (each["metadata"]["worktree"] for each in tasks)
    assert [each["status"] for each in tasks] == ["failed", "failed", "completed", "completed"]
    assert (git(shop, "diff", "--name-only", "main", failed["branch"]), empty, landed) == ("new", None, None)
    assert f"{kept['path']} is kept, because it has reports/" in done.out
    assert (shop / kept["path"] / "reports" / "audit.md").exists()
    removal = done.out.partition("to delete it: ")[2].splitlines()[0]
    await asyncio.to_thread(subprocess.run, ("sh", "-c", removal), cwd=shop, check=True)
    assert not (shop / kept["path"]).exists()


def rewrite(shop: Path, files: dict[str, str | None]) -> str:
    """Replace all landed work by one commit."""
    git(shop, "branch", "--force", LANDED, "main")
    return land(shop, files)


@pytest.mark.parametrize(
    "script",
    [
        "true",
        f"git merge -q --no-edit {LANDED}",
        f"git merge -q --no-commit {LANDED}",
        f"git rebase -q {LANDED}",
        f"git rebase -q --onto {LANDED} HEAD^",
        f"git reset -q --hard {LANDED}; echo mine > new",
        f"git reset -q --soft {LANDED}",
        "git merge -q --no-edit main",
        "git rebase -q main",
        "git reset -q --soft HEAD^; git commit -q --amend --no-edit",
    ],
)
async def test_a_rewritten_landing_branch_is_no_part_of_the_change(shop: Path, script: str) -> None:
    """Whatever the agent does with git, its change neither brings dropped work back nor reverts anything."""
    start = land(shop, {"dropped": "1\n"})
    async with (await open_worktrees(shop)).check_out(TASK, start) as worktree:
        commit_files(shop, {"by-user": "2\n"})
        rewrite(shop, {"dropped-later": "3\n"})
        act(worktree, f"echo mine > new; git add new; git commit -qm mine; {script}")
        tip = rewrite(shop, {"other": "4\n"})

        assert await changes(worktree) == ["A new"]
        act(worktree, "git commit -q --allow-empty -m more")
        assert await worktree.update(tip) == []
        assert (await changes(worktree), worktree.base) == (["A new"], tip)


async def test_the_base_survives_garbage_collection(shop: Path) -> None:
    """It is still needed when neither the landing branch nor the task's branch contains it."""
    async with (await open_worktrees(shop)).check_out(TASK, land(shop, {"dropped": "1\n"})) as worktree:
        rewrite(shop, {"other": ""})
        act(worktree, "touch new; git commit -q --amend -m mine; git reflog expire --expire=now --all; git prune")
        assert await changes(worktree) == ["A new"]


async def test_an_evicted_change_is_restored_once_below_its_correction(
    shop: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Neither a kill during the move nor a later call applies it again."""
    kill_before_cleanup(monkeypatch)
    land(shop, {"dropped": "0\n"})
    evicted = [land(shop, {"first": "1\n"}), land(shop, {"second": "2\n"})]
    tip = rewrite(shop, {"other": ""})
    worktrees = await open_worktrees(shop)

    async def die(files: WorktreeDirectory, _commit: str) -> None:
        if files.record.moving_to:
            raise InterruptedError

    async with worktrees.check_out(TASK, evicted[-1]) as worktree:
        act(worktree, "echo corrected > first")
        assert not worktree.has_restored(evicted)
        with monkeypatch.context() as patch:
            patch.setattr(WorktreeDirectory, "set_head", die)
            with pytest.raises(InterruptedError):
                await worktree.update(tip, evicted)

    async with worktrees.check_out(TASK, tip) as worktree:
        assert worktree.has_restored(evicted)
        act(worktree, "grep -q corrected first; rm second")
        assert await worktree.update(land(shop, {"newer": ""}), evicted) == []
        assert await changes(worktree) == ["A first"]


@pytest.mark.parametrize("script", ["true", "echo mine > a"])
async def test_a_restored_conflict_has_one_set_of_markers(shop: Path, script: str) -> None:
    """That holds for a new worktree, and for one that still has the same work."""
    evicted = [land(shop, {"a": "mine\n"})]
    tip = rewrite(shop, {"a": "theirs\n"})
    async with check_out(await open_worktrees(shop)) as worktree:
        act(worktree, script)

        assert await worktree.update(tip, evicted) == await worktree.update(tip, evicted) == ["a"]
        assert (worktree.path / "a").read_text().count("<<<<<<<") == 1


async def test_a_restored_change_gets_its_dependencies(shop: Path) -> None:
    """The setup runs again, although the landed manifests are the same."""
    evicted = [land(shop, {"uv.lock": "mine\n"})]
    async with check_out(await open_worktrees(shop, "cat uv.lock > installed || true")) as worktree:
        await worktree.update(worktree.base, evicted)

        assert ((worktree.path / "installed").read_text(), worktree.stale_manifests) == ("mine\n", [])
        assert await changes(worktree) == ["A uv.lock"]


@pytest.mark.parametrize(
    ("setup", "script"), [("", "touch new"), ("! grep theirs *.lock", "touch new"), ("true", "echo mine > uv.lock")]
)
async def test_dependencies_that_were_not_installed_are_reported(shop: Path, setup: str, script: str) -> None:
    """The causes are no setup, a failed setup, and markers. A later attempt still finds the report."""
    worktrees = await open_worktrees(shop, setup)
    async with check_out(worktrees) as worktree:
        act(worktree, script)
        await worktree.update(land(shop, {"other": "1"}))
        assert worktree.stale_manifests == []
        await worktree.update(land(shop, {"uv.lock": "theirs\n"}))

    async with check_out(worktrees) as worktree:
        assert worktree.stale_manifests == ["uv.lock"]
        worktree.clear_stale_manifests()
        assert worktree.stale_manifests == []
