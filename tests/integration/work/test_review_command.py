"""`claudebench review`, with a real server and a real repository."""

from __future__ import annotations

import json
import os
from typing import TYPE_CHECKING, Any
from uuid import uuid4

import msgspec
import pytest
import pytest_asyncio
from claudebench.work.merge_queue.branch import MergeQueue
from tests.integration.command_line import CommandResult, run_command
from tests.integration.repositories import commit_files, git, scratch_repository, write_files
from tests.support.sample_changes import (
    FAILED,
    WORKER,
    add_backlog,
    add_landed,
    begin_task,
    pause_worker,
    sample_change,
)

from claudebench.machine import project
from claudebench.work.model import DIFF_BYTES_MAX, LANDED, Snapshot
from claudebench.work.worktrees.checkout import open_checkout
from claudebench.work.worktrees.worktrees import Worktrees

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from claudebench.testing import RawClient, Server

pytestmark = pytest.mark.asyncio(loop_scope="session")
CHECK = "if [ -e needs-a ] && [ ! -e a ]; then echo a is missing; exit 1; fi; echo all is well | tr a-z A-Z"


class Morning:
    """A repository in which work has landed, and its owner."""

    def __init__(self, top: Path, branch: MergeQueue, client: RawClient, variables: dict[str, str]) -> None:
        """Keep the environment variables of the owner's commands."""
        self.top = top
        self.branch = branch
        self.client = client
        self.variables = variables
        self.scratch = top.with_name("scratch")
        git(top, "worktree", "add", "--quiet", "--detach", str(self.scratch))

    async def land(self, text: str, files: dict[str, str | None], summary: str = "", **fields: Any) -> None:
        """Create a task, land its change and complete it, as a worker does."""
        await self.client.call("task.create", text=text, **fields)
        await self.work(files, summary)

    async def work(self, files: dict[str, str | None], summary: str = "") -> None:
        """Do the next task."""
        task = (await self.client.call("task.claim", instanceId=WORKER))["task"]
        git(self.scratch, "checkout", "--quiet", tip := await self.branch.tip())
        change = (await self.branch.land(task, Snapshot(tip, commit_files(self.scratch, files)), summary)).change
        metadata = {"change": msgspec.to_builtins(change)}
        await self.client.call("task.update", id=task["id"], updates={"metadata": metadata})
        result = {"commit": change.commit, "branch": LANDED, "check": change.check.state}
        await self.client.call("task.complete", id=task["id"], instanceId=WORKER, result=result)

    async def review(self, *words: str, code: int = 0) -> CommandResult:
        """Run `claudebench review`, which must end with this exit code."""
        result = await run_command(self.top, "review", *words, environment=self.variables)
        assert result.code == code, result
        return result

    async def get(self, id_: str) -> Any:
        """Return a task."""
        return await self.client.call("task.get", id=id_)


@pytest_asyncio.fixture(loop_scope="session")
async def morning(shared: Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Morning]:
    """A repository with a check, and a new workspace."""
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))
    top = scratch_repository(tmp_path / "shop", {"tests/test_a.py": "def test_a(): ...\n"})
    workspace = uuid4().hex
    project.remember(top, chosen := project.Project(target="main", check=CHECK))
    variables = {"CLAUDEBENCH_URL": shared.url, "CLAUDEBENCH_WORKSPACE": workspace}
    variables["XDG_CONFIG_HOME"] = os.environ["XDG_CONFIG_HOME"]
    async with shared.client(workspace=workspace) as client:
        await client.call("system.register", instanceId=WORKER, roles=[], deadAfterMs=3_600_000)
        yield Morning(top, MergeQueue(Worktrees(await open_checkout(top), chosen)), client, variables)


