"""`claudebench task takeover`, and the other ways of finishing a task by hand."""

from __future__ import annotations

import asyncio
import os
import signal
import sys
from typing import TYPE_CHECKING

import pytest
from tests.integration.command_line import run_command
from tests.integration.repositories import commit_files, git
from tests.integration.work.backlog import HELD_CHECK
from tests.support.pages import read_page
from tests.support.sample_pull_requests import add_issue
from tests.support.sample_tasks import make_task
from tests.support.terminal import open_terminal

from claudebench.client.async_client import AsyncClient
from claudebench.errors import Conflict, Stale, Unauthorized
from claudebench.work.model import LANDED, is_taken_over
from claudebench.work.runner.idle_worktrees import IDLE_MAX_S, _is_abandoned
from claudebench.work.worktrees.worktrees import StoredWorktree

if TYPE_CHECKING:
    from pathlib import Path

    from tests.integration.command_line import CommandResult
    from tests.integration.work.backlog import Backlog

    from claudebench.testing import Server

ELSEWHERE = {"path": "/nowhere/shop.worktrees/t-1", "branch": "claudebench/t-1", "host": "build-box"}


async def run_task(backlog: Backlog, *words: str, folder: Path | None = None) -> CommandResult:
    """Run `claudebench task`."""
    return await run_command(folder or backlog.shop, "task", *words, *backlog.address, environment=backlog.variables)


async def hold_new_task(backlog: Backlog) -> Path:
    """Create t-1, take it over, and return its worktree."""
    await backlog.add("", maxAttempts=1)
    await run_task(backlog, "takeover", "t-1")
    return backlog.home / f"shop.worktrees/{backlog.address[-1]}-t-1"


async def start_elsewhere(backlog: Backlog) -> None:
    """Let a worker on another machine begin t-1, with epoch 1."""
    await backlog.add("")
    await backlog.client.call("system.register", instanceId="far", roles=[])
    await backlog.client.call("task.claim", instanceId="far")
    await backlog.client.call("change.update", taskId="t-1", epoch=1, series="shared/main", state="working")
    await backlog.client.call("task.update", id="t-1", updates={"metadata": {"worktree": ELSEWHERE}})


async def test_the_users_work_lands_without_an_agent(backlog: Backlog, shared: Server) -> None:
    """A takeover stops the agent, a failed check returns to the user, and the fix lands with their commit message."""
    worktree = backlog.home / f"shop.worktrees/{backlog.address[-1]}-t-1"
    await backlog.add("touch bad; trap 'touch last; exit' TERM; touch ~/begun; wait_until false", maxAttempts=1)
    async with backlog.working():
        await backlog.wait_for_file("begun")
        entry = await run_task(backlog, "takeover", "t-1")
        assert str(worktree) in entry.out
        assert "2 changed files" in entry.out
        assert (worktree / "last").exists()
    assert backlog.texts("taken over") == ["Change the shop"]

    (worktree / "list").write_text("whole\n")
    git(worktree, "commit", "-am", "Finish the list")
    refused = await run_task(backlog, "takeover", "t-1", "--submit")
    assert refused.code == 1
    assert "bad is there" in refused.out
    assert is_taken_over(make_task(**await backlog.get("t-1")))

    (worktree / "bad").unlink()
    assert (await run_task(backlog, "takeover", "t-1", "--submit", folder=worktree)).code == 0
    assert git(backlog.shop, "log", "-1", "--format=%s", LANDED) == "Finish the list"
    assert backlog.files == ["last", "list"]
    assert backlog.runs == ["t-1"]
    assert (await backlog.change("t-1"))["details"]["isFromUser"]
    async with shared.client() as browser:
        page = await read_page(browser, f"/tasks/{backlog.address[-1]}/t-1")
    for text in ("You took over", "You got the work back", "You submitted the work"):
        assert text in page
    assert "takeover-" not in page
    assert "Works on it" not in page


