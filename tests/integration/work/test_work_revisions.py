"""What `claudebench work` does with a change that is rejected, dropped or evicted."""

from __future__ import annotations

import asyncio
import sys
from typing import TYPE_CHECKING

import psutil
import pytest
from tests.integration.repositories import commit_files, git
from tests.integration.work.backlog import HELD_CHECK

from claudebench.base.identity import SANDBOX_ROLE
from claudebench.base.machine.project import Project
from claudebench.cli.screen.worker_display import WorkerDisplay
from claudebench.client.async_client import AsyncClient
from claudebench.testing import eventually
from claudebench.work.merge_queue.repository import open_repository
from claudebench.work.model import LANDED, RoundState
from claudebench.work.programs.program import Program
from claudebench.work.runner import revisions
from claudebench.work.worktrees.checkout import open_checkout
from claudebench.work.worktrees.worktrees import Worktrees

if TYPE_CHECKING:
    from tests.integration.work.backlog import Backlog

pytestmark = pytest.mark.asyncio(loop_scope="session")
LEAVE_REPOSITORY = "git init -q notes; touch notes/idea"  # it cannot land, so the worktree is kept
SPLIT = """report split Begun --parts '{"text": "Two"}' --parts '{"text": "Three"}'"""


async def test_a_rejection_resumes_the_conversation(backlog: Backlog) -> None:
    """The agent reads the reason and edits on top of newer work, and the correction is folded into its commit."""
    await backlog.add("if rejected && [ -e newer ]; then mv draft final; else echo text > draft; fi")
    await backlog.add("touch newer")
    await backlog.work()
    await backlog.reject("t-1")

    assert await backlog.work() == 0

    assert (backlog.landed, backlog.files) == (["t-1", "t-2"], ["final", "list", "newer"])
    assert backlog.texts("started")[0].startswith("revision: ")
    assert backlog.count_conversations("t-1") == 1
    assert "Use another name" in backlog.prompt("t-1")


async def test_an_eviction_costs_a_run_only_for_the_conflict(backlog: Backlog) -> None:
    """The agent resumes its conversation with its work restored, and the dependant is replayed without one."""
    await backlog.add("if again; then keep_both_sides list; else echo mine > list; touch api; fi")
    await backlog.add("touch client; echo 'Added the client'", dependsOn=["t-1"])
    await backlog.work()
    commit_files(backlog.shop, {"list": "theirs\n"})

    assert await backlog.work("--agents", "2") == 0

    assert len(backlog.texts("evicted")) == 2
    assert (backlog.files, backlog.read("list")) == (["api", "client", "list"], "mine\ntheirs")
    assert (backlog.runs, backlog.count_conversations("t-1")) == (["t-1", "t-2", "t-1"], 1)
    assert (await backlog.get("t-2"))["result"]["summary"] == "Added the client"


async def test_a_rejected_change_that_is_evicted_is_revised_in_one_run(backlog: Backlog) -> None:
    """Its agent gets the reason together with the conflict."""
    await backlog.add("if rejected && again; then keep_both_sides list; else echo mine > list; fi")
    await backlog.work()
    await backlog.reject("t-1")
    commit_files(backlog.shop, {"list": "theirs\n"})

    assert await backlog.work() == 0

    assert (backlog.read("list"), backlog.runs) == ("mine\ntheirs", ["t-1", "t-1"])


async def add_unfinished_changes(backlog: Backlog) -> None:
    """Create three tasks that stop on their way: in `HELD_CHECK`, waiting for it, and with a running agent."""
    for first_run in ("touch slow", "wait_until [ -e ~/checking ]", "touch ~/writing; sleep 600"):
        await backlog.add(f"if rejected; then mv $task.draft $task; else echo $task > $task.draft; {first_run}; fi")


async def test_a_rejection_reaches_a_change_that_has_not_landed(backlog: Backlog) -> None:
    """Whether it is being checked, waits or is being written, only its revision lands, from the same conversation."""
    await add_unfinished_changes(backlog)

    async with backlog.working("--agents", "3", check=HELD_CHECK):
        await backlog.wait_for_state("t-2", "queued")
        await backlog.wait_for_file("writing")
        for task_id in ("t-1", "t-2", "t-3"):
            await backlog.reject(task_id)
        backlog.release()

    assert backlog.files == ["list", "slow", "t-1", "t-2", "t-3"]
    assert len(backlog.runs) == 6
    assert backlog.texts("rejected")
    assert not backlog.texts("cancelled")
    assert backlog.count_conversations("t-3") == 1