async def test_the_owner_reads_all_and_merges_it(morning: Morning) -> None:
    """Three commands show the warnings, the whole diffs without control characters, and bring the work to main."""
    await morning.land("Add a", {"a": "x\n" * DIFF_BYTES_MAX + "the end\x1b[2J\n"}, "Added\x1b]0;x\x07 a.")
    await morning.land("Tidy up", {"tests/test_a.py": None})

    summary = (await morning.review()).out
    assert summary.startswith("2 landed on claudebench/landed, check passes\nt-1    landed")
    assert "Tidy up  1 file +0 -1\n       ! 1 test is deleted from tests/test_a.py." in summary
    assert "claudebench review merge" in summary
    everything = (await morning.review("--diff")).out
    parts = ["Added\\x1b", "ALL IS WELL", "+the end\\x1b[2J", "-def test_a()"]
    assert sorted(parts, key=everything.index) == parts
    assert "\x1b" not in everything

    assert (await morning.review("merge")).out == "main now has the work of 2 more tasks\n"
    assert not (morning.top / "tests").exists()
    assert (await morning.get("t-2"))["metadata"]["merged"] == git(morning.top, "rev-parse", "main")
    assert (await morning.review()).out == "Nothing waits for review.\n"
    assert "t-2    merged" in (await morning.review("t-2")).out


async def test_git_decides_what_has_landed(morning: Morning) -> None:
    """A task that the server has forgotten is shown, and one whose commit git lacks is neither landed nor merged."""
    await morning.land("Add a", {"a": "1\n"}, "It is there now.")
    await morning.client.call("task.delete", id="t-1")
    await add_landed(morning.client, "Only claims to have landed", sample_change())

    found = json.loads((await morning.review("--json")).out)["tasks"]
    assert [(each["id"], each["group"]) for each in found] == [("t-1", "landed"), ("t-2", "missing")]
    assert found[0]["change"]["summary"] == "It is there now."
    assert "has no commit" in (await morning.review("reject", "t-2", "no", code=4)).err
    assert (await morning.get("t-2"))["status"] == "completed"
    assert json.loads((await morning.review("reject", "t-1", "no", "--json")).out)["retried"] is False
    assert await morning.branch.pending() == []


async def test_a_tip_that_no_check_has_seen_is_unchecked(morning: Morning) -> None:
    """A commit that somebody puts on the landing branch is not covered by the check of the one before."""
    await morning.land("Add a", {"a": "1\n"})
    git(morning.scratch, "checkout", "--quiet", LANDED)
    commit_files(morning.scratch, {"b": "1\n"})

    assert (await morning.review()).out.startswith("1 landed on claudebench/landed, unchecked\n")


async def test_the_whole_diff_of_a_failed_task_comes_from_its_branch(morning: Morning) -> None:
    """The server has only the start of a large diff, and what has landed meanwhile is no part of it."""
    git(morning.scratch, "checkout", "--quiet", "-b", "claudebench/t-1")
    commit_files(morning.scratch, {"big": "x\n" * DIFF_BYTES_MAX + "the end\n"})
    kept = {"path": str(morning.scratch), "branch": "claudebench/t-1"}
    held = await begin_task(morning.client, "Add big", change=sample_change(check=FAILED), worktree=kept)
    await morning.client.call("task.fail", **held)
    await morning.land("Add a", {"a": "landed meanwhile\n"})

    printed = (await morning.review("1")).out

    assert printed.endswith("+the end\n")
    assert "1 failed, 48 passed" in printed
    assert "meanwhile" not in printed


async def test_a_merge_by_hand_is_noticed(morning: Morning) -> None:
    """Work in the way refuses our merge. After the user's own squash merge, `review` marks the task."""
    await morning.land("Add a", {"a": "1\n"})
    write_files(morning.top, {"a": "mine\n"})
    assert "in the way: a." in (await morning.review("merge", code=5)).err
    write_files(morning.top, {"a": None})
    git(morning.top, "merge", "--squash", LANDED)
    git(morning.top, "commit", "--message", "all of it")

    assert (await morning.review()).out == "Nothing waits for review.\n"
    task = await morning.get("t-1")
    assert task["metadata"]["merged"] == task["result"]["commit"]