async def test_a_landed_task_is_edited_in_a_shell_and_handed_back(backlog: Backlog) -> None:
    """The agent continues its conversation with the user's edit and note; a second takeover meanwhile is refused."""
    await backlog.add("cat list > copy")
    await backlog.work()
    command = (sys.executable, "-m", "claudebench", "task", "takeover", "t-1", "--shell", *backlog.address)
    variables = {"PATH": os.environ["PATH"], **backlog.variables}
    async with open_terminal(command, variables, backlog.shop, columns=200, rows=40) as terminal:
        await terminal.has_shown("Opening a shell")
        assert (await backlog.change("t-1"))["state"] == "rejected"
        assert "already open" in (await run_task(backlog, "takeover", "t-1", "--submit")).err
        terminal.type("echo mine > list; exit\r")
        await terminal.has_shown("1 changed file list .* What next")
        terminal.type("h\rCopy it again\r")
        assert await terminal.process.wait() == 0

    await backlog.work()
    assert backlog.read("copy") == "mine"
    assert "Copy it again" in backlog.prompt("t-1")
    assert backlog.count_conversations("t-1") == 1


async def test_a_task_on_another_machine_is_not_stopped(backlog: Backlog) -> None:
    """The error names the machine, and the task can still be completed without its work."""
    await backlog.work()
    await start_elsewhere(backlog)

    assert "build-box" in (await run_task(backlog, "takeover", "t-1")).err
    assert (await backlog.get("t-1"))["status"] == "in_progress"
    assert ELSEWHERE["path"] in (await run_task(backlog, "takeover", "t-1", "--done-elsewhere")).err
    assert (await backlog.get("t-1"))["status"] == "completed"


async def test_no_completion_leaves_work_behind(backlog: Backlog) -> None:
    """Completing or deleting a task with unlanded work is refused with the command that lands it."""
    call = backlog.client.call
    refused = pytest.raises(Conflict, match="task takeover t-1 --submit")
    await start_elsewhere(backlog)
    with refused:
        await call("task.complete", id="t-1", epoch=1)
    await call("task.release", id="t-1", epoch=1)
    with refused:
        await call("task.update", id="t-1", updates={"status": "completed"})
    with refused:
        await call("task.delete", id="t-1")
    await run_task(backlog, "next")
    assert "task takeover t-1 --submit" in (await run_task(backlog, "finish", "completed", "by hand")).err
    await backlog.decide("change.take_over", "t-1")
    with refused:
        await backlog.decide("task.answer", "t-1", accept=True)

    await call("task.cancel", id="t-1")
    assert "task takeover t-1" in (await backlog.get("t-1"))["comments"][-1]["text"]
    await call("task.delete", id="t-1")


async def test_the_hold_is_fenced_and_lasts(backlog: Backlog, shared: Server) -> None:
    """Only the user takes a task over, and neither its old worker, a rejection nor a week's pause affects the hold."""
    call = backlog.client.call
    await start_elsewhere(backlog)
    with pytest.raises(Unauthorized):
        await call("change.take_over", id="t-1")
    with pytest.raises(Stale):
        await backlog.decide("change.take_over", "t-1", epoch=0)
    await backlog.decide("change.take_over", "t-1", epoch=1)
    held = await backlog.get("t-1")
    await backlog.decide("change.take_over", "t-1")
    assert await backlog.get("t-1") == held
    assert held["attempts"] == 0

    with pytest.raises(Stale):
        await call("task.fail", id="t-1", epoch=1)
    with pytest.raises(Stale):
        await backlog.decide("change.submit", "t-1", epoch=1, instanceId="far")
    await backlog.reject("t-1")
    assert not (await call("task.claim", instanceId="far"))["claimed"]
    assert "task takeover t-1" in (await call("task.why", id="t-1"))["nextStep"]
    async with AsyncClient(shared.url, workspace=backlog.address[-1]) as client:
        assert not await _is_abandoned(StoredWorktree("t-1", "t-1", held["createdAt"], 2 * IDLE_MAX_S), client)