async def test_a_drop_reaches_a_change_that_has_not_landed(backlog: Backlog) -> None:
    """Whether it is being checked, waits or is being written, it stays on its task's branch."""
    await add_unfinished_changes(backlog)

    async with backlog.working("--agents", "3", check=HELD_CHECK):
        await backlog.wait_for_state("t-2", "queued")
        await backlog.wait_for_file("writing")
        await backlog.add("touch wanted")
        for task_id in ("t-1", "t-2", "t-3"):
            await backlog.decide("change.drop", task_id)
        backlog.release()

    assert backlog.files == ["list", "wanted"]
    for task_id in ("t-1", "t-2", "t-3"):
        branch = (await backlog.get(task_id))["metadata"]["worktree"]["branch"]
        assert git(backlog.shop, "show", f"{branch}:{task_id}.draft") == task_id


@pytest.mark.parametrize("first_try", ["true", "if [ -e slow ] && mkdir ~/failed; then exit 1; fi"])
async def test_a_drop_ends_the_running_check(backlog: Backlog, first_try: str) -> None:
    """Whether it is the first try or the second, its processes end, and the next change does not wait for it."""
    await backlog.add("touch slow")
    await backlog.add("wait_until [ -e ~/checking ]; touch wanted")

    async with backlog.working("--agents", "2", check=f"{first_try}; {HELD_CHECK}"):
        await backlog.wait_for_file("checking")
        check_pid = int(await eventually((backlog.home / "checking").read_text))
        await backlog.decide("change.drop", "t-1")
        await backlog.wait_for_state("t-2", "landed")
        await eventually(lambda: not psutil.pid_exists(check_pid))

    assert backlog.files == ["list", "wanted"]
    assert backlog.texts("cancelled") == ["its change was dropped"]


async def test_a_running_dependant_of_a_rejected_change_is_reported_as_waiting(backlog: Backlog) -> None:
    """The worker names the task for which it waits, and does not call it cancelled."""
    await backlog.add(
        "if [ -e first ]; then touch ~/revising; wait_until [ -e ~/go ]; touch better; else touch first; fi"
    )
    await backlog.add("touch ~/writing; wait_until [ -e ~/go ]; touch second", dependsOn=["t-1"])

    async with backlog.working():
        await backlog.wait_for_file("writing")
        await backlog.decide("change.reject", "t-1", reason="Improve it")
        await backlog.wait_for_file("revising")
        backlog.release()

    assert (backlog.texts("released"), backlog.texts("cancelled")) == (["it waits for t-1"], [])


async def test_the_dependant_of_a_dropped_change_is_reported_as_waiting(backlog: Backlog) -> None:
    """The worker that evicts it does not promise that it continues."""
    await backlog.add("")
    await backlog.add("", dependsOn=["t-1"])
    await backlog.work()
    await backlog.decide("change.drop", "t-1")

    await backlog.work()

    assert "t-2 depends on t-1. It waits for your decision" in backlog.texts("evicted")[0]


async def test_an_old_worktree_cannot_bring_dropped_work_back(backlog: Backlog) -> None:
    """A task that began on top of the dropped change lands without it, also after its own commit and a repair."""
    await backlog.add("echo key > secret")
    first_run = "touch bad; git add bad; git commit -qm Begin; wait_until [ -e ~/go ]"
    await backlog.add(f"if again; then mv bad good; else {first_run}; fi")

    async with backlog.working():
        await backlog.wait_for_file("t-2.json")
        await backlog.decide("change.drop", "t-1")
        backlog.release()

    assert (backlog.landed, backlog.files) == (["t-2"], ["good", "list"])


async def test_a_kept_worktree_does_not_conflict_with_its_own_change(backlog: Backlog) -> None:
    """After a rejection it has the newest work, even if that has rewritten the change's lines."""
    await backlog.add(f"if rejected; then cp list seen; else echo one > list; {LEAVE_REPOSITORY}; fi")
    await backlog.add("echo two > list")
    await backlog.work()
    assert backlog.texts("kept")
    await backlog.reject("t-1")

    assert await backlog.work() == 0

    assert (backlog.read("seen"), backlog.runs) == ("two", ["t-1", "t-2", "t-1"])
    assert "notes" in backlog.texts("kept")[0]


