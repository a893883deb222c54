"""Several clones share one series on a remote."""

from __future__ import annotations

import asyncio

import pytest
from tests.integration.repositories import commit_files, git
from tests.integration.work.merge_queue.landing_shop import Team, open_shop, write_script

from claudebench.errors import Conflict
from claudebench.work.merge_queue.history import read_commits
from claudebench.work.merge_queue.refs import MergeQueuePaused
from claudebench.work.model import LANDED

REFUSE_LARGE_FILE = """read old new ref
if git cat-file -e "$new:large" 2> /dev/null; then echo the file is too large; exit 1; fi"""
REFUSE_REWRITES = """read old new ref
if git cat-file -e "$old" && ! git merge-base --is-ancestor "$old" "$new"; then echo against our policy; exit 1; fi"""


async def test_two_clones_take_turns(team: Team) -> None:
    """Changes of two clones land on top of each other, and neither clone repeats the other's check."""
    remote, one, two = team
    first = await one.write("t-1", {"x": "x"})
    second = await two.write("t-2", {"y": "y"})
    await asyncio.gather(one.submit(first), two.submit(second))
    assert await one.tip() == await two.tip() == git(remote, "rev-parse", LANDED)
    assert (one.new_files(), one.checks, two.checks) == (["x", "y"], ["origin/main", "t-1"], ["t-2"])


async def test_a_push_during_the_check(team: Team) -> None:
    """A commit that somebody pushes to the landing branch during a check is not overwritten."""
    _, one, two = team
    theirs = two.commit_on(await one.tip(), {"theirs": ""})
    one.during_checks.append(lambda: two.git("push", "origin", f"{theirs}:refs/heads/{LANDED}"))
    await one.land("t-1", {"x": "x"})
    assert one.log() == ["by hand", "t-1"]


async def test_an_unreliable_remote(team: Team) -> None:
    """A push whose reply is lost has landed, and without the remote the queue pauses while review works."""
    remote, one, _ = team
    await one.tip()
    write_script(remote / "hooks/reference-transaction", '[ "$1" != committed ] || kill -9 $PPID')
    assert await one.land("t-1", {"x": "x"}) == git(remote, "rev-parse", LANDED)
    remote.rename(remote.with_name("gone"))
    assert await one.unmerged() == ["t-1"]
    with pytest.raises(MergeQueuePaused, match="git can fetch main"):
        await one.tip()


async def test_the_remote_refuses_one_change(team: Team) -> None:
    """Only the change that the remote declines returns, with the remote's explanation."""
    remote, one, _ = team
    write_script(remote / "hooks/pre-receive", REFUSE_LARGE_FILE)
    verdicts = await one.submit(*await one.write_each("x", "large", "z"))
    assert [verdict.kind for verdict in verdicts] == ["landed", "push refused", "landed"]
    assert "too large" in verdicts[1].check.output
    assert git(remote, "branch", "--format=%(refname:short)").split() == [LANDED, "main"]


@pytest.mark.parametrize("explanation", ["protected branch", "over quota"])
async def test_the_remote_refuses_everything(team: Team, explanation: str) -> None:
    """A remote that declines any push pauses the queue, and no change is blamed."""
    remote, one, _ = team
    await one.tip()
    write_script(remote / "hooks/pre-receive", f"echo {explanation}; exit 1")
    with pytest.raises(MergeQueuePaused, match=explanation):
        await one.land("t-1", {"x": "x"})


@pytest.mark.parametrize("how", ["setting", "hook"])
async def test_the_remote_forbids_force_pushes(team: Team, how: str) -> None:
    """A correction is not blamed for the force push that it needs."""
    remote, one, _ = team
    await one.land("t-1", {"x": "x"})
    if how == "setting":
        git(remote, "config", "receive.denyNonFastForwards", "true")
    else:
        write_script(remote / "hooks/pre-receive", REFUSE_REWRITES)
    await one.reject("t-1")
    with pytest.raises(MergeQueuePaused, match="force-push the branches"):
        await one.land("t-1", {"x": "better"})


async def test_the_remote_is_down(team: Team) -> None:
    """An outage is not blamed on the user's rights."""
    _, one, _ = team
    one.git("remote", "set-url", "origin", "http://127.0.0.1:1/shop.git")
    one.git("config", "http.proxy", "")
    with pytest.raises(MergeQueuePaused, match=r"origin cannot be reached \(failed to connect\)\.$"):
        await one.tip()