async def test_edits_after_an_interrupted_setup_or_hook_land(backlog: Backlog) -> None:
    """They are not mistaken for the output of the step in which the takeover was killed."""
    pause = "if [ -e ~/pause ]; then mv ~/pause ~/paused; exec sleep 600; fi"
    await backlog.work("--setup", pause)
    hook = backlog.shop / ".git/hooks/pre-commit"
    hook.parent.mkdir(exist_ok=True)
    hook.write_text(f"#!/bin/sh\n{pause}\n")
    hook.chmod(0o755)
    await backlog.add("")
    command = (sys.executable, "-m", "claudebench", "task", "takeover", "t-1", "--submit", *backlog.address)
    variables = {"PATH": os.environ["PATH"], **backlog.variables}

    for step in ("setup", "hook"):
        (backlog.home / "pause").touch()
        process = await asyncio.create_subprocess_exec(*command, cwd=backlog.shop, env=variables)
        await backlog.wait_for_file("paused")
        process.kill()
        await process.wait()
        (backlog.home / "paused").unlink()
        (backlog.home / f"shop.worktrees/{backlog.address[-1]}-t-1/after-{step}").touch()
        await run_task(backlog, "takeover", "t-1")
    await run_task(backlog, "takeover", "t-1", "--submit")

    assert backlog.files == ["after-hook", "after-setup", "list"]


async def test_a_commit_during_the_check_is_kept(backlog: Backlog) -> None:
    """The worktree outlives the landing, and the next submission lands that commit."""
    await backlog.work(check=HELD_CHECK)
    worktree = await hold_new_task(backlog)
    (worktree / "slow").touch()
    submission = asyncio.create_task(run_task(backlog, "takeover", "t-1", "--submit"))
    await backlog.wait_for_file("checking")
    (worktree / "list").write_text("late\n")
    git(worktree, "commit", "-am", "Finish the list")
    backlog.release()

    assert "later edits" in (await submission).err
    await run_task(backlog, "takeover", "t-1", "--submit")
    assert backlog.read("list") == "late"
    assert not worktree.exists()


async def test_a_comment_during_a_submission_costs_no_attempt(backlog: Backlog) -> None:
    """The takeover has no agent to read it, so the task waits for a worker."""
    await backlog.work(check=HELD_CHECK)
    (await hold_new_task(backlog) / "slow").touch()
    submission = asyncio.create_task(run_task(backlog, "takeover", "t-1", "--submit"))
    await backlog.wait_for_file("checking")
    await backlog.decide("task.comment", "t-1", text="Add tests")
    backlog.release()
    await submission

    task = await backlog.get("t-1")
    assert (task["status"], task["attempts"]) == ("pending", 0)


async def test_a_takeover_after_a_drop_names_the_saved_edits(backlog: Backlog) -> None:
    """The dropped work is on a branch, and the new work is protected like any other."""
    await backlog.add("")
    await backlog.work()
    await run_task(backlog, "takeover", "t-1")
    (backlog.home / f"shop.worktrees/{backlog.address[-1]}-t-1/mine").touch()
    await backlog.decide("change.drop", "t-1")

    assert "t-1-kept-" in (await run_task(backlog, "takeover", "t-1")).err
    with pytest.raises(Conflict, match="has not landed"):
        await backlog.client.call("task.delete", id="t-1")


async def test_a_task_that_was_stopped_without_work_can_be_deleted(backlog: Backlog) -> None:
    """Its empty worktree was removed, so nothing is left behind."""
    await backlog.add("touch ~/begun; wait_until false")
    async with backlog.working() as worker:
        await backlog.wait_for_file("begun")
        os.kill(worker.pid, signal.SIGINT)
        os.kill(worker.pid, signal.SIGTERM)

    assert (await backlog.client.call("task.delete", id="t-1"))["deleted"]