async def test_a_rejected_task_returns_with_the_reason_and_can_land_again(morning: Morning) -> None:
    """The tasks that depend on it are named, and a merged task is under review again after its next landing."""
    await morning.land("Add a", {"a": "1\n"})
    await morning.land("Add b", {"b": "1\n"}, dependsOn=["t-1"])
    await morning.client.call("task.create", text="Add c", dependsOn=["t-2"], priority=0)
    await morning.review("merge")

    printed = (await morning.review("reject", "t-1", "Use 2")).out
    assert printed.endswith("review merge\nt-2 depends on it (completed): Add b\nt-3 depends on it (pending): Add c\n")
    task = await morning.get("t-1")
    assert (task["status"], task["comments"][-1]["text"].endswith(": Use 2")) == ("pending", True)
    assert git(morning.top, "ls-tree", "--name-only", LANDED).split() == ["b", "tests"]

    await morning.work({"a": "2\n"})
    assert (await morning.review()).out.startswith("1 landed")


async def test_the_revert_of_a_merged_task_waits_for_the_merge(morning: Morning) -> None:
    """Review names it until the merge, which reports it. A task that was rejected before its merge is not named."""
    await morning.land("Add a", {"a": "1\n"})
    await morning.review("merge")
    await morning.land("Add b", {"b": "1\n"})
    await morning.review("reject", "t-1", "no")
    await morning.review("reject", "t-2", "no")

    waits = "the revert of t-1 has landed, and is not yet in your branch\n"
    commands = "\nNext:\n  claudebench task list\n  claudebench review merge\n"
    assert (await morning.review()).out == f"2 not finished\n{waits}{commands}"
    assert (await morning.review("--diff")).out == waits
    assert (await morning.review("merge")).out == "main now has the revert of t-1\n"
    assert "revert" not in (await morning.review()).out


async def test_a_running_task_does_not_look_abandoned(morning: Morning) -> None:
    """Its row states that it is in progress."""
    await begin_task(morning.client, "Add a", worktree={"path": str(morning.scratch), "branch": "claudebench/t-1"})

    assert (await morning.review()).out.endswith(f"Add a\n       in progress in {morning.scratch}\n")


async def test_a_repeated_rejection_finishes_the_first(morning: Morning) -> None:
    """After a kill between the steps, nothing is reverted or commented twice."""
    await morning.land("Add a", {"a": "1\n"})
    await morning.branch.revert(await morning.get("t-1"), "Use 2")
    comment = "The change was rejected in review, and is reverted: Use 2"
    await morning.client.call("task.comment", id="t-1", text=comment)
    tip = git(morning.top, "rev-parse", LANDED)

    await morning.review("reject", "t-1", "Use 2")

    task = await morning.get("t-1")
    assert (task["status"], len(task["comments"]), git(morning.top, "rev-parse", LANDED)) == ("pending", 1, tip)


@pytest.mark.parametrize(("later", "cause"), [("a", "later work has changed a"), ("needs-a", "a is missing")])
async def test_a_revert_that_cannot_land_changes_nothing(morning: Morning, later: str, cause: str) -> None:
    """The error has the conflict or the output of the check, and the task to reject first."""
    await morning.land("Add a", {"a": "1\n"})
    await morning.land("Build on it", {later: "2\n"}, dependsOn=["t-1"])
    before = await morning.get("t-1"), git(morning.top, "rev-parse", LANDED)

    error = (await morning.review("reject", "t-1", "no", code=5)).err

    assert cause in error
    assert "First reject t-2" in error
    assert (await morning.get("t-1"), git(morning.top, "rev-parse", LANDED)) == before


async def test_without_the_repository_the_server_is_the_source(morning: Morning, tmp_path: Path) -> None:
    """Each task has a row with what a decision needs, and the stored diff of one that has not landed is shown."""
    await add_backlog(morning.client)
    await pause_worker(morning.client)
    morning.top = tmp_path

    summary = (await morning.review()).out
    assert summary.startswith("2 landed on claudebench/landed, unchecked · 1 asks you · 1 still fails · 1 changed no")
    for part in ("or as an option?", "1 failed, 48 passed", "slug.worktrees/t-4", "waits for t-4", "t-5 --accept"):
        assert part in summary
    assert "\npaused: main conflicts" in summary
    assert "+def is_slug" in (await morning.review("t-4")).out