async def test_a_kept_worktree_does_not_bring_its_dropped_change_back(backlog: Backlog) -> None:
    """A retry of the task starts without it, as the prompt states."""
    await backlog.add(f"if started 2; then touch better; else echo key > secret; {LEAVE_REPOSITORY}; fi")
    await backlog.work()
    await backlog.decide("change.drop", "t-1")
    await backlog.decide("task.retry", "t-1")

    assert await backlog.work() == 0

    assert backlog.files == ["better", "list"]
    assert "it is not in this directory" in backlog.prompt("t-1")


async def test_a_retry_after_a_drop_starts_without_the_unfinished_revision(backlog: Backlog) -> None:
    """That revision builds on the dropped change, so it is moved to a backup branch."""
    revise = "echo more >> secret; report failed Stuck"
    await backlog.add(f"if started 3; then touch better; elif rejected; then {revise}; else echo key > secret; fi")
    await backlog.work()
    await backlog.reject("t-1")
    await backlog.work()
    await backlog.decide("change.drop", "t-1")
    await backlog.decide("task.retry", "t-1")

    assert await backlog.work() == 0

    assert backlog.files == ["better", "list"]
    assert git(backlog.shop, "show", git(backlog.shop, "rev-parse", "--branches=*-kept-*") + ":secret") == "key\nmore"


async def test_a_split_task_reports_one_landing(backlog: Backlog) -> None:
    """After its parts, it is reported as completed."""
    await backlog.add(f"touch api; {SPLIT}")

    assert await backlog.work() == 0

    events = [entry["event"] for entry in backlog.events if entry.get("id") == "t-1"]
    assert (events.count("landed"), events[-1]) == (1, "completed")


async def test_a_split_task_revises_its_own_change(backlog: Backlog) -> None:
    """After a rejection, its parts are neither created nor run again."""
    await backlog.add(f"if rejected; then mv draft final; else touch draft; {SPLIT}; fi")
    await backlog.work()
    await backlog.reject("t-1")

    assert await backlog.work() == 0

    assert (backlog.files, backlog.runs) == (["final", "list", "t-2", "t-3"], ["t-1", "t-2", "t-3", "t-1"])


async def test_the_evicted_change_of_a_split_task_returns(backlog: Backlog) -> None:
    """Its agent repairs it before the part that needs it is replayed, and it is completed after that part."""
    check = "[ -e api ] || [ ! -e t-2 ]"
    await backlog.add(f"if again; then keep_both_sides list; else echo mine > list; touch api; {SPLIT}; fi")
    await backlog.work(check=check)
    commit_files(backlog.shop, {"list": "theirs\n"})

    assert await backlog.work(check=check) == 0

    assert (await backlog.get("t-1"))["completedAt"] >= (await backlog.get("t-2"))["completedAt"]
    assert (backlog.files, backlog.runs) == (["api", "list", "t-2", "t-3"], ["t-1", "t-2", "t-3", "t-1"])


async def test_a_task_that_is_only_split_needs_no_review(backlog: Backlog) -> None:
    """It is completed with its parts, without another run, and its dependants build on the parts' changes."""
    await backlog.add(SPLIT)
    await backlog.add("", dependsOn=["t-1"])

    assert await backlog.work() == 0

    assert backlog.runs == ["t-1", "t-3", "t-4", "t-2"]
    assert sorted((await backlog.change("t-2"))["dependsOn"]) == ["t-1", "t-3", "t-4"]
    assert "t-1" not in (await backlog.review()).out


@pytest.mark.parametrize("removal", ["git rm -q .env; git commit -q --amend -m fixed", "git reset -q --hard main"])
async def test_a_correction_that_rewrites_the_rejected_commit(backlog: Backlog, removal: str) -> None:
    """What an agent removes from its own commit with git leaves the series, and the work of others stays."""
    await backlog.add("touch earlier")
    await backlog.add(f"if rejected; then {removal}; touch example; else seq 9 > .env; fi; touch code")
    await backlog.work()
    await backlog.reject("t-2")

    assert await backlog.work() == 0

    assert backlog.files == ["code", "earlier", "example", "list"]