async def test_only_the_users_shell_gets_a_forge_token(backlog: Backlog, shared: Server) -> None:
    """In the takeover of an issue's task, the setup and the check do not inherit it."""
    record = 'echo "{}=$GH_TOKEN" >> ~/seen'.format
    await backlog.work("--setup", record("setup"), check=record("check"))
    async with shared.client(workspace=backlog.address[-1], token=shared.operator_token) as user:
        await add_issue(user, 1, "Add the tax")
    command = (sys.executable, "-m", "claudebench", "task", "takeover", "t-1", "--shell", *backlog.address)
    variables = {"PATH": os.environ["PATH"], "GH_TOKEN": "secret", **backlog.variables}
    variables["PYTHONPATH"] = os.environ.get("PYTHONPATH", "")
    async with open_terminal(command, variables, backlog.shop, columns=200, rows=40) as terminal:
        await terminal.has_shown("Opening a shell")
        terminal.type(f"{record('shell')}; touch tax; exit\r")
        await terminal.has_shown("What next")
        terminal.type("s\r")
        assert await terminal.process.wait() == 0

    assert set((backlog.home / "seen").read_text().split()) == {"setup=", "check=", "shell=secret"}


async def test_review_gives_no_forge_token_to_a_check(backlog: Backlog, shared: Server) -> None:
    """Once a task has an issue, a partial merge checks the agents' code without the token."""
    await backlog.add("")
    await backlog.add("")
    await backlog.work(check='echo "check=$GH_TOKEN" > ~/seen')
    async with shared.client(workspace=backlog.address[-1], token=shared.operator_token) as user:
        await add_issue(user, 1, "Add the tax")
    (backlog.home / "seen").unlink()
    command = (sys.executable, "-m", "claudebench", "review", "merge", "t-2", "--yes", *backlog.address)
    variables = {"PATH": os.environ["PATH"], "GH_TOKEN": "secret", **backlog.variables}
    variables["PYTHONPATH"] = os.environ.get("PYTHONPATH", "")
    async with open_terminal(command, variables, backlog.shop, columns=200, rows=40) as terminal:
        assert await terminal.process.wait() == 0

    assert (backlog.home / "seen").read_text() == "check=\n"


async def test_the_user_replaces_a_landed_message(backlog: Backlog) -> None:
    """The commit-msg hook judges the new message, although no file changes."""
    await backlog.add("")
    await backlog.work()
    hook = backlog.shop / ".git/hooks/commit-msg"
    hook.write_text('#!/bin/sh\n! grep -q WIP "$1"\n')
    hook.chmod(0o755)

    refused = await run_task(backlog, "takeover", "t-1", "--submit", "-m", "WIP on the shop")
    accepted = await run_task(backlog, "takeover", "t-1", "--submit", "-m", "shop: add a file")

    assert (refused.code, accepted.code) == (1, 0), refused.out + accepted.out
    assert git(backlog.shop, "log", "--format=%s", f"main..{LANDED}") == "shop: add a file"


async def test_a_hooks_local_file_does_not_land(backlog: Backlog) -> None:
    """A file that was copied from the checkout for a refusing hook is gone before the next submission."""
    commit_files(backlog.shop, {"hooks/pre-commit": "#!/bin/sh\n! grep -q TODO tax\n"})
    (backlog.shop / "hooks/pre-commit").chmod(0o755)
    git(backlog.shop, "commit", "-qam", "Enable the hook")
    git(backlog.shop, "config", "core.hooksPath", "hooks")
    (backlog.shop / "hooks/local.conf").write_text("private")
    await backlog.work()
    worktree = await hold_new_task(backlog)
    codes = []
    for text in ("TODO", "done"):
        (worktree / "tax").write_text(text)
        codes.append((await run_task(backlog, "takeover", "t-1", "--submit")).code)

    assert (codes, backlog.files) == ([1, 0], ["hooks/pre-commit", "list", "tax"])


async def test_a_takeover_resets_the_repairs(backlog: Backlog) -> None:
    """The user has stepped in, so an agent that continues gets all its repairs again."""
    await start_elsewhere(backlog)
    await backlog.client.call("change.update", taskId="t-1", epoch=1, series="shared/main", state="working", repairs=5)

    await backlog.decide("change.take_over", "t-1")

    assert not (await backlog.change("t-1")).get("repairs")
