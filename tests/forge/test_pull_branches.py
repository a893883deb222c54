"""The branches of pull requests, on a bare remote."""

from __future__ import annotations

from typing import TYPE_CHECKING
from unittest.mock import AsyncMock, Mock

import pytest
from tests.forge.branch_shop import BranchShop, open_branch_shop
from tests.integration.repositories import commit_files, git

from claudebench.testing import eventually
from claudebench.work.merge_queue.pull_branch.refs import PullBranchRefs
from claudebench.work.runner.target_repair import TargetRepair

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from claudebench.testing import RawClient, Server

pytestmark = pytest.mark.forge
WORKFLOW = ".github/workflows/test.yml"


@pytest.fixture
async def shop(
    tmp_path: Path, shared: Server, asking: RawClient, monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[BranchShop]:
    monkeypatch.setenv("HOME", str(tmp_path))
    async with open_branch_shop(tmp_path, shared, asking) as opened:
        yield opened


def write_program(path: Path, script: str) -> None:
    path.parent.mkdir(exist_ok=True)
    path.write_text(f"#!/bin/sh\n{script}\n")
    path.chmod(0o755)


async def test_each_task_gets_its_own_branch(shop: BranchShop) -> None:
    """Two tasks that edit the same line land side by side, and no landing branch exists anywhere."""
    await shop.runner.queues.verify()
    await shop.add("")
    await shop.add("")

    assert await shop.run("echo $task > list") == ["completed"] * 2

    branches = [(await shop.get(task_id))["result"]["branch"] for task_id in ("t-1", "t-2")]
    assert [shop.show(branch, "list") for branch in branches] == ["t-1", "t-2"]
    assert shop.remote_branches == {"main", *branches}
    assert git(shop.shop, "branch", "--list", "claudebench/*") == ""
    assert shop.check_count == 3


async def test_a_moved_target_costs_one_check_and_no_push(shop: BranchShop) -> None:
    """That also holds after a restart, and while the forge wrongly reports a conflict."""
    branch = await shop.open("touch new")
    head = shop.tip(branch)
    shop.commit("main", {"other": ""})
    checks = shop.check_count

    assert (await shop.recheck()).kind == "passed"
    await shop.start_worker()
    assert (await shop.recheck(forge_sees_conflict=True)).kind == "passed"

    assert (shop.tip(branch), shop.check_count) == (head, checks + 1)


async def test_a_changelog_conflict_needs_no_agent(shop: BranchShop) -> None:
    """Our merge resolves it, and is pushed once the forge sees the conflict."""
    shop.commit("main", {"CHANGELOG.md": "- old\n"})
    branch = await shop.open("echo '- ours' >> CHANGELOG.md")
    shop.commit("main", {"CHANGELOG.md": "- old\n- theirs\n"})

    assert (await shop.recheck()).kind == "passed"
    assert (await shop.recheck(forge_sees_conflict=True)).kind == "pushed"

    assert sorted(shop.show(branch, "CHANGELOG.md").splitlines()) == ["- old", "- ours", "- theirs"]
    assert (await shop.change("t-1"))["commits"] == shop.commits(branch)


async def test_a_conflict_on_our_own_commits_is_rebased(shop: BranchShop) -> None:
    """The same conversation resolves it once, although the markers break the setup and the target moves again."""
    await shop.start_worker(setup="! grep '<<<' list")
    branch = await shop.open("echo ours > list")
    head = shop.tip(branch)
    shop.commit("main", {"list": "theirs\n"})
    verdict = await shop.recheck()
    assert (verdict.kind, verdict.conflicts, shop.tip(branch)) == ("conflict", ["list"], head)
    commit_files(shop.web, {"later": ""})

    assert await shop.revise("keep_both_sides list; git -C ~/web push -q origin HEAD:main") == ["completed"]

    assert shop.show(branch, "list") == "ours\ntheirs"
    assert shop.tip(f"{branch}^") == shop.tip("main")
    assert shop.received("t-1")["feedback"]["files"] == ["list"]
    assert (len(shop.runs), shop.count_conversations("t-1")) == (2, 1)


async def test_a_conflict_that_arises_during_a_revision(shop: BranchShop) -> None:
    """Its markers are never pushed, even if the check accepts them."""
    branch = await shop.open("echo ours > list")
    commit_files(shop.web, {"list": "theirs\n"})

    await shop.revise("if again; then keep_both_sides list; else touch more; git -C ~/web push -q; fi")

    assert (shop.show(branch, "list"), shop.show(branch, "more")) == ("ours\ntheirs", "")


async def test_a_binary_conflict_can_be_left_as_it_is(shop: BranchShop) -> None:
    """The agent is told of it, and its decision to change nothing lands."""
    await shop.open(r"printf 'ours\0' > image; touch new")
    shop.commit("main", {"image": "theirs\0"})

    assert await shop.revise("true") == ["completed"]

    assert shop.received("t-1")["feedback"]["files"] == ["image"]
    assert (await shop.recheck()).kind == "passed"


async def test_a_failure_is_blamed_on_the_branch_only_if_the_target_passes(shop: BranchShop) -> None:
    """The branch stays as it is, and its agent can need several rounds for the repair."""
    branch = await shop.open("ln -s trigger bad")
    head = shop.tip(branch)
    shop.commit("main", {"trigger": ""})
    assert ((await shop.recheck()).kind, shop.tip(branch)) == ("check failed", head)

    assert await shop.revise("if again; then rm bad; else touch new; fi") == ["completed"]

    shop.commit("main", {"bad": ""})
    assert (await shop.recheck()).kind == "skipped"


@pytest.mark.parametrize("edit", ["suggestion", "amend", "update", "squash"])
async def test_commits_of_others_keep_their_ids(shop: BranchShop, edit: str) -> None:
    """The agent sees their edit, and both a revision and a later conflict only add commits."""
    branch = await shop.open("echo ours > list")
    shop.commit("main" if edit == "update" else branch, {"note": "theirs"})
    shop.check_out(branch)
    if edit == "update":
        git(shop.web, "merge", "origin/main")
    elif edit != "suggestion":
        git(shop.web, "reset", "--soft", "HEAD^")
        git(shop.web, "commit", "--amend", "--no-edit" if edit == "amend" else "--message=Squashed")
    theirs = shop.push(branch)

    assert await shop.revise("cp note seen") == ["completed"]
    assert shop.tip(f"{branch}^") == theirs
    revised = shop.tip(branch)
    target = shop.commit("main", {"list": "target\n"})
    assert await shop.revise("keep_both_sides list") == ["completed"]

    assert shop.tip(f"{branch}^@").split() == [revised, target]
    assert (shop.show(branch, "seen"), shop.show(branch, "list")) == ("theirs", "ours\ntarget")


async def test_a_racing_push_wins(shop: BranchShop) -> None:
    """Our push is repeated on top of it, without another agent run."""
    branch = await shop.open("touch new")
    shop.check_out(branch)
    theirs = commit_files(shop.web, {"note": ""})
    shop.during_next_check("push", "origin", f"HEAD:{branch}")

    assert await shop.revise("touch more") == ["completed"]

    assert (shop.tip(f"{branch}^"), len(shop.runs)) == (theirs, 2)


async def test_a_deleted_branch_is_never_pushed_again(shop: BranchShop) -> None:
    """The task waits for the poller, and the worker is not paused."""
    branch = await shop.open("touch new")
    shop.during_next_check("push", "origin", f":{branch}")

    assert await shop.revise("touch more") == ["released"]
    assert await shop.run("false") == ["released"]

    assert shop.remote_branches == {"main"}
    assert not shop.runner.programs.pool.reasons


async def test_an_edited_squash_costs_no_agent_run(shop: BranchShop) -> None:
    """Before the server knows of the merge, its conflict has no effect. Afterwards, the branch's refs are gone."""
    branch = await shop.open("echo draft > list")
    shop.commit("main", {"list": "better\n"})
    await shop.start_worker(forge=Mock(get_pull_request=AsyncMock(return_value=Mock(state="merged"))))

    assert (await shop.recheck()).kind == "skipped"
    assert (await shop.change("t-1"))["state"] == "landed"
    assert await shop.revise("false") == ["released"]
    await shop.record_merge(shop.tip(branch))

    assert ((await shop.change("t-1"))["state"], shop.runs) == ("merged", ["t-1"])
    assert shop.remote_branches == {"main"}
    assert "claudebench" not in git(shop.shop, "for-each-ref")


async def test_a_correction_that_missed_the_merge_gets_a_new_branch(shop: BranchShop) -> None:
    """It still deletes what it deleted, lists no merged commit, and needs no agent."""
    branch = await shop.open("echo draft > list; touch unwanted")
    merged_head = shop.tip(branch)
    await shop.revise("echo final > list; rm unwanted")
    shop.commit("main", {"list": "draft\n", "unwanted": ""})
    await shop.record_merge(merged_head)

    assert await shop.run("false") == ["completed"]

    new_branch = (await shop.record()).branch
    assert git(shop.host, "diff", "--name-status", "main", new_branch).split() == ["M", "list", "D", "unwanted"]
    assert len(shop.commits(new_branch)) == 1
    assert shop.remote_branches == {"main", new_branch}


async def test_ci_files_need_the_user(shop: BranchShop) -> None:
    """Nothing is pushed after an answer. `review allow` costs no agent run, and covers only that content."""
    await shop.add("")
    assert await shop.run(f"mkdir -p .github/workflows; echo one > {WORKFLOW}") == ["asked"]
    await shop.decide("task.answer", "t-1", text="Yes, allow it")
    assert await shop.run("true") == ["asked"]
    assert shop.remote_branches == {"main"}
    change = await shop.user.call("change.get", id="t-1", diff=True)
    assert "+one" in change["details"]["diff"]

    await shop.decide("change.allow", "t-1", fingerprints=[change["findings"][0]["fingerprint"]])
    assert (await shop.run("false"), len(shop.runs)) == (["completed"], 2)

    branch = (await shop.record_open()).branch
    assert await shop.revise(f"echo two > {WORKFLOW}") == ["asked"]
    assert shop.show(branch, WORKFLOW) == "one"


async def test_another_machine_continues_after_a_kill(shop: BranchShop, monkeypatch: pytest.MonkeyPatch) -> None:
    """Even without the option, it finds the push that was never recorded, and folds a revision into it."""
    swap = PullBranchRefs.swap

    async def push_and_fail(refs: PullBranchRefs, old: str, new: str) -> None:
        await swap(refs, old, new)
        raise OSError("killed")

    await shop.add("")
    with monkeypatch.context() as patch:
        patch.setattr(PullBranchRefs, "swap", push_and_fail)
        assert await shop.run("echo one > new") == ["released"]
    await shop.start_worker(shop.clone("laptop"), has_option=False)

    assert await shop.run("false") == ["completed"]
    branch = (await shop.record_open()).branch
    assert await shop.revise("echo two >> new") == ["completed"]

    assert (shop.show(branch, "new"), len(shop.commits(branch))) == ("one\ntwo", 1)


async def test_parts_share_their_parents_branch(shop: BranchShop) -> None:
    """The parent resolves a part's conflict, and no commit has markers."""
    await shop.add("")
    assert await shop.run("""report split One --parts '{"text": "Two"}' --parts '{"text": "Three"}'""") == ["split"]
    assert await shop.run("echo ours > $task") == ["completed"] * 2
    assert await shop.run("false") == ["completed"]
    branch = (await shop.record_open()).branch
    assert len(shop.commits(branch)) == 2
    shop.commit("main", {"t-2": "theirs\n"})

    assert await shop.revise("keep_both_sides t-2") == ["completed"]

    assert (shop.show(branch, "t-2"), shop.show(branch, "t-3")) == ("ours\ntheirs", "ours")
    assert "<<<" not in git(shop.host, "log", "--patch", branch)
    assert shop.remote_branches == {"main", branch}


async def test_a_blocked_branch_stops_only_its_task(shop: BranchShop) -> None:
    """The host refuses the force push of t-1, and t-2 lands."""
    await shop.open("touch new")
    git(shop.host, "config", "receive.denyNonFastForwards", "true")
    await shop.add("")

    assert sorted(await shop.revise("touch more")) == ["asked", "completed"]

    assert not shop.runner.programs.pool.reasons


async def test_hooks_and_signatures_in_a_conflict(shop: BranchShop) -> None:
    """A hook finds no markers in HEAD. The merge and the revision after it are both signed."""
    branch = await shop.open("echo ours > list")
    shop.commit(branch, {"note": ""})
    shop.commit("main", {"list": "theirs\n"})
    write_program(shop.shop / ".git/hooks/pre-commit", "touch ~/hooked; ! git grep '<<<' HEAD")
    write_program(shop.home / "gpg", r"cat > /dev/null; printf '\n[GNUPG:] SIG_CREATED \n' >&2; echo SIGNATURE")
    git(shop.shop, "config", "commit.gpgSign", "yes")
    git(shop.shop, "config", "gpg.program", str(shop.home / "gpg"))

    assert await shop.revise("keep_both_sides list; touch more") == ["completed"]

    assert (shop.home / "hooked").exists()
    assert git(shop.host, "diff", "--name-only", f"{branch}^", branch) == "more"
    assert all("gpgsig" in git(shop.host, "cat-file", "commit", commit) for commit in shop.commits(branch)[:2])


async def test_a_running_worker_continues_after_the_repairs_merge(
    shop: BranchShop, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It claims only the repair task until the remote's target passes."""
    monkeypatch.setattr("claudebench.work.runner.runner.REPAIR_CHECK_FIRST_S", 0)
    shop.commit("main", {"bad": ""})
    loop = Mock()
    TargetRepair(shop.runner, loop, emit=Mock()).begin("t-1", Mock())
    await shop.wait_for_file("checks")
    loop.restrict_to.assert_called_once_with("t-1")

    shop.commit("main", {"bad": None})

    await eventually(lambda: loop.restrict_to.call_args.args == ("",))


async def test_lfs_objects_reach_another_machine(shop: BranchShop) -> None:
    """Its agent reads the file's content. The first machine later forgets the branch that the other has cleaned up."""
    git(shop.shop, "lfs", "install", "--local", "--skip-repo")
    branch = await shop.open("echo 'video filter=lfs' > .gitattributes; echo frames > video")
    laptop = shop.clone("laptop")
    git(laptop, "lfs", "install", "--local", "--skip-repo")
    await shop.start_worker(laptop)

    assert await shop.revise("cp video copy") == ["completed"]

    assert "oid sha256" in shop.show(branch, "video")
    assert shop.show(branch, "copy") == "frames"
    await shop.record_merge(shop.tip(branch))
    await shop.start_worker()
    await shop.runner.queues.verify()
    assert "claudebench" not in git(shop.shop, "for-each-ref")


async def test_a_reviewers_commit_that_the_agent_merges_is_not_its_work(shop: BranchShop) -> None:
    """The reviewer's CI file is on the branch already, so nobody is asked to allow it."""
    branch = await shop.open("echo one > new")
    shop.check_out(branch)
    commit_files(shop.web, {WORKFLOW: "on: push\n"})
    push = f"git -C ~/web push -q origin HEAD:refs/heads/{branch}"

    assert await shop.revise(f"{push}; git pull -q --no-rebase origin {branch}; echo two > new") == ["completed"]
    assert (shop.show(branch, "new"), shop.show(branch, WORKFLOW)) == ("two", "on: push")