async def test_a_repair_does_not_bring_a_dropped_file_back(backlog: Backlog) -> None:
    """A change that had appended to the file gets only its own lines back."""
    await backlog.add("echo key > secret")
    await backlog.add("if again; then grep -v '^[<=>]' secret > new; mv new secret; else echo more >> secret; fi")
    await backlog.work()
    await backlog.decide("change.drop", "t-1")

    assert await backlog.work() == 0

    assert backlog.read("secret") == "more"


async def test_the_program_of_a_task_cannot_merge(backlog: Backlog) -> None:
    """The command refuses, although the program runs as the user."""
    await backlog.add("touch new")
    await backlog.add(f"{sys.executable} -m claudebench review merge --yes 2> reply; true")

    await backlog.work()

    assert "only the user can" in backlog.read("reply")
    assert not (backlog.shop / "new").exists()


@pytest.mark.parametrize(
    ("reword", "subject"),
    [("report completed --commit-message 'shop: add a draft'", "shop: add a draft"), ("echo 'fix: it'", "Add a draft")],
)
async def test_a_revision_can_change_only_the_message(backlog: Backlog, reword: str, subject: str) -> None:
    """A reported message replaces the landed one. Any other reply without an edit goes to the user."""
    await backlog.add(f"if rejected; then {reword}; else touch draft; printf 'Add a draft\\n\\nIt is empty.\\n'; fi")
    await backlog.add("touch newer")
    await backlog.work()
    await backlog.reject("t-1")

    await backlog.work()

    assert (backlog.landed, backlog.files) == (["t-1", "t-2"], ["draft", "list", "newer"])
    assert git(backlog.shop, "log", "-1", "--format=%s", f"{LANDED}~") == subject
    assert ("question" in await backlog.get("t-1")) == (subject == "Add a draft")


@pytest.mark.needs("bwrap")
async def test_review_revises_a_task_that_requires_the_sandbox(
    backlog: Backlog, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The revision is claimed with the sandbox's role, and its agent has a time limit."""
    await backlog.add("touch draft", requires=[SANDBOX_ROLE], maxAttempts=1)
    await backlog.work("--sandbox")
    await backlog.client.call("system.register", instanceId="unconfined", roles=[])
    await backlog.reject("t-1")
    monkeypatch.setenv("HOME", str(backlog.home))
    monkeypatch.setattr(revisions, "AGENT_TIMEOUT_H", 0.1 / 3600)
    worktrees = Worktrees(await open_checkout(backlog.shop), Project(target="main", sandbox=True), "review-")
    change_id = (await backlog.change("t-1"))["id"]

    async def has_failed() -> bool:
        return bool((await backlog.get("t-1"))["status"] == "failed")

    async with AsyncClient(backlog.address[1], workspace=backlog.address[-1]) as client:
        repository = open_repository(worktrees)
        repository.conversations.put(change_id, RoundState(agent="sleep", has_preset=True, conversation="first"))
        program = Program(["sleep", "600"])
        reviser = revisions.RejectionReviser(
            client, repository, worktrees, lambda _: program, WorkerDisplay(json=False)
        )
        reviser.rejected.put_nowait(change_id)
        revising = asyncio.create_task(reviser.run())
        try:
            await eventually(has_failed)
        finally:
            revising.cancel()
            await asyncio.wait([revising])

    assert "time limit" in str((await backlog.get("t-1"))["error"])


async def test_a_new_message_replaces_that_of_both_commits(backlog: Backlog) -> None:
    """If a correction could not be folded into its change, neither commit keeps the rejected subject."""
    reword = "report completed --commit-message 'fix: correct the list'"
    await backlog.add(f"if [ -e ~/go ]; then {reword}; elif rejected; then echo 3 > list; else echo 1 > list; fi")
    await backlog.add("echo 2 > list")
    await backlog.work()
    await backlog.reject("t-1")
    await backlog.work()
    backlog.release()
    await backlog.reject("t-1")

    assert await backlog.work() == 0

    subjects = git(backlog.shop, "log", "--reverse", "--format=%s", f"main..{LANDED}").splitlines()
    assert subjects == ["fix: correct the list", "Change the shop", "fix: correct the list (follow-up)"]