async def test_a_stale_clone_after_a_drop(team: Team) -> None:
    """A clone that pushes an old landing branch does not bring a dropped change back."""
    remote, one, two = team
    dropped, _ = await one.land_each(".env", "y")
    await two.tip()
    await one.drop("t-1")
    await one.landing.rebuild()
    two.git("push", "--force", "origin", LANDED)
    await two.merge()
    assert two.log("main") == ["t-2"]
    assert git(remote, "branch", "--contains", dropped) == ""


async def test_an_evicted_change_reaches_another_clone(team: Team) -> None:
    """Only a pushed commit evicts a change, and a clone that has never seen the change can then fetch it."""
    _, one, two = team
    commit = await one.land("t-1", {"b.txt": "task"})
    commit_files(one.path, {"b.txt": "mine"})
    assert await one.tip() == commit
    one.git("push")
    await one.tip()
    change = await two.change("t-1")
    await two.landing.refs.fetch_saved(change.saved_branch)
    assert [found.id for found in await read_commits(two.repository.git, change.commits)] == [commit]


async def test_a_merge_pushes_nothing_to_the_target(team: Team) -> None:
    """Merges add up in the local target, and count as merged once the user has pushed them."""
    _, one, two = team
    await one.land_each("x", "y")
    await two.merge("t-2")
    await two.merge()
    assert two.log("main") == ["t-2", "t-1"]
    assert await one.unmerged() == ["t-1", "t-2"]
    two.git("push")
    assert await one.unmerged() == []
    commit_files(one.path, {"mine": ""})
    with pytest.raises(Conflict, match="have diverged"):
        await one.merge()


async def test_a_correction_of_an_unpushed_merge(team: Team) -> None:
    """A correction is not folded into a revision that the local target already has."""
    one = team.one
    await one.land("t-1", {"x": "x"})
    await one.merge()
    await one.reject("t-1")
    await one.land("t-1", {"x": "better"})
    await one.merge()
    assert one.log("main") == ["t-1", "t-1 (follow-up)"]
    assert one.has({"x": "better"}, "main")


async def test_a_landing_branch_that_the_remote_has_deleted(team: Team) -> None:
    """Work that landed after a pull request was opened survives the deletion of its branch."""
    remote, one, _ = team
    first, _ = await one.land_each("x", "y")
    git(remote, "update-ref", "refs/heads/main", first)
    git(remote, "branch", "-D", LANDED)
    await one.land("t-3", {"z": "z"})
    assert one.log(git(remote, "rev-parse", LANDED)) == ["t-1", "t-2", "t-3"]
    assert await one.unmerged() == ["t-2", "t-3"]


async def test_a_remote_that_is_chosen_later(team: Team) -> None:
    """The first clone's local work becomes the shared series, and the second clone's is saved for its user."""
    _, one, two = team
    one_alone = await open_shop(one.path, one.client)
    two_alone = await open_shop(two.path, two.client)
    shared_commit = await one_alone.land("t-1", {"x": "x"})
    local_commit = await two_alone.land("t-2", {"y": "y"})
    assert await one.tip() == await two.tip() == shared_commit
    assert (await one.change("t-1")).series == one.landing.name
    change = await two.change("t-2")
    assert (change.state, two.git("rev-parse", change.saved_branch)) == ("set_aside", local_commit)


async def test_a_forced_push_to_the_target(team: Team) -> None:
    """A commit that was removed from the remote's target leaves the series, even in a clone without its reflog."""
    remote, one, two = team
    commit_files(one.path, {"key": "secret"})
    one.git("push")
    await one.land("t-1", {"x": "x"})
    git(remote, "update-ref", "refs/heads/main", "main^")
    assert two.new_files(await two.tip()) == ["x"]


async def test_a_shallow_clone_removes_nothing(team: Team) -> None:
    """A clone that has only the end of the series pauses, and continues once it has the rest."""
    remote, one, _ = team
    _, tip = await one.land_each("x", "y")
    git(remote.parent, "clone", "--quiet", "--depth=1", "--no-single-branch", remote.as_uri(), "shallow")
    shallow = await open_shop(remote.parent / "shallow", one.client, "origin")
    with pytest.raises(MergeQueuePaused, match="shallow"):
        await shallow.tip()
    shallow.git("fetch", "--unshallow")
    assert await shallow.tip() == tip
