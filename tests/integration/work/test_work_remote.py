"""`claudebench work --remote`: a Git host that refuses or squashes, and work that continues in another clone."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

import pytest
from tests.integration.command_line import run_command
from tests.integration.repositories import commit_files, git

from claudebench.work.model import LANDED

if TYPE_CHECKING:
    from pathlib import Path

    from tests.integration.work.backlog import Backlog

pytestmark = pytest.mark.asyncio(loop_scope="session")
REFUSE_CORE_DUMPS = """#!/bin/sh
while read old new ref; do
    if git log --format= --name-only $new | grep -qx core; then echo 'core is too large'; exit 1; fi
done
"""


def squash_pull_request(clone: Path, suggestion: dict[str, str] | None = None) -> None:
    """Squash the landing branch into `main` with a reviewer's edit, and delete the branch, as a host does."""
    git(clone, "fetch", "origin", LANDED)
    git(clone, "switch", "--force-create", "pull", "FETCH_HEAD")
    if suggestion:
        commit_files(clone, suggestion)
        git(clone, "push", "origin", f"pull:{LANDED}")
    git(clone, "switch", "main")
    git(clone, "merge", "--squash", "pull")
    git(clone, "commit", "--message", "Merge the pull request")
    git(clone, "push", "origin", "main", f":{LANDED}")


async def test_a_refused_push_goes_back_to_one_agent(backlog: Backlog) -> None:
    """That agent reads the host's reply, and the other changes land without a repair."""
    hook = backlog.add_remote() / "hooks" / "pre-receive"
    hook.write_text(REFUSE_CORE_DUMPS)
    hook.chmod(0o755)
    await backlog.add("wait_until started 3; if again; then rm core; else touch $task core; fi")
    for _ in range(2):
        await backlog.add("wait_until started 3; touch $task")

    assert await backlog.work("--agents", "3") == 0

    assert backlog.files == ["list", "t-1", "t-2", "t-3"]
    assert sorted(backlog.runs) == ["t-1", "t-1", "t-2", "t-3"]
    assert "core is too large" in backlog.prompt("t-1")


async def test_work_continues_after_an_edited_squash(backlog: Backlog) -> None:
    """The next task lands without the user's help, and the reviewer's line stays."""
    backlog.add_remote()
    await backlog.add("if again; then echo better > first; else echo draft > first; fi")
    await backlog.work()
    squash_pull_request(backlog.clone("web"), {"first": "better\n"})
    await backlog.add("touch second")

    await backlog.work()

    assert (backlog.landed, backlog.read("first")) == (["t-2"], "better")


async def test_the_next_pull_request_repeats_no_commit(backlog: Backlog) -> None:
    """After a squash, the landing branch has only the new task on top of the target."""
    host = backlog.add_remote()
    web = backlog.clone("web")
    for _ in range(3):
        await backlog.add("echo $task >> list")
        assert await backlog.work(check="") == 0
        assert git(host, "rev-list", "--count", f"main..{LANDED}") == "1"
        squash_pull_request(web)

    assert backlog.runs == ["t-1", "t-2", "t-3"]


async def test_another_clone_revises_in_a_new_conversation(backlog: Backlog) -> None:
    """Its prompt has the rules, the user's reason, and a command that shows the rejected diff there."""
    backlog.add_remote()
    await backlog.add("if rejected; then mv draft final; else echo text > draft; fi")
    await backlog.work()
    await backlog.reject("t-1")
    backlog.shop = backlog.clone("other")
    commit_files(backlog.shop, {"news": ""})  # the rebuild gives the change another commit
    git(backlog.shop, "push")

    assert await backlog.work() == 0

    prompt = backlog.prompt("t-1")
    (commit,) = re.findall(r"git show (\w+)", prompt)
    assert "+text" in git(backlog.shop, "show", commit)
    assert "Use another name" in prompt
    assert "Work only in this directory" in prompt
    assert (backlog.count_conversations("t-1"), backlog.files) == (2, ["final", "list", "news"])


async def test_a_revision_leaves_out_an_abandoned_attempt(backlog: Backlog) -> None:
    """Once another clone has landed the task, this clone's unfinished work moves to a backup branch."""
    backlog.add_remote()
    first = backlog.shop
    await backlog.add("touch run-$(grep -c . ~/runs); started 2 || report question Which")
    await backlog.work(check="")
    await backlog.decide("task.answer", "t-1", text="This")
    backlog.shop = backlog.clone("other")
    await backlog.work(check="")
    await backlog.reject("t-1")
    backlog.shop = first

    await backlog.work(check="")

    assert backlog.files == ["list", "run-2", "run-3"]
    assert git(first, "log", "--branches=claudebench/*-kept-*", "--", "run-1")


async def test_another_clone_replays_evicted_changes(backlog: Backlog) -> None:
    """They come from their saved branches on the remote, which are deleted after the landing."""
    host = backlog.add_remote()
    await backlog.add("echo mine > list")
    await backlog.add("touch client", dependsOn=["t-1"])
    await backlog.work()
    commit_files(backlog.shop, {"list": "theirs\n"})
    git(backlog.shop, "push", "origin", "main")
    backlog.constants["claudebench.work.runner.rounds.REPAIRS_MAX"] = 0  # this worker only evicts, and then asks
    await backlog.work()
    assert backlog.landed == []
    await backlog.decide("task.answer", "t-1", text="Continue")
    backlog.shop = backlog.clone("other")
    commit_files(backlog.shop, {"list": "start\n"})
    git(backlog.shop, "push")

    assert await backlog.work() == 0

    assert backlog.landed == ["t-1", "t-2"]
    assert backlog.runs == ["t-1", "t-2", "t-1"]  # only to read the answer; t-2 needs no agent
    assert git(host, "branch", "--format=%(refname:short)").split() == [LANDED, "main"]


async def test_a_missing_workflow_scope_stops_only_its_task(backlog: Backlog) -> None:
    """That task asks the user without another agent run, and the others land."""
    hook = backlog.add_remote() / "hooks" / "pre-receive"
    hook.write_text(REFUSE_CORE_DUMPS.replace("core is too large", "refusing to allow an OAuth App to update workflow"))
    hook.chmod(0o755)
    await backlog.add("touch core")
    await backlog.add("")

    await backlog.work("--agents", "2")

    assert "refusing to allow" in (await backlog.get("t-1"))["question"]["text"]
    assert (backlog.landed, sorted(backlog.runs)) == (["t-2"], ["t-1", "t-2"])


async def test_a_comment_after_a_failed_push_is_not_too_late(backlog: Backlog) -> None:
    """Its reply promises an agent, because the change has not landed."""
    hook = backlog.add_remote() / "hooks" / "pre-receive"
    hook.write_text(REFUSE_CORE_DUMPS.replace("core is too large", "protected branch"))
    hook.chmod(0o755)
    await backlog.add("touch core")
    await backlog.work()

    words = ("task", "comment", "t-1", "Add tests", *backlog.address)
    reply = await run_command(backlog.shop, *words, environment=backlog.variables)

    assert reply.code == 0
    assert "has landed" not in reply.out + reply.err
